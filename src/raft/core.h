/* The state machine of one Raft member. It has no disk, network, clock or thread of its own and performs all I/O
 * through callbacks, so the same code runs in a server and in the simulator. libraft's raft_step() implements
 * elections, replication and commitment. core.c stores the entries and adds the rules without which libraft would lose
 * data or stall.
 *
 * Only one thread may use a core at a time. Times are milliseconds on the caller's monotonic clock, which must keep
 * counting during system suspend (CLOCK_BOOTTIME) and never decrease. Callbacks run inside the core's functions and
 * must not reenter the core. After each call, the owner must:
 *   - fetch entries with kl__core_committed(), as long as the writer thread can accept them,
 *   - check whether kl__core_leader_term() has changed,
 *   - schedule kl__core_timeout() for kl__core_deadline_ms(). */
#ifndef KL_RAFT_CORE_H
#define KL_RAFT_CORE_H

#include "raft/entry.h"
#include <raft.h>

struct kl__core;

#define KL__MESSAGE_ENTRIES 1024 /* maximum number of entries per message, and in flight to one member */

/* A Raft message to or from the member `raft.server_id`. The transport must carry every field of the message type,
 * including `version`, without which a pre-vote would count as a real vote. The exceptions are `server_address` (not
 * sent, and may be NULL on receipt), `append_entries.entries` (unused), and the `conf` and `data` fields of
 * `install_snapshot` (not set). */
struct kl__message {
    struct raft_message raft;
    struct kl__entry *const *entries; /* array of append_entries.n_entries entries; the caller holds the references */
    /* In RAFT_APPEND_ENTRIES, a number that grows with each message and with the leader's clock. In
     * RAFT_APPEND_ENTRIES_RESULT, the highest one that the follower has received in that term. Otherwise 0. */
    int64_t stamp;
    /* The leader's actual commit index. Set only in the empty AppendEntries message that the transport delivers as a
     * heartbeat while a large one is still arriving, because leader_commit is capped at the previous index there. */
    uint64_t commit_index;
};

struct kl__core_ops {
    /* Sends a message, which may be lost. The callee must take references to any entries that it keeps. */
    void (*send)(void *ctx, const struct kl__message *m);
    /* Persists the term and vote. Returns true if they are on disk. Otherwise the core sends nothing until the owner
     * calls kl__core_vote_persisted. */
    bool (*vote)(void *ctx, uint64_t term, uint64_t vote);
    /* Appends entries to the log at entries[0]->shown.at.index, replacing any entries from that index on. The callee
     * takes references and returns immediately. It later reports completions in order with kl__core_persisted(number);
     * `number` increases by one with each call. */
    void (*append)(void *ctx, uint64_t number, struct kl__entry *const *entries, unsigned n);
    /* Reads up to n persisted entries from the log, starting at `index`, and passes their references to the caller.
     * Returns the number read, which is 0 only if the disk fails. */
    unsigned (*read)(void *ctx, uint64_t index, struct kl__entry **ret_entries, unsigned n);
    /* Reports that the leader has compacted entries that this member lacks, so the member needs a snapshot. The call
     * repeats until the member has one. The owner must discard a snapshot whose last entry is in the local log, or was
     * in it before compaction, because a quorum may depend on the log entries that follow that entry. */
    void (*needs_snapshot)(void *ctx, uint64_t leader);
    /* Called at the leader when a member no longer has entries that it acknowledged in this term. Replication to that
     * member cannot continue, and the call repeats with each of its responses. */
    void (*stale)(void *ctx, uint64_t member);
};

struct kl__core_options {
    uint64_t id; /* Raft id of this member; not 0 */
    /* An election starts after a random time between election_ms and twice that without contact from a leader. */
    int64_t heartbeat_ms, election_ms;
    uint32_t seed; /* seed for the randomized election timeouts */
    const struct kl__core_ops *ops;
    void *ctx;
    uint64_t term, vote;     /* values last persisted by the `vote` callback; 0 at the first start */
    struct kl_position base; /* entries up to this position are in the store, and may have been compacted */
    struct kl_slice members; /* membership at `base`, from kl__members_encode; empty if there is no base */
    uint64_t members_index;  /* index of the entry that established that membership */
    uint64_t applied;        /* last entry that the writer has applied; kl__core_committed continues after it */
};
/* Creates a Raft state machine. Pass it the entries on disk with kl__core_recovered, then call kl__core_start. */
struct kl__core *kl__core_new(const struct kl__core_options *o);
void kl__core_free(struct kl__core *c); /* Frees the core and releases its entries. Accepts NULL. */
/* Adds an entry from the log on disk. Call this between kl__core_new and kl__core_start, in the order in which the
 * entries were written. An entry replaces all earlier ones from its index on. `bytes` is needed only for
 * KL__ENTRY_MEMBERS. */
void kl__core_recovered(struct kl__core *c, enum kl__entry_type type, struct kl_position at, struct kl_slice bytes);
void kl__core_recovered_truncate(
    struct kl__core *c, uint64_t index); /* Discards the recovered entries from `index` on. */
/* Sets the highest commit index that the log recorded, in order to detect a leader that lacks committed entries. */
void kl__core_recovered_commit(struct kl__core *c, uint64_t index);
/* Starts the core. Returns KL_E_CORRUPT if the recovered entries do not form a valid log for this member. */
enum kl_rc kl__core_start(struct kl__core *c, int64_t now_ms, struct kl_err *err);

/* ---- events ---- */

/* Processes a message from another member. Returns KL_E_CORRUPT if this member's log conflicts with committed entries;
 * the member must then stop and never restart with this data. Returns KL_E_INVALID_INPUT, without changing any state,
 * if the message is malformed. */
enum kl_rc kl__core_receive(struct kl__core *c, int64_t now_ms, const struct kl__message *m, struct kl_err *err);
/* Records that the log writes requested by the `append` callback are on disk, up to the call with sequence number
 * `number`. */
void kl__core_persisted(struct kl__core *c, int64_t now_ms, uint64_t number);
/* Records that the values of the latest `vote` callback are on disk, and sends the messages that have waited for that.
 * Does nothing if the core already knows it. */
void kl__core_vote_persisted(struct kl__core *c, int64_t now_ms);
/* Sets how long a sync takes on the disks that this member needs for a quorum. If they are slow, a candidate waits
 * longer for votes, and a leader for its quorum, up to ten times election_ms. No other timeout changes. */
void kl__core_set_sync_ms(struct kl__core *c, int64_t sync_ms);
/* Runs the election or heartbeat timeout. Call this at kl__core_deadline_ms(). */
void kl__core_timeout(struct kl__core *c, int64_t now_ms);
/* Sets whether the disk is full. While it is, the member accepts no entries, but still handles heartbeats and votes. It
 * catches up later. */
void kl__core_set_full(struct kl__core *c, bool is_full);
/* Sets whether the member delays its candidacy. If so, it starts an election only after the other members have had time
 * to elect a leader and failed. */
void kl__core_hold_back(struct kl__core *c, bool holds_back);
/* Returns the time at which kl__core_timeout is due. Every event may change it. */
int64_t kl__core_deadline_ms(const struct kl__core *c);

/* Appends an entry on the leader, takes a reference to it, and replicates it. Sets e->shown.at, so the entry must not
 * be shared yet. The entry is committed when kl__core_committed() returns one with the same index and term. Returns
 * false, with no effect, if this member is not the leader, is transferring leadership, or has 64 uncommitted
 * entries. */
bool kl__core_submit(struct kl__core *c, int64_t now_ms, struct kl__entry *e);
/* Starts a leadership transfer to `to`, or to the most up-to-date member if `to` is 0. Returns false if this member is
 * not the leader or no member can take over. */
bool kl__core_transfer_leadership(struct kl__core *c, int64_t now_ms, uint64_t to);

/* ---- results ---- */

/* Returns the next committed entry that is also on the local disk, or NULL if there is none yet. Each entry is returned
 * once, in log order. The caller owns the reference. */
struct kl__entry *kl__core_committed(struct kl__core *c);
/* Returns the current term if this member is the leader and kl__core_committed() has returned all entries from earlier
 * terms. Otherwise returns 0. */
uint64_t kl__core_leader_term(const struct kl__core *c);

/* Returns the time at which the leader lease expires. Until then no other member can commit, so the locally applied
 * state is the newest. Returns 0 if there is no lease, and always if kl__core_leader_term() is 0. */
int64_t kl__core_lease_ms(const struct kl__core *c);
/* Returns the stamp of the newest message that this member has sent. */
int64_t kl__core_last_stamp(const struct kl__core *c);
/* Returns the stamp of the newest message that a quorum has acknowledged. A read that arrived before that message was
 * sent is linearizable if it sees everything that was committed when it arrived. Unlike the lease, this needs no
 * clock. */
int64_t kl__core_quorum_stamp(const struct kl__core *c);
/* Returns true if no other member can vote, and therefore none can be elected. */
bool kl__core_is_sole_voter(const struct kl__core *c);
/* Sends a heartbeat to all members immediately. This advances kl__core_quorum_stamp() and propagates the commit
 * index. */
void kl__core_send_heartbeats(struct kl__core *c, int64_t now_ms);

struct kl__core_state {
    enum raft_state role;
    uint64_t term, leader; /* current term, and Raft id of the leader (0 if unknown) */
    uint64_t last_index, stored_index, commit_index;
    uint64_t vote;          /* member voted for in the current term */
    uint64_t members_index; /* index of the latest membership entry; 0 if the membership is unknown */
};
/* Copies the core's current role, term and log indexes into `ret`. */
void kl__core_state(const struct kl__core *c, struct kl__core_state *ret);
struct kl_position kl__core_last(const struct kl__core *c); /* Returns the position of the last entry in the log. */
/* Returns a member's match index, which is the last entry known to be on its disk. Returns 0 if this member is not the
 * leader. */
uint64_t kl__core_match(const struct kl__core *c, uint64_t member);

/* ---- membership ---- */

#define KL__MAX_MEMBERS 16
struct kl__member {
    uint64_t id;
    bool is_voter;
    bool removed; /* tombstone of a former member; kept until the member list is full */
};
/* Appends the payload of a KL__ENTRY_MEMBERS entry to `out`. The first entry of a log is such an entry, with term 1.
 * All founding members write it identically, because a member cannot vote until it knows the membership. */
void kl__members_encode(const struct kl__member *members, size_t n, struct kl_buf *out);
/* Decodes the payload of a KL__ENTRY_MEMBERS entry. Returns false if it is malformed. */
bool kl__members_decode(struct kl_slice bytes, struct kl__member ret[KL__MAX_MEMBERS], size_t *ret_n);
/* Copies the latest known membership, committed or not, without removed members. Returns the count. */
size_t kl__core_members(const struct kl__core *c, struct kl__member ret[KL__MAX_MEMBERS]);
/* Copies the committed membership, including removed members. Returns the count. */
size_t kl__core_committed_members(const struct kl__core *c, struct kl__member ret[KL__MAX_MEMBERS]);

/* Membership states. A member joins and leaves through KL__STANDBY (non-voter), one step at a time. KL__REMOVED can be
 * reached from any state and leads only to KL__OUT. No messages are sent to a removed member. */
enum kl__role { KL__OUT, KL__STANDBY, KL__VOTER, KL__REMOVED };
/* Submits a membership change that moves `member` by one step. Returns KL_E_NOT_LEADER on other members than the
 * leader, and KL_E_OVERLOADED, with the reason in `err`, if the caller should retry later. Returns KL_E_INVALID_INPUT
 * if the step is invalid or `member` is the leader, which must transfer leadership first. */
enum kl_rc kl__core_set_role(
    struct kl__core *c, int64_t now_ms, uint64_t member, enum kl__role role, struct kl_err *err);
/* Computes the next membership change toward making `member` a voter. If `old` is not 0, it is the member being
 * replaced, and is removed first. Returns false if no step remains. */
bool kl__core_next_step(
    const struct kl__core *c, uint64_t member, uint64_t old, uint64_t *ret_member, enum kl__role *ret_role);

/* ---- log compaction ---- */

/* Returns true if the log contains the committed entry `at`, or contained it before compaction. */
bool kl__core_has(const struct kl__core *c, struct kl_position at);
/* Builds the log base (Raft's snapshot metadata: last included entry and membership) that a restart needs once the
 * entries up to `index` are compacted. The caller deinitializes ret->members. Returns false if the entry has not been
 * committed and delivered yet, or if the membership has changed since; retry with a later index. */
bool kl__core_base(const struct kl__core *c, uint64_t index, struct kl__raft_log_base *ret);
/* Compacts the log so that it starts at `first`, which is at most one past base->at, the last entry of the snapshot
 * metadata. The store must have everything up to that entry on disk. Members that lack earlier entries will need a
 * snapshot. Returns false if the core already has this base or a later one. */
bool kl__core_compact(struct kl__core *c, int64_t now_ms, const struct kl__raft_log_base *base, uint64_t first);

#endif

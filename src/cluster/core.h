/* One member of a Raft group without disk, network, clock or thread: all of them come through a table of functions, so
 * that the same code runs in a server and in a simulated cluster. Elections, replication and commits are libraft's
 * raft_step(); core.c keeps the entries and the rules without which that loses data or stands still.
 *
 * One thread at a time owns a core. Times are milliseconds of the caller's monotonic clock, which also counts while the
 * machine sleeps (CLOCK_BOOTTIME), and never go back. The functions of the table are called from inside the core's own
 * functions and must not call back. After each call the owner
 *   - takes what kl__core_committed() gives, as far as the writer has room,
 *   - compares kl__core_leads() with what it was,
 *   - arranges for kl__core_timeout() at kl__core_deadline_ms(). */
#ifndef KL_CLUSTER_CORE_H
#define KL_CLUSTER_CORE_H

#include "cluster/entry.h"
#include <raft.h>

struct kl__core;

#define KL__MESSAGE_ENTRIES 1024 /* in one message, and on their way to one member */

/* A message to or from the member `raft.server_id`. Connections carry every field of the message's kind, `version` too:
 * without it a pre-vote counts as a vote. Exceptions: `server_address` is not sent and may be NULL on receipt,
 * `append_entries.entries` is unused, and of `install_snapshot` the fields `conf` and `data` are not set. */
struct kl__message {
    struct raft_message raft;
    struct kl__entry *const *entries; /* append_entries.n_entries of them, held by the caller */
    int64_t clock_ms; /* RAFT_APPEND_ENTRIES: the leader's clock. RAFT_APPEND_ENTRIES_RESULT: the newest one heard of
                         it in that term. Both are sent; otherwise 0 */
    uint64_t commit_index; /* of the leader: beside a heartbeat in place of a part, which may not name all of it */
};

struct kl__core_ops {
    /* May lose the message. Holds the entries that it keeps. */
    void (*send)(void *ctx, const struct kl__message *m);
    /* On disk when it returns. */
    void (*vote)(void *ctx, uint64_t term, uint64_t vote);
    /* Entries for the log, from entries[0]->shown.at.index on; what the log had from there on is void. Returns at once
     * and holds the entries. kl__core_persisted(number) follows, in order; numbers rise by one. */
    void (*append)(void *ctx, uint64_t number, struct kl__entry *const *entries, unsigned n);
    /* Up to n entries from `index` on, out of the log; they are on its disk. Gives references. Returns how many it
     * read, at least one, or 0 when the disk fails. */
    unsigned (*read)(void *ctx, uint64_t index, struct kl__entry **ret_entries, unsigned n);
    /* The leader has no longer what this member lacks: it needs a checkpoint. Called again and again until then. Drop a
     * checkpoint whose last entry the log has, or had before it forgot its beginning: a majority may count on what
     * follows. */
    void (*behind)(void *ctx, uint64_t leader);
    /* Called at the leader when a member no longer has entries that it acknowledged in this term. Replication to that
     * member cannot continue, and the call repeats with each of its responses. */
    void (*stale)(void *ctx, uint64_t member);
};

struct kl__core_options {
    uint64_t id;                       /* this member, not 0 */
    int64_t heartbeat_ms, election_ms; /* without a leader for election_ms, up to twice that: an election */
    uint32_t seed;                     /* of the elections' random delays */
    const struct kl__core_ops *ops;
    void *ctx;
    uint64_t term, vote;     /* as `vote` had them last; 0 at the first start */
    struct kl_position base; /* entries up to here are in the store and may be gone from the log */
    struct kl_slice members; /* who they were there, see kl__members_encode; empty without a base */
    uint64_t members_index;  /* of the entry that made them so */
    uint64_t applied;        /* the writer has all entries up to here: kl__core_committed goes on behind */
};
struct kl__core *kl__core_new(const struct kl__core_options *o);
void kl__core_free(struct kl__core *c); /* accepts NULL */
/* Between new and start: what the log on disk has, in the order in which it was written. An entry voids those from its
 * index on. Bytes are needed of KL__ENTRY_MEMBERS alone. */
void kl__core_recovered(struct kl__core *c, enum kl__entry_type type, struct kl_position at, struct kl_slice bytes);
void kl__core_recovered_cut(struct kl__core *c, uint64_t index); /* entries from `index` on are void */
/* Sets the highest commit index that the log recorded, in order to detect a leader that lacks committed entries. */
void kl__core_recovered_commit(struct kl__core *c, uint64_t index);
/* KL_E_CORRUPT: what was recovered is no log of this member. */
enum kl_rc kl__core_start(struct kl__core *c, int64_t now_ms, struct kl_err *err);

/* ---- events ---- */

/* KL_E_CORRUPT: this member's log contradicts what is committed. It must stop, and not start again with this data.
 * KL_E_INVALID_INPUT: no member sends such a message. Nothing happened. */
enum kl_rc kl__core_receive(struct kl__core *c, int64_t now_ms, const struct kl__message *m, struct kl_err *err);
void kl__core_persisted(struct kl__core *c, int64_t now_ms, uint64_t number); /* all appends up to `number` */
void kl__core_timeout(struct kl__core *c, int64_t now_ms);
/* A member whose disk is full takes no more entries. It hears the leader and votes, and catches up later. */
void kl__core_set_full(struct kl__core *c, bool is_full);
/* A member that holds back stands for election only when the others have had time for it, in vain. */
void kl__core_hold_back(struct kl__core *c, bool holds_back);
int64_t kl__core_deadline_ms(const struct kl__core *c); /* changes with every event */

/* At the leader: sends it to all, and holds it. Sets e->shown.at; nobody else may have the entry before. It is
 * committed when kl__core_committed() gives an entry of this index and term. False: nothing happened, since this member
 * does not lead, is handing over, or 64 entries are under way. */
bool kl__core_submit(struct kl__core *c, int64_t now_ms, struct kl__entry *e);
/* Lets another member lead; 0: the one that is the furthest. False: this member does not lead, or nobody can. */
bool kl__core_hand_over(struct kl__core *c, int64_t now_ms, uint64_t to);

/* ---- what came of it ---- */

/* The next committed entry, each once and in order, when it is on this member's own disk too. The caller holds it.
 * NULL: none yet. */
struct kl__entry *kl__core_committed(struct kl__core *c);
/* The term in which this member leads and kl__core_committed() has given all that was committed before; else 0. */
uint64_t kl__core_leads(const struct kl__core *c);

/* Until this time no other member can have committed anything, so that what is applied here is the newest. 0: not
 * known. Only while kl__core_leads(). */
int64_t kl__core_lease_ms(const struct kl__core *c);
/* The same without trust in clocks: the time at which the newest message was sent that a majority has answered. A read
 * that came before it, and sees all that was committed when it came, is exact. */
int64_t kl__core_heard_ms(const struct kl__core *c);
/* A heartbeat now: it moves that time on, and tells the others the commit index. */
void kl__core_ask_all(struct kl__core *c, int64_t now_ms);

struct kl__core_state {
    enum raft_state role;
    uint64_t term, leader; /* leader 0: none is known */
    uint64_t last_index, stored_index, commit_index;
    uint64_t vote;          /* in that term */
    uint64_t members_index; /* of the entry that made the newest members; 0: none are known */
};
void kl__core_state(const struct kl__core *c, struct kl__core_state *ret);
struct kl_position kl__core_last(const struct kl__core *c); /* of the log */
/* At the leader: the last entry that a member is known to have on disk; else 0. */
uint64_t kl__core_match(const struct kl__core *c, uint64_t member);

/* ---- members ---- */

#define KL__MAX_MEMBERS 16
struct kl__member {
    uint64_t id;
    bool votes;
    bool removed; /* no member: its id is kept, until the list needs the place */
};
/* The bytes of an entry of KL__ENTRY_MEMBERS. The first entry of a log is one, with term 1, and its founders all write
 * the same: a member that does not know the members votes for nobody. */
void kl__members_encode(const struct kl__member *members, size_t n, struct kl_buf *out);
bool kl__members_decode(
    struct kl_slice bytes, struct kl__member ret[KL__MAX_MEMBERS], size_t *ret_n); /* false: not such */
size_t kl__core_members(const struct kl__core *c,
    struct kl__member ret[KL__MAX_MEMBERS]); /* the newest that are known, without removed ones */
size_t kl__core_committed_members(const struct kl__core *c, struct kl__member ret[KL__MAX_MEMBERS]); /* with them */

/* At the leader: one step of a member, which comes and goes as one that does not vote. KL_OK: submitted.
 * KL_E_OVERLOADED: not yet, for the reason that err tells; try again. KL_E_NOT_LEADER. KL_E_INVALID_INPUT: no such
 * step, or the leader itself, which has to hand over first. KL__REMOVED is one step from any role, and KL__OUT the only
 * one behind it; a removed member is sent nothing. */
enum kl__role { KL__OUT, KL__STANDBY, KL__VOTER, KL__REMOVED };
enum kl_rc kl__core_set_role(
    struct kl__core *c, int64_t now_ms, uint64_t member, enum kl__role role, struct kl_err *err);
/* The next step on the way of `member` to its vote, in the place of `old` (0: of nobody), which goes first. False: it
 * votes. */
bool kl__core_next_step(
    const struct kl__core *c, uint64_t member, uint64_t old, uint64_t *ret_member, enum kl__role *ret_role);

/* ---- a log that forgets its beginning ---- */

/* Whether the log has this committed entry, or had it once. */
bool kl__core_has(const struct kl__core *c, struct kl_position at);
/* What a start needs to know of `index` when entries up to there are gone. The caller deinits ret->members. False: the
 * entry is not known to be committed and given yet, or the members have changed since: ask for a later one. */
bool kl__core_base(const struct kl__core *c, uint64_t index, struct kl__raft_log_base *ret);
/* The store has everything up to the base on disk, and the log begins with `first` from now on, at most one behind it.
 * Who lacks earlier entries needs a checkpoint. False: a later base is known already. */
bool kl__core_forget(struct kl__core *c, int64_t now_ms, const struct kl__raft_log_base *base, uint64_t first);

#endif

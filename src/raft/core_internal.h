/* Declarations shared by core.c, core_members.c and core_start.c. */
#ifndef KL_RAFT_CORE_INTERNAL_H
#define KL_RAFT_CORE_INTERNAL_H

#include "raft/core.h"
#include "raft/window.h"

struct kl__unsynced {
    /* sequence number of a call to the `append` callback, and the index of the last entry from that call that has not
     * been replaced since */
    uint64_t number, last;
};

/* The leader's view of one follower, based on its responses in the current term. */
struct kl__follower {
    uint64_t member;
    int64_t stamp;         /* stamp of the newest message that the member has acknowledged in this term */
    bool is_full;          /* the member's latest response reported a full disk */
    int64_t empty_sent_ms; /* when the member was last sent a heartbeat instead of entries */
    int64_t match_stamp;   /* the leader's last stamp when the member's match index last increased */
    bool is_behind;        /* the member's log ends before the leader's log begins, according to its latest response */
};

struct kl__core {
    struct raft raft;
    const struct kl__core_ops *ops;
    void *ctx;
    int64_t election_ms, now_ms, started_ms;
    uint64_t term, vote;                       /* term and vote as last passed to the `vote` callback */
    bool vote_waits;                           /* they are not on disk yet, so no message may be sent */
    struct raft_message held[KL__MAX_MEMBERS]; /* votes and requests for votes that wait for that write */
    size_t n_held;
    int64_t extension_ms; /* how much longer a candidate or a leader waits because of slow disks */
    /* the member cannot have acknowledged a leader before this startup, so it need not wait for a lease to expire
     * before voting */
    bool may_vote;

    bool is_full;    /* the local disk is full */
    bool holds_back; /* true if this member waits longer than usual before it starts an election */

    struct kl__window window;
    uint64_t delivered; /* index of the last entry that kl__core_committed() returned */
    struct kl__entry *read[64];
    unsigned read_next, read_end; /* range of `read` that kl__core_committed() has prefetched but not returned */

    uint64_t appends; /* sequence number of the latest call to the `append` callback */
    struct kl__unsynced *unsynced;
    size_t n_unsynced, unsynced_cap;

    uint64_t contact_term; /* term of the latest AppendEntries message received */
    int64_t leader_stamp, contact_ms;
    int64_t stamp; /* of the latest AppendEntries message sent */

    /* On the leader: its term, and the index that kl__core_committed() must return before the leader serves requests.
     * That is the no-op entry of its term, or the last entry committed before its election. */
    uint64_t leader_term, leader_ready_index;
    uint64_t transfer_term;
    struct kl__follower followers[KL__MAX_MEMBERS];
    size_t n_followers;

    struct raft_entry *raft_entries; /* scratch array passed to libraft, which copies what it needs */
    size_t n_recovered, raft_entries_cap;
    uint64_t recovered_first;
    /* highest commit index found in the log at startup; may exceed libraft's commit index, which restarts at the last
     * entry applied to the store */
    uint64_t recovered_commit;
    struct raft_snapshot_metadata base;
};

/* Returns the term of the entry at `index`, or 0 if the index is outside the log. */
uint64_t kl__core_term_of(const struct kl__core *c, uint64_t index);
/* Converts a libraft configuration to a member list, including removed members. Returns the count. */
size_t kl__members_of(const struct raft_configuration *members, struct kl__member ret[KL__MAX_MEMBERS]);
/* Advances the core's clock to `now_ms`. An earlier time is ignored. */
void kl__core_tick(struct kl__core *c, int64_t now_ms);
/* Passes one event to libraft, followed by any events that must result from it. `event_entries` holds the event's
 * entries, starting at index `first`. */
enum kl_rc kl__core_process_event(struct kl__core *c, struct raft_event *event, struct kl__entry *const *event_entries,
    uint64_t first, struct kl_err *err);

#endif

/* What the files of the core share. */
#ifndef KL_CLUSTER_CORE_INTERNAL_H
#define KL_CLUSTER_CORE_INTERNAL_H

#include "cluster/core.h"
#include "cluster/window.h"

struct kl__unsynced {
    uint64_t number, last; /* last: the highest index of that append that no later one has replaced */
};

struct kl__answer {
    uint64_t member;
    int64_t clock_ms;  /* of the newest message that the member has answered in this term */
    bool is_full;      /* as that answer said */
    int64_t spared_ms; /* when it was last sent a heartbeat in place of entries */
    int64_t match_ms;  /* when its match index last rose */
    bool is_behind;    /* by its last answer its log ends before this one's begins */
};

struct kl__core {
    struct raft raft;
    const struct kl__core_ops *ops;
    void *ctx;
    int64_t election_ms, now_ms, started_ms;
    uint64_t term, vote; /* on disk */
    bool may_vote;       /* since the start, any leader from before it must have lost its lease */

    bool is_full;    /* the disk */
    bool holds_back; /* in elections */

    struct kl__window window;
    uint64_t given; /* the last that kl__core_committed() gave */
    struct kl__entry *read[64];
    unsigned read_next, read_end; /* committed ones, read for kl__core_committed() */

    uint64_t appends; /* the last one's number */
    struct kl__unsynced *unsynced;
    size_t n_unsynced, unsynced_cap;

    uint64_t heard_term; /* a follower's leader */
    int64_t heard_clock_ms, heard_ms;

    uint64_t lead_term, lead_from; /* of the leader: its own barrier, or what was committed before */
    uint64_t hand_over_term;
    struct kl__answer answers[KL__MAX_MEMBERS];
    size_t n_answers;

    struct raft_entry *raft_entries; /* for the library, which copies what it needs */
    size_t n_recovered, raft_entries_cap;
    uint64_t recovered_first;
    uint64_t recovered_commit; /* may exceed libraft's commit index, which restarts at the store's last entry */
    struct raft_snapshot_metadata base;
};

/* 0: the entry is before the log's beginning or behind its end. */
uint64_t kl__core_term_of(const struct kl__core *c, uint64_t index);
size_t kl__members_of(const struct raft_configuration *members, struct kl__member ret[KL__MAX_MEMBERS]);
void kl__core_tick(struct kl__core *c, int64_t now_ms);
/* One event, and what libraft wants to be told after it. `given` has the entries of the event, from index `first` on.
 * */
enum kl_rc kl__core_happen(
    struct kl__core *c, struct raft_event *event, struct kl__entry *const *given, uint64_t first, struct kl_err *err);

#endif

/* The groups of one writer, by what their filters require (registry.c). All on that writer. */
#ifndef KL_LIVE_REGISTRY_H
#define KL_LIVE_REGISTRY_H

#include "base/intervals.h"
#include "live/internal.h"

struct kl_live__eq_col {
    uint16_t col;
    uint32_t n_groups;
};
struct kl_live__interval_col {
    uint16_t col;
    struct kl_intervals intervals;
};
/* The budget (base/steps.h) for matching the changes of one commit to one partition. */
#define KL_LIVE__COMMIT_STEPS ((int64_t)30 * KL_BRIEF_STEPS)
/* Returns the cost of the nth change of a partition in a commit, for which n_groups were found. Groups count only from
 * more changes on than a batch has commands: many subscribers alone are no reason to make them all read from
 * storage. */
static inline int64_t kl_live__change_steps(const struct kl_change *c, size_t nth, size_t n_groups) {
    size_t bytes = n_groups > 0 ? c->new_row.len + c->old_row.len : 0;
    return (int64_t)(1000 + 2 * bytes + (nth > 1000 ? 200 * n_groups : 0));
}
/* A partition that somebody listens to. */
struct kl_live__partition {
    struct kl_live__map_link link; /* in registry->parts */
    uint32_t table_id;
    uint32_t n_listeners;           /* groups and watches */
    int64_t last_seq;               /* of its newest change */
    struct kl_intervals rest;       /* groups whose filters require nothing of a column: each contains every value */
    struct kl_live__watch *watches; /* of re-run queries */
    struct kl_live__shape *shapes;  /* of their reads */
    uint32_t n_watches, n_told;     /* n_told: of the last commit */
    uint64_t commit_no;             /* the last one that changed it while it had watches */
    int64_t changed_ns;             /* when that one was visible, or a little later */
    uint64_t matched_no;            /* the last commit whose changes were matched here; the next two are about it */
    int64_t steps;                  /* left of its budget: match_changes.c */
    size_t n_changes;
    struct kl_live__eq_col *eq;
    struct kl_live__interval_col *range;
    uint16_t n_eq, n_range, user_len;
    char user[];
};
struct kl_live__registry {
    struct kl_live *live;
    struct kl_live__map parts;       /* by table and user */
    struct kl_live__map eq;          /* groups, by partition, column and value, or by query */
    struct kl_live__map in;          /* the further values of IN lists */
    struct kl_live__map buckets;     /* the reads of watches: watch.c */
    _Atomic uint64_t n_listeners;    /* written by the writer */
    struct kl_live__group **matches; /* what kl_live__registry_find.. found for the change at hand */
    size_t n_matches, cap_matches;
    struct kl_map histories;               /* table id -> see guarded.c */
    int64_t paid_until_ns[KL_LIVE__LANES]; /* see match_changes.c */
    uint32_t change_no;
    uint64_t commit_no;
    int64_t committed_ns;
    struct kl_live__change_batch **batches; /* by hub->index: being filled; NULL: none */
    size_t n_batches;
    /* scratch memory of the change or call at hand, and the events that were encoded for it */
    struct kl_arena arena;
    struct kl_buf text;
    struct kl_live__encoded {
        const struct kl_plan *plan;
        int kind;
        struct kl_frame *event;
    } encoded[4];
    size_t n_encoded;
};
void kl_live__registry_init(struct kl_live__registry *r, struct kl_live *l);
void kl_live__registry_deinit(struct kl_live__registry *r); /* and the groups in it */
struct kl_live__registry *kl_live__registry_of(struct kl_live *l, uint16_t shard);
struct kl_live__partition *kl_live__registry_partition(
    struct kl_live__registry *r, uint32_t table, struct kl_slice user); /* NULL */
/* An equal group of the same loop if there is one; else registers g and returns it. */
struct kl_live__group *kl_live__registry_add(struct kl_live__registry *r, struct kl_live__group *g);
void kl_live__registry_remove(struct kl_live__registry *r, struct kl_live__group *g);
/* A watch enters its partition, or leaves it, without reads. */
void kl_live__registry_watch(struct kl_live__registry *r, struct kl_live__watch *w);
void kl_live__registry_unwatch(struct kl_live__registry *r, struct kl_live__watch *w);
/* Makes them g->guarded->active, by which the group may stand elsewhere. */
void kl_live__registry_set_sets(struct kl_live__registry *r, struct kl_live__group *g, struct kl_sets *sets);
/* Each fills r->matches, in which a group or watcher stands once: those that may match a version of the row, all of a
 * table, all of a partition. */
void kl_live__registry_find_versions(
    struct kl_live__registry *r, struct kl_live__partition *p, struct kl_live__versions *v);
void kl_live__registry_find_table(struct kl_live__registry *r, uint32_t table);
void kl_live__registry_find_partition(struct kl_live__registry *r, const struct kl_live__partition *p);

/* ---- what re-run queries have read (watch.c); on the writer ---- */
struct kl_live__reads {
    struct kl_read *at; /* finished; owned */
    size_t n;
};
/* One partition that such a query reads, as its writer knows it. The fields from `reads` on are the writer's between
 * `call` and `reply`, else the query's. */
struct kl_live__watch {
    struct kl_shard_call call; /* to begin, to move and to end */
    struct kl_task reply;
    struct kl_live__group *group;
    uint32_t table_id;
    struct kl_slice user;
    struct kl_live__partition *part;     /* writer */
    struct kl_live__watch *next, **link; /* writer: in part->watches */
    uint64_t commit_no;                  /* writer: the last commit that the loop was told of */
    struct kl_live__reads reads;         /* that are watched */
    struct kl_live__reads wanted;        /* that are to be watched instead */
    int64_t unwatched_ns; /* since when `wanted` has rows that matter and are not watched; 0: it has none */
    enum kl_live__watch_task { KL_LIVE__STAY, KL_LIVE__BEGIN, KL_LIVE__MOVE, KL_LIVE__END } task;
    bool missed; /* one of these rows may have changed meanwhile */
};
void kl_live__watch_move(struct kl_live__registry *r, struct kl_live__watch *w); /* from w->reads to w->wanted */
void kl_live__watches_deinit(struct kl_live__registry *r);
/* Tells the queries that have read a version of the row, or all that watch the partition; each once a commit. */
void kl_live__watches_match(struct kl_live__registry *r, struct kl_live__partition *p, struct kl_live__versions *v);
void kl_live__watches_tell_all(struct kl_live__registry *r, struct kl_live__partition *p);

/* ---- the watches of one re-run query (rerun_watches.c); by whoever runs it, loop or pool ---- */
struct kl_live__watches {
    struct kl_live__watch *at; /* one for each partition that it may read */
    uint32_t n;
};
/* These three give the watches a task, of which the writers hear by kl_live__watches_post. reads: of a run that began
 * at began_ns; they are finished here. */
void kl_live__watches_begin(struct kl_live__watches *x, struct kl_live__group *g);
void kl_live__watches_want(struct kl_live__watches *x, struct kl_reads *reads, int64_t began_ns);
void kl_live__watches_end(struct kl_live__watches *x);
/* On the loop. Returns how many were asked. Each holds the group until `replied`, which has to let go of it. */
uint32_t kl_live__watches_post(struct kl_live__watches *x, void (*replied)(struct kl_task *reply));
/* Whether q reads the same partitions. */
bool kl_live__watches_fit(const struct kl_live__watches *x, struct kl_live *l, const struct kl_live__query *q);
size_t kl_live__watches_bytes(const struct kl_live__watches *x); /* with what the writers keep; about */
void kl_live__watches_free(struct kl_live__watches *x);

/* ---- guarded queries (guarded.c); on the writer ---- */
/* After the group has joined: decides whether p->sets hold, and tells p what has moved. */
void kl_live__guarded_sync(struct kl_live__registry *r, struct kl_live__group *g, struct kl_live__sync_point *p);
/* Before the changes of a commit are matched. */
void kl_live__guarded_commit(struct kl_live__registry *r, const struct kl_change *changes, size_t n);
bool kl_live__has_history(const struct kl_live__registry *r, uint32_t table);
void kl_live__forget_history(struct kl_live__registry *r, uint32_t table);

#endif

/* The groups of one writer, by what their filters require (registry.c). All on that writer. */
#ifndef KL_LIVE_REGISTRY_H
#define KL_LIVE_REGISTRY_H

#include "live/internal.h"

/* Intervals over the order of a column's values, each of a group (intervals.c). */
struct kl_live__intervals {
    struct kl_live__interval_block *blocks;
    uint32_t n_blocks; /* 0: there is none */
};
void kl_live__intervals_deinit(struct kl_live__intervals *t);
void kl_live__intervals_add(struct kl_live__intervals *t, uint64_t lo, uint64_t hi, struct kl_live__group *g);
void kl_live__intervals_remove(struct kl_live__intervals *t, uint64_t lo, struct kl_live__group *g);
/* Visits those that contain `at`. */
void kl_live__intervals_find(
    const struct kl_live__intervals *t, uint64_t at, void (*visit)(void *ctx, struct kl_live__group *g), void *ctx);
/* A number that orders values of one type as kl_val_cmp does; different values may get the same. */
uint64_t kl_live__value_order(const struct kl_val *v);

struct kl_live__eq_col {
    uint16_t col;
    uint32_t n_groups;
};
struct kl_live__interval_col {
    uint16_t col;
    struct kl_live__intervals intervals;
};
/* A partition that somebody listens to. */
struct kl_live__partition {
    struct kl_live__map_link link; /* in registry->parts */
    uint32_t table_id;
    uint32_t n_listeners;           /* groups and watches */
    int64_t last_seq;               /* of its newest change */
    struct kl_live__intervals rest; /* groups whose filters require nothing of a column: each contains every value */
    struct kl_live__watch *watches; /* of re-run queries */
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

/* ---- guarded queries (guarded.c); on the writer ---- */
/* After the group has joined: decides whether p->sets hold, and tells p what has moved. */
void kl_live__guarded_sync(struct kl_live__registry *r, struct kl_live__group *g, struct kl_live__sync_point *p);
/* Before the changes of a commit are matched. */
void kl_live__guarded_commit(struct kl_live__registry *r, const struct kl_change *changes, size_t n);
bool kl_live__has_history(const struct kl_live__registry *r, uint32_t table);
void kl_live__forget_history(struct kl_live__registry *r, uint32_t table);

#endif

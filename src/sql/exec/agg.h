/* Aggregates while they run: agg.c. */
#ifndef KL_SQL_EXEC_AGG_H
#define KL_SQL_EXEC_AGG_H

#include "sql/exec/exec.h"
#include "sql/exec/key_table.h"
#include "sql/expr/node.h"

/* Bytes in an arena that are written again and again, or added to. */
struct kl_agg_room {
    char *bytes;
    size_t len, cap;
};

/* One aggregate of one group. It begins as zeros. */
struct kl_agg_state {
    uint64_t count;          /* of rows, or of values that were not passed over */
    struct kl_val value;     /* so far. A sum of integers is a decimal */
    struct kl_agg_room room; /* what `value` borrows; the text that grows; with ORDER BY, pointers to its pieces */
};

/* The aggregates of a query, and the memory of all their states. It does not move. */
struct kl_aggregator {
    const struct kl_agg *aggs;
    size_t n;
    struct kl_eval *ev;
    struct kl_arena arena;    /* also for whatever else the owner keeps */
    struct kl_buf piece;      /* of a text that grows */
    struct kl_key_table seen; /* for DISTINCT: a state and a value that it has had */
};
void kl_agg__init(struct kl_aggregator *a, const struct kl_agg *aggs, size_t n, struct kl_eval *ev, size_t max_bytes);
void kl_agg__deinit(struct kl_aggregator *a);
void kl_agg__reset(struct kl_aggregator *a); /* forgets all that is in the arena */
/* Adds ev->row to a group, which has a->n states. */
enum kl_rc kl_agg__add(struct kl_aggregator *a, struct kl_agg_state *states, struct kl_err *err);
enum kl_rc kl_agg__add_one(
    struct kl_aggregator *a, const struct kl_agg *agg, struct kl_agg_state *state, struct kl_err *err);
/* agg_batch.c: all rows of a batch, if the aggregates take that. row: ev->row, which is written to. */
bool kl_agg__takes_batches(const struct kl_aggregator *a);
enum kl_rc kl_agg__add_batch(struct kl_aggregator *a, struct kl_agg_state *states, struct kl_row_batch *b,
    struct kl_val *row, struct kl_err *err);
/* One value an aggregate, borrowed from the arena. More rows may be added to those whose result does not grow. */
enum kl_rc kl_agg__finish(struct kl_aggregator *a, struct kl_agg_state *states, struct kl_val *ret, struct kl_err *err);

/* The error for an arena that is full: KL_E_COSTLY if another executor can take over, else KL_E_TOO_LARGE. */
enum kl_rc kl_agg__full(struct kl_aggregator *a, struct kl_err *err);
/* Copies n values into the room, with what they borrow, in place of what it held. NULL: the arena is full. */
struct kl_val *kl_agg__keep(struct kl_agg_room *room, struct kl_arena *arena, const struct kl_val *vals, size_t n);

/* Its result is the number of rows: COUNT(*), or of a column or constant that is never NULL. */
static inline bool kl_agg_counts_rows(const struct kl_agg *a) {
    bool of_all = a->kind == KL_AGG_COUNT && (a->arg->kind == KL_EXPR_KIND_SLOT || kl_expr__is_const(a->arg)) &&
                  !kl_expr_nullable(a->arg);
    return (a->kind == KL_AGG_COUNT_STAR || of_all) && a->filter == NULL && !a->distinct;
}

#endif

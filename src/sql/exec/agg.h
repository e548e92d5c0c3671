/* Running state of aggregate functions. Implemented in agg.c, agg_batch.c and agg_statistics.c. */
#ifndef KL_SQL_EXEC_AGG_H
#define KL_SQL_EXEC_AGG_H

#include "sql/exec/exec.h"
#include "sql/exec/key_table.h"
#include "sql/expr/node.h"

/* A growable byte buffer in an arena. It can be appended to, or overwritten without allocating again. */
struct kl_agg_buffer {
    char *bytes;
    size_t len, cap;
};

/* The state of one aggregate for one group. A zeroed struct is the initial state. */
struct kl_agg_state {
    uint64_t count;      /* number of rows for COUNT(*); otherwise the number of values that were aggregated */
    struct kl_val value; /* running result; a sum of integers is held as a decimal */
    /* Holds the bytes that `value` borrows, the text being concatenated, or (with ORDER BY) pointers to the formatted
     * values that will be concatenated. */
    struct kl_agg_buffer buffer;
};

/* The aggregates of a query, and the memory for the states of all groups. The struct must not be moved after
 * kl_agg__init. */
struct kl_aggregator {
    const struct kl_agg *aggs;
    size_t n;
    struct kl_eval *ev;
    struct kl_arena arena; /* holds the states; the owner may also allocate from it */
    /* scratch buffer for the next separator and value of a concatenated result, such as that of string_agg */
    struct kl_buf piece;
    struct kl_key_table seen; /* for DISTINCT: the (state, value) pairs that were already aggregated */
};
/* Initializes an aggregator for n aggregates, with an arena of at most max_bytes. Borrows aggs and ev. */
void kl_agg__init(struct kl_aggregator *a, const struct kl_agg *aggs, size_t n, struct kl_eval *ev, size_t max_bytes);
/* Frees the aggregator's memory, including all states and results in its arena. */
void kl_agg__deinit(struct kl_aggregator *a);
void kl_agg__reset(struct kl_aggregator *a); /* Discards everything that was allocated from the aggregator's arena. */
/* Adds the row in ev->row to every aggregate of a group. `states` has a->n elements. */
enum kl_rc kl_agg__add(struct kl_aggregator *a, struct kl_agg_state *states, struct kl_err *err);
/* Adds the row in ev->row to a single aggregate, applying its FILTER and DISTINCT clauses. */
enum kl_rc kl_agg__add_one(
    struct kl_aggregator *a, const struct kl_agg *agg, struct kl_agg_state *state, struct kl_err *err);
/* Returns true if all aggregates can be computed with kl_agg__add_batch. */
bool kl_agg__supports_batches(const struct kl_aggregator *a);
/* Adds all rows of a batch to the states. `row` must be ev->row, and is overwritten. */
enum kl_rc kl_agg__add_batch(struct kl_aggregator *a, struct kl_agg_state *states, struct kl_row_batch *b,
    struct kl_val *row, struct kl_err *err);
/* Stores the result of each aggregate in ret[0..a->n). The results borrow from the arena. More rows may be added
 * afterwards, which invalidates the results. */
enum kl_rc kl_agg__finish(struct kl_aggregator *a, struct kl_agg_state *states, struct kl_val *ret, struct kl_err *err);

/* Returns the error for a full aggregate arena: KL_E_COSTLY if another executor can take over the query, otherwise
 * that of kl_fail_memory. */
enum kl_rc kl_agg__out_of_memory(struct kl_aggregator *a, struct kl_err *err);
/* Replaces the contents of the buffer with a deep copy of n values. Returns the copy, or NULL if the arena is full. */
struct kl_val *kl_agg__copy_values(
    struct kl_agg_buffer *buffer, struct kl_arena *arena, const struct kl_val *vals, size_t n);

/* ---- agg_statistics.c ---- */
/* The state of a statistical aggregate: the sums of X and Y, and of the products of their deviations from the mean. */
struct kl_moments {
    double n, x, y, xx, yy, xy;
};
/* Adds a pair of values. Returns KL_E_TYPE if finite values overflow. */
enum kl_rc kl_moments_add(struct kl_moments *m, double x, double y, struct kl_err *err);
/* Returns a statistic of at least one pair as a DOUBLE, which is NULL if the statistic is undefined. */
struct kl_val kl_moments_result(const struct kl_moments *m, enum kl_agg_kind kind);

/* Returns true if the aggregate simply counts rows: COUNT(*), or COUNT of a column or constant that is never NULL. */
static inline bool kl_agg_counts_rows(const struct kl_agg *a) {
    bool counts_non_null = a->kind == KL_AGG_COUNT &&
                           (a->arg->kind == KL_EXPR_KIND_SLOT || kl_expr__is_const(a->arg)) &&
                           !kl_expr_nullable(a->arg);
    return (a->kind == KL_AGG_COUNT_STAR || counts_non_null) && a->filter == NULL && !a->distinct;
}

#endif

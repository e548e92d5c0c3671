/* Provides the columns by which clients sort the rows of a live query.
 *
 * A client sees only JSON, from which it cannot derive the order of some types, such as enums and jsonb. A query that
 * sorts by such a type is re-run, and its result gets a hidden column with the comparison key (types/conform.h). */
#ifndef KL_LIVE_ORDER_H
#define KL_LIVE_ORDER_H

#include "sql/plan/plan.h"

/* Returns the column that `o` refers to by name or position. Returns NULL if there is none, for example because the
 * columns belong to another version of the query. */
const struct kl_sink_col *kl_live__order_column(
    const struct kl_live_order *o, const struct kl_sink_col *cols, size_t n);
/* Returns a copy of plan->order that refers to the columns that clients receive. The caller frees it. */
struct kl_live_order *kl_live__client_order(const struct kl_plan *plan);

/* A sink that adds the comparison keys to the rows of one run. Only the thread of that run uses it. */
struct kl_live__key_sink {
    struct kl_sink sink, *to;
    const struct kl_plan *plan;
    struct kl_arena arena;
    struct kl_live__key_column *keys;
    size_t n_keys;
    size_t n_in, n_out; /* numbers of columns before and after adding the keys, without the row's _seq */
};
/* Returns the sink into which plan->query must run, which is `to` if the plan needs no keys. */
struct kl_sink *kl_live__key_sink_init(struct kl_live__key_sink *s, const struct kl_plan *plan, struct kl_sink *to);
/* Frees the memory of the sink. */
void kl_live__key_sink_deinit(struct kl_live__key_sink *s);

#endif

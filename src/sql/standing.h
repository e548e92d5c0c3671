/* Binds and evaluates the SELECT of a standing query. These functions decide which queries can be maintained
 * incrementally, one row at a time, and compute the effect of a row on the result. They are stateless; the state is in
 * modules/standing/.
 *
 * A standing query uses the same plan as the same SELECT sent over HTTP, so their results cannot differ. In all
 * functions, `ev` holds the query's values, the evaluation time, and the current row in the layout of the plan's
 * slots. */
#ifndef KL_SQL_STANDING_H
#define KL_SQL_STANDING_H

#include "sql/sql.h"

#define KL_STANDING_TEXT_MAX 8192 /* maximum query length in bytes, after parameters are substituted */

/* Sets *ret to a copy of the query, allocated in the arena, in which parameters are replaced by literals. Leaves *ret
 * unchanged if the query has no parameters. Fails if a parameter has no value or the result exceeds 1 MiB. Implemented
 * in bind_live.c. */
enum kl_rc kl_sql_fill_params(struct kl_slice query, const struct kl_params *params, struct kl_arena *arena,
    struct kl_slice *ret, struct kl_err *err);
/* Binds a standing query, which must be a SELECT that reads one USER or SHARED table with a
 * primary key. Returns KL_E_UNSUPPORTED, naming the construct, for any unsupported query. The caller releases *ret with
 * kl_bound_release. */
enum kl_rc kl_sql_bind_standing(const struct kl_sql_ctx *ctx, struct kl_slice query, struct kl_arena *arena,
    struct kl_bound *ret, struct kl_err *err);
/* Returns an evaluation context for a bound standing query, and initializes its limit on evaluation work in *steps. The
 * caller sets `row` and `now_us`. */
struct kl_eval kl_standing_eval(const struct kl_bound *b, struct kl_arena *arena, struct kl_steps *steps);

/* ---- rows ---- */
/* Returns the single-column ranges that a row must be in to match the filter, ignoring bounds that depend on the clock.
 * The list is allocated in ev->arena and linked by `next`. *ret is NULL if there are no such ranges. */
enum kl_rc kl_standing_ranges(const struct kl_plan *p, struct kl_eval *ev, const struct kl_range_values **ret);
/* Evaluates the filter for the current row. Never fails for a row that is outside the ranges of kl_standing_ranges. */
enum kl_rc kl_standing_test(const struct kl_plan *p, struct kl_eval *ev, bool *ret, struct kl_err *err);
/* Appends the selected columns as members of a JSON object, each followed by a comma. Returns KL_E_TOO_LARGE if they do
 * not fit in `out`. */
enum kl_rc kl_standing_project(const struct kl_plan *p, struct kl_eval *ev, struct kl_buf *out, struct kl_err *err);

/* ---- time (standing_time.c) ---- */
/* Returns true if the filter reads the clock, so that its result for a row can change as time passes. */
bool kl_standing_is_timed(const struct kl_plan *p);
/* Checks that it is possible to compute the times at which the result of the filter changes. Returns KL_E_UNSUPPORTED
 * otherwise. */
enum kl_rc kl_standing_check_time(const struct kl_expr *filter, struct kl_eval *ev, struct kl_err *err);
/* Sets *ret to the first time after ev->now_us, in microseconds, at which the result of the filter may change for the
 * current row, or to 0 if there is none. Fails if the limit on evaluation work is exceeded. */
enum kl_rc kl_standing_next_transition(const struct kl_plan *p, struct kl_eval *ev, int64_t *ret, struct kl_err *err);

/* ---- groups ---- */
/* Returns true if the query has aggregates or GROUP BY. */
bool kl_standing_is_grouped(const struct kl_plan *p);
/* Returns the number of GROUP BY keys, which is at most KL_PK_COLS_MAX. */
size_t kl_standing_n_keys(const struct kl_plan *p);
/* Evaluates the GROUP BY keys for the current row into `ret`, which must have space for kl_standing_n_keys values.
 * A decimal gets the scale of its type. If that would change its value, it loses its trailing zeros instead, and its
 * bit is set in *ret_any_scale. */
enum kl_rc kl_standing_keys(
    const struct kl_plan *p, struct kl_eval *ev, struct kl_val *ret, uint32_t *ret_any_scale, struct kl_err *err);
/* The state of one aggregate in one group, initially all zeros. Positive and negative terms are summed separately, so
 * that removing a term can never overflow. */
struct kl_standing_sum {
    int64_t count;
    struct kl_val by_sign[2]; /* DECIMAL sums of the non-negative terms [0] and of the negative terms [1] */
};
/* Adds the current row to the aggregates of its group if `sign` is 1, or removes it if `sign` is -1. `sums` has one
 * element per aggregate. */
enum kl_rc kl_standing_accumulate(
    const struct kl_plan *p, struct kl_eval *ev, int sign, struct kl_standing_sum *sums, struct kl_err *err);
/* Computes the aggregate results into ev->results for kl_standing_project, and sets *ret to the result of HAVING. The
 * current row may be any row that is or was in the group. */
enum kl_rc kl_standing_having(
    const struct kl_plan *p, struct kl_eval *ev, const struct kl_standing_sum *sums, bool *ret, struct kl_err *err);

#endif

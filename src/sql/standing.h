/* The SELECT of a standing query: which ones can be kept up to date from one row at a time, and what a row means for
 * the answer. Nothing here has state; engine/standing/ keeps it.
 *
 * The plan is that of the same SELECT over HTTP, so the two cannot disagree. `ev` has the values of the query, the time
 * to evaluate at, and the plan's slots as its row. */
#ifndef KL_SQL_STANDING_H
#define KL_SQL_STANDING_H

#include "sql/sql.h"

#define KL_STANDING_TEXT_MAX 8192 /* bytes, with the values of parameters in it */

/* *ret becomes the text with its parameters written as literals, in the arena; it stays as it is when there are none
 * (bind_live.c). */
enum kl_rc kl_sql_fill_params(struct kl_slice query, const struct kl_params *params, struct kl_arena *arena,
    struct kl_slice *ret, struct kl_err *err);
/* A native SELECT of one USER or SHARED table with a primary key. KL_E_UNSUPPORTED names what cannot stand. */
enum kl_rc kl_sql_bind_standing(const struct kl_sql_ctx *ctx, struct kl_slice query, struct kl_arena *arena,
    struct kl_bound *ret, struct kl_err *err);
/* For a bound query; the caller sets row and now_us. */
struct kl_eval kl_standing_eval(const struct kl_bound *b, struct kl_arena *arena, struct kl_steps *steps);

/* ---- rows ---- */
/* The ranges that the filter requires of single columns at any time, linked by `next`. *ret NULL: nothing. */
enum kl_rc kl_standing_ranges(const struct kl_plan *p, struct kl_eval *ev, const struct kl_range_values **ret);
/* The filter. It never fails for a row outside of those ranges. */
enum kl_rc kl_standing_test(const struct kl_plan *p, struct kl_eval *ev, bool *ret, struct kl_err *err);
/* Appends the selected columns as members of a JSON object, each followed by a comma. */
enum kl_rc kl_standing_project(const struct kl_plan *p, struct kl_eval *ev, struct kl_buf *out, struct kl_err *err);

/* ---- time (standing_time.c) ---- */
bool kl_standing_is_timed(const struct kl_plan *p);
/* Whether the moments can be found at which the filter changes its answer. KL_E_UNSUPPORTED. */
enum kl_rc kl_standing_check_time(const struct kl_expr *filter, struct kl_eval *ev, struct kl_err *err);
/* The first microsecond after ev->now_us at which the filter may come out differently for the row; 0: none. */
enum kl_rc kl_standing_next_turn(const struct kl_plan *p, struct kl_eval *ev, int64_t *ret, struct kl_err *err);

/* ---- groups ---- */
bool kl_standing_is_grouped(const struct kl_plan *p);
size_t kl_standing_n_keys(const struct kl_plan *p); /* of GROUP BY; at most KL_PK_COLS_MAX */
enum kl_rc kl_standing_keys(const struct kl_plan *p, struct kl_eval *ev, struct kl_val *ret, struct kl_err *err);
/* One aggregate of one group. It begins as zeros. Terms are added up by their sign, so that taking one out never
 * overflows. */
struct kl_standing_sum {
    int64_t count;
    struct kl_val by_sign[2]; /* DECIMALs: of the terms from 0 up, and of those below */
};
/* Adds the row to the sums of its group (sign 1), or takes it out again (-1). */
enum kl_rc kl_standing_count(
    const struct kl_plan *p, struct kl_eval *ev, int sign, struct kl_standing_sum *sums, struct kl_err *err);
/* Sets ev->results for kl_standing_project, and tests HAVING. The row is any that is or was in the group. */
enum kl_rc kl_standing_having(
    const struct kl_plan *p, struct kl_eval *ev, const struct kl_standing_sum *sums, bool *ret, struct kl_err *err);

#endif

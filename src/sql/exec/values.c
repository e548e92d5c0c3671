/* Computes the values of one execution: the casts of parameters, the parameter values of a nested query, and the key of
 * a point lookup. */
#include "sql/exec/exec.h"
#include "sql/expr/charged.h"

enum kl_rc kl_sql_query_values(const struct kl_bound *outer, struct kl_plan *query, struct kl_arena *arena,
    struct kl_bound *ret, struct kl_err *err) {
    size_t n = query->n_values;
    struct kl_val *vals = KL_ARENA_ARRAY(arena, struct kl_val, n + query->n_derived + 1);
    KL_TRY_ALLOC(vals, err);
    if (n > outer->n_vals) {
        return kl_fail(err, KL_E_INTERNAL,
            "invalid query plan: a subquery needs more parameter values than its statement provides");
    }
    if (n > 0) {
        memcpy(vals, outer->vals, n * sizeof(*vals));
    }
    KL_TRY(kl_sql__derive_row(query, vals, arena, err));
    *ret = (struct kl_bound){.plan = query,
        .vals = vals,
        .n_vals = n + query->n_derived,
        .as_user = outer->as_user,
        .as_of_us = outer->as_of_us};
    return KL_OK;
}

const char kl_sql_placeholder_array[] = "{NULL}";

enum kl_rc kl_sql__derive_row(
    const struct kl_plan *plan, struct kl_val *row, struct kl_arena *arena, struct kl_err *err) {
    struct kl_eval ev = {.arena = arena, .steps = kl_sql__cast_steps()};
    for (unsigned i = 0; i < plan->n_derived; i++) {
        const struct kl_plan_derived *d = &plan->derived[i];
        struct kl_val from = row[d->from];
        from.null |= from.type == KL_T_TEXT && from.s == kl_sql_placeholder_array;
        KL_TRY(kl_eval_convert(&ev, plan->time, d->to, KL_CAST_EXPLICIT, &from, err));
        row[plan->n_values + i] = from;
    }
    return KL_OK;
}

enum kl_rc kl_sql_point_key(const struct kl_expr *const *pk, const struct kl_table *t, struct kl_eval *ev,
    struct kl_val *ret_vals, bool *ret_none, struct kl_err *err) {
    *ret_none = false;
    for (size_t i = 0; i < t->n_pk; i++) {
        struct kl_type type = t->cols[t->pk[i]].type;
        struct kl_val v, cast;
        KL_TRY(kl_expr_eval(pk[i], ev, &v, err));
        if (v.null) {
            *ret_none = true;
            return KL_OK;
        }
        /* A value that cannot be cast to the column's type matches no row. A value that the cast rounds (5.5 to 6) may
         * find a row, but the filter then rejects it. */
        if (kl_val_cast(&v, type, KL_CAST_EXPLICIT, ev->arena, &cast, NULL) != KL_OK) {
            *ret_none = true;
            return KL_OK;
        }
        ret_vals[i] = cast;
    }
    return KL_OK;
}

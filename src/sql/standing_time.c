/* Finds the transitions of a filter: the times at which its result for a row changes only because time has passed.
 *
 * The clock may appear on one side of a comparison, in an expression that is monotonic in time. The ordering of the two
 * sides then changes at most twice, for example from less to equal to greater, and a binary search finds the exact
 * microsecond. The rest of the filter is constant between two transitions. */
#include "sql/exec/reads.h"
#include "sql/expr/node.h"
#include "sql/standing.h"

/* Start of the year 3000; time-driven changes of a filter's result from then on are ignored. */
#define END_US (INT64_C(32503680000) * 1000000)
/* Limit on clock references in one filter, because the writer thread processes all time-driven changes of a row's
 * result in one step. */
#define CLOCKS_MAX 8
enum { ORDER_NULL = 2, ORDER_FAILS }; /* results of order_at in addition to -1, 0 and 1 */

bool kl_standing_is_timed(const struct kl_plan *p) {
    return p->select->filter != NULL && kl_sql__reads_clock(p->select->filter);
}

/* Evaluates an expression that is constant. Returns false if it depends on the row or the clock, fails, or is NULL. */
static bool read_constant(const struct kl_expr *e, struct kl_eval *ev, struct kl_val *ret) {
    return !(e->flags & KL_EXPR_ROW) && !kl_sql__reads_clock(e) && kl_expr_eval(e, ev, ret, NULL) == KL_OK &&
           !ret->null;
}

static bool is_monotone(const struct kl_expr *e, struct kl_eval *ev);

static bool is_monotone_call(const struct kl_expr *e, struct kl_eval *ev) {
    struct kl_val field;
    if (e->n_args == 0) {
        return kl_type_is_point(e->type.id);
    }
    if (e->n_args != 2 || !kl_type_is_point(e->args[1]->type.id) || !is_monotone(e->args[1], ev)) {
        return false;
    }
    bool extracts = strcmp(e->func->name, "extract") == 0 || strcmp(e->func->name, "date_part") == 0;
    return (extracts || strcmp(e->func->name, "date_trunc") == 0) && read_constant(e->args[0], ev, &field) &&
           (!extracts || kl_slice_ieq_str(kl_val_slice(&field), "epoch"));
}

/* Returns true if a binary operation is monotonic in time. Shifting the clock by months is not: one month before March
 * 30 at 23:00 is later than one month before March 31 at 01:00. */
static bool is_monotone_operator(const struct kl_expr *e, struct kl_eval *ev) {
    bool is_right = kl_sql__reads_clock(e->args[1]);
    const struct kl_expr *moving = e->args[is_right], *fixed = e->args[!is_right];
    struct kl_val shift;
    if (kl_sql__reads_clock(fixed) || !is_monotone(moving, ev)) {
        return false;
    }
    if (e->op != KL_OP_ADD && e->op != KL_OP_SUB) {
        return kl_type_is_number(e->type.id) && (e->op == KL_OP_MUL || (e->op == KL_OP_DIV && !is_right));
    }
    bool shifts_point = kl_type_is_point(e->type.id) && fixed->type.id == KL_T_INTERVAL;
    return e->type.id != KL_T_TIME && (!shifts_point || (read_constant(fixed, ev, &shift) && shift.iv.months == 0));
}

/* Returns true if an expression that reads the clock is known to be monotonic in time. */
static bool is_monotone(const struct kl_expr *e, struct kl_eval *ev) {
    if (e->kind == KL_EXPR_KIND_CAST) {
        uint8_t from = e->args[0]->type.id, to = e->type.id;
        bool keeps_order =
            (kl_type_is_point(from) && kl_type_is_point(to)) || (kl_type_is_number(from) && kl_type_is_number(to));
        return keeps_order && is_monotone(e->args[0], ev);
    }
    return e->kind == KL_EXPR_KIND_CALL ? is_monotone_call(e, ev)
                                        : e->kind == KL_EXPR_KIND_OP && e->n_args == 2 && is_monotone_operator(e, ev);
}

/* Returns true if `e` compares args[0] with its other arguments, and in each pair at most one side reads the clock and
 * that side is monotonic. */
static bool is_timed_comparison(const struct kl_expr *e, struct kl_eval *ev) {
    bool is_timed = e->kind == KL_EXPR_KIND_CMP || e->kind == KL_EXPR_KIND_BETWEEN;
    for (uint32_t i = 0; is_timed && i < e->n_args; i++) {
        is_timed = !kl_sql__reads_clock(e->args[i]) ||
                   (is_monotone(e->args[i], ev) && (i == 0 || !kl_sql__reads_clock(e->args[0])));
    }
    return is_timed;
}

/* Checks that every clock reference in the expression is inside a comparison for which the times at which its result
 * changes can be computed. */
static enum kl_rc check_comparisons(const struct kl_expr *e, struct kl_eval *ev, struct kl_err *err) {
    if (!kl_sql__reads_clock(e) || is_timed_comparison(e, ev)) {
        return KL_OK;
    }
    if (e->kind == KL_EXPR_KIND_CALL && e->func->flags & KL_FUNC_STABLE) {
        kl_fail(err, KL_E_UNSUPPORTED,
            "a standing query cannot predict when a time-dependent condition that uses %s() becomes true or false",
            e->func->name);
        kl_err_hint(err, "Compare now() with a timestamp column, as in due < now(). Add months and row-dependent "
                         "intervals to the column instead of to now(), as in now() > paid_at + interval '1 month'.");
        return KL_E_UNSUPPORTED;
    }
    for (uint32_t i = 0; i < e->n_args; i++) {
        KL_TRY(check_comparisons(e->args[i], ev, err));
    }
    return KL_OK;
}

static size_t count_clocks(const struct kl_expr *e) {
    size_t n = e->n_args == 0 && kl_sql__reads_clock(e);
    for (uint32_t i = 0; i < e->n_args; i++) {
        n += count_clocks(e->args[i]);
    }
    return n;
}

enum kl_rc kl_standing_check_time(const struct kl_expr *filter, struct kl_eval *ev, struct kl_err *err) {
    if (count_clocks(filter) > CLOCKS_MAX) {
        return kl_fail(
            err, KL_E_UNSUPPORTED, "a standing query cannot use the current time more than %d times", CLOCKS_MAX);
    }
    return check_comparisons(filter, ev, err);
}

/* ---- transitions ---- */

struct comparison {
    const struct kl_expr *moving;
    kl_expr_cmp_fn *cmp;
    bool is_left;               /* true if the side that reads the clock is the left operand */
    struct kl_val fixed, moved; /* value of the constant side, and latest value of the side that reads the clock */
    struct kl_eval ev;
};

static int order_at(struct comparison *c, int64_t us) {
    c->ev.now_us = us;
    if (kl_expr_eval(c->moving, &c->ev, &c->moved, NULL) != KL_OK) {
        return ORDER_FAILS;
    }
    if (c->moved.null) {
        return ORDER_NULL;
    }
    int order = c->is_left ? c->cmp(&c->moved, &c->fixed) : c->cmp(&c->fixed, &c->moved);
    return (order > 0) - (order < 0);
}

static bool is_timestamp(const struct kl_val *v) { return v->type == KL_T_TIMESTAMP || v->type == KL_T_DATETIME; }

/* Lowers *transition_us to the next time at which the result of this comparison changes, if that is earlier. */
static void find_transition(struct comparison *c, int64_t *transition_us) {
    int64_t same = c->ev.now_us, other = *transition_us, guess = 0;
    int order = order_at(c, same);
    if (order < ORDER_NULL && is_timestamp(&c->moved) && is_timestamp(&c->fixed) &&
        kl_val_infinity_sign(&c->moved) == 0) {
        /* First guess when the result changes, assuming that the compared value advances at the same rate as the clock,
         * as it usually does. */
        guess = same + (KL_MAX(KL_MIN(c->fixed.i, 2 * END_US), -END_US) - c->moved.i);
    }
    if (other <= same || order_at(c, other) == order) {
        return;
    }
    for (int64_t probe = guess - 1; other - same > 1; probe++) {
        int64_t at = probe <= guess + 1 && probe > same && probe < other ? probe : same + (other - same) / 2;
        *(order_at(c, at) == order ? &same : &other) = at;
    }
    *transition_us = other;
}

/* Lowers *transition_us to the earliest time at which the result of any comparison in the expression changes. */
static void find_transitions(const struct kl_expr *e, struct kl_eval *ev, int64_t *transition_us) {
    if (!kl_sql__reads_clock(e)) {
        return;
    }
    bool compares = is_timed_comparison(e, ev), is_left = compares && kl_sql__reads_clock(e->args[0]);
    for (uint32_t i = 0; !compares && i < e->n_args; i++) {
        find_transitions(e->args[i], ev, transition_us);
    }
    for (uint32_t i = 1; compares && i < e->n_args; i++) {
        struct comparison c = {.moving = e->args[is_left ? 0 : i],
            .cmp = e->kind == KL_EXPR_KIND_CMP ? e->cmp : e->cmps[i - 1],
            .is_left = is_left,
            .ev = *ev};
        if (kl_sql__reads_clock(c.moving) && kl_expr_eval(e->args[is_left ? i : 0], ev, &c.fixed, NULL) == KL_OK &&
            !c.fixed.null) {
            find_transition(&c, transition_us);
        }
    }
}

enum kl_rc kl_standing_next_transition(const struct kl_plan *p, struct kl_eval *ev, int64_t *ret, struct kl_err *err) {
    int64_t transition_us = END_US;
    find_transitions(p->select->filter, ev, &transition_us);
    /* fail if the search exceeded the limit on evaluation work, because the time that it found is then unreliable */
    KL_TRY(kl_eval_charge(ev, 0, err));
    *ret = transition_us < END_US ? transition_us : 0;
    return KL_OK;
}

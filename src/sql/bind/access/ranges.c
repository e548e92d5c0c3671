/* Derives predicate ranges, which are a filter's restrictions on each column and are independent of the access path.
 * Scans use them to skip files, and live queries use them to find the subscriptions that a change may affect. */
#include "catalog/index.h"
#include "sql/bind/access/access.h"

static const struct kl_cond *find_cond(const struct kl_conds *c, int col, unsigned op) {
    for (const struct kl_cond *x = c->list; x < c->list + c->n; x++) {
        if (x->col == col && x->op == op && !x->only_path) {
            return x;
        }
    }
    return NULL;
}

static const struct kl_expr *find_value(const struct kl_conds *c, int col, unsigned op) {
    const struct kl_cond *found = find_cond(c, col, op);
    return found ? *found->values : NULL;
}

/* Returns the predicate range of one column, which is the filter's restriction on its values. An equality takes
 * precedence over IN, and IN over lower and upper bounds. */
static struct kl_predicate_range range_of(const struct kl_conds *c, int col) {
    const struct kl_cond *eq = find_cond(c, col, KL_OP_EQ), *in = eq ? eq : find_cond(c, col, KL_COND_IN);
    struct kl_predicate_range d = {.col = (int16_t)col};
    if (in) {
        d.in = in->values;
        d.n_in = in->n;
        return d;
    }
    const struct kl_expr *above = find_value(c, col, KL_OP_GT), *below = find_value(c, col, KL_OP_LT);
    d.lo = above ? above : find_value(c, col, KL_OP_GE);
    d.hi = below ? below : find_value(c, col, KL_OP_LE);
    d.lo_excl = above;
    d.hi_excl = below;
    if (!d.lo && !d.hi) {
        d.in_set = find_value(c, col, KL_COND_IN_SET);
        d.null = find_cond(c, col, KL_COND_IS_NULL) ? KL_RANGE_NULL : KL_RANGE_VALUE;
    }
    return d;
}

enum kl_rc kl_chooser__ranges(const struct kl_chooser *c, struct kl_predicate_range **ret, size_t *ret_n) {
    struct kl_predicate_range *list = KL_ARENA_ARRAY(c->in->arena, struct kl_predicate_range, c->top.n + 1);
    size_t n = 0;
    KL_TRY_ALLOC(list, c->err);
    for (const struct kl_cond *x = c->top.list; x < c->top.list + c->top.n; x++) {
        bool is_new = x->col >= 0 && (size_t)x->col < c->in->table->n_cols && !x->only_path;
        for (size_t i = 0; is_new && i < n; i++) {
            is_new = list[i].col != x->col;
        }
        if (is_new) {
            list[n++] = range_of(&c->top, x->col);
        }
    }
    *ret = list;
    *ret_n = n;
    return KL_OK;
}

/* ---- choosing the range by which a subscription is indexed ---- */

enum {
    RANGE_SCORE_KEY = 6, /* equality on a column with unique values */
    RANGE_SCORE_EQ = 5,
    RANGE_SCORE_IN = 4,
    RANGE_SCORE_CLOSED = 3, /* a range with both bounds */
    RANGE_SCORE_FLAG = 2,   /* equality on a boolean column, which is assumed to match half of the rows */
    RANGE_SCORE_HALF_OPEN = 1,
};

static bool is_unique(const struct kl_table *t, int col) {
    bool unique = t->n_pk == 1 && t->pk[0] == col;
    for (size_t i = 0; i < t->n_indexes; i++) {
        const struct kl_index *x = &t->indexes[i];
        unique |= x->unique && !kl_index_is_partial(x) && x->n_cols == 1 && x->cols[0] == col;
    }
    return unique;
}

/* Returns a selectivity score for a column's predicate range, or 0 if the range is too wide for finding the
 * subscriptions that a changed row affects. */
static int score_range(const struct kl_table *t, const struct kl_predicate_range *d) {
    if (d->n_in == 1) {
        bool flag = t->cols[d->col].type.id == KL_T_BOOLEAN;
        if (flag) {
            return RANGE_SCORE_FLAG;
        }
        return is_unique(t, d->col) ? RANGE_SCORE_KEY : RANGE_SCORE_EQ;
    }
    if (d->n_in > 0 || d->in_set) {
        return RANGE_SCORE_IN;
    }
    if (d->lo && d->hi) {
        return RANGE_SCORE_CLOSED;
    }
    return d->lo || d->hi ? RANGE_SCORE_HALF_OPEN : 0;
}

/* Returns the most selective list of values of an arm, or else its condition that reads no row, if it has one. */
static struct kl_predicate_range choose_for_arm(const struct kl_table *t, const struct kl_conds *arm) {
    struct kl_predicate_range best = {.col = -1};
    for (const struct kl_cond *x = arm->list; x < arm->list + arm->n; x++) {
        if ((x->op == KL_COND_WHEN || x->op == KL_COND_WHEN_POLICY) && best.col < 0) {
            best.when = x->values[0];
        } else if (x->col >= 0 && (size_t)x->col < t->n_cols) {
            const struct kl_predicate_range d = range_of(arm, x->col);
            best = (d.n_in > 0 || d.in_set != NULL) && score_range(t, &d) > score_range(t, &best) ? d : best;
        }
    }
    return best;
}

enum kl_rc kl_chooser__arm_ranges(const struct kl_chooser *c, const struct kl_predicate_range **ret, size_t *ret_n) {
    *ret_n = 0;
    for (const struct kl_arms *one = c->ors; *ret_n == 0 && one < c->ors + c->n_ors; one++) {
        struct kl_predicate_range *arms = KL_ARENA_ARRAY(c->in->arena, struct kl_predicate_range, one->n);
        bool is_restricted = true;
        KL_TRY_ALLOC(arms != NULL, c->err);
        for (size_t i = 0; is_restricted && i < one->n; i++) {
            arms[i] = choose_for_arm(c->in->table, &one->list[i]);
            is_restricted = arms[i].col >= 0 || arms[i].when != NULL;
        }
        *ret = arms;
        *ret_n = is_restricted ? one->n : 0;
    }
    return KL_OK;
}

enum kl_rc kl_sql__choose_range(const struct kl_access_input *in, struct kl_predicate_range *ret, struct kl_err *err) {
    struct kl_chooser c;
    struct kl_predicate_range *list;
    size_t n = 0;
    int best = 0;
    *ret = (struct kl_predicate_range){.col = -1};
    enum kl_rc rc = kl_chooser__init(&c, in, err);
    if (rc == KL_OK) {
        rc = kl_chooser__ranges(&c, &list, &n);
    }
    for (size_t i = 0; i < n; i++) {
        int score = score_range(in->table, &list[i]);
        if (score > best) {
            *ret = list[i];
            best = score;
        }
    }
    if (rc == KL_OK && best < RANGE_SCORE_CLOSED) {
        rc = kl_chooser__arm_ranges(&c, &ret->arms, &ret->n_arms);
    }
    kl_chooser__deinit(&c);
    return rc;
}

/* Evaluates predicate ranges, which are a filter's restrictions on single columns, for one execution. A range's
 * expressions are evaluated with the execution's parameter values and cast to the column's type, so that row values can
 * be compared with them directly. */
#include "sql/exec/exec.h"
#include "sql/exec/subquery.h"
#include "sql/expr/node.h"
#include "types/conform.h"

#include <stdlib.h>

struct range_context {
    struct kl_type type; /* type of the range's column */
    struct kl_eval *ev;
    struct kl_range_values *ret;
    struct kl_err *err;
};

/* Evaluates e and casts it to the column's type. Returns KL_E_NOT_FOUND if the cast fails, which means that no value of
 * the column equals it. Sets *ret_exact to whether the cast preserved the value. */
static enum kl_rc column_value(struct range_context *w, const struct kl_expr *e, struct kl_val *ret, bool *ret_exact) {
    struct kl_val v;
    KL_TRY(kl_expr_eval(e, w->ev, &v, w->err));
    *ret = v;
    if (v.null) {
        return KL_OK;
    }
    if (kl_val_cast(&v, kl_type_unmodified(w->type), KL_CAST_EXPLICIT, w->ev->arena, ret, NULL) != KL_OK) {
        return KL_E_NOT_FOUND;
    }
    ret->flags = 0;
    *ret_exact = kl_val_cmp(&v, ret) == 0;
    return KL_OK;
}

static int by_value(const void *a, const void *b) { return kl_val_cmp(a, b); }

bool kl_range_contains(const struct kl_range_values *d, const struct kl_val *v) {
    if (d->none || v->null || d->null == KL_RANGE_NULL) {
        return !d->none && v->null && d->null != KL_RANGE_VALUE;
    }
    if (d->n_in > 0) {
        return bsearch(v, d->in, d->n_in, sizeof(*d->in), by_value) != NULL;
    }
    return (d->lo.null || kl_val_cmp(v, &d->lo) >= (d->lo_excl ? 1 : 0)) &&
           (d->hi.null || kl_val_cmp(&d->hi, v) >= (d->hi_excl ? 1 : 0));
}

static void sort_unique(struct kl_range_values *v) {
    size_t n = 0;
    qsort(v->in, v->n_in, sizeof(*v->in), by_value);
    for (size_t i = 0; i < v->n_in; i++) {
        if (n == 0 || kl_val_cmp(&v->in[n - 1], &v->in[i]) != 0) {
            v->in[n++] = v->in[i];
        }
    }
    v->n_in = n;
}

/* Evaluates the value list of a predicate range, as from IN, into distinct, ascending values. NULLs and values that
 * cannot be cast are dropped. */
static enum kl_rc eval_list(struct range_context *w, const struct kl_predicate_range *d) {
    struct kl_range_values *ret = w->ret;
    bool exact;
    ret->in = KL_ARENA_ARRAY(w->ev->arena, struct kl_val, d->n_in);
    KL_TRY_ALLOC(ret->in, w->err);
    for (size_t i = 0; i < d->n_in; i++) {
        enum kl_rc rc = column_value(w, d->in[i], &ret->in[ret->n_in], &exact);
        KL_TRY(kl_ignore_missing(rc));
        ret->n_in += rc == KL_OK && !ret->in[ret->n_in].null;
    }
    if (ret->n_in == 0) {
        ret->none = true;
    } else {
        sort_unique(ret);
    }
    return KL_OK;
}

/* Evaluates one bound of the range. A bound that cannot be cast to the column's type is dropped, because it could be on
 * either side of the column's values. A bound that was rounded becomes inclusive. */
static enum kl_rc eval_bound(
    struct range_context *w, const struct kl_expr *e, bool excl, struct kl_val *ret, bool *ret_excl) {
    bool exact = false;
    *ret = kl_val_null(w->type.id);
    if (!e) {
        return KL_OK;
    }
    enum kl_rc rc = column_value(w, e, ret, &exact);
    if (rc == KL_E_NOT_FOUND) {
        *ret = kl_val_null(w->type.id);
        return KL_OK;
    }
    w->ret->none |= rc == KL_OK && ret->null;
    *ret_excl = excl && exact;
    return rc;
}

/* Evaluates a predicate range as a value list, the cached keys of a policy subquery, or a pair of bounds. Sets the
 * result's column to -1 if nothing restricts it. */
static enum kl_rc eval_range(struct range_context *w, const struct kl_predicate_range *d) {
    struct kl_range_values *ret = w->ret;
    if (d->n_in > 0) {
        return eval_list(w, d);
    }
    const struct kl_subqueries *s = w->ev->subqueries;
    if (d->in_set && d->in_set->kind == KL_EXPR_KIND_SUBQUERY && s && s->sets &&
        s->sets->items[d->in_set->index].is_loaded) {
        unsigned i = d->in_set->index;
        KL_TRY_ALLOC(kl_set_keys(&s->sets->items[i], s->plan->subqueries[i], w->type, w->ev->arena, ret), w->err);
        return KL_OK;
    }
    ret->col = d->in_set ? -1 : ret->col;
    KL_TRY(eval_bound(w, d->lo, d->lo_excl, &ret->lo, &ret->lo_excl));
    KL_TRY(eval_bound(w, d->hi, d->hi_excl, &ret->hi, &ret->hi_excl));
    if ((d->lo || d->hi) && !ret->none && ret->lo.null && ret->hi.null) {
        ret->col = -1;
    }
    return KL_OK;
}

/* Leaves the column unrestricted if a value cannot be evaluated. The filter then fails in the same manner on its first
 * row, and that error is reported to the client. */
enum kl_rc kl_sql_eval_range(const struct kl_predicate_range *d, const struct kl_table *t, struct kl_eval *ev,
    struct kl_range_values *ret, struct kl_err *err) {
    *ret = (struct kl_range_values){.col = d->col, .null = d->null};
    if (ret->col < 0) {
        return KL_OK;
    }
    struct range_context w = {.type = t->cols[d->col].type, .ev = ev, .ret = ret, .err = err};
    enum kl_rc rc = eval_range(&w, d);
    if (rc != KL_OK && rc != KL_E_TOO_LARGE) {
        kl_err_clear(err);
        *ret = (struct kl_range_values){.col = -1};
        return KL_OK;
    }
    return rc;
}

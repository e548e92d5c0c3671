/* Decides whether a user may share a result that was computed for another user. See maintain.h.
 *
 * If the conditions of a query fix every column that a policy reads, the policy has the same value for all rows that
 * can reach the result. Testing it on one artificial row therefore shows whether a user sees all of them or none. */
#include "sql/maintain/internal.h"

struct kl_admission {
    struct kl_dependencies dependencies;
};

/* Returns true if the expression has the same value for all rows and all callers. */
static bool is_constant(const struct kl_expr *e) {
    return e->kind == KL_EXPR_KIND_CAST ? is_constant(e->args[0])
                                        : e->kind == KL_EXPR_KIND_CONST || e->kind == KL_EXPR_KIND_PARAM;
}

/* Returns the range that restricts a column of the step to NULL or to one exact value, or NULL if there is none. */
static const struct kl_predicate_range *fixing_range(const struct kl_step *step, int16_t col) {
    for (size_t i = 0; i < step->path->n_filter_ranges; i++) {
        const struct kl_predicate_range *r = &step->path->filter_ranges[i];
        if (r->col != col) {
            continue;
        }
        if (r->n_in == 0) {
            return r->null == KL_RANGE_NULL && r->in_set == NULL ? r : NULL;
        }
        bool is_exact = kl_shape__compare_exactly(step->table->cols[col].type, r->in[0]->type);
        return r->n_in == 1 && is_exact && is_constant(r->in[0]) ? r : NULL;
    }
    return NULL;
}

static size_t count_steps(const struct kl_plan *plan) { return plan->table != NULL ? 1 : plan->n_steps; }

static struct kl_step step_at(const struct kl_plan *plan, size_t i) {
    return plan->table != NULL ? kl_shape__single_step(plan) : *plan->steps[i];
}

static bool depends_on_caller(const struct kl_policy_filter *f) {
    return f != NULL && (f->uses & KL_USES_SESSION || depends_on_caller(f->next));
}

bool kl_admission_applies(const struct kl_plan *plan) {
    bool applies = plan->uses & KL_USES_POLICY_SESSION && kl_shape__obstacle(plan) == NULL;
    for (size_t i = 0; applies && i < count_steps(plan); i++) {
        const struct kl_step step = step_at(plan, i);
        applies = step.table == NULL || kl_table_is_shared(step.table);
        for (const struct kl_policy_filter *f = step.policy_filter; depends_on_caller(f); f = f->next) {
            for (size_t c = 0; applies && c < f->n_cols; c++) {
                applies = fixing_range(&step, f->cols[c]) != NULL;
            }
        }
    }
    return applies;
}

/* Returns KL_OK if one policy filter of a step accepts the fixed values. */
static enum kl_rc test_filter(
    const struct kl_step *step, struct kl_policy_filter filter, struct kl_eval *ev, struct kl_err *err) {
    struct kl_val *row = KL_ARENA_ARRAY(ev->arena, struct kl_val, step->table->n_cols);
    if (row == NULL) {
        return KL_E_TOO_LARGE;
    }
    for (size_t i = 0; i < filter.n_cols; i++) {
        int16_t col = filter.cols[i];
        struct kl_range_values v;
        KL_TRY(kl_sql_eval_range(fixing_range(step, col), step->table, ev, &v, err));
        if (v.col != col || v.none) {
            return KL_E_PERMISSION_DENIED;
        }
        row[col] = v.n_in == 1 ? v.in[0] : kl_val_null(step->table->cols[col].type.id);
    }

    bool accepts;
    ev->row = row;
    filter.next = NULL;
    KL_TRY(kl_policy_filter_test(&filter, ev, &accepts, err));
    return accepts ? KL_OK : KL_E_PERMISSION_DENIED;
}

enum kl_rc kl_admission_test(
    const struct kl_delta *delta, struct kl_eval *ev, struct kl_admission **ret, struct kl_err *err) {
    const struct kl_plan *plan = ev->joins->plan;
    ev->sets = NULL;
    for (size_t i = 0; i < count_steps(plan); i++) {
        const struct kl_step step = step_at(plan, i);
        for (const struct kl_policy_filter *f = step.policy_filter; depends_on_caller(f); f = f->next) {
            KL_TRY(test_filter(&step, *f, ev, err));
        }
    }
    *ret = kl_xcalloc(1, sizeof(**ret));
    for (size_t i = 0; i < ev->reads->n; i++) {
        kl_dependencies__add(&(*ret)->dependencies, plan, &ev->reads->all[i], delta);
    }
    return KL_OK;
}

bool kl_admission_renew(struct kl_admission *a, const struct kl_delta *delta) {
    return !kl_dependencies__missed(&a->dependencies, delta) && !kl_dependencies__changed(&a->dependencies, delta);
}

void kl_admission_reads(const struct kl_admission *a, struct kl_reads *to) {
    kl_dependencies__list(&a->dependencies, to);
}

size_t kl_admission_bytes(const struct kl_admission *a) {
    return a != NULL ? sizeof(*a) + a->dependencies.cap * sizeof(*a->dependencies.at) : 0;
}

void kl_admission_free(struct kl_admission *a) {
    if (a != NULL) {
        free(a->dependencies.at);
        free(a);
    }
}

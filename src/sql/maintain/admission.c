/* Decides whether a user may share a result that was computed for another user. See maintain.h.
 *
 * If the conditions of a query fix every column that a policy reads, the policy has the same value for all rows that
 * can reach the result. Testing it on one artificial row therefore shows whether a user sees all of them or none.
 *
 * A user sees all of them if one such permissive policy and all restrictive policies accept that row. The other
 * permissive policies could only add rows, so they may read any column. */
#include "sql/maintain/internal.h"

struct kl_admission {
    struct kl_dependencies dependencies;
};

static bool depends_on_caller(const struct kl_policy_filter *f) {
    return f != NULL && (f->uses & KL_USES_SESSION || depends_on_caller(f->next));
}

/* Returns the first column that a policy's condition reads and the query does not fix, or -1. */
static int find_unfixed_column(const struct kl_table_use *t, const struct kl_expr *e) {
    const struct kl_expr *value;
    int col = e->kind == KL_EXPR_KIND_SLOT && !kl_fixed__column(t, (int16_t)e->index, &value) ? (int)e->index : -1;
    for (uint32_t i = 0; col < 0 && i < e->n_args; i++) {
        col = find_unfixed_column(t, e->args[i]);
    }
    return col;
}

/* ---- plans that can be shared ---- */

/* Returns the policy that prevents testing a filter on the fixed values, or NULL. */
static const struct kl_policy_filter_part *find_unfixed_policy(
    const struct kl_table_use *t, const struct kl_policy_filter *f) {
    const struct kl_policy_filter_part *first = NULL;
    bool has_fixed_permissive = false;
    for (const struct kl_policy_filter_part *p = f->parts; p < f->parts + f->n_parts; p++) {
        if (find_unfixed_column(t, p->test) < 0) {
            has_fixed_permissive |= !p->restrictive;
        } else if (p->restrictive) {
            return p;
        } else if (first == NULL) {
            first = p;
        }
    }
    return has_fixed_permissive ? NULL : first;
}

/* Returns KL_E_DECLINED if a table prevents sharing, and stores a description in the `char *` at ctx. */
static enum kl_rc check_table(void *ctx, const struct kl_table_use *t) {
    char **obstacle = ctx;
    const struct kl_table *table = t->step->table;
    if (!kl_table_is_shared(table)) {
        *obstacle = kl_xprintf("reads table %s, whose rows belong to the user", table->qualified.ptr);
        return KL_E_DECLINED;
    }
    for (const struct kl_policy_filter *f = t->step->policy_filter; depends_on_caller(f); f = f->next) {
        const struct kl_policy_filter_part *p = find_unfixed_policy(t, f);
        if (p != NULL) {
            *obstacle = kl_xprintf("does not fix column \"%s\" of table %s, which policy \"%s\" reads",
                table->cols[find_unfixed_column(t, p->test)].name, table->qualified.ptr, p->policy);
            return KL_E_DECLINED;
        }
    }
    return KL_OK;
}

char *kl_admission_obstacle(const struct kl_plan *plan) {
    const char *reason = kl_shape__obstacle(plan);
    if (reason == NULL && plan->uses & KL_USES_SESSION && !(plan->uses & KL_USES_POLICY_SESSION)) {
        reason = plan->uses & KL_USES_FILE_URL ? "calls FILE_URL" : "calls a function that depends on the user";
    }
    char *obstacle = NULL;
    if (reason == NULL && kl_fixed__each_table(plan, check_table, &obstacle) == KL_E_COSTLY) {
        reason = "is too complex";
    }
    return reason != NULL ? kl_xprintf("%s", reason) : obstacle;
}

/* ---- admitting a caller ---- */

struct test {
    struct kl_eval *ev;
    struct kl_err *err;
};

/* Sets ev->row to the fixed values of the columns that a filter reads. The other columns are NULL. */
static enum kl_rc make_row(
    const struct kl_table_use *t, const struct kl_policy_filter *f, struct kl_eval *ev, struct kl_err *err) {
    const struct kl_table *table = t->step->table;
    struct kl_val *row = KL_ARENA_ARRAY(ev->arena, struct kl_val, table->n_cols);
    KL_TRY_ALLOC(row != NULL, NULL);
    for (size_t i = 0; i < f->n_cols; i++) {
        int16_t col = f->cols[i];
        const struct kl_expr *value;
        row[col] = kl_val_null(table->cols[col].type.id);
        if (!kl_fixed__column(t, col, &value) || value == NULL) {
            continue;
        }
        struct kl_range_values v;
        KL_TRY(
            kl_sql_eval_range(&(struct kl_predicate_range){.col = col, .n_in = 1, .in = &value}, table, ev, &v, err));
        if (v.col != col || v.none) {
            return KL_E_PERMISSION_DENIED;
        }
        row[col] = v.in[0];
    }
    ev->row = row;
    return KL_OK;
}

/* Returns KL_OK if a policy filter accepts every row that has the fixed values. */
static enum kl_rc test_filter(
    const struct kl_table_use *t, const struct kl_policy_filter *f, struct kl_eval *ev, struct kl_err *err) {
    bool is_permitted = false;
    KL_TRY(make_row(t, f, ev, err));
    for (const struct kl_policy_filter_part *p = f->parts; p < f->parts + f->n_parts; p++) {
        bool accepts = false;
        if ((p->restrictive || !is_permitted) && find_unfixed_column(t, p->test) < 0) {
            const struct kl_policy_filter one = {.table = f->table, .test = p->test};
            KL_TRY(kl_policy_filter_test(&one, ev, &accepts, err));
        }
        if (p->restrictive && !accepts) {
            return KL_E_PERMISSION_DENIED;
        }
        is_permitted |= accepts && !p->restrictive;
    }
    return is_permitted ? KL_OK : KL_E_PERMISSION_DENIED;
}

static enum kl_rc test_table(void *ctx, const struct kl_table_use *t) {
    const struct test *test = ctx;
    for (const struct kl_policy_filter *f = t->step->policy_filter; depends_on_caller(f); f = f->next) {
        KL_TRY(test_filter(t, f, test->ev, test->err));
    }
    return KL_OK;
}

enum kl_rc kl_admission_test(
    const struct kl_delta *delta, struct kl_eval *ev, struct kl_admission **ret, struct kl_err *err) {
    const struct kl_plan *plan = ev->joins->plan;
    ev->sets = NULL;
    KL_TRY(kl_fixed__each_table(plan, test_table, &(struct test){ev, err}));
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

/* Combines the policies of a table into one condition. As in PostgreSQL, a row must pass at least one permissive
 * policy and all restrictive ones, and USING applies if a policy has no WITH CHECK. On a USER table, the user's
 * partition takes the place of the permissive policies. */
#include "sql/bind/policy/policy.h"
#include "sql/plan/fingerprint.h"

#define ATTEMPTS 1000

/* Parses and binds one USING or WITH CHECK expression. Aggregates and volatile functions are rejected. */
static enum kl_rc bind_text(struct kl_policy_scope *s, const char *text, struct kl_expr **ret, struct kl_err *err) {
    PgQuery__ParseResult *tree;
    const PgQuery__Node *n;
    char *plain;
    KL_TRY(kl_sql__plain_text(kl_slice_str(text), s->binder.eb.arena, &plain, err));
    KL_TRY(kl_sql__parse_stored(kl_slice_str(plain), s->binder.eb.arena, &tree, &n, err));
    *s->attempts = ATTEMPTS;
    enum kl_rc rc;
    if (n == NULL) {
        rc = kl_fail(err, KL_E_INVALID_SQL, "USING and WITH CHECK of a policy must each contain a single condition");
    } else if (kl_sql__has_aggregate(n)) {
        rc = kl_fail_state(err, KL_E_INVALID_SQL, KL_STATE_GROUPING_ERROR,
            "aggregate functions are not allowed in policy expressions");
    } else {
        rc = kl_sql__policy_condition(s, n, ret, err);
    }
    pg_query__parse_result__free_unpacked(tree, NULL);
    if (rc == KL_OK && s->binder.uses & KL_USES_RANDOM) {
        return kl_fail(err, KL_E_UNSUPPORTED, "volatile functions are not allowed in a policy");
    }
    return rc;
}

/* Combines the parts of c into c->test. */
static enum kl_rc combine_parts(
    struct kl_policy_conditions *c, bool only_restrictive, struct kl_expr_builder *eb, struct kl_err *err) {
    struct kl_expr *any[KL_POLICIES_MAX + 1], *all[KL_POLICIES_MAX + 2];
    size_t n_any = 0, n_all = only_restrictive ? 0 : 1;
    for (size_t i = 0; i < c->n; i++) {
        *(c->parts[i].restrictive ? &all[n_all++] : &any[n_any++]) = (struct kl_expr *)c->parts[i].test;
    }
    if (!only_restrictive) {
        if (n_any == 0) {
            KL_TRY(kl_expr_const(eb, kl_val_bool(false), &any[n_any++], err));
        }
        KL_TRY(kl_sql__combine_conditions(eb, KL_EXPR_OR, any, n_any, &all[0], err));
    }
    return kl_sql__combine_conditions(eb, KL_EXPR_AND, all, n_all, &c->test, err);
}

/* Returns true if all users may read the table. A PUBLIC table is readable until a SELECT policy or ENABLE ROW LEVEL
 * SECURITY restricts it. */
static bool is_public_read(const struct kl_table *t, unsigned command) {
    return command == KL_POLICY_SELECT && t->options.access == KL_ACCESS_PUBLIC &&
           t->options.row_security == KL_ROW_SECURITY_UNSET;
}

enum kl_rc kl_policy__bind_conditions(const struct kl_sql_ctx *ctx, struct kl_plan *plan,
    struct kl_policy_selection which, struct kl_policy_conditions *ret, struct kl_err *err) {
    const struct kl_table *t = which.table;
    struct kl_policy_scope s;
    struct kl_expr *test;
    unsigned attempts;
    *ret = (struct kl_policy_conditions){
        .parts = KL_ARENA_ARRAY(&plan->arena, struct kl_policy_filter_part, t->n_policies + 1)};
    KL_TRY_ALLOC(ret->parts != NULL, err);
    KL_TRY(kl_sql__policy_scope(&s, ctx, plan, t, &attempts, err));
    if (t->type == KL_TABLE_USER || is_public_read(t, which.use.command)) {
        const char *name = t->type == KL_TABLE_USER ? "OWN PARTITION" : "ACCESS LEVEL PUBLIC";
        KL_TRY(kl_expr_const(&s.binder.eb, kl_val_bool(true), &test, err));
        ret->parts[ret->n++] = (struct kl_policy_filter_part){.policy = name, .test = test};
    }

    for (const struct kl_policy *p = t->policies; p < t->policies + t->n_policies; p++) {
        const char *text = which.use.is_check && p->check[0] != '\0' ? p->check : p->using;
        if (!kl_auth_policy_applies(ctx->session, p, which.use.command) || text[0] == '\0' ||
            (which.only_restrictive && !p->restrictive)) {
            continue;
        }
        size_t first = plan->n_subqueries;
        enum kl_rc rc = bind_text(&s, text, &test, err);
        if (rc != KL_OK) { /* Never return KL_E_UNSUPPORTED, which would make the caller try another executor. */
            kl_err_prefix(err, "policy \"%s\" of table %s", p->name, t->qualified.ptr);
            return rc == KL_E_UNSUPPORTED ? KL_E_EXEC : rc;
        }
        ret->parts[ret->n++] = (struct kl_policy_filter_part){p->name, p->restrictive, test};
        for (size_t i = first; i < plan->n_subqueries; i++) {
            kl_policy__subquery(plan, i)->policy = p;
            kl_policy__subquery(plan, i)->restricts_select = text == p->using && p->commands & KL_POLICY_SELECT;
        }
    }
    ret->uses = s.binder.uses;
    return combine_parts(ret, which.only_restrictive, &s.binder.eb, err);
}

/* ---- validating a single policy, for DDL ---- */

/* Rejects a comparison of text with JSON, for which PostgreSQL has no operator either. A JSON string includes its
 * quotes and never equals the text, so the policy would silently admit no rows, or all rows with <>. */
static enum kl_rc reject_text_json_comparison(const struct kl_plan *plan, const struct kl_expr *e, struct kl_err *err) {
    if (e == NULL) {
        return KL_OK;
    }
    bool compares = e->kind == KL_EXPR_KIND_CMP || e->kind == KL_EXPR_KIND_DISTINCT || e->kind == KL_EXPR_KIND_IN;
    bool has_text = false, has_json = false;
    for (uint32_t i = 0; i < e->n_args; i++) {
        KL_TRY(reject_text_json_comparison(plan, e->args[i], err));
        has_text = has_text || (compares && e->args[i]->type.id == KL_T_TEXT);
        has_json = has_json || (compares && e->args[i]->type.id == KL_T_JSON);
    }
    if (has_text && has_json) {
        kl_fail(err, KL_E_TYPE, "a policy cannot compare text with JSON");
        kl_err_hint(err,
            "The -> operator returns JSON, including the quotes. Use ->> to get text, as in auth.jwt() ->> 'email'.");
        return KL_E_TYPE;
    }
    if (e->kind == KL_EXPR_KIND_SUBQUERY) {
        const struct kl_subquery *q = plan->subqueries[e->index];
        KL_TRY(reject_text_json_comparison(plan, q->fixed, err));
        KL_TRY(reject_text_json_comparison(plan, q->rest, err));
        KL_TRY(reject_text_json_comparison(plan, q->value, err));
    }
    return KL_OK;
}

/* Binds a policy's USING and WITH CHECK conditions into `plan`, and checks that the
 * caller may read the tables in their subqueries. Stores the conditions that exist in `ret`. */
static enum kl_rc check_policy(const struct kl_sql_ctx *ctx, struct kl_plan *plan, const struct kl_table *t,
    const struct kl_policy *p, const struct kl_expr *ret[2], struct kl_err *err) {
    const char *texts[] = {p->using, p->check};
    struct kl_policy_scope s;
    unsigned attempts;
    KL_TRY(kl_sql__policy_scope(&s, ctx, plan, t, &attempts, err));
    for (size_t i = 0; i < KL_LEN(texts); i++) {
        struct kl_expr *test = NULL;
        if (texts[i][0] != '\0') {
            KL_TRY(bind_text(&s, texts[i], &test, err));
        }
        if (i == 0 && t->type == KL_TABLE_USER && p->commands & KL_POLICY_SELECT &&
            (plan->n_subqueries > 0 || plan->policy_cat != NULL)) {
            /* Live queries and short transactions read on the user's writer thread, which does not own shared rows. */
            kl_fail(err, KL_E_UNSUPPORTED, "a policy that restricts SELECT on a USER table cannot read other tables");
            kl_err_hint(err, "Use the subquery in WITH CHECK, or in a policy FOR UPDATE or FOR DELETE.");
            return KL_E_UNSUPPORTED;
        }
        if (t->type == KL_TABLE_STREAM && plan->policy_cat != NULL) { /* its writes cannot move to the query pool */
            kl_fail(err, KL_E_UNSUPPORTED, "a policy on a STREAM table cannot call a function that is not inlined");
            kl_err_hint(err, "Write the function as one query with EXISTS or IN.");
            return KL_E_UNSUPPORTED;
        }
        KL_TRY(reject_text_json_comparison(plan, test, err));
        ret[i] = test;
    }
    plan->uses |= s.binder.uses;
    for (size_t i = 0; i < plan->n_subqueries; i++) {
        const struct kl_table *read = plan->subqueries[i]->table;
        KL_TRY(kl_auth_may_read(kl_auth_role_for_table(ctx->session, read), read, err));
    }
    return KL_OK;
}

enum kl_rc kl_sql_check_policy(const struct kl_sql_ctx *ctx, const struct kl_table *t, const struct kl_policy *p,
    uint16_t *ret_uses, struct kl_err *err) {
    struct kl_plan *plan = kl_sql__plan_new(KL_PLAN_SELECT, ctx);
    const struct kl_expr *conditions[2];
    enum kl_rc rc = check_policy(ctx, plan, t, p, conditions, err);
    *ret_uses = plan->uses;
    kl_plan_unref(plan);
    return rc;
}

enum kl_rc kl_policy__try_condition(
    const struct kl_sql_ctx *ctx, const struct kl_table *t, const char *text, const char *path, struct kl_err *err) {
    struct kl_plan *plan = kl_sql__plan_new(KL_PLAN_SELECT, ctx);
    struct kl_policy_scope s;
    struct kl_expr *test;
    unsigned attempts;
    enum kl_rc rc = kl_sql__policy_scope(&s, ctx, plan, t, &attempts, err);
    if (rc == KL_OK) {
        s.binder.definition_ns = path;
        rc = bind_text(&s, text, &test, err);
    }
    kl_plan_unref(plan);
    return rc;
}

/* ---- tables that policies read ---- */

/* Returns true if e can become true when its subqueries find fewer rows. Only the usual forms are recognized. */
static bool is_negation(const struct kl_plan *plan, const struct kl_expr *e) {
    switch (e->kind) {
    case KL_EXPR_KIND_LOGIC:
        return e->op == KL_EXPR_NOT;
    case KL_EXPR_KIND_IS:
        return e->op != KL_EXPR_IS_TRUE && e->op != KL_EXPR_IS_NOT_NULL;
    case KL_EXPR_KIND_DISTINCT:
        return !e->negate;
    case KL_EXPR_KIND_CASE: { /* includes ALL */
        const struct kl_expr *last = e->args[e->n_args - 1];
        return last->kind == KL_EXPR_KIND_CONST && last->type.id == KL_T_BOOLEAN && !last->value.null && last->value.b;
    }
    case KL_EXPR_KIND_CMP: /* an upper limit on count(*), or a comparison of EXISTS */
        return e->op != KL_OP_GT && e->op != KL_OP_GE && e->args[0]->kind == KL_EXPR_KIND_SUBQUERY &&
               plan->subqueries[e->args[0]->index]->value == NULL;
    default:
        return false;
    }
}

/* Sets ret[i] for each subquery i in e that is inside a negation, and outside SECURITY DEFINER functions. */
static void mark_negated(const struct kl_plan *plan, const struct kl_expr *e, bool is_negated, bool *ret) {
    if (e == NULL) {
        return;
    }
    for (uint32_t i = 0; i < e->n_args; i++) {
        mark_negated(plan, e->args[i], is_negated || is_negation(plan, e), ret);
    }
    for (size_t i = 0; is_negated && kl_policy__interprets_as_caller(e) && i < plan->n_subqueries; i++) {
        ret[i] |= plan->subqueries[i]->kind == KL_SUBQUERY_TABLE;
    }
    if (e->kind == KL_EXPR_KIND_SUBQUERY) {
        const struct kl_policy_subquery *q = kl_policy__subquery(plan, e->index);
        ret[e->index] |= is_negated && !q->in_definer;
        mark_negated(plan, q->base.fixed, is_negated, ret);
        mark_negated(plan, q->base.rest, is_negated, ret);
    }
}

/* Callback that selects a table that a policy reads. `t` is the argument of the search. */
typedef bool read_test(const struct kl_table *read, bool is_negated, const struct kl_table *t);

/* Returns the first table that a subquery of policy p reads and that `matches` accepts, or NULL. The catalog owns the
 * result. `of` is the policy's table. */
static const struct kl_table *find_read(const struct kl_cat *cat, const struct kl_table *of, const struct kl_policy *p,
    read_test *matches, const struct kl_table *t) {
    const struct kl_session admin = {.role = KL_ROLE_SYSTEM};
    const struct kl_sql_ctx ctx = {.cat = (struct kl_cat *)cat, .session = &admin};
    struct kl_plan *plan = kl_sql__plan_new(KL_PLAN_SELECT, &ctx);
    struct kl_err ignored = {0};
    const struct kl_expr *conditions[2] = {0};
    /* errors are ignored, because an invalid policy admits no rows */
    (void)check_policy(&ctx, plan, of, p, conditions, &ignored);

    bool is_negated[KL_SUBQUERIES_MAX] = {0};
    mark_negated(plan, conditions[0], false, is_negated);
    mark_negated(plan, conditions[1], false, is_negated);
    const struct kl_table *found = NULL;
    for (size_t i = 0; found == NULL && i < plan->n_subqueries; i++) {
        found = matches(plan->subqueries[i]->table, is_negated[i], t) ? plan->subqueries[i]->table : NULL;
    }
    kl_plan_unref(plan);
    return found;
}

/* Returns the first table with a policy for which find_read has a result, or NULL. */
static const struct kl_table *find_reader(const struct kl_cat *cat, read_test *matches, const struct kl_table *t) {
    for (size_t i = 0; i < kl_cat_n_tables(cat); i++) {
        const struct kl_table *other = kl_cat_table_at(cat, i);
        for (size_t k = 0; k < other->n_policies; k++) {
            if (find_read(cat, other, &other->policies[k], matches, t) != NULL) {
                return other;
            }
        }
    }
    return NULL;
}

static bool is_same_and_negated(const struct kl_table *read, bool is_negated, const struct kl_table *t) {
    return is_negated && read->id == t->id;
}

static bool is_protected_and_negated(const struct kl_table *read, bool is_negated, const struct kl_table *t) {
    return is_negated && (read->id == t->id || kl_table_has_row_security(read));
}

const struct kl_table *kl_policy__negated_table(
    const struct kl_cat *cat, const struct kl_table *t, const struct kl_policy *p) {
    return find_read(cat, t, p, is_protected_and_negated, t);
}

const struct kl_table *kl_policy__negating_reader(const struct kl_cat *cat, const struct kl_table *t) {
    return find_reader(cat, is_same_and_negated, t);
}

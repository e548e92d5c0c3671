/* Builds a table's policy filter, in which each subquery applies the SELECT policies of the table that it reads.
 *
 * policy.c binds conditions as they are written. This file then adds the policies of each subquery's table to that
 * subquery's conditions, recursively. The result consists of ordinary subqueries, so scans, transactions and live
 * queries need not know that policies nest. Any thread. */
#include "auth/auth.h"
#include "auth/privilege.h"
#include "sql/bind/policy/graph.h"

struct nesting {
    struct kl_policy_graph graph;
    struct kl_plan *plan;
    struct kl_expr_builder eb;
    /* The finished condition of each node, with all policies and with only the restrictive ones. The subqueries on one
     * table share it, which keeps the size of the plan linear in the number of policies. */
    struct kl_policy_conditions finished[KL_POLICY_NODES_MAX][2];
    uint16_t uses; /* enum kl_plan_uses of all conditions */
};

static enum kl_rc bind_nested(
    struct nesting *n, struct kl_policy_selection which, struct kl_policy_conditions *ret, struct kl_err *err);

/* Returns the position of a column in a list, to which it is appended if necessary. */
static size_t find_or_add(int16_t *cols, size_t *n, unsigned col) {
    size_t i = 0;
    while (i < *n && cols[i] != (int16_t)col) {
        i++;
    }
    if (i == *n) {
        cols[(*n)++] = (int16_t)col;
    }
    return i;
}

static void list_columns(const struct kl_expr *e, int16_t *cols, size_t *n) {
    if (e->kind == KL_EXPR_KIND_SLOT) {
        find_or_add(cols, n, e->index);
    }
    for (uint32_t i = 0; i < e->n_args; i++) {
        list_columns(e->args[i], cols, n);
    }
}

/* Copies a condition in which slot i is column i, so that it reads the slots of q. Returns NULL if out of memory. */
static struct kl_expr *move_to_slots(const struct kl_expr *e, struct kl_policy_subquery *q, struct kl_arena *arena) {
    struct kl_expr *copy = KL_ARENA_NEW(arena, struct kl_expr);
    struct kl_expr **args = KL_ARENA_ARRAY(arena, struct kl_expr *, e->n_args + 1);
    if (copy == NULL || args == NULL) {
        return NULL;
    }
    *copy = *e;
    copy->args = args;
    if (e->kind == KL_EXPR_KIND_SLOT) {
        copy->index = (unsigned)find_or_add(q->slots, &q->base.n_slots, e->index);
    }
    for (uint32_t i = 0; i < e->n_args; i++) {
        args[i] = move_to_slots(e->args[i], q, arena);
        if (args[i] == NULL) {
            return NULL;
        }
    }
    return copy;
}

/* Rejects a subquery on a table whose SELECT policies are disabled. PostgreSQL reads all of its rows, but here DISABLE
 * closes a table, and a restore relies on that. */
static enum kl_rc check_enabled(const struct kl_session *s, const struct kl_policy_subquery *q, struct kl_err *err) {
    const struct kl_table *t = q->base.table;
    if (!kl_auth_has_select_policy(t) || q->in_definer || q->base.kind == KL_SUBQUERY_TABLE ||
        kl_auth_bypasses_policies_of(s, t)) {
        return KL_OK;
    }
    kl_fail(err, KL_E_PERMISSION_DENIED, "permission denied for table %s: its policies are disabled", t->name);
    kl_err_hint(
        err, "Policy \"%s\" reads the table. Enable its row-level security, or drop its policies.", q->policy->name);
    return KL_E_PERMISSION_DENIED;
}

/* Sets *ret to the condition under which subquery q, in a policy of `from`, sees a row, or to NULL if it sees all. */
static enum kl_rc bind_visibility(struct nesting *n, const struct kl_table *from, struct kl_policy_subquery *q,
    struct kl_expr **ret, struct kl_err *err) {
    struct kl_policy_graph *g = &n->graph;
    *ret = NULL;
    if (!kl_policy_graph_is_edge(g, q)) {
        return check_enabled(g->ctx->session, q, err);
    }
    KL_TRY(kl_policy_graph_follow(g, q, err));

    /* The recursion ends, because an edge on a cycle leads only to restrictive policies, and those are on no cycle. */
    const struct kl_policy_selection which = {.table = q->base.table,
        .use = KL_POLICY_USE_READ,
        .only_restrictive = kl_policy_graph_is_on_cycle(g, from, q) || kl_policy_graph_is_permitted(g, q)};
    struct kl_policy_conditions *policies = &n->finished[kl_policy_graph_find(g, which.table)][which.only_restrictive];
    if (policies->parts == NULL) {
        KL_TRY(bind_nested(n, which, policies, err));
    }
    if (policies->test == NULL) {
        return KL_OK;
    }

    KL_TRY(kl_sql__work(policies->test->size, err));
    *ret = move_to_slots(policies->test, q, n->eb.arena);
    return *ret != NULL ? KL_OK : kl_fail_memory(err);
}

/* Binds some policies of a table into the plan, and finishes their subqueries. */
static enum kl_rc bind_nested(
    struct nesting *n, struct kl_policy_selection which, struct kl_policy_conditions *ret, struct kl_err *err) {
    size_t first = n->plan->n_subqueries;
    KL_TRY(kl_policy__bind_conditions(n->graph.ctx, n->plan, which, ret, err));
    n->uses |= ret->uses;

    /* Inner subqueries come first, and the access paths of the outer ones depend on them. */
    for (size_t i = first, end = n->plan->n_subqueries; i < end; i++) {
        struct kl_policy_subquery *q = kl_policy__subquery(n->plan, i);
        struct kl_expr *visibility;
        KL_TRY(bind_visibility(n, which.table, q, &visibility, err));
        KL_TRY(kl_policy__finish_subquery(q, visibility, n->plan, &n->eb, err));
    }
    return KL_OK;
}

enum kl_rc kl_sql__bind_policy_filter(const struct kl_sql_ctx *ctx, struct kl_plan *plan, const struct kl_table *t,
    struct kl_policy_use use, const struct kl_policy_filter **list, struct kl_err *err) {
    if (!kl_auth_policies_restrict(ctx->session, t, use.command)) {
        return KL_OK;
    }
    struct kl_policy_filter *filter = KL_ARENA_NEW(&plan->arena, struct kl_policy_filter);
    int16_t *cols = KL_ARENA_ARRAY(&plan->arena, int16_t, t->n_cols);
    KL_TRY_ALLOC(filter != NULL && cols != NULL, err);

    struct nesting n = {.graph.ctx = ctx, .plan = plan, .eb = {.arena = &plan->arena, .in_policy = true}};
    struct kl_policy_conditions conditions;
    enum kl_rc rc = bind_nested(&n, (struct kl_policy_selection){.table = t, .use = use}, &conditions, err);
    kl_policy_graph_deinit(&n.graph);
    KL_TRY(rc);

    *filter = (struct kl_policy_filter){.table = t,
        .command = use.command,
        .test = conditions.test,
        .parts = conditions.parts,
        .n_parts = conditions.n,
        .cols = cols,
        .uses = n.uses,
        .next = *list};
    for (size_t i = 0; i < conditions.n; i++) {
        list_columns(conditions.parts[i].test, cols, &filter->n_cols);
    }
    *list = filter;
    return KL_OK;
}

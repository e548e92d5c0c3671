/* Finds the cycles among SELECT policies, and the subqueries for which permissive policies are redundant. See
 * graph.h.
 *
 * PostgreSQL rejects every cycle. Here, a cycle of permissive policies is allowed if each of its subqueries requires a
 * column to equal the caller. Those subqueries skip the permissive policies of their table, which ends the recursion,
 * and makes only the caller's own rows additionally visible to them. */
#include "sql/bind/policy/graph.h"
#include "auth/auth.h"
#include "auth/privilege.h"
#include "sql/bind/bind_group.h"

/* ---- analyzing conditions ---- */

static bool is_equality(const struct kl_expr *e) { return e->kind == KL_EXPR_KIND_CMP && e->op == KL_OP_EQ; }

static bool is_logic(const struct kl_expr *e, enum kl_expr_bool op) {
    return e->kind == KL_EXPR_KIND_LOGIC && e->op == op;
}

static const struct kl_expr *without_casts(const struct kl_expr *e) {
    while (e->kind == KL_EXPR_KIND_CAST) {
        e = e->args[0];
    }
    return e;
}

/* Returns true for CURRENT_USER, its aliases and auth.uid(). */
static bool is_caller(const struct kl_expr *e) {
    return e->kind == KL_EXPR_KIND_CALL && e->func->flags & KL_FUNC_CALLER;
}

/* Returns true if one of the subquery's conditions is `column = caller`. */
static bool requires_caller(const struct kl_policy_subquery *q) {
    for (size_t i = 0; i < q->n_conditions; i++) {
        const struct kl_expr *e = q->conditions[i];
        for (int side = 0; is_equality(e) && side < 2; side++) {
            if (without_casts(e->args[side])->kind == KL_EXPR_KIND_SLOT && is_caller(without_casts(e->args[!side]))) {
                return true;
            }
        }
    }
    return false;
}

/* A condition of a SELECT policy, or of a subquery in it that reads the policy's own table. */
struct test {
    const struct kl_expr *expr;
    const struct kl_plan *plan; /* has its subqueries */
    const int16_t *slots;       /* the column in each slot, or NULL if slot i is column i */
};

static int column_of(struct test t) { return t.slots != NULL ? t.slots[t.expr->index] : (int)t.expr->index; }

static struct test operand(struct test t, size_t i) { return (struct test){t.expr->args[i], t.plan, t.slots}; }

/* Returns true if `own`, a part of a condition of q, always has the same value as t for the same row. Only columns,
 * equalities, and values that are independent of the row are recognized. */
static bool is_same(const struct kl_policy_subquery *q, const struct kl_expr *own, struct test t) {
    if (own->kind == KL_EXPR_KIND_SLOT && t.expr->kind == KL_EXPR_KIND_SLOT) {
        return q->slots[own->index] == column_of(t);
    }
    if (is_equality(own) && is_equality(t.expr)) {
        return (is_same(q, own->args[0], operand(t, 0)) && is_same(q, own->args[1], operand(t, 1))) ||
               (is_same(q, own->args[0], operand(t, 1)) && is_same(q, own->args[1], operand(t, 0)));
    }
    const struct kl_expr *value = without_casts(own);
    return (value->kind == KL_EXPR_KIND_CONST || is_caller(value)) && kl_sql__same_expr(own, t.expr);
}

static bool implies(const struct kl_policy_subquery *q, struct test t);

/* Returns true if t has the form `c IN (SELECT c FROM the same table WHERE ..)`, and each row of q itself satisfies
 * that subquery. The subquery sees the row, because it is on a cycle or in a SECURITY DEFINER function. */
static bool is_own_witness(const struct kl_policy_subquery *q, struct test t) {
    const struct kl_subquery *inner = t.plan->subqueries[t.expr->index];
    if (inner->kind != KL_SUBQUERY_EXISTS || inner->table->id != q->base.table->id || inner->fixed == NULL ||
        inner->key == NULL || inner->key->kind != KL_EXPR_KIND_PARAM || !is_equality(inner->rest)) {
        return false;
    }

    /* A NULL is not equal to itself, but q does not select it either if the column is its key. */
    const struct test outer = operand(t, inner->key->index);
    int col = inner->slots[inner->key_slot];
    bool is_not_null = !inner->table->cols[col].nullable || (q->base.key != NULL && q->slots[q->base.key_slot] == col);
    return outer.expr->kind == KL_EXPR_KIND_SLOT && column_of(outer) == col && is_not_null &&
           implies(q, (struct test){inner->fixed, t.plan, inner->slots});
}

/* Returns true if t is provably true for every row that q selects. */
static bool implies(const struct kl_policy_subquery *q, struct test t) {
    const struct kl_expr *e = t.expr;
    if (is_logic(e, KL_EXPR_AND) || is_logic(e, KL_EXPR_OR)) {
        size_t n_true = 0;
        for (size_t i = 0; i < e->n_args; i++) {
            n_true += implies(q, operand(t, i));
        }
        return n_true >= (e->op == KL_EXPR_AND ? e->n_args : 1);
    }
    if (e->kind == KL_EXPR_KIND_CONST) {
        return !e->value.null && e->value.b;
    }
    if (e->kind == KL_EXPR_KIND_SUBQUERY) {
        return is_own_witness(q, t);
    }
    for (size_t i = 0; i < q->n_conditions; i++) {
        if (is_same(q, q->conditions[i], t)) {
            return true;
        }
    }
    return false;
}

bool kl_policy_graph_is_permitted(const struct kl_policy_graph *g, const struct kl_policy_subquery *q) {
    size_t at = kl_policy_graph_find(g, q->base.table);
    KL_ASSERT(at < g->n_nodes);
    const struct kl_policy_node *node = &g->nodes[at];
    for (size_t i = 0; i < node->conditions.n; i++) {
        const struct kl_policy_filter_part *part = &node->conditions.parts[i];
        if (!part->restrictive && implies(q, (struct test){.expr = part->test, .plan = node->plan})) {
            return true;
        }
    }
    return false;
}

/* ---- building the graph ---- */

void kl_policy_graph_deinit(struct kl_policy_graph *g) {
    for (size_t i = 0; i < g->n_nodes; i++) {
        kl_plan_unref(g->nodes[i].plan);
    }
}

bool kl_policy_graph_is_edge(const struct kl_policy_graph *g, const struct kl_policy_subquery *q) {
    return q->base.kind != KL_SUBQUERY_TABLE && !q->in_definer &&
           kl_auth_has_policy_filter(g->ctx->session, q->base.table);
}

size_t kl_policy_graph_find(const struct kl_policy_graph *g, const struct kl_table *t) {
    size_t i = 0;
    while (i < g->n_nodes && g->nodes[i].table->id != t->id) {
        i++;
    }
    return i;
}

/* Adds a table and those that it reaches, in depth-first order. New nodes record only their direct successors. */
static enum kl_rc add_nodes(struct kl_policy_graph *g, const struct kl_table *t, struct kl_err *err) {
    if (kl_policy_graph_find(g, t) < g->n_nodes) {
        return KL_OK;
    }
    if (g->n_nodes == KL_POLICY_NODES_MAX) {
        return kl_fail(
            err, KL_E_TOO_LARGE, "a policy can depend on the policies of at most %d tables", KL_POLICY_NODES_MAX);
    }
    struct kl_policy_node *node = &g->nodes[g->n_nodes++];
    *node = (struct kl_policy_node){.table = t, .plan = kl_sql__plan_new(KL_PLAN_SELECT, g->ctx)};
    const struct kl_policy_selection all = {.table = t, .use = KL_POLICY_USE_READ};
    KL_TRY(kl_policy__bind_conditions(g->ctx, node->plan, all, &node->conditions, err));

    for (size_t i = 0; i < node->plan->n_subqueries; i++) {
        const struct kl_policy_subquery *q = kl_policy__subquery(node->plan, i);
        if (kl_policy_graph_is_edge(g, q)) {
            KL_TRY(add_nodes(g, q->base.table, err));
            node->reaches |= (uint64_t)1 << kl_policy_graph_find(g, q->base.table);
        }
    }
    return KL_OK;
}

/* Computes the transitive closure; see Warshall, "A theorem on Boolean matrices" (1962). */
static void close_transitively(struct kl_policy_graph *g) {
    for (size_t via = 0; via < g->n_nodes; via++) {
        for (size_t i = 0; i < g->n_nodes; i++) {
            if (g->nodes[i].reaches >> via & 1) {
                g->nodes[i].reaches |= g->nodes[via].reaches;
            }
        }
    }
}

/* ---- cycles ---- */

bool kl_policy_graph_is_on_cycle(
    const struct kl_policy_graph *g, const struct kl_table *from, const struct kl_policy_subquery *q) {
    size_t source = kl_policy_graph_find(g, from), target = kl_policy_graph_find(g, q->base.table);
    KL_ASSERT(target < g->n_nodes);
    return q->restricts_select && source < g->n_nodes && g->nodes[target].reaches >> source & 1;
}

/* Returns true if a cycle through the node has an edge in the body of a function. */
static bool has_function_on_cycle(const struct kl_policy_graph *g, const struct kl_policy_node *node) {
    for (const struct kl_policy_node *other = g->nodes; other < g->nodes + g->n_nodes; other++) {
        bool is_reached = node->reaches >> (other - g->nodes) & 1;
        for (size_t i = 0; is_reached && i < other->plan->n_subqueries; i++) {
            const struct kl_policy_subquery *q = kl_policy__subquery(other->plan, i);
            if (q->in_function && kl_policy_graph_is_edge(g, q) && kl_policy_graph_is_on_cycle(g, node->table, q)) {
                return true;
            }
        }
    }
    return false;
}

/* Checks the edges of a node that lie on cycles.
 *
 * PostgreSQL can evaluate a recursion through a function if it happens to end. A statement therefore fails if skipping
 * policies there could reveal more rows. DDL does not, because a later policy can make skipping them harmless. */
static enum kl_rc check_cycles(
    const struct kl_policy_graph *g, const struct kl_policy_node *node, bool is_statement, struct kl_err *err) {
    for (size_t i = 0; i < node->plan->n_subqueries; i++) {
        const struct kl_policy_subquery *q = kl_policy__subquery(node->plan, i);
        if (!kl_policy_graph_is_edge(g, q) || !kl_policy_graph_is_on_cycle(g, node->table, q)) {
            continue;
        }
        bool may_reveal = is_statement && has_function_on_cycle(g, node) && !kl_policy_graph_is_permitted(g, q);
        if (q->policy->restrictive || !requires_caller(q) || may_reveal) {
            kl_fail_state(err, KL_E_EXEC, KL_STATE_INVALID_OBJECT_DEFINITION,
                "infinite recursion detected in policy for relation \"%s\"", node->table->name);
            kl_err_hint(err, "Policy \"%s\" reads %s, whose policies depend on it. Use a SECURITY DEFINER function.",
                q->policy->name, q->base.table->qualified.ptr);
            return KL_E_EXEC;
        }
    }
    return KL_OK;
}

enum kl_rc kl_policy_graph_follow(struct kl_policy_graph *g, const struct kl_policy_subquery *q, struct kl_err *err) {
    size_t first = g->n_nodes; /* earlier nodes cannot reach the new ones, so they need no further check */
    KL_TRY(add_nodes(g, q->base.table, err));
    close_transitively(g);
    for (size_t i = first; i < g->n_nodes; i++) {
        KL_TRY(check_cycles(g, &g->nodes[i], true, err));
        KL_TRY(kl_auth_need_privilege(g->ctx->session, g->nodes[i].table, KL_PRIVILEGE_SELECT, KL_WHOLE_TABLE, err));
    }
    return KL_OK;
}

enum kl_rc kl_sql_find_policy_cycles(
    const struct kl_cat *cat, const struct kl_table *t, struct kl_policy_cycles *ret, struct kl_err *err) {
    static const enum kl_role roles[] = {KL_ROLE_USER, KL_ROLE_SERVICE};
    ret->n = 0;
    for (size_t i = 0; i < KL_LEN(roles); i++) {
        const struct kl_session session = {.role = roles[i], .acts_for_all = roles[i] == KL_ROLE_SERVICE};
        const struct kl_sql_ctx ctx = {.cat = (struct kl_cat *)cat, .session = &session};
        __attribute__((cleanup(kl_policy_graph_deinit))) struct kl_policy_graph g = {.ctx = &ctx};

        /* If the role cannot bind a policy, for example for lack of EXECUTE, its statements fail anyway. */
        struct kl_err ignored = {0};
        if (!kl_auth_has_policy_filter(&session, t) || add_nodes(&g, t, &ignored) != KL_OK) {
            continue;
        }
        close_transitively(&g);
        for (size_t k = 0; k < g.n_nodes; k++) {
            if (g.nodes[k].reaches & 1) { /* t is the first node, and reaches all others */
                ret->tables[ret->n++] = g.nodes[k].table;
                KL_TRY(check_cycles(&g, &g.nodes[k], false, err));
            }
        }
    }
    return KL_OK;
}

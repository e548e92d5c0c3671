/* Binds the subqueries in policy conditions as struct kl_subquery.
 *
 * Every supported form is rewritten to EXISTS, count(*) or a scalar subquery over one table:
 *
 *     x IN (SELECT y FROM t WHERE c)      EXISTS (SELECT FROM t WHERE c AND x = y). If NULL differs from false, a
 *                                         second EXISTS tests whether any x = y is NULL. ANY and ALL are similar.
 *     EXISTS (SELECT FROM a, b WHERE c)   EXISTS (SELECT FROM a WHERE c1 AND EXISTS (SELECT FROM b WHERE c2))
 *     (SELECT x)                          x
 *     x = ANY (ARRAY(SELECT ..))          x = ANY (SELECT ..)
 *
 * x IN (SELECT jsonb_array_elements_text(j)), which is the usual test for a list in the token's claims, becomes a
 * function call.
 *
 * In a join, the table that is compared with the outer row becomes the outermost subquery. A table that is filtered by
 * the caller's identity, such as a table of memberships, is then innermost, and the rows of each subquery restrict
 * those of the enclosing one. */
#include "sql/bind/policy/policy.h"
#include "sql/bind/query.h"
#include "sql/bind/search_path.h"
#include "sql/exec/subquery.h"
#include "sql/expr/uses.h"
#include "sql/func/array.h"

#define TABLES_MAX 4
#define CONDITIONS_MAX 64
#define ARGS_MAX 64

/* The comparison `left op target` of an IN, ANY or ALL. */
struct comparison {
    struct kl_policy_scope *scope; /* the scope in which `left` was bound */
    struct kl_expr *left;
    struct kl_slice op;
    const PgQuery__Node *target;
    struct kl_call *call;   /* the function that returns `target`, or NULL */
    enum kl_expr_test test; /* truth value that the comparison must yield: true, false or unknown */
};

/* The unbound remainder of a subquery: the tables that have no scope yet, and the conditions that have not been
 * assigned to a table. */
struct parts {
    const PgQuery__RangeVar *tables[TABLES_MAX];
    size_t n_tables;
    struct condition {
        const PgQuery__Node *node; /* the condition's parse tree, or NULL if the condition is `compare` */
        struct comparison compare;
    } conditions[CONDITIONS_MAX];
    size_t n_conditions;
    enum kl_subquery_kind kind;
    const PgQuery__Node *value;
};

static enum kl_rc unsupported(struct kl_err *err, const char *what) {
    kl_fail(err, KL_E_UNSUPPORTED, "%s is not supported in a policy subquery", what);
    kl_err_hint(err, "A policy can use EXISTS (..), x IN (..), and subqueries that return a single value or count(*). "
                     "They can read SHARED tables, with inner joins and WHERE. Put any other query in a function.");
    return KL_E_UNSUPPORTED;
}

static struct kl_policy_scope *scope_of(struct kl_binder *b) {
    return KL_CONTAINER_OF(b, struct kl_policy_scope, binder);
}

/* ---- names ---- */

/* Returns true if the scope is part of the body of an inlined function. */
static bool is_in_function(const struct kl_policy_scope *s) {
    while (s != NULL && s->call == NULL) {
        s = s->outer;
    }
    return s != NULL;
}

/* Finds a table that a policy subquery reads, and checks that it is SHARED. */
static enum kl_rc find_table(
    struct kl_policy_scope *s, const PgQuery__RangeVar *v, struct kl_table **ret, struct kl_err *err) {
    struct kl_rel_name name = kl_sql__rel_name(&s->binder, v);
    const struct kl_session session = kl_sql_name_session(s->binder.ctx->session, s->binder.definition_ns);
    KL_ASSERT(session.in_view); /* the caller's path and temporary tables must not apply */
    KL_TRY(kl_sql__find_table(&(struct kl_sql_ctx){.cat = s->binder.ctx->cat, .session = &session}, &name, ret, err));
    kl_uses__add(&(struct kl_use){.kind = KL_USE_RELATION,
        .location = v->location,
        .name = (*ret)->name,
        .table = *ret,
        .has_alias = v->alias != NULL});
    if ((*ret)->type != KL_TABLE_SHARED) {
        /* After KL_E_UNSUPPORTED, a SECURITY DEFINER function is interpreted instead, and can then read a view. */
        enum kl_rc rc =
            (*ret)->type == KL_TABLE_VIEW && s->binder.ctx->session->in_definer ? KL_E_UNSUPPORTED : KL_E_EXEC;
        kl_fail_state(err, rc, KL_STATE_FEATURE_NOT_SUPPORTED,
            "a policy can read SHARED tables only, and %s is a %s %s", (*ret)->qualified.ptr,
            (*ret)->type == KL_TABLE_VIEW ? "stored" : kl_table_type_name((*ret)->type),
            (*ret)->type == KL_TABLE_VIEW ? "query" : "table");
        kl_err_hint(
            err, "Store memberships in a SHARED table. If it has no policies, only policies and backends can read it.");
        return rc;
    }
    /* A service account can write a policy, and the function may be defined after that policy was checked. */
    if (is_in_function(s)) {
        KL_TRY(kl_auth_may_read(KL_ROLE_SERVICE, *ret, err));
    }
    return v->alias != NULL && v->alias->n_colnames > 0 ? unsupported(err, "renaming the columns of a table") : KL_OK;
}

/* Returns true if a column reference refers to table t. `alias` is empty if the table has no alias. */
static bool names_table(
    const struct kl_sql_ctx *ctx, const struct kl_table *t, struct kl_slice alias, const PgQuery__ColumnRef *ref) {
    const char *name = kl_pg__string(ref->fields[ref->n_fields - 1]);
    const char *rel = ref->n_fields > 1 ? kl_pg__string(ref->fields[ref->n_fields - 2]) : NULL;
    const char *ns = ref->n_fields > 2 ? kl_pg__string(ref->fields[ref->n_fields - 3]) : NULL;
    if (rel == NULL) {
        return name == NULL || kl_sql__column(t, kl_slice_str(name)) != KL_COL_NONE;
    }
    return alias.len > 0
               ? ns == NULL && kl_slice_ieq_str(alias, rel)
               : kl_pg__same_name(rel, t->name) && (ns == NULL || kl_sql__is_in_namespace(ctx, t, kl_slice_str(ns)));
}

static bool has_parameter(const struct kl_expr *e) {
    bool has = e->kind == KL_EXPR_KIND_PARAM;
    for (uint32_t i = 0; !has && i < e->n_args; i++) {
        has = has_parameter(e->args[i]);
    }
    return has;
}

/* Makes an expression that was bound in the enclosing scope `from` usable in s, by passing it as a parameter through
 * each scope in between. */
static enum kl_rc import_value(
    struct kl_policy_scope *s, const struct kl_policy_scope *from, struct kl_expr **e, struct kl_err *err) {
    if (s == from || (!((*e)->flags & KL_EXPR_ROW) && !has_parameter(*e))) {
        return KL_OK;
    }
    KL_TRY(import_value(s->outer, from, e, err));
    if (s->n_args == ARGS_MAX) {
        return unsupported(err, "referring to more than 64 outer values");
    }
    s->args[s->n_args] = *e;
    return kl_expr_param(&s->binder.eb, (unsigned)s->n_args++, kl_expr_type(*e), e, err);
}

/* Binds a column reference in the innermost scope whose table has the column. Returns KL_E_DECLINED if it belongs to a
 * joined table that has no scope yet. */
static enum kl_rc bind_column(
    struct kl_binder *b, const PgQuery__ColumnRef *ref, struct kl_expr **ret, struct kl_err *err) {
    struct kl_policy_scope *s = scope_of(b), *owner = s;
    int col;
    const struct kl_policy_scope *body = s;
    while (body != NULL && body->call == NULL) {
        body = body->outer;
    }
    for (; owner != body && !names_table(owner->binder.ctx, owner->binder.table, owner->binder.alias, ref);
         owner = owner->outer) {
        for (size_t i = 0; i < owner->n_later; i++) {
            const PgQuery__Alias *alias = owner->later[i]->alias;
            struct kl_table *t;
            KL_TRY(find_table(owner, owner->later[i], &t, err));
            if (names_table(s->binder.ctx, t, kl_pg__slice(alias != NULL ? alias->aliasname : NULL), ref)) {
                return KL_E_DECLINED;
            }
        }
    }

    *ret = body != NULL ? kl_policy__variable(body, ref) : NULL;
    if (*ret != NULL && (owner == body || body->call->query.conflict == KL_CONFLICT_USE_VARIABLE)) {
        return import_value(s, body, ret, err);
    }
    if (body != NULL && (owner == body || (*ret != NULL && body->call->query.conflict == KL_CONFLICT_ERROR))) {
        struct kl_slice name = kl_pg__slice(kl_pg__string(ref->fields[ref->n_fields - 1]));
        return kl_fail_state(err, KL_E_EXEC, owner == body ? KL_STATE_UNDEFINED_COLUMN : KL_STATE_AMBIGUOUS_COLUMN,
            "column \"%.*s\" %s in function %s()", KL_FMT(name), owner == body ? "does not exist" : "is ambiguous",
            body->variables.name);
    }

    owner = owner != NULL ? owner : s; /* if no scope has the column, bind in the innermost one to report the error */
    KL_TRY(kl_sql__bind_column(&owner->binder, ref, &col, err));
    if (col < 0) {
        return kl_fail(err, KL_E_INVALID_SQL, "a policy cannot refer to the columns _seq and _deleted");
    }
    KL_TRY(kl_sql__bind_slot(&owner->binder, col, ret, err));
    return import_value(s, owner, ret, err);
}

/* ---- decomposing a SELECT ---- */

static enum kl_rc add_condition(struct parts *p, struct condition c, struct kl_err *err) {
    const PgQuery__BoolExpr *both =
        c.node != NULL && c.node->node_case == PG_QUERY__NODE__NODE_BOOL_EXPR ? c.node->bool_expr : NULL;
    if (both != NULL && both->boolop == PG_QUERY__BOOL_EXPR_TYPE__AND_EXPR) {
        for (size_t i = 0; i < both->n_args; i++) {
            KL_TRY(add_condition(p, (struct condition){.node = both->args[i]}, err));
        }
        return KL_OK;
    }
    if (p->n_conditions == CONDITIONS_MAX) {
        return unsupported(err, "having more than 64 conditions");
    }
    p->conditions[p->n_conditions++] = c;
    return KL_OK;
}

/* Adds the tables and ON conditions of a FROM item to p. Only tables and inner joins are accepted. */
static enum kl_rc add_from(struct parts *p, const PgQuery__Node *n, struct kl_err *err) {
    if (n->node_case == PG_QUERY__NODE__NODE_RANGE_VAR) {
        if (p->n_tables == TABLES_MAX) {
            return unsupported(err, "joining more than 4 tables");
        }
        p->tables[p->n_tables++] = n->range_var;
        return KL_OK;
    }
    const PgQuery__JoinExpr *j = n->node_case == PG_QUERY__NODE__NODE_JOIN_EXPR ? n->join_expr : NULL;
    if (j == NULL || j->jointype != PG_QUERY__JOIN_TYPE__JOIN_INNER || j->is_natural || j->n_using_clause > 0 ||
        j->alias != NULL) {
        return unsupported(err, j != NULL ? "a join other than JOIN .. ON" : "a FROM item other than a table");
    }
    KL_TRY(add_from(p, j->larg, err));
    KL_TRY(add_from(p, j->rarg, err));
    return j->quals != NULL ? add_condition(p, (struct condition){.node = j->quals}, err) : KL_OK;
}

static bool is_count_star(const PgQuery__Node *n) {
    return kl_pg__is_count(n) && n->func_call->agg_star && !n->func_call->over && !n->func_call->agg_filter;
}

/* Decomposes a subquery into its tables, conditions and value, and rejects unsupported clauses. LIMIT 1 is accepted
 * only where the row order is irrelevant or unspecified: in EXISTS and in a scalar subquery. */
static enum kl_rc decompose(const PgQuery__SubLink *link, struct parts *p, struct kl_err *err) {
    const PgQuery__SelectStmt *s = link->subselect->select_stmt;
    bool exists = link->sub_link_type == PG_QUERY__SUB_LINK_TYPE__EXISTS_SUBLINK;
    bool value = link->sub_link_type == PG_QUERY__SUB_LINK_TYPE__EXPR_SUBLINK;
    bool one = s->limit_count != NULL && kl_pg__is_integer(s->limit_count) && s->limit_count->a_const->ival->ival == 1;
    if (s->op != PG_QUERY__SET_OPERATION__SETOP_NONE || s->with_clause || s->n_values_lists > 0 || s->into_clause) {
        return unsupported(err, "UNION, WITH or VALUES");
    }
    if (s->n_group_clause > 0 || s->having_clause || s->n_window_clause > 0 || s->n_sort_clause > 0 ||
        s->limit_offset || (s->limit_count && !(one && (exists || value))) ||
        (s->n_distinct_clause > 0 && (value || s->distinct_clause[0]->node_case != PG_QUERY__NODE__NODE__NOT_SET))) {
        return unsupported(err, "GROUP BY, ORDER BY, DISTINCT or LIMIT");
    }
    if (!exists && s->n_target_list != 1) {
        return kl_fail(err, KL_E_INVALID_SQL, "subquery must return only one column");
    }
    p->value = exists ? NULL : s->target_list[0]->res_target->val;
    if (!value) {
        p->kind = KL_SUBQUERY_EXISTS;
    } else if (is_count_star(p->value)) {
        p->kind = KL_SUBQUERY_COUNT;
    } else {
        p->kind = one ? KL_SUBQUERY_FIRST : KL_SUBQUERY_VALUE;
    }
    for (size_t i = 0; p->kind != KL_SUBQUERY_COUNT && i < s->n_target_list; i++) {
        if (kl_sql__has_aggregate(s->target_list[i]->res_target->val)) {
            return unsupported(err, "this aggregate");
        }
    }
    for (size_t i = 0; i < s->n_from_clause; i++) {
        KL_TRY(add_from(p, s->from_clause[i], err));
    }
    if (p->n_tables == 0 ? s->where_clause != NULL || p->kind == KL_SUBQUERY_COUNT : p->n_tables > 1 && value) {
        return unsupported(
            err, p->n_tables > 0 ? "selecting a single value from a join" : "WHERE or count(*) without FROM");
    }
    return s->where_clause != NULL ? add_condition(p, (struct condition){.node = s->where_clause}, err) : KL_OK;
}

/* ---- building the plan's subquery ---- */

/* Returns the index of the column operand if e is `column = value`, in either order, and the value does not depend on
 * this table's row. Otherwise returns -1. */
static int slot_side(const struct kl_expr *e) {
    for (int i = 0; e->kind == KL_EXPR_KIND_CMP && e->op == KL_OP_EQ && i < 2; i++) {
        if (e->args[i]->kind == KL_EXPR_KIND_SLOT && !(e->args[!i]->flags & KL_EXPR_ROW) &&
            kl_sql__compares_exactly(e->args[i]->type, e->args[!i]->type)) {
            return i;
        }
    }
    return -1;
}

static bool uses_outer_value(const struct kl_table *t, const struct kl_access_path *p) {
    bool uses = p->n_arms > 0;
    for (size_t i = 0; i < p->n_arms; i++) {
        uses &= uses_outer_value(t, &p->arms[i]);
    }
    for (size_t i = 0; i < p->n_bounds; i++) {
        uses |= p->bounds[i].value != NULL && has_parameter(p->bounds[i].value);
    }
    for (size_t i = 0; i < (p->pk != NULL ? t->n_pk : p->n_eq); i++) {
        uses |= has_parameter(p->pk != NULL ? p->pk[i] : p->eq[i]);
    }
    return uses;
}

enum kl_rc kl_policy__finish_subquery(struct kl_policy_subquery *bound, struct kl_expr *visibility,
    const struct kl_plan *plan, struct kl_expr_builder *eb, struct kl_err *err) {
    struct kl_subquery *q = &bound->base;
    struct kl_expr **list = bound->conditions;
    size_t n = bound->n_conditions;
    if (visibility != NULL) {
        struct kl_expr *both[] = {visibility, (struct kl_expr *)q->fixed}, *fixed;
        KL_TRY(kl_sql__combine_conditions(eb, KL_EXPR_AND, both, q->fixed != NULL ? 2 : 1, &fixed, err));
        q->fixed = fixed;
        list[n++] = visibility;
    }
    bound->slots[q->n_slots++] = KL_COL_SEQ;

    /* One path loads all candidate rows into memory, using only the conditions without outer values. The other looks up
     * the rows for one outer row, using all conditions. */
    struct kl_expr *all;
    struct kl_access_input in = {.table = q->table,
        .slots = q->slots,
        .n_slots = q->n_slots,
        .filter = q->fixed,
        .plan = plan,
        .arena = eb->arena};
    KL_TRY(kl_sql__choose_access(&in, &q->all, err));
    KL_TRY(kl_sql__choose_range(&in, &q->range, err));
    KL_TRY(kl_sql__combine_conditions(eb, KL_EXPR_AND, list, n, &all, err));
    in.filter = all;
    KL_TRY(kl_sql__choose_access(&in, &q->lookup, err));
    q->is_narrow = uses_outer_value(q->table, &q->lookup);
    q->index_only = q->value == NULL && n > 0 && n == (q->lookup.pk != NULL ? q->table->n_pk : q->lookup.n_eq);
    for (size_t i = 0; i < n; i++) {
        q->index_only &= slot_side(list[i]) >= 0;
    }
    return KL_OK;
}

/* Fills in a subquery from `list`, the conditions on the scope's table. They are divided into those that use values of
 * the outer row and those that do not (q->fixed). */
static enum kl_rc fill_subquery(
    struct kl_policy_scope *s, struct kl_policy_subquery *bound, struct kl_expr **list, size_t n, struct kl_err *err) {
    struct kl_subquery *q = &bound->base;
    struct kl_expr *parts[2][CONDITIONS_MAX + 1], *fixed, *rest;
    size_t count[2] = {0};
    for (size_t i = 0; i < n; i++) {
        bool outer = has_parameter(list[i]);
        int side = outer && q->key == NULL ? slot_side(list[i]) : -1;
        if (side >= 0) {
            q->key = list[i]->args[!side];
            q->key_slot = list[i]->args[side]->index;
        }
        parts[outer][count[outer]++] = list[i];
    }
    KL_TRY(kl_sql__combine_conditions(&s->binder.eb, KL_EXPR_AND, parts[false], count[false], &fixed, err));
    KL_TRY(kl_sql__combine_conditions(&s->binder.eb, KL_EXPR_AND, parts[true], count[true], &rest, err));
    q->table = s->binder.table;
    q->slots = bound->slots = s->binder.slots;
    q->n_slots = s->binder.n_slots;
    q->fixed = fixed;
    q->rest = rest;

    bound->conditions = KL_ARENA_ARRAY(s->binder.eb.arena, struct kl_expr *, n + 1);
    KL_TRY_ALLOC(bound->conditions != NULL, err);
    memcpy(bound->conditions, list, n * sizeof(*list));
    bound->n_conditions = n;
    bound->in_function = is_in_function(s);
    bound->in_definer = s->binder.ctx->session->in_definer;
    return KL_OK;
}

static enum kl_rc add_to_plan(struct kl_plan *plan, struct kl_subquery *q, struct kl_err *err) {
    if (plan->subqueries == NULL) {
        plan->subqueries = KL_ARENA_ARRAY(&plan->arena, const struct kl_subquery *, KL_SUBQUERIES_MAX);
    }
    if (plan->subqueries == NULL || plan->n_subqueries == KL_SUBQUERIES_MAX) {
        return kl_fail(
            err, KL_E_TOO_LARGE, "the policies of a statement may have at most %d subqueries", KL_SUBQUERIES_MAX);
    }
    kl_table_ref(q->table);
    plan->subqueries[plan->n_subqueries++] = q;
    return KL_OK;
}

enum kl_rc kl_policy__declare_table(struct kl_plan *plan, struct kl_table *t, struct kl_err *err) {
    for (size_t i = 0; i < plan->n_subqueries; i++) {
        if (plan->subqueries[i]->kind == KL_SUBQUERY_TABLE && plan->subqueries[i]->table == t) {
            return KL_OK;
        }
    }
    struct kl_policy_subquery *q = KL_ARENA_NEW(&plan->arena, struct kl_policy_subquery);
    int16_t *slots = KL_ARENA_NEW(&plan->arena, int16_t);
    KL_TRY_ALLOC(q != NULL && slots != NULL, err);
    *q = (struct kl_policy_subquery){.base = {.kind = KL_SUBQUERY_TABLE, .table = t, .slots = slots}, .slots = slots};
    return add_to_plan(plan, &q->base, err);
}

/* Adds q to the plan, and creates its expression node in the scope that encloses s. */
static enum kl_rc add_subquery(
    struct kl_policy_scope *s, struct kl_subquery *q, struct kl_expr **ret, struct kl_err *err) {
    struct kl_plan *plan = s->binder.plan;
    struct kl_type type = KL_TYPE(BOOLEAN);
    if (q->value != NULL) {
        type = q->value->type;
    } else if (q->kind == KL_SUBQUERY_COUNT) {
        type = KL_TYPE(BIGINT);
    }
    KL_TRY(kl_expr__node(&s->outer->binder.eb, KL_EXPR_KIND_SUBQUERY, type, s->args, s->n_args, ret, err));
    (*ret)->flags |= KL_EXPR_STATEMENT | KL_EXPR_SUBQUERY | (q->value != NULL ? KL_EXPR_NULLABLE : 0);
    (*ret)->eval = kl_subquery_eval;
    (*ret)->index = (unsigned)plan->n_subqueries;
    s->outer->binder.uses |= s->binder.uses;
    return add_to_plan(plan, q, err);
}

/* ---- binding ---- */

/* The number of parameters in each nested scope and of subqueries in the plan, saved so that a binding attempt can be
 * rolled back. */
struct attempt {
    size_t n_args[TABLES_MAX * 4], n_subqueries;
};

static struct attempt begin_attempt(const struct kl_policy_scope *s) {
    struct attempt a = {.n_subqueries = s->binder.plan->n_subqueries};
    for (size_t i = 0; s != NULL; s = s->outer) {
        a.n_args[i++] = s->n_args;
    }
    return a;
}

static void undo_attempt(struct kl_policy_scope *s, const struct attempt *a) {
    struct kl_plan *plan = s->binder.plan;
    while (plan->n_subqueries > a->n_subqueries) {
        kl_table_unref(plan->subqueries[--plan->n_subqueries]->table);
    }
    for (size_t i = 0; s != NULL; s = s->outer) {
        s->n_args = a->n_args[i++];
    }
}

/* Implements kl_binder.bind_body. A failure leaves no subqueries behind, so the caller can interpret the function. */
static enum kl_rc bind_body(
    struct kl_binder *b, struct kl_call *call, const PgQuery__SubLink *link, struct kl_expr **ret) {
    const struct attempt before = begin_attempt(scope_of(b));
    enum kl_rc rc = kl_policy__bind_body(b, call, link, ret);
    if (rc != KL_OK) {
        undo_attempt(scope_of(b), &before);
    }
    return rc;
}

static enum kl_rc bind_comparison(
    struct kl_policy_scope *s, const struct comparison *c, struct kl_expr **ret, struct kl_err *err) {
    struct kl_expr *left = c->left, *right;
    KL_TRY(kl_sql__bind_expr(&s->binder, c->target, &right, err));
    if (c->call != NULL) {
        KL_TRY(kl_call__convert_result(c->call, &s->binder, c->call->columns[0].type, &right));
    }
    KL_TRY(import_value(s, c->scope, &left, err));
    KL_TRY(kl_expr_op(&s->binder.eb, c->op, left, right, 0, ret, err));
    KL_TRY(kl_expr__require_bool(&s->binder.eb, ret, "ANY", 0, err));
    return c->test == KL_EXPR_IS_TRUE ? KL_OK : kl_expr_is(&s->binder.eb, c->test, *ret, 0, ret, err);
}

static enum kl_rc bind_link(
    struct kl_binder *b, const PgQuery__SubLink *link, struct kl_expr **ret, struct kl_err *err);

/* Initializes the scope for one table of a subquery inside `outer`. Fails if the scopes nest too deeply, or if binding
 * the policy has already opened too many. */
static enum kl_rc open_scope(
    struct kl_policy_scope *s, struct kl_policy_scope *outer, const PgQuery__RangeVar *v, struct kl_err *err) {
    size_t depth = 0;
    for (const struct kl_policy_scope *o = outer; o != NULL; o = o->outer) {
        depth++;
    }
    if (depth == TABLES_MAX * 4 || *outer->attempts == 0) {
        return kl_fail(err, KL_E_TOO_LARGE, "the condition of a policy has too many subqueries and joins");
    }
    --*outer->attempts;
    *s = (struct kl_policy_scope){.binder = {.ctx = outer->binder.ctx,
                                      .plan = outer->binder.plan,
                                      .eb = {.arena = outer->binder.eb.arena, .in_policy = true},
                                      .alias = kl_pg__slice(v->alias != NULL ? v->alias->aliasname : NULL),
                                      .has_alias = v->alias != NULL,
                                      .bind_column = bind_column,
                                      .bind_link = bind_link,
                                      .bind_body = bind_body,
                                      .interpret_call = kl_policy__interpret_call,
                                      .in_definition = true,
                                      .definition_ns = outer->binder.definition_ns},
        .outer = outer,
        .args = KL_ARENA_ARRAY(outer->binder.eb.arena, struct kl_expr *, ARGS_MAX),
        .attempts = outer->attempts};
    KL_TRY_ALLOC(s->args != NULL, err);
    KL_TRY(find_table(outer, v, &s->binder.table, err));
    return kl_sql__scope_slots(&s->binder, false, err);
}

static enum kl_rc bind_tables(
    struct kl_policy_scope *outer, const struct parts *p, struct kl_expr **ret, struct kl_err *err);

/* Binds the conditions that refer to none of the subquery's remaining tables, and appends them to `list`. The other
 * conditions are deferred to `inner`. */
static enum kl_rc assign_conditions(struct kl_policy_scope *s, const struct parts *p, struct parts *inner,
    struct kl_expr **list, size_t *n, struct kl_err *err) {
    for (size_t i = 0; i < p->n_conditions; i++) {
        const struct condition *c = &p->conditions[i];
        struct attempt before = begin_attempt(s);
        enum kl_rc rc = c->node != NULL ? kl_sql__policy_condition(s, c->node, &list[*n], err)
                                        : bind_comparison(s, &c->compare, &list[*n], err);
        if (rc == KL_E_DECLINED && inner->n_tables > 0) {
            undo_attempt(s, &before);
            inner->conditions[inner->n_conditions++] = *c;
            continue;
        }
        KL_TRY(rc);
        ++*n;
    }
    return KL_OK;
}

/* Binds the subquery with table number `first` outermost, and the other tables as nested EXISTS subqueries. */
static enum kl_rc bind_from(
    struct kl_policy_scope *outer, const struct parts *p, size_t first, struct kl_expr **ret, struct kl_err *err) {
    struct kl_arena *arena = outer->binder.eb.arena;
    struct kl_policy_subquery *q = KL_ARENA_NEW(arena, struct kl_policy_subquery);
    struct parts inner = {.kind = KL_SUBQUERY_EXISTS};
    struct kl_expr *list[CONDITIONS_MAX + 1], *value;
    struct kl_policy_scope s;
    size_t n = 0;
    KL_TRY_ALLOC(q != NULL, err);
    KL_TRY(open_scope(&s, outer, p->tables[first], err));
    for (size_t i = 0; i < p->n_tables; i++) {
        if (i != first) {
            inner.tables[inner.n_tables++] = p->tables[i];
        }
    }
    s.later = inner.tables;
    s.n_later = inner.n_tables;
    KL_TRY(assign_conditions(&s, p, &inner, list, &n, err));
    s.n_later = 0;
    if (inner.n_tables > 0) {
        KL_TRY(bind_tables(&s, &inner, &list[n++], err));
    }
    q->base.kind = p->kind;
    if (p->kind == KL_SUBQUERY_VALUE || p->kind == KL_SUBQUERY_FIRST) {
        KL_TRY(kl_sql__bind_expr(&s.binder, p->value, &value, err));
        if (kl_expr__is_unknown(value)) {
            KL_TRY(kl_expr__coerce(&s.binder.eb, value, KL_TYPE(TEXT), 0, &value, err));
        }
        q->base.value = value;
    }
    KL_TRY(fill_subquery(&s, q, list, n, err));
    return add_subquery(&s, &q->base, ret, err);
}

static enum kl_rc bind_tables(
    struct kl_policy_scope *outer, const struct parts *p, struct kl_expr **ret, struct kl_err *err) {
    for (size_t first = 0; p->n_tables > 1 && first < p->n_tables; first++) {
        struct attempt before = begin_attempt(outer);
        KL_TRY(bind_from(outer, p, first, ret, err));
        if (outer->binder.plan->subqueries[(*ret)->index]->key != NULL) {
            return KL_OK;
        }
        undo_attempt(outer, &before);
    }
    return bind_from(outer, p, 0, ret, err);
}

/* Returns the argument if n is a call of jsonb_array_elements_text or json_array_elements_text, optionally with a cast.
 * Otherwise returns NULL. */
static const PgQuery__Node *json_elements_arg(const PgQuery__Node *n) {
    n = n->node_case == PG_QUERY__NODE__NODE_TYPE_CAST ? n->type_cast->arg : n;
    const PgQuery__FuncCall *f = n->node_case == PG_QUERY__NODE__NODE_FUNC_CALL ? n->func_call : NULL;
    struct kl_slice name = f != NULL && f->n_args == 1 && !f->over && !f->agg_filter ? kl_sql__func_name(f) : KL_S("");
    bool lists =
        kl_slice_eq_str(name, "jsonb_array_elements_text") || kl_slice_eq_str(name, "json_array_elements_text");
    return lists ? f->args[0] : NULL;
}

/* Binds x IN (SELECT jsonb_array_elements_text(j)) as a call of the internal function :in_elements. */
static enum kl_rc bind_in_elements(
    struct kl_policy_scope *s, const struct comparison *c, struct kl_expr **ret, struct kl_err *err) {
    struct kl_expr *args[2] = {c->left};
    struct kl_type type = KL_TYPE(TEXT), left = kl_expr_type(c->left);
    if (c->target->node_case == PG_QUERY__NODE__NODE_TYPE_CAST) {
        KL_TRY(kl_sql__bind_type(&s->binder, c->target->type_cast->type_name, &type, err));
    }
    if (!kl_slice_eq_str(c->op, "=") || c->test == KL_EXPR_IS_FALSE) {
        return unsupported(err, "an operator other than IN over the elements of a JSON array");
    }
    if (!kl_sql__compares_exactly(left, type)) {
        return kl_fail_state(err, KL_E_TYPE, KL_STATE_UNDEFINED_FUNCTION, "operator does not exist: %s = %s",
            kl_type_ops(left.id)->name, kl_type_ops(type.id)->name);
    }
    if (kl_type_is_integer(type.id)) {
        KL_TRY(kl_expr_cast(&s->binder.eb, args[0], KL_TYPE(BIGINT), 0, &args[0], err));
    }
    KL_TRY(kl_sql__bind_expr(&s->binder, json_elements_arg(c->target), &args[1], err));
    KL_TRY(kl_expr_call(&s->binder.eb, KL_S(":in_elements"), args, 2, 0, ret, err));
    return kl_expr_is(&s->binder.eb, c->test, *ret, 0, ret, err);
}

/* Implements bind_some for a subquery, once the left operand is bound. */
static enum kl_rc compare_with_query(
    struct comparison c, const PgQuery__SubLink *link, struct kl_expr **ret, struct kl_err *err) {
    struct kl_policy_scope *s = c.scope;
    struct parts p = {0};
    KL_TRY(decompose(link, &p, err));
    c.target = p.value;
    if (p.n_tables == 0 && json_elements_arg(c.target) != NULL) {
        return bind_in_elements(s, &c, ret, err);
    }
    if (p.n_tables == 0) {
        KL_TRY(bind_comparison(s, &c, ret, err));
        return kl_expr_is(&s->binder.eb, KL_EXPR_IS_TRUE, *ret, 0, ret, err);
    }
    KL_TRY(add_condition(&p, (struct condition){.compare = c}, err));
    return bind_tables(s, &p, ret, err);
}

/* Implements bind_some for the query of the function c.call. */
static enum kl_rc compare_with_body(struct comparison c, struct kl_expr **ret, struct kl_err *err) {
    struct kl_binder *b = &c.scope->binder;
    struct kl_call *call = c.call;
    struct kl_expr *both[2];
    KL_TRY(kl_call__convert_arguments(call, b));
    KL_TRY(kl_call__runs(call, b, &both[1]));

    struct kl_policy_scope saved;
    KL_TRY(kl_call__enter(call, call->query.sql));
    const PgQuery__SubLink link = {
        .sub_link_type = PG_QUERY__SUB_LINK_TYPE__ANY_SUBLINK, .subselect = call->tree->stmts[0]->stmt};
    enum kl_rc rc = kl_policy__enter_call(c.scope, call, &saved);
    if (rc == KL_OK) {
        rc = compare_with_query(c, &link, &both[0], err);
        kl_policy__leave_call(c.scope, &saved);
    }
    kl_call__leave(call);
    KL_TRY(rc);
    return kl_sql__combine_conditions(&b->eb, KL_EXPR_AND, both, call->header.is_strict ? 2 : 1, ret, err);
}

/* Implements bind_some for the rows of a user-defined function, which is inlined if possible. `all` is true for ALL. */
static enum kl_rc compare_with_call(
    struct comparison c, bool all, const PgQuery__FuncCall *node, struct kl_expr **ret, struct kl_err *err) {
    struct kl_binder *b = &c.scope->binder;
    kl_autofree struct kl_call *call = c.call = kl_xmalloc(sizeof(*call));
    KL_TRY(kl_call__resolve(call, b, kl_sql__bind_expr, node, err));
    KL_TRY(kl_call__describe(call));
    if (!call->is_scalar || !call->header.returns_set || call->columns[0].type.id == KL_T_ARRAY) {
        return unsupported(err, "a function that returns several columns or a set of arrays");
    }

    const struct attempt before = begin_attempt(c.scope);
    enum kl_rc rc = call->query.sql != NULL ? compare_with_body(c, ret, err) : KL_E_UNSUPPORTED;
    if (rc != KL_E_UNSUPPORTED) {
        return rc;
    }
    undo_attempt(c.scope, &before);
    kl_err_clear(err);

    /* bind_any_all tests for UNKNOWN only if no row decides the result, so the result of all rows can stand in. */
    struct kl_expr *operands[2] = {c.left};
    KL_TRY(kl_policy__interpret_call(b, call, &operands[1]));
    if (kl_expr__is_unknown(c.left)) {
        KL_TRY(kl_expr__coerce(&b->eb, c.left, call->columns[0].type, 0, &operands[0], err));
    }
    KL_TRY(kl_expr_quantified(&b->eb, c.op, all, operands, ret, err));
    return kl_expr_is(&b->eb, c.test, *ret, 0, ret, err);
}

/* Builds an expression that is true if the comparison of an IN, ANY or ALL has the result `test` for at least one row
 * of the subquery. */
static enum kl_rc bind_some(struct kl_policy_scope *s, const PgQuery__SubLink *link, enum kl_expr_test test,
    struct kl_expr **ret, struct kl_err *err) {
    struct comparison c = {.scope = s, .op = KL_S("="), .test = test};
    if (link->n_oper_name > 0) {
        c.op = kl_pg__slice(kl_pg__string(link->oper_name[link->n_oper_name - 1]));
    }
    if (kl_sql__is_row(link->testexpr)) {
        return unsupported(err, "comparing several columns at once");
    }
    KL_TRY(kl_sql__bind_expr(&s->binder, link->testexpr, &c.left, err));
    const PgQuery__FuncCall *node = kl_policy__set_call(s, link->subselect);
    bool all = link->sub_link_type == PG_QUERY__SUB_LINK_TYPE__ALL_SUBLINK;
    return node != NULL ? compare_with_call(c, all, node, ret, err) : compare_with_query(c, link, ret, err);
}

/* Binds ANY or ALL with three-valued logic. ANY is true if any comparison is true, and ALL is false if any is false.
 * Otherwise the result is NULL if any comparison is NULL. */
static enum kl_rc bind_any_all(
    struct kl_policy_scope *s, const PgQuery__SubLink *link, bool any, struct kl_expr **ret, struct kl_err *err) {
    struct kl_expr_when whens[2];
    struct kl_expr *otherwise;
    KL_TRY(bind_some(s, link, any ? KL_EXPR_IS_TRUE : KL_EXPR_IS_FALSE, &whens[0].cond, err));
    KL_TRY(kl_expr_const(&s->binder.eb, kl_val_bool(any), &whens[0].result, err));
    KL_TRY(bind_some(s, link, KL_EXPR_IS_UNKNOWN, &whens[1].cond, err));
    KL_TRY(kl_expr_const(&s->binder.eb, kl_val_null(KL_T_BOOLEAN), &whens[1].result, err));
    KL_TRY(kl_expr_const(&s->binder.eb, kl_val_bool(!any), &otherwise, err));
    return kl_expr_case(&s->binder.eb, NULL, whens, 2, otherwise, 0, ret, err);
}

/* Binds a subquery in a policy condition. This is the binder's bind_link callback for policies. */
static enum kl_rc bind_link(
    struct kl_binder *b, const PgQuery__SubLink *link, struct kl_expr **ret, struct kl_err *err) {
    struct kl_policy_scope *s = scope_of(b);
    struct parts p = {0};
    switch (link->sub_link_type) {
    case PG_QUERY__SUB_LINK_TYPE__ANY_SUBLINK:
    case PG_QUERY__SUB_LINK_TYPE__ALL_SUBLINK:
        return bind_any_all(s, link, link->sub_link_type == PG_QUERY__SUB_LINK_TYPE__ANY_SUBLINK, ret, err);
    case PG_QUERY__SUB_LINK_TYPE__EXISTS_SUBLINK:
    case PG_QUERY__SUB_LINK_TYPE__EXPR_SUBLINK:
        KL_TRY(decompose(link, &p, err));
        if (p.n_tables > 0) {
            return bind_tables(s, &p, ret, err);
        }
        if (p.value != NULL) {
            return kl_sql__bind_expr(b, p.value, ret, err);
        }
        return kl_expr_const(&b->eb, kl_val_bool(true), ret, err);
    default:
        return unsupported(err, "ARRAY(..)");
    }
}

enum kl_rc kl_sql__policy_condition(
    struct kl_policy_scope *s, const PgQuery__Node *n, struct kl_expr **ret, struct kl_err *err) {
    PgQuery__SubLink link;
    if (n->node_case == PG_QUERY__NODE__NODE_A_EXPR && kl_pg__array_as_link(n->a_expr, &link) &&
        link.sub_link_type == PG_QUERY__SUB_LINK_TYPE__ANY_SUBLINK) {
        return bind_some(s, &link, KL_EXPR_IS_TRUE, ret, err);
    }
    if (n->node_case == PG_QUERY__NODE__NODE_SUB_LINK &&
        n->sub_link->sub_link_type == PG_QUERY__SUB_LINK_TYPE__ANY_SUBLINK) {
        return bind_some(s, n->sub_link, KL_EXPR_IS_TRUE, ret, err);
    }
    if (n->node_case != PG_QUERY__NODE__NODE_BOOL_EXPR || n->bool_expr->boolop == PG_QUERY__BOOL_EXPR_TYPE__NOT_EXPR) {
        return kl_sql__bind_condition(&s->binder, n, "POLICY", ret, err);
    }
    const PgQuery__BoolExpr *e = n->bool_expr;
    struct kl_expr **list = KL_ARENA_ARRAY(s->binder.eb.arena, struct kl_expr *, e->n_args);
    KL_TRY_ALLOC(list != NULL, err);
    for (size_t i = 0; i < e->n_args; i++) {
        KL_TRY(kl_sql__policy_condition(s, e->args[i], &list[i], err));
    }
    return kl_sql__combine_conditions(&s->binder.eb,
        e->boolop == PG_QUERY__BOOL_EXPR_TYPE__AND_EXPR ? KL_EXPR_AND : KL_EXPR_OR, list, e->n_args, ret, err);
}

enum kl_rc kl_sql__policy_scope(struct kl_policy_scope *s, const struct kl_sql_ctx *ctx, struct kl_plan *plan,
    const struct kl_table *t, unsigned *attempts, struct kl_err *err) {
    *s = (struct kl_policy_scope){.binder = {.ctx = ctx,
                                      .plan = plan,
                                      .eb = {.arena = &plan->arena, .in_policy = true},
                                      .table = (struct kl_table *)t,
                                      .bind_column = bind_column,
                                      .bind_link = bind_link,
                                      .bind_body = bind_body,
                                      .interpret_call = kl_policy__interpret_call,
                                      .in_definition = true,
                                      .definition_ns = t->ns},
        .attempts = attempts};
    return kl_sql__scope_slots(&s->binder, true, err);
}

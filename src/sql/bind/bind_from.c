/* Converts a SELECT and its FROM clause to a struct kl_query_block. Handles tables, joins, derived tables, WITH items
 * and views.
 *
 * An inner join contributes only its relations and conditions. RIGHT JOIN becomes LEFT JOIN with the sides swapped, and
 * the nullable side of an outer join becomes a single relation. Derived tables, WITH items and views are treated alike,
 * as a query that is bound wherever it is referenced. If that query only joins, filters and computes expressions, it is
 * *flattened*: its relations and conditions are merged into the enclosing query, and references to its columns are
 * replaced with their expressions. */
#include "sql/bind/bind_item.h"
#include "catalog/pg_relations.h"
#include "sql/exec/stages.h"
#include "types/array.h"

#define NESTING_MAX 32
/* maximum stack usage at which another nested query may be bound; needed because views and WITH items can nest deeper
 * than the depth limit of a single SQL text */
#define STACK_BYTES (512 << 10)
#define WITH_ITEMS_MAX 64
/* maximum number of materialized WITH items; this bounds the run-time nesting, because one item can run inside another
 * even if they were bound separately */
#define SHARED_MAX 8
#define FLAT_DEPTH_MAX 64 /* maximum depth of an expression that is substituted for a column reference */

static enum kl_rc bind_scope(struct kl_select_scope *s);
static enum kl_rc bind_item(const struct kl_from_side *to, const PgQuery__Node *n);

/* Creates the scope and query block for a SELECT that is nested in `parent`, and inherits the parent's WITH items.
 * Column names that are not found in the new scope are looked up in `outer`. */
static enum kl_rc open_scope(struct kl_planner *p, const struct kl_select_scope *parent,
    const struct kl_select_scope *outer, const PgQuery__Node *query, struct kl_select_scope **ret) {
    struct kl_select_scope *s = KL_ARENA_NEW(&p->scratch, struct kl_select_scope);
    const struct kl_binder *b = parent != NULL ? &parent->binder : p->top;
    if (s == NULL) {
        return kl_sql__no_memory(p->err);
    }
    if (query->node_case != PG_QUERY__NODE__NODE_SELECT_STMT) {
        return kl_planner__decline(p, "this query");
    }
    s->depth = parent != NULL ? parent->depth + 1 : 0;
    if (s->depth > NESTING_MAX || p->stack - (const char *)__builtin_frame_address(0) > STACK_BYTES) {
        return kl_planner__decline(p, "a query that is nested this deeply");
    }
    s->binder = (struct kl_binder){.ctx = b->ctx,
        .plan = b->plan,
        .in = b->in,
        .eb = b->eb,
        .types = b->types,
        .n_types = b->n_types,
        .plain = b->plain,
        .narrow = b->narrow,
        .scope = s,
        .bind_column = kl_scope__bind_column,
        .bind_link = b->bind_link};
    s->planner = p;
    s->outer = outer;
    s->withs = parent != NULL ? parent->withs : NULL;
    s->stmt = query->select_stmt;
    *ret = s;
    return kl_planner__new_query(p, NULL, &s->query);
}

/* ---- queries in FROM ---- */

/* Returns true if the SELECT combines rows, by using GROUP BY, HAVING, DISTINCT, aggregates or window functions. */
static bool combines_rows(const PgQuery__SelectStmt *s) {
    bool does = s->n_group_clause > 0 || s->n_distinct_clause > 0 || s->having_clause != NULL;
    for (size_t i = 0; !does && i < s->n_target_list; i++) {
        const PgQuery__Node *val = s->target_list[i]->res_target->val;
        does = kl_sql__has_aggregate(val) || kl_pg__any(val, kl_pg__is_window_call);
    }
    return does;
}

static bool can_flatten(const struct kl_from_side *to, const struct kl_query_block *inner) {
    const PgQuery__SelectStmt *enclosing = to->scope->stmt;
    bool is_alone =
        enclosing->n_from_clause == 1 && enclosing->from_clause[0]->node_case != PG_QUERY__NODE__NODE_JOIN_EXPR;
    bool can = kl_query__is_plain(inner) && !inner->is_volatile && !to->is_optional;
    for (size_t i = 0; can && i < inner->select.n_output; i++) {
        can = inner->select.output[i]->depth <= FLAT_DEPTH_MAX;
    }
    /* A subquery with ORDER BY can be flattened only if its order is not lost. The outer query must not combine rows,
     * and must either read only this subquery or have its own ORDER BY. */
    return can &&
           (inner->select.n_order == 0 || ((is_alone || enclosing->n_sort_clause > 0) && !combines_rows(enclosing)));
}

/* Adds a bound subquery to FROM. It is flattened into the enclosing query if possible, and otherwise becomes a
 * relation. */
static enum kl_rc add_query_item(
    const struct kl_from_side *to, struct kl_select_scope *inner, const struct kl_from_naming *n) {
    struct kl_planner *p = inner->planner;
    struct kl_query_block *q = inner->query;
    struct kl_scope_item item = {0};
    struct kl_relation *r;
    KL_TRY(kl_from__describe(inner, &item));
    if (n->view != NULL) {
        KL_TRY(kl_from__name_as_view(inner, n->view, &item));
    }
    if (can_flatten(to, q)) {
        to->block->select.order = q->select.order;
        to->block->select.n_order = q->select.n_order;
        KL_TRY(kl_query__merge(p, to->block, q));
        for (size_t i = 0; i < inner->n_items; i++) {
            item.lockable |= inner->items[i].lockable;
        }
        return kl_from__add_names(to->scope, &item, n);
    }
    KL_TRY(kl_planner__new_relation(p, NULL, q, &r));
    return kl_from__add_query(to, r, &item, n);
}

static enum kl_rc bind_query_item(
    const struct kl_from_side *to, struct kl_select_scope *inner, const struct kl_from_naming *n) {
    KL_TRY(bind_scope(inner));
    return add_query_item(to, inner, n);
}

/* Binds the parsed query of a view. Names are resolved in the view's namespace, but permissions and row visibility are
 * those of the caller. */
static enum kl_rc bind_view_text(
    const struct kl_from_side *to, const PgQuery__Node *text, const struct kl_from_naming *n) {
    struct kl_session session = *to->scope->binder.ctx->session;
    struct kl_sql_ctx ctx = *to->scope->binder.ctx;
    struct kl_select_scope *inner;
    KL_TRY(open_scope(to->scope->planner, to->scope, NULL, text, &inner));
    session.ns = kl_slice_str(n->view->view_ns);
    session.in_view = true;
    ctx.n_cte_results = 0;
    ctx.users = kl_users_nested(ctx.users);
    ctx.session = &session;
    inner->withs = NULL;
    inner->binder.ctx = &ctx;
    inner->binder.n_types = 0;
    /* integer literals stay BIGINT, so that a view that works over HTTP does not overflow over the PostgreSQL
     * protocol */
    inner->binder.narrow = false;
    return bind_query_item(to, inner, n);
}

static enum kl_rc bind_view(const struct kl_from_side *to, const struct kl_from_naming *n) {
    struct kl_planner *p = to->scope->planner;
    PgQuery__ParseResult *tree;
    KL_TRY(kl_planner__charge(p, strlen(n->view->view_sql)));
    KL_TRY(kl_sql__parse_view(to->scope->binder.ctx, n->view, &tree, p->err));
    enum kl_rc rc = tree->n_stmts == 1 ? bind_view_text(to, tree->stmts[0]->stmt, n) : kl_planner__decline(p, "a view");
    pg_query__parse_result__free_unpacked(tree, NULL);
    return rc;
}

/* Binds the self-reference of a recursive WITH item. Recursion is executed row by row, so the reference stands for a
 * single row of the item (see exec/step_queries.c). */
static enum kl_rc bind_self_reference(
    const struct kl_from_side *to, struct kl_scope_recursion *self, const struct kl_from_naming *n) {
    struct kl_planner *p = to->scope->planner;
    struct kl_scope_item item = self->row;
    if (to->scope != self->arm || to->is_optional || self->is_read) {
        return kl_planner__decline(p, "this recursion");
    }
    self->is_read = true;
    item.columns = KL_ARENA_ARRAY(&p->scratch, struct kl_scope_column, item.n_columns);
    if (item.columns == NULL) {
        return kl_sql__no_memory(p->err);
    }
    for (size_t i = 0; i < item.n_columns; i++) {
        item.columns[i] = self->row.columns[i];
        KL_TRY(kl_planner__variable(p, self->relation, i, item.columns[i].expr->type, true, &item.columns[i].expr));
    }
    return kl_from__add_names(to->scope, &item, n);
}

/* Returns true if a WITH item should be materialized. An item that only joins and filters is better inlined, so that
 * each reference can use its own conditions and indexes. */
static bool should_materialize(const struct kl_query_block *q, const struct kl_scope_with *w, bool is_recursive) {
    bool may = w->item->ctematerialized != PG_QUERY__CTEMATERIALIZE__CTEMaterializeNever;
    bool locks_lazily = q->select.limit == NULL && w->use->n_named == 1; /* an outer LIMIT can stop an inlined item */
    bool must = q->is_volatile || (q->select.n_locks > 0 && !locks_lazily) ||
                w->item->ctematerialized == PG_QUERY__CTEMATERIALIZE__CTEMaterializeAlways;
    return must || (may && (is_recursive || !kl_query__is_plain(q)) && w->use->n_named > 1u + is_recursive);
}

/* Binds a reference to a WITH item. The item's query is either inlined, or materialized once and shared by all
 * references. */
static enum kl_rc bind_with_item(
    const struct kl_from_side *to, const struct kl_scope_with *w, const struct kl_from_naming *n) {
    struct kl_scope_recursion self = {0};
    struct kl_scope_with itself = *w;
    struct kl_planner *p = to->scope->planner;
    kl_relation_set needs;
    struct kl_select_scope *inner;
    if (w->self != NULL) {
        return bind_self_reference(to, w->self, n);
    }
    if (w->use->shared != NULL) {
        return kl_from__add_shared(to, w->use, n);
    }
    KL_TRY(open_scope(p, to->scope, w->outer, w->item->ctequery, &inner));
    itself.self = &self;
    inner->withs = w->recursive != NULL ? &itself : w->next;
    w->use->n_bound++;
    KL_TRY(bind_scope(inner));
    const struct kl_query_block *q = inner->query;
    KL_TRY(kl_query__needs(p, q, &needs));
    if (needs != 0 || p->n_shared == SHARED_MAX || !should_materialize(q, w, self.is_read)) {
        return q->is_volatile ? kl_planner__decline(p, "this volatile WITH query") : add_query_item(to, inner, n);
    }
    p->n_shared++;
    w->use->query = q;
    KL_TRY(kl_from__describe(inner, &w->use->row));
    KL_TRY(kl_sql__lay_out_shared(p, q, &w->use->shared));
    return kl_from__add_shared(to, w->use, n);
}

/* Returns true if `name` is a later item of the recursive WITH clause that is being bound. Under RECURSIVE, later items
 * are visible too. */
static bool names_later_item(const struct kl_scope_with *w, const char *name) {
    bool is_later = false, does = false;
    for (size_t i = 0; w->self != NULL && i < w->recursive->n_ctes; i++) {
        const PgQuery__CommonTableExpr *item = w->recursive->ctes[i]->common_table_expr;
        does |= is_later && strcmp(item->ctename, name) == 0;
        is_later |= item == w->item;
    }
    return does;
}

/* Binds a name in FROM, which refers to a WITH item, a view or a table. WITH items take precedence. */
static enum kl_rc bind_name(const struct kl_from_side *to, const PgQuery__RangeVar *v) {
    struct kl_select_scope *s = to->scope;
    struct kl_rel_name name = kl_sql__rel_name(&s->binder, v);
    struct kl_from_naming n = {.name = v->relname, .alias = v->alias};
    struct kl_table *t;
    for (const struct kl_scope_with *w = s->withs; w != NULL && name.ns.len == 0; w = w->next) {
        if (strcmp(w->item->ctename, v->relname) == 0) {
            n.with = w->item;
            return bind_with_item(to, w, &n);
        }
        if (names_later_item(w, v->relname)) {
            return kl_planner__decline(s->planner, "this recursion");
        }
    }
    KL_TRY(kl_sql__readable_table(s->binder.ctx, &name, &t, s->planner->err));
    n.view = t->type == KL_TABLE_VIEW ? t : NULL;
    return n.view != NULL ? bind_view(to, &n) : kl_from__add_table(to, t, &n);
}

/* ---- UNION, INTERSECT and EXCEPT ---- */

struct arms {
    struct kl_query_block *queries[KL_ARMS_MAX];
    struct kl_scope_item items[KL_ARMS_MAX];
    const PgQuery__SelectStmt *texts[KL_ARMS_MAX];
    size_t n;
};

static bool is_union(const PgQuery__SelectStmt *s) { return s->op == PG_QUERY__SET_OPERATION__SETOP_UNION; }

/* Binds one operand of a set operation and appends it to `a`. `self` is the recursive WITH item if this is its second
 * operand, and otherwise NULL. */
static enum kl_rc bind_arm(
    struct kl_select_scope *s, const PgQuery__SelectStmt *arm, struct kl_scope_recursion *self, struct arms *a) {
    PgQuery__Node n = {.node_case = PG_QUERY__NODE__NODE_SELECT_STMT, .select_stmt = (PgQuery__SelectStmt *)arm};
    struct kl_select_scope *inner;
    KL_TRY(open_scope(s->planner, s, s->outer, &n, &inner));
    if (self != NULL) {
        self->arm = inner;
    }
    KL_TRY(bind_scope(inner));
    if (inner->row_outputs != NULL) {
        return kl_fail(s->planner->err, KL_E_UNSUPPORTED, "a row is not supported as a column of a set operation");
    }
    KL_TRY(kl_from__describe(inner, &a->items[a->n]));
    bool fits = !inner->query->is_volatile && a->items[a->n].n_columns == a->items[0].n_columns;
    a->texts[a->n] = inner->stmt;
    a->queries[a->n++] = inner->query;
    return fits && a->items[0].n_columns > 0 ? KL_OK : kl_planner__decline(s->planner, "this UNION");
}

/* Binds the operands of a set operation. A UNION inside a UNION, and a UNION ALL inside either kind, are flattened into
 * one list of operands. */
static enum kl_rc bind_arms(struct kl_select_scope *s, const PgQuery__SelectStmt *u, size_t depth, struct arms *a) {
    bool is_bare = u->n_sort_clause == 0 && !u->limit_count && !u->limit_offset && u->with_clause == NULL;
    if (depth >= KL_ARMS_MAX || a->n >= KL_ARMS_MAX) {
        return kl_planner__decline(s->planner, "a UNION of this many queries");
    }
    if (depth == 0 || (is_union(s->stmt) && is_union(u) && is_bare && (u->all || !s->stmt->all))) {
        KL_TRY(bind_arms(s, u->larg, depth + 1, a));
        return bind_arms(s, u->rarg, depth + 1, a);
    }
    return bind_arm(s, u, NULL, a);
}

/* Binds the two operands of a WITH item that may be recursive. The executor recurses row by row, which gives the same
 * result as PostgreSQL's level-by-level evaluation only if the second operand processes each row independently. */
static enum kl_rc bind_recursion(
    struct kl_select_scope *s, struct kl_scope_recursion *self, struct arms *a, struct kl_relation **ret) {
    const PgQuery__SelectStmt *u = s->stmt;
    KL_TRY(bind_arm(s, u->larg, NULL, a));
    KL_TRY(kl_planner__new_relation(s->planner, NULL, a->queries[0], ret));
    self->relation = *ret;
    self->row = a->items[0];
    KL_TRY(bind_arm(s, u->rarg, self, a));
    if (!self->is_read) {
        return KL_OK;
    }
    bool fits = kl_query__is_plain(a->queries[1]) && u->rarg->n_sort_clause + u->n_sort_clause == 0 &&
                u->limit_count == NULL && u->limit_offset == NULL;
    for (size_t c = 0; fits && c < a->items[0].n_columns; c++) {
        struct kl_type x = a->items[0].columns[c].expr->type, y = a->items[1].columns[c].expr->type;
        fits = x.id == y.id && x.scale == y.scale && x.precision == y.precision &&
               (x.id != KL_T_ARRAY || kl_array_element(x).id == kl_array_element(y).id) &&
               (u->all || (x.id != KL_T_EMBEDDING && x.id != KL_T_ENCRYPTED));
    }
    (*ret)->is_recursive = true;
    (*ret)->is_distinct = !u->all;
    return fits ? KL_OK : kl_planner__decline(s->planner, "this recursion");
}

static bool is_bare_null(const struct arms *a, size_t arm, size_t c) {
    const PgQuery__SelectStmt *s = a->texts[arm];
    return s->n_target_list == a->items[arm].n_columns && kl_pg__is_null(s->target_list[c]->res_target->val) &&
           kl_expr__is_const(a->items[arm].columns[c].expr) && a->items[arm].columns[c].expr->value.null;
}

/* Gives each bare NULL in column c of a set operation the type of the first operand that has another value there. This
 * is needed because binding has already typed such NULLs as TEXT. */
static enum kl_rc type_nulls(struct kl_planner *p, struct arms *a, size_t c) {
    size_t typed = 0;
    while (typed < a->n && is_bare_null(a, typed, c)) {
        typed++;
    }
    for (size_t i = 0; typed < a->n && i < a->n; i++) {
        const struct kl_scope_column *like = &a->items[typed].columns[c];
        struct kl_scope_column *own = &a->items[i].columns[c];
        if (is_bare_null(a, i, c)) {
            KL_TRY(kl_expr_const(p->eb, kl_val_null(like->expr->type.id), &own->expr, p->err));
            own->expr->type = like->expr->type;
            own->result_col.type = like->result_col.type;
            a->queries[i]->select.output[c] = own->expr;
        }
    }
    return KL_OK;
}

/* Casts column c to a common type in all operands of a set operation, after which a->items[0] describes the result.
 * Binding has already typed string literals as TEXT, so a TEXT column cannot be combined with another type. */
static enum kl_rc unify_arms(struct kl_planner *p, struct arms *a, size_t c, bool compares_nothing) {
    struct kl_scope_column *first = &a->items[0].columns[c];
    struct kl_expr *list[KL_ARMS_MAX];
    struct kl_type type = {0};
    bool is_alike = true, is_varchar = true, has_varchar = false;
    for (size_t i = 0; i < a->n; i++) {
        const struct kl_scope_column *own = &a->items[i].columns[c];
        struct kl_type x = first->result_col.type, y = own->result_col.type;
        bool is_compatible = x.id == y.id || (kl_type_is_number(x.id) && kl_type_is_number(y.id));
        is_compatible &= (y.id != KL_T_EMBEDDING && y.id != KL_T_ENCRYPTED) || compares_nothing;
        if (!is_compatible || own->enum_type != NULL) {
            return kl_planner__decline(p, "this UNION");
        }
        is_alike &= x.id == y.id && x.pg == y.pg && x.dim == y.dim && x.precision == y.precision && x.scale == y.scale;
        is_varchar &= y.pg == KL_PG_VARCHAR || !(own->expr->flags & KL_EXPR_ROW);
        has_varchar |= y.pg == KL_PG_VARCHAR;
        list[i] = own->expr;
    }
    if (!is_alike) {
        KL_TRY(kl_expr__unify(p->eb, list, a->n, "UNION", 0, &type, p->err));
    }
    type = is_varchar && has_varchar ? kl_pg_type(KL_PG_VARCHAR) : type;
    for (size_t i = 0; !is_alike && i < a->n; i++) {
        a->queries[i]->select.output[c] = first->expr = list[i];
        first->result_col.type = type;
    }
    return KL_OK;
}

/* Binds the scope's UNION, INTERSECT or EXCEPT, which may be recursive, and adds it as a single relation. */
static enum kl_rc bind_set_operation(const struct kl_from_side *to) {
    struct kl_planner *p = to->scope->planner;
    struct arms *a = KL_ARENA_NEW(&p->scratch, struct arms);
    const struct kl_scope_with *w = to->scope->withs;
    const PgQuery__SelectStmt *u = to->scope->stmt;
    bool may_recur = w != NULL && w->self != NULL && w->item->ctequery->select_stmt == u && is_union(u);
    struct kl_relation *r = NULL;
    if (a == NULL) {
        return kl_sql__no_memory(p->err);
    }
    if (may_recur) {
        KL_TRY(bind_recursion(to->scope, w->self, a, &r));
    } else {
        KL_TRY(bind_arms(to->scope, u, 0, a));
    }
    for (size_t c = 0; c < a->items[0].n_columns && !(may_recur && r->is_recursive); c++) {
        KL_TRY(type_nulls(p, a, c));
        KL_TRY(unify_arms(p, a, c, is_union(u) && u->all));
    }
    if (r == NULL) {
        KL_TRY(kl_planner__new_relation(p, NULL, a->queries[0], &r));
    }
    if (!is_union(u)) {
        r->operation = u->op == PG_QUERY__SET_OPERATION__SETOP_EXCEPT ? KL_SET_EXCEPT : KL_SET_INTERSECT;
        r->is_distinct = !u->all;
    }
    r->more = (const struct kl_query_block **)a->queries + 1;
    for (; r->n_more + 1 < a->n; r->n_more++) {
        kl_relation_set needs;
        KL_TRY(kl_query__needs(p, r->more[r->n_more], &needs));
        r->needs |= needs & ~r->provides;
    }
    return kl_from__add_query(
        to, r, &a->items[0], &(struct kl_from_naming){.name = may_recur ? w->item->ctename : NULL});
}

/* ---- joins ---- */

static enum kl_rc add_left_join(
    const struct kl_from_side *to, const struct kl_query_block *optional, struct kl_conditions on) {
    struct kl_planner *p = to->scope->planner;
    struct kl_relation *r = p->relations[optional->relations[0]->number];
    if (optional->n_relations > 1) {
        KL_TRY(kl_planner__new_join(p, optional, &r));
    }
    r->on = on;
    to->scope->has_outer_join = true;
    return kl_query__add(p, to->block, r, true);
}

/* Binds an inner, left or right join. The conditions of an inner join are added to WHERE, and the nullable side of an
 * outer join becomes one relation. */
static enum kl_rc bind_join(const struct kl_from_side *to, const PgQuery__JoinExpr *j) {
    struct kl_select_scope *s = to->scope;
    bool is_left = j->jointype == PG_QUERY__JOIN_TYPE__JOIN_LEFT;
    bool is_right = j->jointype == PG_QUERY__JOIN_TYPE__JOIN_RIGHT;
    bool is_known = is_left || is_right || j->jointype == PG_QUERY__JOIN_TYPE__JOIN_INNER;
    struct kl_from_side optional = {.scope = s, .is_optional = true};
    struct kl_scope_mark start = {s->n_items, s->n_columns};
    struct kl_conditions on = {0};
    if (!is_known || j->alias != NULL || j->join_using_alias != NULL) {
        return kl_planner__decline(s->planner, "this join");
    }
    if (is_left || is_right) {
        KL_TRY(kl_planner__new_query(s->planner, NULL, &optional.block));
    }
    KL_TRY(bind_item(is_right ? &optional : to, j->larg));
    size_t middle = s->n_columns;
    KL_TRY(bind_item(is_left ? &optional : to, j->rarg));
    if (is_right) {
        kl_relation_set needs;
        KL_TRY(kl_query__needs(s->planner, to->block, &needs));
        if (needs & optional.block->provides) {
            return kl_planner__decline(s->planner, "LATERAL after RIGHT JOIN");
        }
    }
    if (j->is_natural || j->n_using_clause > 0) {
        KL_TRY(kl_scope__merge_columns(s, j, start.column, middle, &on));
    }
    if (j->quals != NULL) {
        struct kl_expr *e;
        s->visible = start;
        enum kl_rc rc = kl_sql__bind_condition(&s->binder, j->quals, "JOIN/ON", &e, s->planner->err);
        s->visible = (struct kl_scope_mark){0};
        KL_TRY(rc);
        KL_TRY(kl_conditions__add(s->planner, &on, e));
    }
    return optional.block != NULL ? add_left_join(to, optional.block, on)
                                  : kl_conditions__append(s->planner, &to->block->where, on);
}

/* Binds a function in FROM. Some functions, such as pg_get_keywords(), are read like catalog relations. */
static enum kl_rc bind_function(const struct kl_from_side *to, const PgQuery__RangeFunction *f) {
    const PgQuery__Node *call = f->functions[0]->list->items[0];
    bool is_plain = f->n_functions == 1 && f->n_coldeflist == 0 && !f->ordinality &&
                    call->node_case == PG_QUERY__NODE__NODE_FUNC_CALL && call->func_call->n_args == 0;
    struct kl_slice name = is_plain ? kl_sql__func_name(call->func_call) : KL_S("");
    struct kl_table *t = kl_pg_relation_of_function(name);
    return t != NULL ? kl_from__add_table(to, t, &(struct kl_from_naming){.name = name.ptr, .alias = f->alias})
                     : kl_from__add_function(to, f);
}

/* Binds one FROM item: a name, a join, a subquery or a function. */
static enum kl_rc bind_item(const struct kl_from_side *to, const PgQuery__Node *n) {
    struct kl_select_scope *s = to->scope, *inner;
    switch (n->node_case) {
    case PG_QUERY__NODE__NODE_RANGE_VAR:
        return bind_name(to, n->range_var);
    case PG_QUERY__NODE__NODE_JOIN_EXPR:
        return bind_join(to, n->join_expr);
    case PG_QUERY__NODE__NODE_RANGE_SUBSELECT:
        KL_TRY(open_scope(
            s->planner, s, n->range_subselect->lateral ? s : s->outer, n->range_subselect->subquery, &inner));
        return bind_query_item(to, inner, &(struct kl_from_naming){.alias = n->range_subselect->alias});
    case PG_QUERY__NODE__NODE_RANGE_FUNCTION:
        return bind_function(to, n->range_function);
    default:
        return kl_planner__decline(s->planner, "this FROM item");
    }
}

/* ---- a SELECT ---- */

/* Makes the SELECT's WITH items visible, and returns an array with one usage record per item. References are counted
 * only for the top-level WITH, so that the parse tree is traversed once. */
static enum kl_rc add_withs(struct kl_select_scope *s, struct kl_scope_with_use **ret) {
    const PgQuery__WithClause *with = s->stmt->with_clause;
    struct kl_scope_with_use *uses = *ret =
        KL_ARENA_ARRAY(&s->planner->scratch, struct kl_scope_with_use, with->n_ctes);
    unsigned n_named[WITH_ITEMS_MAX] = {0};
    struct kl_scope_with *list = KL_ARENA_ARRAY(&s->planner->scratch, struct kl_scope_with, with->n_ctes);
    if (with->n_ctes > WITH_ITEMS_MAX) {
        return kl_planner__decline(s->planner, "this WITH");
    }
    if (list == NULL || uses == NULL) {
        return kl_sql__no_memory(s->planner->err);
    }
    if (s->depth == 0) {
        kl_pg__count_with_names(&s->stmt->base, with, n_named);
    }
    for (size_t i = 0; i < with->n_ctes; i++) {
        const PgQuery__CommonTableExpr *item = with->ctes[i]->common_table_expr;
        bool is_plain = item->search_clause == NULL && item->cycle_clause == NULL;
        for (size_t k = 0; k < i; k++) {
            is_plain &= !kl_pg__same_name(list[k].item->ctename, item->ctename);
        }
        if (!is_plain) {
            return kl_planner__decline(s->planner, "this WITH");
        }
        list[i] = (struct kl_scope_with){.next = s->withs, .item = item, .outer = s->outer, .use = &uses[i]};
        uses[i].n_named = n_named[i];
        list[i].recursive = with->recursive ? with : NULL;
        s->withs = &list[i];
    }
    return KL_OK;
}

/* Rejects an aggregate that reads only columns of outer queries, because it belongs to the outer query. Also rejects a
 * LIMIT or OFFSET that depends on this query's own rows. */
static enum kl_rc check_levels(struct kl_select_scope *s) {
    const struct kl_select *sel = &s->query->select;
    struct kl_planner *p = s->planner;
    for (size_t i = 0; i < sel->n_aggs; i++) {
        kl_relation_set reads = kl_sql__reads(p, sel->aggs[i].arg) | kl_sql__reads(p, sel->aggs[i].second) |
                                kl_sql__reads(p, sel->aggs[i].filter);
        if (reads != 0 && !(reads & s->own)) {
            return kl_planner__decline(p, "an aggregate of an outer query");
        }
    }
    bool counts_by_row = (kl_sql__reads(p, sel->limit) | kl_sql__reads(p, sel->offset)) & s->own;
    return counts_by_row ? kl_planner__decline(p, "this LIMIT") : KL_OK;
}

/* Binds a set operation or VALUES as a single relation, and replaces the scope's statement with SELECT [DISTINCT] *
 * from that relation. */
static enum kl_rc bind_as_relation(struct kl_select_scope *s) {
    static PgQuery__Node star = {.node_case = PG_QUERY__NODE__NODE_A_STAR}, *fields[] = {&star};
    static PgQuery__ColumnRef ref = {.n_fields = 1, .fields = fields, .location = -1};
    static PgQuery__Node val = {.node_case = PG_QUERY__NODE__NODE_COLUMN_REF, .column_ref = &ref};
    static PgQuery__ResTarget target = {.val = &val};
    static PgQuery__Node item = {.node_case = PG_QUERY__NODE__NODE_RES_TARGET, .res_target = &target}, no_on;
    static PgQuery__Node *targets[] = {&item}, *distinct[] = {&no_on};
    const PgQuery__SelectStmt *stmt = s->stmt;
    const struct kl_from_side to = {.scope = s, .block = s->query};
    PgQuery__SelectStmt *all = KL_ARENA_NEW(&s->planner->scratch, PgQuery__SelectStmt);
    struct kl_list list = {0};
    if (all == NULL) {
        return kl_sql__no_memory(s->planner->err);
    }
    for (size_t i = 0; i < stmt->n_sort_clause; i++) {
        const PgQuery__Node *key = stmt->sort_clause[i]->sort_by->node;
        bool is_name = key->node_case == PG_QUERY__NODE__NODE_COLUMN_REF && key->column_ref->n_fields == 1;
        if (!is_name && !kl_pg__is_integer(key)) {
            return kl_planner__decline(s->planner, "this ORDER BY");
        }
    }
    if (stmt->larg != NULL) {
        KL_TRY(bind_set_operation(&to));
    } else {
        KL_TRY(kl_sql__bind_values(s, stmt, &list));
        KL_TRY(kl_from__add_list(&to, &list, 1, false, &(struct kl_from_naming){0}));
    }
    *all = *stmt;
    all->op = PG_QUERY__SET_OPERATION__SETOP_NONE;
    all->n_values_lists = 0;
    all->target_list = targets;
    all->n_target_list = 1;
    all->distinct_clause = distinct;
    all->n_distinct_clause = is_union(stmt) && !stmt->all && !s->query->relations[0]->is_recursive;
    s->stmt = all;
    return KL_OK;
}

/* Binds all clauses of the scope's SELECT into its query block. */
static enum kl_rc bind_scope(struct kl_select_scope *s) {
    const PgQuery__SelectStmt *stmt = s->stmt;
    struct kl_planner *p = s->planner;
    struct kl_query_block *q = s->query;
    struct kl_scope_with_use *uses = NULL;
    KL_TRY(kl_sql__check_deleted_select(&s->binder, stmt, p->err));
    if (stmt->with_clause != NULL) {
        KL_TRY(add_withs(s, &uses));
    }
    if (stmt->larg != NULL || stmt->n_values_lists > 0) {
        KL_TRY(bind_as_relation(s));
        stmt = s->stmt;
    }
    KL_TRY(kl_sql__check_select(stmt, p->err));
    if (stmt->n_target_list == 0 && s->depth == 0) {
        return kl_planner__decline(p, "SELECT without columns");
    }
    for (size_t i = 0; i < stmt->n_from_clause; i++) {
        KL_TRY(bind_item(&(struct kl_from_side){.scope = s, .block = q}, stmt->from_clause[i]));
    }
    s->own = q->provides;
    s->binder.where = stmt->where_clause;
    if (stmt->where_clause != NULL) {
        KL_TRY(p->bind_where(s, stmt->where_clause));
    }
    /* save the ORDER BY, if any, that this query has inherited from a flattened derived table */
    struct kl_select inherited = q->select;
    q->select = (struct kl_select){0};
    KL_TRY(kl_sql__bind_results(&s->binder, stmt, &q->select, p->err));
    if (stmt->n_sort_clause == 0 && inherited.n_order > 0) {
        q->select.order = inherited.order;
        q->select.n_order = inherited.n_order;
    }
    for (size_t i = 0; uses != NULL && i < stmt->with_clause->n_ctes; i++) {
        /* Reject an unreferenced WITH item as unsupported, because it was never bound and so has not been checked for
         * errors. */
        if (uses[i].n_bound == 0) {
            return kl_planner__decline(p, "an unreferenced WITH query");
        }
    }
    p->uses |= s->binder.uses;
    q->is_volatile |= (s->binder.uses & KL_USES_RANDOM) != 0;
    KL_TRY(check_levels(s));
    return s->has_set_calls ? kl_sql__expand_set_calls(s) : KL_OK;
}

enum kl_rc kl_sql__bind_nested(
    struct kl_planner *p, struct kl_select_scope *outer, const PgQuery__SelectStmt *stmt, struct kl_query_block **ret) {
    PgQuery__Node n = {.node_case = PG_QUERY__NODE__NODE_SELECT_STMT, .select_stmt = (PgQuery__SelectStmt *)stmt};
    struct kl_select_scope *s;
    KL_TRY(open_scope(p, outer, outer, &n, &s));
    KL_TRY(bind_scope(s));
    if (outer != NULL && s->query->is_volatile) {
        outer->binder.uses |= KL_USES_RANDOM;
    }
    *ret = s->query;
    return KL_OK;
}

/* Converts a SELECT and its FROM clause to a struct kl_query_block. Handles tables, joins, derived tables, WITH items
 * and views.
 *
 * Derived tables, WITH items and views are treated alike, as a query that is bound wherever it is referenced. If that
 * query only joins, filters and computes expressions, it is *flattened*: its relations and conditions are merged into
 * the enclosing query, and references to its columns are replaced with their expressions. */
#include "auth/auth.h"
#include "catalog/pg_relations.h"
#include "sql/bind/bind_item.h"
#include "sql/bind/bind_rows.h"
#include "sql/bind/routine/inline.h"
#include "sql/bind/stored_text.h"
#include "sql/bind/supabase.h"
#include "sql/exec/stages.h"
#include "sql/expr/uses.h"

#define NESTING_MAX 128
#define VIEWS_MAX 32 /* maximum nesting of views */
/* maximum stack usage at which another nested query may be bound; needed because views and WITH items can nest deeper
 * than the depth limit of a single SQL text */
#define STACK_BYTES (2 << 20)
#define WITH_ITEMS_MAX 1000
/* maximum number of materialized WITH items; this bounds the run-time nesting, because one item can run inside another
 * even if they were bound separately */
#define SHARED_MAX 32

static enum kl_rc bind_scope(struct kl_select_scope *s);

/* Creates the scope and query block for a SELECT that is nested in `parent`, and inherits the parent's WITH items.
 * Column names that are not found in the new scope are looked up in `outer`. */
static enum kl_rc open_scope(struct kl_planner *p, const struct kl_select_scope *parent,
    const struct kl_select_scope *outer, const PgQuery__Node *query, struct kl_select_scope **ret) {
    struct kl_select_scope *s = KL_ARENA_NEW(&p->scratch, struct kl_select_scope);
    const struct kl_binder *b = parent != NULL ? &parent->binder : p->top;
    KL_TRY_ALLOC(s != NULL, p->err);
    if (query->node_case != PG_QUERY__NODE__NODE_SELECT_STMT) {
        return kl_planner__decline(p, "a data-modifying statement inside a query");
    }
    s->depth = parent != NULL ? parent->depth + 1 : 0;
    if (s->depth > NESTING_MAX || p->stack - (const char *)__builtin_frame_address(0) > STACK_BYTES) {
        return kl_fail(p->err, KL_E_INVALID_SQL, "subqueries are nested too deeply (at most %d levels)", NESTING_MAX);
    }
    s->binder = (struct kl_binder){.ctx = b->ctx,
        .plan = b->plan,
        .in = b->in,
        .eb = b->eb,
        .types = b->types,
        .n_types = b->n_types,
        .plain = b->plain,
        .scope = s,
        .bind_column = kl_scope__bind_column,
        .bind_link = b->bind_link,
        .bind_channel_rules = kl_policy__bind_channel_rules};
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

/* Returns true if the relations and conditions of a subquery in FROM can be merged into the enclosing query. */
static bool can_flatten(const struct kl_from_side *to, const struct kl_query_block *inner) {
    const PgQuery__SelectStmt *enclosing = to->scope->stmt;
    bool is_alone =
        enclosing->n_from_clause == 1 && enclosing->from_clause[0]->node_case != PG_QUERY__NODE__NODE_JOIN_EXPR;
    bool can = kl_query__is_plain(inner) && !inner->is_volatile && !to->is_optional &&
               (inner->n_relations <= 1 || to->block->n_relations + inner->n_relations <= KL_QUERY_RELATIONS_MAX / 2);
    for (size_t i = 0; can && i < inner->select.n_output; i++) {
        can = kl_planner__may_repeat(to->scope->planner, inner->select.output[i]);
    }
    /* Grouping sets must distinguish columns that have equal or constant definitions. */
    for (size_t i = 0; can && i < enclosing->n_group_clause; i++) {
        can = enclosing->group_clause[i]->node_case != PG_QUERY__NODE__NODE_GROUPING_SET;
    }
    /* A subquery with ORDER BY can be flattened only if its order is not lost. The outer query must not combine rows,
     * and must either read only this subquery or have its own ORDER BY. */
    return can &&
           (inner->select.n_order == 0 || ((is_alone || enclosing->n_sort_clause > 0) && !combines_rows(enclosing)));
}

/* Adds a bound subquery to FROM. It is flattened into the enclosing query if possible, and otherwise becomes a
 * relation. */
static enum kl_rc add_query_item(const struct kl_from_side *to, struct kl_select_scope *inner,
    struct kl_scope_item item, const struct kl_from_naming *n) {
    struct kl_planner *p = inner->planner;
    struct kl_query_block *q = inner->query;
    struct kl_relation *r;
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

/* Binds a subquery, and adds it to FROM. */
static enum kl_rc bind_query_item(
    const struct kl_from_side *to, struct kl_select_scope *inner, const struct kl_from_naming *n) {
    struct kl_scope_item item = {0};
    bool is_values = inner->stmt->n_values_lists > 0;
    KL_TRY(bind_scope(inner));
    KL_TRY(kl_from__describe(inner, &item));
    struct kl_relation *list = is_values ? (struct kl_relation *)inner->query->relations[0] : NULL;
    KL_TRY(add_query_item(to, inner, item, n));
    if (list == NULL || list->list == NULL || n->alias == NULL) {
        return KL_OK;
    }

    /* The aliases belong to the query around the list, which is usually flattened. */
    struct kl_planner *p = inner->planner;
    KL_TRY(kl_sql__plan_dup(p->top->plan, kl_pg__slice(n->alias->aliasname), &list->name, p->err));
    return kl_from__name_list_columns(p, list, &item);
}

static bool selects_star(const PgQuery__SelectStmt *s) {
    bool does = s->larg != NULL && selects_star(s->larg);
    for (size_t i = 0; i < s->n_target_list; i++) {
        does |= kl_pg__is_star(s->target_list[i]->res_target->val, NULL);
    }
    return does;
}

/* Binds the parsed query of a view. Names are resolved in the view's namespace, but permissions and row visibility are
 * those of the caller. */
static enum kl_rc bind_view_text(const struct kl_from_side *to, const struct kl_table *view, const PgQuery__Node *text,
    const struct kl_from_naming *n) {
    struct kl_session session = *to->scope->binder.ctx->session;
    struct kl_sql_ctx ctx = *to->scope->binder.ctx;
    struct kl_select_scope *inner;
    KL_TRY(open_scope(to->scope->planner, to->scope, NULL, text, &inner));
    session.ns = kl_slice_str(view->view_ns);
    session.in_view = session.skips_usage = true;
    session.view_temporary = kl_temporary_number(kl_slice_str(view->ns));
    ctx.view = view;
    ctx.n_cte_results = 0;
    ctx.users = kl_users_nested(ctx.users);
    ctx.session = &session;
    inner->withs = NULL;
    inner->binder.ctx = &ctx;
    inner->binder.n_types = 0;

    struct kl_scope_item item = {0};
    KL_TRY(bind_scope(inner));
    KL_TRY(kl_from__describe(inner, &item));
    KL_TRY(kl_from__name_as_view(inner, view, selects_star(text->select_stmt), &item));
    return add_query_item(to, inner, item, n);
}

/* Binds a view. Errors in its query are reported at `position`, with the name of the outermost view. */
static enum kl_rc bind_view(
    const struct kl_from_side *to, const struct kl_table *view, int position, const struct kl_from_naming *n) {
    struct kl_planner *p = to->scope->planner;
    int64_t changed_us = KL_MAX(p->changed_us, view->updated_us);
    PgQuery__ParseResult *tree;
    if (p->view_depth == VIEWS_MAX) {
        return kl_fail(p->err, KL_E_INVALID_SQL, "views are nested too deeply (at most %d levels)", VIEWS_MAX);
    }
    if (!kl_auth_bypasses_policies_of(to->scope->binder.ctx->session, view) &&
        kl_sql__find_comment(kl_slice_str(view->view_sql), KL_PRIVATE_COMMENT) != NULL) {
        kl_fail_at(p->err, KL_E_PERMISSION_DENIED, position,
            "permission denied for view %s, whose owner's rights could not be imported", view->qualified.ptr);
        kl_err_hint(p->err, "To let users run it with their own privileges, replace it WITH (security_invoker = true) "
                            "and without the comment " KL_PRIVATE_COMMENT ".");
        return KL_E_PERMISSION_DENIED;
    }
    KL_TRY(kl_planner__charge(p, strlen(view->view_sql)));
    KL_TRY(kl_pg__parse(view->view_sql, false, &tree, p->err));
    p->changed_us = 0;
    p->view_depth++;
    kl_uses__add_view_depth(p->view_depth);
    kl_uses__pause();
    enum kl_rc rc = tree->n_stmts == 1 ? bind_view_text(to, view, tree->stmts[0]->stmt, n)
                                       : kl_fail(p->err, KL_E_CORRUPT, "the definition is not a SELECT statement");
    kl_uses__resume();
    p->view_depth--;
    p->changed_us = KL_MAX(p->changed_us, changed_us);
    pg_query__parse_result__free_unpacked(tree, NULL);
    if (rc != KL_OK && p->err != NULL && p->view_depth == 0) {
        p->err->position = position;
        kl_err_prefix(p->err, "view %s", view->qualified.ptr);
    }
    return rc;
}

/* Binds a sequence as a query with one row. sequence_state() checks the caller's privileges. */
static enum kl_rc bind_sequence(const struct kl_from_side *to, const char *ns, const struct kl_from_naming *n) {
    struct kl_planner *p = to->scope->planner;
    const char *name = kl_arena_printf(&p->scratch, "\"%s\".\"%s\"", ns, n->name);
    KL_TRY_ALLOC(name != NULL, p->err);

    struct kl_buf text = {0};
    PgQuery__ParseResult *tree = NULL;
    kl_buf_puts(&text, "SELECT (s->>'last_value')::int8 AS last_value, 0::int8 AS log_cnt, "
                       "(s->>'is_called')::bool AS is_called FROM (SELECT sequence_state(");
    kl_text_to_sql(kl_slice_str(name), &text);
    kl_buf_puts(&text, ") AS s) AS state");
    kl_buf_putc(&text, '\0');
    enum kl_rc rc = text.failed ? kl_fail_memory(p->err) : kl_pg__parse(text.data, false, &tree, p->err);
    kl_buf_deinit(&text);
    if (tree == NULL) {
        return rc;
    }

    struct kl_select_scope *inner;
    kl_uses__pause();
    rc = open_scope(p, to->scope, NULL, tree->stmts[0]->stmt, &inner);
    if (rc == KL_OK) {
        rc = bind_query_item(to, inner, n);
    }
    kl_uses__resume();
    pg_query__parse_result__free_unpacked(tree, NULL);
    return rc;
}

/* ---- WITH ---- */

/* Binds the query of a WITH item in a new scope below s. */
static enum kl_rc bind_with_query(
    const struct kl_select_scope *s, const struct kl_scope_with *w, struct kl_select_scope **ret, bool *ret_recursive) {
    struct kl_scope_recursion self = {0};
    struct kl_scope_with itself = *w;
    KL_TRY(open_scope(s->planner, s, w->outer, w->item->ctequery, ret));
    itself.self = &self;
    (*ret)->withs = w->recursive != NULL ? &itself : w->next;
    w->use->n_bound++;
    enum kl_rc rc = bind_scope(*ret);
    (*ret)->withs = NULL;
    *ret_recursive = self.reference != NULL;
    return rc;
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
    struct kl_planner *p = to->scope->planner;
    struct kl_scope_item item = {0};
    struct kl_select_scope *inner;
    kl_relation_set needs;
    bool is_recursive;
    if (w->use->shared != NULL) {
        return kl_from__add_shared(to, w->use, n);
    }
    KL_TRY(bind_with_query(to->scope, w, &inner, &is_recursive));
    KL_TRY(kl_from__describe(inner, &item));
    const struct kl_query_block *q = inner->query;
    KL_TRY(kl_query__needs(p, q, &needs));
    /* A recursion that only the top-level FROM reads runs once anyway, and an outer LIMIT must be able to stop it. */
    bool is_lazy = is_recursive && w->use->n_named == 2 && to->scope->depth == 0;
    if (is_lazy || needs != 0 || p->n_shared == SHARED_MAX || !should_materialize(q, w, is_recursive)) {
        return q->is_volatile && w->use->n_bound > 1
                   ? kl_planner__decline(p, "a second reference to a correlated volatile WITH query")
                   : add_query_item(to, inner, item, n);
    }
    p->n_shared++;
    w->use->query = q;
    w->use->row = item;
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

/* Binds a name in FROM, which refers to a WITH item, a view, a table or a sequence. WITH items take precedence. */
static enum kl_rc bind_name(const struct kl_from_side *to, const PgQuery__RangeVar *v) {
    struct kl_select_scope *s = to->scope;
    struct kl_rel_name name = kl_sql__rel_name(&s->binder, v);
    struct kl_from_naming n = {.name = v->relname, .alias = v->alias};
    struct kl_table *t;
    if (v == s->planner->target_item) { /* No WITH item hides it, and the write checks the privileges. */
        return kl_from__add_table(to, s->planner->target, &n);
    }
    for (const struct kl_scope_with *w = s->withs; w != NULL && name.ns.len == 0; w = w->next) {
        if (strcmp(w->item->ctename, v->relname) == 0) {
            n.with = w->item;
            if (w->self == NULL) {
                return bind_with_item(to, w, &n);
            }
            bool by_rows = s == w->self->arm && !combines_rows(s->stmt) && s->stmt->n_sort_clause == 0 &&
                           s->stmt->limit_count == NULL && s->stmt->limit_offset == NULL;
            return kl_from__add_self_reference(to, w->self, v, by_rows, &n);
        }
        if (names_later_item(w, v->relname)) {
            return kl_planner__decline(s->planner, "a forward reference to a WITH query");
        }
    }
    enum kl_rc rc = kl_sql__readable_table(s->binder.ctx, &name, &t, s->planner->err);
    if (rc != KL_OK) {
        const struct kl_column *counter = kl_sql__visible_sequence(s->binder.ctx, &name, &t);
        if (counter == NULL) {
            return rc;
        }
        kl_err_clear(s->planner->err);
        kl_uses__add(&(struct kl_use){.kind = KL_USE_SEQUENCE,
            .location = v->location,
            .has_alias = v->alias != NULL,
            .name = v->relname,
            .table = t,
            .column = counter});
        return bind_sequence(to, t->ns, &n);
    }
    kl_uses__add(&(struct kl_use){
        .kind = KL_USE_RELATION, .location = v->location, .name = t->name, .has_alias = v->alias != NULL, .table = t});
    return t->type == KL_TABLE_VIEW ? bind_view(to, t, name.position, &n) : kl_from__add_table(to, t, &n);
}

/* ---- other FROM items ---- */

/* Implements kl_call__query_fn. */
static enum kl_rc bind_body(struct kl_select_scope *outer, const PgQuery__Node *query, struct kl_select_scope **ret) {
    KL_TRY(open_scope(outer->planner, outer, outer, query, ret));
    return bind_scope(*ret);
}

/* Binds a call of a user-defined function that returns rows, as a derived table if possible. */
static enum kl_rc bind_row_function(const struct kl_from_side *to, const PgQuery__RangeFunction *f) {
    if (kl_sql__interprets_rows(&to->scope->binder, f->functions[0]->list->items[0])) {
        return kl_from__add_function(to, f);
    }

    struct kl_select_scope *s = to->scope, *inner;
    struct kl_call *call = KL_ARENA_NEW(&s->planner->scratch, struct kl_call);
    struct kl_scope_item item = {0};
    KL_TRY_ALLOC(call != NULL, s->planner->err);
    KL_TRY(kl_call__bind_rows(call, s, f, bind_body, &inner));
    KL_TRY(kl_from__describe(inner, &item));
    KL_TRY(add_query_item(to, inner, item, &(struct kl_from_naming){.name = call->function->name, .alias = f->alias}));

    struct kl_scope_item *added = &s->items[s->n_items - 1];
    added->lockable = 0;
    if (call->is_scalar && !f->ordinality) {
        kl_from__name_value(added);
    }
    return KL_OK;
}

/* Rewrites SELECT f(..) to SELECT r FROM f(..) r, if f is a user-defined function that returns rows. */
static enum kl_rc move_call_to_from(struct kl_select_scope *s) {
    const PgQuery__SelectStmt *stmt = s->stmt;
    if (stmt->n_from_clause > 0 || stmt->n_target_list != 1 || stmt->where_clause != NULL ||
        stmt->having_clause != NULL || !kl_sql__calls_row_function(&s->binder, stmt->target_list[0]->res_target->val)) {
        return KL_OK;
    }
    PgQuery__ResTarget *target = stmt->target_list[0]->res_target;
    PgQuery__Node no_definitions = PG_QUERY__NODE__INIT, *items[] = {target->val, &no_definitions};
    PgQuery__Node list = {.list = &(PgQuery__List){.n_items = KL_LEN(items), .items = items}}, *functions = &list;
    PgQuery__Alias alias = {.aliasname = (char *)":result"};
    KL_TRY(bind_row_function(&(struct kl_from_side){.scope = s, .block = s->query},
        &(PgQuery__RangeFunction){.n_functions = 1, .functions = &functions, .alias = &alias}));

    struct rewritten {
        PgQuery__SelectStmt stmt;
        PgQuery__Node node, *list;
        PgQuery__ResTarget target;
    } *r = KL_ARENA_NEW(&s->planner->scratch, struct rewritten);
    KL_TRY_ALLOC(r != NULL, s->planner->err);
    *r = (struct rewritten){*stmt, *stmt->target_list[0], &r->node, *target};
    r->stmt.target_list = &r->list;
    r->node.res_target = &r->target;
    r->target.name = kl_pg__slice(target->name).len > 0 ? target->name : (char *)kl_sql__output_name(target->val);
    r->target.val = kl_pg__column_node(&s->planner->scratch, NULL, alias.aliasname, -1);
    s->stmt = &r->stmt;
    return r->target.val != NULL ? KL_OK : kl_fail_memory(s->planner->err);
}

/* Binds a function in FROM. Some functions, such as pg_get_keywords(), are read like catalog relations. */
static enum kl_rc bind_function(const struct kl_from_side *to, const PgQuery__RangeFunction *f) {
    const PgQuery__Node *call = f->functions[0]->list->items[0];
    bool is_plain = f->n_functions == 1 && f->n_coldeflist == 0 && !f->ordinality &&
                    call->node_case == PG_QUERY__NODE__NODE_FUNC_CALL;
    if (kl_sql__calls_row_function(&to->scope->binder, call)) {
        return bind_row_function(to, f);
    }
    struct kl_slice name = is_plain && call->func_call->n_args == 0 ? kl_sql__func_name(call->func_call) : KL_S("");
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
        return kl_from__add_join(to, n->join_expr, bind_item);
    case PG_QUERY__NODE__NODE_RANGE_SUBSELECT:
        KL_TRY(open_scope(
            s->planner, s, n->range_subselect->lateral ? s : s->outer, n->range_subselect->subquery, &inner));
        return bind_query_item(to, inner, &(struct kl_from_naming){.alias = n->range_subselect->alias});
    case PG_QUERY__NODE__NODE_RANGE_FUNCTION:
        return bind_function(to, n->range_function);
    default:
        return kl_fail_at(s->planner->err, KL_E_UNSUPPORTED, kl_sql__at(&s->binder, kl_pg__location(n)),
            "%s is not supported",
            n->node_case == PG_QUERY__NODE__NODE_RANGE_TABLE_SAMPLE ? "TABLESAMPLE" : "this kind of FROM item");
    }
}

/* ---- a SELECT ---- */

/* Makes the SELECT's WITH items visible, and counts the references to each if it is the top-level query. */
static enum kl_rc add_withs(struct kl_select_scope *s) {
    const PgQuery__WithClause *with = s->stmt->with_clause;
    struct kl_scope_with_use *uses = KL_ARENA_ARRAY(&s->planner->scratch, struct kl_scope_with_use, with->n_ctes);
    unsigned *n_named = KL_ARENA_ARRAY(&s->planner->scratch, unsigned, with->n_ctes);
    struct kl_scope_with *list = KL_ARENA_ARRAY(&s->planner->scratch, struct kl_scope_with, with->n_ctes);
    if (with->n_ctes > WITH_ITEMS_MAX) {
        return kl_planner__too_many(s->planner, "a WITH clause", WITH_ITEMS_MAX, "queries");
    }
    KL_TRY_ALLOC(list != NULL && uses != NULL && n_named != NULL, s->planner->err);
    if (s->depth == 0) {
        kl_pg__count_with_names(&s->stmt->base, with, n_named);
    }
    for (size_t i = 0; i < with->n_ctes; i++) {
        const PgQuery__CommonTableExpr *item = with->ctes[i]->common_table_expr;
        KL_TRY(kl_planner__charge(s->planner, i));
        for (size_t k = 0; k < i; k++) {
            if (strcmp(list[k].item->ctename, item->ctename) == 0) {
                return kl_scope__fail(s, KL_STATE_DUPLICATE_ALIAS, item->location,
                    "WITH query name \"%s\" specified more than once", item->ctename);
            }
        }
        if (item->search_clause != NULL || item->cycle_clause != NULL) {
            return kl_planner__decline(s->planner, "SEARCH or CYCLE");
        }
        list[i] = (struct kl_scope_with){.next = s->withs, .item = item, .outer = s->outer, .use = &uses[i]};
        uses[i].n_named = n_named[i];
        list[i].recursive = with->recursive ? with : NULL;
        s->withs = &list[i];
    }
    return KL_OK;
}

/* Rejects a LIMIT or OFFSET that depends on this query's own rows. */
static enum kl_rc check_levels(struct kl_select_scope *s) {
    const struct kl_select *sel = &s->query->select;
    struct kl_planner *p = s->planner;
    bool counts_by_row = (kl_sql__reads(p, sel->limit) | kl_sql__reads(p, sel->offset)) & s->own;
    return counts_by_row ? kl_scope__fail(s, KL_STATE_INVALID_COLUMN_REFERENCE, -1,
                               "argument of LIMIT or OFFSET must not contain variables")
                         : KL_OK;
}

/* Implements kl_from__operand_fn. */
static enum kl_rc bind_operand(struct kl_select_scope *s, const PgQuery__SelectStmt *operand,
    struct kl_scope_recursion *self, struct kl_select_scope **ret) {
    PgQuery__Node n = {.node_case = PG_QUERY__NODE__NODE_SELECT_STMT, .select_stmt = (PgQuery__SelectStmt *)operand};
    KL_TRY(open_scope(s->planner, s, s->outer, &n, ret));
    (*ret)->is_operand = true;
    if (self != NULL) {
        self->arm = *ret;
    }
    return bind_scope(*ret);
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
    KL_TRY_ALLOC(all != NULL, s->planner->err);
    for (size_t i = 0; stmt->larg != NULL && i < stmt->n_sort_clause; i++) {
        const PgQuery__Node *key = stmt->sort_clause[i]->sort_by->node;
        bool is_name = key->node_case == PG_QUERY__NODE__NODE_COLUMN_REF && key->column_ref->n_fields == 1;
        if (!is_name && !kl_pg__is_integer(key)) {
            return kl_fail_at(s->planner->err, KL_E_UNSUPPORTED, kl_sql__at(&s->binder, kl_pg__leftmost(key)),
                "invalid UNION/INTERSECT/EXCEPT ORDER BY clause: only result column names can be used");
        }
    }
    if (stmt->larg != NULL) {
        KL_TRY(kl_from__add_set_operation(&to, bind_operand));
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
    all->n_distinct_clause =
        stmt->op == PG_QUERY__SET_OPERATION__SETOP_UNION && !stmt->all && !s->query->relations[0]->is_recursive;
    s->stmt = all;
    return KL_OK;
}

/* Binds all clauses of the scope's SELECT into its query block. */
static enum kl_rc bind_scope(struct kl_select_scope *s) {
    const PgQuery__SelectStmt *stmt = s->stmt;
    struct kl_planner *p = s->planner;
    struct kl_query_block *q = s->query;
    const struct kl_scope_with *outer_withs = s->withs;
    KL_TRY(kl_sql__check_deleted_select(&s->binder, stmt, p->err));
    if (stmt->with_clause != NULL) {
        KL_TRY(add_withs(s));
    }
    if (stmt->larg != NULL || stmt->n_values_lists > 0) {
        KL_TRY(bind_as_relation(s));
        stmt = s->stmt;
    }
    KL_TRY(kl_sql__check_select(stmt, p->err));
    KL_TRY(move_call_to_from(s));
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
    KL_TRY(kl_scope__expand_row_stars(s));
    KL_TRY(kl_sql__bind_results(&s->binder, s->stmt, &q->select, p->err));
    if (stmt->n_sort_clause == 0 && inherited.n_order > 0) {
        q->select.order = inherited.order;
        q->select.n_order = inherited.n_order;
    }
    for (const struct kl_scope_with *w = s->withs; w != outer_withs; w = w->next) {
        struct kl_select_scope *unused;
        bool is_recursive;
        if (w->use->n_bound == 0) { /* An unreferenced item is checked for errors, but never runs. */
            KL_TRY(bind_with_query(s, w, &unused, &is_recursive));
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

enum kl_rc kl_sql__bind_top(struct kl_planner *p, const PgQuery__SelectStmt *stmt, struct kl_select_scope **ret) {
    PgQuery__Node n = {.node_case = PG_QUERY__NODE__NODE_SELECT_STMT, .select_stmt = (PgQuery__SelectStmt *)stmt};
    KL_TRY(open_scope(p, NULL, NULL, &n, ret));
    return bind_scope(*ret);
}

enum kl_rc kl_sql__open_top(struct kl_planner *p, const PgQuery__SelectStmt *stmt, struct kl_select_scope **ret) {
    PgQuery__Node n = {.node_case = PG_QUERY__NODE__NODE_SELECT_STMT, .select_stmt = (PgQuery__SelectStmt *)stmt};
    KL_TRY(open_scope(p, NULL, NULL, &n, ret));
    return stmt->with_clause != NULL ? add_withs(*ret) : KL_OK;
}

/* Binds a SELECT from at most one table for the native executor. Queries with joins or subqueries (query.h) also use
 * this file for the select list and the clauses after WHERE. Other queries fail with KL_E_UNSUPPORTED.
 *
 * Without ORDER BY, rows are returned in primary key order if the table has a primary key. Clients paginate tables
 * without specifying an order, and must get the same result from either executor. */
#include "catalog/pg_relations.h"
#include "sql/bind/access/nearest.h"
#include "sql/bind/bind_catalog.h"
#include "sql/bind/bind_group.h"
#include "sql/bind/bind_rows.h"
#include "sql/bind/hybrid.h"
#include "sql/bind/scope.h"
#include "sql/bind/supabase.h"
#include "sql/bind/target_cast.h"
#include "sql/expr/key.h"
#include "sql/expr/seq.h"
#include "sql/expr/slots.h"
#include "sql/expr/uses.h"

/* Returns the error on which the caller binds the query again with kl_sql__bind_joins, if its context allows joins. */
static enum kl_rc needs_joins(struct kl_err *err, const char *what) {
    return kl_fail(err, KL_E_UNSUPPORTED, "%s is not supported here", what);
}

enum kl_rc kl_sql__check_select(const PgQuery__SelectStmt *s, struct kl_err *err) {
    if (s->into_clause != NULL || s->limit_option == PG_QUERY__LIMIT_OPTION__LIMIT_OPTION_WITH_TIES) {
        return kl_fail(
            err, KL_E_UNSUPPORTED, "%s is not supported", s->into_clause != NULL ? "SELECT INTO" : "WITH TIES");
    }
    return KL_OK;
}

static enum kl_rc check_form(const PgQuery__SelectStmt *s, struct kl_err *err) {
    KL_TRY(kl_sql__check_select(s, err));
    if (s->with_clause || s->n_from_clause > 1 ||
        (s->n_from_clause == 1 && s->from_clause[0]->node_case != PG_QUERY__NODE__NODE_RANGE_VAR)) {
        return needs_joins(err, "a join, a subquery or WITH");
    }
    return s->n_target_list == 0 ? needs_joins(err, "a set operation, VALUES or an empty select list") : KL_OK;
}

/* ---- the select list ---- */
static size_t star_width(const struct kl_binder *b) {
    bool declared = b->table->type == KL_TABLE_SYSTEM || b->in->declared;
    return b->table->n_cols + (declared ? 0 : 2);
}

/* Counts the result columns of a select list after expanding every *. */
static enum kl_rc count_outputs(
    struct kl_binder *b, PgQuery__Node *const *targets, size_t n_targets, size_t *ret, struct kl_err *err) {
    size_t n = 0;
    for (size_t i = 0; i < n_targets; i++) {
        const PgQuery__ColumnRef *ref;
        if (!kl_pg__is_star(targets[i]->res_target->val, &ref)) {
            n++;
            continue;
        }
        if (b->scope) {
            const struct kl_scope_column **columns;
            size_t width;
            KL_TRY(kl_scope__star(b->scope, ref, &columns, &width));
            n += width;
            continue;
        }
        if (!b->table) {
            return kl_fail_at(
                err, KL_E_INVALID_SQL, kl_sql__at(b, ref->location), "SELECT * with no tables specified is not valid");
        }
        n += star_width(b);
    }
    *ret = n;
    return KL_OK;
}

/* Appends one result column. `from` is the table column that it returns unchanged, or KL_COL_NONE. */
static enum kl_rc add_output(struct kl_binder *b, struct kl_outputs *o, struct kl_sink_col col, int from,
    struct kl_expr *e, struct kl_err *err) {
    /* An untyped literal is returned as TEXT, unless a set operation determines its type. */
    if (kl_expr_type(e).id == KL_T_NULL && (b->scope == NULL || !b->scope->is_operand)) {
        KL_TRY(kl_expr_cast(&b->eb, e, KL_TYPE(TEXT), 0, &e, err));
    }
    col.type = kl_expr_type(e);
    KL_TRY(kl_sql__plan_dup(b->plan, col.name, &col.name, err));
    o->exprs[o->n] = e;
    o->from[o->n] = (int16_t)from;
    o->cols[o->n++] = col;
    return KL_OK;
}

/* Appends a column of the scope as a result column. If `name` is empty, the column's own name is used. The key
 * flags are cleared if the query has an outer join. */
static enum kl_rc add_scope_column(
    struct kl_binder *b, struct kl_outputs *o, const struct kl_scope_column *c, const char *name, struct kl_err *err) {
    struct kl_sink_col col = c->result_col;
    col.name = name && name[0] ? kl_slice_str(name) : col.name;
    col.flags = b->scope->has_outer_join ? col.flags & KL_COL_NOT_NULL : col.flags;
    KL_TRY(add_output(b, o, col, KL_COL_NONE, c->expr, err));
    o->cols[o->n - 1].type = c->result_col.type;
    return KL_OK;
}

/* Expands * or t.* in a query with several relations or subqueries. */
static enum kl_rc add_scope_star(
    struct kl_binder *b, struct kl_outputs *o, const PgQuery__ColumnRef *ref, struct kl_err *err) {
    const struct kl_scope_column **columns;
    size_t n;
    KL_TRY(kl_scope__star(b->scope, ref, &columns, &n));
    for (size_t i = 0; i < n; i++) {
        kl_uses__add(&(struct kl_use){.kind = KL_USE_OUTPUT,
            .location = ref->location,
            .star_position = i + 1,
            .name = columns[i]->result_col.name.ptr});
        kl_scope__record_use(columns[i], ref->location, i + 1);
        KL_TRY(add_scope_column(b, o, columns[i], NULL, err));
    }
    return KL_OK;
}

/* Expands * or t.* to the columns of the single table in scope. */
static enum kl_rc add_star(
    struct kl_binder *b, struct kl_outputs *o, const PgQuery__ColumnRef *ref, struct kl_err *err) {
    if (ref->n_fields > 1) {
        /* Validate the qualifier of t.* by binding a reference to a column that is known to exist. */
        PgQuery__String name = PG_QUERY__STRING__INIT;
        PgQuery__Node last = PG_QUERY__NODE__INIT, *fields[4];
        PgQuery__ColumnRef as_column = *ref;
        int col;
        name.sval = (char *)b->table->cols[0].name;
        last.node_case = PG_QUERY__NODE__NODE_STRING;
        last.string = &name;
        if (ref->n_fields > 4) {
            return kl_fail_at(
                err, KL_E_INVALID_SQL, kl_sql__at(b, ref->location), "improper qualified name (too many dotted names)");
        }
        memcpy(fields, ref->fields, ref->n_fields * sizeof(*fields));
        fields[ref->n_fields - 1] = &last;
        as_column.fields = fields;
        KL_TRY(kl_sql__bind_column(b, &as_column, &col, err));
    }
    if (b->collect_aggs) {
        return kl_fail_state_at(err, KL_E_EXEC, KL_STATE_GROUPING_ERROR, kl_sql__at(b, ref->location),
            "column \"%s\" must appear in the GROUP BY clause or be used in an aggregate function",
            b->table->cols[0].name);
    }
    for (size_t i = 0; i < star_width(b); i++) {
        struct kl_expr *e;
        int col = kl_sql__nth_column(b->table, i);
        kl_uses__add_column(b->table, col, -1);
        KL_TRY(kl_sql__bind_slot(b, col, &e, err));
        KL_TRY(add_output(b, o, kl_sql__sink_col(b->table, col), col, e, err));
    }
    return KL_OK;
}

static void record_output(const PgQuery__ResTarget *target) {
    if (kl_uses__is_active()) {
        bool has_alias = kl_pg__slice(target->name).len > 0;
        kl_uses__add(&(struct kl_use){.kind = KL_USE_OUTPUT,
            .location = target->location,
            .name = has_alias ? target->name : kl_sql__output_name(target->val),
            .has_alias = has_alias});
    }
}

/* Returns true if an output cannot be NULL, which generated types rely on. A node inherits its nullability from its
 * arguments by default, so only that of the leaves is trusted. The columns on the optional side of a join are nullable
 * slots, and bind_group.c clears the flags for grouping sets later. A parameter proves nothing even if it replaces a
 * literal, because a statement with a NULL parameter can share the plan. */
static bool is_never_null(const struct kl_expr *e) {
    uint32_t n_proved = 0;
    for (uint32_t i = 0; i < e->n_args; i++) {
        n_proved += is_never_null(e->args[i]);
    }
    switch (e->kind) {
    case KL_EXPR_KIND_CONST:
    case KL_EXPR_KIND_SLOT:
    case KL_EXPR_KIND_RESULT:
    case KL_EXPR_KIND_IS:
    case KL_EXPR_KIND_DISTINCT:
    case KL_EXPR_KIND_QUERY:
        return !kl_expr_nullable(e);
    case KL_EXPR_KIND_CMP:
    case KL_EXPR_KIND_LOGIC:
        return n_proved == e->n_args;
    case KL_EXPR_KIND_CAST:
        return e->op != KL_EXPR_CAST_TRY && n_proved == e->n_args;
    case KL_EXPR_KIND_OP:
        return e->op >= KL_OP_ADD && e->op <= KL_OP_CONCAT && n_proved == e->n_args;
    case KL_EXPR_KIND_CALL:
        return (e->func->flags & KL_FUNC_COALESCE) && n_proved > 0;
    default:
        return false;
    }
}

enum kl_rc kl_sql__bind_outputs(
    struct kl_binder *b, PgQuery__Node *const *targets, size_t n_targets, struct kl_outputs *o, struct kl_err *err) {
    size_t n = 0;
    KL_TRY(count_outputs(b, targets, n_targets, &n, err));
    o->exprs = KL_ARENA_ARRAY(b->eb.arena, const struct kl_expr *, n + 1);
    o->cols = KL_ARENA_ARRAY(b->eb.arena, struct kl_sink_col, n + 1);
    o->from = KL_ARENA_ARRAY(b->eb.arena, int16_t, n + 1);
    KL_TRY_ALLOC(o->exprs && o->cols && o->from, err);
    for (size_t i = 0; i < n_targets; i++) {
        const PgQuery__ResTarget *target = targets[i]->res_target;
        const PgQuery__ColumnRef *ref = NULL;
        struct kl_sink_col col = {0};
        struct kl_expr *e;
        int index = KL_COL_NONE;
        if (kl_pg__is_star(target->val, &ref)) {
            if (b->scope) {
                KL_TRY(add_scope_star(b, o, ref, err));
            } else {
                KL_TRY(add_star(b, o, ref, err));
            }
            continue;
        }
        record_output(target);
        if (kl_sql__whole_row(b, target->val) != NULL) {
            ref = NULL;
        }
        PgQuery__Node *value;
        KL_TRY(kl_sql__output_value(b, target, o->n, &value, err));
        KL_TRY(kl_sql__bind_expr(b, value, &e, err));
        if (ref && b->scope) {
            KL_TRY(add_scope_column(b, o, kl_scope__column(b->scope, ref), target->name, err));
            continue;
        }
        if (ref) {
            KL_TRY(kl_sql__bind_column(b, ref, &index, err));
            col = kl_sql__sink_col(b->table, index);
        } else {
            col.name = kl_slice_str(kl_sql__output_name(target->val));
            bool is_count = e->kind == KL_EXPR_KIND_RESULT && kl_pg__is_count(target->val); /* also over a window */
            col.flags = is_count || is_never_null(e) ? KL_COL_NOT_NULL : 0;
        }
        if (target->name && target->name[0]) {
            col.name = kl_pg__slice(target->name);
        }
        KL_TRY(add_output(b, o, col, index, e, err));
    }
    return KL_OK;
}

/* ---- ORDER BY ---- */
static enum kl_rc by_position(struct kl_binder *b, const PgQuery__AConst *c, const struct kl_outputs *o,
    const struct kl_expr **ret, struct kl_err *err) {
    int at = kl_sql__at(b, c->location);
    if (c->isnull || c->val_case != PG_QUERY__A__CONST__VAL_IVAL) {
        return kl_fail_at(err, KL_E_EXEC, at, "non-integer constant in ORDER BY");
    }
    if (c->ival->ival < 1 || (size_t)c->ival->ival > o->n) {
        return kl_fail_state_at(err, KL_E_EXEC, KL_STATE_INVALID_COLUMN_REFERENCE, at,
            "ORDER BY position %d is not in select list", c->ival->ival);
    }
    *ret = o->exprs[c->ival->ival - 1];
    return KL_OK;
}

/* Finds the output column that an unqualified ORDER BY name refers to. Sets *ret to NULL if there is none. */
static enum kl_rc by_name(struct kl_binder *b, const PgQuery__ColumnRef *ref, const struct kl_outputs *o,
    const struct kl_expr **ret, struct kl_err *err) {
    *ret = NULL;
    if (ref->n_fields != 1 || ref->fields[0]->node_case != PG_QUERY__NODE__NODE_STRING) {
        return KL_OK;
    }
    struct kl_slice name = kl_pg__slice(ref->fields[0]->string->sval);
    int first = KL_COL_NONE;
    for (size_t i = 0; i < o->n; i++) {
        if (!kl_slice_eq(o->cols[i].name, name)) {
            continue;
        }
        /* selecting the same column twice is not ambiguous */
        bool is_same = *ret == o->exprs[i] || (first != KL_COL_NONE && o->from[i] == first);
        if (*ret && !is_same) {
            return kl_fail_state_at(err, KL_E_EXEC, KL_STATE_AMBIGUOUS_COLUMN, kl_sql__at(b, ref->location),
                "ORDER BY \"%.*s\" is ambiguous", KL_FMT(name));
        }
        first = o->from[i];
        *ret = o->exprs[i];
    }
    return KL_OK;
}

/* Appends the fields of a row constructor as keys, which an index can serve, with space for `spare` more keys. */
static enum kl_rc order_by_fields(struct kl_binder *b, const PgQuery__RowExpr *row, bool descending, size_t spare,
    struct kl_select *sel, struct kl_err *err) {
    struct kl_expr **fields;
    size_t n;
    KL_TRY(kl_sql__bind_fields(b, kl_sql__bind_expr, row, &fields, &n, err));
    struct kl_order_key *order = KL_ARENA_ARRAY(b->eb.arena, struct kl_order_key, sel->n_order + n + spare);
    KL_TRY_ALLOC(order != NULL, err);

    sel->order = memcpy(order, sel->order, sel->n_order * sizeof(*order));
    for (size_t i = 0; i < n; i++) {
        struct kl_order_key *key = &order[sel->n_order++];
        *key = (struct kl_order_key){.expr = fields[i], .descending = descending, .nulls_first = descending};
        KL_TRY(kl_expr_sort_key(&b->eb, &key->expr, err));
    }
    return KL_OK;
}

/* Appends the keys of one ORDER BY item, which is an output position, an output name or an expression. */
static enum kl_rc order_key(struct kl_binder *b, const PgQuery__SelectStmt *s, const PgQuery__SortBy *sort,
    const struct kl_outputs *o, struct kl_select *sel, struct kl_err *err) {
    struct kl_order_key *ret = &sel->order[sel->n_order];
    const PgQuery__Node *n = sort->node;
    if (sort->sortby_dir == PG_QUERY__SORT_BY_DIR__SORTBY_USING || !n) {
        return kl_fail_at(err, KL_E_UNSUPPORTED, kl_sql__at(b, sort->location), "ORDER BY USING is not supported");
    }
    ret->expr = NULL;
    if (n->node_case == PG_QUERY__NODE__NODE_A_CONST) {
        KL_TRY(by_position(b, n->a_const, o, &ret->expr, err));
    } else if (n->node_case == PG_QUERY__NODE__NODE_COLUMN_REF) {
        KL_TRY(by_name(b, n->column_ref, o, &ret->expr, err));
    }
    if (ret->expr == NULL && (s->n_group_clause + s->n_distinct_clause > 0 || b->uses & KL_USES_RANDOM)) {
        ret->expr = kl_sql__repeated_output(s, sel, n);
        /* A key can match a volatile output only if their literals have not become separate parameters. */
        for (size_t i = 0; ret->expr == NULL && n->node_case != PG_QUERY__NODE__NODE_COLUMN_REF && i < o->n; i++) {
            kl_sql__report(b->ctx->misses_constants, kl_expr_volatile(o->exprs[i]));
        }
    }
    kl_sql__order_direction(sort, &ret->descending, &ret->nulls_first);
    if (!ret->expr && kl_sql__is_row(n) && s->n_group_clause + s->n_distinct_clause == 0) {
        return order_by_fields(b, n->row_expr, ret->descending, s->n_sort_clause, sel, err);
    }
    if (!ret->expr) {
        struct kl_expr *e;
        KL_TRY(kl_sql__bind_sort_value(b, kl_sql__bind_expr, n, &e, err));
        ret->expr = e;
    }
    sel->n_order++;
    return kl_expr_sort_key(&b->eb, &ret->expr, err);
}

static enum kl_rc bind_order(struct kl_binder *b, const PgQuery__SelectStmt *s, const struct kl_outputs *o,
    struct kl_select *sel, struct kl_err *err) {
    sel->order = KL_ARENA_ARRAY(b->eb.arena, struct kl_order_key, s->n_sort_clause + 1);
    KL_TRY_ALLOC(sel->order, err);
    for (size_t i = 0; i < s->n_sort_clause; i++) {
        KL_TRY(order_key(b, s, s->sort_clause[i]->sort_by, o, sel, err));
    }
    return KL_OK;
}

/* Orders the query by the primary key. Does nothing for STREAM tables, system tables, tables over all users and tables
 * without a primary key. */
static enum kl_rc key_order(struct kl_binder *b, struct kl_select *sel, struct kl_err *err) {
    const struct kl_table *t = b->table;
    if (!t || t->n_pk == 0 || t->per_user != NULL || t->type == KL_TABLE_STREAM || t->type == KL_TABLE_SYSTEM) {
        return KL_OK;
    }
    sel->order = KL_ARENA_ARRAY(b->eb.arena, struct kl_order_key, t->n_pk);
    KL_TRY_ALLOC(sel->order, err);
    for (size_t i = 0; i < t->n_pk; i++) {
        struct kl_expr *e;
        KL_TRY(kl_sql__bind_slot(b, t->pk[i], &e, err));
        sel->order[sel->n_order++] = (struct kl_order_key){.expr = e};
    }
    return KL_OK;
}

/* ---- LIMIT ---- */
static enum kl_rc bind_count(
    struct kl_binder *b, const PgQuery__Node *n, const char *what, const struct kl_expr **ret, struct kl_err *err) {
    struct kl_expr *e;
    if (!n || (n->node_case == PG_QUERY__NODE__NODE_A_CONST && n->a_const->isnull)) {
        return KL_OK; /* no limit; the parser also represents LIMIT ALL as NULL */
    }
    b->no_columns = what;
    enum kl_rc rc = kl_sql__bind_expr(b, n, &e, err);
    b->no_columns = NULL;
    KL_TRY(rc);
    KL_TRY(kl_expr_committed_seq(&b->eb, &e, err));
    if (kl_expr_type(e).id != KL_T_BIGINT) {
        KL_TRY(kl_expr_cast(&b->eb, e, KL_TYPE(BIGINT), 0, &e, err));
    }
    *ret = e;
    return KL_OK;
}

/* Brings the single table in FROM into scope, if there is one. Views and pg_catalog relations fail with
 * KL_E_UNSUPPORTED, and are left to kl_sql__bind_joins. */
static enum kl_rc bind_from(struct kl_binder *b, const PgQuery__SelectStmt *s, struct kl_err *err) {
    if (s->n_from_clause == 0) {
        return KL_OK;
    }
    const PgQuery__RangeVar *v = s->from_clause[0]->range_var;
    struct kl_rel_name name = kl_sql__rel_name(b, v);
    struct kl_table *t;
    if (b->internal) {
        KL_TRY(kl_sql__find_table(b->ctx, &name, &t, err));
    } else {
        enum kl_rc rc = kl_sql__readable_table(b->ctx, &name, &t, err);
        if (rc != KL_OK) {
            return kl_sql__visible_sequence(b->ctx, &name, &t) != NULL ? needs_joins(err, "a sequence") : rc;
        }
    }
    if (t->type == KL_TABLE_VIEW) {
        return needs_joins(err, "a view");
    }
    if (kl_table_is_pg_relation(t)) {
        return needs_joins(err, "a relation of pg_catalog");
    }
    return kl_sql__binder_scope(b, t, v->alias, false, err);
}

/* Assigns slots (positions in the executor's row) to the columns in an expression, including those inside operators and
 * calls. Errors are ignored here and reported when the expression is bound. */
static void assign_slots(struct kl_binder *b, const PgQuery__Node *n) {
    int col;
    struct kl_expr *e;
    if (!n) {
        return;
    }
    if (n->node_case == PG_QUERY__NODE__NODE_COLUMN_REF && kl_sql__bind_column(b, n->column_ref, &col, NULL) == KL_OK) {
        (void)!kl_sql__bind_slot(b, col, &e, NULL);
    } else if (n->node_case == PG_QUERY__NODE__NODE_COLLATE_CLAUSE) {
        assign_slots(b, n->collate_clause->arg);
    } else if (n->node_case == PG_QUERY__NODE__NODE_A_EXPR) {
        assign_slots(b, n->a_expr->lexpr);
        assign_slots(b, n->a_expr->rexpr);
    } else if (n->node_case == PG_QUERY__NODE__NODE_FUNC_CALL) {
        for (size_t i = 0; i < n->func_call->n_args; i++) {
            assign_slots(b, n->func_call->args[i]);
        }
    }
}

enum kl_rc kl_sql__choose_select_access(struct kl_binder *b, struct kl_select *sel, struct kl_err *err) {
    if (!b->table) {
        return KL_OK;
    }
    struct kl_access_input in = {
        .as_of = b->ctx->as_of,
        .misses_constants = b->ctx->misses_constants,
        .table = b->table,
        .slots = b->slots,
        .n_slots = b->n_slots,
        .filter = sel->filter,
        .n_filter_slots = sel->n_filter_slots,
        .policy_filter = b->plan->policy_filter,
        .plan = b->plan,
        .order = sel->order,
        .n_order = sel->n_order,
        .limit = sel->n_order > 0 || sel->n_aggs == 0 ? sel->limit : NULL,
        .offset = sel->offset,
        .count_only = sel->n_aggs > 0 && b->n_slots == 0 && !b->plan->policy_filter,
        .aggs = sel->aggs,
        .n_aggs = sel->stages ? 0 : sel->n_aggs,
        .arena = b->eb.arena,
    };
    if (!b->tombstones) {
        /* a query for deleted rows cannot use the primary key or an index, whose entries refer only to live rows */
        KL_TRY(kl_sql__choose_access(&in, &b->plan->access, err));
        KL_TRY(kl_sql__choose_hybrid(&in, sel, &b->plan->access, err));
        KL_TRY(kl_sql__plan_nearest(b->ctx, &in, sel, &b->plan->access, err));
    }
    sel->n_order_requested = sel->n_order;
    sel->n_presorted = b->plan->access.n_ordered;
    if (b->plan->access.ordered) {
        sel->n_order = 0;
    }
    sel->n_order_slots = sel->n_filter_slots;
    for (size_t i = 0; i < sel->n_order; i++) {
        sel->n_order_slots = KL_MAX(sel->n_order_slots, kl_expr_slots_read(sel->order[i].expr));
    }
    sel->staged = true;
    return KL_OK;
}

enum kl_rc kl_sql__bind_results(
    struct kl_binder *b, const PgQuery__SelectStmt *s, struct kl_select *sel, struct kl_err *err) {
    struct kl_outputs o = {0};
    KL_TRY(kl_sql__begin_stages(b, s, err));
    KL_TRY(kl_sql__bind_outputs(b, s->target_list, s->n_target_list, &o, err));
    sel->output = o.exprs;
    sel->cols = o.cols;
    sel->n_output = o.n;
    if (s->n_sort_clause > 0) {
        KL_TRY(bind_order(b, s, &o, sel, err));
    }
    KL_TRY(kl_sql__bind_stages(b, sel, err));
    KL_TRY(kl_sql__bind_locks(b, s, sel, err));
    /* A query that claims a few rows with FOR UPDATE does not paginate, and must not sort all of the candidates. */
    bool has_limit = s->limit_count != NULL || s->limit_offset != NULL;
    bool needs_key_order = has_limit ? sel->n_locks == 0 || s->limit_offset != NULL : !b->in->unordered;
    if (sel->n_order == 0 && kl_sql__preserves_rows(sel) && needs_key_order) {
        KL_TRY(key_order(b, sel, err));
    }
    KL_TRY(bind_count(b, s->limit_count, "LIMIT", &sel->limit, err));
    return bind_count(b, s->limit_offset, "OFFSET", &sel->offset, err);
}

/* Binds WHERE, the result clauses and the policy filter of a single-table SELECT, and chooses its access path. */
static enum kl_rc bind_body(
    struct kl_binder *b, const PgQuery__SelectStmt *s, struct kl_select *sel, struct kl_err *err) {
    b->where = s->where_clause;
    if (s->where_clause) {
        struct kl_expr *filter;
        KL_TRY(kl_sql__bind_condition(b, s->where_clause, "WHERE", &filter, err));
        sel->filter = filter;
    }
    sel->n_filter_slots = b->n_slots;
    /* Columns get their slots (positions in the executor's row) in order of first reference. The filter's columns come
     * first and the sort columns next, so that a scan can read the remaining columns only for the rows that it
     * returns. */
    for (size_t i = 0; b->table && i < s->n_sort_clause; i++) {
        assign_slots(b, s->sort_clause[i]->sort_by->node);
    }
    KL_TRY(kl_sql__bind_results(b, s, sel, err));
    if (b->table) {
        KL_TRY(kl_sql__bind_policy_filter(b->ctx, b->plan, b->table, KL_POLICY_USE_READ, &b->plan->policy_filter, err));
    }
    return kl_sql__choose_select_access(b, sel, err);
}

enum kl_rc kl_sql__bind_select(struct kl_binder *b, PgQuery__SelectStmt *s, struct kl_err *err) {
    struct kl_select *sel = KL_ARENA_NEW(b->eb.arena, struct kl_select);
    KL_TRY_ALLOC(sel, err);
    KL_TRY(check_form(s, err));
    KL_TRY(bind_from(b, s, err));
    b->is_select = true;
    b->bind_channel_rules = kl_policy__bind_channel_rules;
    KL_TRY(bind_body(b, s, sel, err));
    KL_TRY(kl_sql__output_oid_names(b, sel, err));
    b->plan->uses = kl_policy_add_uses(b->uses, b->plan->policy_filter ? b->plan->policy_filter->uses : 0);
    sel->tombstones = b->tombstones;
    sel->slots = b->slots;
    sel->n_slots = b->n_slots;
    b->plan->kind = KL_PLAN_SELECT;
    b->plan->select = sel;
    return KL_OK;
}

/* Binds the SELECT of a subscription in one of two forms.
 *
 * Row by row (plan->live): the query selects columns or * from one table, and its condition is evaluated natively for
 * every change. ORDER BY without LIMIT is allowed if it lists columns, because the client can then sort the rows.
 *
 * Re-run (plan->query): any other SELECT is executed again whenever data that it reads has changed, with the same plan
 * that it would have over HTTP. A query that reads the clock is also re-run as time passes. Random functions are
 * rejected, because they would produce a different result on every run. */
#include "sql/bind/policy/keys.h"
#include "sql/exec/reads.h"
#include "sql/statement/write.h"

#define COLUMN_COPIES_MAX 2 /* the number of times that a row-by-row subscription can select one column */

/* ---- Row-by-row subscriptions. KL_E_UNSUPPORTED means that the query must be re-run instead. ---- */
static enum kl_rc needs_rerun(struct kl_err *err) {
    return kl_fail(err, KL_E_UNSUPPORTED, "the result of this query cannot be maintained incrementally");
}

static bool reads_one_table(const PgQuery__SelectStmt *s) {
    return s->op == PG_QUERY__SET_OPERATION__SETOP_NONE && s->n_values_lists == 0 && s->n_group_clause == 0 &&
           !s->having_clause && s->n_from_clause == 1 &&
           s->from_clause[0]->node_case == PG_QUERY__NODE__NODE_RANGE_VAR && !s->with_clause;
}

/* Resolves the subscribed table, checks read access, brings its columns into scope and binds its policy filter. Returns
 * KL_E_UNSUPPORTED for a view. */
static enum kl_rc open_table(struct kl_binder *b, const PgQuery__RangeVar *v, struct kl_err *err) {
    struct kl_rel_name name = kl_sql__rel_name(b, v);
    struct kl_table *t;
    enum kl_rc rc = kl_sql__readable_table(b->ctx, &name, &t, err);
    if (rc == KL_E_NOT_FOUND && name.ns.len == 0) {
        return kl_fail_state_at(err, KL_E_NOT_FOUND, KL_STATE_UNDEFINED_TABLE, name.position,
            "Table not found: %.*s.%.*s. Query must use namespace.table format", KL_FMT(b->ctx->session->ns),
            KL_FMT(name.name));
    }
    KL_TRY(rc);
    if (t->type == KL_TABLE_VIEW) {
        return needs_rerun(err);
    }
    KL_TRY(kl_sql__binder_scope(b, t, v->alias, false, err));
    b->deleted_is_false = true;
    return kl_sql__bind_policy_filter(b->ctx, b->plan, t, KL_POLICY_USE_READ, &b->plan->policy_filter, err);
}

static enum kl_rc add_col(
    struct kl_binder *b, struct kl_plan_live *live, int col, const char *alias, struct kl_err *err) {
    struct kl_sink_col desc = kl_sql__sink_col(b->table, col);
    struct kl_expr *slot;
    if (alias && alias[0]) {
        desc.name = kl_slice_str(alias);
    }
    KL_TRY(kl_sql__plan_dup(b->plan, desc.name, &desc.name, err));
    ((int16_t *)live->cols)[live->n_cols] = (int16_t)col;
    ((struct kl_sink_col *)live->desc)[live->n_cols++] = desc;
    b->deleted_is_false = false;
    enum kl_rc rc = kl_sql__bind_slot(b, col, &slot, err); /* called only to allocate a slot for the column */
    b->deleted_is_false = true;
    return rc;
}

static size_t count_copies(const struct kl_plan_live *live, int col) {
    size_t n = 0;
    for (size_t i = 0; i < live->n_cols; i++) {
        n += live->cols[i] == col;
    }
    return n;
}

static bool has_column(const struct kl_plan_live *live, int col, struct kl_slice name) {
    for (size_t i = 0; i < live->n_cols; i++) {
        if (live->cols[i] == col && kl_slice_eq(live->desc[i].name, name)) {
            return true;
        }
    }
    return false;
}

/* Adds an output column unless it is already present under the same name. Rows are sent as objects, so a repeated
 * column, as in SELECT *, id, appears once. */
static enum kl_rc add_once(
    struct kl_binder *b, struct kl_plan_live *live, int col, const char *alias, struct kl_err *err) {
    struct kl_slice name = alias && alias[0] ? kl_slice_str(alias) : kl_sql__sink_col(b->table, col).name;
    return has_column(live, col, name) ? KL_OK : add_col(b, live, col, alias, err);
}

/* Adds the output columns for one select list entry. Returns KL_E_UNSUPPORTED unless the entry is * or a plain
 * column. */
static enum kl_rc listed_column(
    struct kl_binder *b, const PgQuery__ResTarget *r, struct kl_plan_live *live, struct kl_err *err) {
    const PgQuery__ColumnRef *ref;
    int col;
    if (kl_pg__is_star(r->val, &ref)) {
        for (size_t i = 0; i < b->table->n_cols; i++) {
            KL_TRY(add_once(b, live, (int)i, NULL, err));
        }
        KL_TRY(add_once(b, live, KL_COL_SEQ, NULL, err));
        return add_once(b, live, KL_COL_DELETED, NULL, err);
    }
    if (!r->val || r->val->node_case != PG_QUERY__NODE__NODE_COLUMN_REF) {
        return needs_rerun(err);
    }
    KL_TRY(kl_sql__bind_column(b, r->val->column_ref, &col, err));

    /* The writer thread encodes each changed row, so copies must not multiply its size. A re-run result has a limit. */
    return count_copies(live, col) < COLUMN_COPIES_MAX ? add_once(b, live, col, r->name, err) : needs_rerun(err);
}

/* Returns true if every output column has a name of its own, which no field of the events has. */
static bool has_distinct_names(const struct kl_plan_live *live) {
    for (size_t i = 0; i < live->n_cols; i++) {
        struct kl_slice name = live->desc[i].name;
        if (kl_slice_eq_str(name, "_prev_seq") ||
            (kl_slice_eq_str(name, "_deleted") && live->cols[i] != KL_COL_DELETED)) {
            return false;
        }
        for (size_t k = 0; k < i; k++) {
            if (kl_slice_eq(name, live->desc[k].name)) {
                return false;
            }
        }
    }
    return true;
}

static enum kl_rc bind_columns(
    struct kl_binder *b, const PgQuery__SelectStmt *s, struct kl_plan_live *live, struct kl_err *err) {
    size_t capacity = s->n_target_list + s->n_sort_clause + b->table->n_cols + 2;
    live->cols = KL_ARENA_ARRAY(b->eb.arena, int16_t, capacity);
    live->desc = KL_ARENA_ARRAY(b->eb.arena, struct kl_sink_col, capacity);
    KL_TRY_ALLOC(live->cols && live->desc, err);
    for (size_t i = 0; i < s->n_target_list; i++) {
        KL_TRY(listed_column(b, s->target_list[i]->res_target, live, err));
    }
    return add_once(b, live, KL_COL_SEQ, NULL, err);
}

/* ---- ORDER BY of row-by-row subscriptions ---- */

/* Resolves a 1-based position in the select list, as in ORDER BY 2, to a column of the table. */
static enum kl_rc column_at_position(
    struct kl_binder *b, const PgQuery__SelectStmt *s, const PgQuery__AConst *constant, int *ret, struct kl_err *err) {
    int position = constant->ival ? constant->ival->ival : 0, at = position, declared = (int)b->table->n_cols;
    for (size_t i = 0; at > 0 && i < s->n_target_list; i++) {
        const PgQuery__ColumnRef *ref;
        bool star = kl_pg__is_star(s->target_list[i]->res_target->val, &ref);
        if (!star && at == 1) {
            return kl_sql__bind_column(b, ref, ret, err);
        }
        if (star && at <= declared) {
            *ret = at - 1;
            return KL_OK;
        }
        if (star && at <= declared + 2) {
            *ret = at == declared + 1 ? KL_COL_SEQ : KL_COL_DELETED;
            return KL_OK;
        }
        at -= star ? declared + 2 : 1;
    }
    return kl_fail_state_at(err, KL_E_EXEC, KL_STATE_INVALID_COLUMN_REFERENCE, kl_sql__at(b, constant->location),
        "ORDER BY position %d is not in select list", position);
}

/* Resolves a sort key to an output column. Adds a hidden column if the query does not select the key. */
static enum kl_rc order_column(struct kl_binder *b, const PgQuery__SelectStmt *s, const PgQuery__Node *key,
    struct kl_plan_live *live, struct kl_live_order *ret, struct kl_err *err) {
    int col;
    if (key->node_case == PG_QUERY__NODE__NODE_A_CONST) {
        KL_TRY(column_at_position(b, s, key->a_const, &col, err));
    } else {
        struct kl_slice name = kl_slice_str(kl_sql__output_name(key));
        for (size_t i = 0; key->column_ref->n_fields == 1 && i < live->n_cols; i++) {
            if (kl_slice_eq(live->desc[i].name, name)) {
                ret->column = (uint16_t)i;
                return KL_OK;
            }
        }
        KL_TRY(kl_sql__bind_column(b, key->column_ref, &col, err));
    }
    for (size_t i = 0; i < live->n_cols; i++) {
        if (live->cols[i] == col) {
            ret->column = (uint16_t)i;
            return KL_OK;
        }
    }
    ret->column = (uint16_t)live->n_cols;
    KL_TRY(add_col(b, live, col, NULL, err));
    ((struct kl_sink_col *)live->desc)[ret->column].flags |= KL_COL_HIDDEN;
    return KL_OK;
}

/* Binds ORDER BY, which the client applies to the rows that it holds. Sets *ret_sorts to false if it cannot, because a
 * key is an expression, has a type that it cannot compare, or must not be sent. */
static enum kl_rc bind_order(
    struct kl_binder *b, const PgQuery__SelectStmt *s, struct kl_plan_live *live, bool *ret_sorts, struct kl_err *err) {
    struct kl_live_order *order = KL_ARENA_ARRAY(b->eb.arena, struct kl_live_order, s->n_sort_clause + 1);
    KL_TRY_ALLOC(order != NULL, err);
    *ret_sorts = true;
    for (size_t i = 0; i < s->n_sort_clause; i++) {
        const PgQuery__SortBy *sort = s->sort_clause[i]->sort_by;
        bool is_column = kl_pg__is_integer(sort->node) || sort->node->node_case == PG_QUERY__NODE__NODE_COLUMN_REF;
        if (!is_column || sort->sortby_dir == PG_QUERY__SORT_BY_DIR__SORTBY_USING) {
            struct kl_expr *unused; /* binding it shows whether the key depends only on the row */
            if (kl_sql__bind_sort_value(b, kl_sql__bind_expr, sort->node, &unused, err) != KL_OK) {
                return needs_rerun(err);
            }
            *ret_sorts = false;
            continue;
        }
        kl_sql__order_direction(sort, &order[i].descending, &order[i].nulls_first);
        KL_TRY(order_column(b, s, sort->node, live, &order[i], err));
        const struct kl_sink_col *col = &live->desc[order[i].column];
        *ret_sorts &= kl_sql__client_sorts(col->type) && !(col->flags & KL_COL_HIDDEN && b->ctx->sends_only_selected);
    }
    b->plan->order = order;
    b->plan->n_order = s->n_sort_clause;
    return KL_OK;
}

static enum kl_rc bind_filter(
    struct kl_binder *b, const PgQuery__Node *where, struct kl_plan_live *live, struct kl_err *err) {
    struct kl_expr *filter;
    if (!where) {
        return KL_OK;
    }
    KL_TRY(kl_sql__check_deleted(b, where, err));
    KL_TRY(kl_sql__bind_condition(b, where, "WHERE", &filter, err));
    live->filter = filter;
    b->plan->uses = b->uses;
    return KL_OK;
}

static bool has_whole_key(const struct kl_table *t, const struct kl_plan_live *live) {
    size_t found = 0;
    for (size_t i = 0; i < t->n_pk; i++) {
        for (size_t c = 0; c < live->n_cols; c++) {
            if (live->cols[c] == t->pk[i]) {
                found++;
                break;
            }
        }
    }
    return t->n_pk > 0 && found == t->n_pk;
}

/* Binds s into plan->live as a subscription that is maintained row by row. Returns KL_E_UNSUPPORTED if the query must
 * be re-run on changes instead. Sets *ret_sorts as bind_order does. */
static enum kl_rc bind_rows(struct kl_binder *b, const PgQuery__SelectStmt *s, bool *ret_sorts, struct kl_err *err) {
    struct kl_plan_live *live = KL_ARENA_NEW(b->eb.arena, struct kl_plan_live);
    KL_TRY_ALLOC(live, err);
    bool plain = reads_one_table(s) && s->n_distinct_clause == 0 && s->n_window_clause == 0 && !s->limit_count &&
                 !s->limit_offset && s->n_locking_clause == 0 && !s->into_clause;
    if (!plain) {
        return needs_rerun(err);
    }
    KL_TRY(open_table(b, s->from_clause[0]->range_var, err));
    KL_TRY(bind_columns(b, s, live, err));
    KL_TRY(bind_filter(b, s->where_clause, live, err));
    KL_TRY(bind_order(b, s, live, ret_sorts, err));
    if (!has_distinct_names(live)) {
        return needs_rerun(err); /* a re-run result numbers repeated names, and reserves none */
    }
    if (b->uses & KL_USES_ROUTINE) {
        return needs_rerun(err); /* only re-run queries are bound again when a function changes */
    }
    live->slots = b->slots;
    live->n_slots = b->n_slots;
    live->keyed = has_whole_key(b->table, live);
    /* Clients identify rows by the columns that are flagged as the primary key. Unless the whole key is selected, only
     * _seq identifies a row. */
    struct kl_sink_col *desc = (struct kl_sink_col *)live->desc;
    for (size_t i = 0; i < live->n_cols; i++) {
        desc[i].flags |= live->cols[i] == KL_COL_SEQ ? KL_COL_UNIQUE : 0;
        desc[i].flags &= live->keyed ? 0xff : (uint8_t)~KL_COL_PK;
    }
    b->plan->uses |= b->plan->policy_filter ? b->plan->policy_filter->uses : 0;
    live->uses_session = b->plan->uses & KL_USES_SESSION;
    struct kl_access_input in = {.table = b->table,
        .slots = b->slots,
        .n_slots = b->n_slots,
        .filter = live->filter,
        .policy_filter = b->plan->policy_filter,
        .plan = b->plan,
        .arena = b->eb.arena};
    KL_TRY(kl_sql__choose_range(&in, &live->range, err));
    KL_TRY(kl_sql__choose_access(&in, &b->plan->access, err));
    KL_TRY(kl_sql__link_subqueries(b->plan, err));
    b->plan->live = live;
    b->plan->name = b->table->qualified;
    return KL_OK;
}

/* ---- Re-run subscriptions ---- */
static enum kl_rc check_uses(const struct kl_plan *p, struct kl_err *err) {
    if (p->uses & KL_USES_RANDOM) {
        return kl_fail(err, KL_E_UNSUPPORTED, "a subscription cannot use volatile functions");
    }
    return KL_OK;
}

/* Returns true if the filter uses the clock only as a lower bound on a time in the row, as in at > NOW() - INTERVAL '1
 * hour'. */
static bool is_window(const struct kl_expr *filter) {
    bool ok = filter->kind == KL_EXPR_KIND_LOGIC && filter->op == KL_EXPR_AND;
    for (uint32_t i = 0; ok && i < filter->n_args; i++) {
        ok = is_window(filter->args[i]);
    }
    if (ok || !kl_sql__reads_clock(filter)) {
        return true;
    }
    bool greater = filter->op == KL_OP_GT || filter->op == KL_OP_GE,
         less = filter->op == KL_OP_LT || filter->op == KL_OP_LE;
    return filter->kind == KL_EXPR_KIND_CMP && (greater || less) && kl_expr__tracks_clock(filter) &&
           kl_sql__reads_clock(filter->args[greater]) && !kl_sql__reads_clock(filter->args[!greater]);
}

static bool reads_window(const struct kl_select *s) {
    bool ok = s->filter && is_window(s->filter) && s->stages == NULL;
    for (size_t i = 0; ok && i < s->n_output; i++) {
        ok = !kl_sql__reads_clock(s->output[i]);
    }
    for (size_t i = 0; ok && i < s->n_aggs; i++) {
        const struct kl_agg *a = &s->aggs[i];
        ok = (!a->arg || !kl_sql__reads_clock(a->arg)) && !a->second && !a->filter && a->n_order == 0;
    }
    for (size_t i = 0; ok && i < s->n_order; i++) {
        ok = !kl_sql__reads_clock(s->order[i].expr);
    }
    return ok;
}

/* Sets the layout's key to the output columns of t's primary key, if all of them are sent. */
static enum kl_rc find_row_key(const struct kl_table *t, struct kl_plan *plan, struct kl_err *err) {
    const struct kl_sink_col *cols = plan->query->select->cols;
    uint16_t *key = KL_ARENA_ARRAY(&plan->arena, uint16_t, t->n_pk + 1);
    KL_TRY_ALLOC(key != NULL, err);
    for (size_t k = 0; k < t->n_pk; k++) {
        const struct kl_sink_col wanted = kl_sql__sink_col(t, t->pk[k]);
        while (key[k] < plan->layout.n_selected &&
               !(cols[key[k]].table_oid == wanted.table_oid && cols[key[k]].attnum == wanted.attnum)) {
            key[k]++;
        }
        if (key[k] == plan->layout.n_selected || wanted.attnum == 0) {
            return KL_OK;
        }
    }
    plan->layout.key = key;
    plan->layout.n_key = t->n_pk;
    return KL_OK;
}

/* Rejects an ORDER BY position that a * may have shifted, because it has no system columns in a re-run result. */
static enum kl_rc check_positions(const PgQuery__SelectStmt *s, struct kl_err *err) {
    size_t star = 0;
    while (star < s->n_target_list && !kl_pg__is_star(s->target_list[star]->res_target->val, NULL)) {
        star++;
    }
    bool may_shift = star + 1 < s->n_target_list && s->n_group_clause + s->n_distinct_clause == 0;
    for (size_t i = 0; may_shift && i < s->n_sort_clause; i++) {
        const PgQuery__Node *key = s->sort_clause[i]->sort_by->node;
        if (kl_pg__is_integer(key) && key->a_const->ival != NULL && key->a_const->ival->ival > (int)star) {
            return kl_fail(
                err, KL_E_UNSUPPORTED, "this subscription cannot sort by a position after *; use the column's name");
        }
    }
    return KL_OK;
}

/* Binds s into plan->query, with further output columns for its unselected sort keys and for the layout's _seq. */
static enum kl_rc bind_query(const struct kl_sql_ctx *ctx, const struct kl_query_input *in, PgQuery__SelectStmt s,
    bool adds_sort_columns, struct kl_plan *plan, struct kl_err *err) {
    struct kl_live_layout *layout = &plan->layout;
    size_t n_hidden = 0;
    if (adds_sort_columns) {
        KL_TRY(kl_sql__add_sort_columns(&s, &plan->arena, &n_hidden, err));
    }
    if (layout->has_row_seq) { /* the option last_rows needs it to find the newest rows */
        PgQuery__Node *seq = kl_pg__column_node(&plan->arena, NULL, "_seq", -1);
        KL_TRY(kl_sql__append_target(&s, seq, "_row_seq", &plan->arena, err));
    }

    /* Exclude _seq from *, because clients interpret _seq as the order of events, which is not true for re-run
     * results. */
    struct kl_query_input rerun_input = *in;
    rerun_input.declared = true;
    KL_TRY(kl_sql__new_select(ctx, &rerun_input, &s, &plan->query, err));
    KL_ASSERT(plan->query->select->n_output >= n_hidden + layout->has_row_seq);
    layout->n_sent = plan->query->select->n_output - layout->has_row_seq;
    layout->n_selected = layout->n_sent - n_hidden;
    return KL_OK;
}

/* Sets *ret to the stored table whose rows s returns one by one, or to NULL if there is none. */
static enum kl_rc find_only_table(const struct kl_sql_ctx *ctx, const PgQuery__SelectStmt *s,
    const struct kl_plan *query, struct kl_table **ret, struct kl_err *err) {
    *ret = NULL;
    if (reads_one_table(s) && !(query->uses & KL_USES_SETS)) {
        const struct kl_rel_name name = kl_sql__rel_name(&(struct kl_binder){.ctx = ctx}, s->from_clause[0]->range_var);
        KL_TRY(kl_sql__find_table(ctx, &name, ret, err));
        *ret = (*ret)->type != KL_TABLE_VIEW ? *ret : NULL;
    }
    return KL_OK;
}

/* Binds s into plan->query as a subscription that is re-run on every change, and determines its sort order and the
 * columns that identify a row. */
static enum kl_rc bind_rerun(const struct kl_sql_ctx *ctx, const struct kl_query_input *in,
    const PgQuery__SelectStmt *s, struct kl_plan *plan, struct kl_err *err) {
    KL_TRY(check_positions(s, err));

    /* A valid sort key can be invalid in the select list, such as a name that is ambiguous in FROM. */
    bool adds_sort_columns = s->n_sort_clause > 0 && !ctx->sends_only_selected;
    enum kl_rc rc = bind_query(ctx, in, *s, adds_sort_columns, plan, err);
    if (rc == KL_E_EXEC && adds_sort_columns) {
        kl_err_clear(err);
        rc = bind_query(ctx, in, *s, false, plan, err);
    }
    KL_TRY(rc);

    const struct kl_plan *q = plan->query;
    KL_TRY(check_uses(q, err));
    if (!kl_plan_next_table(q, &(size_t){0}) && q->n_subqueries == 0) {
        return kl_fail(
            err, KL_E_UNSUPPORTED, "a subscription must read a table; the result of this query can never change");
    }
    plan->uses = q->uses;
    /* A local time does not advance steadily, so its next effect on the result cannot be predicted. */
    plan->is_window = kl_time_is_utc(plan->time) && q->uses & KL_USES_CLOCK && q->kind == KL_PLAN_SELECT && q->table &&
                      reads_window(q->select) && !(q->policy_filter && q->policy_filter->uses & KL_USES_CLOCK);
    plan->n_values = q->n_values;
    plan->derived = q->derived;
    plan->n_derived = q->n_derived;

    /* Without ORDER BY, the binder sorts plain rows of a table by their primary key, which promises no order. */
    struct kl_table *only;
    KL_TRY(find_only_table(ctx, s, q, &only, err));
    if (only == NULL || s->n_sort_clause > 0 || q->select->stages != NULL) {
        KL_TRY(kl_sql__choose_live_order(plan, err));
    }
    return only != NULL && kl_table_is_stored(only) ? find_row_key(only, plan, err) : KL_OK;
}

enum kl_rc kl_sql__bind_live(const struct kl_sql_ctx *ctx, const struct kl_query_input *in, PgQuery__SelectStmt *s,
    struct kl_plan *plan, struct kl_err *err) {
    struct kl_binder b;
    if (s->n_locking_clause > 0) {
        return kl_sql__unavailable(err, "a subscription FOR UPDATE");
    }
    kl_sql__plan_reset(plan, KL_PLAN_SUBSCRIBE);
    kl_sql__binder_init(&b, ctx, in, plan);
    bool client_sorts = false;
    enum kl_rc rc = bind_rows(&b, s, &client_sorts, err);
    if (rc == KL_OK && !(plan->uses & KL_USES_CLOCK) && plan->policy_cat == NULL && client_sorts) {
        return check_uses(plan, err);
    }
    if (rc != KL_OK && rc != KL_E_UNSUPPORTED) {
        return rc;
    }
    kl_err_clear(err);
    kl_sql__plan_reset(plan, KL_PLAN_SUBSCRIBE);
    /* set if the query could be maintained row by row, except for the clock, a sort key or a policy's function */
    plan->layout.has_row_seq = rc == KL_OK && s->n_target_list > 0;
    return bind_rerun(ctx, in, s, plan, err);
}

/* Binds the SELECT of a subscription in one of two forms.
 *
 * Row by row (plan->live): the query selects columns or * from one table, and its condition is evaluated natively for
 * every change. ORDER BY without LIMIT is allowed, because it does not affect which rows are in the result.
 *
 * Re-run (plan->query): any other SELECT is executed again whenever data that it reads has changed, with the same plan
 * that it would have over HTTP. A query that reads the clock is also re-run as time passes. Random functions are
 * rejected, because they would produce a different result on every run. */
#include "sql/exec/reads.h"
#include "sql/bind/policy_keys.h"
#include "sql/statement/write.h"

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
    return add_once(b, live, col, r->name, err);
}

static bool names_repeat(const struct kl_plan_live *live) {
    for (size_t i = 1; i < live->n_cols; i++) {
        for (size_t k = 0; k < i; k++) {
            if (kl_slice_eq(live->desc[i].name, live->desc[k].name)) {
                return true;
            }
        }
    }
    return false;
}

static enum kl_rc bind_columns(
    struct kl_binder *b, const PgQuery__SelectStmt *s, struct kl_plan_live *live, struct kl_err *err) {
    size_t capacity = s->n_target_list + s->n_sort_clause + b->table->n_cols + 2;
    live->cols = KL_ARENA_ARRAY(b->eb.arena, int16_t, capacity);
    live->desc = KL_ARENA_ARRAY(b->eb.arena, struct kl_sink_col, capacity);
    if (!live->cols || !live->desc) {
        return kl_sql__no_memory(err);
    }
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
                ret->position = (int)i;
                return KL_OK;
            }
        }
        KL_TRY(kl_sql__bind_column(b, key->column_ref, &col, err));
    }
    for (size_t i = 0; i < live->n_cols; i++) {
        if (live->cols[i] == col) {
            ret->position = (int)i;
            return KL_OK;
        }
    }
    ret->hidden = true;
    ret->position = (int)live->n_cols;
    return add_col(b, live, col, NULL, err);
}

/* Binds ORDER BY, which the client applies to the rows that it holds. Clients cannot sort by expressions, so if any key
 * is an expression, it is only validated and the plan gets no order. */
static enum kl_rc bind_order(
    struct kl_binder *b, const PgQuery__SelectStmt *s, struct kl_plan_live *live, struct kl_err *err) {
    struct kl_live_order *order;
    size_t n = 0;
    KL_TRY(kl_sql__order_new(s, b->eb.arena, &order, err));
    for (size_t i = 0; i < s->n_sort_clause; i++) {
        const PgQuery__Node *key = s->sort_clause[i]->sort_by->node;
        struct kl_expr *ignored;
        if (kl_pg__is_integer(key) || key->node_case == PG_QUERY__NODE__NODE_COLUMN_REF) {
            n++;
        } else {
            KL_TRY(kl_sql__bind_expr(b, key, &ignored, err));
        }
    }
    for (size_t i = 0; n == s->n_sort_clause && i < n; i++) {
        KL_TRY(order_column(b, s, s->sort_clause[i]->sort_by->node, live, &order[i], err));
    }
    b->plan->order = order;
    b->plan->n_order = n == s->n_sort_clause ? n : 0;
    /* A result with duplicate column names cannot be maintained row by row. The query is re-run on changes instead, and
     * that result makes the names unique by numbering them. */
    return names_repeat(live) ? needs_rerun(err) : KL_OK;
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
 * be re-run on changes instead. */
static enum kl_rc bind_rows(struct kl_binder *b, const PgQuery__SelectStmt *s, struct kl_err *err) {
    struct kl_plan_live *live = KL_ARENA_NEW(b->eb.arena, struct kl_plan_live);
    if (!live) {
        return kl_sql__no_memory(err);
    }
    bool plain = reads_one_table(s) && s->n_distinct_clause == 0 && s->n_window_clause == 0 && !s->limit_count &&
                 !s->limit_offset && s->n_locking_clause == 0 && !s->into_clause;
    if (!plain) {
        return needs_rerun(err);
    }
    KL_TRY(open_table(b, s->from_clause[0]->range_var, err));
    KL_TRY(bind_columns(b, s, live, err));
    KL_TRY(bind_filter(b, s->where_clause, live, err));
    KL_TRY(bind_order(b, s, live, err));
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

/* Sets plan->row_key to the output positions of the primary key columns, if the single-table query selects all of
 * them. */
static enum kl_rc find_row_key(
    struct kl_binder *b, const PgQuery__SelectStmt *s, struct kl_plan *plan, struct kl_err *err) {
    const struct kl_table *t = b->table;
    uint16_t *positions = KL_ARENA_ARRAY(&plan->arena, uint16_t, t->n_pk + 1);
    size_t found = 0;
    if (!positions) {
        return kl_sql__no_memory(err);
    }
    for (size_t k = 0; k < t->n_pk; k++) {
        for (size_t i = 0; i < s->n_target_list; i++) {
            /* the search stops at the first *, which includes every column */
            const PgQuery__ColumnRef *ref = NULL;
            int col;
            bool star = kl_pg__is_star(s->target_list[i]->res_target->val, &ref);
            if (star || (ref && kl_sql__bind_column(b, ref, &col, NULL) == KL_OK && col == t->pk[k])) {
                positions[found++] = (uint16_t)(star ? i + t->pk[k] : i);
                break;
            }
        }
    }
    if (t->n_pk > 0 && found == t->n_pk) {
        plan->row_key = positions;
        plan->n_row_key = found;
    }
    return KL_OK;
}

/* Appends the row's _seq to the select list of s, which must be a copy, so that the last_rows option can find the
 * newest rows. */
static enum kl_rc add_row_seq(struct kl_plan *plan, PgQuery__SelectStmt *s, struct kl_err *err) {
    PgQuery__Node **list = KL_ARENA_ARRAY(&plan->arena, PgQuery__Node *, s->n_target_list + 1);
    PgQuery__Node *seq = kl_pg__column_node(&plan->arena, NULL, "_seq", -1);
    PgQuery__Node *target = kl_sql__hidden_target(&plan->arena, seq, 0);
    if (!list || !seq || !target) {
        return kl_sql__no_memory(err);
    }
    memcpy(list, s->target_list, s->n_target_list * sizeof(*list));
    list[s->n_target_list++] = target;
    s->target_list = list;
    return KL_OK;
}

/* Binds s into plan->query as a subscription that is re-run on every change, and determines its sort order and the
 * columns that identify a row. */
static enum kl_rc bind_rerun(const struct kl_sql_ctx *ctx, const struct kl_query_input *in, PgQuery__SelectStmt *s,
    struct kl_plan *plan, struct kl_err *err) {
    /* Exclude _seq from *, because clients interpret _seq as the order of events, which is not true for re-run
     * results. */
    struct kl_query_input rerun_input = *in;
    PgQuery__SelectStmt ordered = *s;
    rerun_input.declared = true;
    KL_TRY(kl_sql__order_rerun(plan, &ordered, err));
    if (plan->has_row_seq) {
        KL_TRY(add_row_seq(plan, &ordered, err));
    }
    KL_TRY(kl_sql__new_select(ctx, &rerun_input, &ordered, &plan->query, err));
    const struct kl_plan *q = plan->query;
    KL_TRY(check_uses(q, err));
    if (!kl_plan_next_table(q, &(size_t){0})) {
        return kl_fail(
            err, KL_E_UNSUPPORTED, "a subscription must read a table; the result of this query can never change");
    }
    plan->uses = q->uses;
    plan->is_window = q->uses & KL_USES_CLOCK && q->kind == KL_PLAN_SELECT && q->table && reads_window(q->select) &&
                      !(q->policy_filter && q->policy_filter->uses & KL_USES_CLOCK);
    plan->n_values = q->n_values;
    plan->derived = q->derived;
    plan->n_derived = q->n_derived;
    /* The primary key identifies result rows only if each corresponds to a distinct row of a single table. */
    struct kl_binder b = {.ctx = ctx};
    if (!reads_one_table(s) || plan->query->uses & KL_USES_SETS) {
        return KL_OK;
    }
    const PgQuery__RangeVar *v = s->from_clause[0]->range_var;
    struct kl_rel_name name = kl_sql__rel_name(&b, v);
    KL_TRY(kl_sql__find_table(ctx, &name, &b.table, err));
    b.has_alias = v->alias;
    b.alias = kl_pg__slice(v->alias ? v->alias->aliasname : NULL);
    bool renamed = v->alias && v->alias->n_colnames > 0;
    return kl_table_is_stored(b.table) && !renamed ? find_row_key(&b, s, plan, err) : KL_OK;
}

/* Returns true if clients need comparison keys to sort the rows of plan->live. Only a re-run query sends them, because
 * a new enum label changes the keys of rows that have not been written. */
static bool sorts_by_key(const struct kl_plan *plan) {
    for (size_t i = 0; i < plan->n_order; i++) {
        struct kl_type type = plan->live->desc[plan->order[i].position].type;
        if (kl_type_scalar(type).id == KL_T_INTERVAL || kl_type_has_key(type, KL_KEY_ORDER)) {
            return true;
        }
    }
    return false;
}

enum kl_rc kl_sql__bind_live(const struct kl_sql_ctx *ctx, const struct kl_query_input *in, PgQuery__SelectStmt *s,
    struct kl_plan *plan, struct kl_err *err) {
    struct kl_binder b;
    if (s->n_locking_clause > 0) {
        return kl_sql__unavailable(err, "a subscription FOR UPDATE");
    }
    kl_sql__plan_reset(plan, KL_PLAN_SUBSCRIBE);
    kl_sql__binder_init(&b, ctx, in, plan);
    enum kl_rc rc = bind_rows(&b, s, err);
    if (rc == KL_OK && !(plan->uses & KL_USES_CLOCK) && plan->policy_cat == NULL && !sorts_by_key(plan)) {
        return check_uses(plan, err);
    }
    if (rc != KL_OK && rc != KL_E_UNSUPPORTED) {
        return rc;
    }
    kl_err_clear(err);
    kl_sql__plan_reset(plan, KL_PLAN_SUBSCRIBE);
    /* set if the query could be maintained row by row, except for the clock, a sort key or a policy's function */
    plan->has_row_seq = rc == KL_OK && s->n_target_list > 0;
    return bind_rerun(ctx, in, s, plan, err);
}

/* Binds GROUP BY, HAVING and DISTINCT, and integrates window functions with them.
 *
 * All clauses are bound against the rows of FROM, because a group is represented by its first row (exec/stages.h). A
 * separate check then verifies that every expression evaluated after GROUP BY has the same value for all rows of a
 * group. A query that fails this check returns KL_E_UNSUPPORTED, and DuckDB reports the offending column. */
#include "sql/bind/bind_group.h"
#include "sql/bind/bind_list.h"
#include "sql/expr/slots.h"

static enum kl_rc not_native(struct kl_err *err, const char *what) {
    return kl_fail(err, KL_E_UNSUPPORTED, "%s needs the analytical executor", what);
}

/* ---- expressions that are constant within a group ---- */

static bool groups_by_column(const struct kl_binder *b, const struct kl_grouping *g, unsigned relation, int col) {
    for (size_t i = 0; i < g->n_keys; i++) {
        const struct kl_expr *key = g->keys[i];
        int key_col;
        if (key->kind == KL_EXPR_KIND_SLOT && kl_variable_relation(key->index) == relation &&
            kl_sql__slot_column(b, key->index, &key_col) != NULL && key_col == col) {
            return true;
        }
    }
    return false;
}

/* Returns true if a column is constant within a group, because GROUP BY includes its table's primary key or because it
 * belongs to an outer query. */
static bool is_determined(const struct kl_binder *b, const struct kl_grouping *g, const struct kl_expr *slot) {
    int col;
    const struct kl_table *t = kl_sql__slot_column(b, slot->index, &col);
    bool is = t != NULL && kl_table_is_stored(t) && t->n_pk > 0;
    for (size_t i = 0; is && i < t->n_pk; i++) {
        is = groups_by_column(b, g, kl_variable_relation(slot->index), t->pk[i]);
    }
    return is || (b->scope != NULL && !kl_variable_is_of(slot->index, b->scope->own));
}

/* Returns true if e has a single value per group. If `after` is true, e is evaluated after grouping, so aggregate
 * results and volatile functions also have a single value. */
static bool is_grouped(const struct kl_binder *b, const struct kl_grouping *g, const struct kl_expr *e, bool after) {
    if (e == NULL || !(e->flags & (KL_EXPR_ROW | KL_EXPR_VOLATILE))) {
        return true;
    }
    for (size_t i = 0; i < g->n_keys; i++) {
        if (kl_sql__same_expr(g->keys[i], e)) {
            return true;
        }
    }
    if (e->kind == KL_EXPR_KIND_SLOT) {
        return is_determined(b, g, e);
    }
    bool is = after || (e->kind != KL_EXPR_KIND_RESULT && !kl_expr_volatile(e) && !kl_expr__is_set_call(e));
    for (uint32_t i = 0; is && i < e->n_args; i++) {
        is = is_grouped(b, g, e->args[i], after);
    }
    return is;
}

static void count_grouped_order(const struct kl_binder *b, const struct kl_select *sel, struct kl_grouping *g) {
    while (g->n_keys > 0 && g->n_order < sel->n_order && is_grouped(b, g, sel->order[g->n_order].expr, false)) {
        g->n_order++;
    }
}

static bool is_grouped_window(const struct kl_binder *b, const struct kl_grouping *g, const struct kl_window *w) {
    const struct kl_expr *parts[] = {w->call.arg, w->call.second, w->call.filter, w->distance};
    bool is = true;
    for (size_t i = 0; is && i < KL_LEN(parts) + w->n_keys; i++) {
        is = is_grouped(b, g, i < KL_LEN(parts) ? parts[i] : w->keys[i - KL_LEN(parts)].expr, true);
    }
    return is;
}

/* Checks that HAVING, the outputs, ORDER BY, DISTINCT and the windows all have a single value per group. */
static enum kl_rc check_groups(
    const struct kl_binder *b, const struct kl_select *sel, const struct kl_stages *s, struct kl_err *err) {
    bool ok = is_grouped(b, &s->groups, s->having, true);
    for (size_t i = 0; ok && i < sel->n_output; i++) {
        ok = is_grouped(b, &s->groups, sel->output[i], true);
    }
    for (size_t i = 0; ok && i < sel->n_order; i++) {
        ok = is_grouped(b, &s->groups, sel->order[i].expr, true);
    }
    for (size_t i = 0; ok && i < s->distinct.n_keys; i++) {
        ok = is_grouped(b, &s->groups, s->distinct.keys[i], true);
    }
    for (size_t i = 0; ok && i < s->n_windows; i++) {
        ok = is_grouped_window(b, &s->groups, &s->windows[i]);
    }
    return ok ? KL_OK : not_native(err, "a column outside GROUP BY");
}

/* ---- keys ---- */

/* Returns the output column that an unqualified name refers to, or NULL. Sets *ret_twice if a different output has the
 * same name. */
static const struct kl_expr *named_output(const struct kl_select *sel, const PgQuery__Node *n, bool *ret_twice) {
    bool bare = n->node_case == PG_QUERY__NODE__NODE_COLUMN_REF && n->column_ref->n_fields == 1;
    const char *name = bare ? kl_pg__string(n->column_ref->fields[0]) : NULL;
    const struct kl_expr *found = NULL;
    *ret_twice = false;
    for (size_t i = 0; name != NULL && i < sel->n_output; i++) {
        if (kl_slice_eq_str(sel->cols[i].name, name)) {
            *ret_twice |= found != NULL && !kl_sql__same_expr(found, sel->output[i]);
            found = sel->output[i];
        }
    }
    return found;
}

/* Binds a GROUP BY or DISTINCT ON key, which is a position, a name or an expression. In GROUP BY, a name refers to an
 * input column before an output column; in DISTINCT ON, the reverse applies. */
static enum kl_rc bind_key(struct kl_binder *b, const struct kl_select *sel, const PgQuery__Node *n, bool in_group_by,
    const struct kl_expr **ret, struct kl_err *err) {
    struct kl_expr *e;
    bool twice;
    if (n->node_case == PG_QUERY__NODE__NODE_A_CONST) {
        int64_t position = kl_pg__is_integer(n) ? n->a_const->ival->ival : 0;
        *ret = position >= 1 && position <= (int64_t)sel->n_output ? sel->output[position - 1] : NULL;
        return *ret != NULL ? KL_OK : not_native(err, "this constant");
    }
    *ret = named_output(sel, n, &twice);
    if (*ret == NULL) {
        KL_TRY(kl_sql__bind_expr(b, n, &e, err));
        *ret = e;
    } else if (in_group_by && kl_sql__bind_expr(b, n, &e, NULL) == KL_OK && e->flags & KL_EXPR_ROW) {
        *ret = e;
    } else if (twice) {
        return not_native(err, "an ambiguous name");
    }
    return KL_OK;
}

/* Rejects embeddings and volatile expressions as keys, and aggregates in GROUP BY. Keys are reevaluated on the row that
 * represents their group, so they must be deterministic. */
static enum kl_rc check_keys(const struct kl_grouping *g, bool in_group_by, struct kl_err *err) {
    for (size_t i = 0; i < g->n_keys; i++) {
        const struct kl_expr *e = g->keys[i];
        KL_TRY(kl_type_check_comparable(e->type, err));
        if (kl_expr_volatile(e) || e->type.id == KL_T_EMBEDDING || (in_group_by && kl_expr_reads_results(e))) {
            return not_native(err, "this GROUP BY or DISTINCT key");
        }
    }
    return KL_OK;
}

/* Binds the keys of GROUP BY or, if in_group_by is false, of DISTINCT. */
static enum kl_rc bind_keys(
    struct kl_binder *b, const struct kl_select *sel, bool in_group_by, struct kl_grouping *g, struct kl_err *err) {
    const PgQuery__SelectStmt *s = b->stages->select;
    PgQuery__Node *const *items = in_group_by ? s->group_clause : s->distinct_clause;
    size_t n = in_group_by ? s->n_group_clause : s->n_distinct_clause;
    if (n == 1 && (items[0] == NULL || items[0]->node_case == PG_QUERY__NODE__NODE__NOT_SET)) {
        /* DISTINCT without ON groups by all output columns. */
        *g = (struct kl_grouping){.keys = sel->output, .n_keys = sel->n_output};
        count_grouped_order(b, sel, g);
        return g->n_order == sel->n_order ? check_keys(g, false, err) : not_native(err, "this ORDER BY with DISTINCT");
    }
    if (n > 0 && (g->keys = KL_ARENA_ARRAY(b->eb.arena, const struct kl_expr *, n)) == NULL) {
        return kl_sql__no_memory(err);
    }
    for (; g->n_keys < n; g->n_keys++) {
        KL_TRY(bind_key(b, sel, items[g->n_keys], in_group_by, &g->keys[g->n_keys], err));
    }
    return check_keys(g, in_group_by, err);
}

/* ---- windows ---- */

/* Assigns the final indexes to the window function results in e. They follow the aggregate results, whose number is
 * known only after all clauses are bound. */
static void assign_result_indexes(const struct kl_expr *e, size_t n_aggs) {
    if (e->kind == KL_EXPR_KIND_RESULT && e->index >= 2 * KL_RESULTS_MAX) {
        ((struct kl_expr *)e)->index += (unsigned)n_aggs - 2 * KL_RESULTS_MAX;
    }
    for (uint32_t i = 0; i < e->n_args; i++) {
        assign_result_indexes(e->args[i], n_aggs);
    }
}

/* Returns true if a window has a volatile expression. That is unsupported, because a window's expressions may be
 * evaluated several times per row. */
static bool is_volatile_window(const struct kl_window *w) {
    const struct kl_expr *parts[] = {w->call.arg, w->call.second, w->call.filter, w->distance};
    bool is = false;
    for (size_t i = 0; !is && i < KL_LEN(parts) + w->n_keys; i++) {
        const struct kl_expr *e = i < KL_LEN(parts) ? parts[i] : w->keys[i - KL_LEN(parts)].expr;
        is = e != NULL && kl_expr_volatile(e);
    }
    return is;
}

/* Assigns each window function the index of its result, and records whether its sort order matches the previous window
 * or the start of ORDER BY. */
static enum kl_rc finish_windows(
    struct kl_window *windows, const struct kl_stages *s, const struct kl_select *sel, struct kl_err *err) {
    for (size_t i = 0; i < s->n_windows; i++) {
        struct kl_window *w = &windows[i];
        if (is_volatile_window(w)) {
            return not_native(err, "a volatile function in a window");
        }
        w->same_keys = i > 0 && w[-1].n_keys == w->n_keys && kl_sql__same_order(w[-1].keys, w->keys, w->n_keys);
        w->is_order_prefix = w->n_keys <= sel->n_order && kl_sql__same_order(w->keys, sel->order, w->n_keys);
        w->result = (unsigned)(sel->n_aggs + i);
    }
    for (size_t i = 0; i < sel->n_output; i++) {
        assign_result_indexes(sel->output[i], sel->n_aggs);
    }
    for (size_t i = 0; i < sel->n_order; i++) {
        assign_result_indexes(sel->order[i].expr, sel->n_aggs);
    }
    for (size_t i = 0; i < s->distinct.n_keys; i++) {
        assign_result_indexes(s->distinct.keys[i], sel->n_aggs);
    }
    return KL_OK;
}

/* ---- all stages ---- */

/* Adds a default order to a query without ORDER BY. Rows are sorted like the first window, as in PostgreSQL. With a
 * LIMIT, groups are sorted by their keys, so that pagination is consistent and an index may avoid reading all rows. */
static enum kl_rc default_order(
    struct kl_binder *b, const struct kl_stages *s, struct kl_select *sel, struct kl_err *err) {
    const struct kl_window *w = s->n_windows > 0 && s->windows[0].n_keys > 0 ? &s->windows[0] : NULL;
    bool limited = b->stages->select->limit_count != NULL || b->stages->select->limit_offset != NULL;
    if (sel->n_order > 0 || s->distinct.n_keys > 0 || !(limited || (w != NULL && !b->in->unordered))) {
        return KL_OK;
    }
    size_t n = w != NULL ? w->n_keys : s->groups.n_keys;
    if (n > 0 && (sel->order = KL_ARENA_ARRAY(b->eb.arena, struct kl_order_key, n)) == NULL) {
        return kl_sql__no_memory(err);
    }
    for (; sel->n_order < n; sel->n_order++) {
        sel->order[sel->n_order] =
            w != NULL ? w->keys[sel->n_order] : (struct kl_order_key){.expr = s->groups.keys[sel->n_order]};
    }
    return KL_OK;
}

enum kl_rc kl_sql__begin_stages(struct kl_binder *b, const PgQuery__SelectStmt *s, struct kl_err *err) {
    b->stages = KL_ARENA_NEW(b->eb.arena, struct kl_stage_binder);
    if (b->stages == NULL) {
        return kl_sql__no_memory(err);
    }
    b->stages->select = s;
    for (size_t i = 0; s->n_group_clause == 0 && i < s->n_target_list; i++) {
        b->collect_aggs |= kl_sql__has_aggregate(s->target_list[i]->res_target->val);
    }
    /* With GROUP BY or DISTINCT, `*` must omit the system columns _seq and _deleted. */
    if ((s->n_group_clause > 0 || s->n_distinct_clause > 0) && !b->in->declared) {
        struct kl_query_input *in = KL_ARENA_NEW(b->eb.arena, struct kl_query_input);
        if (in == NULL) {
            return kl_sql__no_memory(err);
        }
        *in = *b->in;
        in->declared = true;
        b->in = in;
    }
    return KL_OK;
}

/* Binds DISTINCT, HAVING and GROUP BY into *s, validates the grouping, and completes the order and the windows. */
static enum kl_rc bind_clauses(struct kl_binder *b, struct kl_select *sel, struct kl_stages *s, struct kl_err *err) {
    const PgQuery__SelectStmt *select = b->stages->select;
    KL_TRY(bind_keys(b, sel, false, &s->distinct, err));
    b->stages->no_windows = true;
    if (select->having_clause != NULL) {
        struct kl_expr *having;
        KL_TRY(kl_sql__bind_condition(b, select->having_clause, "HAVING", &having, err));
        s->having = having;
    }
    b->stages->no_aggregates = true;
    KL_TRY(bind_keys(b, sel, true, &s->groups, err));
    sel->aggs = b->aggs;
    sel->n_aggs = b->n_aggs;
    s->windows = b->stages->windows;
    s->n_windows = b->stages->n_windows;
    s->grouped = s->groups.n_keys > 0 || s->having != NULL || sel->n_aggs > 0;
    if (s->grouped) {
        KL_TRY(check_groups(b, sel, s, err));
    }
    KL_TRY(default_order(b, s, sel, err));
    count_grouped_order(b, sel, &s->groups);
    count_grouped_order(b, sel, &s->distinct);
    if (s->n_windows == 0 && select->n_window_clause > 0) {
        return not_native(err, "a window that is not used");
    }
    return s->n_windows > 0 ? finish_windows(b->stages->windows, s, sel, err) : KL_OK;
}

enum kl_rc kl_sql__bind_stages(struct kl_binder *b, struct kl_select *sel, struct kl_err *err) {
    struct kl_stages s = {0};
    b->collect_aggs = false;
    KL_TRY(bind_clauses(b, sel, &s, err));
    b->stages = NULL;
    bool expands = b->scope != NULL && b->scope->has_set_calls;
    if (s.grouped && s.groups.n_keys == 0 && !expands) { /* a single result row needs no sort or DISTINCT */
        sel->n_order = s.distinct.n_keys = s.distinct.n_order = 0;
    }
    sel->n_order_requested = sel->n_order;
    if (s.groups.n_keys == 0 && s.having == NULL && s.n_windows == 0 && s.distinct.n_keys == 0) {
        return KL_OK;
    }
    struct kl_stages *copy = KL_ARENA_NEW(b->eb.arena, struct kl_stages);
    if (copy == NULL) {
        return kl_sql__no_memory(err);
    }
    *copy = s;
    sel->stages = copy;
    return KL_OK;
}

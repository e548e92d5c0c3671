/* Binds GROUP BY, HAVING and DISTINCT, and integrates window functions with them.
 *
 * All clauses are bound against the rows of FROM, because a group is represented by its first row (exec/stages.h). A
 * separate check then verifies that every expression evaluated after GROUP BY has the same value for all rows of a
 * group. */
#include "sql/bind/bind_group.h"
#include "catalog/pg_relations.h"
#include "sql/bind/bind_list.h"
#include "sql/expr/domain_check.h"
#include "sql/expr/key.h"
#include "sql/plan/earlier_rows.h"

#define KEY_STEPS 30 /* cost of comparing an expression with a key */

/* ---- expressions that are constant within a group ---- */

static bool is_in_all_sets(const struct kl_grouping *g, size_t key) {
    bool is = true;
    for (size_t i = 0; is && i < g->n_sets; i++) {
        is = g->sets[i] >> key & 1;
    }
    return is;
}

static bool groups_by_column(const struct kl_binder *b, const struct kl_grouping *g, unsigned relation, int col) {
    for (size_t i = 0; i < g->n_keys; i++) {
        const struct kl_expr *key = g->keys[i];
        int key_col;
        if (key->kind == KL_EXPR_KIND_CAST && key->type.pg == KL_PG_OID && kl_type_is_integer(key->args[0]->type.id)) {
            key = key->args[0]; /* the columns of catalog relations are read through a cast */
        }
        if (key->kind == KL_EXPR_KIND_SLOT && kl_variable_relation(key->index) == relation &&
            kl_sql__slot_column(b, key->index, &key_col) != NULL && key_col == col && is_in_all_sets(g, i)) {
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
    bool is = t != NULL && kl_table_is_stored(t) && t->n_pk > 0 &&
              !(b->ctx != NULL && b->ctx->as_of && kl_table_may_read_duplicates(t));
    for (size_t i = 0; is && i < t->n_pk; i++) {
        is = groups_by_column(b, g, kl_variable_relation(slot->index), t->pk[i]);
    }
    if (t != NULL && kl_table_is_pg_relation(t) && (col = kl_table_col(t, KL_S("oid"))) >= 0) {
        is = groups_by_column(b, g, kl_variable_relation(slot->index), col);
    }
    return is || (b->scope != NULL && !kl_variable_is_of(slot->index, b->scope->own));
}

/* Returns true if e has the same value for all input rows of a group. */
static bool is_grouped(const struct kl_binder *b, const struct kl_grouping *g, const struct kl_expr *e) {
    if (!(e->flags & (KL_EXPR_ROW | KL_EXPR_VOLATILE)) || kl_sql__find_key(g, e) < g->n_keys) {
        return true;
    }
    if (e->kind == KL_EXPR_KIND_SLOT) {
        return is_determined(b, g, e);
    }
    bool is = e->kind != KL_EXPR_KIND_RESULT && !kl_expr_volatile(e) && !kl_expr__is_set_call(e);
    for (uint32_t i = 0; is && i < e->n_args; i++) {
        is = is_grouped(b, g, e->args[i]);
    }
    return is;
}

static void count_grouped_order(const struct kl_binder *b, const struct kl_select *sel, struct kl_grouping *g) {
    while (g->n_keys > 0 && g->n_order < sel->n_order && is_grouped(b, g, sel->order[g->n_order].expr)) {
        g->n_order++;
    }
}

/* ---- expressions that are evaluated after grouping ---- */

/* Returns false if the keys may contain parameters whose types are being inferred. The first use of such a parameter is
 * bound differently from later ones, so the keys are matched only when the statement is bound for execution. */
static bool can_match_keys(const struct kl_binder *b, const struct kl_grouping *g) {
    bool can = true;
    for (size_t i = 0; can && b->eb.inferred != NULL && b->n_types > 0 && i < g->n_keys; i++) {
        can = !(g->keys[i]->flags & KL_EXPR_STATEMENT);
    }
    return can;
}

/* Returns the position at which e was first written, or 0. */
static int position_of(const struct kl_binder *b, const struct kl_expr *e) {
    int position = 0;
    for (const struct kl_stage_reference *r = b->stages->references; r != NULL; r = r->next) {
        position = r->expr == e ? r->position : position;
    }
    return position;
}

static enum kl_rc fail_ungrouped(const struct kl_binder *b, const struct kl_expr *slot, struct kl_err *err) {
    int col;
    const struct kl_table *t = kl_sql__slot_column(b, slot->index, &col);
    struct kl_slice name = t != NULL ? kl_sql__sink_col(t, col).name : KL_S("?column?");
    for (size_t i = 0; b->scope != NULL && i < b->scope->n_columns; i++) {
        name = b->scope->columns[i]->expr == slot ? b->scope->columns[i]->result_col.name : name;
    }
    return kl_fail_state_at(err, KL_E_EXEC, KL_STATE_GROUPING_ERROR, position_of(b, slot),
        "column \"%.*s\" must appear in the GROUP BY clause or be used in an aggregate function", KL_FMT(name));
}

/* Checks that *expr, which may be NULL, has a single value per group. Replaces it with a copy if it contains keys that
 * the group's first row does not provide, or aggregates that a subquery calls. */
static enum kl_rc resolve(
    struct kl_binder *b, const struct kl_grouping *g, const struct kl_expr **expr, struct kl_err *err) {
    const struct kl_expr *e = *expr;
    struct kl_expr *copy = NULL;
    if (e == NULL) {
        return KL_OK;
    }
    KL_TRY(kl_sql__work(1 + KEY_STEPS * g->n_keys + g->n_sets, err));
    size_t key = kl_sql__find_key(g, e);
    if (key < g->n_keys) {
        const struct kl_agg stored = {.kind = KL_AGG_KEY, .arg = g->keys[key], .type = e->type, .key = (unsigned)key};
        return is_in_all_sets(g, key) && !kl_expr_volatile(e)
                   ? KL_OK
                   : kl_sql__add_aggregate(b, &stored, (struct kl_expr **)expr, err);
    }
    if (e->kind == KL_EXPR_KIND_SLOT) {
        if (kl_sql__reads_relation(e, b->stages->results)) {
            return kl_expr_result(&b->eb, kl_variable_column(e->index), e->type, true, (struct kl_expr **)expr, err);
        }
        return is_determined(b, g, e) || !can_match_keys(b, g) ? KL_OK : fail_ungrouped(b, e, err);
    }
    for (uint32_t i = 0; e->flags & (KL_EXPR_ROW | KL_EXPR_VOLATILE) && i < e->n_args; i++) {
        const struct kl_expr *arg = e->args[i];
        KL_TRY(arg->flags & (KL_EXPR_ROW | KL_EXPR_VOLATILE) ? resolve(b, g, &arg, err) : KL_OK);
        if (arg == e->args[i]) {
            continue;
        }
        if (copy == NULL) {
            KL_TRY(kl_expr__node(&b->eb, e->kind, e->type, e->args, e->n_args, &copy, err));
            struct kl_expr **args = copy->args;
            *copy = *e;
            copy->args = args;
            copy->flags |= KL_EXPR_ROW | KL_EXPR_NULLABLE;
            *expr = copy;
        }
        copy->args[i] = (struct kl_expr *)arg;
    }
    return KL_OK;
}

static enum kl_rc resolve_order(
    struct kl_binder *b, const struct kl_grouping *g, const struct kl_order_key *keys, size_t n, struct kl_err *err) {
    for (size_t i = 0; i < n; i++) {
        KL_TRY(resolve(b, g, (const struct kl_expr **)&keys[i].expr, err));
    }
    return KL_OK;
}

/* Checks the arguments that are evaluated once per group: those of GROUPING(), and the fractions of percentiles. */
static enum kl_rc resolve_aggregate(struct kl_binder *b, const struct kl_grouping *g, size_t i, struct kl_err *err) {
    struct kl_agg *agg = &b->aggs[i];
    const struct kl_expr *fraction = agg->second;
    if (agg->kind == KL_AGG_GROUPING && (agg->key = (unsigned)kl_sql__find_key(g, agg->arg)) == g->n_keys &&
        can_match_keys(b, g)) {
        return kl_fail_state_at(err, KL_E_EXEC, KL_STATE_GROUPING_ERROR, position_of(b, agg->arg),
            "arguments to GROUPING must be grouping expressions of the associated query level");
    }
    KL_TRY(kl_agg_is_ordered_set(agg->kind) ? resolve(b, g, &fraction, err) : KL_OK);
    return fraction == b->aggs[i].second
               ? KL_OK
               : kl_fail(err, KL_E_UNSUPPORTED, "the fraction of a percentile cannot depend on a grouping set");
}

/* Resolves the outputs, HAVING, ORDER BY, DISTINCT and the windows of a grouped query. */
static enum kl_rc resolve_clauses(struct kl_binder *b, struct kl_select *sel, struct kl_stages *s, struct kl_err *err) {
    const struct kl_grouping *g = &s->groups;
    for (size_t i = 0; i < sel->n_output; i++) {
        const struct kl_expr *before = sel->output[i];
        KL_TRY(resolve(b, g, &sel->output[i], err));
        if (sel->output[i] != before) {
            ((struct kl_sink_col *)sel->cols)[i].flags = 0;
            KL_TRY(kl_expr_set_domain(&b->eb, before->domain, (struct kl_expr **)&sel->output[i], err));
        }
    }
    KL_TRY(resolve(b, g, &s->having, err));
    for (size_t i = 0; i < s->distinct.n_keys; i++) {
        KL_TRY(resolve(b, g, &s->distinct.keys[i], err));
    }
    for (size_t i = 0; i < s->n_windows; i++) {
        struct kl_window *w = &b->stages->windows[i];
        const struct kl_expr **parts[] = {&w->call.arg, &w->call.second, &w->call.filter, &w->distance};
        for (size_t k = 0; k < KL_LEN(parts); k++) {
            KL_TRY(resolve(b, g, parts[k], err));
        }
        KL_TRY(resolve_order(b, g, w->keys, w->n_keys, err));
        KL_TRY(resolve_order(b, g, w->call.order, w->call.n_order, err));
    }
    for (size_t i = 0; i < b->n_aggs; i++) {
        KL_TRY(resolve_aggregate(b, g, i, err));
    }
    return resolve_order(b, g, sel->order, sel->n_order, err);
}

/* Replaces each volatile DISTINCT key with lag(key, 0) OVER (), so that the value that is compared is also the one that
 * is sorted and returned. */
static enum kl_rc store_volatile_keys(
    struct kl_binder *b, struct kl_select *sel, struct kl_grouping *g, struct kl_err *err) {
    for (size_t i = 0; i < g->n_keys; i++) {
        const struct kl_expr *key = g->keys[i];
        struct kl_expr *zero, *stored;
        if (!kl_expr_volatile(key)) {
            continue;
        }
        KL_TRY(kl_expr_const(&b->eb, kl_val_i64(0), &zero, err));
        const struct kl_window w = {.kind = KL_WINDOW_LAG, .call = {.arg = key, .type = key->type}, .distance = zero};
        KL_TRY(kl_sql__add_window(b, &w, &stored, err));
        g->keys[i] = stored;
        for (size_t k = 0; k < sel->n_output + sel->n_order; k++) {
            const struct kl_expr **e = k < sel->n_output ? &sel->output[k] : &sel->order[k - sel->n_output].expr;
            *e = *e == key ? stored : *e;
        }
    }
    return KL_OK;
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

/* Returns true if a window has a volatile expression. Its results must then be computed only once. */
static bool is_volatile_window(const struct kl_window *w) {
    const struct kl_expr *parts[] = {
        w->call.arg, w->call.second, w->call.filter, w->distance, w->start.offset, w->end.offset};
    bool is = false;
    for (size_t i = 0; !is && i < KL_LEN(parts) + w->n_keys; i++) {
        const struct kl_expr *e = i < KL_LEN(parts) ? parts[i] : w->keys[i - KL_LEN(parts)].expr;
        is = e != NULL && kl_expr_volatile(e);
    }
    return is;
}

/* Assigns each window function the index of its result, and records whether its sort order matches the previous window
 * or the start of ORDER BY. */
static void finish_windows(struct kl_window *windows, const struct kl_stages *s, const struct kl_select *sel) {
    for (size_t i = 0; i < s->n_windows; i++) {
        struct kl_window *w = &windows[i];
        if (w->call.arg != NULL) {
            assign_result_indexes(w->call.arg, sel->n_aggs);
        }
        w->same_keys = i > 0 && w[-1].n_keys == w->n_keys && kl_sql__same_order(w[-1].keys, w->keys, w->n_keys);
        w->is_order_prefix =
            !is_volatile_window(w) && w->n_keys <= sel->n_order && kl_sql__same_order(w->keys, sel->order, w->n_keys);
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
}

/* ---- all stages ---- */

/* Adds a default order to a query without ORDER BY. Rows are sorted like the first window, as in PostgreSQL. With a
 * LIMIT, groups are sorted by their keys, so that pagination is consistent and an index may avoid reading all rows.
 * Grouping sets are sorted too, which puts each total after its details. */
static enum kl_rc default_order(
    struct kl_binder *b, const struct kl_stages *s, struct kl_select *sel, struct kl_err *err) {
    const struct kl_window *w =
        s->n_windows > 0 && s->windows[0].n_keys > 0 && !is_volatile_window(s->windows) ? &s->windows[0] : NULL;
    bool limited = b->stages->select->limit_count != NULL || b->stages->select->limit_offset != NULL;
    if (sel->n_order > 0 || s->distinct.n_keys > 0 ||
        !(limited || ((w != NULL || s->groups.n_sets > 0) && !b->in->unordered))) {
        return KL_OK;
    }
    size_t n = w != NULL ? w->n_keys : s->groups.n_keys;
    KL_TRY_ALLOC(n == 0 || (sel->order = KL_ARENA_ARRAY(b->eb.arena, struct kl_order_key, n)) != NULL, err);
    for (; sel->n_order < n; sel->n_order++) {
        sel->order[sel->n_order] =
            w != NULL ? w->keys[sel->n_order] : (struct kl_order_key){.expr = s->groups.keys[sel->n_order]};
        KL_TRY(kl_expr_key(&b->eb, KL_KEY_EQUALITY, (struct kl_expr **)&sel->order[sel->n_order].expr, err));
    }
    return KL_OK;
}

enum kl_rc kl_sql__begin_stages(struct kl_binder *b, const PgQuery__SelectStmt *s, struct kl_err *err) {
    b->stages = KL_ARENA_NEW(b->eb.arena, struct kl_stage_binder);
    KL_TRY_ALLOC(b->stages != NULL, err);
    b->stages->select = s;
    b->stages->bind_window = kl_sql__bind_window;
    KL_TRY(kl_sql__bind_named_windows(b, err));
    for (size_t i = 0; s->n_group_clause == 0 && i < s->n_target_list; i++) {
        b->collect_aggs |= kl_sql__has_aggregate(s->target_list[i]->res_target->val);
    }
    /* With GROUP BY or DISTINCT, `*` must omit the system columns _seq and _deleted. */
    if ((s->n_group_clause > 0 || s->n_distinct_clause > 0) && !b->in->declared) {
        struct kl_query_input *in = KL_ARENA_NEW(b->eb.arena, struct kl_query_input);
        KL_TRY_ALLOC(in != NULL, err);
        *in = *b->in;
        in->declared = true;
        b->in = in;
    }
    return KL_OK;
}

/* Binds DISTINCT, HAVING and GROUP BY into *s, validates the grouping, and completes the order and the windows. */
static enum kl_rc bind_clauses(struct kl_binder *b, struct kl_select *sel, struct kl_stages *s, struct kl_err *err) {
    const PgQuery__SelectStmt *select = b->stages->select;
    KL_TRY(kl_sql__bind_distinct(b, sel, &s->distinct, err));
    b->stages->no_windows = "HAVING";
    if (select->having_clause != NULL) {
        struct kl_expr *having;
        KL_TRY(kl_sql__bind_condition(b, select->having_clause, "HAVING", &having, err));
        s->having = having;
    }
    b->stages->no_aggregates = b->stages->no_windows = "GROUP BY";
    KL_TRY(kl_sql__bind_group_by(b, sel, &s->groups, err));
    KL_TRY(store_volatile_keys(b, sel, &s->distinct, err));
    s->windows = b->stages->windows;
    s->n_windows = b->stages->n_windows;
    s->grouped = select->n_group_clause > 0 || s->having != NULL || b->n_aggs > 0;
    KL_TRY(default_order(b, s, sel, err));
    if (s->grouped) {
        KL_TRY(resolve_clauses(b, sel, s, err));
    }
    sel->aggs = b->aggs;
    sel->n_aggs = b->n_aggs;
    count_grouped_order(b, sel, &s->groups);
    count_grouped_order(b, sel, &s->distinct);
    if (kl_sql__is_plain_distinct(select) && s->distinct.n_order < sel->n_order && select->n_sort_clause > 0 &&
        can_match_keys(b, &s->distinct)) {
        const PgQuery__Node *item = select->sort_clause[KL_MIN(s->distinct.n_order, select->n_sort_clause - 1)];
        return kl_fail_state_at(err, KL_E_EXEC, KL_STATE_INVALID_COLUMN_REFERENCE,
            kl_sql__at(b, kl_pg__leftmost(item->sort_by->node)),
            "for SELECT DISTINCT, ORDER BY expressions must appear in select list");
    }
    if (s->n_windows > 0) {
        finish_windows(b->stages->windows, s, sel);
    }
    return KL_OK;
}

enum kl_rc kl_sql__bind_stages(struct kl_binder *b, struct kl_select *sel, struct kl_err *err) {
    struct kl_stages s = {0};
    b->collect_aggs = false;
    KL_TRY(bind_clauses(b, sel, &s, err));
    b->stages = NULL;
    bool expands = b->scope != NULL && b->scope->has_set_calls;
    if (s.grouped && kl_grouping_is_single(&s.groups) && !expands) { /* a single result row needs no sort or DISTINCT */
        sel->n_order = s.distinct.n_keys = s.distinct.n_order = 0;
    }
    sel->n_order_requested = sel->n_order;
    if (kl_grouping_is_single(&s.groups) && s.grouped == (sel->n_aggs > 0) && s.having == NULL && s.n_windows == 0 &&
        s.distinct.n_keys == 0) {
        return KL_OK;
    }
    struct kl_stages *copy = KL_ARENA_NEW(b->eb.arena, struct kl_stages);
    KL_TRY_ALLOC(copy != NULL, err);
    *copy = s;
    sel->stages = copy;
    return KL_OK;
}

/* Binds INSERT: its target columns and the source of their values. A VALUES list of native expressions gets one
 * expression for each cell. Casts to the column's type, defaults and NOT NULL checks are applied when the row is built
 * (write_row.c), because a cell's type may be unknown until its value is available. Any other source is bound as a
 * query whose columns correspond to the targets (bind_source.c). */
#include "catalog/account_table.h"
#include "sql/plan/insert_owners.h"
#include "sql/statement/write.h"

/* Resolves one target column to its index. Rejects system columns and unknown columns. */
static enum kl_rc bind_target(struct kl_binder *b, const PgQuery__ResTarget *r, uint16_t *ret, struct kl_err *err) {
    struct kl_slice name = kl_pg__slice(r->name);
    int at = kl_sql__at(b, r->location), col = kl_sql__column(b->table, name);
    if (r->n_indirection > 0) {
        return kl_fail_at(err, KL_E_UNSUPPORTED, at, "cannot assign to a part of column \"%.*s\"", KL_FMT(name));
    }
    if (col < 0 && kl_column_is_reserved(name)) {
        return kl_fail_at(
            err, KL_E_INVALID_SQL, at, "column \"%.*s\" is a system column and cannot be written", KL_FMT(name));
    }
    if (col < 0) {
        kl_sql__no_column(b->table, KL_SLICE_NONE, name, at, err);
        char hint[sizeof(err->hint)] = "";
        if (err) {
            memcpy(hint, err->hint, sizeof(hint));
        }
        kl_fail_state_at(err, KL_E_EXEC, KL_STATE_UNDEFINED_COLUMN, at, "Column '%.*s' does not exist", KL_FMT(name));
        if (kl_table_has_accounts(
                b->table)) { /* a seed script names Supabase's other columns, and no name would work */
            kl_err_hint(err, "Use CREATE USER instead of inserting into auth.users.");
        } else if (hint[0]) {
            kl_err_hint(err, "%s", hint);
        }
        return KL_E_EXEC;
    }
    *ret = (uint16_t)col;
    return KL_OK;
}

/* Fills ins->targets with the listed columns, or with all columns of the table if there is no list. Rejects
 * duplicates. */
static enum kl_rc bind_targets(
    struct kl_binder *b, const PgQuery__InsertStmt *s, struct kl_plan_insert *ins, struct kl_err *err) {
    const struct kl_table *t = b->table;
    size_t n = s->n_cols > 0 ? s->n_cols : t->n_cols;
    bool *seen = KL_ARENA_ARRAY(b->eb.arena, bool, t->n_cols + 1);
    ins->targets = KL_ARENA_ARRAY(b->eb.arena, uint16_t, n + 1);
    KL_TRY_ALLOC(ins->targets && seen, err);
    for (size_t i = 0; i < n; i++) {
        ins->targets[i] = (uint16_t)i;
        if (s->n_cols > 0) {
            const PgQuery__ResTarget *r = s->cols[i]->res_target;
            KL_TRY(bind_target(b, r, &ins->targets[i], err));
            if (seen[ins->targets[i]]) {
                return kl_fail_state_at(err, KL_E_INVALID_SQL, KL_STATE_DUPLICATE_COLUMN, kl_sql__at(b, r->location),
                    "column \"%s\" specified more than once", r->name);
            }
            seen[ins->targets[i]] = true;
        }
    }
    ins->n_targets = n;
    return KL_OK;
}

static int error_position(const struct kl_binder *b, const PgQuery__Node *n) {
    if (!n) {
        return kl_sql__at(b, -1);
    }
    bool is_target = n->node_case == PG_QUERY__NODE__NODE_RES_TARGET;
    return kl_sql__at(b, is_target ? n->res_target->location : kl_pg__leftmost(n));
}

/* Returns the expression at index n of the first VALUES row or of the select list, or NULL if there is none. */
static const PgQuery__Node *source_value(const PgQuery__InsertStmt *s, size_t n) {
    const PgQuery__SelectStmt *q = s->select_stmt->select_stmt;
    const PgQuery__List *row = q->n_values_lists > 0 ? q->values_lists[0]->list : NULL;
    if (row) {
        return n < row->n_items ? row->items[n] : NULL;
    }
    return n < q->n_target_list ? q->target_list[n]->res_target->val : NULL;
}

/* Checks the number of values in a row against the target columns. If the statement has no column list, only the first
 * `width` columns remain as targets. */
static enum kl_rc set_width(const struct kl_binder *b, const PgQuery__InsertStmt *s, size_t width,
    struct kl_plan_insert *ins, struct kl_err *err) {
    if (width > ins->n_targets) {
        return kl_fail_at(err, KL_E_INVALID_SQL, error_position(b, source_value(s, ins->n_targets)),
            "INSERT has more expressions than target columns");
    }
    if (width < ins->n_targets && s->n_cols > 0) {
        return kl_fail_at(err, KL_E_INVALID_SQL, error_position(b, s->cols[width]),
            "INSERT has more target columns than expressions");
    }
    ins->n_targets = width;
    return KL_OK;
}

/* ---- VALUES ---- */
static enum kl_rc bind_cells(
    struct kl_binder *b, const PgQuery__SelectStmt *v, struct kl_plan_insert *ins, struct kl_err *err) {
    ins->n_rows = v->n_values_lists;
    ins->cells = KL_ARENA_ARRAY(b->eb.arena, const struct kl_expr *, ins->n_rows * ins->n_targets + 1);
    KL_TRY_ALLOC(ins->cells, err);
    for (size_t r = 0; r < ins->n_rows; r++) {
        const PgQuery__List *row = v->values_lists[r]->list;
        for (size_t i = 0; i < row->n_items; i++) {
            struct kl_expr *e = NULL;
            if (!kl_pg__is_default(row->items[i])) {
                KL_TRY(kl_sql__bind_expr(b, row->items[i], &e, err));
            }
            kl_expr_expect_assigned(&b->eb, e, b->plan->table->cols[ins->targets[i]].type);
            ins->cells[r * ins->n_targets + i] = e;
        }
    }
    return KL_OK;
}

/* ---- A query as the source ---- */
static enum kl_rc by_query(
    struct kl_binder *b, const PgQuery__InsertStmt *s, struct kl_plan_insert *ins, struct kl_err *err) {
    PgQuery__SelectStmt *source;
    struct kl_plan *query;
    b->plan->n_derived = 0; /* discard the state left by the failed attempt */
    KL_TRY(kl_sql__insert_source(b, s, ins, &source, err));
    struct kl_query_input in = *b->in;
    in.unordered = in.declared = true;
    in.target = b->table;
    in.targets = ins->targets;
    in.n_targets = ins->n_targets;
    KL_TRY(kl_sql__new_select(b->ctx, &in, source, &query, err));
    b->plan->write->query = query;
    ins->cells = NULL;
    ins->n_rows = 0;
    return set_width(b, s, query->select->n_output - kl_insert_owners(b->plan)->lists_defaults, ins, err);
}

static bool is_plain_list(const PgQuery__InsertStmt *s, const PgQuery__SelectStmt *v) {
    return v->n_values_lists > 0 && !s->with_clause && v->n_sort_clause == 0 && !v->limit_count && !v->limit_offset &&
           !v->with_clause;
}

/* Binds the source of the rows: natively for a plain VALUES list if possible, and otherwise as a query. */
static enum kl_rc bind_rows(
    struct kl_binder *b, const PgQuery__InsertStmt *s, struct kl_plan_insert *ins, struct kl_err *err) {
    const PgQuery__SelectStmt *v = s->select_stmt->select_stmt;
    struct kl_err native = {0};
    if (!is_plain_list(s, v)) {
        return by_query(b, s, ins, err);
    }
    for (size_t r = 1; r < v->n_values_lists; r++) {
        if (v->values_lists[r]->list->n_items != v->values_lists[0]->list->n_items) {
            return kl_fail(err, KL_E_INVALID_SQL, "VALUES lists must all be the same length");
        }
    }
    KL_TRY(set_width(b, s, v->values_lists[0]->list->n_items, ins, err));
    b->no_columns = "VALUES";
    enum kl_rc rc = bind_cells(b, v, ins, &native);
    b->no_columns = NULL;
    /* If a value has no native implementation, run the VALUES list as in INSERT ... SELECT. That needs the statement's
     * original text, because the normalized text for the plan cache may contain only the first row. */
    if (rc == KL_E_UNSUPPORTED && b->plain && !b->ctx->forbids_source_query) {
        return by_query(b, s, ins, err);
    }
    if (rc != KL_OK && err) {
        *err = native;
    }
    return rc;
}

/* Rejects a value for a GENERATED ALWAYS column, unless the statement has OVERRIDING SYSTEM VALUE. */
static enum kl_rc check_identities(
    const struct kl_table *t, const PgQuery__InsertStmt *s, const struct kl_plan_insert *ins, struct kl_err *err) {
    const PgQuery__OverridingKind overriding = s->override;
    if (overriding == PG_QUERY__OVERRIDING_KIND__OVERRIDING_USER_VALUE) {
        return kl_sql__unavailable(err, "INSERT ... OVERRIDING USER VALUE");
    }
    for (size_t i = 0; overriding != PG_QUERY__OVERRIDING_KIND__OVERRIDING_SYSTEM_VALUE && i < ins->n_targets; i++) {
        const PgQuery__SelectStmt *source = s->select_stmt->select_stmt;
        if (source->n_values_lists == 0 || kl_sql__count_defaults(source, i) < source->n_values_lists) {
            KL_TRY(kl_sql__may_assign(&t->cols[ins->targets[i]], err));
        }
    }
    return KL_OK;
}

enum kl_rc kl_sql__bind_insert(struct kl_binder *b, PgQuery__InsertStmt *s, struct kl_err *err) {
    struct kl_insert_owners *owners = KL_ARENA_NEW(b->eb.arena, struct kl_insert_owners);
    KL_TRY_ALLOC(owners, err);
    struct kl_plan_insert *ins = &owners->insert;
    owners->selects = s->select_stmt && s->select_stmt->select_stmt->n_values_lists == 0;
    b->plan->kind = KL_PLAN_INSERT;
    b->plan->insert = ins;
    KL_TRY(kl_sql__open_target(b, s->relation, "insert", err));
    KL_TRY(bind_targets(b, s, ins, err));
    KL_TRY(kl_sql__open_write(b, err));
    if (s->select_stmt) {
        KL_TRY(bind_rows(b, s, ins, err));
    } else { /* INSERT ... DEFAULT VALUES has no source of rows */
        ins->n_targets = 0;
        ins->n_rows = 1;
    }
    KL_TRY(check_identities(b->table, s, ins, err));
    ins->stride = ins->n_rows == 1 && !b->plain ? b->n_types : 0;
    if (s->on_conflict_clause) {
        KL_TRY(kl_sql__bind_conflict(b, s, &ins->conflict, err));
    }
    const struct kl_returning returning = {.list = s->returning_list, .n = s->n_returning_list, .with = s->with_clause};
    KL_TRY(kl_sql__bind_returning(b, &returning, err));
    return kl_sql__bind_write_policies(b, err);
}

enum kl_rc kl_sql__bind_insert_action(struct kl_binder *b, struct kl_binder *values,
    const PgQuery__MergeWhenClause *clause, struct kl_plan_insert **ret, struct kl_err *err) {
    struct kl_insert_owners *owners = KL_ARENA_NEW(b->eb.arena, struct kl_insert_owners);
    KL_TRY_ALLOC(owners != NULL, err);
    *ret = &owners->insert;

    /* The action is bound like an INSERT of one row. DEFAULT VALUES is a row without values. */
    PgQuery__Node row = {.list = &(PgQuery__List){.n_items = clause->n_values, .items = clause->values}}, *rows = &row;
    PgQuery__SelectStmt list = {.n_values_lists = 1, .values_lists = &rows};
    const PgQuery__InsertStmt s = {.n_cols = clause->n_target_list,
        .cols = clause->target_list,
        .override = clause->override,
        .select_stmt = &(PgQuery__Node){.select_stmt = &list}};
    KL_TRY(bind_targets(b, &s, *ret, err));
    for (size_t i = 0; i < clause->n_values; i++) {
        if (kl_pg__is_star(clause->values[i], NULL)) {
            return kl_sql__unavailable(err, "* in the INSERT action of MERGE");
        }
    }
    KL_TRY(set_width(b, &s, clause->n_values, *ret, err));
    KL_TRY(bind_cells(values, &list, *ret, err));
    return check_identities(b->table, &s, *ret, err);
}

/* Searches for the data that a DDL statement would destroy. See losses.h. */
#include "ddl/losses.h"

#include "request/groups/validation.h"
#include "request/lock_tables.h"
#include "request/migration/migration.h"
#include "sql/settings/migration.h"
#include "storage/history/in_use.h"
#include "storage/scan/walk_rows.h"
#include "storage/writer/shard_map.h"

/* Runs a task whose input is the table's id in all Raft groups. Returns KL_E_EXISTS if it has found a row. */
static enum kl_rc search_groups(struct kl__run *r, const struct kl__task_kind *kind, struct kl_slice subject,
    const struct kl_table *t, struct kl_err *err) {
    char bytes[8];
    struct kl_buf input = kl_buf_on(bytes, sizeof(bytes));
    kl_buf_le32(&input, t->id);
    return kl__run_task(r, kind, subject, kl_buf_view(&input), err);
}

/* ---- the rows of other accounts ---- */

static bool drops_tables_implicitly(const struct kl_plan *p) {
    return p->kind == KL_PLAN_DROP_NAMESPACE && !p->cascade && !p->only_empty;
}

static enum kl_rc reject_other_users(struct kl__run *r, struct kl_table *t, struct kl_slice user, struct kl_err *err) {
    bool found = false;
    enum kl_rc rc = kl__is_sharded(r->engine) ? search_groups(r, &kl__other_users_task, user, t, err)
                                              : kl__table_has_other_users(r->engine, t, user, &found, err);
    if (!found && rc != KL_E_EXISTS) {
        return rc;
    }
    kl_err_clear(err);
    kl_fail_state(err, KL_E_EXEC, KL_STATE_DEPENDENT_OBJECTS_STILL_EXIST,
        "cannot drop namespace %s, because other accounts have rows in USER table %s", t->ns, t->qualified.ptr);
    kl_err_hint(err, "Add CASCADE to delete the rows of all users.");
    return KL_E_EXEC;
}

static enum kl_rc check_namespace(struct kl__run *r, const struct kl__stmt *s, struct kl_err *err) {
    kl_auto_cat *cat = kl_catalog_acquire(kl__run_catalog(r));
    const struct kl_namespace *space = kl_cat_namespace(cat, s->bound.plan->name);
    for (size_t i = 0; space != NULL && i < kl_cat_n_tables(cat); i++) {
        struct kl_table *t = kl_cat_table_at(cat, i);
        if (t->type == KL_TABLE_USER && strcmp(t->ns, space->name) == 0) {
            KL_TRY(reject_other_users(r, t, s->session.user, err));
        }
    }
    return KL_OK;
}

/* ---- history ---- */

/* Returns true if the value that a column has in rows that predate it does not fit `type`, so that the catalog would
 * discard that value. */
static bool discards_missing_value(const struct kl_column *c, struct kl_type type) {
    struct kl_val converted;
    kl_auto_arena arena;
    kl_arena_init(&arena, 0);
    return !c->missing.null && kl_val_cast(&c->missing, type, KL_CAST_EXPLICIT, &arena, &converted, NULL) == KL_E_TYPE;
}

/* Returns true for a type change without DISCARD HISTORY that cannot be applied to earlier row versions. */
static bool discards_history(const struct kl_plan *p) {
    if (p->kind != KL_PLAN_ALTER_TABLE || p->table == NULL || p->alter->op != KL_ALTER_TYPE || p->alter->force ||
        !kl_table_is_stored(p->table)) {
        return false;
    }
    const struct kl_alter *a = p->alter;
    const struct kl_column *c = &p->table->cols[kl_table_col(p->table, a->column)];
    bool keeps_values = kl_type_is_integer(c->type.id) && kl_type_is_integer(a->type.id);
    bool rebuilds_key = a->changes_keys && c->pk_pos > 0 && !keeps_values;
    return p->text.len > 0 || rebuilds_key || discards_missing_value(c, a->type);
}

/* Fails if the table has committed history that AS OF or UNDO can still use. */
static enum kl_rc check_history(struct kl__run *r, const struct kl_plan *p, struct kl_err *err) {
    if (kl_session_discards_history(&r->request->session)) {
        return KL_OK;
    }
    kl_auto_cat *cat = kl_catalog_acquire(r->engine->options.catalog);
    struct kl_table *committed = kl_cat_table_by_id(cat, p->table->id);
    if (committed == NULL || (p->table->options.history_seconds == 0 && committed->options.history_seconds > 0)) {
        return KL_OK; /* the transaction has created the table, or has turned its history off */
    }
    if (kl__is_sharded(r->engine) && !kl_table_is_shared(committed) && (p->alter->changes_keys || p->text.len > 0)) {
        return KL_OK; /* the statement is rejected even with DISCARD HISTORY */
    }
    bool found = committed->options.history_seconds > 0 && kl__table_spans_groups(r->engine, committed);
    if (!found) {
        KL_TRY(kl__history_is_in_use(r->engine, committed, &r->ctx.until, &found, err));
    }
    if (!found) {
        return KL_OK;
    }
    kl_fail_state(err, KL_E_EXEC, KL_STATE_OBJECT_NOT_IN_PREREQUISITE_STATE,
        "changing the type of column \"%.*s\" would discard the history of table %s, which %s",
        KL_FMT(p->alter->column), p->table->qualified.ptr,
        committed->options.history_seconds > 0 ? "AS OF and UNDO read" : "has changes that UNDO can still revert");
    kl_err_hint(err, "End the type change with DISCARD HISTORY, or keep the history by adding a new column instead.%s",
        r->request->session.connection != NULL
            ? " If a tool generates the statement, connect it with the option -c kalam.discard_history=on."
            : "");
    return KL_E_EXEC;
}

/* ---- ENCRYPTED values ---- */

/* Returns true for an ENCRYPTED column that `name` selects. An empty name selects all of them, and so does a primary
 * key column, because each value is bound to the names in its row's key. */
static bool is_selected(const struct kl_table *t, size_t col, struct kl_slice name) {
    if (t->cols[col].type.id != KL_T_ENCRYPTED || name.len == 0) {
        return t->cols[col].type.id == KL_T_ENCRYPTED;
    }
    const int named = kl_table_col(t, name);
    return named == (int)col || (named >= 0 && t->cols[named].pk_pos > 0);
}

bool kl__ddl_renames_encrypted(const struct kl_plan *p) {
    if (p->kind != KL_PLAN_ALTER_TABLE || p->table == NULL || p->table->type == KL_TABLE_VIEW || p->alter->force ||
        (p->alter->op != KL_ALTER_RENAME && p->alter->op != KL_ALTER_RENAME_TABLE)) {
        return false;
    }
    for (size_t i = 0; i < p->table->n_cols; i++) {
        if (is_selected(p->table, i, p->alter->column)) {
            return true;
        }
    }
    return false;
}

static enum kl_rc fail_encrypted(const struct kl_table *t, struct kl_slice column, struct kl_err *err) {
    kl_fail_state(err, KL_E_EXEC, KL_STATE_OBJECT_NOT_IN_PREREQUISITE_STATE,
        "cannot rename %s%.*s%stable %s, because its ENCRYPTED values can be decrypted only under their original name",
        column.len > 0 ? "column \"" : "", KL_FMT(column), column.len > 0 ? "\" of " : "", t->qualified.ptr);
    kl_err_hint(err, "Let each client copy its values to a new column or table. To rename anyway, for example to give "
                     "a restored copy its original name, end the statement with FORCE.");
    return KL_E_EXEC;
}

enum kl_rc kl__ddl_reject_encrypted_row(const struct kl_table *t, struct kl_slice column, const struct kl_row_view *row,
    struct kl_arena *arena, struct kl_err *err) {
    for (size_t i = 0; i < t->n_cols; i++) {
        struct kl_val value;
        if (is_selected(t, i, column)) {
            KL_TRY(kl_table_get(t, row, (unsigned)i, arena, &value));
            KL_TRY(value.null ? KL_OK : fail_encrypted(t, column, err));
        }
    }
    return KL_OK;
}

struct value_search {
    struct kl__row_walk rows;
    struct kl_slice column;
    struct kl_arena arena;
};

static enum kl_rc search_row(void *ctx, struct kl_slice bytes, int64_t seq, struct kl_err *err) {
    struct value_search *s = ctx;
    struct kl_row_view row;
    kl_arena_reset(&s->arena);
    KL_TRY(kl_deadline_check(s->rows.walk.until, err));
    KL_TRY(kl_table_open_row(s->rows.table, bytes, seq, &row));
    enum kl_rc rc = kl__ddl_reject_encrypted_row(s->rows.table, s->column, &row, &s->arena, err);
    return rc == KL_E_EXEC ? KL_E_EXISTS : rc;
}

/* The task's subject is the renamed column, or empty. */
static enum kl_rc find_encrypted_value(struct kl__task *task, struct kl_err *err) {
    struct kl_reader r;
    kl_reader_init(&r, task->input);
    kl_auto_cat *cat = kl_catalog_acquire(task->engine->options.catalog);
    struct kl_table *t = kl_cat_table_by_id(cat, kl_read_le32(&r));
    if (t == NULL || kl__owns_global_data(task->engine)) {
        return KL_OK;
    }

    const struct kl_deadline until = {.cancelled = kl__job_stop(task->job)};
    struct value_search s = {
        .rows = {.walk = {.engine = task->engine, .until = &until}, .table = t, .visit = search_row, .ctx = &s},
        .column = kl_slice_str(kl__job_subject(task->job))};
    kl_arena_init(&s.arena, 0);
    enum kl_rc rc = kl__walk_rows(&s.rows, err);
    kl_arena_deinit(&s.arena);
    return rc;
}

const struct kl__task_kind kl__encrypted_values_task = {
    .name = "encrypted_values", .run = find_encrypted_value, .quotes_no_values = true};

static enum kl_rc check_other_groups(struct kl__run *r, const struct kl_plan *p, struct kl_err *err) {
    KL_TRY(kl__check_no_lost_rows(r->engine, p->table, err));
    if (!kl__table_spans_groups(r->engine, p->table)) {
        return KL_OK;
    }
    const struct kl_slice column = p->alter->column.len > 0 ? p->alter->column : KL_S("");
    enum kl_rc rc = search_groups(r, &kl__encrypted_values_task, column, p->table, err);
    if (rc != KL_E_EXISTS) {
        return rc;
    }
    kl_err_clear(err);
    return fail_encrypted(p->table, column, err);
}

/* ---- entry points ---- */

bool kl__ddl_may_lose_data(const struct kl_plan *p) {
    return drops_tables_implicitly(p) || discards_history(p) || kl__ddl_renames_encrypted(p);
}

enum kl_rc kl__ddl_check_losses(struct kl__run *r, const struct kl__stmt *s, struct kl_err *err) {
    const struct kl_plan *p = s->bound.plan;
    if (drops_tables_implicitly(p)) {
        return check_namespace(r, s, err);
    }
    if (discards_history(p)) {
        return check_history(r, p, err);
    }
    return kl__ddl_renames_encrypted(p) ? check_other_groups(r, p, err) : KL_OK;
}

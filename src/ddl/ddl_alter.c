/* ALTER TABLE and COMMENT. The existing rows are checked against the new definition first, and then the catalog is
 * changed. No rows are rewritten.
 *
 *   metadata writer   starts recording all rows committed to the table (writer/watch.c)
 *   query pool        checks all rows, then the rows recorded in the meantime, until few remain
 *   metadata writer   with the other writers paused, checks the remaining rows and publishes the new version
 *
 * This way no row escapes the check, and the writers are normally paused only while a few rows are checked. */
#include "auth/directory.h"
#include "catalog/sequence.h"
#include "catalog/sequence_privilege.h"
#include "catalog/stored_sql.h"
#include "ddl/ddl_groups.h"
#include "ddl/ddl_internal.h"
#include "ddl/dependents.h"
#include "ddl/losses.h"
#include "sql/bind/bind.h"
#include "sql/bind/routine/call.h"
#include "sql/bind/stored_columns.h"
#include "sql/bind/table_expressions.h"
#include "sql/command/show_create.h"
#include "sql/plan/dismiss_backfill.h"
#include "storage/files/former_storages.h"
#include "storage/scan/corrupt_rows.h"
#include "storage/scan/tiers.h"
#include "storage/scan/walk_rows.h"
#include "storage/writer/sequence.h"
#include "storage/writer/watch.h"
#include "txn/dml/dml.h"
#include "txn/open.h"
#include "txn/validate.h"
#include "types/array.h"

#include <stdio.h>

/* ---- checking existing rows ---- */

/* the writers are paused for the final check once a catch-up round over concurrently written rows checks fewer rows
 * than this */
#define FEW_ROWS 1000
/* maximum number of catch-up rounds; after that, the writers are paused however many rows remain */
#define MAX_ROUNDS 5
#define CHECK_EVERY 256

/* State of the check that a table's live rows satisfy the altered definition. */
struct row_check {
    struct kl__ddl *ddl;
    struct kl_table *table; /* table definition that the statement was bound to */
    const struct kl_alter *alter;
    struct kl__watch watch;
    bool watching;
    struct kl_snapshot *snap; /* snapshot to read, or NULL to read the latest rows */
    size_t n;
    const struct kl_expr *check; /* ADD CHECK: the bound condition */
    struct kl_eval ev;
    struct kl_arena arena; /* memory for the current row */
    struct kl_val *vals;   /* values of all columns of the current row, followed by _seq */
    unsigned col;
    const struct kl_scope *scope;
    struct kl__key_check key;
    /* Callback that checks one row, or NULL if the operation does not need to check rows. */
    enum kl_rc (*check_row)(struct row_check *p, const struct kl_row_view *v, struct kl_err *err);
};

static enum kl_rc check_not_null(struct row_check *p, const struct kl_row_view *v, struct kl_err *err) {
    struct kl_val val;
    KL_TRY(kl_table_get(p->table, v, p->col, &p->arena, &val));
    if (!val.null) {
        return KL_OK;
    }
    kl_fail_state(err, KL_E_CONSTRAINT, KL_STATE_NOT_NULL_VIOLATION,
        "column \"%s\" of relation \"%s\" contains NULL values and cannot be NOT NULL", p->table->cols[p->col].name,
        p->table->name);
    kl_err_set_column(err, p->table->ns, p->table->name, p->table->cols[p->col].name);
    return KL_E_CONSTRAINT;
}

/* Reports a value that cannot be cast to the new type. The error includes the value only if it is in a SHARED table or
 * in the caller's own partition, where the caller could read it. */
static enum kl_rc fail_cast(struct row_check *p, const struct kl_val *val, struct kl_err *cause, struct kl_err *err) {
    struct kl_slice user = p->ddl->stmt->session.user;
    bool may_see = p->table->type == KL_TABLE_SHARED || kl_slice_eq(p->scope->user, user);
    struct kl_buf type, text;
    kl_buf_init(&type, 100);
    kl_buf_init(&text, 200);
    kl_column_type_text(p->alter->type, &type);
    if (may_see) {
        kl_val_to_text(val, &text);
    }
    enum kl_rc rc = kl_fail_state(err, KL_E_CONSTRAINT, may_see ? cause->state : KL_STATE_DEFAULT,
        "column \"%s\" of table \"%s\" cannot be converted to %.*s: %s%.*s%s%.200s", p->table->cols[p->col].name,
        p->table->qualified.ptr, KL_FMT(kl_buf_view(&type)),
        may_see ? "the value '" : "a value in another user's row does not fit", (int)KL_MIN(text.len, (size_t)60),
        text.data ? text.data : "", may_see ? "' does not fit: " : "", may_see ? cause->msg : "");
    kl_buf_deinit(&type);
    kl_buf_deinit(&text);
    return rc;
}

/* Fails if a string or an array of strings fits its new length only without its trailing spaces. Removing them would
 * require a rewrite. */
static enum kl_rc reject_excess_spaces(struct row_check *p, const struct kl_val *val, struct kl_err *err) {
    struct kl_type to = p->alter->type;
    struct kl_val fitted;
    if (val->null || kl_type_scalar(to).id != KL_T_TEXT || to.modifier == 0 ||
        kl_val_cast(val, to, KL_CAST_EXPLICIT, &p->arena, &fitted, NULL) != KL_OK) {
        return KL_OK;
    }
    uint32_t len = fitted.len;
    if (kl_val_fit(to, KL_CAST_ASSIGN, &p->arena, &fitted, NULL) != KL_OK || fitted.len == len) {
        return KL_OK;
    }
    kl_fail(err, KL_E_UNSUPPORTED, "column \"%s\" of table \"%s\" has trailing spaces that do not fit its new type",
        p->table->cols[p->col].name, p->table->qualified.ptr);
    kl_err_hint(err, "Remove the spaces in a USING clause, for example with rtrim().");
    return KL_E_UNSUPPORTED;
}

/* Checks that a row's value can be cast to the column's new type and satisfies its enum labels, length limit and NOT
 * NULL constraint. */
static enum kl_rc check_cast(struct row_check *p, const struct kl_row_view *v, struct kl_err *err) {
    struct kl_val val, converted;
    struct kl_err cause;
    KL_TRY(kl_table_get(p->table, v, p->col, &p->arena, &val));
    KL_TRY(reject_excess_spaces(p, &val, err));
    kl_err_clear(&cause);
    if (kl_val_cast(&val, p->alter->type, KL_CAST_EXPLICIT, &p->arena, &converted, &cause) != KL_OK ||
        (converted.type == KL_T_ARRAY && kl_column_fit(p->alter->type, &p->arena, &converted, &cause) != KL_OK)) {
        return fail_cast(p, &val, &cause, err);
    }
    const struct kl_user_type *e = p->alter->type.labels;
    if (e != NULL && converted.type == KL_T_TEXT && !converted.null &&
        kl_enum_position(e, kl_val_slice(&converted)) < 0) {
        bool may_see = p->table->type == KL_TABLE_SHARED || kl_slice_eq(p->scope->user, p->ddl->stmt->session.user);
        return kl_enum_fail(
            kl_slice_str(e->name), may_see ? kl_val_slice(&converted) : KL_S("a value of another user"), err);
    }
    if (converted.type == KL_T_TEXT && !converted.null && p->alter->type.modifier > 0 &&
        kl_utf8_len(kl_val_slice(&converted)) > p->alter->type.modifier) {
        return kl_fail_state(err, KL_E_TYPE, KL_STATE_STRING_DATA_RIGHT_TRUNCATION,
            "column \"%s\" of table \"%s\" has a value too long for type character%s(%u)", p->table->cols[p->col].name,
            p->table->qualified.ptr, p->alter->type.pg == KL_PG_VARCHAR ? " varying" : "", p->alter->type.modifier);
    }
    return val.null && p->alter->null == KL_ALTER_NULL_NO ? check_not_null(p, v, err) : KL_OK;
}

/* Evaluates the new CHECK constraint for one row, and fails if the result is false or the evaluation fails. */
static enum kl_rc check_condition(struct row_check *p, const struct kl_row_view *v, struct kl_err *err) {
    struct kl_val ok;
    for (size_t i = 0; i < p->table->n_cols; i++) {
        KL_TRY(kl_table_get(p->table, v, (unsigned)i, &p->arena, &p->vals[i]));
    }
    p->vals[p->table->n_cols] = kl_val_i64(v->head.seq);
    p->ev.row = p->vals;
    /* This error is never shown to the client, because it may contain values from other users' rows. */
    struct kl_err cause;
    kl_err_clear(&cause);
    const enum kl_rc rc = kl_expr_eval(p->check, &p->ev, &ok, &cause);
    if (rc == KL_E_UNSUPPORTED && kl_sql_has_statement_call(p->check)) {
        kl_fail(err, rc, "cannot check the existing rows of table %s with a function that uses tables or sequences",
            p->table->qualified.ptr);
        kl_err_hint(err, "Add the constraint with NOT VALID, which checks only later writes, and test the existing "
                         "rows with a query. To change the type of its column, drop the constraint first.");
        return rc;
    }
    const bool fails = rc != KL_OK;
    if (fails || (!ok.null && !ok.b)) {
        struct kl_slice constraint = p->alter->op == KL_ALTER_VALIDATE ? p->alter->column : p->alter->new_name;
        if (constraint.len == 0) {
            struct kl_cat *cat = kl_catalog_acquire(kl__run_catalog(p->ddl->run));
            const char *generated = kl_cat_check_name(cat, p->table, p->alter->column, &p->arena);
            kl_cat_release(cat);
            constraint = generated != NULL ? kl_slice_str(generated) : constraint;
        }
        kl_fail_state(err, KL_E_CONSTRAINT, KL_STATE_CHECK_VIOLATION, "check constraint \"%.*s\" of table %s %s",
            KL_FMT(constraint), p->table->qualified.ptr,
            fails ? "cannot be evaluated for some row" : "is violated by some row");
        kl_autofree char *name = kl_xprintf("%.*s", KL_FMT(constraint));
        kl_err_set_constraint(err, p->table->ns, p->table->name, name);
        return KL_E_CONSTRAINT;
    }
    return KL_OK;
}

static enum kl_rc check_foreign_key(struct row_check *p, const struct kl_row_view *v, struct kl_err *err) {
    struct kl__partition_at at = {.table = p->table, .scope = p->scope, .snap = p->snap};
    if (p->ddl->ws != NULL) {
        kl__workspace_set_source(p->ddl->ws, &at);
    }
    return kl__ddl_key_check_row(p->ddl, &p->key, &at, v, &p->arena, err);
}

static enum kl_rc check_not_encrypted(struct row_check *p, const struct kl_row_view *v, struct kl_err *err) {
    return kl__ddl_reject_encrypted_row(p->table, p->alter->column, v, &p->arena, err);
}

/* Decodes one stored row and validates it with check_row. Checks the statement's deadline periodically. */
static enum kl_rc visit_row(void *ctx, struct kl_slice bytes, int64_t seq, struct kl_err *err) {
    struct row_check *p = ctx;
    struct kl_row_view v;
    struct kl_arena_mark mark = kl_arena_mark(&p->arena);
    if (p->n++ % CHECK_EVERY == 0) {
        KL_TRY(kl_deadline_check(&p->ddl->run->ctx.until, err));
    }
    enum kl_rc rc = kl_table_open_row(p->table, bytes, seq, &v);
    if (rc == KL_OK) {
        rc = p->check_row(p, &v, err);
    }
    if (rc == KL_E_CORRUPT) {
        kl__scan_corrupt(p->table, seq, err);
    }
    kl_arena_rewind(&p->arena, mark);
    return rc;
}

static enum kl_rc visit_partition(void *ctx, const struct kl_scope *scope, struct kl_err *err) {
    struct row_check *p = ctx;
    struct kl__partition_at at = {.table = p->table, .scope = scope, .snap = p->snap};
    if (p->ddl->ws != NULL) {
        kl__workspace_set_source(p->ddl->ws, &at);
    }
    p->scope = scope;
    return kl__each_row(p->ddl->run->engine, &at, visit_row, p, err);
}

static void begin_check(struct row_check *p) {
    kl_arena_init(&p->arena, (size_t)64 << 20);
    kl__eval_init(p->ddl->run, &p->ddl->stmt->bound, &p->arena, &p->ev);
}

static enum kl_rc check_all_rows(struct row_check *p, struct kl_err *err) {
    begin_check(p);
    struct kl__row_walk rows = {.table = p->table, .visit = visit_row, .ctx = p};
    rows.walk =
        (struct kl__walk){.engine = p->ddl->run->engine, .until = &p->ddl->run->ctx.until, .fixed_snap = p->snap};
    p->scope = &rows.walk.scope;
    enum kl_rc rc = kl__walk_rows(&rows, err);
    p->scope = NULL;
    kl_arena_deinit(&p->arena);
    return rc;
}

/* Checks a row that was committed while the existing rows were being checked. If the row has been replaced since, its
 * replacement has been recorded for checking too. */
static enum kl_rc check_watched_row(struct row_check *p, const struct kl__watched_row *row, struct kl_err *err) {
    struct kl_engine *e = p->ddl->run->engine;
    const struct kl__partition partition = {.engine = e,
        .thread = KL_THREAD_BACKGROUND,
        .table = p->table,
        .scope = kl_table_scope(p->table, row->user, e->user_shards)};
    p->scope = &partition.scope;
    return kl__visit_row_at(&partition, row->seq, visit_row, p, err);
}

static enum kl_rc check_new_rows(struct row_check *p, size_t *ret_n, struct kl_err *err) {
    struct kl__watched w = kl__watch_take(p->ddl->run->engine, &p->watch);
    enum kl_rc rc = KL_OK;
    *ret_n = w.n;
    begin_check(p);
    for (size_t i = 0; rc == KL_OK && i < w.n; i++) {
        rc = check_watched_row(p, &w.rows[i], err);
    }
    kl_arena_deinit(&p->arena);
    if (rc == KL_OK && w.too_many) {
        rc = check_all_rows(p, err);
    }
    kl__watched_free(&w);
    return rc;
}

/* ---- checks for each operation ---- */

static enum kl_rc fail_not_empty(const struct row_check *p, struct kl_err *err) {
    kl_fail_state(err, KL_E_CONSTRAINT, KL_STATE_NOT_NULL_VIOLATION,
        "cannot add NOT NULL column \"%.*s\" without a DEFAULT: table \"%s\" is not empty", KL_FMT(p->alter->add.name),
        p->table->qualified.ptr);
    kl_autofree char *name = kl_xprintf("%.*s", KL_FMT(p->alter->add.name));
    kl_err_set_column(err, p->table->ns, p->table->name, name);
    kl_err_hint(err, "Give the column a DEFAULT, or omit NOT NULL.");
    return KL_E_CONSTRAINT;
}

/* Returns true if the operation adds a NOT NULL column whose default is absent or NULL. */
static bool needs_empty_table(const struct kl_alter *a) {
    return a->op == KL_ALTER_ADD && !a->add.nullable && a->missing.null;
}

/* Prepares ADD COLUMN: checks that the table is empty if that is required, and computes a->missing, the value of the
 * new column in existing rows. */
static enum kl_rc check_new_column(struct row_check *p, struct kl_alter *a, struct kl_err *err) {
    struct kl__ddl *d = p->ddl;
    struct kl_column c = {.name = "", .type = a->add.type, .nullable = a->add.nullable, .def = a->add.def};
    if (needs_empty_table(a) &&
        d->ws == NULL) { /* inside a transaction, check_in_transaction has already checked that the table is empty */
        bool any = false;
        KL_TRY(kl__table_any_row(d->run->engine, p->table, &any, err));
        if (any) {
            return fail_not_empty(p, err);
        }
    }
    a->missing = kl_val_null(a->add.type.id);
    if (a->add.def.kind == KL_DEFAULT_NONE) {
        return KL_OK;
    }
    struct kl_eval ev;
    kl__eval_init(d->run, &d->stmt->bound, d->run->request->arena, &ev);
    struct kl_expr *e = NULL;
    if (c.def.kind == KL_DEFAULT_EXPR) {
        struct kl_cat *cat = kl_catalog_acquire(kl__run_catalog(d->run));
        const struct kl_stored_ctx ctx = {.time = ev.time, .cat = cat, .session = &d->stmt->session};
        enum kl_rc rc = kl_sql_bind_default(ctx, p->table, &c, ev.arena, &e, err);
        kl_cat_release(cat);
        KL_TRY(rc);
    }
    return kl_sql_eval_default(&c, e, &ev, &a->missing, err);
}

/* Returns true if an administrator adds a CHECK constraint of a dump, which the rows have passed on another server. */
static bool is_unchecked(const struct kl__stmt *s) {
    const struct kl_slice marker = KL_S(KL_SQL_ALTER_UNCHECKED);
    return s->bound.plan->kind == KL_PLAN_ALTER_TABLE && s->bound.plan->alter->op == KL_ALTER_ADD_CHECK &&
           kl_role_is_admin(s->session.role) && kl_slice_eq(kl_slice_head(s->inner, marker.len), marker);
}

/* Selects the row check for the operation and stores it in p->check_row. An unknown column name is not an error here,
 * because the catalog reports it later. */
static enum kl_rc choose_row_check(struct row_check *p, struct kl_err *err) {
    const struct kl_alter *a = p->alter;
    int col = kl_table_col(p->table, a->column);
    bool may_be_null = col >= 0 && p->table->cols[col].nullable;
    p->col = col >= 0 ? (unsigned)col : 0;
    const struct kl_check *validated = a->op == KL_ALTER_VALIDATE ? kl_table_check(p->table, a->column) : NULL;
    if (a->op == KL_ALTER_SET_NOT_NULL) {
        p->check_row = may_be_null ? check_not_null : NULL;
    } else if (kl__ddl_renames_encrypted(p->ddl->stmt->bound.plan)) {
        p->check_row = check_not_encrypted;
    } else if (a->op == KL_ALTER_TYPE && col >= 0) {
        const struct kl_type *was = &p->table->cols[col].type;
        bool shorter = kl_type_scalar(a->type).id == KL_T_TEXT && a->type.modifier > 0 &&
                       (was->modifier == 0 || a->type.modifier < was->modifier);
        if (shorter || a->type.labels != NULL || !kl_type_same(p->table->cols[col].type, a->type)) {
            p->check_row = check_cast;
        } else if (may_be_null && a->null == KL_ALTER_NULL_NO) {
            p->check_row = check_not_null;
        } else {
            p->check_row = NULL;
        }
    } else if (a->op == KL_ALTER_ADD_CHECK && (a->not_valid || is_unchecked(p->ddl->stmt))) {
        p->check_row = NULL;
    } else if (a->op == KL_ALTER_ADD_CHECK || (validated != NULL && validated->not_valid)) {
        struct kl_slice condition = validated != NULL ? kl_slice_str(validated->expr) : a->check;
        struct kl_expr *e;
        struct kl_cat *cat = kl_catalog_acquire(kl__run_catalog(p->ddl->run));
        const struct kl_stored_ctx ctx = {
            .time = p->ddl->stmt->bound.plan->time, .cat = cat, .session = &p->ddl->stmt->session};
        struct kl_arena *arena = p->ddl->run->request->arena;
        const struct kl_checked_value value = {p->col, p->table->cols[p->col].type};
        enum kl_rc rc = a->domain != NULL ? kl_sql_bind_domain_check(ctx, value, condition, arena, &e, err)
                                          : kl_sql_bind_check(ctx, p->table, condition, arena, &e, err);
        kl_cat_release(cat);
        KL_TRY(rc);
        p->check = e;
        p->check_row = check_condition;
        p->vals = KL_ARENA_ARRAY(p->ddl->run->request->arena, struct kl_val, p->table->n_cols + 1);
        return p->vals != NULL ? KL_OK : kl_fail_memory(err);
    } else {
        KL_TRY(kl__ddl_key_check_begin(p->ddl, &p->key, err));
        p->check_row = p->key.cat != NULL ? check_foreign_key : NULL;
    }
    return KL_OK;
}

/* ---- checking rows inside a transaction ---- */

struct recorded_visit {
    struct kl__workspace *ws;
    struct kl_slice caller;
    uint32_t tables[2]; /* the visited table, and the parent of its foreign key or 0 */
    kl__visit_partition *visit;
    void *ctx;
};

/* Adds the checked partitions of a user to the read set, or those of all users if `user` is NULL. */
static enum kl_rc record_reads(const struct recorded_visit *v, const struct kl_slice *user, struct kl_err *err) {
    for (size_t i = 0; i < KL_LEN(v->tables) && v->tables[i] != 0; i++) {
        struct kl_table *t = kl_cat_table_by_id(kl__workspace_cat(v->ws), v->tables[i]);
        if (t == NULL || !kl_table_is_stored(t) || kl__workspace_created_table(v->ws, t->id)) {
            continue;
        }
        const struct kl_slice *owner = kl_table_is_shared(t) ? &v->caller : user;
        if (owner != NULL) {
            KL_TRY(kl__workspace_open(v->ws, t, *owner, err));
            kl__workspace_reads(v->ws, t, *owner);
        } else if (kl_table_has_owners(t)) {
            kl__workspace_checks_all_users(v->ws);
        }
    }
    return KL_OK;
}

/* Visits a partition, and adds it to the read set if it fails the statement. */
static enum kl_rc visit_and_record(void *ctx, const struct kl_scope *scope, struct kl_err *err) {
    const struct recorded_visit *v = ctx;
    enum kl_rc rc = v->visit(v->ctx, scope, err);
    if (rc != KL_OK) {
        KL_TRY(record_reads(v, &scope->user, err));
    }
    return rc;
}

enum kl_rc kl__ddl_each_partition(
    struct kl__ddl *d, uint32_t table, kl__visit_partition *visit, void *ctx, struct kl_err *err) {
    const struct kl__open_txn *open = d->run->open;
    if (open->read_committed || open->savepoints == NULL) {
        return kl__workspace_each_partition(d->ws, table, visit, ctx, err);
    }
    const struct kl_plan *p = d->stmt->bound.plan;
    bool alters = p->kind == KL_PLAN_ALTER_TABLE;
    struct recorded_visit v = {.ws = d->ws,
        .caller = d->stmt->session.user,
        .tables = {table, alters ? kl__ddl_checked_parent(d) : 0},
        .visit = visit,
        .ctx = ctx};
    KL_TRY(kl__workspace_each_partition(d->ws, table, visit_and_record, &v, err));

    /* Writers enforce a NOT VALID constraint, so they cannot change the result of a successful validation. */
    return alters && p->alter->op == KL_ALTER_VALIDATE ? KL_OK : record_reads(&v, NULL, err);
}

static enum kl_rc reject_any_row(struct row_check *p, const struct kl_row_view *v, struct kl_err *err) {
    (void)v;
    return fail_not_empty(p, err);
}

bool kl__ddl_alter_checks_rows(const struct kl_plan *p) {
    if (p->table == NULL) {
        return false;
    }
    enum kl_alter_op op = p->alter->op;
    return (op == KL_ALTER_SET_NOT_NULL || op == KL_ALTER_TYPE || op == KL_ALTER_ADD_CHECK ||
            op == KL_ALTER_ADD_FOREIGN_KEY || op == KL_ALTER_VALIDATE || needs_empty_table(p->alter));
}

/* Checks the rows that the transaction sees. Rows that other transactions write from now on are checked at commit
 * (txn/watched_tables.c). */
static enum kl_rc check_in_transaction(struct row_check *p, struct kl_err *err) {
    if (p->table == NULL || (p->check_row == NULL && !needs_empty_table(p->alter))) {
        return KL_OK;
    }
    if (p->table->type == KL_TABLE_STREAM && !kl__workspace_created_table(p->ddl->ws, p->table->id)) {
        kl_fail(err, KL_E_UNSUPPORTED,
            "cannot make this change to STREAM table \"%s\" inside a transaction, because the change depends on its "
            "rows, which are not transactional",
            p->table->qualified.ptr);
        kl_err_hint(err, "Run the statement before BEGIN or after COMMIT.");
        return KL_E_UNSUPPORTED;
    }
    p->check_row = p->check_row != NULL ? p->check_row : reject_any_row;
    begin_check(p);
    enum kl_rc rc = kl__ddl_each_partition(p->ddl, p->table->id, visit_partition, p, err);
    kl_arena_deinit(&p->arena);
    return rc;
}

enum kl_rc kl__ddl_check_rows(struct kl__ddl *d, struct kl_table *t, const struct kl_alter *a, struct kl_err *err) {
    struct row_check p = {.ddl = d, .table = t, .alter = a};
    KL_TRY(choose_row_check(&p, err));
    return check_in_transaction(&p, err);
}

/* ---- checking rows in the query pool ---- */

static enum kl_rc end_watch(struct kl__ddl *d, enum kl_rc rc) {
    struct row_check *p = d->ctx;
    if (p->watching) {
        kl__watch_end(d->run->engine, &p->watch);
    }
    if (p->watching && p->key.cat != NULL) {
        kl__watch_end(d->run->engine, &p->key.watch);
    }
    kl_cat_release(p->key.cat);
    return rc;
}

/* Checks all rows in a snapshot, and then the rows committed since, for up to MAX_ROUNDS rounds. If all of them pass,
 * sends the statement to the metadata writer. */
static void check_in_pool(struct kl__ddl *d) {
    struct row_check *p = d->ctx;
    struct kl_kv *store = d->run->engine->options.store;
    size_t n = FEW_ROWS;
    p->snap = kl_snapshot_take(store);
    enum kl_rc rc = check_all_rows(p, d->run->err);
    kl_snapshot_release(store, p->snap);
    p->snap = NULL;
    for (int i = 0; rc == KL_OK && p->watching && i < MAX_ROUNDS && n >= FEW_ROWS; i++) {
        rc = check_new_rows(p, &n, d->run->err);
    }
    if (rc == KL_OK) {
        kl__ddl_to_writer(d, kl__ddl_alter_table);
        return;
    }
    bool changed = rc == KL_E_CORRUPT && !kl__plan_is_valid_now(d->run->engine, d->stmt->bound.plan);
    /* rows written under a newer schema version look corrupt to this plan, so report the plan as stale */
    kl__ddl_finish(d, changed ? KL_E_STALE_PLAN : rc);
}

static void begin_watch(struct kl_shard_call *call) {
    struct kl__ddl *d = KL_CONTAINER_OF(call, struct kl__ddl, call);
    struct kl__writer *w = kl__writer_current();
    struct row_check *p = d->ctx;
    kl__writers_pause(w);
    kl__watch_begin(d->run->engine, &p->watch, p->table->id);
    if (p->key.cat != NULL) {
        kl__watch_begin(d->run->engine, &p->key.watch, p->key.reference.parent->id);
    }
    kl__writers_resume(w);
    p->watching = true;
    kl__ddl_to_pool(d, check_in_pool);
}

static const struct kl_index *named_unique(const struct kl_table *t, const struct kl_alter *a) {
    for (size_t i = 0; a->op == KL_ALTER_DROP_CHECK && i < t->n_indexes; i++) {
        if (t->indexes[i].constraint && kl_slice_ieq_str(a->column, t->indexes[i].name)) {
            return &t->indexes[i];
        }
    }
    return NULL;
}

/* Returns true if IF EXISTS or IF NOT EXISTS on the column, constraint or policy makes the statement a no-op. */
static bool nothing_to_do(const struct kl_plan *p, const struct kl_table *t, const struct kl_alter *a) {
    switch (a->op) {
    case KL_ALTER_ADD:
        return p->if_not_exists && kl_table_col(t, a->add.name) >= 0;
    case KL_ALTER_DROP:
        return p->if_exists && kl_table_col(t, a->column) < 0;
    case KL_ALTER_DROP_CHECK:
        return p->if_exists && kl_table_check(t, a->column) == NULL && named_unique(t, a) == NULL &&
               kl_table_foreign_key(t, a->column) == NULL;
    case KL_ALTER_POLICY:
        return p->if_exists ? kl_table_policy(t, a->old_policy) == NULL
                            : p->if_not_exists && kl_table_policy(t, a->policy->name) != NULL;
    default:
        return false;
    }
}

/* Has the other Raft groups check their rows. A transaction does so when it commits. */
static enum kl_rc check_other_groups(const struct row_check *p, struct kl_err *err) {
    struct kl__ddl *d = p->ddl;
    if (!kl__may_lack_shards(d->run->engine) || d->ws != NULL || p->table == NULL || kl_table_is_shared(p->table) ||
        (p->check_row == NULL && !needs_empty_table(p->alter)) ||
        p->check_row == check_not_encrypted || /* kl__ddl_check_losses has searched them */
        nothing_to_do(d->stmt->bound.plan, p->table, p->alter)) {
        return KL_OK;
    }
    KL_TRY(kl__check_no_lost_rows(d->run->engine, p->table, err));
    return kl__has_other_groups(d->run->engine) ? kl__validate_alter(d, err) : KL_OK;
}

void kl__ddl_alter_start(struct kl__ddl *d) {
    struct kl__run *r = d->run;
    struct row_check *p = KL_ARENA_NEW(r->request->arena, struct row_check);
    kl_err_clear(r->err);
    if (p == NULL) {
        kl__ddl_finish(d, kl_fail_memory(r->err));
        return;
    }
    *p = (struct row_check){.ddl = d, .table = d->stmt->bound.plan->table, .alter = d->stmt->bound.plan->alter};
    d->ctx = p;
    d->end = end_watch;

    enum kl_rc rc = kl__ddl_check_type_change(d, r->err);
    if (rc == KL_OK && p->table != NULL) {
        rc = choose_row_check(p, r->err);
    }
    if (rc == KL_OK) {
        rc = check_other_groups(p, r->err);
    }
    if (rc == KL_OK && d->ws != NULL) {
        rc = check_in_transaction(p, r->err);
    }
    if (rc != KL_OK) {
        kl__ddl_finish(d, rc);
        return;
    }

    if (d->ws != NULL || p->check_row == NULL || p->table->type == KL_TABLE_STREAM) {
        kl__ddl_to_writer(d, kl__ddl_alter_table);
        return;
    }
    if (p->alter->op == KL_ALTER_VALIDATE) {
        check_in_pool(d);
        return;
    }
    d->call = (struct kl_shard_call){.shard = KL_SHARD_META, .run = begin_watch};
    rc = kl_engine_call(r->engine, &d->call);
    if (rc != KL_OK) {
        kl__ddl_finish(d, rc);
    }
}

/* ---- ALTER TABLE ---- */

static enum kl_rc find_table(struct kl__ddl *d, struct kl_table **ret) {
    const struct kl_plan *p = d->stmt->bound.plan;
    *ret = kl_cat_table_by_id(kl__writer_current()->cat, p->table->id);
    return *ret != NULL && (*ret)->version == p->table->version ? KL_OK : KL_E_STALE_PLAN;
}

/* Drops a UNIQUE constraint by dropping the index that implements it, including the index entries. */
static enum kl_rc drop_unique(
    struct kl__ddl *d, const struct kl_table *t, const struct kl_index *x, struct kl_err *err) {
    kl__ddl_set_message(
        d, "Table %s altered successfully: DROP CONSTRAINT %s (version %u)", t->qualified.ptr, x->name, t->version);
    KL_TRY(kl__ddl_audit(d, "DROP CONSTRAINT"));
    return kl_cat_drop_index(d->catalog, t->id, x->id, err);
}

/* Rejects an expression of a STREAM table that needs a transaction. `e` may be NULL. */
static enum kl_rc check_stream_call(const struct kl_table *t, const struct kl_expr *e, struct kl_err *err) {
    if (t->type != KL_TABLE_STREAM || !kl_sql_has_statement_call(e)) {
        return KL_OK;
    }
    return kl_fail(err, KL_E_UNSUPPORTED,
        "a default or check of STREAM table %s cannot call a function that uses tables or sequences", t->qualified.ptr);
}

/* Binds the table's CHECK conditions and DEFAULT expressions again before the change is committed. They are stored as
 * text, which a type change may invalidate. */
static enum kl_rc check_expressions(struct kl__ddl *d, const struct kl_table *t, struct kl_err *err) {
    const struct kl_stored_ctx ctx = {.time = KL_TIME_DEFAULTS, .cat = kl_catalog_draft(d->catalog)};
    for (size_t i = 0; i < t->n_checks; i++) {
        struct kl_expr *e;
        enum kl_rc rc = kl_sql_bind_check(ctx, t, kl_slice_str(t->checks[i].expr), d->run->request->arena, &e, err);
        if (rc != KL_OK) {
            kl_err_prefix(err, "check constraint \"%s\"", t->checks[i].name);
            err->position = 0;
            return rc;
        }
        KL_TRY(check_stream_call(t, e, err));
    }
    for (size_t i = 0; i < t->n_cols; i++) {
        const struct kl_column *c = &t->cols[i];
        struct kl_expr *e = NULL;
        enum kl_rc rc =
            c->def.kind == KL_DEFAULT_EXPR ? kl_sql_bind_default(ctx, t, c, d->run->request->arena, &e, err) : KL_OK;
        if (rc != KL_OK) {
            kl_err_prefix(err, "the default of column \"%s\" is not valid for its new type", c->name);
            kl_err_hint(err, "Run ALTER COLUMN %s DROP DEFAULT first.", c->name);
            return rc;
        }
        KL_TRY(check_stream_call(t, e, err));
    }
    const struct kl_table_expressions *bound;
    return kl_sql_table_expressions(t, &bound, err);
}

enum kl_rc kl__ddl_check_expressions(struct kl__ddl *d, struct kl_slice ns, struct kl_slice table, struct kl_err *err) {
    struct kl_table *t = kl_cat_table(kl_catalog_draft(d->catalog), ns, table);
    return t != NULL ? check_expressions(d, t, err) : KL_OK;
}

static void report_unchanged(struct kl__ddl *d, const struct kl_table *t, const struct kl_alter *a) {
    if (kl_plan_dismisses_backfill(d->stmt->bound.plan)) {
        kl__ddl_set_message(d, "The incomplete backfills of table %s were dismissed", t->qualified.ptr);
        return;
    }
    struct kl_buf description;
    kl_buf_init(&description, 1024);
    kl__ddl_describe_change(t, a, &description);
    const char *notice = d->stmt->bound.plan->notice;
    kl__ddl_set_message(d, "Table %s unchanged: %.*s (version %u - no changes needed)", t->qualified.ptr,
        KL_FMT(kl_buf_view(&description)), t->version);
    kl__ddl_add_notice(d, notice);
    kl_buf_deinit(&description);
}

/* Adds a notice if a new or changed policy calls auth.uid(), and that call fails for existing users. */
static enum kl_rc warn_of_text_ids(struct kl__ddl *d, struct kl_err *err) {
    struct kl_directory_counts counts = {0};
    if (d->stmt->bound.plan->uses & KL_USES_UUID) {
        KL_TRY(kl_directory_count(d->run->engine->options.store, &counts, err));
    }
    if (counts.text_ids > 0) {
        kl__ddl_add_notice(d, "some users have ids that are not lowercase UUIDs, and auth.uid() raises an error for "
                              "them; use current_user_id() and TEXT columns to support them");
    }
    return KL_OK;
}

/* Replaces the sequence of the serial column c, which has just lost its default, with a standalone sequence that the
 * column owns. It has the same name, options, privileges and position. The table's lock stops the old counter. */
static enum kl_rc keep_sequence(
    struct kl__ddl *d, const struct kl_table *t, const struct kl_column *c, struct kl_err *err) {
    if (!kl__may_block_others(&d->run->request->session)) {
        kl_fail(err, KL_E_PERMISSION_DENIED, "permission denied to detach sequence %.*s from its column",
            KL_FMT(kl_val_slice(&c->def.value)));
        kl_err_hint(err, "An administrator can change the default. DROP SEQUENCE ... CASCADE removes both.");
        return KL_E_PERMISSION_DENIED;
    }

    struct kl_column_def column = {.name = KL_S("last_value"), .type = c->type, .def = c->def};
    struct kl_sequence *s = &column.def.sequence;
    const struct kl__counter_ref counter = {.table = t, .column = c, .scope = kl_table_scope(t, KL_SLICE_NONE, 1)};
    bool is_taken;
    KL_TRY(kl__counter_get(d->run->engine, &counter, kl__writer_current(), &s->first, &is_taken, err));
    const int64_t last_value = s->first;
    if (is_taken && (__builtin_add_overflow(s->first, s->step, &s->first) || s->first > kl_sequence_max(s, c->type))) {
        kl__ddl_add_notice(d, "the column's sequence is also dropped, because it has no values left");
        return KL_OK;
    }
    s->kind = KL_SEQUENCE_STANDALONE;
    s->name = NULL;
    s->owner = t->name;
    s->owner_column = c->id;

    struct kl_table_def def = {
        .ns = kl_slice_str(t->ns), .name = kl_val_slice(&c->def.value), .type = t->type, .cols = &column, .n_cols = 1};
    for (size_t i = 0; i < KL_ROLES; i++) {
        def.revoked[i] = t->privileges.revoked[i] & KL_SEQUENCE_PRIVILEGES;
    }
    for (size_t i = 0; i < KL_GRANTEES; i++) {
        def.granted[i] = t->privileges.granted[i] & KL_SEQUENCE_PRIVILEGES;
    }
    uint32_t id;
    KL_TRY(kl_cat_create_table(d->catalog, &def, kl__ddl_now_us(d->run->engine), &id, err));
    if (!is_taken) {
        return KL_OK;
    }

    /* The transaction or the request stores the counter. Until then, `first` yields the same next value. */
    const struct kl_table *sequence = kl_cat_table_by_id(kl_catalog_draft(d->catalog), id);
    const struct kl__counter_ref kept = {.table = sequence, .column = &sequence->cols[0], .scope = counter.scope};
    struct kl__held_counters *held = &d->run->counters;
    if (d->ws != NULL) {
        KL_TRY(kl__workspace_open(d->ws, kl_cat_table_by_id(kl__workspace_cat(d->ws), t->id), KL_SLICE_NONE, err));
        held = &kl__writer_current()->counters;
    }
    return kl__counter_set(d->run->engine, &kept, NULL, held, last_value, true, err);
}

/* Applies the operation to the draft catalog, updates dependent key entries, and writes the
 * message and audit entry. Returns KL_E_UNCHANGED if the operation has no effect. */
static enum kl_rc change_table(
    struct kl__ddl *d, const struct kl_table *t, const struct kl_alter *a, struct kl_err *err) {
    uint32_t version;
    KL_TRY(kl__ddl_check_cast_column(t, a, err));
    KL_TRY(kl_cat_alter_table(
        d->catalog, kl_slice_str(t->ns), kl_slice_str(t->name), a, kl__ddl_now_us(d->run->engine), &version, err));
    if (a->op == KL_ALTER_TYPE && version != t->version) {
        KL_TRY(kl__ddl_check_expressions(d, kl_slice_str(t->ns), kl_slice_str(t->name), err));
    }
    /* VALIDATE CONSTRAINT replaces the definition, but adds no version. */
    bool is_validated = a->op == KL_ALTER_VALIDATE && kl_cat_table_by_id(kl_catalog_draft(d->catalog), t->id) != t;
    if (version == t->version && !is_validated) {
        report_unchanged(d, t, a);
        return KL_E_UNCHANGED;
    }
    if (a->op == KL_ALTER_ADD_KEY || a->op == KL_ALTER_DROP_KEY || a->changes_keys) {
        KL_TRY(kl__ddl_update_key_entries(d, t, err));
    }
    if (a->op == KL_ALTER_ARCHIVING && a->archiving.storage_id != NULL) {
        kl__storage_set_former(d->change.batch, t);
    }
    const char *notice = d->stmt->bound.plan->notice;
    struct kl_buf description;
    kl_buf_init(&description, 1024);
    kl__ddl_describe_change(t, a, &description);
    kl__ddl_set_message(d, "Table %s altered successfully: %.*s (version %u)", t->qualified.ptr,
        KL_FMT(kl_buf_view(&description)), version);
    kl__ddl_add_notice(d, notice);
    kl_buf_putc(&description, 0);
    enum kl_rc rc = kl__ddl_audit(d, description.failed ? "" : description.data);
    kl_buf_deinit(&description);
    /* DROP SEQUENCE .. CASCADE is also planned as DROP DEFAULT. */
    const struct kl_column *serial =
        rc == KL_OK && !d->stmt->bound.plan->cascade ? kl_alter_detached_serial(t, a) : NULL;
    if (serial != NULL && t->type == KL_TABLE_SHARED) {
        return keep_sequence(d, t, serial, err);
    }
    if (serial != NULL) {
        kl__ddl_add_notice(d, "the column's sequence is also dropped, because each user has a separate position in it");
    }
    if (rc == KL_OK && a->op == KL_ALTER_POLICY) {
        return warn_of_text_ids(d, err);
    }
    return rc;
}

enum kl_rc kl__ddl_alter_table(struct kl__ddl *d, struct kl_err *err) {
    struct kl_table *t;
    if (d->stmt->bound.plan->table == NULL) {
        kl__ddl_set_notice(d, "Table %.*s does not exist (skipped)", KL_FMT(d->stmt->bound.plan->name));
        return KL_E_UNCHANGED;
    }
    KL_TRY(find_table(d, &t));
    KL_TRY(kl__validation_check(d->validation, err));
    struct kl_alter a = *d->stmt->bound.plan->alter;
    if (a.op == KL_ALTER_POLICY && d->stmt->bound.plan->catalog_version != kl_cat_version(kl__writer_current()->cat)) {
        /* the policy's conditions were also bound against other tables, which may have changed */
        return KL_E_STALE_PLAN;
    }
    if (nothing_to_do(d->stmt->bound.plan, t, &a)) {
        report_unchanged(d, t, &a);
        return KL_E_UNCHANGED;
    }
    if (a.op == KL_ALTER_RENAME_CONSTRAINT && d->ws != NULL && kl__workspace_has_deferred_checks(d->ws)) {
        /* pending checks of deferred foreign keys identify their constraint by name */
        return kl_fail(err, KL_E_EXEC, "cannot rename a constraint while checks of foreign keys are deferred");
    }
    if (a.op == KL_ALTER_DEFERRAL && d->ws != NULL && kl__workspace_has_deferred_checks(d->ws)) {
        return kl_fail_state(err, KL_E_EXEC, KL_STATE_OBJECT_NOT_IN_PREREQUISITE_STATE,
            "cannot alter a constraint while checks of foreign keys are deferred");
    }
    const struct kl_index *unique = named_unique(t, &a);
    if (unique != NULL) {
        return drop_unique(d, t, unique, err);
    }
    struct row_check *p = d->ctx;
    size_t n;
    if (p->watching) {
        if (p->key.cat != NULL) {
            KL_TRY(kl__ddl_key_check_end(d, &p->key, err));
        }
        KL_TRY(check_new_rows(p, &n, err));
    } else if (p->check_row != NULL && d->ws == NULL && t->type == KL_TABLE_STREAM) {
        KL_TRY(kl__check_stream_is_empty(d->run->engine, p->table, err));
    }
    if (a.op == KL_ALTER_ADD) {
        KL_TRY(check_new_column(p, &a, err));
    }
    return change_table(d, t, &a, err);
}

/* ---- COMMENT ---- */

enum kl_rc kl__ddl_comment(struct kl__ddl *d, struct kl_err *err) {
    if (d->stmt->bound.plan->table == NULL) {
        return kl__ddl_change_function(d, err);
    }

    struct kl_table *t;
    uint32_t version;
    KL_TRY(find_table(d, &t));
    const struct kl_alter *a = d->stmt->bound.plan->alter;
    KL_TRY(kl_cat_alter_table(
        d->catalog, kl_slice_str(t->ns), kl_slice_str(t->name), a, kl__ddl_now_us(d->run->engine), &version, err));
    const char *kind = "table";
    if (a->column.len > 0) {
        kind = "column";
    } else if (a->index_id != 0) {
        kind = "an index of";
    } else if (t->type == KL_TABLE_VIEW) {
        kind = "view";
    }
    kl__ddl_set_message(d, "Comment on %s %s%s%.*s %s", kind, t->qualified.ptr, a->column.len ? "." : "",
        KL_FMT(a->column), a->comment.len ? "set" : "removed");
    return kl__ddl_audit(d, a->column.len ? "COMMENT ON COLUMN" : "COMMENT");
}

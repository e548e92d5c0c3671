/* Parses BACKUP DATABASE [ns] TO location, BACKUP USER 'pattern' TO location, and the statements that restore rows:
 *
 *   RESTORE DATABASE [ns] FROM source [target] [KEYRING location]
 *   RESTORE TABLE t [FOR USER 'x'] FROM source [target] [KEYRING location] [INTO t2]
 *   RESTORE USER 'x' FROM source [target] [KEYRING location]
 *   RESTORE SHARDS FROM source [target] [KEYRING location]
 *
 * It also parses SHOW BACKUPS IN location, VERIFY BACKUP FROM source [KEYRING location], and
 * ALTER ENCRYPTION SET KEYRING TO location [REPLACE].
 *
 * A location is either 'path' or STORAGE 'id' 'path'. A source is [SCHEDULE name IN] location. A target is
 * TO LATEST, TO TIMESTAMP '...' or WITHOUT LOG. */
#include "sql/command/parse.h"
#include "sql/plan/restore.h"

enum kl_rc kl_sql__take_database(struct kl_parser *p, bool must_exist) {
    int at = kl_sql__here(p);
    KL_TRY(kl_sql__take_namespace(p, &p->plan->name));
    struct kl_slice name = p->plan->name;
    if (kl_namespace_is_system(name)) {
        return kl_fail_at(p->err, KL_E_EXEC, at, "cannot back up or restore system namespace \"%.*s\"", KL_FMT(name));
    }
    if (must_exist && kl_cat_namespace(p->ctx->cat, name) == NULL) {
        return kl_fail_state_at(
            p->err, KL_E_NOT_FOUND, KL_STATE_INVALID_SCHEMA_NAME, at, "Namespace '%.*s' does not exist", KL_FMT(name));
    }
    return KL_OK;
}

/* A path within a storage is recorded in the plan as "storage://id/path". */
static enum kl_rc take_location(struct kl_parser *p, struct kl_slice *ret) {
    struct kl_slice id, path;
    if (!kl_sql__take(p, "storage")) {
        return kl_sql__take_string(p, ret);
    }
    KL_TRY(kl_sql__take_string(p, &id));
    KL_TRY(kl_sql__take_string(p, &path));
    const char *text = kl_arena_printf(p->arena, "storage://%.*s/%.*s", KL_FMT(id), KL_FMT(path));
    *ret = kl_slice_str(text ? text : "");
    return text ? KL_OK : kl_fail_memory(p->err);
}

enum kl_rc kl_sql__take_backup_location(struct kl_parser *p) { return take_location(p, &p->plan->text); }

/* Consumes an optional target, and stores the time in the plan. It must be in the past. */
static enum kl_rc take_restore_time(struct kl_parser *p) {
    struct kl_slice text;
    struct kl_val v;
    if (kl_sql__take(p, "to latest")) {
        p->plan->restore_time_us = KL_RESTORE_LATEST;
        return KL_OK;
    }
    if (kl_sql__take(p, "without log")) {
        p->plan->restore_time_us = KL_RESTORE_WITHOUT_LOG;
        return KL_OK;
    }
    if (!kl_sql__take(p, "to timestamp")) {
        return KL_OK;
    }
    int at = kl_sql__here(p);
    KL_TRY(kl_sql__take_string(p, &text));
    KL_TRY(kl_val_parse(KL_TYPE(TIMESTAMP), text, p->arena, &v, p->err));
    if (v.i <= 0 || v.i > kl_clock_wall_us()) {
        kl_fail_at(p->err, KL_E_INVALID_SQL, at, "TO TIMESTAMP must be in the past");
        kl_err_hint(p->err, "A timestamp without an offset, such as +02:00, is in UTC.");
        return KL_E_INVALID_SQL;
    }
    p->plan->restore_time_us = v.i;
    return KL_OK;
}

static enum kl_rc take_source(struct kl_parser *p) {
    if (kl_sql__take(p, "schedule")) {
        KL_TRY(kl_sql__take_name(p, &p->plan->source_schedule));
        KL_TRY(kl_name_check("backup schedule", p->plan->source_schedule, p->err));
        KL_TRY(kl_sql__need(p, "in"));
    }
    return kl_sql__take_backup_location(p);
}

static enum kl_rc take_keyring(struct kl_parser *p) {
    return kl_sql__take(p, "keyring") ? take_location(p, &p->plan->keyring) : KL_OK;
}

/* Consumes what follows FROM in every kind of RESTORE. */
static enum kl_rc take_restore_source(struct kl_parser *p) {
    KL_TRY(take_source(p));
    int at = kl_sql__here(p);
    KL_TRY(take_restore_time(p));
    if (p->plan->source_schedule.len > 0 && p->plan->restore_time_us != KL_RESTORE_LATEST) {
        kl_fail_at(p->err, KL_E_INVALID_SQL, at, "FROM SCHEDULE requires TO LATEST");
        kl_err_hint(p->err, "To restore an earlier time, choose a backup with SHOW BACKUPS, and use its path.");
        return KL_E_INVALID_SQL;
    }
    return take_keyring(p);
}

/* Parses what follows BACKUP DATABASE or RESTORE DATABASE. `before_path` is the keyword that precedes the location. */
static enum kl_rc parse_database(struct kl_parser *p, const char *before_path) {
    if (!kl_sql__take(p, before_path)) {
        KL_TRY(kl_sql__take_database(p, p->plan->kind == KL_PLAN_BACKUP));
        KL_TRY(kl_sql__need(p, before_path));
    }
    KL_TRY(p->plan->kind == KL_PLAN_RESTORE ? take_restore_source(p) : kl_sql__take_backup_location(p));
    return kl_sql__need_end(p);
}

/* Parses what follows BACKUP USER. The pattern becomes plan->user->id. */
static enum kl_rc parse_backup_user(struct kl_parser *p) {
    p->plan->user = KL_ARENA_NEW(p->arena, struct kl_plan_user);
    KL_TRY_ALLOC(p->plan->user != NULL, p->err);
    KL_TRY(kl_sql__take_string(p, &p->plan->user->id));
    KL_TRY(kl_user_id_check(p->plan->user->id, p->err));
    KL_TRY(kl_sql__need(p, "to"));
    KL_TRY(kl_sql__take_backup_location(p));
    return kl_sql__need_end(p);
}

enum kl_rc kl_sql__parse_backup(struct kl_parser *p) {
    KL_TRY(kl_auth_may(p->ctx->session->role, KL_MAY_BACKUP, p->err));
    kl_sql__start_plan(p, KL_PLAN_BACKUP);
    if (kl_sql__take(p, "user")) {
        return parse_backup_user(p);
    }
    KL_TRY(kl_sql__need(p, "database"));
    return parse_database(p, "to");
}

enum kl_rc kl_sql__parse_restore(struct kl_parser *p) {
    KL_TRY(kl_auth_may(p->ctx->session->role, KL_MAY_RESTORE, p->err));
    if (kl_sql__take(p, "shards")) {
        KL_TRY(kl_sql__need(p, "from"));
        return kl_sql__parse_restore_rows(p, KL_S(""));
    }
    kl_sql__start_plan(p, KL_PLAN_RESTORE);
    KL_TRY(kl_sql__need(p, "database"));
    return parse_database(p, "from");
}

enum kl_rc kl_sql__parse_show_backups(struct kl_parser *p) {
    KL_TRY(kl_auth_may(p->ctx->session->role, KL_MAY_BACKUP, p->err));
    kl_sql__start_plan(p, KL_PLAN_SHOW_BACKUPS);
    KL_TRY(kl_sql__need(p, "in"));
    KL_TRY(kl_sql__take_backup_location(p));
    return kl_sql__need_end(p);
}

enum kl_rc kl_sql__parse_verify_backup(struct kl_parser *p) {
    KL_TRY(kl_auth_may(p->ctx->session->role, KL_MAY_BACKUP, p->err));
    kl_sql__start_plan(p, KL_PLAN_VERIFY_BACKUP);
    KL_TRY(kl_sql__need(p, "from"));
    KL_TRY(take_source(p));
    KL_TRY(take_keyring(p));
    return kl_sql__need_end(p);
}

enum kl_rc kl_sql__parse_alter_encryption(struct kl_parser *p) {
    KL_TRY(kl_auth_may(p->ctx->session->role, KL_MAY_RESTORE, p->err));
    kl_sql__start_plan(p, KL_PLAN_ALTER_ENCRYPTION);
    if (kl_sql__take(p, "rotate")) {
        p->plan->name = KL_S("rotate");
        return kl_sql__need_end(p);
    }
    KL_TRY(kl_sql__need(p, "set keyring to"));
    KL_TRY(kl_sql__take_backup_location(p));
    p->plan->replace = kl_sql__take(p, "replace");
    return kl_sql__need_end(p);
}

enum kl_rc kl_sql__parse_alter_original(struct kl_parser *p) {
    struct kl_slice id = KL_SLICE_NONE;
    KL_TRY(kl_auth_may(p->ctx->session->role, KL_MAY_RESTORE, p->err));
    if (p->tok.kind == KL_TOK_STRING) {
        KL_TRY(kl_sql__take_string(p, &id));
    }
    bool is_gone = kl_sql__take(p, "is gone");
    if (!is_gone && !kl_sql__take(p, "is running")) {
        enum kl_rc rc = kl_sql__syntax_error(p);
        kl_err_hint(p->err, "Write ALTER ORIGINAL IS RUNNING or ALTER ORIGINAL IS GONE.");
        return rc;
    }
    kl_sql__start_plan(p, is_gone ? KL_PLAN_ORIGINAL_IS_GONE : KL_PLAN_ORIGINAL_IS_RUNNING);
    p->plan->name = id;
    return kl_sql__need_end(p);
}

enum kl_rc kl_sql__parse_drop_restored_copy(struct kl_parser *p) {
    if (p->ctx->session->role != KL_ROLE_SYSTEM) {
        return kl_fail(p->err, KL_E_PERMISSION_DENIED, "DROP RESTORED COPY requires the role system");
    }
    kl_sql__start_plan(p, KL_PLAN_DROP_RESTORED_COPY);
    KL_TRY(kl_sql__take_string(p, &p->plan->name));
    return kl_sql__need_end(p);
}

static enum kl_rc start_restore_rows(struct kl_parser *p) {
    KL_TRY(kl_auth_may(p->ctx->session->role, KL_MAY_RESTORE, p->err));
    kl_sql__start_plan(p, KL_PLAN_RESTORE_TABLE);
    p->plan->restore_table = KL_ARENA_NEW(p->arena, struct kl_plan_restore_table);
    return p->plan->restore_table != NULL ? KL_OK : kl_fail_memory(p->err);
}

enum kl_rc kl_sql__parse_restore_rows(struct kl_parser *p, struct kl_slice user) {
    KL_TRY(start_restore_rows(p));
    p->plan->restore_table->user = user;
    KL_TRY(take_restore_source(p));
    return kl_sql__need_end(p);
}

static enum kl_rc check_new_table(struct kl_parser *p, const struct kl_table_name *name) {
    if (kl_cat_namespace(p->ctx->cat, name->ns) == NULL) {
        return kl_fail_state_at(p->err, KL_E_NOT_FOUND, KL_STATE_INVALID_SCHEMA_NAME, name->position,
            "Namespace '%.*s' does not exist", KL_FMT(name->ns));
    }
    if (kl_cat_table(p->ctx->cat, name->ns, name->name) == NULL) {
        return kl_name_check("table", name->name, p->err);
    }
    return kl_fail_state_at(p->err, KL_E_EXISTS, KL_STATE_DUPLICATE_TABLE, name->position,
        "Table '%.*s.%.*s' already exists", KL_FMT(name->ns), KL_FMT(name->name));
}

/* Checks that a table can be restored in place: a USER table requires FOR USER, and a SHARED table does not allow it. A
 * table that does not exist passes. `at` is the position where FOR USER is or could be. */
static enum kl_rc check_old_table(struct kl_parser *p, const struct kl_table_name *name, int at) {
    const struct kl_table *t = kl_cat_table(p->ctx->cat, name->ns, name->name);
    bool for_user = p->plan->restore_table->user.len > 0;
    if (t == NULL || (t->type == KL_TABLE_USER && for_user) || (t->type == KL_TABLE_SHARED && !for_user)) {
        return KL_OK;
    }
    if (t->type == KL_TABLE_USER) {
        kl_fail_at(p->err, KL_E_EXEC, at, "%s is a USER table: FOR USER or INTO is required", t->qualified.ptr);
        kl_err_hint(p->err,
            "Use FOR USER 'name' to restore one user's rows, or INTO to restore all users' rows into a new table.");
        return KL_E_EXEC;
    }
    if (t->type == KL_TABLE_SHARED) {
        return kl_fail_at(p->err, KL_E_EXEC, at, "%s is a SHARED table: FOR USER is not allowed", t->qualified.ptr);
    }
    return kl_fail_at(p->err, KL_E_EXEC, name->position,
        "cannot restore %s: backups contain only the rows of USER and SHARED tables", t->qualified.ptr);
}

/* The table does not have to exist, so a dropped table can be restored. */
enum kl_rc kl_sql__parse_restore_table(struct kl_parser *p) {
    struct kl_table_name from, into = {0};
    KL_TRY(start_restore_rows(p));
    struct kl_plan_restore_table *r = p->plan->restore_table;
    KL_TRY(kl_sql__take_table(p, &from));
    int at = kl_sql__here(p);
    if (kl_sql__take(p, "for user")) {
        at = kl_sql__here(p);
        KL_TRY(kl_sql__take_string(p, &r->user));
        KL_TRY(kl_user_id_check(r->user, p->err));
    }
    KL_TRY(kl_sql__need(p, "from"));
    KL_TRY(take_restore_source(p));
    if (kl_sql__take(p, "into")) {
        KL_TRY(kl_sql__take_new_table(p, &into));
    }
    r->ns = from.ns;
    r->name = from.name;
    r->into_ns = into.ns;
    r->into_name = into.name;
    KL_TRY(kl_sql__need_end(p));
    return into.name.len > 0 ? check_new_table(p, &into) : check_old_table(p, &from, at);
}

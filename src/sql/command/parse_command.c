/* Dispatches KalamDB's own statements by their leading keywords, and reports an error for statements that this version
 * does not support. If an unsupported statement would require a privilege, the privilege is checked first. */
#include "sql/bind/binder.h"
#include "sql/bind/builtin_names.h"
#include "sql/bind/routine/routine.h"
#include "sql/command/ddl_domain.h"
#include "sql/command/name_case.h"
#include "sql/command/parse.h"
#include "sql/command/parse_undo.h"
#include "sql/command/routine_syntax.h"
#include "sql/settings/created_database.h"

static bool take_temporary(struct kl_parser *p) {
    return kl_sql__take(p, "temporary") || kl_sql__take(p, "temp") || kl_sql__take(p, "local temporary") ||
           kl_sql__take(p, "local temp") || kl_sql__take(p, "global temporary") || kl_sql__take(p, "global temp");
}

/* Parses CREATE of a table, view, index, function, trigger or user. Returns KL_E_DECLINED for other objects. */
static enum kl_rc parse_create(struct kl_parser *p) {
    static const struct {
        const char *words;
        enum kl_table_type type;
    } tables[] = {{"table", 0}, {"unlogged table", 0}, {"user table", KL_TABLE_USER}, {"shared table", KL_TABLE_SHARED},
        {"stream table", KL_TABLE_STREAM}};
    for (size_t i = 0; i < KL_LEN(tables); i++) {
        if (kl_sql__take(p, tables[i].words)) {
            return kl_sql__parse_create_table(p, tables[i].type);
        }
    }
    p->plan->replace = kl_sql__take(p, "or replace");
    bool is_temporary = take_temporary(p);
    if (kl_sql__take(p, "view")) {
        return kl_sql__parse_create_view(p, is_temporary);
    }
    if (!p->plan->replace && (kl_sql__take(p, "sequence") || (!is_temporary && kl_sql__take(p, "unlogged sequence")))) {
        return kl_sql__parse_create_sequence(p, is_temporary);
    }
    if (is_temporary) {
        return !p->plan->replace && kl_sql__take(p, "table") ? kl_sql__parse_create_temporary(p) : KL_E_DECLINED;
    }
    if (kl_sql__take(p, "function")) {
        return kl_sql__parse_create_function(p);
    }
    if (kl_sql__take(p, "procedure")) {
        return kl_sql__parse_create_procedure(p);
    }
    if (kl_sql__take(p, "trigger")) {
        return kl_sql__parse_create_trigger(p);
    }
    if (p->plan->replace) {
        return KL_E_DECLINED;
    }
    bool unique = kl_sql__take(p, "unique index");
    if (unique || kl_sql__take(p, "index")) {
        return kl_sql__parse_create_index(p, unique);
    }
    return kl_sql__take(p, "user") ? kl_sql__parse_create_user(p) : KL_E_DECLINED;
}

/* Plans a NOTIFY that no connection runs as a block, which turns it into a call of pg_notify(). */
static enum kl_rc parse_notify(struct kl_parser *p) {
    const char *body = kl_arena_printf(p->arena, "BEGIN %.*s\n; END", KL_FMT(p->stmt));
    KL_TRY_ALLOC(body != NULL, p->err);
    kl_sql__start_plan(p, KL_PLAN_DO);
    p->plan->name = KL_S("NOTIFY");
    return kl_sql__compile_do(p->ctx, body, p->arena, &p->plan->block, p->err);
}

/* Calls the parser that matches the statement's leading keywords. Returns KL_E_DECLINED, without setting an error, if
 * none matches. */
static enum kl_rc dispatch(struct kl_parser *p) {
    static const struct {
        const char *word;
        enum kl_rc (*parse)(struct kl_parser *p);
    } known[] = {{"undo", kl_sql__parse_undo}, {"show change", kl_sql__parse_show_change}, {"use", kl_sql__parse_use},
        {"set namespace", kl_sql__parse_use}, {"show", kl_sql__parse_show}, {"describe", kl_sql__parse_describe},
        {"desc", kl_sql__parse_describe}, {"kill", kl_sql__parse_kill}, {"begin", kl_sql__parse_session},
        {"start", kl_sql__parse_session}, {"commit", kl_sql__parse_session}, {"end", kl_sql__parse_session},
        {"rollback", kl_sql__parse_session}, {"abort", kl_sql__parse_session}, {"savepoint", kl_sql__parse_session},
        {"release", kl_sql__parse_session}, {"set constraints", kl_sql__parse_set_constraints},
        {"set", kl_sql__parse_session}, {"reset", kl_sql__parse_session}, {"notify", parse_notify},
        {"comment on", kl_sql__parse_comment}, {"storage check", kl_sql__parse_check_storage},
        {"storage flush", kl_sql__parse_flush}, {"flush", kl_sql__parse_flush},
        {"storage compact", kl_sql__parse_compact}, {"compact", kl_sql__parse_compact}, {"purge", kl_sql__parse_purge},
        {"pause retention", kl_sql__parse_pause_retention}, {"resume retention", kl_sql__parse_resume_retention},
        {"backup", kl_sql__parse_backup}, {"restore user", kl_sql__parse_restore_user},
        {"restore table", kl_sql__parse_restore_table}, {"restore", kl_sql__parse_restore},
        {"export user data", kl_sql__parse_export}, {"clear topic", kl_sql__parse_clear_topic},
        {"consume", kl_sql__parse_consume}, {"ack", kl_sql__parse_ack}, {"nack", kl_sql__parse_nack},
        {"publish", kl_sql__parse_publish}, {"copy", kl_sql__parse_copy}, {"update system", kl_sql__parse_update_user},
        {"create namespace", kl_sql__parse_create_namespace}, {"create schema", kl_sql__parse_create_namespace},
        {"create backup schedule", kl_sql__parse_create_schedule}, {"create connector", kl_sql__parse_create_connector},
        {"create topic", kl_sql__parse_create_topic}, {"create type", kl_sql__parse_create_type},
        {"create domain", kl_sql__parse_create_domain}, {"alter domain", kl_sql__parse_alter_domain},
        {"drop domain", kl_sql__parse_drop_domain}, {"alter type", kl_sql__parse_alter_type},
        {"drop type", kl_sql__parse_drop_type}, {"create policy", kl_sql__parse_create_policy},
        {"alter policy", kl_sql__parse_alter_policy}, {"drop policy", kl_sql__parse_drop_policy},
        {"create token", kl_sql__parse_create_token}, {"alter token", kl_sql__parse_alter_token},
        {"drop token", kl_sql__parse_drop_token}, {"create storage", kl_sql__parse_create_storage},
        {"create extension", kl_sql__parse_create_extension}, {"create", parse_create},
        {"alter table", kl_sql__parse_alter_table}, {"alter user table", kl_sql__parse_alter_table},
        {"alter shared table", kl_sql__parse_alter_table}, {"alter stream table", kl_sql__parse_alter_table},
        {"alter namespace", kl_sql__parse_alter_namespace}, {"alter schema", kl_sql__parse_alter_namespace},
        {"alter storage", kl_sql__parse_alter_storage}, {"alter backup schedule", kl_sql__parse_alter_schedule},
        {"alter connector", kl_sql__parse_alter_connector}, {"alter topic", kl_sql__parse_alter_topic},
        {"alter user", kl_sql__parse_alter_user}, {"drop table", kl_sql__parse_drop_table},
        {"drop user table", kl_sql__parse_drop_table}, {"drop shared table", kl_sql__parse_drop_table},
        {"drop stream table", kl_sql__parse_drop_table}, {"drop namespace", kl_sql__parse_drop_namespace},
        {"drop schema", kl_sql__parse_drop_schema}, {"drop view", kl_sql__parse_drop_view},
        {"drop index", kl_sql__parse_drop_index}, {"drop storage", kl_sql__parse_drop_storage},
        {"drop backup schedule", kl_sql__parse_drop_schedule}, {"drop connector", kl_sql__parse_drop_connector},
        {"drop topic", kl_sql__parse_drop_topic}, {"drop user", kl_sql__parse_drop_user},
        {"cluster", kl_sql__parse_cluster}, {"alter view", kl_sql__parse_alter_table},
        {"alter index", kl_sql__parse_alter_index}, {"alter sequence", kl_sql__parse_alter_sequence},
        {"vacuum", kl_sql__parse_vacuum}, {"analyze", kl_sql__parse_analyze}, {"lock", kl_sql__parse_lock},
        {"do", kl_sql__parse_do}, {"alter function", kl_sql__parse_alter_function},
        {"alter procedure", kl_sql__parse_alter_function}, {"alter routine", kl_sql__parse_alter_function},
        {"drop function", kl_sql__parse_drop_function}, {"drop procedure", kl_sql__parse_drop_function},
        {"drop routine", kl_sql__parse_drop_function}, {"alter trigger", kl_sql__parse_alter_trigger},
        {"drop trigger", kl_sql__parse_drop_trigger}, {"drop sequence", kl_sql__parse_drop_sequence},
        {"grant", kl_sql__parse_grant}, {"revoke", kl_sql__parse_revoke},
        {"alter default privileges", kl_sql__parse_default_privileges},
        {"alter encryption", kl_sql__parse_alter_encryption}, {"alter original", kl_sql__parse_alter_original},
        {"reindex", kl_sql__parse_reindex}, {"drop extension", kl_sql__parse_drop_extension},
        {"allow statement", kl_sql__parse_allow}, {"drop allowed statement", kl_sql__parse_drop_allowed},
        {"allow", kl_sql__parse_allow_operations}, {"disallow", kl_sql__parse_disallow},
        {"drop restored copy", kl_sql__parse_drop_restored_copy}, {"verify backup", kl_sql__parse_verify_backup}};
    for (size_t i = 0; i < KL_LEN(known); i++) {
        if (kl_sql__take(p, known[i].word)) {
            return known[i].parse(p);
        }
    }
    return KL_E_DECLINED;
}

/* ---- Unsupported statements ---- */
#define ANYONE (-1)
static const struct {
    const char *words, *name;
    int action;
} unsupported[] = {
    {"create materialized view", "CREATE MATERIALIZED VIEW", KL_MAY_CREATE_VIEW},
    {"explain", "EXPLAIN", KL_MAY_EXPLAIN},
    {"prepare transaction", "PREPARE TRANSACTION", ANYONE},
    {"discard", "DISCARD", ANYONE},
    {"create vector index", "a vector index", ANYONE},
    {"drop materialized view", "DROP MATERIALIZED VIEW", KL_MAY_CREATE_VIEW},
    {"refresh materialized view", "REFRESH MATERIALIZED VIEW", KL_MAY_CREATE_VIEW},
    {"reindex", "REINDEX", ANYONE},
    {"truncate", "TRUNCATE", ANYONE},
};

/* Fails with KL_E_UNSUPPORTED for the named statement, and adds a hint if there is an alternative. */
static enum kl_rc reject_statement(const char *name, struct kl_err *err) {
    static const char database[] =
        "Use CREATE NAMESPACE instead. Test databases are available only over a PostgreSQL connection.";
    static const char account[] = "Manage accounts with CREATE USER, ALTER USER and DROP USER.";
    static const struct {
        const char *name, *hint;
    } alternatives[] = {{"CREATE DATABASE", database}, {"DROP DATABASE", database}, {"CREATE ROLE", account},
        {"ALTER ROLE", account}, {"DROP ROLE", account}};
    enum kl_rc rc = kl_sql__unavailable(err, name);
    for (size_t i = 0; i < KL_LEN(alternatives); i++) {
        if (strcmp(name, alternatives[i].name) == 0) {
            kl_err_hint(err, "%s", alternatives[i].hint);
        }
    }
    return rc;
}

/* Rejects a statement that PostgreSQL accepts but KalamDB does not support. The error names it by its first words in
 * uppercase, for example "CREATE RULE". */
static enum kl_rc reject_by_name(struct kl_parser *p) {
    char name[80];
    size_t n = 0;
    struct kl_parser start;
    kl_sql__parser_init(&start, p->ctx, p->stmt, NULL);
    for (int words = 0; words < 2 && start.tok.kind == KL_TOK_WORD && n + start.tok.text.len + 2 < sizeof(name);
         words++) {
        bool object =
            kl_sql__at_word(&start, "create") || kl_sql__at_word(&start, "alter") || kl_sql__at_word(&start, "drop");
        if (words > 0) {
            name[n++] = ' ';
        }
        for (size_t i = 0; i < start.tok.text.len; i++) {
            char c = start.tok.text.ptr[i];
            name[n++] = c >= 'a' && c <= 'z' ? (char)(c - 32) : c;
        }
        if (!object) {
            break;
        }
        kl_sql__advance(&start);
        kl_sql__take(&start, "or replace");
    }
    name[n] = '\0';
    return reject_statement(n > 0 ? name : "this statement", p->err);
}

/* Checks a statement with PostgreSQL's parser. Fails with its syntax error, or if the statement is empty. */
static enum kl_rc check_postgres_syntax(struct kl_slice stmt, struct kl_err *err) {
    struct kl_arena scratch;
    PgQuery__ParseResult *tree = NULL;
    char *text;
    kl_arena_init(&scratch, 0);
    enum kl_rc rc = kl_sql__plain_text(stmt, &scratch, &text, err);
    if (rc == KL_OK) {
        rc = kl_pg__parse(text, true, &tree, err);
    }
    kl_arena_deinit(&scratch);
    KL_TRY(rc);

    bool nothing = tree->n_stmts == 0;
    pg_query__parse_result__free_unpacked(tree, NULL);
    return nothing ? kl_fail(err, KL_E_EMPTY_SQL, "No SQL statements provided") : KL_OK;
}

/* Changes the SQLSTATE of a KL_E_INVALID_SQL error from 42601 to 0A000 if the statement is in PostgreSQL's grammar, so
 * that exception handlers do not hide it. An error that PostgreSQL also raises must therefore name its condition. */
static void mark_unsupported(const struct kl_parser *p) {
    enum kl_plan_kind kind = p->plan->kind;
    bool has_body = kind == KL_PLAN_DO || kind == KL_PLAN_CREATE_FUNCTION; /* a string, for PostgreSQL's parser */
    if (p->err == NULL || p->err->state != KL_STATE_DEFAULT || has_body ||
        !(p->err->is_syntax || kl_statement_has(kind, KL_STATEMENT_TXN_DDL))) {
        return;
    }

    struct kl_err ignored = {0};
    if (check_postgres_syntax(p->stmt, &ignored) == KL_OK) {
        p->err->state = KL_STATE_FEATURE_NOT_SUPPORTED;
        if (p->err->is_syntax && p->err->hint[0] == '\0') {
            kl_err_hint(p->err, "PostgreSQL accepts this syntax, but KalamDB does not support it.");
        }
    }
}

/* Reports the error for text that none of KalamDB's parsers recognized: an unsupported statement, a syntax error or an
 * empty statement. Always fails. */
static enum kl_rc parse_other(struct kl_parser *p) {
    struct kl_plan *plan = p->plan;
    kl_sql__parser_init(p, p->ctx, p->stmt, p->err);
    p->plan = plan;
    p->arena = plan ? &plan->arena : p->arena;
    for (size_t i = 0; i < KL_LEN(unsupported); i++) {
        if (kl_sql__take(p, unsupported[i].words)) {
            if (unsupported[i].action != ANYONE) {
                KL_TRY(kl_auth_may(p->ctx->session->role, (enum kl_action)unsupported[i].action, p->err));
            }
            if (strcmp(unsupported[i].name, "CREATE MATERIALIZED VIEW") == 0) {
                return kl_fail(p->err, KL_E_UNSUPPORTED, "MATERIALIZED VIEWS are not supported yet");
            }
            return reject_statement(unsupported[i].name, p->err);
        }
    }
    /* The statement is unknown, so let PostgreSQL's parser find the position of any syntax error. */
    KL_TRY(check_postgres_syntax(p->stmt, p->err));
    return reject_by_name(p);
}

/* Adds a syntax summary as the hint of an error that has none, for statements that are not in PostgreSQL's manual. */
static void hint_syntax(const struct kl_parser *p) {
    static const struct {
        enum kl_plan_kind kind;
        const char *form;
    } forms[] = {
        {KL_PLAN_BACKUP,
            "BACKUP DATABASE [namespace] TO '/srv/backups/monday'; one tenant: BACKUP USER 'acme-%' TO 'path'"},
        {KL_PLAN_RESTORE,
            "RESTORE DATABASE [namespace] FROM '/srv/backups/monday' [TO LATEST | TO TIMESTAMP '2026-01-31 12:00']; "
            "one table: RESTORE TABLE"},
        {KL_PLAN_RESTORE_TABLE, "RESTORE TABLE chat.messages [FOR USER 'alice'] FROM 'path' [TO TIMESTAMP '2026-01-31 "
                                "12:00'] [INTO chat.found]"},
        {KL_PLAN_SHOW_BACKUPS, "SHOW BACKUPS IN [STORAGE 'offsite'] 'path'"},
        {KL_PLAN_VERIFY_BACKUP, "VERIFY BACKUP FROM [SCHEDULE nightly IN] [STORAGE 'offsite'] 'path' [KEYRING 'path']"},
        {KL_PLAN_CREATE_BACKUP_SCHEDULE,
            "CREATE BACKUP SCHEDULE nightly TO '/srv/backups' EVERY '1 day' [AT '03:00'] [KEEP 7] [WITH LOG]"},
        {KL_PLAN_UNDO, "UNDO change_id, or UNDO ALL BY TOKEN 'assistant' [SINCE '10 minutes ago']; for another user "
                       "inside EXECUTE AS USER 'alice' (...)"},
        {KL_PLAN_SHOW_CHANGE, "SHOW CHANGE change_id; system.changes lists them"},
        {KL_PLAN_CREATE_TOPIC, "CREATE TOPIC app.due [PARTITIONS 4] [WITH (..)]"},
        {KL_PLAN_ALTER_BACKUP_SCHEDULE, "ALTER BACKUP SCHEDULE nightly PAUSE, RESUME or RUN"},
        {KL_PLAN_ALTER_ENCRYPTION, "ALTER ENCRYPTION SET KEYRING TO [STORAGE 'offsite'] 'path' [REPLACE], or ROTATE"},
        {KL_PLAN_CREATE_CONNECTOR,
            "CREATE CONNECTOR shop.hook FROM TABLE shop.orders TO WEBHOOK 'https://..' [WITH (..)]"},
        {KL_PLAN_ALTER_CONNECTOR, "ALTER CONNECTOR shop.hook PAUSE, RESUME or SET (concurrency = 16)"},
        {KL_PLAN_CREATE_TOKEN,
            "CREATE TOKEN 'assistant' [FOR USER 'alice'] [WITH (SCOPE = 'read', EXPIRES = '1 day')]"},
        {KL_PLAN_ALTER_TOKEN,
            "ALTER TOKEN 'assistant' [FOR USER 'alice'] KEEP CHANGES [UNTIL '1 hour ago'], or SET (MAX_WRITES = 500)"},
        {KL_PLAN_CREATE_USER, "CREATE USER 'alice' WITH PASSWORD 'at least 8 characters' [ROLE 'user']"}};
    for (size_t i = 0; p->err != NULL && p->err->hint[0] == '\0' && i < KL_LEN(forms); i++) {
        if (p->plan->kind == forms[i].kind) {
            kl_err_hint(p->err, "%s", forms[i].form);
        }
    }
}

/* Rejects an unqualified call of a hidden function in the definition of a table, policy or index. Their expressions
 * would call the built-in one, because a later function must not change their meaning. */
static enum kl_rc reject_hidden_calls(const struct kl_parser *p) {
    enum kl_plan_kind kind = p->plan->kind;
    if (kind != KL_PLAN_CREATE_TABLE && kind != KL_PLAN_ALTER_TABLE && kind != KL_PLAN_CREATE_INDEX) {
        return KL_OK;
    }

    struct kl_parser at;
    kl_sql__parser_init(&at, p->ctx, p->stmt, NULL);
    while (at.tok.kind != KL_TOK_END && at.tok.kind != KL_TOK_BAD) {
        bool is_qualified = kl_sql__take_punct(&at, '.');
        const struct kl_tok word = at.tok;
        kl_sql__advance(&at);
        if (is_qualified || at.tok.punct != '(' || (word.kind != KL_TOK_WORD && word.kind != KL_TOK_IDENT)) {
            continue;
        }
        struct kl_slice name = kl_sql__spelled_name(&word, p->arena);
        if (kl_sql__is_function_hidden(p->ctx, name)) {
            kl_fail_at(p->err, KL_E_UNSUPPORTED, kl_sql__tok_pos(&at.scan, &word),
                "user-defined function %.*s() is not supported in the definition of a table, policy or index",
                KL_FMT(name));
            kl_err_hint(p->err, "To call the built-in function, write pg_catalog.%.*s().", KL_FMT(name));
            return KL_E_UNSUPPORTED;
        }
    }
    return KL_OK;
}

/* Rejects the statements with which a created database could reach outside its own directory. A migration that runs in
 * both databases would otherwise make them share a storage, a backup, a keyring or a receiver. */
static enum kl_rc reject_external_effects(const struct kl_parser *p) {
    static const enum kl_plan_kind external[] = {KL_PLAN_CREATE_STORAGE, KL_PLAN_ALTER_STORAGE, KL_PLAN_BACKUP,
        KL_PLAN_RESTORE, KL_PLAN_RESTORE_TABLE, KL_PLAN_CREATE_BACKUP_SCHEDULE, KL_PLAN_CREATE_CONNECTOR,
        KL_PLAN_ALTER_ENCRYPTION, KL_PLAN_SHOW_BACKUPS, KL_PLAN_VERIFY_BACKUP};
    for (size_t i = 0; i < KL_LEN(external); i++) {
        if (p->plan->kind == external[i]) {
            return kl_database_require_main(kl_plan_kind_name(external[i]), p->err);
        }
    }
    return KL_OK;
}

enum kl_rc kl_sql__bind_command(const struct kl_sql_ctx *ctx, struct kl_slice stmt, struct kl_params params,
    struct kl_plan **ret, struct kl_err *err) {
    /* DDL ignores HTTP's options, so that a definition does not depend on the protocol. */
    struct kl_sql_ctx command_ctx = *ctx;
    command_ctx.http_options = ctx->http_options && !kl_sql__is_ddl(stmt);

    struct kl_parser p;
    kl_sql__parser_init(&p, &command_ctx, stmt, err);
    p.params = params;
    p.plan = kl_sql__plan_new(KL_PLAN_USE, &command_ctx);
    p.arena = &p.plan->arena;
    p.plan->volatile_ = true;
    enum kl_rc rc = kl_sql__parse_no_op(&p);
    if (rc == KL_E_DECLINED) {
        rc = dispatch(&p);
    }
    if (rc == KL_E_DECLINED) {
        rc = parse_other(&p);
        KL_ASSERT(rc != KL_OK);
    }
    if (rc == KL_OK) {
        rc = reject_hidden_calls(&p);
    }
    if (rc == KL_OK) {
        rc = reject_external_effects(&p);
    }
    /* A missing privilege takes precedence over other errors in the statement. */
    if (rc != KL_E_PERMISSION_DENIED && !kl_statement_has(p.plan->kind, KL_STATEMENT_TENANT) &&
        kl_auth_reject_bound(ctx->session, kl_plan_kind_name(p.plan->kind), err) != KL_OK) {
        rc = KL_E_PERMISSION_DENIED;
    }
    if (rc == KL_E_INVALID_SQL) {
        hint_syntax(&p);
        mark_unsupported(&p);
    }
    if (rc != KL_OK) {
        kl_plan_unref(p.plan);
        return rc;
    }
    *ret = p.plan;
    return KL_OK;
}

/* Parses SHOW, DESCRIBE and KILL. Listings such as SHOW TABLES are planned as SELECTs over system relations, which omit
 * the tables that the caller may not query. */
#include "sql/command/parse.h"

/* Checks for the end of the statement, and replaces p->plan with the plan of `sql`. The query is bound as an internal
 * SELECT, which skips the permission check. */
static enum kl_rc plan_listing(struct kl_parser *p, const char *sql) {
    struct kl_query_input in = {.text = sql, .internal = true};
    struct kl_sql_ctx ctx = *p->ctx;
    struct kl_plan *plan;
    ctx.executor = KL_EXECUTOR_NATIVE;
    KL_TRY(kl_sql__need_end(p));
    KL_TRY(kl_sql__bind_query(&ctx, &in, &plan, p->err));
    kl_plan_unref(p->plan);
    p->plan = plan;
    p->plan->volatile_ = true;
    return KL_OK;
}

/* Calls plan_listing with the query in the buffer `sql`, and frees the buffer. */
static enum kl_rc plan_listing_buf(struct kl_parser *p, struct kl_buf *sql) {
    kl_buf_u8(sql, 0);
    enum kl_rc rc = sql->failed ? kl_fail_memory(p->err) : plan_listing(p, sql->data);
    kl_buf_deinit(sql);
    return rc;
}

static enum kl_rc find_visible(struct kl_parser *p, const struct kl_table_name *name, struct kl_table **ret) {
    const struct kl_rel_name rel = {.ns = name->ns, .name = name->name, .position = name->position};
    return kl_sql__visible_table(p->ctx, &rel, ret, p->err);
}

/* Parses SHOW TABLES [IN namespace] and plans it as a query on system.schemas. */
static enum kl_rc show_tables(struct kl_parser *p) {
    struct kl_slice ns;
    struct kl_buf sql = {0};
    if (!kl_sql__take(p, "in") && !kl_sql__take(p, "from")) {
        return plan_listing(p, "SELECT * FROM system.schemas WHERE is_latest ORDER BY namespace_id, table_name");
    }
    kl_sql__take(p, "namespace");
    int at = kl_sql__here(p);
    KL_TRY(kl_sql__take_namespace(p, &ns));
    if (!kl_cat_namespace(p->ctx->cat, ns)) {
        return kl_fail_state_at(
            p->err, KL_E_NOT_FOUND, KL_STATE_INVALID_SCHEMA_NAME, at, "Namespace '%.*s' does not exist", KL_FMT(ns));
    }
    kl_buf_puts(&sql, "SELECT * FROM system.schemas WHERE is_latest AND namespace_id = ");
    kl_text_to_sql(ns, &sql);
    kl_buf_puts(&sql, " ORDER BY table_name");
    return plan_listing_buf(p, &sql);
}

/* Parses SHOW INDEXES [FROM table] and plans it as a query on system.indexes. */
static enum kl_rc show_indexes(struct kl_parser *p) {
    struct kl_table_name name;
    struct kl_table *t;
    struct kl_buf sql = {0};
    if (!kl_sql__take(p, "from") && !kl_sql__take(p, "on") && !kl_sql__take(p, "in")) {
        return plan_listing(p, "SELECT * FROM system.indexes ORDER BY namespace_id, table_name, index_name");
    }
    kl_sql__take(p, "table");
    KL_TRY(kl_sql__take_table(p, &name));
    KL_TRY(find_visible(p, &name, &t));
    kl_buf_puts(&sql, "SELECT * FROM system.indexes WHERE namespace_id = ");
    kl_text_to_sql(name.ns, &sql);
    kl_buf_puts(&sql, " AND table_name = ");
    kl_text_to_sql(name.name, &sql);
    kl_buf_puts(&sql, " ORDER BY index_name");
    return plan_listing_buf(p, &sql);
}

/* Parses SHOW POLICIES [ON table] and plans it as a query on system.pg_policies. */
static enum kl_rc show_policies(struct kl_parser *p) {
    struct kl_table_name name;
    struct kl_table *t;
    struct kl_buf sql = {0};
    if (!kl_sql__take(p, "on") && !kl_sql__take(p, "from")) {
        return plan_listing(p, "SELECT * FROM system.pg_policies ORDER BY schemaname, tablename, policyname");
    }
    KL_TRY(kl_sql__take_table(p, &name));
    KL_TRY(kl_sql__lookup_table(p, &name, &t));
    kl_buf_puts(&sql, "SELECT * FROM system.pg_policies WHERE schemaname = ");
    kl_text_to_sql(kl_slice_str(t->ns), &sql);
    kl_buf_puts(&sql, " AND tablename = ");
    kl_text_to_sql(kl_slice_str(t->name), &sql);
    kl_buf_puts(&sql, " ORDER BY policyname");
    return plan_listing_buf(p, &sql);
}

static enum kl_rc show_topics(struct kl_parser *p) {
    KL_TRY(kl_auth_may(p->ctx->session->role, KL_MAY_SHOW_TOPICS, p->err));
    KL_TRY(kl_auth_reject_bound(p->ctx->session, "SHOW TOPICS", p->err));
    return plan_listing(p,
        "SELECT topic_id, partitions, messages, bytes, sources, groups, lag, dead_letter FROM system.topics"
        " ORDER BY topic_id");
}

static enum kl_rc describe_topic(struct kl_parser *p) {
    struct kl_table_name name;
    struct kl_buf sql = {0};
    KL_TRY(kl_auth_may(p->ctx->session->role, KL_MAY_SHOW_TOPICS, p->err));
    KL_TRY(kl_auth_reject_bound(p->ctx->session, "DESCRIBE TOPIC", p->err));
    KL_TRY(kl_sql__take_table(p, &name));
    const struct kl_topic *t = kl_cat_topic(p->ctx->cat, name.ns, name.name);
    if (t == NULL) {
        return kl_fail_at(p->err, KL_E_NOT_FOUND, name.position, "Topic '%.*s.%.*s' does not exist", KL_FMT(name.ns),
            KL_FMT(name.name));
    }
    kl_buf_puts(&sql, "SELECT * FROM system.topics WHERE topic_id = ");
    kl_text_to_sql(t->qualified, &sql);
    return plan_listing_buf(p, &sql);
}

/* Plans SHOW EXPORTS, which lists only the caller's own exports. */
static enum kl_rc show_export(struct kl_parser *p) {
    struct kl_buf sql = {0};
    kl_buf_puts(&sql, "SELECT job_id, status, created_at, message, download_url FROM system.exports "
                      "WHERE user_id = ");
    kl_text_to_sql(p->ctx->session->user, &sql);
    kl_buf_puts(&sql, " ORDER BY created_at DESC");
    return plan_listing_buf(p, &sql);
}

static enum kl_rc show_stats(struct kl_parser *p) {
    struct kl_table_name name;
    struct kl_table *t;
    KL_TRY(kl_sql__need(p, "for table"));
    KL_TRY(kl_sql__take_table(p, &name));
    KL_TRY(kl_sql__need_end(p));
    KL_TRY(kl_sql__lookup_table(p, &name, &t));
    KL_TRY(kl_auth_may_read_all(p->ctx->session, t, p->err));
    KL_TRY(kl_sql__need_table(p, t, name.position));
    kl_sql__start_plan(p, KL_PLAN_SHOW_STATS);
    kl_sql__plan_set_table(p->plan, t);
    return KL_OK;
}

/* Parses SHOW COLUMNS FROM t [FROM ns], which is an alternative syntax for DESCRIBE. */
static enum kl_rc show_columns(struct kl_parser *p) {
    struct kl_table_name name;
    struct kl_table *t;
    KL_TRY(kl_auth_may(p->ctx->session->role, KL_MAY_SHOW_COLUMNS, p->err));
    if (!kl_sql__take(p, "from") && !kl_sql__take(p, "in")) {
        return kl_sql__syntax_error(p);
    }
    KL_TRY(kl_sql__take_table(p, &name));
    if (kl_sql__take(p, "from") || kl_sql__take(p, "in")) {
        KL_TRY(kl_sql__take_namespace(p, &name.ns));
    }
    KL_TRY(kl_sql__need_end(p));
    KL_TRY(find_visible(p, &name, &t));
    kl_sql__start_plan(p, KL_PLAN_DESCRIBE);
    kl_sql__plan_set_table(p->plan, t);
    return KL_OK;
}

/* Parses SHOW CREATE TABLE or VIEW. The result is one row with the relation's name and the statement that creates it,
 * followed on separate lines by the statements for its secondary indexes and policies. */
static enum kl_rc show_create(struct kl_parser *p) {
    struct kl_table_name name;
    struct kl_table *t;
    struct kl_buf sql = {0}, ddl = {0};
    bool view = kl_sql__take(p, "view");
    if (!view && !kl_sql__take(p, "table")) {
        return kl_sql__syntax_error(p);
    }
    if (p->ctx->session->role < KL_ROLE_SERVICE) {
        /* SHOW CREATE is restricted because conditions and view queries reveal the names of other objects */
        return kl_fail(p->err, KL_E_PERMISSION_DENIED, "insufficient privileges for SHOW CREATE TABLE");
    }
    KL_TRY(kl_auth_reject_bound(p->ctx->session, "SHOW CREATE TABLE", p->err));
    KL_TRY(kl_sql__take_table(p, &name));
    KL_TRY(find_visible(p, &name, &t));
    if (t->type == KL_TABLE_SYSTEM) {
        return kl_fail_at(p->err, KL_E_EXEC, name.position, "\"%.*s\" is a system relation and has no CREATE statement",
            KL_FMT(t->qualified));
    }
    kl_sql__print_create(p->ctx->cat, t, &ddl);
    kl_buf_puts(&sql, "SELECT ");
    kl_text_to_sql(t->qualified, &sql);
    kl_buf_puts(&sql, " AS table_name, ");
    kl_text_to_sql(kl_buf_view(&ddl), &sql);
    kl_buf_puts(&sql, " AS create_statement");
    sql.failed |= ddl.failed;
    kl_buf_deinit(&ddl);
    return plan_listing_buf(p, &sql);
}

/* Plans SHOW for one of the PostgreSQL settings that cannot be changed with SET in KalamDB. Returns KL_E_DECLINED for
 * any other name. */
static enum kl_rc show_setting(struct kl_parser *p) {
    static const struct {
        const char *words, *name, *value;
    } known[] = {{"timezone", "TimeZone", "UTC"}, {"time zone", "TimeZone", "UTC"},
        {"client_encoding", "client_encoding", "UTF8"}, {"server_encoding", "server_encoding", "UTF8"},
        {"datestyle", "DateStyle", "ISO, MDY"}, {"integer_datetimes", "integer_datetimes", "on"},
        {"standard_conforming_strings", "standard_conforming_strings", "on"},
        {"transaction_isolation", "transaction_isolation", "serializable"},
        {"transaction isolation level", "transaction_isolation", "serializable"},
        {"default_transaction_isolation", "default_transaction_isolation", "serializable"},
        {"search_path", "search_path", NULL}, {"server_version", "server_version", KL_VERSION}};
    for (size_t i = 0; i < KL_LEN(known); i++) {
        if (kl_sql__take(p, known[i].words)) {
            struct kl_buf sql = {0};
            kl_buf_puts(&sql, "SELECT ");
            kl_text_to_sql(known[i].value ? kl_slice_str(known[i].value) : p->ctx->session->ns, &sql);
            kl_buf_printf(&sql, " AS \"%s\"", known[i].name);
            return plan_listing_buf(p, &sql);
        }
    }
    return KL_E_DECLINED;
}

static enum kl_rc show_schedules(struct kl_parser *p) {
    KL_TRY(kl_auth_may(p->ctx->session->role, KL_MAY_BACKUP, p->err));
    return plan_listing(p, "SELECT * FROM system.backup_schedules ORDER BY name");
}

static enum kl_rc show_all(struct kl_parser *p) {
    KL_TRY(kl_auth_may(p->ctx->session->role, KL_MAY_SHOW_ALL, p->err));
    return plan_listing(p, "SELECT name, value AS setting, description FROM system.settings ORDER BY name");
}

enum kl_rc kl_sql__parse_show(struct kl_parser *p) {
    static const char namespaces[] = "SELECT * FROM system.namespaces ORDER BY namespace_id";
    static const struct {
        /* sql is the query that produces the result; if it is NULL, `parse` is called instead */
        const char *words, *sql;
        enum kl_rc (*parse)(struct kl_parser *p);
    } known[] = {{"namespaces", namespaces, NULL}, {"schemas", namespaces, NULL}, {"databases", namespaces, NULL},
        {"storages", "SELECT * FROM system.storages ORDER BY storage_id", NULL}, {"tables", NULL, show_tables},
        {"indexes", NULL, show_indexes}, {"index", NULL, show_indexes}, {"stats", NULL, show_stats},
        {"columns", NULL, show_columns}, {"policies", NULL, show_policies}, {"backup schedules", NULL, show_schedules},
        {"topics", NULL, show_topics}, {"export", NULL, show_export}, {"exports", NULL, show_export},
        {"create", NULL, show_create}, {"backups", NULL, kl_sql__parse_show_backups}, {"all", NULL, show_all},
        {"manifest", "SELECT * FROM system.manifest ORDER BY cache_key", NULL}};
    for (size_t i = 0; i < KL_LEN(known); i++) {
        if (kl_sql__take(p, known[i].words)) {
            return known[i].parse ? known[i].parse(p) : plan_listing(p, known[i].sql);
        }
    }
    if (p->tok.kind == KL_TOK_END) {
        return kl_sql__syntax_error(p);
    }
    enum kl_rc rc = show_setting(p);
    if (rc != KL_E_DECLINED) {
        return rc;
    }
    rc = kl_fail_at(p->err, KL_E_UNSUPPORTED, kl_sql__here(p),
        "SHOW is available for NAMESPACES, TABLES [IN namespace], INDEXES [FROM table], COLUMNS "
        "FROM table, POLICIES [ON table], CREATE TABLE, STORAGES, TOPICS, BACKUP SCHEDULES, BACKUPS IN path, "
        "STATS FOR TABLE, CHANGE and ALL");
    const struct kl_table *relation = kl_cat_table(p->ctx->cat, KL_S("system"), p->tok.text);
    if (relation != NULL) {
        kl_err_hint(p->err, "Use SELECT * FROM %s instead.", relation->qualified.ptr);
    }
    return rc;
}

/* In DESCRIBE, the name may be preceded by TABLE, VIEW or TOPIC. If no name follows such a keyword, the keyword is
 * itself the name. */
enum kl_rc kl_sql__parse_describe(struct kl_parser *p) {
    struct kl_table_name name;
    struct kl_table *t;
    struct kl_parser before = *p;
    kl_sql__start_plan(p, KL_PLAN_DESCRIBE);
    bool topic = kl_sql__take(p, "topic"), kind = topic || kl_sql__take(p, "table") || kl_sql__take(p, "view");
    if (kind && (p->tok.kind == KL_TOK_END || p->tok.punct != 0)) {
        p->scan = before.scan;
        p->tok = before.tok;
    } else if (topic) {
        return describe_topic(p);
    }
    KL_TRY(kl_sql__take_table(p, &name));
    if (kl_sql__take(p, "history")) {
        kl_sql__start_plan(p, KL_PLAN_DESCRIBE_HISTORY);
    }
    KL_TRY(kl_sql__need_end(p));
    KL_TRY(find_visible(p, &name, &t));
    kl_sql__plan_set_table(p->plan, t);
    return KL_OK;
}

enum kl_rc kl_sql__parse_kill(struct kl_parser *p) {
    enum kl_plan_kind kind = KL_PLAN_KILL_LIVE;
    if (kl_sql__take(p, "job")) {
        kind = KL_PLAN_KILL_JOB;
    } else if (kl_sql__take(p, "query")) {
        kind = KL_PLAN_KILL_QUERY;
    } else if (kl_sql__take(p, "session")) {
        kind = KL_PLAN_KILL_SESSION;
    } else if (kl_sql__take(p, "transaction")) {
        kind = KL_PLAN_KILL_TRANSACTION;
        if (!kl_role_is_admin(p->ctx->session->role)) {
            return kl_fail(p->err, KL_E_PERMISSION_DENIED, "KILL TRANSACTION requires the role dba or system");
        }
    } else {
        KL_TRY(kl_sql__need(p, "live query"));
    }
    if (kind == KL_PLAN_KILL_LIVE || kind == KL_PLAN_KILL_JOB) {
        /* KILL QUERY and KILL SESSION need no privilege check here, because any user may kill their own queries and
         * sessions */
        KL_TRY(kl_auth_may(p->ctx->session->role, kind == KL_PLAN_KILL_JOB ? KL_MAY_JOBS : KL_MAY_KILL_LIVE, p->err));
    }
    kl_sql__start_plan(p, kind);
    if (p->tok.kind == KL_TOK_STRING || p->tok.kind == KL_TOK_IDENT || p->tok.kind == KL_TOK_PARAM) {
        KL_TRY(kl_sql__take_text(p, &p->plan->name));
        if (kind == KL_PLAN_KILL_SESSION && kl_sql__take(p, "for user")) {
            KL_TRY(kl_sql__take_text(p, &p->plan->text));
            KL_TRY(kl_user_id_check(p->plan->text, p->err));
        }
        return kl_sql__need_end(p);
    }
    /* An unquoted ID may contain hyphens, so the rest of the statement is read as the ID. */
    const char *from = p->tok.text.ptr, *to = from;
    for (; p->tok.kind != KL_TOK_END && p->tok.punct != ';'; kl_sql__advance(p)) {
        to = p->tok.text.ptr + p->tok.text.len;
    }
    if (from == to) {
        return kl_sql__syntax_error(p);
    }
    KL_TRY(kl_sql__plan_dup(p->plan, kl_slice(from, (size_t)(to - from)), &p->plan->name, p->err));
    return kl_sql__need_end(p);
}

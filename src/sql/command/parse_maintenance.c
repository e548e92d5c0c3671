/* Parses VACUUM, ANALYZE, LOCK and storage parameters. Most of them have no effect in KalamDB and
 * return a notice that explains why. */
#include "sql/bind/binder.h"
#include "sql/command/parse.h"
#include "sql/settings/settings.h"

static enum kl_rc plan_no_op(struct kl_parser *p, const char *statement, const char *notice) {
    kl_sql__plan_no_op(p, statement, notice);
    return kl_sql__need_end(p);
}

/* Checks the caller's role and consumes the arguments of VACUUM or ANALYZE: [(options) | keywords] [table [(columns)],
 * ..]. The tables must exist. */
static enum kl_rc take_tables(struct kl_parser *p) {
    struct kl_slice ignored;
    if (p->ctx->session->role < KL_ROLE_SERVICE) {
        return kl_fail(p->err, KL_E_PERMISSION_DENIED, "VACUUM and ANALYZE require Service, DBA, or System role");
    }
    if (p->tok.punct == '(') {
        KL_TRY(kl_sql__take_parens(p, &ignored));
    }
    while (kl_sql__take(p, "full") || kl_sql__take(p, "freeze") || kl_sql__take(p, "verbose") ||
           kl_sql__take(p, "analyze")) {
    }
    for (bool more = p->tok.kind != KL_TOK_END && p->tok.punct != ';'; more; more = kl_sql__take_punct(p, ',')) {
        struct kl_table_name name;
        struct kl_table *t;
        KL_TRY(kl_sql__take_table(p, &name));
        KL_TRY(kl_sql__lookup_table(p, &name, &t));
        if (p->tok.punct == '(') {
            KL_TRY(kl_sql__take_parens(p, &ignored));
        }
    }
    return KL_OK;
}

enum kl_rc kl_sql__parse_vacuum(struct kl_parser *p) {
    KL_TRY(take_tables(p));
    return plan_no_op(p, "VACUUM", "the server removes old row versions automatically");
}

enum kl_rc kl_sql__parse_analyze(struct kl_parser *p) {
    KL_TRY(take_tables(p));
    return plan_no_op(p, "ANALYZE", "the planner does not use statistics");
}

/* Consumes an optional lock mode other than ACCESS SHARE. */
static enum kl_lock_mode take_lock_mode(struct kl_parser *p) {
    static const char *const names[] = {"in row share mode", "in row exclusive mode", "in share update exclusive mode",
        "in share mode", "in share row exclusive mode", "in exclusive mode"};
    for (size_t i = 0; i < KL_LEN(names); i++) {
        if (kl_sql__take(p, names[i])) {
            return (enum kl_lock_mode)(KL_LOCK_ROW_SHARE + i);
        }
    }
    kl_sql__take(p, "in access exclusive mode");
    return KL_LOCK_EXCLUSIVE;
}

enum kl_rc kl_sql__parse_lock(struct kl_parser *p) {
    struct kl_table_name name;
    struct kl_table *t;
    kl_sql__take(p, "table");
    kl_sql__take(p, "only");
    KL_TRY(kl_sql__take_table(p, &name));
    bool is_access_share = kl_sql__take(p, "in access share mode");
    enum kl_lock_mode mode = is_access_share ? KL_LOCK_ROW_SHARE : take_lock_mode(p);
    bool is_nowait = kl_sql__take(p, "nowait");

    KL_TRY(kl_sql__lookup_table(p, &name, &t));
    KL_TRY(kl_auth_may_write(kl_auth_role_for_table(p->ctx->session, t), t, p->err));
    if (is_access_share && kl_session_is_dump(p->ctx->session)) {
        return plan_no_op(p, "LOCK TABLE", NULL); /* pg_dump locks STREAM tables too, and would print each notice */
    }
    if (!kl_table_is_stored(t)) {
        return kl_fail_at(p->err, KL_E_EXEC, name.position, "LOCK is only supported for USER and SHARED tables");
    }
    if (is_access_share) {
        return plan_no_op(p, "LOCK TABLE", "this lock mode does not block any statement");
    }

    kl_sql__start_plan(p, KL_PLAN_LOCK);
    kl_sql__plan_set_table(p->plan, t);
    p->plan->lock.mode = mode;
    p->plan->lock.is_nowait = is_nowait;
    return kl_sql__need_end(p);
}

#define STORAGE_NOTICE "fillfactor and autovacuum have no effect, because rows are not stored in pages"

static bool take_parameter_name(struct kl_parser *p) {
    struct kl_parser ahead = *p;
    if (kl_sql__take_identifier(&ahead, "toast") && !kl_sql__take_punct(&ahead, '.')) {
        return false;
    }
    struct kl_slice name = ahead.tok.kind == KL_TOK_IDENT ? kl_sql__tok_body(&ahead.tok) : ahead.tok.text;
    if (!kl_sql__at_identifier(&ahead, "fillfactor") && !kl_slice_ieq_str(kl_slice_head(name, 11), "autovacuum_")) {
        return false;
    }
    *p = ahead;
    kl_sql__advance(p);
    return true;
}

enum kl_rc kl_sql__take_storage_parameter(struct kl_parser *p) {
    if (kl_sql__take_identifier(p, "oids")) {
        bool is_off = kl_sql__take_op(p, "=") && kl_sql__take(p, "false");
        return is_off ? KL_OK : kl_sql__unsupported_here(p, "a table with OIDS", NULL);
    }
    if (!take_parameter_name(p)) {
        return KL_E_DECLINED;
    }
    KL_TRY(kl_sql__need_op(p, "="));
    if (p->tok.kind == KL_TOK_END || p->tok.kind == KL_TOK_BAD || p->tok.punct != 0) {
        return kl_sql__syntax_error(p);
    }
    kl_sql__advance(p);
    p->plan->notice = STORAGE_NOTICE;
    return KL_OK;
}

static enum kl_rc take_replica_identity(struct kl_parser *p) {
    struct kl_slice index;
    kl_sql__plan_no_op(p, "ALTER TABLE", "REPLICA IDENTITY has no effect, because there is no logical replication");
    if (kl_sql__take(p, "default") || kl_sql__take(p, "full") || kl_sql__take(p, "nothing")) {
        return KL_OK;
    }
    KL_TRY(kl_sql__need(p, "using index"));
    return kl_sql__take_name(p, &index);
}

/* Consumes the parenthesized options of a column, which are estimates for PostgreSQL's planner. */
static enum kl_rc take_column_options(struct kl_parser *p, bool has_values) {
    KL_TRY(kl_sql__need_punct(p, '('));
    do {
        if (!kl_sql__take_identifier(p, "n_distinct") && !kl_sql__take_identifier(p, "n_distinct_inherited")) {
            return kl_fail_state_at(p->err, KL_E_EXEC, KL_STATE_INVALID_PARAMETER_VALUE, kl_sql__here(p),
                "unrecognized parameter \"%.*s\"", KL_FMT(kl_utf8_cut(p->tok.text, 64)));
        }
        while (has_values && p->tok.punct != ',' && p->tok.punct != ')') {
            if (p->tok.kind == KL_TOK_END || p->tok.kind == KL_TOK_BAD) {
                return kl_sql__syntax_error(p);
            }
            kl_sql__advance(p);
        }
    } while (kl_sql__take_punct(p, ','));
    return kl_sql__need_punct(p, ')');
}

enum kl_rc kl_sql__take_column_hint(struct kl_parser *p) {
    static const char *const methods[] = {"set storage plain", "set storage main", "set storage external",
        "set storage extended", "set compression pglz", "set compression lz4", "set compression default"};
    for (size_t i = 0; i < KL_LEN(methods); i++) {
        if (kl_sql__take(p, methods[i])) {
            kl_sql__plan_no_op(p, "ALTER TABLE", "all values are compressed automatically");
            return KL_OK;
        }
    }

    struct kl_parser ahead = *p;
    bool sets = kl_sql__take(&ahead, "set");
    if (sets && kl_sql__take(&ahead, "statistics")) {
        kl_sql__take_op(&ahead, "-");
        if (ahead.tok.kind != KL_TOK_INT) {
            return kl_sql__syntax_error(&ahead);
        }
        kl_sql__advance(&ahead);
    } else if ((sets || kl_sql__take(&ahead, "reset")) && ahead.tok.punct == '(') {
        KL_TRY(take_column_options(&ahead, sets));
    } else {
        return KL_E_DECLINED;
    }
    *p = ahead;
    kl_sql__plan_no_op(p, "ALTER TABLE", "the planner does not use statistics");
    return KL_OK;
}

enum kl_rc kl_sql__take_no_op_action(struct kl_parser *p) {
    if (kl_sql__take(p, "set logged") || kl_sql__take(p, "set unlogged")) {
        kl_sql__plan_no_op(p, "ALTER TABLE", "the changes of every table are logged");
        return KL_OK;
    }
    if (kl_sql__at_word(p, "owner")) {
        return kl_sql__take_owner(p, "ALTER TABLE");
    }
    if (kl_sql__take(p, "replica identity")) {
        return take_replica_identity(p);
    }
    struct kl_parser ahead = *p;
    bool resets = kl_sql__take(&ahead, "reset");
    if (!(resets || kl_sql__take(&ahead, "set")) || !kl_sql__take_punct(&ahead, '(')) {
        return KL_E_DECLINED;
    }
    do {
        if (!resets) {
            KL_TRY(kl_sql__take_storage_parameter(&ahead));
        } else if (!take_parameter_name(&ahead)) {
            return KL_E_DECLINED;
        }
    } while (kl_sql__take_punct(&ahead, ','));
    *p = ahead;
    kl_sql__plan_no_op(p, "ALTER TABLE", STORAGE_NOTICE);
    return kl_sql__need_punct(p, ')');
}

/* Returns true for DROP .. IF EXISTS of a kind of object that cannot be created. */
static bool drops_absent_kind(struct kl_parser p) {
    static const char *const kinds[] = {"access method", "aggregate", "cast", "collation", "conversion",
        "event trigger", "foreign data wrapper", "foreign table", "materialized view", "operator class",
        "operator family", "operator", "rule", "server", "statistics", "subscription", "tablespace",
        "text search configuration", "text search dictionary", "text search parser", "text search template",
        "transform"};
    if (!kl_sql__take(&p, "drop")) {
        return false;
    }
    for (size_t i = 0; i < KL_LEN(kinds); i++) {
        if (kl_sql__take(&p, kinds[i])) {
            return kl_sql__take(&p, "if exists");
        }
    }
    return false;
}

enum kl_rc kl_sql__parse_no_op(struct kl_parser *p) {
    if (drops_absent_kind(*p)) {
        kl_sql__plan_no_op(p, "DROP", "the object does not exist, so it is skipped");
    } else if (kl_sql__take(p, "create publication") || kl_sql__take(p, "alter publication") ||
               kl_sql__take(p, "drop publication")) {
        kl_sql__plan_no_op(
            p, "PUBLICATION", "publications have no effect, because every table already supports live queries");
    } else {
        return KL_E_DECLINED;
    }
    if (p->ctx->session->role < KL_ROLE_SERVICE) {
        return kl_fail(p->err, KL_E_PERMISSION_DENIED, "this statement requires the service, dba or system role");
    }
    PgQuery__ParseResult *tree;
    char *text;
    KL_TRY(kl_sql__plain_text(p->stmt, p->arena, &text, p->err));
    KL_TRY(kl_pg__parse(text, true, &tree, p->err));
    pg_query__parse_result__free_unpacked(tree, NULL);
    return KL_OK;
}

/* Returns the table of an index or primary key, or NULL. */
static struct kl_table *indexed_table(const struct kl_cat *cat, const struct kl_table_name *name) {
    struct kl_table *t;
    for (size_t i = 0; i < kl_cat_n_tables(cat); i++) {
        t = kl_cat_table_at(cat, i);
        if (kl_slice_ieq_str(name->ns, t->ns) && t->n_pk > 0 && kl_slice_ieq_str(name->name, t->pk_name)) {
            return t;
        }
    }
    return kl_cat_index(cat, name->ns, name->name, &t) != NULL ? t : NULL;
}

bool kl_sql__index_exists(const struct kl_cat *cat, const struct kl_table_name *name) {
    return indexed_table(cat, name) != NULL;
}

enum kl_rc kl_sql__parse_reindex(struct kl_parser *p) {
    struct kl_table_name name;
    struct kl_table *t;
    bool is_table = kl_sql__take(p, "table");
    if (!is_table && !kl_sql__take(p, "index")) {
        return KL_E_DECLINED;
    }
    if (!kl_auth_bypasses_policies(p->ctx->session)) {
        return kl_fail(p->err, KL_E_PERMISSION_DENIED,
            "REINDEX requires the dba or system role, or a service account without FOR");
    }
    if (kl_sql__at_word(p, "concurrently")) {
        return kl_sql__unsupported_here(
            p, "REINDEX CONCURRENTLY", "Create a new index, which does not block writes, and then drop the old one.");
    }
    KL_TRY(kl_sql__take_table(p, &name));
    if (is_table) {
        KL_TRY(kl_sql__lookup_table(p, &name, &t));
    } else if ((t = indexed_table(p->ctx->cat, &name)) == NULL) {
        return kl_fail_state(
            p->err, KL_E_NOT_FOUND, KL_STATE_UNDEFINED_TABLE, "index \"%.*s\" does not exist", KL_FMT(name.name));
    }
    KL_TRY(kl_sql__may_alter(p, t));
    KL_TRY(kl_sql__need_table(p, t, name.position));
    if (!kl_table_is_stored(t)) {
        return plan_no_op(p, "REINDEX", "the table has no indexes");
    }

    /* The plan replaces the named index with an equal one. An empty name selects all indexes of the table. */
    struct kl_index_def *index = KL_ARENA_NEW(p->arena, struct kl_index_def);
    KL_TRY_ALLOC(index != NULL, p->err);
    *index = (struct kl_index_def){.name = is_table ? KL_SLICE_NONE : name.name};
    kl_sql__start_plan(p, KL_PLAN_CREATE_INDEX);
    kl_sql__plan_set_table(p->plan, t);
    p->plan->index = index;
    p->plan->replace = true;
    KL_TRY(kl_sql__table_label(p, &name, &p->plan->name));
    return kl_sql__need_end(p);
}

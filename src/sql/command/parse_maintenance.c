/* Parses VACUUM, ANALYZE, CREATE EXTENSION, LOCK and storage parameters. Most of them have no effect in KalamDB and
 * return a notice that explains why. */
#include "sql/command/parse.h"

void kl_sql__plan_no_op(struct kl_parser *p, const char *statement, const char *notice) {
    kl_sql__start_plan(p, KL_PLAN_NO_OP);
    p->plan->name = kl_slice_str(statement);
    p->plan->notice = notice;
}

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

enum kl_rc kl_sql__parse_create_extension(struct kl_parser *p) {
    static const char *const known[][2] = {
        {"uuid-ossp", "uuid_generate_v4() is built in; the other UUID versions are not available"},
        {"pgcrypto", "gen_random_uuid() is built in; the encryption functions are not available"},
        {"vector", "vectors, distance operators and hnsw indexes are built in"}};
    struct kl_slice name, ignored;
    kl_sql__take(p, "if not exists");
    int at = kl_sql__here(p);
    KL_TRY(kl_sql__take_name(p, &name));
    kl_sql__take(p, "with");
    while (kl_sql__take(p, "schema") || kl_sql__take(p, "version")) {
        KL_TRY(kl_sql__take_text(p, &ignored));
    }
    kl_sql__take(p, "cascade");
    for (size_t i = 0; i < KL_LEN(known); i++) {
        if (kl_slice_eq_str(name, known[i][0])) {
            return plan_no_op(p, "CREATE EXTENSION", known[i][1]);
        }
    }
    kl_fail_at(p->err, KL_E_UNSUPPORTED, at, "extension \"%.*s\" is not available", KL_FMT(kl_slice_head(name, 64)));
    kl_err_hint(p->err, "UUIDs, vectors and text search are built in. Omit this statement.");
    return KL_E_UNSUPPORTED;
}

/* LOCK never blocks. Instead, a transaction that has locked a table fails if another transaction writes to the table
 * before it ends. Lock modes that permit concurrent writes have no effect, because every transaction already has their
 * guarantees. */
enum kl_rc kl_sql__parse_lock(struct kl_parser *p) {
    static const char *const modes[] = {"in access share mode", "in row share mode", "in row exclusive mode",
        "in share update exclusive mode", "in share mode", "in share row exclusive mode", "in exclusive mode",
        "in access exclusive mode"};
    const size_t first_that_stops_writers = 4;
    struct kl_table_name name;
    struct kl_table *t;
    size_t mode = 0;
    kl_sql__take(p, "table");
    kl_sql__take(p, "only");
    KL_TRY(kl_sql__take_table(p, &name));
    while (mode < KL_LEN(modes) && !kl_sql__take(p, modes[mode])) {
        mode++;
    }
    kl_sql__take(p, "nowait");
    KL_TRY(kl_sql__lookup_table(p, &name, &t));
    KL_TRY(kl_auth_may_write(kl_auth_role_for_table(p->ctx->session, t), t, p->err));
    if (!kl_table_is_stored(t)) {
        return kl_fail_at(p->err, KL_E_EXEC, name.position, "LOCK is only supported for USER and SHARED tables");
    }
    if (mode < first_that_stops_writers) {
        return plan_no_op(p, "LOCK TABLE", "this lock mode does not block any statement");
    }
    kl_sql__start_plan(p, KL_PLAN_LOCK);
    kl_sql__plan_set_table(p->plan, t);
    return kl_sql__need_end(p);
}

enum kl_rc kl_sql__take_storage_parameter(struct kl_parser *p) {
    bool is_parameter = kl_sql__at_word(p, "fillfactor") ||
                        (p->tok.kind == KL_TOK_WORD && kl_slice_ieq_str(kl_slice_head(p->tok.text, 11), "autovacuum_"));
    if (!is_parameter) {
        return KL_E_DECLINED;
    }
    kl_sql__advance(p);
    KL_TRY(kl_sql__need_op(p, "="));
    if (p->tok.kind == KL_TOK_END || p->tok.kind == KL_TOK_BAD || p->tok.punct != 0) {
        return kl_sql__syntax_error(p);
    }
    kl_sql__advance(p);
    p->plan->notice = "fillfactor and autovacuum have no effect, because rows are not stored in pages";
    return KL_OK;
}

/* Parses CREATE, ALTER and DROP NAMESPACE, as well as USE and SET NAMESPACE. */
#include "base/json.h"
#include "sql/command/name_case.h"
#include "sql/command/parse.h"
#include "sql/plan/grant.h"

#define TABLE_TYPE_OPTION "default_table_type"

static enum kl_rc check_role(struct kl_parser *p) {
    return kl_auth_may(p->ctx->session->role, KL_MAY_NAMESPACE_DDL, p->err);
}

/* Parses DROP NAMESPACE or DROP SCHEMA. If neither CASCADE nor RESTRICT is given, `only_empty` decides whether the
 * namespace must be empty. */
static enum kl_rc parse_drop(struct kl_parser *p, bool only_empty) {
    KL_TRY(check_role(p));
    kl_sql__start_plan(p, KL_PLAN_DROP_NAMESPACE);
    p->plan->if_exists = kl_sql__take(p, "if exists");
    KL_TRY(kl_sql__take_spelled_name(p, &p->plan->name));
    KL_TRY(kl_sql__check_namespace_case(p, p->plan->name));
    if (p->tok.punct == ',') {
        return kl_sql__unsupported_here(
            p, "DROP SCHEMA of several schemas", "Use a separate DROP SCHEMA for each schema.");
    }
    p->plan->cascade = kl_sql__take(p, "cascade");
    p->plan->only_empty = !p->plan->cascade && (kl_sql__take(p, "restrict") || only_empty);
    bool is_public = kl_cat_namespace(p->ctx->cat, p->plan->name) == NULL && kl_slice_ieq_str(p->plan->name, "public");
    /* tools reset a database with DROP SCHEMA public, so the default namespace is emptied but not dropped */
    p->plan->truncate = is_public && only_empty;
    KL_TRY(kl_sql__plan_dup(p->plan, kl_cat_resolve_namespace(p->ctx->cat, p->plan->name), &p->plan->name, p->err));
    return kl_sql__need_end(p);
}

enum kl_rc kl_sql__parse_drop_namespace(struct kl_parser *p) { return parse_drop(p, false); }
enum kl_rc kl_sql__parse_drop_schema(struct kl_parser *p) { return parse_drop(p, true); }

/* Consumes a string, boolean or number, and appends it to `out` as JSON. */
static enum kl_rc option_value(struct kl_parser *p, struct kl_buf *out) {
    bool negative = kl_sql__take_op(p, "-");
    struct kl_slice s;
    if (p->tok.kind == KL_TOK_STRING && !negative) {
        KL_TRY(kl_sql__take_string(p, &s));
        kl_json_str(out, s);
        return KL_OK;
    }
    if (!negative && kl_sql__take(p, "true")) {
        kl_buf_puts(out, "true");
        return KL_OK;
    }
    if (!negative && kl_sql__take(p, "false")) {
        kl_buf_puts(out, "false");
        return KL_OK;
    }
    struct kl_val v;
    if ((p->tok.kind != KL_TOK_INT && p->tok.kind != KL_TOK_NUMBER) ||
        kl_sql__number(p->tok.text, negative, &v) != KL_OK) {
        return kl_sql__syntax_error(p);
    }
    kl_val_to_text(&v, out);
    kl_sql__advance(p);
    return KL_OK;
}

/* Consumes the value of default_table_type, and appends the option to `out` as a JSON member. */
static enum kl_rc table_type_option(struct kl_parser *p, struct kl_buf *out) {
    int at = kl_sql__here(p);
    struct kl_slice type;
    KL_TRY(kl_sql__take_text(p, &type));
    bool is_user = kl_slice_ieq_str(type, "USER");
    if (!is_user && !kl_slice_ieq_str(type, "SHARED")) {
        return kl_fail_at(p->err, KL_E_INVALID_INPUT, at, "default_table_type must be 'USER' or 'SHARED'");
    }
    kl_buf_printf(out, "\"" TABLE_TYPE_OPTION "\":\"%s\"", is_user ? "USER" : "SHARED");
    return KL_OK;
}

enum kl_table_type kl_sql__default_table_type(const struct kl_parser *p, struct kl_slice ns) {
    const struct kl_namespace *space = kl_cat_namespace(p->ctx->cat, ns);
    if (space != NULL && space->options_json != NULL) {
        struct kl_slice type = kl_json_member(kl_slice_str(space->options_json), KL_S(TABLE_TYPE_OPTION));
        if (type.ptr != NULL) {
            return kl_slice_eq_str(type, "\"USER\"") ? KL_TABLE_USER : KL_TABLE_SHARED;
        }
    }
    const struct kl_session *s = p->ctx->session;
    return s->role == KL_ROLE_SERVICE && kl_slice_eq(s->user, ns) ? KL_TABLE_USER : KL_TABLE_SHARED;
}

/* Consumes (key = value, ..) and the end of the statement, and stores the options in plan->text as a JSON object. `out`
 * is a scratch buffer. */
static enum kl_rc take_options(struct kl_parser *p, struct kl_buf *out) {
    KL_TRY(kl_sql__need_punct(p, '('));
    kl_buf_putc(out, '{');
    do {
        int at = kl_sql__here(p);
        struct kl_slice key;
        KL_TRY(kl_sql__take_text(p, &key));
        KL_TRY(kl_sql__need_op(p, "="));
        if (out->len > 1) {
            kl_buf_putc(out, ',');
        }
        if (kl_slice_ieq_str(key, TABLE_TYPE_OPTION)) {
            KL_TRY(table_type_option(p, out));
        } else if (p->plan->kind == KL_PLAN_CREATE_NAMESPACE) {
            /* A misspelled option would make the users' rows shared. */
            return kl_fail_at(
                p->err, KL_E_INVALID_INPUT, at, "CREATE NAMESPACE has only the option default_table_type");
        } else {
            kl_json_str(out, key);
            kl_buf_putc(out, ':');
            KL_TRY(option_value(p, out));
        }
    } while (kl_sql__take_punct(p, ','));
    kl_buf_putc(out, '}');
    KL_TRY(kl_sql__need_punct(p, ')'));
    KL_TRY(kl_sql__need_end(p));
    return out->failed ? kl_fail_memory(p->err) : kl_sql__plan_dup(p->plan, kl_buf_view(out), &p->plan->text, p->err);
}

static enum kl_rc parse_options(struct kl_parser *p) {
    struct kl_buf json;
    kl_buf_init(&json, 1 << 20);
    enum kl_rc rc = take_options(p, &json);
    kl_buf_deinit(&json);
    return rc;
}

/* Returns the grant that a new namespace starts with. PostgreSQL's CREATE SCHEMA has none. */
static const struct kl_plan_grant *initial_grant(const struct kl_parser *p) {
    static const struct kl_plan_grant usage = {.object = KL_GRANT_ON_SCHEMA, .change.grantees = KL_GRANTED_TO_PUBLIC};
    struct kl_parser start;
    kl_sql__parser_init(&start, p->ctx, p->stmt, p->err);
    return kl_sql__take(&start, "create schema") ? NULL : &usage;
}

enum kl_rc kl_sql__parse_create_namespace(struct kl_parser *p) {
    KL_TRY(check_role(p));
    kl_sql__start_plan(p, KL_PLAN_CREATE_NAMESPACE);
    p->plan->grant = initial_grant(p);
    p->plan->if_not_exists = kl_sql__take(p, "if not exists");
    if (!kl_sql__at_word(p, "user")) {
        KL_TRY(kl_sql__reject_keyword(p));
    }
    KL_TRY(kl_sql__take_spelled_name(p, &p->plan->name));
    KL_TRY(kl_sql__check_namespace_case(p, p->plan->name));
    KL_TRY(kl_sql__take(p, "with") ? parse_options(p) : kl_sql__need_end(p));
    return kl_name_check(
        "namespace", kl_temporary_number(p->plan->name) != 0 ? KL_S("pg_temp") : p->plan->name, p->err);
}

enum kl_rc kl_sql__parse_alter_namespace(struct kl_parser *p) {
    KL_TRY(check_role(p));
    kl_sql__start_plan(p, KL_PLAN_ALTER_NAMESPACE);
    KL_TRY(kl_sql__take_namespace(p, &p->plan->name));
    if (kl_cat_namespace(p->ctx->cat, p->plan->name) != NULL && kl_sql__take_owner(p, "ALTER SCHEMA") == KL_OK) {
        return kl_sql__need_end(p);
    }
    if (!kl_sql__take(p, "set options")) {
        return kl_fail_at(p->err, KL_E_INVALID_SQL, kl_sql__here(p), "Expected SET OPTIONS clause");
    }
    return parse_options(p);
}

enum kl_rc kl_sql__parse_use(struct kl_parser *p) {
    kl_sql__start_plan(p, KL_PLAN_USE);
    struct kl_parser before = *p;
    if (kl_sql__take(p, "namespace") && p->tok.kind == KL_TOK_END) {
        *p = before; /* no name follows, so "namespace" is itself the name */
    }
    int at = kl_sql__here(p);
    KL_TRY(kl_sql__take_namespace(p, &p->plan->name));
    KL_TRY(kl_sql__need_end(p));
    if (!kl_cat_namespace(p->ctx->cat, p->plan->name)) {
        return kl_fail_state_at(p->err, KL_E_NOT_FOUND, KL_STATE_INVALID_SCHEMA_NAME, at,
            "Namespace '%.*s' does not exist", KL_FMT(p->plan->name));
    }
    return KL_OK;
}

/* The parser's primitives, which consume keywords, punctuation, names and values from the token stream and report
 * syntax errors. See parse.h. */
#include "catalog/sequence.h"
#include "sql/bind/postgres_rules.h"
#include "sql/bind/search_path.h"
#include "sql/command/name_case.h"
#include "sql/command/parse.h"
#include "sql/lex/redact_error.h"
#include "sql/settings/database.h"
#include <stdarg.h>
#include <stdio.h>

void kl_sql__parser_init(struct kl_parser *p, const struct kl_sql_ctx *ctx, struct kl_slice stmt, struct kl_err *err) {
    *p = (struct kl_parser){.ctx = ctx, .stmt = stmt, .err = err};
    kl_sql__scan_init(&p->scan, stmt);
    kl_sql__advance(p);
}

void kl_sql__advance(struct kl_parser *p) { kl_sql__scan(&p->scan, &p->tok); }

bool kl_sql__at_word(const struct kl_parser *p, const char *word) {
    return p->tok.kind == KL_TOK_WORD && kl_slice_ieq_str(p->tok.text, word);
}

bool kl_sql__take(struct kl_parser *p, const char *words) {
    struct kl_parser before = *p;
    while (*words) {
        size_t n = strcspn(words, " ");
        if (p->tok.kind != KL_TOK_WORD || !kl_slice_ieq(p->tok.text, kl_slice(words, n))) {
            p->scan = before.scan;
            p->tok = before.tok;
            return false;
        }
        kl_sql__advance(p);
        words += n + (words[n] == ' ');
    }
    return true;
}

bool kl_sql__at_identifier(const struct kl_parser *p, const char *name) {
    return p->tok.kind == KL_TOK_IDENT ? kl_slice_eq_str(kl_sql__tok_body(&p->tok), name) : kl_sql__at_word(p, name);
}

bool kl_sql__take_identifier(struct kl_parser *p, const char *name) {
    if (!kl_sql__at_identifier(p, name)) {
        return false;
    }
    kl_sql__advance(p);
    return true;
}

bool kl_sql__take_punct(struct kl_parser *p, char c) {
    if (p->tok.punct != c) {
        return false;
    }
    kl_sql__advance(p);
    return true;
}

bool kl_sql__take_op(struct kl_parser *p, const char *op) {
    if (p->tok.kind != KL_TOK_OP || !kl_slice_eq_str(p->tok.text, op)) {
        return false;
    }
    kl_sql__advance(p);
    return true;
}

enum kl_rc kl_sql__syntax_error(struct kl_parser *p) {
    if (p->tok.kind == KL_TOK_END) {
        kl_fail_at(p->err, KL_E_INVALID_SQL, kl_sql__here(p), "syntax error at end of input");
    } else if (p->tok.flags & KL_TOK_OPEN_QUOTE && p->tok.kind == KL_TOK_BAD) {
        kl_fail_at(p->err, KL_E_INVALID_SQL, kl_sql__here(p), "unterminated quoted string");
    } else if (kl_sql_has_password_hash(p->tok.text)) {
        kl_fail_at(p->err, KL_E_INVALID_SQL, kl_sql__here(p), "syntax error at or near a password hash");
    } else {
        struct kl_slice near = kl_slice_head(p->tok.text, 100);
        kl_fail_at(p->err, KL_E_INVALID_SQL, kl_sql__here(p), "syntax error at or near \"%.*s\"", KL_FMT(near));
    }
    return kl_err_mark_syntax(p->err);
}

enum kl_rc kl_sql__need(struct kl_parser *p, const char *words) {
    return kl_sql__take(p, words) ? KL_OK : kl_sql__syntax_error(p);
}
enum kl_rc kl_sql__need_punct(struct kl_parser *p, char c) {
    return kl_sql__take_punct(p, c) ? KL_OK : kl_sql__syntax_error(p);
}
enum kl_rc kl_sql__need_op(struct kl_parser *p, const char *op) {
    return kl_sql__take_op(p, op) ? KL_OK : kl_sql__syntax_error(p);
}

enum kl_rc kl_sql__need_end(struct kl_parser *p) {
    while (kl_sql__take_punct(p, ';')) {
    }
    return p->tok.kind == KL_TOK_END ? KL_OK : kl_sql__syntax_error(p);
}

/* Consumes the identifier whose copy is `name`, and truncates it as PostgreSQL does. */
static enum kl_rc take_copied_name(struct kl_parser *p, struct kl_slice name, struct kl_slice *ret) {
    *ret = name;
    if (name.ptr != NULL && name.len > KL_NAME_PARSED_BYTES && p->plan != NULL) {
        *ret = kl_arena_dup(p->arena, kl_utf8_cut(name, KL_NAME_PARSED_BYTES));
        p->plan->notice = "identifiers are truncated to 63 bytes";
    }
    kl_sql__advance(p);
    return ret->ptr ? KL_OK : kl_fail_memory(p->err);
}

enum kl_rc kl_sql__take_name(struct kl_parser *p, struct kl_slice *ret) {
    if (p->tok.kind != KL_TOK_WORD && p->tok.kind != KL_TOK_IDENT) {
        return kl_sql__syntax_error(p);
    }
    return take_copied_name(p, kl_sql__name(&p->tok, p->arena), ret);
}

enum kl_rc kl_sql__reject_keyword(struct kl_parser *p) {
    struct kl_slice word = p->tok.text;
    struct kl_parser next = *p;
    kl_sql__advance(&next);
    if (p->tok.kind != KL_TOK_WORD || next.tok.punct == '.' || !kl_name_is_keyword(word)) {
        return KL_OK;
    }
    kl_fail_at(p->err, KL_E_INVALID_SQL, kl_sql__here(p), "Name '%.*s' is a reserved SQL keyword and cannot be used",
        KL_FMT(word));
    kl_err_hint(
        p->err, "To use it as a name, enclose it in double quotes wherever it appears: \"%.*s\".", KL_FMT(word));
    return KL_E_INVALID_SQL;
}

enum kl_rc kl_sql__take_spelled_name(struct kl_parser *p, struct kl_slice *ret) {
    if (p->tok.kind != KL_TOK_WORD && p->tok.kind != KL_TOK_IDENT) {
        return kl_sql__syntax_error(p);
    }
    return take_copied_name(p, kl_sql__spelled_name(&p->tok, p->arena), ret);
}

enum kl_rc kl_sql__take_new_column(struct kl_parser *p, struct kl_slice *ret) {
    KL_TRY(kl_sql__reject_keyword(p));
    return kl_sql__take_spelled_name(p, ret);
}

bool kl_sql__is_ddl(struct kl_slice stmt) {
    static const char *const verbs[] = {"create", "alter", "drop", "comment", "grant", "revoke", "allow", "disallow"};
    struct kl_parser start;
    kl_sql__parser_init(&start, NULL, stmt, NULL);
    for (size_t i = 0; i < KL_LEN(verbs); i++) {
        if (kl_sql__at_word(&start, verbs[i])) {
            return true;
        }
    }
    return false;
}

/* Applies kl_sql__check_case if the statement is DDL. */
static enum kl_rc check_case(const struct kl_parser *p, struct kl_slice written, const char *stored) {
    return kl_sql__is_ddl(p->stmt) ? kl_sql__check_case(written, stored, p->err) : KL_OK;
}

enum kl_rc kl_sql__check_namespace_case(const struct kl_parser *p, struct kl_slice name) {
    const struct kl_namespace *ns = kl_cat_namespace(p->ctx->cat, name);
    return check_case(p, name, ns != NULL ? ns->name : "public");
}

enum kl_rc kl_sql__check_column_case(const struct kl_parser *p, const struct kl_table *t) {
    struct kl_parser ahead = *p;
    struct kl_slice name;
    KL_TRY(kl_sql__take_spelled_name(&ahead, &name));
    int col = kl_table_col(t, name);
    return col >= 0 ? check_case(p, name, t->cols[col].name) : KL_OK;
}

enum kl_rc kl_sql__check_constraint_case(const struct kl_parser *p, const struct kl_table *t) {
    struct kl_parser ahead = *p;
    struct kl_slice name;
    KL_TRY(kl_sql__take_spelled_name(&ahead, &name));
    for (size_t i = 0; i < t->n_checks; i++) {
        KL_TRY(check_case(p, name, t->checks[i].name));
    }
    for (size_t i = 0; i < t->n_indexes; i++) {
        KL_TRY(check_case(p, name, t->indexes[i].name));
    }
    for (size_t i = 0; i < t->n_foreign_keys; i++) {
        KL_TRY(check_case(p, name, t->foreign_keys[i].name));
    }
    return t->n_pk > 0 ? check_case(p, name, t->pk_name) : KL_OK;
}

enum kl_rc kl_sql__take_namespace(struct kl_parser *p, struct kl_slice *ret) {
    KL_TRY(kl_sql__take_spelled_name(p, ret));
    KL_TRY(kl_sql__check_namespace_case(p, *ret));
    return kl_sql__plan_dup(
        p->plan, kl_sql_namespace_of(p->ctx->cat, p->ctx->session, *ret, KL_SLICE_NONE), ret, p->err);
}

enum kl_rc kl_sql__take_string(struct kl_parser *p, struct kl_slice *ret) {
    struct kl_slice s;
    if (p->tok.kind == KL_TOK_PARAM) {
        return kl_sql__take_param(p, ret);
    }
    if (p->tok.kind != KL_TOK_STRING) {
        return kl_sql__syntax_error(p);
    }
    enum kl_rc rc = kl_sql__string(&p->tok, p->arena, &s);
    if (rc != KL_OK) {
        if (kl_rc_lacks_memory(rc)) {
            return kl_fail_memory(p->err);
        }
        return kl_fail_at(p->err, rc, kl_sql__here(p), "invalid escape sequence in string");
    }
    *ret = kl_arena_dup(p->arena, s);
    kl_sql__advance(p);
    return ret->ptr ? KL_OK : kl_fail_memory(p->err);
}

enum kl_rc kl_sql__take_text(struct kl_parser *p, struct kl_slice *ret) {
    if (p->tok.kind == KL_TOK_STRING || p->tok.kind == KL_TOK_PARAM) {
        return kl_sql__take_string(p, ret);
    }
    if (p->tok.kind != KL_TOK_WORD && p->tok.kind != KL_TOK_IDENT) {
        return kl_sql__syntax_error(p);
    }
    *ret = p->tok.kind == KL_TOK_IDENT ? kl_sql__spelled_name(&p->tok, p->arena) : kl_arena_dup(p->arena, p->tok.text);
    kl_sql__advance(p);
    return ret->ptr ? KL_OK : kl_fail_memory(p->err);
}

/* Looks up the value of the current token, which must be a parameter. Fails if no value was supplied for it. */
static enum kl_rc find_param(struct kl_parser *p, const struct kl_val **ret) {
    struct kl_slice name = p->tok.text;
    int64_t n;
    if (!kl_parse_i64(kl_slice_from(name, 1), &n) || n < 1 || (uint64_t)n > p->params.n) {
        return kl_fail_state_at(p->err, KL_E_INVALID_PARAMETER, KL_STATE_UNDEFINED_PARAMETER, kl_sql__here(p),
            "parameter %.*s has no value (%zu given)", KL_FMT(name), p->params.n);
    }
    *ret = &p->params.vals[n - 1];
    return KL_OK;
}

enum kl_rc kl_sql__take_count(struct kl_parser *p, const char *label, int64_t min, int64_t max, int64_t *ret) {
    int at = kl_sql__here(p);
    bool negative = kl_sql__take_op(p, "-"), is_param = p->tok.kind == KL_TOK_PARAM;
    struct kl_buf text = {0};
    if (is_param) {
        const struct kl_val *v;
        KL_TRY(find_param(p, &v));
        kl_val_to_text(v, &text);
    } else if (p->tok.kind == KL_TOK_INT || p->tok.kind == KL_TOK_STRING) {
        kl_buf_slice(&text, p->tok.kind == KL_TOK_STRING ? kl_sql__tok_body(&p->tok) : p->tok.text);
    } else {
        return kl_sql__syntax_error(p);
    }
    bool ok = kl_parse_i64(kl_slice_trim(kl_buf_view(&text)), ret) && (!negative || *ret >= 0);
    kl_buf_deinit(&text);
    if (ok && negative) {
        *ret = -*ret;
    }
    if (!ok || *ret < min || *ret > max) {
        return kl_fail_at(p->err, is_param ? KL_E_INVALID_PARAMETER : KL_E_INVALID_SQL, at,
            "%s must be a number from %lld to %lld", label, (long long)min, (long long)max);
    }
    kl_sql__advance(p);
    return KL_OK;
}

enum kl_rc kl_sql__take_qualified(struct kl_parser *p, bool is_new, struct kl_table_name *ret) {
    ret->position = kl_sql__here(p);
    struct kl_slice current = kl_sql_current_namespace(p->ctx->cat, p->ctx->session);
    ret->ns = is_new ? current : KL_SLICE_NONE;
    KL_TRY(kl_sql__take_spelled_name(p, &ret->name));
    for (int i = 0; i < 2 && kl_sql__take_punct(p, '.'); i++) {
        if (i == 1) {
            KL_TRY(kl_database_check_qualifier(p->ctx->session, ret->ns, p->err));
        }
        ret->ns = ret->name;
        KL_TRY(kl_sql__take_spelled_name(p, &ret->name));
    }
    if (ret->ns.len > 0 && ret->ns.ptr != current.ptr) {
        KL_TRY(kl_sql__check_namespace_case(p, ret->ns));
    }
    ret->ns = kl_arena_dup(p->arena, kl_sql_namespace_of(p->ctx->cat, p->ctx->session, ret->ns, ret->name));
    return ret->ns.ptr ? KL_OK : kl_fail_memory(p->err);
}

/* Consumes the name of a relation. The name of an existing table is normalized to its spelling in the catalog. */
static enum kl_rc take_relation(struct kl_parser *p, bool is_new, struct kl_table_name *ret) {
    KL_TRY(kl_sql__take_qualified(p, is_new, ret));
    struct kl_table *t = kl_cat_table(p->ctx->cat, ret->ns, ret->name);
    if (t != NULL && kl_slice_ieq_str(ret->name, t->name)) {
        KL_TRY(check_case(p, ret->name, t->name));
        ret->name = kl_arena_dup(p->arena, kl_slice_str(t->name));
        return ret->name.ptr ? KL_OK : kl_fail_memory(p->err);
    }

    const struct kl_index *index = kl_cat_index(p->ctx->cat, ret->ns, ret->name, &t);
    return index != NULL ? check_case(p, ret->name, index->name) : KL_OK;
}

enum kl_rc kl_sql__take_table(struct kl_parser *p, struct kl_table_name *ret) { return take_relation(p, false, ret); }
enum kl_rc kl_sql__take_new_table(struct kl_parser *p, struct kl_table_name *ret) {
    return take_relation(p, true, ret);
}

void kl_sql__start_plan(struct kl_parser *p, enum kl_plan_kind kind) { p->plan->kind = kind; }

enum kl_rc kl_sql__lookup_table(struct kl_parser *p, const struct kl_table_name *name, struct kl_table **ret) {
    struct kl_rel_name rel = {.ns = name->ns, .name = name->name, .position = name->position};
    return kl_sql__find_table(p->ctx, &rel, ret, p->err);
}

enum kl_rc kl_sql__table_label(struct kl_parser *p, const struct kl_table_name *name, struct kl_slice *ret) {
    char *s = kl_arena_printf(p->arena, "%.*s.%.*s", KL_FMT(name->ns), KL_FMT(name->name));
    *ret = kl_slice_str(s);
    return s ? KL_OK : kl_fail_memory(p->err);
}

enum kl_rc kl_sql__bad_table(struct kl_parser *p, int position, const char *fmt, ...) {
    char text[400];
    va_list ap;
    va_start(ap, fmt);
    vsnprintf(text, sizeof(text), fmt, ap);
    va_end(ap);
    return kl_fail_at(p->err, KL_E_INVALID_SQL, position, "%s: %s", kl_sql__bad_table_prefix(p), text);
}

const char *kl_sql__bad_table_prefix(const struct kl_parser *p) {
    struct kl_parser start;
    kl_sql__parser_init(&start, p->ctx, p->stmt, p->err);
    return kl_sql__at_word(&start, "alter") ? "Invalid ALTER TABLE statement" : "Invalid CREATE TABLE statement";
}

enum kl_rc kl_sql__take_param(struct kl_parser *p, struct kl_slice *ret) {
    struct kl_slice name = p->tok.text;
    const struct kl_val *v;
    KL_TRY(find_param(p, &v));
    if (v->null || !kl_type_is_text(v->type)) {
        return kl_fail_at(
            p->err, KL_E_INVALID_PARAMETER, kl_sql__here(p), "parameter %.*s must be a string here", KL_FMT(name));
    }
    *ret = kl_arena_dup(p->arena, kl_val_slice(v));
    kl_sql__advance(p);
    return ret->ptr ? KL_OK : kl_fail_memory(p->err);
}

enum kl_rc kl_sql__need_table(struct kl_parser *p, const struct kl_table *t, int position) {
    if (kl_table_is_sequence(t)) {
        return kl_fail_state_at(p->err, KL_E_EXEC, KL_STATE_WRONG_OBJECT_TYPE, position,
            "\"%s\" is a sequence, not a table", t->qualified.ptr);
    }
    if (t->type != KL_TABLE_VIEW) {
        return KL_OK;
    }
    enum kl_rc rc = kl_fail_at(p->err, KL_E_EXEC, position, "\"%.*s\" is a view, not a table", KL_FMT(t->qualified));
    kl_err_hint(p->err, "For a view, use DROP VIEW, CREATE OR REPLACE VIEW or COMMENT ON VIEW.");
    return rc;
}

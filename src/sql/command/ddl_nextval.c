/* Resolves the sequences that the default of a column or a domain names. */
#include "auth/agent.h"
#include "catalog/sequence.h"
#include "sql/bind/search_path.h"
#include "sql/command/parse.h"

enum kl_rc kl_sql__fail_no_sequence(struct kl_parser *p, const struct kl_table_name *name) {
    const struct kl_table *t = kl_cat_table(p->ctx->cat, name->ns, name->name);
    if (t != NULL && kl_auth_may_query(p->ctx->session, t)) {
        return kl_fail_state_at(p->err, KL_E_EXEC, KL_STATE_WRONG_OBJECT_TYPE, name->position,
            "\"%s\" is not a sequence", t->qualified.ptr);
    }
    return kl_fail_state_at(p->err, KL_E_NOT_FOUND, KL_STATE_UNDEFINED_TABLE, name->position,
        "Table not found: there is no sequence %.*s.%.*s", KL_FMT(name->ns), KL_FMT(name->name));
}

/* Parses the string that is the argument of nextval(). `at` is its position in the statement. */
static enum kl_rc parse_sequence_name(struct kl_parser *p, struct kl_slice text, int at, struct kl_table_name *ret) {
    struct kl_parser inner;
    kl_sql__parser_init(&inner, p->ctx, text, p->err);
    inner.plan = p->plan;
    inner.arena = p->arena;
    if (kl_sql__take_table(&inner, ret) != KL_OK || inner.tok.kind != KL_TOK_END) {
        return kl_fail_at(p->err, KL_E_INVALID_SQL, at, "invalid name of a sequence");
    }
    ret->position = at;
    return KL_OK;
}

/* Consumes tokens through the string literal with which the next call of a sequence function names its sequence, and
 * returns that token in *ret_token and its value in *ret_text. Sets ret_token->kind to KL_TOK_END if there is none. */
static enum kl_rc take_next_sequence_literal(struct kl_parser *p, struct kl_tok *ret_token, struct kl_slice *ret_text) {
    while (p->tok.kind != KL_TOK_END && p->tok.kind != KL_TOK_BAD) {
        if (!kl_sql__take_identifier(p, "nextval") && !kl_sql__take_identifier(p, "currval") &&
            !kl_sql__take_identifier(p, "setval")) {
            kl_sql__advance(p);
        } else if (kl_sql__take_punct(p, '(') && p->tok.kind == KL_TOK_STRING) {
            *ret_token = p->tok;
            KL_TRY(kl_sql__take_string(p, ret_text));
            if (p->tok.punct == ')' || p->tok.punct == ',' ||
                (kl_sql__take_op(p, "::") && kl_sql__take_identifier(p, "regclass"))) {
                return KL_OK;
            }
        }
    }
    ret_token->kind = KL_TOK_END;
    return KL_OK;
}

/* Finds the namespace with which a default of a table in `home` must qualify the sequence that `text` names. Sets *ret
 * to an empty slice if the name can stay as it is. */
static enum kl_rc find_qualifier(
    struct kl_parser *p, struct kl_slice home, struct kl_slice text, int at, struct kl_slice *ret) {
    const struct kl_cat *cat = p->ctx->cat;
    const bool is_qualified = kl_sql__is_qualified_name(text);
    struct kl_table_name name;
    struct kl_table *t;
    *ret = KL_SLICE_NONE;
    KL_TRY(parse_sequence_name(p, text, at, &name));
    if (kl_cat_sequence(cat, name.ns, name.name, &t) != NULL) {
        *ret = is_qualified || kl_slice_eq_str(home, t->ns) ? *ret : kl_slice_str(kl_cat_schema_name(cat, t->ns));
        return KL_OK;
    }

    /* The statement may be about to create the sequence of a serial column. */
    const struct kl_slice suffix = kl_slice_from(name.name, name.name.len - KL_MIN(name.name.len, strlen("_seq")));
    const bool may_be_new = p->plan->kind == KL_PLAN_CREATE_TABLE && kl_slice_ieq_str(suffix, "_seq");
    const bool is_at_home = !is_qualified && kl_cat_sequence(cat, home, name.name, &t) != NULL;
    return may_be_new || is_at_home ? KL_OK : kl_sql__fail_no_sequence(p, &name);
}

enum kl_rc kl_sql__qualify_sequences(struct kl_parser *p, struct kl_slice home, int at, const char **sql) {
    struct kl_parser inner;
    kl_sql__parser_init(&inner, p->ctx, kl_slice_str(*sql), p->err);
    inner.plan = p->plan;
    inner.arena = p->arena;

    kl_auto_buf out = {0};
    const char *copied = *sql;
    for (;;) {
        struct kl_tok literal;
        struct kl_slice text, ns;
        KL_TRY(take_next_sequence_literal(&inner, &literal, &text));
        if (literal.kind == KL_TOK_END) {
            break;
        }
        KL_TRY(find_qualifier(p, home, text, at, &ns));
        if (ns.len > 0) {
            kl_autofree char *name = kl_xprintf("\"%.*s\".%.*s", KL_FMT(ns), KL_FMT(text));
            kl_buf_append(&out, copied, (size_t)(literal.text.ptr - copied));
            kl_text_to_sql(kl_slice_str(name), &out);
            copied = literal.text.ptr + literal.text.len;
        }
    }
    if (copied == *sql) {
        return KL_OK;
    }

    kl_buf_puts(&out, copied);
    *sql = out.failed ? NULL : kl_arena_dup(&p->plan->arena, kl_buf_view(&out)).ptr;
    return *sql != NULL ? KL_OK : kl_fail_memory(p->err);
}

enum kl_rc kl_sql__take_nextval(struct kl_parser *p, struct kl_default *ret) {
    struct kl_slice text;
    int at = kl_sql__here(p);
    if (p->ctx->session->role < KL_ROLE_SERVICE) {
        return kl_fail(p->err, KL_E_PERMISSION_DENIED, "insufficient privileges to use a sequence as a default");
    }
    KL_TRY(kl_agent_reject(p->ctx->session, "DEFAULT nextval(), which affects the other users of a sequence,", p->err));
    KL_TRY(kl_sql__need_punct(p, '('));
    KL_TRY(kl_sql__take_string(p, &text));
    if (kl_sql__take_op(p, "::") && !kl_sql__take_identifier(p, "regclass")) {
        return kl_sql__syntax_error(p);
    }
    KL_TRY(kl_sql__need_punct(p, ')'));

    struct kl_table_name name;
    struct kl_table *t;
    KL_TRY(parse_sequence_name(p, text, at, &name));
    if (kl_cat_sequence(p->ctx->cat, name.ns, name.name, &t) == NULL || !kl_auth_may_query(p->ctx->session, t)) {
        return kl_sql__fail_no_sequence(p, &name);
    }
    if (!kl_table_is_sequence(t)) {
        return kl_sql__unsupported_here(
            p, "DEFAULT nextval() of a serial or identity column", "Use CREATE SEQUENCE to share a sequence.");
    }
    KL_TRY(kl_sql__plan_dup(p->plan, t->qualified, &text, p->err));
    *ret = (struct kl_default){.kind = KL_DEFAULT_NEXTVAL, .value = kl_val_text(text)};
    return KL_OK;
}

/* Token-level parsing helpers for the statements that a session runs itself. */
#include "pg/internal.h"

void kl_wire__parser_init(struct kl_wire__parser *w, struct kl_pg *s, struct kl_slice sql) {
    w->session = s;
    kl_sql__scan_init(&w->scan, sql);
    kl_wire__advance(w);
}

void kl_wire__advance(struct kl_wire__parser *w) { kl_sql__scan(&w->scan, &w->tok); }

bool kl_wire__accept_words(struct kl_wire__parser *w, const char *words) {
    struct kl_wire__parser before = *w;
    for (size_t n; *words != '\0'; words += n + (words[n] == ' ')) {
        n = strcspn(words, " ");
        if (w->tok.kind != KL_TOK_WORD || !kl_slice_ieq(w->tok.text, kl_slice(words, n))) {
            *w = before;
            return false;
        }
        kl_wire__advance(w);
    }
    return true;
}

bool kl_wire__accept_char(struct kl_wire__parser *w, char sign) {
    bool is = (w->tok.kind == KL_TOK_PUNCT || w->tok.kind == KL_TOK_OP) && kl_slice_eq(w->tok.text, kl_slice(&sign, 1));
    if (is) {
        kl_wire__advance(w);
    }
    return is;
}

enum kl_rc kl_wire__syntax_error(struct kl_wire__parser *w) {
    bool at_end = w->tok.kind == KL_TOK_END;
    if (at_end) {
        kl_wire__fail(w->session, "42601", "syntax error at end of input");
    } else {
        kl_wire__fail(w->session, "42601", "syntax error at or near \"%.*s\"", KL_FMT(kl_utf8_cut(w->tok.text, 60)));
    }
    kl_wire__err(w->session)->position =
        at_end ? (int)(w->scan.end - w->scan.start) + 1 : kl_sql__tok_pos(&w->scan, &w->tok);
    return w->session->rc;
}

enum kl_rc kl_wire__expect_end(struct kl_wire__parser *w) {
    return w->tok.kind == KL_TOK_END ? KL_OK : kl_wire__syntax_error(w);
}

enum kl_rc kl_wire__parse_name(struct kl_wire__parser *w, struct kl_arena *arena, struct kl_slice *ret) {
    if ((w->tok.kind != KL_TOK_WORD && w->tok.kind != KL_TOK_IDENT) || kl_sql__tok_body(&w->tok).len == 0) {
        return kl_wire__syntax_error(w);
    }
    *ret = kl_sql__spelled_name(&w->tok, arena);
    kl_wire__advance(w);
    return ret->ptr != NULL ? KL_OK : kl_wire__no_memory(w->session);
}

enum kl_rc kl_wire__split(
    struct kl_pg *s, struct kl_slice sent, struct kl_arena *arena, struct kl_stmt_text **ret, size_t *ret_n) {
    *ret_n = 0;
    if (!kl_utf8_valid(sent)) {
        return kl_wire__fail(s, "22021", "invalid byte sequence for encoding \"UTF8\"");
    }
    enum kl_rc rc = kl_sql_split(sent, arena, ret, ret_n, kl_wire__err(s));
    return s->rc = rc == KL_E_EMPTY_SQL ? KL_OK : rc;
}

enum kl_rc kl_wire__parse_session(struct kl_wire__parser *w, struct kl_arena *arena, struct kl_session_statement *ret) {
    return w->session->rc = kl_sql_parse_session_statement(kl_wire__sql(w), arena, ret, kl_wire__err(w->session));
}

/* Token-level parsing helpers for the statements that a session runs itself. */
#include "pgwire/internal.h"

void kl_pgwire__parser_init(struct kl_pgwire__parser *w, struct kl_pgwire *s, struct kl_slice sql) {
    w->session = s;
    kl_sql__scan_init(&w->scan, sql);
    kl_pgwire__advance(w);
}

void kl_pgwire__advance(struct kl_pgwire__parser *w) { kl_sql__scan(&w->scan, &w->tok); }

bool kl_pgwire__accept_words(struct kl_pgwire__parser *w, const char *words) {
    struct kl_pgwire__parser before = *w;
    for (size_t n; *words != '\0'; words += n + (words[n] == ' ')) {
        n = strcspn(words, " ");
        if (w->tok.kind != KL_TOK_WORD || !kl_slice_ieq(w->tok.text, kl_slice(words, n))) {
            *w = before;
            return false;
        }
        kl_pgwire__advance(w);
    }
    return true;
}

bool kl_pgwire__accept_char(struct kl_pgwire__parser *w, char sign) {
    bool is = (w->tok.kind == KL_TOK_PUNCT || w->tok.kind == KL_TOK_OP) && kl_slice_eq(w->tok.text, kl_slice(&sign, 1));
    if (is) {
        kl_pgwire__advance(w);
    }
    return is;
}

kl_failure kl_pgwire__syntax_error(struct kl_pgwire__parser *w) {
    bool at_end = w->tok.kind == KL_TOK_END;
    if (at_end) {
        kl_pgwire__fail(w->session, "42601", "syntax error at end of input");
    } else {
        kl_pgwire__fail(w->session, "42601", "syntax error at or near \"%.*s\"", KL_FMT(kl_utf8_cut(w->tok.text, 60)));
    }
    kl_pgwire__err(w->session)->position =
        at_end ? (int)(w->scan.end - w->scan.start) + 1 : kl_sql__tok_pos(&w->scan, &w->tok);
    return w->session->rc;
}

enum kl_rc kl_pgwire__expect_end(struct kl_pgwire__parser *w) {
    return w->tok.kind == KL_TOK_END ? KL_OK : kl_pgwire__syntax_error(w);
}

enum kl_rc kl_pgwire__parse_name(struct kl_pgwire__parser *w, struct kl_arena *arena, struct kl_slice *ret) {
    if ((w->tok.kind != KL_TOK_WORD && w->tok.kind != KL_TOK_IDENT) || kl_sql__tok_body(&w->tok).len == 0) {
        return kl_pgwire__syntax_error(w);
    }
    *ret = kl_sql__spelled_name(&w->tok, arena);
    kl_pgwire__advance(w);
    return ret->ptr != NULL ? KL_OK : kl_pgwire__no_memory(w->session);
}

enum kl_rc kl_pgwire__split(
    struct kl_pgwire *s, struct kl_slice sent, struct kl_arena *arena, struct kl_stmt_text **ret, size_t *ret_n) {
    *ret_n = 0;
    if (!kl_utf8_valid(sent)) {
        return kl_pgwire__fail(s, "22021", "invalid byte sequence for encoding \"UTF8\"");
    }
    enum kl_rc rc = kl_sql_split(sent, arena, ret, ret_n, kl_pgwire__err(s));
    return s->rc = rc == KL_E_EMPTY_SQL ? KL_OK : rc;
}

enum kl_rc kl_pgwire__parse_session(
    struct kl_pgwire__parser *w, struct kl_arena *arena, struct kl_session_statement *ret) {
    return w->session->rc = kl_sql_parse_session_statement(kl_pgwire__sql(w), arena, ret, kl_pgwire__err(w->session));
}

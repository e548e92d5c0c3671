/* Searches any source file for literals that look like queries, so that they get types. The search is a heuristic,
 * which is acceptable because it allows nothing: a query that it misses only lacks its types. */
#include "cli/types/scan.h"
#include "sql/lex/lex.h"

#include <ctype.h>

#define TYPE_MAX_TOKENS 1024

/* Distinguishes SQL from other strings, such as "Select a file from the list" and "DELETE". */
static bool looks_like_sql(struct kl_slice text) {
    static const char *const forms[][2] = {{"select", "from"}, {"insert", "into"}, {"update", "set"},
        {"delete", "from"}, {"merge", "into"}, {"with", "select"}, {"with", "returning"}};
    struct kl_lexer lexer;
    struct kl_tok first, t;
    kl_sql__scan_init(&lexer, text);
    do {
        kl_sql__scan(&lexer, &first);
    } while (first.punct == '(');
    if (first.kind != KL_TOK_WORD || first.text.len < 2) {
        return false;
    }
    bool is_call = kl_slice_eq_str(first.text, "SELECT") || kl_slice_eq_str(first.text, "CALL");
    bool is_undo = kl_slice_ieq_str(first.text, "undo");
    bool is_capitalized = isupper((unsigned char)first.text.ptr[0]) && islower((unsigned char)first.text.ptr[1]);
    bool has_form = false, has_signs = false, has_more = false;
    for (kl_sql__scan(&lexer, &t); t.kind != KL_TOK_END; kl_sql__scan(&lexer, &t)) {
        has_more = true;
        has_signs |= t.kind == KL_TOK_PARAM || kl_slice_eq_str(t.text, "*") || kl_slice_eq_str(t.text, "=");
        has_form |= (t.punct == '(' && kl_slice_eq_str(first.text, "select")) || (is_undo && t.kind == KL_TOK_PARAM);
        for (size_t i = 0; i < KL_LEN(forms); i++) {
            has_form |= kl_slice_ieq_str(first.text, forms[i][0]) && kl_slice_ieq_str(t.text, forms[i][1]);
        }
    }
    return (is_call && has_more) || (has_form && (has_signs || !is_capitalized));
}

/* Handles the current word if it is the tag of client.sql`...` or client.sql<Type>`...`. */
static void find_template(struct kl_js_scanner *scanner, const char *path, struct kl_types_queries *out) {
    struct kl_js_scanner s = *scanner;
    struct kl_slice type = KL_SLICE_NONE;
    if (kl_js_is_sign(kl_js_next(&s), "<")) {
        const struct kl_js_token first = kl_js_next(&s);
        if (first.kind == KL_JS_WORD && isupper((unsigned char)first.text.ptr[0]) && kl_js_is(kl_js_peek(s), ">")) {
            type = first.text;
        }
        for (int open = 1, n = 0; open > 0 && n < TYPE_MAX_TOKENS; n++, kl_js_next(&s)) {
            open += kl_js_is(s.now, "<") - (kl_js_is(s.now, ">") && !kl_js_is(s.previous, "="));
        }
    }
    kl_auto_buf sql = {0};
    if (s.now.kind == KL_JS_TEXT && kl_js_value(s.now.text, true, &sql) == NULL && sql.len > 0) {
        struct kl_types_query *q = kl_types__add(out, kl_buf_view(&sql), path, s.now.line);
        q->type = type.len > 0 ? kl_xprintf("%.*s", KL_FMT(type)) : NULL;
        *scanner = s;
    }
}

void kl_types__find(struct kl_slice source, const char *path, struct kl_types_queries *out) {
    struct kl_js_scanner s = {.at = source.ptr, .end = source.ptr + source.len};
    bool in_constant = false; /* between `const` and its value */
    while (kl_js_next(&s).kind != KL_JS_END) {
        if (kl_js_is(s.now, "sql") && kl_js_is(s.previous, ".")) {
            find_template(&s, path, out);
        } else if (s.now.kind == KL_JS_TEXT && (in_constant || kl_js_is_sign(s.previous, "(?:"))) {
            kl_auto_buf sql = {0};
            bool is_whole = kl_js_value(s.now.text, false, &sql) == NULL && !kl_js_is_sign(kl_js_peek(s), "+.");
            if (is_whole && looks_like_sql(kl_buf_view(&sql))) {
                kl_types__add(out, kl_buf_view(&sql), path, s.now.line);
            }
        }
        in_constant =
            kl_js_is(s.now, "const") || (in_constant && (s.now.kind == KL_JS_WORD || kl_js_is_sign(s.now, ":=")));
    }
}

/* Quotes the keywords of PostgreSQL 16 and 17. See dialect.h. */
#include "sql/bind/tree/dialect.h"
#include "sql/lex/lex.h"

#include <ctype.h>
#include <pg_query.h>
#include <stdlib.h>

/* To support another version, compare its pg_query.proto and grammar with these. The binder would silently ignore a new
 * field of a node that it knows. */
#if PG_VERSION_NUM < 150000 || PG_VERSION_NUM >= 180000
#error "libpg_query 15, 16 or 17 is required"
#endif

#define BYTES_PER_QUOTING 4

bool kl_pg__is_new_keyword(struct kl_slice word) {
    static const char *const keywords[] = {"absent", "conditional", "empty", "error", "format", "indent", "json",
        "json_array", "json_arrayagg", "json_exists", "json_object", "json_objectagg", "json_query", "json_scalar",
        "json_serialize", "json_table", "json_value", "keep", "keys", "merge_action", "nested", "omit", "path", "plan",
        "quotes", "scalar", "source", "string", "system_user", "target", "unconditional"};
    for (size_t i = 0; i < KL_LEN(keywords); i++) {
        if (kl_slice_ieq_str(word, keywords[i])) {
            return true;
        }
    }
    return false;
}

/* Advances to the next new keyword. Returns false at the end of the text. */
static bool next_keyword(struct kl_lexer *lexer, struct kl_tok *token) {
    for (kl_sql__scan(lexer, token); token->kind != KL_TOK_END; kl_sql__scan(lexer, token)) {
        if (token->kind == KL_TOK_WORD && kl_pg__is_new_keyword(token->text)) {
            return true;
        }
    }
    return false;
}

static void append(struct kl_pg_quoted *quoted, char c, size_t origin) {
    quoted->text[quoted->len] = c;
    quoted->origins[quoted->len++] = (int32_t)origin;
}

void kl_pg__quoted_init(struct kl_pg_quoted *quoted, const char *text) {
    *quoted = (struct kl_pg_quoted){0};
    if (PG_VERSION_NUM < 160000) {
        return;
    }

    struct kl_slice original = kl_slice_str(text);
    struct kl_lexer lexer;
    struct kl_tok token;
    size_t count = 0;
    kl_sql__scan_init(&lexer, original);
    while (next_keyword(&lexer, &token)) {
        count++;
    }
    if (count == 0) {
        return;
    }

    size_t size = original.len + count * BYTES_PER_QUOTING + 1, at = 0;
    quoted->text = kl_xcalloc(size, 1);
    quoted->origins = kl_xcalloc(size, sizeof(*quoted->origins));
    kl_sql__scan_init(&lexer, original);
    while (next_keyword(&lexer, &token)) {
        for (; text + at < token.text.ptr; at++) {
            append(quoted, text[at], at);
        }
        /* The spaces prevent the quotes from joining an adjacent quoted identifier or a preceding U&. */
        append(quoted, ' ', at);
        append(quoted, '"', at);
        for (; text + at < lexer.cur; at++) {
            append(quoted, (char)tolower((unsigned char)text[at]), at);
        }
        append(quoted, '"', at);
        append(quoted, ' ', at);
    }
    for (; at <= original.len; at++) {
        append(quoted, text[at], at);
    }
    KL_ASSERT(quoted->len == size);
}

void kl_pg__quoted_deinit(struct kl_pg_quoted *quoted) {
    free(quoted->text);
    free(quoted->origins);
}

int32_t kl_pg__original_offset(const struct kl_pg_quoted *quoted, int32_t offset) {
    if (quoted->text == NULL || offset < 0) {
        return offset;
    }
    return quoted->origins[KL_MIN((size_t)offset, quoted->len - 1)];
}

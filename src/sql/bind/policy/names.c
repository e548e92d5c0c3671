/* Qualifies the names in a policy. The binder resolves them, and reports their locations (expr/uses.h). */
#include "sql/bind/policy/names.h"
#include "sql/bind/policy/policy.h"
#include "sql/bind/search_path.h"
#include "sql/expr/uses.h"
#include "sql/lex/lex.h"

#include <ctype.h>

/* Returns the namespaces to search, in the form of search_path.h, or NULL if the arena is full. */
static const char *creation_path(const struct kl_sql_ctx *ctx, const struct kl_table *t, struct kl_arena *arena) {
    struct kl_search_path others;
    kl_sql_search_path(ctx->cat, ctx->session, &others);
    const char *path = t->ns;
    for (size_t i = others.n; path != NULL && i-- > 0;) {
        path = kl_arena_printf(arena, "%s,%s", others.names[i], path);
    }
    struct kl_slice current = kl_sql_current_namespace(ctx->cat, ctx->session);
    return path != NULL ? kl_arena_printf(arena, "%.*s,%s", KL_FMT(current), path) : NULL;
}

/* Returns the namespace of a used table, function or type. Returns NULL for other uses. */
static const char *namespace_of(const struct kl_cat *cat, const struct kl_use *use) {
    if (use->kind == KL_USE_RELATION) {
        return use->table->ns;
    }
    for (size_t i = 0; use->kind == KL_USE_TYPE && i < kl_cat_n_namespaces(cat); i++) {
        const char *ns = kl_cat_namespace_at(cat, i)->name;
        const struct kl_user_type *type = kl_cat_user_type(cat, kl_slice_str(ns), kl_slice_str(use->name));
        if (type != NULL && type->created_us == use->type_id) {
            return ns;
        }
    }
    return use->kind == KL_USE_FUNCTION ? use->qualifier : NULL;
}

/* Advances past the next keyword or identifier, and returns its start, or NULL at the end. */
static const char *next_name(struct kl_lexer *lexer) {
    struct kl_tok token;
    do {
        kl_sql__scan(lexer, &token);
    } while (token.kind != KL_TOK_END && token.kind != KL_TOK_WORD && token.kind != KL_TOK_IDENT);
    return token.kind != KL_TOK_END ? token.text.ptr : NULL;
}

/* Appends `text` with the missing qualifiers. The locations of the uses refer to its form for PostgreSQL's parser,
 * `plain`, which has other offsets but the same sequence of names. */
static void put_qualified(
    const struct kl_cat *cat, const char *text, const char *plain, const struct kl_uses *uses, struct kl_buf *out) {
    struct kl_lexer written, parsed;
    kl_sql__scan_init(&written, kl_slice_str(text));
    kl_sql__scan_init(&parsed, kl_slice_str(plain));
    size_t next = 0;
    for (const char *name, *peer; (name = next_name(&written)) != NULL && (peer = next_name(&parsed)) != NULL;) {
        int location = (int)strlen(KL_STORED_PREFIX) + (int)(peer - plain);
        const char *ns = NULL;
        for (; ns == NULL && next < uses->n && uses->items[next].location <= location; next++) {
            ns = uses->items[next].location == location ? namespace_of(cat, &uses->items[next]) : NULL;
        }

        struct kl_lexer ahead = written;
        if (ns != NULL && !kl_sql__scan_punct(&ahead, '.')) {
            kl_buf_append(out, text, (size_t)(name - text));
            if (name > text && *name == '"' && isalpha((unsigned char)name[-1])) { /* as in FROM"members" */
                kl_buf_putc(out, ' ');
            }
            kl_name_print(kl_cat_schema_name(cat, ns), out);
            kl_buf_putc(out, '.');
            text = name;
        }
    }
    kl_buf_puts(out, text);
}

enum kl_rc kl_policy__qualify(const struct kl_sql_ctx *ctx, const struct kl_table *t, struct kl_arena *arena,
    const char **text, struct kl_err *err) {
    char *plain;
    KL_TRY(kl_sql__plain_text(kl_slice_str(*text), arena, &plain, err));
    const char *path = creation_path(ctx, t, arena);
    KL_TRY_ALLOC(path != NULL, err);

    __attribute__((cleanup(kl_uses_deinit))) struct kl_uses uses;
    kl_uses__start(&uses, ctx->cat, t->ns);
    enum kl_rc rc = kl_policy__try_condition(ctx, t, *text, path, err);
    bool is_complete = kl_uses__stop();
    KL_TRY(rc);

    kl_auto_buf out = {0};
    put_qualified(ctx->cat, *text, plain, &uses, &out);
    *text = is_complete && !out.failed ? kl_arena_dup(arena, kl_buf_view(&out)).ptr : NULL;
    return *text != NULL ? KL_OK : kl_fail_memory(err);
}

/* Rewrites the text of a view or of a stored expression so that it keeps its meaning after a schema change:
 *
 *     FROM t        FROM "ns"."new" AS t     the table was renamed
 *     SELECT a      SELECT t.new AS a        the column was renamed; types and functions are similar
 *     WHERE a       WHERE t.a                another relation has gained a column of that name
 *     SELECT *      SELECT t.a, t.b
 *     'label'       'new'                    the label or sequence was renamed
 *
 * The names of all FROM items and outputs stay the same, so no edit requires another one. The rest of the text is
 * preserved. The result can be wrong, for example if a column of USING was renamed, which the caller detects. */
#include "catalog/sequence.h"
#include "sql/bind/binder.h"
#include "sql/depend/depend.h"
#include "sql/lex/lex.h"

#include <stdlib.h>

struct editor {
    bool is_view, is_temporary;
    const struct kl_transition *transition;
    const struct kl_uses *uses;
    struct kl_slice text;
    struct kl_map new_columns; /* names of the columns that the view's relations have gained */
    struct kl_map old_names;   /* former names of the renamed objects */
    const char **aliases;      /* for each offset in the text, the alias to insert there, or NULL */
    size_t done;               /* number of bytes of the text that have been copied or replaced */
    struct kl_buf *out;
};

/* ---- positions in the text ---- */

/* A literal, or a name with its qualifiers. */
struct extent {
    size_t last, end; /* offsets of the start and the end of the last part */
    size_t n_parts;
};

static struct extent extent_at(struct kl_slice text, size_t start) {
    struct kl_lexer lexer;
    struct kl_tok token;
    size_t n_parts = 0;
    kl_sql__scan_init(&lexer, kl_slice_from(text, start));
    do {
        kl_sql__scan(&lexer, &token);
        n_parts++;
    } while (kl_sql__scan_punct(&lexer, '.'));
    size_t last = (size_t)(token.text.ptr - text.ptr);
    return (struct extent){last, last + token.text.len, n_parts};
}

/* Returns true if a token outside parentheses ends a select list entry. */
static bool ends_output(const struct kl_tok *token, struct kl_slice previous) {
    static const char *const clauses[] = {"from", "where", "group", "having", "window", "order", "limit", "offset",
        "fetch", "for", "union", "intersect", "except"};
    if (kl_slice_eq_str(previous, ".") || kl_slice_ieq_str(previous, "distinct") ||
        kl_slice_ieq_str(previous, "within")) {
        return false;
    }
    for (size_t i = 0; i < KL_LEN(clauses); i++) {
        if (kl_slice_ieq_str(token->text, clauses[i])) {
            return true;
        }
    }
    return token->punct == ',' || token->punct == ')' || token->punct == ';';
}

/* Returns the offset after the select list entry that begins at `start`. */
static size_t end_of_output(struct kl_slice text, size_t start) {
    struct kl_slice previous = kl_slice(text.ptr + start, 0);
    struct kl_lexer lexer;
    struct kl_tok token;
    int depth = 0;
    kl_sql__scan_init(&lexer, kl_slice_from(text, start));
    kl_sql__scan(&lexer, &token);
    while (token.kind != KL_TOK_END && (depth > 0 || !ends_output(&token, previous))) {
        depth += (token.punct == '(' || token.punct == '[') - (token.punct == ')' || token.punct == ']');
        previous = token.text;
        kl_sql__scan(&lexer, &token);
    }
    return (size_t)(previous.ptr - text.ptr) + previous.len;
}

/* ---- writing ---- */

static void put_quoted(struct kl_buf *out, const char *text, char quote) {
    kl_buf_putc(out, quote);
    for (; *text != '\0'; text++) {
        if (*text == quote) {
            kl_buf_putc(out, quote);
        }
        kl_buf_putc(out, *text);
    }
    kl_buf_putc(out, quote);
}

static void put_column(struct kl_buf *out, const struct kl_use *use) {
    if (use->qualifier[0] != '\0') {
        put_quoted(out, use->qualifier, '"');
        kl_buf_putc(out, '.');
    }
    put_quoted(out, use->name, '"');
}

static void put_alias(struct kl_buf *out, const char *name) {
    kl_buf_puts(out, " AS ");
    put_quoted(out, name, '"');
}

/* Copies the text up to `start`, with its new aliases, and omits the text from there to `end`. */
static void cut(struct editor *e, size_t start, size_t end) {
    for (size_t at = e->done; at <= start; at++) {
        if (e->aliases[at] != NULL) {
            put_alias(e->out, e->aliases[at]);
            e->aliases[at] = NULL;
        }
        if (at < start) {
            kl_buf_putc(e->out, e->text.ptr[at]);
        }
    }
    e->done = KL_MAX(e->done, end);
}

/* ---- edits ---- */

/* Returns true if the map has the name in any case. One change affects few names. */
static bool has_name(const struct kl_map *names, const char *name) {
    size_t position = 0;
    for (const struct kl_map_entry *entry; (entry = kl_map_next(names, &position)) != NULL;) {
        if (kl_name_same(kl_slice_str(entry->key), kl_slice_str(name))) {
            return true;
        }
    }
    return false;
}

/* Fills e->old_names and e->new_columns. */
static void collect_names(struct editor *e) {
    for (size_t i = 0; i < e->uses->n; i++) {
        const struct kl_use *use = &e->uses->items[i];
        struct kl_use now;
        if (!kl_transition_follow(e->transition, use, &now)) {
            continue;
        }
        if (use->kind != KL_USE_RELATION && strcmp(use->name, now.name) != 0) {
            kl_map_put(&e->old_names, kl_slice_str(use->name), e);
        }
        for (size_t k = 0; use->kind == KL_USE_RELATION && now.table != use->table && k < now.table->n_cols; k++) {
            struct kl_slice name = kl_slice_str(now.table->cols[k].name);
            if (kl_table_col(use->table, name) < 0) {
                kl_map_put(&e->new_columns, name, e);
            }
        }
    }
}

static struct kl_slice sequence_of(const struct kl_use *use) {
    return kl_table_is_sequence(use->table) ? kl_slice_str(use->table->name) : kl_val_slice(&use->column->def.value);
}

/* Replaces the name of a sequence, which is a string in a call of a function, and an identifier in FROM. */
static void rename_sequence(struct editor *e, const struct kl_use *use, const struct kl_use *now, struct extent name) {
    struct kl_lexer lexer;
    struct kl_tok token;
    kl_sql__scan_init(&lexer, kl_slice_from(e->text, (size_t)use->location));
    kl_sql__scan(&lexer, &token);
    bool is_identifier = token.kind == KL_TOK_WORD || token.kind == KL_TOK_IDENT;
    kl_autofree char *quoted = kl_xprintf(
        "\"%s\".\"%.*s\"", kl_cat_schema_name(e->transition->after, now->table->ns), KL_FMT(sequence_of(now)));

    cut(e, (size_t)use->location, name.end);
    if (is_identifier) {
        kl_buf_puts(e->out, quoted);
    } else {
        put_quoted(e->out, quoted, '\'');
    }
    if (is_identifier && !use->has_alias) {
        kl_buf_printf(e->out, " AS %.*s", (int)(name.end - name.last), e->text.ptr + name.last);
    }
}

/* Replaces the last part of a name, and keeps its quotes. */
static void rename_last(struct editor *e, struct extent name, const char *new_name) {
    cut(e, name.last, name.end);
    if (e->text.ptr[name.last] == '"') {
        put_quoted(e->out, new_name, '"');
    } else {
        kl_name_print(new_name, e->out);
    }
}

/* Replaces the text of `use`, if necessary, so that it resolves to `now`. */
static void edit(struct editor *e, const struct kl_use *use, const struct kl_use *now) {
    size_t start = (size_t)use->location;
    struct extent name = extent_at(e->text, start);
    bool is_renamed = strcmp(use->name, now->name) != 0;

    /* An expression has no outputs to preserve, and the binder reports no qualifiers for its columns. */
    if (!e->is_view && (use->kind == KL_USE_COLUMN || use->kind == KL_USE_OUTPUT)) {
        if (is_renamed) {
            rename_last(e, name, now->name);
        }
        return;
    }

    switch (use->kind) {
    case KL_USE_OUTPUT:
        if (!use->has_alias && use->star_position == 0 && has_name(&e->old_names, use->name)) {
            e->aliases[end_of_output(e->text, start)] = use->name;
        }
        break;
    case KL_USE_RELATION:
        if (is_renamed || (e->is_temporary && name.n_parts == 1)) { /* a new temporary table may hide the relation */
            cut(e, start, name.end);
            kl_buf_printf(e->out, "\"%s\".\"%s\"", now->table->ns, now->name);
        }
        if (is_renamed && !use->has_alias) {
            kl_buf_printf(e->out, " AS %.*s", (int)(name.end - name.last), e->text.ptr + name.last);
        }
        break;
    case KL_USE_COLUMN:
        /* A namespace cannot qualify the alias that a renamed table gets. */
        if (is_renamed || use->star_position > 0 || name.n_parts > 2 || has_name(&e->new_columns, use->name)) {
            cut(e, start, name.end);
            kl_buf_puts(e->out, use->star_position > 1 ? ", " : "");
            put_column(e->out, now);
        }
        if (is_renamed && use->star_position > 0) {
            put_alias(e->out, use->name);
        }
        break;
    case KL_USE_TYPE:
    case KL_USE_FUNCTION:
    case KL_USE_LABEL:
        if (use->kind == KL_USE_FUNCTION && strcmp(use->qualifier, now->qualifier) != 0) {
            cut(e, start, name.last);
            kl_buf_printf(e->out, "\"%s\".", kl_cat_schema_name(e->transition->after, now->qualifier));
        } else if (is_renamed) {
            cut(e, name.last, name.end);
            put_quoted(e->out, now->name, use->kind == KL_USE_LABEL ? '\'' : '"');
        }
        break;
    case KL_USE_SEQUENCE:
        if (!kl_slice_eq(sequence_of(use), sequence_of(now))) {
            rename_sequence(e, use, now, name);
        }
        break;
    case KL_USE_STRING:
        break;
    }
}

bool kl_transition_rewrite(const struct kl_transition *x, const struct kl_definition *d, struct kl_buf *out) {
    KL_ASSERT(d->kind != KL_DEFINITION_FUNCTION && d->is_valid);
    struct editor e = {
        .is_view = d->kind == KL_DEFINITION_VIEW, .transition = x, .uses = &d->uses, .text = d->text, .out = out};
    e.is_temporary = e.is_view && kl_temporary_number(kl_slice_str(d->ns)) != 0;

    /* The locations refer to the text in PostgreSQL's syntax, which can have more quotes. */
    kl_auto_arena arena;
    kl_arena_init(&arena, 0);
    char *plain;
    if (!e.is_view && kl_sql__plain_text(d->text, &arena, &plain, NULL) == KL_OK && strlen(plain) != d->text.len) {
        e.text = kl_slice_str(plain);
    }

    e.aliases = kl_xcalloc(e.text.len + 1, sizeof(*e.aliases));
    kl_map_init(&e.new_columns);
    kl_map_init(&e.old_names);
    collect_names(&e);

    for (size_t i = 0; i < e.uses->n; i++) {
        struct kl_use use = e.uses->items[i], now;
        use.location -= e.is_view ? 0 : (int)strlen(KL_STORED_PREFIX);
        if (use.location >= 0 && (size_t)use.location < e.text.len && kl_transition_follow(x, &use, &now)) {
            edit(&e, &use, &now);
        }
    }
    bool is_edited = e.done > 0;
    cut(&e, e.text.len, e.text.len);

    kl_map_deinit(&e.old_names);
    kl_map_deinit(&e.new_columns);
    free(e.aliases);
    return is_edited;
}

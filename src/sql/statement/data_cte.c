/* Splits a statement whose WITH list modifies rows, such as WITH x AS (INSERT .. RETURNING ..), y AS (SELECT ..) ..,
 * into steps.
 *
 * Each data-modifying item becomes one step, and the main statement is the last step. The rows that a step returns are
 * visible to later steps as a table with the item's name (struct kl_cte_result). Read-only items are prepended to every
 * step that could reference them. The engine runs all steps on one snapshot and commits them together. */
#include "sql/statement/statement.h"

#define MAX_ITEMS 64
/* PostgreSQL's parser truncates identifiers to this many bytes, so item names are truncated to match */
#define MAX_NAME 63

struct item {
    /* `whole` spans from the name to the closing parenthesis, and `body` is the text inside the parentheses */
    struct kl_slice whole, name, body;
    struct kl_slice *cols;
    size_t n_cols;
    bool changes, star;
};

struct with {
    struct kl_lexer scan;
    struct kl_tok tok;
    struct kl_arena *arena;
    struct item items[MAX_ITEMS];
    size_t n;
    bool recursive;
    struct kl_slice rest; /* the main statement, which follows the WITH list */
};

static void next(struct with *w) { kl_sql__scan(&w->scan, &w->tok); }

static bool take_word(struct with *w, const char *word) {
    if (w->tok.kind != KL_TOK_WORD || !kl_slice_ieq_str(w->tok.text, word)) {
        return false;
    }
    next(w);
    return true;
}

static bool take_name(struct with *w, struct kl_slice *ret) {
    if (w->tok.kind != KL_TOK_WORD && w->tok.kind != KL_TOK_IDENT) {
        return false;
    }
    *ret = kl_utf8_cut(kl_sql__name(&w->tok, w->arena), MAX_NAME);
    next(w);
    return ret->ptr != NULL;
}

static bool take_columns(struct with *w, struct item *i) {
    i->cols = KL_ARENA_ARRAY(w->arena, struct kl_slice, KL_ROW_MAX_COLS);
    do {
        next(w);
        if (!i->cols || i->n_cols == KL_ROW_MAX_COLS || !take_name(w, &i->cols[i->n_cols++])) {
            return false;
        }
    } while (w->tok.punct == ',');
    bool closed = w->tok.punct == ')';
    next(w);
    return closed;
}

/* Consumes the parenthesized body of a WITH item, and records whether it modifies rows. Returns false if the body is
 * malformed. */
static bool take_body(struct with *w, struct item *i) {
    static const char *const verbs[] = {"insert", "update", "delete"};
    const char *first = NULL, *last = NULL;
    size_t depth = 1;
    if (w->tok.punct != '(') {
        return false;
    }
    for (next(w); w->tok.kind != KL_TOK_END && w->tok.kind != KL_TOK_BAD; next(w)) {
        depth += w->tok.punct == '(';
        if (w->tok.punct == ')' && --depth == 0) {
            break;
        }
        for (size_t v = 0; !first && v < KL_LEN(verbs); v++) {
            i->changes |= w->tok.kind == KL_TOK_WORD && kl_slice_ieq_str(w->tok.text, verbs[v]);
        }
        first = first ? first : w->tok.text.ptr;
        last = w->tok.text.ptr + w->tok.text.len;
        i->star = w->tok.kind == KL_TOK_OP && kl_slice_eq_str(w->tok.text, "*");
    }
    if (depth > 0 || !first) {
        return false;
    }
    i->body = kl_slice(first, (size_t)(last - first));
    i->whole.len = (size_t)(w->tok.text.ptr + 1 - i->whole.ptr);
    next(w);
    return true;
}

/* Reads the WITH list into w->items. Returns false if it cannot, in which case the statement is left for PostgreSQL's
 * parser to report any error. */
static bool read_list(struct with *w) {
    next(w);
    if (!take_word(w, "with")) {
        return false;
    }
    w->recursive = take_word(w, "recursive");
    for (;;) {
        if (w->n == MAX_ITEMS) {
            return false;
        }
        struct item *i = &w->items[w->n++];
        *i = (struct item){.whole = w->tok.text};
        if (!take_name(w, &i->name) || (w->tok.punct == '(' && !take_columns(w, i)) || !take_word(w, "as")) {
            return false;
        }
        take_word(w, "not");
        take_word(w, "materialized");
        if (!take_body(w, i)) {
            return false;
        }
        if (w->tok.punct != ',') {
            break;
        }
        next(w);
    }
    w->rest = kl_slice(w->tok.text.ptr, (size_t)(w->scan.end - w->tok.text.ptr));
    return w->tok.kind != KL_TOK_END;
}

/* Builds the SQL for one step (a data-modifying WITH item or the main statement) in the arena: a WITH list of the
 * read-only items among the first `before` items, followed by `body`. */
static struct kl_slice step_text(const struct with *w, size_t before, struct kl_slice body) {
    struct kl_buf text;
    const char *separator = w->recursive ? "WITH RECURSIVE " : "WITH ";
    kl_buf_init(&text, 0);
    for (size_t i = 0; i < before; i++) {
        if (!w->items[i].changes) {
            kl_buf_puts(&text, separator);
            kl_buf_slice(&text, w->items[i].whole);
            separator = ", ";
        }
    }
    kl_buf_putc(&text, ' ');
    kl_buf_slice(&text, body);
    struct kl_slice ret = kl_arena_dup(w->arena, kl_slice_trim(kl_buf_view(&text)));
    kl_buf_deinit(&text);
    return ret;
}

enum kl_rc kl_sql_steps(
    struct kl_slice stmt, struct kl_arena *arena, struct kl_sql_step **ret, size_t *ret_n, struct kl_err *err) {
    size_t n = 0;
    *ret_n = 0;
    if (stmt.len < 4 || strncasecmp(stmt.ptr, "with", 4) != 0) {
        return KL_OK;
    }
    struct with *w = KL_ARENA_NEW(arena, struct with);
    struct kl_sql_step *steps = KL_ARENA_ARRAY(arena, struct kl_sql_step, MAX_ITEMS + 1);
    if (!w || !steps) {
        return kl_sql__no_memory(err);
    }
    w->arena = arena;
    kl_sql__scan_init(&w->scan, stmt);
    if (!read_list(w)) {
        return KL_OK;
    }
    for (size_t i = 0; i < w->n; i++) {
        const struct item *x = &w->items[i];
        if (x->changes) {
            steps[n++] = (struct kl_sql_step){.name = x->name,
                .cols = x->cols,
                .n_cols = x->n_cols,
                .star = x->star,
                .text = step_text(w, i, x->body)};
        }
    }
    if (n == 0) {
        return KL_OK;
    }
    steps[n++].text = step_text(w, w->n, w->rest);
    for (size_t i = 0; i < n; i++) {
        if (!steps[i].text.ptr) {
            return kl_sql__no_memory(err);
        }
    }
    *ret = steps;
    *ret_n = n;
    return KL_OK;
}

enum kl_rc kl_sql_cte_result_table(const struct kl_sql_step *step, const struct kl_plan_write *w, uint32_t id,
    struct kl_table **ret, struct kl_err *err) {
    size_t n = w->n_returning;
    struct kl_sink_col cols[KL_ROW_MAX_COLS + 2];
    if (step->star && n > 2 && kl_slice_eq_str(w->ret_cols[n - 1].name, "_deleted")) {
        n -= 2; /* RETURNING * in a WITH item excludes _seq and _deleted */
    }
    if (n > KL_ROW_MAX_COLS || step->n_cols > n) {
        return kl_fail(err, KL_E_INVALID_SQL, "WITH query \"%.*s\" has %zu columns available but %zu columns specified",
            KL_FMT(step->name), n, step->n_cols);
    }
    for (size_t i = 0; i < n; i++) {
        cols[i] = w->ret_cols[i];
        cols[i].name = i < step->n_cols ? step->cols[i] : cols[i].name;
    }
    return kl_table_of_rows(id, step->name, cols, n, ret, err);
}

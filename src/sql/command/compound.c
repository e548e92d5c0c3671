/* Splits a statement with several operations or names into statements with one each. Each resulting statement is bound
 * after the preceding ones have run.
 *
 *     DROP TABLE a, b CASCADE                      DROP TABLE a CASCADE; DROP TABLE b CASCADE
 *     ALTER TABLE t DROP a, ADD b INT UNIQUE       ALTER TABLE t DROP a; ALTER TABLE t ADD b INT;
 *                                                  ALTER TABLE t ADD UNIQUE (b)
 *
 * Splitting works on tokens alone and does not validate the statement. */
#include "sql/command/parse.h"

struct pieces {
    struct kl_parser parser;
    struct kl_slice head; /* prefix of every resulting statement, such as "ALTER TABLE t " */
    struct kl_slice *all;
    size_t n;
};

static const char *here(const struct kl_parser *p) {
    return p->tok.kind == KL_TOK_END ? p->stmt.ptr + p->stmt.len : p->tok.text.ptr;
}

static struct kl_slice text_since(const struct kl_parser *p, const char *from) {
    return kl_slice(from, (size_t)(here(p) - from));
}

static bool at_end(const struct kl_parser *p) {
    return p->tok.kind == KL_TOK_END || p->tok.kind == KL_TOK_BAD || p->tok.punct == ';' || p->tok.punct == ',';
}

/* Skips one token, or a pair of brackets together with their contents. */
static void skip(struct kl_parser *p) {
    size_t depth = 0;
    do {
        depth += p->tok.punct == '(' || p->tok.punct == '[';
        depth -= (p->tok.punct == ')' || p->tok.punct == ']') && depth > 0;
        kl_sql__advance(p);
    } while (depth > 0 && p->tok.kind != KL_TOK_END && p->tok.kind != KL_TOK_BAD);
}

static void skip_name(struct kl_parser *p) {
    do {
        kl_sql__advance(p);
    } while (kl_sql__take_punct(p, '.'));
}

static bool at_words(const struct kl_parser *p, const char *words) {
    struct kl_parser ahead = *p;
    return kl_sql__take(&ahead, words);
}

/* Appends a statement that consists of the common prefix x->head and the given text fragments. The fragments are
 * separated by newlines, because one may end in a line comment. */
static enum kl_rc add(struct pieces *x, const struct kl_slice *parts, size_t n) {
    struct kl_buf text = {0};
    if (x->n == KL_SQL_PIECES_MAX) {
        return kl_fail(x->parser.err, KL_E_INVALID_SQL, "a statement may list at most %d subcommands or object names",
            KL_SQL_PIECES_MAX);
    }
    kl_buf_slice(&text, x->head);
    for (size_t i = 0; i < n; i++) {
        kl_buf_slice(&text, parts[i]);
        kl_buf_puts(&text, i + 1 < n && parts[i].len > 0 ? "\n" : "");
    }
    x->all[x->n] = text.failed ? KL_SLICE_NONE : kl_arena_dup(x->parser.arena, kl_buf_view(&text));
    kl_buf_deinit(&text);
    return x->all[x->n++].ptr != NULL ? KL_OK : kl_sql__no_memory(x->parser.err);
}
#define ADD(x, ...) add(x, (const struct kl_slice[]){__VA_ARGS__}, KL_LEN(((const struct kl_slice[]){__VA_ARGS__})))

/* ---- lists of names ---- */

static enum kl_rc split_names(struct pieces *x) {
    struct kl_parser *p = &x->parser, end = *p;
    do {
        kl_sql__take(&end, "only");
        skip_name(&end);
    } while (kl_sql__take_punct(&end, ','));
    struct kl_slice tail = kl_slice_from(p->stmt, (size_t)(here(&end) - p->stmt.ptr));
    do {
        const char *from = here(p);
        kl_sql__take(p, "only");
        skip_name(p);
        KL_TRY(ADD(x, text_since(p, from), tail));
    } while (kl_sql__take_punct(p, ','));
    return KL_OK;
}

/* ---- ALTER TABLE ---- */

/* Returns true if the next clause is UNIQUE, CHECK, REFERENCES or PRIMARY KEY, which become constraints of the
 * table. */
static bool at_constraint(const struct kl_parser *p) {
    return at_words(p, "unique") || at_words(p, "check") || at_words(p, "references") || at_words(p, "primary key");
}

static void skip_clause(struct kl_parser *p) {
    static const char *const begin[] = {"constraint", "not null", "null", "default", "generated", "collate"};
    for (bool ends = false; !ends;) {
        if (!kl_sql__take(p, "not null") && !kl_sql__take(p, "set null") && !kl_sql__take(p, "set default") &&
            !kl_sql__take(p, "by default")) {
            skip(p);
        }
        ends = at_end(p) || at_constraint(p);
        for (size_t i = 0; i < KL_LEN(begin); i++) {
            ends = ends || at_words(p, begin[i]);
        }
    }
}

/* Consumes an inline constraint of `column`, and appends an ADD statement for the equivalent table constraint. `label`
 * is the text "CONSTRAINT name", or empty. */
static enum kl_rc add_constraint(struct pieces *x, struct kl_slice label, struct kl_slice column) {
    struct kl_parser *p = &x->parser;
    bool key = at_words(p, "primary key"), unique = at_words(p, "unique"), check = at_words(p, "check");
    const char *from = here(p);
    skip_clause(p);
    struct kl_slice clause = text_since(p, from);
    if (check) {
        return ADD(x, KL_S("ADD"), label, clause);
    }
    if (key || unique) {
        return ADD(x, KL_S("ADD"), label, clause, KL_S("("), column, KL_S(")"));
    }
    return ADD(x, KL_S("ADD"), label, KL_S("FOREIGN KEY ("), column, KL_S(")"), clause);
}

/* Splits the definition of a new column in two passes. The first appends ADD COLUMN with the clauses that belong to the
 * column itself, and the second appends one statement for each table constraint. */
static enum kl_rc split_column(struct pieces *x) {
    struct kl_parser *p = &x->parser;
    struct kl_slice column = p->tok.text, clauses[16] = {KL_S("ADD COLUMN")};
    const struct kl_parser start = *p;
    for (int constraints = 0; constraints < 2; constraints++) {
        size_t n = 1;
        *p = start;
        while (!at_end(p)) {
            const char *from = here(p);
            if (n > 1 && kl_sql__take(p, "constraint")) {
                kl_sql__advance(p);
            }
            bool is_constraint = n > 1 && at_constraint(p);
            if (is_constraint && constraints) {
                KL_TRY(add_constraint(x, text_since(p, from), column));
                continue;
            }
            skip_clause(p);
            if (!is_constraint && n == KL_LEN(clauses)) {
                return kl_sql__syntax_error(p);
            }
            if (!is_constraint) {
                clauses[n++] = text_since(p, from);
            }
        }
        if (!constraints) {
            KL_TRY(add(x, clauses, n));
        }
    }
    return KL_OK;
}

static enum kl_rc split_operation(struct pieces *x) {
    struct kl_parser *p = &x->parser;
    const char *from = here(p);
    if (kl_sql__take(p, "add")) {
        bool is_column = kl_sql__take(p, "column") || !(at_constraint(p) || at_words(p, "constraint") ||
                                                          at_words(p, "foreign key") || at_words(p, "exclude"));
        if (is_column && !at_words(p, "if not exists")) {
            return split_column(x);
        }
    }
    while (!at_end(p)) {
        skip(p);
    }
    return ADD(x, text_since(p, from));
}

/* ---- Entry point ---- */

enum kl_rc kl_sql_split_compound(
    struct kl_slice stmt, struct kl_arena *arena, struct kl_slice **ret, size_t *ret_n, struct kl_err *err) {
    struct kl_slice all[KL_SQL_PIECES_MAX];
    struct pieces x = {.all = all};
    struct kl_parser *p = &x.parser;
    kl_sql__parser_init(p, NULL, stmt, err);
    p->arena = arena;
    *ret_n = 0;
    bool alters = kl_sql__take(p, "alter table");
    if (!alters && !kl_sql__take(p, "drop table") && !kl_sql__take(p, "drop view") && !kl_sql__take(p, "drop index") &&
        !kl_sql__take(p, "drop schema") && !kl_sql__take(p, "drop type") && !kl_sql__take(p, "drop sequence") &&
        !kl_sql__take(p, "truncate table") && !kl_sql__take(p, "truncate") && !kl_sql__take(p, "lock table") &&
        !kl_sql__take(p, "lock")) {
        return KL_OK;
    }
    kl_sql__take(p, "if exists");
    if (alters) {
        kl_sql__take(p, "only");
        skip_name(p);
    }
    x.head = text_since(p, stmt.ptr);
    if (alters) {
        do {
            KL_TRY(split_operation(&x));
        } while (kl_sql__take_punct(&x.parser, ','));
    } else {
        KL_TRY(split_names(&x));
    }
    if (x.n < 2 || p->tok.kind == KL_TOK_BAD) {
        return KL_OK;
    }
    *ret = KL_ARENA_ARRAY(arena, struct kl_slice, x.n);
    if (*ret == NULL) {
        return kl_sql__no_memory(err);
    }
    memcpy(*ret, all, x.n * sizeof(*all));
    *ret_n = x.n;
    return KL_OK;
}

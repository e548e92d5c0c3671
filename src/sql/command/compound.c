/* Splits a statement with several actions or names into pieces, each bound after the preceding ones have run.
 * DROP TABLE a, b CASCADE becomes one statement per name. ALTER TABLE keeps its text, and gets a list of the positions
 * of its actions, which alter_order.c orders and ddl_alter.c parses.
 *
 * Splitting works on tokens alone and does not validate the statement. */
#include "sql/command/alter_order.h"

struct pieces {
    struct kl_parser parser;
    struct kl_sql_piece *all;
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

/* Skips a qualified name, and returns its last part. */
static struct kl_slice skip_name(struct kl_parser *p) {
    struct kl_slice name;
    do {
        name = kl_sql__skip_token_as_name(p);
    } while (kl_sql__take_punct(p, '.'));
    return name;
}

static enum kl_rc add(struct pieces *x, struct kl_sql_piece piece) {
    if (x->n == KL_SQL_PIECES_MAX) {
        return kl_fail(x->parser.err, KL_E_INVALID_SQL, "a statement may list at most %d subcommands or object names",
            KL_SQL_PIECES_MAX);
    }
    x->all[x->n++] = piece;
    return KL_OK;
}

/* ---- lists of names ---- */

/* Skips one item of a list of objects. The name of a routine can be followed by its argument types. */
static void skip_object(struct kl_parser *p, bool is_routine) {
    kl_sql__take(p, "only");
    skip_name(p);
    if (is_routine && p->tok.punct == '(') {
        skip(p);
    }
}

/* Adds one statement for each name, with the text that precedes and follows the list. */
static enum kl_rc split_names(struct pieces *x, bool are_routines) {
    struct kl_parser *p = &x->parser, end = *p;
    struct kl_slice head = text_since(p, p->stmt.ptr);
    do {
        skip_object(&end, are_routines);
    } while (kl_sql__take_punct(&end, ','));
    struct kl_slice tail = kl_slice_from(p->stmt, (size_t)(here(&end) - p->stmt.ptr));
    do {
        const char *from = here(p);
        skip_object(p, are_routines);
        struct kl_slice name = text_since(p, from); /* may end in a line comment */
        struct kl_buf text = {0};
        kl_buf_slice(&text, head);
        kl_buf_slice(&text, name);
        kl_buf_putc(&text, '\n');
        kl_buf_slice(&text, tail);
        struct kl_slice copy = text.failed ? KL_SLICE_NONE : kl_arena_dup(p->arena, kl_buf_view(&text));
        kl_buf_deinit(&text);
        KL_TRY_ALLOC(copy.ptr != NULL, p->err);
        KL_TRY(add(x, (struct kl_sql_piece){.text = copy}));
    } while (kl_sql__take_punct(p, ','));
    return KL_OK;
}

/* ---- ALTER TABLE ---- */

/* Returns true at UNIQUE, CHECK, REFERENCES or PRIMARY KEY. These words are reserved, so in a column definition they
 * can only start a constraint. */
static bool at_constraint(const struct kl_parser *p) {
    return kl_sql__at_word(p, "unique") || kl_sql__at_word(p, "check") || kl_sql__at_word(p, "references") ||
           kl_sql__at_word(p, "primary");
}

/* Lists one action. Each inline constraint of a new column follows as an action of its own. */
static enum kl_rc list_action(struct pieces *x) {
    struct kl_parser *p = &x->parser;
    struct kl_sql_piece piece = {.text = p->stmt, .action = here(p)};
    KL_TRY(add(x, piece));
    bool adds_column = kl_sql__take(p, "add") && !kl_sql__at_table_constraint(p);
    while (!at_end(p)) {
        piece.constraint = here(p);
        if (adds_column && kl_sql__take(p, "constraint")) {
            kl_sql__advance(p);
        }
        if (adds_column && at_constraint(p)) {
            KL_TRY(add(x, piece));
        }
        kl_sql__take_punct(p, '.'); /* a qualified name may end in a reserved word */
        skip(p);
    }
    return KL_OK;
}

/* ---- Entry point ---- */

enum kl_rc kl_sql_split_compound(
    struct kl_slice stmt, struct kl_arena *arena, struct kl_sql_piece **ret, size_t *ret_n, struct kl_err *err) {
    struct kl_sql_piece all[KL_SQL_PIECES_MAX];
    struct pieces x = {.all = all};
    struct kl_parser *p = &x.parser;
    kl_sql__parser_init(p, NULL, stmt, err);
    p->arena = arena;
    *ret_n = 0;
    bool alters = kl_sql__take(p, "alter table");
    bool drops_routines = !alters && (kl_sql__take(p, "drop function") || kl_sql__take(p, "drop procedure") ||
                                         kl_sql__take(p, "drop routine"));
    if (!alters && !drops_routines && !kl_sql__take(p, "drop table") && !kl_sql__take(p, "drop view") &&
        !kl_sql__take(p, "drop index") && !kl_sql__take(p, "drop schema") && !kl_sql__take(p, "drop type") &&
        !kl_sql__take(p, "drop domain") && !kl_sql__take(p, "drop sequence") && !kl_sql__take(p, "truncate table") &&
        !kl_sql__take(p, "truncate") && !kl_sql__take(p, "lock table") && !kl_sql__take(p, "lock")) {
        return KL_OK;
    }
    kl_sql__take(p, "if exists");
    struct kl_slice table = KL_SLICE_NONE;
    if (alters) {
        kl_sql__take(p, "only");
        table = skip_name(p);
        do {
            KL_TRY(list_action(&x));
        } while (kl_sql__take_punct(&x.parser, ','));
    } else {
        KL_TRY(split_names(&x, drops_routines));
    }
    if (x.n < 2 || p->tok.kind == KL_TOK_BAD) {
        return KL_OK;
    }
    *ret = KL_ARENA_ARRAY(arena, struct kl_sql_piece, x.n);
    KL_TRY_ALLOC(*ret != NULL, err);
    if (alters) {
        KL_TRY(kl_sql__order_actions(p, table, all, x.n, *ret));
    } else {
        memcpy(*ret, all, x.n * sizeof(*all));
    }
    *ret_n = x.n;
    return KL_OK;
}

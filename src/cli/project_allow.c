/* Implements `kalam allow`, which writes the rows of system.unlisted_statements as a migration, and does not apply it.
 *
 * The server composes each ALLOW STATEMENT. This file adds a table or function to its name, and prepares it for review.
 * Any user can choose the recorded text, so the file must not contain characters that a terminal interprets. */
#include "cli/project.h"
#include "sql/lex/lex.h"

#include <ctype.h>

#define OBJECT_MAX_BYTES 30         /* keeps the name of an entry within the limit on identifiers */
#define DECODED_MAX_BYTES (1 << 20) /* far above the server's limit on an entry */
#define HEADER "-- Every user can run these statements with any parameters. Review them before you apply this file.\n"
#define RECORDED "SELECT DISTINCT sql, allow_sql, reason FROM system.unlisted_statements ORDER BY sql, allow_sql"
#define IS_RECORDING                                                                                                   \
    "SELECT 1 FROM system.settings HAVING bool_or(name = 'security.user_statements' AND value = 'log') AND "           \
    "bool_or(name || '=' || value IN ('supabase.enabled=false', 'supabase.user_sql=true'))"

static bool is_one_of(struct kl_slice token, const char *const *words) {
    while (*words != NULL && !kl_slice_ieq_str(token, *words)) {
        words++;
    }
    return *words != NULL;
}

static bool is_name(const struct kl_tok *t) { return t->kind == KL_TOK_WORD || t->kind == KL_TOK_IDENT; }

static bool next(struct kl_lexer *lexer, struct kl_tok *ret) {
    kl_sql__scan(lexer, ret);
    return ret->kind != KL_TOK_END;
}

/* Returns the first table outside parentheses, or else the first function, or else an empty slice. */
static struct kl_slice object_of(struct kl_slice sql) {
    struct kl_lexer lexer;
    struct kl_slice function = KL_S("");
    bool expects_table = false;
    int depth = 0;
    kl_sql__scan_init(&lexer, sql);
    for (struct kl_tok t, previous = {0}; next(&lexer, &t); previous = t) {
        if (t.punct == '(' && function.len == 0 && is_name(&previous)) {
            function = kl_sql__tok_body(&previous);
        }
        depth += (t.punct == '(') - (t.punct == ')');
        if (!expects_table || !is_name(&t)) {
            expects_table = depth == 0 && is_one_of(t.text, (const char *[]){"from", "into", "update", NULL});
        } else if (!kl_sql__scan_punct(&lexer, '.')) {
            return kl_sql__tok_body(&t);
        }
    }
    return function;
}

/* Returns the first literal that is compared, stored, or passed to a qualified function, or else an empty slice. */
static struct kl_slice suspicious_literal(struct kl_slice sql) {
    static const char *const operators[] = {
        "=", "<>", "!=", "<", "<=", ">", ">=", "=>", "@@", "like", "ilike", "between", "offset", NULL};
    struct kl_lexer lexer;
    bool in_list = false;
    kl_sql__scan_init(&lexer, sql);
    for (struct kl_tok t, previous = {0}; next(&lexer, &t); previous = t) {
        if (is_name(&t)) {
            struct kl_lexer ahead = lexer;
            in_list = kl_sql__scan_punct(&ahead, '(') &&
                      (previous.punct == '.' || is_one_of(t.text, (const char *[]){"values", "in", NULL}));
        }
        bool is_literal = t.kind == KL_TOK_STRING || t.kind == KL_TOK_INT || t.kind == KL_TOK_NUMBER;
        if (is_literal && (in_list || is_one_of(previous.text, operators))) {
            return t.text;
        }
    }
    return KL_S("");
}

/* Appends a string token. If it has control characters other than newlines and tabs, it becomes an escape string. */
static void put_string(struct kl_buf *out, struct kl_slice token, struct kl_slice value) {
    struct kl_buf doubled = {0}, escaped = {0};
    size_t n_harmless = 0;
    for (const char *c = value.ptr; c < value.ptr + value.len; c++) {
        n_harmless += *c == '\n' || *c == '\t';
        kl_buf_putc(&doubled, *c);
        if (*c == '\\' || *c == '\'') {
            kl_buf_putc(&doubled, *c);
        }
    }
    kl_cli__sanitize(&escaped, kl_buf_view(&doubled));
    if (escaped.len == doubled.len + n_harmless) { /* the escape of a newline or tab adds one byte */
        kl_buf_slice(out, token);
    } else {
        kl_buf_printf(out, "E'%.*s'", KL_FMT(kl_buf_view(&escaped)));
    }
    kl_buf_deinit(&doubled);
    kl_buf_deinit(&escaped);
}

/* The parts of an ALLOW STATEMENT. */
struct entry {
    struct kl_slice head, name; /* point into the server's text; `head` precedes the unqualified name */
    struct kl_buf tail;         /* the options and the strings */
    struct kl_buf prefix;       /* the start of the new name, such as "messages_" */
    struct kl_buf warning;      /* sanitized; empty if there is none */
};

static void entry_deinit(struct entry *e) {
    kl_buf_deinit(&e->tail);
    kl_buf_deinit(&e->prefix);
    kl_buf_deinit(&e->warning);
}

/* Sets the prefix and the warning from a statement of the entry, unless an earlier statement has set them. */
static void describe(struct entry *e, struct kl_slice sql) {
    struct kl_slice object = object_of(sql), literal = suspicious_literal(sql);
    if (e->prefix.len == 0 && object.len > 0 && isalpha((unsigned char)object.ptr[0])) {
        for (size_t i = 0; i < object.len && i < OBJECT_MAX_BYTES; i++) {
            unsigned char c = (unsigned char)object.ptr[i];
            kl_buf_putc(&e->prefix, isalnum(c) ? (char)tolower(c) : '_');
        }
        kl_buf_putc(&e->prefix, '_');
    }
    if (e->warning.len == 0 && literal.len > 0) {
        kl_buf_puts(&e->warning, "matches only the value ");
        kl_cli__sanitize(&e->warning, literal);
        kl_buf_puts(&e->warning, "; if it varies, pass it as a parameter");
    }
}

/* Splits the server's statement into a zeroed entry. Returns false if it is malformed. */
static bool entry_init(struct entry *e, struct kl_slice text) {
    struct kl_lexer lexer;
    struct kl_tok t;
    kl_sql__scan_init(&lexer, text);
    while (next(&lexer, &t) && t.punct != '.') {
    }
    if (!next(&lexer, &t) || t.kind != KL_TOK_WORD) {
        return false;
    }
    e->head = kl_slice_head(text, (size_t)(t.text.ptr - text.ptr));
    e->name = t.text;

    struct kl_arena arena;
    kl_arena_init(&arena, DECODED_MAX_BYTES);
    bool ok = true;
    for (const char *copied = lexer.cur; ok && next(&lexer, &t); copied = lexer.cur) {
        struct kl_slice sql;
        if (t.kind != KL_TOK_STRING) {
            kl_buf_append(&e->tail, copied, (size_t)(lexer.cur - copied));
        } else if ((ok = kl_sql__string(&t, &arena, &sql) == KL_OK)) {
            kl_buf_puts(&e->tail, "\n  ");
            put_string(&e->tail, t.text, sql);
            describe(e, sql);
        }
    }
    kl_arena_deinit(&arena);
    return ok;
}

/* Appends the entry for a recorded request to `out`, unless a pending migration has it or it cannot be listed. */
static bool put_entry(struct kl_cli *cli, const json_t *row, struct kl_slice pending, struct kl_buf *out) {
    const char *definition = kl_project__text(row, "allow_sql");
    if (definition[0] == '\0') {
        kl_project__log(cli, "skipped", "%s (%s)", kl_project__text(row, "sql"), kl_project__text(row, "reason"));
        return true;
    }
    __attribute__((cleanup(entry_deinit))) struct entry e = {0};
    if (!entry_init(&e, kl_slice_str(definition))) {
        return kl_project__fail(cli, NULL, "the server returned an invalid ALLOW STATEMENT");
    }
    kl_autofree char *name = kl_xprintf("%.*s%.*s", KL_FMT(kl_buf_view(&e.prefix)), KL_FMT(e.name));
    kl_autofree char *start = kl_xprintf("%.*s%s", KL_FMT(e.head), name);
    if (pending.len > 0 && memmem(pending.ptr, pending.len, start, strlen(start)) != NULL) {
        return true;
    }

    kl_buf_puts(out, out->len == 0 ? HEADER "\n" : "\n");
    kl_project__log(cli, "allow", "%s", name);
    if (e.warning.len > 0) {
        kl_project__log(cli, "warning", "%s %.*s", name, KL_FMT(kl_buf_view(&e.warning)));
        kl_buf_printf(out, "-- Warning: this entry %.*s.\n", KL_FMT(kl_buf_view(&e.warning)));
    }
    kl_buf_printf(out, "%s%.*s;\n", start, KL_FMT(kl_buf_view(&e.tail)));
    return true;
}

bool kl_project__allow(struct kl_cli *cli) {
    int64_t recording = kl_project__connect(cli) ? kl_project__execute(cli, IS_RECORDING) : -1;
    if (recording == 0) {
        const char *hint = "Use the application under \"kalam dev\", or set security.user_statements to \"log\" "
                           "and supabase.user_sql to true.";
        return kl_project__fail(cli, hint, "the server does not record statements");
    }

    struct kl_buf pending = {0}, out = {0};
    json_t *rows = recording > 0 && kl_migrate__pending_text(cli, &pending) ? kl_project__rows(cli, RECORDED) : NULL;
    bool ok = rows != NULL;
    for (size_t i = 0; ok && i < json_array_size(rows); i++) {
        ok = put_entry(cli, json_array_get(rows, i), kl_buf_view(&pending), &out);
    }
    if (ok && out.len == 0) {
        kl_project__log(cli, "allow", "no new statements");
    } else if (ok && cli->options.project.dry_run) {
        kl_cli__print(cli, &out);
    } else if (ok) {
        ok = kl_migrate__new(cli, "allow", kl_buf_view(&out));
    }
    json_decref(rows);
    kl_buf_deinit(&pending);
    kl_buf_deinit(&out);
    return ok;
}

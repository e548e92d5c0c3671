/* Implements `kalam allow`, which writes the unlisted statements of a project as a migration, and does not apply it.
 *
 * Each one already has its ALLOW STATEMENT. This file adds a table or function to its name, and prepares it for review.
 * Any user can choose the recorded text, so the file must not contain characters that a terminal interprets. */
#include "cli/project.h"
#include "sql/lex/lex.h"

#include <ctype.h>
#include <stdlib.h>

#define OBJECT_MAX_BYTES 30         /* keeps the name of an entry within the limit on identifiers */
#define DECODED_MAX_BYTES (1 << 20) /* far above the server's limit on an entry */
#define HEADER "-- Every user can run these statements with any parameters. Review them before you apply this file.\n"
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

/* Returns a name for the entry that no other has, and adds the entry to `listed`. The caller frees the name. */
static char *claim_name(const struct entry *e, bool is_named, struct kl_entries *listed) {
    struct kl_slice prefix = is_named ? KL_S("") : kl_buf_view(&e->prefix);
    for (size_t number = 1, n = listed->n;; number++) {
        kl_autofree char *suffix = number > 1 ? kl_xprintf("_%zu", number) : kl_xstrdup("");
        char *name = kl_xprintf("%.*s%.*s%s", KL_FMT(prefix), KL_FMT(e->name), suffix);
        kl_autofree char *start = kl_xprintf("%.*s%s", KL_FMT(e->head), name);
        kl_entries_apply(listed, kl_slice_str(start));
        if (listed->n > n || number > n) {
            return name;
        }
        free(name);
    }
}

/* Appends the entry for an unlisted statement to `out`, unless it cannot be listed. */
static bool put_entry(struct kl_cli *cli, const json_t *statement, struct kl_entries *listed, struct kl_buf *out) {
    if (kl_project__text(statement, "reason")[0] != '\0') {
        kl_unlisted_print(cli, "skipped", statement);
        return true;
    }
    __attribute__((cleanup(entry_deinit))) struct entry e = {0};
    if (!entry_init(&e, kl_slice_str(kl_project__text(statement, "allow_sql")))) {
        return kl_project__fail(cli, NULL, "the server returned an invalid ALLOW STATEMENT");
    }
    kl_autofree char *name = claim_name(&e, json_is_true(json_object_get(statement, "is_named")), listed);
    const char *location = kl_project__text(statement, "location");

    kl_buf_puts(out, out->len == 0 ? HEADER "\n" : "\n");
    kl_project__log(cli, "allow", location[0] != '\0' ? "%s (%s)" : "%s%s", name, location);
    if (e.warning.len > 0 && location[0] == '\0') { /* a literal in the source does not vary */
        kl_project__log(cli, "warning", "%s %.*s", name, KL_FMT(kl_buf_view(&e.warning)));
        kl_buf_printf(out, "-- Warning: this entry %.*s.\n", KL_FMT(kl_buf_view(&e.warning)));
    }
    kl_buf_printf(out, "%.*s%s%.*s;\n", KL_FMT(e.head), name, KL_FMT(kl_buf_view(&e.tail)));
    return true;
}

/* Selects the server whose rows are added to the record, and connects to it. A project needs none. */
static bool select_server(struct kl_cli *cli, const struct kl_project *project, struct kl_unlisted_options *o) {
    const char *variable = getenv("KALAMDB_URL");
    bool is_named = cli->options.url != NULL || cli->options.host != NULL || cli->options.port != 0;
    bool is_project = kl_path_exists(KL_PROJECT_STATE_DIR) || json_array_size(project->browser) > 0;
    kl_autofree char *dev_url = kl_project__dev_url(".");
    if (!is_named && dev_url != NULL) {
        o->server = KL_UNLISTED_DEV_SERVER;
    } else if (o->dismissed == NULL && (is_named || !is_project || (variable != NULL && variable[0] != '\0'))) {
        o->server = KL_UNLISTED_OTHER_SERVER;
    }
    return o->server == KL_UNLISTED_NO_SERVER || kl_project__connect(cli);
}

bool kl_project__allow(struct kl_cli *cli, const struct kl_project *project) {
    __attribute__((cleanup(kl_unlisted_deinit))) struct kl_unlisted u = {0};
    struct kl_unlisted_options options = {.dismissed = cli->options.project.words[1]};
    struct kl_err err = {0};
    if (!select_server(cli, project, &options) ||
        !kl_project__ok(cli, kl_unlisted_init(&u, cli, project, &options, &err), &err)) {
        return false;
    }
    if (options.dismissed != NULL) {
        kl_project__log(cli, "dismiss", "%s", options.dismissed);
        return true;
    }

    int64_t recording = options.server != KL_UNLISTED_NO_SERVER ? kl_project__execute(cli, IS_RECORDING) : 1;
    if (recording == 0 && json_array_size(u.statements) == 0 && json_array_size(project->browser) == 0) {
        const char *hint = "Use the application under \"kalam dev\", or set security.user_statements to \"log\" "
                           "and supabase.user_sql to true.";
        return kl_project__fail(cli, hint, "the server does not record statements");
    }
    if (recording == 0) {
        kl_project__log(cli, "warning", "the server does not record the statements that the SDK generates");
    }
    kl_unlisted_warn(cli, &u);

    kl_auto_buf out = {0};
    bool ok = recording >= 0;
    for (size_t i = 0; ok && i < json_array_size(u.statements); i++) {
        ok = put_entry(cli, json_array_get(u.statements, i), &u.listed, &out);
    }
    if (ok && out.len == 0) {
        kl_project__log(cli, "allow", "no new statements");
    } else if (ok && cli->options.project.dry_run) {
        kl_cli__print(cli, &out);
    } else if (ok) {
        ok = kl_migrate__new(cli, "allow", kl_buf_view(&out));
    }
    return ok;
}

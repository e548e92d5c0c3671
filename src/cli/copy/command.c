/* Implements \copy, with the syntax of psql:
 *
 *     \copy chat.messages FROM 'messages.csv' CSV HEADER
 *     \copy chat.messages (id, body) TO 'bodies.csv' WITH (FORMAT csv, HEADER, DELIMITER ';')
 *     \copy (SELECT …) TO 'result.parquet'
 *
 * The server's grammar parses the options, which mean what they do in psql. Without FORMAT, the file extension
 * determines it, and the header line of a CSV file names its columns. An unknown extension selects PostgreSQL's text
 * format.
 *
 * The statements COPY ... FROM STDIN and COPY ... TO STDOUT are run in the same way as \copy. */
#include "cli/copy/internal.h"
#include "sql/command/copy_syntax.h"

#include <ctype.h>
#include <stdlib.h>

/* Consumes the next token from *rest: a word, a quoted string without its quotes, or a punctuation character. Returns
 * an empty string at the end of the input. The caller frees the result. */
static char *next_token(struct kl_slice *rest, bool *ret_quoted) {
    struct kl_buf text = {0};
    size_t i = 0;
    *rest = kl_slice_trim(*rest);
    *ret_quoted = rest->len > 0 && rest->ptr[0] == '\'';
    if (*ret_quoted) {
        for (i = 1; i < rest->len; i++) {
            if (rest->ptr[i] == '\'' && !(i + 1 < rest->len && rest->ptr[i + 1] == '\'')) {
                break;
            }
            kl_buf_putc(&text, rest->ptr[i]);
            i += rest->ptr[i] == '\'';
        }
        i = KL_MIN(i + 1, rest->len);
    } else {
        while (i < rest->len && !isspace((unsigned char)rest->ptr[i]) && strchr("(),='", rest->ptr[i]) == NULL) {
            i++;
        }
        i = KL_MIN(KL_MAX(i, (size_t)1), rest->len);
        kl_buf_append(&text, rest->ptr, i);
    }
    *rest = kl_slice_from(*rest, i);
    char *token = kl_xprintf("%.*s", KL_FMT(kl_buf_view(&text)));
    kl_buf_deinit(&text);
    return token;
}

static bool is_word(struct kl_slice text, size_t at, const char *word) {
    size_t n = strlen(word);
    return at > 0 && strchr(" \t)\"", text.ptr[at - 1]) != NULL && at + n < text.len &&
           kl_slice_ieq_str(kl_slice(text.ptr + at, n), word) && strchr(" \t'", text.ptr[at + n]) != NULL;
}

/* Returns the offset of the first FROM or TO outside quotes and parentheses, and stores the direction in *ret. Returns
 * SIZE_MAX if there is none. */
static size_t find_direction(struct kl_slice text, enum kl_copy_mode *ret) {
    int depth = 0;
    char quote = '\0';
    for (size_t i = 0; i < text.len; i++) {
        char c = text.ptr[i];
        if (quote != '\0') {
            quote = c == quote ? '\0' : quote;
        } else if (c == '\'' || c == '"') {
            quote = c;
        } else {
            depth += (c == '(') - (c == ')');
        }
        bool from = is_word(text, i, "from");
        if (quote == '\0' && depth == 0 && (from || is_word(text, i, "to"))) {
            *ret = from ? KL_COPY_IMPORT : KL_COPY_EXPORT;
            return i;
        }
    }
    return SIZE_MAX;
}

/* A parsed command. The strings of the options are in the arena. */
struct command {
    struct kl_arena arena;
    struct kl_copy_options options;
    struct kl_copy_clauses clauses;
};

static const char *copy_string(struct command *c, struct kl_slice text) {
    return text.ptr != NULL ? kl_arena_printf(&c->arena, "%.*s", KL_FMT(text)) : NULL;
}

/* Returns the name of an option that does not apply to the direction of the command, or NULL. */
static const char *misplaced_option(const struct kl_copy_clauses *k, enum kl_copy_mode mode) {
    if (k->common.layout != NULL) {
        return "LAYOUT";
    }
    if (mode == KL_COPY_IMPORT) {
        return k->all_users || k->without_files ? "ALL_USERS or WITHOUT_FILES" : NULL;
    }
    if (k->common.header == KL_HEADER_MATCH || k->common.encoding != NULL) {
        return "HEADER MATCH or an ENCODING other than UTF8";
    }
    if (k->is_history) {
        return "HISTORY";
    }
    return k->common.max_rejected > 0 || k->common.skips_existing ? "ON_ERROR, REJECT_LIMIT or ON_CONFLICT" : NULL;
}

/* Parses the options after the file name, and applies the defaults for the format and the header line. */
static enum kl_rc parse_options(struct command *c, struct kl_slice rest, struct kl_err *err) {
    struct kl_copy_options *o = &c->options;
    struct kl_plan_copy *how = &c->clauses.common;
    rest = kl_arena_dup(&c->arena, rest);
    KL_TRY(rest.ptr != NULL ? kl_sql_parse_copy_clauses(rest, rest.ptr, &c->arena, &c->clauses, err)
                            : kl_fail_memory(err));
    const char *misplaced = misplaced_option(&c->clauses, o->mode);
    if (misplaced != NULL) {
        return kl_fail(err, KL_E_UNSUPPORTED, "\\copy %s does not support %s",
            o->mode == KL_COPY_IMPORT ? "FROM" : "TO", misplaced);
    }
    const struct kl_slice name = kl_copy__path_of(o->file);
    if (!c->clauses.has_format && !kl_copy_format_of(name, &how->format)) {
        how->format = KL_COPY_TEXT;
    }
    o->has_header_option = how->header != KL_HEADER_UNSPECIFIED;
    if (!o->has_header_option &&
        (how->format == KL_COPY_TSV || (how->format == KL_COPY_CSV && !c->clauses.has_format))) {
        how->header = KL_HEADER_MATCH;
    }
    KL_TRY(kl_sql_complete_copy_options(how, err));
    o->format = how->format;
    o->has_format = true;
    o->delimiter = how->delimiter;
    o->quote = how->quote;
    o->null_text = how->null_text;
    o->no_header = how->header <= KL_HEADER_NO && how->format != KL_COPY_PARQUET;
    o->encoding = copy_string(c, c->clauses.encoding_name);
    o->owner = copy_string(c, c->clauses.user);
    o->skip_existing = how->skips_existing;
    o->is_history = c->clauses.is_history;
    o->all_users = c->clauses.all_users;
    o->without_files = c->clauses.without_files;
    return KL_OK;
}

/* Parses the arguments of \copy into `c`. */
static enum kl_rc parse(struct kl_slice line, struct command *c, struct kl_err *err) {
    struct kl_copy_options *o = &c->options;
    size_t at = find_direction(line, &o->mode);
    if (at == SIZE_MAX) {
        kl_fail(err, KL_E_INVALID_INPUT, "\\copy requires a table, FROM or TO, and a file name");
        kl_err_hint(err, "For example: \\copy chat.messages FROM 'messages.csv'");
        return KL_E_INVALID_INPUT;
    }
    struct kl_slice rest = kl_slice_from(line, at + (o->mode == KL_COPY_IMPORT ? sizeof("from") : sizeof("to")) - 1);
    bool quoted;
    kl_autofree char *file = next_token(&rest, &quoted);
    if (!quoted && strcasecmp(file, "program") == 0) {
        return kl_fail(err, KL_E_UNSUPPORTED,
            "\\copy does not support PROGRAM; pipe the program's output to \"kalam import - TABLE\" instead");
    }
    bool is_stdio = !quoted && (strcasecmp(file, "stdin") == 0 || strcasecmp(file, "stdout") == 0);
    o->is_command = true;
    o->table = copy_string(c, kl_slice_trim(kl_slice(line.ptr, at)));
    o->file = is_stdio ? "-" : copy_string(c, kl_slice_str(file));
    o->files = (char *const *)&o->file;
    o->n_files = 1;
    return o->table != NULL && o->file != NULL ? parse_options(c, rest, err) : kl_fail_memory(err);
}

/* Parses the arguments of \copy and runs the import or export. Fails if a transaction is open. */
static bool run(struct kl_cli *cli, struct kl_slice line, const struct kl_copy_inline *rows) {
    struct command c = {.clauses.is_client = true};
    struct kl_err err;
    kl_arena_init(&c.arena, 0);
    bool ok = cli->transaction == NULL
                  ? parse(line, &c, &err) == KL_OK
                  : kl_fail(&err, KL_E_UNSUPPORTED, "COPY cannot run inside a transaction block") == KL_OK;
    if (!ok) {
        kl_cli__report_error(cli, &err);
    } else if (c.options.mode == KL_COPY_EXPORT) {
        ok = kl_cli__export(cli, &c.options);
    } else if (c.options.format == KL_COPY_PARQUET) { /* it describes itself, so nothing is inferred */
        ok = kl_cli__import(cli, &c.options);
    } else {
        ok = kl_copy__from(cli, &c.options, &c.clauses.common, rows);
    }
    kl_arena_deinit(&c.arena);
    return ok;
}

bool kl_cli__copy(struct kl_cli *cli, struct kl_slice rest) { return run(cli, rest, &(struct kl_copy_inline){0}); }

/* ---- COPY statements ---- */

static struct kl_slice trim_semicolons(struct kl_slice sql) {
    while (sql.len > 0 && (sql.ptr[sql.len - 1] == ';' || isspace((unsigned char)sql.ptr[sql.len - 1]))) {
        sql.len--;
    }
    return sql;
}

/* Returns true if the statement copies FROM STDIN or TO STDOUT. */
static bool uses_stdio(struct kl_slice text) {
    enum kl_copy_mode mode;
    size_t at = find_direction(text, &mode);
    if (at == SIZE_MAX) {
        return false;
    }
    struct kl_slice rest = kl_slice_from(text, at + (mode == KL_COPY_IMPORT ? 4 : 2));
    bool quoted;
    kl_autofree char *word = next_token(&rest, &quoted);
    return !quoted && strcasecmp(word, mode == KL_COPY_IMPORT ? "stdin" : "stdout") == 0;
}

/* Returns the inline rows that start on the line after *pos and end before a line that contains only "\.". Advances
 * *pos past that terminator. */
static struct kl_slice read_inline_rows(struct kl_slice all, size_t *pos) {
    const char *end = all.ptr + all.len, *line = memchr(all.ptr + *pos, '\n', all.len - *pos), *start;
    line = start = line != NULL ? line + 1 : end;
    while (line < end) {
        const char *next = memchr(line, '\n', (size_t)(end - line));
        struct kl_slice text = kl_slice(line, (size_t)((next != NULL ? next : end) - line));
        *pos = next != NULL ? (size_t)(next - all.ptr) + 1 : all.len;
        if (kl_slice_eq_str(text, "\\.") || kl_slice_eq_str(text, "\\.\r")) {
            break;
        }
        line = all.ptr + *pos;
    }
    return kl_slice(start, (size_t)(line - start));
}

static uint64_t line_at(struct kl_slice all, const char *position) {
    uint64_t line = 1;
    for (const char *at = all.ptr; (at = memchr(at, '\n', (size_t)(position - at))) != NULL; at++) {
        line++;
    }
    return line;
}

bool kl_cli__copy_statement(
    struct kl_cli *cli, struct kl_slice sql, const struct kl_cli_source *source, size_t *pos, bool *ret_ok) {
    struct kl_copy_inline rows = {0};
    struct kl_slice text = trim_semicolons(sql);
    if (text.len < 5 || !kl_slice_ieq_str(kl_slice(text.ptr, 4), "copy") || !isspace((unsigned char)text.ptr[4]) ||
        !uses_stdio(text)) {
        return false;
    }
    enum kl_copy_mode mode;
    find_direction(text, &mode);
    if (mode == KL_COPY_IMPORT) {
        struct kl_slice data = read_inline_rows(source->all, pos);
        /* If the statement does not come from a script and no inline rows follow it, read the rows from standard
         * input. */
        bool typed = source->name == NULL && data.ptr == source->all.ptr + source->all.len;
        rows = (struct kl_copy_inline){typed ? KL_SLICE_NONE : data, line_at(source->all, data.ptr), source->name};
    }
    *ret_ok = run(cli, kl_slice_from(text, 5), &rows);
    return true;
}

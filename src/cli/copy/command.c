/* Implements \copy, with the syntax of psql:
 *
 *     \copy chat.messages FROM 'messages.csv' CSV HEADER
 *     \copy chat.messages (id, body) TO 'bodies.csv' WITH (FORMAT csv, HEADER, DELIMITER ';')
 *     \copy (SELECT …) TO 'result.parquet'
 *
 * If no format is specified, the file extension determines it, and a CSV file has a header line. An unknown extension
 * selects PostgreSQL's text format. If CSV is specified explicitly, there is a header line only with HEADER, as in
 * psql.
 *
 * The statements COPY ... FROM STDIN and COPY ... TO STDOUT are run in the same way as \copy. */
#include "cli/copy/internal.h"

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

/* Option values parsed from the command. The struct owns the strings, which kl_copy_options borrows. */
struct parsed_args {
    char *table, *file, *null_text, *encoding, *owner;
    bool csv, header;
};

/* Applies the option `name`, and consumes its value from *rest. CSV, ALL_USERS and WITHOUT_FILES have no
 * value, and the value of HEADER is optional. */
static enum kl_rc parse_option(
    struct kl_copy_options *o, struct parsed_args *t, const char *name, struct kl_slice *rest, struct kl_err *err) {
    bool quoted;
    struct kl_slice after = *rest;
    kl_autofree char *value = next_token(&after, &quoted);
    if (strcasecmp(value, "as") == 0) {
        free(value);
        value = next_token(&after, &quoted);
    }
    if (strcasecmp(name, "csv") == 0) {
        t->csv = o->has_format = true;
        o->format = KL_COPY_CSV;
        return KL_OK;
    }
    if (strcasecmp(name, "all_users") == 0 && o->mode == KL_COPY_EXPORT) {
        o->all_users = true;
        return KL_OK;
    }
    if (strcasecmp(name, "without_files") == 0 && o->mode == KL_COPY_EXPORT) {
        o->without_files = true;
        return KL_OK;
    }
    if (strcasecmp(name, "header") == 0) {
        bool off = strcasecmp(value, "false") == 0 || strcasecmp(value, "off") == 0;
        t->header = !off;
        *rest = off || strcasecmp(value, "true") == 0 || strcasecmp(value, "on") == 0 ? after : *rest;
        return KL_OK;
    }
    *rest = after;
    if (strcasecmp(name, "format") == 0 && strchr(value, '.') == NULL && kl_cli__copy_format(value, &o->format)) {
        o->has_format = true;
        t->csv = o->format == KL_COPY_CSV;
        return KL_OK;
    }
    if (strcasecmp(name, "delimiter") == 0 && strlen(value) == 1) {
        o->delimiter = value[0];
        return KL_OK;
    }
    if (strcasecmp(name, "null") == 0 && quoted && t->null_text == NULL) {
        o->null_text = t->null_text = kl_xstrdup(value);
        return KL_OK;
    }
    if (strcasecmp(name, "user") == 0 && quoted && t->owner == NULL) {
        o->owner = t->owner = kl_xstrdup(value);
        return KL_OK;
    }
    if (strcasecmp(name, "encoding") == 0 && o->mode == KL_COPY_IMPORT && t->encoding == NULL) {
        o->encoding = t->encoding = kl_xstrdup(value);
        return KL_OK;
    }
    return kl_fail(err, KL_E_UNSUPPORTED, "unsupported \\copy option \"%s %s\"", name, value);
}

/* Parses the options after the file name, and applies the defaults for the format and the header line. */
static enum kl_rc parse_options(
    struct kl_copy_options *o, struct parsed_args *t, struct kl_slice rest, struct kl_err *err) {
    static const char *const fillers[] = {"with", "(", ")", ","};
    while (kl_slice_trim(rest).len > 0) {
        bool quoted, filler = false;
        kl_autofree char *name = next_token(&rest, &quoted);
        for (size_t i = 0; i < KL_LEN(fillers); i++) {
            filler = filler || strcasecmp(name, fillers[i]) == 0;
        }
        if (!filler) {
            KL_TRY(parse_option(o, t, name, &rest, err));
        }
    }
    if (!o->has_format && !kl_cli__copy_format(o->file, &o->format)) {
        o->format = KL_COPY_TEXT;
    }
    o->no_header = (t->csv || o->format == KL_COPY_TEXT) && !t->header;
    return KL_OK;
}

/* Parses the arguments of \copy into `o`, whose strings are owned by `t`. */
static enum kl_rc parse(struct kl_slice line, struct kl_copy_options *o, struct parsed_args *t, struct kl_err *err) {
    size_t at = find_direction(line, &o->mode);
    if (at == SIZE_MAX) {
        kl_fail(err, KL_E_INVALID_INPUT, "\\copy requires a table, FROM or TO, and a file name");
        kl_err_hint(err, "For example: \\copy chat.messages FROM 'messages.csv'");
        return KL_E_INVALID_INPUT;
    }
    struct kl_slice rest = kl_slice_from(line, at + (o->mode == KL_COPY_IMPORT ? sizeof("from") : sizeof("to")) - 1);
    bool quoted;
    t->table = kl_xprintf("%.*s", KL_FMT(kl_slice_trim(kl_slice(line.ptr, at))));
    t->file = next_token(&rest, &quoted);
    if (!quoted && strcasecmp(t->file, "program") == 0) {
        return kl_fail(err, KL_E_UNSUPPORTED,
            "\\copy does not support PROGRAM; pipe the program's output to \"kalam import - TABLE\" instead");
    }
    if (!quoted && (strcasecmp(t->file, "stdin") == 0 || strcasecmp(t->file, "stdout") == 0)) {
        snprintf(t->file, 2, "-");
    }
    o->is_command = true;
    o->table = t->table;
    o->file = t->file;
    return parse_options(o, t, rest, err);
}

/* Parses the arguments of \copy and runs the import or export. Fails if a transaction is open. */
static bool run(struct kl_cli *cli, struct kl_slice line, struct kl_copy_options *o) {
    struct parsed_args t = {0};
    struct kl_err err;
    bool ok = cli->transaction == NULL
                  ? parse(line, o, &t, &err) == KL_OK
                  : kl_fail(&err, KL_E_UNSUPPORTED, "COPY cannot run inside a transaction block") == KL_OK;
    if (!ok) {
        kl_cli__report_error(cli, &err);
    } else {
        ok = o->mode == KL_COPY_IMPORT ? kl_cli__import(cli, o) : kl_cli__export(cli, o);
    }
    free(t.table);
    free(t.file);
    free(t.null_text);
    free(t.encoding);
    free(t.owner);
    return ok;
}

bool kl_cli__copy(struct kl_cli *cli, struct kl_slice rest) { return run(cli, rest, &(struct kl_copy_options){0}); }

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
    struct kl_copy_options o = {0};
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
        o.data = typed ? KL_SLICE_NONE : data;
        o.line = line_at(source->all, data.ptr);
        o.script = source->name;
    }
    *ret_ok = run(cli, kl_slice_from(text, 5), &o);
    return true;
}

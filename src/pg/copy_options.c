/* Parses the COPY statement. Options may be in parentheses, or in the syntax used before PostgreSQL 9. */
#include "copy/copy.h"
#include "pg/copy.h"

/* Maximum number of names in a FORCE option, each of which needs a linear search of the columns. This equals
 * PostgreSQL's limit on the number of result columns. */
#define FORCED_MAX 1664

static enum kl_rc expect_char(struct kl_wire__parser *w, char sign) {
    return kl_wire__accept_char(w, sign) ? KL_OK : kl_wire__syntax_error(w);
}

/* Parses identifiers separated by the character `between`, and returns their source text. */
static enum kl_rc parse_names(struct kl_wire__parser *w, char between, struct kl_slice *ret) {
    const char *from = w->tok.text.ptr;
    do {
        if (w->tok.kind != KL_TOK_WORD && w->tok.kind != KL_TOK_IDENT) {
            return kl_wire__syntax_error(w);
        }
        *ret = kl_slice(from, (size_t)(w->tok.text.ptr + w->tok.text.len - from));
        kl_wire__advance(w);
    } while (kl_wire__accept_char(w, between));
    return KL_OK;
}

/* ---- options ---- */

/* Parses an option value: an identifier, an integer or a string. Returns an empty slice if there is no value. */
static enum kl_rc parse_value(struct kl_wire__parser *w, struct kl_arena *arena, struct kl_slice *ret) {
    *ret = KL_S("");
    if (w->tok.kind == KL_TOK_STRING) {
        return kl_wire__parse_string(w, arena, ret);
    }
    if (w->tok.kind == KL_TOK_WORD || w->tok.kind == KL_TOK_IDENT || w->tok.kind == KL_TOK_INT) {
        *ret = kl_sql__tok_body(&w->tok);
        kl_wire__advance(w);
    }
    return KL_OK;
}

static enum kl_rc read_boolean(struct kl_pg *s, struct kl_slice value, bool *ret) {
    static const char *const words[] = {"false", "off", "0", "true", "on", "1", ""};
    for (size_t i = 0; i < KL_LEN(words); i++) {
        if (kl_slice_ieq_str(value, words[i])) {
            *ret = i >= 3;
            return KL_OK;
        }
    }
    return kl_wire__fail(s, "42601", "COPY option requires a Boolean value");
}

static enum kl_rc parse_character(struct kl_wire__parser *w, struct kl_arena *arena, const char *option, char *ret) {
    struct kl_slice text;
    kl_wire__accept_words(w, "as");
    KL_TRY(kl_wire__parse_string(w, arena, &text));
    if (text.len != 1) {
        return kl_wire__fail(w->session, "0A000", "COPY %s must be a single one-byte character", option);
    }
    *ret = text.ptr[0];
    if (strchr("\r\n", *ret) != NULL) {
        return kl_wire__fail(w->session, "22023", "COPY %s cannot be newline or carriage return", option);
    }
    return KL_OK;
}

static enum kl_rc parse_force_option(struct kl_wire__parser *w, struct kl_wire__force_option *ret) {
    if ((ret->all = kl_wire__accept_char(w, '*'))) {
        return KL_OK;
    }
    bool inside = kl_wire__accept_char(w, '(');
    KL_TRY(parse_names(w, ',', &ret->names));
    return inside ? expect_char(w, ')') : KL_OK;
}

static enum kl_rc parse_format(struct kl_wire__parser *w, struct kl_arena *arena, struct kl_wire__copy *o) {
    static const char *const names[] = {[KL_WIRE__TEXT] = "text", [KL_WIRE__CSV] = "csv", [KL_WIRE__BINARY] = "binary"};
    struct kl_slice name;
    KL_TRY(parse_value(w, arena, &name));
    for (o->format = 0; o->format < KL_LEN(names); o->format++) {
        if (kl_slice_ieq_str(name, names[o->format])) {
            return KL_OK;
        }
    }
    return kl_wire__fail(w->session, "22023", "COPY format \"%.*s\" not recognized", KL_FMT(kl_utf8_cut(name, 60)));
}

/* Parses one option into `o`. `is_old` selects the syntax without parentheses. FREEZE is accepted and ignored, because
 * it affects only PostgreSQL's page storage. */
static enum kl_rc parse_option(
    struct kl_wire__parser *w, struct kl_arena *arena, bool is_old, struct kl_wire__copy *o) {
    struct kl_slice value = KL_S("");
    bool freeze;
    if (kl_wire__accept_words(w, "format") ||
        (is_old && (kl_slice_ieq_str(w->tok.text, "csv") || kl_slice_ieq_str(w->tok.text, "binary")))) {
        return parse_format(w, arena, o);
    }
    if (kl_wire__accept_words(w, "freeze")) {
        if (!is_old) {
            KL_TRY(parse_value(w, arena, &value));
        }
        return read_boolean(w->session, value, &freeze);
    }
    if (kl_wire__accept_words(w, "header")) {
        if (!is_old) {
            KL_TRY(parse_value(w, arena, &value));
        }
        o->has_header = o->header_must_match = kl_slice_ieq_str(value, "match");
        return o->has_header ? KL_OK : read_boolean(w->session, value, &o->has_header);
    }
    if (kl_wire__accept_words(w, "null")) {
        kl_wire__accept_words(w, "as");
        KL_TRY(kl_wire__parse_string(w, arena, &value));
        o->null_text = kl_arena_printf(arena, "%.*s", KL_FMT(value));
        return o->null_text != NULL ? KL_OK : kl_wire__no_memory(w->session);
    }
    if (kl_wire__accept_words(w, "encoding")) {
        KL_TRY(parse_value(w, arena, &value));
        return w->session->rc = kl_copy_encoding(value, &o->encoding, kl_wire__err(w->session));
    }
    if (kl_wire__accept_words(w, "delimiter")) {
        return parse_character(w, arena, "delimiter", &o->delimiter);
    }
    if (kl_wire__accept_words(w, "quote")) {
        return parse_character(w, arena, "quote", &o->quote);
    }
    if (kl_wire__accept_words(w, "escape")) {
        return parse_character(w, arena, "escape", &o->escape);
    }
    if (kl_wire__accept_words(w, is_old ? "force quote" : "force_quote")) {
        return parse_force_option(w, &o->force_quote);
    }
    if (kl_wire__accept_words(w, is_old ? "force not null" : "force_not_null")) {
        return parse_force_option(w, &o->force_not_null);
    }
    if (kl_wire__accept_words(w, is_old ? "force null" : "force_null")) {
        return parse_force_option(w, &o->force_null);
    }
    return kl_wire__syntax_error(w);
}

static bool is_specified(const struct kl_wire__force_option *f) { return f->all || f->names.len > 0; }

/* Checks that the options are consistent, and sets defaults for the omitted ones. */
static enum kl_rc check_options(struct kl_pg *s, struct kl_wire__copy *o) {
    bool csv = o->format == KL_WIRE__CSV,
         forces_nulls = is_specified(&o->force_not_null) || is_specified(&o->force_null);
    if (o->format == KL_WIRE__BINARY &&
        (o->delimiter != '\0' || o->null_text != NULL || o->has_header || o->encoding)) {
        return kl_wire__fail(s, "42601", "cannot specify DELIMITER, NULL, HEADER or ENCODING in BINARY mode");
    }
    if (!csv && (o->quote != '\0' || o->escape != '\0' || is_specified(&o->force_quote) || forces_nulls)) {
        return kl_wire__fail(s, "0A000", "COPY QUOTE, ESCAPE and FORCE options are available only in CSV mode");
    }
    if (o->delimiter == '\0') {
        o->delimiter = csv ? ',' : '\t';
    }
    o->quote = o->quote != '\0' ? o->quote : '"';
    o->escape = o->escape != '\0' ? o->escape : o->quote;
    if (o->null_text == NULL) {
        o->null_text = csv ? "" : "\\N";
    }
    const char *option = NULL;
    if (o->is_from && is_specified(&o->force_quote)) {
        option = "FORCE_QUOTE";
    } else if (o->is_from && o->escape != o->quote) {
        option = "an ESCAPE other than its QUOTE";
    } else if (!o->is_from && forces_nulls) {
        option = "FORCE_NULL or FORCE_NOT_NULL";
    } else if (!o->is_from && o->header_must_match) {
        option = "HEADER MATCH";
    } else if (!o->is_from && o->encoding != NULL) {
        option = "an ENCODING other than UTF8";
    }
    if (option != NULL) {
        return kl_wire__fail(s, "0A000", "COPY %s does not support %s", o->is_from ? "FROM" : "TO", option);
    }
    if (csv ? o->delimiter == o->quote : strchr("\\.abcdefghijklmnopqrstuvwxyz0123456789", o->delimiter) != NULL) {
        return kl_wire__fail(s, "22023", "COPY delimiter cannot be \"%c\"", o->delimiter);
    }
    if (strpbrk(o->null_text, (char[]){'\r', '\n', o->delimiter, csv ? o->quote : '\0', '\0'}) != NULL) {
        return kl_wire__fail(
            s, "0A000", "COPY NULL must not contain a line break, the delimiter or the quote character");
    }
    return KL_OK;
}

/* Parses and validates all options, in either syntax, up to the end of the statement. */
static enum kl_rc parse_options(struct kl_wire__parser *w, struct kl_arena *arena, struct kl_wire__copy *o) {
    if (kl_wire__accept_words(w, "using delimiters") || kl_wire__accept_words(w, "delimiters")) {
        KL_TRY(parse_character(w, arena, "delimiter", &o->delimiter));
    }
    kl_wire__accept_words(w, "with");
    if (kl_wire__accept_char(w, '(')) {
        do {
            KL_TRY(parse_option(w, arena, false, o));
        } while (kl_wire__accept_char(w, ','));
        KL_TRY(expect_char(w, ')'));
    } else {
        while (w->tok.kind == KL_TOK_WORD && !kl_slice_ieq_str(w->tok.text, "where")) {
            KL_TRY(parse_option(w, arena, true, o));
        }
    }
    if (kl_wire__accept_words(w, "where")) {
        kl_wire__fail(w->session, "0A000", "COPY with WHERE is not supported");
        kl_err_hint(kl_wire__err(w->session), "Filter the rows before sending them.");
        return w->session->rc;
    }
    KL_TRY(kl_wire__expect_end(w));
    return check_options(w->session, o);
}

/* ---- the statement ---- */

static enum kl_rc parse_query(struct kl_wire__parser *w, struct kl_wire__copy *o) {
    static const char *const others[] = {"insert", "update", "delete", "subscribe"};
    bool is_supported = kl_wire__is_query(w);
    for (size_t i = 0; i < KL_LEN(others); i++) {
        is_supported = is_supported || kl_slice_ieq_str(w->tok.text, others[i]);
    }
    if (!is_supported) {
        return kl_wire__syntax_error(w);
    }
    KL_TRY(kl_wire__parse_until(w, ")", &o->query));
    return expect_char(w, ')');
}

static enum kl_rc parse_table(struct kl_wire__parser *w, struct kl_arena *arena, struct kl_wire__copy *o) {
    struct kl_slice columns = KL_S("*");
    struct kl_buf text = {0};
    KL_TRY(parse_names(w, '.', &o->table));
    if (kl_wire__accept_char(w, '(')) {
        KL_TRY(parse_names(w, ',', &columns));
        KL_TRY(expect_char(w, ')'));
    }
    kl_buf_printf(&text, "SELECT %.*s FROM %.*s", KL_FMT(columns), KL_FMT(o->table));
    return kl_wire__save_text(w->session, &text, arena, &o->query);
}

enum kl_rc kl_wire__parse_copy(struct kl_wire__parser *w, struct kl_arena *arena, struct kl_wire__copy *ret) {
    *ret = (struct kl_wire__copy){.format = kl_wire__accept_words(w, "binary") ? KL_WIRE__BINARY : KL_WIRE__TEXT};
    if (kl_wire__accept_char(w, '(')) {
        KL_TRY(parse_query(w, ret));
    } else {
        KL_TRY(parse_table(w, arena, ret));
    }
    ret->is_from = ret->table.len > 0 && kl_wire__accept_words(w, "from");
    if (!ret->is_from && !kl_wire__accept_words(w, "to")) {
        return kl_wire__syntax_error(w);
    }
    if (kl_wire__accept_words(w, "stdin") || kl_wire__accept_words(w, "stdout")) {
        return parse_options(w, arena, ret);
    }
    if (w->tok.kind != KL_TOK_STRING && !kl_wire__accept_words(w, "program")) {
        return kl_wire__syntax_error(w);
    }
    kl_wire__fail(w->session, "42501", "COPY cannot access files or programs on the server");
    kl_err_hint(
        kl_wire__err(w->session), "Use FROM STDIN or TO STDOUT. psql's \\copy command uses them to copy a local file.");
    return w->session->rc;
}

/* ---- helpers shared by COPY FROM and COPY TO ---- */

const bool *kl_wire__forced_columns(
    struct kl_pg *s, const struct kl_wire__force_option *f, const struct kl_sink_col *cols, size_t n) {
    struct kl_wire__parser w;
    bool *forced = KL_ARENA_ARRAY(&s->portal->arena, bool, n + 1);
    if (forced == NULL) {
        kl_wire__no_memory(s);
        return NULL;
    }
    memset(forced, f->all, n);
    kl_wire__parser_init(&w, s, f->names.len > 0 ? f->names : KL_S(""));
    for (size_t n_names = 0; w.tok.kind != KL_TOK_END; kl_wire__accept_char(&w, ',')) {
        struct kl_slice name;
        if (++n_names > FORCED_MAX) {
            kl_wire__fail(s, "54011", "a FORCE option of COPY can name at most %d columns", FORCED_MAX);
            kl_err_hint(kl_wire__err(s), "Use * to select all columns.");
            return NULL;
        }
        if (kl_wire__parse_name(&w, &s->portal->arena, &name) != KL_OK) {
            return NULL;
        }
        size_t i = 0;
        while (i < n && !kl_slice_ieq(cols[i].name, name)) {
            i++;
        }
        if (i == n) {
            kl_wire__fail(s, "42P10", "column \"%.*s\" not referenced by COPY", KL_FMT(kl_utf8_cut(name, 100)));
            return NULL;
        }
        forced[i] = true;
    }
    return forced;
}

void kl_wire__put_copy_response(struct kl_pg *s, char type, bool binary, size_t n_cols) {
    size_t at = kl_wire__begin_message(&s->out, type);
    kl_buf_u8(&s->out, binary);
    kl_buf_be16(&s->out, (uint16_t)n_cols);
    for (size_t i = 0; i < n_cols; i++) {
        kl_buf_be16(&s->out, binary);
    }
    kl_wire__end_message(&s->out, at);
}

/* Parses the options of COPY. See copy_syntax.h. */
#include "sql/command/copy_syntax.h"

#include "copy/import.h"
#include "sql/command/parse.h"

/* maximum number of rows that COPY may reject; limited because they are kept in memory */
#define REJECTED_ROWS_MAX 1000

/* Consumes the value of the FORMAT option. */
static enum kl_rc take_format(struct kl_parser *p, struct kl_copy_clauses *c) {
    int at = kl_sql__here(p);
    struct kl_slice name;
    KL_TRY(kl_sql__take_text(p, &name));
    c->is_binary = c->is_postgres && kl_slice_ieq_str(name, "binary");
    if (c->is_binary) {
        return KL_OK;
    }
    enum kl_copy_format format;
    c->has_format = memchr(name.ptr, '.', name.len) == NULL && kl_copy_format_of(name, &format);
    if (c->has_format && (c->is_postgres ? format == KL_COPY_CSV || format == KL_COPY_TEXT
                                         : c->is_client || format != KL_COPY_PARQUET)) {
        c->common.format = format;
        return KL_OK;
    }
    kl_fail_state_at(p->err, KL_E_INVALID_SQL, KL_STATE_INVALID_PARAMETER_VALUE, at,
        "COPY format \"%.*s\" not recognized", KL_FMT(kl_utf8_cut(name, 60)));
    kl_err_hint(p->err, "FORMAT must be %s.", c->is_postgres ? "text, csv or binary" : "csv, tsv, text, json or jsonl");
    return KL_E_INVALID_SQL;
}

/* Consumes the value of DELIMITER, QUOTE or ESCAPE, which must be a single byte other than a line break. An HTTP import
 * does not accept a backslash either. */
static enum kl_rc take_char(struct kl_parser *p, const struct kl_copy_clauses *c, const char *option, char *ret) {
    int at = kl_sql__here(p);
    struct kl_slice text;
    kl_sql__take(p, "as");
    KL_TRY(kl_sql__take_string(p, &text));
    if (text.len != 1 || (text.ptr[0] == '\\' && !c->is_postgres)) {
        return kl_fail_state_at(p->err, KL_E_INVALID_SQL, KL_STATE_FEATURE_NOT_SUPPORTED, at,
            "COPY %s must be a single one-byte character", option);
    }
    if (strchr("\r\n", text.ptr[0]) != NULL) {
        return kl_fail_state_at(p->err, KL_E_INVALID_SQL, KL_STATE_INVALID_PARAMETER_VALUE, at,
            "COPY %s cannot be newline or carriage return", option);
    }
    *ret = text.ptr[0];
    return KL_OK;
}

static enum kl_rc take_null(struct kl_parser *p, struct kl_plan_copy *c) {
    struct kl_slice text;
    kl_sql__take(p, "as");
    KL_TRY(kl_sql__take_string(p, &text));
    c->null_text = kl_arena_printf(p->arena, "%.*s", KL_FMT(text));
    return c->null_text != NULL ? KL_OK : kl_fail_memory(p->err);
}

static enum kl_rc take_encoding(struct kl_parser *p, struct kl_copy_clauses *c) {
    int at = kl_sql__here(p);
    KL_TRY(kl_sql__take_text(p, &c->encoding_name));
    enum kl_rc rc = kl_copy_encoding(c->encoding_name, &c->common.encoding, p->err);
    p->err->position = rc != KL_OK ? at : p->err->position;
    return rc;
}

/* Consumes `value` if it is next, with or without quotes. */
static bool take_value(struct kl_parser *p, const char *value) {
    bool is_next = kl_slice_ieq_str(kl_sql__tok_body(&p->tok), value);
    if (is_next) {
        kl_sql__advance(p);
    }
    return is_next;
}

/* Consumes an optional Boolean value, which is true by default. */
static bool take_boolean(struct kl_parser *p) {
    return take_value(p, "true") || take_value(p, "on") || take_value(p, "1") ||
           !(take_value(p, "false") || take_value(p, "off") || take_value(p, "0"));
}

/* Consumes the optional value of the option HEADER (true, false, on, off or match). The default is true. */
static enum kl_header take_header(struct kl_parser *p) {
    if (take_value(p, "match")) {
        return KL_HEADER_MATCH;
    }
    return take_boolean(p) ? KL_HEADER_YES : KL_HEADER_NO;
}

static enum kl_rc take_on_error(struct kl_parser *p, struct kl_plan_copy *c) {
    if (kl_sql__take(p, "ignore")) {
        c->max_rejected = c->max_rejected > 0 ? c->max_rejected : REJECTED_ROWS_MAX;
        return KL_OK;
    }
    return kl_sql__need(p, "stop");
}

static enum kl_rc take_reject_limit(struct kl_parser *p, struct kl_plan_copy *c) {
    int64_t n;
    KL_TRY(kl_sql__take_count(p, "REJECT_LIMIT", 1, REJECTED_ROWS_MAX, &n));
    c->max_rejected = (unsigned)n;
    return KL_OK;
}

/* Consumes the value of a FORCE option. */
static enum kl_rc take_columns(struct kl_parser *p, struct kl_copy_forced *ret) {
    ret->all = kl_slice_eq_str(p->tok.text, "*");
    if (ret->all) {
        kl_sql__advance(p);
        return KL_OK;
    }
    bool is_enclosed = kl_sql__take_punct(p, '(');
    const char *start = p->tok.text.ptr;
    do {
        if (p->tok.kind != KL_TOK_WORD && p->tok.kind != KL_TOK_IDENT) {
            return kl_sql__syntax_error(p);
        }
        ret->names = kl_slice(start, (size_t)(p->tok.text.ptr + p->tok.text.len - start));
        kl_sql__advance(p);
    } while (kl_sql__take_punct(p, ','));
    return is_enclosed ? kl_sql__need_punct(p, ')') : KL_OK;
}

/* Consumes an option that only PostgreSQL's protocol has. FREEZE is accepted and ignored, because it affects only
 * PostgreSQL's page storage. */
static enum kl_rc take_postgres_option(struct kl_parser *p, struct kl_copy_clauses *c) {
    if (kl_sql__take(p, "freeze")) {
        take_boolean(p);
        return KL_OK;
    }
    if (kl_sql__take(p, "escape")) {
        return take_char(p, c, "escape", &c->escape);
    }
    if (kl_sql__take(p, "force_quote") || kl_sql__take(p, "force quote")) {
        return take_columns(p, &c->force_quote);
    }
    if (kl_sql__take(p, "force_not_null") || kl_sql__take(p, "force not null")) {
        return take_columns(p, &c->force_not_null);
    }
    if (kl_sql__take(p, "force_null") || kl_sql__take(p, "force null")) {
        return take_columns(p, &c->force_null);
    }
    return kl_sql__syntax_error(p);
}

static enum kl_rc take_layout(struct kl_parser *p, struct kl_plan_copy *c) {
    struct kl_copy_layout *layout = KL_ARENA_NEW(p->arena, struct kl_copy_layout);
    struct kl_slice json;
    KL_TRY(layout != NULL ? kl_sql__take_string(p, &json) : kl_fail_memory(p->err));
    c->layout = layout;
    return kl_copy_layout_decode(layout, json, p->arena, p->err);
}

/* Consumes an option that only \copy has. Returns KL_E_NOT_FOUND for any other. */
static enum kl_rc take_client_option(struct kl_parser *p, struct kl_copy_clauses *c) {
    if (kl_sql__take(p, "user")) {
        return kl_sql__take_string(p, &c->user);
    }
    bool *flag = kl_sql__take(p, "all_users") ? &c->all_users : NULL;
    flag = flag == NULL && kl_sql__take(p, "without_files") ? &c->without_files : flag;
    if (flag != NULL) {
        *flag = take_boolean(p);
    }
    return flag != NULL ? KL_OK : KL_E_NOT_FOUND;
}

/* Consumes an option that only an HTTP import has. */
static enum kl_rc take_import_option(struct kl_parser *p, struct kl_copy_clauses *clauses) {
    struct kl_plan_copy *c = &clauses->common;
    if (kl_sql__take(p, "history")) {
        clauses->is_history = take_boolean(p);
        return KL_OK;
    }
    if (kl_sql__take(p, "on_error")) {
        return take_on_error(p, c);
    }
    if (kl_sql__take(p, "reject_limit")) {
        return take_reject_limit(p, c);
    }
    if (kl_sql__take(p, "layout")) {
        return take_layout(p, c);
    }
    if (kl_sql__take(p, "on_conflict")) {
        c->skips_existing = true;
        return kl_sql__need(p, "ignore");
    }
    if (p->tok.kind != KL_TOK_WORD) {
        return kl_sql__syntax_error(p);
    }
    kl_fail_at(p->err, KL_E_INVALID_SQL, kl_sql__here(p), "option \"%.*s\" not recognized", KL_FMT(p->tok.text));
    kl_err_hint(p->err, "The options of COPY .. FROM STDIN are FORMAT, HEADER, DELIMITER, QUOTE, NULL, ENCODING, "
                        "LAYOUT, ON_ERROR, REJECT_LIMIT, ON_CONFLICT and HISTORY.");
    return KL_E_INVALID_SQL;
}

/* Consumes one option, in either syntax. */
static enum kl_rc take_option(struct kl_parser *p, struct kl_copy_clauses *c) {
    if (kl_sql__take(p, "format") || kl_sql__at_word(p, "csv") || kl_sql__at_word(p, "binary")) {
        return take_format(p, c);
    }
    if (kl_sql__take(p, "header")) {
        c->common.header = take_header(p);
        return KL_OK;
    }
    if (kl_sql__take(p, "delimiter") || kl_sql__take(p, "delimiters")) {
        return take_char(p, c, "delimiter", &c->common.delimiter);
    }
    if (kl_sql__take(p, "quote")) {
        return take_char(p, c, "quote", &c->common.quote);
    }
    if (kl_sql__take(p, "null")) {
        return take_null(p, &c->common);
    }
    if (kl_sql__take(p, "encoding")) {
        return take_encoding(p, c);
    }
    enum kl_rc rc = c->is_client ? take_client_option(p, c) : KL_E_NOT_FOUND;
    if (rc != KL_E_NOT_FOUND) {
        return rc;
    }
    return c->is_postgres ? take_postgres_option(p, c) : take_import_option(p, c);
}

/* Fails if the next option has occurred before. *seen has one bit for each option. */
static enum kl_rc reject_repeated(struct kl_parser *p, unsigned *seen) {
    static const char *const names[] = {"format", "csv", "binary", "header", "delimiter", "quote", "null", "encoding",
        "freeze", "escape", "force_quote", "force_not_null", "force_null", "layout", "history"};
    for (size_t i = 0; i < KL_LEN(names); i++) {
        unsigned bit = kl_sql__at_word(p, names[i]) ? 1u << i : 0;
        if (*seen & bit) {
            return kl_fail_state_at(p->err, KL_E_INVALID_SQL, KL_STATE_SYNTAX_ERROR, kl_sql__here(p),
                "COPY option \"%s\" is specified more than once", names[i]);
        }
        *seen |= bit;
    }
    return KL_OK;
}

enum kl_rc kl_sql__take_copy_clauses(struct kl_parser *p, struct kl_copy_clauses *c) {
    if (kl_sql__take(p, "using delimiters") || kl_sql__take(p, "delimiters")) {
        KL_TRY(take_char(p, c, "delimiter", &c->common.delimiter));
    }
    kl_sql__take(p, "with");
    unsigned seen = 0;
    if (kl_sql__take_punct(p, '(')) {
        do {
            if (p->tok.kind == KL_TOK_IDENT) { /* In this syntax, the names of options are identifiers. */
                p->tok = (struct kl_tok){.kind = KL_TOK_WORD, .text = kl_sql__tok_body(&p->tok)};
            }
            KL_TRY(reject_repeated(p, &seen));
            KL_TRY(take_option(p, c));
        } while (kl_sql__take_punct(p, ','));
        KL_TRY(kl_sql__need_punct(p, ')'));
    } else {
        while (p->tok.kind == KL_TOK_WORD && !kl_sql__at_word(p, "where")) {
            KL_TRY(reject_repeated(p, &seen));
            KL_TRY(take_option(p, c));
        }
    }
    if (kl_sql__at_word(p, "where")) {
        kl_fail(p->err, KL_E_UNSUPPORTED, "COPY with WHERE is not supported");
        kl_err_hint(p->err, "Filter the rows before sending them.");
        return KL_E_UNSUPPORTED;
    }
    return kl_sql__need_end(p);
}

enum kl_rc kl_sql_parse_copy_clauses(
    struct kl_slice sql, const char *start, struct kl_arena *arena, struct kl_copy_clauses *c, struct kl_err *err) {
    struct kl_parser p;
    kl_sql__parser_init(&p, NULL, sql, err);
    p.arena = arena;
    p.scan.cur = start;
    kl_sql__advance(&p);
    return kl_sql__take_copy_clauses(&p, c);
}

enum kl_rc kl_sql_complete_copy_options(struct kl_plan_copy *c, struct kl_err *err) {
    bool csv = c->format == KL_COPY_CSV || c->format == KL_COPY_TSV;
    bool has_lines = csv || c->format == KL_COPY_TEXT;
    const char *option = NULL;
    if (!has_lines && c->delimiter != '\0') {
        option = "DELIMITER";
    } else if (!has_lines && c->null_text != NULL) {
        option = "NULL";
    } else if (!csv && c->quote != '\0') {
        option = "QUOTE";
    } else if (!csv && c->header == KL_HEADER_MATCH) {
        option = "HEADER MATCH";
    } else if (!has_lines && c->header > KL_HEADER_NO) {
        option = "HEADER";
    }
    if (option != NULL) {
        return kl_fail(err, KL_E_INVALID_SQL, "COPY %s is not available with this FORMAT", option);
    }
    if (c->delimiter == '\0') {
        c->delimiter = c->format == KL_COPY_TSV || c->format == KL_COPY_TEXT ? '\t' : ',';
    }
    c->quote = c->quote != '\0' ? c->quote : '"';
    if (c->null_text == NULL) {
        c->null_text = c->format == KL_COPY_TEXT ? "\\N" : "";
    }
    if (csv && c->quote == c->delimiter) {
        return kl_fail(err, KL_E_INVALID_SQL, "COPY delimiter and quote must be different");
    }
    return KL_OK;
}

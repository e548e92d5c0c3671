/* Parses the source and target of COPY, and validates its options, which sql/command/copy_syntax.c parses. */
#include "copy/copy.h"
#include "pgwire/copy.h"

/* Maximum number of names in a FORCE option, each of which needs a linear search of the columns. This equals
 * PostgreSQL's limit on the number of result columns. */
#define FORCED_MAX 1664

static enum kl_rc expect_char(struct kl_pgwire__parser *w, char sign) {
    return kl_pgwire__accept_char(w, sign) ? KL_OK : kl_pgwire__syntax_error(w);
}

/* Parses identifiers separated by the character `between`, and returns their source text. */
static enum kl_rc parse_names(struct kl_pgwire__parser *w, char between, struct kl_slice *ret) {
    const char *from = w->tok.text.ptr;
    do {
        if (w->tok.kind != KL_TOK_WORD && w->tok.kind != KL_TOK_IDENT) {
            return kl_pgwire__syntax_error(w);
        }
        *ret = kl_slice(from, (size_t)(w->tok.text.ptr + w->tok.text.len - from));
        kl_pgwire__advance(w);
    } while (kl_pgwire__accept_char(w, between));
    return KL_OK;
}

/* ---- options ---- */

static bool is_specified(const struct kl_copy_forced *f) { return f->all || f->names.len > 0; }

/* Checks that the options are consistent, and sets defaults for the omitted ones. */
static enum kl_rc check_options(struct kl_pgwire *s, struct kl_pgwire__copy *o) {
    bool csv = o->format == KL_PGWIRE__CSV,
         forces_nulls = is_specified(&o->force_not_null) || is_specified(&o->force_null);
    if (o->format == KL_PGWIRE__BINARY &&
        (o->delimiter != '\0' || o->null_text != NULL || o->has_header || o->encoding)) {
        return kl_pgwire__fail(s, "42601", "cannot specify DELIMITER, NULL, HEADER or ENCODING in BINARY mode");
    }
    if (!csv && (o->quote != '\0' || o->escape != '\0' || is_specified(&o->force_quote) || forces_nulls)) {
        return kl_pgwire__fail(s, "0A000", "COPY QUOTE, ESCAPE and FORCE options are available only in CSV mode");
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
        return kl_pgwire__fail(s, "0A000", "COPY %s does not support %s", o->is_from ? "FROM" : "TO", option);
    }
    if (csv ? o->delimiter == o->quote : strchr("\\.abcdefghijklmnopqrstuvwxyz0123456789", o->delimiter) != NULL) {
        return kl_pgwire__fail(s, "22023", "COPY delimiter cannot be \"%c\"", o->delimiter);
    }
    if (strpbrk(o->null_text, (char[]){'\r', '\n', o->delimiter, csv ? o->quote : '\0', '\0'}) != NULL) {
        return kl_pgwire__fail(
            s, "0A000", "COPY NULL must not contain a line break, the delimiter or the quote character");
    }
    return KL_OK;
}

/* Parses and validates all options, in either syntax, up to the end of the statement. */
static enum kl_rc parse_options(struct kl_pgwire__parser *w, struct kl_arena *arena, struct kl_pgwire__copy *o) {
    struct kl_copy_clauses c = {
        .is_postgres = true, .common.format = KL_COPY_TEXT, .is_binary = o->format == KL_PGWIRE__BINARY};
    w->session->rc =
        kl_sql_parse_copy_clauses(kl_pgwire__sql(w), w->tok.text.ptr, arena, &c, kl_pgwire__err(w->session));
    KL_TRY(w->session->rc);
    o->format = c.common.format == KL_COPY_CSV ? KL_PGWIRE__CSV : KL_PGWIRE__TEXT;
    o->format = c.is_binary ? KL_PGWIRE__BINARY : o->format;
    o->delimiter = c.common.delimiter;
    o->quote = c.common.quote;
    o->escape = c.escape;
    o->null_text = c.common.null_text;
    o->encoding = c.common.encoding;
    o->has_header = c.common.header > KL_HEADER_NO;
    o->header_must_match = c.common.header == KL_HEADER_MATCH;
    o->force_quote = c.force_quote;
    o->force_not_null = c.force_not_null;
    o->force_null = c.force_null;
    return check_options(w->session, o);
}

/* ---- the statement ---- */

static enum kl_rc parse_query(struct kl_pgwire__parser *w, struct kl_pgwire__copy *o) {
    static const char *const writes[] = {"insert", "update", "delete"};
    for (size_t i = 0; i < KL_LEN(writes); i++) {
        o->is_write |= kl_slice_ieq_str(w->tok.text, writes[i]);
    }
    if (!o->is_write && !kl_pgwire__is_query(w) && !kl_slice_ieq_str(w->tok.text, "subscribe")) {
        return kl_pgwire__syntax_error(w);
    }
    KL_TRY(kl_pgwire__parse_until(w, ")", &o->query));
    return expect_char(w, ')');
}

static enum kl_rc parse_table(struct kl_pgwire__parser *w, struct kl_arena *arena, struct kl_pgwire__copy *o) {
    struct kl_slice columns = KL_S("*");
    struct kl_buf text = {0};
    KL_TRY(parse_names(w, '.', &o->table));
    if (kl_pgwire__accept_char(w, '(')) {
        KL_TRY(parse_names(w, ',', &columns));
        o->columns = columns;
        KL_TRY(expect_char(w, ')'));
    }
    kl_buf_printf(&text, "SELECT %.*s FROM %.*s", KL_FMT(columns), KL_FMT(o->table));
    return kl_pgwire__save_text(w->session, &text, arena, &o->query);
}

enum kl_rc kl_pgwire__parse_copy(struct kl_pgwire__parser *w, struct kl_arena *arena, struct kl_pgwire__copy *ret) {
    *ret =
        (struct kl_pgwire__copy){.format = kl_pgwire__accept_words(w, "binary") ? KL_PGWIRE__BINARY : KL_PGWIRE__TEXT};
    if (kl_pgwire__accept_char(w, '(')) {
        KL_TRY(parse_query(w, ret));
    } else {
        KL_TRY(parse_table(w, arena, ret));
    }
    ret->is_from = ret->table.len > 0 && kl_pgwire__accept_words(w, "from");
    if (!ret->is_from && !kl_pgwire__accept_words(w, "to")) {
        return kl_pgwire__syntax_error(w);
    }
    if (kl_pgwire__accept_words(w, "stdin") || kl_pgwire__accept_words(w, "stdout")) {
        return parse_options(w, arena, ret);
    }
    if (w->tok.kind != KL_TOK_STRING && !kl_pgwire__accept_words(w, "program")) {
        return kl_pgwire__syntax_error(w);
    }
    kl_pgwire__fail(w->session, "42501", "COPY cannot access files or programs on the server");
    kl_err_hint(kl_pgwire__err(w->session),
        "Use FROM STDIN or TO STDOUT. psql's \\copy command uses them to copy a local file.");
    return w->session->rc;
}

/* ---- helpers shared by COPY FROM and COPY TO ---- */

const bool *kl_pgwire__forced_columns(
    struct kl_pgwire *s, const struct kl_copy_forced *f, const struct kl_sink_col *cols, size_t n) {
    struct kl_pgwire__parser w;
    bool *forced = KL_ARENA_ARRAY(&s->portal->arena, bool, n + 1);
    if (forced == NULL) {
        kl_pgwire__no_memory(s);
        return NULL;
    }
    memset(forced, f->all, n);
    kl_pgwire__parser_init(&w, s, f->names.len > 0 ? f->names : KL_S(""));
    for (size_t n_names = 0; w.tok.kind != KL_TOK_END; kl_pgwire__accept_char(&w, ',')) {
        struct kl_slice name;
        if (++n_names > FORCED_MAX) {
            kl_pgwire__fail(s, "54011", "a FORCE option of COPY can name at most %d columns", FORCED_MAX);
            kl_err_hint(kl_pgwire__err(s), "Use * to select all columns.");
            return NULL;
        }
        if (kl_pgwire__parse_name(&w, &s->portal->arena, &name) != KL_OK) {
            return NULL;
        }
        size_t i = 0;
        while (i < n && !kl_slice_ieq(cols[i].name, name)) {
            i++;
        }
        if (i == n) {
            kl_pgwire__fail(s, "42P10", "column \"%.*s\" not referenced by COPY", KL_FMT(kl_utf8_cut(name, 100)));
            return NULL;
        }
        forced[i] = true;
    }
    return forced;
}

void kl_pgwire__put_copy_response(struct kl_pgwire *s, char type, bool binary, size_t n_cols) {
    size_t at = kl_pgwire__begin_message(&s->out, type);
    kl_buf_u8(&s->out, binary);
    kl_buf_be16(&s->out, (uint16_t)n_cols);
    for (size_t i = 0; i < n_cols; i++) {
        kl_buf_be16(&s->out, binary);
    }
    kl_pgwire__end_message(&s->out, at);
}

/* Parses COPY t (a, b) FROM STDIN WITH (FORMAT csv, HEADER), whose rows follow the statement in the request.
 *
 * The statement is planned as INSERT INTO t (a, b), and the rows are supplied during execution. Options use
 * PostgreSQL's syntax, including the form without parentheses: WITH CSV HEADER. */
#include "sql/bind/binder.h"
#include "sql/command/parse.h"

/* maximum number of rows that COPY may reject; limited because they are kept in memory */
#define REJECTED_ROWS_MAX 1000

/* ---- options ---- */

/* Consumes the value of the FORMAT option. */
static enum kl_rc take_format(struct kl_parser *p, struct kl_plan_copy *c) {
    static const struct {
        const char *name;
        enum kl_copy_format format;
    } known[] = {{"csv", KL_COPY_CSV}, {"tsv", KL_COPY_TSV}, {"text", KL_COPY_TEXT}, {"json", KL_COPY_JSON},
        {"jsonl", KL_COPY_JSONL}};
    int at = kl_sql__here(p);
    struct kl_slice name;
    KL_TRY(kl_sql__take_text(p, &name));
    for (size_t i = 0; i < KL_LEN(known); i++) {
        if (kl_slice_ieq_str(name, known[i].name)) {
            c->format = known[i].format;
            return KL_OK;
        }
    }
    kl_fail_at(p->err, KL_E_INVALID_SQL, at, "COPY format \"%.*s\" not recognized", KL_FMT(name));
    kl_err_hint(p->err, "FORMAT must be csv, tsv, text, json or jsonl.");
    return KL_E_INVALID_SQL;
}

/* Consumes the value of DELIMITER or QUOTE, which must be a single byte other than a line break or a backslash. */
static enum kl_rc take_char(struct kl_parser *p, const char *option, char *ret) {
    int at = kl_sql__here(p);
    struct kl_slice text;
    kl_sql__take(p, "as");
    KL_TRY(kl_sql__take_string(p, &text));
    if (text.len != 1 || strchr("\r\n\\", text.ptr[0]) != NULL) {
        return kl_fail_at(p->err, KL_E_INVALID_SQL, at, "COPY %s must be a single one-byte character", option);
    }
    *ret = text.ptr[0];
    return KL_OK;
}

static enum kl_rc take_null(struct kl_parser *p, struct kl_plan_copy *c) {
    struct kl_slice text;
    kl_sql__take(p, "as");
    KL_TRY(kl_sql__take_string(p, &text));
    c->null_text = kl_arena_printf(p->arena, "%.*s", KL_FMT(text));
    return c->null_text != NULL ? KL_OK : kl_sql__no_memory(p->err);
}

static enum kl_rc take_encoding(struct kl_parser *p, struct kl_plan_copy *c) {
    int at = kl_sql__here(p);
    struct kl_slice name;
    KL_TRY(kl_sql__take_text(p, &name));
    enum kl_rc rc = kl_copy_encoding(name, &c->encoding, p->err);
    p->err->position = rc != KL_OK ? at : p->err->position;
    return rc;
}

enum kl_header kl_sql__take_header(struct kl_parser *p) {
    if (kl_sql__take(p, "false") || kl_sql__take(p, "off")) {
        return KL_HEADER_NO;
    }
    bool is_explicit = kl_sql__take(p, "true") || kl_sql__take(p, "on");
    return !is_explicit && kl_sql__take(p, "match") ? KL_HEADER_MATCH : KL_HEADER_YES;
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

/* Consumes one option of COPY .. FROM STDIN into *c. */
static enum kl_rc take_option(struct kl_parser *p, struct kl_plan_copy *c) {
    if (kl_sql__take(p, "format")) {
        return take_format(p, c);
    }
    if (kl_sql__take(p, "csv")) { /* the syntax that PostgreSQL used before version 9 */
        c->format = KL_COPY_CSV;
        return KL_OK;
    }
    if (kl_sql__take(p, "header")) {
        c->header = kl_sql__take_header(p);
        return KL_OK;
    }
    if (kl_sql__take(p, "delimiter") || kl_sql__take(p, "delimiters")) {
        return take_char(p, "delimiter", &c->delimiter);
    }
    if (kl_sql__take(p, "quote")) {
        return take_char(p, "quote", &c->quote);
    }
    if (kl_sql__take(p, "null")) {
        return take_null(p, c);
    }
    if (kl_sql__take(p, "encoding")) {
        return take_encoding(p, c);
    }
    if (kl_sql__take(p, "on_error")) {
        return take_on_error(p, c);
    }
    if (kl_sql__take(p, "reject_limit")) {
        return take_reject_limit(p, c);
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
                        "ON_ERROR, REJECT_LIMIT and ON_CONFLICT.");
    return KL_E_INVALID_SQL;
}

/* Consumes all options up to the end of the statement, validates their combination and applies the defaults. */
static enum kl_rc take_options(struct kl_parser *p, struct kl_plan_copy *c) {
    kl_sql__take(p, "with");
    if (kl_sql__take_punct(p, '(')) {
        do {
            KL_TRY(take_option(p, c));
        } while (kl_sql__take_punct(p, ','));
        KL_TRY(kl_sql__need_punct(p, ')'));
    } else {
        while (p->tok.kind == KL_TOK_WORD) {
            KL_TRY(take_option(p, c));
        }
    }
    KL_TRY(kl_sql__need_end(p));
    /* Reject options that do not apply to the format. */
    bool csv = c->format == KL_COPY_CSV || c->format == KL_COPY_TSV;
    bool json = c->format == KL_COPY_JSON || c->format == KL_COPY_JSONL;
    const char *option = NULL;
    if (json && c->delimiter != '\0') {
        option = "DELIMITER";
    } else if (json && c->null_text != NULL) {
        option = "NULL";
    } else if (!csv && c->quote != '\0') {
        option = "QUOTE";
    } else if (!csv && c->header == KL_HEADER_MATCH) {
        option = "HEADER MATCH";
    } else if (json && c->header > KL_HEADER_NO) {
        option = "HEADER";
    }
    if (option != NULL) {
        return kl_fail(p->err, KL_E_INVALID_SQL, "COPY %s is not available with this FORMAT", option);
    }
    if (c->delimiter == '\0') {
        c->delimiter = c->format == KL_COPY_CSV ? ',' : '\t';
    }
    c->quote = c->quote != '\0' ? c->quote : '"';
    if (c->null_text == NULL) {
        c->null_text = csv ? "" : "\\N";
    }
    if (csv && c->quote == c->delimiter) {
        return kl_fail(p->err, KL_E_INVALID_SQL, "COPY delimiter and quote must be different");
    }
    return KL_OK;
}

/* ---- The target table ---- */

/* Binds the INSERT that the copied rows are written with into plan->query. `target` is the text "t (a, b)" within the
 * statement, and `columns` is the number of target columns. */
static enum kl_rc plan_insert(struct kl_parser *p, struct kl_slice target, size_t columns, bool skips_existing) {
    static const char start[] = "INSERT INTO ";
    struct kl_buf text = {0};
    char *plain;
    KL_TRY(kl_sql__plain_text(target, p->arena, &plain, p->err));
    kl_buf_printf(&text, "%s%s VALUES (", start, plain);
    for (size_t i = 0; i < columns; i++) {
        kl_buf_puts(&text, i > 0 ? ", DEFAULT" : "DEFAULT");
    }
    kl_buf_printf(&text, ")%s%c", skips_existing ? " ON CONFLICT DO NOTHING" : "", '\0');
    struct kl_query_input in = {.text = text.data, .plain = true};
    enum kl_rc rc = text.failed ? kl_sql__no_memory(p->err) : kl_sql__bind_query(p->ctx, &in, &p->plan->query, p->err);
    kl_buf_deinit(&text);
    if (rc != KL_OK && p->err->position > 0) {
        p->err->position += (int)(target.ptr - p->stmt.ptr) - (int)(sizeof(start) - 1);
    }
    KL_TRY(rc);
    struct kl_plan_insert *insert = p->plan->query->insert;
    insert->cells = NULL; /* discard the placeholder row; the values come from the copied rows */
    insert->n_rows = 0;
    kl_sql__plan_set_table(p->plan, p->plan->query->table);
    return KL_OK;
}

/* Consumes a list of column names and its closing parenthesis, and sets *ret to the number of names. */
static enum kl_rc count_names(struct kl_parser *p, size_t *ret) {
    struct kl_slice name;
    *ret = 0;
    do {
        KL_TRY(kl_sql__take_name(p, &name));
        (*ret)++;
    } while (kl_sql__take_punct(p, ','));
    return kl_sql__need_punct(p, ')');
}

enum kl_rc kl_sql__parse_copy(struct kl_parser *p) {
    struct kl_table_name name;
    struct kl_table *t;
    const char *start = p->tok.text.ptr;
    size_t columns = 0;
    enum kl_rc rc = kl_sql__parse_copy_storage(p);
    if (rc != KL_E_DECLINED) {
        return rc;
    }
    struct kl_plan_copy *c = KL_ARENA_NEW(p->arena, struct kl_plan_copy);
    if (c == NULL) {
        return kl_sql__no_memory(p->err);
    }
    KL_TRY(kl_sql__take_table(p, &name));
    if (kl_sql__take_punct(p, '(')) {
        KL_TRY(count_names(p, &columns));
    }
    struct kl_slice target = kl_slice(start, (size_t)(p->tok.text.ptr - start));
    KL_TRY(kl_sql__need(p, "from"));
    if (!kl_sql__take(p, "stdin")) {
        kl_fail_at(p->err, KL_E_UNSUPPORTED, kl_sql__here(p), "COPY can only read FROM STDIN or FROM STORAGE");
        kl_err_hint(
            p->err, "The server does not read its local files. Use `kalam import FILE TABLE` to upload a file.");
        return KL_E_UNSUPPORTED;
    }
    KL_TRY(kl_sql__lookup_table(p, &name, &t));
    kl_sql__start_plan(p, KL_PLAN_COPY);
    c->format = KL_COPY_TEXT;
    p->plan->copy = c;
    KL_TRY(take_options(p, c));
    return plan_insert(p, target, columns > 0 ? columns : t->n_cols, c->skips_existing);
}

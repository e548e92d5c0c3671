/* Parses COPY t (a, b) TO STORAGE 'id' 'path' and COPY (query) TO STORAGE .., which export rows to a file, and COPY t
 * (a, b) FROM STORAGE .., which is planned as an INSERT from read_csv, read_json or read_parquet. All forms require an
 * administrator.
 *
 * The file extension determines the format: .parquet; .csv or .tsv; .json, .jsonl or .ndjson. Text formats are
 * compressed if .gz or .zst follows the extension. */
#include "sql/command/parse.h"

/* ---- The source table or query ---- */

static enum kl_rc bind_copied(struct kl_parser *p, struct kl_slice query) {
    struct kl_sql_ctx ctx = *p->ctx;
    ctx.cache = NULL;
    return kl_sql__bind_part(p, &ctx, query);
}

/* Consumes a parenthesized list of column names, and sets *ret to the text inside the parentheses. */
static enum kl_rc take_columns(struct kl_parser *p, struct kl_slice *ret) {
    struct kl_parser ahead = *p;
    struct kl_slice name;
    KL_TRY(kl_sql__need_punct(&ahead, '('));
    do {
        KL_TRY(kl_sql__take_name(&ahead, &name));
    } while (kl_sql__take_punct(&ahead, ','));
    if (ahead.tok.punct != ')') {
        return kl_sql__syntax_error(&ahead);
    }
    return kl_sql__take_parens(p, ret);
}

/* Consumes the table and optional column list of COPY .. TO, and binds an equivalent SELECT into plan->query. */
static enum kl_rc take_table(struct kl_parser *p) {
    struct kl_slice columns = KL_S("*");
    struct kl_table_name name;
    const char *from = p->tok.text.ptr;
    KL_TRY(kl_sql__take_table(p, &name));
    struct kl_slice table = kl_slice_trim(kl_slice(from, (size_t)(p->tok.text.ptr - from)));
    if (p->tok.punct == '(') {
        KL_TRY(take_columns(p, &columns));
    }
    const char *text = kl_arena_printf(p->arena, "SELECT %.*s FROM %.*s", KL_FMT(columns), KL_FMT(table));
    struct kl_parser generated = *p; /* the SELECT is generated text, so its errors are reported at the table name */
    generated.stmt = kl_slice_str(text ? text : "");
    enum kl_rc rc = text ? bind_copied(&generated, generated.stmt) : kl_sql__no_memory(p->err);
    if (rc != KL_OK && p->err) {
        p->err->position = name.position;
    }
    return rc;
}

/* ---- The file and its options ---- */

/* Parses the value of FORMAT, which must agree with the file extension. */
static enum kl_rc take_format(struct kl_parser *p, struct kl_plan_file *f) {
    int at = kl_sql__here(p);
    struct kl_slice text;
    KL_TRY(kl_sql__take_text(p, &text));
    enum kl_data_format named = KL_DATA_JSON;
    if (kl_slice_ieq_str(text, "parquet")) {
        named = KL_DATA_PARQUET;
    } else if (kl_slice_ieq_str(text, "csv")) {
        named = KL_DATA_CSV;
    } else if (!kl_slice_ieq_str(text, "json")) {
        return kl_fail_at(
            p->err, KL_E_INVALID_SQL, at, "FORMAT must be parquet, csv or json, not \"%.*s\"", KL_FMT(text));
    }
    if (named == f->format) {
        return KL_OK;
    }
    return kl_fail_at(p->err, KL_E_INVALID_SQL, at, "FORMAT does not match the file extension %s", f->extension);
}

/* Consumes the value of the COMPRESSION option, which is valid only for Parquet files. */
static enum kl_rc take_compression(struct kl_parser *p, struct kl_plan_file *f) {
    static const char *const known[] = {"zstd", "snappy", "gzip", "lz4", "uncompressed"};
    int at = kl_sql__here(p);
    struct kl_slice text;
    if (f->format != KL_DATA_PARQUET) {
        return kl_fail_at(p->err, KL_E_INVALID_SQL, at,
            "COMPRESSION applies only to Parquet; other files are compressed if their name ends in .gz or .zst");
    }
    KL_TRY(kl_sql__take_text(p, &text));
    for (size_t i = 0; i < KL_LEN(known); i++) {
        if (kl_slice_ieq_str(text, known[i])) {
            f->compression = known[i];
            return KL_OK;
        }
    }
    return kl_fail_at(p->err, KL_E_INVALID_SQL, at, "COMPRESSION must be zstd, snappy, gzip, lz4 or uncompressed");
}

/* Consumes the value of HEADER if `header` is true, or else of DELIMITER. Both are valid only for CSV files. */
static enum kl_rc take_csv_option(struct kl_parser *p, struct kl_plan_file *f, bool header) {
    int at = kl_sql__here(p);
    struct kl_slice text;
    if (f->format != KL_DATA_CSV) {
        return kl_fail_at(p->err, KL_E_INVALID_SQL, at, "%s applies only to CSV", header ? "HEADER" : "DELIMITER");
    }
    if (header) {
        f->header = kl_sql__take_header(p);
        if (f->header != KL_HEADER_MATCH) {
            return KL_OK;
        }
        return kl_fail_at(p->err, KL_E_INVALID_SQL, at, "HEADER MATCH applies only to COPY .. FROM STDIN");
    }
    KL_TRY(kl_sql__take_string(p, &text));
    f->delimiter = kl_data_delimiter(text);
    return f->delimiter != 0 ? KL_OK : kl_fail_at(p->err, KL_E_INVALID_SQL, at, "DELIMITER " KL_DATA_DELIMITER);
}

/* Consumes one file option into *f. */
static enum kl_rc take_option(struct kl_parser *p, struct kl_plan_file *f) {
    if (kl_sql__take(p, "format")) {
        return take_format(p, f);
    }
    if (kl_sql__take(p, "compression")) {
        return take_compression(p, f);
    }
    if (kl_sql__take(p, "header")) {
        return take_csv_option(p, f, true);
    }
    if (kl_sql__take(p, "delimiter")) {
        return take_csv_option(p, f, false);
    }
    if (kl_sql__take(p, "overwrite")) {
        f->overwrite = true;
        return KL_OK;
    }
    if (p->tok.kind != KL_TOK_WORD) {
        return kl_sql__syntax_error(p);
    }
    return kl_fail_at(p->err, KL_E_INVALID_SQL, kl_sql__here(p),
        "the options of COPY .. TO STORAGE are FORMAT, HEADER, DELIMITER, COMPRESSION and OVERWRITE, not \"%.*s\"",
        KL_FMT(kl_slice_head(p->tok.text, 60)));
}

/* Consumes STORAGE 'id' 'path' and the optional list of options, up to the end of the statement. */
static enum kl_rc take_file(struct kl_parser *p, struct kl_plan_file *f) {
    int at = kl_sql__here(p);
    if (!kl_sql__take(p, "storage")) {
        kl_fail_at(p->err, KL_E_UNSUPPORTED, at, "COPY can only write to a storage, with TO STORAGE 'id' 'path'");
        kl_err_hint(p->err, "Use `kalam export` to write a table or a query result to a local file.");
        return KL_E_UNSUPPORTED;
    }
    KL_TRY(kl_sql__take_storage_id(p, &f->storage));
    at = kl_sql__here(p);
    KL_TRY(kl_sql__take_string(p, &f->path));
    if (!kl_data_file_parse_name(f->path, f)) {
        return kl_fail_at(p->err, KL_E_INVALID_SQL, at, "the file name must end in " KL_DATA_EXTENSIONS);
    }
    kl_sql__take(p, "with");
    if (kl_sql__take_punct(p, '(')) {
        do {
            KL_TRY(take_option(p, f));
        } while (kl_sql__take_punct(p, ','));
        KL_TRY(kl_sql__need_punct(p, ')'));
    }
    return kl_sql__need_end(p);
}

/* ---- FROM ---- */

/* Appends the select list and FROM clause that read the file. CSV columns are matched by position, and those of other
 * formats by name. CSV and JSON values are read as text, so that they are converted by the types of the table's
 * columns. */
static enum kl_rc put_source(struct kl_parser *p, const struct kl_table *t, struct kl_slice names,
    const struct kl_plan_file *f, struct kl_buf *out) {
    bool csv = f->format == KL_DATA_CSV;
    if (csv || names.len > 0) {
        kl_buf_slice(out, csv ? KL_S("*") : names);
    }
    for (size_t i = 0; !csv && names.len == 0 && i < t->n_cols; i++) {
        kl_buf_puts(out, i > 0 ? ", " : "");
        kl_name_to_sql(kl_slice_str(t->cols[i].name), out);
    }
    const char *format = "parquet";
    if (csv) {
        format = "csv";
    } else if (f->format == KL_DATA_JSON) {
        format = "json";
    }
    kl_buf_printf(out, " FROM read_%s(STORAGE ", format);
    kl_text_to_sql(f->storage, out);
    kl_buf_puts(out, ", ");
    kl_text_to_sql(f->path, out);
    kl_buf_puts(out, f->format != KL_DATA_PARQUET ? ", all_text => true" : "");
    if (csv) {
        kl_buf_printf(out, ", header => %s, delimiter => ", f->header == KL_HEADER_NO ? "false" : "true");
        kl_text_to_sql(kl_slice(&f->delimiter, 1), out);
    }
    kl_buf_puts(out, ")");
    return out->failed ? kl_sql__no_memory(p->err) : KL_OK;
}

/* Describes files for COPY FROM, which reads a JSON file according to the types of the target's columns. */
struct target_describer {
    struct kl_file_describer base, *next;
    const struct kl_table *target;
};

/* Implements kl_file_describer.describe by adding the target's JSON columns to the call. */
static enum kl_rc describe_for_target(struct kl_file_describer *base, const struct kl_plan_file *file,
    struct kl_table **ret, const struct kl_sink_col **ret_cols, struct kl_err *err) {
    const struct target_describer *d = KL_CONTAINER_OF(base, struct target_describer, base);
    struct kl_buf names = {0};
    for (size_t i = 0; file->format == KL_DATA_JSON && i < d->target->n_cols; i++) {
        const struct kl_column *c = &d->target->cols[i];
        if (c->type.id == KL_T_JSON) {
            kl_buf_append(&names, c->name, strlen(c->name) + 1);
        }
    }

    struct kl_plan_file call = *file;
    call.json_columns = kl_buf_view(&names);
    enum kl_rc rc = names.failed ? kl_sql__no_memory(err) : d->next->describe(d->next, &call, ret, ret_cols, err);
    kl_buf_deinit(&names);
    return rc;
}

/* Replaces p->plan with the plan of `text`, an INSERT into t. */
static enum kl_rc bind_insert(struct kl_parser *p, const struct kl_table *t, struct kl_slice text, int position) {
    struct target_describer files = {.base.describe = describe_for_target, .next = p->ctx->files, .target = t};
    struct kl_sql_ctx ctx = *p->ctx;
    ctx.files = files.next != NULL ? &files.base : NULL;

    struct kl_plan *plan;
    const struct kl_query_input in = {.text = text.ptr, .plain = true};
    enum kl_rc rc = kl_sql__bind_query(&ctx, &in, &plan, p->err);
    if (rc != KL_OK && p->err) {
        p->err->position = position; /* positions in the generated INSERT do not correspond to the statement */
    }
    KL_TRY(rc);
    kl_plan_unref(p->plan);
    p->plan = plan;
    p->arena = &plan->arena;
    return KL_OK;
}

/* Parses COPY .. FROM STORAGE, and replaces p->plan with an INSERT that selects from the file. */
static enum kl_rc copy_from(struct kl_parser *p, struct kl_plan_file *f) {
    struct kl_slice names = KL_SLICE_NONE;
    struct kl_table_name name;
    struct kl_table *t;
    const char *start = p->tok.text.ptr;
    char *target, *columns;
    KL_TRY(kl_sql__take_table(p, &name));
    if (p->tok.punct == '(') {
        KL_TRY(take_columns(p, &names));
    }
    KL_TRY(kl_sql__plain_text(names, p->arena, &columns, p->err));
    KL_TRY(kl_sql__plain_text(kl_slice(start, (size_t)(p->tok.text.ptr - start)), p->arena, &target, p->err));
    KL_TRY(kl_sql__lookup_table(p, &name, &t));
    KL_TRY(kl_sql__need(p, "from"));
    KL_TRY(take_file(p, f));
    if (f->overwrite || f->compression) {
        return kl_fail(
            p->err, KL_E_INVALID_SQL, "%s applies only to COPY .. TO", f->overwrite ? "OVERWRITE" : "COMPRESSION");
    }

    kl_auto_buf text = {0};
    kl_buf_printf(&text, "INSERT INTO %s OVERRIDING SYSTEM VALUE SELECT ", target);
    KL_TRY(put_source(p, t, kl_slice_str(columns), f, &text));
    kl_buf_u8(&text, 0);
    KL_TRY(bind_insert(p, t, kl_buf_view(&text), name.position));

    /* Without a column list, the INSERT would use defaults for the columns that a CSV file lacks. */
    if (names.len == 0 && p->plan->kind == KL_PLAN_INSERT && p->plan->insert->n_targets < t->n_cols) {
        kl_fail(p->err, KL_E_INVALID_SQL, "the file has %zu columns, but table %s has %zu", p->plan->insert->n_targets,
            t->qualified.ptr, t->n_cols);
        kl_err_hint(p->err, "List the file's columns after the table's name.");
        return KL_E_INVALID_SQL;
    }
    return KL_OK;
}

/* ---- Dispatch on the direction ---- */

/* The form of a COPY statement: TO, FROM STORAGE, or another one such as FROM STDIN. */
enum direction { OTHER_FORM, TO, FROM };
/* Returns the form of the COPY statement by looking ahead, without consuming anything. */
static enum direction find_direction(struct kl_parser ahead) {
    for (size_t depth = 0; ahead.tok.kind != KL_TOK_END && ahead.tok.kind != KL_TOK_BAD; kl_sql__advance(&ahead)) {
        depth += ahead.tok.punct == '(';
        depth -= ahead.tok.punct == ')' && depth > 0;
        if (depth == 0 && kl_sql__at_word(&ahead, "to")) {
            return TO;
        }
        if (depth == 0 && kl_sql__at_word(&ahead, "from")) {
            return kl_sql__take(&ahead, "from storage") ? FROM : OTHER_FORM;
        }
    }
    return OTHER_FORM;
}

enum kl_rc kl_sql__parse_copy_storage(struct kl_parser *p) {
    struct kl_plan_file *file = KL_ARENA_NEW(p->arena, struct kl_plan_file);
    struct kl_slice query;
    enum direction direction = find_direction(*p);
    if (direction == OTHER_FORM) {
        return KL_E_DECLINED;
    }
    KL_TRY(kl_auth_may(p->ctx->session->role, KL_MAY_STORAGE_FILES, p->err));
    if (!file) {
        return kl_sql__no_memory(p->err);
    }
    if (direction == FROM) {
        return copy_from(p, file);
    }
    kl_sql__start_plan(p, KL_PLAN_COPY_TO);
    if (p->tok.punct == '(') {
        KL_TRY(kl_sql__take_parens(p, &query));
        KL_TRY(bind_copied(p, query));
    } else {
        KL_TRY(take_table(p));
    }
    KL_TRY(kl_sql__need(p, "to"));
    p->plan->file = file;
    return take_file(p, file);
}

/* Runs a survey for a client that has no reader of its own, and describes the result in JSON. Any thread.
 *
 *     request  {"name": "a.csv", "size": 1234, "options": {…}, "columns": [the schema of a query of the table]}
 *     result   {"error", "hint"} or {"layout", "columns": [{"name", "type"}], "rows", "notes", "definition"} */
#include "base/json.h"
#include "copy/internal.h"

#define PREVIEW_ROWS 5
#define PREVIEW_BYTES 200 /* of one value */
#define NAME_BYTES 255
#define REQUEST_BYTES_MAX ((size_t)1 << 20)
#define TABLE_COLUMNS_MAX 1602

struct inspection {
    struct kl_arena arena;
    struct kl_copy_layout options;
    struct kl_copy_columns table, columns;
    struct kl_copy_input decoded;
    struct kl_copy_survey survey;
    struct kl_copy_source source;
};

/* Reads the columns of the table from the schema of a result. Any other value means that the table is new. */
static enum kl_rc read_table(struct inspection *x, struct kl_slice schema, struct kl_err *err) {
    struct kl_json_walk w;
    struct kl_slice key, column;
    x->survey.table = kl_json_walk(&w, schema, false) ? &x->table : NULL;
    while (x->survey.table != NULL && kl_json_next(&w, &key, &column)) {
        const struct kl_slice name = kl_json_text(column, "name", &x->arena);
        struct kl_type type;
        if (name.ptr == NULL || x->table.n == TABLE_COLUMNS_MAX ||
            kl_type_from_json_name(kl_json_member(column, KL_S("data_type")), &type) != KL_OK) {
            return kl_fail(err, KL_E_INVALID_INPUT, "\"columns\" must be the schema of a table's rows");
        }
        if (!kl_slice_eq_str(name, "_seq") && !kl_slice_eq_str(name, "_deleted")) {
            kl_copy_add_column(&x->table, name, type, kl_json_has(kl_json_member(column, KL_S("flags")), KL_S("nn")));
        }
    }
    return KL_OK;
}

/* Parses the request, and converts the start of the file to the sample. */
static enum kl_rc prepare(struct inspection *x, struct kl_slice start, struct kl_slice request, struct kl_err *err) {
    const struct kl_slice options = kl_json_member(request, KL_S("options"));
    const struct kl_slice name = kl_json_text(request, "name", &x->arena);
    int64_t size = 0;
    KL_TRY(options.ptr != NULL ? kl_copy_layout_decode(&x->options, options, &x->arena, err) : KL_OK);
    KL_TRY(read_table(x, kl_json_member(request, KL_S("columns")), err));
    x->source.name =
        kl_arena_printf(&x->arena, "%.*s", KL_FMT(name.len > 0 && name.len <= NAME_BYTES ? name : KL_S("the file")));
    KL_TRY_ALLOC(x->source.name != NULL, err);

    const char *encoding = NULL;
    x->options.encoding = kl_copy_marked_encoding(start, x->options.encoding);
    x->options.is_exact |= x->survey.table == NULL;
    KL_TRY(x->options.encoding != NULL ? kl_copy_encoding(kl_slice_str(x->options.encoding), &encoding, err) : KL_OK);
    KL_TRY(kl_copy_decode_from(&x->decoded, encoding, err));
    kl_copy_add(&x->decoded, kl_slice_head(start, KL_COPY_SAMPLE_BYTES));
    kl_copy_skip_bom(&x->decoded);
    const struct kl_slice text = kl_slice(x->decoded.data + x->decoded.at, x->decoded.len - x->decoded.at);
    kl_json_int(request, "size", &size);
    x->source.sample = kl_slice_head(text, KL_COPY_SAMPLE_BYTES);
    x->source.is_complete = size <= (int64_t)start.len && KL_MAX(start.len, text.len) <= KL_COPY_SAMPLE_BYTES;
    x->source.layout = x->options;
    return KL_OK;
}

/* Appends the first valid rows as arrays of strings. */
static void put_rows(struct inspection *x, struct kl_buf *out) {
    struct kl_copy_input in;
    struct kl_copy_reader r;
    struct kl_copy_import m;
    struct kl_copy_row row;
    struct kl_err ignored;
    size_t n = 0;
    kl_copy__open_sample(&x->source, &in, &r);
    r.names = &x->columns;
    enum kl_rc rc = kl_copy_import_init(&m, &r, &x->source.layout, &ignored);
    for (size_t n_read = 0; rc == KL_OK && n < PREVIEW_ROWS && n_read < 20 * PREVIEW_ROWS; n_read++) {
        rc = kl_copy_import_next(&m, &row, &ignored);
        if (rc != KL_OK || row.fault != NULL) {
            continue;
        }
        kl_buf_puts(out, n++ > 0 ? ",[" : "[");
        for (size_t i = 0; i < x->columns.n; i++) {
            kl_buf_puts(out, i > 0 ? "," : "");
            if (row.cells[i].kind == KL_COPY_NULL || row.cells[i].kind == KL_COPY_ABSENT) {
                kl_buf_puts(out, "null");
            } else {
                kl_json_str(out, kl_utf8_cut(row.cells[i].text, PREVIEW_BYTES));
            }
        }
        kl_buf_putc(out, ']');
    }
    kl_copy_import_deinit(&m);
    kl_copy_reader_deinit(&r);
}

/* Runs the survey, and appends its result. Appends nothing on failure. */
static enum kl_rc put_result(struct inspection *x, struct kl_buf *out, struct kl_err *err) {
    kl_auto_buf text = {0};
    KL_TRY(kl_copy_survey_add(&x->survey, &x->source, err));
    KL_TRY(kl_copy_survey_decide(&x->survey, err));
    KL_TRY(kl_copy_survey_finish(&x->survey, &x->source, &x->columns, err));
    KL_TRY(x->survey.table == NULL ? kl_copy_survey_definition(&x->survey, x->source.name, &text, err) : KL_OK);

    kl_buf_puts(out, "{\"definition\":");
    kl_json_str(out, kl_buf_view(&text));
    kl_buf_puts(out, ",\"notes\":");
    kl_json_str(out, kl_buf_view(&x->survey.notes));
    kl_buf_puts(out, ",\"layout\":");
    kl_copy_layout_encode(&x->source.layout, out);
    kl_buf_puts(out, ",\"columns\":[");
    for (size_t i = 0; i < x->columns.n; i++) {
        kl_buf_puts(out, i > 0 ? ",{\"name\":" : "{\"name\":");
        kl_json_str(out, kl_slice_str(x->columns.all[i].name));
        kl_buf_puts(out, ",\"type\":");
        kl_buf_clear(&text);
        kl_type_sql_name(x->columns.all[i].type, &text);
        kl_json_str(out, kl_buf_view(&text));
        kl_buf_putc(out, '}');
    }
    kl_buf_puts(out, "],\"rows\":[");
    put_rows(x, out);
    kl_buf_puts(out, "]}");
    return KL_OK;
}

enum kl_rc kl_copy_inspect(struct kl_slice start, struct kl_slice request, struct kl_charge *charge,
    struct kl_steps *steps, struct kl_buf *out, struct kl_err *err) {
    if (request.len > REQUEST_BYTES_MAX) {
        return kl_fail(err, KL_E_TOO_LARGE, "the request of inspect_import exceeds the limit of 1 MiB");
    }

    /* The sample can triple when it is converted to UTF-8, and the names and one row can each be as long. */
    size_t bytes = 5 * KL_MIN(start.len, KL_COPY_SAMPLE_BYTES);
    if (charge != NULL && !kl_charge_add(charge, bytes)) {
        return kl_charge_error(charge, err);
    }
    struct inspection x = {.decoded.line = 1, .survey = {.options = &x.options, .arena = &x.arena, .steps = steps}};
    struct kl_err problem;
    kl_arena_init(&x.arena, KL_COPY_SAMPLE_BYTES);
    x.arena.charge = charge;
    enum kl_rc rc = prepare(&x, start, request, &problem);
    if (rc == KL_OK) {
        rc = put_result(&x, out, &problem);
    }
    bool is_interrupted = rc == KL_E_CANCELLED || rc == KL_E_TIMEOUT || rc == KL_E_COSTLY;
    if (is_interrupted) {
        *err = problem;
    } else if (rc != KL_OK) {
        kl_buf_puts(out, "{\"error\":");
        kl_json_str(out, kl_slice_str(problem.msg));
        kl_buf_puts(out, ",\"hint\":");
        kl_json_str(out, kl_slice_str(problem.hint));
        kl_buf_putc(out, '}');
    }
    kl_copy_survey_deinit(&x.survey);
    kl_copy_input_deinit(&x.decoded);
    kl_copy_columns_free(&x.table);
    kl_copy_columns_free(&x.columns);
    kl_arena_deinit(&x.arena);
    if (charge != NULL) {
        kl_charge_sub(charge, bytes);
    }
    return is_interrupted ? rc : KL_OK;
}

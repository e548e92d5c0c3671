/* Chooses the columns of read_parquet, read_csv and read_json. Runs in the query pool.
 *
 * DuckDB infers the types of CSV and JSON from a sample, and rounds values that do not fit. So the columns of a type
 * that can round are first read once as text. If a value would lose digits, the column is read as text in the query as
 * well, and cast to DOUBLE or DECIMAL if that is exact. Lists, structs and maps become JSON.
 *
 * DuckDB parses JSON numbers as DOUBLE even for a text column, and converts all nested values of a column to one type,
 * which adds keys and reformats dates. Text and nested values therefore come from the unparsed objects
 * (read_json_objects), which are joined to the parsed rows by position. */
#include "copy/copy.h"
#include "request/data_columns.h"

#include <stdlib.h>

/* Size of DuckDB's CSV buffer. DuckDB detects a file's dialect from its first lines, or from this many bytes of an
 * unterminated line. It makes dozens of such passes and cannot be interrupted during them. A line has at most 2,000,000
 * bytes. */
#define CSV_BUFFER_BYTES 2100000
#define DECIMAL_DIGITS 38

struct column {
    struct kl_slice name;
    /* BIGINT, DOUBLE, TIMESTAMP or JSON if the type that DuckDB inferred can round values like that type; otherwise
     * KL_T_NULL */
    uint8_t inferred;
    bool as_text;    /* true if the column is read as text */
    bool is_rounded; /* true if DuckDB's inferred type would round a value, or may change a nested one */
    bool exceeds_double, exceeds_decimal;
    int64_t whole, scale; /* maximum number of digits before and after the decimal point */
};

struct columns {
    struct kl_sink sink;
    struct kl_arena arena; /* holds the column names */
    struct column *at;
    size_t n, cap;
    bool is_whole_value; /* true if the only column holds each top-level JSON value instead of one of its members */
};

static enum kl_rc ignore_begin(struct kl_sink *s, const struct kl_sink_col *cols, size_t n, struct kl_err *err) {
    return KL_OK;
}

static enum kl_rc ignore_row(struct kl_sink *s, const struct kl_val *vals, struct kl_err *err) { return KL_OK; }

static void ignore_end(struct kl_sink *s, uint64_t n) {}

/* ---- SQL ---- */

/* Returns true if the files are parsed from one concatenated copy. DuckDB keeps a buffer of 32 MiB for each JSON file
 * from which it infers types. */
static bool is_concatenated(const struct kl__data_reader *r) {
    return r->has_several && r->file->format == KL_DATA_JSON;
}

/* Appends a call such as read_csv(['..'], delim = ';'). */
static void put_reader(const struct kl__data_reader *r, const struct columns *c, struct kl_buf *out) {
    static const char *const readers[] = {"read_parquet", "read_csv", "read_json"};
    const struct kl_plan_file *file = r->file;
    if (is_concatenated(r)) {
        kl_buf_puts(out, "read_json(");
        kl_text_to_sql(kl_slice_str(r->temp_path), out);
        kl_buf_puts(out, ", hive_partitioning = false, format = 'newline_delimited', compression = 'zstd', "
                         "sample_size = -1)");
        return;
    }
    kl_buf_printf(out, "%s(%.*s, hive_partitioning = false%s", readers[file->format], KL_FMT(r->files),
        r->has_several ? ", union_by_name = true" : "");
    if (file->format == KL_DATA_CSV) { /* a quoted empty cell is an empty string, and an unquoted one is NULL */
        kl_buf_printf(out, ", allow_quoted_nulls = false, buffer_size = %d", CSV_BUFFER_BYTES);
        kl_buf_puts(out, file->all_text ? ", all_varchar = true" : "");
        if (file->header != KL_HEADER_UNSPECIFIED) {
            kl_buf_puts(out, file->header == KL_HEADER_YES ? ", header = true" : ", header = false");
        }
        size_t n_text = 0;
        for (size_t i = 0; i < c->n; i++) {
            if (c->at[i].as_text) {
                kl_buf_puts(out, n_text++ > 0 ? ", " : ", types = {");
                kl_text_to_sql(c->at[i].name, out);
                kl_buf_puts(out, ": 'VARCHAR'");
            }
        }
        kl_buf_puts(out, n_text > 0 ? "}" : "");
    }
    if (file->delimiter != '\0') {
        kl_buf_printf(out, ", delim = '%s%c'", file->delimiter == '\'' ? "'" : "", file->delimiter);
    }
    kl_buf_putc(out, ')');
}

/* Appends the FROM clause. `typed` must be true if any selected column uses the type that DuckDB inferred. */
static void put_from(const struct kl__data_reader *r, const struct columns *c, bool typed, struct kl_buf *out) {
    bool needs_objects = false;
    for (size_t i = 0; i < c->n; i++) {
        needs_objects |= c->at[i].as_text && r->file->format == KL_DATA_JSON;
    }
    kl_buf_puts(out, " FROM ");
    if (typed || !needs_objects) {
        put_reader(r, c, out);
        kl_buf_puts(out, needs_objects ? " kl_rows POSITIONAL JOIN " : " kl_rows");
    }
    if (needs_objects) {
        kl_buf_printf(out, "read_json_objects(%.*s) kl_objects", KL_FMT(r->files));
    }
}

/* Returns true if the values of a column are returned as JSON, in which a string has quotes. */
static bool is_read_as_json(const struct kl_plan_file *file, const struct column *col) {
    const struct kl_slice names = file->json_columns;
    for (size_t at = 0; at < names.len; at += strlen(names.ptr + at) + 1) {
        if (kl_slice_ieq(col->name, kl_slice_str(names.ptr + at))) {
            return true;
        }
    }
    return col->inferred == KL_T_JSON && !file->all_text;
}

/* Appends the expression for a column's value, which yields text if the column is read as text. */
static void put_value(
    const struct kl__data_reader *r, const struct columns *c, const struct column *col, struct kl_buf *out) {
    if (!col->as_text || r->file->format != KL_DATA_JSON) {
        kl_buf_puts(out, "kl_rows.");
        kl_name_to_sql(col->name, out);
        return;
    }
    if (c->is_whole_value) {
        kl_buf_puts(out, "nullif(CAST(kl_objects.json AS VARCHAR), 'null')");
        return;
    }
    bool is_json = is_read_as_json(r->file, col);
    kl_buf_puts(out, "kl_json_member(kl_objects.json, ");
    kl_text_to_sql(col->name, out);
    kl_buf_puts(out, is_json ? ", false)" : ", true)");
}

/* Appends an entry of the final select list. */
static void put_column(
    const struct kl__data_reader *r, const struct columns *c, const struct column *col, struct kl_buf *out) {
    bool is_number = col->is_rounded && kl_type_is_number(col->inferred);
    bool is_decimal = is_number && !col->exceeds_decimal && col->whole + col->scale <= DECIMAL_DIGITS;
    bool is_double = is_number && !col->exceeds_double;
    bool is_json = is_read_as_json(r->file, col);
    kl_buf_puts(out, is_double || is_decimal || is_json ? "CAST(" : "");
    put_value(r, c, col, out);
    if (is_double) {
        kl_buf_puts(out, " AS DOUBLE)");
    } else if (is_decimal) {
        kl_buf_printf(out, " AS DECIMAL(%d, %d))", DECIMAL_DIGITS, (int)col->scale);
    } else if (is_json) {
        kl_buf_puts(out, " AS JSON)");
    }
    kl_buf_puts(out, " AS ");
    kl_name_to_sql(col->name, out);
}

/* Runs a query into c->sink, and frees its text. */
static enum kl_rc run_query(
    const struct kl__data_reader *r, uint64_t plan_id, struct kl_buf *sql, struct columns *c, struct kl_err *err) {
    const struct kl_duckdb_query q = {.plan_id = plan_id, .sql = kl_buf_view(sql), .until = r->until};
    enum kl_rc rc = sql->failed ? kl_fail(err, KL_E_TOO_LARGE, "the names of the files are too long")
                                : kl_duckdb_run(r->duck, &q, &c->sink, err);
    kl_buf_deinit(sql);
    return rc;
}

/* Writes the values of all JSON files to r->temp_path, one on each line. In valid JSON, tabs and line breaks occur only
 * as whitespace. */
static enum kl_rc concatenate(const struct kl__data_reader *r, struct columns *c, struct kl_err *err) {
    struct kl_buf sql = {0};
    kl_buf_printf(&sql,
        "COPY (SELECT replace(replace(replace(coalesce(CAST(json AS VARCHAR), 'null'), chr(9), ''), chr(10), ''), "
        "chr(13), '') FROM read_json_objects(%.*s)) TO ",
        KL_FMT(r->files));
    kl_text_to_sql(kl_slice_str(r->temp_path), &sql);
    kl_buf_puts(&sql, " (FORMAT csv, HEADER false, DELIMITER '\t', QUOTE '', ESCAPE '', COMPRESSION zstd)");
    c->sink.row = ignore_row;
    return run_query(r, 0, &sql, c, err);
}

/* ---- DuckDB's types ---- */

/* Maps the name of a DuckDB type to BIGINT, DOUBLE, TIMESTAMP or JSON if it can round values like that type, and
 * otherwise to KL_T_NULL. */
static uint8_t classify(struct kl_slice type) {
    static const struct {
        const char *prefix;
        uint8_t id;
    } known[] = {{"STRUCT(", KL_T_JSON}, {"MAP(", KL_T_JSON}, {"UNION(", KL_T_JSON}, {"JSON", KL_T_JSON},
        {"BIGINT", KL_T_BIGINT}, {"UBIGINT", KL_T_BIGINT}, {"HUGEINT", KL_T_BIGINT}, {"DOUBLE", KL_T_DOUBLE},
        {"TIME", KL_T_TIMESTAMP}};
    if (type.len > 0 && type.ptr[type.len - 1] == ']') {
        return KL_T_JSON;
    }
    for (size_t i = 0; i < KL_LEN(known); i++) {
        if (kl_slice_starts_with(type, kl_slice_str(known[i].prefix))) {
            return known[i].id;
        }
    }
    return KL_T_NULL;
}

/* Adds the column that a row of DuckDB's DESCRIBE output describes. The row starts with the name and the type. */
static enum kl_rc add_column(struct kl_sink *s, const struct kl_val *vals, struct kl_err *err) {
    struct columns *c = KL_CONTAINER_OF(s, struct columns, sink);
    struct kl_slice name = kl_arena_dup(&c->arena, kl_val_slice(&vals[0]));
    if (c->n == KL_DUCKDB_MAX_COLS || name.ptr == NULL) {
        return kl_fail(err, KL_E_TOO_LARGE, "the files have more than %d columns", KL_DUCKDB_MAX_COLS);
    }
    KL_GROW(c->at, c->cap, c->n + 1);
    c->at[c->n++] = (struct column){.name = name, .inferred = classify(kl_val_slice(&vals[1]))};
    return KL_OK;
}

static enum kl_rc set_whole_value(struct kl_sink *s, const struct kl_val *vals, struct kl_err *err) {
    KL_CONTAINER_OF(s, struct columns, sink)->is_whole_value = true;
    return KL_OK;
}

/* Finds the names and inferred types of the columns. */
static enum kl_rc describe(const struct kl__data_reader *r, struct columns *c, struct kl_err *err) {
    struct kl_buf sql = {0};
    if (is_concatenated(r)) {
        KL_TRY(concatenate(r, c, err));
    }
    kl_buf_puts(&sql, "DESCRIBE SELECT * FROM ");
    put_reader(r, c, &sql);
    c->sink.row = add_column;
    KL_TRY(run_query(r, 0, &sql, c, err));
    if (r->file->format != KL_DATA_JSON || c->n != 1 || !kl_slice_eq_str(c->at[0].name, "json")) {
        return KL_OK;
    }

    /* DuckDB puts values that are not records into a single column named "json", but that may also be the only key. */
    struct kl_buf probe = {0};
    kl_buf_printf(&probe,
        "SELECT 1 FROM read_json_objects(%.*s) HAVING max(len(json_keys(json))) = 0 OR "
        "bool_or(json_type(json) NOT IN ('OBJECT', 'NULL') OR json_keys(json) NOT IN ([], ['json']))",
        KL_FMT(r->files));
    c->sink.row = set_whole_value;
    return run_query(r, 0, &probe, c, err);
}

/* ---- finding values that would be rounded ---- */

/* Records how many digits one value needs, and whether the column's inferred type would round it. */
static void measure(struct column *col, struct kl_slice text) {
    int64_t whole, scale;
    if (col->inferred == KL_T_JSON) {
        col->is_rounded = true;
        return;
    }
    col->is_rounded |= !kl_copy_keeps_digits(col->inferred, text);
    if (!kl_copy_count_digits(text, &whole, &scale)) {
        col->exceeds_decimal = true;
        return;
    }
    col->exceeds_double |= !kl_copy_keeps_digits(KL_T_DOUBLE, text);
    col->whole = KL_MAX(col->whole, whole);
    col->scale = KL_MAX(col->scale, scale);
}

static enum kl_rc measure_row(struct kl_sink *s, const struct kl_val *vals, struct kl_err *err) {
    struct columns *c = KL_CONTAINER_OF(s, struct columns, sink);
    for (struct column *col = c->at; col < c->at + c->n; col++) {
        if (col->as_text && !vals->null) {
            measure(col, kl_val_slice(vals));
        }
        vals += col->as_text;
    }
    return KL_OK;
}

/* Reads all values of the columns whose inferred type can round, and leaves `as_text` set for those in which a value
 * would be rounded. */
static enum kl_rc find_rounded(const struct kl__data_reader *r, struct columns *c, struct kl_err *err) {
    struct kl_buf sql = {0};
    for (size_t i = 0; i < c->n; i++) {
        c->at[i].as_text = c->at[i].inferred != KL_T_NULL;
        if (c->at[i].as_text) {
            kl_buf_puts(&sql, sql.len > 0 ? ", " : "SELECT ");
            put_value(r, c, &c->at[i], &sql);
        }
    }
    if (sql.len == 0) {
        return KL_OK;
    }
    put_from(r, c, false, &sql);
    c->sink.row = measure_row;
    KL_TRY(run_query(r, r->plan_id, &sql, c, err));
    for (size_t i = 0; i < c->n; i++) {
        c->at[i].as_text = c->at[i].is_rounded;
    }
    return KL_OK;
}

enum kl_rc kl__data_relation(const struct kl__data_reader *r, struct kl_buf *out, struct kl_err *err) {
    struct columns c = {.sink = {.begin = ignore_begin, .end = ignore_end}};
    kl_arena_init(&c.arena, 0);
    enum kl_rc rc = describe(r, &c, err);
    if (rc == KL_OK && r->file->format != KL_DATA_PARQUET && !r->file->all_text) {
        rc = find_rounded(r, &c, err);
    }
    bool typed = false;
    for (size_t i = 0; rc == KL_OK && i < c.n; i++) {
        c.at[i].as_text |= r->file->format == KL_DATA_JSON && r->file->all_text;
        typed |= !c.at[i].as_text;
        kl_buf_puts(out, i > 0 ? ", " : "(SELECT ");
        put_column(r, &c, &c.at[i], out);
    }
    if (rc == KL_OK) {
        put_from(r, &c, typed, out);
        kl_buf_putc(out, ')');
    }
    free(c.at);
    kl_arena_deinit(&c.arena);
    KL_TRY(rc);
    return out->failed ? kl_fail(err, KL_E_TOO_LARGE, "the files have too many columns") : KL_OK;
}

/* Detects Parquet decimals with more than the 38 digits that KalamDB supports. DuckDB reads them as DOUBLE, and returns
 * completely wrong numbers if their size is not a multiple of 8 bytes. */
#include "duckdb/api.h"

#include <stdio.h>

struct finding {
    struct kl_sink sink;
    char name[64];
    long long digits; /* precision of the offending column; 0 if none was found */
};

static enum kl_rc on_columns(struct kl_sink *s, const struct kl_sink_col *cols, size_t n, struct kl_err *err) {
    return KL_OK;
}

static enum kl_rc on_row(struct kl_sink *s, const struct kl_val *vals, struct kl_err *err) {
    struct finding *f = KL_CONTAINER_OF(s, struct finding, sink);
    struct kl_slice name = kl_utf8_cut(kl_val_slice(&vals[0]), sizeof(f->name) - 1);
    snprintf(f->name, sizeof(f->name), "%.*s", KL_FMT(name));
    f->digits = vals[1].i;
    return KL_OK;
}

static void on_end(struct kl_sink *s, uint64_t n) {}

enum kl_rc kl_duckdb_check_decimals(
    struct kl_duckdb *d, struct kl_slice files, const struct kl_deadline *until, struct kl_err *err) {
    struct finding f = {.sink = {on_columns, on_row, on_end, NULL}};
    struct kl_buf sql = {0};
    kl_buf_printf(&sql, "SELECT name, CAST(precision AS BIGINT) FROM parquet_schema(%.*s) WHERE precision > 38 LIMIT 1",
        KL_FMT(files));
    const struct kl_duckdb_query q = {
        .sql = kl_buf_view(&sql), .until = until != NULL ? *until : (struct kl_deadline){0}};
    enum kl_rc rc = sql.failed ? kl_fail(err, KL_E_TOO_LARGE, "the list of file names is too long")
                               : kl_duckdb_run(d, &q, &f.sink, err);
    kl_buf_deinit(&sql);
    KL_TRY(rc);
    if (f.digits == 0) {
        return KL_OK;
    }
    kl_fail(
        err, KL_E_UNSUPPORTED, "column \"%s\" has decimals with %lld digits, but the maximum is 38", f.name, f.digits);
    kl_err_hint(err, "Write the column as DECIMAL with a precision of at most 38, or as text.");
    return KL_E_UNSUPPORTED;
}

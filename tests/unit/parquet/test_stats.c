/* Tests the column statistics of a segment (bounds and NULL counts) against the written values and against DuckDB's
 * view of the file, including bounds of truncated strings. */
#include "duckdb/api.h"
#include "helper.h"

/* Returns true if the type has an ordering. Columns of the other types never have bounds. */
static bool ordered(uint8_t type) { return type != KL_T_JSON && type != KL_T_FILE && type != KL_T_EMBEDDING; }

/* Checks with random rows that every value is within its column's bounds, and that the NULL counts are exact. */
static void bounds_contain_every_value(void **state) {
    struct kl_parquet *c = cold_new(0);
    struct kl_table *t = every_type("t");
    for (int round = 0; round < 20; round++) {
        struct rows r;
        struct kl_segment s;
        rows_init(&r, t, 1 + seeded_below(50));
        OK(write_rows(c, &r, file_in_world("a.parquet"), &s, &world.err));
        assert_int_equal(s.n_cols, t->n_cols);
        for (size_t i = 0; i < t->n_cols; i++) {
            const struct kl_segment_col *col = &s.cols[i];
            size_t nulls = 0, below = 0, above = 0;
            for (size_t k = 0; k < r.n; k++) {
                const struct kl_val *v = &r.rows[k].vals[i];
                nulls += v->null;
                below += !v->null && !col->min.null && kl_val_cmp(&col->min, v) > 0;
                above += !v->null && !col->max.null && kl_val_cmp(&col->max, v) < 0;
            }
            assert_int_equal(col->column_id, t->cols[i].id);
            assert_int_equal(col->nulls, nulls);
            assert_int_equal(below + above, 0);
            assert_int_equal(col->min.null, nulls == r.n || !ordered(t->cols[i].type.id));
            assert_int_equal(col->min.type, t->cols[i].type.id);
        }
        unlink(file_in_world("a.parquet"));
        rows_deinit(&r);
    }
    kl_table_unref(t);
    kl_parquet_free(c);
}

/* ---- comparison with DuckDB ---- */

struct result_sink {
    struct kl_sink base;
    struct kl_buf text;
};
static enum kl_rc result_begin(struct kl_sink *b, const struct kl_sink_col *cols, size_t n, struct kl_err *err) {
    assert_int_equal(n, 1);
    return KL_OK;
}
static enum kl_rc result_row(struct kl_sink *b, const struct kl_val *v, struct kl_err *err) {
    struct result_sink *a = (struct result_sink *)b;
    kl_buf_slice(&a->text, v->null ? KL_S("NULL") : kl_val_slice(v));
    kl_buf_putc(&a->text, '\n');
    return KL_OK;
}
static void result_end(struct kl_sink *b, uint64_t n) {}
static void result_message(struct kl_sink *b, uint64_t n, struct kl_slice m) {}

static void expect_result(struct kl_duckdb *d, const char *sql, const char *want) {
    struct result_sink a = {.base = {result_begin, result_row, result_end, result_message}};
    OK(kl_duckdb_run(d, &(struct kl_duckdb_query){.sql = kl_slice_str(sql)}, &a.base, &world.err));
    kl_buf_putc(&a.text, 0);
    if (strcmp(a.text.data, want) != 0) {
        fail_msg("%s\nis\n%snot\n%s", sql, a.text.data, want);
    }
    kl_buf_deinit(&a.text);
}

static void put_bound(const struct kl_val *v, struct kl_buf *out) {
    if (v->null) {
        kl_buf_puts(out, "NULL");
    } else {
        kl_val_to_text(v, out);
    }
}

/* Checks that DuckDB finds the same statistics, row groups and logical types in the file. Bounds are compared only for
 * types that DuckDB prints and orders in the same way. */
static void statistics_match_duckdb(void **state) {
    static const char *const names[] = {"id", "i2", "i4", "ts", "d", "tm", "d4", "d9", "d18", "d38", "b"};
    struct kl_parquet *c = cold_new(0);
    struct kl_table *t = every_type("t");
    const char *file = file_in_world("a.parquet"), *directories[] = {world.path};
    struct kl_duckdb *d;
    struct rows r;
    struct kl_segment s;
    char sql[4096];
    rows_init(&r, t, 7000);
    OK(write_rows(c, &r, file, &s, &world.err));
    OK(kl_duckdb_new(&(struct kl_duckdb_options){.directories = directories, .n_directories = 1}, &d, &world.err));
    for (size_t i = 0; i < KL_LEN(names); i++) {
        const struct kl_segment_col *col = &s.cols[kl_table_col(t, kl_slice_str(names[i]))];
        struct kl_buf want = {0};
        put_bound(&col->min, &want);
        kl_buf_putc(&want, ' ');
        put_bound(&col->max, &want);
        kl_buf_printf(&want, " %llu\n", (unsigned long long)col->nulls);
        kl_buf_putc(&want, 0);
        snprintf(sql, sizeof(sql),
            "SELECT concat_ws(' ', min(%s), max(%s), count(*) - count(%s)) FROM read_parquet('%s')", names[i], names[i],
            names[i], file);
        expect_result(d, sql, want.data);
        kl_buf_deinit(&want);
    }
    struct kl_buf want = {0};
    for (size_t g = 0; g < s.n_groups; g++) {
        kl_buf_printf(&want, "%d %lld\n", g < 3 ? 2048 : 7000 - 3 * 2048, (long long)s.group_ends[g]);
    }
    kl_buf_putc(&want, 0);
    snprintf(sql, sizeof(sql),
        "SELECT concat_ws(' ', row_group_num_rows, stats_max_value) FROM parquet_metadata('%s') "
        "WHERE path_in_schema = '_seq' ORDER BY row_group_id",
        file);
    expect_result(d, sql, want.data);
    snprintf(sql, sizeof(sql),
        "SELECT concat_ws(' ', name, coalesce(logical_type, '')) FROM parquet_schema('%s') "
        "WHERE name IN ('_deleted', 't', 'j', 'd38', 'u') ORDER BY name",
        file);
    expect_result(d, sql,
        "_deleted \nd38 DecimalType(scale=10, precision=38)\nj JsonType()\nt \n"
        "u UUIDType()\n");
    kl_buf_deinit(&want);
    kl_duckdb_free(d);
    rows_deinit(&r);
    kl_table_unref(t);
    kl_parquet_free(c);
}

/* ---- truncated strings ---- */

static struct kl_segment bounds_of(
    struct kl_parquet *c, const struct kl_table *t, struct rows *r, const struct kl_val *vals, size_t n, int col) {
    struct kl_segment s;
    rows_init(r, t, n);
    for (size_t i = 0; i < n; i++) {
        r->rows[i].vals[col] = vals[i];
    }
    OK(write_rows(c, r, file_in_world("a.parquet"), &s, &world.err));
    unlink(file_in_world("a.parquet"));
    return s;
}

static void expect_bounds(struct kl_parquet *c, const struct kl_table *t, const struct kl_val *vals, size_t n, int col,
    struct kl_slice min, struct kl_slice max) {
    struct rows r;
    struct kl_segment s = bounds_of(c, t, &r, vals, n, col);
    assert_true(kl_slice_eq(kl_val_slice(&s.cols[col].min), min));
    assert_int_equal(s.cols[col].max.null, max.ptr == NULL);
    if (max.ptr) {
        assert_true(kl_slice_eq(kl_val_slice(&s.cols[col].max), max));
    }
    rows_deinit(&r);
}

#define A32 "aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa"
#define TOP "\xf4\x8f\xbf\xbf"
#define TOP4 TOP TOP TOP TOP

/* Checks that bounds are truncated to 64 bytes, and that a truncated upper bound is rounded up or omitted. */
static void long_bounds_are_truncated(void **state) {
    struct kl_parquet *c = cold_new(0);
    struct kl_table *t = every_type("t");
    int text = kl_table_col(t, KL_S("t")), bytes = kl_table_col(t, KL_S("bytes"));
#define TEXTS(...) (struct kl_val[]){__VA_ARGS__}, KL_LEN(((struct kl_val[]){__VA_ARGS__})), text
#define T(s) kl_val_text(KL_S(s))
    expect_bounds(c, t, TEXTS(T("b"), T(""), T("ab")), KL_S(""), KL_S("b"));
    /* A value of 64 bytes is kept exactly. With one more byte, the last character of the upper bound is incremented. */
    expect_bounds(c, t, TEXTS(T(A32 A32)), KL_S(A32 A32), KL_S(A32 A32));
    expect_bounds(c, t, TEXTS(T(A32 A32 "x")), KL_S(A32 A32), KL_S(A32 "aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaab"));
    expect_bounds(c, t, TEXTS(T(A32 A32), T(A32 A32 "x")), KL_S(A32 A32), KL_S(A32 "aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaab"));
    /* Edge cases: truncation inside a two-byte character, the last code point before the surrogates, and the highest
     * code point. */
    expect_bounds(c, t, TEXTS(T(A32 "aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa\xc3\xb6")),
        KL_S(A32 "aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa"), KL_S(A32 "aaaaaaaaaaaaaaaaaaaaaaaaaaaaaab"));
    expect_bounds(c, t, TEXTS(T(A32 "aaaaaaaaaaaaaaaaaaaaaaaaaaaaa\xed\x9f\xbfx")),
        KL_S(A32 "aaaaaaaaaaaaaaaaaaaaaaaaaaaaa\xed\x9f\xbf"), KL_S(A32 "aaaaaaaaaaaaaaaaaaaaaaaaaaaaa\xee\x80\x80"));
    expect_bounds(c, t, TEXTS(T("a" TOP4 TOP4 TOP4 TOP4)), KL_S("a" TOP4 TOP4 TOP4 TOP TOP TOP), KL_S("b"));
    expect_bounds(c, t, TEXTS(T(TOP4 TOP4 TOP4 TOP4 "x")), KL_S(TOP4 TOP4 TOP4 TOP4), KL_SLICE_NONE);
    char high[80];
    memset(high, 0xff, sizeof(high));
    struct kl_val v = kl_val_str(KL_T_BYTES, kl_slice(high, sizeof(high)));
    expect_bounds(c, t, &v, 1, bytes, kl_slice(high, 64), KL_SLICE_NONE);
    high[3] = 7;
    expect_bounds(c, t, &v, 1, bytes, kl_slice(high, 64), KL_S("\xff\xff\xff\x08"));
    kl_table_unref(t);
    kl_parquet_free(c);
}

/* Checks that NaN is ordered above all other doubles in the bounds. */
static void nan_is_the_largest_value(void **state) {
    struct kl_parquet *c = cold_new(0);
    struct kl_table *t = every_type("t");
    int f8 = kl_table_col(t, KL_S("f8"));
    struct rows r;
    struct kl_val vals[] = {
        kl_val_double(NAN), kl_val_double(1), kl_val_double(INFINITY), kl_val_double(-2), kl_val_null(KL_T_DOUBLE)};
    struct kl_segment s = bounds_of(c, t, &r, vals, 5, f8);
    assert_true(s.cols[f8].min.d == -2);
    assert_true(isnan(s.cols[f8].max.d));
    rows_deinit(&r);
    s = bounds_of(c, t, &r, vals, 1, f8);
    assert_true(isnan(s.cols[f8].min.d) && isnan(s.cols[f8].max.d));
    rows_deinit(&r);
    kl_table_unref(t);
    kl_parquet_free(c);
}

int main(void) {
#define TEST(name) cmocka_unit_test_setup_teardown(name, world_setup, world_teardown)
    const struct CMUnitTest tests[] = {
        TEST(bounds_contain_every_value),
        TEST(statistics_match_duckdb),
        TEST(long_bounds_are_truncated),
        TEST(nan_is_the_largest_value),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}

/* Tests running queries with kl_duckdb_run: value round trips, prepared plans shared by several callers, limits and
 * errors. */
#include "../seed.h"
#include "../wait.h"
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <cmocka.h>

#include "fixture.h"
#include <malloc.h>
#include <math.h>
#include <pthread.h>
#include <stdio.h>
#include <unistd.h>

static struct kl_duckdb *duck;

static int setup(void **state) {
    struct kl_err err = {0};
    struct kl_duckdb_options options = {.memory_bytes = 256u << 20};
    if (kl_duckdb_new(&options, &duck, &err) != KL_OK) {
        fprintf(stderr, "%s\n%s\n", err.msg, err.hint);
        return -1;
    }
    return 0;
}
static int teardown(void **state) {
    kl_duckdb_free(duck);
    return 0;
}

static uint64_t next_plan = 1;

static enum kl_rc run_with(struct kl_duckdb_query *q, struct text_sink *sink, struct kl_err *err) {
    if (!q->plan_id) {
        q->plan_id = next_plan++;
    }
    text_sink_init(sink);
    return kl_duckdb_run(duck, q, &sink->base, err);
}

static void expect(struct kl_duckdb_query q, const char *sql, const char *types, const char *rows) {
    struct text_sink sink;
    struct kl_err err = {0};
    q.sql = kl_slice_str(sql);
    enum kl_rc rc = run_with(&q, &sink, &err);
    if (rc != KL_OK) {
        fail_msg("%s: %s", sql, err.msg);
    }
    if (types) {
        assert_string_equal(text_of(&sink.types), types);
    }
    assert_string_equal(text_of(&sink.rows), rows);
    assert_true(sink.ended);
    text_sink_deinit(&sink);
}

static struct kl_err expect_error(struct kl_duckdb_query q, const char *sql, enum kl_rc want) {
    struct text_sink sink;
    struct kl_err err = {0};
    q.sql = kl_slice_str(sql);
    enum kl_rc rc = run_with(&q, &sink, &err);
    if (rc != want) {
        fail_msg("%s: %s instead of %s: %s", sql, kl_rc_name(rc), kl_rc_name(want), err.msg);
    }
    assert_int_equal(err.rc, want);
    assert_null(strstr(err.msg, "kl_"));
    assert_null(strstr(err.msg, "LINE"));
    assert_false(sink.ended);
    text_sink_deinit(&sink);
    return err;
}

/* ---- values ---- */
#define SCAN1(table, scan)                                                                                             \
    (struct kl_duckdb_query) {                                                                                         \
        .scans = &(scan), .n_scans = 1, .open = mem_open_scan, .ctx = (struct mem_table *[]) { &(table) }              \
    }

struct same_sink {
    struct kl_sink base;
    const struct kl_val *want;
    const struct kl_sink_col *cols;
    size_t n_cols, row, n_rows;
};
static enum kl_rc same_begin(struct kl_sink *b, const struct kl_sink_col *cols, size_t n, struct kl_err *err) {
    struct same_sink *s = (struct same_sink *)b;
    assert_int_equal(n, s->n_cols);
    for (size_t i = 0; i < n; i++) {
        assert_true(kl_slice_eq(cols[i].name, s->cols[i].name));
        assert_int_equal(cols[i].type.id, s->cols[i].type.id == KL_T_FILE ? KL_T_TEXT : s->cols[i].type.id);
        assert_int_equal(cols[i].type.scale, s->cols[i].type.scale);
        assert_int_equal(cols[i].type.precision, s->cols[i].type.precision);
        assert_int_equal(cols[i].type.dim, s->cols[i].type.dim);
    }
    return KL_OK;
}
static enum kl_rc same_row(struct kl_sink *b, const struct kl_val *vals, struct kl_err *err) {
    struct same_sink *s = (struct same_sink *)b;
    assert_true(s->row < s->n_rows);
    for (size_t i = 0; i < s->n_cols; i++) {
        struct kl_val want = s->want[s->row * s->n_cols + i];
        if (want.type == KL_T_FILE) {
            want.type = KL_T_TEXT;
        }
        if (!kl_val_same(&want, &vals[i]) || want.type != vals[i].type) {
            fail_msg("row %zu column %.*s differs", s->row, KL_FMT(s->cols[i].name));
        }
    }
    s->row++;
    return KL_OK;
}
static void same_end(struct kl_sink *b, uint64_t n) {}
static void same_message(struct kl_sink *b, uint64_t n, struct kl_slice m) {}

static __int128 pow10_128(int n) {
    __int128 v = 1;
    while (n-- > 0) {
        v *= 10;
    }
    return v;
}

/* Returns the test value of a numeric column. `kind` selects the lowest, the highest or another value, as in
 * fill_row(). */
static __int128 number_for_kind(int kind, int64_t mix, __int128 min, __int128 max) {
    if (kind == 3) {
        return 0;
    }
    if (kind > 3) {
        return mix;
    }
    return kind == 0 ? min : max;
}

#define N_TYPES 20
static const struct kl_sink_col every_type[N_TYPES] = {
    {.name = KL_S("b"), .type = KL_TYPE(BOOLEAN)},
    {.name = KL_S("i2"), .type = KL_TYPE(SMALLINT)},
    {.name = KL_S("i4"), .type = KL_TYPE(INT)},
    {.name = KL_S("i8"), .type = KL_TYPE(BIGINT)},
    {.name = KL_S("f4"), .type = KL_TYPE(FLOAT)},
    {.name = KL_S("f8"), .type = KL_TYPE(DOUBLE)},
    {.name = KL_S("t"), .type = KL_TYPE(TEXT)},
    {.name = KL_S("j"), .type = KL_TYPE(JSON)},
    {.name = KL_S("file"), .type = KL_TYPE(FILE)},
    {.name = KL_S("by"), .type = KL_TYPE(BYTES)},
    {.name = KL_S("u"), .type = KL_TYPE(UUID)},
    {.name = KL_S("ts"), .type = KL_TYPE(TIMESTAMP)},
    {.name = KL_S("tz"), .type = KL_TYPE(DATETIME)},
    {.name = KL_S("d"), .type = KL_TYPE(DATE)},
    {.name = KL_S("tm"), .type = KL_TYPE(TIME)},
    {.name = KL_S("d4"), .type = {.id = KL_T_DECIMAL, .precision = 4, .scale = 2}},
    {.name = KL_S("d9"), .type = {.id = KL_T_DECIMAL, .precision = 9, .scale = 0}},
    {.name = KL_S("d18"), .type = {.id = KL_T_DECIMAL, .precision = 18, .scale = 6}},
    {.name = KL_S("d38"), .type = {.id = KL_T_DECIMAL, .precision = 38, .scale = 10}},
    {.name = KL_S("e"), .type = {.id = KL_T_EMBEDDING, .dim = 3}},
};

/* Fills a row with one value of every type. `kind` selects the values: 0 for the lowest, 1 for the highest, 2 for
 * NULLs, 3 for empty or zero values, and anything else for a mixture based on `seed`. */
static void fill_row(struct kl_val *v, int kind, uint64_t seed) {
    static const float vec[3] = {-1.5f, 0.0f, 3.4e38f};
    static const char long_text[] = "a text that is longer than twelve bytes, with ö, 日本語 and '\"\\";
    static const uint8_t uuids[2][16] = {
        {0}, {255, 255, 255, 255, 255, 255, 255, 255, 255, 255, 255, 255, 255, 255, 255, 255}};
    if (kind == 2) {
        for (int i = 0; i < N_TYPES; i++) {
            v[i] = kl_val_null(every_type[i].type.id);
        }
        return;
    }
    bool low = kind == 0 || (kind > 3 && seed % 2);
    bool zero = kind == 3;
    int64_t mix = kind > 3 ? (int64_t)(seed % 1000) - 500 : 0;
    v[0] = kl_val_bool(low);
    v[1] = kl_val_int(KL_T_SMALLINT, (int64_t)number_for_kind(kind, mix, INT16_MIN, INT16_MAX));
    v[2] = kl_val_int(KL_T_INT, (int64_t)number_for_kind(kind, mix, INT32_MIN, INT32_MAX));
    v[3] = kl_val_i64((int64_t)number_for_kind(kind, mix, INT64_MIN, INT64_MAX));
    float extreme_float = low ? -INFINITY : (float)1e38;
    v[4] = (struct kl_val){.type = KL_T_FLOAT, .d = zero ? 0 : extreme_float};
    double extreme_double = low ? NAN : INFINITY;
    v[5] = kl_val_double(zero ? -0.0 : extreme_double);
    struct kl_slice text = low ? KL_S("twelve bytes") : kl_slice(long_text, sizeof(long_text) - 1);
    v[6] = kl_val_text(zero ? KL_S("") : text);
    v[7] = kl_val_str(KL_T_JSON, zero ? KL_S("{}") : KL_S("{\"a\": [1, null, \"x\"]}"));
    v[8] = kl_val_str(KL_T_FILE, KL_S("{\"id\":\"1\"}"));
    struct kl_slice bytes = low ? KL_S("\0\xff\n'") : KL_S("\x80 more than twelve bytes\0");
    v[9] = kl_val_str(KL_T_BYTES, zero ? KL_S("") : bytes);
    v[10] = kl_val_str(KL_T_UUID, kl_slice(uuids[low ? 0 : 1], 16));
    int64_t days = low ? kl_date_from_ymd(1, 1, 1) : kl_date_from_ymd(9999, 12, 31);
    v[11] = kl_val_int(KL_T_TIMESTAMP, zero ? 0 : days * 86400000000LL + 1);
    v[12] = kl_val_int(KL_T_DATETIME, v[11].i + 999998);
    v[13] = kl_val_int(KL_T_DATE, zero ? 0 : days);
    v[14] = kl_val_int(KL_T_TIME, zero || low ? 0 : 86399999999LL);
    static const int digits[4] = {4, 9, 18, 38}, scales[4] = {2, 0, 6, 10};
    for (int i = 0; i < 4; i++) {
        __int128 max = pow10_128(digits[i]) - 1;
        v[15 + i] = kl_val_decimal(number_for_kind(kind, mix, -max, max), (uint8_t)scales[i]);
    }
    v[19] = kl_val_str(KL_T_EMBEDDING, kl_slice(vec, sizeof(vec)));
}

/* Checks that values of every type pass unchanged from a scan through DuckDB to the sink. */
static void test_every_value_survives(void **state) {
    enum { ROWS = 5000 };
    struct kl_val *vals = kl_xcalloc((size_t)ROWS * N_TYPES, sizeof(*vals));
    srand(unit_seed());
    for (int i = 0; i < ROWS; i++) {
        fill_row(vals + (size_t)i * N_TYPES, i < 4 ? i : rand() % 8, (uint64_t)rand() * 0x9e3779b97f4a7c15);
    }
    struct mem_table t = {.cols = every_type, .n_cols = N_TYPES, .vals = vals, .n_rows = ROWS};
    struct kl_duckdb_scan scan = {every_type, N_TYPES};
    struct kl_duckdb_query q = SCAN1(t, scan);
    q.plan_id = next_plan++;
    q.sql = KL_S("SELECT * FROM kl_scan_0()");
    for (int round = 0; round < 2; round++) {
        struct same_sink sink = {{same_begin, same_row, same_end, same_message}, vals, every_type, N_TYPES, 0, ROWS};
        struct kl_err err = {0};
        assert_int_equal(kl_duckdb_run(duck, &q, &sink.base, &err), KL_OK);
        assert_int_equal(sink.row, ROWS);
        assert_int_equal(t.live, 0);
    }
    free(vals);
}

/* Checks that a parameter of every type is returned unchanged, with the type that the SQL casts it to. */
static void test_every_parameter_survives(void **state) {
    for (int kind = 0; kind < 4; kind++) {
        struct kl_val row[N_TYPES];
        fill_row(row, kind, 0);
        struct kl_buf sql;
        kl_buf_init(&sql, 0);
        for (int i = 0; i < N_TYPES; i++) {
            kl_buf_puts(&sql, i ? ", " : "SELECT ");
            bool json = every_type[i].type.id == KL_T_JSON;
            kl_buf_printf(&sql, json ? "CAST(CAST($%d AS VARCHAR) AS " : "CAST($%d AS ", i + 1);
            kl_duckdb_type_name(every_type[i].type, &sql);
            kl_buf_printf(&sql, ") AS %.*s", KL_FMT(every_type[i].name));
        }
        struct kl_duckdb_query q = {
            .plan_id = next_plan++, .sql = kl_buf_view(&sql), .params = row, .n_params = N_TYPES};
        struct same_sink sink = {{same_begin, same_row, same_end, same_message}, row, every_type, N_TYPES, 0, 1};
        struct kl_err err = {0};
        if (kl_duckdb_run(duck, &q, &sink.base, &err) != KL_OK) {
            fail_msg("kind %d: %s", kind, err.msg);
        }
        assert_int_equal(sink.row, 1);
        kl_buf_deinit(&sql);
    }
}

/* Checks how DuckDB's result types map to KalamDB types, and that values without a representation are errors. */
static void test_result_types(void **state) {
    struct kl_duckdb_query q = {0};
    expect(q, "SELECT sum(x), count(*), sum(x::DECIMAL(10,2)) FROM (VALUES (1),(2)) v(x)",
        "DECIMAL(38, 0),BIGINT,DECIMAL(38, 2)", "3|2|3.00\n");
    expect(q,
        "SELECT 255::UTINYINT, 65535::USMALLINT, 4294967295::UINTEGER, "
        "18446744073709551615::UBIGINT, (-128)::TINYINT",
        "SMALLINT,INT,BIGINT,DECIMAL(20, 0),SMALLINT", "255|65535|4294967295|18446744073709551615|-128\n");
    expect(q, "SELECT INTERVAL '1 year 2 days 03:04:05'", "TEXT", "1 year 2 days 03:04:05\n");
    expect(q, "SELECT [1, NULL, 3], {'a': 1, 'b': ['x', NULL]}, MAP {'k': 1.5}", "TEXT,TEXT,TEXT",
        "[1,null,3]|{\"a\":1,\"b\":[\"x\",null]}|[{\"key\":\"k\",\"value\":1.5}]\n");
    expect(q, "SELECT [DATE '2020-01-02', NULL], ['a\"b']", NULL, "[\"2020-01-02\",null]|[\"a\\\"b\"]\n");
    expect(q, "SELECT [1.5::FLOAT, 2]::FLOAT[2], [[1,2],[3,4]]::INTEGER[2][2]", "EMBEDDING(2),TEXT",
        "[1.5,2]|[[1,2],[3,4]]\n");
    expect(q, "SELECT 'b'::ENUM('a', 'b')", "TEXT", "b\n");
    expect(q, "SELECT '1969-12-31 23:59:59.999999999'::TIMESTAMP_NS, '2020-01-01'::TIMESTAMP_S", "TIMESTAMP,TIMESTAMP",
        "1969-12-31 23:59:59.999999|2020-01-01 00:00:00\n");
    expect(q, "SELECT '{\"a\":{\"b\":1}}'::JSON -> 'a', '{\"a\":1}'::JSON ->> 'a'", "JSON,TEXT", "{\"b\":1}|1\n");
    expect_error(q, "SELECT 170141183460469231731687303715884105727::HUGEINT", KL_E_TYPE);
    expect_error(q, "SELECT [1.0::FLOAT, NULL]::FLOAT[2]", KL_E_TYPE);
}

/* Checks the types that test_result_types omits, and that a type without a conversion fails even without rows. */
static void test_remaining_result_types(void **state) {
    struct kl_duckdb_query q = {0};
    expect(q, "SELECT true, 1::SMALLINT, 2::INTEGER, 3::UHUGEINT, 1.5::FLOAT, 2.5::DOUBLE, 'a'::BLOB", NULL,
        "true|1|2|3|1.5|2.5|\\x61\n");
    expect(q, "SELECT '00000000-0000-0000-0000-000000000005'::UUID", "UUID", "00000000-0000-0000-0000-000000000005\n");
    expect(q, "SELECT '01:02:03'::TIME, '01:02:03.123456789'::TIME_NS, '01:02:03+00'::TIMETZ", "TIME,TIME,TIME",
        "01:02:03|01:02:03.123456|01:02:03\n");
    expect(q,
        "SELECT '2020-01-01 01:02:03.5'::TIMESTAMP, '2020-01-01 01:02:03.5'::TIMESTAMP_MS, '-infinity'::TIMESTAMP_NS",
        "TIMESTAMP,TIMESTAMP,TIMESTAMP", "2020-01-01 01:02:03.5|2020-01-01 01:02:03.5|-infinity\n");
    expect(q, "SELECT '2020-01-01 01:00:00+01'::TIMESTAMPTZ, '2020-01-01 00:00:00.123456789+00'::TIMESTAMPTZ_NS", NULL,
        "2020-01-01 00:00:00+00|2020-01-01 00:00:00.123456+00\n");
    expect(q, "SELECT 'POINT(0 0)'::GEOMETRY", "BYTES", "\\x010100000000000000000000000000000000000000\n");
    static const char *const unsupported[][2] = {{"'1'::BIT", "BIT"}, {"1::BIGNUM", "BIGNUM"},
        {"1::VARIANT", "VARIANT"}, {"union_value(a := 1)", "UNION"}, {"[{'a': MAP {1: '1'::BIT}}]", "BIT"}};
    for (size_t i = 0; i < KL_LEN(unsupported); i++) {
        kl_autofree char *sql = kl_xprintf("SELECT 1, %s AS v LIMIT 0", unsupported[i][0]);
        kl_autofree char *message = kl_xprintf("column \"v\" has the unsupported type %s", unsupported[i][1]);
        const struct kl_err err = expect_error(q, sql, KL_E_UNSUPPORTED);
        assert_string_equal(err.msg, message);
    }
}

/* ---- plans ---- */
static const struct kl_sink_col ab[] = {
    {.name = KL_S("a"), .type = KL_TYPE(BIGINT)}, {.name = KL_S("b"), .type = KL_TYPE(TEXT)}};

/* Checks that a prepared plan reads the tables of its current caller, and opens each scan only once per run. */
static void test_a_plan_serves_many_callers(void **state) {
    struct kl_val one[] = {kl_val_i64(1), kl_val_text(KL_S("x")), kl_val_i64(2), kl_val_text(KL_S("y"))};
    struct kl_val two[] = {kl_val_i64(10), kl_val_text(KL_S("p"))};
    struct mem_table t1 = {.cols = ab, .n_cols = 2, .vals = one, .n_rows = 2};
    struct mem_table t2 = {.cols = ab, .n_cols = 2, .vals = two, .n_rows = 1};
    struct kl_duckdb_scan scans[] = {{ab, 2}, {ab, 2}};
    struct kl_duckdb_query q = {.plan_id = next_plan++, .scans = scans, .n_scans = 2, .open = mem_open_scan};
    const char *sql = "WITH c AS MATERIALIZED (SELECT * FROM kl_scan_0()) SELECT (SELECT sum(a) "
                      "FROM c), count(*), "
                      "(SELECT max(b) FROM kl_scan_1()) FROM c";
    for (int i = 0; i < 3; i++) {
        t1.opens = t2.opens = 0;
        q.ctx = (struct mem_table *[]){&t1, &t2};
        expect(q, sql, NULL, "3|2|p\n");
        assert_int_equal(t1.opens, 1);
        assert_int_equal(t2.opens, 1);
        q.ctx = (struct mem_table *[]){&t2, &t1};
        expect(q, sql, NULL, "10|1|y\n");
    }
    assert_int_equal(t1.live + t2.live, 0);
}

static void test_projection_reaches_the_source(void **state) {
    struct kl_val vals[] = {kl_val_i64(1), kl_val_text(KL_S("x"))};
    struct mem_table t = {.cols = ab, .n_cols = 2, .vals = vals, .n_rows = 1};
    struct kl_duckdb_scan scan = {ab, 2};
    expect(SCAN1(t, scan), "SELECT b FROM kl_scan_0()", NULL, "x\n");
    assert_int_equal(t.last_needed, 1);
    expect(SCAN1(t, scan), "SELECT count(*) FROM kl_scan_0()", NULL, "1\n");
    assert_true(t.last_needed <= 1);
    expect(SCAN1(t, scan), "SELECT b, a FROM kl_scan_0() WHERE a = 1", NULL, "x|1\n");
}

static void test_recursive_query_reads_the_table_again(void **state) {
    struct kl_val vals[] = {kl_val_i64(1), kl_val_text(KL_S("x")), kl_val_i64(2), kl_val_text(KL_S("y"))};
    struct mem_table t = {.cols = ab, .n_cols = 2, .vals = vals, .n_rows = 2};
    struct kl_duckdb_scan scan = {ab, 2};
    expect(SCAN1(t, scan),
        "WITH RECURSIVE r(n) AS (SELECT 1::BIGINT UNION ALL SELECT n + 1 FROM r, kl_scan_0() s "
        "WHERE s.a = n AND n < 5) "
        "SELECT n FROM r ORDER BY n",
        NULL, "1\n2\n3\n");
    assert_int_equal(t.live, 0);
}

/* Checks that results stay correct when more plans are used than the cache of prepared plans can hold. */
static void test_plan_cache_eviction(void **state) {
    struct kl_duckdb *small;
    struct kl_err err = {0};
    struct kl_duckdb_options options = {.max_prepared = 2};
    assert_int_equal(kl_duckdb_new(&options, &small, &err), KL_OK);
    for (int i = 0; i < 20; i++) {
        char sql[64];
        snprintf(sql, sizeof(sql), "SELECT %d", i % 5);
        struct kl_duckdb_query q = {.plan_id = 1000 + (uint64_t)(i % 5), .sql = kl_slice_str(sql)};
        struct text_sink sink;
        text_sink_init(&sink);
        assert_int_equal(kl_duckdb_run(small, &q, &sink.base, &err), KL_OK);
        assert_int_equal(atoi(text_of(&sink.rows)), i % 5);
        text_sink_deinit(&sink);
    }
    kl_duckdb_free(small);
}

static struct kl_val unknown(const char *s) {
    struct kl_val v = kl_val_text(kl_slice_str(s));
    v.flags = KL_VAL_UNKNOWN;
    return v;
}

static void test_repeated_runs_do_not_leak_memory(void **state) {
    struct kl_duckdb_query q = {.plan_id = next_plan++, .sql = KL_S("SELECT 1")};
    size_t after_some = 0;
    for (int i = 0; i < 6000; i++) {
        struct text_sink sink;
        struct kl_err err = {0};
        text_sink_init(&sink);
        assert_int_equal(kl_duckdb_run(duck, &q, &sink.base, &err), KL_OK);
        text_sink_deinit(&sink);
        after_some = i == 3000 ? mallinfo2().uordblks : after_some;
    }
    assert_true(mallinfo2().uordblks < after_some + (1 << 20));
}

/* Checks that an untyped string parameter takes its type from the context, and that a missing parameter is an error. */
static void test_untyped_parameters_take_the_context_type(void **state) {
    struct kl_val vals[] = {kl_val_i64(1), kl_val_text(KL_S("x")), kl_val_i64(2), kl_val_text(KL_S("2"))};
    struct mem_table t = {.cols = ab, .n_cols = 2, .vals = vals, .n_rows = 2};
    struct kl_duckdb_scan scan = {ab, 2};
    struct kl_duckdb_query q = SCAN1(t, scan);
    struct kl_val p[] = {unknown("2"), unknown("2")};
    q.params = p;
    q.n_params = 2;
    expect(q, "SELECT a FROM kl_scan_0() WHERE a = $1 AND b = $2", NULL, "2\n");
    expect(q, "SELECT $1 || $2", "TEXT", "22\n");
    p[0] = unknown("2020-02-30");
    struct kl_err err = expect_error(q, "SELECT CAST($1 AS DATE)", KL_E_TYPE);
    assert_non_null(strstr(err.msg, "2020-02-30"));
    p[0] = unknown("1 day");
    expect(q, "SELECT TIMESTAMP '2020-01-01' + CAST($1 AS INTERVAL)", "TIMESTAMP", "2020-01-02 00:00:00\n");
    p[0] = kl_val_null(KL_T_BIGINT);
    expect(q, "SELECT CAST($1 AS BIGINT) IS NULL", NULL, "true\n");
    q.n_params = 1;
    expect_error(q, "SELECT CAST($1 AS BIGINT), CAST($2 AS BIGINT)", KL_E_INVALID_PARAMETER);
}

/* ---- limits and errors ---- */
struct endless {
    struct kl_source base;
    int64_t n;
};
static enum kl_rc endless_next(struct kl_source *s, struct kl_val *row, struct kl_err *err) {
    row[0] = kl_val_i64(((struct endless *)s)->n++);
    return KL_OK;
}
static unsigned endless_live;
static void endless_close(struct kl_source *s) {
    endless_live--;
    free(s);
}
static enum kl_rc endless_open(
    void *ctx, size_t scan, const unsigned *needed, size_t n, struct kl_source **ret, struct kl_err *err) {
    struct endless *e = kl_xcalloc(1, sizeof(*e));
    e->base = (struct kl_source){.next = endless_next, .close = endless_close};
    endless_live++;
    *ret = &e->base;
    return KL_OK;
}

/* Checks that scans, joins and recursion stop at the deadline, and leave the instance usable. */
static void test_deadline_and_cancel(void **state) {
    struct kl_duckdb_scan scan = {ab, 1};
    struct kl_duckdb_query q = {.scans = &scan, .n_scans = 1, .open = endless_open};
    static const char *const forever[] = {
        "SELECT sum(a) FROM kl_scan_0()",
        "SELECT count(*) FROM range(100000) a(x), range(100000) b(y), range(100000) c(z) WHERE x + y + z < 0",
        "WITH RECURSIVE r(n) AS (SELECT 1 UNION ALL SELECT n % 10 FROM r) SELECT count(*) FROM r",
    };
    for (size_t i = 0; i < KL_LEN(forever); i++) {
        q.until.deadline_ns = kl_clock_mono_ns() + 80 * 1000000LL;
        expect_error(q, forever[i], KL_E_TIMEOUT);
        assert_int_equal(endless_live, 0);
        q.until.deadline_ns = 0;
        expect(q, "SELECT 1", NULL, "1\n");
    }
    _Atomic bool cancelled = true;
    q.until.cancelled = &cancelled;
    expect_error(q, forever[0], KL_E_CANCELLED);
}

static _Atomic bool has_begun;

static enum kl_rc open_and_report(
    void *ctx, size_t scan, const unsigned *needed, size_t n, struct kl_source **ret, struct kl_err *err) {
    has_begun = true;
    return endless_open(ctx, scan, needed, n, ret, err);
}

static void *cancel_once_begun(void *cancelled) {
    POLL_UNTIL(has_begun);
    atomic_store((_Atomic bool *)cancelled, true);
    return NULL;
}

/* Checks the cancellation of a join that reads no more input. Its scan only shows that the query is running. */
static void test_cancel_from_another_thread(void **state) {
    _Atomic bool cancelled = false;
    pthread_t thread;
    struct kl_duckdb_scan scan = {ab, 1};
    struct kl_duckdb_query q = {.scans = &scan, .n_scans = 1, .open = open_and_report, .until.cancelled = &cancelled};
    pthread_create(&thread, NULL, cancel_once_begun, &cancelled);
    expect_error(q,
        "SELECT count(*) FROM range(1000000) l(x), range(1000000) r(y), (SELECT a FROM kl_scan_0() LIMIT 1) s "
        "WHERE x + y + a < 0",
        KL_E_CANCELLED);
    pthread_join(thread, NULL);
}

/* Checks that an error from the sink ends an endless scan, and is returned unchanged. */
static void test_sink_stops_the_scan(void **state) {
    struct kl_duckdb_scan scan = {ab, 1};
    struct kl_duckdb_query q = {.plan_id = next_plan++,
        .sql = KL_S("SELECT a FROM kl_scan_0()"),
        .scans = &scan,
        .n_scans = 1,
        .open = endless_open};
    struct text_sink sink;
    struct kl_err err = {0};
    text_sink_init(&sink);
    sink.stop_at = 5000;
    assert_int_equal(kl_duckdb_run(duck, &q, &sink.base, &err), KL_E_TOO_LARGE);
    assert_string_equal(err.msg, "enough");
    assert_int_equal(endless_live, 0);
    text_sink_deinit(&sink);
}

static void test_source_errors_are_preserved(void **state) {
    struct kl_val vals[] = {kl_val_i64(1), kl_val_text(KL_S("x")), kl_val_i64(2), kl_val_text(KL_S("y"))};
    struct mem_table t = {.cols = ab, .n_cols = 2, .vals = vals, .n_rows = 2, .fail_at = 2};
    struct kl_duckdb_scan scan = {ab, 2};
    struct kl_err err = expect_error(SCAN1(t, scan), "SELECT a, b FROM kl_scan_0()", KL_E_IO);
    assert_string_equal(err.msg, "the disk went away");
    assert_int_equal(t.live, 0);
    t.fail_at = 0;
    vals[3] = kl_val_i64(7); /* a value of the wrong type for a TEXT column */
    expect_error(SCAN1(t, scan), "SELECT b FROM kl_scan_0()", KL_E_CORRUPT);
    vals[3] = kl_val_text(KL_S("\xff\xfe"));
    expect_error(SCAN1(t, scan), "SELECT b FROM kl_scan_0()", KL_E_CORRUPT);
    vals[3] = kl_val_text(KL_S("ok"));
    expect(SCAN1(t, scan), "SELECT b FROM kl_scan_0()", NULL, "x\nok\n");
}

/* Checks the codes and messages of DuckDB's errors, and that queries cannot access files, extensions or settings. */
static void test_error_messages(void **state) {
    struct kl_duckdb_query q = {0};
    static const struct {
        const char *sql;
        enum kl_rc rc;
        const char *msg;
    } cases[] = {
        {"SELECT 9223372036854775807::BIGINT + x FROM range(1, 3) t(x)", KL_E_TYPE, "bigint out of range"},
        {"SELECT 2147483647::INTEGER + x::INTEGER FROM range(1, 3) t(x)", KL_E_TYPE, "integer out of range"},
        {"SELECT nothing FROM range(1)", KL_E_EXEC, "Referenced column \"nothing\" not found in FROM clause"},
        {"SELECT (SELECT x FROM range(3) t(x))", KL_E_EXEC,
            "more than one row returned by a subquery used as an expression"},
        {"SELECT * FROM kl_scan_0()", KL_E_EXEC, NULL},
        {"SELECT * FROM read_csv('/etc/passwd')", KL_E_UNSUPPORTED, NULL},
        {"SELECT * FROM '/etc/passwd.csv'", KL_E_UNSUPPORTED, NULL},
        {"COPY (SELECT 1) TO '/tmp/x.csv'", KL_E_UNSUPPORTED, NULL},
        {"ATTACH '/tmp/x.db'", KL_E_UNSUPPORTED, NULL},
        {"SET enable_external_access=true", KL_E_EXEC, NULL},
        {"INSTALL httpfs", KL_E_UNSUPPORTED, NULL},
        {"LOAD httpfs", KL_E_UNSUPPORTED, NULL},
        {"SELECT 'x'::BIGINT FROM range(1)", KL_E_TYPE, NULL},
    };
    for (size_t i = 0; i < KL_LEN(cases); i++) {
        struct kl_err err = expect_error(q, cases[i].sql, cases[i].rc);
        if (cases[i].msg) {
            assert_string_equal(err.msg, cases[i].msg);
        }
        assert_null(strstr(err.msg, "/etc"));
    }
    struct kl_duckdb_scan scans[KL_DUCKDB_MAX_SCANS + 1];
    q.scans = scans;
    q.n_scans = KL_DUCKDB_MAX_SCANS + 1;
    expect_error(q, "SELECT 1", KL_E_UNSUPPORTED);
}

/* Checks that a query that exceeds the memory limit fails, and that the instance stays usable. */
static void test_memory_limit(void **state) {
    struct kl_duckdb *small;
    struct kl_err err = {0};
    struct kl_duckdb_options options = {.memory_bytes = 16u << 20};
    assert_int_equal(kl_duckdb_new(&options, &small, &err), KL_OK);
    struct kl_duckdb_query q = {
        .plan_id = 1, .sql = KL_S("SELECT count(*) FROM (SELECT x, count(*) FROM range(5000000) t(x) GROUP BY x)")};
    struct text_sink sink;
    text_sink_init(&sink);
    assert_int_equal(kl_duckdb_run(small, &q, &sink.base, &err), KL_E_TOO_LARGE);
    text_sink_deinit(&sink);
    q = (struct kl_duckdb_query){.plan_id = 2, .sql = KL_S("SELECT 1")};
    text_sink_init(&sink);
    assert_int_equal(kl_duckdb_run(small, &q, &sink.base, &err), KL_OK);
    text_sink_deinit(&sink);
    kl_duckdb_free(small);
}

/* ---- files ---- */

/* Runs `format` without a cached plan, replacing each '@' with the SQL-escaped `file`. Initializes `sink`, and returns
 * the result code. */
static enum kl_rc run_one_off(
    struct kl_duckdb *d, struct text_sink *sink, const char *format, const char *file, struct kl_err *err) {
    struct kl_buf sql = {0};
    for (const char *p = format; *p; p++) {
        for (const char *f = file; *p == '@' && *f; f++) {
            kl_buf_puts(&sql, *f == '\'' ? "'" : "");
            kl_buf_putc(&sql, *f);
        }
        if (*p != '@') {
            kl_buf_putc(&sql, *p);
        }
    }
    text_sink_init(sink);
    enum kl_rc rc = kl_duckdb_run(d, &(struct kl_duckdb_query){.sql = kl_buf_view(&sql)}, &sink->base, err);
    kl_buf_deinit(&sql);
    return rc;
}

static void expect_file(struct kl_duckdb *d, const char *format, const char *file, enum kl_rc want, const char *rows) {
    struct text_sink sink;
    struct kl_err err = {0};
    enum kl_rc rc = run_one_off(d, &sink, format, file, &err);
    if (rc != want) {
        fail_msg("%s, %s: %s instead of %s: %s", format, file, kl_rc_name(rc), kl_rc_name(want), err.msg);
    }
    assert_string_equal(text_of(&sink.rows), rows);
    text_sink_deinit(&sink);
}

/* Checks that only files under the allowed directories are accessible, including nested directories and names with
 * special characters. */
static void test_file_access_is_limited_to_allowed_directories(void **state) {
    char root[400], odd[450], inner[500], file[600];
    snprintf(root, sizeof(root), "%s/duck-%d", KL_TEST_TMP, (int)getpid());
    snprintf(odd, sizeof(odd), "%s/it's [1], \"x\"", root);
    snprintf(inner, sizeof(inner), "%s/inner", odd);
    assert_int_equal(kl_dir_create(inner, 0700, NULL), KL_OK);
    const char *directories[] = {inner, odd};
    struct kl_duckdb_options options = {.directories = directories, .n_directories = 2};
    struct kl_err err = {0};
    struct kl_duckdb *d;
    if (kl_duckdb_new(&options, &d, &err) != KL_OK) {
        fail_msg("%s", err.msg);
    }
    static const char write[] = "COPY (SELECT 42 AS x) TO '@' (FORMAT parquet)";
    static const char *const good[] = {"a.parquet", "inner/a.parquet", "zz.parquet"};
    for (size_t i = 0; i < KL_LEN(good); i++) {
        snprintf(file, sizeof(file), "%s/%s", odd, good[i]);
        expect_file(d, write, file, KL_OK, "1\n");
        expect_file(d, "SELECT num_rows FROM parquet_file_metadata('@')", file, KL_OK, "1\n");
    }
    static const char *const bad[] = {"/../a.parquet", "/inner/../../a.parquet", "x/a.parquet"};
    for (size_t i = 0; i < KL_LEN(bad); i++) {
        snprintf(file, sizeof(file), "%s%s", odd, bad[i]);
        expect_file(d, write, file, KL_E_UNSUPPORTED, "");
        expect_file(d, "SELECT * FROM read_parquet('@')", file, KL_E_UNSUPPORTED, "");
    }
    expect_file(d, "SELECT * FROM read_text('@')", "/etc/passwd", KL_E_UNSUPPORTED, "");
    expect_file(d, "SET allowed_directories = ['@']", "/", KL_E_EXEC, "");
    snprintf(file, sizeof(file), "%s/none/a.parquet", odd);
    expect_file(d, write, file, KL_E_IO, "");
    kl_duckdb_free(d);
    kl_dir_discard(root);
}

static void test_plan_zero_is_not_cached(void **state) {
    for (int i = 0; i < 3; i++) {
        char sql[32], want[8];
        snprintf(sql, sizeof(sql), "SELECT %d", i);
        snprintf(want, sizeof(want), "%d\n", i);
        expect_file(duck, sql, "", KL_OK, want);
    }
}

static void test_postgres_settings(void **state) {
    struct kl_duckdb_query q = {0};
    expect(q, "SELECT 5 / 2, -5 / 2", "INT,INT", "2|-2\n");
    expect(q, "SELECT x FROM (VALUES (1), (NULL), (2)) v(x) ORDER BY x", NULL, "1\n2\nNULL\n");
    expect(q, "SELECT x FROM (VALUES (1), (NULL), (2)) v(x) ORDER BY x DESC", NULL, "NULL\n2\n1\n");
    expect(q,
        "SELECT TIMESTAMPTZ '2020-01-31 23:30:00+00' + INTERVAL '1 month', date_trunc('day', "
        "TIMESTAMPTZ '2020-01-31 23:30:00-02')",
        NULL, "2020-02-29 23:30:00+00|2020-02-01 00:00:00+00\n");
}

int main(void) {
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_every_value_survives),
        cmocka_unit_test(test_every_parameter_survives),
        cmocka_unit_test(test_result_types),
        cmocka_unit_test(test_remaining_result_types),
        cmocka_unit_test(test_a_plan_serves_many_callers),
        cmocka_unit_test(test_projection_reaches_the_source),
        cmocka_unit_test(test_recursive_query_reads_the_table_again),
        cmocka_unit_test(test_plan_cache_eviction),
        cmocka_unit_test(test_repeated_runs_do_not_leak_memory),
        cmocka_unit_test(test_untyped_parameters_take_the_context_type),
        cmocka_unit_test(test_deadline_and_cancel),
        cmocka_unit_test(test_cancel_from_another_thread),
        cmocka_unit_test(test_sink_stops_the_scan),
        cmocka_unit_test(test_source_errors_are_preserved),
        cmocka_unit_test(test_error_messages),
        cmocka_unit_test(test_memory_limit),
        cmocka_unit_test(test_file_access_is_limited_to_allowed_directories),
        cmocka_unit_test(test_plan_zero_is_not_cached),
        cmocka_unit_test(test_postgres_settings),
    };
    return cmocka_run_group_tests(tests, setup, teardown);
}

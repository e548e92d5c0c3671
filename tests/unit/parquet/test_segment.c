/* Tests the metadata record that the store keeps for each segment, and the JSON manifest that lists segments. */
#include "helper.h"

static const struct kl_segment_part parts[] = {
    {1000, 20, 0x1111111111111111}, {70000, 30, 2}, {1, 3000000, UINT64_MAX}, {300, 0, 4}};
static const int64_t ends[] = {100, 101, 5000};

/* Returns a sample segment, whose statistics for columns of many types are stored in `cols`. */
static struct kl_segment example(struct kl_segment_col *cols) {
    static char uuid[16] = {1, 2, 3};
    size_t n = 0;
#define COL(nulls_, min_, max_)                                                                                        \
    cols[n] = (struct kl_segment_col){.column_id = (uint32_t)(n * n + 1), .nulls = nulls_, .min = min_, .max = max_};  \
    n++
    COL(0, kl_val_i64(INT64_MIN), kl_val_i64(INT64_MAX));
    COL(7, kl_val_null(KL_T_TEXT), kl_val_null(KL_T_TEXT));
    COL(1, kl_val_text(KL_S("")), kl_val_text(KL_S("z\xc3\xb6\"")));
    COL(1, kl_val_str(KL_T_BYTES, KL_S("\0\xff")), kl_val_null(KL_T_BYTES));
    COL(0, kl_val_decimal(-((__int128)1 << 100), 10), kl_val_decimal((__int128)1 << 100, 10));
    COL(0, kl_val_double(-0.5), kl_val_double(NAN));
    COL(0, ((struct kl_val){.type = KL_T_FLOAT, .d = -INFINITY}), ((struct kl_val){.type = KL_T_FLOAT, .d = 1.5}));
    COL(0, kl_val_bool(false), kl_val_bool(true));
    COL(0, kl_val_str(KL_T_UUID, kl_slice(uuid, 16)), kl_val_str(KL_T_UUID, kl_slice(uuid, 16)));
    COL(0, kl_val_int(KL_T_SMALLINT, -5), kl_val_int(KL_T_SMALLINT, 5));
    COL(0, kl_val_int(KL_T_DATE, 0), kl_val_int(KL_T_DATE, 20000));
    COL(2, kl_val_null(KL_T_EMBEDDING), kl_val_null(KL_T_EMBEDDING));
#undef COL
    return (struct kl_segment){.first_seq = 100,
        .last_seq = 6000,
        .number = 3,
        .schema_version = 2,
        .rows = 4000,
        .tombstones = 5,
        .bytes = 4000000,
        .checksum = 0xfedcba9876543210,
        .created_us = 1700000000123456,
        .storage_id = "local",
        .path = "user/u/default/t/batch-3.parquet",
        .group_ends = ends,
        .n_groups = 3,
        .parts = parts,
        .cols = cols,
        .n_cols = n};
}

static void assert_same_value(const struct kl_val *a, const struct kl_val *b) {
    assert_int_equal(a->type, b->type);
    assert_int_equal(a->scale, b->scale);
    assert_true(kl_val_same(a, b));
}

/* Checks that all fields of a segment survive encoding and decoding. */
static void records_round_trip(void **state) {
    struct kl_segment_col cols[16];
    struct kl_segment s = example(cols), back;
    struct kl_arena arena = {0};
    struct kl_buf record = {0};
    kl_segment_encode(&s, &record);
    assert_int_equal(kl_segment_decode(kl_buf_view(&record), 6000, &arena, &back), KL_OK);
#define SAME(field) assert_int_equal(back.field, s.field)
    SAME(first_seq);
    SAME(last_seq);
    SAME(number);
    SAME(schema_version);
    SAME(rows);
    SAME(tombstones);
    SAME(bytes);
    SAME(checksum);
    SAME(created_us);
    SAME(n_groups);
    SAME(n_cols);
    assert_string_equal(back.storage_id, s.storage_id);
    assert_string_equal(back.path, s.path);
    assert_memory_equal(back.group_ends, ends, sizeof(ends));
    assert_memory_equal(back.parts, parts, sizeof(parts));
    for (size_t i = 0; i < s.n_cols; i++) {
        SAME(cols[i].column_id);
        SAME(cols[i].nulls);
        assert_same_value(&back.cols[i].min, &s.cols[i].min);
        assert_same_value(&back.cols[i].max, &s.cols[i].max);
    }
    kl_buf_deinit(&record);
    kl_arena_deinit(&arena);
}

/* Checks that truncated, overlong or inconsistent records are rejected, and that random corruption is handled
 * safely. */
static void corrupt_records_are_rejected(void **state) {
    struct kl_segment_col cols[16];
    struct kl_segment s = example(cols), back;
    struct kl_arena arena = {0};
    struct kl_buf record = {0}, again = {0};
    kl_segment_encode(&s, &record);
    for (size_t n = 0; n < record.len; n++) {
        char *copy = kl_xmalloc(n + 1); /* a separate allocation, so that a sanitizer detects reads past the end */
        memcpy(copy, record.data, n);
        assert_int_equal(kl_segment_decode(kl_slice(copy, n), 6000, &arena, &back), KL_E_CORRUPT);
        free(copy);
    }
    kl_buf_putc(&record, 0);
    assert_int_equal(kl_segment_decode(kl_buf_view(&record), 6000, &arena, &back), KL_E_CORRUPT);
    record.len--;
    assert_int_equal(kl_segment_decode(kl_buf_view(&record), 5899, &arena, &back), KL_E_CORRUPT);
    assert_int_equal(kl_segment_decode(kl_buf_view(&record), -1, &arena, &back), KL_E_CORRUPT);
    /* After any other corruption, the record is either rejected or decodes to a segment that can be encoded again. */
    for (int i = 0; i < 20000; i++) {
        size_t at = seeded_below(record.len);
        char was = record.data[at];
        record.data[at] = (char)seeded_u64();
        if (kl_segment_decode(kl_buf_view(&record), 6000, &arena, &back) == KL_OK) {
            kl_buf_clear(&again);
            kl_segment_encode(&back, &again);
            assert_in_range(again.len, 1, record.len);
        }
        record.data[at] = was;
        kl_arena_reset(&arena);
    }
    kl_buf_deinit(&record);
    kl_buf_deinit(&again);
    kl_arena_deinit(&arena);
}

/* Checks that the segment description from kl_parquet_write can be encoded, decoded and then used to read the file. */
static void a_written_segment_has_a_record(void **state) {
    struct kl_parquet *c = cold_new(0);
    struct kl_table *t = every_type("t");
    const char *file = file_in_world("a.parquet");
    struct rows r;
    struct kl_segment s, back;
    struct kl_buf record = {0};
    rows_init(&r, t, 5000);
    OK(write_rows(c, &r, file, &s, &world.err));
    kl_segment_encode(&s, &record);
    assert_int_equal(kl_segment_decode(kl_buf_view(&record), s.last_seq, &r.arena, &back), KL_OK);
    check_rows(c, &r, t, &back, file);
    kl_buf_deinit(&record);
    rows_deinit(&r);
    kl_table_unref(t);
    kl_parquet_free(c);
}

static void expect_manifest(const struct kl_manifest *m, const char *want) {
    struct kl_buf out = {0};
    kl_manifest_json(m, &out);
    assert_true(kl_json_valid(kl_buf_view(&out)));
    kl_buf_putc(&out, 0);
    assert_string_equal(out.data, want);
    kl_buf_deinit(&out);
}

/* Checks the exact JSON of a manifest without segments, and of one with two segments. */
static void manifest(void **state) {
    struct kl_table *t = every_type("t");
    struct kl_segment_col cols[16];
    struct kl_segment s[2] = {example(cols), example(cols)};
    s[0].n_cols = 3;
    s[1].n_cols = 0;
    s[1].first_seq = 6001;
    s[1].last_seq = 7000;
    s[1].number = 4;
    s[1].created_us += 5000000;
    s[1].path = "batch-4.parquet";
    struct kl_manifest m = {.table = t, .now_us = 1800000000000000};
    expect_manifest(&m, "{\"table_id\":\"default.t\",\"user_id\":null,\"version\":0,"
                        "\"created_at\":1800000000000,\"updated_at\":1800000000000,\"segments\":[],"
                        "\"last_sequence_number\":0,\"files\":null,\"vector_indexes\":{}}");
    m.user = KL_S("u\"1");
    m.segments = s;
    m.n_segments = 2;
    expect_manifest(&m, "{\"table_id\":\"default.t\",\"user_id\":\"u\\\"1\",\"version\":5,"
                        "\"created_at\":1700000000123,\"updated_at\":1800000000000,\"segments\":["
                        "{\"id\":\"batch-3.parquet\",\"path\":\"batch-3.parquet\",\"column_stats\":{"
                        "\"1\":{\"min\":\"-9223372036854775808\",\"max\":\"9223372036854775807\",\"null_count\":0},"
                        "\"2\":{\"min\":null,\"max\":null,\"null_count\":7},"
                        "\"5\":{\"min\":\"\",\"max\":\"z\xc3\xb6\\\"\",\"null_count\":1}},"
                        "\"min_seq\":\"100\",\"max_seq\":\"6000\",\"row_count\":4000,\"size_bytes\":4000000,"
                        "\"created_at\":1700000000123,\"schema_version\":2,\"status\":\"committed\"},"
                        "{\"id\":\"batch-4.parquet\",\"path\":\"batch-4.parquet\",\"column_stats\":{},"
                        "\"min_seq\":\"6001\",\"max_seq\":\"7000\",\"row_count\":4000,\"size_bytes\":4000000,"
                        "\"created_at\":1700000005123,\"schema_version\":2,\"status\":\"committed\"}],"
                        "\"last_sequence_number\":4,\"files\":null,\"vector_indexes\":{}}");
    kl_table_unref(t);
}

int main(void) {
#define TEST(name) cmocka_unit_test_setup_teardown(name, world_setup, world_teardown)
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(records_round_trip),
        cmocka_unit_test(corrupt_records_are_rejected),
        TEST(a_written_segment_has_a_record),
        TEST(manifest),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}

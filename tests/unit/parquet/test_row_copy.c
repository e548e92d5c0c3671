/* Tests the row copy of a segment: its rows, when it is omitted, its use of the cache, and corruption. */
#include "helper.h"

#include "parquet/row_copy.h"

#include <fcntl.h>

struct fixture {
    struct kl_parquet *cold;
    struct kl_table *table;
    const char *file;
    struct rows rows;
    struct kl_segment segment;
};

/* Writes a segment of n rows of every type. With `repeat`, the values repeat, so that they compress. */
static void fixture_init(struct fixture *f, size_t cache_bytes, size_t n, bool repeat) {
    *f = (struct fixture){.cold = cold_new(cache_bytes), .table = every_type("t"), .file = file_in_world("a.parquet")};
    rows_init(&f->rows, f->table, n);
    for (size_t i = 20; repeat && i < n; i++) {
        f->rows.rows[i].vals = f->rows.rows[seeded_below(20)].vals;
    }
    OK(write_rows(f->cold, &f->rows, f->file, &f->segment, &world.err));
    f->segment.path = "a.parquet";
}

static void fixture_deinit(struct fixture *f) {
    rows_deinit(&f->rows);
    kl_table_unref(f->table);
    kl_parquet_free(f->cold);
}

static struct kl_parquet_row position_of(const struct fixture *f, size_t i) {
    return (struct kl_parquet_row){i / KL_PARQUET_GROUP_ROWS, f->rows.rows[i].head.seq};
}

/* Reads row i from the cache or the copy, and asserts that it has the bytes that were written. */
static enum kl_rc check_row(const struct fixture *f, size_t i) {
    const struct kl_parquet_row row = position_of(f, i);
    struct kl_block *b = kl_parquet_cached_row(f->cold, &f->segment, row);
    if (b == NULL && seeded_below(2)) {
        const struct kl_parquet_local_read read = {.directory = world.path, .may_block = seeded_below(2)};
        b = kl_parquet_try_copy_block(f->cold, &f->segment, &read, row);
    }
    if (b == NULL) {
        struct kl_parquet_file file = {.path = f->file};
        KL_TRY(kl_parquet_copy_block(f->cold, &f->segment, &file, row, &b, &world.err));
        kl_crypto_reader_free(file.reader);
    }
    struct kl_buf want = {0};
    int64_t seq;
    encode(&f->rows, i, &want);
    assert_true(kl_slice_eq(kl_block_row(b, kl_block_find(b, row.seq), &seq), kl_buf_view(&want)));
    assert_int_equal(seq, row.seq);
    assert_in_range(kl_block_rows(b), 1, 100);
    kl_buf_deinit(&want);
    kl_block_release(b);
    return KL_OK;
}

/* Reads all rows from the copy, in order and at random, and then from the row groups. */
static void both_representations_have_every_row_within_the_cache_limit(void **state) {
    const size_t cache_bytes = 200000;
    struct fixture f;
    struct kl_parquet_stats stats;
    fixture_init(&f, cache_bytes, 5000, true);
    assert_int_not_equal(kl_segment_row_copy(&f.segment), 0);
    for (size_t i = 0; i < f.rows.n; i++) {
        OK(check_row(&f, i));
        OK(check_row(&f, seeded_below(f.rows.n)));
    }
    kl_parquet_stats(f.cold, &stats);
    assert_in_range(stats.cache_bytes, cache_bytes / 2, cache_bytes);
    assert_true(stats.cache_hits > f.rows.n / 2); /* consecutive rows share a block */
    for (int i = 0; i < 100; i++) {
        assert_true(kl_parquet_prefers_copy(f.cold, &f.segment, 2, true)); /* the cache is full */
    }
    check_rows(f.cold, &f.rows, f.table, &f.segment, f.file);
    OK(kl_parquet_verify(&f.segment, f.file, &world.err));
    fixture_deinit(&f);
}

static void a_frequently_read_row_group_is_decoded_if_the_cache_has_space(void **state) {
    struct fixture f;
    size_t misses = 1;
    fixture_init(&f, 64 << 20, 3000, true);
    OK(check_row(&f, 0));
    while (misses < 100 && kl_parquet_prefers_copy(f.cold, &f.segment, 0, true)) {
        misses++;
    }
    assert_int_equal(misses, 16);
    assert_true(kl_parquet_prefers_copy(f.cold, &f.segment, 1, true));
    fixture_deinit(&f);
}

/* Reads row i as one of many, and returns true if its block is cached afterwards. */
static bool is_admitted(const struct fixture *f, size_t i) {
    struct kl_parquet_file file = {.path = f->file, .is_one_of_many = true};
    struct kl_block *b;
    OK(kl_parquet_copy_block(f->cold, &f->segment, &file, position_of(f, i), &b, &world.err));
    kl_crypto_reader_free(file.reader);
    kl_block_release(b);
    b = kl_parquet_cached_row(f->cold, &f->segment, position_of(f, i));
    kl_block_release(b);
    return b != NULL;
}

/* Fills the cache, and then reads many blocks once and one block repeatedly. */
static void a_full_cache_admits_a_sample_and_frequent_blocks(void **state) {
    struct fixture f;
    size_t admitted = 0, reads = 1;
    fixture_init(&f, 200000, 5000, true);
    assert_true(is_admitted(&f, 0));
    for (size_t i = 0; i < 2000; i++) {
        OK(check_row(&f, i));
    }
    for (size_t i = 2100; i < 4000; i += 50) {
        admitted += is_admitted(&f, i);
    }
    assert_in_range(admitted, 1, 19); /* of 38 */
    while (reads < 100 && !is_admitted(&f, 4500)) {
        reads++;
    }
    assert_in_range(reads, 1, 8);
    fixture_deinit(&f);
}

static void a_small_segment_has_no_copy(void **state) {
    struct fixture f;
    fixture_init(&f, 0, 511, true);
    assert_false(kl_parquet_prefers_copy(f.cold, &f.segment, 0, true));
    fixture_deinit(&f);
}

static void rows_that_do_not_compress_have_no_copy(void **state) {
    const struct kl_column_def cols[] = {col("id", KL_TYPE(BIGINT), 1), col("v", KL_TYPE(BYTES), 0)};
    OK(make_table_of(KL_TABLE_USER, "default", "t", cols, KL_LEN(cols), NULL));
    struct fixture f = {.cold = cold_new(0), .table = get_table("default", "t"), .file = file_in_world("a.parquet")};
    rows_init(&f.rows, f.table, 3000);
    for (size_t i = 0; i < f.rows.n; i++) {
        f.rows.rows[i].vals[1] = random_bytes(KL_TYPE(BYTES), 300, &f.rows.arena);
    }
    OK(write_rows(f.cold, &f.rows, f.file, &f.segment, &world.err));
    assert_int_equal(kl_segment_row_copy(&f.segment), 0);
    assert_true(f.segment.bytes < 3000 * 330);
    check_rows(f.cold, &f.rows, f.table, &f.segment, f.file);
    OK(kl_parquet_verify(&f.segment, f.file, &world.err));
    fixture_deinit(&f);
}

/* Writes a segment of n messages, in which the room changes after every `run` of them. */
static void rooms_init(struct fixture *f, size_t cache_bytes, size_t n, size_t rooms, size_t run) {
    const struct kl_column_def cols[] = {
        col("room", KL_TYPE(BIGINT), 1), col("id", KL_TYPE(BIGINT), 2), col("body", KL_TYPE(TEXT), 0)};
    OK(make_table_of(KL_TABLE_USER, "default", "t", cols, KL_LEN(cols), NULL));
    *f = (struct fixture){
        .cold = cold_new(cache_bytes), .table = get_table("default", "t"), .file = file_in_world("a.parquet")};
    rows_init(&f->rows, f->table, n);
    for (size_t i = 0; i < n; i++) {
        f->rows.rows[i].vals[0] = kl_val_i64((int64_t)(i / run % rooms));
        f->rows.rows[i].vals[1] = kl_val_i64((int64_t)i);
        f->rows.rows[i].vals[2] = kl_val_str(KL_T_TEXT, KL_S("The build is green again, so I have merged the change."));
    }
    OK(write_rows(f->cold, &f->rows, f->file, &f->segment, &world.err));
    f->segment.path = "a.parquet";
    assert_int_not_equal(kl_segment_row_copy(&f->segment), 0);
}

/* The segment has two stripes, and its last row group has one row. */
static void a_sorted_copy_has_the_rows_of_a_room_in_few_blocks(void **state) {
    const size_t n = 66 * KL_PARQUET_GROUP_ROWS + 1, rooms = 100;
    struct fixture f;
    struct kl_parquet_stats stats;
    rooms_init(&f, 64 << 20, n, rooms, 1);
    assert_true(kl_segment_has_sorted_copy(&f.segment));
    for (size_t i = 7; i < n; i += rooms) {
        OK(check_row(&f, i));
    }
    kl_parquet_stats(f.cold, &stats);
    assert_in_range(stats.cache_misses, 1, n / rooms / 5);

    for (size_t i = 0; i < n; i++) {
        OK(check_row(&f, i));
    }
    for (size_t i = 1; i < n; i += 97) { /* a _seq without a row gets some block */
        const struct kl_parquet_row absent = {i / KL_PARQUET_GROUP_ROWS, f.rows.rows[i].head.seq - 1};
        struct kl_block *b = kl_parquet_cached_row(f.cold, &f.segment, absent);
        assert_non_null(b);
        kl_block_release(b);
    }
    check_rows(f.cold, &f.rows, f.table, &f.segment, f.file);
    fixture_deinit(&f);
}

static void rows_that_were_written_together_are_not_sorted(void **state) {
    struct fixture f;
    rooms_init(&f, 0, 5000, 100, 10);
    assert_false(kl_segment_has_sorted_copy(&f.segment));
    for (size_t i = 0; i < f.rows.n; i += 7) {
        OK(check_row(&f, i));
    }
    fixture_deinit(&f);
}

/* Checks that a corrupt byte anywhere in the copy fails some reads, and never yields a wrong row. */
static void check_corruption(struct fixture f) {
    const struct kl_segment_part *parts = f.segment.parts;
    uint64_t start = 4 + parts[0].bytes;
    uint64_t end = f.segment.bytes - 8 - parts[1].footer_bytes - parts[0].footer_bytes - 1 - parts[1].bytes;
    int fd = open(f.file, O_RDWR);
    for (uint64_t step = 0; step <= 20; step++) {
        off_t at = (off_t)(start + step * (end - 1 - start) / 20);
        char byte;
        size_t failures = 0;
        assert_int_equal(pread(fd, &byte, 1, at), 1);
        assert_int_equal(pwrite(fd, &(char){(char)(byte ^ 4)}, 1, at), 1);
        for (size_t i = 0; i < f.rows.n; i++) {
            enum kl_rc rc = check_row(&f, i);
            assert_true(rc == KL_OK || rc == KL_E_CORRUPT);
            failures += rc != KL_OK;
        }
        assert_true(failures > 0);
        assert_int_equal(kl_parquet_verify(&f.segment, f.file, &world.err), KL_E_CORRUPT);
        assert_int_equal(pwrite(fd, &byte, 1, at), 1);
    }
    close(fd);
    unlink(f.file);
    kl_parquet_close_files(f.cold);
    assert_int_equal(check_row(&f, 0), KL_E_NOT_FOUND);
    fixture_deinit(&f);
}

static void corruption_is_detected(void **state) {
    struct fixture f;
    fixture_init(&f, 0, 600, true);
    check_corruption(f);
}

static void corruption_of_a_sorted_copy_is_detected(void **state) {
    struct fixture f;
    rooms_init(&f, 0, 600, 20, 1);
    assert_true(kl_segment_has_sorted_copy(&f.segment));
    check_corruption(f);
}

int main(void) {
#define TEST(name) cmocka_unit_test_setup_teardown(name, world_setup, world_teardown)
    const struct CMUnitTest tests[] = {
        TEST(both_representations_have_every_row_within_the_cache_limit),
        TEST(a_frequently_read_row_group_is_decoded_if_the_cache_has_space),
        TEST(a_full_cache_admits_a_sample_and_frequent_blocks),
        TEST(a_small_segment_has_no_copy),
        TEST(rows_that_do_not_compress_have_no_copy),
        TEST(a_sorted_copy_has_the_rows_of_a_room_in_few_blocks),
        TEST(rows_that_were_written_together_are_not_sorted),
        TEST(corruption_is_detected),
        TEST(corruption_of_a_sorted_copy_is_detected),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}

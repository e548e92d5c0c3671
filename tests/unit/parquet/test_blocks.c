/* Tests the decoded blocks of a segment: row lookup, the block cache and its eviction, and concurrent readers. */
#include "helper.h"

#include <pthread.h>

/* Checks that kl_block_find returns the position of the first row whose _seq is at least the given one. */
static void rows_are_found_by_seq(void **state) {
    struct kl_parquet *c = cold_new(0);
    struct kl_table *t = every_type("t");
    const char *file = file_in_world("a.parquet");
    struct rows r;
    struct kl_segment s;
    struct kl_block *b;
    rows_init(&r, t, 3000);
    OK(write_rows(c, &r, file, &s, &world.err));
    OK(kl_parquet_block(c, t, &s, file, 1, &b, &world.err));
    assert_int_equal(kl_block_rows(b), 3000 - 2048);
    assert_int_equal(kl_block_find(b, 0), 0);
    assert_int_equal(kl_block_find(b, s.last_seq + 1), kl_block_rows(b));
    for (size_t i = 0; i < kl_block_rows(b); i++) {
        int64_t seq = r.rows[2048 + i].head.seq;
        assert_int_equal(kl_block_find(b, seq), i);
        assert_int_equal(kl_block_find(b, seq + 1), i + 1);
    }
    kl_block_ref(b);
    kl_block_release(b);
    kl_block_release(b);
    kl_block_release(NULL);
    rows_deinit(&r);
    kl_table_unref(t);
    kl_parquet_free(c);
}

static size_t n_cached(struct kl_parquet *c, const struct kl_segment *s) {
    size_t n = 0;
    for (size_t g = 0; g < s->n_groups; g++) {
        struct kl_block *b = kl_parquet_cached(c, s, g);
        n += b != NULL;
        kl_block_release(b);
    }
    return n;
}

/* Checks that the cache evicts the least recently used block, and that an evicted block stays valid while it is
 * referenced. */
static void the_cache_evicts_the_least_recently_used_block(void **state) {
    struct kl_parquet *c = cold_new(0);
    struct kl_table *t = every_type("t");
    const char *file = file_in_world("a.parquet");
    struct rows r;
    struct kl_segment s;
    struct kl_parquet_stats stats;
    struct kl_block *b;
    rows_init(&r, t, 8 * 2048);
    OK(write_rows(c, &r, file, &s, &world.err));
    OK(kl_parquet_block(c, t, &s, file, 0, &b, &world.err));
    assert_null(kl_parquet_cached(c, &s, 0)); /* with a cache size of 0, nothing is cached */
    size_t cache_bytes = kl_block_bytes(b) * 7 / 2;
    kl_block_release(b);
    kl_parquet_free(c);
    c = cold_new(cache_bytes);
    for (size_t g = 0; g < 3; g++) {
        OK(kl_parquet_block(c, t, &s, file, g, &b, &world.err));
        kl_block_release(b);
    }
    assert_int_equal(n_cached(c, &s), 3);
    struct kl_block *held = kl_parquet_cached(c, &s, 0);
    assert_non_null(held);
    OK(kl_parquet_block(c, t, &s, file, 5, &b, &world.err));
    kl_block_release(b);
    kl_parquet_stats(c, &stats);
    assert_in_range(stats.cache_bytes, 1, cache_bytes);
    assert_int_equal(stats.cache_misses, 4);
    assert_int_equal(stats.cache_hits, 4);
    assert_null(kl_parquet_cached(c, &s, 1)); /* the least recently used block was evicted */
    b = kl_parquet_cached(c, &s, 0);
    assert_ptr_equal(b, held);
    kl_block_release(b);
    /* A file with the same path but another checksum or storage does not match the cached block. */
    struct kl_segment other = s;
    other.checksum++;
    assert_null(kl_parquet_cached(c, &other, 0));
    other = s;
    other.storage_id = "s3";
    assert_null(kl_parquet_cached(c, &other, 0));
    /* A block that is still referenced remains valid after its eviction. */
    for (size_t g = 1; g < s.n_groups; g++) {
        OK(kl_parquet_block(c, t, &s, file, g, &b, &world.err));
        kl_block_release(b);
    }
    assert_null(kl_parquet_cached(c, &s, 0));
    int64_t seq;
    struct kl_buf want = {0};
    encode(&r, 7, &want);
    assert_true(kl_slice_eq(kl_block_row(held, 7, &seq), kl_buf_view(&want)));
    kl_buf_deinit(&want);
    kl_block_release(held);
    rows_deinit(&r);
    kl_table_unref(t);
    kl_parquet_free(c);
}

struct reader {
    pthread_t thread;
    struct kl_parquet *cold;
    const struct kl_table *table;
    const struct kl_segment *segment;
    const char *file;
    const struct rows *rows;
    uint64_t seed;
    const char *failed;
};

static const char *read_one(struct reader *r, size_t group, struct kl_buf *want) {
    struct kl_block *b = kl_parquet_cached(r->cold, r->segment, group);
    struct kl_err err = {0};
    if (!b && kl_parquet_block(r->cold, r->table, r->segment, r->file, group, &b, &err) != KL_OK) {
        return "cannot read a block";
    }
    size_t i = kl_block_rows(b) / 2, at = group * KL_PARQUET_GROUP_ROWS + i;
    int64_t seq;
    struct kl_slice row = kl_block_row(b, i, &seq);
    kl_buf_clear(want);
    KL_MUST(kl_row_encode(r->table->layout, &r->rows->rows[at].head, r->rows->rows[at].vals, want, NULL) == KL_OK);
    bool same = kl_slice_eq(row, kl_buf_view(want));
    kl_block_release(b);
    return same ? NULL : "a row differs from the row written";
}

static void *read_many(void *p) {
    struct reader *r = p;
    struct kl_buf want = {0};
    for (int i = 0; i < 200 && !r->failed; i++) {
        r->seed = r->seed * 6364136223846793005u + 1442695040888963407u;
        r->failed = read_one(r, (r->seed >> 33) % r->segment->n_groups, &want);
    }
    kl_buf_deinit(&want);
    return NULL;
}

/* Checks eight concurrent readers with a cache that is too small for all blocks, while another segment is being
 * written. */
static void many_readers(void **state) {
    enum { READERS = 8 };
    struct kl_parquet *c = cold_new(0);
    struct kl_table *t = every_type("t");
    const char *file = file_in_world("a.parquet");
    struct rows r, more;
    struct kl_segment s, second;
    struct kl_block *b;
    rows_init(&r, t, 6 * 2048);
    rows_init(&more, t, 4000);
    OK(write_rows(c, &r, file, &s, &world.err));
    OK(kl_parquet_block(c, t, &s, file, 0, &b, &world.err));
    size_t cache_bytes = kl_block_bytes(b) * 7 / 2;
    kl_block_release(b);
    kl_parquet_free(c);
    c = cold_new(cache_bytes);
    struct reader readers[READERS];
    for (int i = 0; i < READERS; i++) {
        readers[i] =
            (struct reader){.cold = c, .table = t, .segment = &s, .file = file, .rows = &r, .seed = seeded_u64()};
        assert_int_equal(pthread_create(&readers[i].thread, NULL, read_many, &readers[i]), 0);
    }
    OK(write_rows(c, &more, file_in_world("b.parquet"), &second, &world.err));
    for (int i = 0; i < READERS; i++) {
        pthread_join(readers[i].thread, NULL);
        if (readers[i].failed) {
            fail_msg("%s", readers[i].failed);
        }
    }
    check_rows(c, &more, t, &second, file_in_world("b.parquet"));
    rows_deinit(&r);
    rows_deinit(&more);
    kl_table_unref(t);
    kl_parquet_free(c);
}

int main(void) {
#define TEST(name) cmocka_unit_test_setup_teardown(name, world_setup, world_teardown)
    const struct CMUnitTest tests[] = {
        TEST(rows_are_found_by_seq),
        TEST(the_cache_evicts_the_least_recently_used_block),
        TEST(many_readers),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}

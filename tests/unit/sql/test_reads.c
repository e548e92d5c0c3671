/* Tests read sets by comparing them with the rows that they cover. The value domain is small enough to enumerate every
 * row. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <cmocka.h>

#include "../base/seeded.h"
#include "sql/exec/reads.h"

#define KEYS 3
#define VALUES 12

static void add_read(struct kl_reads *r, uint32_t table, uint64_t key, uint64_t lo, uint64_t hi) {
    KL_GROW(r->all, r->cap, r->n + 1);
    r->all[r->n++] = (struct kl_read){.columns = {table, 1, 1, {0}, 1}, .key = key, .lo = lo, .hi = hi};
}

/* Returns a bitmap of the rows of table 1 that the read set covers. */
static uint64_t rows_of(const struct kl_read *reads, size_t n) {
    uint64_t rows = 0;
    for (size_t i = 0; i < n; i++) {
        for (uint64_t at = reads[i].lo; reads[i].columns.table == 1 && at <= reads[i].hi; at++) {
            rows |= UINT64_C(1) << (reads[i].key * VALUES + at);
        }
    }
    return rows;
}

static const struct kl_read *random_reads(struct kl_reads *r, size_t most, size_t *ret_n) {
    *r = (struct kl_reads){0};
    for (size_t n = seeded_below(most); n > 0; n--) {
        add_read(r, 1 + (uint32_t)seeded_below(2), seeded_below(KEYS), seeded_below(VALUES), seeded_below(VALUES));
    }
    uint64_t noted = rows_of(r->all, r->n);
    kl_reads_finish(r);
    const struct kl_read *reads = kl_reads_for_table(r, 1, ret_n);
    assert_int_equal(rows_of(reads, *ret_n), noted);
    for (size_t i = 1; i < *ret_n; i++) {
        assert_true(reads[i - 1].key < reads[i].key || reads[i - 1].hi < reads[i].lo);
    }
    return reads;
}

/* Checks that merging ranges preserves the covered rows, and that kl_reads_cover never reports coverage incorrectly. */
static void merged_and_covered(void **state) {
    size_t covered = 0;
    for (int i = 0; i < 20000; i++) {
        struct kl_reads x, y;
        size_t n_a, n_b;
        const struct kl_read *a = random_reads(&x, 40, &n_a), *b = random_reads(&y, 8, &n_b);
        assert_true(kl_reads_cover(a, n_a, a, n_a));
        if (kl_reads_cover(a, n_a, b, n_b)) {
            assert_int_equal(rows_of(b, n_b) & ~rows_of(a, n_a), 0);
            covered += n_b > 0;
        }
        kl_reads_deinit(&x);
        kl_reads_deinit(&y);
    }
    assert_true(covered > 100);
}

static void too_many_reads_become_a_whole_table_read(void **state) {
    struct kl_reads r = {0};
    const struct kl_read whole = kl_reads_whole_table(1);
    size_t n;
    for (uint64_t key = 0; key < 2000; key++) {
        add_read(&r, 1, key, 0, 1);
        add_read(&r, 2, key % 5, 0, 1);
    }
    kl_reads_finish(&r);
    assert_int_equal(kl_reads_cmp(kl_reads_for_table(&r, 1, &n), &whole), 0);
    assert_int_equal(n, 1);
    kl_reads_for_table(&r, 2, &n);
    assert_int_equal(n, 5);
    kl_reads_deinit(&r);
}

int main(void) {
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(merged_and_covered),
        cmocka_unit_test(too_many_reads_become_a_whole_table_read),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}

/* Tests counters and histograms: bucket bounds, sums, and reading while other threads update them. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <cmocka.h>

#include "base/base.h"

#include <pthread.h>

#define LAST KL_HISTOGRAM_BOUNDS /* index of the overflow bucket, which has no upper bound */
#define FIRST_NS ((int64_t)KL_HISTOGRAM_FIRST_NS)

/* Returns the index of the bucket that holds the histogram's only observation. */
static int bucket_of(const struct kl_histogram *h) {
    struct kl_histogram_sum sum = {0};
    int found = -1;
    kl_histogram_add(h, &sum);
    assert_int_equal(sum.count, 1);
    for (int i = 0; i <= LAST; i++) {
        found = sum.buckets[i] == 1 ? i : found;
    }
    return found;
}

static int bucket_of_ns(int64_t ns) {
    struct kl_histogram h = {0};
    kl_histogram_ns(&h, ns);
    assert_int_equal(h.sum, KL_MAX(ns, 0));
    return bucket_of(&h);
}

static int bucket_of_size(uint64_t n) {
    struct kl_histogram h = {0};
    kl_histogram_size(&h, n);
    assert_int_equal(h.sum, n);
    return bucket_of(&h);
}

static void a_bound_belongs_to_its_bucket(void **state) {
    (void)state;
    assert_int_equal(bucket_of_ns(INT64_MIN), 0);
    assert_int_equal(bucket_of_ns(0), 0);
    assert_int_equal(bucket_of_ns(1), 0);
    assert_int_equal(bucket_of_size(0), 0);
    for (int i = 0; i < LAST; i++) {
        assert_int_equal(bucket_of_ns(FIRST_NS << i), i);
        assert_int_equal(bucket_of_ns((FIRST_NS << i) + 1), i + 1);
        assert_int_equal(bucket_of_size((uint64_t)1 << i), i);
        assert_int_equal(bucket_of_size(((uint64_t)1 << i) + 1), i + 1);
    }
    assert_int_equal(bucket_of_ns(INT64_MAX), LAST);
    assert_int_equal(bucket_of_size(UINT64_MAX), LAST);
}

static void sums_of_several_histograms(void **state) {
    (void)state;
    struct kl_histogram a = {0}, b = {0};
    struct kl_histogram_sum sum = {0};
    kl_histogram_size(&a, 1);
    kl_histogram_size(&a, 3);
    kl_histogram_size(&b, 4);
    kl_histogram_add(&a, &sum);
    kl_histogram_add(&b, &sum);
    assert_int_equal(sum.count, 3);
    assert_int_equal(sum.sum, 8);
    assert_int_equal(sum.buckets[0], 1);
    assert_int_equal(sum.buckets[2], 2);
}

/* ---- threads ---- */

#define THREADS 4
#define ROUNDS 300000

static struct kl_histogram histograms[THREADS];
static _Atomic uint64_t counters[THREADS];
static _Atomic int running;

static void *observe(void *arg) {
    size_t me = (size_t)arg;
    for (uint64_t i = 0; i < ROUNDS; i++) {
        kl_histogram_size(&histograms[me], i % 8 + 1);
        kl_count(&counters[me], 2);
    }
    running--;
    return NULL;
}

static void read_all(struct kl_histogram_sum *ret) {
    *ret = (struct kl_histogram_sum){0};
    for (size_t i = 0; i < THREADS; i++) {
        kl_histogram_add(&histograms[i], ret);
    }
}

/* Checks that a concurrent reader never sees a count decrease, and that no update is lost. */
static void concurrent_counts_are_complete_and_monotonic(void **state) {
    (void)state;
    pthread_t threads[THREADS];
    struct kl_histogram_sum before = {0}, now;
    running = THREADS;
    for (size_t i = 0; i < THREADS; i++) {
        assert_int_equal(pthread_create(&threads[i], NULL, observe, (void *)i), 0);
    }
    while (running > 0) {
        uint64_t total = 0;
        read_all(&now);
        for (size_t i = 0; i <= LAST; i++) {
            assert_true(now.buckets[i] >= before.buckets[i]);
            total += now.buckets[i];
        }
        assert_int_equal(now.count, total);
        assert_true(now.sum >= before.sum);
        before = now;
    }
    for (size_t i = 0; i < THREADS; i++) {
        pthread_join(threads[i], NULL);
        assert_int_equal(counters[i], 2 * ROUNDS);
    }
    read_all(&now);
    assert_int_equal(now.count, THREADS * ROUNDS);
    assert_int_equal(now.sum, THREADS * ROUNDS / 8 * 36);
    assert_int_equal(now.buckets[0], THREADS * ROUNDS / 8);     /* counts the observed value 1 */
    assert_int_equal(now.buckets[3], THREADS * ROUNDS / 8 * 4); /* counts the observed values 5 to 8 */
}

int main(void) {
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(a_bound_belongs_to_its_bucket),
        cmocka_unit_test(sums_of_several_histograms),
        cmocka_unit_test(concurrent_counts_are_complete_and_monotonic),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}

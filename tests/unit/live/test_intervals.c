/* Tests the interval index and the intrusive hash table against simple models, and the mapping of values to
 * order-preserving integers. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <cmocka.h>

#include "../base/seeded.h"
#include "live/registry.h"

#include <math.h>
#include <stdlib.h>

static uint32_t below(uint32_t n) { return (uint32_t)seeded_below(n); }

/* ---- intervals ---- */

#define N 6000 /* enough to fill several blocks of the interval index */
struct interval {
    uint64_t lo, hi;
    bool in;
    unsigned found;
};
static struct interval intervals[N];
static char groups[N]; /* placeholders whose addresses identify the intervals */

static void found(void *ctx, void *f) {
    (void)ctx;
    intervals[(char *)f - groups].found++;
}

static void check_point(const struct kl_intervals *t, uint64_t at) {
    for (int i = 0; i < N; i++) {
        intervals[i].found = 0;
    }
    kl_intervals_find(t, at, found, NULL);
    for (int i = 0; i < N; i++) {
        bool want = intervals[i].in && intervals[i].lo <= at && at <= intervals[i].hi;
        assert_int_equal(intervals[i].found, want);
    }
}

/* Adds and removes random intervals, and checks that a lookup finds exactly the intervals that contain the point. */
static void intervals_that_contain_a_point(void **state) {
    (void)state;
    struct kl_intervals t = {0};
    size_t n = 0;
    for (int step = 0; step < 40000; step++) {
        struct interval *x = &intervals[step < N / 2 ? (uint32_t)step : below(N)];
        void *f = &groups[x - intervals];
        if (x->in) {
            kl_intervals_remove(&t, x->lo, f);
            n--;
        } else {
            if (step < N / 2) {
                x->lo = (uint64_t)step / 3;
            } else {
                x->lo = below(10) == 0 ? 0 : below(1000);
            }
            if (below(10) == 0) {
                x->hi = UINT64_MAX;
            } else {
                x->hi = x->lo + below(below(2) ? 5 : 1000);
            }
            kl_intervals_add(&t, x->lo, x->hi, f);
            n++;
        }
        x->in = !x->in;
        if (step % 20 == 0) {
            check_point(&t, below(1100));
        }
    }
    check_point(&t, 0);
    check_point(&t, UINT64_MAX);
    for (int i = 0; i < N; i++) {
        if (intervals[i].in) {
            kl_intervals_remove(&t, intervals[i].lo, &groups[i]);
            intervals[i].in = false;
            n--;
        }
        if (i % 100 == 0) {
            check_point(&t, below(1100));
        }
    }
    assert_int_equal(n, 0);
    assert_int_equal(t.n_blocks, 0);
    kl_intervals_deinit(&t);
}

/* ---- intrusive hash table ---- */

/* Adds and removes random links, and checks that lookup and iteration find exactly the links that are in the table. */
static void links(void **state) {
    (void)state;
    static struct kl_live__map_link all[500];
    static bool in[500];
    struct kl_live__map t = {0};
    uint32_t n = 0;
    for (int step = 0; step < 50000; step++) {
        uint32_t i = below(500);
        if (in[i]) {
            kl_live__map_remove(&t, &all[i]);
            n--;
        } else if (step < 40000) {
            all[i].hash = below(300); /* the small range causes hash collisions */
            kl_live__map_add(&t, &all[i]);
            n++;
        } else {
            continue;
        }
        in[i] = !in[i];
        assert_int_equal(t.n, n);
        struct kl_live__map_link *at = kl_live__map_first(&t, all[i].hash);
        while (at != NULL && at != &all[i]) {
            at = at->next;
        }
        assert_true((at != NULL) == in[i]);
    }
    uint32_t seen = 0;
    for (struct kl_live__map_link *at = kl_live__map_next(&t, NULL); at != NULL; at = kl_live__map_next(&t, at)) {
        assert_true(in[at - all]);
        seen++;
    }
    assert_int_equal(seen, n);
    kl_live__map_deinit(&t);
}

/* ---- order-preserving integers ---- */

/* Checks that kl_value_order never contradicts kl_val_cmp for doubles, strings, UUIDs, integers and decimals. */
static void order_follows_comparison(void **state) {
    (void)state;
    static const double doubles[] = {-1e300, -2.5, -1e-300, -0.0, 0.0, 1e-300, 1, 2.5, 1e300};
    static const char *const texts[] = {"", "a", "ab", "abcdefgh", "abcdefghi", "b", "\xc3\xa4"};
    static const uint8_t types[] = {KL_T_TEXT, KL_T_BYTES};
    struct kl_val a, b;
    for (size_t i = 1; i < KL_LEN(doubles); i++) {
        a = kl_val_double(doubles[i - 1]);
        b = kl_val_double(doubles[i]);
        assert_true(kl_value_order(&a) <= kl_value_order(&b));
        assert_true((kl_val_cmp(&a, &b) == 0) == (kl_value_order(&a) == kl_value_order(&b)));
    }
    a = kl_val_double(NAN);
    assert_true(kl_value_order(&a) > kl_value_order(&b));
    for (size_t i = 1; i < KL_LEN(texts); i++) {
        for (size_t k = 0; k < KL_LEN(types); k++) {
            a = kl_val_str(types[k], kl_slice_str(texts[i - 1]));
            b = kl_val_str(types[k], kl_slice_str(texts[i]));
            assert_true(kl_value_order(&a) <= kl_value_order(&b));
        }
    }
    /* UUIDs are ordered by their bytes, not by their addresses */
    static const char uuids[] = "\x02...............\x01...............";
    a = kl_val_str(KL_T_UUID, kl_slice(uuids + 16, 16));
    b = kl_val_str(KL_T_UUID, kl_slice(uuids, 16));
    assert_true(kl_value_order(&a) < kl_value_order(&b));
    for (int i = 0; i < 10000; i++) {
        a = kl_val_i64((int64_t)seeded_u64() >> below(60));
        b = kl_val_i64((int64_t)seeded_u64() >> below(60));
        int c = kl_val_cmp(&a, &b);
        assert_true(
            c == 0 ? kl_value_order(&a) == kl_value_order(&b) : (c < 0) == (kl_value_order(&a) < kl_value_order(&b)));
        a = kl_val_decimal((int64_t)seeded_u64() >> below(60), 4);
        b = kl_val_decimal((int64_t)seeded_u64() >> below(60), 4);
        c = kl_val_cmp(&a, &b);
        assert_true(c < 0 ? kl_value_order(&a) <= kl_value_order(&b) : kl_value_order(&a) >= kl_value_order(&b));
    }
}

int main(void) {
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(intervals_that_contain_a_point),
        cmocka_unit_test(links),
        cmocka_unit_test(order_follows_comparison),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}

/* Compares vector distances with a scalar computation in double precision, for aligned and unaligned vectors of every
 * length from 1 to 200, which covers the SIMD block boundaries. */
#include "types/types.h"

#include <math.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stdlib.h>

#include <cmocka.h>

/* Returns the expected distance between `a` and `b`, computed in double precision. */
static double reference_distance(enum kl_metric m, const float *a, const float *b, size_t n) {
    double ab = 0, aa = 0, bb = 0, dd = 0;
    for (size_t i = 0; i < n; i++) {
        ab += (double)a[i] * b[i];
        aa += (double)a[i] * a[i];
        bb += (double)b[i] * b[i];
        dd += ((double)a[i] - b[i]) * ((double)a[i] - b[i]);
    }
    if (m == KL_METRIC_L2) {
        return sqrt(dd);
    }
    if (m == KL_METRIC_DOT) {
        return -ab;
    }
    return aa == 0 || bb == 0 ? 1 : 1 - ab / sqrt(aa * bb);
}

/* Checks each metric on random vectors with varying lengths and byte offsets. */
static void every_length_and_alignment(void **state) {
    static char buffers[2][4096];
    (void)state;
    for (size_t n = 1; n <= 200; n++) {
        float a[200], b[200];
        for (size_t i = 0; i < n; i++) {
            a[i] = (float)drand48() - 0.5F;
            b[i] = (float)drand48() - 0.5F;
        }
        char *x = buffers[0] + n % 5, *y = buffers[1] + n % 7;
        memcpy(x, a, n * sizeof(float));
        memcpy(y, b, n * sizeof(float));
        for (enum kl_metric m = KL_METRIC_COSINE; m <= KL_METRIC_DOT; m++) {
            double is = kl_distance(m, x, y, n), want = reference_distance(m, a, b, n);
            if (fabs(is - want) > 1e-5) {
                fail_msg("metric %d of %zu floats is %g, not %g", m, n, is, want);
            }
        }
    }
}

static void squares_outside_the_float_range(void **state) {
    static const float sizes[] = {1e-30F, 1e-20F, 1, 1e15F, 1e25F};
    (void)state;
    for (size_t i = 0; i < KL_LEN(sizes); i++) {
        float a[40] = {3 * sizes[i]}, b[40] = {0, 4 * sizes[i]}, none[40] = {0};
        assert_true(fabs(kl_distance(KL_METRIC_L2, a, b, 40) / sizes[i] - 5) < 1e-5);
        assert_true(fabs(kl_distance(KL_METRIC_COSINE, a, b, 40) - 1) < 1e-6);
        assert_true(fabs(kl_distance(KL_METRIC_COSINE, a, a, 40)) < 1e-6);
        assert_true(kl_distance(KL_METRIC_COSINE, a, none, 40) == 1);
        assert_true(kl_distance(KL_METRIC_DOT, a, b, 40) == 0);
    }
}

int main(void) {
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(every_length_and_alignment), cmocka_unit_test(squares_outside_the_float_range)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}

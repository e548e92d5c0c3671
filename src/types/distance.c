/* Distances between EMBEDDING values, which are arrays of floats that need not be aligned.
 *
 * Sums are computed in single precision, eight or more elements at a time, with the widest SIMD instructions that the
 * CPU supports. If a sum leaves the range of a float (elements around 1e19, or all below 1e-19), it is recomputed in
 * double precision. Scans, indexes and DuckDB all use these functions, so that they return the same results. */
#include "types/types.h"

#include <float.h>
#include <math.h>

#if defined(__x86_64__) && !defined(__clang__) && !defined(__SANITIZE_ADDRESS__) && !defined(__SANITIZE_THREAD__)
#define WIDEST __attribute__((target_clones("arch=x86-64-v4", "arch=x86-64-v3", "default")))
#else
/* Compile a single version, without target_clones: arm64 has only one vector width, and sanitizers are not initialized
 * yet when the ifunc resolver runs. */
#define WIDEST
#endif

#define LANES 8
#define CHAINS 4 /* number of independent accumulators, so that additions can overlap */
#define STEP (LANES * CHAINS)
/* Prefetch distance in floats; the hardware prefetcher does not reach as far, and stops at page boundaries. */
#define AHEAD 512
typedef float lanes __attribute__((vector_size(LANES * sizeof(float))));
typedef float loose_lanes __attribute__((vector_size(LANES * sizeof(float)), aligned(1), may_alias));
typedef float loose_float __attribute__((aligned(1), may_alias));

struct sums {
    float ab, aa, bb;
};

#define LOAD(from, i) (*(const loose_lanes *)((const loose_float *)(from) + (i)))

/* The loop that all three metrics share. TERMS adds the contribution of the SIMD vectors x and y to accumulator k, and
 * TAIL does the same for the remaining single elements. The loop prefetches `ahead` floats beyond the current position
 * in a. */
#define EACH_PAIR(TERMS, TAIL)                                                                                         \
    size_t i = 0;                                                                                                      \
    for (; i + STEP <= n; i += STEP) {                                                                                 \
        __builtin_prefetch((const loose_float *)a + i + ahead);                                                        \
        __builtin_prefetch((const loose_float *)a + i + ahead + STEP / 2);                                             \
        _Pragma("GCC unroll 4") for (size_t k = 0; k < CHAINS; k++) {                                                  \
            lanes x = LOAD(a, i + k * LANES), y = LOAD(b, i + k * LANES);                                              \
            TERMS                                                                                                      \
        }                                                                                                              \
    }                                                                                                                  \
    for (; i < n; i++) {                                                                                               \
        float x = ((const loose_float *)a)[i], y = ((const loose_float *)b)[i];                                        \
        TAIL                                                                                                           \
    }

static inline float total(const lanes *s) {
    lanes all = (s[0] + s[1]) + (s[2] + s[3]);
    return ((all[0] + all[4]) + (all[1] + all[5])) + ((all[2] + all[6]) + (all[3] + all[7]));
}

/* Computes the inner products a·b, a·a and b·b in one pass, for the cosine distance. */
WIDEST static struct sums products(const void *a, const void *b, size_t n, size_t ahead) {
    lanes ab[CHAINS] = {0}, aa[CHAINS] = {0}, bb[CHAINS] = {0};
    struct sums s = {0};
    EACH_PAIR(
        {
            ab[k] += x * y;
            aa[k] += x * x;
            bb[k] += y * y;
        },
        {
            s.ab += x * y;
            s.aa += x * x;
            s.bb += y * y;
        })
    return (struct sums){s.ab + total(ab), s.aa + total(aa), s.bb + total(bb)};
}

WIDEST static float dot(const void *a, const void *b, size_t n, size_t ahead) {
    lanes ab[CHAINS] = {0};
    float s = 0;
    EACH_PAIR({ ab[k] += x * y; }, { s += x * y; })
    return s + total(ab);
}

WIDEST static float squares(const void *a, const void *b, size_t n, size_t ahead) {
    lanes dd[CHAINS] = {0};
    float s = 0;
    EACH_PAIR(
        {
            lanes d = x - y;
            dd[k] += d * d;
        },
        { s += (x - y) * (x - y); })
    return s + total(dd);
}

/* Computes the distance in double precision, for vectors whose single-precision sums overflow or underflow. */
static double distance_in_double(enum kl_metric m, const loose_float *a, const loose_float *b, size_t n) {
    double ab = 0, aa = 0, bb = 0, dd = 0;
    for (size_t i = 0; i < n; i++) {
        double x = a[i], y = b[i];
        ab += x * y;
        aa += x * x;
        bb += y * y;
        dd += (x - y) * (x - y);
    }
    if (m == KL_METRIC_L2) {
        return sqrt(dd);
    }
    if (m == KL_METRIC_DOT) {
        return 0 - ab;
    }
    return aa == 0 || bb == 0 ? 1 : 1 - ab / sqrt(aa * bb);
}

/* Returns true if a single-precision sum has not overflowed, and is not so small that its terms have lost precision. */
static bool is_accurate(float square) { return square > FLT_MIN * 1e8F && square <= FLT_MAX; }

static inline double distance(enum kl_metric m, const void *a, const void *b, size_t dim, size_t ahead) {
    if (m == KL_METRIC_COSINE) {
        struct sums s = products(a, b, dim, ahead);
        double d = is_accurate(s.aa) && is_accurate(s.bb) ? 1 - (double)s.ab / sqrt((double)s.aa * (double)s.bb)
                                                          : distance_in_double(m, a, b, dim);
        return d < 0 ? 0 : KL_MIN(d, 2.0); /* rounding errors can leave the range */
    }
    float s = m == KL_METRIC_L2 ? squares(a, b, dim, ahead) : dot(a, b, dim, ahead);
    if (!is_accurate(fabsf(s))) {
        return distance_in_double(m, a, b, dim);
    }
    return m == KL_METRIC_L2 ? sqrt((double)s) : 0 - (double)s;
}

double kl_distance(enum kl_metric m, const void *a, const void *b, size_t dim) { return distance(m, a, b, dim, 0); }

double kl_distance_in_scan(enum kl_metric m, const void *a, const void *b, size_t dim) {
    return distance(m, a, b, dim, AHEAD);
}

/* Ordering, equality and hashing of values.
 *
 * Numbers of different types are compared exactly: first the integer parts, then the fractions. A decimal and a binary
 * fraction are compared bit by bit, which terminates because the binary one is finite. The order is therefore
 * transitive over any mix of integers, decimals and floats, which a comparison through double would not be. NaN is
 * greater than every number and equal to itself, and -0 equals 0. Points in time are compared in microseconds.
 * Intervals are compared by length, counting a month as 30 days. */
#include "base/steps_scope.h"
#include "types/array.h"
#include "types/cost.h"
#include "types/internal.h"
#include "types/stored_hash.h"

#include <math.h>
#include <xxhash.h>

#define ORDER(a, b) (((a) > (b)) - ((a) < (b)))

static int cmp_double(double a, double b) {
    if (isnan(a) || isnan(b)) {
        return isnan(a) - isnan(b);
    }
    return ORDER(a, b);
}

/* Compares rest / unit with `fraction` exactly. Both must be in [0, 1). */
static int cmp_fraction(unsigned __int128 rest, unsigned __int128 unit, double fraction) {
    while (rest > 0 && fraction > 0) {
        rest *= 2; /* stays below 2 * 10^38, so it cannot overflow */
        fraction *= 2;
        int bit = rest >= unit, other = fraction >= 1;
        if (bit != other) {
            return bit - other;
        }
        rest -= bit ? unit : 0;
        fraction -= other;
    }
    return (rest > 0) - (fraction > 0);
}

/* Compares the decimal v / 10^scale with a double exactly, and returns -1, 0 or 1. */
static int cmp_dec_double(__int128 v, int scale, double d) {
    if (isnan(d) || d >= 0x1p127) {
        return -1;
    }
    if (d < -0x1p127) {
        return 1;
    }
    __int128 unit = (__int128)kl_types__pow10(scale), whole = v / unit, rest = v % unit;
    double d_whole = trunc(d), d_rest = d - d_whole;
    __int128 other = (__int128)d_whole;
    if (whole != other) {
        return ORDER(whole, other);
    }
    int sign = ORDER(rest, 0), d_sign = ORDER(d_rest, 0);
    if (sign != d_sign) {
        return ORDER(sign, d_sign);
    }
    if (sign < 0) {
        return -cmp_fraction((unsigned __int128)-rest, (unsigned __int128)unit, -d_rest);
    }
    return cmp_fraction((unsigned __int128)rest, (unsigned __int128)unit, d_rest);
}

/* Compares two decimals exactly, even if their scales differ. Returns a negative number, zero or a positive number. */
static int cmp_dec(__int128 a, int a_scale, __int128 b, int b_scale) {
    if (a_scale == b_scale) {
        return ORDER(a, b);
    }
    __int128 a_unit = (__int128)kl_types__pow10(a_scale), b_unit = (__int128)kl_types__pow10(b_scale);
    __int128 a_whole = a / a_unit, b_whole = b / b_unit;
    if (a_whole != b_whole) {
        return ORDER(a_whole, b_whole);
    }
    /* Compare the fractional parts at the larger of the two scales. They stay below 10^38, so rescaling them cannot
     * overflow. */
    int scale = KL_MAX(a_scale, b_scale);
    __int128 a_rest = a % a_unit * (__int128)kl_types__pow10(scale - a_scale);
    __int128 b_rest = b % b_unit * (__int128)kl_types__pow10(scale - b_scale);
    return ORDER(a_rest, b_rest);
}

/* Compares two numbers of any numeric types exactly, and returns -1, 0 or 1. */
static int cmp_number(const struct kl_val *a, const struct kl_val *b) {
    bool a_float = kl_type_is_float(a->type), b_float = kl_type_is_float(b->type);
    bool a_dec = a->type == KL_T_DECIMAL, b_dec = b->type == KL_T_DECIMAL;
    if (a_float && b_float) {
        return cmp_double(a->d, b->d);
    }
    if (!a_float && !b_float && !a_dec && !b_dec) {
        return ORDER(a->i, b->i);
    }
    if (a_float) {
        return -cmp_number(b, a);
    }
    __int128 v = a_dec ? kl_val_dec(a) : a->i;
    int scale = a_dec ? a->scale : 0;
    if (b_float) {
        return cmp_dec_double(v, scale, b->d);
    }
    return cmp_dec(v, scale, b_dec ? kl_val_dec(b) : b->i, b_dec ? b->scale : 0);
}

static __int128 point_us(const struct kl_val *v) {
    if (kl_val_infinity_sign(v) != 0) {
        return kl_val_local_us(KL_TIME_DEFAULTS, v);
    }
    return v->type == KL_T_DATE ? (__int128)v->i * KL_US_PER_DAY : v->i;
}

static int cmp_embedding(const struct kl_val *a, const struct kl_val *b) {
    uint32_t n = KL_MIN(a->len, b->len) / sizeof(float);
    for (uint32_t i = 0; i < n; i++) {
        int c = cmp_double((double)kl_types__embedding_at(a, i), (double)kl_types__embedding_at(b, i));
        if (c != 0) {
            return c;
        }
    }
    return ORDER(a->len, b->len);
}

/* Compares arrays first by their elements, with NULL last, and then by their dimensions. */
static int cmp_array(const struct kl_val *a, const struct kl_val *b) {
    struct kl_array_reader l = kl_array_read(a), r = kl_array_read(b);
    int c = 0;
    kl_array_skip_identical(&l, &r);
    for (struct kl_val x, y; c == 0 && kl_array_next(&l, &x) && kl_array_next(&r, &y);) {
        c = x.null || y.null ? x.null - y.null : kl_val_cmp(&x, &y);
        if (c == 0) {
            kl_array_skip_identical(&l, &r);
        }
    }
    c = c != 0 ? c : ORDER(l.count, r.count);
    c = c != 0 ? c : ORDER(l.shape.n, r.shape.n);
    for (unsigned i = 0; c == 0 && i < l.shape.n; i++) {
        c = ORDER(l.shape.dims[i].length, r.shape.dims[i].length);
    }
    for (unsigned i = 0; c == 0 && i < l.shape.n; i++) {
        c = ORDER(l.shape.dims[i].lower, r.shape.dims[i].lower);
    }
    return c;
}

int kl_val_cmp(const struct kl_val *a, const struct kl_val *b) {
    KL_ASSERT(!a->null && !b->null);
    if (kl_type_is_number(a->type) && kl_type_is_number(b->type)) {
        return cmp_number(a, b);
    }
    kl_steps_record(kl_val_cmp_steps(a, b));
    if (kl_type_is_text(a->type) && kl_type_is_text(b->type)) {
        return kl_slice_cmp(kl_val_slice(a), kl_val_slice(b));
    }
    if (a->type != b->type) {
        KL_ASSERT(kl_type_is_point(a->type) && kl_type_is_point(b->type));
        __int128 x = point_us(a), y = point_us(b);
        return ORDER(x, y);
    }
    switch (kl_type_repr(a->type)) {
    case KL_REPR_BOOL:
        return ORDER(a->b, b->b);
    case KL_REPR_INT32:
    case KL_REPR_INT64:
        return ORDER(a->i, b->i);
    case KL_REPR_FLOATS:
        return cmp_embedding(a, b);
    case KL_REPR_INTERVAL: {
        __int128 x = kl_interval_span(a->iv), y = kl_interval_span(b->iv);
        return ORDER(x, y);
    }
    default:
        return a->type == KL_T_ARRAY ? cmp_array(a, b) : kl_slice_cmp(kl_val_slice(a), kl_val_slice(b));
    }
}

bool kl_val_same(const struct kl_val *a, const struct kl_val *b) {
    if (a->type != b->type || a->null || b->null) {
        return a->type == b->type && a->null && b->null;
    }
    if (a->type == KL_T_ARRAY) {
        return kl_slice_eq(kl_val_slice(a), kl_val_slice(b));
    }
    if (a->type == KL_T_DECIMAL && a->scale != b->scale) {
        return false;
    }
    if (a->type == KL_T_INTERVAL) {
        return a->iv.months == b->iv.months && a->iv.days == b->iv.days && a->iv.us == b->iv.us;
    }
    bool floating = kl_type_is_float(a->type);
    return kl_val_cmp(a, b) == 0 && (!floating || isnan(a->d) || signbit(a->d) == signbit(b->d));
}

static uint64_t hash_bytes(const void *p, size_t n) { return kl_slice_hash(kl_slice(p, n)); }

typedef uint64_t hash_fn(const void *p, size_t n);

static uint64_t hash_double(double d, hash_fn *hash) {
    double canonical = d;
    if (isnan(d)) {
        canonical = (double)NAN;
    } else if (d == 0) {
        canonical = 0.0;
    }
    return hash(&canonical, sizeof(canonical));
}

/* Hashes a decimal without its trailing zeros, so that 1.50 and 1.5 have the same hash. */
static uint64_t hash_decimal(const struct kl_val *v, hash_fn *hash) {
    __int128 m = kl_val_dec(v);
    uint8_t scale = v->scale;
    while (scale > 0 && m % 10 == 0) {
        m /= 10;
        scale--;
    }
    return hash(&m, sizeof(m)) + scale;
}

static uint64_t hash_embedding(const struct kl_val *v) {
    uint64_t h = v->len;
    for (uint32_t i = 0; i < v->len / sizeof(float); i++) {
        uint64_t pair[2] = {h, hash_double((double)kl_types__embedding_at(v, i), hash_bytes)};
        h = hash_bytes(pair, sizeof(pair));
    }
    return h;
}

/* Hashes the shape and the elements of an array. */
static uint64_t hash_array(const struct kl_val *v) {
    struct kl_array_reader r = kl_array_read(v);
    uint64_t h = kl_slice_hash(kl_slice(&r.shape, sizeof(r.shape)));
    if (kl_type_is_bytewise(r.element) || kl_type_is_integer(r.element) || kl_type_is_temporal(r.element)) {
        /* Equal elements have the same bytes. */
        return h ^ kl_slice_hash(kl_types__read_rest(&r.rest));
    }

    for (struct kl_val element; r.rest.ptr != r.rest.end && !r.rest.failed;) {
        h = (h << 23 | h >> 41) * UINT64_C(0x9e3779b97f4a7c15) + 1;
        if (*r.rest.ptr == 0) { /* decoding would be slow for a NULL, which has only one byte */
            r.rest.ptr++;
        } else if (kl_array_next(&r, &element)) {
            h ^= kl_val_hash(&element);
        }
    }
    return h;
}

/* Hashes a value that is not NULL, an array or an embedding. The bytes that it hashes are part of the stored format. */
static inline uint64_t hash_scalar(const struct kl_val *v, hash_fn *hash) {
    switch (kl_type_repr(v->type)) {
    case KL_REPR_BOOL:
        return hash(&v->b, sizeof(v->b));
    case KL_REPR_INT16:
    case KL_REPR_INT32:
    case KL_REPR_INT64:
        return hash(&v->i, sizeof(v->i));
    case KL_REPR_FLOAT32:
    case KL_REPR_FLOAT64:
        return hash_double(v->d, hash);
    case KL_REPR_DECIMAL:
        return hash_decimal(v, hash);
    case KL_REPR_INTERVAL: {
        __int128 span = kl_interval_span(v->iv);
        return hash(&span, sizeof(span));
    }
    default:
        return hash(v->s, v->len);
    }
}

uint64_t kl_val_hash(const struct kl_val *v) {
    if (v->null) {
        return UINT64_C(0x9e3779b97f4a7c15);
    }
    if (v->type == KL_T_ARRAY) {
        return hash_array(v);
    }
    return v->type == KL_T_EMBEDDING ? hash_embedding(v) : hash_scalar(v, hash_bytes);
}

uint64_t kl_val_stored_hash(const struct kl_val *v) {
    KL_ASSERT(!v->null);
    return hash_scalar(v, XXH3_64bits);
}

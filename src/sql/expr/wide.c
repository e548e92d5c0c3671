/* Schoolbook arithmetic on wide integers. See wide.h. */
#include "sql/expr/wide.h"
#include "base/assert.h"

typedef unsigned __int128 u128;

#define LIMB_DIGITS 19 /* the largest power of ten that fits in a limb */

static void trim(struct kl_wide *a) {
    while (a->n > 0 && a->limbs[a->n - 1] == 0) {
        a->n--;
    }
    a->negative &= a->n > 0;
}

/* Returns true if a has a smaller magnitude than b. */
static bool is_smaller(const struct kl_wide *a, const struct kl_wide *b) {
    for (int i = KL_MAX(a->n, b->n) - 1; i >= 0; i--) {
        if (a->limbs[i] != b->limbs[i]) {
            return a->limbs[i] < b->limbs[i];
        }
    }
    return false;
}

static void multiply_by_limb(struct kl_wide *a, uint64_t factor) {
    KL_ASSERT(a->n < KL_WIDE_LIMBS);
    u128 carry = 0;
    a->n++;
    for (int i = 0; i < a->n; i++, carry >>= 64) {
        carry += (u128)a->limbs[i] * factor;
        a->limbs[i] = (uint64_t)carry;
    }
    trim(a);
}

static void divide_by_limb(struct kl_wide *a, uint64_t divisor) {
    u128 rest = 0;
    for (int i = a->n - 1; i >= 0; i--) {
        rest = rest << 64 | a->limbs[i];
        a->limbs[i] = (uint64_t)(rest / divisor);
        rest -= (u128)a->limbs[i] * divisor;
    }
    trim(a);
}

struct kl_wide kl_wide_from(__int128 v) {
    u128 m = v < 0 ? -(u128)v : (u128)v;
    struct kl_wide a = {v < 0, 2, {(uint64_t)m, (uint64_t)(m >> 64)}};
    trim(&a);
    return a;
}

__int128 kl_wide_to_int(struct kl_wide a) {
    KL_ASSERT(a.n <= 2 && a.limbs[1] <= INT64_MAX);
    __int128 m = (__int128)a.limbs[1] << 64 | a.limbs[0];
    return a.negative ? -m : m;
}

double kl_wide_to_double(struct kl_wide a) {
    double d = 0;
    for (int i = a.n - 1; i >= 0; i--) {
        d = d * 0x1p64 + (double)a.limbs[i];
    }
    return a.negative ? -d : d;
}

struct kl_wide kl_wide_add(struct kl_wide a, struct kl_wide b) {
    struct kl_wide *sum = is_smaller(&a, &b) ? &b : &a;
    const uint64_t *other = sum == &a ? b.limbs : a.limbs;
    __int128 carry = 0;
    KL_ASSERT(sum->n < KL_WIDE_LIMBS);
    sum->n++;
    for (int i = 0; i < sum->n; i++, carry >>= 64) {
        carry += sum->limbs[i];
        carry = a.negative == b.negative ? carry + other[i] : carry - other[i];
        sum->limbs[i] = (uint64_t)carry;
    }
    trim(sum);
    return *sum;
}

struct kl_wide kl_wide_sub(struct kl_wide a, struct kl_wide b) {
    b.negative = !b.negative;
    return kl_wide_add(a, b);
}

struct kl_wide kl_wide_mul(struct kl_wide a, struct kl_wide b) {
    struct kl_wide product = {.negative = a.negative != b.negative, .n = a.n + b.n};
    KL_ASSERT(product.n <= KL_WIDE_LIMBS);
    for (int i = 0; i < a.n; i++) {
        u128 carry = 0;
        for (int k = 0; k < b.n; k++, carry >>= 64) {
            carry += (u128)a.limbs[i] * b.limbs[k] + product.limbs[i + k];
            product.limbs[i + k] = (uint64_t)carry;
        }
        product.limbs[i + b.n] = (uint64_t)carry;
    }
    trim(&product);
    return product;
}

struct kl_wide kl_wide_shift(struct kl_wide a, int limbs) {
    struct kl_wide shifted = {.negative = a.negative, .n = KL_MAX(a.n + limbs, 0)};
    KL_ASSERT(shifted.n <= KL_WIDE_LIMBS);
    for (int i = KL_MAX(limbs, 0); i < shifted.n; i++) {
        shifted.limbs[i] = a.limbs[i - limbs];
    }
    trim(&shifted);
    return shifted;
}

struct kl_wide kl_wide_div(struct kl_wide a, struct kl_wide b) {
    KL_ASSERT(b.n > 0);
    a.negative ^= b.negative;
    if (b.n == 1) {
        divide_by_limb(&a, b.limbs[0]);
        return a;
    }

    /* Once the divisor's top bit is set, a limb that is estimated from the leading limbs is at most 2 too large. */
    uint64_t factor = (uint64_t)1 << __builtin_clzll(b.limbs[b.n - 1]);
    multiply_by_limb(&a, factor);
    multiply_by_limb(&b, factor);
    KL_ASSERT(a.n < KL_WIDE_LIMBS);
    struct kl_wide quotient = {.negative = a.negative, .n = KL_MAX(a.n - b.n + 1, 0)};
    a.negative = b.negative = false;
    for (int i = quotient.n - 1; i >= 0; i--) {
        u128 estimate = ((u128)a.limbs[i + b.n] << 64 | a.limbs[i + b.n - 1]) / b.limbs[b.n - 1];
        struct kl_wide step = kl_wide_shift(b, i), multiple = step;
        quotient.limbs[i] = estimate > UINT64_MAX ? UINT64_MAX : (uint64_t)estimate;
        multiply_by_limb(&multiple, quotient.limbs[i]);
        for (a = kl_wide_sub(a, multiple); a.negative; a = kl_wide_add(a, step)) {
            quotient.limbs[i]--;
        }
    }
    trim(&quotient);
    return quotient;
}

struct kl_wide kl_wide_div_round(struct kl_wide a, struct kl_wide b) {
    struct kl_wide half = b;
    half.negative = a.negative;
    divide_by_limb(&half, 2);
    return kl_wide_div(kl_wide_add(a, half), b);
}

struct kl_wide kl_wide_scale(struct kl_wide a, int digits) {
    for (int left = digits < 0 ? -digits : digits; left > 0;) {
        uint64_t factor = 1;
        for (int i = 0; i < LIMB_DIGITS && left > 0; i++, left--) {
            factor *= 10;
        }
        if (digits < 0) {
            divide_by_limb(&a, factor);
        } else {
            multiply_by_limb(&a, factor);
        }
    }
    return a;
}

struct kl_wide kl_wide_sqrt(struct kl_wide a) {
    KL_ASSERT(!a.negative);
    if (a.n == 0) {
        return a;
    }

    /* Newton's method descends from a power of two above the root, until it reaches the root's integer part. */
    int bit = (64 * a.n - __builtin_clzll(a.limbs[a.n - 1]) + 1) / 2;
    struct kl_wide root, next = kl_wide_shift(kl_wide_from((__int128)1 << bit % 64), bit / 64);
    do {
        root = next;
        next = kl_wide_add(root, kl_wide_div(a, root));
        divide_by_limb(&next, 2);
    } while (is_smaller(&next, &root));

    struct kl_wide rest = kl_wide_sub(a, kl_wide_mul(root, root));
    return kl_wide_add(root, kl_wide_from(is_smaller(&root, &rest)));
}

int kl_wide_digits(struct kl_wide a) {
    int n = 0;
    for (; a.n > 1; n += LIMB_DIGITS) {
        a = kl_wide_scale(a, -LIMB_DIGITS);
    }
    for (uint64_t rest = a.limbs[0]; rest > 0; rest /= 10) {
        n++;
    }
    return n;
}

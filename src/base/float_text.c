#include "base/float_text.h"

#include "base/steps_scope.h"

#include <float.h>
#include <math.h>
#include <stdlib.h>

#define CONVERSION_STEPS 100
#define MIDPOINT_ZEROS_MAX 23 /* a higher power of 5 exceeds twice any mantissa */

/* Returns the digits of kl_base__to_chars. */
static struct kl_float_digits convert(double v, bool is_single, int n) {
    char text[KL_FLOAT_TEXT_BYTES];
    const char *at = text, *end = kl_base__to_chars(fabs(v), is_single, n, text);
    struct kl_float_digits d = {.is_negative = signbit(v)};
    kl_steps_record(CONVERSION_STEPS);
    for (; *at != 'e'; at++) {
        if (*at != '.') {
            d.digits[d.n++] = *at;
        }
    }
    while (d.n > 1 && d.digits[d.n - 1] == '0') {
        d.n--;
    }
    for (const char *digit = at + 2; digit < end; digit++) {
        d.exponent = d.exponent * 10 + (*digit - '0');
    }
    d.exponent *= at[1] == '-' ? -1 : 1;
    return d;
}

/* Returns true if `d` is an integer with trailing zeros that lies exactly between two floating-point numbers. No other
 * midpoint has fewer digits than they do. A midpoint's odd factor has one bit more than a mantissa. */
static bool is_midpoint(const struct kl_float_digits *d, bool is_single) {
    int zeros = d->exponent + 1 - d->n;
    if (zeros <= 0 || zeros > MIDPOINT_ZEROS_MAX) {
        return false;
    }
    uint64_t number = 0;
    for (int i = 0; i < d->n; i++) {
        number = number * 10 + (uint64_t)(d->digits[i] - '0');
    }
    __uint128_t odd = number >> __builtin_ctzll(number);
    for (int i = 0; i < zeros; i++) {
        odd *= 5;
    }
    return odd >> (is_single ? FLT_MANT_DIG : DBL_MANT_DIG) == 1;
}

/* std::to_chars accepts a midpoint such as 1e23 if a parser would round it to v. PostgreSQL does not. */
struct kl_float_digits kl_float_shortest(double v, bool is_single) {
    struct kl_float_digits d = convert(v, is_single, 0);
    for (int n = d.n + 1; n <= DBL_DECIMAL_DIG && is_midpoint(&d, is_single); n++) {
        d = kl_float_round(v, n);
    }
    return d;
}

struct kl_float_digits kl_float_round(double v, int n) {
    return convert(v, false, n);
}

size_t kl_float_format(const struct kl_float_digits *d, bool is_plain, char out[KL_FLOAT_TEXT_BYTES]) {
    char *at = out;
    if (d->is_negative) {
        *at++ = '-';
    }
    int units = is_plain ? d->exponent : 0; /* index of the last digit before the point */
    for (int i = units < 0 ? units : 0; i < d->n || i <= units; i++) {
        if (i == units + 1) {
            *at++ = '.';
        }
        *at++ = i >= 0 && i < d->n ? d->digits[i] : '0';
    }

    if (!is_plain) {
        int size = abs(d->exponent);
        *at++ = 'e';
        *at++ = d->exponent < 0 ? '-' : '+';
        if (size >= 100) {
            *at++ = (char)('0' + size / 100);
        }
        *at++ = (char)('0' + size / 10 % 10);
        *at++ = (char)('0' + size % 10);
    }
    return (size_t)(at - out);
}

/* Formats dates, times, timestamps and intervals as PostgreSQL does in ISO style, such as 2026-01-01 10:00:00.5.
 * Trailing zeros of the fraction are omitted. Digits are computed two at a time, without printf. */
#include "types/internal.h"

static char *put2(char *p, int v) {
    *p++ = (char)('0' + v / 10);
    *p++ = (char)('0' + v % 10);
    return p;
}

/* Writes fractional seconds as .ffffff without trailing zeros, or nothing if they are 0. Returns the new end. */
static char *put_fraction(char *p, int us) {
    if (us == 0) {
        return p;
    }
    *p++ = '.';
    for (int unit = 100000; us > 0; unit /= 10) {
        *p++ = (char)('0' + us / unit);
        us %= unit;
    }
    return p;
}

size_t kl_types__date_text(int32_t days, char *out) {
    int y, m, d;
    kl_date_to_ymd(days, &y, &m, &d);
    char *p = out;
    if (y < 0) { /* possible only with corrupt data, but must not cause an out-of-bounds write */
        *p++ = '-';
        y = -y;
    }
    if (y > 9999) {
        p += kl_types__i64_text(y, p);
    } else {
        p = put2(put2(p, y / 100), y % 100);
    }
    *p++ = '-';
    p = put2(p, m);
    *p++ = '-';
    return (size_t)(put2(p, d) - out);
}

size_t kl_types__time_text(int64_t us, char *out) {
    char *p = out;
    int64_t hours = us / KL_US_PER_HOUR;
    if (us < 0 || hours > 99) {
        return kl_types__i64_text(us, out);
    }
    int rest = (int)(us / KL_US_PER_SEC % 3600);
    p = put2(p, (int)hours);
    *p++ = ':';
    p = put2(p, rest / 60);
    *p++ = ':';
    p = put2(p, rest % 60);
    return (size_t)(put_fraction(p, (int)(us % KL_US_PER_SEC)) - out);
}

size_t kl_types__timestamp_text(int64_t us, char *out) {
    int64_t days = kl_floor_div(us, KL_US_PER_DAY);
    size_t n = kl_types__date_text((int32_t)days, out);
    out[n++] = ' ';
    return n + kl_types__time_text(kl_types__time_of_day(us), out + n);
}

/* Writes one nonzero interval field, such as "1 year" or "-2 mons". A positive field gets a plus sign if the previous
 * one was negative. */
static char *put_part(char *p, const char *start, int64_t v, const char *unit, bool *before_negative) {
    if (v == 0) {
        return p;
    }
    if (p > start) {
        *p++ = ' ';
    }
    if (*before_negative && v > 0) {
        *p++ = '+';
    }
    p += kl_types__i64_text(v, p);
    *p++ = ' ';
    size_t n = strlen(unit);
    memcpy(p, unit, n);
    p += n;
    if (v != 1) {
        *p++ = 's';
    }
    *before_negative = v < 0;
    return p;
}

size_t kl_types__interval_text(struct kl_interval iv, char *out) {
    bool negative = false;
    char *p = put_part(out, out, iv.months / 12, "year", &negative);
    p = put_part(p, out, iv.months % 12, "mon", &negative);
    p = put_part(p, out, iv.days, "day", &negative);
    if (iv.us == 0 && p > out) {
        return (size_t)(p - out);
    }
    if (p > out) {
        *p++ = ' ';
    }
    if (iv.us < 0) {
        *p++ = '-';
    } else if (negative) {
        *p++ = '+';
    }
    uint64_t us = iv.us < 0 ? -(uint64_t)iv.us : (uint64_t)iv.us;
    uint64_t hours = us / (uint64_t)KL_US_PER_HOUR;
    int rest = (int)(us / (uint64_t)KL_US_PER_SEC % 3600);
    if (hours < 10) {
        *p++ = '0';
    }
    p += kl_types__i64_text((int64_t)hours, p);
    *p++ = ':';
    p = put2(p, rest / 60);
    *p++ = ':';
    p = put2(p, rest % 60);
    return (size_t)(put_fraction(p, (int)(us % (uint64_t)KL_US_PER_SEC)) - out);
}

static void put_interval_field(int64_t n, char unit, struct kl_buf *out) {
    if (n != 0) {
        kl_buf_printf(out, "%lld%c", (long long)n, unit);
    }
}

void kl_types__iso_interval_text(struct kl_interval iv, struct kl_buf *out) {
    const int64_t minute_us = 60000000, us = iv.us % minute_us;
    kl_buf_puts(out, iv.months == 0 && iv.days == 0 && iv.us == 0 ? "PT0S" : "P");
    put_interval_field(iv.months / 12, 'Y', out);
    put_interval_field(iv.months % 12, 'M', out);
    put_interval_field(iv.days, 'D', out);
    kl_buf_puts(out, iv.us != 0 ? "T" : "");
    put_interval_field(iv.us / minute_us / 60, 'H', out);
    put_interval_field(iv.us / minute_us % 60, 'M', out);
    int digits = 6;
    for (int64_t rest = us; digits > 0 && rest % 10 == 0; rest /= 10) {
        digits--;
    }
    if (us != 0) {
        kl_buf_printf(out, "%.*fS", digits, (double)us / 1e6);
    }
}

/* Parses dates, times and timestamps: 'YYYY-MM-DD[( |T)HH:MM[:SS[.ffffff]]][Z|±HH[:MM]]', 'YYYYMMDD', and the words
 * now, today, tomorrow, yesterday and epoch.
 *
 * A time zone converts both TIMESTAMP and DATETIME to UTC, because HTTP clients send ISO strings for both types. For
 * PostgreSQL clients, kl_timestamp_without_zone first removes the zone of a TIMESTAMP. For DATE and TIME, the zone is
 * validated but ignored. Years range from 0001 to 9999. The parser makes one pass and stops at the first error. */
#include "types/internal.h"

struct cursor {
    const char *p, *end;
};

/* The parsed fields of a date and time. of_day_us may be a full day (24:00:00), or one second more for a leap
 * second. */
struct parts {
    bool has_date, has_time, out_of_range;
    int year, month, day;
    int64_t of_day_us, zone_us; /* zone_us is positive east of UTC */
    const char *zone_start;     /* position in the string where the date and time end */
};

static void skip_spaces(struct cursor *c) {
    while (c->p < c->end && kl_types__is_space(*c->p)) {
        c->p++;
    }
}

static bool consume(struct cursor *c, char want) {
    if (c->p < c->end && *c->p == want) {
        c->p++;
        return true;
    }
    return false;
}

/* Reads up to `max` digits as a number. Returns false if there are fewer than `min`. */
static bool number(struct cursor *c, int min, int max, int *ret) {
    int n = 0, v = 0;
    for (; n < max && c->p < c->end && kl_types__is_digit(*c->p); n++) {
        v = v * 10 + (*c->p++ - '0');
    }
    *ret = v;
    return n >= min;
}

static bool more_digits(const struct cursor *c) { return c->p < c->end && kl_types__is_digit(*c->p); }

/* Parses fractional seconds and adds them to *us, rounded to the nearest microsecond. Returns false if there are no
 * digits. */
static bool fraction(struct cursor *c, int64_t *us) {
    if (!more_digits(c)) {
        return false;
    }
    int64_t unit = 100000;
    for (; more_digits(c); c->p++, unit /= 10) {
        int digit = *c->p - '0';
        if (unit > 0) {
            *us += digit * unit;
        } else {
            *us += digit >= 5;
            break;
        }
    }
    while (more_digits(c)) {
        c->p++;
    }
    return true;
}

/* Parses a time of day of the form H[H]:M[M][:S[S][.f]]. */
static bool clock_time(struct cursor *c, struct parts *ret) {
    int h, m, s = 0;
    int64_t us = 0;
    if (!number(c, 1, 2, &h) || !consume(c, ':') || !number(c, 1, 2, &m)) {
        return false;
    }
    if (consume(c, ':')) {
        if (!number(c, 1, 2, &s) || (consume(c, '.') && !fraction(c, &us))) {
            return false;
        }
    }
    if (more_digits(c)) {
        return false;
    }
    ret->has_time = true;
    ret->of_day_us = h * KL_US_PER_HOUR + m * KL_US_PER_MIN + s * KL_US_PER_SEC + us;
    ret->out_of_range = h > 24 || m > 59 || s > 60 || (h == 24 && ret->of_day_us > KL_US_PER_DAY);
    return true;
}

static bool zone_word(struct cursor *c) {
    static const char *const words[] = {"utc", "gmt", "zulu", "z"};
    struct kl_slice rest = kl_slice(c->p, (size_t)(c->end - c->p));
    for (size_t i = 0; i < KL_LEN(words); i++) {
        if (kl_slice_ieq_str(rest, words[i])) {
            c->p = c->end;
            return true;
        }
    }
    return false;
}

/* Parses an optional time zone (Z, UTC or ±HH[[:]MM]) at the end of the input. The default is UTC. */
static bool zone(struct cursor *c, struct parts *ret) {
    ret->zone_start = c->p;
    skip_spaces(c);
    if (c->p == c->end || zone_word(c)) {
        return true;
    }
    bool west = *c->p == '-';
    if (!west && *c->p != '+') {
        return false;
    }
    c->p++;
    int h, m = 0;
    if (!number(c, 1, 2, &h) || ((consume(c, ':') || more_digits(c)) && !number(c, 2, 2, &m))) {
        return false;
    }
    ret->out_of_range |= h > 15 || m > 59;
    ret->zone_us = (west ? -1 : 1) * (h * KL_US_PER_HOUR + m * KL_US_PER_MIN);
    return c->p == c->end;
}

/* Parses a date of the form YYYY-M[M]-D[D] or YYYYMMDD. */
static bool calendar_date(struct cursor *c, struct parts *ret) {
    if (!number(c, 4, 4, &ret->year)) {
        return false;
    }
    bool dashed = consume(c, '-');
    int least = dashed ? 1 : 2;
    if (!number(c, least, 2, &ret->month) || (dashed && !consume(c, '-')) || !number(c, least, 2, &ret->day) ||
        more_digits(c)) {
        return false;
    }
    ret->has_date = true;
    return true;
}

/* Parses a date, a time or both, followed by an optional time zone. Returns false on a syntax error. */
static bool scan(struct kl_slice s, struct parts *ret) {
    struct cursor c = {s.ptr, s.ptr + s.len};
    *ret = (struct parts){0};
    bool date_first = !(s.len > 1 && (s.ptr[1] == ':' || (s.len > 2 && s.ptr[2] == ':')));
    if (date_first) {
        if (!calendar_date(&c, ret)) {
            return false;
        }
        bool out = !kl_types__date_valid(ret->year, ret->month, ret->day);
        bool t = consume(&c, 'T') || consume(&c, 't');
        const char *after_date = c.p;
        if (!t) {
            skip_spaces(&c);
        }
        bool time_follows = more_digits(&c) && (t || c.p > after_date);
        if ((t || time_follows) && !(time_follows && clock_time(&c, ret))) {
            return false;
        }
        ret->out_of_range |= out;
    } else if (!clock_time(&c, ret)) {
        return false;
    }
    return zone(&c, ret);
}

struct kl_slice kl_timestamp_without_zone(struct kl_slice text) {
    struct kl_slice s = kl_slice_trim(text);
    struct parts parts;
    if (s.len == 0 || !scan(s, &parts) || !parts.has_date || parts.out_of_range) {
        return text;
    }
    return kl_slice(s.ptr, (size_t)(parts.zone_start - s.ptr));
}

/* Converts a special word such as "now" or "today" to microseconds since 1970. Returns false for any other string. */
static bool special_word(struct kl_slice s, int64_t *ret) {
    int64_t now = kl_clock_wall_us();
    int64_t today = kl_floor_div(now, KL_US_PER_DAY) * KL_US_PER_DAY;
    if (kl_slice_ieq_str(s, "now")) {
        *ret = now;
    } else if (kl_slice_ieq_str(s, "today")) {
        *ret = today;
    } else if (kl_slice_ieq_str(s, "tomorrow")) {
        *ret = today + KL_US_PER_DAY;
    } else if (kl_slice_ieq_str(s, "yesterday")) {
        *ret = today - KL_US_PER_DAY;
    } else if (kl_slice_ieq_str(s, "epoch")) {
        *ret = 0;
    } else {
        return false;
    }
    return true;
}

/* Parses input that does not start with a digit, such as "now" or "allballs", as a value of type `id`. */
static enum kl_rc parse_word(uint8_t id, struct kl_slice s, struct kl_slice text, int64_t *ret, struct kl_err *err) {
    int64_t us;
    bool sign = s.ptr[0] == '-' || s.ptr[0] == '+';
    if (id != KL_T_TIME && kl_slice_ieq_str(kl_slice_from(s, sign), "infinity")) {
        return kl_fail(err, KL_E_UNSUPPORTED, "infinity is not supported for type %s", kl_type_ops(id)->name);
    }
    if (id == KL_T_TIME && kl_slice_ieq_str(s, "allballs")) {
        *ret = 0;
        return KL_OK;
    }
    if (!special_word(s, &us) || (id == KL_T_TIME && !kl_slice_ieq_str(s, "now"))) {
        return kl_types__bad_syntax(id, text, err);
    }
    int64_t days = kl_floor_div(us, KL_US_PER_DAY);
    if (id == KL_T_DATE) {
        *ret = days;
    } else if (id == KL_T_TIME) {
        *ret = kl_types__time_of_day(us);
    } else {
        *ret = us;
    }
    return KL_OK;
}

enum kl_rc kl_types__temporal_parse(uint8_t id, struct kl_slice text, int64_t *ret, struct kl_err *err) {
    struct kl_slice s = kl_slice_trim(text);
    if (s.len > 0 && !kl_types__is_digit(s.ptr[0])) {
        return parse_word(id, s, text, ret, err);
    }
    struct parts parts;
    if (s.len == 0 || !scan(s, &parts) || (id == KL_T_TIME ? !parts.has_time : !parts.has_date)) {
        return kl_types__bad_syntax(id, text, err);
    }
    if (parts.out_of_range) {
        struct kl_slice cut = kl_utf8_cut(text, 100);
        return kl_fail_state(err, KL_E_TYPE, KL_STATE_DATETIME_FIELD_OVERFLOW,
            "date/time field value out of range: \"%.*s\"", KL_FMT(cut));
    }
    int64_t v = parts.of_day_us;
    if (id != KL_T_TIME) {
        int64_t days = kl_date_from_ymd(parts.year, parts.month, parts.day);
        v = id == KL_T_DATE ? days : days * KL_US_PER_DAY + v - parts.zone_us;
    }
    if (!kl_temporal_fits(id, v)) {
        return kl_types__out_of_range(id, err);
    }
    *ret = v;
    return KL_OK;
}

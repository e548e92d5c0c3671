/* Parses dates, times and timestamps: 'YYYY-MM-DD[( |T)HH:MM[:SS[.ffffff]]][zone]', 'YYYYMMDD', and the words
 * now, today, tomorrow, yesterday and epoch.
 *
 * A time zone converts both TIMESTAMP and DATETIME to UTC, because HTTP clients send ISO strings for both types. For
 * PostgreSQL clients, kl_timestamp_without_zone first removes the zone of a TIMESTAMP. For DATE and TIME, the zone is
 * validated but ignored. Years range from 0001 to 9999. The parser makes one pass and stops at the first error. */
#include "types/internal.h"
#include "types/zone.h"

struct cursor {
    const char *p, *end;
};

/* The parsed fields of a date and time. of_day_us may be a full day (24:00:00), or one second more for a leap
 * second. */
struct parts {
    bool has_date, has_time, has_zone, out_of_range;
    int year, month, day;
    int64_t of_day_us;
    struct kl_zone zone;
    const char *zone_start; /* position in the string where the date and time end */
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

/* Parses an optional time zone at the end of the input: a name, or ±HH[[:]MM[:SS]] east of Greenwich. */
static bool zone(struct cursor *c, struct parts *ret) {
    ret->zone_start = c->p;
    skip_spaces(c);
    ret->has_zone = c->p < c->end;
    if (!ret->has_zone) {
        return true;
    }
    bool west = *c->p == '-';
    if (!west && *c->p != '+') {
        /* POSIX specifications are rejected, because GMT+2 is west of Greenwich, and PM+02 would look like one. */
        struct kl_slice name = kl_slice(c->p, (size_t)(c->end - c->p));
        return !kl_types__is_digit(c->end[-1]) && kl_zone_find(name, &ret->zone, NULL) == KL_OK;
    }
    c->p++;
    int h, m = 0, s = 0;
    if (!number(c, 1, 2, &h) || ((consume(c, ':') || more_digits(c)) && !number(c, 2, 2, &m))) {
        return false;
    }
    if (consume(c, ':') && !number(c, 2, 2, &s)) {
        return false;
    }
    ret->out_of_range |= h > 15 || m > 59 || s > 59;
    ret->zone.standard = (west ? -1 : 1) * (h * 3600 + m * 60 + s);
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

/* Converts a special word such as "now" or "today" to a point in time. Returns false for any other string. */
static bool special_word(struct kl_time_settings time, uint8_t id, struct kl_slice s, struct kl_val *ret) {
    *ret = kl_val_int(KL_T_DATETIME, kl_clock_wall_us());
    int64_t today = kl_floor_div(kl_val_local_us(time, ret), KL_US_PER_DAY);
    if (kl_slice_ieq_str(s, "today")) {
        *ret = kl_val_int(KL_T_DATE, today);
    } else if (kl_slice_ieq_str(s, "tomorrow")) {
        *ret = kl_val_int(KL_T_DATE, today + 1);
    } else if (kl_slice_ieq_str(s, "yesterday")) {
        *ret = kl_val_int(KL_T_DATE, today - 1);
    } else if (kl_slice_ieq_str(s, "epoch")) {
        *ret = kl_val_int(id, 0);
    } else {
        return kl_slice_ieq_str(s, "now");
    }
    return true;
}

/* Parses input that does not start with a digit, such as "now" or "allballs", as a value of type `id`. */
static enum kl_rc parse_word(struct kl_time_settings time, uint8_t id, struct kl_slice s, struct kl_slice text,
    int64_t *ret, struct kl_err *err) {
    struct kl_val point;
    bool sign = s.ptr[0] == '-' || s.ptr[0] == '+';
    if (id != KL_T_TIME && kl_slice_ieq_str(kl_slice_from(s, sign), "infinity")) {
        return kl_fail(err, KL_E_UNSUPPORTED, "infinity is not supported for type %s", kl_type_ops(id)->name);
    }
    if (id == KL_T_TIME && kl_slice_ieq_str(s, "allballs")) {
        *ret = 0;
        return KL_OK;
    }
    if (!special_word(time, id, s, &point) || (id == KL_T_TIME && !kl_slice_ieq_str(s, "now"))) {
        return kl_types__bad_syntax(id, text, err);
    }
    int64_t us = id == KL_T_DATETIME ? kl_val_utc_us(time, &point) : kl_val_local_us(time, &point);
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

enum kl_rc kl_types__temporal_parse(
    struct kl_time_settings time, uint8_t id, struct kl_slice text, int64_t *ret, struct kl_err *err) {
    struct kl_slice s = kl_slice_trim(text);
    if (s.len > 0 && !kl_types__is_digit(s.ptr[0])) {
        return parse_word(time, id, s, text, ret, err);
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
        v = id == KL_T_DATE ? days : days * KL_US_PER_DAY + v;
    }
    if (id == KL_T_DATETIME && !parts.has_zone) {
        v = kl_time_to_utc(time, v);
    } else if (id == KL_T_DATETIME || id == KL_T_TIMESTAMP) {
        v -= kl_zone_local_offset(&parts.zone, v) * KL_US_PER_SEC;
    }
    if (!kl_temporal_fits(id, v)) {
        return kl_types__out_of_range(id, err);
    }
    *ret = v;
    return KL_OK;
}

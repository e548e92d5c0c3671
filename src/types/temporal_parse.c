/* Parses dates, times and timestamps with the rules of PostgreSQL's manual, appendix "Date/Time Input Interpretation",
 * for the field order MDY. Any thread.
 *
 * The input is a sequence of tokens, each of which supplies some fields, such as the month or the time zone. No field
 * may be supplied twice. A number gets its meaning from its length and from the fields that precede it.
 *
 * A time zone converts both TIMESTAMP and DATETIME to UTC, because HTTP clients send ISO strings for both types. For
 * DATE and TIME, and in kl_timestamp_parse_local, the zone is validated but ignored. Years range from 0001 to 9999. */
#include "types/internal.h"
#include "types/zone.h"

#define INPUT_BYTES_MAX 256 /* without surrounding spaces; PostgreSQL's limit is lower */
#define NUMBER_MAX INT32_MAX
#define JULIAN_DAY_OF_1970 2440588

/* The outcome of a step. Each failure has its own SQLSTATE. */
enum status { FINE, BAD_SYNTAX, BAD_FIELD, BAD_OFFSET, UNKNOWN_ZONE, UNSUPPORTED };
#define TRY(step)                                                                                                      \
    do {                                                                                                               \
        enum status status_ = (step);                                                                                  \
        if (status_ != FINE) {                                                                                         \
            return status_;                                                                                            \
        }                                                                                                              \
    } while (0)

enum field {
    YEAR = 1,
    MONTH = 2,
    DAY = 4,
    DATE = YEAR | MONTH | DAY,
    TIME = 8,
    ZONE = 16,
    WEEKDAY = 32,
    HALF_DAY = 64
};

struct parts {
    unsigned seen;     /* the fields that the input has supplied */
    bool is_time_only; /* the type is TIME, so a number is never a part of the date */
    bool has_month_name, has_short_year, has_day_of_year, is_pm, expects_time;
    int64_t year, month, day, hour, minute, second, us;
    struct kl_zone zone;
};

static enum status supply(struct parts *p, unsigned fields) {
    bool is_repeated = p->seen & fields;
    p->seen |= fields;
    return is_repeated ? BAD_SYNTAX : FINE;
}

/* ---- characters ---- */

static bool is_letter(char c) { return kl_types__lower(c) >= 'a' && kl_types__lower(c) <= 'z'; }

static bool at_digit(struct kl_slice s) { return s.len > 0 && kl_types__is_digit(s.ptr[0]); }

static bool at_one_of(struct kl_slice s, const char *set) {
    while (s.len > 0 && *set != '\0' && *set != s.ptr[0]) {
        set++;
    }
    return s.len > 0 && *set != '\0';
}

static bool consume(struct kl_slice *s, const char *set) {
    bool found = at_one_of(*s, set);
    *s = kl_slice_from(*s, found);
    return found;
}

enum { DIGITS = 1, LETTERS = 2 };
/* Consumes and returns the longest prefix that consists of the character classes and of the characters in `others`. */
static struct kl_slice take(struct kl_slice *s, unsigned classes, const char *others) {
    size_t n = 0;
    while (n < s->len && ((classes & DIGITS && kl_types__is_digit(s->ptr[n])) ||
                             (classes & LETTERS && is_letter(s->ptr[n])) || at_one_of(kl_slice_from(*s, n), others))) {
        n++;
    }
    struct kl_slice prefix = kl_slice(s->ptr, n);
    *s = kl_slice_from(*s, n);
    return prefix;
}

/* Returns the value of a string of digits, or NUMBER_MAX if it is larger. */
static int64_t value_of(struct kl_slice digits) {
    int64_t v = 0;
    for (size_t i = 0; i < digits.len; i++) {
        v = KL_MIN(v * 10 + (digits.ptr[i] - '0'), (int64_t)NUMBER_MAX);
    }
    return v;
}

static enum status take_number(struct kl_slice *s, int64_t *ret) {
    struct kl_slice digits = take(s, DIGITS, "");
    *ret = value_of(digits);
    return digits.len > 0 ? FINE : BAD_SYNTAX;
}

/* ---- times and zones ---- */

/* Reads what follows the seconds: nothing, or a fraction, which is rounded to the nearest microsecond. */
static enum status read_fraction(struct parts *p, struct kl_slice s) {
    if (s.len == 0) {
        return FINE;
    }
    struct kl_slice digits = consume(&s, ".") ? take(&s, DIGITS, "") : KL_S("");
    int64_t tenths_of_us = 0;
    for (size_t i = 0; i < 7; i++) {
        tenths_of_us = tenths_of_us * 10 + (i < digits.len ? digits.ptr[i] - '0' : 0);
    }
    p->us = (tenths_of_us + 5) / 10;
    return digits.len > 0 && s.len == 0 ? FINE : BAD_SYNTAX;
}

/* Reads H:M, H:M:S[.f] or M:S.f. */
static enum status read_time(struct parts *p, struct kl_slice s) {
    TRY(take_number(&s, &p->hour));
    consume(&s, ":");
    TRY(take_number(&s, &p->minute));
    if (consume(&s, ":")) {
        TRY(take_number(&s, &p->second));
    } else if (s.len > 0) {
        p->second = p->minute;
        p->minute = p->hour;
        p->hour = 0;
    }
    TRY(read_fraction(p, s));
    return supply(p, TIME);
}

/* Reads HHMM or HHMMSS, with an optional fraction. */
static enum status read_compact_time(struct parts *p, struct kl_slice s) {
    struct kl_slice digits = take(&s, DIGITS, "");
    if (digits.len != 4 && digits.len != 6) {
        return BAD_SYNTAX;
    }
    p->hour = value_of(kl_slice(digits.ptr, 2));
    p->minute = value_of(kl_slice(digits.ptr + 2, 2));
    p->second = value_of(kl_slice_from(digits, 4));
    TRY(read_fraction(p, s));
    return supply(p, TIME);
}

/* Reads H[:M[:S]] or HMM, which follows the sign of an offset east of Greenwich. */
static enum status read_offset(struct parts *p, bool is_west, struct kl_slice s) {
    int64_t hours, minutes = 0, seconds = 0;
    size_t len = s.len;
    TRY(take_number(&s, &hours));
    if (consume(&s, ":")) {
        TRY(take_number(&s, &minutes));
        TRY(consume(&s, ":") ? take_number(&s, &seconds) : FINE);
    } else if (s.len == 0 && len > 2) {
        minutes = hours % 100;
        hours /= 100;
    }
    if (hours > 15 || minutes > 59 || seconds > 59) {
        return BAD_OFFSET;
    }
    p->zone.standard = (int32_t)((is_west ? -1 : 1) * (hours * 3600 + minutes * 60 + seconds));
    return s.len == 0 ? supply(p, ZONE) : BAD_SYNTAX;
}

/* Reads a zone such as America/New_York, or a POSIX specification such as GMT+2, which is west of Greenwich. */
static enum status read_zone(struct parts *p, struct kl_slice name) {
    bool has_compact_offset = name.len > 3 && kl_parse_i64(kl_slice_from(name, name.len - 4), &(int64_t){0});
    if (has_compact_offset || kl_zone_find(name, &p->zone, NULL) != KL_OK) {
        return UNKNOWN_ZONE;
    }
    return supply(p, ZONE);
}

/* ---- dates ---- */

/* Returns the 1-based position of the name that `word` is, or abbreviates to three letters. Returns 0 for none. */
static int find_name(struct kl_slice word, const char *const *names) {
    for (int i = 0; word.len >= 3 && names[i] != NULL; i++) {
        if (kl_slice_ieq(word, kl_slice(names[i], word.len == 3 ? 3 : strlen(names[i])))) {
            return i + 1;
        }
    }
    return 0;
}

static int month_of(struct kl_slice word) {
    static const char *const months[] = {"january", "february", "march", "april", "may", "june", "july", "august",
        "september", "october", "november", "december", NULL};
    return kl_slice_ieq_str(word, "sept") ? 9 : find_name(word, months);
}

static bool is_weekday(struct kl_slice word) {
    static const char *const days[] = {"sunday", "monday", "tuesday", "wednesday", "thursday", "friday", "saturday",
        "tues", "weds", "thur", "thurs", NULL};
    return find_name(word, days) > 0;
}

static enum status set_year(struct parts *p, struct kl_slice digits) {
    p->year = value_of(digits);
    p->has_short_year = digits.len <= 2;
    return supply(p, YEAR);
}

/* Reads a number as the next field of the date. */
static enum status read_date_field(struct parts *p, struct kl_slice digits) {
    unsigned seen = p->seen & DATE;
    int64_t v = value_of(digits);
    bool is_long = digits.len >= 3;
    if (seen == YEAR && digits.len == 3 && v >= 1 && v <= 366) {
        p->has_day_of_year = true;
        p->day = v;
        return supply(p, MONTH | DAY);
    }
    if (seen == (MONTH | DAY) || (is_long && (seen == 0 || (seen == MONTH && p->has_month_name)))) {
        return set_year(p, digits);
    }
    *(seen & MONTH ? &p->day : &p->month) = v;
    return supply(p, seen & MONTH ? DAY : MONTH);
}

/* Reads a whole date with separators, such as 2024-01-05, 1/5/24, 05-Jan-2024 or 2024.005. */
static enum status read_date(struct parts *p, struct kl_slice s) {
    /* The name of a month comes first, because it affects the meaning of all numbers. */
    for (struct kl_slice rest = s; take(&rest, DIGITS, "-/."), rest.len > 0;) {
        p->month = month_of(take(&rest, LETTERS, ""));
        p->has_month_name = true;
        TRY(p->month > 0 ? supply(p, MONTH) : BAD_SYNTAX);
    }
    while (take(&s, LETTERS, "-/."), s.len > 0) {
        TRY(read_date_field(p, take(&s, DIGITS, "")));
    }
    return (p->seen & ~(unsigned)ZONE) == DATE ? FINE : BAD_SYNTAX;
}

/* Reads a number that stands alone: a date or a time without separators, or one field of a date. */
static enum status read_number(struct parts *p, struct kl_slice s) {
    if (p->is_time_only) {
        return p->seen & DATE ? BAD_SYNTAX : read_compact_time(p, s);
    }
    if ((p->seen & DATE) == DATE) {
        return read_compact_time(p, s);
    }
    if (memchr(s.ptr, '.', s.len) != NULL) {
        return p->seen & DATE ? read_compact_time(p, s) : read_date(p, s);
    }
    if (s.len < 6) {
        return read_date_field(p, s);
    }
    p->month = value_of(kl_slice(s.ptr + s.len - 4, 2));
    p->day = value_of(kl_slice_from(s, s.len - 2));
    TRY(set_year(p, kl_slice(s.ptr, s.len - 4)));
    return supply(p, MONTH | DAY);
}

static enum status read_month_name(struct parts *p, int month) {
    /* In "5 January", the number was taken for the month. */
    bool follows_day = (p->seen & (MONTH | DAY)) == MONTH && !p->has_month_name && p->month >= 1 && p->month <= 31;
    p->day = follows_day ? p->month : p->day;
    p->month = month;
    p->has_month_name = true;
    return supply(p, follows_day ? DAY : MONTH);
}

/* Reads the number of a Julian day, which follows the letter J. */
static enum status read_julian_day(struct parts *p, struct kl_slice *rest) {
    int64_t number;
    int year, month, day;
    TRY(take_number(rest, &number));
    if (at_one_of(*rest, ".") || !kl_temporal_fits(KL_T_DATE, number - JULIAN_DAY_OF_1970)) {
        return UNSUPPORTED;
    }
    kl_date_to_ymd((int32_t)(number - JULIAN_DAY_OF_1970), &year, &month, &day);
    p->year = year;
    p->month = month;
    p->day = day;
    return supply(p, DATE);
}

/* ---- tokens ---- */

/* Consumes and reads a token that starts with a digit. */
static enum status read_numeric_token(struct parts *p, struct kl_slice *rest) {
    struct kl_slice token = *rest, first = take(rest, DIGITS, "");
    bool is_time = p->expects_time || (p->seen & (MONTH | DAY)) == (MONTH | DAY) ||
                   (p->is_time_only && (first.len == 6 || p->seen != 0));
    p->expects_time = false;
    if (at_one_of(*rest, ":")) {
        *rest = token;
        return read_time(p, take(rest, DIGITS, ":."));
    }

    /* After a time, a minus sign starts an offset. Otherwise the same separator must continue a date. */
    const char separator[] = {at_one_of(*rest, is_time ? "." : "-/.") ? rest->ptr[0] : '\0', '\0'};
    bool is_date = false;
    if (consume(rest, separator)) {
        bool has_digits = take(rest, DIGITS, "").len > 0;
        is_date = separator[0] != '.' || !has_digits || at_one_of(*rest, separator);
        if (!has_digits || at_one_of(*rest, separator)) {
            take(rest, has_digits ? DIGITS : DIGITS | LETTERS, separator);
        }
    }
    token.len -= rest->len;
    return is_date ? read_date(p, token) : read_number(p, token);
}

/* Returns true if `word` is one of the entries of a list that ends with NULL. */
static bool is_listed(struct kl_slice word, const char *const *list) {
    while (*list != NULL && !kl_slice_ieq_str(word, *list)) {
        list++;
    }
    return *list != NULL;
}

/* Consumes and reads a token that starts with a letter. */
static enum status read_word(struct parts *p, struct kl_slice *rest) {
    static const char *const fillers[] = {"at", "on", "ad", NULL};
    static const char *const unsupported[] = {"bc", "dst", "y", "m", "d", "h", "mm", "s", "jd", "julian", "now",
        "today", "tomorrow", "yesterday", "allballs", NULL};
    struct kl_slice token = *rest, word = take(rest, LETTERS, "");
    if (kl_slice_ieq_str(word, "t")) {
        p->expects_time = true;
        return (p->is_time_only || (p->seen & DATE) == DATE) && at_digit(kl_slice_trim(*rest)) ? FINE : BAD_SYNTAX;
    }
    if (kl_slice_ieq_str(word, "j")) {
        return read_julian_day(p, rest);
    }

    int month = month_of(word);
    bool is_half_day = kl_slice_ieq_str(word, "am") || kl_slice_ieq_str(word, "pm");
    if (at_one_of(*rest, "-/.") || (month == 0 && !is_half_day && at_one_of(*rest, "+0123456789") && word.len > 2)) {
        take(rest, DIGITS | LETTERS, "+-/_.:");
        token.len -= rest->len;
        bool is_zone = p->is_time_only || (p->seen & (MONTH | DAY)) == (MONTH | DAY);
        return is_zone && !is_half_day ? read_zone(p, token) : read_date(p, token);
    }
    if (is_half_day) {
        p->is_pm = kl_types__lower(word.ptr[0]) == 'p';
        return supply(p, HALF_DAY);
    }
    if (kl_zone_parse(word, &(struct kl_zone){0})) {
        return read_zone(p, word);
    }
    if (!p->is_time_only && (month > 0 || is_weekday(word))) {
        return month > 0 ? read_month_name(p, month) : supply(p, WEEKDAY);
    }
    if (is_listed(word, unsupported)) {
        return UNSUPPORTED;
    }
    return is_listed(word, fillers) || read_zone(p, word) == FINE ? FINE : BAD_SYNTAX;
}

/* Reads all tokens of the input into the fields. */
static enum status read_tokens(struct parts *p, struct kl_slice s) {
    if (s.len > INPUT_BYTES_MAX) {
        return BAD_SYNTAX;
    }
    while (s.len > 0) {
        char c = s.ptr[0];
        if (kl_types__is_digit(c)) {
            TRY(read_numeric_token(p, &s));
        } else if (is_letter(c)) {
            TRY(read_word(p, &s));
        } else if (consume(&s, "+-")) {
            s = kl_slice_trim(s);
            TRY(read_offset(p, c == '-', take(&s, DIGITS, ":.-")));
        } else if (kl_types__is_space(c) || (c > ' ' && c <= '~' && c != '.')) { /* punctuation separates tokens */
            s = kl_slice_from(s, 1);
        } else {
            return BAD_SYNTAX;
        }
    }
    return FINE;
}

/* ---- values ---- */

/* Validates the date, and converts it to days since 1970. */
static enum status to_days(const struct parts *p, int64_t *ret) {
    int64_t year = p->year;
    if (p->has_short_year) {
        year += year < 70 ? 2000 : 1900;
    }
    if ((p->seen & DATE) != DATE) {
        return p->month > 12 || p->day > 31 ? BAD_FIELD : BAD_SYNTAX;
    }
    int month = p->has_day_of_year ? 1 : (int)p->month, day = p->has_day_of_year ? 1 : (int)p->day;
    if (!kl_types__date_valid((int)year, month, day)) {
        return BAD_FIELD;
    }
    *ret = kl_date_from_ymd((int)year, month, day) + p->day - day;
    return FINE;
}

/* Validates the time, and converts it to microseconds. It may be 24:00:00, and may have a leap second. */
static enum status to_time_of_day(const struct parts *p, int64_t *ret) {
    if (p->hour > (p->seen & HALF_DAY ? 12 : 24) || p->minute > 59 || p->second > 60) {
        return BAD_FIELD;
    }

    int64_t hour = p->hour;
    if (p->seen & HALF_DAY) {
        hour = hour % 12 + (p->is_pm ? 12 : 0);
    }
    *ret = hour * KL_US_PER_HOUR + p->minute * KL_US_PER_MIN + p->second * KL_US_PER_SEC + p->us;
    return *ret <= KL_US_PER_DAY ? FINE : BAD_FIELD;
}

/* Parses the fields of the input, and computes its local date and time. */
static enum status read_parts(struct parts *p, struct kl_slice s, int64_t *ret_days, int64_t *ret_us) {
    TRY(read_tokens(p, s));
    TRY(!p->is_time_only || p->seen & TIME ? to_time_of_day(p, ret_us) : BAD_SYNTAX);
    if (!p->is_time_only || p->seen & DATE) {
        return to_days(p, ret_days);
    }
    return p->zone.n_times > 1 ? BAD_SYNTAX : FINE; /* the offset of such a zone depends on the date */
}

/* Sets the error for a status other than FINE, and returns KL_E_TYPE. */
static enum kl_rc fail(enum status status, uint8_t id, struct kl_slice text, struct kl_err *err) {
    struct kl_slice cut = kl_utf8_cut(text, 100);
    switch (status) {
    case BAD_FIELD:
        return kl_fail_state(err, KL_E_TYPE, KL_STATE_DATETIME_FIELD_OVERFLOW,
            "date/time field value out of range: \"%.*s\"", KL_FMT(cut));
    case BAD_OFFSET:
        return kl_fail_state(err, KL_E_TYPE, KL_STATE_INVALID_TIME_ZONE_DISPLACEMENT_VALUE,
            "time zone displacement out of range: \"%.*s\"", KL_FMT(cut));
    case UNKNOWN_ZONE:
        return kl_fail_state(
            err, KL_E_TYPE, KL_STATE_INVALID_PARAMETER_VALUE, "time zone not recognized in \"%.*s\"", KL_FMT(cut));
    case UNSUPPORTED: /* a handler for invalid input must not discard a valid value */
        kl_fail_state(err, KL_E_TYPE, KL_STATE_FEATURE_NOT_SUPPORTED, "unsupported input for type %s: \"%.*s\"",
            kl_type_ops(id)->name, KL_FMT(cut));
        kl_err_hint(err, "Write the value as in 2026-01-31 10:00:00+01, with a year from 1 to 9999.");
        return KL_E_TYPE;
    default:
        return kl_types__bad_syntax(id, text, err);
    }
}

/* Converts a special word such as "now" or "today" to a point in time. Returns false for any other string. */
static bool special_word(struct kl_time_settings time, uint8_t id, struct kl_slice s, struct kl_val *ret) {
    *ret = kl_val_int(KL_T_DATETIME, kl_clock_wall_us());
    if (id == KL_T_TIME && kl_slice_ieq_str(s, "allballs")) {
        *ret = kl_val_int(KL_T_TIMESTAMP, 0);
        return true;
    }
    bool is_now = kl_slice_ieq_str(s, "now") || kl_slice_ieq_str(s, "now()"); /* PostgreSQL skips punctuation */
    if (id == KL_T_TIME) {
        return is_now;
    }

    int64_t today = kl_floor_div(kl_val_local_us(time, ret), KL_US_PER_DAY);
    if (kl_slice_ieq_str(s, "today")) {
        *ret = kl_val_int(KL_T_DATE, today);
    } else if (kl_slice_ieq_str(s, "tomorrow")) {
        *ret = kl_val_int(KL_T_DATE, today + 1);
    } else if (kl_slice_ieq_str(s, "yesterday")) {
        *ret = kl_val_int(KL_T_DATE, today - 1);
    } else if (kl_slice_ieq_str(s, "epoch")) {
        *ret = kl_val_int(id, 0);
    } else if (kl_slice_ieq_str(s, "infinity") || kl_slice_ieq_str(s, "-infinity")) {
        *ret = kl_val_infinite(id, s.ptr[0] == '-' ? -1 : 1);
    } else {
        return is_now;
    }
    return true;
}

static struct kl_val convert_point(struct kl_time_settings time, const struct kl_val *point, uint8_t id) {
    int64_t us = id == KL_T_DATETIME ? kl_val_utc_us(time, point) : kl_val_local_us(time, point);
    if (id == KL_T_DATE) {
        return kl_val_int(id, kl_floor_div(us, KL_US_PER_DAY));
    }
    return kl_val_int(id, id == KL_T_TIME ? kl_types__time_of_day(us) : us);
}

/* Parses a value of type `id`. If `applies_zone` is set, a zone in the input converts a TIMESTAMP to UTC. */
static enum kl_rc parse(struct kl_time_settings time, uint8_t id, bool applies_zone, struct kl_slice text,
    struct kl_val *ret, struct kl_err *err) {
    struct kl_slice s = kl_slice_trim(text);
    struct kl_val point;
    if (!at_digit(s) && special_word(time, id, s, &point)) {
        *ret = point.type == id ? point : convert_point(time, &point, id);
        return KL_OK;
    }

    struct parts p = {.is_time_only = id == KL_T_TIME};
    int64_t days = 0, v = 0;
    enum status status = read_parts(&p, s, &days, &v);
    if (status != FINE) {
        return fail(status, id, text, err);
    }

    if (id != KL_T_TIME) {
        v = id == KL_T_DATE ? days : days * KL_US_PER_DAY + v;
    }
    if (id == KL_T_DATETIME && !(p.seen & ZONE)) {
        v = kl_time_to_utc(time, v);
    } else if (id == KL_T_DATETIME || (id == KL_T_TIMESTAMP && applies_zone)) {
        v -= kl_zone_local_offset(&p.zone, v) * KL_US_PER_SEC;
    }
    if (!kl_temporal_fits(id, v)) {
        return kl_types__out_of_range(id, err);
    }
    *ret = kl_val_int(id, v);
    return KL_OK;
}

enum kl_rc kl_types__temporal_parse(
    struct kl_time_settings time, uint8_t id, struct kl_slice text, struct kl_val *ret, struct kl_err *err) {
    return parse(time, id, true, text, ret, err);
}

enum kl_rc kl_timestamp_parse_local(
    struct kl_time_settings time, struct kl_slice text, struct kl_val *ret, struct kl_err *err) {
    return parse(time, KL_T_TIMESTAMP, false, text, ret, err);
}

bool kl_timestamp_has_zone(struct kl_slice text) {
    struct parts p = {0};
    return read_tokens(&p, kl_slice_trim(text)) == FINE && p.seen & ZONE;
}

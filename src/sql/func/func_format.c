/* Formats and parses dates and times with PostgreSQL's template patterns: to_char() for timestamps and intervals, and
 * to_date() and to_timestamp() for strings.
 *
 * Both directions split the format into tokens using one table of patterns. Characters that do not form a pattern are
 * literals, as are those after a backslash or inside double quotes. The prefix FM suppresses the padding of a pattern,
 * and the suffix TH adds an ordinal suffix. */
#include "sql/func/family.h"
#include "types/zone.h"

#include <ctype.h>
#include <stdlib.h>

#include <stdio.h>

#define TOKEN_STEPS 150 /* CPU steps charged for each token of a format */

enum pattern {
    P_NONE,
    P_AD,
    P_AM,
    P_CC,
    P_D,
    P_DAY,
    P_DD,
    P_DDD,
    P_DY,
    P_FF,
    P_HH12,
    P_HH24,
    P_ID,
    P_IDDD,
    P_IW,
    P_IY,
    P_J,
    P_MI,
    P_MM,
    P_MON,
    P_MONTH,
    P_MS,
    P_OF,
    P_Q,
    P_RM,
    P_SS,
    P_SSSS,
    P_TZ,
    P_TZH,
    P_TZM,
    P_US,
    P_W,
    P_WW,
    P_Y,
    P_Y_YYY
};
/* The template patterns. Patterns for names are case-sensitive (MONTH, Month, month), and numeric patterns are not.
 * `digits` is the width of a numeric field; for AD and AM, 2 marks the spelling with periods. */
static const struct pattern_word {
    const char *text;
    enum pattern pattern;
    int digits;
} words[] = {{"A.D.", P_AD, 2}, {"a.d.", P_AD, 2}, {"AD", P_AD, 1}, {"ad", P_AD, 1}, {"B.C.", P_AD, 2},
    {"b.c.", P_AD, 2}, {"BC", P_AD, 1}, {"bc", P_AD, 1}, {"A.M.", P_AM, 2}, {"a.m.", P_AM, 2}, {"P.M.", P_AM, 2},
    {"p.m.", P_AM, 2}, {"AM", P_AM, 1}, {"am", P_AM, 1}, {"PM", P_AM, 1}, {"pm", P_AM, 1}, {"CC", P_CC, 2},
    {"DAY", P_DAY, 0}, {"Day", P_DAY, 0}, {"day", P_DAY, 0}, {"DDD", P_DDD, 3}, {"DD", P_DD, 2}, {"DY", P_DY, 0},
    {"Dy", P_DY, 0}, {"dy", P_DY, 0}, {"D", P_D, 1}, {"FF1", P_FF, 1}, {"FF2", P_FF, 2}, {"FF3", P_FF, 3},
    {"FF4", P_FF, 4}, {"FF5", P_FF, 5}, {"FF6", P_FF, 6}, {"HH24", P_HH24, 2}, {"HH12", P_HH12, 2}, {"HH", P_HH12, 2},
    {"IDDD", P_IDDD, 3}, {"ID", P_ID, 1}, {"IW", P_IW, 2}, {"IYYY", P_IY, 4}, {"IYY", P_IY, 3}, {"IY", P_IY, 2},
    {"I", P_IY, 1}, {"J", P_J, 7}, {"MI", P_MI, 2}, {"MONTH", P_MONTH, 0}, {"Month", P_MONTH, 0}, {"month", P_MONTH, 0},
    {"MON", P_MON, 0}, {"Mon", P_MON, 0}, {"mon", P_MON, 0}, {"MM", P_MM, 2}, {"MS", P_MS, 3}, {"OF", P_OF, 0},
    {"Q", P_Q, 1}, {"RM", P_RM, 0}, {"rm", P_RM, 0}, {"SSSSS", P_SSSS, 5}, {"SSSS", P_SSSS, 5}, {"SS", P_SS, 2},
    {"TZH", P_TZH, 2}, {"TZM", P_TZM, 2}, {"TZ", P_TZ, 0}, {"tz", P_TZ, 0}, {"US", P_US, 6}, {"WW", P_WW, 2},
    {"W", P_W, 1}, {"Y,YYY", P_Y_YYY, 4}, {"YYYY", P_Y, 4}, {"YYY", P_Y, 3}, {"YY", P_Y, 2}, {"Y", P_Y, 1}};

static bool is_case_sensitive(enum pattern p) {
    return p == P_AD || p == P_AM || p == P_DAY || p == P_DY || p == P_MON || p == P_MONTH || p == P_RM || p == P_TZ;
}

struct token {
    const struct pattern_word *word; /* the pattern, or NULL for a literal character */
    struct kl_slice literal;
    bool padded, ordinal, upper_ordinal; /* `padded` is false if the pattern has the FM prefix */
    bool quoted;
    bool is_translated; /* the TM prefix, which omits the padding of the names of months and days */
};

static const struct pattern_word *word_at(struct kl_slice s) {
    const int first = s.ptr[0] | ('a' - 'A'); /* compare first letters first, because this lookup runs for every row */
    for (size_t i = 0; first >= 'a' && i < KL_LEN(words); i++) {
        if ((words[i].text[0] | ('a' - 'A')) != first) {
            continue;
        }
        size_t n = strlen(words[i].text);
        struct kl_slice head = kl_slice(s.ptr, n);
        if (s.len >= n && (is_case_sensitive(words[i].pattern) ? kl_slice_eq_str(head, words[i].text)
                                                               : kl_slice_ieq_str(head, words[i].text))) {
            return &words[i];
        }
    }
    return NULL;
}

/* Consumes the next pattern or literal character of the format *s. Returns false at the end. The caller preserves
 * *in_quotes between calls. */
static bool next_token(struct kl_slice *s, bool *in_quotes, struct token *t) {
    *t = (struct token){.padded = true};
    while (s->len > 0) {
        if (*in_quotes || *s->ptr == '"' || (*s->ptr == '\\' && s->len > 1)) {
            if (*s->ptr == '"') {
                *in_quotes = !*in_quotes;
                *s = kl_slice_from(*s, 1);
                continue;
            }
            if (*s->ptr == '\\' && s->len > 1 && (*in_quotes || s->ptr[1] == '"')) {
                *s = kl_slice_from(*s, 1);
            }
            t->quoted = true;
            break;
        }
        if (kl_slice_starts_with(*s, KL_S("FM")) || kl_slice_starts_with(*s, KL_S("fm"))) {
            t->padded = false;
            *s = kl_slice_from(*s, 2);
            continue;
        }
        if (kl_slice_starts_with(*s, KL_S("TM")) || kl_slice_starts_with(*s, KL_S("tm"))) {
            t->is_translated = true;
            *s = kl_slice_from(*s, 2);
            continue;
        }
        if (kl_slice_starts_with(*s, KL_S("FX")) || kl_slice_starts_with(*s, KL_S("fx"))) {
            *s = kl_slice_from(*s, 2);
            continue;
        }
        break;
    }
    if (s->len == 0) {
        return false;
    }
    t->word = t->quoted ? NULL : word_at(*s);
    if (!t->word) {
        size_t width = kl_utf8_char(*s, NULL);
        t->literal = kl_slice(s->ptr, width);
        *s = kl_slice_from(*s, width);
        return true;
    }
    *s = kl_slice_from(*s, strlen(t->word->text));
    if (s->len >= 2 && kl_slice_ieq_str(kl_slice(s->ptr, 2), "th")) {
        t->ordinal = true;
        t->upper_ordinal = *s->ptr == 'T';
        *s = kl_slice_from(*s, 2);
    }
    return true;
}

/* ---- formatting ---- */

static const char *const months[] = {"January", "February", "March", "April", "May", "June", "July", "August",
    "September", "October", "November", "December"};
static const char *const days[] = {"Sunday", "Monday", "Tuesday", "Wednesday", "Thursday", "Friday", "Saturday"};
static const char *const romans[] = {"I", "II", "III", "IV", "V", "VI", "VII", "VIII", "IX", "X", "XI", "XII"};

struct date_fields {
    int64_t year, month, mday, us; /* `us` is the time of day, or the whole time part of an interval, in microseconds */
    int32_t day;                   /* days since 1970-01-01 */
    bool interval;
};

/* Splits a date, timestamp or interval into year, month, day and time. */
static struct date_fields break_down(struct kl_time_settings time, const struct kl_val *v) {
    struct date_fields b = {0};
    if (v->type == KL_T_INTERVAL) {
        b.interval = true;
        b.year = v->iv.months / 12;
        b.month = v->iv.months % 12;
        b.mday = v->iv.days;
        b.us = v->iv.us;
        return b;
    }
    int year, month, mday;
    int64_t us = kl_val_local_us(time, v);
    b.day = (int32_t)kl_floor_div(us, KL_US_PER_DAY);
    b.us = us - b.day * KL_US_PER_DAY;
    kl_date_to_ymd(b.day, &year, &month, &mday);
    b.year = year;
    b.month = month;
    b.mday = mday;
    return b;
}

static int weekday(int32_t day) { return (int)(((int64_t)day % 7 + 11) % 7); }

static void iso_week(int32_t day, int *ret_year, int *ret_week, int *ret_day) {
    int from_monday = (weekday(day) + 6) % 7, month, mday;
    int32_t thursday = day - from_monday + 3;
    kl_date_to_ymd(thursday, ret_year, &month, &mday);
    *ret_week = (thursday - kl_date_from_ymd(*ret_year, 1, 1)) / 7 + 1;
    *ret_day = (*ret_week - 1) * 7 + from_monday + 1;
}

static int64_t power_of_ten(int n) {
    int64_t v = 1;
    while (n-- > 0) {
        v *= 10;
    }
    return v;
}

/* Appends a number, padded with zeros to `width` digits unless the token has FM, and followed by an ordinal suffix if
 * the token has TH. */
static void put_number(const struct token *t, int64_t v, int width, struct kl_buf *out) {
    char text[32], *end = text + sizeof(text), *at = end;
    for (int64_t rest = v; at == end || rest != 0 || (t->padded && end - at < width); rest /= 10) {
        *--at = (char)('0' + (v < 0 ? -(rest % 10) : rest % 10));
    }
    if (v < 0) {
        *--at = '-';
    }
    kl_buf_append(out, at, (size_t)(end - at));
    if (t->ordinal) {
        int64_t last = v % 10, tens = v / 10 % 10;
        const char *th = "th";
        if (tens != 1 && last >= 1 && last <= 3) {
            static const char *const suffixes[] = {"st", "nd", "rd"};
            th = suffixes[last - 1];
        }
        for (; *th; th++) {
            kl_buf_putc(out, (char)(t->upper_ordinal ? *th - 32 : *th));
        }
    }
}

/* Appends a name in the same letter case as the pattern (MONTH, Month or month), padded with spaces to `width` unless
 * the token has FM. */
static void put_name(const struct token *t, const char *name, int width, struct kl_buf *out) {
    char first = t->word->text[0], second = t->word->text[1];
    int n = 0;
    for (; name[n]; n++) {
        char c = name[n];
        bool upper = first >= 'A' && first <= 'Z' && (n == 0 || second < 'a');
        bool letter = (c | 32) >= 'a' && (c | 32) <= 'z';
        if (letter) {
            c = (char)(upper ? c & ~32 : c | 32);
        }
        kl_buf_putc(out, c);
    }
    for (; t->padded && n < width; n++) {
        kl_buf_putc(out, ' ');
    }
}

static void put_abbreviation(const struct token *t, const char *name, struct kl_buf *out) {
    char three[4] = {name[0], name[1], name[2], '\0'};
    put_name(t, three, 3, out);
}

static const char *dotted(const struct token *t, const char *plain, const char *with_dots) {
    return t->word->digits == 2 ? with_dots : plain;
}

#define NO_NUMBER INT64_MIN /* result for a format pattern that the function does not handle as a number */

/* Returns the value of a numeric pattern that applies to both timestamps and intervals, or NO_NUMBER for any other
 * pattern. */
static int64_t number_of(const struct token *t, const struct date_fields *b) {
    int64_t hour = b->us / KL_US_PER_HOUR;
    int digits = t->word->digits;
    switch (t->word->pattern) {
    case P_HH12:
        return hour % 12 == 0 ? 12 : hour % 12;
    case P_HH24:
        return hour;
    case P_MI:
        return b->us / KL_US_PER_MIN % 60;
    case P_SS:
        return b->us / KL_US_PER_SEC % 60;
    case P_SSSS:
        return b->us / KL_US_PER_SEC;
    case P_MS:
    case P_US:
    case P_FF:
        return b->us % KL_US_PER_SEC / power_of_ten(6 - digits);
    case P_DD:
        return b->mday;
    case P_MM:
        return b->month;
    case P_Y:
        return digits == 4 ? b->year : b->year % power_of_ten(digits);
    case P_CC:
        return b->interval ? b->year / 100 : (b->year + 99) / 100;
    default:
        return NO_NUMBER;
    }
}

/* Returns the value of a numeric pattern that requires a calendar date, such as the day of the week, or NO_NUMBER for
 * any other pattern. */
static int64_t calendar_number_of(const struct token *t, const struct date_fields *b) {
    int year, week, day, digits = t->word->digits;
    iso_week(b->day, &year, &week, &day);
    int64_t of_year = b->day - kl_date_from_ymd((int)b->year, 1, 1) + 1;
    switch (t->word->pattern) {
    case P_D:
        return weekday(b->day) + 1;
    case P_ID:
        return (weekday(b->day) + 6) % 7 + 1;
    case P_DDD:
        return of_year;
    case P_IDDD:
        return day;
    case P_IW:
        return week;
    case P_IY:
        return digits == 4 ? year : year % power_of_ten(digits);
    case P_J:
        return (int64_t)b->day + 2440588;
    case P_W:
        return (b->mday - 1) / 7 + 1;
    case P_WW:
        return (of_year - 1) / 7 + 1;
    default:
        return NO_NUMBER;
    }
}

/* Appends the field for a pattern. Returns false for a time zone pattern, and for a pattern that does not apply to an
 * interval. */
static bool put_field(const struct token *t, const struct date_fields *b, struct kl_buf *out) {
    enum pattern p = t->word->pattern;
    int64_t hour = b->us / KL_US_PER_HOUR, n = number_of(t, b);
    n = n == NO_NUMBER && !b->interval ? calendar_number_of(t, b) : n;
    if (n != NO_NUMBER) {
        struct token as = *t;
        as.padded = t->padded || p == P_MS || p == P_US || p == P_FF;
        put_number(&as, n, p == P_SSSS || p == P_J ? 1 : t->word->digits, out);
        return true;
    }
    switch (p) {
    case P_AM:
        put_name(t, hour % 24 >= 12 ? dotted(t, "PM", "P.M.") : dotted(t, "AM", "A.M."), 0, out);
        return true;
    case P_Y_YYY:
        put_number(&(struct token){.padded = false}, b->year / 1000, 1, out);
        kl_buf_putc(out, ',');
        put_number(&(struct token){.padded = true, .ordinal = t->ordinal}, b->year % 1000, 3, out);
        return true;
    case P_Q:
        if (b->month) {
            put_number(t, (b->month - 1) / 3 + 1, 1, out);
        }
        return true;
    case P_RM:
        /* A negative interval counts back from December, and a whole number of years counts as 12 months. */
        if (b->month != 0) {
            put_name(t, romans[b->month > 0 ? b->month - 1 : 12 + b->month], 4, out);
        } else if (b->year != 0) {
            put_name(t, romans[b->year > 0 ? 11 : 0], 4, out);
        }
        return true;
    case P_MONTH:
    case P_MON:
        if (b->interval) {
            return false;
        }
        if (p == P_MON) {
            put_abbreviation(t, months[b->month - 1], out);
        } else {
            put_name(t, months[b->month - 1], t->is_translated ? 0 : 9, out);
        }
        return true;
    case P_AD:
    case P_DAY:
    case P_DY:
        if (b->interval) {
            return false;
        }
        if (p == P_DY) {
            put_abbreviation(t, days[weekday(b->day)], out);
        } else {
            put_name(t, p == P_AD ? dotted(t, "AD", "A.D.") : days[weekday(b->day)],
                p == P_AD || t->is_translated ? 0 : 9, out);
        }
        return true;
    default:
        return false;
    }
}

/* Appends the field for a time zone pattern. Fails for any other pattern, which reaches this function only if it is
 * invalid for an interval. */
static enum kl_rc put_zone(struct kl_time_settings time, const struct token *t, const struct kl_val *v,
    struct kl_buf *out, struct kl_err *err) {
    const struct kl_zone zone = kl_time_zone(time);
    int32_t minutes = v->type == KL_T_DATETIME ? kl_zone_offset(&zone, v->i) / 60 : 0;
    size_t start = out->len;
    switch (t->word->pattern) {
    case P_TZ:
        if (v->type == KL_T_DATETIME) {
            kl_zone_describe(&zone, v->i, out);
        }
        for (size_t i = start; t->word->text[0] == 't' && i < out->len; i++) {
            out->data[i] = (char)tolower((unsigned char)out->data[i]);
        }
        return KL_OK;
    case P_OF:
        kl_zone_format_offset(minutes * 60, out);
        return KL_OK;
    case P_TZH:
        kl_buf_printf(out, "%c%02d", minutes < 0 ? '-' : '+', abs(minutes) / 60);
        return KL_OK;
    case P_TZM:
        kl_buf_printf(out, "%02d", abs(minutes) % 60);
        return KL_OK;
    default:
        return kl_fail(err, KL_E_EXEC, "invalid format specification for an interval value: \"%s\"", t->word->text);
    }
}

enum kl_rc kl_func__to_char(KL_FUNC_ARGS) {
    struct kl_slice format = kl_val_slice(&args[1]);
    if (kl_val_infinity_sign(&args[0]) != 0) {
        return KL_OK; /* the result is NULL */
    }
    const struct kl_val v =
        args[0].type == KL_T_DATE ? kl_val_int(KL_T_DATETIME, kl_val_utc_us(e->time, args)) : args[0];
    struct date_fields b = break_down(e->time, &v);
    struct kl_buf out = kl_func__buf(ev);
    struct token t;
    bool in_quotes = false;
    enum kl_rc rc = KL_OK;
    while (rc == KL_OK && kl_steps_may_append(&out, TOKEN_STEPS) && next_token(&format, &in_quotes, &t)) {
        if (!t.word) {
            kl_buf_slice(&out, t.literal);
        } else if (!put_field(&t, &b, &out)) {
            rc = put_zone(e->time, &t, &v, &out, err);
        }
    }
    if (rc != KL_OK) {
        kl_buf_deinit(&out);
        return rc;
    }
    return kl_func__return_buf(ev, &out, KL_T_TEXT, ret, err);
}

/* ---- parsing ---- */

struct fields {
    int64_t year, month, day, hour, minute, second, us, year_day, half, julian, seconds_of_day;
    int64_t offset_hours, offset_minutes;
    int precision; /* the n of the pattern FFn, or 0 if the format has none */
    bool has_year, hour12, has_offset, negative_offset;
};

static bool is_digit(char c) { return c >= '0' && c <= '9'; }

static bool is_space(char c) { return c == ' ' || (c >= '\t' && c <= '\r'); }

static bool is_separator(char c) {
    return !is_digit(c) && !((c | 32) >= 'a' && (c | 32) <= 'z') && (unsigned char)c < 0x80 && !is_space(c);
}

/* Skips whitespace, and returns its length. */
static int64_t skip_spaces(struct kl_slice *s) {
    int64_t n = 0;
    for (; s->len > 0 && is_space(*s->ptr); n++) {
        *s = kl_slice_from(*s, 1);
    }
    return n;
}

static enum kl_rc bad_field(const struct token *t, struct kl_slice s, struct kl_err *err) {
    return kl_fail_state(err, KL_E_TYPE, KL_STATE_INVALID_DATETIME_FORMAT, "invalid value \"%.*s\" for \"%s\"",
        (int)KL_MIN(s.len, (size_t)32), s.ptr, t->word->text);
}

/* Parses an unsigned number and stores its digit count in *ret_digits. Reads up to 9 digits if `any_width` is set, and
 * otherwise at most the width of the pattern. */
static enum kl_rc read_number(
    const struct token *t, bool any_width, struct kl_slice *s, int64_t *ret, int *ret_digits, struct kl_err *err) {
    struct kl_slice all = *s;
    int max_digits = any_width ? 9 : t->word->digits, n = 0;
    for (*ret = 0; s->len > 0 && is_digit(*s->ptr) && n < max_digits; n++) {
        *ret = *ret * 10 + (*s->ptr - '0');
        *s = kl_slice_from(*s, 1);
    }
    *ret_digits = n;
    return n > 0 ? KL_OK : bad_field(t, kl_slice(all.ptr, KL_MIN(all.len, (size_t)t->word->digits)), err);
}

static bool read_name(struct kl_slice *s, const char *const *names, size_t n, size_t length, int64_t *ret) {
    for (size_t i = 0; i < n; i++) {
        size_t len = length ? length : strlen(names[i]);
        if (s->len >= len && kl_slice_ieq(kl_slice(s->ptr, len), kl_slice(names[i], len))) {
            *s = kl_slice_from(*s, len);
            *ret = (int64_t)i;
            return true;
        }
    }
    return false;
}

/* Expands a year that has fewer than four digits to the year nearest to 2020, as PostgreSQL does. */
static int64_t full_year(int64_t year, int digits) {
    if (digits >= 4) {
        return year;
    }
    if (digits == 3) {
        return year + (year < 520 ? 2000 : 1000);
    }
    return year + (year < 70 ? 2000 : 1900);
}

/* Sets a field, unless an earlier pattern gave it another value. As in PostgreSQL, 0 counts as no value. */
static enum kl_rc set_field(const struct token *t, int64_t *field, int64_t value, struct kl_err *err) {
    if (*field != 0 && *field != value) {
        kl_fail_state(err, KL_E_TYPE, KL_STATE_INVALID_DATETIME_FORMAT,
            "conflicting values for \"%s\" field in formatting string", t->word->text);
        kl_err_hint(err, "Use one pattern for each field. MM is the month, and MI is the minute.");
        return KL_E_TYPE;
    }
    *field = value;
    return KL_OK;
}

/* Parses the non-numeric input of a pattern: a month or day name, a Roman month, AM or PM, or the sign of TZH. Does
 * nothing for other patterns. */
static enum kl_rc read_word(const struct token *t, struct kl_slice *s, struct fields *f, struct kl_err *err) {
    int64_t v;
    switch (t->word->pattern) {
    case P_MONTH:
    case P_MON:
        if (!read_name(s, months, 12, t->word->pattern == P_MON ? 3 : 0, &v) && !read_name(s, months, 12, 3, &v)) {
            return bad_field(t, *s, err);
        }
        return set_field(t, &f->month, v + 1, err);
    case P_RM:
        for (size_t i = 12; i-- > 0;) { /* Try longer numerals first, because shorter ones are their prefixes. */
            static const int order[] = {0, 4, 9, 1, 3, 5, 8, 10, 2, 6, 11, 7};
            if (read_name(s, &romans[order[i]], 1, 0, &v)) {
                return set_field(t, &f->month, order[i] + 1, err);
            }
        }
        return bad_field(t, *s, err);
    case P_DAY:
    case P_DY:
        return read_name(s, days, 7, t->word->pattern == P_DY ? 3 : 0, &v) ? KL_OK : bad_field(t, *s, err);
    case P_AM: {
        static const char *const halves[] = {"A.M.", "P.M.", "AM", "PM"};
        if (!read_name(s, halves, 4, 0, &v)) {
            return bad_field(t, *s, err);
        }
        return set_field(t, &f->half, v % 2 + 1, err);
    }
    case P_TZH:
        f->negative_offset = s->len > 0 && *s->ptr == '-';
        if (s->len > 0 && (*s->ptr == '-' || *s->ptr == '+')) {
            *s = kl_slice_from(*s, 1);
        }
        return KL_OK;
    default:
        return KL_OK;
    }
}

/* Stores a parsed number in the field that the pattern denotes. Returns KL_E_UNSUPPORTED if the pattern cannot be used
 * for parsing. */
static enum kl_rc store_number(
    const struct token *t, int64_t v, int digits, struct kl_slice input, struct fields *f, struct kl_err *err) {
    switch (t->word->pattern) {
    case P_Y:
        f->has_year = true;
        return set_field(t, &f->year, full_year(v, t->word->digits == 4 ? KL_MAX(digits, 4) : digits), err);
    case P_MM:
        return set_field(t, &f->month, v, err);
    case P_DD:
        return set_field(t, &f->day, v, err);
    case P_DDD:
        return set_field(t, &f->year_day, v, err);
    case P_HH12:
        f->hour12 = true;
        return set_field(t, &f->hour, v, err);
    case P_HH24:
        return set_field(t, &f->hour, v, err);
    case P_MI:
        return set_field(t, &f->minute, v, err);
    case P_SS:
        return set_field(t, &f->second, v, err);
    case P_SSSS:
        return set_field(t, &f->seconds_of_day, v, err);
    case P_MS:
        f->us = v * power_of_ten(3 - digits) * 1000;
        return KL_OK;
    case P_US:
    case P_FF:
        f->us = v * power_of_ten(6 - digits);
        f->precision = t->word->pattern == P_FF ? t->word->digits : f->precision;
        return KL_OK;
    case P_J:
        return set_field(t, &f->julian, v, err);
    case P_TZH:
        f->has_offset = true;
        return set_field(t, &f->offset_hours, v, err);
    case P_TZM:
        return set_field(t, &f->offset_minutes, v, err);
    case P_D:
    case P_ID:
    case P_Q:
        return KL_OK; /* day of week and quarter are ignored, because the date determines them */
    default:
        return kl_fail(err, KL_E_UNSUPPORTED, "format pattern \"%s\" is not supported for parsing", t->word->text);
    }
}

static bool is_word(enum pattern p) {
    return p == P_MONTH || p == P_MON || p == P_RM || p == P_DAY || p == P_DY || p == P_AM;
}

/* Parses the input for one pattern into `f`, and advances *s past it. `next` is the pattern that directly
 * follows it, or NULL, in which case a number can be wider than its pattern. */
static enum kl_rc read_field(
    const struct token *t, const struct pattern_word *next, struct kl_slice *s, struct fields *f, struct kl_err *err) {
    int64_t v;
    int digits;
    struct kl_slice input = *s;
    KL_TRY(read_word(t, s, f, err));
    if (is_word(t->word->pattern)) {
        return KL_OK;
    }
    if (t->word->pattern == P_Y && s->len > 0 && *s->ptr == '-') {
        return kl_fail(err, KL_E_UNSUPPORTED, "years before 1 are not supported");
    }

    /* Only their widths separate adjacent numbers, so a short one is ambiguous. */
    KL_TRY(read_number(t, next == NULL, s, &v, &digits, err));
    bool precedes_number = next != NULL && !is_word(next->pattern) && next->pattern != P_TZH;
    if (precedes_number && t->padded && !t->ordinal && digits < t->word->digits) {
        return bad_field(t, input, err);
    }
    if (t->ordinal && s->len >= 2) {
        *s = kl_slice_from(*s, 2);
    }
    return store_number(t, v, digits, input, f, err);
}

static enum kl_rc out_of_range(struct kl_slice text, struct kl_err *err) {
    return kl_fail_state(err, KL_E_TYPE, KL_STATE_DATETIME_FIELD_OVERFLOW,
        "date/time field value out of range: \"%.*s\"", (int)KL_MIN(text.len, (size_t)64), text.ptr);
}

/* Validates the parsed fields and combines them into a UTC timestamp in microseconds. A missing year, month or day
 * defaults to 1. */
static enum kl_rc compose(const struct fields *f, struct kl_slice text, int64_t *ret, struct kl_err *err) {
    int64_t hour = f->hour, day;
    if (f->hour12) {
        if (hour < 1 || hour > 12) {
            enum kl_rc rc = kl_fail(err, KL_E_TYPE, "hour \"%lld\" is invalid for the 12-hour clock", (long long)hour);
            kl_err_hint(err, "Use the 24-hour clock, or give an hour between 1 and 12.");
            return rc;
        }
        if (f->half != 0) {
            hour = hour % 12 + (f->half == 2 ? 12 : 0);
        }
    }
    if (hour > 23 || f->minute > 59 || f->second > 59 || f->us >= KL_US_PER_SEC || f->seconds_of_day >= 86400 ||
        f->year > 9999 || (f->has_year && f->year < 1) || f->month > 12 || f->offset_hours > 15 ||
        f->offset_minutes > 59) {
        return out_of_range(text, err);
    }
    int year = f->has_year ? (int)f->year : 1;
    int month = f->month ? (int)f->month : 1, mday = f->day ? (int)f->day : 1, y, m, d;
    if (mday > 31 || f->month < 0) {
        return out_of_range(text, err);
    }
    day = kl_date_from_ymd(year, month, mday);
    kl_date_to_ymd((int32_t)day, &y, &m, &d);
    if (m != month || d != mday) {
        return out_of_range(text, err);
    }
    if (f->julian) {
        day = f->julian - 2440588;
        if (!kl_temporal_fits(KL_T_DATE, day)) {
            return out_of_range(text, err);
        }
    } else if (f->year_day) {
        day = kl_date_from_ymd(year, 1, 1) + f->year_day - 1;
        if (day > kl_date_from_ymd(year, 12, 31)) {
            return out_of_range(text, err);
        }
    }
    int64_t offset_us = f->offset_hours * KL_US_PER_HOUR + f->offset_minutes * KL_US_PER_MIN;
    *ret = day * KL_US_PER_DAY + hour * KL_US_PER_HOUR + f->minute * KL_US_PER_MIN + f->second * KL_US_PER_SEC + f->us +
           f->seconds_of_day * KL_US_PER_SEC - (f->negative_offset ? -offset_us : offset_us);
    return kl_temporal_fits(KL_T_TIMESTAMP, *ret) ? KL_OK : out_of_range(text, err);
}

/* Skips the input that corresponds to a literal in the format. A space or separator matches one optional space or
 * separator, and any other literal matches any character. *surplus is the number of characters skipped since the last
 * field, minus the number of literals. */
static void skip_literal(const struct token *t, struct kl_slice *s, int64_t *surplus) {
    bool separates = !t->quoted && (is_space(*t->literal.ptr) || is_separator(*t->literal.ptr));
    bool consumes = separates ? is_space(*s->ptr) || is_separator(*s->ptr) : *surplus <= 0;
    if (consumes) {
        *s = kl_slice_from(*s, kl_utf8_char(*s, NULL));
    } else {
        --*surplus;
    }
}

/* Rounds a timestamp to `precision` fractional digits. As in PostgreSQL, a tie is rounded away from 2000-01-01. */
static enum kl_rc round_timestamp(int64_t *us, int precision, struct kl_slice text, struct kl_err *err) {
    int64_t unit = power_of_ten(6 - precision), epoch = kl_date_from_ymd(2000, 1, 1) * KL_US_PER_DAY;
    int64_t rounded = epoch + (*us - epoch + (*us < epoch ? -unit : unit) / 2) / unit * unit;
    if (rounded > KL_TIMESTAMP_MAX) {
        return out_of_range(text, err);
    }
    *us = rounded;
    return KL_OK;
}

/* Parses a string according to a format, and returns the UTC timestamp in microseconds. If `rounds` is set, the
 * patterns FF1 to FF6 also round the result to that many digits. */
static enum kl_rc read_text(struct kl_time_settings time, struct kl_slice text, struct kl_slice format, bool rounds,
    int64_t *ret, struct kl_err *err) {
    struct fields f = {0};
    struct kl_slice s = text;
    struct token t;
    bool in_quotes = false;
    int64_t surplus = skip_spaces(&s);
    while (next_token(&format, &in_quotes, &t)) {
        KL_TRY(kl_steps_spend(TOKEN_STEPS, err));
        if (s.len == 0) {
            break; /* the input has ended, so the remaining fields keep their defaults */
        }
        if (t.word) {
            surplus += skip_spaces(&s);
            if (t.word->pattern == P_TZH && surplus > 0 && s.ptr[-1] == '-' && s.len > 0 && is_digit(*s.ptr)) {
                s = kl_slice(s.ptr - 1, s.len + 1); /* the format has no separator left for it, so it is the sign */
            }
            KL_TRY(read_field(&t, format.len > 0 ? word_at(format) : NULL, &s, &f, err));
            surplus = skip_spaces(&s);
        } else {
            skip_literal(&t, &s, &surplus);
        }
    }
    KL_TRY(compose(&f, text, ret, err));
    *ret = f.has_offset ? *ret : kl_time_to_utc(time, *ret);
    if (!kl_temporal_fits(KL_T_DATETIME, *ret)) {
        return out_of_range(text, err);
    }
    return rounds && f.precision > 0 ? round_timestamp(ret, f.precision, text, err) : KL_OK;
}

enum kl_rc kl_func__to_timestamp_text(KL_FUNC_ARGS) {
    int64_t us;
    KL_TRY(read_text(e->time, kl_val_slice(&args[0]), kl_val_slice(&args[1]), true, &us, err));
    *ret = kl_val_int(KL_T_DATETIME, us);
    return KL_OK;
}

enum kl_rc kl_func__to_date(KL_FUNC_ARGS) {
    int64_t us;
    KL_TRY(read_text(KL_TIME_DEFAULTS, kl_val_slice(&args[0]), kl_val_slice(&args[1]), false, &us, err));
    *ret = kl_val_int(KL_T_DATE, kl_floor_div(us, KL_US_PER_DAY));
    return KL_OK;
}

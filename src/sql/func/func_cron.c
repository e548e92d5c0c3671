/* cron_next_run(), which parses and evaluates the schedules of pg_cron.
 *
 * The five fields have the meaning that POSIX and crontab(5) give them. If both the day of the month and the day of the
 * week are restricted, a day matches if either does. A field that starts with * does not count as restricted. */
#include "sql/func/family.h"

#define SCHEDULE_BYTES 1000
#define SECONDS_MAX 59
#define MINUTE_US (60 * KL_US_PER_SEC)
/* February 29 falls on a given weekday at least every 40 years, so a schedule without such a date never matches. */
#define SEARCH_DAYS (41 * 366)
#define YEAR_MAX 9999

enum { MINUTE, HOUR, DAY, MONTH, WEEKDAY, N_FIELDS };

static const struct field {
    const char *title;
    int min, max;
    const char *names; /* three letters for each value from `min` on */
} fields[N_FIELDS] = {{"minute", 0, 59, ""}, {"hour", 0, 23, ""}, {"day of the month", 1, 31, ""},
    {"month", 1, 12, "janfebmaraprmayjunjulaugsepoctnovdec"}, {"day of the week", 0, 7, "sunmontuewedthufrisat"}};

#define LAST_DAY_BIT 0 /* in values[DAY] */

struct schedule {
    int seconds;               /* the interval of 'N seconds'; 0 if the fields apply */
    uint64_t values[N_FIELDS]; /* bit v is set if the value v matches */
    bool matches_either_day;
};

/* ---- parsing ---- */

static bool is_blank(char c) { return c == ' ' || c == '\t'; }

/* Removes the next word from *rest, and returns it. It is empty at the end. */
static struct kl_slice take_word(struct kl_slice *rest) {
    size_t from = 0;
    while (from < rest->len && is_blank(rest->ptr[from])) {
        from++;
    }
    size_t to = from;
    while (to < rest->len && !is_blank(rest->ptr[to])) {
        to++;
    }

    const struct kl_slice word = kl_slice(rest->ptr + from, to - from);
    *rest = kl_slice_from(*rest, to);
    return word;
}

static bool take_char(struct kl_slice *rest, char c) {
    bool matches = rest->len > 0 && rest->ptr[0] == c;
    *rest = kl_slice_from(*rest, matches);
    return matches;
}

/* Consumes digits, and returns true if their value is in the range. */
static bool take_number(struct kl_slice *rest, int min, int max, int *ret) {
    size_t n = 0;
    for (*ret = 0; n < rest->len && rest->ptr[n] >= '0' && rest->ptr[n] <= '9' && *ret <= max; n++) {
        *ret = *ret * 10 + (rest->ptr[n] - '0');
    }
    *rest = kl_slice_from(*rest, n);
    return n > 0 && *ret >= min && *ret <= max;
}

static bool take_value(struct kl_slice *rest, const struct field *f, int *ret) {
    for (int i = 0; f->names[3 * i] != '\0'; i++) {
        if (kl_slice_ieq(kl_slice_head(*rest, 3), kl_slice(f->names + 3 * i, 3))) {
            *rest = kl_slice_from(*rest, 3);
            *ret = f->min + i;
            return true;
        }
    }
    return take_number(rest, f->min, f->max, ret);
}

/* Consumes a value, or a range or * with an optional step, and adds the matching values to *bits. */
static bool take_item(struct kl_slice *rest, const struct field *f, uint64_t *bits) {
    int first = f->min, last = f->max, step = 1;
    if (f == &fields[DAY] && take_char(rest, '$')) {
        *bits |= (uint64_t)1 << LAST_DAY_BIT;
        return true;
    }

    if (!take_char(rest, '*')) {
        if (!take_value(rest, f, &first)) {
            return false;
        }
        if (!take_char(rest, '-')) {
            *bits |= (uint64_t)1 << first;
            return true;
        }
        if (!take_value(rest, f, &last) || last < first) {
            return false;
        }
    }
    if (take_char(rest, '/') && !take_number(rest, 1, f->max + 1, &step)) {
        return false;
    }

    for (int value = first; value <= last; value += step) {
        *bits |= (uint64_t)1 << value;
    }
    return true;
}

static bool parse_field(struct kl_slice word, const struct field *f, uint64_t *bits) {
    do {
        if (!take_item(&word, f, bits)) {
            return false;
        }
    } while (take_char(&word, ','));
    return word.len == 0;
}

static enum kl_rc fail_schedule(struct kl_slice text, const char *part, struct kl_err *err) {
    kl_fail_state(err, KL_E_EXEC, KL_STATE_INVALID_PARAMETER_VALUE, "invalid schedule \"%.*s\": the %s is not valid",
        KL_FMT(kl_utf8_cut(text, 100)), part);
    kl_err_hint(err, "Use five fields, such as '0 3 * * *' for 03:00 UTC on every day, or 'N seconds' with N up to %d.",
        SECONDS_MAX);
    return KL_E_EXEC;
}

/* Returns the five fields for a name such as @daily, and any other text unchanged. */
static struct kl_slice expand_name(struct kl_slice text) {
    static const char *const names[][2] = {{"@hourly", "0 * * * *"}, {"@daily", "0 0 * * *"},
        {"@midnight", "0 0 * * *"}, {"@weekly", "0 0 * * 0"}, {"@monthly", "0 0 1 * *"}, {"@yearly", "0 0 1 1 *"},
        {"@annually", "0 0 1 1 *"}};
    for (size_t i = 0; i < KL_LEN(names); i++) {
        if (kl_slice_eq_str(kl_slice_trim(text), names[i][0])) {
            return kl_slice_str(names[i][1]);
        }
    }
    return text;
}

/* Parses five fields, a name or 'N seconds'. Any other text fails with SQLSTATE 22023. */
static enum kl_rc parse_schedule(struct kl_slice text, struct schedule *ret, struct kl_err *err) {
    *ret = (struct schedule){0};
    if (text.len == 0 || text.len > SCHEDULE_BYTES) {
        return fail_schedule(text, "length", err);
    }

    struct kl_slice words[N_FIELDS + 1], rest = expand_name(text);
    size_t n = 0;
    while (n < KL_LEN(words) && (words[n] = take_word(&rest)).len > 0) {
        n++;
    }
    if (n == 2 && (kl_slice_ieq_str(words[1], "seconds") || kl_slice_ieq_str(words[1], "second"))) {
        bool is_valid = take_number(&words[0], 1, SECONDS_MAX, &ret->seconds) && words[0].len == 0;
        return is_valid ? KL_OK : fail_schedule(text, "number of seconds", err);
    }
    if (n != N_FIELDS) {
        return fail_schedule(text, "number of fields", err);
    }

    for (size_t i = 0; i < N_FIELDS; i++) {
        if (!parse_field(words[i], &fields[i], &ret->values[i])) {
            return fail_schedule(text, fields[i].title, err);
        }
    }
    ret->values[WEEKDAY] |= ret->values[WEEKDAY] >> 7; /* 0 and 7 are both Sunday */
    ret->matches_either_day = words[DAY].ptr[0] != '*' && words[WEEKDAY].ptr[0] != '*';
    return KL_OK;
}

/* ---- evaluation ---- */

static bool has(const struct schedule *s, int field, int value) { return s->values[field] >> value & 1; }

/* `days` counts from 1970-01-01, which was a Thursday. */
static bool matches_date(const struct schedule *s, int32_t days) {
    int year, month, day, next_month, next_day;
    kl_date_to_ymd(days, &year, &month, &day);
    if (!has(s, MONTH, month)) {
        return false;
    }

    kl_date_to_ymd(days + 1, &year, &next_month, &next_day);
    bool by_day = has(s, DAY, day) || (next_day == 1 && has(s, DAY, LAST_DAY_BIT));
    bool by_weekday = has(s, WEEKDAY, (days % 7 + 11) % 7);
    return s->matches_either_day ? by_day || by_weekday : by_day && by_weekday;
}

enum kl_rc kl_func__cron_next_run(KL_FUNC_ARGS) {
    struct schedule s;
    const int64_t after_us = args[1].i;
    KL_TRY(parse_schedule(kl_val_slice(&args[0]), &s, err));
    if (after_us < kl_date_from_ymd(1, 1, 1) * KL_US_PER_DAY ||
        after_us >= kl_date_from_ymd(YEAR_MAX - 41, 1, 1) * KL_US_PER_DAY) {
        return kl_fail_state(err, KL_E_EXEC, KL_STATE_DATETIME_FIELD_OVERFLOW, "timestamp out of range");
    }
    if (s.seconds > 0) {
        *ret = kl_val_int(KL_T_DATETIME, (kl_floor_div(after_us, KL_US_PER_SEC) + s.seconds) * KL_US_PER_SEC);
        return KL_OK;
    }

    const int64_t first_minute = kl_floor_div(after_us, MINUTE_US) + 1;
    const int32_t first_day = (int32_t)kl_floor_div(first_minute, 24 * 60);
    for (int32_t days = first_day; days < first_day + SEARCH_DAYS; days++) {
        KL_TRY(kl_eval_charge(ev, 4, err));
        if (!matches_date(&s, days)) {
            continue;
        }
        const int64_t midnight = (int64_t)days * 24 * 60;
        for (int minute = (int)KL_MAX(first_minute - midnight, (int64_t)0); minute < 24 * 60; minute++) {
            if (has(&s, HOUR, minute / 60) && has(&s, MINUTE, minute % 60)) {
                *ret = kl_val_int(KL_T_DATETIME, (midnight + minute) * MINUTE_US);
                return kl_eval_charge(ev, (uint64_t)minute / 4, err);
            }
        }
    }
    return KL_OK;
}

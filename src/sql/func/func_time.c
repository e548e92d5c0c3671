/* Date and time functions: now(), extract(), date_part(), date_trunc(), to_timestamp() and make_date().
 * now() and related functions such as current_date return the start time of the transaction. */
#include "sql/func/family.h"
#include "types/zone.h"

#include <math.h>

/* ---- current date and time ---- */

/* Rounds the time in *ret to the number of fractional digits in the optional argument. */
static enum kl_rc round_seconds(KL_FUNC_ARGS) {
    if (e->n_args == 0) {
        return KL_OK;
    }
    const struct kl_type rounded = {.id = ret->type, .modifier = kl_seconds_modifier((uint64_t)args[0].i)};
    return kl_val_fit(rounded, KL_CAST_EXPLICIT, NULL, ret, err);
}

static int64_t local_now_us(const struct kl_expr *e, const struct kl_eval *ev) {
    return kl_val_local_us(e->time, &(struct kl_val){.type = KL_T_DATETIME, .i = ev->now_us});
}

enum kl_rc kl_func__now(KL_FUNC_ARGS) {
    *ret = kl_val_int(e->type.id, e->type.id == KL_T_DATETIME ? ev->now_us : local_now_us(e, ev));
    return round_seconds(e, ev, args, ret, err);
}

enum kl_rc kl_func__statement_timestamp(KL_FUNC_ARGS) {
    *ret = kl_val_int(KL_T_DATETIME, kl_eval_statement_us(ev));
    return KL_OK;
}

enum kl_rc kl_func__clock_timestamp(KL_FUNC_ARGS) {
    *ret = kl_val_int(KL_T_DATETIME, kl_clock_wall_us());
    return KL_OK;
}

enum kl_rc kl_func__current_date(KL_FUNC_ARGS) {
    *ret = kl_val_int(KL_T_DATE, kl_floor_div(local_now_us(e, ev), KL_US_PER_DAY));
    return KL_OK;
}

enum kl_rc kl_func__localtime(KL_FUNC_ARGS) {
    int64_t us = local_now_us(e, ev);
    *ret = kl_val_int(KL_T_TIME, us - kl_floor_div(us, KL_US_PER_DAY) * KL_US_PER_DAY);
    return round_seconds(e, ev, args, ret, err);
}

/* ---- units ---- */

enum unit {
    U_NONE,
    U_US,
    U_MS,
    U_SECOND,
    U_MINUTE,
    U_HOUR,
    U_DAY,
    U_WEEK,
    U_MONTH,
    U_QUARTER,
    U_YEAR,
    U_DECADE,
    U_CENTURY,
    U_MILLENNIUM,
    U_DOW,
    U_ISODOW,
    U_DOY,
    U_ISOYEAR,
    U_EPOCH,
    U_JULIAN,
    U_TIMEZONE,
    U_TIMEZONE_H,
    U_TIMEZONE_M
};

static const struct {
    const char *name;
    enum unit unit;
} unit_names[] = {
    {"microsecond", U_US},
    {"microseconds", U_US},
    {"us", U_US},
    {"usec", U_US},
    {"usecs", U_US},
    {"usecond", U_US},
    {"useconds", U_US},
    {"microsecon", U_US},
    {"millisecond", U_MS},
    {"milliseconds", U_MS},
    {"ms", U_MS},
    {"msec", U_MS},
    {"msecs", U_MS},
    {"msecond", U_MS},
    {"mseconds", U_MS},
    {"millisecon", U_MS},
    {"second", U_SECOND},
    {"seconds", U_SECOND},
    {"sec", U_SECOND},
    {"secs", U_SECOND},
    {"s", U_SECOND},
    {"minute", U_MINUTE},
    {"minutes", U_MINUTE},
    {"min", U_MINUTE},
    {"mins", U_MINUTE},
    {"m", U_MINUTE},
    {"hour", U_HOUR},
    {"hours", U_HOUR},
    {"hr", U_HOUR},
    {"hrs", U_HOUR},
    {"h", U_HOUR},
    {"day", U_DAY},
    {"days", U_DAY},
    {"d", U_DAY},
    {"week", U_WEEK},
    {"weeks", U_WEEK},
    {"w", U_WEEK},
    {"month", U_MONTH},
    {"months", U_MONTH},
    {"mon", U_MONTH},
    {"mons", U_MONTH},
    {"quarter", U_QUARTER},
    {"qtr", U_QUARTER},
    {"year", U_YEAR},
    {"years", U_YEAR},
    {"yr", U_YEAR},
    {"yrs", U_YEAR},
    {"y", U_YEAR},
    {"decade", U_DECADE},
    {"decades", U_DECADE},
    {"dec", U_DECADE},
    {"decs", U_DECADE},
    {"century", U_CENTURY},
    {"centuries", U_CENTURY},
    {"c", U_CENTURY},
    {"cent", U_CENTURY},
    {"millennium", U_MILLENNIUM},
    {"millennia", U_MILLENNIUM},
    {"mil", U_MILLENNIUM},
    {"mils", U_MILLENNIUM},
    {"dow", U_DOW},
    {"isodow", U_ISODOW},
    {"doy", U_DOY},
    {"isoyear", U_ISOYEAR},
    {"epoch", U_EPOCH},
    {"julian", U_JULIAN},
    {"timezone", U_TIMEZONE},
    {"timezone_hour", U_TIMEZONE_H},
    {"timezone_minute", U_TIMEZONE_M},
};

/* Returns the unit with this name, or U_NONE. The lookup runs for every row, so it compares the first letters before
 * the whole names. */
static enum unit unit_of(struct kl_slice name) {
    const char first = name.len > 0 ? (char)(name.ptr[0] | ('a' - 'A')) : 0;
    for (size_t i = 0; i < KL_LEN(unit_names); i++) {
        if (unit_names[i].name[0] == first && kl_slice_ieq_str(name, unit_names[i].name)) {
            return unit_names[i].unit;
        }
    }
    return U_NONE;
}

static enum kl_rc bad_unit(struct kl_slice name, enum unit unit, uint8_t type, struct kl_err *err) {
    return kl_fail_state(err, KL_E_EXEC, KL_STATE_INVALID_PARAMETER_VALUE, "unit \"%.*s\" not %s for type %s",
        (int)KL_MIN(name.len, (size_t)64), name.ptr, unit == U_NONE ? "recognized" : "supported",
        kl_type_ops(type)->name);
}

/* ---- extract ---- */

struct date_fields {
    int32_t day; /* days since 1970-01-01 */
    int year, month, mday;
    int64_t us; /* microseconds since midnight */
};

static struct date_fields date_fields_of(int64_t local_us) {
    struct date_fields m = {.day = (int32_t)kl_floor_div(local_us, KL_US_PER_DAY)};
    m.us = local_us - m.day * KL_US_PER_DAY;
    kl_date_to_ymd(m.day, &m.year, &m.month, &m.mday);
    return m;
}

/* Returns the day of the week, where 0 is Sunday. Day 0, 1970-01-01, was a Thursday. */
static int weekday(int32_t day) { return (int)(((int64_t)day % 7 + 11) % 7); }

/* Computes the ISO year and week number of a day. A week belongs to the year that contains its Thursday. */
static void iso_week(int32_t day, int *ret_year, int *ret_week) {
    int from_monday = (weekday(day) + 6) % 7, month, mday;
    int32_t thursday = day - from_monday + 3;
    kl_date_to_ymd(thursday, ret_year, &month, &mday);
    *ret_week = (thursday - kl_date_from_ymd(*ret_year, 1, 1)) / 7 + 1;
}

static bool set_int(struct kl_val *ret, int64_t v) {
    *ret = kl_val_decimal(v, 0);
    return true;
}

static bool set_scaled(struct kl_val *ret, __int128 v, uint8_t scale) {
    *ret = kl_val_decimal(v, scale);
    return true;
}

/* Extracts a unit smaller than a day from a time, timestamp or interval. Returns false for any other unit. */
static bool time_part(enum unit unit, int64_t us, struct kl_val *ret) {
    switch (unit) {
    case U_US:
        return set_int(ret, us % KL_US_PER_MIN);
    case U_MS:
        return set_scaled(ret, us % KL_US_PER_MIN, 3);
    case U_SECOND:
        return set_scaled(ret, us % KL_US_PER_MIN, 6);
    case U_MINUTE:
        return set_int(ret, us / KL_US_PER_MIN % 60);
    case U_HOUR:
        return set_int(ret, us / KL_US_PER_HOUR);
    default:
        return false;
    }
}

/* Extracts a calendar unit, such as the month or the day of the week, from a date. Returns false for any other unit. */
static bool date_part_of(enum unit unit, const struct date_fields *m, struct kl_val *ret) {
    int year = 0, week = 0;
    if (unit == U_WEEK || unit == U_ISOYEAR) {
        iso_week(m->day, &year, &week);
    }
    switch (unit) {
    case U_DAY:
        return set_int(ret, m->mday);
    case U_MONTH:
        return set_int(ret, m->month);
    case U_QUARTER:
        return set_int(ret, (m->month - 1) / 3 + 1);
    case U_YEAR:
        return set_int(ret, m->year);
    case U_DECADE:
        return set_int(ret, kl_floor_div(m->year, 10));
    case U_CENTURY:
        return set_int(ret, (m->year + 99) / 100);
    case U_MILLENNIUM:
        return set_int(ret, (m->year + 999) / 1000);
    case U_WEEK:
        return set_int(ret, week);
    case U_ISOYEAR:
        return set_int(ret, year);
    case U_DOW:
        return set_int(ret, weekday(m->day));
    case U_ISODOW:
        return set_int(ret, (weekday(m->day) + 6) % 7 + 1);
    case U_DOY:
        return set_int(ret, m->day - kl_date_from_ymd(m->year, 1, 1) + 1);
    default:
        return false;
    }
}

/* Extracts a unit from an interval. Returns false if the unit does not apply to intervals. */
static bool interval_part(enum unit unit, struct kl_interval iv, struct kl_val *ret) {
    int years = iv.months / 12, months = iv.months % 12;
    switch (unit) {
    case U_DAY:
        return set_int(ret, iv.days);
    case U_MONTH:
        return set_int(ret, months);
    case U_QUARTER:
        return set_int(ret, months / 3 + 1);
    case U_YEAR:
        return set_int(ret, years);
    case U_DECADE:
        return set_int(ret, years / 10);
    case U_CENTURY:
        return set_int(ret, years / 100);
    case U_MILLENNIUM:
        return set_int(ret, years / 1000);
    case U_EPOCH: { /* a year counts as 365.25 days and a month as 30 days */
        __int128 quarter_days = (__int128)years * 1461 + ((__int128)months * 30 + iv.days) * 4;
        return set_scaled(ret, quarter_days * (KL_US_PER_DAY / 4) + iv.us, 6);
    }
    default:
        return time_part(unit, iv.us, ret);
    }
}

/* Extracts a unit from the local time of a date or timestamp. Returns false if the unit does not apply. */
static bool timestamp_part(struct kl_time_settings time, enum unit unit, const struct kl_val *v, struct kl_val *ret) {
    int64_t local_us = kl_val_local_us(time, v);
    struct date_fields m = date_fields_of(local_us);
    if (unit == U_EPOCH) {
        return v->type == KL_T_DATE ? set_int(ret, v->i * 86400) : set_scaled(ret, v->i, 6);
    }
    if (v->type == KL_T_DATETIME && (unit == U_TIMEZONE || unit == U_TIMEZONE_H || unit == U_TIMEZONE_M)) {
        int64_t offset_us = local_us - v->i;
        return unit == U_TIMEZONE ? set_int(ret, offset_us / KL_US_PER_SEC)
                                  : time_part(unit == U_TIMEZONE_H ? U_HOUR : U_MINUTE, offset_us, ret);
    }
    if (unit == U_JULIAN && m.us == 0) {
        return set_int(ret, (int64_t)m.day + 2440588);
    }
    return date_part_of(unit, &m, ret) || (v->type != KL_T_DATE && time_part(unit, m.us, ret));
}

/* Extracts a unit from an infinite date or timestamp. The result is infinite for a unit that grows with time, and NULL
 * for one that repeats. */
static enum kl_rc infinite_part(
    const struct kl_expr *e, struct kl_slice name, const struct kl_val *v, struct kl_val *ret, struct kl_err *err) {
    enum unit unit = unit_of(name);
    bool is_of_time = unit < U_DAY || unit >= U_TIMEZONE;
    if (unit == U_NONE || (is_of_time && v->type == KL_T_DATE && e->type.id == KL_T_DECIMAL)) {
        return bad_unit(name, unit, v->type, err);
    }
    if ((unit < U_YEAR || unit > U_MILLENNIUM) && (unit < U_ISOYEAR || unit > U_JULIAN)) {
        *ret = kl_val_null(e->type.id);
        return KL_OK;
    }
    if (e->type.id == KL_T_DECIMAL) {
        kl_fail(err, KL_E_UNSUPPORTED, "the result of extract() is infinite, which NUMERIC does not support");
        kl_err_hint(err, "Use date_part(), which returns a double.");
        return KL_E_UNSUPPORTED;
    }
    *ret = kl_val_double(copysign(HUGE_VAL, kl_val_infinity_sign(v)));
    return KL_OK;
}

static enum kl_rc extract(struct kl_time_settings time, struct kl_slice name, const struct kl_val *v,
    struct kl_val *ret, struct kl_err *err) {
    enum unit unit = unit_of(name);
    bool ok;
    if (v->type == KL_T_INTERVAL) {
        ok = interval_part(unit, v->iv, ret);
    } else if (v->type == KL_T_TIME) {
        ok = unit == U_EPOCH ? set_scaled(ret, v->i, 6) : time_part(unit, v->i, ret);
    } else {
        ok = timestamp_part(time, unit, v, ret);
    }
    return ok ? KL_OK : bad_unit(name, unit, v->type, err);
}

enum kl_rc kl_func__extract(KL_FUNC_ARGS) {
    if (kl_val_infinity_sign(&args[1]) != 0) {
        return infinite_part(e, kl_val_slice(&args[0]), &args[1], ret, err);
    }
    return extract(e->time, kl_val_slice(&args[0]), &args[1], ret, err);
}

/* Returns the length of an interval in seconds. The terms are added as doubles in PostgreSQL's order, so that the
 * result matches to the last digit. */
static double interval_epoch(struct kl_interval iv) {
    double seconds = (double)iv.us / 1e6;
    int32_t years = iv.months / 12;
    seconds += 365.25 * 86400 * years;
    seconds += 30.0 * 86400 * (iv.months % 12);
    return seconds + 86400.0 * iv.days;
}

enum kl_rc kl_func__date_part(KL_FUNC_ARGS) {
    struct kl_val v = args[1], exact;
    if (kl_val_infinity_sign(&args[1]) != 0) {
        return infinite_part(e, kl_val_slice(&args[0]), &args[1], ret, err);
    }
    if (v.type == KL_T_DATE) { /* date_part() treats a date as a timestamp at midnight, unlike extract() */
        v = kl_val_int(KL_T_TIMESTAMP, v.i * KL_US_PER_DAY);
    }
    if (v.type == KL_T_INTERVAL && unit_of(kl_val_slice(&args[0])) == U_EPOCH) {
        *ret = kl_val_double(interval_epoch(v.iv));
        return KL_OK;
    }
    KL_TRY(extract(e->time, kl_val_slice(&args[0]), &v, &exact, err));
    *ret = kl_val_double(kl_expr__to_double(&exact));
    return KL_OK;
}

/* ---- date_trunc ---- */

/* The length of each unit in microseconds, or 0 for units other than a day and its subdivisions. */
static const int64_t unit_us[U_TIMEZONE_M + 1] = {[U_US] = 1,
    [U_MS] = 1000,
    [U_SECOND] = KL_US_PER_SEC,
    [U_MINUTE] = KL_US_PER_MIN,
    [U_HOUR] = KL_US_PER_HOUR,
    [U_DAY] = KL_US_PER_DAY};

static int years_of(enum unit unit) {
    switch (unit) {
    case U_YEAR:
        return 1;
    case U_DECADE:
        return 10;
    case U_CENTURY:
        return 100;
    case U_MILLENNIUM:
        return 1000;
    default:
        return 0;
    }
}

/* Returns the first year of the decade, century or millennium that contains `year`. Decades start with a year that ends
 * in 0, and the others with a year that ends in 1. */
static int first_year(enum unit unit, int year) {
    int n = years_of(unit);
    return unit == U_CENTURY || unit == U_MILLENNIUM ? (year - 1) / n * n + 1 : year / n * n;
}

/* Truncates a timestamp to the start of the named unit. Weeks start on Monday. */
static enum kl_rc trunc_timestamp(
    struct kl_slice name, int64_t us, uint8_t type, struct kl_val *ret, struct kl_err *err) {
    enum unit unit = unit_of(name);
    struct date_fields m = date_fields_of(us);
    int64_t day;
    if (unit_us[unit]) {
        *ret = kl_val_int(type, kl_floor_div(us, unit_us[unit]) * unit_us[unit]);
        return KL_OK;
    }
    if (unit == U_WEEK) {
        day = m.day - (weekday(m.day) + 6) % 7;
    } else if (unit == U_MONTH || unit == U_QUARTER) {
        day = kl_date_from_ymd(m.year, unit == U_MONTH ? m.month : (m.month - 1) / 3 * 3 + 1, 1);
    } else if (years_of(unit)) {
        int year = first_year(unit, m.year);
        if (year < 1) { /* truncating years 1 to 9 to a decade gives year 0, which is out of range */
            return kl_expr__out_of_range(type, err);
        }
        day = kl_date_from_ymd(year, 1, 1);
    } else {
        return bad_unit(name, unit, type, err);
    }
    *ret = kl_val_int(type, day * KL_US_PER_DAY);
    return KL_OK;
}

static enum kl_rc trunc_in_zone(
    const struct kl_zone *zone, struct kl_slice unit, int64_t us, struct kl_val *ret, struct kl_err *err) {
    int64_t east = kl_zone_offset(zone, us);
    KL_TRY(trunc_timestamp(unit, us + east * KL_US_PER_SEC, KL_T_DATETIME, ret, err));
    /* A unit below a day keeps the offset, so that the two occurrences of a repeated hour stay distinct. */
    ret->i -= (unit_of(unit) < U_DAY ? east : kl_zone_local_offset(zone, ret->i)) * KL_US_PER_SEC;
    return ret->i >= KL_TIMESTAMP_MIN ? KL_OK : kl_expr__out_of_range(KL_T_DATETIME, err);
}

enum kl_rc kl_func__date_trunc(KL_FUNC_ARGS) {
    const struct kl_val *v = &args[1];
    if (v->type == KL_T_INTERVAL) {
        struct kl_slice name = kl_val_slice(&args[0]);
        struct kl_interval iv = v->iv;
        enum unit unit = unit_of(name);
        if (unit == U_DAY) {
            iv.us = 0;
        } else if (unit_us[unit]) {
            iv.us = iv.us / unit_us[unit] * unit_us[unit];
        } else if (unit == U_MONTH || unit == U_QUARTER || years_of(unit)) {
            int step = 12 * years_of(unit);
            if (unit == U_MONTH) {
                step = 1;
            } else if (unit == U_QUARTER) {
                step = 3;
            }
            iv = (struct kl_interval){.months = iv.months / step * step};
        } else {
            return bad_unit(name, unit, KL_T_INTERVAL, err);
        }
        *ret = (struct kl_val){.type = KL_T_INTERVAL, .iv = iv};
        return KL_OK;
    }
    if (kl_val_infinity_sign(v) != 0) {
        *ret = kl_val_infinite(e->type.id, kl_val_infinity_sign(v));
        return KL_OK;
    }
    if (!kl_time_affects(e->time, e->type)) {
        return trunc_timestamp(kl_val_slice(&args[0]), kl_val_local_us(e->time, v), e->type.id, ret, err);
    }
    const struct kl_zone zone = kl_time_zone(e->time);
    return trunc_in_zone(&zone, kl_val_slice(&args[0]), kl_val_utc_us(e->time, v), ret, err);
}

enum kl_rc kl_func__date_trunc_in_zone(KL_FUNC_ARGS) {
    struct kl_zone zone;
    if (kl_val_infinity_sign(&args[1]) != 0) {
        return kl_func__date_trunc(e, ev, args, ret, err);
    }
    KL_TRY(kl_zone_find(kl_val_slice(&args[2]), &zone, err));
    return trunc_in_zone(&zone, kl_val_slice(&args[0]), kl_val_utc_us(e->time, &args[1]), ret, err);
}

/* ---- constructors ---- */

enum kl_rc kl_func__to_timestamp(KL_FUNC_ARGS) {
    double seconds = kl_expr__to_double(&args[0]), us = rint(seconds * 1e6);
    if (isnan(seconds)) {
        return kl_fail(err, KL_E_TYPE, "timestamp cannot be NaN");
    }
    if (isinf(seconds)) {
        *ret = kl_val_infinite(KL_T_DATETIME, seconds < 0 ? -1 : 1);
        return KL_OK;
    }
    if (us > (double)KL_TIMESTAMP_MAX || us < (double)KL_TIMESTAMP_MIN) {
        return kl_fail_state(
            err, KL_E_TYPE, KL_STATE_DATETIME_FIELD_OVERFLOW, "timestamp out of range: \"%g\"", seconds);
    }
    *ret = kl_val_int(KL_T_DATETIME, (int64_t)us);
    return KL_OK;
}

enum kl_rc kl_func__make_date(KL_FUNC_ARGS) {
    int64_t y = args[0].i, m = args[1].i, d = args[2].i;
    bool ok = y >= 1 && y <= 9999 && m >= 1 && m <= 12 && d >= 1 && d <= 31;
    int32_t day = ok ? kl_date_from_ymd((int)y, (int)m, (int)d) : 0;
    int year = 0, month = 0, mday = 0;
    if (ok) {
        kl_date_to_ymd(day, &year, &month, &mday);
    }
    /* Reject a day past the end of the month, which the conversion moved into the next month. */
    if (!ok || month != m || mday != d) {
        return kl_fail_state(err, KL_E_EXEC, KL_STATE_DATETIME_FIELD_OVERFLOW,
            "date field value out of range: %lld-%02lld-%02lld", (long long)y, (long long)m, (long long)d);
    }
    *ret = kl_val_int(KL_T_DATE, day);
    return KL_OK;
}

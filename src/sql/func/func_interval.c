/* Interval functions and constructors: age(), date_bin(), justify_*(), make_*(), AT TIME ZONE with a fixed offset, and
 * OVERLAPS. They follow PostgreSQL's rules. */
#include "sql/func/family.h"
#include "types/zone.h"

#include <math.h>

/* Returns the settings for combining a call's points in time. The zone applies only if one of them is a DATETIME. */
static struct kl_time_settings common_time(const struct kl_expr *e) {
    bool has_zone = e->type.id == KL_T_DATETIME;
    for (uint32_t i = 0; i < e->n_args; i++) {
        has_zone |= e->args[i]->type.id == KL_T_DATETIME;
    }
    return has_zone ? e->time : KL_TIME_DEFAULTS;
}

static void return_interval(struct kl_val *ret, struct kl_interval iv) {
    *ret = (struct kl_val){.type = KL_T_INTERVAL, .iv = iv};
}

static enum kl_rc return_timestamp(uint8_t type, int64_t us, struct kl_val *ret, struct kl_err *err) {
    *ret = kl_val_int(type, us);
    return kl_temporal_fits(type, us) ? KL_OK : kl_expr__out_of_range(type, err);
}

/* ---- age ---- */

static int days_in(int year, int month) {
    int32_t first = kl_date_from_ymd(year, month, 1);
    return (int)((month == 12 ? kl_date_from_ymd(year + 1, 1, 1) : kl_date_from_ymd(year, month + 1, 1)) - first);
}

struct parts {
    int year, month, day;
    int64_t us;
};

static struct parts parts_of(int64_t us) {
    struct parts p;
    int32_t day = (int32_t)kl_floor_div(us, KL_US_PER_DAY);
    kl_date_to_ymd(day, &p.year, &p.month, &p.day);
    p.us = us - day * KL_US_PER_DAY;
    return p;
}

/* Returns `later` minus `earlier` in months, days and microseconds. If days must be borrowed, the length of the earlier
 * timestamp's month is used. */
static struct kl_interval difference(int64_t later, int64_t earlier) {
    bool negative = later < earlier;
    struct parts a = parts_of(negative ? earlier : later), b = parts_of(negative ? later : earlier);
    int64_t months = (a.year - b.year) * 12 + a.month - b.month, days = a.day - b.day, us = a.us - b.us;
    if (us < 0) {
        us += KL_US_PER_DAY;
        days--;
    }
    if (days < 0) {
        days += days_in(b.year, b.month);
        months--;
    }
    int sign = negative ? -1 : 1;
    return (struct kl_interval){.months = (int32_t)(sign * months), .days = (int32_t)(sign * days), .us = sign * us};
}

enum kl_rc kl_func__age(KL_FUNC_ARGS) {
    struct kl_val end = args[0];
    if (e->n_args == 1) {
        KL_TRY(kl_func__current_date(e, ev, args, &end, err));
    }
    if (kl_val_infinity_sign(&end) != 0 || kl_val_infinity_sign(&args[e->n_args - 1]) != 0) {
        return kl_fail(err, KL_E_UNSUPPORTED, "age() of an infinite timestamp is not supported");
    }
    return_interval(ret, difference(kl_val_local_us(e->time, &end), kl_val_local_us(e->time, &args[e->n_args - 1])));
    return KL_OK;
}

/* ---- date_bin ---- */

enum kl_rc kl_func__date_bin(KL_FUNC_ARGS) {
    struct kl_interval stride = args[0].iv;
    int64_t step, at = kl_val_utc_us(common_time(e), &args[1]), origin = kl_val_utc_us(common_time(e), &args[2]), off;
    if (kl_val_infinity_sign(&args[1]) != 0) {
        *ret = kl_val_int(e->type.id, at);
        return KL_OK;
    }
    if (kl_val_infinity_sign(&args[2]) != 0) {
        return kl_fail_state(err, KL_E_EXEC, KL_STATE_DATETIME_FIELD_OVERFLOW, "origin out of range");
    }
    if (stride.months != 0) {
        return kl_fail(err, KL_E_EXEC, "timestamps cannot be binned into intervals containing months or years");
    }
    if (__builtin_mul_overflow((int64_t)stride.days, KL_US_PER_DAY, &step) ||
        __builtin_add_overflow(step, stride.us, &step)) {
        return kl_expr__out_of_range(KL_T_INTERVAL, err);
    }
    if (step <= 0) {
        return kl_fail(err, KL_E_EXEC, "stride must be greater than zero");
    }
    off = kl_floor_div(at - origin, step) * step;
    const struct kl_val start = kl_val_int(KL_T_DATETIME, origin + off);
    return return_timestamp(
        e->type.id, e->type.id == KL_T_DATETIME ? start.i : kl_val_local_us(common_time(e), &start), ret, err);
}

/* ---- justify ---- */

static bool carry(int64_t *small, int64_t unit, int64_t *big) {
    int64_t whole = *small / unit;
    *small -= whole * unit;
    return !__builtin_add_overflow(*big, whole, big);
}

static enum kl_rc return_checked_interval(
    int64_t months, int64_t days, int64_t us, struct kl_val *ret, struct kl_err *err) {
    if (months > INT32_MAX || months < INT32_MIN || days > INT32_MAX || days < INT32_MIN) {
        return kl_expr__out_of_range(KL_T_INTERVAL, err);
    }
    return_interval(ret, (struct kl_interval){.months = (int32_t)months, .days = (int32_t)days, .us = us});
    return KL_OK;
}

/* Moves one unit of the larger interval field *big between it and the smaller field *small if their signs differ, so
 * that *small gets the sign of *big. */
static void align_signs(int64_t *small, int64_t unit, int64_t *big) {
    if (*big > 0 && *small < 0) {
        *small += unit;
        --*big;
    } else if (*big < 0 && *small > 0) {
        *small -= unit;
        ++*big;
    }
}

enum kl_rc kl_func__justify_hours(KL_FUNC_ARGS) {
    int64_t days = args[0].iv.days, us = args[0].iv.us;
    carry(&us, KL_US_PER_DAY, &days);
    align_signs(&us, KL_US_PER_DAY, &days);
    return return_checked_interval(args[0].iv.months, days, us, ret, err);
}

enum kl_rc kl_func__justify_days(KL_FUNC_ARGS) {
    int64_t months = args[0].iv.months, days = args[0].iv.days;
    carry(&days, 30, &months);
    align_signs(&days, 30, &months);
    return return_checked_interval(months, days, args[0].iv.us, ret, err);
}

enum kl_rc kl_func__justify_interval(KL_FUNC_ARGS) {
    int64_t months = args[0].iv.months, days = args[0].iv.days, us = args[0].iv.us;
    carry(&us, KL_US_PER_DAY, &days);
    carry(&days, 30, &months);
    if (months > 0 && (days < 0 || (days == 0 && us < 0))) {
        days += 30;
        months--;
    } else if (months < 0 && (days > 0 || (days == 0 && us > 0))) {
        days -= 30;
        months++;
    }
    align_signs(&us, KL_US_PER_DAY, &days);
    return return_checked_interval(months, days, us, ret, err);
}

/* ---- constructors ---- */

static int64_t int_arg(const struct kl_expr *e, const struct kl_val *args, uint32_t i) {
    return i < e->n_args ? args[i].i : 0;
}

/* Implements make_interval(years, months, weeks, days, hours, minutes, seconds). Omitted arguments are 0. */
enum kl_rc kl_func__make_interval(KL_FUNC_ARGS) {
    int64_t months, days, us;
    double seconds = e->n_args > 6 ? kl_expr__to_double(&args[6]) : 0;
    for (uint32_t i = 0; i < e->n_args && i < 6; i++) {
        if (args[i].i > INT32_MAX || args[i].i < INT32_MIN) {
            return kl_expr__out_of_range(KL_T_INTERVAL, err);
        }
    }
    months = int_arg(e, args, 0) * 12 + int_arg(e, args, 1);
    days = int_arg(e, args, 2) * 7 + int_arg(e, args, 3);
    us = int_arg(e, args, 4) * KL_US_PER_HOUR + int_arg(e, args, 5) * KL_US_PER_MIN;
    seconds = rint(seconds * 1e6);
    if (!(fabs(seconds) < 9e18) || __builtin_add_overflow(us, (int64_t)seconds, &us)) {
        return kl_expr__out_of_range(KL_T_INTERVAL, err);
    }
    return return_checked_interval(months, days, us, ret, err);
}

static enum kl_rc time_us(const struct kl_val *args, int64_t *ret, struct kl_err *err) {
    int64_t h = args[0].i, m = args[1].i;
    double s = kl_expr__to_double(&args[2]);
    bool ok = h >= 0 && h <= 24 && m >= 0 && m <= 59 && s >= 0 && s <= 60;
    *ret = ok ? h * KL_US_PER_HOUR + m * KL_US_PER_MIN + (int64_t)rint(s * 1e6) : 0;
    if (!ok || *ret > KL_US_PER_DAY) {
        return kl_fail_state(err, KL_E_EXEC, KL_STATE_DATETIME_FIELD_OVERFLOW,
            "time field value out of range: %lld:%02lld:%02g", (long long)h, (long long)m, s);
    }
    return KL_OK;
}

enum kl_rc kl_func__make_time(KL_FUNC_ARGS) {
    int64_t us;
    KL_TRY(time_us(args, &us, err));
    *ret = kl_val_int(KL_T_TIME, us);
    return us < KL_US_PER_DAY ? KL_OK : kl_expr__out_of_range(KL_T_TIME, err);
}

enum kl_rc kl_func__make_timestamp(KL_FUNC_ARGS) {
    struct kl_val day;
    int64_t us;
    KL_TRY(kl_func__make_date(e, ev, args, &day, err));
    KL_TRY(time_us(args + 3, &us, err));
    return return_timestamp(e->type.id, kl_time_to_utc(common_time(e), day.i * KL_US_PER_DAY + us), ret, err);
}

/* ---- AT TIME ZONE ---- */

static enum kl_rc apply_zone_offset(const struct kl_val *v, int64_t east, struct kl_val *ret, struct kl_err *err) {
    /* A TIMESTAMPTZ is converted to local time in the zone. Any other value is a local time and is converted to
     * TIMESTAMPTZ. */
    bool zoned = v->type == KL_T_DATETIME;
    int64_t at = v->i, us;
    bool over = zoned ? __builtin_add_overflow(at, east, &us) : __builtin_sub_overflow(at, east, &us);
    return return_timestamp(zoned ? KL_T_TIMESTAMP : KL_T_DATETIME, over ? INT64_MAX : us, ret, err);
}

enum kl_rc kl_func__timezone(KL_FUNC_ARGS) {
    struct kl_zone zone;
    int64_t at = args[1].i;
    if (kl_val_infinity_sign(&args[1]) != 0) {
        *ret = kl_val_infinite(e->type.id, kl_val_infinity_sign(&args[1]));
        return KL_OK;
    }
    KL_TRY(kl_zone_find(kl_val_slice(&args[0]), &zone, err));
    int64_t east = args[1].type == KL_T_DATETIME ? kl_zone_offset(&zone, at) : kl_zone_local_offset(&zone, at);
    return apply_zone_offset(&args[1], east * KL_US_PER_SEC, ret, err);
}

enum kl_rc kl_func__timezone_interval(KL_FUNC_ARGS) {
    if (kl_val_infinity_sign(&args[1]) != 0) {
        *ret = kl_val_infinite(e->type.id, kl_val_infinity_sign(&args[1]));
        return KL_OK;
    }
    if (args[0].iv.months != 0 || args[0].iv.days != 0) {
        return kl_fail(err, KL_E_EXEC, "interval time zone must not include months or days");
    }
    return apply_zone_offset(&args[1], args[0].iv.us, ret, err);
}

/* ---- OVERLAPS: periods are half-open, and the endpoints are swapped if the start is after the end ---- */

struct period {
    int64_t from, to;
    bool open; /* true if one endpoint of the period is NULL */
};

/* Builds a period with the earlier endpoint first. Returns false if both endpoints are NULL. */
static bool period_of(
    struct kl_time_settings time, const struct kl_val *from, const struct kl_val *to, struct period *ret) {
    if (from->null && to->null) {
        return false;
    }
    int64_t a = kl_val_utc_us(time, from->null ? to : from), b = to->null ? 0 : kl_val_utc_us(time, to);
    ret->open = from->null || to->null;
    ret->from = ret->open ? a : KL_MIN(a, b);
    ret->to = ret->open ? a : KL_MAX(a, b);
    return true;
}

/* Returns whether two periods overlap. The result is NULL only if it depends on an endpoint that is NULL. */
static struct kl_val overlap_of(const struct period *first, const struct period *second) {
    if (first->from > second->from) {
        return overlap_of(second, first);
    }
    if (first->from == second->from) {
        return first->open || second->open ? kl_val_null(KL_T_BOOLEAN) : kl_val_bool(true);
    }
    if (first->open) {
        return kl_val_null(KL_T_BOOLEAN);
    }
    if (second->from < first->to) {
        return kl_val_bool(true);
    }
    return second->open ? kl_val_null(KL_T_BOOLEAN) : kl_val_bool(false);
}

enum kl_rc kl_func__overlaps(KL_FUNC_ARGS) {
    struct period a, b;
    bool known = period_of(common_time(e), &args[0], &args[1], &a) && period_of(common_time(e), &args[2], &args[3], &b);
    *ret = known ? overlap_of(&a, &b) : kl_val_null(KL_T_BOOLEAN);
    return KL_OK;
}

enum kl_rc kl_func__overlaps_intervals(KL_FUNC_ARGS) {
    struct kl_val points[4];
    for (size_t i = 0; i < 4; i += 2) {
        int64_t end = 0;
        points[i] = args[i];
        points[i + 1] = kl_val_null(KL_T_TIMESTAMP);
        if (args[i].null || args[i + 1].null) {
            continue;
        }
        if (kl_val_add_interval(e->time, &args[i], args[i + 1].iv, &end) != KL_OK) {
            return kl_expr__out_of_range(KL_T_TIMESTAMP, err);
        }
        points[i + 1] = kl_val_int(args[i].type == KL_T_DATETIME ? KL_T_DATETIME : KL_T_TIMESTAMP, end);
    }
    return kl_func__overlaps(e, ev, points, ret, err);
}

enum kl_rc kl_func__isfinite(KL_FUNC_ARGS) {
    *ret = kl_val_bool(kl_val_infinity_sign(&args[0]) == 0);
    return KL_OK;
}

enum kl_rc kl_func__to_date_type(KL_FUNC_ARGS) {
    return kl_val_cast_in(e->time, &args[0], e->type, KL_CAST_EXPLICIT, ev->arena, ret, err);
}

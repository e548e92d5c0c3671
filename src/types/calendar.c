/* Validates dates, and adds intervals to timestamps. Values are limited to the years 0001 to 9999. */
#include "types/internal.h"
#include "types/zone.h"

static int days_in_month(int year, int month) {
    static const uint8_t days[] = {31, 28, 31, 30, 31, 30, 31, 31, 30, 31, 30, 31};
    bool leap = year % 4 == 0 && (year % 100 != 0 || year % 400 == 0);
    return days[month - 1] + (month == 2 && leap);
}

bool kl_types__date_valid(int year, int month, int day) {
    return year >= 1 && year <= 9999 && month >= 1 && month <= 12 && day >= 1 && day <= days_in_month(year, month);
}

bool kl_temporal_fits(uint8_t id, int64_t v) {
    switch (id) {
    case KL_T_DATE:
        return v >= KL_DATE_MIN && v <= KL_DATE_MAX;
    case KL_T_TIME:
        return v >= 0 && v <= KL_US_PER_DAY;
    case KL_T_TIMESTAMP:
    case KL_T_DATETIME:
        return v >= KL_TIMESTAMP_MIN && v <= KL_TIMESTAMP_MAX;
    default:
        return false;
    }
}

/* Adds months to a date, clamping the day to the end of the resulting month. Returns false if the year is out of
 * range. */
static bool add_months(int64_t *days, int32_t months) {
    int y, m, d;
    kl_date_to_ymd((int32_t)*days, &y, &m, &d);
    int64_t count = (int64_t)y * 12 + (m - 1) + months;
    int64_t year = kl_floor_div(count, 12);
    if (year < 1 || year > 9999) {
        return false;
    }
    m = (int)(count - year * 12) + 1;
    *days = kl_date_from_ymd((int)year, m, KL_MIN(d, days_in_month((int)year, m)));
    return true;
}

enum kl_rc kl_timestamp_add(int64_t us, struct kl_interval iv, int64_t *ret) {
    int64_t days = kl_floor_div(us, KL_US_PER_DAY);
    int64_t of_day = kl_types__time_of_day(us), sum;
    if (!kl_temporal_fits(KL_T_TIMESTAMP, us) || (iv.months != 0 && !add_months(&days, iv.months))) {
        return KL_E_TYPE;
    }
    days += iv.days;
    if (days < KL_DATE_MIN || days > KL_DATE_MAX) {
        return KL_E_TYPE;
    }
    if (__builtin_add_overflow(days * KL_US_PER_DAY + of_day, iv.us, &sum) || !kl_temporal_fits(KL_T_TIMESTAMP, sum)) {
        return KL_E_TYPE;
    }
    *ret = sum;
    return KL_OK;
}

int64_t kl_val_local_us(struct kl_time_settings time, const struct kl_val *v) {
    if (kl_val_infinity_sign(v) != 0) {
        return kl_val_infinite(KL_T_TIMESTAMP, kl_val_infinity_sign(v)).i;
    }
    if (v->type != KL_T_DATETIME || kl_time_is_utc(time)) {
        return v->type == KL_T_DATE ? v->i * KL_US_PER_DAY : v->i;
    }
    const struct kl_zone zone = kl_time_zone(time);
    return v->i + kl_zone_offset(&zone, v->i) * KL_US_PER_SEC;
}

int64_t kl_val_utc_us(struct kl_time_settings time, const struct kl_val *v) {
    if (kl_val_infinity_sign(v) != 0) {
        return kl_val_local_us(time, v);
    }
    return v->type == KL_T_DATETIME ? v->i : kl_time_to_utc(time, kl_val_local_us(time, v));
}

enum kl_rc kl_val_add_interval(
    struct kl_time_settings time, const struct kl_val *v, struct kl_interval iv, int64_t *ret_us) {
    if (kl_val_infinity_sign(v) != 0) {
        *ret_us = kl_val_local_us(time, v);
        return KL_OK;
    }
    if (v->type != KL_T_DATETIME || kl_time_is_utc(time)) {
        return kl_timestamp_add(kl_val_local_us(time, v), iv, ret_us);
    }
    const struct kl_interval steps[] = {{.months = iv.months}, {.days = iv.days}};
    struct kl_val sum = *v;
    for (size_t i = 0; i < KL_LEN(steps); i++) {
        int64_t local;
        if (steps[i].months != 0 || steps[i].days != 0) {
            KL_TRY(kl_timestamp_add(kl_val_local_us(time, &sum), steps[i], &local));
            sum.i = kl_time_to_utc(time, local);
        }
    }
    return kl_timestamp_add(sum.i, (struct kl_interval){.us = iv.us}, ret_us);
}

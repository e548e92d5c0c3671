/* The modifiers of INTERVAL, as in INTERVAL(3) and INTERVAL DAY TO SECOND(3). Any thread.
 *
 * A modifier is 8 times a position in `ranges`, plus kl_seconds_modifier() or 0. Modifiers are stored, so the order of
 * `ranges` must not change. PostgreSQL's atttypmod has a bit for each field in its upper half, and the precision in its
 * lower half. */
#include "types/conform.h"
#include "types/internal.h"

#include <ctype.h>

#define RANGE_SHIFT 3
#define PG_ALL_FIELDS 0x7fff
#define PG_NO_PRECISION 0xffff

static const struct kl_types__interval_fields ranges[] = {
    {"", KL_IV_YEAR, KL_IV_SECOND},
    {"year", KL_IV_YEAR, KL_IV_YEAR},
    {"month", KL_IV_MONTH, KL_IV_MONTH},
    {"day", KL_IV_DAY, KL_IV_DAY},
    {"hour", KL_IV_HOUR, KL_IV_HOUR},
    {"minute", KL_IV_MINUTE, KL_IV_MINUTE},
    {"second", KL_IV_SECOND, KL_IV_SECOND},
    {"year to month", KL_IV_YEAR, KL_IV_MONTH},
    {"day to hour", KL_IV_DAY, KL_IV_HOUR},
    {"day to minute", KL_IV_DAY, KL_IV_MINUTE},
    {"day to second", KL_IV_DAY, KL_IV_SECOND},
    {"hour to minute", KL_IV_HOUR, KL_IV_MINUTE},
    {"hour to second", KL_IV_HOUR, KL_IV_SECOND},
    {"minute to second", KL_IV_MINUTE, KL_IV_SECOND},
};

bool kl_interval_modifier_is_valid(uint32_t modifier) { return modifier >> RANGE_SHIFT < KL_LEN(ranges); }

const struct kl_types__interval_fields *kl_types__interval_fields(uint32_t modifier) {
    KL_ASSERT(kl_interval_modifier_is_valid(modifier));
    return &ranges[modifier >> RANGE_SHIFT];
}

bool kl_types__interval_modifier(struct kl_slice fields, uint32_t *ret) {
    for (uint32_t i = 0; i < KL_LEN(ranges); i++) {
        if (kl_slice_eq_str(fields, ranges[i].name)) {
            *ret = i << RANGE_SHIFT;
            return true;
        }
    }
    return false;
}

void kl_interval_modifier_text(uint32_t modifier, bool is_upper, struct kl_buf *out) {
    const char *name = kl_types__interval_fields(modifier)->name;
    kl_buf_puts(out, *name != '\0' ? " " : "");
    for (; *name != '\0'; name++) {
        kl_buf_putc(out, is_upper ? (char)toupper(*name) : *name);
    }
    if (modifier & KL_SECONDS_MODIFIER_MASK) {
        kl_buf_printf(out, "(%u)", (modifier & KL_SECONDS_MODIFIER_MASK) - 1);
    }
}

/* ---- PostgreSQL's modifiers ---- */

static int32_t pg_fields(const struct kl_types__interval_fields *range) {
    static const uint8_t bits[] = {[KL_IV_YEAR] = 2,
        [KL_IV_MONTH] = 1,
        [KL_IV_DAY] = 3,
        [KL_IV_HOUR] = 10,
        [KL_IV_MINUTE] = 11,
        [KL_IV_SECOND] = 12};
    int32_t mask = 0;
    for (unsigned field = range->first; field <= range->last; field++) {
        mask |= 1 << bits[field];
    }
    return range == ranges ? PG_ALL_FIELDS : mask;
}

int32_t kl_interval_modifier_to_pg(uint32_t modifier) {
    int32_t seconds = (int32_t)(modifier & KL_SECONDS_MODIFIER_MASK);
    return pg_fields(kl_types__interval_fields(modifier)) << 16 | (seconds > 0 ? seconds - 1 : PG_NO_PRECISION);
}

bool kl_interval_modifier_from_pg(int32_t pg_modifier, uint32_t *ret) {
    uint32_t digits = (uint32_t)pg_modifier & PG_NO_PRECISION;
    for (uint32_t i = 0; i < KL_LEN(ranges); i++) {
        if (pg_fields(&ranges[i]) == pg_modifier >> 16) {
            *ret = i << RANGE_SHIFT | (digits == PG_NO_PRECISION ? 0 : kl_seconds_modifier(digits));
            return true;
        }
    }
    return false;
}

/* ---- fitting ---- */

/* As in PostgreSQL, the fields above the first one of the type are kept, and a tie is rounded away from zero. */
enum kl_rc kl_types__interval_fit(struct kl_type t, struct kl_interval *iv, struct kl_err *err) {
    enum kl_interval_field last = kl_types__interval_fields(t.modifier)->last;
    if (last == KL_IV_SECOND) {
        int64_t unit = KL_US_PER_SEC, us;
        for (unsigned i = 0; i < kl_type_seconds_digits(t); i++) {
            unit /= 10;
        }
        if (__builtin_add_overflow(iv->us, iv->us < 0 ? -(unit / 2) : unit / 2, &us)) {
            return kl_types__out_of_range(KL_T_INTERVAL, err);
        }
        iv->us = us - us % unit;
    } else if (last >= KL_IV_HOUR) {
        iv->us -= iv->us % (last == KL_IV_HOUR ? KL_US_PER_HOUR : KL_US_PER_MIN);
    } else {
        iv->us = 0;
        iv->days = last == KL_IV_DAY ? iv->days : 0;
        iv->months -= last == KL_IV_YEAR ? iv->months % 12 : 0;
    }
    return KL_OK;
}

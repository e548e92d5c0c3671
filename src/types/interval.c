/* The INTERVAL type. Months, days and microseconds are stored separately, because months and days vary in length.
 *
 * Two notations are accepted. The verbose one includes '1 year 2 mons -3 days 04:05:06.7 ago', '1-2' (years-months) and
 * '3 4:05' (days and a time), and a trailing number without a unit means the last field of the type, which
 * is seconds by default. The other is ISO 8601: 'P1Y2M3DT4H5M6.7S' or 'P0001-02-03T04:05:06.7'.
 *
 * As in PostgreSQL, fractions carry into smaller fields at fixed rates: a fraction of a year into whole months, and a
 * fraction of a month (30 days), week or day into days and time. In the verbose notation, each unit may appear only
 * once. */
#include "types/internal.h"

#include <math.h>

enum unit_kind { IN_US, IN_DAYS, IN_MONTHS };
struct unit {
    const char *names[6];
    enum unit_kind kind;
    int64_t factor;
};

static const struct unit units[] = {
    {{"microsecond", "microsecon", "us", "usec", "usecond"}, IN_US, 1},
    {{"millisecond", "millisecon", "ms", "msec", "msecond"}, IN_US, 1000},
    {{"second", "s", "sec"}, IN_US, KL_US_PER_SEC},
    {{"minute", "m", "min"}, IN_US, KL_US_PER_MIN},
    {{"hour", "h", "hr"}, IN_US, KL_US_PER_HOUR},
    {{"day", "d"}, IN_DAYS, 1},
    {{"week", "w"}, IN_DAYS, 7},
    {{"month", "mon"}, IN_MONTHS, 1},
    {{"year", "y", "yr"}, IN_MONTHS, 12},
    {{"decade", "dec"}, IN_MONTHS, 120},
    {{"century", "centuries", "c", "cent"}, IN_MONTHS, 1200},
    {{"millennium", "millennia", "mil"}, IN_MONTHS, 12000},
};

#define SUBSECOND_BITS (1u << 0 | 1u << 1) /* bit i stands for the time unit units[i] */
#define SECOND_BIT (1u << 2)
#define CLOCK_BITS (SUBSECOND_BITS | SECOND_BIT | 1u << 3 | 1u << 4)

enum { SYNTAX, RANGE, FINE };

struct cursor {
    const char *p, *end;
    uint32_t seen; /* one bit per time unit that has appeared in the input, to reject duplicates */
    const struct kl_types__interval_fields *fields;
};
struct amount {
    bool neg, has_sign, has_point;
    int64_t whole;   /* integer part; signed, because the minimum value has no positive counterpart */
    double fraction; /* unsigned, in [0, 1) */
};

static void skip_spaces(struct cursor *c) {
    while (c->p < c->end && kl_types__is_space(*c->p)) {
        c->p++;
    }
}

static bool at_digit(const struct cursor *c) { return c->p < c->end && kl_types__is_digit(*c->p); }

static bool at_letter(const struct cursor *c) {
    return c->p < c->end && kl_types__lower(*c->p) >= 'a' && kl_types__lower(*c->p) <= 'z';
}

static bool within(int64_t v, int64_t limit) { return v >= -limit && v <= limit; }

static bool digits(struct cursor *c, bool neg, int64_t *ret) {
    bool fits = true;
    for (*ret = 0; at_digit(c); c->p++) {
        int digit = *c->p - '0';
        fits =
            fits && !__builtin_mul_overflow(*ret, 10, ret) && !__builtin_add_overflow(*ret, neg ? -digit : digit, ret);
    }
    return fits;
}

/* Parses a signed number with an optional fraction. Returns FINE, SYNTAX or RANGE. */
static int amount(struct cursor *c, struct amount *ret) {
    *ret = (struct amount){0};
    if (c->p < c->end && (*c->p == '-' || *c->p == '+')) {
        ret->has_sign = true;
        ret->neg = *c->p++ == '-';
        skip_spaces(c);
    }
    const char *start = c->p;
    if (!digits(c, ret->neg, &ret->whole)) {
        return RANGE;
    }
    bool any = c->p > start;
    if (c->p < c->end && *c->p == '.') {
        double unit = 1, v = 0;
        ret->has_point = true;
        for (c->p++; at_digit(c); c->p++) {
            any = true;
            if (unit < 1e15) {
                v = v * 10 + (*c->p - '0');
                unit *= 10;
            }
        }
        ret->fraction = v / unit;
    }
    return any ? FINE : SYNTAX;
}

static bool add_i32(int32_t *to, int64_t v) { return !__builtin_add_overflow(*to, v, to); }

/* Adds fraction * scale microseconds to iv, rounding away from zero if the remainder exceeds one half. Returns false on
 * overflow. */
static bool add_fraction_us(struct kl_interval *iv, double fraction, int64_t scale) {
    double v = fraction * (double)scale;
    int64_t us = (int64_t)v;
    double rest = v - (double)us;
    us += rest > 0.5;
    us -= rest < -0.5;
    return !__builtin_add_overflow(iv->us, us, &iv->us);
}

static bool add_fraction_days(struct kl_interval *iv, double fraction, int scale) {
    double v = fraction * scale;
    int whole = (int)v;
    return add_i32(&iv->days, whole) && add_fraction_us(iv, v - whole, KL_US_PER_DAY);
}

/* Adds an amount of a unit to iv, carrying its fraction into smaller fields. Returns false on overflow. */
static bool add(struct kl_interval *iv, const struct amount *a, const struct unit *u) {
    int64_t v;
    if (__builtin_mul_overflow(a->whole, u->factor, &v)) {
        return false;
    }
    double fraction = a->neg ? -a->fraction : a->fraction;
    switch (u->kind) {
    case IN_US:
        return !__builtin_add_overflow(iv->us, v, &iv->us) && add_fraction_us(iv, fraction, u->factor);
    case IN_DAYS:
        return add_i32(&iv->days, v) && (u->factor == 1 ? add_fraction_us(iv, fraction, KL_US_PER_DAY)
                                                        : add_fraction_days(iv, fraction, (int)u->factor));
    case IN_MONTHS:
        if (u->factor == 1) {
            return add_i32(&iv->months, v) && add_fraction_days(iv, fraction, 30);
        }
        return add_i32(&iv->months, v) && add_i32(&iv->months, (int64_t)rint(fraction * (double)u->factor));
    }
    return false;
}

static bool unit_is(const struct unit *u, struct kl_slice word) {
    for (size_t i = 0; i < KL_LEN(u->names) && u->names[i]; i++) {
        if (kl_slice_ieq_str(word, u->names[i])) {
            return true;
        }
    }
    return false;
}

static const struct unit *unit_find(struct kl_slice word) {
    struct kl_slice singular = word;
    if (word.len > 1 && kl_types__lower(word.ptr[word.len - 1]) == 's') {
        singular.len--;
    }
    for (size_t i = 0; i < KL_LEN(units); i++) {
        if (unit_is(&units[i], word) || unit_is(&units[i], singular)) {
            return &units[i];
        }
    }
    return NULL;
}

/* Returns the unit for an ISO 8601 designator in the date part or the time part, or NULL if it is not valid there. */
static const struct unit *unit_of(char letter, bool in_time) {
    const char *name = NULL;
    switch (kl_types__lower(letter)) {
    case 'y':
        name = in_time ? NULL : "y";
        break;
    case 'w':
        name = in_time ? NULL : "w";
        break;
    case 'd':
        name = in_time ? NULL : "d";
        break;
    case 'm':
        name = in_time ? "m" : "mon";
        break;
    case 'h':
        name = in_time ? "h" : NULL;
        break;
    case 's':
        name = in_time ? "s" : NULL;
        break;
    default:
        break;
    }
    return name ? unit_find(kl_slice_str(name)) : NULL;
}

static struct kl_slice word(struct cursor *c) {
    const char *start = c->p;
    while (at_letter(c)) {
        c->p++;
    }
    return kl_slice(start, (size_t)(c->p - start));
}

/* Records that a unit has appeared, and returns false if it had appeared before. A time of day counts as hours, minutes
 * and seconds, and fractional seconds also count as the smaller units. */
static bool first_use(struct cursor *c, const struct unit *u, const struct amount *a) {
    uint32_t bit = UINT32_C(1) << (u - units);
    if (bit == SECOND_BIT && a->fraction > 0) {
        bit |= SUBSECOND_BITS;
    }
    bool first = !(c->seen & bit);
    c->seen |= bit;
    return first;
}

static int add_unit(struct cursor *c, struct kl_interval *iv, const struct amount *a, const struct unit *u) {
    if (!first_use(c, u, a)) {
        return SYNTAX;
    }
    return add(iv, a, u) ? FINE : RANGE;
}

/* Parses the unsigned number after a colon, and gives it the sign of the whole time. */
static int clock_part(struct cursor *c, bool neg, struct amount *ret) {
    c->p++; /* skip ':' */
    int rc = at_digit(c) ? amount(c, ret) : SYNTAX;
    ret->neg = neg;
    ret->whole = neg ? -ret->whole : ret->whole;
    return rc;
}

/* Parses the rest of H:MM[:SS[.f]] or MM:SS.f and adds the time to iv. The first number has already been read into
 * `hours`. For the type INTERVAL MINUTE TO SECOND, two numbers are always minutes and seconds. */
static int clock_time(struct cursor *c, struct kl_interval *iv, struct amount hours) {
    struct amount minutes = {0}, seconds = {0};
    int rc = clock_part(c, hours.neg, &minutes);
    if (rc != FINE) {
        return rc;
    }
    if (c->p < c->end && *c->p == ':') {
        rc = minutes.has_point ? SYNTAX : clock_part(c, hours.neg, &seconds);
        if (rc != FINE) {
            return rc;
        }
    } else if (minutes.has_point || (c->fields->first == KL_IV_MINUTE && c->fields->last == KL_IV_SECOND)) {
        seconds = minutes;
        minutes = hours;
        hours = (struct amount){0};
    }

    if (!within(minutes.whole, 59) || !within(seconds.whole, 60)) {
        return RANGE;
    }
    if (c->seen & CLOCK_BITS) {
        return SYNTAX;
    }
    c->seen |= CLOCK_BITS;
    bool fits = add(iv, &hours, unit_of('h', true)) && add(iv, &minutes, unit_of('m', true)) &&
                add(iv, &seconds, unit_of('s', true));
    return fits ? FINE : RANGE;
}

/* Parses the rest of Y-M and adds it to iv. The years have already been read into `years`, whose sign applies to
 * both. */
static int year_month(struct cursor *c, struct kl_interval *iv, const struct amount *years) {
    struct amount months = {.neg = years->neg};
    c->p++; /* skip '-' */
    if (!digits(c, months.neg, &months.whole) || !within(months.whole, 11)) {
        return RANGE;
    }
    /* A third number, as in 1-2-3, would make the input a date instead of years and months. */
    bool date = c->p < c->end && *c->p == '-';
    if (date || !first_use(c, unit_of('m', false), &months)) {
        return SYNTAX;
    }
    return add(iv, years, unit_of('y', false)) && add(iv, &months, unit_of('m', false)) ? FINE : RANGE;
}

/* Returns the unit of a number at the end of the input. */
static const struct unit *last_unit(const struct cursor *c) {
    static const char letters[] = "ymdhms";
    return unit_of(letters[c->fields->last], c->fields->last >= KL_IV_HOUR);
}

/* Returns true if the number just read is the hours of a time, or has the unit for hours. */
static bool hours_follow(struct cursor *c) {
    if (c->p < c->end && *c->p == ':') {
        return true;
    }
    skip_spaces(c);
    return (c->p == c->end ? last_unit(c) : unit_find(word(c))) == unit_of('h', true);
}

/* Adds a number that has no unit. Unless it ends the input, a time or hours must follow, and it means days. */
static int add_without_unit(struct cursor *c, struct kl_interval *iv, const struct amount *a) {
    struct cursor ahead = *c;
    if (ahead.p == ahead.end) {
        return add_unit(c, iv, a, last_unit(c));
    }
    struct amount next;
    if (amount(&ahead, &next) != FINE || !hours_follow(&ahead)) {
        return SYNTAX;
    }
    return add_unit(c, iv, a, unit_of('d', false));
}

/* Parses one field of the verbose notation and adds it to iv. Returns FINE, SYNTAX or RANGE. */
static int field(struct cursor *c, struct kl_interval *iv) {
    struct amount a;
    int rc = amount(c, &a);
    if (rc != FINE) {
        return rc;
    }
    if (c->p < c->end && *c->p == ':' && !a.has_point) {
        return clock_time(c, iv, a);
    }
    if (c->end - c->p > 1 && *c->p == '-' && kl_types__is_digit(c->p[1]) && !a.has_point) {
        return year_month(c, iv, &a);
    }
    skip_spaces(c);
    if (!at_letter(c)) {
        return add_without_unit(c, iv, &a);
    }
    const struct unit *u = unit_find(word(c));
    if (!u) {
        return SYNTAX;
    }
    return add_unit(c, iv, &a, u);
}

static bool negate(struct kl_interval *iv) {
    return !__builtin_sub_overflow(0, iv->months, &iv->months) && !__builtin_sub_overflow(0, iv->days, &iv->days) &&
           !__builtin_sub_overflow(0, iv->us, &iv->us);
}

/* Parses the verbose notation, with an optional leading '@' and trailing "ago". Returns FINE, SYNTAX or RANGE. */
static int parse_words(struct cursor *c, struct kl_interval *ret) {
    bool any = false;
    if (c->p < c->end && *c->p == '@') {
        c->p++;
    }
    for (skip_spaces(c); c->p < c->end; skip_spaces(c)) {
        if (at_letter(c)) {
            if (!any || !kl_slice_ieq_str(word(c), "ago")) {
                return SYNTAX;
            }
            skip_spaces(c);
            if (c->p < c->end) {
                return SYNTAX;
            }
            return negate(ret) ? FINE : RANGE;
        }
        int rc = field(c, ret);
        if (rc != FINE) {
            return rc;
        }
        any = true;
    }
    return any ? FINE : SYNTAX;
}

/* Parses a number of the ISO 8601 notation. As in PostgreSQL, one with a fraction has the precision of a double. */
static int iso_amount(struct cursor *c, struct amount *ret) {
    int rc = amount(c, ret);
    if (rc == FINE && ret->has_point) {
        double whole = fabs((double)ret->whole);
        ret->fraction = (whole + ret->fraction) - whole;
    }
    return rc;
}

/* Parses the date or the time of ISO 8601's alternative format, such as 0001-02-03, 00010203 or 04:05. The first
 * number has already been read into `a`, and has n_digits characters. */
static int iso_alternative(struct cursor *c, struct kl_interval *iv, struct amount a, size_t n_digits, bool in_time) {
    const char *letters = in_time ? "hms" : "ymd", separator = in_time ? ':' : '-';
    bool is_basic = n_digits == (in_time ? 6u : 8u) && !a.has_sign && !a.has_point;
    if (is_basic && (c->p == c->end || *c->p != separator)) {
        const int64_t parts[] = {a.whole / 10000, a.whole / 100 % 100, a.whole % 100};
        bool fits = true;
        for (size_t i = 0; i < KL_LEN(parts); i++) {
            fits &= add(iv, &(struct amount){.whole = parts[i]}, unit_of(letters[i], in_time));
        }
        return fits ? FINE : RANGE;
    }

    for (;; letters++) {
        if (!add(iv, &a, unit_of(*letters, in_time))) {
            return RANGE;
        }
        if (letters[1] == '\0' || c->p == c->end || *c->p != separator) {
            return FINE;
        }
        c->p++;
        int rc = iso_amount(c, &a);
        if (rc != FINE) {
            return rc;
        }
    }
}

/* Parses the date or the time of the ISO 8601 notation, up to a 'T' or the end. Returns FINE, SYNTAX or RANGE. */
static int iso_part(struct cursor *c, struct kl_interval *iv, bool in_time) {
    for (const char *start = c->p; c->p < c->end && kl_types__lower(*c->p) != 't';) {
        bool is_first = c->p == start;
        struct amount a;
        int rc = iso_amount(c, &a);
        if (rc != FINE) {
            return rc;
        }
        const struct unit *u = c->p < c->end ? unit_of(*c->p, in_time) : NULL;
        if (u == NULL) {
            return is_first ? iso_alternative(c, iv, a, (size_t)(c->p - start), in_time) : SYNTAX;
        }
        c->p++;
        if (!add(iv, &a, u)) {
            return RANGE;
        }
    }
    return FINE;
}

/* Parses the ISO 8601 notation, starting at its 'P'. Returns FINE, SYNTAX or RANGE. */
static int parse_iso(struct cursor *c, struct kl_interval *ret) {
    int rc = ++c->p < c->end ? iso_part(c, ret, false) : SYNTAX;
    if (rc == FINE && c->p < c->end && kl_types__lower(*c->p) == 't') {
        c->p++;
        rc = iso_part(c, ret, true);
    }
    return rc == FINE && c->p < c->end ? SYNTAX : rc;
}

/* Parses an interval for a type with this modifier, which determines the units that the input omits. */
static enum kl_rc parse_interval(struct kl_slice s, uint32_t modifier, struct kl_interval *ret, struct kl_err *err) {
    struct kl_slice t = kl_slice_trim(s);
    struct cursor c = {.p = t.ptr, .end = t.ptr + t.len, .fields = kl_types__interval_fields(modifier)};
    struct kl_interval iv = {0};
    const bool is_negated = kl_slice_starts_with(t, KL_S("-P")); /* the form of ISO 8601-2, which Temporal writes */
    c.p += is_negated;
    bool iso = t.len > 0 && (*c.p == 'P' || *c.p == 'p');
    int rc = iso ? parse_iso(&c, &iv) : parse_words(&c, &iv);
    if (rc == FINE && is_negated && !negate(&iv)) {
        rc = RANGE;
    }
    if (rc == RANGE) {
        struct kl_slice cut = kl_utf8_cut(s, 100);
        return kl_fail_state(err, KL_E_TYPE, KL_STATE_INTERVAL_FIELD_OVERFLOW,
            "interval field value out of range: \"%.*s\"", KL_FMT(cut));
    }
    if (rc == SYNTAX) {
        return kl_types__bad_syntax(KL_T_INTERVAL, s, err);
    }
    *ret = iv;
    return KL_OK;
}

enum kl_rc kl_interval_parse(struct kl_slice s, struct kl_interval *ret, struct kl_err *err) {
    return parse_interval(s, 0, ret, err);
}

/* ---- type operations ---- */

static enum kl_rc parse(
    struct kl_type t, struct kl_slice text, struct kl_arena *arena, struct kl_val *ret, struct kl_err *err) {
    struct kl_interval iv;
    (void)arena;
    KL_TRY(parse_interval(text, t.modifier, &iv, err));
    *ret = (struct kl_val){.type = KL_T_INTERVAL, .iv = iv};
    return KL_OK;
}

static void to_text(const struct kl_val *v, struct kl_buf *out) {
    char text[96];
    kl_buf_append(out, text, kl_types__interval_text(v->iv, text));
}

/* Appends an interval constant in months, days and microseconds, which all SQL dialects interpret in the same way. */
static void to_sql(const struct kl_val *v, struct kl_buf *out) {
    kl_buf_printf(out, "INTERVAL '%d months %d days %lld microseconds'", v->iv.months, v->iv.days, (long long)v->iv.us);
}

static enum kl_rc cast(const struct kl_types__cast *c, struct kl_val *ret) {
    if (c->v->type == KL_T_TIME) {
        *ret = (struct kl_val){.type = KL_T_INTERVAL, .iv = {.us = c->v->i}};
        return KL_OK;
    }

    /* As in PostgreSQL, the fields of the type affect how a literal is parsed, but not a computed string. */
    struct kl_types__cast unmodified = *c;
    unmodified.to.modifier = 0;
    return kl_types__parse_explicit(&unmodified, ret);
}

static void to_binary(const struct kl_val *v, struct kl_buf *out) {
    kl_buf_be64(out, (uint64_t)v->iv.us);
    kl_buf_be32(out, (uint32_t)v->iv.days);
    kl_buf_be32(out, (uint32_t)v->iv.months);
}

static enum kl_rc from_binary(
    struct kl_type t, struct kl_reader *r, struct kl_arena *arena, struct kl_val *ret, struct kl_err *err) {
    (void)arena, (void)err;
    *ret = (struct kl_val){.type = t.id};
    ret->iv.us = (int64_t)kl_read_be64(r);
    ret->iv.days = (int32_t)kl_read_be32(r);
    ret->iv.months = (int32_t)kl_read_be32(r);
    return KL_OK;
}

static void to_text_in(struct kl_time_settings time, const struct kl_val *v, struct kl_buf *out) {
    if (time.iso_intervals) {
        kl_types__iso_interval_text(v->iv, out);
    } else {
        kl_val_to_text(v, out);
    }
}

const struct kl_type_ops kl_types__INTERVAL = {.name = "interval",
    .spellings = "interval",
    .is_key = true,
    .parse = parse,
    .to_binary = to_binary,
    .from_binary = from_binary,
    .to_text_in = to_text_in,
    .to_text = to_text,
    .to_sql = to_sql,
    .cast = cast};

/* The TIMESTAMP, DATETIME, DATE and TIME types. They are parsed in temporal_parse.c and formatted in
 * temporal_text.c. */
#include "types/internal.h"
#include "types/zone.h"

static enum kl_rc parse(
    struct kl_type t, struct kl_slice text, struct kl_arena *arena, struct kl_val *ret, struct kl_err *err) {
    (void)arena;
    return kl_types__temporal_parse(KL_TIME_DEFAULTS, t.id, text, ret, err);
}

/* Appends a value in the ISO style. A DATETIME is in UTC. */
static void to_text(const struct kl_val *v, struct kl_buf *out) {
    char text[64];
    size_t n;
    if (kl_val_infinity_sign(v) != 0) {
        kl_buf_puts(out, v->i < 0 ? "-infinity" : "infinity");
        return;
    }
    if (v->type == KL_T_DATE) {
        n = kl_types__date_text((int32_t)v->i, text);
    } else if (v->type == KL_T_TIME) {
        n = kl_types__time_text(v->i, text);
    } else {
        n = kl_types__timestamp_text(v->i, text);
    }
    kl_buf_append(out, text, n);
    kl_buf_puts(out, v->type == KL_T_DATETIME ? "+00" : "");
}

/* Appends a DATETIME as local time with its offset. */
static void to_text_in(struct kl_time_settings time, const struct kl_val *v, struct kl_buf *out) {
    const struct kl_val local = kl_val_int(KL_T_TIMESTAMP, kl_val_local_us(time, v));
    /* A time whose local year is 0 or 10000 stays in UTC, so that it can be parsed again. */
    if (local.i == v->i || !kl_temporal_fits(KL_T_TIMESTAMP, local.i)) {
        to_text(v, out);
        return;
    }
    to_text(&local, out);
    kl_zone_format_offset((int32_t)((local.i - v->i) / KL_US_PER_SEC), out);
}

/* Appends the value as a JSON number: days for DATE, and microseconds for the other types. An infinite value is
 * a string. */
static void to_json(const struct kl_val *v, struct kl_buf *out) {
    if (kl_val_infinity_sign(v) != 0) {
        kl_buf_puts(out, v->i < 0 ? "\"-infinity\"" : "\"infinity\"");
    } else {
        kl_buf_i64(out, v->i);
    }
}

static void to_sql(const struct kl_val *v, struct kl_buf *out) {
    kl_buf_puts(out, v->type == KL_T_DATETIME ? "TIMESTAMPTZ" : kl_types__sql_name(v->type));
    kl_buf_puts(out, " '");
    to_text(v, out);
    kl_buf_putc(out, '\'');
}

static enum kl_rc checked_result(const struct kl_types__cast *c, int64_t i, struct kl_val *ret) {
    if (!kl_temporal_fits(c->to.id, i)) {
        return kl_types__out_of_range(c->to.id, c->err);
    }
    *ret = kl_val_int(c->to.id, i);
    return KL_OK;
}

/* Casts an integer, or a temporal value that contains the required part, to a temporal type. An explicit cast also
 * accepts a string. */
static enum kl_rc cast(const struct kl_types__cast *c, struct kl_val *ret) {
    const struct kl_val *v = c->v;
    uint8_t from = v->type, to = c->to.id;
    if (kl_type_is_integer(from)) {
        return checked_result(c, v->i, ret);
    }
    if (kl_type_is_point(from) && (from != KL_T_DATE || to != KL_T_TIME)) {
        if (kl_val_infinity_sign(v) != 0 && to == KL_T_TIME) { /* PostgreSQL returns NULL, which no cast does here */
            return kl_fail_state(
                c->err, KL_E_TYPE, KL_STATE_FEATURE_NOT_SUPPORTED, "cannot cast an infinite timestamp to time");
        }
        if (kl_val_infinity_sign(v) != 0) {
            *ret = kl_val_infinite(to, kl_val_infinity_sign(v));
            return KL_OK;
        }
        if (!kl_temporal_fits(from, v->i)) {
            return kl_types__out_of_range(to, c->err);
        }
        int64_t us = to == KL_T_DATETIME ? kl_val_utc_us(c->time, v) : kl_val_local_us(c->time, v);
        if (to == KL_T_DATE) {
            return checked_result(c, kl_floor_div(us, KL_US_PER_DAY), ret);
        }
        return checked_result(c, to == KL_T_TIME ? kl_types__time_of_day(us) : us, ret);
    }
    if (from == KL_T_INTERVAL && to == KL_T_TIME) {
        return checked_result(c, kl_types__time_of_day(v->iv.us), ret);
    }
    return kl_types__parse_explicit(c, ret);
}

/* Returns the epoch of PostgreSQL's binary format (2000-01-01) in the type's unit, or 0 for TIME. */
static int64_t binary_epoch(uint8_t id) {
    const int64_t days = 10957;
    if (id == KL_T_TIME) {
        return 0;
    }
    return id == KL_T_DATE ? days : days * KL_US_PER_DAY;
}

/* In the binary format, the infinite values are the largest and the smallest integer. */
static void to_binary(const struct kl_val *v, struct kl_buf *out) {
    int64_t since_epoch = v->i - (kl_val_infinity_sign(v) != 0 ? v->i < 0 : binary_epoch(v->type));
    if (v->type == KL_T_DATE) {
        kl_buf_be32(out, (uint32_t)since_epoch);
    } else {
        kl_buf_be64(out, (uint64_t)since_epoch);
    }
}

static enum kl_rc from_binary(
    struct kl_type t, struct kl_reader *r, struct kl_arena *arena, struct kl_val *ret, struct kl_err *err) {
    int64_t i = t.id == KL_T_DATE ? (int32_t)kl_read_be32(r) : (int64_t)kl_read_be64(r);
    (void)arena;
    if (t.id != KL_T_TIME && (i == kl_point_infinity(t.id) || i == -kl_point_infinity(t.id) - 1)) {
        *ret = kl_val_infinite(t.id, i < 0 ? -1 : 1);
        return KL_OK;
    }
    if (__builtin_add_overflow(i, binary_epoch(t.id), &i) || !kl_temporal_fits(t.id, i)) {
        return kl_types__out_of_range(t.id, err);
    }
    *ret = kl_val_int(t.id, i);
    return KL_OK;
}

const struct kl_type_ops kl_types__TIMESTAMP = {.name = "timestamp",
    .spellings = "timestamp|timestamp with time zone|timestamp without time zone",
    .is_key = true,
    .parse = parse,
    .to_binary = to_binary,
    .from_binary = from_binary,
    .to_text = to_text,
    .to_json = to_json,
    .to_sql = to_sql,
    .cast = cast};

const struct kl_type_ops kl_types__DATETIME = {.name = "datetime",
    .spellings = "timestamptz|datetime",
    .is_key = true,
    .to_text_in = to_text_in,
    .parse = parse,
    .to_binary = to_binary,
    .from_binary = from_binary,
    .to_text = to_text,
    .to_json = to_json,
    .to_sql = to_sql,
    .cast = cast};

const struct kl_type_ops kl_types__DATE = {.name = "date",
    .spellings = "date",
    .is_key = true,
    .parse = parse,
    .to_binary = to_binary,
    .from_binary = from_binary,
    .to_text = to_text,
    .to_json = to_json,
    .to_sql = to_sql,
    .cast = cast};

const struct kl_type_ops kl_types__TIME = {.name = "time",
    .spellings = "time|time without time zone",
    .is_key = true,
    .parse = parse,
    .to_binary = to_binary,
    .from_binary = from_binary,
    .to_text = to_text,
    .to_json = to_json,
    .to_sql = to_sql,
    .cast = cast};

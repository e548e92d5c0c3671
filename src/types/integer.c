/* The SMALLINT, INT and BIGINT types. */
#include "base/json.h"
#include "types/internal.h"

#include <math.h>

bool kl_int_fits(uint8_t id, int64_t v) {
    switch (id) {
    case KL_T_SMALLINT:
        return v >= INT16_MIN && v <= INT16_MAX;
    case KL_T_INT:
        return v >= INT32_MIN && v <= INT32_MAX;
    default:
        return true;
    }
}

/* Parses a decimal integer with an optional sign and surrounding whitespace, and checks that it fits in t. */
static enum kl_rc parse(
    struct kl_type t, struct kl_slice text, struct kl_arena *arena, struct kl_val *ret, struct kl_err *err) {
    (void)arena;
    struct kl_slice s = kl_slice_trim(text);
    size_t i = 0;
    bool neg = false;
    if (s.len > 0 && (s.ptr[0] == '-' || s.ptr[0] == '+')) {
        neg = s.ptr[0] == '-';
        i = 1;
    }
    if (i == s.len) {
        return kl_types__bad_syntax(t.id, text, err);
    }
    int64_t v = 0;
    bool overflow = false;
    for (; i < s.len; i++) {
        if (!kl_types__is_digit(s.ptr[i])) {
            return kl_types__bad_syntax(t.id, text, err);
        }
        /* Accumulate a negative value, because the minimum has no positive counterpart. */
        overflow |= __builtin_mul_overflow(v, 10, &v);
        overflow |= __builtin_sub_overflow(v, s.ptr[i] - '0', &v);
    }
    if (!neg) {
        overflow |= __builtin_sub_overflow(0, v, &v);
    }
    if (overflow || !kl_int_fits(t.id, v)) {
        return kl_types__bad_range(t.id, text, err);
    }
    *ret = kl_val_int(t.id, v);
    return KL_OK;
}

size_t kl_types__i64_text(int64_t v, char *out) {
    char tmp[20];
    size_t n = 0, len = 0;
    uint64_t u = v < 0 ? -(uint64_t)v : (uint64_t)v;
    do {
        tmp[n++] = (char)('0' + u % 10);
        u /= 10;
    } while (u > 0);
    if (v < 0) {
        out[len++] = '-';
    }
    while (n > 0) {
        out[len++] = tmp[--n];
    }
    return len;
}

static void to_text(const struct kl_val *v, struct kl_buf *out) { kl_buf_i64(out, v->i); }

/* Appends a BIGINT as a JSON string, because JavaScript numbers have only 53 bits of precision. */
static void bigint_to_json(const struct kl_val *v, struct kl_buf *out) {
    char text[24] = {'"'};
    size_t n = 1 + kl_types__i64_text(v->i, text + 1);
    text[n] = '"';
    kl_buf_append(out, text, n + 1);
}

/* Appends an integer constant. The minimum BIGINT needs a cast, because as a literal it would negate a number that is
 * out of range. */
static void to_sql(const struct kl_val *v, struct kl_buf *out) {
    if (v->i == INT64_MIN) {
        kl_types__cast_sql(v, "BIGINT", out);
    } else {
        to_text(v, out);
    }
}

/* Casts a number to an integer type, with rounding and a range check. An explicit cast also accepts a boolean or a
 * string. */
static enum kl_rc cast(const struct kl_types__cast *c, struct kl_val *ret) {
    const struct kl_val *v = c->v;
    int64_t i;
    if (kl_type_is_integer(v->type)) {
        i = v->i;
    } else if (v->type == KL_T_FLOAT || v->type == KL_T_DOUBLE) {
        double d = rint(v->d); /* rounds half to even */
        if (!(d >= -0x1p63 && d < 0x1p63)) {
            return kl_types__out_of_range(c->to.id, c->err);
        }
        i = (int64_t)d;
    } else if (v->type == KL_T_DECIMAL) {
        __int128 whole;
        if (kl_dec_rescale(kl_val_dec(v), v->scale, 0, &whole) != KL_OK || whole > INT64_MAX || whole < INT64_MIN) {
            return kl_types__out_of_range(c->to.id, c->err);
        }
        i = (int64_t)whole;
    } else if (v->type == KL_T_JSON && c->mode == KL_CAST_EXPLICIT && kl_json_kind(kl_val_slice(v)) == KL_JSON_NUMBER) {
        struct kl_val number; /* unlike a string, a JSON number may have a fraction */
        KL_TRY(kl_val_cast(v, KL_TYPE(DECIMAL), c->mode, c->arena, &number, c->err));
        return kl_val_cast(&number, c->to, c->mode, c->arena, ret, c->err);
    } else if (v->type == KL_T_BOOLEAN && c->mode == KL_CAST_EXPLICIT) {
        i = v->b;
    } else {
        return kl_types__parse_explicit(c, ret);
    }
    if (!kl_int_fits(c->to.id, i)) {
        return kl_types__out_of_range(c->to.id, c->err);
    }
    *ret = kl_val_int(c->to.id, i);
    return KL_OK;
}

static void to_binary(const struct kl_val *v, struct kl_buf *out) {
    if (v->type == KL_T_SMALLINT) {
        kl_buf_be16(out, (uint16_t)v->i);
    } else if (v->type == KL_T_INT) {
        kl_buf_be32(out, (uint32_t)v->i);
    } else {
        kl_buf_be64(out, (uint64_t)v->i);
    }
}

static enum kl_rc from_binary(
    struct kl_type t, struct kl_reader *r, struct kl_arena *arena, struct kl_val *ret, struct kl_err *err) {
    (void)arena, (void)err;
    if (t.id == KL_T_SMALLINT) {
        *ret = kl_val_int(t.id, (int16_t)kl_read_be16(r));
    } else if (t.id == KL_T_INT) {
        *ret = kl_val_int(t.id, (int32_t)kl_read_be32(r));
    } else {
        *ret = kl_val_int(t.id, (int64_t)kl_read_be64(r));
    }
    return KL_OK;
}

const struct kl_type_ops kl_types__SMALLINT = {.name = "smallint",
    .spellings = "smallint|int2",
    .is_key = true,
    .parse = parse,
    .to_binary = to_binary,
    .from_binary = from_binary,
    .to_text = to_text,
    .to_json = to_text,
    .to_sql = to_sql,
    .cast = cast};

const struct kl_type_ops kl_types__INT = {.name = "integer",
    .spellings = "int|integer|int4|mediumint",
    .is_key = true,
    .parse = parse,
    .to_binary = to_binary,
    .from_binary = from_binary,
    .to_text = to_text,
    .to_json = to_text,
    .to_sql = to_sql,
    .cast = cast};

/* All serial spellings map to BIGINT here. For columns, sql/command/ddl_column.c gives the narrower serials their
 * proper types. */
const struct kl_type_ops kl_types__BIGINT = {.name = "bigint",
    .spellings = "bigint|int8|int64|serial|serial4|bigserial|serial8|smallserial|serial2",
    .is_key = true,
    .parse = parse,
    .to_binary = to_binary,
    .from_binary = from_binary,
    .to_text = to_text,
    .to_json = bigint_to_json,
    .to_sql = to_sql,
    .cast = cast};

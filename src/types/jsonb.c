/* Normalizes JSON values, and computes their comparison keys. See jsonb.h. */
#include "types/jsonb.h"
#include "base/json.h"
#include "base/sort.h"
#include "types/internal.h"

#define DEPTH_MAX 512
#define EXPONENT_MAX 324 /* covers every double, and limits the growth of a number */
#define VALUE_STEPS 30   /* CPU steps charged for each value, in addition to its bytes */
/* The range of a number in PostgreSQL */
#define WHOLE_DIGITS_MAX 131072
#define FRACTION_DIGITS_MAX 16383
#define WRITTEN_EXPONENT_MAX (INT32_MAX / 2 - 1)

struct writer {
    struct kl_buf out;
    struct kl_arena *arena;
    struct kl_steps *steps;
    struct kl_err *err;
    bool is_key; /* the result is for kl_jsonb_key */
};
struct member {
    struct kl_slice key, value;
};

static enum kl_rc put_value(struct writer *w, struct kl_slice json, unsigned depth);

/* Decodes a JSON string. For a key, a string with a forbidden escape stays encoded, after the byte 0xFF. */
static enum kl_rc unquote(struct writer *w, struct kl_slice quoted, struct kl_slice *ret) {
    enum kl_rc rc = kl_json_unquote(quoted, w->arena, ret, NULL);
    if (rc != KL_E_EXEC) {
        return rc == KL_OK ? KL_OK : kl_fail_memory(w->err);
    }
    if (w->is_key) { /* UTF-8 does not use this byte, so this key is unambiguous */
        *ret = kl_arena_dup(w->arena, quoted);
        KL_TRY_ALLOC(ret->ptr != NULL, w->err);
        *(unsigned char *)ret->ptr = 0xff;
        return KL_OK;
    }
    kl_fail_state(w->err, KL_E_TYPE, KL_STATE_UNTRANSLATABLE_CHARACTER,
        "unsupported Unicode escape sequence: jsonb cannot contain \\u0000 or an unpaired surrogate");
    kl_err_hint(w->err, "Remove the character, or use the type json.");
    return KL_E_TYPE;
}

/* Returns true if a valid JSON number is in PostgreSQL's range. Any other would make a dump fail to load there. */
static bool is_in_range(struct kl_slice number) {
    int64_t significant = 0, fraction = 0, exponent = 0;
    size_t i = 0;
    for (bool in_fraction = false; i < number.len && (number.ptr[i] | 0x20) != 'e'; i++) {
        char c = number.ptr[i];
        significant += c > '0' || (c == '0' && significant > 0);
        fraction += in_fraction;
        in_fraction |= c == '.';
    }

    if (i < number.len && !kl_parse_i64(kl_slice_from(number, i + 1 + (number.ptr[i + 1] == '+')), &exponent)) {
        return false;
    }
    return exponent >= fraction - FRACTION_DIGITS_MAX && exponent <= WRITTEN_EXPONENT_MAX &&
           (significant == 0 || significant - fraction + exponent <= WHOLE_DIGITS_MAX);
}

/* Writes a number without an exponent. The number is copied if its exponent exceeds EXPONENT_MAX. */
static void put_number(struct writer *w, struct kl_slice number) {
    size_t sign = number.ptr[0] == '-', end = sign;
    int64_t exponent = 0;
    while (end < number.len && (number.ptr[end] | 0x20) != 'e') {
        end++;
    }
    if (end < number.len && (!kl_parse_i64(kl_slice_from(number, end + 1 + (number.ptr[end + 1] == '+')), &exponent) ||
                                exponent < -EXPONENT_MAX || exponent > EXPONENT_MAX)) {
        kl_buf_slice(&w->out, number);
        return;
    }
    /* Positions count digits. Digit i is digits[i + (i >= whole)], which skips the decimal point. */
    const char *digits = number.ptr + sign, *dot = memchr(digits, '.', end - sign);
    int64_t n = (int64_t)(end - sign) - (dot != NULL), whole = dot != NULL ? dot - digits : n;
    int64_t first = 0, point = whole + exponent;
    while (first < n && digits[first + (first >= whole)] == '0') {
        first++;
    }
    bool is_zero = first == n;
    int64_t stop = KL_MAX(n, point);
    kl_buf_puts(&w->out, sign && !is_zero ? "-" : "");
    for (int64_t i = is_zero ? point - 1 : KL_MIN(first, point - 1); i < stop; i++) {
        if (i == point) {
            kl_buf_putc(&w->out, '.');
        }
        kl_buf_putc(&w->out, i >= 0 && i < n ? digits[i + (i >= whole)] : '0');
    }
}

/* Orders members by the length of their keys, and then by the keys. Among duplicates, the last one comes first. */
static int compare_members(const void *x, const void *y, void *ctx) {
    const struct member *a = x, *b = y;
    int order = (a->key.len > b->key.len) - (a->key.len < b->key.len);
    order = order ? order : kl_slice_cmp(a->key, b->key);
    return order ? order : (a->value.ptr < b->value.ptr) - (a->value.ptr > b->value.ptr);
}

/* Returns the members of an object in the arena, sorted, and with only the last member of each key. */
static enum kl_rc read_members(struct writer *w, struct kl_slice json, struct member **ret, size_t *ret_n) {
    struct member *members = KL_ARENA_ARRAY(w->arena, struct member, (size_t)(kl_json_length(json) + 1));
    struct kl_json_walk walk;
    struct kl_slice key, value;
    size_t n = 0;
    KL_TRY_ALLOC(members != NULL, w->err);
    for (kl_json_walk(&walk, json, true); kl_json_next(&walk, &key, &value); n++) {
        KL_TRY(kl_steps_charge(w->steps, VALUE_STEPS, w->err));
        KL_TRY(unquote(w, key, &members[n].key));
        members[n].value = value;
    }
    KL_TRY(kl_sort((struct kl_sort){members, n, sizeof(*members), compare_members, NULL}, w->steps, w->err));

    *ret = members;
    *ret_n = 0;
    for (size_t i = 0; i < n; i++) {
        if (i == 0 || !kl_slice_eq(members[i].key, members[i - 1].key)) {
            members[(*ret_n)++] = members[i];
        }
    }
    return KL_OK;
}

/* Checks the depth of a value, and charges the work of reading it. */
static enum kl_rc enter_value(struct writer *w, struct kl_slice json, unsigned depth) {
    if (depth > DEPTH_MAX) {
        return kl_fail(w->err, KL_E_TOO_LARGE, "jsonb value is nested more than %d levels deep", DEPTH_MAX);
    }
    return kl_steps_charge(w->steps, VALUE_STEPS + json.len, w->err);
}

static enum kl_rc put_object(struct writer *w, struct kl_slice json, unsigned depth) {
    struct member *members = NULL;
    size_t n = 0;
    KL_TRY(read_members(w, json, &members, &n));
    kl_buf_putc(&w->out, '{');
    for (size_t i = 0; i < n; i++) {
        kl_buf_puts(&w->out, i > 0 ? ", " : "");
        kl_json_str(&w->out, members[i].key);
        kl_buf_puts(&w->out, ": ");
        KL_TRY(put_value(w, members[i].value, depth + 1));
    }
    kl_buf_putc(&w->out, '}');
    return KL_OK;
}

/* Writes any value, and releases the arena memory that this needed. */
static enum kl_rc put_value(struct writer *w, struct kl_slice json, unsigned depth) {
    struct kl_arena_mark mark = kl_arena_mark(w->arena);
    struct kl_json_walk walk;
    struct kl_slice key, value;
    size_t start = w->out.len;
    KL_TRY(enter_value(w, json, depth));
    json = kl_slice_trim(json);
    switch (kl_json_kind(json)) {
    case KL_JSON_OBJECT:
        KL_TRY(put_object(w, json, depth));
        break;
    case KL_JSON_ARRAY:
        kl_buf_putc(&w->out, '[');
        kl_json_walk(&walk, json, false);
        for (size_t i = 0; kl_json_next(&walk, &key, &value); i++) {
            kl_buf_puts(&w->out, i > 0 ? ", " : "");
            KL_TRY(put_value(w, value, depth + 1));
        }
        kl_buf_putc(&w->out, ']');
        break;
    case KL_JSON_STRING:
        KL_TRY(unquote(w, json, &value));
        kl_json_str(&w->out, value);
        break;
    case KL_JSON_NUMBER:
        if (!is_in_range(json)) {
            kl_fail_state(w->err, KL_E_TYPE, KL_STATE_NUMERIC_VALUE_OUT_OF_RANGE, "value overflows numeric format");
            kl_err_hint(w->err, "Write the number as a string, or use the type json.");
            return KL_E_TYPE;
        }
        put_number(w, json);
        KL_TRY(kl_steps_charge(w->steps, w->out.len - start, w->err));
        break;
    default:
        kl_buf_slice(&w->out, json);
    }
    kl_arena_rewind(w->arena, mark);
    return KL_OK;
}

/* ---- keys ----
 * A key starts with a rank. No key is a prefix of another, so the keys of the items of a container are concatenated:
 *
 *   string   bytes | 0
 *   number   big-endian position of the decimal point | significant digits | 0; inverted if the number is negative
 *   array    u32 big-endian length | elements
 *   object   u32 big-endian length | members, each: name | 0 | value */

enum rank {
    RANK_EMPTY_ROOT_ARRAY, /* PostgreSQL sorts [] before all scalars, unless it is nested */
    RANK_NULL,
    RANK_STRING,
    RANK_NEGATIVE,
    RANK_ZERO,
    RANK_POSITIVE,
    RANK_FALSE,
    RANK_TRUE,
    RANK_ARRAY,
    RANK_OBJECT,
};

/* Writes the key of a valid JSON number, which is exact for any number of digits. */
static void put_number_key(struct kl_buf *out, struct kl_slice number) {
    const int64_t exponent_max = INT64_MAX / 4;
    size_t first = 0, last = 0, end = 0; /* the significant digits are in [first, last), and the mantissa in [0, end) */
    for (; end < number.len && (number.ptr[end] | 0x20) != 'e'; end++) {
        if (number.ptr[end] > '0') {
            first = last == 0 ? end : first;
            last = end + 1;
        }
    }
    if (last == 0) {
        kl_buf_u8(out, RANK_ZERO);
        return;
    }

    int64_t exponent = 0;
    if (end < number.len && !kl_parse_i64(kl_slice_from(number, end + 1 + (number.ptr[end + 1] == '+')), &exponent)) {
        exponent = number.ptr[end + 1] == '-' ? -exponent_max : exponent_max;
    }
    exponent = KL_MIN(exponent, exponent_max);
    const char *dot = memchr(number.ptr, '.', end);
    int64_t point = (dot != NULL ? dot - number.ptr : (int64_t)end) - (int64_t)first;
    point += (point < 0) + KL_MAX(exponent, -exponent_max);

    uint64_t invert = number.ptr[0] == '-' ? UINT64_MAX : 0;
    kl_buf_u8(out, invert ? RANK_NEGATIVE : RANK_POSITIVE);
    kl_buf_be64(out, (uint64_t)(point + 2 * exponent_max) ^ invert);
    for (size_t i = first; i < last; i++) {
        if (number.ptr[i] != '.') {
            kl_buf_u8(out, (uint8_t)((uint8_t)number.ptr[i] ^ invert));
        }
    }
    kl_buf_u8(out, (uint8_t)invert);
}

/* Writes the key of any value, and releases the arena memory that this needed. */
static enum kl_rc put_key(struct writer *w, struct kl_slice json, unsigned depth) {
    struct kl_arena_mark mark = kl_arena_mark(w->arena);
    struct kl_json_walk walk;
    struct kl_slice name, value;
    struct member *members = NULL;
    size_t n = 0;
    KL_TRY(enter_value(w, json, depth));

    json = kl_slice_trim(json);
    switch (kl_json_kind(json)) {
    case KL_JSON_OBJECT:
        KL_TRY(read_members(w, json, &members, &n));
        kl_buf_u8(&w->out, RANK_OBJECT);
        kl_buf_be32(&w->out, (uint32_t)n);
        for (size_t i = 0; i < n; i++) {
            kl_buf_slice(&w->out, members[i].key);
            kl_buf_u8(&w->out, 0);
            KL_TRY(put_key(w, members[i].value, depth + 1));
        }
        break;
    case KL_JSON_ARRAY:
        n = (size_t)kl_json_length(json);
        kl_buf_u8(&w->out, n == 0 && depth == 0 ? RANK_EMPTY_ROOT_ARRAY : RANK_ARRAY);
        kl_buf_be32(&w->out, (uint32_t)n);
        for (kl_json_walk(&walk, json, false); kl_json_next(&walk, &name, &value);) {
            KL_TRY(put_key(w, value, depth + 1));
        }
        break;
    case KL_JSON_STRING:
        KL_TRY(unquote(w, json, &value));
        kl_buf_u8(&w->out, RANK_STRING);
        kl_buf_slice(&w->out, value);
        kl_buf_u8(&w->out, 0);
        break;
    case KL_JSON_NUMBER:
        put_number_key(&w->out, json);
        break;
    case KL_JSON_FALSE:
        kl_buf_u8(&w->out, RANK_FALSE);
        break;
    case KL_JSON_TRUE:
        kl_buf_u8(&w->out, RANK_TRUE);
        break;
    default:
        kl_buf_u8(&w->out, RANK_NULL);
    }
    kl_arena_rewind(w->arena, mark);
    return KL_OK;
}

/* ---- entry points ---- */

static enum kl_rc rewrite(struct writer w, struct kl_slice json, struct kl_val *ret) {
    w.out.charge = w.arena->charge;
    uint8_t type = w.is_key ? KL_T_BYTES : KL_T_JSON;
    enum kl_rc rc = w.is_key ? put_key(&w, json, 0) : put_value(&w, json, 0);
    if (rc == KL_OK) {
        rc = w.out.failed ? kl_fail_memory(w.err) : kl_types__bytes_of(type, kl_buf_view(&w.out), w.arena, ret, w.err);
    }
    kl_buf_deinit(&w.out);
    return rc;
}

enum kl_rc kl_jsonb_normalize(
    struct kl_slice json, struct kl_steps *steps, struct kl_arena *arena, struct kl_val *ret, struct kl_err *err) {
    return rewrite((struct writer){.arena = arena, .steps = steps, .err = err}, json, ret);
}

enum kl_rc kl_jsonb_key(
    struct kl_slice json, struct kl_steps *steps, struct kl_arena *arena, struct kl_val *ret, struct kl_err *err) {
    return rewrite((struct writer){.arena = arena, .steps = steps, .err = err, .is_key = true}, json, ret);
}

/* The types, encoding and comparison keys of records. See composite.h, and composite_text.c for the conversions. */
#include "types/composite.h"
#include "base/steps_scope.h"
#include "types/internal.h"

#include <math.h>

#define DEPTH_MAX 32
#define NESTED_FIELDS_MAX 4096
#define FIELD_FIXED_BYTES 25 /* the largest encoded field, not counting the bytes of its name and of a string */
#define SIGN_BIT (UINT64_C(1) << 63)

/* ---- types ---- */

bool kl_type_has_records(struct kl_type t) {
    return t.id == KL_T_RECORD || (t.id == KL_T_ARRAY && t.pg == (KL_PG_RECORD | KL_PG_ARRAY));
}

enum kl_rc kl_fields_new(size_t n, struct kl_arena *arena, struct kl_fields **ret, struct kl_err *err) {
    if (n > KL_RECORD_FIELDS_MAX) {
        return kl_fail(err, KL_E_TOO_LARGE, "a row can have at most %d fields", KL_RECORD_FIELDS_MAX);
    }
    *ret = kl_arena_calloc(arena, 1, sizeof(**ret) + n * sizeof(struct kl_field));
    KL_TRY_ALLOC(*ret != NULL, err);
    (*ret)->n = n;
    return KL_OK;
}

enum kl_rc kl_fields_finish(struct kl_fields *fields, struct kl_type *ret, struct kl_err *err) {
    fields->n_nested = fields->n;
    for (size_t i = 0; i < fields->n; i++) {
        const struct kl_fields *nested = kl_type_fields(fields->items[i].type);
        fields->n_nested += nested != NULL ? nested->n_nested : 0;
    }
    if (fields->n_nested > NESTED_FIELDS_MAX) {
        return kl_fail(
            err, KL_E_TOO_LARGE, "query is too large: nested rows have more than %d fields", NESTED_FIELDS_MAX);
    }
    *ret = (struct kl_type){.id = KL_T_RECORD, .fields = fields};
    return KL_OK;
}

bool kl_fields_identical(const struct kl_fields *a, const struct kl_fields *b) {
    if (a == b || a == NULL || b == NULL) {
        return a == b;
    }
    bool same =
        a->n == b->n && (a->name != NULL && b->name != NULL ? strcmp(a->name, b->name) == 0 : a->name == b->name);
    for (size_t i = 0; same && i < a->n; i++) {
        same = kl_slice_eq(a->items[i].name, b->items[i].name) && kl_type_identical(a->items[i].type, b->items[i].type);
    }
    return same;
}

/* Finds the common type of two fields. Different time types have none, because a key has no time zone. */
static bool merge_field(struct kl_type a, struct kl_type b, struct kl_arena *arena, struct kl_type *ret) {
    uint8_t x = kl_type_scalar(a).id, y = kl_type_scalar(b).id;
    *ret = a;
    if (kl_type_identical(a, b)) {
        return true;
    }
    if ((x != y && kl_type_is_point(x) && kl_type_is_point(y)) || !kl_type_merge(a, b, arena, ret)) {
        return false;
    }
    *ret = kl_type_unmodified(*ret);
    ret->precision = 0;
    return true;
}

bool kl_type_merge(struct kl_type a, struct kl_type b, struct kl_arena *arena, struct kl_type *ret) {
    const struct kl_fields *x = kl_type_fields(a), *y = kl_type_fields(b);
    struct kl_fields *both;
    if (!kl_type_common(a, b, ret)) {
        return false;
    }
    if (x == NULL || y == NULL || ret->fields != NULL || x->n != y->n ||
        kl_fields_new(x->n, arena, &both, NULL) != KL_OK) {
        return true;
    }

    for (size_t i = 0; i < x->n; i++) {
        both->items[i] = x->items[i];
        if (!merge_field(x->items[i].type, y->items[i].type, arena, &both->items[i].type)) {
            return true;
        }
    }
    struct kl_type merged;
    ret->fields = kl_fields_finish(both, &merged, NULL) == KL_OK ? both : NULL;
    return true;
}

/* ---- values ---- */

/* Returns the number of levels of records in a value. */
static unsigned depth_of(const struct kl_val *v) {
    if (v->type != KL_T_ARRAY) {
        return v->type == KL_T_RECORD && !v->null ? (uint8_t)v->s[0] : 0;
    }
    unsigned depth = 0;
    struct kl_array_reader r = kl_array_read(v);
    for (struct kl_val element; r.element == KL_T_RECORD && kl_array_next(&r, &element);) {
        depth = KL_MAX(depth, depth_of(&element));
    }
    return depth;
}

enum kl_rc kl_record_build(const struct kl_fields *fields, struct kl_val *vals, struct kl_arena *arena,
    struct kl_val *ret, struct kl_err *err) {
    size_t size = FIELD_FIXED_BYTES;
    unsigned depth = 0;
    for (size_t i = 0; i < fields->n; i++) {
        if (kl_type_is_padded(fields->items[i].type)) {
            KL_TRY(kl_val_pad(fields->items[i].type, arena, &vals[i], err));
        }
        size += FIELD_FIXED_BYTES + fields->items[i].name.len + kl_val_borrowed(&vals[i]);
        depth = KL_MAX(depth, depth_of(&vals[i]));
    }
    if (depth == DEPTH_MAX) {
        return kl_fail(err, KL_E_TOO_LARGE, "rows can be nested at most %d levels deep", DEPTH_MAX);
    }
    KL_TRY(kl_steps_spend(size, err));
    char *space = size < INT32_MAX ? kl_arena_alloc(arena, size) : NULL;
    KL_TRY_ALLOC(space != NULL, err);

    struct kl_buf out = kl_buf_on(space, size);
    kl_buf_u8(&out, (uint8_t)(depth + 1));
    for (size_t i = 0; i < fields->n; i++) {
        kl_buf_u8(&out, vals[i].type);
        kl_buf_u8(&out, fields->items[i].type.pg);
        kl_buf_lstr(&out, fields->items[i].name);
        kl_array_encode_element(&vals[i], &out);
    }
    KL_ASSERT(!out.failed);
    *ret = kl_val_str(KL_T_RECORD, kl_buf_view(&out));
    return KL_OK;
}

struct kl_reader kl_record_read(const struct kl_val *record) {
    struct kl_reader r = {0};
    if (!record->null) {
        kl_reader_init(&r, kl_val_slice(record));
        kl_read_u8(&r);
    }
    return r;
}

bool kl_record_next(struct kl_reader *r, struct kl_field *ret_field, struct kl_val *ret) {
    if (r->ptr == r->end) {
        return false;
    }
    *ret_field = (struct kl_field){.type.id = kl_read_u8(r)};
    ret_field->type.pg = kl_read_u8(r);
    ret_field->name = kl_read_lstr(r);

    struct kl_array_reader element = {.element = ret_field->type.id, .rest = *r};
    bool found = kl_array_next(&element, ret);
    *r = element.rest;
    return found;
}

enum kl_rc kl_record_next_as(
    struct kl_reader *r, struct kl_type t, struct kl_arena *arena, struct kl_val *ret, struct kl_err *err) {
    struct kl_field stored;
    struct kl_val v;
    if (!kl_record_next(r, &stored, &v) || v.null) {
        *ret = kl_val_null(t.id);
        return KL_OK;
    }
    if (kl_type_is_bpchar(stored.type) && (kl_type_is_padded(t) || !kl_type_is_bpchar(t))) {
        KL_TRY(kl_val_to_key(stored.type, arena, &v, err)); /* removes the padding */
    }
    if (v.type == t.id && (t.id != KL_T_ARRAY || stored.type.pg == t.pg)) {
        *ret = v;
        return KL_OK;
    }
    KL_TRY(kl_steps_spend(v.len, err));
    KL_TRY(kl_val_cast(&v, t, KL_CAST_EXPLICIT, arena, ret, err));
    return kl_val_fit(t, KL_CAST_EXPLICIT, arena, ret, err);
}

/* ---- comparison keys ----
 * A key is the concatenation of the keys of the fields. None of those is a prefix of another key of its type. */

enum key_tag { KEY_END, KEY_VALUE, KEY_NULL };

static void put_double_key(double d, struct kl_buf *out) {
    uint64_t bits = 0;
    if (isnan(d)) {
        bits = ~SIGN_BIT;
    } else if (d != 0) {
        memcpy(&bits, &d, sizeof(bits));
    }
    kl_buf_be64(out, bits & SIGN_BIT ? ~bits : bits | SIGN_BIT);
}

static void put_decimal_key(__int128 v, int scale, struct kl_buf *out) {
    char key[KL_DEC_KEY_BYTES];
    kl_dec_key(v, scale, key);
    kl_buf_append(out, key, sizeof(key));
}

/* Appends a string with 00 01 in place of each zero byte, and the terminator 00 00. */
static void put_string_key(struct kl_slice s, struct kl_buf *out) {
    for (const char *zero; s.len > 0 && (zero = memchr(s.ptr, 0, s.len)) != NULL && kl_steps_may_append(out, 10);) {
        size_t len = (size_t)(zero - s.ptr) + 1;
        kl_buf_append(out, s.ptr, len);
        kl_buf_u8(out, 1);
        s = kl_slice_from(s, len);
    }
    kl_buf_slice(out, s);
    kl_buf_be16(out, 0);
}

static enum kl_rc put_key(
    struct kl_type t, struct kl_val v, struct kl_arena *arena, struct kl_buf *out, struct kl_err *err);

/* Appends the key of an array, which sorts by its elements and then by its dimensions. */
static enum kl_rc put_array_key(
    struct kl_type t, const struct kl_val *v, struct kl_arena *arena, struct kl_buf *out, struct kl_err *err) {
    struct kl_array_reader r = kl_array_read(v);
    struct kl_type element_type = kl_array_element(t);
    for (struct kl_val element; kl_array_next(&r, &element);) {
        KL_TRY(put_key(element_type, element, arena, out, err));
    }
    kl_buf_u8(out, KEY_END);

    kl_buf_u8(out, (uint8_t)r.shape.n);
    for (unsigned i = 0; i < r.shape.n; i++) {
        kl_buf_be32(out, (uint32_t)r.shape.dims[i].length);
    }
    for (unsigned i = 0; i < r.shape.n; i++) {
        kl_buf_be64(out, (uint64_t)r.shape.dims[i].lower ^ SIGN_BIT);
    }
    return KL_OK;
}

/* Appends the key of a value of type t, which may be NULL. */
static enum kl_rc put_key(
    struct kl_type t, struct kl_val v, struct kl_arena *arena, struct kl_buf *out, struct kl_err *err) {
    KL_TRY(kl_steps_spend(KL_RECORD_FIELD_STEPS + kl_val_borrowed(&v), err));
    kl_buf_u8(out, v.null ? KEY_NULL : KEY_VALUE);
    if (v.null) {
        return KL_OK;
    }
    if (t.id == KL_T_ENCRYPTED || (t.id == KL_T_RECORD && t.fields == NULL)) {
        return kl_type_check_comparable(t, err);
    }
    if (t.id == KL_T_ARRAY) {
        return put_array_key(t, &v, arena, out, err);
    }
    if (t.id == KL_T_RECORD) {
        struct kl_reader r = kl_record_read(&v);
        for (const struct kl_field *f = t.fields->items; f < t.fields->items + t.fields->n; f++) {
            KL_TRY(kl_record_next_as(&r, kl_field_type(f), arena, &v, err));
            KL_TRY(put_key(kl_field_type(f), v, arena, out, err));
        }
        return KL_OK;
    }

    if (kl_type_has_key(t, KL_KEY_ORDER)) {
        KL_TRY(kl_val_to_key(t, arena, &v, err));
    }
    if (kl_type_is_vector(v.type)) {
        for (uint32_t i = 0; i < v.len / sizeof(float); i++) {
            kl_buf_u8(out, KEY_VALUE);
            put_double_key((double)kl_types__embedding_at(&v, i), out);
        }
        kl_buf_u8(out, KEY_END);
    } else if (kl_type_repr(v.type) >= KL_REPR_TEXT) {
        put_string_key(kl_val_slice(&v), out);
    } else if (kl_type_is_float(v.type)) {
        put_double_key(v.d, out);
    } else if (v.type == KL_T_DECIMAL) {
        put_decimal_key(kl_val_dec(&v), v.scale, out);
    } else if (v.type == KL_T_INTERVAL) {
        put_decimal_key(kl_interval_span(v.iv), 0, out);
    } else if (v.type == KL_T_BOOLEAN) {
        kl_buf_u8(out, v.b);
    } else {
        kl_buf_be64(out, (uint64_t)v.i ^ SIGN_BIT);
    }
    return KL_OK;
}

enum kl_rc kl_record_key(struct kl_type t, struct kl_arena *arena, struct kl_val *v, struct kl_err *err) {
    struct kl_buf out = {.charge = arena->charge};
    enum kl_rc rc = put_key(t, *v, arena, &out, err);
    if (rc == KL_OK) {
        rc = out.failed ? kl_fail_memory(err) : kl_types__bytes_of(KL_T_BYTES, kl_buf_view(&out), arena, v, err);
    }
    kl_buf_deinit(&out);
    return rc;
}

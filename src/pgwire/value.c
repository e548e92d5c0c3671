/* Converts values to and from PostgreSQL's text and binary formats. See value.h.
 *
 * The native types in types/ implement both formats. This file adds what is specific to PostgreSQL: alternative
 * representations, such as the four bytes of an oid, and binary arrays. An array from a client is converted to text of
 * the form {1,2}, which the statement casts like a literal.
 *
 *   binary array: i32 dimensions | i32 has NULLs | u32 element OID | per dimension: i32 length, i32 lower bound
 *                 | per element: i32 length (-1 for NULL), bytes
 *   binary record: i32 fields | per field: u32 OID, i32 length (-1 for NULL), bytes */
#include "pgwire/value.h"
#include "base/steps_scope.h"
#include "types/composite.h"
#include "types/tsvector.h"

#define JSONB_VERSION 1
#define ELEMENT_STEPS 50 /* CPU steps charged for each element of a binary array, in addition to its bytes */

/* ---- types ---- */

struct kl_pgwire_field kl_pgwire_field_of(struct kl_type t) {
    uint8_t pg = kl_pg_type_id(t), scalar = pg & ~KL_PG_ARRAY;
    /* A tsquery is reported as text, because its binary format is not implemented. */
    const struct kl_pg_type *type = &kl_pg_types[scalar == KL_PG_TSQUERY ? KL_PG_TEXT : scalar];
    if (pg & KL_PG_ARRAY) {
        return (struct kl_pgwire_field){type->array_oid ? type->array_oid : kl_pg_types[KL_PG_TEXT].array_oid, -1, -1};
    }
    return (struct kl_pgwire_field){type->oid, type->len, kl_type_pg_modifier(t)};
}

enum kl_rc kl_pgwire_type_of_oid(uint32_t oid, struct kl_type *ret, struct kl_err *err) {
    if (oid == 0 || oid == kl_pg_types[KL_PG_UNKNOWN].oid) {
        *ret = KL_TYPE(NULL);
        return KL_OK;
    }
    for (unsigned pg = 1; pg < KL_PG_LIMIT; pg++) {
        if (kl_pg_types[pg].oid == oid || kl_pg_types[pg].array_oid == oid) {
            *ret = kl_pg_type(kl_pg_types[pg].oid == oid ? pg : pg | KL_PG_ARRAY);
            return KL_OK;
        }
    }
    kl_fail(err, KL_E_NOT_FOUND, "type with OID %u does not exist", oid);
    kl_err_hint(err, "Send the parameter as text without a type OID, so that its type is inferred from the statement.");
    return KL_E_NOT_FOUND;
}

/* Returns whether the type is an unsigned 32-bit integer, such as oid or regclass. */
static bool is_oid(uint8_t pg) { return kl_pg_types[pg].native_type == KL_T_BIGINT && kl_pg_types[pg].len == 4; }

/* ---- writing ---- */

struct writer {
    struct kl_time_settings time;
    bool binary;
    struct kl_arena arena; /* memory for casts; unused for most values */
    struct kl_buf *out;
    struct kl_err *err;
};

static enum kl_rc write_binary_record(struct writer *w, const struct kl_val *record);

/* Writes a non-array value as the PostgreSQL type `pg`, casting it first if necessary. */
static enum kl_rc write_scalar(struct writer *w, uint8_t pg, const struct kl_val *input) {
    struct kl_val v = *input;
    uint8_t native_type = kl_pg_types[pg].native_type;
    /* In text format, a regclass value may be sent as the relation's name. */
    if (!w->binary && is_oid(pg) && v.type == KL_T_TEXT) {
        native_type = KL_T_TEXT;
    }
    if (v.type != native_type) {
        KL_TRY(kl_val_cast_in(
            w->time, input, (struct kl_type){.id = native_type}, KL_CAST_EXPLICIT, &w->arena, &v, w->err));
    }
    if (!w->binary && pg == KL_PG_BOOL) {
        kl_buf_putc(w->out, v.b ? 't' : 'f');
    } else if (!w->binary) {
        kl_val_to_text_in(w->time, &v, w->out);
    } else if (pg == KL_PG_RECORD) {
        return write_binary_record(w, &v);
    } else if (is_oid(pg)) {
        kl_buf_be32(w->out, (uint32_t)v.i);
    } else if (pg == KL_PG_CHAR) {
        kl_buf_putc(w->out, v.len > 0 ? v.s[0] : '\0');
    } else {
        if (pg == KL_PG_JSONB) {
            kl_buf_u8(w->out, JSONB_VERSION);
        } else if (v.type == KL_T_TSVECTOR) {
            KL_TRY(kl_tsvector_check_binary(kl_val_slice(&v), w->err));
        }
        kl_type_ops(v.type)->to_binary(&v, w->out);
    }
    return KL_OK;
}

static void put_be32_at(struct kl_buf *out, size_t at, uint32_t v) {
    for (size_t i = 0; i < 4 && !out->failed; i++) {
        out->data[at + i] = (char)(v >> (24 - 8 * i));
    }
}

static bool is_array(struct kl_type t) { return kl_pg_is_array(t) || kl_array_is_catalog_vector(t); }

/* Writes an array in the binary format. An int2vector or oidvector has one dimension even if it is empty. */
static enum kl_rc write_binary_array(struct writer *w, struct kl_type t, struct kl_array_reader r) {
    uint8_t element = kl_pg_type_id(kl_array_element(t));
    unsigned n = kl_array_is_catalog_vector(t) ? 1 : r.shape.n;
    kl_buf_be32(w->out, n);
    size_t has_nulls_at = w->out->len;
    kl_buf_be32(w->out, 0);
    kl_buf_be32(w->out, kl_pgwire_field_of(kl_pg_type(element)).oid);
    for (unsigned i = 0; i < n; i++) {
        kl_buf_be32(w->out, (uint32_t)r.shape.dims[i].length);
        kl_buf_be32(w->out, (uint32_t)r.shape.dims[i].lower);
    }
    for (struct kl_val v; kl_array_next(&r, &v);) {
        KL_TRY(kl_steps_spend(ELEMENT_STEPS + kl_val_borrowed(&v), w->err));
        kl_buf_be32(w->out, UINT32_MAX);
        size_t start = w->out->len;
        if (v.null) {
            put_be32_at(w->out, has_nulls_at, 1);
        } else {
            KL_TRY(write_scalar(w, element, &v));
            put_be32_at(w->out, start - 4, (uint32_t)(w->out->len - start));
        }
    }
    return KL_OK;
}

/* Writes an array value, or an array in text form, as the type t. */
static enum kl_rc write_array(struct writer *w, struct kl_type t, const struct kl_val *input) {
    struct kl_type to = {.id = KL_T_ARRAY, .pg = t.pg};
    struct kl_val v = *input;
    if (kl_pg_is_reg(t)) { /* The elements may be names. */
        to = kl_array_type(KL_TYPE(TEXT));
    } else if (kl_array_element(t).id == KL_T_JSON) { /* A cast to jsonb[] would rewrite the elements. */
        to = kl_array_type(kl_pg_type(KL_PG_JSON));
    }
    if (v.type != KL_T_ARRAY) {
        KL_TRY(kl_val_cast_in(w->time, input, to, KL_CAST_EXPLICIT, &w->arena, &v, w->err));
    }
    struct kl_array_reader r = kl_array_read(&v);
    if (w->binary) {
        return write_binary_array(w, t, r);
    }
    if (!kl_array_is_catalog_vector(t)) {
        kl_val_to_text_in(w->time, &v, w->out);
        return KL_OK;
    }
    for (const char *space = ""; kl_array_next(&r, &v); space = " ") {
        kl_buf_puts(w->out, space);
        kl_val_to_text(&v, w->out);
    }
    return KL_OK;
}

/* Writes a record in the binary format, with the types that its value describes. */
static enum kl_rc write_binary_record(struct writer *w, const struct kl_val *record) {
    struct kl_reader r = kl_record_read(record);
    struct kl_field f;
    size_t count_at = w->out->len;
    uint32_t n = 0;
    kl_buf_be32(w->out, 0);
    for (struct kl_val v; kl_record_next(&r, &f, &v); n++) {
        KL_TRY(kl_steps_spend(ELEMENT_STEPS + kl_val_borrowed(&v), w->err));
        kl_buf_be32(w->out, kl_pgwire_field_of(f.type).oid);
        kl_buf_be32(w->out, UINT32_MAX);
        size_t start = w->out->len;
        if (!v.null) {
            KL_TRY(is_array(f.type) ? write_array(w, f.type, &v) : write_scalar(w, kl_pg_type_id(f.type), &v));
            put_be32_at(w->out, start - 4, (uint32_t)(w->out->len - start));
        }
    }
    put_be32_at(w->out, count_at, n);
    return KL_OK;
}

enum kl_rc kl_pgwire_write_value(struct kl_time_settings time, struct kl_type t, bool binary, const struct kl_val *v,
    struct kl_buf *out, struct kl_err *err) {
    /* The most frequent values need no conversion. */
    bool is_plain = v->type == KL_T_TEXT || v->type == KL_T_INT || v->type == KL_T_BIGINT || v->type == KL_T_DATETIME;
    if (is_plain && !binary && v->type == t.id && t.pg == KL_PG_DEFAULT && !kl_type_is_padded(t)) {
        kl_val_to_text_in(time, v, out);
        return KL_OK;
    }

    struct writer w = {.time = time, .binary = binary, .out = out, .err = err};
    struct kl_val shown = *v;
    enum kl_rc rc = kl_type_is_padded(t) ? kl_val_pad(t, &w.arena, &shown, err) : KL_OK;
    if (rc == KL_OK) {
        rc = is_array(t) ? write_array(&w, t, &shown) : write_scalar(&w, kl_pg_type_id(t), &shown);
    }
    kl_arena_deinit(&w.arena);
    return rc;
}

/* ---- reading ---- */

static enum kl_rc bad_binary(uint8_t pg, struct kl_err *err) {
    return kl_fail_state(err, KL_E_TYPE, KL_STATE_INVALID_BINARY_REPRESENTATION,
        "incorrect binary data format for type %s%s", kl_pg_types[pg & ~KL_PG_ARRAY].sql_name,
        pg & KL_PG_ARRAY ? "[]" : "");
}

static enum kl_rc read_untyped_text(struct kl_type t, struct kl_slice text, struct kl_val *ret, struct kl_err *err) {
    if (!kl_utf8_valid(text) || (text.len > 0 && memchr(text.ptr, 0, text.len) != NULL)) {
        return kl_fail_state(
            err, KL_E_TYPE, KL_STATE_CHARACTER_NOT_IN_REPERTOIRE, "invalid byte sequence for encoding \"UTF8\"");
    }
    *ret = kl_pg_untyped_text(t, text);
    ret->flags |= KL_VAL_IGNORE_ZONE;
    return KL_OK;
}

/* Parses an OID from the text or binary format. A string that is not a number is returned as untyped text. */
static enum kl_rc read_oid(uint8_t pg, bool binary, struct kl_slice bytes, struct kl_val *ret, struct kl_err *err) {
    struct kl_reader r;
    int64_t oid;
    kl_reader_init(&r, bytes);
    if (binary) {
        *ret = kl_val_i64(kl_read_be32(&r));
        return bytes.len == 4 ? KL_OK : bad_binary(pg, err);
    }
    if (!kl_parse_i64(kl_slice_trim(bytes), &oid)) { /* a regclass may be specified by name */
        return read_untyped_text(KL_TYPE(TEXT), bytes, ret, err);
    }
    *ret = kl_val_i64((uint32_t)oid);
    return oid >= INT32_MIN && oid <= UINT32_MAX
               ? KL_OK
               : kl_fail_state(err, KL_E_TYPE, KL_STATE_NUMERIC_VALUE_OUT_OF_RANGE, "OID out of range");
}

/* Parses a non-array value of type `t` from the text or binary format. */
static enum kl_rc read_scalar(struct kl_time_settings time, struct kl_type t, bool binary, struct kl_slice bytes,
    struct kl_arena *arena, struct kl_val *ret, struct kl_err *err) {
    uint8_t pg = kl_pg_type_id(t);
    if (is_oid(pg)) {
        return read_oid(pg, binary, bytes, ret, err);
    }
    if (pg == KL_PG_BIT || pg == KL_PG_RECORD) {
        return kl_fail(err, KL_E_UNSUPPORTED, "a parameter of type %s is not supported", kl_pg_types[pg].name);
    }
    if (binary && (pg == KL_PG_TSQUERY || pg == KL_PG_REGCONFIG || pg == KL_PG_JSONPATH)) {
        return kl_fail(err, KL_E_UNSUPPORTED, "a parameter of type %s must be sent as text", kl_pg_types[pg].name);
    }
    if (binary && pg == KL_PG_JSONB) {
        if (bytes.len == 0 || bytes.ptr[0] != JSONB_VERSION) {
            return bad_binary(pg, err);
        }
        bytes = kl_slice_from(bytes, 1);
    }
    if (binary && pg == KL_PG_CHAR && bytes.len == 1 && bytes.ptr[0] == '\0') {
        bytes.len = 0;
    }
    if (binary && t.id != KL_T_TEXT && t.id != KL_T_NULL) {
        return kl_val_from_binary(t, bytes, arena, ret, err);
    }
    KL_TRY(read_untyped_text(t, bytes, ret, err));
    if (t.id == KL_T_TIMESTAMP) {
        return kl_timestamp_parse_local(time, bytes, ret, err);
    }
    return t.id == KL_T_TEXT ? KL_OK : kl_val_parse_in(time, t, bytes, arena, ret, err);
}

/* Converts a binary array to its text form. Its element type may differ from the expected one, because the statement
 * casts the elements. */
static enum kl_rc read_binary_array(
    uint8_t pg, struct kl_slice bytes, struct kl_arena *arena, struct kl_slice *ret, struct kl_err *err) {
    struct kl_reader r;
    kl_reader_init(&r, bytes);
    struct kl_array_shape shape = {.n = kl_read_be32(&r)};
    uint32_t has_nulls = kl_read_be32(&r), oid = kl_read_be32(&r);
    struct kl_type element;
    if (shape.n > KL_ARRAY_MAX_DIMENSIONS || has_nulls > 1 || kl_pgwire_type_of_oid(oid, &element, NULL) != KL_OK ||
        is_array(element)) {
        return bad_binary(pg, err);
    }
    size_t count = shape.n > 0;
    for (unsigned i = 0; i < shape.n; i++) {
        shape.dims[i].length = (int32_t)kl_read_be32(&r);
        shape.dims[i].lower = (int32_t)kl_read_be32(&r);
        count *= (uint32_t)shape.dims[i].length;
        r.failed |= count > bytes.len;
    }
    struct kl_array_builder out = {.arena = arena, .element = element.id != KL_T_NULL ? element.id : KL_T_TEXT};
    while (out.count < count && !r.failed) {
        uint32_t len = kl_read_be32(&r);
        struct kl_slice payload = kl_read_bytes(&r, len == UINT32_MAX ? 0 : len);
        struct kl_val v = kl_val_null(out.element);
        KL_TRY(kl_steps_spend(ELEMENT_STEPS + payload.len, err));
        if (len != UINT32_MAX && !r.failed) {
            KL_TRY(read_scalar(KL_TIME_DEFAULTS, element, true, payload, arena, &v, err));
        }
        kl_array_add(&out, &v);
    }
    if (r.failed || r.ptr != r.end) {
        return bad_binary(pg, err);
    }
    struct kl_val array, text;
    KL_TRY(kl_array_finish(&out, &shape, &array, err));
    KL_TRY(kl_val_cast(&array, KL_TYPE(TEXT), KL_CAST_EXPLICIT, arena, &text, err));
    *ret = kl_val_slice(&text);
    return KL_OK;
}

enum kl_rc kl_pgwire_read_value(struct kl_time_settings time, struct kl_type t, bool binary, struct kl_slice bytes,
    struct kl_arena *arena, struct kl_val *ret, struct kl_err *err) {
    uint8_t pg = kl_pg_type_id(t);
    if (bytes.ptr == NULL) {
        *ret = kl_pg_null(t);
        return KL_OK;
    }
    KL_TRY(kl_steps_spend(bytes.len, err));
    if (!is_array(t)) {
        return read_scalar(time, t, binary, bytes, arena, ret, err);
    }
    if (binary) {
        KL_TRY(read_binary_array(pg, bytes, arena, &bytes, err));
    }
    return read_untyped_text(t, bytes, ret, err);
}

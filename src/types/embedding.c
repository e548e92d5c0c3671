/* The types EMBEDDING(n) and VECTOR, whose text form is a JSON array of finite numbers. Their values have the same
 * bytes, but a VECTOR column stores them as a string of variable length. See distance.c for the distance functions. */
#include "base/json.h"
#include "base/steps_scope.h"
#include "types/array.h"
#include "types/internal.h"

#include <math.h>
#include <stdio.h>

#define DIMENSIONS_MAX 8192
#define BINARY_BYTES_MAX 65536 /* exceeds the binary form of the longest vector */

static const char *skip_spaces(const char *p, const char *end) {
    while (p < end && kl_types__is_space(*p)) {
        p++;
    }
    return p;
}

/* Returns the text of the array element at p, up to the next ',' or closing bracket. */
static struct kl_slice element(const char *p, const char *end) {
    const char *start = p;
    while (p < end && *p != ',' && *p != ']' && *p != '}') {
        p++;
    }
    return kl_slice(start, (size_t)(p - start));
}

/* Parses one element; `number` is its position for error messages. A value that is too small for a float becomes 0, as
 * in pgvector. */
static enum kl_rc element_value(struct kl_slice item, size_t number, float *ret, struct kl_err *err) {
    double d;
    bool is_number = kl_types__float_parse(KL_T_FLOAT, item, &d, NULL) == KL_OK ||
                     (kl_types__float_parse(KL_T_DOUBLE, item, &d, NULL) == KL_OK && fabs(d) < 1);
    if (!is_number || !isfinite(d)) {
        struct kl_slice cut = kl_utf8_cut(kl_slice_trim(item), 40);
        return kl_fail_state(err, KL_E_TYPE, KL_STATE_INVALID_TEXT_REPRESENTATION,
            "invalid input syntax for type embedding: element %zu must be a finite number, not \"%.*s\"", number,
            KL_FMT(cut));
    }
    *ret = (float)d;
    return KL_OK;
}

/* Parses an array such as [0.1,0.2] into floats in the arena, and checks its dimension against t. Also accepts
 * {0.1,0.2}, which is the form of an array parameter. */
static enum kl_rc parse(
    struct kl_type t, struct kl_slice text, struct kl_arena *arena, struct kl_val *ret, struct kl_err *err) {
    struct kl_slice s = kl_slice_trim(text);
    const char *bounds_end = s.len > 0 && s.ptr[0] == '[' ? memmem(s.ptr, s.len, "]={", 3) : NULL;
    if (bounds_end != NULL) { /* An array such as [0:1]={1,2} loses its bounds. */
        s = kl_slice_from(s, (size_t)(bounds_end - s.ptr) + 2);
    }
    if (s.len < 2 || (s.ptr[0] != '[' && s.ptr[0] != '{') || s.ptr[s.len - 1] != (s.ptr[0] == '[' ? ']' : '}')) {
        return kl_types__bad_syntax(KL_T_EMBEDDING, text, err);
    }
    size_t count = 1;
    for (size_t i = 0; i < s.len; i++) {
        count += s.ptr[i] == ',';
    }
    bool empty = skip_spaces(s.ptr + 1, s.ptr + s.len) == s.ptr + s.len - 1;
    count = empty ? 0 : count;
    if ((t.dim && count != t.dim) || count == 0 || count > DIMENSIONS_MAX) {
        if (t.dim) {
            return kl_fail(
                err, KL_E_TYPE, "Embedding dimension mismatch: expected %u, got %zu", (unsigned)t.dim, count);
        }
        return kl_fail(
            err, KL_E_TYPE, "an embedding must have between 1 and %d dimensions, got %zu", DIMENSIONS_MAX, count);
    }
    float *out = kl_arena_alloc(arena, count * sizeof(float));
    KL_TRY_ALLOC(out, err);
    const char *p = s.ptr + 1, *end = s.ptr + s.len;
    for (size_t i = 0; i < count; i++) {
        struct kl_slice item = element(p, end);
        if (p + item.len >= end) {
            return kl_types__bad_syntax(KL_T_EMBEDDING, text, err);
        }
        KL_TRY(element_value(item, i + 1, &out[i], err));
        p += item.len + 1;
    }
    if (p != end) {
        return kl_types__bad_syntax(KL_T_EMBEDDING, text, err);
    }
    *ret = kl_val_str(t.id, kl_slice(out, count * sizeof(float)));
    return KL_OK;
}

static void to_text(const struct kl_val *v, struct kl_buf *out) {
    char text[32];
    kl_buf_putc(out, '[');
    for (uint32_t i = 0; i < v->len / sizeof(float) && kl_steps_may_append(out, sizeof(float)); i++) {
        if (i > 0) {
            kl_buf_putc(out, ',');
        }
        kl_buf_append(out, text, kl_types__float_text(kl_types__embedding_at(v, i), text));
    }
    kl_buf_putc(out, ']');
}

static void to_json(const struct kl_val *v, struct kl_buf *out) {
    kl_buf_putc(out, '[');
    for (uint32_t i = 0; i < v->len / sizeof(float) && kl_steps_may_append(out, sizeof(float)); i++) {
        if (i > 0) {
            kl_buf_putc(out, ',');
        }
        kl_json_float(out, kl_types__embedding_at(v, i));
    }
    kl_buf_putc(out, ']');
}

static void to_sql(const struct kl_val *v, struct kl_buf *out) {
    char type[32];
    snprintf(type, sizeof(type), "EMBEDDING(%u)", (unsigned)(v->len / sizeof(float)));
    kl_types__cast_sql(v, type, out);
}

/* Converts an array to a vector, by way of its text form, so that the same elements and lengths are accepted. */
static enum kl_rc cast_array(const struct kl_types__cast *c, struct kl_val *ret) {
    struct kl_val text;
    if (kl_array_read(c->v).shape.n > 1) {
        return kl_fail_state(c->err, KL_E_TYPE, KL_STATE_DATA_EXCEPTION, "array must be 1-D");
    }
    KL_TRY(kl_types__cast_text(c, &text));
    return parse(c->to, kl_val_slice(&text), c->arena, ret, c->err);
}

/* Converts a JSON array, or {"$vector":"<URL-safe base64 of the binary format>"}. */
static enum kl_rc cast_json(const struct kl_types__cast *c, struct kl_val *ret) {
    const struct kl_slice json = kl_val_slice(c->v), packed = kl_json_member(json, KL_S("$vector"));
    if (kl_json_kind(packed) != KL_JSON_STRING || kl_json_length(json) != 1) {
        return kl_types__parse_text(c, ret);
    }

    struct kl_buf binary;
    struct kl_val vector;
    kl_buf_init(&binary, BINARY_BYTES_MAX);
    enum kl_rc rc = KL_E_TYPE;
    if (kl_base64_decode(&binary, kl_slice(packed.ptr + 1, packed.len - 2), true) && !binary.failed) {
        rc = kl_val_from_binary(KL_TYPE(VECTOR), kl_buf_view(&binary), c->arena, &vector, c->err);
    }
    kl_buf_deinit(&binary);
    if (rc == KL_E_TYPE) {
        return kl_fail_state(
            c->err, rc, KL_STATE_INVALID_TEXT_REPRESENTATION, "\"$vector\" is not a binary vector in URL-safe base64");
    }
    KL_TRY(rc);
    return kl_val_cast(&vector, c->to, c->mode, c->arena, ret, c->err);
}

/* Casts an array, a JSON value or a vector of the right dimension. An explicit cast also accepts a string. */
static enum kl_rc cast(const struct kl_types__cast *c, struct kl_val *ret) {
    const struct kl_val *v = c->v;
    if (v->type == KL_T_ARRAY) {
        return cast_array(c, ret);
    }
    if (v->type == KL_T_JSON) {
        return cast_json(c, ret);
    }
    if (!kl_type_is_vector(v->type)) {
        return kl_types__parse_explicit(c, ret);
    }
    size_t dim = v->len / sizeof(float);
    if (c->to.dim && dim != c->to.dim) {
        return kl_fail(
            c->err, KL_E_TYPE, "Embedding dimension mismatch: expected %u, got %zu", (unsigned)c->to.dim, dim);
    }
    *ret = kl_val_str(c->to.id, kl_val_slice(v));
    return KL_OK;
}

/* Appends an embedding in pgvector's binary format: u16 dimensions | u16 0 | one float4 per dimension. */
static void to_binary(const struct kl_val *v, struct kl_buf *out) {
    kl_buf_be16(out, (uint16_t)(v->len / sizeof(float)));
    kl_buf_be16(out, 0);
    for (uint32_t i = 0; i < v->len / sizeof(float); i++) {
        kl_types__put_float(kl_types__embedding_at(v, i), out);
    }
}

/* Reads an embedding in pgvector's binary format, and checks that its elements are finite and its dimension matches
 * t. */
static enum kl_rc from_binary(
    struct kl_type t, struct kl_reader *r, struct kl_arena *arena, struct kl_val *ret, struct kl_err *err) {
    size_t n = kl_read_be16(r);
    if (kl_read_be16(r) != 0 || n == 0 || n > DIMENSIONS_MAX || (size_t)(r->end - r->ptr) != n * sizeof(float)) {
        return kl_types__bad_binary(t.id, err);
    }
    float *out = kl_arena_alloc(arena, n * sizeof(float));
    KL_TRY_ALLOC(out, err);
    for (size_t i = 0; i < n; i++) {
        out[i] = kl_types__read_float(r);
        if (!isfinite(out[i])) {
            return kl_fail_state(err, KL_E_TYPE, KL_STATE_INVALID_TEXT_REPRESENTATION,
                "invalid input syntax for type embedding: element %zu must be a finite number", i + 1);
        }
    }
    const struct kl_val v = kl_val_str(KL_T_EMBEDDING, kl_slice(out, n * sizeof(float)));
    return kl_val_cast(&v, t, KL_CAST_ASSIGN, arena, ret, err);
}

const struct kl_type_ops kl_types__EMBEDDING = {.name = "embedding",
    .spellings = "embedding",
    .parse = parse,
    .to_binary = to_binary,
    .from_binary = from_binary,
    .to_text = to_text,
    .to_json = to_json,
    .to_sql = to_sql,
    .cast = cast};

/* With a length, the name "vector" means EMBEDDING (type_names.c). */
const struct kl_type_ops kl_types__VECTOR = {.name = "vector",
    .spellings = "vector",
    .parse = parse,
    .to_binary = to_binary,
    .from_binary = from_binary,
    .to_text = to_text,
    .to_json = to_json,
    .cast = cast};

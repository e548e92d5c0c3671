/* Converts values to and from PostgreSQL's text and binary formats. See value.h.
 *
 * The native types in types/ implement both formats. This file adds what is specific to PostgreSQL: alternative
 * representations, such as the four bytes of an oid, and arrays. The engine represents an array in a result as JSON
 * text. An array from a client is converted to text of the form {"1","2"}, whose element type is inferred from the
 * statement, as for a literal.
 *
 *   binary array: i32 dimensions | i32 has NULLs | u32 element OID | per dimension: i32 length, i32 lower bound
 *                 | per element: i32 length (-1 for NULL), bytes */
#include "pg/value.h"
#include "base/json.h"

#define MAX_DIMENSIONS 6 /* PostgreSQL's limit on the number of array dimensions */
#define JSONB_VERSION 1
#define MODIFIER_OFFSET 4 /* PostgreSQL adds the size of the varlena header to type modifiers */

/* ---- types ---- */

struct kl_pg_field kl_pg_field_of(struct kl_type t) {
    uint8_t pg = kl_pg_type_id(t);
    const struct kl_pg_type *type = &kl_pg_types[pg & ~KL_PG_ARRAY];
    if (pg & KL_PG_ARRAY) {
        return (struct kl_pg_field){type->array_oid ? type->array_oid : kl_pg_types[KL_PG_TEXT].array_oid, -1, -1};
    }
    int32_t modifier = -1;
    if (t.pg == KL_PG_NUMERIC && t.precision > 0) {
        modifier = (t.precision << 16 | t.scale) + MODIFIER_OFFSET;
    } else if (t.dim != 0) {
        modifier = pg == KL_PG_VECTOR ? t.dim : t.dim + MODIFIER_OFFSET;
    }
    return (struct kl_pg_field){type->oid, type->len, modifier};
}

enum kl_rc kl_pg_type_of_oid(uint32_t oid, struct kl_type *ret, struct kl_err *err) {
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
    bool binary;
    struct kl_arena arena; /* memory for casts; unused for most values */
    struct kl_buf *out;
    struct kl_err *err;
};

/* Writes a non-array value as the PostgreSQL type `pg`, casting it first if necessary. */
static enum kl_rc write_scalar(struct writer *w, uint8_t pg, const struct kl_val *input) {
    struct kl_val v = *input;
    uint8_t native_type = kl_pg_types[pg].native_type;
    /* In text format, a regclass value may be sent as the relation's name. */
    if (!w->binary && is_oid(pg) && v.type == KL_T_TEXT) {
        native_type = KL_T_TEXT;
    }
    if (v.type != native_type) {
        KL_TRY(kl_val_cast(input, (struct kl_type){.id = native_type}, KL_CAST_EXPLICIT, &w->arena, &v, w->err));
    }
    if (!w->binary && pg == KL_PG_BOOL) {
        kl_buf_putc(w->out, v.b ? 't' : 'f');
    } else if (!w->binary) {
        kl_val_to_text(&v, w->out);
    } else if (is_oid(pg)) {
        kl_buf_be32(w->out, (uint32_t)v.i);
    } else if (pg == KL_PG_CHAR) {
        kl_buf_putc(w->out, v.len > 0 ? v.s[0] : '\0');
    } else {
        if (pg == KL_PG_JSONB) {
            kl_buf_u8(w->out, JSONB_VERSION);
        }
        kl_type_ops(v.type)->to_binary(&v, w->out);
    }
    return KL_OK;
}

struct array {
    uint8_t element;
    bool is_vector; /* int2vector or oidvector, which is written as "1 2" and has lower bound 0 */
    int n_dimensions;
    int64_t lengths[MAX_DIMENSIONS];
    bool has_nulls;
};

static void put_be32_at(struct kl_buf *out, size_t at, uint32_t v) {
    for (size_t i = 0; i < 4 && !out->failed; i++) {
        out->data[at + i] = (char)(v >> (24 - 8 * i));
    }
}

static bool needs_quotes(struct kl_slice s) {
    for (size_t i = 0; i < s.len; i++) {
        if (strchr("{},\"\\ \t\n\r\v\f", s.ptr[i]) != NULL) {
            return true;
        }
    }
    return s.len == 0 || kl_slice_ieq_str(s, "null");
}

/* Quotes and escapes, in place, the array element that starts at offset `start` of `out`, if the element needs
 * quotes. */
static void quote_element(struct kl_buf *out, size_t start) {
    size_t end = out->len, more = 2;
    if (out->failed || !needs_quotes(kl_slice(out->data + start, end - start))) {
        return;
    }
    for (size_t i = start; i < end; i++) {
        more += out->data[i] == '"' || out->data[i] == '\\';
    }
    if (!kl_buf_reserve(out, more)) {
        return;
    }
    out->len = end + more;
    char *to = out->data + out->len;
    *--to = '"';
    while (end > start) {
        char c = out->data[--end];
        *--to = c;
        if (c == '"' || c == '\\') {
            *--to = '\\';
        }
    }
    *--to = '"';
}

/* Writes one array element from its JSON representation, with quotes or a length prefix as the format requires. */
static enum kl_rc write_element(struct writer *w, struct array *a, struct kl_slice json) {
    enum kl_json_kind kind = kl_json_kind(json);
    struct kl_slice text = kl_slice_trim(json);
    if (kind == KL_JSON_NULL) {
        a->has_nulls = true;
        if (w->binary) {
            kl_buf_be32(w->out, UINT32_MAX);
        } else {
            kl_buf_puts(w->out, "NULL");
        }
        return KL_OK;
    }
    struct kl_arena_mark mark = kl_arena_mark(&w->arena);
    if (kind == KL_JSON_STRING && kl_pg_types[a->element].native_type != KL_T_JSON) {
        KL_TRY(kl_json_unquote(json, &w->arena, &text, w->err));
    }
    if (w->binary) {
        kl_buf_be32(w->out, 0);
    }
    size_t start = w->out->len;
    const struct kl_val v = kl_val_text(text);
    KL_TRY(write_scalar(w, a->element, &v));
    if (w->binary) {
        put_be32_at(w->out, start - 4, (uint32_t)(w->out->len - start));
    } else {
        quote_element(w->out, start);
    }
    kl_arena_rewind(&w->arena, mark);
    return KL_OK;
}

/* Recursively writes one dimension of an array from its JSON representation. Fails if the sub-arrays differ in
 * length. */
static enum kl_rc write_dimension(struct writer *w, struct array *a, struct kl_slice json, int dimension) {
    struct kl_json_walk walk;
    struct kl_slice key, item;
    bool braces = !w->binary && !a->is_vector;
    if (!kl_json_walk(&walk, json, false) || kl_json_length(json) != a->lengths[dimension]) {
        return kl_fail(w->err, KL_E_TYPE, "multidimensional arrays must have sub-arrays with matching dimensions");
    }
    kl_buf_puts(w->out, braces ? "{" : "");
    for (size_t i = 0; kl_json_next(&walk, &key, &item); i++) {
        if (i > 0 && !w->binary) {
            kl_buf_puts(w->out, braces ? "," : " ");
        }
        if (dimension + 1 < a->n_dimensions) {
            KL_TRY(write_dimension(w, a, item, dimension + 1));
        } else {
            KL_TRY(write_element(w, a, item));
        }
    }
    kl_buf_puts(w->out, braces ? "}" : "");
    return KL_OK;
}

/* Writes a JSON array as a PostgreSQL array. The dimensions are taken from the first element at each nesting level. */
static enum kl_rc write_array(struct writer *w, struct array a, const struct kl_val *v) {
    struct kl_slice json = kl_type_is_text(v->type) ? kl_val_slice(v) : KL_SLICE_NONE, first = json;
    int max_dimensions =
        kl_pg_types[a.element].native_type == KL_T_JSON || a.element == KL_PG_VECTOR ? 1 : MAX_DIMENSIONS;
    bool empty = false;
    for (; a.n_dimensions < max_dimensions && kl_json_kind(first) == KL_JSON_ARRAY; first = kl_json_element(first, 0)) {
        a.lengths[a.n_dimensions] = kl_json_length(first);
        empty = a.lengths[a.n_dimensions++] <= 0;
    }
    if (a.n_dimensions == 0) {
        return kl_fail_state(w->err, KL_E_TYPE, KL_STATE_INVALID_TEXT_REPRESENTATION,
            "malformed array literal: \"%.*s\"", KL_FMT(kl_utf8_cut(json, 120)));
    }
    if (!w->binary) {
        kl_buf_puts(w->out, empty && !a.is_vector ? "{}" : "");
        return empty ? KL_OK : write_dimension(w, &a, json, 0);
    }
    size_t start = w->out->len;
    int n = empty && !a.is_vector ? 0 : a.n_dimensions;
    kl_buf_be32(w->out, (uint32_t)n);
    kl_buf_be32(w->out, 0);
    kl_buf_be32(w->out, kl_pg_types[a.element].oid);
    for (int i = 0; i < n; i++) {
        kl_buf_be32(w->out, (uint32_t)a.lengths[i]);
        kl_buf_be32(w->out, !a.is_vector);
    }
    if (!empty) {
        KL_TRY(write_dimension(w, &a, json, 0));
    }
    put_be32_at(w->out, start + 4, a.has_nulls);
    return KL_OK;
}

/* Returns the element type of an array, int2vector or oidvector type, or KL_PG_DEFAULT for any other type. */
static uint8_t element_of(uint8_t pg) {
    if (pg & KL_PG_ARRAY) {
        return kl_pg_types[pg & ~KL_PG_ARRAY].array_oid ? pg & ~KL_PG_ARRAY : KL_PG_TEXT;
    }
    if (pg == KL_PG_INT2VECTOR) {
        return KL_PG_INT2;
    }
    return pg == KL_PG_OIDVECTOR ? KL_PG_OID : KL_PG_DEFAULT;
}

enum kl_rc kl_pg_write_value(
    struct kl_type t, bool binary, const struct kl_val *v, struct kl_buf *out, struct kl_err *err) {
    struct writer w = {.binary = binary, .out = out, .err = err};
    uint8_t pg = kl_pg_type_id(t);
    const struct array a = {.element = element_of(pg), .is_vector = !(pg & KL_PG_ARRAY)};
    enum kl_rc rc = a.element != KL_PG_DEFAULT ? write_array(&w, a, v) : write_scalar(&w, pg, v);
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
static enum kl_rc read_scalar(struct kl_type t, bool binary, struct kl_slice bytes, struct kl_arena *arena,
    struct kl_val *ret, struct kl_err *err) {
    uint8_t pg = kl_pg_type_id(t);
    if (is_oid(pg)) {
        return read_oid(pg, binary, bytes, ret, err);
    }
    if (pg == KL_PG_BIT || (binary && (pg == KL_PG_TSQUERY || pg == KL_PG_REGCONFIG || pg == KL_PG_JSONPATH))) {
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
        bytes = kl_timestamp_without_zone(bytes);
    }
    return t.id == KL_T_TEXT ? KL_OK : kl_val_parse(t, bytes, arena, ret, err);
}

/* Converts a one-dimensional binary array to the text form {...}. Its element type may differ from the expected one,
 * because the statement casts the elements. */
static enum kl_rc read_elements(
    uint8_t pg, struct kl_reader *r, struct kl_arena *arena, struct kl_buf *text, struct kl_err *err) {
    uint32_t dimensions = kl_read_be32(r), has_nulls = kl_read_be32(r), oid = kl_read_be32(r);
    uint32_t n = dimensions > 0 ? kl_read_be32(r) : 0;
    struct kl_type element;
    kl_read_bytes(r, dimensions > 0 ? 4 : 0);
    if (r->failed || dimensions > MAX_DIMENSIONS || has_nulls > 1 || kl_pg_type_of_oid(oid, &element, NULL) != KL_OK ||
        element_of(element.pg) != KL_PG_DEFAULT) {
        return bad_binary(pg, err);
    }
    if (dimensions > 1) {
        return kl_fail(err, KL_E_UNSUPPORTED, "multidimensional arrays are not supported as parameters");
    }
    kl_buf_putc(text, '{');
    for (uint32_t i = 0; i < n && !r->failed; i++) {
        uint32_t len = kl_read_be32(r);
        struct kl_slice bytes = kl_read_bytes(r, len == UINT32_MAX ? 0 : len);
        struct kl_arena_mark mark = kl_arena_mark(arena);
        struct kl_val v;
        kl_buf_puts(text, i > 0 ? "," : "");
        if (len == UINT32_MAX || r->failed) {
            kl_buf_puts(text, "NULL");
            continue;
        }
        KL_TRY(read_scalar(element, true, bytes, arena, &v, err));
        size_t start = text->len;
        kl_val_to_text(&v, text);
        quote_element(text, start);
        kl_arena_rewind(arena, mark);
    }
    kl_buf_putc(text, '}');
    return r->failed || r->ptr != r->end ? bad_binary(pg, err) : KL_OK;
}

static enum kl_rc read_binary_array(
    uint8_t pg, struct kl_slice bytes, struct kl_arena *arena, struct kl_slice *ret, struct kl_err *err) {
    struct kl_buf text = {.charge = arena->charge};
    struct kl_reader r;
    kl_reader_init(&r, bytes);
    enum kl_rc rc = read_elements(pg, &r, arena, &text, err);
    *ret = rc == KL_OK && !text.failed ? kl_arena_dup(arena, kl_buf_view(&text)) : KL_SLICE_NONE;
    kl_buf_deinit(&text);
    return rc != KL_OK || ret->ptr != NULL ? rc
                                           : kl_fail(err, KL_E_TOO_LARGE, "array parameter exceeds the memory limit");
}

enum kl_rc kl_pg_read_value(struct kl_type t, bool binary, struct kl_slice bytes, struct kl_arena *arena,
    struct kl_val *ret, struct kl_err *err) {
    uint8_t pg = kl_pg_type_id(t);
    if (bytes.ptr == NULL) {
        *ret = kl_pg_null(t);
        return KL_OK;
    }
    if (element_of(pg) == KL_PG_DEFAULT) {
        return read_scalar(t, binary, bytes, arena, ret, err);
    }
    if (binary) {
        KL_TRY(read_binary_array(pg, bytes, arena, &bytes, err));
    }
    return read_untyped_text(t, bytes, ret, err);
}

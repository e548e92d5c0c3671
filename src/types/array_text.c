/* Parses, prints and casts arrays. The input is either PostgreSQL's syntax, such as {1,"a b",NULL} or [0:1]={{1},{2}},
 * or a JSON array, which is how arrays are sent over HTTP. PostgreSQL's binary format needs the element's OID, and is
 * in pgwire/value.c. */
#include "base/json.h"
#include "base/steps_scope.h"
#include "types/array.h"
#include "types/cost.h"
#include "types/internal.h"
#include "types/jsonb.h"
#include "types/timestamp_number.h"
#include "types/wide_decimal.h"

#define QUOTED_BYTE_STEPS 4 /* CPU steps charged for checking and escaping one byte of an element */
#define ELEMENT_STEPS 40    /* CPU steps charged for parsing or printing an element, in addition to its bytes */

/* ---- casting elements ---- */

static enum kl_rc add_cast(
    const struct kl_types__cast *c, const struct kl_val *v, struct kl_type element, struct kl_array_builder *out) {
    struct kl_val cast;
    KL_TRY(kl_steps_spend(kl_val_cast_steps(v, element.id), c->err));
    KL_TRY(kl_val_cast_in(c->time, v, element, c->mode, c->arena, &cast, c->err));
    if (!cast.null && c->to.pg == (KL_PG_JSONB | KL_PG_ARRAY)) {
        KL_TRY(kl_jsonb_normalize(kl_val_slice(&cast), kl_steps_current(), c->arena, &cast, c->err));
    }
    kl_array_add(out, &cast);
    return KL_OK;
}

/* Returns true if add_cast does not change a value that already has the ID of the element type. */
static bool keeps_elements(struct kl_type array, struct kl_type element) {
    return array.pg != (KL_PG_JSONB | KL_PG_ARRAY) && (element.id != KL_T_DECIMAL || element.precision == 0) &&
           !kl_decimal_is_wide(element) && element.id != KL_T_EMBEDDING && element.id != KL_T_RECORD &&
           element.id != KL_T_ENCRYPTED;
}

/* ---- parsing ---- */

struct parser {
    const struct kl_types__cast *cast;
    struct kl_type element;
    const char *at, *end;
    char *scratch;               /* space for one unescaped element */
    struct kl_array_shape shape; /* a dimension's lower bound is 0 until its length is known */
    struct kl_array_builder out;
};

static enum kl_rc malformed(const struct parser *p) {
    struct kl_slice text = kl_utf8_cut(kl_val_slice(p->cast->v), 120);
    return kl_fail_state(p->cast->err, KL_E_TYPE, KL_STATE_INVALID_TEXT_REPRESENTATION,
        "malformed array literal: \"%.*s\"", KL_FMT(text));
}

/* Skips whitespace, and then the character c if it follows. Returns whether it did. */
static bool consume(struct parser *p, char c) {
    while (p->at < p->end && kl_types__is_space(*p->at)) {
        p->at++;
    }
    bool found = p->at < p->end && *p->at == c;
    p->at += found;
    return found;
}

/* Records that elements occur inside `depth` brackets. All elements must have the same depth. */
static enum kl_rc check_depth(struct parser *p, unsigned depth) {
    p->shape.n = p->shape.n > 0 ? p->shape.n : depth;
    return p->shape.n == depth ? KL_OK : malformed(p);
}

/* Records the length of a list inside `depth` brackets. All such lists must have the same length. */
static enum kl_rc end_list(struct parser *p, unsigned depth, int32_t length) {
    struct kl_array_dimension *d = &p->shape.dims[depth - 1];
    if (d->lower != 0 && d->length != length) {
        return malformed(p);
    }
    *d = (struct kl_array_dimension){length, 1};
    return length == 0 ? check_depth(p, depth) : KL_OK;
}

static enum kl_rc add_text(struct parser *p, unsigned depth, struct kl_slice text, bool is_null) {
    struct kl_val v = is_null ? kl_val_null(KL_T_TEXT) : kl_val_text(text);
    v.flags = KL_VAL_UNKNOWN | (p->cast->v->flags & KL_VAL_IGNORE_ZONE);
    KL_TRY(check_depth(p, depth));
    return add_cast(p->cast, &v, p->element, &p->out);
}

/* Parses one element, up to its closing quote or, if it is unquoted, the next of the delimiters. */
static enum kl_rc parse_element(struct parser *p, unsigned depth, const char *delimiters) {
    bool quoted = consume(p, '"'), is_plain = !quoted;
    size_t n = 0, len = 0; /* n counts the element's bytes; len excludes unquoted trailing whitespace */
    for (; p->at < p->end && (quoted ? *p->at != '"' : !strchr(delimiters, *p->at)); p->at++) {
        bool escaped = *p->at == '\\' && p->at + 1 < p->end;
        p->at += escaped;
        is_plain &= !escaped;
        p->scratch[n++] = *p->at;
        len = quoted || escaped || !kl_types__is_space(*p->at) ? n : len;
    }
    if (quoted ? !consume(p, '"') : len == 0) {
        return malformed(p);
    }
    struct kl_slice text = kl_slice(p->scratch, len);
    return add_text(p, depth, text, is_plain && kl_slice_ieq_str(text, "null"));
}

/* Parses the items after an opening brace, and the closing brace. */
static enum kl_rc parse_braces(struct parser *p, unsigned depth) {
    int32_t n = 0;
    for (; !consume(p, '}'); n++) {
        if (n > 0 && !consume(p, ',')) {
            return malformed(p);
        }
        KL_TRY(kl_steps_spend(ELEMENT_STEPS, p->cast->err));
        bool is_list = depth < KL_ARRAY_MAX_DIMENSIONS && consume(p, '{');
        KL_TRY(is_list ? parse_braces(p, depth + 1) : parse_element(p, depth, ",{}\""));
    }
    return end_list(p, depth, n);
}

static bool parse_bound(struct parser *p, int64_t *ret) {
    const char *start = p->at;
    while (p->at < p->end && *p->at != ':' && *p->at != ']') {
        p->at++;
    }
    return kl_parse_i64(kl_slice(start, (size_t)(p->at - start)), ret) && kl_int_fits(KL_T_INT, *ret);
}

/* Parses PostgreSQL's syntax, with the optional bounds before the braces. */
static enum kl_rc parse_literal(struct parser *p) {
    int64_t lower[KL_ARRAY_MAX_DIMENSIONS], upper[KL_ARRAY_MAX_DIMENSIONS];
    unsigned n = 0;
    for (; n < KL_ARRAY_MAX_DIMENSIONS && consume(p, '['); n++) {
        bool ok = parse_bound(p, &upper[n]);
        lower[n] = 1;
        if (ok && consume(p, ':')) {
            lower[n] = upper[n];
            ok = parse_bound(p, &upper[n]);
        }
        if (!ok || !consume(p, ']')) {
            return malformed(p);
        }
    }
    if ((n > 0 && !consume(p, '=')) || !consume(p, '{')) {
        return malformed(p);
    }
    KL_TRY(parse_braces(p, 1));
    for (unsigned i = 0; i < n; i++) {
        if (n != p->shape.n || upper[i] - lower[i] + 1 != p->shape.dims[i].length) {
            return malformed(p);
        }
        p->shape.dims[i].lower = (int32_t)lower[i];
    }
    return p->at == p->end ? KL_OK : malformed(p);
}

/* Recognizes the forms of kl_val_to_json that are not also text forms: a time as a number, and bytes as numbers. */
static bool is_result_form(uint8_t element, struct kl_slice json, struct kl_val *ret) {
    if (kl_type_is_temporal(element)) {
        *ret = kl_val_i64(0);
        return kl_parse_i64(json, &ret->i);
    }
    struct kl_json_walk w;
    struct kl_slice key, first;
    *ret = kl_val_str(KL_T_JSON, json);
    return element == KL_T_BYTES && kl_json_walk(&w, json, false) &&
           (!kl_json_next(&w, &key, &first) || kl_json_kind(first) == KL_JSON_NUMBER);
}

/* Parses a JSON array. A nested array is another dimension, unless the elements are JSON values or vectors. */
static enum kl_rc parse_json(struct parser *p, struct kl_slice json, unsigned depth) {
    bool is_json = p->element.id == KL_T_JSON;
    /* Clients send a JSON value as a string that contains it, whereas a list from a Parquet file embeds it. */
    bool unquotes = !is_json || p->cast->v->type == KL_T_JSON || (p->cast->v->flags & KL_VAL_UNKNOWN);
    /* True for a literal or a parameter, but not for a result or a table's stored expression. */
    bool is_input = (p->cast->v->flags & (KL_VAL_UNKNOWN | KL_VAL_UTC)) == KL_VAL_UNKNOWN;
    struct kl_json_walk w;
    int32_t n = 0;
    if (depth > KL_ARRAY_MAX_DIMENSIONS || !kl_json_walk(&w, json, false)) {
        return malformed(p);
    }
    for (struct kl_slice key, item; kl_json_next(&w, &key, &item); n++) {
        enum kl_json_kind kind = kl_json_kind(item);
        struct kl_slice text = kl_slice_trim(item);
        struct kl_val form, v;
        KL_TRY(kl_steps_spend(ELEMENT_STEPS + item.len, p->cast->err));
        if (is_result_form(p->element.id, text, &form)) {
            KL_TRY(check_depth(p, depth));
            KL_TRY(is_input ? kl_timestamp_check_json(p->element, text, p->cast->err) : KL_OK);
            KL_TRY(kl_val_cast(&form, p->element, KL_CAST_ASSIGN, p->cast->arena, &v, p->cast->err));
            kl_array_add(&p->out, &v);
            continue;
        }
        if (kind == KL_JSON_STRING && unquotes) {
            KL_TRY(kl_json_unquote(item, p->cast->arena, &text, p->cast->err));
        }
        bool is_list = kind == KL_JSON_ARRAY && !is_json && !kl_type_is_vector(p->element.id);
        KL_TRY(is_list ? parse_json(p, item, depth + 1) : add_text(p, depth, text, kind == KL_JSON_NULL));
    }
    return end_list(p, depth, n);
}

/* Parses the string c->v, in any of the syntaxes, into an array of type c->to in the arena. */
static enum kl_rc parse_string(const struct kl_types__cast *c, struct kl_val *ret) {
    struct kl_slice s = kl_slice_trim(kl_val_slice(c->v));
    struct parser p = {.cast = c, .element = kl_type_scalar(c->to), .at = s.ptr, .end = s.ptr + s.len};
    bool is_vector = kl_array_is_catalog_vector(c->to);
    char last = s.len > 0 ? s.ptr[s.len - 1] : '\0';
    p.out = (struct kl_array_builder){.arena = c->arena, .element = p.element.id};
    if (last == ']') {
        if (!kl_json_valid(s)) {
            KL_TRY(kl_json_check_depth(s, KL_E_TYPE, c->err));
            return malformed(&p);
        }
        KL_TRY(parse_json(&p, s, 1));
    } else if ((p.scratch = kl_arena_alloc(c->arena, s.len + 1)) == NULL) {
        return kl_fail_memory(c->err);
    } else if (is_vector && last != '}') {
        while (p.at < p.end) {
            KL_TRY(parse_element(&p, 1, " "));
        }
    } else {
        KL_TRY(parse_literal(&p));
    }
    if (is_vector) {
        p.shape = (struct kl_array_shape){.n = 1, .dims = {{(int32_t)p.out.count, 0}}};
    }
    return kl_array_finish(&p.out, &p.shape, ret, c->err);
}

static enum kl_rc parse(
    struct kl_type t, struct kl_slice text, struct kl_arena *arena, struct kl_val *ret, struct kl_err *err) {
    const struct kl_val v = kl_val_text(text);
    return parse_string(&(struct kl_types__cast){&v, t, KL_CAST_EXPLICIT, arena, err, KL_TIME_DEFAULTS}, ret);
}

/* Casts a string, a JSON array, a vector or another array. */
static enum kl_rc cast(const struct kl_types__cast *c, struct kl_val *ret) {
    struct kl_type element = kl_type_scalar(c->to);
    struct kl_array_builder out = {.arena = c->arena, .element = element.id};
    if (kl_type_is_vector(c->v->type)) {
        for (uint32_t i = 0; i < c->v->len / sizeof(float); i++) {
            const struct kl_val v = {.type = KL_T_FLOAT, .d = (double)kl_types__embedding_at(c->v, i)};
            KL_TRY(add_cast(c, &v, element, &out));
        }
        return kl_array_finish(&out, NULL, ret, c->err);
    }
    if (c->v->type != KL_T_ARRAY) {
        return kl_type_is_text(c->v->type) ? parse_string(c, ret) : kl_types__reject_cast(c);
    }
    struct kl_array_reader r = kl_array_read(c->v);
    if (r.element == element.id && keeps_elements(c->to, element)) {
        *ret = kl_val_str(KL_T_ARRAY, kl_val_slice(c->v));
        return KL_OK;
    }
    for (struct kl_val v; kl_array_next(&r, &v);) {
        KL_TRY(add_cast(c, &v, element, &out));
    }
    return kl_array_finish(&out, &r.shape, ret, c->err);
}

/* ---- printing ---- */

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
    if (!kl_steps_may_append(out, QUOTED_BYTE_STEPS * (end - start)) ||
        !needs_quotes(kl_slice(out->data + start, end - start))) {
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

/* Appends the next list of the given dimension, between the two characters of `brackets`. */
static void put_list(struct kl_array_reader *r, unsigned dimension, const char *brackets, kl_val_write_fn *put,
    struct kl_time_settings time, struct kl_buf *out) {
    struct kl_val v;
    kl_buf_putc(out, brackets[0]);
    for (int32_t i = 0; i < r->shape.dims[dimension].length && kl_steps_may_append(out, ELEMENT_STEPS); i++) {
        kl_buf_puts(out, i > 0 ? "," : "");
        if (dimension + 1 < r->shape.n) {
            put_list(r, dimension + 1, brackets, put, time, out);
        } else if (kl_array_next(r, &v)) {
            put(time, &v, out);
            kl_steps_record(kl_val_borrowed(&v));
        }
    }
    kl_buf_putc(out, brackets[1]);
}

static void put_text_element(struct kl_time_settings time, const struct kl_val *v, struct kl_buf *out) {
    size_t start = out->len;
    if (v->null) {
        kl_buf_puts(out, "NULL");
    } else if (v->type == KL_T_BOOLEAN) {
        kl_buf_putc(out, v->b ? 't' : 'f');
    } else {
        kl_val_to_text_in(time, v, out);
        quote_element(out, start);
    }
}

static void to_text_in(struct kl_time_settings time, const struct kl_val *v, struct kl_buf *out) {
    struct kl_array_reader r = kl_array_read(v);
    bool has_bounds = false;
    for (unsigned i = 0; i < r.shape.n; i++) {
        has_bounds |= r.shape.dims[i].lower != 1;
    }
    for (unsigned i = 0; has_bounds && i < r.shape.n; i++) {
        struct kl_array_dimension d = r.shape.dims[i];
        kl_buf_printf(out, "[%d:%d]%s", d.lower, d.lower + d.length - 1, i + 1 == r.shape.n ? "=" : "");
    }
    put_list(&r, 0, "{}", put_text_element, time, out);
}

static void to_text(const struct kl_val *v, struct kl_buf *out) { to_text_in(KL_TIME_DEFAULTS, v, out); }

void kl_array_to_json(
    const struct kl_val *array, kl_val_write_fn *put, struct kl_time_settings time, struct kl_buf *out) {
    struct kl_array_reader r = kl_array_read(array);
    put_list(&r, 0, "[]", put, time, out);
}

/* Appends the text form of a value as a JSON string. */
static void put_json_string(struct kl_time_settings time, const struct kl_val *v, struct kl_buf *out) {
    struct kl_buf text = {.charge = out->charge};
    kl_val_to_text_in(time, v, &text);
    kl_json_str(out, kl_buf_view(&text));
    out->failed |= text.failed;
    kl_buf_deinit(&text);
}

static void put_json_element(struct kl_time_settings time, const struct kl_val *v, struct kl_buf *out) {
    bool is_number = kl_type_is_float(v->type) ? __builtin_isfinite(v->d) : kl_type_is_number(v->type);
    if (v->null || v->type == KL_T_TEXT) {
        kl_val_to_json(v, out);
    } else if (v->type == KL_T_RECORD) {
        kl_val_put_json(time, v, out);
    } else if (is_number || v->type == KL_T_BOOLEAN || v->type == KL_T_JSON || kl_type_is_vector(v->type)) {
        kl_val_to_text(v, out);
    } else {
        put_json_string(time, v, out);
    }
}

void kl_types__array_json(struct kl_time_settings time, const struct kl_val *v, struct kl_buf *out) {
    kl_array_to_json(v, put_json_element, time, out);
}

/* In a JSON result, each element has the same form as a column of its type. */
static void to_json(const struct kl_val *v, struct kl_buf *out) {
    kl_array_to_json(v, kl_types__result_json, KL_TIME_DEFAULTS, out);
}

static void to_sql(const struct kl_val *v, struct kl_buf *out) {
    struct kl_buf text = {.charge = out->charge};
    to_text(v, &text);
    kl_buf_puts(out, "CAST(");
    kl_text_to_sql(kl_buf_view(&text), out);
    kl_buf_puts(out, " AS ");
    kl_type_sql_name(kl_array_type((struct kl_type){.id = kl_array_read(v).element}), out);
    kl_buf_putc(out, ')');
    out->failed |= text.failed;
    kl_buf_deinit(&text);
}

const struct kl_type_ops kl_types__ARRAY = {.name = "array",
    .spellings = "",
    .parse = parse,
    .to_text_in = to_text_in,
    .to_text = to_text,
    .to_json = to_json,
    .to_sql = to_sql,
    .cast = cast};

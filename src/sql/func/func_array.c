/* Parses arrays from strings, either in PostgreSQL's syntax, {1,"a b",NULL}, or as JSON. */
#include "sql/func/family.h"

static bool is_blank(char c) { return c == ' ' || (c >= '\t' && c <= '\r'); }

struct reader {
    const char *at, *end;
    char *text; /* next free byte of the buffer for unescaped elements */
};

static void skip_blanks(struct reader *r) {
    while (r->at < r->end && is_blank(*r->at)) {
        r->at++;
    }
}

static bool consume(struct reader *r, char c) {
    skip_blanks(r);
    if (r->at == r->end || *r->at != c) {
        return false;
    }
    r->at++;
    return true;
}

/* Appends a value to the array and marks it as untyped. Returns false if the arena is full. */
static bool add(struct kl_arena *arena, struct kl_val v, struct kl_array *ret) {
    if (ret->n == ret->cap) {
        size_t cap = ret->cap ? ret->cap * 4 : 16;
        struct kl_val *wider = KL_ARENA_ARRAY(arena, struct kl_val, cap);
        if (!wider) {
            return false;
        }
        if (ret->n > 0) {
            memcpy(wider, ret->vals, ret->n * sizeof(*wider));
        }
        ret->vals = wider;
        ret->cap = cap;
    }
    v.flags = KL_VAL_UNKNOWN;
    ret->vals[ret->n++] = v;
    return true;
}

/* Parses one element, up to its closing quote or, if it is unquoted, the next delimiter. Returns false on a syntax
 * error or if the arena is full. */
static bool read_element(struct reader *r, struct kl_arena *arena, struct kl_array *ret) {
    bool quoted = consume(r, '"');
    char *text = r->text;
    size_t n = 0, len = 0; /* n counts the element's bytes; len excludes unquoted trailing whitespace */
    for (; r->at < r->end && (quoted ? *r->at != '"' : !strchr(",}{\"", *r->at)); r->at++) {
        bool escaped = *r->at == '\\' && r->at + 1 < r->end;
        r->at += escaped;
        text[n++] = *r->at;
        len = quoted || escaped || !is_blank(*r->at) ? n : len;
    }
    struct kl_slice s = kl_slice(text, len);
    r->text += len;
    bool null = !quoted && kl_slice_ieq_str(s, "null");
    return add(arena, null ? kl_val_null(KL_T_NULL) : kl_val_text(s), ret) && (quoted ? consume(r, '"') : len > 0);
}

/* Parses a JSON array of scalars such as [1,"a",null], which is how arrays appear in query results. */
static bool read_json(struct kl_slice s, struct kl_arena *arena, struct kl_array *ret) {
    struct kl_json_walk w;
    struct kl_slice key, value;
    bool ok = kl_json_valid(s) && kl_json_walk(&w, s, false);
    while (ok && kl_json_next(&w, &key, &value)) {
        enum kl_json_kind kind = kl_json_kind(value);
        struct kl_val v = kl_val_text(kl_slice_trim(value));
        if (kind == KL_JSON_STRING) {
            struct kl_slice text;
            ok = kl_json_unquote(value, arena, &text, NULL) == KL_OK;
            v = kl_val_text(text);
        }
        ok = ok && kind != KL_JSON_ARRAY && kind != KL_JSON_OBJECT &&
             add(arena, kind == KL_JSON_NULL ? kl_val_null(KL_T_NULL) : v, ret);
    }
    return ok;
}

bool kl_sql__read_array(struct kl_slice s, struct kl_arena *arena, struct kl_array *ret) {
    struct reader r = {s.ptr, s.ptr + s.len, kl_arena_alloc(arena, s.len + 1)};
    *ret = (struct kl_array){0};
    skip_blanks(&r);
    if (r.at < r.end && *r.at == '[') {
        return read_json(s, arena, ret);
    }
    bool ok = r.text && consume(&r, '{'), empty = ok && consume(&r, '}');
    for (size_t n = 0; ok && !empty && (n == 0 || consume(&r, ',')); n++) {
        ok = read_element(&r, arena, ret);
    }
    ok = ok && (empty || consume(&r, '}'));
    skip_blanks(&r);
    return ok && r.at == r.end;
}

enum kl_rc kl_func__array_json(KL_FUNC_ARGS) {
    struct kl_slice s = kl_val_slice(&args[0]);
    struct kl_array a;
    struct kl_buf out;
    if (!kl_sql__read_array(s, ev->arena, &a)) {
        return kl_fail_state(
            err, KL_E_TYPE, KL_STATE_INVALID_TEXT_REPRESENTATION, "malformed array literal: \"%.*s\"", KL_FMT(s));
    }
    kl_buf_init(&out, 0);
    kl_buf_putc(&out, '[');
    for (size_t i = 0; i < a.n; i++) {
        kl_buf_puts(&out, i ? "," : "");
        if (a.vals[i].null) {
            kl_buf_puts(&out, "null");
        } else {
            kl_json_str(&out, kl_val_slice(&a.vals[i]));
        }
    }
    kl_buf_putc(&out, ']');
    return kl_func__return_buf(ev, &out, KL_T_TEXT, ret, err);
}

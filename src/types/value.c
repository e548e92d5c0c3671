/* Operations on values of all types: conversion to and from text, casts, and copies. Type-specific behavior is in
 * struct kl_type_ops.
 *
 * A cast is performed by the target type, which rejects any source type that it does not support. An untyped string, or
 * any string in an explicit cast, is parsed as the target type. Assignment casts (INSERT, UPDATE) allow:
 *
 *   number            from a number that fits
 *   TEXT              from all types except BYTES and EMBEDDING
 *   JSON              from TEXT and FILE (validated), numbers, booleans and arrays
 *   FILE              from TEXT and JSON (validated)
 *   temporal          from a temporal value that has the required part, or from an integer in the unit
 *                     that results use (microseconds or days)
 *   BYTES, EMBEDDING  from a JSON array, which is how clients send them; EMBEDDING also from an array
 *   arrays            from strings, vectors, and arrays whose elements can be assigned
 *   ENCRYPTED         from BYTES and its text and JSON forms (validated), and back to BYTES
 *   UUID, and other types without a cast function: from TEXT
 *
 * Explicit casts also allow strings to any type, any type to TEXT, booleans to and from integers, and EMBEDDING to
 * JSON. */
#include "types/array.h"
#include "types/internal.h"

/* ---- text ---- */

enum kl_rc kl_val_parse(
    struct kl_type t, struct kl_slice text, struct kl_arena *arena, struct kl_val *ret, struct kl_err *err) {
    if (text.len > UINT32_MAX) {
        return kl_fail(err, KL_E_TOO_LARGE, "value exceeds the size limit of 4 GiB");
    }
    return kl_type_ops(t.id)->parse(t, text, arena, ret, err);
}

void kl_val_to_text(const struct kl_val *v, struct kl_buf *out) {
    if (!v->null) {
        kl_type_ops(v->type)->to_text(v, out);
    }
}

enum kl_rc kl_val_parse_in(struct kl_time_settings time, struct kl_type t, struct kl_slice text, struct kl_arena *arena,
    struct kl_val *ret, struct kl_err *err) {
    if (kl_time_is_utc(time) || !kl_type_is_temporal(kl_type_scalar(t).id) || text.len > UINT32_MAX) {
        return kl_val_parse(t, text, arena, ret, err);
    }
    if (t.id == KL_T_ARRAY) {
        const struct kl_val v = kl_val_text(text);
        return kl_val_cast_in(time, &v, t, KL_CAST_EXPLICIT, arena, ret, err);
    }
    return kl_types__temporal_parse(time, t.id, text, ret, err);
}

void kl_val_to_text_in(struct kl_time_settings time, const struct kl_val *v, struct kl_buf *out) {
    const struct kl_type_ops *ops = kl_type_ops(v->type);
    if (!v->null && ops->to_text_in) {
        ops->to_text_in(time, v, out);
    } else {
        kl_val_to_text(v, out);
    }
}

bool kl_time_affects(struct kl_time_settings time, struct kl_type t) {
    uint8_t id = kl_type_scalar(t).id;
    return (id == KL_T_DATETIME && !kl_time_is_utc(time)) || (id == KL_T_INTERVAL && time.iso_intervals) ||
           (id == KL_T_BYTES && time.escapes_bytes);
}

void kl_types__result_json(struct kl_time_settings time, const struct kl_val *v, struct kl_buf *out) {
    kl_val_to_json(v, out);
}

void kl_val_to_json(const struct kl_val *v, struct kl_buf *out) {
    const struct kl_type_ops *ops = kl_type_ops(v->type);
    if (v->null) {
        kl_buf_append(out, "null", 4);
    } else if (ops->to_json) {
        ops->to_json(v, out);
    } else {
        kl_buf_putc(out, '"');
        ops->to_text(v, out);
        kl_buf_putc(out, '"');
    }
}

static void put_quoted(struct kl_slice s, char quote, struct kl_buf *out) {
    kl_buf_putc(out, quote);
    size_t start = 0;
    for (size_t i = 0; i < s.len; i++) {
        if (s.ptr[i] == quote) {
            kl_buf_append(out, s.ptr + start, i + 1 - start);
            start = i; /* the next append starts at this quote again, which escapes it by doubling */
        }
    }
    kl_buf_append(out, s.ptr + start, s.len - start);
    kl_buf_putc(out, quote);
}

void kl_text_to_sql(struct kl_slice text, struct kl_buf *out) { put_quoted(text, '\'', out); }

void kl_name_to_sql(struct kl_slice name, struct kl_buf *out) { put_quoted(name, '"', out); }

void kl_types__cast_sql(const struct kl_val *v, const char *type, struct kl_buf *out) {
    kl_buf_puts(out, "CAST('");
    kl_val_to_text(v, out);
    kl_buf_printf(out, "' AS %s)", type);
}

void kl_val_to_sql(const struct kl_val *v, struct kl_buf *out) {
    const struct kl_type_ops *ops = kl_type_ops(v->type);
    if (v->null) {
        kl_buf_puts(out, "NULL");
    } else if (ops->to_sql) {
        ops->to_sql(v, out);
    } else {
        kl_types__cast_sql(v, kl_types__sql_name(v->type), out);
    }
}

/* ---- PostgreSQL's binary format ---- */

enum kl_rc kl_val_from_binary(
    struct kl_type t, struct kl_slice bytes, struct kl_arena *arena, struct kl_val *ret, struct kl_err *err) {
    const struct kl_type_ops *ops = kl_type_ops(t.id);
    struct kl_reader r;
    struct kl_val v;
    if (!ops->from_binary || bytes.len > UINT32_MAX) {
        return kl_types__bad_binary(t.id, err);
    }
    kl_reader_init(&r, bytes);
    KL_TRY(ops->from_binary(t, &r, arena, &v, err));
    if (r.failed || r.ptr != r.end) {
        return kl_types__bad_binary(t.id, err);
    }
    *ret = v;
    return KL_OK;
}

/* ---- casts ---- */

enum kl_rc kl_types__reject_cast(const struct kl_types__cast *c) {
    const char *from = kl_type_ops(c->v->type)->name, *to = kl_type_ops(c->to.id)->name;
    if (c->mode == KL_CAST_EXPLICIT) {
        return kl_fail_state(c->err, KL_E_TYPE, KL_STATE_CANNOT_COERCE, "cannot cast type %s to %s", from, to);
    }
    enum kl_rc rc = kl_fail(c->err, KL_E_TYPE, "a value of type %s cannot be assigned to type %s", from, to);
    kl_err_hint(c->err, "Use an explicit CAST, or a literal of the target type.");
    return rc;
}

enum kl_rc kl_types__parse_text(const struct kl_types__cast *c, struct kl_val *ret) {
    if (c->to.id == KL_T_ARRAY || c->to.id == KL_T_RECORD) {
        return kl_type_ops(c->to.id)->cast(c, ret); /* The parts need the settings and the flags of the string. */
    }
    struct kl_slice text = kl_val_slice(c->v);
    if (c->to.id == KL_T_TIMESTAMP && (c->v->flags & KL_VAL_IGNORE_ZONE)) {
        return kl_timestamp_parse_local(c->time, text, ret, c->err);
    }
    return kl_val_parse_in(c->time, c->to, text, c->arena, ret, c->err);
}

enum kl_rc kl_types__parse_explicit(const struct kl_types__cast *c, struct kl_val *ret) {
    bool text = kl_type_is_text(c->v->type) && c->mode == KL_CAST_EXPLICIT;
    return text ? kl_types__parse_text(c, ret) : kl_types__reject_cast(c);
}

enum kl_rc kl_types__cast_formatted(const struct kl_types__cast *c, kl_val_write_fn *write, struct kl_val *ret) {
    char storage[128];
    struct kl_buf text = kl_buf_on(storage, sizeof(storage)), more = {.charge = c->arena->charge};
    write(c->time, c->v, &text);
    if (text.failed) {
        write(c->time, c->v, &more);
        text = more;
    }
    struct kl_slice copy = text.failed ? KL_SLICE_NONE : kl_arena_dup(c->arena, kl_buf_view(&text));
    kl_buf_deinit(&more);
    KL_TRY_ALLOC(copy.ptr, c->err);
    *ret = kl_val_str(c->to.id, copy);
    return KL_OK;
}

enum kl_rc kl_types__cast_text(const struct kl_types__cast *c, struct kl_val *ret) {
    return kl_types__cast_formatted(c, kl_val_to_text_in, ret);
}

enum kl_rc kl_val_cast(const struct kl_val *v, struct kl_type to, enum kl_cast mode, struct kl_arena *arena,
    struct kl_val *ret, struct kl_err *err) {
    return kl_val_cast_in(KL_TIME_DEFAULTS, v, to, mode, arena, ret, err);
}

enum kl_rc kl_val_cast_in(struct kl_time_settings time, const struct kl_val *v, struct kl_type to, enum kl_cast mode,
    struct kl_arena *arena, struct kl_val *ret, struct kl_err *err) {
    const struct kl_types__cast c = {v, to, mode, arena, err, v->flags & KL_VAL_UTC ? KL_TIME_DEFAULTS : time};
    if (v->null) {
        *ret = kl_val_null(to.id);
        return KL_OK;
    }
    if (v->flags & KL_VAL_UNKNOWN) {
        bool quote = (v->flags & KL_VAL_JSON_STRING) && to.id == KL_T_JSON && mode == KL_CAST_ASSIGN;
        return quote ? kl_types__cast_formatted(&c, kl_types__result_json, ret) : kl_types__parse_text(&c, ret);
    }
    bool has_modifiers =
        to.id == KL_T_DECIMAL || to.id == KL_T_EMBEDDING || to.id == KL_T_RECORD || (to.id == KL_T_ARRAY && to.pg != 0);
    if (v->type == to.id && !has_modifiers && to.id != KL_T_ENCRYPTED) {
        *ret = *v;
        return KL_OK;
    }
    const struct kl_type_ops *ops = kl_type_ops(to.id);
    if (ops->cast) {
        return ops->cast(&c, ret);
    }
    return v->type == KL_T_TEXT ? kl_types__parse_text(&c, ret) : kl_types__reject_cast(&c);
}

/* ---- copies ---- */

enum kl_rc kl_types__bytes_of(
    uint8_t id, struct kl_slice bytes, struct kl_arena *arena, struct kl_val *ret, struct kl_err *err) {
    struct kl_slice copy = kl_arena_dup(arena, bytes);
    KL_TRY_ALLOC(copy.ptr, err);
    *ret = kl_val_str(id, copy);
    return KL_OK;
}

bool kl_val_dup(struct kl_arena *arena, const struct kl_val *v, struct kl_val *ret) {
    struct kl_val copy = *v;
    if (!v->null && kl_type_repr(v->type) >= KL_REPR_TEXT) {
        struct kl_slice s = kl_arena_dup(arena, kl_val_slice(v));
        if (!s.ptr) {
            return false;
        }
        copy.s = s.ptr;
    }
    *ret = copy;
    return true;
}

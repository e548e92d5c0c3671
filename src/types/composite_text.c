/* Parses, prints and casts records. The text form is PostgreSQL's, such as (1,"a b",), in which NULL is empty. The
 * binary format needs the OIDs of the fields, and is in pgwire/value.c. */
#include "base/steps_scope.h"
#include "types/composite.h"
#include "types/cost.h"
#include "types/internal.h"

/* ---- casting ---- */

static enum kl_rc cast_field(
    const struct kl_types__cast *c, const struct kl_val *v, size_t i, enum kl_cast fitting, struct kl_val *ret) {
    struct kl_type to = kl_field_type(&c->to.fields->items[i]);
    KL_TRY(kl_steps_spend(kl_val_cast_steps(v, to.id), c->err));
    KL_TRY(kl_val_cast_in(c->time, v, to, KL_CAST_EXPLICIT, c->arena, ret, c->err));
    return kl_val_fit(to, fitting, c->arena, ret, c->err);
}

static enum kl_rc malformed(const struct kl_types__cast *c) {
    return kl_fail_state(c->err, KL_E_TYPE, KL_STATE_INVALID_TEXT_REPRESENTATION, "malformed record literal: \"%.*s\"",
        KL_FMT(kl_utf8_cut(kl_val_slice(c->v), 120)));
}

/* Parses the string c->v into one value for each field. */
static enum kl_rc parse_fields(const struct kl_types__cast *c, struct kl_val *vals) {
    struct kl_slice s = kl_slice_trim(kl_val_slice(c->v));
    char *unescaped = kl_arena_alloc(c->arena, s.len + 1);
    size_t at = 1;
    KL_TRY_ALLOC(unescaped != NULL, c->err);
    if (s.len < 2 || s.ptr[0] != '(') {
        return malformed(c);
    }

    for (size_t i = 0; i < c->to.fields->n; i++) {
        if (i > 0 && s.ptr[at++] != ',') {
            return malformed(c);
        }
        size_t start = at, len = 0;
        for (bool quoted = false; at < s.len && (quoted || (s.ptr[at] != ',' && s.ptr[at] != ')')); at++) {
            if (at + 1 < s.len && (s.ptr[at] == '\\' || (quoted && s.ptr[at] == '"' && s.ptr[at + 1] == '"'))) {
                unescaped[len++] = s.ptr[++at];
            } else if (s.ptr[at] == '"') {
                quoted = !quoted;
            } else {
                unescaped[len++] = s.ptr[at];
            }
        }
        if (at == s.len) {
            return malformed(c);
        }

        struct kl_val text = at > start ? kl_val_text(kl_slice(unescaped, len)) : kl_val_null(KL_T_TEXT);
        text.flags = KL_VAL_UNKNOWN | KL_VAL_IGNORE_ZONE;
        KL_TRY(cast_field(c, &text, i, KL_CAST_ASSIGN, &vals[i]));
        unescaped += len;
    }
    return at + 1 == s.len && s.ptr[at] == ')' ? KL_OK : malformed(c);
}

/* Casts the fields of the record c->v by position. */
static enum kl_rc cast_fields(const struct kl_types__cast *c, struct kl_val *vals) {
    struct kl_reader r = kl_record_read(c->v);
    struct kl_field stored;
    size_t n = 0;
    for (struct kl_val v; n < c->to.fields->n && kl_record_next(&r, &stored, &v); n++) {
        if (kl_type_is_bpchar(stored.type) && !kl_type_is_bpchar(c->to.fields->items[n].type)) {
            KL_TRY(kl_val_to_key(stored.type, c->arena, &v, c->err)); /* removes the padding */
        }
        KL_TRY(cast_field(c, &v, n, c->mode, &vals[n]));
    }
    if (n < c->to.fields->n || r.ptr != r.end) {
        return kl_fail_state(c->err, KL_E_TYPE, KL_STATE_CANNOT_COERCE,
            "cannot cast type record to %s: the number of fields differs", c->to.fields->name);
    }
    return KL_OK;
}

/* Casts a string or a record to the row type of a table. A cast to an anonymous type does not change a record. */
static enum kl_rc cast(const struct kl_types__cast *c, struct kl_val *ret) {
    bool is_text = c->v->type == KL_T_TEXT;
    if (!is_text && c->v->type != KL_T_RECORD) {
        return kl_types__reject_cast(c);
    }
    if (c->to.fields == NULL || c->to.fields->name == NULL) {
        if (is_text) {
            return kl_fail_state(c->err, KL_E_TYPE, KL_STATE_FEATURE_NOT_SUPPORTED,
                "input of anonymous composite types is not implemented");
        }
        *ret = *c->v;
        return KL_OK;
    }

    struct kl_val *vals = KL_ARENA_ARRAY(c->arena, struct kl_val, c->to.fields->n + 1);
    KL_TRY_ALLOC(vals != NULL, c->err);
    KL_TRY(is_text ? parse_fields(c, vals) : cast_fields(c, vals));
    return kl_record_build(c->to.fields, vals, c->arena, ret, c->err);
}

static enum kl_rc parse(
    struct kl_type t, struct kl_slice text, struct kl_arena *arena, struct kl_val *ret, struct kl_err *err) {
    const struct kl_val v = kl_val_text(text);
    return cast(&(struct kl_types__cast){&v, t, KL_CAST_EXPLICIT, arena, err, KL_TIME_DEFAULTS}, ret);
}

/* ---- printing ---- */

/* Appends the text of a non-NULL field, in quotes if it is empty or has special characters. */
static void put_field(struct kl_slice text, struct kl_buf *out) {
    bool needs_quotes = text.len == 0;
    for (size_t i = 0; !needs_quotes && i < text.len; i++) {
        needs_quotes = strchr("\"\\(), \t\n\r\v\f", text.ptr[i]) != NULL;
    }
    if (!needs_quotes) {
        kl_buf_slice(out, text);
        return;
    }

    kl_buf_putc(out, '"');
    for (size_t i = 0; i < text.len; i++) {
        if (text.ptr[i] == '"' || text.ptr[i] == '\\') {
            kl_buf_putc(out, text.ptr[i]);
        }
        kl_buf_putc(out, text.ptr[i]);
    }
    kl_buf_putc(out, '"');
}

/* Appends a record, with each field as a PostgreSQL client would receive it. */
static void to_text_in(struct kl_time_settings time, const struct kl_val *record, struct kl_buf *out) {
    struct kl_buf text = {.charge = out->charge};
    struct kl_reader r = kl_record_read(record);
    struct kl_field field;
    struct kl_val v;
    kl_buf_putc(out, '(');
    for (const char *comma = ""; !out->failed && kl_record_next(&r, &field, &v); comma = ",") {
        kl_buf_puts(out, comma);
        kl_buf_clear(&text);
        if (v.type == KL_T_BOOLEAN) {
            kl_buf_putc(&text, v.b ? 't' : 'f');
        } else if (v.type == KL_T_ARRAY && kl_array_is_catalog_vector(field.type)) {
            struct kl_array_reader elements = kl_array_read(&v);
            for (struct kl_val element; kl_array_next(&elements, &element);) {
                kl_buf_puts(&text, text.len > 0 ? " " : "");
                kl_val_to_text(&element, &text);
            }
        } else {
            kl_val_to_text_in(time, &v, &text);
        }

        out->failed |= text.failed;
        if (kl_steps_may_append(out, KL_RECORD_FIELD_STEPS + 4 * text.len) && !v.null) {
            put_field(kl_buf_view(&text), out);
        }
    }
    kl_buf_putc(out, ')');
    kl_buf_deinit(&text);
}

static void to_text(const struct kl_val *v, struct kl_buf *out) { to_text_in(KL_TIME_DEFAULTS, v, out); }

/* In a JSON result, a record is a string that contains an object, like a JSON value. */
static void to_json(const struct kl_val *v, struct kl_buf *out) {
    struct kl_buf object = {.charge = out->charge};
    kl_val_put_json(KL_TIME_DEFAULTS, v, &object);
    kl_json_str(out, kl_buf_view(&object));
    out->failed |= object.failed;
    kl_buf_deinit(&object);
}

static void to_sql(const struct kl_val *record, struct kl_buf *out) {
    struct kl_reader r = kl_record_read(record);
    struct kl_field field;
    struct kl_val v;
    kl_buf_puts(out, "ROW(");
    for (const char *comma = ""; kl_record_next(&r, &field, &v); comma = ", ") {
        kl_buf_puts(out, comma);
        kl_val_to_sql(&v, out);
    }
    kl_buf_putc(out, ')');
}

const struct kl_type_ops kl_types__RECORD = {.name = "record",
    .spellings = "",
    .parse = parse,
    .to_text_in = to_text_in,
    .to_text = to_text,
    .to_json = to_json,
    .to_sql = to_sql,
    .cast = cast};

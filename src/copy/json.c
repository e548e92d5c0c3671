/* Converts a JSON object to a row.
 *
 * A JSON column receives the raw JSON of its value. Every other column receives the value's text, such as 2026-01-31,
 * 12.50 or [0.1,0.2]. */
#include "copy/json.h"
#include "base/json.h"
#include "copy/internal.h"
#include "types/array.h"
#include "types/timestamp_number.h"

#include <stdio.h>

#define SKIPPED (SIZE_MAX - 1) /* the column index of a key that is ignored */

/* Converts bytes in JSON, as written by the server or by JSON.stringify, to the text form of BYTES. Fails for any other
 * array or object. */
static enum kl_rc convert_bytes(
    struct kl_slice value, struct kl_arena *arena, struct kl_slice *ret, struct kl_err *err) {
    struct kl_val json = kl_val_str(KL_T_JSON, value), bytes;
    struct kl_buf text = {0};
    KL_TRY(kl_val_cast(&json, KL_TYPE(BYTES), KL_CAST_ASSIGN, arena, &bytes, err));
    kl_val_to_text(&bytes, &text);
    *ret = text.failed ? KL_SLICE_NONE : kl_arena_dup(arena, kl_buf_view(&text));
    kl_buf_deinit(&text);
    return ret->ptr != NULL ? KL_OK : kl_fail(err, KL_E_TOO_LARGE, "value is longer than 64 MiB");
}

/* Converts an integer in a temporal column to the type's text form, because the server writes these types as numbers
 * (microseconds or days since 1970). Returns other values unchanged. */
static struct kl_slice number_to_text(struct kl_slice value, struct kl_type type, struct kl_arena *arena) {
    struct kl_buf text = {0};
    int64_t n;
    if (kl_type_is_temporal(type.id) && kl_parse_i64(value, &n)) {
        struct kl_val v = kl_val_int(type.id, n);
        kl_val_to_text(&v, &text);
    }
    struct kl_slice copy = text.len > 0 && !text.failed ? kl_arena_dup(arena, kl_buf_view(&text)) : value;
    kl_buf_deinit(&text);
    return copy;
}

/* Returns the code of the escape \uXXXX at the start of a text, or -1. */
static int escaped_code(struct kl_slice text) {
    int code = text.len >= 6 && text.ptr[0] == '\\' && text.ptr[1] == 'u' ? 0 : -1;
    for (size_t i = 2; code >= 0 && i < 6; i++) {
        int digit = kl_hex_value(text.ptr[i]);
        code = digit >= 0 ? code << 4 | digit : -1;
    }
    return code;
}

enum kl_rc kl_copy__replace_invalid(struct kl_copy_reader *r, bool is_json, struct kl_slice *text, struct kl_err *err) {
    struct kl_buf out = {0};
    size_t copied = 0;
    for (size_t i = 0, n; i < text->len; i += n) {
        int code = text->ptr[i] == '\0' ? 0 : -1;
        n = 1;
        if (is_json && text->ptr[i] == '\\') {
            code = escaped_code(kl_slice_from(*text, i));
            n = code >= 0 ? 6 : 2;
        }
        if ((code & ~0x3ff) == 0xd800 && (escaped_code(kl_slice_from(*text, i + n)) & ~0x3ff) == 0xdc00) {
            n += 6;
        } else if (code == 0 || (code & ~0x7ff) == 0xd800) {
            if (!r->replaces_invalid) {
                kl_fail_state(err, KL_E_TYPE, KL_STATE_UNTRANSLATABLE_CHARACTER, "text cannot contain %s",
                    code == 0 ? "U+0000" : "an unpaired surrogate, such as half an emoji");
                kl_err_hint(err, "Add --replace-invalid to replace such characters with U+FFFD.");
                return KL_E_TYPE;
            }
            kl_buf_append(&out, text->ptr + copied, i - copied);
            kl_buf_puts(&out, "\ufffd");
            copied = i + n;
        }
    }
    if (copied > 0) {
        kl_buf_slice(&out, kl_slice_from(*text, copied));
        *text = out.failed ? KL_SLICE_NONE : kl_arena_dup(&r->arena, kl_buf_view(&out));
        kl_buf_deinit(&out);
    }
    return copied == 0 || text->ptr != NULL ? KL_OK : kl_fail_memory(err);
}

static bool is_number_wrapper(struct kl_slice key) {
    return kl_json_string_is(key, KL_S("$numberInt")) || kl_json_string_is(key, KL_S("$numberLong")) ||
           kl_json_string_is(key, KL_S("$numberDouble")) || kl_json_string_is(key, KL_S("$numberDecimal"));
}

/* Returns the value within a wrapper of MongoDB's Extended JSON, such as {"$oid":"…"}, or else `value` itself. */
static struct kl_slice unwrap(struct kl_slice value, struct kl_arena *arena, int depth) {
    struct kl_json_walk w;
    struct kl_slice key, inner;
    if (depth > 1 || !kl_json_walk(&w, value, true) || !kl_json_next(&w, &key, &inner) ||
        kl_json_next(&w, &key, &(struct kl_slice){0})) {
        return value;
    }
    if (is_number_wrapper(key) && kl_json_kind(inner) == KL_JSON_STRING) {
        const struct kl_slice digits = kl_slice(inner.ptr + 1, inner.len - 2);
        return kl_json_kind(digits) == KL_JSON_NUMBER && kl_json_valid(digits) ? digits : inner; /* such as "NaN" */
    }
    if (!kl_json_string_is(key, KL_S("$date"))) {
        return kl_json_string_is(key, KL_S("$oid")) || kl_json_string_is(key, KL_S("$uuid")) ? inner : value;
    }
    int64_t us;
    if (!kl_parse_i64(unwrap(inner, arena, depth + 1), &us) || __builtin_mul_overflow(us, 1000, &us) ||
        !kl_temporal_fits(KL_T_DATETIME, us)) {
        return kl_json_kind(inner) == KL_JSON_STRING ? inner : value;
    }
    char storage[64];
    struct kl_buf time = kl_buf_on(storage, sizeof(storage));
    const struct kl_val v = kl_val_int(KL_T_DATETIME, us);
    kl_val_to_text(&v, &time);
    const char *quoted = kl_arena_printf(arena, "\"%.*s\"", KL_FMT(kl_buf_view(&time)));
    return quoted != NULL ? kl_slice_str(quoted) : KL_SLICE_NONE;
}

/* Returns an array without the wrappers of its elements, or KL_SLICE_NONE if the arena is full. */
static struct kl_slice unwrap_elements(struct kl_slice array, struct kl_arena *arena) {
    kl_auto_buf out = {0};
    struct kl_json_walk w;
    if (memchr(array.ptr, '$', array.len) == NULL || !kl_json_walk(&w, array, false)) {
        return array;
    }
    for (struct kl_slice key, item; kl_json_next(&w, &key, &item);) {
        item = unwrap(item, arena, 0);
        out.failed |= item.ptr == NULL;
        kl_buf_putc(&out, out.len == 0 ? '[' : ',');
        kl_buf_slice(&out, item);
    }
    kl_buf_putc(&out, ']');
    return out.failed ? KL_SLICE_NONE : kl_arena_dup(arena, kl_buf_view(&out));
}

/* Converts a JSON value to a cell for a column of the given type. */
static enum kl_rc convert_value(struct kl_copy_reader *r, struct kl_type type, struct kl_slice value,
    struct kl_copy_cell *ret, struct kl_err *err) {
    if (r->is_forgiving && kl_type_scalar(type).id != KL_T_JSON) {
        value = type.id == KL_T_ARRAY ? unwrap_elements(value, &r->arena) : unwrap(value, &r->arena, 0);
        KL_TRY_ALLOC(value.ptr != NULL, err);
    }
    enum kl_json_kind kind = kl_json_kind(value);
    *ret = (struct kl_copy_cell){KL_COPY_PLAIN, value};
    if (kind == KL_JSON_NULL) {
        ret->kind = KL_COPY_NULL;
    } else if (type.id == KL_T_JSON) {
        ret->kind = KL_COPY_QUOTED;
    } else if (kind == KL_JSON_STRING) {
        ret->kind = KL_COPY_QUOTED;
        enum kl_rc rc = kl_json_unquote(value, &r->arena, &ret->text, err);
        if (rc == KL_OK || !r->is_forgiving) {
            return rc;
        }
        KL_TRY(kl_copy__replace_invalid(r, true, &value, err));
        return kl_json_unquote(value, &r->arena, &ret->text, err);
    } else if (type.id == KL_T_BYTES && (kind == KL_JSON_ARRAY || kind == KL_JSON_OBJECT)) {
        return convert_bytes(value, &r->arena, &ret->text, err);
    } else if (kind == KL_JSON_ARRAY || (kind == KL_JSON_NUMBER && !(r->is_forgiving && kl_type_is_point(type.id)))) {
        KL_TRY(kl_timestamp_check_json(type, value, err));
        ret->text = number_to_text(value, type, &r->arena);
    }
    return KL_OK;
}

void kl_copy__add_alias(struct kl_copy_reader *r, struct kl_slice key, size_t column) {
    kl_map_put(&r->aliases, key, (void *)((column == SIZE_MAX ? SKIPPED : column) + 1));
}

/* Returns the index of the column for a key, SKIPPED or SIZE_MAX. While columns are being discovered, an unknown key
 * adds a column. `hint` is the index after that of the previous key. */
static size_t find_name(struct kl_copy_reader *r, struct kl_slice name, size_t hint) {
    size_t at = r->aliases.count > 0 ? kl_copy__match_alias(&r->aliases, name) : SIZE_MAX;
    if (at != SIZE_MAX) {
        return at;
    }
    if (hint < r->names->n && kl_slice_eq_str(name, r->names->all[hint].name)) {
        return hint;
    }
    if (r->discovers_columns) {
        if (kl_map_get(&r->column_index, name) == NULL && r->names->n < KL_COPY_CELLS_MAX) {
            kl_copy_add_column(r->names, name, KL_TYPE(NULL), false);
            kl_map_put(&r->column_index, name, (void *)r->names->n);
        }
        return (size_t)kl_map_get(&r->column_index, name) - 1;
    }
    if (r->column_index.count == 0) {
        kl_copy_index_columns(r->names, &r->column_index);
    }
    at = kl_copy_match_column(&r->column_index, name, hint);
    return at == SIZE_MAX && r->skips_unknown ? SKIPPED : at;
}

/* Extends the current row to one cell per column. New cells are marked as absent. */
static void add_cells(struct kl_copy_reader *r) {
    KL_GROW(r->cells, r->cap_cells, r->names->n + 1);
    while (r->n_cells < r->names->n) {
        r->cells[r->n_cells++] = (struct kl_copy_cell){.kind = KL_COPY_ABSENT};
    }
}

/* Returns the fault of a row that is not a JSON object, which quotes the first invalid text if there is any. */
static const char *describe_invalid(struct kl_copy_reader *r, struct kl_slice row, enum kl_sqlstate *ret_state) {
    if (!kl_utf8_valid(row)) {
        *ret_state = KL_STATE_CHARACTER_NOT_IN_REPERTOIRE;
        return "row is not valid UTF-8";
    }
    if (kl_json_is_too_deep(row)) {
        *ret_state = KL_STATE_STATEMENT_TOO_COMPLEX;
        return KL_JSON_TOO_DEEP;
    }
    if (kl_json_valid_prefix(row)) {
        return "row is not a JSON object";
    }
    size_t valid = 0, invalid = row.len;
    while (valid + 1 < invalid) {
        size_t middle = valid + (invalid - valid) / 2;
        *(kl_json_valid_prefix(kl_utf8_cut(row, middle)) ? &valid : &invalid) = middle;
    }
    const struct kl_slice rest = kl_utf8_cut(kl_slice_from(row, kl_utf8_cut(row, valid).len), 20);
    const char *end = memchr(rest.ptr, '\n', rest.len);
    snprintf(r->reason, sizeof(r->reason), "row is not a JSON object: invalid syntax at '%.*s'",
        (int)(end != NULL ? (size_t)(end - rest.ptr) : rest.len), rest.ptr);
    return r->reason;
}

/* Stores the members of an object in the cells of their columns. Returns NULL on success, or an error message. Sets
 * *ret_state if a value cannot be converted. If `is_lenient` is true, members without a column are ignored. */
static const char *parse_members(
    struct kl_copy_reader *r, struct kl_slice object, bool is_lenient, enum kl_sqlstate *ret_state) {
    struct kl_json_walk w;
    struct kl_slice key, value, name;
    struct kl_err err;
    size_t at = 0;
    if (!kl_json_valid(object) || !kl_json_walk(&w, object, true)) {
        return describe_invalid(r, object, ret_state);
    }
    if (r->raw_only) {
        return NULL;
    }
    while (kl_json_next(&w, &key, &value)) {
        if (kl_json_unquote(key, &r->arena, &name, &err) != KL_OK) {
            return "JSON key is too long";
        }
        size_t found = find_name(r, name, at);
        add_cells(r);
        if (found == SKIPPED || (found == SIZE_MAX && is_lenient)) {
            continue;
        }
        at = found;
        if (at == SIZE_MAX) {
            snprintf(r->reason, sizeof(r->reason), "there is no column \"%.*s\"", KL_FMT(kl_utf8_cut(name, 200)));
            return r->reason;
        }
        /* An unrelated member such as "ID" must not replace the value of "id". */
        if (r->cells[at].kind != KL_COPY_ABSENT && !is_lenient) {
            snprintf(r->reason, sizeof(r->reason), "row has more than one value for column \"%.*s\"",
                KL_FMT(kl_utf8_cut(kl_slice_str(r->names->all[at].name), 200)));
            return r->reason;
        }
        if (r->cells[at].kind != KL_COPY_ABSENT && !kl_slice_eq_str(name, r->names->all[at].name)) {
            continue;
        }
        if (convert_value(r, r->names->all[at].type, value, &r->cells[at], &err) != KL_OK) {
            *ret_state = err.state;
            return kl_copy__value_fault(r, r->names->all[at].name, &err);
        }
        at++;
    }
    return NULL;
}

enum kl_rc kl_copy_json_object(struct kl_copy_reader *r, struct kl_slice object, struct kl_err *err) {
    enum kl_sqlstate state = KL_STATE_DEFAULT;
    kl_arena_reset(&r->arena);
    r->n_cells = 0;
    add_cells(r);
    const char *fault = parse_members(r, object.ptr != NULL ? object : KL_S(""), true, &state);
    return fault == NULL ? KL_OK : kl_fail_state(err, KL_E_TYPE, state, "%s", fault);
}

enum kl_rc kl_copy__json_next(struct kl_copy_reader *r, struct kl_copy_row *ret, struct kl_err *err) {
    struct kl_copy_input *in = r->in;
    size_t end;
    KL_TRY(kl_copy__json_find_row(r, &end, err));
    r->seen = (struct kl_copy_seen){0};
    kl_arena_reset(&r->arena);
    r->n_cells = 0;
    add_cells(r);
    *ret = (struct kl_copy_row){.line = in->line, .raw = kl_slice_trim(kl_slice(in->data + in->at, end))};
    kl_copy_consume(in, end);
    ret->fault = parse_members(r, ret->raw, false, &ret->fault_state);
    ret->cells = r->cells;
    return KL_OK;
}

/* Reads JSON objects as rows. In JSON lines, each object is on its own line, so a malformed object does not affect the
 * others. Otherwise the objects are in an array, or follow each other directly.
 *
 * A JSON column receives the raw JSON of its value. Every other column receives the value's text, such as 2026-01-31,
 * 12.50 or [0.1,0.2]. */
#include "copy/json.h"
#include "base/json.h"
#include "types/timestamp_number.h"

#include <ctype.h>
#include <stdio.h>

/* ---- finding the end of an object ---- */

/* Scans for the end of an object, resuming from the state in s. Returns true if it is found, with s->at just past
 * it. */
static bool scan_object(struct kl_copy_seen *s, struct kl_slice text) {
    for (; s->at < text.len; s->at++) {
        char c = text.ptr[s->at];
        if (s->quoted) {
            s->at += c == '\\';
            s->quoted = c != '"';
        } else if (c == '"') {
            s->quoted = true;
        } else if (c == '{' || c == '[') {
            s->depth++;
        } else if ((c == '}' || c == ']') && --s->depth == 0) {
            s->at++;
            return true;
        }
    }
    return false;
}

/* Finds the length of the object at the current position. If there is no object, or it is unterminated, uses the rest
 * of the line. */
static enum kl_rc object_end(struct kl_copy_reader *r, size_t *ret, struct kl_err *err) {
    struct kl_copy_input *in = r->in;
    while (in->data[in->at] == '{' && r->seen.at <= KL_COPY_ROW_MAX) {
        if (scan_object(&r->seen, kl_slice(in->data + in->at, in->len - in->at))) {
            *ret = r->seen.at;
            return KL_OK;
        }
        enum kl_rc rc = kl_copy_more(in, err);
        if (rc == KL_E_END) {
            break;
        }
        KL_TRY(rc);
    }
    return kl_copy_line_end(in, 0, ret, err);
}

/* Skips whitespace and, unless the format is JSON lines, the brackets and commas of an enclosing array. */
static enum kl_rc skip_between(struct kl_copy_reader *r, struct kl_err *err) {
    struct kl_copy_input *in = r->in;
    for (;;) {
        while (in->at < in->len) {
            char c = in->data[in->at];
            bool between =
                isspace((unsigned char)c) || (r->format == KL_COPY_JSON && (c == '[' || c == ']' || c == ','));
            if (!between) {
                return KL_OK;
            }
            kl_copy_consume(in, 1);
        }
        KL_TRY(kl_copy_more(in, err));
    }
}

/* ---- values ---- */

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
    return ret->ptr != NULL ? KL_OK : kl_fail(err, KL_E_TOO_LARGE, "value is longer than 16 MiB");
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

/* Converts a JSON value to a cell for a column of the given type. */
static enum kl_rc convert_value(struct kl_copy_reader *r, struct kl_type type, struct kl_slice value,
    struct kl_copy_cell *ret, struct kl_err *err) {
    enum kl_json_kind kind = kl_json_kind(value);
    *ret = (struct kl_copy_cell){KL_COPY_PLAIN, value};
    if (kind == KL_JSON_NULL) {
        ret->kind = KL_COPY_NULL;
    } else if (type.id == KL_T_JSON) {
        ret->kind = KL_COPY_QUOTED;
    } else if (kind == KL_JSON_STRING) {
        ret->kind = KL_COPY_QUOTED;
        return kl_json_unquote(value, &r->arena, &ret->text, err);
    } else if (type.id == KL_T_BYTES && (kind == KL_JSON_ARRAY || kind == KL_JSON_OBJECT)) {
        return convert_bytes(value, &r->arena, &ret->text, err);
    } else if (kind == KL_JSON_NUMBER || kind == KL_JSON_ARRAY) {
        KL_TRY(kl_timestamp_check_json(type, value, err));
        ret->text = number_to_text(value, type, &r->arena);
    }
    return KL_OK;
}

/* Builds the map from names to columns. Exact names are added last, so they take precedence over normalized names. */
static void index_names(struct kl_copy_reader *r) {
    const struct kl_copy_columns *c = r->names;
    for (size_t i = c->n; i > 0; i--) {
        kl_autofree char *plain = kl_copy_column_name(kl_slice_str(c->all[i - 1].name), i - 1);
        kl_map_put(&r->column_index, kl_slice_str(plain), (void *)i);
    }
    for (size_t i = 1; i <= c->n; i++) {
        kl_map_put(&r->column_index, kl_slice_str(c->all[i - 1].name), (void *)i);
    }
}

/* Works like kl_copy_match_column, but uses a hash map, because a linear search for every value is too slow for wide
 * tables. */
static size_t match_name(struct kl_copy_reader *r, struct kl_slice name, size_t hint) {
    if (hint < r->names->n && kl_slice_eq_str(name, r->names->all[hint].name)) {
        return hint;
    }
    if (r->column_index.count == 0) {
        index_names(r);
    }
    size_t position = (size_t)kl_map_get(&r->column_index, name);
    if (position == 0) {
        kl_autofree char *plain = kl_copy_column_name(name, hint);
        position = (size_t)kl_map_get(&r->column_index, kl_slice_str(plain));
    }
    return position - 1; /* positions are 1-based, so a missing column (0) yields SIZE_MAX */
}

/* Returns the index of the column for a key, or SIZE_MAX. While columns are being discovered, an unknown key adds a
 * column. */
static size_t find_name(struct kl_copy_reader *r, struct kl_slice name, size_t hint) {
    size_t at = r->discovers_columns ? kl_copy_find_column(r->names, name, hint) : match_name(r, name, hint);
    if (at == SIZE_MAX && r->discovers_columns) {
        kl_copy_add_column(r->names, name, KL_TYPE(NULL), false);
        at = r->names->n - 1;
    }
    return at;
}

/* Extends the current row to one cell per column. New cells are marked as absent. */
static void add_cells(struct kl_copy_reader *r) {
    KL_GROW(r->cells, r->cap_cells, r->names->n + 1);
    while (r->n_cells < r->names->n) {
        r->cells[r->n_cells++] = (struct kl_copy_cell){.kind = KL_COPY_ABSENT};
    }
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
        return "row is not a JSON object";
    }
    if (r->raw_only) {
        return NULL;
    }
    while (kl_json_next(&w, &key, &value)) {
        if (kl_json_unquote(key, &r->arena, &name, &err) != KL_OK) {
            return "JSON key is too long";
        }
        at = find_name(r, name, at);
        /* An unrelated member such as "ID" must not replace the value of "id". */
        if (is_lenient && (at == SIZE_MAX || (r->cells[at].kind != KL_COPY_ABSENT &&
                                                 !kl_slice_eq_str(name, r->names->all[at].name)))) {
            at = 0;
            continue;
        }
        if (at == SIZE_MAX) {
            snprintf(r->reason, sizeof(r->reason), "there is no column \"%.*s\"", KL_FMT(name));
            return r->reason;
        }
        add_cells(r);
        if (convert_value(r, r->names->all[at].type, value, &r->cells[at], &err) != KL_OK) {
            kl_autofree char *text = kl_xprintf(
                "%.60s: %.180s%s%s", r->names->all[at].name, err.msg, err.hint[0] != '\0' ? ". " : "", err.hint);
            snprintf(
                r->reason, sizeof(r->reason), "%.*s", KL_FMT(kl_utf8_cut(kl_slice_str(text), sizeof(r->reason) - 1)));
            *ret_state = err.state;
            return r->reason;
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
    KL_TRY(skip_between(r, err));
    if (r->format == KL_COPY_JSONL) {
        KL_TRY(kl_copy_line_end(in, 0, &end, err));
    } else {
        KL_TRY(object_end(r, &end, err));
    }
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

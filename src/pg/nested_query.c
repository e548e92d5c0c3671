/* Helpers for commands that contain a query: locating the query, executing it, and reading its rows. */
#include "pg/internal.h"

enum kl_rc kl_wire__parse_until(struct kl_wire__parser *w, const char *signs, struct kl_slice *ret) {
    const char *from = w->tok.text.ptr;
    for (size_t depth = 0; w->tok.kind != KL_TOK_END && w->tok.kind != KL_TOK_BAD; kl_wire__advance(w)) {
        char sign = w->tok.kind == KL_TOK_PUNCT ? w->tok.punct : ' ';
        if (depth == 0 && strchr(signs, sign) != NULL) {
            *ret = kl_slice(from, (size_t)(w->tok.text.ptr - from));
            return ret->len > 0 ? KL_OK : kl_wire__syntax_error(w);
        }
        depth += (size_t)(sign == '(' || sign == '[');
        depth -= (size_t)(depth > 0 && (sign == ')' || sign == ']'));
    }
    return kl_wire__syntax_error(w);
}

struct kl_slice kl_wire__rest(const struct kl_wire__parser *w) {
    return w->tok.kind == KL_TOK_END ? KL_S("") : kl_slice(w->tok.text.ptr, (size_t)(w->scan.end - w->tok.text.ptr));
}

enum kl_rc kl_wire__parse_string(struct kl_wire__parser *w, struct kl_arena *arena, struct kl_slice *ret) {
    enum kl_rc rc = w->tok.kind == KL_TOK_STRING ? kl_sql__string(&w->tok, arena, ret) : KL_E_INVALID_SQL;
    if (rc != KL_OK) {
        return rc == KL_E_TOO_LARGE ? kl_wire__no_memory(w->session) : kl_wire__syntax_error(w);
    }
    kl_wire__advance(w);
    return KL_OK;
}

bool kl_wire__is_query(const struct kl_wire__parser *w) {
    static const char *const verbs[] = {"select", "with", "values", "table", "("};
    for (size_t i = 0; i < KL_LEN(verbs); i++) {
        if (kl_slice_ieq_str(w->tok.text, verbs[i])) {
            return true;
        }
    }
    return false;
}

void kl_wire__put_name(struct kl_buf *out, struct kl_slice name) {
    kl_buf_putc(out, '"');
    for (size_t i = 0; i < name.len; i++) {
        kl_buf_append(out, name.ptr[i] == '"' ? "\"\"" : &name.ptr[i], name.ptr[i] == '"' ? 2 : 1);
    }
    kl_buf_putc(out, '"');
}

enum kl_rc kl_wire__save_text(struct kl_pg *s, struct kl_buf *text, struct kl_arena *arena, struct kl_slice *ret) {
    *ret = text->failed ? KL_SLICE_NONE : kl_arena_dup(arena, kl_buf_view(text));
    kl_buf_deinit(text);
    return ret->ptr != NULL ? KL_OK : kl_wire__no_memory(s);
}

/* ---- execution ---- */

struct kl_wire__portal *kl_wire__inner_portal(
    struct kl_pg *s, struct kl_slice sql, const struct kl_val *params, size_t n_params) {
    kl_wire__portal_free(s, s->helper);
    struct kl_wire__portal *p = s->helper = kl_wire__portal_new(s);
    p->text.sql = sql;
    p->params = params;
    p->n_params = n_params;
    return p;
}

/* Converts an error position in the inner query to a position in the enclosing statement. Clears the position if the
 * query is not part of the client's text. */
static void map_error_position(struct kl_pg *s) {
    struct kl_err *err = kl_wire__err(s);
    uintptr_t offset = (uintptr_t)s->request.part.sql.ptr - (uintptr_t)s->text.sql.ptr;
    err->position = s->rc != KL_OK && err->position > 0 && offset < s->text.sql.len ? err->position + (int)offset : 0;
}

void kl_wire__exec_inner(struct kl_pg *s, struct kl_wire__portal *p) {
    kl_wire__push_step(s, map_error_position);
    kl_wire__exec(s, p);
}

void kl_wire__describe_inner(struct kl_pg *s, struct kl_wire__statement *st, struct kl_slice sql) {
    struct kl_slice own = st->text.sql;
    st->text.sql = sql;
    kl_wire__push_step(s, map_error_position);
    kl_wire__describe(s, st);
    st->text.sql = own;
}

/* ---- rows ---- */

struct kl_slice kl_wire__row_at(const struct kl_pg_result *r, size_t offset) {
    uint32_t length;
    memcpy(&length, r->rows.data + offset + 1, sizeof length);
    return kl_slice(r->rows.data + offset, 1 + (size_t)__builtin_bswap32(length));
}

void kl_wire__read_row(struct kl_reader *r, struct kl_slice row) {
    kl_reader_init(r, kl_slice_from(row, 7)); /* skip the message type, the length and the field count */
}

/* Reads the array element at text[*at] and advances *at. Returns the element without quotes and escapes, or a slice
 * with a NULL pointer for NULL. The result is stored in `scratch`, which must be as long as `text`. */
static struct kl_slice read_element(struct kl_slice text, size_t *at, char *scratch) {
    bool quoted = text.ptr[*at] == '"';
    size_t n = 0;
    for (*at += quoted; *at < text.len && (quoted ? text.ptr[*at] != '"' : !strchr(",} ", text.ptr[*at])); (*at)++) {
        *at += text.ptr[*at] == '\\' && *at + 1 < text.len;
        scratch[n++] = text.ptr[*at];
    }
    *at += quoted;
    return !quoted && kl_slice_eq_str(kl_slice(scratch, n), "NULL") ? KL_SLICE_NONE : kl_slice(scratch, n);
}

/* Converts an array in this server's text output format, such as {1,NULL} or the vector form 1 2, back to JSON. The
 * elements are cast to their type later. */
static void read_array(struct kl_type type, struct kl_slice text, char *scratch, struct kl_buf *json) {
    bool is_vector = !kl_pg_is_array(type), has_json = !is_vector && kl_pg_element_of(type).id == KL_T_JSON;
    kl_buf_puts(json, is_vector ? "[" : "");
    for (size_t at = 0; at < text.len;) {
        char c = text.ptr[at];
        if (c == '{' || c == '}' || c == ',' || c == ' ') {
            if (c == '{') {
                kl_buf_putc(json, '[');
            } else if (c == '}') {
                kl_buf_putc(json, ']');
            } else {
                kl_buf_putc(json, ',');
            }
            at++;
            continue;
        }
        struct kl_slice element = read_element(text, &at, scratch);
        if (element.ptr == NULL) {
            kl_buf_slice(json, KL_S("null"));
        } else if (has_json) {
            kl_buf_slice(json, element);
        } else {
            kl_json_str(json, element);
        }
    }
    kl_buf_puts(json, is_vector ? "]" : "");
}

/* Converts a field from the text format to the binary format, and appends it with its length. This is lossless, because
 * the text format of a value is exact. */
static enum kl_rc put_binary(
    struct kl_type type, struct kl_slice text, struct kl_arena *arena, struct kl_buf *out, struct kl_err *err) {
    struct kl_val v;
    size_t at = out->len;
    struct kl_buf json = {0};
    if (kl_pg_is_array(type) || kl_pg_types[kl_pg_type_id(type)].category == 'A') {
        kl_autofree char *scratch = kl_xmalloc(text.len + 1);
        read_array(type, text, scratch, &json);
        v = kl_val_text(kl_buf_view(&json));
    } else {
        KL_TRY(kl_pg_read_value(type, false, text, arena, &v, err));
    }
    kl_buf_be32(out, 0);
    enum kl_rc rc = kl_pg_write_value(type, true, &v, out, err);
    kl_buf_deinit(&json);
    if (!out->failed) {
        uint32_t length = __builtin_bswap32((uint32_t)(out->len - at - 4));
        memcpy(out->data + at, &length, sizeof length);
    }
    return out->failed ? KL_OK : rc;
}

enum kl_rc kl_wire__put_fields(
    struct kl_pg *s, const struct kl_pg_result *from, struct kl_slice row, const bool *binary, struct kl_buf *out) {
    struct kl_reader r;
    kl_wire__read_row(&r, row);
    kl_arena_reset(&s->arena);
    kl_buf_be16(out, (uint16_t)from->n_cols);
    for (size_t i = 0; i < from->n_cols; i++) {
        struct kl_slice field = kl_wire__read_field(&r);
        if (field.ptr != NULL && binary != NULL && binary[i]) {
            KL_TRY(put_binary(from->cols[i].type, field, &s->arena, out, kl_wire__err(s)));
        } else {
            kl_buf_be32(out, field.ptr != NULL ? (uint32_t)field.len : UINT32_MAX);
            kl_buf_slice(out, field);
        }
    }
    return KL_OK;
}

const bool *kl_wire__all_binary(struct kl_arena *arena, size_t n) {
    bool *binary = KL_ARENA_ARRAY(arena, bool, n + 1);
    return binary != NULL ? memset(binary, true, n) : NULL;
}

bool kl_wire__has_stopped(struct kl_pg *s) {
    if (s->rc == KL_OK && s->request.request.cancelled) {
        s->rc = kl_deadline_fail(KL_E_CANCELLED, kl_wire__err(s));
    }
    return s->rc != KL_OK;
}

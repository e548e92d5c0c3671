/* Helpers for commands that contain a query: locating the query, executing it, and reading its rows. */
#include "pgwire/internal.h"

enum kl_rc kl_pgwire__parse_until(struct kl_pgwire__parser *w, const char *signs, struct kl_slice *ret) {
    const char *from = w->tok.text.ptr;
    for (size_t depth = 0; w->tok.kind != KL_TOK_END && w->tok.kind != KL_TOK_BAD; kl_pgwire__advance(w)) {
        char sign = w->tok.kind == KL_TOK_PUNCT ? w->tok.punct : ' ';
        if (depth == 0 && strchr(signs, sign) != NULL) {
            *ret = kl_slice(from, (size_t)(w->tok.text.ptr - from));
            return ret->len > 0 ? KL_OK : kl_pgwire__syntax_error(w);
        }
        depth += (size_t)(sign == '(' || sign == '[');
        depth -= (size_t)(depth > 0 && (sign == ')' || sign == ']'));
    }
    return kl_pgwire__syntax_error(w);
}

struct kl_slice kl_pgwire__rest(const struct kl_pgwire__parser *w) {
    return w->tok.kind == KL_TOK_END ? KL_S("") : kl_slice(w->tok.text.ptr, (size_t)(w->scan.end - w->tok.text.ptr));
}

enum kl_rc kl_pgwire__parse_string(struct kl_pgwire__parser *w, struct kl_arena *arena, struct kl_slice *ret) {
    enum kl_rc rc = w->tok.kind == KL_TOK_STRING ? kl_sql__string(&w->tok, arena, ret) : KL_E_INVALID_SQL;
    if (rc != KL_OK) {
        return kl_rc_lacks_memory(rc) ? kl_pgwire__no_memory(w->session) : kl_pgwire__syntax_error(w);
    }
    kl_pgwire__advance(w);
    return KL_OK;
}

bool kl_pgwire__is_query(const struct kl_pgwire__parser *w) {
    static const char *const verbs[] = {"select", "with", "values", "table", "("};
    for (size_t i = 0; i < KL_LEN(verbs); i++) {
        if (kl_slice_ieq_str(w->tok.text, verbs[i])) {
            return true;
        }
    }
    return false;
}

void kl_pgwire__put_name(struct kl_buf *out, struct kl_slice name) {
    kl_buf_putc(out, '"');
    for (size_t i = 0; i < name.len; i++) {
        kl_buf_append(out, name.ptr[i] == '"' ? "\"\"" : &name.ptr[i], name.ptr[i] == '"' ? 2 : 1);
    }
    kl_buf_putc(out, '"');
}

enum kl_rc kl_pgwire__save_text(
    struct kl_pgwire *s, struct kl_buf *text, struct kl_arena *arena, struct kl_slice *ret) {
    *ret = text->failed ? KL_SLICE_NONE : kl_arena_dup(arena, kl_buf_view(text));
    kl_buf_deinit(text);
    return ret->ptr != NULL ? KL_OK : kl_pgwire__no_memory(s);
}

/* ---- execution ---- */

struct kl_pgwire__portal *kl_pgwire__inner_portal(
    struct kl_pgwire *s, struct kl_slice sql, const struct kl_val *params, size_t n_params) {
    kl_pgwire__portal_free(s, s->helper);
    struct kl_pgwire__portal *p = s->helper = kl_pgwire__portal_new(s);
    p->text.sql = sql;
    p->params = params;
    p->n_params = n_params;
    return p;
}

/* Converts an error position in the inner query to a position in the enclosing statement. Clears the position if the
 * query is not part of the client's text. */
static void map_error_position(struct kl_pgwire *s) {
    struct kl_err *err = kl_pgwire__err(s);
    uintptr_t offset = (uintptr_t)s->request.part.sql.ptr - (uintptr_t)s->text.sql.ptr;
    err->position = s->rc != KL_OK && err->position > 0 && offset < s->text.sql.len ? err->position + (int)offset : 0;
}

void kl_pgwire__exec_inner(struct kl_pgwire *s, struct kl_pgwire__portal *p) {
    kl_pgwire__push_step(s, map_error_position);
    kl_pgwire__exec(s, p);
}

void kl_pgwire__describe_inner(struct kl_pgwire *s, struct kl_pgwire__statement *st, struct kl_slice sql) {
    struct kl_slice own = st->text.sql;
    st->text.sql = sql;
    kl_pgwire__push_step(s, map_error_position);
    kl_pgwire__describe(s, st);
    st->text.sql = own;
}

/* ---- rows ---- */

void kl_pgwire__read_row(struct kl_reader *r, struct kl_slice row) {
    kl_reader_init(r, kl_slice_from(row, 7)); /* skip the message type, the length and the field count */
}

/* Converts a field from the text format to the binary format, and appends it with its length. This is lossless, because
 * the text format of a value is exact. */
static enum kl_rc put_binary(
    struct kl_type type, struct kl_slice text, struct kl_arena *arena, struct kl_buf *out, struct kl_err *err) {
    struct kl_val v;
    size_t at = out->len;
    KL_TRY(kl_pgwire_read_value(KL_TIME_DEFAULTS, type, false, text, arena, &v, err));
    kl_buf_be32(out, 0);
    enum kl_rc rc = kl_pgwire_write_value(KL_TIME_DEFAULTS, type, true, &v, out, err);
    if (!out->failed) {
        uint32_t length = __builtin_bswap32((uint32_t)(out->len - at - 4));
        memcpy(out->data + at, &length, sizeof length);
    }
    return out->failed ? KL_OK : rc;
}

enum kl_rc kl_pgwire__put_fields(struct kl_pgwire *s, const struct kl_pgwire_result *from, struct kl_slice row,
    const bool *binary, struct kl_buf *out) {
    struct kl_reader r;
    kl_pgwire__read_row(&r, row);
    kl_arena_reset(&s->arena);
    kl_buf_be16(out, (uint16_t)from->n_cols);
    for (size_t i = 0; i < from->n_cols; i++) {
        struct kl_slice field = kl_pgwire__read_field(&r);
        if (field.ptr != NULL && binary != NULL && binary[i]) {
            KL_TRY(put_binary(from->cols[i].type, field, &s->arena, out, kl_pgwire__err(s)));
        } else {
            kl_buf_be32(out, field.ptr != NULL ? (uint32_t)field.len : UINT32_MAX);
            kl_buf_slice(out, field);
        }
    }
    return KL_OK;
}

const bool *kl_pgwire__all_binary(struct kl_arena *arena, size_t n) {
    bool *binary = KL_ARENA_ARRAY(arena, bool, n + 1);
    return binary != NULL ? memset(binary, true, n) : NULL;
}

bool kl_pgwire__has_stopped(struct kl_pgwire *s) {
    if (s->rc == KL_OK && s->request.request.cancelled) {
        s->rc = kl_deadline_fail(KL_E_CANCELLED, kl_pgwire__err(s));
    }
    return s->rc != KL_OK;
}

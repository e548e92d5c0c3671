/* Writes backend messages and reads frontend messages. A message consists of a type byte, a four-byte length that
 * includes itself, and a body. Integers are big-endian, and strings are NUL-terminated. */
#include "pgwire/internal.h"
#include "sql/exec/notices.h"

#include <stdio.h>

size_t kl_pgwire__begin_message(struct kl_buf *out, char type) {
    const char head[5] = {type};
    size_t at = out->len + 1;
    kl_buf_append(out, head, sizeof head);
    return at;
}

void kl_pgwire__end_message(struct kl_buf *out, size_t at) {
    if (!out->failed) {
        uint32_t length = __builtin_bswap32((uint32_t)(out->len - at));
        memcpy(out->data + at, &length, sizeof length);
    }
}

/* The text is truncated at an embedded NUL, because the client would read the remainder as a separate field. */
void kl_pgwire__put_string(struct kl_buf *out, struct kl_slice text) {
    kl_buf_append(out, text.ptr, text.len > 0 ? strnlen(text.ptr, text.len) : 0);
    kl_buf_putc(out, '\0');
}

void kl_pgwire__put_empty(struct kl_pgwire *s, char type) { kl_buf_append(&s->out, (char[]){type, 0, 0, 0, 4}, 5); }

void kl_pgwire__put_large(struct kl_pgwire *s, struct kl_slice messages) {
    /* the chunk size is large enough that only large rows are split */
    struct kl_slice piece = kl_slice_head(messages, 2 * KL_PGWIRE__OUTPUT_BYTES);
    kl_buf_slice(&s->out, piece);
    s->unsent = kl_slice_from(messages, piece.len);
}

void kl_pgwire__put_columns(struct kl_pgwire *s, const struct kl_sink_col *cols, size_t n, const bool *binary) {
    struct kl_buf *out = &s->out;
    size_t at = kl_pgwire__begin_message(out, 'T');
    kl_buf_be16(out, (uint16_t)n);
    for (size_t i = 0; i < n; i++) {
        struct kl_pgwire_field field = kl_pgwire_field_of(cols[i].type);
        kl_pgwire__put_string(out, cols[i].name);
        kl_buf_be32(out, cols[i].table_oid);
        kl_buf_be16(out, cols[i].attnum);
        kl_buf_be32(out, field.oid);
        kl_buf_be16(out, (uint16_t)field.len);
        kl_buf_be32(out, (uint32_t)field.modifier);
        kl_buf_be16(out, binary != NULL && binary[i]);
    }
    kl_pgwire__end_message(out, at);
}

void kl_pgwire__put_complete(struct kl_pgwire *s, const char *tag) {
    size_t at = kl_pgwire__begin_message(&s->out, 'C');
    kl_pgwire__put_string(&s->out, kl_slice_str(tag));
    kl_pgwire__end_message(&s->out, at);
}

/* ---- errors and notices ---- */

/* Appends one field of an error or notice, unless it is empty. Messages can quote client input and drivers decode them
 * as UTF-8, so in text that is not valid UTF-8, all non-ASCII bytes are replaced with '?'. */
static void put_field(struct kl_buf *out, char code, struct kl_slice text) {
    if (text.len == 0) {
        return;
    }
    kl_buf_putc(out, code);
    size_t from = out->len;
    kl_pgwire__put_string(out, text);
    for (size_t i = kl_utf8_valid(text) ? out->len : from; i < out->len; i++) {
        out->data[i] = (unsigned char)out->data[i] < 0x80 ? out->data[i] : '?';
    }
}

/* Writes an ErrorResponse (type 'E') or a NoticeResponse (type 'N'). */
static void put_report(struct kl_buf *out, char type, const char *severity, const struct kl_pgwire_error *e) {
    size_t at = kl_pgwire__begin_message(out, type);
    char position[16];
    put_field(out, 'S', kl_slice_str(severity));
    put_field(out, 'V', kl_slice_str(severity));
    put_field(out, 'C', kl_slice_str(e->sqlstate));
    if (e->message.len == 0 && type == 'N') {
        kl_buf_append(out, "M", 2); /* the field is mandatory */
    } else {
        put_field(out, 'M', e->message.len > 0 ? e->message : KL_S("the statement failed"));
    }
    put_field(out, 'D', e->detail);
    put_field(out, 'H', e->hint);
    if (e->position > 0) {
        put_field(out, 'P', kl_slice(position, (size_t)snprintf(position, sizeof position, "%d", e->position)));
    }
    put_field(out, 'W', e->where);
    put_field(out, 's', e->schema);
    put_field(out, 't', e->table);
    put_field(out, 'c', e->column);
    put_field(out, 'n', e->constraint);
    put_field(out, 'R', e->routine);
    kl_buf_putc(out, '\0');
    kl_pgwire__end_message(out, at);
}

void kl_pgwire__put_error(struct kl_pgwire *s, const char *severity) {
    struct kl_err *err = kl_pgwire__err(s);
    struct kl_pgwire_error e;
    char connection[32];
    snprintf(connection, sizeof connection, "connection %d", s->connection.id);
    if (err->mark == KL_MARK_MEMORY) {
        s->rc = kl_charge_prefer_error(&s->charge, s->rc, err);
    }
    kl_log_if_internal("postgres", connection, s->rc, err);
    bool has_position = err->position > 0 && (size_t)err->position <= s->text.sql.len + 1 && s->text.sent.len > 0;
    err->position = has_position ? err->position + (int)(s->text.sql.ptr - s->text.sent.ptr) : 0;
    kl_pgwire_error_of(err, s->rc, s->text.sent, &e);
    e.sqlstate = s->sqlstate != NULL ? s->sqlstate : e.sqlstate;
    e.where = kl_slice_str(s->error_context);
    put_report(&s->out, 'E', severity, &e);
    s->error_context[0] = '\0';
    kl_pgwire__flush(s);
    kl_err_clear(err);
    s->rc = KL_OK;
    s->sqlstate = NULL;
}

void kl_pgwire__put_notice(struct kl_pgwire *s, struct kl_slice message) {
    if (s->current.notices) {
        put_report(&s->out, 'N', "NOTICE", &(struct kl_pgwire_error){.sqlstate = "00000", .message = message});
    }
}

void kl_pgwire__put_notices(struct kl_pgwire *s, const struct kl_notices *list) {
    if (list == NULL) {
        return;
    }
    static const char *const severities[] = {"INFO", "NOTICE", "WARNING"};
    const bool is_wanted[] = {true, s->current.notices, s->current.warnings};
    struct kl_reader entries;
    struct kl_notice n;
    for (kl_reader_init(&entries, kl_buf_view(&list->entries)); kl_notices_next(&entries, &n);) {
        if (is_wanted[n.severity]) {
            char sqlstate[6] = "";
            memcpy(sqlstate, n.sqlstate.ptr, 5);
            put_report(&s->out, 'N', severities[n.severity],
                &(struct kl_pgwire_error){.sqlstate = sqlstate,
                    .message = n.message,
                    .detail = n.detail,
                    .hint = n.hint,
                    .schema = n.schema,
                    .table = n.table,
                    .column = n.column,
                    .constraint = n.constraint});
        }
    }
}

void kl_pgwire_warn(struct kl_pgwire *s, const char *sqlstate, const char *message) {
    if (s->current.warnings) {
        put_report(
            &s->out, 'N', "WARNING", &(struct kl_pgwire_error){.sqlstate = sqlstate, .message = kl_slice_str(message)});
    }
}

/* Ends the session. It does not use the session's error object, because the engine may be using that object for a
 * running request. Such a request is canceled, so the engine returns soon. */
void kl_pgwire_end(struct kl_pgwire *s, const char *sqlstate, const char *message) {
    if (s->phase >= KL_PGWIRE__ENDING) {
        return;
    }
    if (sqlstate != NULL && s->unsent.len == 0) { /* an error cannot follow a partially written message */
        put_report(
            &s->out, 'E', "FATAL", &(struct kl_pgwire_error){.sqlstate = sqlstate, .message = kl_slice_str(message)});
    }
    kl_pgwire__flush(s);
    s->phase = KL_PGWIRE__ENDING;
    s->unsent = KL_SLICE_NONE;
    s->n_steps = 0;
    s->reads_copy = false;
    s->request.request.cancelled = true;
}

/* ---- reading ---- */

struct kl_slice kl_pgwire__read_string(struct kl_reader *r) {
    const char *end = r->failed || r->ptr == r->end ? NULL : memchr(r->ptr, '\0', (size_t)(r->end - r->ptr));
    if (end == NULL) {
        r->failed = true;
        return KL_S("");
    }
    struct kl_slice text = kl_slice(r->ptr, (size_t)(end - r->ptr));
    r->ptr = end + 1;
    return text;
}

struct kl_slice kl_pgwire__read_field(struct kl_reader *r) {
    uint32_t length = kl_read_be32(r);
    if (length == UINT32_MAX) {
        return KL_SLICE_NONE;
    }
    struct kl_slice bytes = kl_read_bytes(r, length);
    return bytes.len > 0 ? bytes : KL_S("");
}

enum kl_rc kl_pgwire__read_end(struct kl_pgwire *s, const struct kl_reader *r) {
    return r->failed || r->ptr != r->end ? kl_pgwire__fail(s, "08P01", "invalid message format") : KL_OK;
}

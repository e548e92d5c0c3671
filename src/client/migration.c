/* Sends migrations with the simple query protocol. The WebSocket handshake authenticates the account, so the server
 * sends no challenge. A response is converted to the JSON of an HTTP response, which the caller can display. */
#include "client/migration.h"
#include "client/internal.h"

#include <stdlib.h>

#define PATH "/v1/ws/migration"
#define PAYLOAD_MAX ((size_t)64 << 10) /* the server's limit for a WebSocket message */
#define HEADER_BYTES 5                 /* the type and the length of a protocol message */
#define STARTUP_MS 30000

struct kl_migration_session {
    struct kl_ws *ws;
    int timeout_ms;
    size_t max_response_bytes;
    struct kl_buf in; /* received bytes, of which the first n_used have been handled */
    size_t n_used;
};

/* The response to a query, while it arrives. */
struct response {
    struct kl_slice sql;
    json_t *results, *error; /* owned; `error` is NULL unless a statement has failed */
    json_t *rows;            /* rows of the newest result that has columns; borrowed from `results` */
    size_t n_completed;      /* number of statements that have succeeded */
};

/* ---- messages ---- */

static void put_string(struct kl_buf *out, struct kl_slice text) {
    kl_buf_slice(out, text);
    kl_buf_putc(out, '\0');
}

static struct kl_slice read_string(struct kl_reader *r) {
    const void *end = r->failed ? NULL : memchr(r->ptr, '\0', (size_t)(r->end - r->ptr));
    if (end == NULL) {
        r->failed = true;
        return KL_S("");
    }
    const struct kl_slice text = kl_read_bytes(r, (size_t)((const char *)end - (const char *)r->ptr) + 1);
    return kl_slice(text.ptr, text.len - 1);
}

/* Sends a message. The type is 0 for the startup message, which has none. */
static enum kl_rc send_message(struct kl_migration_session *s, char type, struct kl_slice body, struct kl_err *err) {
    kl_auto_buf out = {0};
    if (type != 0) {
        kl_buf_putc(&out, type);
    }
    kl_buf_be32(&out, (uint32_t)(sizeof(uint32_t) + body.len + 1));
    put_string(&out, body);
    if (out.failed) {
        return kl_fail(err, KL_E_TOO_LARGE, "the statements are too large");
    }
    for (size_t at = 0; at < out.len; at += PAYLOAD_MAX) {
        KL_TRY(kl_ws__send_binary(s->ws, kl_slice_head(kl_slice_from(kl_buf_view(&out), at), PAYLOAD_MAX), err));
    }
    return KL_OK;
}

/* Waits for the next message, which is valid until the next call. A deadline of 0 means none. */
static enum kl_rc receive_message(
    struct kl_migration_session *s, int64_t deadline_ms, struct kl_slice *ret, struct kl_err *err) {
    for (;;) {
        const struct kl_slice rest = kl_slice_from(kl_buf_view(&s->in), s->n_used);
        struct kl_reader r;
        kl_reader_init(&r, rest);
        kl_read_u8(&r);
        const size_t size = (size_t)kl_read_be32(&r) + 1;
        if (!r.failed && size < HEADER_BYTES) {
            return kl_fail(err, KL_E_CORRUPT, "the server sent a message with an invalid length");
        }
        if (!r.failed && size <= rest.len) {
            s->n_used += size;
            *ret = kl_slice(rest.ptr, size);
            return KL_OK;
        }

        if (s->n_used > 0) {
            memmove(s->in.data, rest.ptr, rest.len);
            s->in.len = rest.len;
            s->n_used = 0;
        }
        struct kl_slice bytes;
        const int timeout_ms = deadline_ms == 0 ? -1 : (int)KL_MAX(deadline_ms - kl_clock_mono_ms(), (int64_t)0);
        KL_TRY(kl_ws_recv(s->ws, timeout_ms, &bytes, err));
        kl_buf_slice(&s->in, bytes);
        if (s->in.failed) {
            return kl_fail(
                err, KL_E_TOO_LARGE, "the server sent a message of more than %zu bytes", s->max_response_bytes);
        }
    }
}

/* ---- responses ---- */

static json_t *to_json(struct kl_slice text) {
    json_t *string = json_stringn(text.len > 0 ? text.ptr : "", text.len);
    return string != NULL ? string : json_string("(invalid UTF-8)");
}

/* Converts a 1-based position in characters to one in bytes. */
static json_int_t byte_position(struct kl_slice sql, struct kl_slice digits) {
    int64_t position = 0;
    size_t offset = 0;
    if (!kl_parse_i64(digits, &position) || position < 1) {
        return 0;
    }
    for (; position > 1 && offset < sql.len; position--) {
        offset += kl_utf8_char(kl_slice_from(sql, offset), NULL);
    }
    return (json_int_t)offset + 1;
}

/* Returns the fields of an ErrorResponse or NoticeResponse under their names in an HTTP error. The caller owns them. */
static json_t *read_report(struct kl_reader *r, struct kl_slice sql) {
    static const char codes[] = "SCMDHn";
    static const char *const names[] = {"severity", "sqlstate", "message", "detail", "hint", "constraint"};
    json_t *report = json_pack("{s:s, s:s, s:s}", "severity", "ERROR", "sqlstate", "XX000", "message", "");
    for (uint8_t code; (code = kl_read_u8(r)) != 0 && !r->failed;) {
        const struct kl_slice value = read_string(r);
        const char *known = strchr(codes, code);
        if (known != NULL) {
            json_object_set_new(report, names[known - codes], to_json(value));
        } else if (code == 'P') {
            json_object_set_new(report, "position", json_integer(byte_position(sql, value)));
        }
    }
    return report;
}

static const char *text_of(const json_t *report, const char *name) {
    return json_string_value(json_object_get(report, name));
}

static void add_notice(struct response *response, struct kl_reader *r) {
    json_t *report = read_report(r, response->sql);
    const char *message = text_of(report, "message");
    json_array_append_new(response->results, strcmp(text_of(report, "severity"), "WARNING") == 0
                                                 ? json_pack("{s:[s]}", "warnings", message)
                                                 : json_pack("{s:s, s:b}", "message", message, "has_notice", true));
    json_decref(report);
}

static void add_columns(struct response *response, struct kl_reader *r) {
    json_t *schema = json_array();
    for (uint16_t n = kl_read_be16(r); n > 0 && !r->failed; n--) {
        json_array_append_new(schema, json_pack("{s:o, s:s}", "name", to_json(read_string(r)), "data_type", "Text"));
        kl_read_bytes(r, 18); /* the column's origin, type and format */
    }
    response->rows = json_array();
    json_array_append_new(response->results, json_pack("{s:o, s:o}", "schema", schema, "rows", response->rows));
}

static void add_row(struct response *response, struct kl_reader *r) {
    json_t *row = json_array();
    for (uint16_t n = kl_read_be16(r); n > 0 && !r->failed; n--) {
        const uint32_t size = kl_read_be32(r);
        json_array_append_new(row, size == UINT32_MAX ? json_null() : to_json(kl_read_bytes(r, size)));
    }
    r->failed |= json_array_append_new(response->rows, row) != 0;
}

/* Adds a message to the response. Fails if it is malformed or ends the session. */
static enum kl_rc handle_message(
    struct kl_migration_session *s, struct response *response, struct kl_slice message, struct kl_err *err) {
    struct kl_reader r;
    kl_reader_init(&r, kl_slice_from(message, HEADER_BYTES));
    switch (message.ptr[0]) {
    case 'T':
        add_columns(response, &r);
        break;
    case 'D':
        add_row(response, &r);
        break;
    case 'C':
        response->n_completed++;
        break;
    case 'N':
        add_notice(response, &r);
        break;
    case 'E':
        json_decref(response->error);
        response->error = read_report(&r, response->sql);
        if (strcmp(text_of(response->error, "severity"), "FATAL") == 0) {
            return kl_fail(err, KL_E_END, "%s", text_of(response->error, "message"));
        }
        break;
    case 'G':
        return send_message(s, 'f', KL_S("a migration cannot contain COPY FROM STDIN"), err);
    default:
        break;
    }
    return r.failed ? kl_fail(err, KL_E_CORRUPT, "the server sent a malformed message") : KL_OK;
}

/* Reads messages up to ReadyForQuery, and converts them to a reply. */
static enum kl_rc read_reply(
    struct kl_migration_session *s, struct kl_slice sql, int timeout_ms, struct kl_reply *ret, struct kl_err *err) {
    const int64_t deadline_ms = kl_client__deadline(timeout_ms);
    struct response response = {.sql = sql, .results = json_array()};
    struct kl_slice message = KL_SLICE_NONE;
    enum kl_rc rc = KL_OK;
    for (size_t n_bytes = 0; rc == KL_OK; n_bytes += message.len) {
        rc = n_bytes <= s->max_response_bytes
                 ? receive_message(s, deadline_ms, &message, err)
                 : kl_fail(err, KL_E_TOO_LARGE, "the response is larger than %zu bytes", s->max_response_bytes);
        if (rc != KL_OK || message.ptr[0] == 'Z') {
            break;
        }
        rc = handle_message(s, &response, message, err);
    }

    json_t *root = json_pack("{s:s, s:o}", "status", "success", "results", response.results);
    if (response.error != NULL) {
        json_object_set(response.error, "code", json_object_get(response.error, "sqlstate"));
        json_object_set_new(response.error, "statement", json_integer((json_int_t)response.n_completed + 1));
        json_object_set_new(root, "error", response.error);
    }
    if (rc != KL_OK) {
        json_decref(root);
        return rc;
    }
    return kl_reply__from_json(root, 200, ret, err);
}

/* ---- the session ---- */

/* Sends the startup message, and waits until the server accepts queries. */
static enum kl_rc start(struct kl_migration_session *s, const char *namespace_id, struct kl_err *err) {
    kl_auto_buf body = {0};
    kl_buf_be32(&body, 3 << 16);
    /* The server ignores the user name, except as the default name of the main database. */
    put_string(&body, KL_S("user\0kalam"));
    put_string(&body, KL_S("application_name\0kalam migrate"));
    put_string(&body, KL_S("default_transaction_isolation\0serializable"));
    if (namespace_id != NULL) {
        put_string(&body, KL_S("search_path"));
        put_string(&body, kl_slice_str(namespace_id));
    }
    KL_TRY(send_message(s, 0, kl_buf_view(&body), err));

    struct kl_reply reply = {0};
    KL_TRY(read_reply(s, KL_S(""), STARTUP_MS, &reply, err));
    kl_reply_deinit(&reply);
    return KL_OK;
}

enum kl_rc kl_migration_session_open(
    struct kl_client *client, const char *namespace_id, struct kl_migration_session **ret, struct kl_err *err) {
    struct kl_ws *ws = NULL;
    enum kl_rc rc = kl_ws__open_binary(client, PATH, &ws, err);
    if (rc == KL_E_INVALID_CREDENTIALS && kl_client__renew(client, true)) {
        rc = kl_ws__open_binary(client, PATH, &ws, err);
    }
    if (rc == KL_E_IO) {
        kl_err_hint(err, "A proxy in front of the server must allow WebSocket connections to " PATH ".");
    }
    KL_TRY(rc);

    struct kl_migration_session *s = kl_xmalloc(sizeof *s);
    *s = (struct kl_migration_session){
        .ws = ws, .timeout_ms = client->options.timeout_ms, .max_response_bytes = client->options.max_response_bytes};
    kl_buf_init(&s->in, s->max_response_bytes);
    rc = start(s, namespace_id, err);
    if (rc != KL_OK) {
        kl_migration_session_free(s);
        return rc;
    }
    *ret = s;
    return KL_OK;
}

void kl_migration_session_free(struct kl_migration_session *session) {
    if (session != NULL) {
        kl_ws_free(session->ws);
        kl_buf_deinit(&session->in);
        free(session);
    }
}

enum kl_rc kl_migration_session_query(
    struct kl_migration_session *session, struct kl_slice sql, struct kl_reply *ret, struct kl_err *err) {
    KL_TRY(send_message(session, 'Q', sql, err));
    return read_reply(session, sql, session->timeout_ms, ret, err);
}

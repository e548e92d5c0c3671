/* A WebSocket connection to /v1/ws, with its handshake, messages and keep-alive.
 *
 * Text messages contain JSON. Binary messages contain gzip-compressed JSON, which is decompressed here, unless the
 * connection carries another protocol (migration.c). A ping is sent after PING_MS without outgoing data, which also
 * shows the server that the client is alive. A connection is considered dead after SILENCE_MS without incoming data.
 * Both timers are checked only inside kl_ws_recv. */
#include "client/internal.h"
#include "http/websocket/websocket.h"

#include <stdlib.h>

#define PING_MS 4000
#define SILENCE_MS 20000
#define HANDSHAKE_MS 10000
#define CLOSE_TIMEOUT_MS 200
#define MESSAGE_MAX ((size_t)64 << 20)
#define READ_BYTES ((size_t)64 << 10)

struct kl_ws {
    struct kl_conn conn;
    struct kl_ws_parser parser;
    struct kl_buf in; /* received bytes; the parser has consumed those before `used` */
    size_t used;
    struct kl_buf text; /* decompressed contents of the latest binary message */
    int64_t last_in_ms, last_out_ms;
    bool closing;
    const char *binary_path; /* NULL for /v1/ws */
};

static enum kl_rc send_frame(
    struct kl_ws *ws, enum kl_ws_opcode op, struct kl_slice payload, int timeout_ms, struct kl_err *err) {
    struct kl_buf out;
    kl_buf_init(&out, MESSAGE_MAX + 16);
    uint8_t mask[4];
    kl_random_bytes(mask, sizeof(mask));
    kl_ws_put_masked(&out, op, payload, mask);
    enum kl_rc rc = out.failed ? kl_fail(err, KL_E_TOO_LARGE, "the message is larger than 64 MiB")
                               : kl_conn__write(&ws->conn, kl_buf_view(&out), kl_client__deadline(timeout_ms), err);
    kl_buf_deinit(&out);
    ws->last_out_ms = kl_clock_mono_ms();
    return rc;
}

enum kl_rc kl_ws_send(struct kl_ws *ws, struct kl_slice text, struct kl_err *err) {
    return send_frame(ws, KL_WS_TEXT, text, SILENCE_MS, err);
}

enum kl_rc kl_ws__send_binary(struct kl_ws *ws, struct kl_slice bytes, struct kl_err *err) {
    ws->last_in_ms = kl_clock_mono_ms(); /* the caller sends no pings between its requests */
    return send_frame(ws, KL_WS_BINARY, bytes, SILENCE_MS, err);
}

void kl_ws_free(struct kl_ws *ws) {
    if (ws == NULL) {
        return;
    }
    if (ws->conn.fd >= 0 && !ws->closing) {
        ws->conn.cancel_fd = -1;
        /* The code 1000 means a normal closure. The connection closes even if the server does not receive it. */
        (void)send_frame(ws, KL_WS_CLOSE, KL_S("\x03\xe8"), CLOSE_TIMEOUT_MS, NULL);
    }
    kl_conn__close(&ws->conn);
    kl_buf_deinit(&ws->in);
    kl_ws_parser_deinit(&ws->parser);
    kl_buf_deinit(&ws->text);
    free(ws);
}

/* ---- handshake ---- */

/* Sends the HTTP upgrade request, with the client's bearer token if it has one. */
static enum kl_rc send_upgrade(
    struct kl_ws *ws, const struct kl_client *client, const char *key, int64_t deadline, struct kl_err *err) {
    struct kl_buf out;
    kl_buf_init(&out, 64 * 1024);
    const char *path = client->options.connect == NULL ? "/v1/ws?compress=true" : "/v1/ws";
    kl_buf_printf(&out,
        "GET %s HTTP/1.1\r\nHost: %s\r\nUser-Agent: kalam/%s\r\nUpgrade: "
        "websocket\r\nConnection: Upgrade\r\n"
        "Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: %s\r\n",
        ws->binary_path != NULL ? ws->binary_path : path, client->options.url.authority, KL_VERSION, key);
    for (const char *p = client->token; p && *p; p++) {
        if (*p <= ' ' || *p > '~') {
            kl_buf_deinit(&out);
            return kl_fail(err, KL_E_INVALID_CREDENTIALS, "the token contains invalid characters");
        }
    }
    if (client->token != NULL) {
        kl_buf_printf(&out, "Authorization: Bearer %s\r\n", client->token);
    }
    kl_buf_puts(&out, "\r\n");
    enum kl_rc rc = out.failed ? kl_fail(err, KL_E_TOO_LARGE, "the token is too long")
                               : kl_conn__write(&ws->conn, kl_buf_view(&out), deadline, err);
    kl_buf_deinit(&out);
    return rc;
}

/* Validates the response to the upgrade request. Returns KL_E_INVALID_CREDENTIALS for status 401 or 403. */
static enum kl_rc check_upgrade(const struct kl_http *http, const char *key, struct kl_err *err) {
    if (http->status == 401 || http->status == 403) {
        return kl_fail(err, KL_E_INVALID_CREDENTIALS,
            "the server rejected the WebSocket connection with HTTP status %d", http->status);
    }
    if (http->status != 101) {
        return kl_fail(
            err, KL_E_IO, "the server returned HTTP status %d instead of upgrading to WebSocket", http->status);
    }
    char want[29];
    KL_MUST(kl_ws_accept_key(kl_slice_str(key), want));
    if (!kl_slice_ieq_str(kl_http_header(http, "upgrade"), "websocket") ||
        !kl_slice_eq_str(kl_http_header(http, "sec-websocket-accept"), want)) {
        return kl_fail(err, KL_E_CORRUPT, "the server sent an invalid WebSocket handshake response");
    }
    return KL_OK;
}

/* Reads and validates the response to the upgrade request. Any bytes after it are WebSocket frames, and are kept in
 * ws->in. */
static enum kl_rc read_upgrade(struct kl_ws *ws, const char *key, int64_t deadline, struct kl_err *err) {
    struct kl_http http;
    kl_http_init(&http, 64 * 1024);
    enum kl_rc rc = KL_OK;
    while (rc == KL_OK && http.state != KL_HTTP_DONE) {
        char bytes[4096];
        size_t n = 0, used = 0;
        rc = kl_conn__read(&ws->conn, bytes, sizeof(bytes), deadline, &n, err);
        if (rc == KL_E_END) {
            rc = kl_http_end(&http, err);
            break;
        }
        if (rc == KL_OK) {
            rc = kl_http_feed(&http, kl_slice(bytes, n), &used, err);
        }
        if (rc == KL_OK) {
            kl_buf_append(&ws->in, bytes + used, n - used);
        }
    }
    if (rc == KL_OK) {
        rc = check_upgrade(&http, key, err);
    }
    kl_http_deinit(&http);
    return rc;
}

/* Waits for the server's first message, which must be auth_success. Returns KL_E_INVALID_CREDENTIALS if the server
 * rejects the token. */
static enum kl_rc await_auth(struct kl_ws *ws, struct kl_err *err) {
    struct kl_slice text;
    enum kl_rc rc = kl_ws_recv(ws, HANDSHAKE_MS, &text, err);
    if (rc != KL_OK) {
        return rc == KL_E_TIMEOUT ? kl_fail(err, KL_E_IO, "timed out waiting for WebSocket authentication") : rc;
    }
    json_t *root = kl_client__json_tree(text);
    const char *type = json_string_value(json_object_get(root, "type"));
    if (type != NULL && strcmp(type, "auth_error") == 0) {
        const char *message = json_string_value(json_object_get(root, "message"));
        rc = json_is_true(json_object_get(root, "retryable")) ? KL_E_IO : KL_E_INVALID_CREDENTIALS;
        kl_fail(err, rc, "%s", message ? message : "the server rejected the token");
    } else if (type == NULL || strcmp(type, "auth_success") != 0) {
        rc = kl_fail(err, KL_E_CORRUPT, "the server's first WebSocket message was not auth_success");
    }
    json_decref(root);
    return rc;
}

/* Makes one attempt to connect, upgrade to WebSocket and authenticate. */
static enum kl_rc open_one(struct kl_client *client, const char *binary_path, struct kl_ws **ret, struct kl_err *err) {
    struct kl_ws *ws = kl_xcalloc(1, sizeof(*ws));
    ws->binary_path = binary_path;
    kl_ws_parser_init(&ws->parser, MESSAGE_MAX);
    ws->parser.from_server = true;
    kl_buf_init(&ws->in, READ_BYTES);
    kl_buf_init(&ws->text, MESSAGE_MAX);
    ws->conn = (struct kl_conn){.fd = -1, .cancel_fd = -1};
    ws->last_in_ms = ws->last_out_ms = kl_clock_mono_ms();
    int64_t deadline = kl_client__deadline(HANDSHAKE_MS);
    uint8_t nonce[16];
    struct kl_buf key;
    kl_buf_init(&key, 64);
    kl_random_bytes(nonce, sizeof(nonce));
    kl_base64_encode(&key, kl_slice(nonce, sizeof(nonce)), false);
    kl_buf_putc(&key, '\0');
    enum kl_rc rc = kl_client__open(client, &ws->conn, err);
    if (rc == KL_OK) {
        rc = send_upgrade(ws, client, key.data, deadline, err);
    }
    if (rc == KL_OK) {
        rc = read_upgrade(ws, key.data, deadline, err);
    }
    kl_buf_deinit(&key);
    ws->closing = rc != KL_OK; /* do not send a close frame if the upgrade failed */
    if (rc == KL_OK && binary_path == NULL) {
        rc = await_auth(ws, err);
    }
    if (rc != KL_OK) {
        kl_ws_free(ws);
        return rc;
    }
    *ret = ws;
    return KL_OK;
}

enum kl_rc kl_ws__open_binary(struct kl_client *client, const char *path, struct kl_ws **ret, struct kl_err *err) {
    enum kl_rc rc = open_one(client, path, ret, err);
    for (size_t i = 0; i < client->options.n_others && (rc == KL_E_IO || rc == KL_E_END); i++) {
        kl_client__fail_over(client);
        rc = open_one(client, path, ret, err);
    }
    return rc;
}

enum kl_rc kl_ws_open(struct kl_client *client, struct kl_ws **ret, struct kl_err *err) {
    return kl_ws__open_binary(client, NULL, ret, err);
}

/* ---- messages ---- */

static enum kl_rc decompress_message(
    struct kl_ws *ws, struct kl_slice compressed, struct kl_slice *ret, struct kl_err *err) {
    kl_buf_clear(&ws->text);
    enum kl_rc rc = kl_gunzip(compressed, &ws->text);
    if (rc == KL_E_TOO_LARGE) {
        return kl_fail(err, rc, "the server sent a message that decompresses to more than 64 MiB");
    }
    if (rc != KL_OK) {
        return kl_fail(err, KL_E_CORRUPT, "the server sent a binary message that is not gzip");
    }
    *ret = kl_buf_view(&ws->text);
    return KL_OK;
}

/* Replies to the server's close frame, and returns KL_E_END. The payload is either empty, or a two-byte close code
 * followed by a reason. */
static enum kl_rc end_connection(struct kl_ws *ws, struct kl_slice payload, struct kl_err *err) {
    /* The server need not wait for the reply. */
    (void)send_frame(ws, KL_WS_CLOSE, kl_slice_head(payload, 2), SILENCE_MS, NULL);
    ws->closing = true;
    if (payload.len > 2) {
        return kl_fail(err, KL_E_END, "the server closed the connection: %.*s (%d)", (int)payload.len - 2,
            payload.ptr + 2, ws->parser.close_code);
    }
    return kl_fail(err, KL_E_END, "the server closed the connection (%d)", ws->parser.close_code);
}

/* Parses the buffered frames until a message is complete, which sets *ret_done, or the buffer is exhausted. Replies to
 * ping and close frames. */
static enum kl_rc parse_frames(struct kl_ws *ws, bool *ret_done, struct kl_slice *ret, struct kl_err *err) {
    for (;;) {
        struct kl_slice in = kl_slice_from(kl_buf_view(&ws->in), ws->used);
        enum kl_ws_event event = kl_ws_feed(&ws->parser, &in);
        struct kl_slice payload = kl_ws_payload(&ws->parser, event);
        ws->used = ws->in.len - in.len;
        switch (event) {
        case KL_WS_NEED_MORE:
            return KL_OK;
        case KL_WS_ON_TEXT:
            *ret = payload;
            *ret_done = true;
            return KL_OK;
        case KL_WS_ON_BINARY:
            *ret_done = true;
            *ret = payload;
            return ws->binary_path != NULL ? KL_OK : decompress_message(ws, payload, ret, err);
        case KL_WS_ON_PING:
            KL_TRY(send_frame(ws, KL_WS_PONG, payload, SILENCE_MS, err));
            break;
        case KL_WS_ON_PONG:
            break;
        case KL_WS_ON_CLOSE:
            return end_connection(ws, payload, err);
        case KL_WS_ON_TOO_LARGE:
            return kl_fail(err, KL_E_TOO_LARGE, "the server sent a message of more than 64 MiB");
        case KL_WS_ON_BAD:
            return kl_fail(err, KL_E_CORRUPT, "the server sent an invalid WebSocket frame: %s", ws->parser.reason);
        }
    }
}

static enum kl_rc read_more(struct kl_ws *ws, int64_t deadline, struct kl_err *err) {
    kl_buf_clear(&ws->in);
    ws->used = 0;
    KL_MUST(kl_buf_reserve(&ws->in, READ_BYTES));
    KL_TRY(kl_conn__read(&ws->conn, ws->in.data, READ_BYTES, deadline, &ws->in.len, err));
    ws->last_in_ms = kl_clock_mono_ms();
    return KL_OK;
}

enum kl_rc kl_ws_recv(struct kl_ws *ws, int timeout_ms, struct kl_slice *ret, struct kl_err *err) {
    int64_t end = timeout_ms < 0 ? INT64_MAX : kl_clock_mono_ms() + timeout_ms;
    for (;;) {
        bool done = false;
        KL_TRY(parse_frames(ws, &done, ret, err));
        if (done) {
            return KL_OK;
        }
        if (kl_clock_mono_ms() - ws->last_out_ms >= PING_MS) {
            KL_TRY(send_frame(ws, KL_WS_PING, KL_SLICE_NONE, SILENCE_MS, err));
        }
        int64_t deadline = KL_MIN(end, ws->last_out_ms + PING_MS);
        enum kl_rc rc = read_more(ws, deadline, err);
        int64_t now = kl_clock_mono_ms();
        if (rc == KL_E_TIMEOUT && now - ws->last_in_ms >= SILENCE_MS) {
            return kl_fail(err, KL_E_IO, "the server has not responded for %d seconds", SILENCE_MS / 1000);
        }
        if (rc != KL_OK && (rc != KL_E_TIMEOUT || now >= end)) {
            return rc;
        }
    }
}

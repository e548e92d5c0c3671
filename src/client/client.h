/* The client's side of the wire: SQL over HTTP/1.1 and live queries over WebSocket, plain or TLS.
 *
 * A kl_client holds one keep-alive connection, opened when first needed and opened again after it
 * was lost. Calls block up to the timeout of the options. A client, its replies and its live
 * queries belong to one thread; many clients may live in one process, one per thread or all in
 * one. Every size that the server decides has a limit.
 *
 * Failures: KL_E_IO the network, KL_E_TIMEOUT, KL_E_CANCELLED (cancel_fd became readable),
 * KL_E_CORRUPT bytes that are not what the protocol allows, KL_E_TOO_LARGE over a limit,
 * KL_E_INVALID_CREDENTIALS. A statement that the server refuses is no failure of the call: the
 * reply says so.
 *
 * A program that uses this library over TLS should ignore SIGPIPE. */
#ifndef KL_CLIENT_H
#define KL_CLIENT_H

#include "http/http.h"

#include <jansson.h>

/* ---- requests ---- */
struct kl_client;

struct kl_client_options {
    struct kl_url url;
    const struct kl_url *others; /* of the same database: when an address fails, the next one is used. Copied */
    size_t n_others;
    int connect_timeout_ms;    /* 0: 10 s, or 3 s at each of several addresses */
    int timeout_ms;            /* of a whole request; 0: none */
    int cancel_fd;             /* readable: the call in progress ends with KL_E_CANCELLED. -1: none */
    size_t max_response_bytes; /* 0: 256 MiB */
    /* Asked when a token is refused and cannot be refreshed: sets another one and returns true.
     * NULL: none. */
    bool (*renew)(struct kl_client *client, void *ctx);
    void *renew_ctx;
};

struct kl_client *kl_client_new(const struct kl_client_options *options);
/* Another connection of the same user, with a way of its own to another token. */
struct kl_client *kl_client_beside(
    const struct kl_client *client, bool (*renew)(struct kl_client *client, void *ctx), void *renew_ctx);
void kl_client_free(struct kl_client *client);                             /* NULL is allowed */
const struct kl_url *kl_client_url(const struct kl_client *client);        /* the address in use */
const struct kl_url *kl_client_remote_url(const struct kl_client *client); /* one of another machine, or NULL */
/* The bearer token of the requests that follow; copied; NULL for none. Forgets the refresh token.
 * */
void kl_client_set_token(struct kl_client *client, const char *token);
void kl_client_share_token(const struct kl_client *client, struct kl_client *with);
/* Another cancel_fd than that of the options, from its next connection on. */
void kl_client_set_cancel(struct kl_client *client, int cancel_fd);
/* Opens the connection when there is none. Not needed before a request. */
enum kl_rc kl_client_connect(struct kl_client *client, struct kl_err *err);
/* Closes the connection; the next request opens another. */
void kl_client_disconnect(struct kl_client *client);

struct kl_client_response {
    int status;
    struct kl_slice body; /* until the next request of this client */
};
/* One request. `json` is the body, NULL ptr for none. Any HTTP status is a success of the call. It
 * is sent once: an answer that never came back leaves open whether the server ran it. */
enum kl_rc kl_client_request(struct kl_client *client, const char *method, const char *path, struct kl_slice json,
    struct kl_client_response *ret, struct kl_err *err);
/* A POST that renews a refused token when that is possible (a refresh token when it has expired, else the options' way)
 * and is then sent once more, since it did not run. */
enum kl_rc kl_client_post(struct kl_client *client, const char *path, struct kl_slice json,
    struct kl_client_response *ret, struct kl_err *err);
/* The same with more headers, and an answer that may be server-sent events. */
struct kl_client_extras {
    const char *headers; /* lines that end with CRLF, Accept among them */
    /* Gets the text of each `data:` line as it comes. The response has no body then. */
    void (*take_event)(void *ctx, struct kl_slice data);
    void *ctx;
};
enum kl_rc kl_client_post_with(struct kl_client *client, const char *path, const struct kl_client_extras *extras,
    struct kl_slice json, struct kl_client_response *ret, struct kl_err *err);

/* POST /v1/api/auth/login; keeps the access and the refresh token. */
enum kl_rc kl_client_login(struct kl_client *client, const char *user, const char *password, struct kl_err *err);
/* The same by POST /v1/api/auth/exchange, with the code of an identity provider. */
enum kl_rc kl_client_exchange(struct kl_client *client, struct kl_slice json, struct kl_err *err);
/* POST /v1/api/auth/refresh with the refresh token of the login. */
enum kl_rc kl_client_refresh(struct kl_client *client, struct kl_err *err);
bool kl_client_can_refresh(const struct kl_client *client);

/* ---- SQL ---- */
struct kl_query {
    struct kl_slice sql;         /* UTF-8; one statement or several */
    struct kl_slice params_json; /* a JSON array, or empty */
    const char *namespace_id;    /* NULL: the server's default */
    const char *key;             /* Idempotency-Key: sent again, it does not run twice. NULL: none */
    bool reads;                  /* it may run twice: when the server is lost, the next address is asked */
    bool keep_transaction;       /* one that is open at the end stays so; not with files */
    const char *transaction_id;  /* the one to go on in, or NULL */
};

/* Owned by whoever asked; slices and json_t are the reply's. */
struct kl_reply {
    json_t *root;
    json_t *results; /* array of objects, maybe empty, never NULL */
    double took_ms;  /* on the server */
    int http_status;
    bool failed; /* the fields below are set */
    const char *code;
    const char *message;
    const char *hint; /* NULL when there is none */
    int position;     /* 1-based byte offset in the text that was sent; 0 unknown */
};

/* kl_client_post to /v1/api/sql. With a key, too, the next address is asked when the server is lost. */
enum kl_rc kl_client_query(
    struct kl_client *client, const struct kl_query *query, struct kl_reply *ret, struct kl_err *err);
/* The same for one statement with files: FILE('key') stands for each. They are read while they are sent.
 * KL_E_NOT_FOUND: there is no such file; nothing was sent. */
struct kl_client_file {
    const char *key, *path;
    const char *type; /* such as image/png; NULL: the server finds out */
};
enum kl_rc kl_client_query_files(struct kl_client *client, const struct kl_query *query,
    const struct kl_client_file *files, size_t n, struct kl_reply *ret, struct kl_err *err);
/* COPY .. FROM STDIN with rows for it. */
struct kl_copy_request {
    struct kl_slice sql;
    const char *namespace_id, *key; /* as above */
    uint64_t rows_before;           /* that earlier requests with this key brought */
    int percent;                    /* of all rows that will have come with these, for who watches; -1: not known */
    struct kl_slice rows;
};
enum kl_rc kl_client_copy(
    struct kl_client *client, const struct kl_copy_request *request, struct kl_reply *ret, struct kl_err *err);
void kl_reply_deinit(struct kl_reply *reply); /* zeroed ones too */
/* Reads the body of an answer; for those who speak HTTP themselves. */
enum kl_rc kl_reply_parse(struct kl_slice body, int http_status, struct kl_reply *ret, struct kl_err *err);

/* ---- files of other servers (fetch.c) ---- */
bool kl_url_is_web(const char *text); /* it begins with http:// or https:// */
#define KL_FETCH_MAX_BYTES ((size_t)256 << 30)
struct kl_fetch;
/* GET of any address. cancel_fd as in kl_client_options. */
enum kl_rc kl_fetch_open(const char *url, int cancel_fd, struct kl_fetch **ret, struct kl_err *err);
/* The next bytes, until the next call. KL_E_END: there are no more. */
enum kl_rc kl_fetch_next(struct kl_fetch *f, struct kl_slice *ret, struct kl_err *err);
void kl_fetch_close(struct kl_fetch *f);

/* ---- WebSocket, one message at a time ---- */
struct kl_ws;

/* GET /v1/ws with the client's token, until the server's auth_success. The connection is its own.
 * */
enum kl_rc kl_ws_open(struct kl_client *client, struct kl_ws **ret, struct kl_err *err);
void kl_ws_free(struct kl_ws *ws); /* says goodbye without waiting; NULL is allowed */
enum kl_rc kl_ws_send(struct kl_ws *ws, struct kl_slice text, struct kl_err *err);
/* The next message, unpacked when it was compressed, valid until the next call. Answers pings on
 * the way and sends its own, so that it must be called every few seconds. timeout_ms < 0: no end.
 * KL_E_TIMEOUT: none came, all is well; KL_E_END: the peer closed, err says with what reason. */
enum kl_rc kl_ws_recv(struct kl_ws *ws, int timeout_ms, struct kl_slice *ret, struct kl_err *err);

/* ---- a live query that survives its connection ---- */
struct kl_live_options {
    const char *id; /* NULL: one is made up */
    const char *sql;
    json_t *options; /* batch_size, last_rows, from; NULL: all rows first. Borrowed */
};

enum kl_live_kind {
    KL_LIVE_ACK,    /* schema; resync says that what was shown before is void */
    KL_LIVE_ROWS,   /* rows of the first state, or changed since `from`; `ready` on the last */
    KL_LIVE_INSERT, /* rows */
    KL_LIVE_UPDATE, /* rows, old_values */
    KL_LIVE_DELETE, /* old_values */
    KL_LIVE_LOST,   /* the connection is gone, message says why; it is being opened again */
};

/* Borrowed from the live query until its next call. */
struct kl_live_event {
    enum kl_live_kind kind;
    json_t *schema, *rows, *old_values;
    json_t *order; /* ACK: how rows are sorted, as in the message; NULL: they are not */
    bool ready, resync;
    const char *message;
};

struct kl_live;

/* Subscribes; the client must outlive it. */
enum kl_rc kl_live_start(
    struct kl_client *client, const struct kl_live_options *options, struct kl_live **ret, struct kl_err *err);
/* The next event. KL_E_TIMEOUT: none within timeout_ms (< 0: no end). Any other failure ends the
 * live query. */
enum kl_rc kl_live_next(struct kl_live *live, int timeout_ms, struct kl_live_event *ret, struct kl_err *err);
void kl_live_free(struct kl_live *live); /* unsubscribes; NULL is allowed */

#endif

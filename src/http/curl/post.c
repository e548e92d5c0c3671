/* The requests use libcurl's multi interface, and share a pool of connections.
 *
 * The address is checked when a socket is opened, because a name can resolve differently each time. It is checked again
 * before a request is sent, because a request that allows private addresses may have opened the connection. */
#include "http/curl/post.h"
#include "http/curl/internal.h"
#include "os/waits.h"

#include <netdb.h>
#include <poll.h>
#include <stdlib.h>

#define CONNECTIONS_MAX 512L /* size of the pool */
#define HEADER_BYTES_MAX (64u << 10)

struct kl_curl_multi {
    CURLM *multi; /* NULL until the first request */
    size_t count;
};

struct kl_curl_transfer {
    CURL *easy;
    struct curl_slist *headers;
    void (*done)(void *ctx, const struct kl_curl_result *result);
    void *ctx;
    bool allow_private, has_proxy, connected;
    struct kl_err rejection; /* reason why an address was rejected; the message is empty if none was */
    char error[CURL_ERROR_SIZE];
    size_t header_bytes, body_bytes;
    char body[KL_CURL_RESPONSE_MAX];
};

static bool allows(struct kl_curl_transfer *t, const char *address) {
    return t->has_proxy || kl_curl__check_address(address, t->allow_private, &t->rejection) == KL_OK;
}

static curl_socket_t on_open_socket(void *ctx, curlsocktype purpose, struct curl_sockaddr *to) {
    char address[NI_MAXHOST];
    if (getnameinfo(&to->addr, to->addrlen, address, sizeof(address), NULL, 0, NI_NUMERICHOST) != 0 ||
        !allows(ctx, address)) {
        return CURL_SOCKET_BAD;
    }
    return socket(to->family, to->socktype | SOCK_CLOEXEC, to->protocol);
}

static int on_connected(void *ctx, char *peer, char *local, int peer_port, int local_port) {
    struct kl_curl_transfer *t = ctx;
    t->connected = allows(t, peer);
    return t->connected ? CURL_PREREQFUNC_OK : CURL_PREREQFUNC_ABORT;
}

static size_t on_header(char *data, size_t size, size_t n, void *ctx) {
    struct kl_curl_transfer *t = ctx;
    t->header_bytes += size * n;
    return t->header_bytes <= HEADER_BYTES_MAX ? size * n : 0;
}

/* Stores the start of the body. Accepting fewer bytes than were received ends the transfer. */
static size_t on_body(char *data, size_t size, size_t n, void *ctx) {
    struct kl_curl_transfer *t = ctx;
    size_t accepted = KL_MIN(size * n, sizeof(t->body) - t->body_bytes);
    memcpy(t->body + t->body_bytes, data, accepted);
    t->body_bytes += accepted;
    return accepted;
}

/* Sets libcurl's options. Returns false if it rejects one, because the address checks depend on them. */
static bool set_options(struct kl_curl_transfer *t, const struct kl_curl_post *post) {
    bool ok = true;
#define SET(option, value) ok &= kl_curl__api.easy_setopt(t->easy, CURLOPT_##option, value) == CURLE_OK
    SET(URL, post->url);
    SET(HTTP_VERSION, (long)CURL_HTTP_VERSION_1_1);
    SET(NOSIGNAL, 1L);
    SET(PROXY, t->has_proxy ? post->proxy : "");
    SET(NOPROXY, "");
    SET(TIMEOUT_MS, (long)post->timeout_ms);
    SET(USERAGENT, "kalamdb/" KL_VERSION);
    SET(HTTPHEADER, t->headers);
    SET(POSTFIELDSIZE_LARGE, (curl_off_t)post->body.len);
    SET(POSTFIELDS, post->body.ptr);
    SET(ERRORBUFFER, t->error);
    SET(PRIVATE, t);
    SET(OPENSOCKETFUNCTION, on_open_socket);
    SET(OPENSOCKETDATA, t);
    SET(PREREQFUNCTION, on_connected);
    SET(PREREQDATA, t);
    SET(HEADERFUNCTION, on_header);
    SET(HEADERDATA, t);
    SET(WRITEFUNCTION, on_body);
    SET(WRITEDATA, t);
#undef SET
    /* Without this option, which older versions lack, ending a request waits for its name lookup. */
    kl_curl__api.easy_setopt(t->easy, CURLOPT_QUICK_EXIT, 1L);
    return ok;
}

static void free_transfer(struct kl_curl_transfer *t) {
    kl_curl__api.easy_cleanup(t->easy);
    kl_curl__api.slist_free_all(t->headers);
    free(t);
}

struct kl_curl_multi *kl_curl_multi_new(void) {
    return kl_xcalloc(1, sizeof(struct kl_curl_multi));
}

void kl_curl_multi_free(struct kl_curl_multi *m) {
    KL_ASSERT(m->count == 0);
    if (m->multi != NULL) {
        kl_curl__api.multi_cleanup(m->multi);
    }
    free(m);
}

size_t kl_curl_multi_count(const struct kl_curl_multi *m) { return m->count; }

enum kl_rc kl_curl_multi_post(
    struct kl_curl_multi *m, const struct kl_curl_post *post, struct kl_curl_transfer **ret, struct kl_err *err) {
    if (m->multi == NULL) {
        KL_TRY(kl_curl__load_curl(err));
        m->multi = kl_curl__api.multi_init();
        kl_curl__api.multi_setopt(m->multi, CURLMOPT_MAXCONNECTS, CONNECTIONS_MAX);
    }
    struct kl_curl_transfer *t = kl_xmalloc(sizeof(*t));
    *t = (struct kl_curl_transfer){.easy = kl_curl__api.easy_init(),
        .headers = kl_curl__headers(post->headers, post->n_headers),
        .done = post->done,
        .ctx = post->ctx,
        .allow_private = post->allow_private,
        .has_proxy = post->proxy != NULL && post->proxy[0] != '\0'};
    if (t->easy == NULL || t->headers == NULL || !set_options(t, post) ||
        kl_curl__api.multi_add_handle(m->multi, t->easy) != CURLM_OK) {
        free_transfer(t);
        return kl_fail(err, KL_E_IO, "libcurl could not start the request");
    }
    m->count++;
    *ret = t;
    return KL_OK;
}

void kl_curl_multi_cancel(struct kl_curl_multi *m, struct kl_curl_transfer *t) {
    kl_curl__api.multi_remove_handle(m->multi, t->easy);
    m->count--;
    free_transfer(t);
}

/* Passes the result of a finished transfer to its callback. A final status counts even if the body is incomplete. */
static void report(struct kl_curl_transfer *t, CURLcode code) {
    long status = 0;
    curl_off_t retry_after_s = 0;
    kl_curl__api.easy_getinfo(t->easy, CURLINFO_RESPONSE_CODE, &status);
    kl_curl__api.easy_getinfo(t->easy, CURLINFO_RETRY_AFTER, &retry_after_s);
    struct kl_curl_result result = {.status = status >= 200 ? (int)status : 0,
        .connected = t->connected,
        .timed_out = t->connected && code == CURLE_OPERATION_TIMEDOUT,
        .retry_after_s = KL_MAX(retry_after_s, (curl_off_t)0),
        .body = kl_slice(t->body, t->body_bytes),
        .error = t->error[0] != '\0' ? t->error : kl_curl__api.easy_strerror(code)};
    if (!t->connected && t->rejection.msg[0] != '\0') {
        result.error = t->rejection.msg;
    }
    t->done(t->ctx, &result);
}

void kl_curl_multi_wait(struct kl_curl_multi *m, int fd, int timeout_ms) {
    KL_ASSERT_MAY_CALL_REMOTE();
    if (m->count == 0) {
        poll(&(struct pollfd){.fd = fd, .events = POLLIN}, 1, timeout_ms);
        return;
    }
    int remaining;
    kl_curl__api.multi_poll(m->multi, &(struct curl_waitfd){.fd = fd, .events = CURL_WAIT_POLLIN}, 1, timeout_ms, NULL);
    kl_curl__api.multi_perform(m->multi, &remaining);
    for (CURLMsg *message; (message = kl_curl__api.multi_info_read(m->multi, &remaining)) != NULL;) {
        void *transfer;
        kl_curl__api.easy_getinfo(message->easy_handle, CURLINFO_PRIVATE, &transfer);
        report(transfer, message->data.result);
        kl_curl_multi_cancel(m, transfer);
    }
}

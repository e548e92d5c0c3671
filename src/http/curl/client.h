/* The HTTP and HTTPS client with which the server calls other services: object stores and identity providers.
 *
 * Redirects are optional, other protocols are disabled, and certificates are verified. Calls block, so they must
 * not be made on an event loop. They can be made concurrently from any other threads. */
#ifndef KL_HTTP_CURL_CLIENT_H
#define KL_HTTP_CURL_CLIENT_H

#include "base/base.h"

/* A client that keeps connections open between requests. It opens none, and does not load libcurl, until the first
 * request. */
struct kl_curl;
/* Creates a client. The caller frees it with kl_curl_free. */
struct kl_curl *kl_curl_new(void);
void kl_curl_free(struct kl_curl *w); /* Closes the client's idle connections and frees it. Accepts NULL. */

struct kl_curl_header {
    const char *name, *value;
};
struct kl_curl_request {
    const char *method, *url;
    const struct kl_curl_header *headers;
    size_t n_headers;
    uint64_t body_bytes;    /* size of the request body, for PUT and POST */
    bool no_proxy;          /* never use a proxy; if false, the proxy environment variables apply */
    unsigned max_redirects; /* 0 returns a redirect as the response; an HTTPS `url` never leads to HTTP */
    int64_t connect_timeout_ms;
    int64_t stall_timeout_ms; /* how long the transfer may go without sending or receiving a byte */
    const struct kl_deadline *until;
    /* Reads up to `n` bytes of the request body, starting at offset `at`. The same range may be read more than once. */
    enum kl_rc (*read)(void *ctx, void *to, size_t n, uint64_t at, size_t *ret_n, struct kl_err *err);
    /* Called for each response header. May be NULL. */
    void (*header)(void *ctx, struct kl_slice name, struct kl_slice value);
    enum kl_rc (*write)(void *ctx, int status, struct kl_slice bytes, struct kl_err *err);
    /* Called periodically while the request waits. An error aborts the request and is returned. May be NULL. */
    enum kl_rc (*check)(void *ctx, struct kl_err *err);
    void *ctx;
};
/* Sends a request once, without retrying. Returns KL_OK if a response with any status was received, and KL_E_AGAIN if
 * the request failed in a way that a retry may fix. An error from `read` or `write` aborts the request and is returned.
 * *ret_status is always set, and is 0 if no response was started. */
enum kl_rc kl_curl_send(struct kl_curl *w, const struct kl_curl_request *r, int *ret_status, struct kl_err *err);

/* A request for a small JSON document, which is held in memory. */
struct kl_curl_document {
    const char *url;
    struct kl_slice form;      /* URL-encoded fields to POST; if empty, the request is a GET */
    const char *authorization; /* value of the Authorization header, or NULL */
    struct kl_deadline until;  /* deadline and cancellation signal of the request; a deadline is required */
};
/* Sends the request once, and appends the response body to `out` regardless of its status. Returns KL_E_TOO_LARGE if
 * the body exceeds the limit of `out`. */
enum kl_rc kl_curl_fetch(
    struct kl_curl *w, const struct kl_curl_document *d, int *ret_status, struct kl_buf *out, struct kl_err *err);

/* Returns whether `url` is an http:// or https:// URL whose host is localhost, 127.0.0.1 or [::1]. */
bool kl_curl_is_loopback(struct kl_slice url);

#endif

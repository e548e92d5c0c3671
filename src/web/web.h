/* Requests of the server to other services, over HTTP and HTTPS: object stores, identity providers.
 *
 * Redirects are not followed, other protocols cannot be reached, certificates are checked. Calls block: never on a
 * loop. Any thread, several at a time. */
#ifndef KL_WEB_H
#define KL_WEB_H

#include "base/base.h"

/* Keeps connections open between requests. Costs nothing before the first one. */
struct kl_web;
struct kl_web *kl_web_new(void);
void kl_web_free(struct kl_web *w); /* accepts NULL */

struct kl_web_header {
    const char *name, *value;
};
struct kl_web_request {
    const char *method, *url;
    const struct kl_web_header *headers;
    size_t n_headers;
    uint64_t body_bytes; /* of PUT and POST */
    bool no_proxy;       /* otherwise the environment decides */
    int64_t connect_timeout_ms;
    int64_t stall_timeout_ms; /* without a byte in either direction */
    const struct kl_until *until;
    /* Up to n bytes of the body from offset `at`. It may be read more than once. */
    enum kl_rc (*read)(void *ctx, void *to, size_t n, uint64_t at, size_t *ret_n, struct kl_err *err);
    void (*header)(void *ctx, struct kl_slice name, struct kl_slice value); /* of the answer; or NULL */
    enum kl_rc (*write)(void *ctx, int status, struct kl_slice bytes, struct kl_err *err);
    void *ctx;
};
/* One attempt. KL_OK: an answer of any status. KL_E_AGAIN: none, and another attempt may get one. An error of `read` or
 * `write` ends the request and is returned. *ret_status is set also then; 0 before an answer has begun. */
enum kl_rc kl_web_send(struct kl_web *w, const struct kl_web_request *r, int *ret_status, struct kl_err *err);

/* The same for small JSON documents, which are held in memory. */
struct kl_web_document {
    const char *url;
    struct kl_slice form;      /* URL-encoded fields to POST; empty: GET */
    const char *authorization; /* or NULL */
    struct kl_until until;     /* with a deadline */
};
/* Appends the answer, of whatever status. KL_E_TOO_LARGE past the limit of `out`. */
enum kl_rc kl_web_fetch(
    struct kl_web *w, const struct kl_web_document *d, int *ret_status, struct kl_buf *out, struct kl_err *err);

/* An http:// or https:// address whose host is localhost, 127.0.0.1 or [::1]. */
bool kl_web_is_loopback(struct kl_slice url);

#endif

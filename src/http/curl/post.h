/* Concurrent POST requests to URLs that are not trusted. One thread drives all requests of a client, and no function
 * except kl_curl_multi_wait blocks. */
#ifndef KL_HTTP_CURL_POST_H
#define KL_HTTP_CURL_POST_H

#include "http/curl/client.h"

#define KL_CURL_RESPONSE_MAX 4096 /* the rest of a response's body is not read */

/* Validates a URL without resolving its host name. It must be https:// and must not name a private address, unless
 * `allow_private` is set. Link-local addresses are always rejected. Errors do not quote the path. Loads libcurl. */
enum kl_rc kl_curl_check_url(const char *url, bool allow_private, struct kl_err *err);

struct kl_curl_result {
    int status;            /* 0 if no response was received */
    bool connected;        /* a connection was established */
    bool timed_out;        /* a connection was established, but the response did not arrive in time */
    int64_t retry_after_s; /* value of the Retry-After header, or 0 */
    struct kl_slice body;
    const char *error; /* reason why status is 0 */
};
struct kl_curl_post {
    const char *url;
    const char *proxy;  /* NULL or empty for a direct connection; the environment is ignored */
    bool allow_private; /* every address is checked before it is used, unless there is a proxy */
    const struct kl_curl_header *headers;
    size_t n_headers;
    struct kl_slice body; /* borrowed until the request ends; the other strings are copied */
    int64_t timeout_ms;
    /* Called once by kl_curl_multi_wait, unless the request is canceled. The transfer is freed afterward. */
    void (*done)(void *ctx, const struct kl_curl_result *result);
    void *ctx;
};

struct kl_curl_multi;
struct kl_curl_transfer;
/* Creates a client, which does not load libcurl until the first request. */
struct kl_curl_multi *kl_curl_multi_new(void);
/* Frees a client that has no requests in progress. */
void kl_curl_multi_free(struct kl_curl_multi *m);
/* Returns the number of requests in progress. */
size_t kl_curl_multi_count(const struct kl_curl_multi *m);
/* Starts a request. The client owns *ret. */
enum kl_rc kl_curl_multi_post(
    struct kl_curl_multi *m, const struct kl_curl_post *post, struct kl_curl_transfer **ret, struct kl_err *err);
/* Aborts and frees a request without calling its callback. */
void kl_curl_multi_cancel(struct kl_curl_multi *m, struct kl_curl_transfer *t);
/* Waits until a request can progress, `fd` is readable or the timeout expires, and then advances the requests. */
void kl_curl_multi_wait(struct kl_curl_multi *m, int fd, int timeout_ms);

#endif

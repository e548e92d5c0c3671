/* Exposes an HTTP download as a descriptor that can be read like a pipe. A background thread fetches the body and
 * writes it to a socket pair. */
#include "cli/copy/internal.h"
#include "http/curl/client.h"

#include <pthread.h>
#include <stdlib.h>
#include <sys/socket.h>
#include <unistd.h>

#define REDIRECTS_MAX 5
#define STALL_MS 30000
#define BYTES_MAX ((uint64_t)256 << 30)

/* The download thread owns the fields until it is joined, except for `is_abandoned`. */
struct kl_copy_download {
    char *url;
    pthread_t thread;
    int to;
    uint64_t bytes;
    _Atomic bool is_abandoned;
    enum kl_rc rc;
    struct kl_err err;
};

bool kl_cli__is_web_url(const char *text) {
    return strncasecmp(text, "http://", 7) == 0 || strncasecmp(text, "https://", 8) == 0;
}

static enum kl_rc check_status(int status, struct kl_err *err) {
    return status == 200 ? KL_OK : kl_fail(err, KL_E_IO, "the server returned HTTP status %d", status);
}

/* Forwards a part of the response to the reader, and blocks while the reader is behind. */
static enum kl_rc forward_body(void *ctx, int status, struct kl_slice bytes, struct kl_err *err) {
    struct kl_copy_download *d = ctx;
    KL_TRY(check_status(status, err));
    d->bytes += bytes.len;
    if (d->bytes > BYTES_MAX) {
        return kl_fail(err, KL_E_TOO_LARGE, "the file is larger than 256 GiB");
    }
    for (ssize_t n; bytes.len > 0 && (n = send(d->to, bytes.ptr, bytes.len, MSG_NOSIGNAL)) > 0;) {
        bytes = kl_slice_from(bytes, (size_t)n);
    }
    return bytes.len == 0 ? KL_OK : kl_fail(err, KL_E_CANCELLED, "interrupted");
}

/* Runs the download thread, which closes its socket after it has stored the outcome. */
static void *run_download(void *arg) {
    struct kl_copy_download *d = arg;
    struct kl_curl *client = kl_curl_new();
    const struct kl_curl_request request = {.method = "GET",
        .url = d->url,
        .no_proxy = kl_curl_is_loopback(kl_slice_str(d->url)),
        .max_redirects = REDIRECTS_MAX,
        .connect_timeout_ms = STALL_MS,
        .stall_timeout_ms = STALL_MS,
        .until = &(struct kl_deadline){.cancelled = &d->is_abandoned},
        .write = forward_body,
        .ctx = d};
    int status;
    d->rc = kl_curl_send(client, &request, &status, &d->err);
    if (d->rc == KL_OK) {
        d->rc = check_status(status, &d->err);
    }
    kl_curl_free(client);
    close(d->to);
    return NULL;
}

enum kl_rc kl_copy__download(const char *url, int *ret_fd, struct kl_copy_download **ret, struct kl_err *err) {
    int ends[2];
    const char *host = strstr(url, "://") + 3;
    if (memchr(host, '@', strcspn(host, "/?#")) != NULL) { /* messages contain the URL */
        return kl_fail(err, KL_E_INVALID_INPUT, "the URL must not contain a user name or password");
    }
    if (socketpair(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC, 0, ends) != 0) {
        return kl_fail(err, KL_E_IO, "could not create a socket pair: out of file descriptors");
    }
    struct kl_copy_download *d = kl_xcalloc(1, sizeof(*d));
    d->url = kl_xstrdup(url);
    d->to = ends[1];
    KL_MUST(pthread_create(&d->thread, NULL, run_download, d) == 0);
    *ret_fd = ends[0];
    *ret = d;
    return KL_OK;
}

enum kl_rc kl_copy__download_end(struct kl_copy_download *d, struct kl_err *err) {
    d->is_abandoned = err == NULL;
    pthread_join(d->thread, NULL);
    enum kl_rc rc = d->rc == KL_E_AGAIN ? KL_E_IO : d->rc;
    if (rc != KL_OK && err != NULL) {
        *err = d->err;
        err->rc = rc;
        kl_err_prefix(err, "%.200s", d->url);
    }
    free(d->url);
    free(d);
    return rc;
}

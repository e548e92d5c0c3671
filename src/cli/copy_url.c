/* Exposes an HTTP download as a descriptor that can be read like a pipe. A background thread fetches the body and
 * writes it to a socket pair. */
#include "cli/copy.h"

#include <pthread.h>
#include <stdlib.h>
#include <sys/socket.h>
#include <unistd.h>

struct kl_copy_download {
    struct kl_curl *fetch;
    pthread_t thread;
    int to;
    enum kl_rc rc; /* outcome of the download; owned by the download thread until it is joined */
    struct kl_err err;
};

static bool send_all(int fd, struct kl_slice bytes) {
    ssize_t n = 0;
    while (bytes.len > 0 && (n = send(fd, bytes.ptr, bytes.len, MSG_NOSIGNAL)) > 0) {
        bytes = kl_slice_from(bytes, (size_t)n);
    }
    return bytes.len == 0;
}

static void *run_download(void *arg) {
    struct kl_copy_download *d = arg;
    struct kl_slice bytes;
    while ((d->rc = kl_fetch_next(d->fetch, &bytes, &d->err)) == KL_OK && send_all(d->to, bytes)) {
    }
    close(d->to);
    return NULL;
}

enum kl_rc kl_copy__download(const char *url, int *ret_fd, struct kl_copy_download **ret, struct kl_err *err) {
    struct kl_curl *fetch;
    int ends[2];
    KL_TRY(kl_fetch_open(url, kl_cli__interrupt_fd(), &fetch, err));
    if (socketpair(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC, 0, ends) != 0) {
        kl_fetch_close(fetch);
        return kl_fail(err, KL_E_IO, "could not create a socket pair: out of file descriptors");
    }
    struct kl_copy_download *d = kl_xcalloc(1, sizeof(*d));
    d->fetch = fetch;
    d->to = ends[1];
    KL_ASSERT(pthread_create(&d->thread, NULL, run_download, d) == 0);
    *ret_fd = ends[0];
    *ret = d;
    return KL_OK;
}

enum kl_rc kl_copy__download_end(struct kl_copy_download *d, struct kl_err *err) {
    pthread_join(d->thread, NULL);
    enum kl_rc rc = d->rc == KL_E_END ? KL_OK : d->rc;
    if (rc != KL_OK && err != NULL) {
        *err = d->err;
    }
    kl_fetch_close(d->fetch);
    free(d);
    return rc;
}

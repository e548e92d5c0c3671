#include "crypto/pipe.h"
#include "os/os.h"

#include <errno.h>
#include <fcntl.h>
#include <poll.h>
#include <stdlib.h>
#include <sys/eventfd.h>
#include <sys/stat.h>
#include <unistd.h>

struct kl_crypto_pipe {
    int file, pipe;
    int stop; /* an eventfd, because a library that has failed may not close the pipe */
    struct kl_crypto_key key;
    pthread_t thread;
    int error; /* errno of the first failure; this field and the next belong to the thread while it runs */
    char step[64 << 10];
};

/* Keeps reading after a failure, so that the library never blocks. */
static void *drain(void *arg) {
    struct kl_crypto_pipe *p = arg;
    struct pollfd events[] = {{.fd = p->stop, .events = POLLIN}, {.fd = p->pipe, .events = POLLIN}};
    struct kl_crypto_writer w;
    kl_crypto_writer_init(&w, p->file, &p->key);
    while (events[0].revents == 0) {
        poll(events, KL_LEN(events), -1);
        for (ssize_t n; (n = read(p->pipe, p->step, sizeof(p->step))) > 0;) {
            if (p->error == 0 && !kl_crypto_write(&w, kl_slice(p->step, (size_t)n))) {
                p->error = errno;
            }
        }
    }
    if (p->error == 0 && !kl_crypto_writer_finish(&w)) {
        p->error = errno;
    }
    kl_crypto_writer_deinit(&w);
    return NULL;
}

static void free_pipe(struct kl_crypto_pipe *p) {
    const int fds[] = {p->file, p->pipe, p->stop};
    for (size_t i = 0; i < KL_LEN(fds); i++) {
        if (fds[i] >= 0) {
            close(fds[i]);
        }
    }
    explicit_bzero(&p->key, sizeof(p->key));
    free(p);
}

enum kl_rc kl_crypto_pipe_start(const char *path, struct kl_crypto_pipe **ret, struct kl_err *err) {
    struct kl_crypto_pipe *p = kl_xcalloc(1, sizeof(*p));
    kl_crypto_key_generate(&p->key);
    p->pipe = -1;
    p->stop = eventfd(0, EFD_CLOEXEC);
    p->file = open(path, O_RDWR | O_CREAT | O_EXCL | O_CLOEXEC, 0600);
    if (p->stop >= 0 && p->file >= 0 && unlink(path) == 0 && mkfifo(path, 0600) == 0) {
        p->pipe = open(path, O_RDWR | O_NONBLOCK | O_CLOEXEC);
    }
    int error = p->pipe < 0 ? errno : kl_thread_start(&p->thread, drain, p);
    if (error != 0) {
        free_pipe(p);
        return kl_fail(err, KL_E_IO, "cannot create \"%s\": %s", path, strerror(error));
    }
    *ret = p;
    return KL_OK;
}

enum kl_rc kl_crypto_pipe_stop(struct kl_crypto_pipe *p, struct kl_crypto_reader **ret, struct kl_err *err) {
    enum kl_rc rc;
    eventfd_write(p->stop, 1);
    pthread_join(p->thread, NULL);
    if (p->error != 0) {
        rc = kl_fail(err, KL_E_IO, "cannot write a temporary file: %s", strerror(p->error));
    } else {
        rc = kl_crypto_reader_new(p->file, &p->key, KL_CRYPTO_OBJECT, ret, err);
        p->file = -1;
    }
    free_pipe(p);
    return rc;
}

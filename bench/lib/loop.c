/* Implements the epoll loop declared in loop.h. */
#include "loop.h"
#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include <sys/epoll.h>
#include <sys/resource.h>
#include <sys/socket.h>
#include <time.h>
#include <unistd.h>

#define IN_SIZE (2 << 20)
#define EVENTS_MAX 1024
#define OTHER_FILES 128

void kl_bench_loop_init(struct kl_bench_loop *l, unsigned connections) {
    struct rlimit r;
    getrlimit(RLIMIT_NOFILE, &r);
    rlim_t needed = connections + OTHER_FILES;
    if (r.rlim_cur < needed) {
        r.rlim_cur = needed;
        r.rlim_max = r.rlim_max < needed ? needed : r.rlim_max;
        if (setrlimit(RLIMIT_NOFILE, &r) != 0) {
            kl_bench_die("%u connections need %llu open files, more than `ulimit -Hn` allows", connections,
                (unsigned long long)needed);
        }
    }
    *l = (struct kl_bench_loop){.ep = epoll_create1(EPOLL_CLOEXEC), .in = kl_bench_alloc(IN_SIZE)};
    if (l->ep < 0) {
        kl_bench_die("epoll_create1: %s", strerror(errno));
    }
}

void kl_bench_loop_add(struct kl_bench_loop *l, struct kl_bench_conn *c, int fd,
    size_t (*consume)(struct kl_bench_conn *c, const char *in, size_t len)) {
    *c = (struct kl_bench_conn){.fd = fd, .consume = consume};
    kl_bench_set_nonblocking(fd);
    struct epoll_event e = {.events = EPOLLIN, .data.ptr = c};
    if (epoll_ctl(l->ep, EPOLL_CTL_ADD, fd, &e) != 0) {
        kl_bench_die("epoll_ctl: %s", strerror(errno));
    }
}

static void save_partial(struct kl_bench_conn *c, const char *rest, size_t len) {
    if (len != c->partial_len) {
        free(c->partial);
        c->partial = len > 0 ? kl_bench_alloc(len) : NULL;
        c->partial_len = (uint32_t)len;
    }
    if (len > 0) {
        memcpy(c->partial, rest, len);
    }
}

/* Reads new data after the connection's incomplete message, passes both to the callback, and saves what is not
 * consumed. */
static void on_readable(struct kl_bench_loop *l, struct kl_bench_conn *c) {
    if (c->partial_len > 0) {
        memcpy(l->in, c->partial, c->partial_len);
    }
    ssize_t n = recv(c->fd, l->in + c->partial_len, IN_SIZE - c->partial_len, 0);
    if (n < 0 && errno == EAGAIN) {
        return;
    }
    if (n <= 0 && c->on_close != NULL) {
        close(c->fd);
        c->fd = -1;
        save_partial(c, NULL, 0);
        c->on_close(c);
        return;
    }
    if (n <= 0) {
        kl_bench_die("the server closed a connection%s%s", n < 0 ? ": " : "", n < 0 ? strerror(errno) : "");
    }
    size_t len = c->partial_len + (size_t)n, used = c->consume(c, l->in, len);
    if (len - used == IN_SIZE) {
        kl_bench_die("a message exceeds %d bytes", IN_SIZE);
    }
    save_partial(c, l->in + used, len - used);
}

void kl_bench_loop_poll(struct kl_bench_loop *l, uint64_t timeout_ns) {
    struct epoll_event events[EVENTS_MAX];
    struct timespec t = {.tv_sec = (time_t)(timeout_ns / 1000000000), .tv_nsec = (long)(timeout_ns % 1000000000)};
    int n = epoll_pwait2(l->ep, events, EVENTS_MAX, &t, NULL);
    if (n < 0 && errno != EINTR) {
        kl_bench_die("epoll_pwait2: %s", strerror(errno));
    }
    for (int i = 0; i < n; i++) {
        on_readable(l, events[i].data.ptr);
    }
}

void kl_bench_loop_run(struct kl_bench_loop *l, uint64_t ms) {
    uint64_t now, end = kl_bench_now_ns() + ms * 1000000;
    while ((now = kl_bench_now_ns()) < end) {
        kl_bench_loop_poll(l, end - now);
    }
}

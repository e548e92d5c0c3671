/* Baseline for fan-out: the highest delivery rate that a server can reach on this machine. It sends each event to each
 * subscriber with one plain write, and does nothing else. It implements just enough of WebSocket for kl_fanout, so that
 * the same client receives the same bytes as from KalamDB.
 *
 * The subscribers are divided among --threads threads. A publisher sends each event as a line of JSON. The event is
 * added to a ring buffer that all threads read, and is acknowledged immediately with an empty line while the deliveries
 * proceed. The ring is bounded, so a publisher that is too fast has to wait.
 *
 * The program prints "port=N" and runs until it is killed. */
#include "options.h"
#include "ws.h"
#include <arpa/inet.h>
#include <errno.h>
#include <netinet/tcp.h>
#include <pthread.h>
#include <stdatomic.h>
#include <stdlib.h>
#include <string.h>
#include <sys/epoll.h>
#include <sys/eventfd.h>
#include <sys/resource.h>
#include <sys/socket.h>
#include <unistd.h>

#define THREADS_MAX 64
#define RING 64
#define EVENT_MAX 1024
#define IN_SIZE 4096

struct thread {
    int ep, wake;
    _Atomic uint64_t sent; /* number of events delivered to all of this thread's subscribers */
    unsigned n_subscribers;
    int *subscribers;
};

struct conn {
    int fd;
    bool upgraded, subscribed;
};

static struct thread threads[THREADS_MAX];
static unsigned n_threads = 2;
static struct {
    char frame[EVENT_MAX];
    size_t len;
} ring[RING];
static _Atomic uint64_t published;

/* Writes an unmasked text frame, as a server sends it, and returns its size. */
static size_t put_frame(char *out, const char *text, size_t len) {
    size_t at = 2;
    if (len > EVENT_MAX - 4) {
        kl_bench_die("an event of %zu bytes is too long", len);
    }
    out[0] = (char)(0x80 | KL_WS_TEXT);
    out[1] = (char)(len < 126 ? len : 126);
    if (len >= 126) {
        out[at++] = (char)(len >> 8);
        out[at++] = (char)len;
    }
    memcpy(out + at, text, len);
    return at + len;
}

static void send_text(int fd, const char *text) {
    char frame[EVENT_MAX];
    kl_bench_send(fd, frame, put_frame(frame, text, strlen(text)));
}

static void deliver(struct thread *t) {
    uint64_t sent = t->sent;
    for (; sent < atomic_load(&published); atomic_store(&t->sent, ++sent)) {
        for (unsigned i = 0; i < t->n_subscribers; i++) {
            kl_bench_send(t->subscribers[i], ring[sent % RING].frame, ring[sent % RING].len);
        }
    }
}

/* Adds an event to the ring, waiting for a free slot if necessary. Then wakes the other threads, acknowledges the
 * event, and delivers it to the calling thread's subscribers. */
static void publish(struct thread *own, struct conn *c, const char *text, size_t len) {
    uint64_t n = published, one = 1;
    for (unsigned i = 0; i < n_threads; i++) {
        while (n - atomic_load(&threads[i].sent) >= RING) {
            if (&threads[i] == own) {
                deliver(own);
            } else {
                usleep(10);
            }
        }
    }
    ring[n % RING].len = put_frame(ring[n % RING].frame, text, len);
    atomic_store(&published, n + 1);
    for (unsigned i = 0; i < n_threads; i++) {
        if (&threads[i] != own && write(threads[i].wake, &one, sizeof(one)) != sizeof(one)) {
            kl_bench_die("eventfd: %s", strerror(errno));
        }
    }
    kl_bench_send(c->fd, "\n", 1);
    deliver(own);
}

/* Handles an event to publish, an upgrade request or a subscription. Assumes that each read returns exactly one
 * message, because kl_fanout sends small messages and waits for each response. */
static void on_message(struct thread *t, struct conn *c, const char *in, size_t len) {
    if (in[0] == '{' && in[len - 1] == '\n') {
        publish(t, c, in, len - 1);
    } else if (!c->upgraded) {
        static const char upgraded[] = "HTTP/1.1 101 Switching Protocols\r\n\r\n";
        c->upgraded = true;
        kl_bench_send(c->fd, upgraded, sizeof(upgraded) - 1);
        send_text(c->fd, "{\"type\":\"auth_success\"}");
    } else if (!c->subscribed) {
        c->subscribed = true;
        t->subscribers = realloc(t->subscribers, (t->n_subscribers + 1) * sizeof(int));
        if (t->subscribers == NULL) {
            kl_bench_die("out of memory");
        }
        t->subscribers[t->n_subscribers++] = c->fd;
        send_text(c->fd, "{\"type\":\"subscription_ack\"}");
    }
}

static void on_close(struct thread *t, struct conn *c) {
    for (unsigned i = 0; i < t->n_subscribers; i++) {
        if (t->subscribers[i] == c->fd) {
            t->subscribers[i] = t->subscribers[--t->n_subscribers];
            break;
        }
    }
    close(c->fd);
    free(c);
}

/* Thread function: handles messages from the thread's connections, and delivers new events when woken. */
static void *run(void *arg) {
    struct thread *t = arg;
    struct epoll_event events[256];
    char in[IN_SIZE];
    uint64_t woken;
    for (;;) {
        int n = epoll_wait(t->ep, events, 256, -1);
        for (int i = 0; i < n; i++) {
            struct conn *c = events[i].data.ptr;
            if (c == NULL) {
                if (read(t->wake, &woken, sizeof(woken)) == sizeof(woken)) {
                    deliver(t);
                }
                continue;
            }
            ssize_t len = recv(c->fd, in, sizeof(in), 0);
            if (len > 0) {
                on_message(t, c, in, (size_t)len);
            } else if (len == 0 || errno != EAGAIN) {
                on_close(t, c);
            }
        }
    }
    return NULL;
}

static void start(struct thread *t) {
    struct epoll_event e = {.events = EPOLLIN};
    pthread_t id;
    t->ep = epoll_create1(EPOLL_CLOEXEC);
    t->wake = eventfd(0, EFD_CLOEXEC);
    if (t->ep < 0 || t->wake < 0 || epoll_ctl(t->ep, EPOLL_CTL_ADD, t->wake, &e) != 0 ||
        pthread_create(&id, NULL, run, t) != 0) {
        kl_bench_die("cannot start a thread: %s", strerror(errno));
    }
}

static int listen_on_free_port(void) {
    int fd = socket(AF_INET, SOCK_STREAM | SOCK_CLOEXEC, 0);
    struct sockaddr_in addr = {.sin_family = AF_INET};
    socklen_t len = sizeof(addr);
    addr.sin_addr.s_addr = htonl(INADDR_LOOPBACK);
    if (fd < 0 || bind(fd, (struct sockaddr *)&addr, sizeof(addr)) != 0 || listen(fd, 4096) != 0 ||
        getsockname(fd, (struct sockaddr *)&addr, &len) != 0) {
        kl_bench_die("cannot listen: %s", strerror(errno));
    }
    printf("port=%d\n", ntohs(addr.sin_port));
    fflush(stdout);
    return fd;
}

int main(int argc, char **argv) {
    static const struct kl_bench_option options[] = {KL_BENCH_INT("threads", &n_threads, 1, THREADS_MAX), {0}};
    kl_bench_options(argc, argv, options);
    int on = 1;
    for (unsigned i = 0; i < n_threads; i++) {
        start(&threads[i]);
    }
    int listener = listen_on_free_port();
    for (unsigned next = 0;; next = (next + 1) % n_threads) {
        struct conn *conn = kl_bench_alloc(sizeof(*conn));
        conn->fd = accept4(listener, NULL, NULL, SOCK_CLOEXEC | SOCK_NONBLOCK);
        struct epoll_event e = {.events = EPOLLIN, .data.ptr = conn};
        if (conn->fd < 0 || setsockopt(conn->fd, IPPROTO_TCP, TCP_NODELAY, &on, sizeof(on)) != 0 ||
            epoll_ctl(threads[next].ep, EPOLL_CTL_ADD, conn->fd, &e) != 0) {
            kl_bench_die("accept: %s", strerror(errno));
        }
    }
}

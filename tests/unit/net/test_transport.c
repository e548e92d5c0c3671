/* Tests the byte transport over real sockets. tests/it/server/https.test.ts covers TLS. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <cmocka.h>

#include "../wait.h"
#include "net/core/internal.h"

#include <arpa/inet.h>
#include <errno.h>
#include <stdlib.h>
#include <sys/socket.h>
#include <unistd.h>

struct side {
    struct kl_net__transport transport;
    int peer; /* client end of the connection; its blocking reads have a timeout */
    char got[64];
    size_t n_got, n_writable;
    bool gone, closed;
    struct side *closes; /* connection to close when the first byte arrives, or NULL */
};

static struct kl_net net;
static struct kl_net__loop loop;

static void run_loop_once(void) {
    uv_run(loop.uv, UV_RUN_NOWAIT);
    back_off();
}
#define UNTIL(condition)                                                                                               \
    for (int turns_ = 0; !(condition); turns_++) {                                                                     \
        assert_true(turns_ < MAX_POLLS);                                                                               \
        run_loop_once();                                                                                               \
    }

static void close_side(struct side *s) {
    assert_false(s->closed);
    s->closed = true;
    kl_net__transport_close(&s->transport);
}

static void on_input(struct kl_net__transport *w, const char *bytes, size_t n) {
    struct side *s = KL_CONTAINER_OF(w, struct side, transport);
    assert_false(s->closed);
    assert_true(s->n_got + n <= sizeof s->got);
    memcpy(s->got + s->n_got, bytes, n);
    s->n_got += n;
    if (s->closes) {
        close_side(s->closes);
        s->closes = NULL;
    }
}

static void on_writable(struct kl_net__transport *w) {
    struct side *s = KL_CONTAINER_OF(w, struct side, transport);
    assert_false(s->closed);
    s->n_writable++;
}

static void on_gone(struct kl_net__transport *w) {
    struct side *s = KL_CONTAINER_OF(w, struct side, transport);
    s->gone = true;
    close_side(s);
}

static const struct kl_net__transport_ops ops = {.input = on_input, .writable = on_writable, .gone = on_gone};

/* Creates a loopback connection. Stores the client end in `peer`, and returns the server end. */
static int connected(int *peer) {
    struct sockaddr_in sa = {.sin_family = AF_INET, .sin_addr.s_addr = htonl(INADDR_LOOPBACK)};
    socklen_t len = sizeof sa;
    int listener = socket(AF_INET, SOCK_STREAM, 0);
    assert_int_equal(bind(listener, (struct sockaddr *)&sa, sizeof sa), 0);
    assert_int_equal(listen(listener, 1), 0);
    getsockname(listener, (struct sockaddr *)&sa, &len);
    *peer = socket(AF_INET, SOCK_STREAM, 0);
    assert_int_equal(connect(*peer, (struct sockaddr *)&sa, sizeof sa), 0);
    struct timeval timeout = {.tv_sec = PATIENCE_MS / 1000};
    setsockopt(*peer, SOL_SOCKET, SO_RCVTIMEO, &timeout, sizeof timeout);
    int fd = accept4(listener, NULL, NULL, SOCK_NONBLOCK);
    close(listener);
    return fd;
}

static void open_side(struct side *s) {
    *s = (struct side){.transport = {.loop = &loop, .ops = &ops}};
    assert_true(kl_net__transport_accept(&s->transport, connected(&s->peer)));
}

static ssize_t send_text(struct side *s, const char *text) {
    struct iovec iov[2] = {{(char *)text, 1}, {(char *)text + 1, strlen(text) - 1}};
    return kl_net__transport_send(&s->transport, iov, 2);
}

static void expect_received(struct side *s, const char *text) {
    char in[64];
    ssize_t n = 0;
    UNTIL((n = recv(s->peer, in, sizeof in, MSG_DONTWAIT)) >= 0);
    assert_int_equal(n, strlen(text));
    assert_memory_equal(in, text, (size_t)n);
}

static void send_and_receive(void **state) {
    struct side s;
    open_side(&s);
    assert_int_equal(send(s.peer, "hello", 5, 0), 5);
    UNTIL(s.n_got == 5);
    assert_memory_equal(s.got, "hello", 5);
    assert_int_equal(send_text(&s, "answer"), 6);
    expect_received(&s, "answer");
    close(s.peer);
    UNTIL(s.gone);
}

/* Sends until the socket buffers are full, and checks that the `writable` callback runs only after the peer has read
 * the data. */
static void blocked(void **state) {
    struct side s;
    size_t size = 8u << 20, sent = 0, read = 0;
    char *big = calloc(1, size), *in = malloc(size);
    open_side(&s);
    for (ssize_t n = 1; n > 0; sent += (size_t)n) {
        struct iovec iov = {big, size};
        n = kl_net__transport_send(&s.transport, &iov, 1);
        assert_true(n >= 0);
    }
    assert_true(sent > 0);
    kl_net__transport_wait(&s.transport, true);
    assert_true(s.transport.waiting);
    for (int i = 0; i < 20; i++) {
        run_loop_once();
    }
    assert_int_equal(s.n_writable, 0);
    while (read < sent) {
        ssize_t n = recv(s.peer, in, size, MSG_DONTWAIT);
        read += n > 0 ? (size_t)n : 0;
        run_loop_once();
    }
    UNTIL(s.n_writable > 0);
    kl_net__transport_wait(&s.transport, false);
    assert_false(s.transport.waiting);
    size_t before = s.n_writable;
    for (int i = 0; i < 20; i++) {
        run_loop_once();
    }
    assert_int_equal(s.n_writable, before);
    close_side(&s);
    close(s.peer);
    free(big);
    free(in);
}

static void reset_by_peer(void **state) {
    struct side s;
    struct linger no_linger = {.l_onoff = 1};
    open_side(&s);
    setsockopt(s.peer, SOL_SOCKET, SO_LINGER, &no_linger, sizeof no_linger);
    close(s.peer);
    UNTIL(s.gone);
}

/* Checks that an input callback can close another connection that has pending input in the same loop iteration. */
static void closes_another(void **state) {
    struct side a, b;
    open_side(&a);
    open_side(&b);
    a.closes = &b;
    b.closes = &a;
    assert_int_equal(send(a.peer, "x", 1, 0), 1);
    assert_int_equal(send(b.peer, "x", 1, 0), 1);
    UNTIL(a.closed || b.closed);
    for (int i = 0; i < 20; i++) {
        run_loop_once();
    }
    assert_int_equal(a.n_got + b.n_got, 1);
    close_side(a.closed ? &b : &a);
    close(a.peer);
    close(b.peer);
}

static void half_close(void **state) {
    struct side s;
    open_side(&s);
    assert_int_equal(send_text(&s, "last"), 4);
    assert_true(kl_net__transport_end(&s.transport));
    expect_received(&s, "last");
    expect_received(&s, ""); /* the peer sees EOF rather than a reset, and can still send */
    assert_int_equal(send(s.peer, "bye", 3, 0), 3);
    UNTIL(s.n_got == 3);
    close(s.peer);
    UNTIL(s.gone);
}

static int setup(void **state) {
    struct kl_err err = {0};
    net.holders = kl_net__holders_new(16);
    loop.net = &net;
    loop.loop = kl_loop_new(0);
    loop.uv = kl_loop_uv(loop.loop);
    return kl_net__transports_new(&loop, &err) == KL_OK ? 0 : -1;
}

static int teardown(void **state) {
    assert_int_equal(atomic_load(&net.connections), 0);
    kl_net__transports_close(&loop);
    kl_loop_free(loop.loop);
    free(loop.transports);
    kl_net__holders_free(net.holders);
    return 0;
}

int main(void) {
    const struct CMUnitTest tests[] = {cmocka_unit_test(send_and_receive), cmocka_unit_test(blocked),
        cmocka_unit_test(reset_by_peer), cmocka_unit_test(closes_another), cmocka_unit_test(half_close)};
    return cmocka_run_group_tests(tests, setup, teardown);
}

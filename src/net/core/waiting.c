/* Monitoring of long-running requests: those that wait for an asynchronous operation, and those whose large response is
 * being sent.
 *
 * A connection may pause its input while it handles a request, so it may not notice a disconnect. One timer per
 * loop therefore polls the sockets. It cancels requests whose client has disconnected, and disconnects clients that
 * have acknowledged none of a large response for performance.write_timeout seconds. Responses that fit into the
 * kernel's buffers are not watched. The timer also ends requests that wait for their client if the server is low on
 * memory and their user holds the most idle memory. */
#include "net/core/internal.h"

#include <poll.h>
#include <sys/socket.h>

#define WATCH_MS 250
#define WATCH_BATCH 64
#define STOP_GRACE_NS 10000000000LL /* requests that still run this long after the shutdown began are canceled */

/* ---- disconnected clients ---- */

/* Cancels the requests whose clients have disconnected. A TLS client can end its input without closing its socket. */
static void cancel_abandoned(struct kl_net__request **batch, struct pollfd *fds, nfds_t n) {
    if (poll(fds, n, 0) < 0) {
        return;
    }
    for (nfds_t i = 0; i < n; i++) {
        if (batch[i]->conn->input_ended || fds[i].revents & (POLLRDHUP | POLLHUP | POLLERR)) {
            kl_net__cancel(batch[i]);
        }
    }
}

static int fd_of(const struct kl_net__request *r) { return r->conn->transport.fd; }

bool kl_net__is_abandoned(const struct kl_net__request *r) {
    struct pollfd fd = {.fd = fd_of(r), .events = POLLRDHUP};
    return r->conn->input_ended || (poll(&fd, 1, 0) > 0 && fd.revents & (POLLRDHUP | POLLHUP | POLLERR));
}

/* Checks all requests that wait for an asynchronous operation, and runs their on_watch callbacks. Cancels a request if
 * its client has disconnected, its memory must be reclaimed, or it blocks the shutdown. */
static void watch_held(struct kl_net__loop *l, int64_t now) {
    struct kl_net__request *batch[WATCH_BATCH];
    struct pollfd fds[WATCH_BATCH];
    bool out_of_time = l->phase != KL_NET_SERVING && now - l->stopping_ns > STOP_GRACE_NS;
    nfds_t n = 0;
    for (struct kl_net__link *at = l->held.next; at != &l->held; at = at->next) {
        struct kl_net__request *r = KL_CONTAINER_OF(at, struct kl_net__request, link);
        if (r->on_watch) {
            r->on_watch(r, now);
        }
        if (out_of_time || (l->phase != KL_NET_SERVING && (r->topic.run != NULL || r->waited))) {
            /* during shutdown, cancel requests that may wait for a long time, such as topic requests, at once */
            r->stopped = true;
            kl_net__cancel(r);
        } else if (r->body.out == &r->whole && kl_charge_is_evicted(&r->charge)) {
            kl_net__cancel(r);
        } else if (r->conn && now - r->start_ns > WATCH_MS * 1000000LL) {
            batch[n] = r;
            fds[n++] = (struct pollfd){.fd = fd_of(r), .events = POLLRDHUP};
        }
        if (n == WATCH_BATCH) {
            cancel_abandoned(batch, fds, n);
            n = 0;
        }
    }
    cancel_abandoned(batch, fds, n);
}

/* ---- stalled clients ---- */

/* Resets the connection. Its next write fails, which releases the request as usual. */
static void disconnect_client(struct kl_net__request *r) {
    int fd = fd_of(r);
    const struct linger no_linger = {.l_onoff = 1};
    kl_log_info("net", "request %s: disconnecting a client that is not reading the response", r->id);
    if (r->conn->tunnel != NULL && r->conn->tunnel->is_from_node) {
        kl_net__conn_abort(r->conn);
    } else {
        (void)setsockopt(fd, SOL_SOCKET, SO_LINGER, &no_linger, sizeof no_linger);
        (void)shutdown(fd, SHUT_RDWR);
    }
    kl_net__list_del(&r->sending);
}

/* Disconnects the clients that have made no progress on a large response within the write timeout. Also disconnects a
 * client if the server is low on memory and its user holds the most idle memory. */
static void disconnect_stalled(struct kl_net__loop *l, int64_t now) {
    int64_t timeout_ns = l->net->options.write_timeout_s * 1000000000LL;
    for (struct kl_net__link *at = l->sending.next, *next; at != &l->sending; at = next) {
        struct kl_net__request *r = KL_CONTAINER_OF(at, struct kl_net__request, sending);
        next = at->next;
        uint64_t acked = kl_net__tcp_bytes_acked(fd_of(r));
        if (!r->busy && kl_charge_is_evicted(&r->charge)) {
            disconnect_client(r);
        } else if (acked != r->acked) {
            r->acked = acked;
            r->acked_ns = now;
        } else if (timeout_ns > 0 && now - r->acked_ns > timeout_ns) {
            disconnect_client(r);
        }
    }
}

/* ---- the timer ---- */

static void on_watch(uv_timer_t *timer) {
    struct kl_net__loop *l = timer->data;
    int64_t now = kl_clock_mono_ns();
    (void)kl_net__must_end_subscriptions(l); /* updates l->stale_since_ms for the on_watch callbacks */
    watch_held(l, now);
    disconnect_stalled(l, now);
    if (l->held.next == &l->held && l->sending.next == &l->sending) {
        uv_timer_stop(timer);
        l->watching = false;
    }
}

static void start_watch(struct kl_net__loop *l) {
    if (!l->watching) {
        l->watching = true;
        l->watch.data = l;
        uv_timer_start(&l->watch, on_watch, WATCH_MS, WATCH_MS);
    }
}

void kl_net__watch_send(struct kl_net__request *r, bool is_blocked) {
    if (!is_blocked) {
        kl_net__list_del(&r->sending);
    } else if (r->sending.next == &r->sending) {
        r->acked = 0;
        r->acked_ns = kl_clock_mono_ns();
        kl_net__list_add(&r->loop->sending, &r->sending);
        start_watch(r->loop);
    }
}

/* ---- holding and releasing ---- */

void kl_net__mark_drained(struct kl_net__loop *l) {
    struct kl_net *n = l->net;
    if (l->drained) {
        return;
    }
    l->drained = true;
    pthread_mutex_lock(&n->lock);
    n->n_stopped++;
    pthread_cond_broadcast(&n->stopped);
    pthread_mutex_unlock(&n->lock);
}

void kl_net__loop_hold(struct kl_net__loop *l) { l->n_requests++; }

void kl_net__loop_release(struct kl_net__loop *l) {
    KL_ASSERT_ON_LOOP(l->loop);
    KL_ASSERT(l->n_requests > 0);
    l->n_requests--;
    if (l->phase != KL_NET_SERVING && l->n_requests == 0) {
        kl_net__mark_drained(l);
    }
}

void kl_net__request_hold(struct kl_net__request *r) {
    struct kl_net__loop *l = r->loop;
    KL_ASSERT(!r->busy && r->conn);
    r->busy = true;
    kl_net__loop_hold(l);
    kl_net__list_add(&l->held, &r->link);
    start_watch(l);
}

bool kl_net__request_release(struct kl_net__request *r) {
    KL_ASSERT(r->busy);
    r->busy = false;
    kl_net__list_del(&r->link);
    kl_net__loop_release(r->loop);
    if (!r->conn) {
        kl_net__recycle(r);
        return false;
    }
    return true;
}

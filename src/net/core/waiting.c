/* Monitoring of requests that wait for an asynchronous operation, and of clients that have unread output.
 *
 * A connection may pause its input while it handles a request, so it may not notice a disconnect. One timer per
 * loop therefore polls the sockets, and cancels requests whose client has disconnected.
 *
 * The same timer decides, for every protocol, whether a client that does not read is disconnected. That happens if:
 *
 * - it has acknowledged nothing for performance.write_timeout seconds;
 * - a result of its user has waited too long for memory, and it is that user's slowest client (live/account.c);
 * - its user has too many small unread responses, and it is the slowest of their clients (base/budget_output.h);
 * - the server is low on memory, and its user holds the most idle memory.
 *
 * A full socket becomes writable only after a large part of its buffer has drained, so the progress of a slow client
 * shows only in its acknowledgments. Output that fits into the kernel's buffers is not watched.
 *
 * A proxy can acknowledge megabytes at once, and then nothing while its client reads them. A client that sends pings
 * checks for itself that it receives data, so the second rule assumes that it reads for BUFFERED_MS longer. */
#include "net/core/internal.h"

#include <poll.h>
#include <sys/socket.h>

#define WATCH_MS 250
#define BUFFERED_MS 55000
#define WATCH_BATCH 64
#define STOP_GRACE_NS 10000000000LL /* requests that still run this long after the shutdown began are canceled */

/* ---- disconnected clients ---- */

/* Returns true if the state of a connection and the result of polling it show that the client is gone. */
static bool has_disconnected(const struct kl_net__conn *c, int events) {
    bool has_input_ended = c->input_ended || (events & POLLRDHUP);
    return (has_input_ended && !c->is_dismissed) || (events & (POLLHUP | POLLERR));
}

/* Cancels the requests whose clients have disconnected. A TLS client can end its input without closing its socket. */
static void cancel_abandoned(struct kl_net__request **batch, struct pollfd *fds, nfds_t n) {
    if (poll(fds, n, 0) < 0) {
        return;
    }
    for (nfds_t i = 0; i < n; i++) {
        if (has_disconnected(batch[i]->conn, fds[i].revents)) {
            kl_net__cancel(batch[i]);
        }
    }
}

static int fd_of(const struct kl_net__request *r) { return r->conn->transport.fd; }

bool kl_net__is_abandoned(const struct kl_net__request *r) {
    struct pollfd fd = {.fd = fd_of(r), .events = POLLRDHUP};
    return has_disconnected(r->conn, poll(&fd, 1, 0) > 0 ? fd.revents : 0);
}

/* Checks all requests that wait for an asynchronous operation, and calls their endpoints. Cancels a request if
 * its client has disconnected, its memory must be reclaimed, or it blocks the shutdown. */
static void watch_held(struct kl_net__loop *l, int64_t now) {
    struct kl_net__request *batch[WATCH_BATCH];
    struct pollfd fds[WATCH_BATCH];
    bool out_of_time = l->phase != KL_NET_SERVING && now - l->stopping_ns > STOP_GRACE_NS;
    nfds_t n = 0;
    for (struct kl_net__link *at = l->held.next; at != &l->held; at = at->next) {
        struct kl_net__request *r = KL_CONTAINER_OF(at, struct kl_net__request, link);
        if (r->endpoint->watch != NULL) {
            r->endpoint->watch(r, now);
        } else {
            l->handlers->watch_login(r);
        }
        if (out_of_time || (l->phase != KL_NET_SERVING && r->waited)) {
            /* during shutdown, cancel requests that may wait for a long time at once */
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

/* Resets the connection. Its next read or write fails, which releases the output as usual. */
static void disconnect_client(struct kl_net__reader *reader, struct kl_slice payer) {
    const struct linger no_linger = {.l_onoff = 1};
    kl_log_info("net", "disconnecting a client that is not reading the response (user \"%.*s\")", KL_FMT(payer));
    if (reader->ops->abort == NULL || !reader->ops->abort(reader)) {
        (void)setsockopt(reader->fd, SOL_SOCKET, SO_LINGER, &no_linger, sizeof no_linger);
        (void)shutdown(reader->fd, SHUT_RDWR);
    }
    kl_net__reader_stop(reader);
}

/* Records the progress of each client with unread output, and disconnects those to which one of the rules applies. */
static void disconnect_stalled(struct kl_net__loop *l, int64_t now_ms) {
    int64_t timeout_ms = l->net->options.write_timeout_s * 1000LL;
    for (struct kl_net__link *at = l->readers.next, *next; at != &l->readers; at = next) {
        struct kl_net__reader *reader = KL_CONTAINER_OF(at, struct kl_net__reader, link);
        next = at->next;
        uint64_t acked = kl_net__tcp_bytes_acked(reader->fd);
        if (acked != reader->acked) {
            reader->acked = acked;
            reader->read_ms = now_ms;
        }

        const struct kl_slice payer = reader->ops->payer(reader);
        bool is_pinging = reader->ops->is_pinging != NULL && reader->ops->is_pinging(reader);
        int64_t assumed_ms = reader->read_ms + (is_pinging ? BUFFERED_MS : 0);
        if ((timeout_ms > 0 && !reader->is_patient && now_ms - reader->read_ms > timeout_ms) ||
            (payer.len > 0 && kl_unread_update(&reader->unread, l->net->options.budget, payer, assumed_ms,
                                  reader->ops->uncounted(reader))) ||
            (reader->ops->is_evicted != NULL && reader->ops->is_evicted(reader))) {
            disconnect_client(reader, payer);
        }
    }
}

/* ---- the timer ---- */

static void on_watch(uv_timer_t *timer) {
    struct kl_net__loop *l = timer->data;
    int64_t now = kl_clock_mono_ns();
    (void)kl_net__must_end_subscriptions(l); /* updates l->stale_since_ms for the endpoints */
    watch_held(l, now);
    disconnect_stalled(l, now / 1000000);
    if (l->held.next == &l->held && l->readers.next == &l->readers) {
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

void kl_net__reader_start(
    struct kl_net__reader *reader, struct kl_net__loop *l, int fd, const struct kl_net__reader_ops *ops) {
    if (reader->ops == NULL) {
        *reader = (struct kl_net__reader){.ops = ops, .fd = fd, .read_ms = kl_clock_mono_ms()};
        kl_net__list_add(&l->readers, &reader->link);
        start_watch(l);
    }
}

void kl_net__reader_stop(struct kl_net__reader *reader) {
    if (reader->ops != NULL) {
        reader->ops = NULL;
        kl_net__list_del(&reader->link);
        kl_unread_end(&reader->unread);
    }
}

/* ---- the readers of HTTP responses ---- */

static struct kl_net__request *request_of(struct kl_net__reader *reader) {
    return KL_CONTAINER_OF(reader, struct kl_net__request, response.reader);
}

static struct kl_slice response_payer(struct kl_net__reader *reader) { return request_of(reader)->charge.user; }

static size_t response_uncounted(struct kl_net__reader *reader) {
    const struct kl_net__request *r = request_of(reader);
    if (r->busy) { /* another thread may be using the charge */
        return KL_UNCOUNTED_MAX;
    }
    /* charge.bytes omits the buffers that the request has inherited from an earlier one */
    return r->charge.taken == 0 ? r->out.cap + r->whole.cap + r->arena.used : 0;
}

static bool response_is_evicted(struct kl_net__reader *reader) {
    return !request_of(reader)->busy && kl_charge_is_evicted(&request_of(reader)->charge);
}

static bool abort_response(struct kl_net__reader *reader) {
    struct kl_net__conn *c = request_of(reader)->conn;
    bool is_shared = c->tunnel != NULL && c->tunnel->is_from_node;
    if (is_shared) {
        kl_net__conn_abort(c);
    }
    return is_shared;
}

void kl_net__watch_send(struct kl_net__request *r, bool is_blocked) {
    static const struct kl_net__reader_ops ops = {.payer = response_payer,
        .uncounted = response_uncounted,
        .is_evicted = response_is_evicted,
        .abort = abort_response};
    if (is_blocked) {
        kl_net__reader_start(&r->response.reader, r->loop, fd_of(r), &ops);
    } else {
        kl_net__reader_stop(&r->response.reader);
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

void kl_net__resume(struct kl_task *t) {
    struct kl_net__request *r = KL_CONTAINER_OF(t, struct kl_net__request, turn.task);
    if (kl_net__request_release(r)) {
        r->resume(r);
    }
}

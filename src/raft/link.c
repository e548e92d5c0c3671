/* Maintains one connection to each peer.
 *
 * The node with the lower id dials. The other node dials too if it has had no connection for 2 s. A peer's newest
 * connection replaces any older one. After a connection closes, retries back off from 0.1 s to 2 s; each one resolves
 * the host name again and tries all of its addresses. Nothing is queued for a disconnected peer. A connection is closed
 * if nothing arrives on it for 5 s, not even a response to a ping.
 *
 * Runs on the event loop's thread. */
#include "base/format.h"
#include "raft/conn.h"

#include <errno.h>
#include <netdb.h>
#include <netinet/in.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

#define TICK_MS 100
#define RETRY_MIN_MS 100
#define RETRY_MAX_MS 2000
#define REVERSE_DIAL_MS 2000      /* time without a connection after which the node with the higher id also dials */
#define HANDSHAKE_TIMEOUT_MS 5000 /* time limit for completing the handshake */
#define SILENT_MS 5000
/* If a peer's connection has been silent this long, a hello from a new address means that the peer has moved and is
 * not a duplicate. */
#define DUPLICATE_IDLE_MS 1500
#define REFUSE_MS 1000         /* time for a rejected peer to read the reason */
#define UNAUTHENTICATED_MAX 32 /* maximum number of connections that have not identified their node yet */
#define ADDRESSES_MAX 8

struct kl__peer {
    struct kl__links *links;
    uint16_t node;
    char *rpc_addr;                            /* address to dial; empty if the peer is not dialed */
    char advertised_addr[KL__ADDRESS_MAX + 1]; /* rpc_addr from the peer's hello */
    bool tried;                                /* the peer has been dialed at least once since startup */
    struct kl__conn *open, *dialing;
    uv_getaddrinfo_t lookup;
    bool looking_up;
    struct sockaddr_storage addresses[ADDRESSES_MAX];
    unsigned n_addresses, next_address;
    int64_t retry_ms, pause_ms;
    /* Time at which data last arrived on the most recently closed connection to the peer; 0 if there was none. */
    int64_t last_received_ms;
    int64_t boot_time_us; /* boot time of the local machine, according to the peer's wall clock */
    struct kl__link_state state;
};

struct kl__links {
    struct kl__links_options options;
    struct kl__peer peers[KL__PEERS_MAX];
    size_t n_peers;
    SSL_CTX *tls;
    int listen_fd;
    uv_poll_t listen;
    bool accept_paused; /* accept() failed, usually for lack of descriptors; polling resumes at the next tick */
    struct kl__conn *conns;
    unsigned n_unauthenticated;
    struct kl_delayed tick;
    bool stopped;
    int64_t started_ms, tick_ms;
    char unauthenticated_problem[KL__PROBLEM_MAX + 1]; /* last logged error of an unidentified connection */
    char duplicate_problem[KL__PROBLEM_MAX + 1];       /* last logged duplicate node warning */
};

static struct kl__peer *find_peer(const struct kl__links *l, uint64_t node) {
    for (size_t i = 0; i < l->n_peers; i++) {
        if (l->peers[i].node == node) {
            return (struct kl__peer *)&l->peers[i];
        }
    }
    return NULL;
}

static struct kl__conn *open_to(const struct kl__links *l, uint64_t id) {
    struct kl__peer *p = find_peer(l, id & KL__NODE_MAX);
    return p && p->state.id == id ? p->open : NULL;
}

void kl__links_send(struct kl__links *l, const struct kl__message *m) {
    struct kl__conn *c = open_to(l, m->raft.server_id);
    if (!c || kl_fault("cluster.link.lose")) {
        return;
    }
    if (m->raft.type == RAFT_APPEND_ENTRIES) {
        kl__conn_append(c, m);
        return;
    }
    struct kl_buf body = {0};
    kl__message_encode(&body, m);
    kl__conn_frame(c, (uint8_t)(KL__FRAME_RAFT + m->raft.type), kl_buf_view(&body));
    kl_buf_deinit(&body);
}

void kl__links_frame(struct kl__links *l, uint64_t to, uint8_t type, struct kl_slice body) {
    struct kl__conn *c = open_to(l, to);
    KL_ASSERT(type >= KL__FRAME_NODE && type < KL__FRAME_NODE_END);
    if (c) {
        kl__conn_frame(c, type, body);
    }
}

/* ---- closing connections ---- */

/* Schedules the next connection attempt, with exponential backoff and jitter. */
static void retry_later(struct kl__peer *p) {
    int64_t pause = KL_MAX(p->pause_ms, RETRY_MIN_MS);
    p->pause_ms = KL_MIN(pause * 2, RETRY_MAX_MS);
    p->retry_ms = kl__now_ms() + pause / 2 + (int64_t)kl_random_below((uint64_t)pause / 2 + 1);
}

/* Logs a connection error unless it repeats the previous one. `p` is NULL for an unidentified connection. */
static void log_problem(
    struct kl__links *l, struct kl__peer *p, const char *address, const char *reason, bool is_rejection) {
    char *logged = p ? p->state.problem : l->unauthenticated_problem, text[KL__PROBLEM_MAX + 1];
    snprintf(text, sizeof text, "%s", reason);
    if (strcmp(logged, text) == 0) {
        return;
    }
    memcpy(logged, text, sizeof text);
    if (p) {
        p->state.is_rejected = is_rejection;
        kl_log_warn("cluster", "no connection to node %u at %s: %s", p->node, address, reason);
    } else {
        kl_log_warn("cluster", "rejected a connection from %s: %s", address, reason);
    }
}

static void on_closed(uv_handle_t *h) {
    struct kl__conn *c = h->data;
    if (c->channel_node) {
        c->links->options.ops->channel(c->links->options.ctx, c->channel_node, c->is_group_call, c->fd, c->ssl);
        c->fd = -1;
        c->ssl = NULL;
    }
    kl__conn_free(c);
}

void kl__link_drop(struct kl__conn *c, enum kl_rc rc, const char *reason) {
    struct kl__peer *p = c->peer;
    struct kl__conn **at = &c->links->conns;
    while (*at != c) {
        at = &(*at)->next;
    }
    *at = c->next;
    c->links->n_unauthenticated -= p == NULL;
    if (c->state != REFUSING && (p || rc != KL_E_END)) { /* do not log unidentified connections that simply close */
        log_problem(c->links, p, c->address, reason, rc == KL_E_PERMISSION_DENIED || rc == KL_E_UNSUPPORTED);
    }
    if (p && p->open == c) {
        p->open = NULL;
        p->n_addresses = p->next_address = 0;
        p->last_received_ms = c->last_received_ms;
        p->pause_ms = rc == KL_E_PERMISSION_DENIED ? RETRY_MAX_MS : 0;
        retry_later(p);
    }
    if (p && p->dialing == c) {
        p->dialing = NULL;
        p->pause_ms = rc == KL_E_PERMISSION_DENIED ? RETRY_MAX_MS : p->pause_ms;
        if (p->next_address == p->n_addresses) {
            /* back off only after the last resolved address; the others are tried without delay */
            retry_later(p);
        }
    }
    uv_close((uv_handle_t *)&c->poll, on_closed);
}

/* ---- hello exchange ---- */

/* Rejects a second server with the node id of a connected peer, and warns that peer. A copy of a data directory has the
 * same Raft id too, so it is recognized by its different address while the original is still responding. */
static enum kl_rc check_duplicate_node(const struct kl__peer *p, const struct kl__hello *h, struct kl_err *err) {
    if (!p->open || (p->state.id == h->id && (kl_slice_eq_str(h->rpc_addr, p->advertised_addr) ||
                                                 kl__now_ms() - p->open->last_received_ms > DUPLICATE_IDLE_MS))) {
        return KL_OK;
    }
    kl_fail(err, KL_E_PERMISSION_DENIED, "duplicate node id %u: used by the servers at %s and %.*s", h->node,
        p->advertised_addr, KL_FMT(h->rpc_addr));
    kl__conn_frame(p->open, KL__FRAME_DUPLICATE_NODE, kl_slice_str(err->msg));
    return KL_E_PERMISSION_DENIED;
}

/* Validates a peer's hello and returns the matching peer. On failure, `err` holds the reason to send to the peer. */
static enum kl_rc check_hello(
    struct kl__conn *c, const struct kl__hello *h, struct kl__peer **ret, struct kl_err *err) {
    struct kl__links *l = c->links;
    const struct kl__hello *self = l->options.self;
    if (h->group != self->group) {
        return kl_fail(err, KL_E_PERMISSION_DENIED, "node %u has cluster.group_id %u, but its peer %u has %u", h->node,
            h->group, self->node, self->group);
    }
    if (h->node == self->node) {
        return kl_fail(err, KL_E_PERMISSION_DENIED, "duplicate node id %u: used by the servers at %.*s and %.*s",
            h->node, KL_FMT(h->rpc_addr), KL_FMT(self->rpc_addr));
    }
    if (c->peer && c->peer->node != h->node) {
        return kl_fail(err, KL_E_PERMISSION_DENIED,
            "cluster.peers of node %u lists node %u at this address, but node %u responded", self->node, c->peer->node,
            h->node);
    }
    KL_TRY(l->options.ops->hello(l->options.ctx, h, err));
    *ret = find_peer(l, h->node);
    return *ret ? check_duplicate_node(*ret, h, err)
                : kl_fail(
                      err, KL_E_PERMISSION_DENIED, "node %u is not in cluster.peers of node %u", h->node, self->node);
}

static void refuse(struct kl__conn *c, const struct kl_err *err) {
    log_problem(c->links, c->peer, c->address, err->msg, true);
    c->state = REFUSING;
    c->deadline_ms = kl__now_ms() + REFUSE_MS;
    kl__conn_frame(c, KL__FRAME_REFUSED, kl_slice_str(err->msg));
}

/* Validates the hello of a node of another Raft group. */
static enum kl_rc check_group_call(const struct kl__conn *c, const struct kl__hello *h, struct kl_err *err) {
    KL_TRY(kl_format_check_peer(h->node, h->newest_format, err));
    return kl__hello_check_master_keys(h, c->links->options.self, err);
}

/* Handles the hello, the first frame of a connection. The connection is rejected, handed to another thread for blocking
 * calls (channel.h), or becomes the peer's open connection. */
static enum kl_rc on_hello(struct kl__conn *c, const struct kl__frame *f, struct kl_err *err) {
    struct kl__hello h;
    struct kl__peer *p = NULL;
    if (f->type != KL__FRAME_HELLO && f->type != KL__FRAME_CHANNEL) {
        return kl_fail(
            err, KL_E_INVALID_INPUT, "the peer sent a frame of type %u instead of a handshake message", f->type);
    }
    KL_TRY(kl__hello_decode(f->body, &h, err));
    /* A node of another Raft group has proved that it knows the secret, and may send requests without being a peer. */
    bool is_group_call = f->type == KL__FRAME_CHANNEL && h.group != c->links->options.self->group;
    enum kl_rc rc = is_group_call ? check_group_call(c, &h, err) : check_hello(c, &h, &p, err);
    if (rc != KL_OK) {
        refuse(c, err);
        return KL_OK;
    }
    /* Close the connection here; on_closed hands over its socket as a channel once the event loop has released it. */
    if (f->type == KL__FRAME_CHANNEL) {
        c->channel_node = h.node;
        c->is_group_call = is_group_call;
        return kl_fail(err, KL_E_END, "the connection was handed over to a bulk transfer channel");
    }
    if (p->open) {
        kl__link_drop(p->open, KL_E_END, "the peer opened a new connection");
    }
    c->links->n_unauthenticated -= c->peer == NULL;
    c->peer = p;
    c->state = OPEN;
    p->open = c;
    p->dialing = c == p->dialing ? NULL : p->dialing;
    p->pause_ms = 0;
    p->state.id = h.id;
    p->state.newest_format = h.newest_format;
    snprintf(p->state.api_addr, sizeof p->state.api_addr, "%.*s", KL_FMT(h.api_addr));
    snprintf(p->advertised_addr, sizeof p->advertised_addr, "%.*s", KL_FMT(h.rpc_addr));
    p->state.problem[0] = 0;
    p->state.is_rejected = false;
    kl_log_info("cluster", "connected to node %u at %s", p->node, c->address);
    c->links->options.ops->connected(c->links->options.ctx, &h);
    return KL_OK;
}

/* ---- frames on an open connection ---- */

static void deliver(struct kl__conn *c, struct kl__message m) {
    m.raft.server_id = c->peer->state.id;
    c->links->options.ops->message(c->links->options.ctx, &m);
}

/* Handles the first frame of a Raft message, and delivers the message if it is complete. Other message types may arrive
 * between the parts of an AppendEntries message. */
static enum kl_rc on_message(struct kl__conn *c, const struct kl__frame *f, struct kl_err *err) {
    struct kl__arrival other = {0};
    bool appends = f->type == KL__FRAME_RAFT + RAFT_APPEND_ENTRIES;
    struct kl__arrival *a = appends ? &c->arrival : &other;
    if (a->wanted > 0) {
        return kl_fail(err, KL_E_INVALID_INPUT, "the peer sent a message before completing the previous one");
    }
    KL_TRY(kl__arrival_begin(a, f, err));
    if (a->wanted == 0) {
        deliver(c, a->message);
        kl__arrival_end(a);
    }
    return KL_OK;
}

static enum kl_rc on_part(struct kl__conn *c, const struct kl__frame *f, struct kl_err *err) {
    KL_TRY(kl__arrival_part(&c->arrival, f->body, err));
    if (c->arrival.wanted > 0) {
        deliver(c, kl__arrival_heartbeat(&c->arrival));
    } else {
        deliver(c, c->arrival.message);
        kl__arrival_end(&c->arrival);
    }
    return KL_OK;
}

static void send_ping(struct kl__conn *c) {
    char storage[16];
    struct kl_buf b = kl_buf_on(storage, sizeof storage);
    kl_buf_le64(&b, (uint64_t)kl__boot_us());
    kl__conn_frame(c, KL__FRAME_PING, kl_buf_view(&b));
}

static void send_pong(struct kl__conn *c, struct kl_slice ping) {
    char storage[32];
    struct kl_buf b = kl_buf_on(storage, sizeof storage);
    kl_buf_slice(&b, ping);
    kl_buf_le64(&b, (uint64_t)(kl__boot_time_us() + kl__boot_us()));
    kl__conn_frame(c, KL__FRAME_PONG, kl_buf_view(&b));
}

/* Updates the round-trip time and clock estimate from a pong. The peer read its clock between the ping and the pong, so
 * the previous estimate is only clamped to that interval. A slow response therefore cannot make it worse. */
static void on_pong(struct kl__conn *c, struct kl_slice body) {
    struct kl_reader r;
    kl_reader_init(&r, body);
    int64_t sent_us = (int64_t)kl_read_le64(&r), wall_us = (int64_t)kl_read_le64(&r);
    struct kl__peer *p = c->peer;
    int64_t now_us = kl__boot_us();
    if (sent_us < 0 || sent_us > now_us || wall_us < 0 || wall_us > INT64_MAX / 4) {
        return;
    }
    int64_t least_us = wall_us - now_us, most_us = wall_us - sent_us;
    p->boot_time_us = p->state.rtt_us ? KL_MAX(least_us, KL_MIN(p->boot_time_us, most_us)) : (least_us + most_us) / 2;
    p->state.rtt_us = KL_MAX(now_us - sent_us, 1);
    p->state.pong_ms = now_us / 1000;
}

static void on_duplicate_warning(struct kl__conn *c, struct kl_slice text) {
    char *logged = c->links->duplicate_problem;
    if (!kl_slice_eq_str(text, logged)) {
        snprintf(logged, sizeof c->links->duplicate_problem, "%.*s", KL_FMT(text));
        kl_log_warn("cluster", "node %u reports: %s", c->peer->node, logged);
    }
}

enum kl_rc kl__link_frame(struct kl__conn *c, const struct kl__frame *f, struct kl_err *err) {
    if (f->type == KL__FRAME_REFUSED) {
        return kl_fail(err, KL_E_PERMISSION_DENIED, "the peer rejected the connection: %.*s",
            KL_FMT(kl_utf8_cut(f->body, KL__PROBLEM_MAX)));
    }
    if (c->state != OPEN) {
        return c->state == AWAITING_HELLO ? on_hello(c, f, err) : KL_OK;
    }
    if (f->type == KL__FRAME_PING && f->body.len == sizeof(int64_t)) {
        send_pong(c, f->body);
    } else if (f->type == KL__FRAME_PONG && f->body.len == 2 * sizeof(int64_t)) {
        on_pong(c, f->body);
    } else if (f->type == KL__FRAME_DUPLICATE_NODE) {
        on_duplicate_warning(c, kl_utf8_cut(f->body, KL__PROBLEM_MAX));
    } else if (f->type == KL__FRAME_PART) {
        return on_part(c, f, err);
    } else if (f->type > KL__FRAME_RAFT && f->type < KL__FRAME_NODE) {
        return on_message(c, f, err);
    } else if (f->type >= KL__FRAME_NODE && f->type < KL__FRAME_NODE_END) {
        c->links->options.ops->frame(c->links->options.ctx, c->peer->state.id, f);
    } else {
        return kl_fail(err, KL_E_INVALID_INPUT, "the peer sent a frame of unknown type %u", f->type);
    }
    return KL_OK;
}

/* ---- dialing ---- */

static void add_conn(struct kl__links *l, struct kl__conn *c, struct kl__peer *p) {
    c->links = l;
    c->peer = p;
    c->deadline_ms = c->last_received_ms + HANDSHAKE_TIMEOUT_MS;
    c->next = l->conns;
    l->conns = c;
    l->n_unauthenticated += p == NULL;
}

static void dial_next(struct kl__peer *p) {
    struct kl__links *l = p->links;
    p->tried = true;
    p->dialing = kl__conn_dial(&l->options, l->tls, (struct sockaddr *)&p->addresses[p->next_address++]);
    if (p->dialing) {
        add_conn(l, p->dialing, p);
    } else {
        log_problem(l, p, p->rpc_addr, strerror(errno), false);
        retry_later(p);
    }
}

static void store_addresses(struct kl__peer *p, int status, const char *problem, const struct addrinfo *list) {
    p->n_addresses = p->next_address = 0;
    for (const struct addrinfo *a = list; a && status == 0 && p->n_addresses < ADDRESSES_MAX; a = a->ai_next) {
        if (a->ai_addrlen <= sizeof p->addresses[0]) {
            memcpy(&p->addresses[p->n_addresses++], a->ai_addr, a->ai_addrlen);
        }
    }
    if (p->n_addresses == 0) {
        log_problem(p->links, p, p->rpc_addr, status ? problem : "the host name has no addresses", false);
        retry_later(p);
    }
}

static void on_lookup(uv_getaddrinfo_t *req, int status, struct addrinfo *list) {
    struct kl__peer *p = req->data;
    p->looking_up = false;
    if (!p->links->stopped) {
        store_addresses(p, status, status ? uv_strerror(status) : "", list);
    }
    uv_freeaddrinfo(list);
}

bool kl__split_address(const char *text, char host[KL__ADDRESS_MAX + 1], char port[8]) {
    const char *colon = strrchr(text, ':');
    uint64_t number;
    if (!colon || colon == text || strlen(text) > KL__ADDRESS_MAX || strlen(colon + 1) > 5 ||
        !kl_parse_u64(kl_slice_str(colon + 1), &number) || number > 65535) {
        return false;
    }
    struct kl_slice name = kl_slice(text, (size_t)(colon - text));
    if (name.ptr[0] == '[' && name.ptr[name.len - 1] == ']') {
        name = kl_slice(name.ptr + 1, name.len - 2);
    }
    snprintf(host, KL__ADDRESS_MAX + 1, "%.*s", KL_FMT(name));
    snprintf(port, 8, "%s", colon + 1);
    return name.len > 0;
}

/* Resolves the peer's address. A numeric address is parsed immediately, and a host name is resolved on a libuv
 * thread. */
static void look_up(struct kl__peer *p) {
    char host[KL__ADDRESS_MAX + 1], port[8];
    struct addrinfo hints = {.ai_socktype = SOCK_STREAM, .ai_flags = AI_NUMERICHOST | AI_NUMERICSERV}, *list = NULL;
    KL_MUST(kl__split_address(p->rpc_addr, host, port));
    if (getaddrinfo(host, port, &hints, &list) == 0) {
        store_addresses(p, 0, "", list);
        freeaddrinfo(list);
        return;
    }
    hints.ai_flags = AI_NUMERICSERV;
    p->lookup.data = p;
    p->looking_up = uv_getaddrinfo(kl_loop_uv(p->links->options.loop), &p->lookup, on_lookup, host, port, &hints) == 0;
}

/* Returns true if this node may dial the peer now. The node with the higher id dials after a delay, so that it learns
 * the reason if the others do not know it or have the wrong address. A node that starts with cluster data dials all
 * peers immediately, because it must find out before an election whether they have continued without it. */
static bool may_dial(const struct kl__peer *p, int64_t now_ms) {
    const struct kl__hello *self = p->links->options.self;
    return p->node > self->node || (self->incarnation.number && !p->tried && !p->last_received_ms) ||
           now_ms - KL_MAX(p->last_received_ms, p->links->started_ms) > REVERSE_DIAL_MS;
}

static void dial_when_due(struct kl__peer *p, int64_t now_ms) {
    if (p->open || p->dialing || p->looking_up || !p->rpc_addr[0] || !may_dial(p, now_ms)) {
        return;
    }
    if (p->next_address < p->n_addresses) {
        dial_next(p);
    } else if (now_ms >= p->retry_ms) {
        look_up(p);
        if (p->next_address < p->n_addresses) {
            dial_next(p);
        }
    }
}

/* ---- event loop callbacks ---- */

static void check_conn(struct kl__conn *c, int64_t now_ms) {
    if (c->state != OPEN) {
        if (now_ms > c->deadline_ms) {
            kl__link_drop(c, KL_E_TIMEOUT, "timed out establishing the connection");
        }
    } else if (now_ms - c->last_received_ms > SILENT_MS) {
        kl__link_drop(c, KL_E_TIMEOUT, "the peer is not responding");
    } else if (now_ms - c->ping_ms >= KL__PING_MS) {
        c->ping_ms = now_ms;
        send_ping(c);
    }
}

/* Evicts the oldest unauthenticated connection. Real nodes identify themselves within milliseconds, so idle connections
 * cannot lock them out. */
static void drop_oldest_unauthenticated(struct kl__links *l) {
    struct kl__conn *oldest = NULL;
    for (struct kl__conn *c = l->conns; c; c = c->next) { /* the list is ordered from newest to oldest */
        oldest = c->peer ? oldest : c;
    }
    kl__link_drop(oldest, KL_E_END, "");
}

/* Accepts all pending connections. After an unexpected error, pauses accepting until the next tick. */
static void on_connection(uv_poll_t *poll, int status, int events) {
    struct kl__links *l = poll->data;
    struct sockaddr_storage a;
    socklen_t len = sizeof a;
    int fd;
    (void)status;
    (void)events;
    while ((fd = accept4(l->listen_fd, (struct sockaddr *)&a, &len, SOCK_NONBLOCK | SOCK_CLOEXEC)) >= 0) {
        struct kl__conn *c = kl__conn_new(&l->options, l->tls, fd, (struct sockaddr *)&a);
        if (l->n_unauthenticated == UNAUTHENTICATED_MAX) {
            drop_oldest_unauthenticated(l);
        }
        if (c) {
            add_conn(l, c, NULL);
        }
        len = sizeof a;
    }
    if (errno != EAGAIN && errno != EINTR && errno != ECONNABORTED) {
        l->accept_paused = true;
        uv_poll_stop(poll);
    }
}

/* Checks timeouts, sends pings, dials disconnected peers and resumes accepting. Runs every TICK_MS. */
static void on_tick(struct kl_task *t) {
    struct kl__links *l = KL_CONTAINER_OF(t, struct kl__links, tick.task);
    int64_t now_ms = kl__now_ms();
    /* A long gap since the last tick means that this process was suspended, so the gap must not count toward the peers'
     * timeouts. */
    bool slept = now_ms - l->tick_ms > SILENT_MS / 2;
    l->tick_ms = now_ms;
    for (struct kl__conn *c = l->conns, *next; c; c = next) {
        next = c->next;
        c->last_received_ms = slept ? now_ms : c->last_received_ms;
        check_conn(c, now_ms);
    }
    for (size_t i = 0; i < l->n_peers; i++) {
        dial_when_due(&l->peers[i], now_ms);
    }
    if (l->accept_paused) {
        l->accept_paused = false;
        uv_poll_start(&l->listen, UV_READABLE, on_connection);
    }
    kl_loop_post_later(l->options.loop, &l->tick, TICK_MS);
}

static int listen_at(const struct sockaddr *a, socklen_t len) {
    int fd = socket(a->sa_family, SOCK_STREAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0), one = 1, zero = 0;
    if (fd < 0) {
        return -1;
    }
    setsockopt(fd, SOL_SOCKET, SO_REUSEADDR, &one, sizeof one);
    setsockopt(fd, IPPROTO_IPV6, IPV6_V6ONLY, &zero, sizeof zero);
    if (bind(fd, a, len) == 0 && listen(fd, 64) == 0) {
        return fd;
    }
    int problem = errno;
    close(fd);
    errno = problem;
    return -1;
}

/* Listens on the configured address if it is a numeric address of this machine. Otherwise listens on all interfaces,
 * because the address that peers use may belong to a proxy. */
static enum kl_rc start_listening(struct kl__links *l, const char *address, struct kl_err *err) {
    char host[KL__ADDRESS_MAX + 1], port[8];
    struct addrinfo hints = {.ai_socktype = SOCK_STREAM, .ai_flags = AI_NUMERICHOST | AI_NUMERICSERV}, *list = NULL;
    if (!kl__split_address(address, host, port)) {
        return kl_fail(err, KL_E_INVALID_INPUT, "invalid cluster.rpc_addr \"%s\": expected host:port", address);
    }
    l->listen_fd = -1;
    errno = EADDRNOTAVAIL;
    if (getaddrinfo(host, port, &hints, &list) == 0) {
        l->listen_fd = listen_at(list->ai_addr, list->ai_addrlen);
        int problem = errno;
        freeaddrinfo(list);
        errno = problem;
    }
    if (l->listen_fd < 0 && errno == EADDRNOTAVAIL) {
        in_port_t number = htons((uint16_t)strtoul(port, NULL, 10));
        struct sockaddr_in6 all6 = {.sin6_family = AF_INET6, .sin6_port = number, .sin6_addr = in6addr_any};
        struct sockaddr_in all4 = {.sin_family = AF_INET, .sin_port = number};
        l->listen_fd = listen_at((struct sockaddr *)&all6, sizeof all6);
        if (l->listen_fd < 0 && errno != EADDRINUSE) { /* fall back to IPv4 if IPv6 is unavailable */
            l->listen_fd = listen_at((struct sockaddr *)&all4, sizeof all4);
        }
    }
    if (l->listen_fd < 0) {
        return kl_fail(err, KL_E_IO, "cannot listen for cluster connections on %s: %s", address, strerror(errno));
    }
    return KL_OK;
}

/* Validates the configured peers and adds them to the peer table. */
static enum kl_rc add_peers(struct kl__links *l, struct kl_err *err) {
    char host[KL__ADDRESS_MAX + 1], port[8];
    for (size_t i = 0; i < l->options.n_peers; i++) {
        const struct kl__link_peer *from = &l->options.peers[i];
        if (i == KL__PEERS_MAX) {
            return kl_fail(err, KL_E_INVALID_INPUT, "cluster.peers exceeds the limit of %d peers", KL__PEERS_MAX);
        }
        if (!kl__split_address(from->rpc_addr, host, port)) {
            return kl_fail(
                err, KL_E_INVALID_INPUT, "invalid address \"%s\" in cluster.peers: expected host:port", from->rpc_addr);
        }
        if (from->node == 0 || from->node > KL__NODE_MAX || from->node == l->options.self->node ||
            find_peer(l, from->node)) {
            return kl_fail(err, KL_E_INVALID_INPUT,
                "node id %u in cluster.peers is a duplicate or is not between 1 and %d", from->node, KL__NODE_MAX);
        }
        struct kl__peer *p = &l->peers[l->n_peers++];
        *p = (struct kl__peer){.links = l, .node = from->node, .rpc_addr = kl_xstrdup(from->rpc_addr)};
    }
    return KL_OK;
}

void kl__links_add(struct kl__links *l, uint16_t node) {
    KL_ASSERT(l->n_peers < KL__PEERS_MAX && !find_peer(l, node));
    l->peers[l->n_peers++] = (struct kl__peer){.links = l, .node = node, .rpc_addr = kl_xstrdup("")};
}

bool kl__links_replace(struct kl__links *l, uint16_t old, uint16_t node) {
    struct kl__peer *p = find_peer(l, old);
    if (p->open || p->dialing || p->looking_up || p->last_received_ms) {
        return false;
    }
    free(p->rpc_addr);
    *p = (struct kl__peer){.links = l, .node = node, .rpc_addr = kl_xstrdup("")};
    return true;
}

void kl__links_dial(struct kl__links *l, uint16_t node, const char *rpc_addr) {
    struct kl__peer *p = find_peer(l, node);
    if (strcmp(p->rpc_addr, rpc_addr) != 0) {
        free(p->rpc_addr);
        p->rpc_addr = kl_xstrdup(rpc_addr);
        p->n_addresses = p->next_address = 0;
        p->retry_ms = p->pause_ms = 0;
        p->state.problem[0] = 0;
    }
}

enum kl_rc kl__links_new(const struct kl__links_options *o, struct kl__links **ret, struct kl_err *err) {
    struct kl__links *l = kl_xcalloc(1, sizeof *l);
    l->options = *o;
    l->listen_fd = -1;
    l->tls = kl__tls_new();
    char *address = kl_xprintf("%.*s", KL_FMT(o->self->rpc_addr));
    enum kl_rc rc = l->tls ? add_peers(l, err) : kl_fail(err, KL_E_INTERNAL, "cannot initialize TLS");
    if (rc == KL_OK) {
        rc = start_listening(l, o->listen_addr != NULL ? o->listen_addr : address, err);
    }
    free(address);
    if (rc != KL_OK) {
        kl__links_free(l);
        return rc;
    }
    *ret = l;
    return KL_OK;
}

void kl__links_start(struct kl__links *l) {
    KL_MUST(uv_poll_init(kl_loop_uv(l->options.loop), &l->listen, l->listen_fd) == 0);
    l->listen.data = l;
    uv_poll_start(&l->listen, UV_READABLE, on_connection);
    l->tick.task.run = on_tick;
    l->started_ms = l->tick_ms = kl__now_ms();
    kl_loop_post_later(l->options.loop, &l->tick, 0);
}

void kl__links_stop(struct kl__links *l) {
    l->stopped = true;
    kl_loop_cancel(l->options.loop, &l->tick);
    uv_close((uv_handle_t *)&l->listen, NULL);
    while (l->conns) {
        l->conns->state = REFUSING; /* this state keeps kl__link_drop from logging the disconnection */
        kl__link_drop(l->conns, KL_E_END, "");
    }
}

void kl__links_free(struct kl__links *l) {
    if (!l) {
        return;
    }
    for (size_t i = 0; i < l->n_peers; i++) {
        free(l->peers[i].rpc_addr);
    }
    if (l->listen_fd >= 0) {
        close(l->listen_fd);
    }
    SSL_CTX_free(l->tls);
    free(l);
}

void kl__links_state(const struct kl__links *l, uint16_t node, struct kl__link_state *ret) {
    const struct kl__peer *p = find_peer(l, node);
    KL_ASSERT(p);
    int64_t last_received_ms = p->open ? p->open->last_received_ms : p->last_received_ms;
    *ret = p->state;
    ret->connected = p->open != NULL;
    ret->offset_us = ret->rtt_us ? p->boot_time_us - kl__boot_time_us() : 0;
    ret->silent_ms = last_received_ms ? kl__now_ms() - last_received_ms : -1;
}

/* Listeners and event loops, and their startup and shutdown.
 *
 * Each loop has its own listening socket on the same address (SO_REUSEPORT). The kernel chooses one by a hash, which
 * often puts a few busy clients on the same loop, so accepted connections are given to the loops in turn. A connection
 * then stays on its loop.
 *
 * Shutdown has these steps: stop closes the listeners and WebSockets and disables keep-alive; the engine completes the
 * accepted requests and their responses are sent; finish closes idle connections and ends each loop when it has no
 * connections left or the timeout expires; free releases the memory. */
#include "net/core/routing.h"
#include "net/pg/pg.h"
#include "net/routes/routes.h"
#include "net/ws/ws.h"

#include "mcp/mcp.h"
#include "os/real_time.h"

#include <arpa/inet.h>
#include <errno.h>
#include <fcntl.h>
#include <netdb.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>
#include <xxhash.h>

#define FINISH_POLL_MS 20
#define NODE_CONNECTIONS 256 /* connections beyond performance.max_connections, for other nodes */
#define ACCEPT_BATCH 64      /* maximum number of connections accepted before the open ones are served */
#define ACCEPT_RETRY_MS 100
/* Time allowed per client for moving to another server. The total grows with the number of clients, because they would
 * time out at the new server if they all connected at once. */
#define MOVE_EACH_MS 5
/* maximum time for moving clients; the whole shutdown stays below the 30 s that supervisors often allow */
#define MOVE_MS 20000
/* Extra time for slow clients to move to another server; the wait ends early once all clients have left. */
#define MOVE_LATE_MS 5000
#define SCRAPES_MAX 16 /* maximum number of queued /metrics requests */

#ifdef __SANITIZE_ADDRESS__
/* DuckDB leaks a few bytes of some aggregate states when a query fails, and libpg_query leaks an empty string when
 * a PL/pgSQL body has a syntax error. */
const char *__lsan_default_suppressions(void);
/* Returns the known leaks that LeakSanitizer should ignore. */
const char *__lsan_default_suppressions(void) {
    return "leak:duckdb::LinkedList\nleak:duckdb::AggregateExecutor\nleak:pg_query_raw_parse";
}
#endif

/* ---- connections ---- */

/* Counts a connection against its address, and returns false if the address already has a quarter of max_connections.
 * A WebSocket counts only for its holder (holders.c). Addresses are hashed into KL_NET__ADDRESS_SLOTS
 * counters, so two addresses may share one limit. *ret receives the counter, or NULL for this machine and for trusted
 * proxies, which have no limit. */
static bool count_address(struct kl_net *n, const struct kl_ip *ip, _Atomic uint32_t **ret) {
    struct kl_slice site = kl_ip_limit_key(ip);
    uint64_t seed;
    *ret = NULL;
    if (kl_ip_is_loopback(ip) || kl_net__trusted_proxy(n, ip)) {
        return true;
    }
    memcpy(&seed, n->basic_key, sizeof seed);
    _Atomic uint32_t *same_address =
        &n->by_address[XXH3_64bits_withSeed(site.ptr, site.len, seed) % KL_NET__ADDRESS_SLOTS];
    if (atomic_fetch_add_explicit(same_address, 1, memory_order_relaxed) >=
        KL_MAX(n->options.max_connections / 4, 1u)) {
        atomic_fetch_sub_explicit(same_address, 1, memory_order_relaxed);
        return false;
    }
    *ret = same_address;
    return true;
}

/* Serves an accepted socket. Closes it and returns false if the server has too many connections. */
static bool admit_connection(struct kl_net__loop *l, int fd, const struct kl_ip *ip, _Atomic uint32_t *same_address) {
    struct kl_net *n = l->net;
    kl_net__holders_make_space(n);

    /* A full server must still accept the statements that other nodes forward. It is not known yet whether a
     * connection is from a node, so some are accepted beyond the limit. connection.c rejects those of clients. */
    uint64_t count = kl_net__open_connections(n);
    if (count >= n->options.max_connections && kl_engine_cluster(n->options.engine) == NULL) {
        kl_net__uncount_address(same_address);
        close(fd);
        return false;
    }

    /* Silent sockets must not keep a node out. If they all belong to other loops, the new connection is the next one
     * that this loop evicts, so each loop exceeds the total by only one. */
    if (count >= n->options.max_connections + NODE_CONNECTIONS) {
        kl_net__conns_evict(l);
    }
    struct kl_net__conn *c = kl_net__conn_open(l, fd, ip, same_address);
    if (c != NULL && !c->loopback && !c->is_over_limit) {
        kl_net__holder_reset(&c->transport, ip);
    }
    return c != NULL;
}

/* A new connection on its way to the event loop that will serve it. */
struct handover {
    struct kl_task task;
    struct kl_net__loop *loop;
    int fd;
    struct kl_ip ip;
    _Atomic uint32_t *same_address; /* see count_address */
    bool in_process;                /* the other end belongs to this process, so no limit applies */
};

static void on_handover(struct kl_task *t) {
    kl_autofree struct handover *h = KL_CONTAINER_OF(t, struct handover, task);
    struct kl_net__loop *l = h->loop;
    if (!h->in_process) {
        kl_count(admit_connection(l, h->fd, &h->ip, h->same_address) ? &l->counts.accepted : &l->counts.refused, 1);
        return;
    }
    struct kl_net__conn *c = kl_net__conn_open(l, h->fd, &h->ip, NULL);
    if (c != NULL) {
        c->in_process = true;
    }
}

/* Gives a connection to the loop whose turn it is. That loop has not ended if the caller is still listening, because
 * all loops stop listening before the first one finishes. Any thread. */
static void hand_over(struct kl_net *n, const struct handover *connection) {
    struct handover *h = kl_xmalloc(sizeof *h);
    *h = *connection;
    h->task.run = on_handover;
    h->loop = &n->loops[n->n_assigned++ % n->n_loops];
    if (kl_loop_is_current(h->loop->loop) && !h->in_process) {
        on_handover(&h->task);
    } else {
        kl_loop_post(h->loop->loop, &h->task);
    }
}

/* Accepts a batch of connections. Pauses if resources are exhausted, because the listener would stay readable. */
static void on_connections(uv_poll_t *poll, int status, int events) {
    struct kl_net__loop *l = KL_CONTAINER_OF(poll, struct kl_net__loop, accepting);
    for (int i = 0; i < ACCEPT_BATCH; i++) {
        struct sockaddr_storage peer;
        socklen_t len = sizeof peer;
        int fd = accept4(l->listener, (struct sockaddr *)&peer, &len, SOCK_NONBLOCK | SOCK_CLOEXEC);
        if (fd < 0) {
            if (errno == EMFILE || errno == ENFILE || errno == ENOBUFS || errno == ENOMEM) {
                uv_poll_stop(poll);
                kl_loop_post_later(l->loop, &l->accept_again, ACCEPT_RETRY_MS);
            }
            return;
        }

        /* These limits are checked here, so that they also bound the sockets that wait for a busy loop. */
        struct handover h = {.fd = fd};
        if (kl_ip_from_sockaddr((struct sockaddr *)&peer, &h.ip) && !kl_process_fd_is_reserved(fd) &&
            count_address(l->net, &h.ip, &h.same_address)) {
            hand_over(l->net, &h);
        } else {
            close(fd);
            kl_count(&l->counts.refused, 1);
        }
    }
}

static void start_accepting(struct kl_task *t) {
    struct kl_net__loop *l = KL_CONTAINER_OF(t, struct kl_net__loop, accept_again.task);
    l->listening = l->listening || uv_poll_init(l->uv, &l->accepting, l->listener) == 0;
    if (l->listening) {
        uv_poll_start(&l->accepting, UV_READABLE, on_connections);
    } else {
        kl_loop_post_later(l->loop, &l->accept_again, ACCEPT_RETRY_MS);
    }
}

enum kl_rc kl_net_connect(struct kl_net *n, int *ret_fd, struct kl_err *err) {
    int fds[2];
    if (socketpair(AF_UNIX, SOCK_STREAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0, fds) != 0) {
        return kl_fail(err, KL_E_IO, "cannot create a socket pair: %s", strerror(errno));
    }
    struct handover h = {.fd = fds[0], .in_process = true};
    KL_MUST(kl_ip_parse(KL_S("127.0.0.1"), &h.ip));
    hand_over(n, &h);
    *ret_fd = fds[1];
    return KL_OK;
}

/* ---- listening ---- */

static enum kl_rc resolve(const char *host, struct addrinfo **ret, struct kl_err *err) {
    struct addrinfo hints = {
        .ai_family = AF_UNSPEC, .ai_socktype = SOCK_STREAM, .ai_flags = AI_PASSIVE | AI_NUMERICSERV};
    int rc = getaddrinfo(host, "0", &hints, ret);
    if (rc != 0) {
        return kl_fail(err, KL_E_INVALID_INPUT, "cannot resolve host \"%s\": %s", host, gai_strerror(rc));
    }
    return KL_OK;
}

static void set_port(struct sockaddr *sa, int port) {
    if (sa->sa_family == AF_INET6) {
        ((struct sockaddr_in6 *)(void *)sa)->sin6_port = htons((uint16_t)port);
    } else {
        ((struct sockaddr_in *)(void *)sa)->sin_port = htons((uint16_t)port);
    }
}

static int port_of(int fd) {
    struct sockaddr_storage sa;
    socklen_t len = sizeof sa;
    if (getsockname(fd, (struct sockaddr *)&sa, &len) != 0) {
        return -1;
    }
    return sa.ss_family == AF_INET6 ? ntohs(((struct sockaddr_in6 *)&sa)->sin6_port)
                                    : ntohs(((struct sockaddr_in *)&sa)->sin_port);
}

/* Creates and binds a listening socket. Returns its descriptor, or -1 on an error. Another process of the same user
 * could share a port that has SO_REUSEPORT. The first socket is therefore bound without that option, which makes an
 * occupied port an error, and gets the option before the other sockets are bound. */
static int open_listener(const struct addrinfo *ai, int port, bool first, struct kl_err *err) {
    int one = 1;
    int fd = socket(ai->ai_family, SOCK_STREAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0);
    set_port(ai->ai_addr, port);
    bool ok = fd >= 0 && setsockopt(fd, SOL_SOCKET, SO_REUSEADDR, &one, sizeof one) == 0 &&
              (first || setsockopt(fd, SOL_SOCKET, SO_REUSEPORT, &one, sizeof one) == 0) &&
              bind(fd, ai->ai_addr, ai->ai_addrlen) == 0 &&
              setsockopt(fd, SOL_SOCKET, SO_REUSEPORT, &one, sizeof one) == 0;
    if (ok) {
        return fd;
    }
    kl_fail(err, KL_E_IO, "cannot listen on port %d: %s", port, strerror(errno));
    if (fd >= 0) {
        close(fd);
    }
    return -1;
}

static void stop_listening(struct kl_net__loop *l) {
    if (l->listening) {
        l->listening = false;
        uv_close((uv_handle_t *)&l->accepting, NULL);
    }
    if (l->listener >= 0) {
        kl_loop_cancel(l->loop, &l->accept_again);
        close(l->listener);
        l->listener = -1;
    }
}

void kl_net_keep_listeners(struct kl_net *n, struct kl_buf *out) {
    for (unsigned i = 0; i < n->n_loops; i++) {
        int fd = dup(n->loops[i].listener);
        if (fd >= 0) {
            kl_buf_printf(out, "%d ", fd);
        }
    }
}

/* Stores in `fds` the sockets inherited from before an exec that still match the configuration, and closes the others.
 * Returns the number of sockets stored. */
static unsigned inherit_listeners(struct kl_net *n, const struct addrinfo *ai, int port, int *fds) {
    unsigned count = 0;
    char *end;
    for (const char *at = n->options.listeners; at && *at; at = end) {
        struct sockaddr_storage sa;
        socklen_t len = sizeof sa;
        int fd = (int)strtol(at, &end, 10);
        if (end == at || getsockname(fd, (struct sockaddr *)&sa, &len) != 0) {
            break;
        }
        set_port(ai->ai_addr, port ? port : port_of(fd));
        if (count < n->n_loops && len == ai->ai_addrlen && memcmp(&sa, ai->ai_addr, len) == 0 &&
            fcntl(fd, F_SETFD, FD_CLOEXEC) == 0) {
            fds[count++] = fd;
        } else {
            close(fd);
        }
    }
    return count;
}

/* Gives each loop a listening socket, reusing inherited sockets first. */
enum kl_rc kl_net_listen(struct kl_net *n, const char *host, int port, int *ret_port, struct kl_err *err) {
    struct addrinfo *ai = NULL;
    int fds[256];
    KL_TRY(resolve(host, &ai, err));
    enum kl_rc rc = KL_OK;
    unsigned opened = inherit_listeners(n, ai, port, fds);
    for (; rc == KL_OK && opened < n->n_loops; opened += rc == KL_OK) {
        fds[opened] = open_listener(ai, opened ? port_of(fds[0]) : port, opened == 0, err);
        rc = fds[opened] < 0 ? KL_E_IO : KL_OK;
    }
    freeaddrinfo(ai);
    for (unsigned i = 0; rc == KL_OK && i < opened; i++) {
        if (listen(fds[i], n->options.backlog) != 0) {
            rc = kl_fail(err, KL_E_IO, "cannot listen on port %d: %s", port, strerror(errno));
        }
    }
    if (rc != KL_OK) {
        for (unsigned i = 0; i < opened; i++) {
            close(fds[i]);
        }
        return rc;
    }
    n->host = host;
    n->port = *ret_port = port_of(fds[0]);
    for (unsigned i = 0; i < opened; i++) {
        struct kl_net__loop *l = &n->loops[i];
        l->listener = fds[i];
        l->accept_again.task.run = start_accepting;
        kl_loop_post(l->loop, &l->accept_again.task);
    }
    return KL_OK;
}

/* ---- start ---- */

static enum kl_rc parse_proxies(struct kl_net *n, struct kl_err *err) {
    n->proxies = kl_xcalloc(n->options.n_trusted_proxies + 1, sizeof *n->proxies);
    for (size_t i = 0; i < n->options.n_trusted_proxies; i++) {
        if (!kl_cidr_parse(kl_slice_str(n->options.trusted_proxies[i]), &n->proxies[i])) {
            return kl_fail(err, KL_E_INVALID_INPUT,
                "security.trusted_proxy_ranges: \"%s\" is not an IP address or CIDR range",
                n->options.trusted_proxies[i]);
        }
    }
    return KL_OK;
}

static const struct kl_net__handlers handlers = {.accept_long_body = kl_net__accept_long_body,
    .route = kl_net__route,
    .reject = kl_net__respond_error,
    .reject_body_size = kl_net__respond_body_too_large,
    .redirect = kl_net__redirect,
    .read_prefix = kl_net__read_prefix,
    .cancel_forward = kl_net__cancel_forward,
    .watch_login = kl_net__watch_login,
    .postgres = kl_net__pg_open,
    .accept_stream = {
        [KL_NET__MUX_HTTP] = kl_net__mux_accept_http, [KL_NET__MUX_POSTGRES] = kl_net__pg_accept_statement}};

/* Creates event loop `i` with its caches and timers. */
static enum kl_rc init_loop(struct kl_net *n, unsigned i, struct kl_err *err) {
    struct kl_net__loop *l = &n->loops[i];
    l->net = n;
    l->listener = -1;
    l->handlers = &handlers;
    kl_net__list_init(&l->held);
    kl_net__list_init(&l->idle);
    kl_net__list_init(&l->readers);
    kl_net__list_init(&l->upstreams);
    kl_net__list_init(&l->calls);
    kl_net__list_init(&l->muxes);
    kl_net__list_init(&l->pgs);
    l->loop = kl_loop_new(i);
    if (!l->loop) {
        return kl_fail(err, KL_E_NOMEM, "not enough resources to create an event loop");
    }
    l->uv = kl_loop_uv(l->loop);
    l->engine = kl_engine_loop_new(n->options.engine, l->loop);
    KL_TRY(kl_net__transports_new(l, err));
    l->wheel = kl_net__wheel_new();
    l->planner = kl_net__planner_new(l);
    l->sessions = kl_session_cache_new();
    l->schemas = kl_schema_cache_new();
    kl_net__conns_init(l);
    uv_timer_init(l->uv, &l->tick);
    uv_timer_init(l->uv, &l->watch);
    uv_timer_init(l->uv, &l->finish);
    uv_prepare_init(l->uv, &l->mux_flusher);
    l->finish_ready = true;
    return KL_OK;
}

static struct kl_limiter *limiter(uint32_t per_sec) { return kl_limiter_new((struct kl_rate){.count = per_sec}); }

/* Creates the budget for uploads in progress. Each user may stage at least the largest allowed file, because a file in
 * a SHARED table counts against no user's quota. */
static struct kl_budget *staging_budget(const struct kl_file_column_rules *rules) {
    const size_t any = SIZE_MAX / 4;
    return kl_budget_new(any, rules->user_bytes ? (size_t)KL_MAX(rules->user_bytes, rules->max_bytes) : any);
}

enum kl_rc kl_net_start(const struct kl_net_options *o, struct kl_net **ret, struct kl_err *err) {
    struct kl_net *n = kl_xcalloc(1, sizeof *n);
    n->options = *o;
    n->host = "localhost";
    n->n_loops = KL_MIN(KL_MAX(o->loops, 1u), 256u);
    n->loops = kl_xcalloc(n->n_loops, sizeof *n->loops);
    n->started_ns = kl_real_time_ns();
    pthread_mutex_init(&n->lock, NULL);
    pthread_cond_init(&n->stopped, NULL);
    kl_random_bytes(n->basic_key, sizeof n->basic_key);
    kl_net__forward_init(n);
    n->holders = kl_net__holders_new(o->max_connections);
    n->codes = kl_login_codes_new();
    n->staging = staging_budget(kl_engine_file_rules(o->engine));
    n->requests = limiter(o->max_requests_per_ip_per_sec);
    n->auths = limiter(o->max_auth_per_ip_per_sec);
    n->invalid_tokens = limiter(o->max_auth_per_ip_per_sec);
    n->signups =
        kl_limiter_new((struct kl_rate){.count = o->max_signups_per_ip_per_hour, .period_ns = 3600 * KL_SECOND_NS});
    n->backend_rates.queries = limiter(o->max_backend_queries_per_sec);
    n->backend_rates.prepares = limiter(o->max_backend_queries_per_sec);
    n->user_rates.queries = limiter(o->max_queries_per_sec);
    n->user_rates.prepares = limiter(o->max_queries_per_sec);
    n->provisions = kl_pool_new(&(struct kl_pool_options){.name = "accounts", .threads = 8, .capacity = 4096});
    n->scraper = kl_pool_new(&(struct kl_pool_options){.name = "metrics", .threads = 1, .capacity = SCRAPES_MAX});
    enum kl_rc rc = parse_proxies(n, err);
    if (rc == KL_OK) {
        rc = kl_net__tls_init(n, err);
    }
    if (rc == KL_OK && o->ui) {
        rc = kl_net__ui_init(&n->ui, o->ui_path, err);
    }
    for (unsigned i = 0; rc == KL_OK && i < n->n_loops; i++) {
        rc = init_loop(n, i, err);
    }
    if (rc != KL_OK) {
        kl_net_free(n);
        return rc;
    }
    *ret = n;
    return KL_OK;
}

void kl_net_set_root_token(struct kl_net *n, struct kl_slice token) {
    KL_ASSERT(token.len <= sizeof n->root_token);
    memcpy(n->root_token, token.ptr, token.len);
    n->root_token_len = token.len;
}

bool kl_net_has_ui(const struct kl_net *n) { return n->options.ui && n->ui.n_files > 0; }

/* No loop runs on the caller's thread, because the main thread's stack is smaller than the size that
 * kl_thread_set_stack_size sets. */
void kl_net_run(struct kl_net *n) {
    kl_net__pg_relay_start(n);
    kl_net__advisory_start(n);
    n->mcp = kl_mcp_new(n->options.engine, n->options.live);
    kl_net__probes_start(n);
    for (unsigned i = 0; i < n->n_loops; i++) {
        KL_MUST(kl_loop_start(n->loops[i].loop) == KL_OK);
    }
    for (unsigned i = 0; i < n->n_loops; i++) {
        kl_loop_join(n->loops[i].loop);
    }
}

/* ---- shutdown ---- */

/* Starts the shutdown of one loop: stops listening and begins to close its long-lived connections. */
static void on_stop(struct kl_task *t) {
    struct kl_net__loop *l = KL_CONTAINER_OF(t, struct kl_net__loop, stop_task);
    KL_ASSERT_ON_LOOP(l->loop);
    if (l->phase == KL_NET_SERVING) {
        l->phase = KL_NET_STOPPING;
        l->stopping_ns = kl_clock_mono_ns();
        stop_listening(l);
        kl_net__ws_stop_all(l);
        kl_net__pg_check_all(l);
        kl_net__probes_stop(l);
        kl_net__upstreams_close(l);
    }
    if (l->n_requests == 0) {
        kl_net__mark_drained(l);
    }
}

static void on_move(struct kl_task *t) {
    struct kl_net__loop *l = KL_CONTAINER_OF(t, struct kl_net__loop, move_task);
    KL_ASSERT_ON_LOOP(l->loop);
    kl_net__ws_move(l, (struct kl_net__move){.stride = 1, .within_ms = l->net->move_ms});
}

static bool has_reachable_peer(const struct kl_net *n) {
    struct kl_raft *c = kl_engine_cluster(n->options.engine);
    struct kl_raft_state s = {0};
    unsigned reachable = 0;
    if (c) {
        kl_raft_state(c, &s);
    }
    for (size_t i = 0; i < s.n_members; i++) {
        reachable += s.members[i].reachable; /* the count includes this node */
    }
    return reachable > 1;
}

void kl_net_move(struct kl_net *n) {
    if (!has_reachable_peer(n)) {
        return;
    }
    /* set the deadline before reading n_moving, so that a client that connects too late to be counted is rejected */
    n->moved_by_ms = INT64_MAX;
    const uint64_t count = atomic_load(&n->n_moving);
    n->move_ms = (int64_t)KL_MIN(count * MOVE_EACH_MS, (uint64_t)MOVE_MS);
    n->moved_by_ms = kl_clock_mono_ms() + n->move_ms;
    for (unsigned i = 0; i < n->n_loops && count > 0; i++) {
        n->loops[i].move_task.run = on_move;
        kl_loop_post(n->loops[i].loop, &n->loops[i].move_task);
    }
    while (count > 0 && atomic_load(&n->n_moving) > 0 && kl_clock_mono_ms() < n->moved_by_ms + MOVE_LATE_MS) {
        usleep(FINISH_POLL_MS * 1000);
    }
}

void kl_net_stop(struct kl_net *n) {
    for (unsigned i = 0; i < n->n_loops; i++) {
        n->loops[i].stop_task.run = on_stop;
        kl_loop_post(n->loops[i].loop, &n->loops[i].stop_task);
    }
    pthread_mutex_lock(&n->lock);
    while (n->n_stopped < n->n_loops) {
        pthread_cond_wait(&n->stopped, &n->lock);
    }
    pthread_mutex_unlock(&n->lock);
}

/* Closes idle connections, and stops the loop when no connection remains or the deadline has passed. */
static void on_finish_timer(uv_timer_t *timer) {
    struct kl_net__loop *l = timer->data;
    bool late = kl_clock_mono_ms() >= l->finish_at_ms;
    kl_net__ws_hang_up(l);
    kl_net__conns_hang_up(l, late);
    kl_net__muxes_hang_up(l, late);
    bool has_clients = l->conns.next != &l->conns || l->n_websockets || l->pgs.next != &l->pgs;
    if ((has_clients || l->muxes.next != &l->muxes) && !late) {
        return;
    }
    uv_timer_stop(timer);
    l->phase = KL_NET_ENDED;
    kl_loop_stop(l->loop);
}

static void on_finish(struct kl_task *t) {
    struct kl_net__loop *l = KL_CONTAINER_OF(t, struct kl_net__loop, finish_task);
    KL_ASSERT_ON_LOOP(l->loop);
    l->phase = KL_NET_FINISHING;
    l->finish_at_ms = kl_clock_mono_ms() + l->net->finish_ms;
    l->finish.data = l;
    uv_timer_start(&l->finish, on_finish_timer, 0, FINISH_POLL_MS);
}

void kl_net_finish(struct kl_net *n, int64_t timeout_ms) {
    n->finish_ms = timeout_ms;
    for (unsigned i = 0; i < n->n_loops; i++) {
        n->loops[i].finish_task.run = on_finish;
        kl_loop_post(n->loops[i].loop, &n->loops[i].finish_task);
    }
}

/* Frees a loop that has ended, or that was only partly initialized. */
static void free_loop(struct kl_net__loop *l) {
    if (!l->loop) {
        return;
    }
    kl_net__ws_free_all(l);
    kl_net__pg_free_all(l);
    kl_net__muxes_free(l);
    stop_listening(l);
    if (l->finish_ready) {
        kl_net__conns_deinit(l);
        uv_close((uv_handle_t *)&l->tick, NULL);
        uv_close((uv_handle_t *)&l->watch, NULL);
        uv_close((uv_handle_t *)&l->finish, NULL);
        uv_close((uv_handle_t *)&l->mux_flusher, NULL);
    }
    kl_net__transports_close(l);
    kl_loop_free(l->loop); /* runs the close callbacks, which still use the handles in this struct */
    kl_engine_loop_free(l->engine);
    free(l->transports);
    free(l->wheel);
    kl_net__planner_free(l->planner);
    kl_map_deinit(&l->consumers);
    kl_map_deinit(&l->stream_reads);
    kl_map_deinit(&l->relays);
    kl_net__request_free_idle(l);
    kl_session_cache_free(l->sessions);
    kl_schema_cache_free(l->schemas);
}

void kl_net_free(struct kl_net *n) {
    if (!n) {
        return;
    }
    kl_pool_free(n->cancels);
    kl_net__advisory_free(n);
    kl_mcp_free(n->mcp);
    kl_pool_free(n->scraper);
    kl_pool_free(n->provisions);
    for (unsigned i = 0; i < n->n_loops; i++) {
        free_loop(&n->loops[i]);
    }
    free(n->probes);
    kl_net__tls_deinit(n);
    kl_net__holders_free(n->holders);
    kl_login_codes_free(n->codes);
    kl_budget_free(n->staging);
    kl_limiter_free(n->requests);
    kl_limiter_free(n->auths);
    kl_limiter_free(n->invalid_tokens);
    kl_limiter_free(n->signups);
    kl_limiter_free(n->user_rates.queries);
    kl_limiter_free(n->backend_rates.queries);
    kl_limiter_free(n->user_rates.prepares);
    kl_limiter_free(n->backend_rates.prepares);
    pthread_mutex_destroy(&n->lock);
    pthread_cond_destroy(&n->stopped);
    kl_net__ui_deinit(&n->ui);
    free(n->proxies);
    free(n->loops);
    free(n);
}

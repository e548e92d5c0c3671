/* Connections that use the PostgreSQL protocol. They are recognized by a first byte of 0, which no HTTP request has.
 * This file moves bytes between a transport and a session of src/pgwire/, and enforces timeouts.
 *
 * Every event on a connection ends with advance(), which runs the session, sends its output and eventually frees the
 * connection. After a client disconnects, its session remains until the current statement has ended and its transaction
 * has been rolled back. */
#include "net/pg/adopt.h"
#include "net/pg/pg.h"
#include "net/ws/ws.h"
#include "pgwire/open_results.h"
#include "sql/settings/migration.h"
#include "storage/writer/erased.h"

#include <stdlib.h>

#define TICK_MS 200
#define STOP_GRACE_MS 10000  /* time that a running statement gets at shutdown; the same as for HTTP */
#define FINAL_OUTPUT_MS 1000 /* time that a client gets to read its final FATAL error */
#define USER_RESULT_MS 60000 /* time for which an erasure waits for the results of an untrusted account */

static struct kl_net__pg *connection_of(struct kl_net__transport *w) {
    return KL_CONTAINER_OF(w, struct kl_net__pg, transport);
}

static void close_transport(struct kl_net__pg *c) {
    kl_pgwire_end(c->session, NULL, NULL);
    if (!c->closed) {
        c->closed = true;
        kl_net__reader_stop(&c->reader);
        kl_net__transport_close(&c->transport);
    }
}

/* Closes the connection, unregisters it from the engine, and frees it with its session. */
static void destroy(struct kl_net__pg *c) {
    struct kl_net *n = c->loop->net;
    close_transport(c);
    if (c->registered) {
        kl_engine_disconnect(n->options.engine, kl_pgwire_activity(c->session));
    }
    if (c->holds_results) {
        kl__results_track(n->options.engine, c, 0);
    }
    kl_net__uncount_address(c->same_address);
    kl_net__list_del(&c->link);
    atomic_fetch_sub_explicit(&n->n_postgres, 1, memory_order_relaxed);
    kl_pgwire_free(c->session);
    kl_net__pg_feeds_free(c);
    kl_net__pg_locks_free(c);
    kl_net__pg_login_free(c);
    kl_net__pg_websocket_free(c->websocket);
    free(c->login);
    free(c);
}

/* ---- open results ---- */

/* Publishes the connection's oldest result. Returns the time since which an erasure has waited for it, or 0. */
static int64_t track_results(struct kl_net__pg *c) {
    int64_t oldest_ns = kl_pgwire_oldest_result(c->session);
    if (oldest_ns == 0 && !c->holds_results) {
        return 0;
    }
    c->holds_results = oldest_ns != 0;
    return kl__results_track(c->loop->net->options.engine, c, oldest_ns);
}

/* Returns true for an administrator, or a service account without FOR. */
static bool is_trusted(const struct kl_net__pg *c) {
    if (c->login->grant.role != KL_ROLE_SERVICE) {
        return kl_role_is_admin(c->login->grant.role);
    }
    struct kl_kv *store = c->loop->net->options.engine->options.store;
    struct kl_user u;
    kl_auto_arena arena;
    kl_arena_init(&arena, 0);
    return kl_user_get(store, kl_pgwire_activity(c->session)->user, &arena, &u, NULL) == KL_OK &&
           (u.acts_for.len == 0 || kl_slice_eq_str(u.acts_for, "%"));
}

/* Ends the session and returns true if an erasure has waited for its results as long as it would for a snapshot. */
static bool end_if_recalled(struct kl_net__pg *c, int64_t now_ms) {
    int64_t recalled_ns = c->holds_results ? track_results(c) : 0, waited_ms = now_ms - recalled_ns / 1000000;
    bool ends = recalled_ns != 0 && (waited_ms > c->loop->net->options.engine->options.snapshot_max_age_ms ||
                                        (waited_ms > USER_RESULT_MS && !is_trusted(c)));
    if (ends) {
        kl_pgwire_end(
            c->session, "57P01", "terminating connection: an open result may hold the rows of an erased user");
    }
    return ends;
}

/* ---- running and sending ---- */

/* Sends output until none is left or the socket is full. Returns the number of bytes sent, plus one if the connection
 * broke, so that the caller sees progress. */
static size_t send_output(struct kl_net__pg *c) {
    size_t all = 0;
    while (!c->closed) {
        struct kl_slice out = kl_net__pg_output(c);
        ssize_t n =
            out.len > 0 ? kl_net__transport_send(&c->transport, &(struct iovec){(void *)out.ptr, out.len}, 1) : 0;
        if (n < 0) {
            close_transport(c);
            return all + 1;
        }
        kl_net__pg_sent(c, (size_t)n);
        all += (size_t)n;
        bool is_full = (size_t)n < out.len;
        if (is_full || out.len == 0) {
            if (!is_full) {
                c->stuck_ms = 0;
            } else if (all > 0 || c->stuck_ms == 0) {
                c->stuck_ms = kl_clock_mono_ms();
            }
            kl_net__transport_wait(&c->transport, is_full);
            break;
        }
    }
    return all;
}

/* Runs the session and sends its output, and frees the connection once the session is over. A session that was blocked
 * on its output continues after that has been sent, but yields after a few rounds so that other connections are
 * served. */
static void advance(struct kl_net__pg *c) {
    bool more = false;
    for (int round = 0; !c->has_turn; round++) {
        more = kl_pgwire_run(c->session);
        if (c->loop->phase != KL_NET_SERVING && !kl_pgwire_is_waiting(c->session) && !more && c->stuck_ms == 0 &&
            kl_pgwire_output(c->session).len == 0 && !kl_pgwire_is_closed(c->session)) {
            kl_pgwire_end(c->session, "57P01", KL_NET__PG_SHUTDOWN_MESSAGE);
            continue;
        }
        if (send_output(c) == 0 && !more) {
            break;
        }
        if (more || round >= 4) {
            c->has_turn = true;
            kl_loop_post(c->loop->loop, &c->turn);
        }
    }
    if (!c->holds_results) { /* otherwise, the next periodic check updates the entry */
        track_results(c);
    }
    if (!c->has_turn && kl_pgwire_is_closed(c->session) && (c->closed || c->stuck_ms == 0)) {
        destroy(c);
    } else if (!c->closed) {
        kl_net__transport_read(&c->transport, kl_pgwire_wants_input(c->session));
    }
}

static void on_turn(struct kl_task *t) {
    struct kl_net__pg *c = KL_CONTAINER_OF(t, struct kl_net__pg, turn);
    KL_ASSERT_ON_LOOP(c->loop->loop);
    c->has_turn = false;
    advance(c);
}

static void on_input(struct kl_net__transport *w, const char *bytes, size_t n) {
    struct kl_net__pg *c = connection_of(w);
    if (!kl_net__pg_input(c, kl_slice(bytes, n))) {
        close_transport(c);
    }
    advance(c);
}

static void on_writable(struct kl_net__transport *w) { advance(connection_of(w)); }

static void on_gone(struct kl_net__transport *w) {
    close_transport(connection_of(w));
    advance(connection_of(w));
}

/* ---- callbacks of the session ---- */

/* Accepts an SSLRequest. The socket has space for the response, because at most one byte has been sent before. */
static bool start_tls(void *ctx) {
    struct kl_net__pg *c = ctx;
    if (c->closed || c->websocket != NULL || c->transport.tls != NULL || c->loop->net->options.tls_cert[0] == '\0' ||
        kl_net__transport_send(&c->transport, &(struct iovec){"S", 1}, 1) != 1) {
        return false;
    }
    kl_net__transport_start_tls(&c->transport);
    return true;
}

static struct kl_catalog *catalog_of(const struct kl_net__pg *c) {
    return kl_engine_catalog(c->loop->net->options.engine);
}

static uint64_t catalog_version(void *ctx) { return kl_catalog_version(catalog_of(ctx)); }

static bool has_namespace(void *ctx, struct kl_slice name) {
    struct kl_cat *cat = kl_catalog_acquire(catalog_of(ctx));
    bool has = kl_cat_namespace(cat, name) != NULL;
    kl_cat_release(cat);
    return has;
}

/* Implements kl_pgwire_ops.was_erased. Reads the account only if some user has been erased. */
static bool was_erased(void *ctx, struct kl_slice user, int64_t since_ns) {
    const struct kl_net__pg *c = ctx;
    const struct kl_engine *e = c->loop->net->options.engine;
    if (kl_role_is_admin(c->login->grant.role)) {
        return false; /* the erasure waits instead, so that a dump can finish */
    }
    if (user.len > 0) {
        return kl__is_erased_since(e, user, since_ns);
    }
    if (!kl__any_erased_since(e, KL_SLICE_NONE, since_ns)) {
        return false;
    }

    /* An erasure in one tenant must not end the connections of another tenant's service account. */
    __attribute__((cleanup(kl_arena_deinit))) struct kl_arena arena;
    const struct kl_session account = {.user = kl_pgwire_activity(c->session)->user, .role = c->login->grant.role};
    struct kl_slice pattern;
    kl_arena_init(&arena, 0);
    return kl_acts_for(e->options.store, &account, &arena, &pattern, &(struct kl_err){0}) != KL_OK ||
           kl__any_erased_since(e, pattern, since_ns);
}

static void wake(void *ctx) { advance(ctx); }

static void on_converted(struct kl_task *t) {
    kl_pgwire_convert_done(KL_CONTAINER_OF(t, struct kl_net__pg, conversion.task)->session);
}

static void convert_in_pool(struct kl_task *t) {
    struct kl_net__pg *c = KL_CONTAINER_OF(t, struct kl_net__pg, conversion.task);
    kl_pgwire_convert(c->session);
    t->run = on_converted;
    kl_loop_post(c->loop->loop, t);
}

static void convert(void *ctx, struct kl_slice user) {
    struct kl_net__pg *c = ctx;
    c->conversion = (struct kl_fair_task){.task.run = convert_in_pool};
    kl_engine_pool_post_for(c->loop->net->options.engine, &c->conversion, user);
}

/* ---- timeouts ---- */

static struct kl_slice payer_of(struct kl_net__reader *reader) {
    const struct kl_net__pg *c = KL_CONTAINER_OF(reader, struct kl_net__pg, reader);
    return c->login != NULL ? kl_net__login_user(c->login) : KL_SLICE_NONE;
}

/* Returns the maximum, because the session does not reveal the size of its buffer. */
static size_t uncounted_of(struct kl_net__reader *reader) { return reader->is_patient ? 0 : KL_UNCOUNTED_MAX; }

/* Watches the client while its socket is full, or while it does not fetch the messages of its feeds. */
static void watch_reader(struct kl_net__pg *c) {
    static const struct kl_net__reader_ops ops = {.payer = payer_of, .uncounted = uncounted_of};
    if (c->closed || (c->stuck_ms == 0 && !kl_net__pg_has_unread_feeds(c))) {
        kl_net__reader_stop(&c->reader);
        return;
    }
    kl_net__reader_start(&c->reader, c->loop, c->transport.fd, &ops);
    c->reader.is_patient = c->stuck_ms == 0;
    if (c->stuck_ms != 0 && !kl_pgwire_is_closed(c->session)) {
        c->stuck_ms = KL_MAX(c->stuck_ms, c->reader.read_ms);
    }
}

/* Applies the timeouts and the periodic checks to a connection. Returns true if the caller must run the session. */
static bool check_connection(struct kl_net__pg *c, int64_t now_ms, int64_t now_us, bool ends_feeds) {
    const struct kl_net__loop *l = c->loop;
    watch_reader(c);
    if (!c->closed && c->stuck_ms != 0 && kl_pgwire_is_closed(c->session) && now_ms - c->stuck_ms > FINAL_OUTPUT_MS) {
        close_transport(c);
    } else if (l->phase != KL_NET_SERVING && now_ms - l->stopping_ns / 1000000 > STOP_GRACE_MS) {
        kl_pgwire_end(c->session, "57P01", KL_NET__PG_SHUTDOWN_MESSAGE);
    } else if (!c->registered && now_ms - c->opened_ms > (int64_t)l->net->options.postgres.auth_timeout_s * 1000) {
        kl_pgwire_end(c->session, "57014", "canceling authentication due to timeout");
    } else if (*kl_pgwire_activity(c->session)->terminated) {
        kl_pgwire_end(c->session, "57P01", "terminating connection due to administrator command");
    } else if (ends_feeds && kl_net__pg_has_feeds(c)) {
        kl_pgwire_end(c->session, "57P01", "terminating connection because " KL_NET__STALE);
    } else {
        return l->phase != KL_NET_SERVING || !kl_net__pg_check_locks(c) || kl_pgwire_is_interrupted(c->session) ||
               (!kl_pgwire_is_waiting(c->session) && kl_pgwire_end_if_evicted(c->session)) ||
               kl_pgwire_end_if_erased(c->session) || end_if_recalled(c, now_ms) ||
               (c->registered && (!kl_net__pg_check_login(c) || kl_pgwire_end_if_idle(c->session, now_us)));
    }
    return true;
}

void kl_net__pg_check_all(struct kl_net__loop *l) {
    int64_t now_ms = kl_clock_mono_ms(), now_us = kl_clock_wall_us();
    bool ends_feeds = kl_net__must_end_subscriptions(l);
    for (struct kl_net__link *at = l->pgs.next, *next; at != &l->pgs; at = next) {
        struct kl_net__pg *c = KL_CONTAINER_OF(at, struct kl_net__pg, link);
        next = at->next;
        kl_net__pg_relay_check(c, now_ms);
        kl_net__pg_locks_renew(c);
        kl_net__pg_feeds_poll(c);
        if (check_connection(c, now_ms, now_us, ends_feeds)) {
            advance(c);
        }
    }
}

static void tick(struct kl_task *t) {
    struct kl_net__loop *l = KL_CONTAINER_OF(t, struct kl_net__loop, pg_tick.task);
    kl_net__pg_check_all(l);
    l->pg_ticks = l->pgs.next != &l->pgs;
    if (l->pg_ticks) {
        kl_loop_post_later(l->loop, &l->pg_tick, TICK_MS);
    }
}

/* ---- opening and closing ---- */

/* Creates the protocol session of a connection, with the server's limits. */
static struct kl_pgwire *new_session(struct kl_net__pg *c) {
    static const struct kl_pgwire_ops ops = {.start_tls = start_tls,
        .cancel = kl_net__pg_cancel,
        .find_account = kl_net__pg_find_account,
        .log_in = kl_net__pg_log_in,
        .exec = kl_net__pg_exec,
        .catalog_version = catalog_version,
        .has_namespace = has_namespace,
        .was_erased = was_erased,
        .wake = wake,
        .lock = kl_net__pg_lock,
        .subscribe = kl_net__pg_subscribe,
        .unsubscribe = kl_net__pg_unsubscribe,
        .next_message = kl_net__pg_next_message,
        .convert = convert,
        .manage_database = kl_net__pg_manage_database};
    const struct kl_net_options *o = &c->loop->net->options;
    return kl_pgwire_new(&(struct kl_pgwire_options){.ops = &ops,
        .ctx = c,
        .budget = o->budget,
        .temp_space = o->postgres.temp_space,
        .max_message_bytes = o->max_body_bytes,
        .max_result_bytes = o->max_result_bytes,
        .max_params = o->postgres.max_params,
        .max_param_bytes = o->engine->options.max_param_bytes,
        .max_sql_bytes = o->postgres.max_sql_bytes,
        .statement_timeout_ms = o->postgres.statement_timeout_ms});
}

/* Creates a connection with a new session, and frees `from`. The session receives the input that `from` has already
 * read, but does not run yet. `websocket` may be NULL; the connection takes ownership of it. */
static struct kl_net__pg *take_over(struct kl_net__conn *from, struct kl_net__pg_websocket *websocket) {
    static const struct kl_net__transport_ops ops = {
        .input = on_input, .writable = on_writable, .gone = on_gone, .request_response = true};
    struct kl_net__loop *l = from->loop;
    struct kl_net *n = l->net;
    struct kl_net__pg *c = kl_xmalloc(sizeof *c);
    *c = (struct kl_net__pg){.transport = {.loop = l, .ops = &ops},
        .loop = l,
        .websocket = websocket,
        .ip = from->ip,
        .local = from->loopback,
        .opened_ms = kl_clock_mono_ms(),
        .turn.run = on_turn};
    memcpy(c->ip_text, from->ip_text, sizeof c->ip_text);
    c->same_address = from->same_address;
    from->same_address = NULL;
    kl_auto_buf unread = {0};
    kl_net__conn_hand_over(from, &c->transport, &unread);
    c->session = new_session(c);
    kl_net__list_add(&l->pgs, &c->link);
    atomic_fetch_add_explicit(&n->n_postgres, 1, memory_order_relaxed);
    if (!l->pg_ticks) {
        l->pg_ticks = true;
        l->pg_tick.task.run = tick;
        kl_loop_post_later(l->loop, &l->pg_tick, TICK_MS);
    }

    if (unread.failed || !kl_net__pg_input(c, kl_buf_view(&unread))) {
        close_transport(c);
    }
    return c;
}

/* Takes over the connection of an upgraded request. The client may have reacted to the response before `on_sent` runs,
 * so the caller must advance the connection. */
static struct kl_net__pg *take_over_request(
    struct kl_net__request *r, struct kl_net__login *login, struct kl_net__pg_websocket *websocket) {
    r->conn->ip = r->ip;
    r->conn->loopback = r->local;
    memcpy(r->conn->ip_text, r->ip_text, sizeof r->ip_text);
    struct kl_net__pg *c = take_over(r->conn, websocket);
    c->login = login;
    return c;
}

static void on_upgraded(struct kl_net__request *r) { advance(take_over_request(r, kl_net__pg_proxy_login(r), NULL)); }

void kl_net__pg_upgrade(struct kl_net__request *r) {
    kl_autofree struct kl_net__login *login = kl_net__pg_proxy_login(r);
    if (login == NULL) {
        kl_net__respond_error(r, 403, "forbidden", "this path is reserved for the nodes of a sharded cluster");
    } else if (!kl_net__is_caught_up(r)) { /* with old accounts, this node would consider the login revoked */
        kl_net__when_caught_up(r, kl_net__pg_upgrade);
    } else if (kl_net__check_serving(r)) {
        r->response.on_sent = on_upgraded;
        kl_net__start_response(r, 101, NULL, 0);
        kl_net__send(r, KL_SLICE_NONE, false);
    }
}

/* Starts the session of a migration. It runs on this node even with sharding, because it needs no subscriptions. */
static void start_migration(struct kl_net__request *r) {
    struct kl_net__login *login = NULL;
    struct kl_err err = {0};
    const struct kl_slice token = kl_auth_scheme(r->headers.authorization, "Bearer");
    enum kl_rc rc = kl_net__login_new(r->loop, token, r->local, &login, &err);

    struct kl_net__pg *c = take_over_request(r, login, kl_net__pg_websocket_new());
    kl_connection_mark_migration(kl_pgwire_activity(c->session)->connection);
    if (rc != KL_OK) { /* the token has expired since the request was authenticated, or is not a bearer token */
        kl_pgwire_end(c->session, "28000", err.msg);
    }
    advance(c);
}

static void accept_migration(struct kl_net__request *r) {
    struct kl_err err = {0};
    if (kl_role_is_admin(r->session.role)) {
        kl_net__ws_accept(r, start_migration);
    } else {
        kl_fail(&err, KL_E_PERMISSION_DENIED, "a migration requires the role dba or system");
        kl_net__respond_failure(r, KL_E_PERMISSION_DENIED, &err);
    }
}

void kl_net__pg_migration(struct kl_net__request *r) { kl_net__authenticate(r, accept_migration); }

/* A connection from the parent server, on its way to an event loop. */
struct adoption {
    struct kl_task task;
    struct kl_net__loop *loop;
    int fd;
    int32_t connection_id;
    struct kl_ip ip;
    struct kl_net__login *login;
};

static void on_adopted(struct kl_task *t) {
    kl_autofree struct adoption *a = KL_CONTAINER_OF(t, struct adoption, task);
    KL_ASSERT_ON_LOOP(a->loop->loop);
    struct kl_net__conn *from = kl_net__conn_open(a->loop, a->fd, &a->ip, NULL);
    if (from == NULL) {
        free(a->login);
        return;
    }
    struct kl_net__pg *c = take_over(from, NULL);
    c->login = a->login;
    kl_pgwire_activity(c->session)->connection->id = a->connection_id;
}

/* The login never expires and is never checked here, because the parent checks the real one (pg_proxy.c). */
void kl_net_adopt_postgres(struct kl_net *n, int fd, int32_t connection_id, const struct kl_session *caller) {
    const struct kl_net__identity identity = {.user = caller->user,
        .claims = caller->claims,
        .grant = {.role = (uint8_t)caller->role, .acts_for_all = caller->acts_for_all},
        .expires_s = INT64_MAX};
    struct adoption *a = kl_xmalloc(sizeof *a);
    *a = (struct adoption){.task.run = on_adopted,
        .loop = n->loops,
        .fd = fd,
        .connection_id = connection_id,
        .login = kl_net__login_of(&identity, 0)};
    KL_MUST(kl_ip_parse(caller->client_ip, &a->ip));
    kl_loop_post(a->loop->loop, &a->task);
}

void kl_net__pg_open(struct kl_net__conn *from, struct kl_slice input) {
    struct kl_net__pg *c = take_over(from, NULL);
    const struct kl_net *n = c->loop->net;
    if (n->options.connection_protection && !c->local &&
        !kl_limiter_take(n->requests, kl_ip_limit_key(&c->ip), kl_clock_mono_ns())) {
        kl_pgwire_end(c->session, "53300", "too many new connections from this address; try again");
    }
    on_input(&c->transport, input.ptr, input.len);
}

/* The engine has stopped, so a session that is still waiting will never complete. Its memory is left until the process
 * exits. */
void kl_net__pg_free_all(struct kl_net__loop *l) {
    for (struct kl_net__link *at = l->pgs.next, *next; at != &l->pgs; at = next) {
        struct kl_net__pg *c = KL_CONTAINER_OF(at, struct kl_net__pg, link);
        next = at->next;
        if (kl_pgwire_is_waiting(c->session) || c->has_turn) {
            close_transport(c);
        } else {
            destroy(c);
        }
    }
}

/* Relays a PostgreSQL connection to a node of its user's Raft group, where its subscriptions can run. The first node
 * terminates TLS and checks the login. It then upgrades a forwarded HTTP request, and copies bytes in both directions.
 * One side is read only while the other has no unsent output. Runs on the connection's event loop.
 *
 * A connection to a created database is relayed in the same way, over a socket that needs no handshake. That server
 * does not know the main database's accounts, so the proxy keeps checking the login.
 *
 * The request's Authorization header, which the signature covers, is the login in base64:
 *
 *     s user | s claims | 16 session | epoch u32 | role u8 | acts for all u8 | expiry i64 | own metadata u8 */
#include "net/core/routing.h"
#include "net/pg/pg.h"
#include "sql/settings/created_database.h"

#include <stdlib.h>

#define HANDSHAKE_MS 3000
#define POLL_MS 500

struct side {
    struct kl_net__transport transport;
    struct proxy *proxy;
    struct side *other;
    struct kl_buf unsent;
};

/* The entry of a created database's connection in the main server's registry. Its connection has no settings. */
struct listing {
    struct kl_activity activity;
    struct kl_connection connection;
    _Atomic bool unused_flag; /* the database manager passes interruptions to the child instead */
    char database[KL_DATABASE_NAME_MAX + 1], ip_text[sizeof((struct kl_net__pg *)NULL)->ip_text];
    uint64_t last_output; /* the last bytes from the server, in big-endian order */
};

struct proxy {
    struct side client, server;
    struct kl_delayed timer;
    uint32_t database;           /* id of the created database, or 0 for a Raft group */
    struct kl_net__login *login; /* the client's login if `database` is set; owned */
    struct listing *listing;     /* set if `database` is; owned */
    /* The handshake. The connection's session waits for it, so the connection cannot be freed. */
    struct kl_net__pg *connection;
    void (*serve_here)(struct kl_net__pg *c);
    struct kl_net__call call;
    struct kl_buf head;
};

/* ---- pg_stat_activity ---- */

static void free_listing(struct listing *l) {
    pthread_mutex_destroy(&l->activity.lock);
    free(l);
}

/* Registers a connection that is about to be relayed, and borrows its login. Returns NULL if the registry is full. */
static struct listing *list_connection(const struct kl_net__pg *c) {
    const struct kl_connection *own = kl_pgwire_activity(c->session)->connection;
    struct listing *l = kl_xcalloc(1, sizeof *l);
    KL_ASSERT(own->database.len < sizeof l->database);
    memcpy(l->database, own->database.ptr, own->database.len);
    memcpy(l->ip_text, c->ip_text, sizeof l->ip_text);
    l->connection = (struct kl_connection){.id = own->id, .database = kl_slice_str(l->database)};
    l->activity = (struct kl_activity){.connection = &l->connection,
        .user = kl_net__login_user(c->login),
        .client_ip = kl_slice_str(l->ip_text),
        .cancelled = &l->unused_flag,
        .terminated = &l->unused_flag};
    pthread_mutex_init(&l->activity.lock, NULL);

    if (kl_engine_connect(c->loop->net->options.engine, &l->activity, 0, NULL) != KL_OK) {
        free_listing(l);
        return NULL;
    }
    return l;
}

/* Shows the connection as active from the client's input until the server's output ends with ReadyForQuery. */
static void follow_state(struct listing *l, bool is_output, const char *bytes, size_t n) {
    enum kl_activity_state state = KL_ACTIVITY_ACTIVE;
    if (is_output) {
        const uint64_t ready_header = (uint64_t)'Z' << 32 | 5, header_mask = (UINT64_C(1) << 40) - 1;
        for (size_t i = n - KL_MIN(n, sizeof l->last_output); i < n; i++) {
            l->last_output = l->last_output << 8 | (uint8_t)bytes[i];
        }
        if ((l->last_output >> 8 & header_mask) != ready_header) {
            return;
        }
        uint8_t status = (uint8_t)l->last_output;
        state = status == 'T' ? KL_ACTIVITY_IN_TRANSACTION : KL_ACTIVITY_IDLE;
        state = status == 'E' ? KL_ACTIVITY_FAILED : state;
    }

    pthread_mutex_lock(&l->activity.lock);
    l->activity.state = state;
    l->activity.state_us = kl_clock_wall_us();
    pthread_mutex_unlock(&l->activity.lock);
}

/* ---- copying bytes ---- */

/* Closes both connections, frees the proxy, and releases its hold on the loop. */
static void destroy(struct proxy *p) {
    struct kl_net__loop *l = p->call.loop;
    kl_loop_cancel(l->loop, &p->timer);
    kl_net__transport_close(&p->client.transport);
    kl_net__transport_close(&p->server.transport);
    kl_buf_deinit(&p->client.unsent);
    kl_buf_deinit(&p->server.unsent);
    if (p->database != 0) {
        kl_engine_disconnect(l->net->options.engine, &p->listing->activity);
        free_listing(p->listing);
        kl_database_manager()->disconnect(kl_database_manager(), p->database);
    } else {
        l->counts.piped--;
    }
    free(p->login);
    free(p);
    kl_net__loop_release(l);
}

/* Sends what the socket accepts. Returns false, after freeing the proxy, if the connection is broken. */
static bool flush(struct side *s) {
    struct iovec rest = {s->unsent.data, s->unsent.len};
    if (s->unsent.failed || (rest.iov_len > 0 && kl_net__transport_drain(&s->transport, &rest, 1) < 0)) {
        destroy(s->proxy);
        return false;
    }
    if (rest.iov_len > 0) {
        memmove(s->unsent.data, rest.iov_base, rest.iov_len);
    }
    s->unsent.len = rest.iov_len;
    kl_net__transport_wait(&s->transport, rest.iov_len > 0);
    kl_net__transport_read(&s->other->transport, rest.iov_len == 0);
    return true;
}

static struct side *side_of(struct kl_net__transport *w) { return KL_CONTAINER_OF(w, struct side, transport); }

static bool is_revoked(const struct proxy *p) {
    return p->login != NULL && kl_net__pg_login_problem(p->call.loop, p->login) != NULL;
}

static void on_input(struct kl_net__transport *w, const char *bytes, size_t n) {
    struct proxy *p = side_of(w)->proxy;
    if (is_revoked(p)) {
        destroy(p);
        return;
    }
    if (p->listing != NULL) {
        follow_state(p->listing, side_of(w) == &p->server, bytes, n);
    }
    kl_buf_append(&side_of(w)->other->unsent, bytes, n);
    flush(side_of(w)->other);
}

static void on_writable(struct kl_net__transport *w) { flush(side_of(w)); }

static void on_gone(struct kl_net__transport *w) { destroy(side_of(w)->proxy); }

static void poll_state(struct kl_task *t) {
    struct proxy *p = KL_CONTAINER_OF(t, struct proxy, timer.task);
    if (p->call.loop->phase == KL_NET_SERVING && !is_revoked(p)) {
        kl_loop_post_later(p->call.loop->loop, &p->timer, POLL_MS);
    } else {
        destroy(p);
    }
}

/* Takes over the transports of the connection and of the server, which has already sent `input`. Ends the local
 * session. */
static void start_copying(struct proxy *p, struct kl_net__transport *server, struct kl_slice input) {
    static const struct kl_net__transport_ops ops = {
        .input = on_input, .writable = on_writable, .gone = on_gone, .request_response = true, .half_close = true};
    struct kl_net__pg *c = p->connection;
    p->client = (struct side){.transport = {.loop = c->loop, .ops = &ops}, .proxy = p, .other = &p->server};
    p->server = (struct side){.transport = {.loop = c->loop, .ops = &ops}, .proxy = p, .other = &p->client};
    kl_net__transport_move(&p->client.transport, &c->transport);
    kl_net__transport_move(&p->server.transport, server);
    c->closed = true;
    p->connection = NULL;
    kl_pgwire_hand_over(c->session, &p->client.unsent, &p->server.unsent);
    kl_buf_slice(&p->client.unsent, input);

    p->timer.task.run = poll_state;
    if (flush(&p->client) && flush(&p->server)) {
        poll_state(&p->timer.task);
    }
}

enum kl_rc kl_net__pg_proxy_to_database(struct kl_net__pg *c, int fd, uint32_t id, struct kl_err *err) {
    struct kl_net__transport server = {.loop = c->loop, .ops = c->transport.ops};
    bool is_open = kl_net__transport_accept(&server, fd);
    struct listing *listing = is_open && !c->closed ? list_connection(c) : NULL;
    if (is_open && listing == NULL) {
        kl_net__transport_close(&server);
    }
    if (listing == NULL) {
        kl_database_manager()->disconnect(kl_database_manager(), id);
        return kl_fail(err, KL_E_OVERLOADED, "cannot relay the connection to its database");
    }
    server.state = KL_TRANSPORT_OPEN; /* the child never starts TLS */

    struct proxy *p = kl_xmalloc(sizeof *p);
    *p = (struct proxy){.database = id, .login = c->login, .listing = listing, .connection = c, .call.loop = c->loop};
    c->login = NULL;
    start_copying(p, &server, KL_SLICE_NONE);
    return KL_OK;
}

/* ---- the handshake ---- */

static void abandon(struct kl_task *t) {
    struct proxy *p = KL_CONTAINER_OF(t, struct proxy, timer.task);
    kl_net__call_cancel(&p->call);
    kl_buf_deinit(&p->head);
    p->serve_here(p->connection);
    free(p);
}

static void on_rejected(struct kl_net__call *call, enum kl_rc rc, const struct kl_err *err) {
    struct proxy *p = KL_CONTAINER_OF(call, struct proxy, call);
    kl_loop_cancel(call->loop->loop, &p->timer);
    kl_loop_post_later(call->loop->loop, &p->timer, 0);
}

static void on_upgraded(struct kl_net__call *call, struct kl_net__transport *from, struct kl_slice input) {
    struct proxy *p = KL_CONTAINER_OF(call, struct proxy, call);
    if (p->connection->closed) {
        kl_net__transport_close(from);
        on_rejected(call, KL_E_CANCELLED, NULL);
        return;
    }

    call->loop->counts.piped++;
    kl_buf_deinit(&p->head);
    kl_loop_cancel(call->loop->loop, &p->timer);
    start_copying(p, from, input);
}

/* Writes the upgrade request with the connection's login. */
static void put_handshake(const struct kl_net__pg *c, uint16_t group, struct kl_buf *out) {
    struct kl_buf login = {0}, text = {0};
    kl_buf_lstr(&login, kl_net__login_user(c->login));
    kl_buf_lstr(&login, kl_net__login_claims(c->login));
    kl_buf_append(&login, c->login->grant.session, sizeof c->login->grant.session);
    kl_buf_le32(&login, c->login->grant.epoch);
    kl_buf_u8(&login, c->login->grant.role);
    kl_buf_u8(&login, c->login->grant.acts_for_all);
    kl_buf_le64(&login, (uint64_t)c->login->expires_s);
    kl_buf_u8(&login, c->login->has_own_metadata);
    kl_base64_encode(&text, kl_buf_view(&login), false);

    struct kl_net__request r = {.loop = c->loop,
        .head = {.method = KL_S("GET"), .target = KL_S(KL_NET__PG_PROXY_PATH), .host = KL_S("kalamdb")},
        .headers.authorization = kl_buf_view(&text),
        .local = c->local};
    kl_ip_format(&c->ip, r.ip_text);
    kl_net__put_forwarded_head(&r, group, true, out);
    kl_buf_printf(out, "\r\nauthorization: %.*s\r\nconnection: upgrade\r\nupgrade: postgres\r\n\r\n",
        KL_FMT(r.headers.authorization));
    kl_buf_deinit(&login);
    kl_buf_deinit(&text);
}

/* A client cannot make a node sign such a request, because forward.c never forwards the Upgrade header. */
struct kl_net__login *kl_net__pg_proxy_login(const struct kl_net__request *r) {
    struct kl_buf bytes = {0};
    struct kl_reader in;
    bool is_valid = r->forwarded && kl__is_sharded(kl_net__engine(r)) &&
                    kl_slice_eq_str(kl_net__header(r, "upgrade"), "postgres") &&
                    kl_base64_decode(&bytes, r->headers.authorization, false);
    kl_reader_init(&in, kl_buf_view(&bytes));
    struct kl_net__identity identity = {.user = kl_read_lstr(&in)};
    identity.claims = kl_read_lstr(&in);
    const struct kl_slice session = kl_read_bytes(&in, sizeof identity.grant.session);
    identity.grant.epoch = kl_read_le32(&in);
    identity.grant.role = kl_read_u8(&in);
    identity.grant.acts_for_all = kl_read_u8(&in) != 0;
    identity.expires_s = (int64_t)kl_read_le64(&in);
    bool has_own_metadata = kl_read_u8(&in) != 0;

    struct kl_net__login *login = NULL;
    if (is_valid && !in.failed && identity.grant.role <= KL_ROLE_SYSTEM && identity.claims.len <= KL_CLAIMS_MAX &&
        kl_user_id_check(identity.user, NULL) == KL_OK) {
        memcpy(identity.grant.session, session.ptr, session.len);
        login = kl_net__login_of(&identity, 0);
        login->has_own_metadata = has_own_metadata;
    }
    kl_buf_deinit(&bytes);
    return login;
}

void kl_net__pg_proxy_start(struct kl_net__pg *c, uint16_t group, void (*serve_here)(struct kl_net__pg *c)) {
    struct proxy *p = kl_xmalloc(sizeof *p);
    struct kl__group_node node;
    *p = (struct proxy){.timer.task.run = abandon,
        .connection = c,
        .serve_here = serve_here,
        .call = {.loop = c->loop, .done = on_rejected, .upgraded = on_upgraded}};
    put_handshake(c, group, &p->head);
    p->call.head = kl_buf_view(&p->head);
    kl__group_leader(c->loop->net->options.engine, group, &node);
    if (node.id == 0 || p->head.failed || kl_url_parse(kl_slice_str(node.api_addr), &p->call.url, NULL) != KL_OK) {
        abandon(&p->timer.task);
        return;
    }
    kl_loop_post_later(c->loop->loop, &p->timer, HANDSHAKE_MS);
    kl_net__call(&p->call);
}

/* Handling of incoming WebSocket messages. Each message type has one function, listed in the `messages` table.
 *
 * The live client (ws->client) holds the connection's live queries and their output queue. Once it exists, errors go
 * through that queue so that they stay in order with the frames of live queries. A message that cannot be executed gets
 * an `error` with the id of its subscription. Only invalid JSON closes the connection.
 *
 * The live client exists while the login is valid. It is closed when the user's role or password changes, and the
 * connection then waits for a new token of the same user. */
#include "base/fault.h"
#include "base/json.h"
#include "cluster/sharding/sharding.h"
#include "net/core/routing.h"
#include "net/ws/ws.h"
#include "request/user_statements.h"
#include "storage/writer/read_barrier.h"

#include <stdlib.h>

#define ID_MAX 512
#define READ_STREAM_BYTES ((size_t)20 << 10) /* upper bound for a read_stream message without escapes */
#define BARRIER_RETRY_MS 200
#define QUEUED_MESSAGES 4             /* queue limit per connection, in multiples of the maximum message size */
#define READ_BYTES ((size_t)16 << 20) /* memory limit for the parsed form of one message */

/* A received message, and the arena for its parsed form. */
struct incoming {
    struct kl_slice text;
    struct kl_arena *arena;
};

static enum kl_rc read_message(
    const struct incoming *in, const struct kl_msg_shape *format, void *ret, struct kl_err *err) {
    struct kl_slice copy = kl_arena_dup(in->arena, in->text);
    KL_ASSERT(copy.ptr); /* the arena's limit leaves space for a copy of the message */
    return kl_msg_read(format, (char *)copy.ptr, copy.len, in->arena, ret, err);
}

void kl_net__ws_error(struct kl_net__ws *ws, struct kl_slice id, const char *code, const char *message) {
    if (ws->has_protocol) { /* its client would not understand the message */
        kl_net__ws_close(ws, 1008, message);
        return;
    }
    if (ws->client) {
        kl_live_client_error(ws->client, id, code, kl_slice_str(message));
        return;
    }
    struct kl_buf b = {0};
    kl_msg_put_live_error(&b, &(struct kl_msg_live_error){.subscription_id = id,
                                  .code = kl_slice_str(code),
                                  .sqlstate = kl_slice_str(kl_live_sqlstate(code)),
                                  .message = kl_slice_str(message)});
    kl_net__ws_put(ws, KL_WS_TEXT, kl_buf_view(&b));
    kl_buf_deinit(&b);
}

/* ---- authentication ---- */

static void send_auth_error(struct kl_net__ws *ws, const char *message, bool retryable, const char *reason) {
    struct kl_buf b = {0};
    kl_msg_put_auth_error(&b, &(struct kl_msg_auth_error){.message = kl_slice_str(message), .retryable = retryable});
    kl_net__ws_put(ws, KL_WS_TEXT, kl_buf_view(&b));
    kl_buf_deinit(&b);
    kl_net__ws_close(ws, 1008, reason);
}

void kl_net__ws_auth_timed_out(struct kl_net__ws *ws) {
    send_auth_error(ws, "Authentication timeout", true, "Authentication timeout");
}

static void reject_auth(struct kl_net__ws *ws, const char *message) {
    send_auth_error(ws, message, false, "Authentication failed");
}

/* Sends auth_success with the user, the role, the negotiated protocol and the cluster description. */
static void send_auth_success(struct kl_net__ws *ws) {
    struct kl_buf b = {0};
    const struct kl_msg_protocol protocol = {
        .serialization = KL_S("json"), .compression = ws->gzip ? KL_S("gzip") : KL_S("none")};
    struct kl_net__cluster cluster;
    bool clustered = kl_engine_cluster(ws->transport.loop->net->options.engine) != NULL;
    if (clustered) {
        kl_net__describe_cluster(ws->transport.loop->net, &cluster);
    }
    struct kl_engine *e = ws->transport.loop->net->options.engine;
    char digits[24];
    struct kl_buf group = kl_buf_on(digits, sizeof digits);
    if (kl__is_sharded(e)) {
        kl_buf_u64(&group, kl__group_of_user(e, kl_net__login_user(ws->login)));
    }
    kl_msg_put_auth_success(&b, &(struct kl_msg_auth_success){.user = kl_net__login_user(ws->login),
                                    .role = kl_role_name((enum kl_role)ws->login->grant.role),
                                    .protocol = &protocol,
                                    .group = group.len > 0 ? kl_buf_view(&group) : KL_SLICE_NONE,
                                    .cluster = clustered ? &cluster.message : NULL});
    kl_net__ws_put(ws, KL_WS_TEXT, kl_buf_view(&b));
    kl_buf_deinit(&b);
}

static struct kl_live_client *client_new(struct kl_net__ws *ws) {
    struct kl_net__loop *l = ws->transport.loop;
    const struct kl_session session = kl_net__login_session(ws->login);
    struct kl_live_client_ops ops = kl_net__ws_ops;
    ops.ctx = ws;
    return kl_live_client_new(l->net->options.live, l->loop, &session, &ops);
}

static uint64_t caller_of(const struct kl_net__ws *ws) {
    const struct kl_session session = kl_net__login_session(ws->login);
    return kl_net__caller_id(ws->transport.loop->net, &session, &ws->ip);
}

/* Takes ownership of a login of the same user, and gives its claims to the subscriptions. Planning them again cannot
 * wait, so this closes the connection instead if the budget for that is exhausted. */
static void renew_login(struct kl_net__ws *ws, struct kl_net__login *login) {
    struct kl_net__loop *l = ws->transport.loop;
    bool has_new_claims = !kl_claims_same(kl_net__login_claims(ws->login), kl_net__login_claims(login));
    kl_net__ws_replace_login(ws, login);
    if (has_new_claims && !kl_net__planning_allows(l, caller_of(ws))) {
        kl_net__ws_close(ws, 1013, "the server is too busy to apply the user's new claims; try again");
        return;
    }
    int64_t start_ns = kl_clock_mono_ns(), before_ns = kl_clock_cpu_ns();
    kl_live_client_set_session(ws->client, login->grant.session, kl_net__login_claims(login));
    kl_net__planning_charge(l, caller_of(ws), start_ns, kl_clock_cpu_ns() - before_ns);
}

/* Takes ownership of a login and sends auth_success. It is either the first login, or a newer one of the same user that
 * extends the session. */
static void set_login(struct kl_net__ws *ws, struct kl_net__login *login) {
    if (ws->client &&
        (ws->login->grant.role != login->grant.role || ws->login->grant.acts_for_all != login->grant.acts_for_all)) {
        /* a change of the role, or of the right to act for all users, ends the connection's live queries */
        kl_net__ws_drop_client(ws);
    }
    if (ws->client) {
        renew_login(ws, login);
    } else {
        kl_net__ws_replace_login(ws, login);
        ws->client = client_new(ws);
        kl_live_client_set_session(ws->client, login->grant.session, kl_net__login_claims(login));
    }
    if (!ws->closing) {
        kl_net__ws_schedule(ws); /* schedules a check for when the token expires */
        send_auth_success(ws);
    }
}

/* Rejects a token. For an identity provider's token, the client is given the reason. A temporary failure does not mean
 * that the token is invalid, so the connection closes with status 1013 and the client reconnects. */
static void reject_token(struct kl_net__ws *ws, struct kl_slice token, enum kl_rc rc, const struct kl_err *err) {
    if (rc == KL_E_TOKEN_EXPIRED) {
        reject_auth(ws, "the token has expired");
    } else if (rc == KL_E_SCOPE) { /* an agent's token is not accepted on a WebSocket */
        reject_auth(ws, err->msg);
    } else if (rc != KL_E_CLUSTER_UNAVAILABLE &&
               !kl_oidc_is_provider_token(ws->transport.loop->net->options.oidc, token)) {
        reject_auth(ws, "Invalid credentials");
    } else if (rc == KL_E_INVALID_CREDENTIALS) {
        reject_auth(ws, err->msg);
    } else {
        kl_net__ws_close(ws, 1013, "could not verify the token; try again");
    }
    kl_net__ws_count_rejection(ws, rc);
}

/* Takes ownership of the first login, and serves the connection here or through a proxy to its Raft group. */
static void route_login(struct kl_net__ws *ws, struct kl_net__login *login, struct kl_slice token) {
    struct kl_engine *e = ws->transport.loop->net->options.engine;
    ws->is_pinned = ws->is_pinned && kl__group_is_active(e, ws->group);
    uint16_t group = ws->is_pinned ? ws->group : kl__group_of_user(e, kl_net__login_user(login));
    if (!ws->is_pinned && login->grant.role != KL_ROLE_USER && kl__group_is_silent(e, group)) {
        /* Such an account mostly works for other users, so it does not need the group of its own shard. */
        ws->is_pinned = true;
        ws->group = group = kl__own_group(e);
    }
    if (group == kl__own_group(e)) {
        set_login(ws, login);
        return;
    }
    kl_net__ws_replace_login(ws, login);
    if (ws->forwarded) {
        kl_net__ws_close(ws, 1001, "the user's shard has moved");
    } else {
        static const struct kl_net__proxy_ops ops = {kl_net__ws_close, kl_net__ws_finish_event};
        kl_net__ws_proxy_start(ws, group, token, &ops);
    }
}

/* Verifies a token and applies its login. `resolved` is true if its identity provider has already been contacted. */
static void log_in_with_token(struct kl_net__ws *ws, struct kl_slice token, bool resolved) {
    struct kl_net__login *login;
    struct kl_err err = {0};
    enum kl_rc rc = kl_net__login_new(ws->transport.loop, token, ws->local, &login, &err);
    if (rc != KL_OK && !resolved && kl_oidc_is_provider_token(ws->transport.loop->net->options.oidc, token)) {
        kl_net__ws_await_resolution(ws, token);
        return;
    }
    if (rc != KL_OK) {
        reject_token(ws, token, rc, &err);
        return;
    }

    const struct kl_session session = kl_net__login_session(login);
    if (ws->login && !kl_slice_eq(kl_net__login_user(ws->login), session.user)) {
        free(login);
        reject_auth(ws, "Invalid credentials");
    } else if (!kl_net__ws_admit(ws, &session)) {
        free(login);
    } else if (!ws->login && kl__has_other_groups(ws->transport.loop->net->options.engine)) {
        route_login(ws, login, token);
    } else {
        set_login(ws, login);
    }
}

void kl_net__ws_authenticate(struct kl_net__ws *ws, struct kl_slice token) { log_in_with_token(ws, token, false); }

bool kl_net__ws_renew_claims(struct kl_net__ws *ws) {
    struct kl_net__login *renewed;
    if (kl_net__login_check(ws->transport.loop, ws->login, &renewed) != KL_NET__LOGIN_VALID || renewed == NULL) {
        return false;
    }
    renew_login(ws, renewed);
    return true;
}

void kl_net__ws_recheck(struct kl_net__ws *ws) {
    struct kl_net__login *renewed;
    switch (kl_net__login_check(ws->transport.loop, ws->login, &renewed)) {
    case KL_NET__LOGIN_VALID:
        if (renewed != NULL) {
            renew_login(ws, renewed);
        }
        break;
    case KL_NET__LOGIN_EXPIRED:
        kl_net__ws_drop_client(ws);
        kl_net__ws_error(ws, KL_S("protocol"), "TOKEN_EXPIRED", "the token has expired");
        kl_net__ws_close(ws, 1008, "Token expired");
        break;
    case KL_NET__LOGIN_STALE:
        kl_net__ws_drop_client(ws);
        kl_net__ws_error(ws, KL_S("protocol"), "AUTH_REQUIRED",
            "the user's role or password was changed; authenticate with a new token");
        ws->since_s = kl_net__now_s(ws->transport.loop);
        kl_net__ws_schedule(ws);
        break;
    case KL_NET__LOGIN_UNVERIFIED:
        kl_net__ws_close(ws, 1013, "could not verify the token; try again");
        break;
    case KL_NET__LOGIN_ENDED:
        kl_net__ws_close(ws, 1008, "Authentication failed");
        break;
    }
}

/* Handles an `authenticate` message. Fields that cannot be parsed are left empty, so such a message is rejected like an
 * invalid token. */
static void on_authenticate(struct kl_net__ws *ws, const struct incoming *in) {
    struct kl_net *net = ws->transport.loop->net;
    struct kl_msg_authenticate m;
    struct kl_err err;
    /* A malformed field stays empty, so that a missing token is rejected below. */
    (void)read_message(in, kl_msg_shape_authenticate(), &m, &err);
    if (m.method.ptr && !kl_slice_eq(m.method, KL_S("jwt"))) {
        reject_auth(ws, "only the authentication method \"jwt\" is supported");
        return;
    }
    if (!ws->login && m.protocol && m.protocol->compression.len > 0) {
        ws->gzip = !ws->no_gzip && kl_slice_eq(m.protocol->compression, KL_S("gzip"));
    }
    if (m.moves && !ws->moves) {
        ws->moves = true;
        atomic_fetch_add(&net->n_moving, 1);
        if (net->moved_by_ms) {
            /* this server is about to stop, so reject the client before it gives up a working connection to another
             * server */
            kl_net__ws_close(ws, 1001, "Server shutting down");
            return;
        }
    }
    kl_net__ws_authenticate(ws, m.token);
}

/* ---- subscriptions ---- */

static int64_t value_of(const struct kl_msg_whole *number) { return number->present ? number->value : -1; }

/* Returns true if the connection is authenticated. Otherwise sends an error for the subscription `id`. */
static bool is_authenticated(struct kl_net__ws *ws, struct kl_slice id) {
    if (!ws->client) {
        kl_net__ws_error(ws, id, "AUTH_REQUIRED", "authentication is required before subscribing");
    }
    return ws->client;
}

static const char *options_problem(const struct kl_msg_subscribe_options *o) {
    if (o->last_rows.value > UINT32_MAX) {
        return "options.last_rows is too large";
    }
    if (o->batch_size.value > UINT32_MAX || (o->batch_size.present && o->batch_size.value < 1)) {
        return "options.batch_size must be a positive number";
    }
    return NULL;
}

/* Returns true if the connection is authenticated and the message is within its budget. Otherwise sends an error. */
static bool may_plan(struct kl_net__ws *ws, const struct kl_net__planning *job, struct kl_slice id) {
    struct kl_err err = {0};
    if (!is_authenticated(ws, id)) {
        return false;
    }
    if (kl_net__planning_check(job, &err) != KL_OK) {
        kl_live_client_retryable_error(ws->client, id, "RATE_LIMIT_EXCEEDED", kl_slice_str(err.msg));
        return false;
    }
    return true;
}

static bool is_feed_behind(const struct kl_net__ws *ws);

/* Validates and starts one subscription. `problem` is the parse error of the enclosing message, or NULL. */
static void subscribe_one(struct kl_net__ws *ws, const struct kl_net__planning *job,
    const struct kl_msg_subscription *m, const char *problem) {
    static const struct kl_msg_subscribe_options none;
    const struct kl_msg_subscribe_options *o = m->options ? m->options : &none;
    const struct kl_slice id = m->id.ptr != NULL ? m->id : m->query_id;
    if (!kl_slice_trim(id).len || id.len > ID_MAX) {
        kl_net__ws_error(
            ws, KL_S("invalid_subscription"), "INVALID_SUBSCRIPTION_ID", "the subscription id is blank or too long");
        return;
    }
    if (!may_plan(ws, job, id)) {
        return;
    }
    if (problem == NULL && m->query_id.ptr != NULL && (m->id.ptr != NULL || o->deltas)) {
        problem = "query_id cannot be combined with id or deltas; use only id";
    }
    problem = problem ? problem : options_problem(o);
    if (problem) {
        kl_net__ws_error(ws, id, m->sql.ptr ? "PROTOCOL" : "INVALID_SQL", problem);
        return;
    }
    char ip[KL_IP_TEXT_MAX];
    kl_ip_format(&ws->ip, ip);
    kl_live_subscribe(ws->client, &(struct kl_live_subscribe){.id = id,
                                      .sql = m->sql,
                                      .params = {.vals = m->params.vals, .n = m->params.n},
                                      .snapshot = m->options,
                                      .from = value_of(&o->from),
                                      .from_number = o->from.present && !o->from.from_text,
                                      .last_rows = value_of(&o->last_rows),
                                      .batch_size = value_of(&o->batch_size),
                                      .flushes = o->flush_events,
                                      .deltas = o->deltas,
                                      .has_older_form = m->query_id.ptr != NULL,
                                      .keeps_rows = o->keep_rows,
                                      .is_feed_behind = is_feed_behind(ws),
                                      .client_ip = kl_slice_str(ip)});
}

static void subscribe_table(struct kl_net__ws *ws, const struct kl_table *t, const struct kl_msg_whole *from) {
    struct kl_buf sql = {0};
    kl_buf_printf(&sql, "SELECT * FROM \"%s\".\"%s\"", t->ns, t->name);
    kl_live_subscribe(ws->client, &(struct kl_live_subscribe){.id = t->qualified,
                                      .sql = kl_buf_view(&sql),
                                      .snapshot = true,
                                      .from = value_of(from),
                                      .from_number = from->present && !from->from_text,
                                      .last_rows = -1,
                                      .batch_size = -1});
    kl_buf_deinit(&sql);
}

/* A `subscribe` message that is being planned. Later messages of the connection wait for it. */
struct subscribing {
    struct kl_net__planning job;
    struct kl_net__ws *ws;
    struct kl_arena arena;
    struct kl_charge charge; /* the arena, if the job has to wait */
    char user[KL_USER_ID_MAX];
    struct kl_msg_subscribe message;
    const char *problem; /* the parse error of the message, or NULL */
    struct kl_err err;
    struct kl_cat *cat;     /* set if the message requests every USER table */
    size_t next, n;         /* position in the message's list, or in the catalog's tables */
    struct kl_delayed poll; /* posted while a query waits to be allowed */
    int64_t since_ms;
};

static void await_planning(struct subscribing *s);
static void on_planned(struct kl_net__planning *job);

static void subscribing_free(struct subscribing *s) {
    kl_net__planning_cancel(&s->job);
    kl_loop_cancel(s->ws->transport.loop->loop, &s->poll);
    if (s->cat != NULL) {
        kl_cat_release(s->cat);
    }
    kl_charge_end(&s->charge);
    kl_arena_deinit(&s->arena);
    free(s);
}

/* Implements kl_net__planning.step. */
static bool plan_next(struct kl_net__planning *job) {
    struct subscribing *s = KL_CONTAINER_OF(job, struct subscribing, job);
    const struct kl_msg_subscribe *m = &s->message;
    struct kl_net__ws *ws = s->ws;
    if (ws->closing || ws->dead || s->next == s->n) {
        return false;
    }

    size_t i = s->next++;
    if (s->cat != NULL) {
        const struct kl_table *t = kl_cat_table_at(s->cat, i);
        if (t->type == KL_TABLE_USER && kl_temporary_number(kl_slice_str(t->ns)) == 0 &&
            may_plan(ws, job, t->qualified)) {
            subscribe_table(ws, t, &m->lastMsgId);
        }
    } else {
        subscribe_one(ws, job, m->subscription != NULL ? m->subscription : &m->subscriptions[i], s->problem);
    }
    return s->next < s->n;
}

/* Sets the number of steps of a `subscribe` message, or sends an error. The message has one subscription, a list of
 * them, or a request for all of the user's tables. */
static void count_steps(struct subscribing *s) {
    const struct kl_msg_subscribe *m = &s->message;
    struct kl_net__ws *ws = s->ws;
    if (m->subscription || m->subscriptions) {
        s->n = m->subscription ? 1 : m->n_subscriptions;
    } else if (s->problem) {
        kl_net__ws_error(ws, KL_S("protocol"), "PROTOCOL", s->problem);
    } else if (!m->userId.ptr && !m->lastMsgId.present) {
        kl_net__ws_error(ws, KL_S("invalid_subscription"), "INVALID_SUBSCRIPTION_ID",
            "the subscribe message has no \"subscription\" field");
    } else if (!is_authenticated(ws, KL_S("all"))) {
        return;
    } else if (m->userId.ptr && !kl_slice_eq(m->userId, kl_net__login_user(ws->login))) {
        kl_net__ws_error(ws, KL_S("all"), "UNAUTHORIZED", "userId is not the authenticated user");
    } else {
        s->cat = kl_catalog_acquire(kl_engine_catalog(ws->transport.loop->net->options.engine));
        s->n = kl_cat_n_tables(s->cat);
    }
}

/* Starts planning, unless a query must wait for security.unlisted_wait_ms. Returns true if planning is complete. */
static bool start_planning(struct subscribing *s) {
    const struct kl_msg_subscription *list =
        s->message.subscription ? s->message.subscription : s->message.subscriptions;
    for (size_t i = 0; list != NULL && s->ws->client != NULL && i < s->n; i++) {
        if (list[i].sql.len > 0 && kl_live_must_wait(s->ws->client, list[i].sql, s->since_ms)) {
            kl_loop_post_later(s->ws->transport.loop->loop, &s->poll, KL_UNLISTED_POLL_MS);
            return false;
        }
    }
    return kl_net__planning_start(s->ws->transport.loop, &s->job);
}

static void on_poll(struct kl_task *t) {
    struct subscribing *s = KL_CONTAINER_OF(t, struct subscribing, poll.task);
    if (start_planning(s)) {
        on_planned(&s->job);
    }
}

/* Handles a `subscribe` message. It is parsed into an arena of its own, because its planning may have to wait. */
static void on_subscribe(struct kl_net__ws *ws, const struct incoming *in) {
    struct subscribing *s = kl_xcalloc(1, sizeof *s);
    s->ws = ws;
    s->poll.task.run = on_poll;
    s->since_ms = kl_clock_mono_ms();
    kl_arena_init(&s->arena, READ_BYTES + 2 * in->text.len);
    if (read_message(&(struct incoming){in->text, &s->arena}, kl_msg_shape_subscribe(), &s->message, &s->err) !=
        KL_OK) {
        s->problem = s->err.msg;
    }
    count_steps(s);

    s->job = (struct kl_net__planning){.caller = ws->login ? caller_of(ws) : 0, .step = plan_next, .done = on_planned};
    while (ws->login == NULL && plan_next(&s->job)) { /* each step only sends an error */
    }
    if (ws->login == NULL || start_planning(s)) {
        subscribing_free(s);
    } else {
        await_planning(s);
    }
}

static void on_unsubscribe(struct kl_net__ws *ws, const struct incoming *in) {
    struct kl_msg_unsubscribe m;
    struct kl_err err;
    /* A malformed id stays empty, and names no subscription. */
    (void)read_message(in, kl_msg_shape_unsubscribe(), &m, &err);
    if (ws->client && m.subscription_id.ptr) {
        kl_live_unsubscribe(ws->client, m.subscription_id);
        kl_net__ws_end_consumer(ws, m.subscription_id);
        kl_net__ws_end_read(ws, m.subscription_id);
    }
}

static void on_ping(struct kl_net__ws *ws, const struct incoming *in) {
    (void)in;
    ws->sends_pings = true;
}

static void on_sync(struct kl_net__ws *ws, const struct incoming *in) {
    struct kl_msg_sync m = {0};
    struct kl_err err = {0};
    enum kl_rc rc = read_message(in, kl_msg_shape_sync(), &m, &err);
    if (rc != KL_OK || !m.id.present) {
        kl_net__ws_error(ws, KL_S("protocol"), "PROTOCOL", rc != KL_OK ? err.msg : "sync: \"id\" is missing");
    } else if (is_authenticated(ws, KL_S("protocol"))) {
        if (m.id.value == 0) {
            ws->sends_pings = ws->was_pinged = true;
        }
        kl_live_client_sync(ws->client, m.id.value);
    }
}

/* ---- consumers of topics ---- */

#define DEFAULT_IN_FLIGHT 100

static int partition_of(const struct kl_msg_whole *number, int otherwise) {
    return number->present ? (int)KL_MIN(number->value, INT32_MAX) : otherwise;
}

/* Parses and validates a `consume` message into `x`. *ret_c is set even on an error, so that the caller can report the
 * consumer's id. */
static enum kl_rc read_consumer(
    const struct incoming *in, const struct kl_msg_consumer **ret_c, struct kl_topic_request *x, struct kl_err *err) {
    static const struct kl_msg_consumer none;
    struct kl_msg_consume m = {0};
    enum kl_rc rc = read_message(in, kl_msg_shape_consume(), &m, err);
    const struct kl_msg_consumer *c = *ret_c = m.consume ? m.consume : &none;
    KL_TRY(rc);
    if (c->group_id.len == 0 || kl_slice_trim(c->id).len == 0) {
        return kl_fail(err, KL_E_INVALID_INPUT, "a consumer requires an id and a group_id");
    }
    if (c->max_in_flight.present && (c->max_in_flight.value < 1 || c->max_in_flight.value > KL_CONSUME_MAX)) {
        return kl_fail(err, KL_E_INVALID_INPUT, "max_in_flight must be a number from 1 to %d", KL_CONSUME_MAX);
    }
    *x = (struct kl_topic_request){.action = KL_TOPIC_DO_CONSUME,
        .topic = c->topic_id,
        .group = c->group_id,
        .partition = partition_of(&c->partition_id, -1),
        .max_held = c->max_in_flight.present ? (size_t)c->max_in_flight.value : DEFAULT_IN_FLIGHT};
    return kl_net__read_topic_start(c->start, x, err);
}

static void on_consume(struct kl_net__ws *ws, const struct incoming *in) {
    const struct kl_msg_consumer *c;
    struct kl_topic_request x;
    struct kl_err err = {0};
    enum kl_rc rc = read_consumer(in, &c, &x, &err);
    if (!is_authenticated(ws, c->id)) {
        return;
    }
    if (rc != KL_OK) {
        kl_net__ws_error(ws, c->id.len > 0 ? c->id : KL_S("protocol"), "PROTOCOL", err.msg);
        return;
    }
    kl_net__ws_consume(ws, c->id, &x);
}

/* Handles an `ack` message for one of the connection's topic consumers. */
static void on_ack(struct kl_net__ws *ws, const struct incoming *in) {
    struct kl_msg_ack m = {0};
    struct kl_err err = {0};
    enum kl_rc rc = read_message(in, kl_msg_shape_ack(), &m, &err);
    if (rc != KL_OK || m.upto_offset.present == m.offset.present) {
        kl_net__ws_error(ws, KL_S("protocol"), "PROTOCOL",
            rc != KL_OK ? err.msg : "ack: specify either \"upto_offset\" or \"offset\"");
        return;
    }
    if (!is_authenticated(ws, m.id)) {
        return;
    }
    kl_net__ws_ack(ws, m.id,
        &(struct kl_topic_request){.action = KL_TOPIC_DO_ACK,
            .partition = partition_of(&m.partition_id, m.upto_offset.present ? -1 : 0),
            .upto = m.upto_offset.present,
            .offset = (uint64_t)(m.upto_offset.present ? m.upto_offset.value : m.offset.value)});
}

/* Handles a `nack` message, which releases a topic message for redelivery. */
static void on_nack(struct kl_net__ws *ws, const struct incoming *in) {
    struct kl_msg_nack m = {0};
    struct kl_err err = {0};
    enum kl_rc rc = read_message(in, kl_msg_shape_nack(), &m, &err);
    if (rc != KL_OK || !m.offset.present) {
        kl_net__ws_error(ws, KL_S("protocol"), "PROTOCOL", rc != KL_OK ? err.msg : "nack: \"offset\" is missing");
        return;
    }
    if (!is_authenticated(ws, m.id)) {
        return;
    }
    kl_net__ws_ack(ws, m.id,
        &(struct kl_topic_request){.action = KL_TOPIC_DO_NACK,
            .partition = partition_of(&m.partition_id, 0),
            .offset = (uint64_t)m.offset.value,
            .value = m.reason,
            .delay_ms = KL_MIN(m.delay_seconds.value, 604800) * 1000});
}

/* ---- durable streams ---- */

static void on_read_stream(struct kl_net__ws *ws, const struct incoming *in) {
    struct kl_msg_read_stream m = {0};
    struct kl_err err = {0};
    enum kl_rc rc = read_message(in, kl_msg_shape_read_stream(), &m, &err);
    if (rc != KL_OK) {
        kl_net__ws_error(ws, m.subscription_id.len > 0 ? m.subscription_id : KL_S("protocol"), "PROTOCOL", err.msg);
    } else if (is_authenticated(ws, m.subscription_id)) {
        kl_net__ws_read_stream(ws, &m);
    }
}

static bool is_stream_read(struct kl_slice text) {
    const struct kl_slice type = text.len <= READ_STREAM_BYTES ? kl_json_member(text, KL_S("type")) : KL_SLICE_NONE;
    return kl_json_kind(type) == KL_JSON_STRING && kl_json_string_is(type, KL_S("read_stream"));
}

/* ---- dispatch ---- */

static const struct {
    const char *type;
    void (*run)(struct kl_net__ws *ws, const struct incoming *in);
    bool as_user; /* the login is checked again before the handler runs */
} messages[] = {
    {"authenticate", on_authenticate, false}, {"subscribe", on_subscribe, true}, {"unsubscribe", on_unsubscribe, false},
    {"sync", on_sync, true}, {"consume", on_consume, true}, {"ack", on_ack, true}, {"nack", on_nack, true},
    {"read_stream", on_read_stream, true}, {"ping", on_ping, false}, /* only shows that the client is alive */
};

/* Calls the handler for the message's type. A message without a type is treated as `subscribe`. */
static void dispatch(struct kl_net__ws *ws, const struct incoming *in) {
    struct kl_msg_any_message any;
    struct kl_err err = {0};
    if (read_message(in, kl_msg_shape_any_message(), &any, &err) != KL_OK) {
        kl_net__ws_error(ws, KL_S("protocol"), "PROTOCOL", err.msg);
        return;
    }
    struct kl_slice type = any.type.ptr ? any.type : KL_S("subscribe");
    for (size_t i = 0; i < KL_LEN(messages); i++) {
        if (kl_slice_eq_str(type, messages[i].type)) {
            if (messages[i].as_user && ws->client) {
                kl_net__ws_recheck(ws);
            }
            if (!ws->closing) {
                messages[i].run(ws, in);
            }
            return;
        }
    }
    kl_net__ws_error(ws, KL_S("protocol"), "PROTOCOL", "unknown message type");
}

/* Counts a message when it arrives, and returns true if it exceeds the connection's rate. */
static bool over_rate(struct kl_net__ws *ws, struct kl_slice text) {
    const struct kl_net__loop *l = ws->transport.loop;
    uint32_t limit = l->net->options.ws_messages_per_sec, now = kl_net__now_s(l);
    if (now > ws->rate_s) {
        ws->rate_s = now;
        ws->rate_n = 0;
    }
    /* A user's read of a stream has the rate limits of an HTTP request instead. Its login may still be queued. */
    bool is_read = !ws->has_protocol && (ws->client != NULL || ws->queue != NULL) && is_stream_read(text);
    return limit > 0 && !is_read && ++ws->rate_n > (int64_t)limit;
}

/* Resumes the input. The messages of the whole pause now arrive at once, so they are counted as one period. */
static void resume_input(struct kl_net__ws *ws) {
    const struct kl_net__loop *l = ws->transport.loop;
    uint32_t until_s = kl_net__now_s(l) + 1;
    int64_t credit = (int64_t)l->net->options.ws_messages_per_sec * (until_s - ws->rate_s);
    ws->rate_n = (int32_t)KL_MAX(ws->rate_n - credit, (int64_t)INT32_MIN);
    ws->rate_s = until_s;
    kl_net__transport_read(&ws->transport, true);
}

/* Validates and dispatches a message, or relays it to the group that serves the connection. */
static void handle_message(struct kl_net__ws *ws, struct kl_slice text) {
    if (ws->has_proxy) {
        kl_net__ws_proxy_send(ws, text);
        return;
    }
    if (ws->has_protocol) {
        kl_net__ws_protocol(ws)->message(ws, text);
        return;
    }
    if (!kl_json_valid(text)) {
        kl_net__ws_close(ws, 1011, kl_json_problem(text, "the message is not valid JSON"));
        return;
    }
    struct kl_arena arena;
    kl_arena_init(&arena, READ_BYTES + 2 * text.len);
    if (ws->client != NULL && is_stream_read(text)) { /* a read always gets its own response */
        on_read_stream(ws, &(struct incoming){text, &arena});
    } else {
        dispatch(ws, &(struct incoming){text, &arena});
    }
    kl_arena_deinit(&arena);
}

/* ---- queued messages ----
 *
 * In a cluster, a message waits for a read barrier, so that this node has everything that was committed when the
 * message arrived. Messages keep their order: while one waits, later ones are queued after it. Those need their own
 * barrier, which starts when the first one completes. Without a leader, they wait until one is elected.
 *
 * On any server, messages also wait while the token of an `authenticate` message is in OIDC resolution, and
 * while the subscriptions of an earlier message are planned. */

struct kl_net__ws_queue {
    struct kl_task barrier;
    struct kl_delayed retry;
    struct kl_net__ws *ws; /* NULL once the connection has been destroyed */
    bool caught_up;
    int missing_group; /* the result of the last wait for group 0; only set in other groups */
    bool is_paused;    /* the queue waits for an OIDC token or for `planning`, and no read barrier is in progress */
    struct subscribing *planning; /* owned; may be NULL */
    bool retry_pending;           /* the retry timer is pending, and no read barrier is in progress */
    struct kl_buf texts;          /* queued messages, each prefixed with its length */
    size_t covered_len;           /* bytes of the messages that were queued before the current read barrier started */
};

static void on_barrier_done(struct kl_task *t);

/* Returns true if the wait for group 0 has failed for the message that is being handled. */
static bool is_feed_behind(const struct kl_net__ws *ws) {
    return !kl__owns_global_data(ws->transport.loop->net->options.engine) && ws->queue->missing_group >= 0;
}

static bool can_skip_barrier(const struct kl_net__loop *l) {
    return kl_net__loop_is_caught_up(l) && kl__owns_global_data(l->net->options.engine);
}

static void start_read_barrier(struct kl_task *t) {
    struct kl_net__ws_queue *q = KL_CONTAINER_OF(t, struct kl_net__ws_queue, barrier);
    if (!q->ws) {
        on_barrier_done(t);
        return;
    }
    struct kl_net__loop *l = q->ws->transport.loop;
    q->barrier.run = on_barrier_done;
    kl_engine_read_barrier(l->engine, &q->barrier, false, &q->caught_up);
}

/* Starts the barrier. In a Raft group other than 0, first catches up with the global data, if group 0 is available. */
static void start_barrier(struct kl_net__ws_queue *q) {
    struct kl_net__loop *l = q->ws->transport.loop;
    q->covered_len = q->texts.len;
    if (kl__owns_global_data(l->net->options.engine)) {
        start_read_barrier(&q->barrier);
        return;
    }
    q->barrier.run = start_read_barrier;
    kl_feed_await(l->net->options.engine,
        &(struct kl_feed_wait){
            .condition = KL_FEED_CATCH_UP, .loop = l->loop, .then = &q->barrier, .ret_missing = &q->missing_group});
}

static void retry_barrier(struct kl_task *t) {
    struct kl_net__ws_queue *q = KL_CONTAINER_OF(t, struct kl_net__ws_queue, retry.task);
    q->retry_pending = false;
    start_barrier(q);
}

static void free_queue(struct kl_net__ws_queue *q) {
    kl_buf_deinit(&q->texts);
    free(q);
}

static void handle_covered(struct kl_net__ws_queue *q) {
    struct kl_reader r;
    kl_reader_init(&r, kl_slice(q->texts.data, q->covered_len));
    while (r.ptr < r.end && !q->ws->closing && !q->ws->dead && !q->is_paused) {
        handle_message(q->ws, kl_read_lstr(&r));
    }
    size_t taken = q->is_paused ? (size_t)(r.ptr - q->texts.data) : q->covered_len;
    q->texts.len -= taken;
    memmove(q->texts.data, q->texts.data + taken, q->texts.len);
}

/* Handles the messages that were queued before the completed read barrier started. Then starts another barrier for the
 * remaining ones, schedules a retry, or frees the queue. */
static void on_barrier_done(struct kl_task *t) {
    struct kl_net__ws_queue *q = KL_CONTAINER_OF(t, struct kl_net__ws_queue, barrier);
    struct kl_net__ws *ws = q->ws;
    q->caught_up = q->caught_up && !kl_fault("live.barrier");
    if (ws && q->caught_up && !ws->closing && q->covered_len > 0) {
        handle_covered(q);
    }
    if (q->is_paused) { /* resume_queue handles the remaining messages */
        kl_net__ws_finish_event(ws);
        return;
    }
    if (!ws || q->texts.len == 0 || ws->closing) {
        free_queue(q);
        q = NULL;
    } else if (q->caught_up) {
        start_barrier(q);
    } else {
        /* Retry after a delay, because the read barrier fails immediately on a node that awaits a snapshot transfer or
         * has a full disk. */
        q->retry_pending = true;
        q->retry.task.run = retry_barrier;
        kl_loop_post_later(q->ws->transport.loop->loop, &q->retry, BARRIER_RETRY_MS);
    }
    if (ws) {
        ws->queue = q;
        kl_net__ws_finish_event(ws);
    }
}

/* Makes later messages wait. An existing queue can be reused, because the caller is then the only operation that is
 * processing it. */
static struct kl_net__ws_queue *pause_queue(struct kl_net__ws *ws) {
    if (!ws->queue) {
        ws->queue = kl_xcalloc(1, sizeof *ws->queue);
        ws->queue->ws = ws;
    }
    ws->queue->is_paused = true;
    return ws->queue;
}

/* Handles the messages that have waited, and completes the connection's event. */
static void resume_queue(struct kl_net__ws_queue *q, const struct kl_net__loop *l) {
    q->is_paused = false;
    q->caught_up = true;
    q->covered_len = can_skip_barrier(l) ? q->texts.len : 0;
    on_barrier_done(&q->barrier);
}

/* Takes ownership of a message whose planning continues later, and stops reading from its connection until then. */
static void await_planning(struct subscribing *s) {
    struct kl_net__ws *ws = s->ws;
    const struct kl_slice user = kl_net__login_user(ws->login);
    memcpy(s->user, user.ptr, user.len);
    kl_charge_begin(&s->charge, ws->transport.loop->net->options.budget, kl_slice(s->user, user.len));
    if (!kl_charge_add(&s->charge, s->arena.used)) {
        kl_net__ws_close(ws, 1013, "too many subscriptions of this user are waiting to be planned");
        subscribing_free(s);
        return;
    }
    pause_queue(ws)->planning = s;
    kl_net__transport_read(&ws->transport, false);
}

static void on_planned(struct kl_net__planning *job) {
    struct kl_net__ws *ws = KL_CONTAINER_OF(job, struct subscribing, job)->ws;
    subscribing_free(ws->queue->planning);
    ws->queue->planning = NULL;
    resume_input(ws);
    resume_queue(ws->queue, ws->transport.loop);
}

static void on_resolved(struct kl_net__oidc_task *in) {
    struct kl_net__ws_queue *q = in->ctx;
    bool is_open = q->ws && !q->ws->closing && !q->ws->dead;
    if (is_open && q->ws->has_protocol) {
        kl_net__ws_protocol(q->ws)->resolved(q->ws);
    } else if (is_open && in->job.rc == KL_OK) {
        log_in_with_token(q->ws, in->job.token, true);
    } else if (is_open) {
        reject_token(q->ws, in->job.token, in->job.rc, &in->job.err);
    }
    resume_queue(q, in->loop);
}

void kl_net__ws_await_resolution(struct kl_net__ws *ws, struct kl_slice token) {
    if (kl_net__ws_check_rejections(ws)) {
        kl_net__oidc_resolve(ws->transport.loop, token, on_resolved, pause_queue(ws));
    }
}

void kl_net__ws_handle_message(struct kl_net__ws *ws, struct kl_slice text, size_t limit) {
    struct kl_net__ws_queue *q = ws->queue;
    if (!ws->has_proxy && over_rate(ws, text)) {
        kl_net__ws_error(ws, KL_S("rate_limit"), "RATE_LIMIT_EXCEEDED", "too many messages per second");
    } else if (!q && (ws->has_proxy || can_skip_barrier(ws->transport.loop))) {
        handle_message(ws, text);
    } else if (!q) {
        q = ws->queue = kl_xcalloc(1, sizeof *q);
        q->ws = ws;
        kl_buf_lstr(&q->texts, text);
        start_barrier(q);
    } else if (q->texts.len + text.len <= QUEUED_MESSAGES * limit) {
        kl_buf_lstr(&q->texts, text);
    } else {
        kl_net__ws_close(ws, 1013, "too many messages are waiting for the cluster's leader or for a login");
    }
    if (q && q->texts.failed) {
        kl_net__ws_close(ws, 1011, "out of memory");
    }
}

void kl_net__ws_drop_queue(struct kl_net__ws *ws) {
    struct kl_net__ws_queue *q = ws->queue;
    if (q && q->retry_pending) {
        kl_loop_cancel(ws->transport.loop->loop, &q->retry);
        free_queue(q);
    } else if (q && q->planning) {
        subscribing_free(q->planning);
        free_queue(q);
    } else if (q) {
        q->ws = NULL; /* the pending callback frees the queue */
    }
}

/* Joins a Realtime channel, and subscribes to the changes of its bindings in the caller's session. */
#include "base/json.h"
#include "net/supabase/realtime.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>

#define CHANNELS_MAX 100
#define CONFIG_BYTES_MAX 16384
#define TOKEN_WAIT_MS 2000

struct kl_net__binding {
    struct kl_net__channel *channel;
    size_t id;                         /* equal bindings have the same id, and share the first one's events */
    struct kl_live_observer *observer; /* owned; NULL unless this is that first binding */
    char *prefix;                      /* the start of each of its messages; owned */
};

static void subscribe(struct kl_net__channel *c);

static struct kl_net__loop *loop_of(const struct kl_net__channel *c) { return c->socket->base.ws.transport.loop; }

static void close_client(struct kl_live_client **client) {
    if (*client != NULL) {
        kl_live_client_close(*client);
        *client = NULL;
    }
}

/* ---- bindings ---- */

static void on_change(void *ctx, struct kl_slice members) {
    const struct kl_net__binding *b = ctx;
    kl_auto_buf message = {0};
    kl_buf_puts(&message, b->prefix);
    kl_buf_slice(&message, members);
    kl_buf_puts(&message, "}}");
    kl_phoenix_end(b->channel->socket->version, &message);
    kl_net__channel_deliver(b->channel, &message);
}

/* Creates the observer and the message prefix of binding i, unless an earlier binding is equal. */
static void init_binding(struct kl_net__channel *c, const struct kl_phoenix_binding *all, size_t i) {
    struct kl_net__binding *b = &c->bindings[i];
    size_t first = 0;
    while (!kl_slice_eq(all[first].json, all[i].json)) {
        first++;
    }
    *b = (struct kl_net__binding){.channel = c, .id = first + 1};
    if (first < i) {
        return;
    }

    const struct kl_phoenix_message m = {
        .join_ref = kl_slice_str(c->join_ref), .topic = kl_slice_str(c->topic), .event = KL_S("postgres_changes")};
    kl_auto_buf prefix = {0};
    kl_phoenix_begin(c->socket->version, &m, &prefix);
    kl_buf_printf(&prefix, "{\"ids\":[%zu],\"data\":{\"errors\":null,\"schema\":", b->id);
    kl_json_str(&prefix, all[i].changes.schema);
    kl_buf_puts(&prefix, ",\"table\":");
    kl_json_str(&prefix, all[i].changes.table);
    b->prefix = kl_xprintf("%.*s,", KL_FMT(kl_buf_view(&prefix)));
    b->observer = kl_live_observer_new(all[i].operations, on_change, b);
}

/* Starts the subscription of one binding, whose acknowledgement or error arrives in the queue of c->client. */
static enum kl_rc observe(struct kl_net__channel *c, const struct kl_net__binding *b,
    const struct kl_rest_changes *changes, struct kl_arena *arena, struct kl_err *err) {
    const struct kl_net_options *o = &loop_of(c)->net->options;
    bool is_exposed = false;
    for (size_t i = 0; i < o->supabase.n_schemas; i++) {
        is_exposed |= kl_slice_eq_str(changes->schema, o->supabase.schemas[i]);
    }
    if (!is_exposed) {
        return kl_fail(
            err, KL_E_PERMISSION_DENIED, "the schema %.*s is not in supabase.schemas", KL_FMT(changes->schema));
    }

    struct kl_rest_statement query;
    kl_auto_cat *cat = kl_catalog_acquire(kl_engine_catalog(o->engine));
    KL_TRY(kl_rest_translate_changes(changes, cat, arena, &query, err));

    char id[32], ip[KL_IP_TEXT_MAX];
    snprintf(id, sizeof(id), "realtime-%zu", b->id);
    kl_ip_format(&c->socket->base.ws.ip, ip);
    const struct kl_live_subscribe request = {.id = kl_slice_str(id),
        .sql = query.sql,
        .params = {.vals = query.params, .n = query.n_params},
        .from = -1,
        .last_rows = -1,
        .batch_size = -1,
        .client_ip = kl_slice_str(ip),
        .is_server_sql = true};
    c->n_unacknowledged++;
    kl_live_observe(c->client, &request, b->observer);
    return KL_OK;
}

/* ---- subscribing ---- */

/* Responds to the join. Clients compare the bindings of the response with their own. */
static void confirm_join(struct kl_net__channel *c) {
    const struct kl_slice list = kl_json_member(kl_slice_str(c->config), KL_S("postgres_changes"));
    kl_auto_buf response = {0};
    kl_buf_puts(&response, "{\"postgres_changes\":[");
    for (size_t i = 0; i < c->n_bindings; i++) {
        struct kl_json_walk walk;
        kl_json_walk(&walk, kl_json_element(list, (int64_t)i), true);
        kl_buf_printf(&response, "%s{\"id\":%zu", i > 0 ? "," : "", c->bindings[i].id);
        for (struct kl_slice key, value; kl_json_next(&walk, &key, &value);) {
            if (!kl_json_string_is(key, KL_S("id"))) {
                kl_buf_printf(&response, ",%.*s:%.*s", KL_FMT(key), KL_FMT(value));
            }
        }
        kl_buf_putc(&response, '}');
    }
    kl_buf_puts(&response, "]}");

    const struct kl_phoenix_message join = kl_net__channel_join_message(c);
    kl_net__socket_reply(c->socket, &join, kl_buf_view(&response));
    c->is_confirmed = true;
}

static void complete_join(struct kl_net__channel *c) {
    c->state = KL_NET__CHANNEL_JOINED;
    c->joined_ns = kl_clock_mono_ns();
    if (!c->is_confirmed) {
        confirm_join(c);
    }
    if (c->n_bindings > 0) {
        kl_net__channel_notify(c, "postgres_changes", "ok", "Subscribed to PostgreSQL");
    }
    kl_net__room_send_state(c);
}

void kl_net__channel_advance(struct kl_net__channel *c) {
    if (c->n_unacknowledged > 0 || c->state == KL_NET__CHANNEL_ENDED) {
        return;
    }
    if (!c->has_new_caller) {
        c->handover_until_ms = 0;
    } else if (c->previous != NULL) {    /* the caller has changed again meanwhile */
        if (!kl_net__channel_check(c)) { /* a deadline that has passed must not be extended */
            return;
        }
        c->handover_until_ms = kl_clock_mono_ms() + KL_NET__HANDOVER_MS;
    }
    close_client(&c->previous);
    if (c->has_new_caller) {
        subscribe(c);
    } else if (c->state == KL_NET__CHANNEL_JOINING && kl_net__room_is_ready(c->room)) {
        complete_join(c);
    }
}

/* Handles the acknowledgements and errors of a client, which may be NULL. */
static void read_responses(struct kl_net__channel *c, struct kl_live_client *client) {
    bool must_reconnect = client != NULL && kl_live_client_overrun(client); /* the user's shard has moved */
    kl_auto_arena arena;
    kl_arena_init(&arena, KL_NET__REALTIME_ARENA_BYTES);
    for (struct kl_frame *f; client != NULL && (f = kl_live_client_take(client)) != NULL; kl_frame_unref(f)) {
        const struct kl_slice json = kl_frame_json(f);
        if (c->permit != NULL && kl_net__permit_read(c, client, json)) {
            kl_live_client_sent(client, json.len);
            continue;
        }
        if (kl_json_has(kl_json_member(json, KL_S("type")), KL_S("subscription_ack"))) {
            c->n_unacknowledged--;
        } else {
            const char *reason = kl_json_text(json, "message", &arena).ptr;
            kl_net__channel_fail(c, reason != NULL ? reason : "the subscription failed");
            must_reconnect |= kl_json_has(json, KL_S("group")) && !c->socket->is_routed;
        }
        kl_live_client_sent(client, json.len);
    }
    if (must_reconnect) {
        kl_net__ws_close(&c->socket->base.ws, 1001, "another group serves the user's shard");
    }
}

static void on_responses(void *ctx) {
    struct kl_net__channel *c = ctx;
    read_responses(c, c->previous);
    read_responses(c, c->client);
    kl_net__channel_advance(c);
    kl_net__ws_finish_event(&c->socket->base.ws);
}

static size_t count_subscriptions(const struct kl_net__channel *c) { return c->n_bindings + (c->permit != NULL); }

/* Implements kl_net__planning.step for the bindings, and then the permit. Parses the configuration again, so that a
 * waiting channel holds no more memory. */
static bool plan_subscription(struct kl_net__planning *job) {
    struct kl_net__channel *c = KL_CONTAINER_OF(job, struct kl_net__channel, planning);
    size_t i = c->n_planned++;
    if (c->state == KL_NET__CHANNEL_ENDED) {
        return false;
    }
    if (i == c->n_bindings) {
        kl_net__permit_subscribe(c);
    } else if (c->bindings[i].observer != NULL) {
        struct kl_phoenix_config config;
        struct kl_err err = {0};
        kl_auto_arena arena;
        kl_arena_init(&arena, KL_NET__REALTIME_ARENA_BYTES);
        if (kl_net__planning_check(job, &err) != KL_OK ||
            kl_phoenix_read_config(kl_slice_str(c->config), &arena, &config, &err) != KL_OK ||
            observe(c, &c->bindings[i], &config.bindings[i].changes, &arena, &err) != KL_OK) {
            kl_net__channel_fail(c, err.msg);
        }
    }
    return c->state != KL_NET__CHANNEL_ENDED && c->n_planned < count_subscriptions(c);
}

static void on_planned(struct kl_net__planning *job) {
    struct kl_net__channel *c = KL_CONTAINER_OF(job, struct kl_net__channel, planning);
    c->n_unacknowledged--;
    on_responses(c);
}

/* Subscribes to all bindings as the current caller. */
static void subscribe(struct kl_net__channel *c) {
    static const uint8_t no_session[16];
    struct kl_net__loop *l = loop_of(c);
    const struct kl_session session = kl_net__caller_session(&c->caller);
    c->has_new_caller = false;
    c->previous = c->client;
    c->client = kl_live_client_new(
        l->net->options.live, l->loop, &session, &(struct kl_live_client_ops){.ctx = c, .ready = on_responses});
    if (c->caller.key == KL_NET__PUBLISHABLE_KEY) {
        kl_autofree char *payer = kl_net__caller_payer(c->socket, &c->caller);
        kl_live_client_set_payer(c->client, payer);
    }
    kl_live_client_set_session(
        c->client, c->caller.login != NULL ? c->caller.login->grant.session : no_session, session.claims);

    c->n_planned = 0;
    c->planning = (struct kl_net__planning){.caller = kl_net__caller_id(l->net, &session, &c->socket->base.ws.ip),
        .step = plan_subscription,
        .done = on_planned};
    if (c->permit != NULL) {
        kl_net__permit_suspend(c->permit);
    }
    if (count_subscriptions(c) > 0 && !kl_net__planning_start(l, &c->planning)) {
        c->n_unacknowledged++;
    }
    kl_net__channel_advance(c);
}

/* ---- lifecycle ---- */

/* Parses the configuration of a new channel, and applies the limits of its connection. */
static enum kl_rc check_join(const struct kl_net__socket *s, struct kl_slice json, struct kl_arena *arena,
    struct kl_phoenix_config *ret, struct kl_err *err) {
    if (json.len > CONFIG_BYTES_MAX) {
        return kl_fail(err, KL_E_TOO_LARGE, "the channel's configuration exceeds %d bytes", CONFIG_BYTES_MAX);
    }
    KL_TRY(kl_phoenix_read_config(json, arena, ret, err));
    if (!ret->is_private && !s->base.ws.transport.loop->net->options.supabase.public_channels) {
        return kl_fail(err, KL_E_PERMISSION_DENIED, KL_NET__PRIVATE_ONLY);
    }

    uint32_t limit = kl_live_max_per_connection(s->base.ws.transport.loop->net->options.live);
    if (s->n_channels >= CHANNELS_MAX) {
        return kl_fail(err, KL_E_TOO_LARGE, "a connection can have at most %d channels", CHANNELS_MAX);
    }
    if (limit > 0 && s->n_bindings + ret->n_bindings > limit) {
        return kl_fail(err, KL_E_TOO_LARGE, "a connection can have at most %u subscriptions", limit);
    }
    return KL_OK;
}

/* Counts the channel for its caller, who then pays for the connection's output. Otherwise fails the channel. */
static bool admit(struct kl_net__channel *c) {
    uint32_t limit = c->caller.key == KL_NET__SECRET_KEY ? 0 : kl_live_max_per_user(loop_of(c)->net->options.live);
    if (!kl_net__usage_set(&c->usage, c, "channels", 1, limit)) {
        kl_autofree char *reason = kl_xprintf("a user can have at most %u channels", limit);
        kl_net__channel_fail(c, reason);
        return false;
    }
    if (c->socket->base.ws.client != NULL) { /* the latest caller pays for the connection's output */
        kl_autofree char *payer = kl_net__caller_payer(c->socket, &c->caller);
        kl_live_client_set_payer(c->socket->base.ws.client, payer);
    }
    c->socket->base.is_admitted = true;
    return true;
}

/* Adds a channel without a caller to the socket. Rejects the join and returns NULL if it is invalid. */
static struct kl_net__channel *add_channel(struct kl_net__socket *s, const struct kl_phoenix_message *m) {
    const struct kl_slice json = kl_json_member(m->payload, KL_S("config"));
    struct kl_phoenix_config config = {0};
    struct kl_err err = {0};
    kl_auto_arena arena;
    kl_arena_init(&arena, KL_NET__REALTIME_ARENA_BYTES);
    if (check_join(s, json, &arena, &config, &err) != KL_OK) {
        kl_net__socket_reject_join(s, m, err.msg);
        return NULL;
    }

    struct kl_net__channel *c = kl_xmalloc(sizeof(*c));
    *c = (struct kl_net__channel){.socket = s,
        .state = KL_NET__CHANNEL_AWAITS_TOKEN,
        .is_confirmed = kl_json_has(m->payload, KL_S(KL_NET__CONFIRMED)),
        .topic = kl_xprintf("%.*s", KL_FMT(m->topic)),
        .join_ref = kl_xprintf("%.*s", KL_FMT(m->join_ref)),
        .ref = kl_xprintf("%.*s", KL_FMT(m->ref)),
        .config = kl_xprintf("%.*s", KL_FMT(json)),
        .bindings = kl_xcalloc(config.n_bindings + 1, sizeof(*c->bindings)),
        .n_bindings = config.n_bindings,
        .presence_key = kl_xprintf("%.*s", KL_FMT(config.presence_key)),
        .is_private = config.is_private,
        .receives_own = config.receives_own,
        .wants_ack = config.wants_ack,
        .wants_presence = config.has_presence};
    snprintf(c->id, sizeof(c->id), "%016" PRIx64 "%016" PRIx64, kl_random_u64(), kl_random_u64());

    LIST_INSERT_HEAD(&s->channels, c, link);
    s->n_channels++;
    s->n_bindings += c->n_bindings;
    for (size_t i = 0; i < c->n_bindings; i++) {
        init_binding(c, config.bindings, i);
    }
    return c;
}

static void set_token(struct kl_net__channel *c, struct kl_slice token) {
    free(c->token);
    c->token = c->is_private ? kl_xprintf("%.*s", KL_FMT(token)) : NULL;
}

void kl_net__channel_join(
    struct kl_net__socket *s, const struct kl_phoenix_message *m, struct kl_net__caller caller, struct kl_slice token) {
    struct kl_net__channel *c = add_channel(s, m);
    if (c == NULL) {
        free(caller.login);
        return;
    }
    c->caller = caller;
    c->state = KL_NET__CHANNEL_JOINING;
    c->permit = c->is_private ? kl_net__permit_new(c) : NULL;
    set_token(c, token);
    if (admit(c)) {
        kl_net__room_enter(c, kl_net__channel_advance);
        subscribe(c);
    }
}

/* The response depends only on the text of the join, so it reveals nothing about tables or policies. */
void kl_net__channel_await_token(struct kl_net__socket *s, const struct kl_phoenix_message *m) {
    struct kl_net__channel *c = add_channel(s, m);
    if (c == NULL) {
        return;
    }
    if (!c->is_confirmed) {
        confirm_join(c);
    }
    kl_net__channel_fail_later(c, TOKEN_WAIT_MS, KL_NET__ANON_DENIED);
}

void kl_net__channel_set_caller(struct kl_net__channel *c, struct kl_net__caller caller, struct kl_slice token) {
    set_token(c, token);
    kl_net__channel_replace_caller(c, caller);
    if (admit(c)) {
        kl_net__channel_advance(c);
    }
}

void kl_net__channel_free(struct kl_net__channel *c) {
    kl_net__planning_cancel(&c->planning);
    kl_loop_cancel(loop_of(c)->loop, &c->failure);
    kl_net__outbox_close(c->outbox);
    if (c->room != NULL) {
        kl_net__room_leave(c);
    }
    kl_net__usage_reduce(&c->usage, loop_of(c), 0);
    LIST_REMOVE(c, link);
    c->socket->n_channels--;
    c->socket->n_bindings -= c->n_bindings;
    close_client(&c->previous);
    close_client(&c->client);
    for (size_t i = 0; i < c->n_bindings; i++) {
        kl_live_observer_free(c->bindings[i].observer);
        free(c->bindings[i].prefix);
    }

    kl_net__permit_free(c->permit);
    kl_buf_deinit(&c->early_messages);
    free(c->token);
    free(c->bindings);
    free(c->caller.login);
    free(c->topic);
    free(c->join_ref);
    free(c->ref);
    free(c->config);
    free(c->presence_key);
    free(c);
}

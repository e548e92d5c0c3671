/* The message feeds behind SUBSCRIBE and LISTEN on a PostgreSQL connection. Each feed is a live query client, with the
 * same bounded queue and the same rules. Topic messages and notifications are added to that queue too.
 *
 * A topic is read from its end, without a consumer group. Each partition has one consume request, which fetches only
 * into reserved space. A slow client therefore misses only the messages that the topic's retention removes in the
 * meantime. */
#include "live/moves.h"
#include "live/observer.h"
#include "modules/topics/route.h"
#include "net/pg/pg.h"
#include "net/ws/ws.h"

#include <stdlib.h>

#define PARTITIONS_MAX KL_TOPIC_PARTITIONS_MAX /* maximum number of partitions that one connection listens on */
#define BATCH_BYTES ((size_t)16 << 10)
#define BATCH_MESSAGES 256

struct partition {
    struct listener *listener;
    struct kl_topic_request request;
    struct kl_buf payloads;      /* received payloads; owned by the query pool while a request is in progress */
    TAILQ_ENTRY(partition) link; /* entry in feeds->idle, unless a request is in progress */
    bool in_progress, has_begun, is_reserved;
};

struct listener {
    struct listener *next;
    /* The connection, or NULL once the listener has ended; an ended listener is freed when no request is in
     * progress. */
    struct kl_net__pg *connection;
    struct kl_net__loop *loop;
    char *channel, *topic, *user; /* `channel` is the topic name as the client wrote it */
    struct kl_session session;
    _Atomic bool cancelled;
    size_t n, n_shards, n_in_progress, n_begun;
    struct partition partitions[];
};

struct kl_net__pg_feeds {
    struct kl_live_client *clients[KL_PGWIRE_FEEDS];
    /* message that the session is currently reading from the SUBSCRIBE queue and from the LISTEN queue */
    struct kl_frame *current[KL_PGWIRE_FEEDS];
    struct listener *listeners;
    size_t n_partitions;
    TAILQ_HEAD(, partition) idle; /* in the order in which they get space; those that have not begun are first */
    struct kl_channel_listener *notifications;
    struct kl_map channels; /* set of the channels on which the connection listens */
};

/* ---- topics ---- */

static void free_if_unused(struct listener *l) {
    if (l->connection == NULL && l->n_in_progress == 0) {
        free(l->channel);
        free(l->topic);
        free(l->user);
        free(l);
    }
}

/* Ends the listeners of a channel, or all listeners if channel.ptr is NULL. */
static void end_listeners(struct kl_net__pg_feeds *f, struct kl_slice channel) {
    for (struct listener **at = &f->listeners, *l; (l = *at) != NULL;) {
        if (channel.ptr != NULL && !kl_slice_eq_str(channel, l->channel)) {
            at = &l->next;
            continue;
        }
        *at = l->next;
        f->n_partitions -= l->n;
        l->connection = NULL;
        l->cancelled = true;
        for (size_t i = 0; i < l->n; i++) {
            struct partition *p = &l->partitions[i];
            if (!p->in_progress) {
                TAILQ_REMOVE(&f->idle, p, link);
            }
            kl_live_client_reserve(f->clients[KL_PGWIRE_NOTIFICATIONS], &p->is_reserved, false);
            kl_engine_topic_cancelled(&p->request);
        }
        free_if_unused(l);
    }
}

static enum kl_rc put_payload(void *ctx, const struct kl_message *m, struct kl_err *err) {
    struct kl_buf *out = &((struct partition *)ctx)->payloads;
    if (!m->exhausted) {
        kl_buf_puts(out, out->len > 0 ? "," : "");
        kl_json_str(out, m->payload);
    }
    return out->failed ? kl_fail(err, KL_E_TOO_LARGE, "a topic message is too large to be delivered as a notification")
                       : KL_OK;
}

static bool reserve(struct kl_topic_request *x, bool reserves) {
    struct partition *p = x->ctx;
    const struct kl_net__pg *c = p->listener->connection;
    return c != NULL && kl_live_client_reserve(c->feeds->clients[KL_PGWIRE_NOTIFICATIONS], &p->is_reserved, reserves);
}

static void set_idle(struct kl_net__pg_feeds *f, struct partition *p) {
    if (p->has_begun) {
        TAILQ_INSERT_TAIL(&f->idle, p, link);
    } else {
        TAILQ_INSERT_HEAD(&f->idle, p, link);
    }
}

/* A partition's first request needs no space, because it only finds the end of the topic. */
void kl_net__pg_feeds_poll(struct kl_net__pg *c) {
    struct partition *p;
    while (c->feeds != NULL && (p = TAILQ_FIRST(&c->feeds->idle)) != NULL &&
           (!p->has_begun || reserve(&p->request, true))) {
        TAILQ_REMOVE(&c->feeds->idle, p, link);
        p->in_progress = true;
        p->request.wait_ms = p->has_begun ? KL_CONSUME_WAIT_MS : 0;
        kl_net__login_attach(c->login, &p->request);
        p->listener->n_in_progress++;
        kl_net__loop_hold(c->loop);
        kl_engine_topic(c->loop->engine, &p->request);
    }
}

static void queue_message(struct kl_net__pg *c, struct kl_slice channel, const char *type, struct kl_slice payloads) {
    struct kl_buf json = {0};
    kl_buf_printf(&json, "{\"type\":\"%s\",\"subscription_id\":", type);
    kl_json_str(&json, channel);
    kl_buf_printf(&json, ",\"payloads\":[%.*s]}", KL_FMT(payloads));
    kl_live_client_send(c->feeds->clients[KL_PGWIRE_NOTIFICATIONS], kl_buf_view(&json));
    kl_buf_deinit(&json);
}

/* Queues the messages of a completed consume request and starts the next request. After a retryable error, the
 * connection's next periodic check starts it instead. */
static void on_messages(struct kl_topic_request *x) {
    struct partition *p = x->ctx;
    struct listener *l = p->listener;
    struct kl_net__loop *loop = l->loop;
    if (l->n_shards != kl_engine_shard_partitions(loop->net->options.engine)) {
        x->rc = kl_fail(&x->err, KL_E_NOT_FOUND, "the topic has new partitions, because sharding was enabled");
    }
    if (l->connection != NULL && x->rc == KL_OK) {
        if (!p->has_begun && ++l->n_begun == l->n) {
            queue_message(l->connection, kl_slice_str(l->channel), "subscription_ack", KL_S(""));
        }
        if (p->payloads.len > 0) {
            queue_message(l->connection, kl_slice_str(l->channel), "topic_messages", kl_buf_view(&p->payloads));
        }
        p->has_begun = true;
    } else if (l->connection != NULL && !kl_rc_retryable(x->rc)) {
        kl_log_if_internal("postgres", "LISTEN", x->rc, &x->err);
        const char *code = "INTERNAL_ERROR";
        if (x->rc == KL_E_PERMISSION_DENIED) {
            code = "UNAUTHORIZED";
        } else if (x->rc == KL_E_NOT_FOUND) {
            code = "NOT_FOUND";
        }
        kl_live_client_error(l->connection->feeds->clients[KL_PGWIRE_NOTIFICATIONS], kl_slice_str(l->channel), code,
            kl_slice_str(x->err.msg));
        end_listeners(l->connection->feeds, kl_slice_str(l->channel));
    }
    kl_buf_deinit(&p->payloads);
    p->in_progress = false;
    if (l->connection != NULL) {
        reserve(x, false);
        set_idle(l->connection->feeds, p);
    }
    if (l->connection != NULL && x->rc == KL_OK) {
        kl_net__pg_feeds_poll(l->connection);
    }
    l->n_in_progress--;
    free_if_unused(l);
    kl_net__loop_release(loop);
}

/* Returns a new reference to the topic `name`, or NULL if it does not exist or the user's role may not consume
 * topics. */
static struct kl_topic *find_topic(const struct kl_net__pg *c, struct kl_slice name) {
    const char *dot = name.len > 0 ? memchr(name.ptr, '.', name.len) : NULL;
    struct kl_err ignored;
    if (dot == NULL || kl_auth_may((enum kl_role)c->login->grant.role, KL_MAY_CONSUME, &ignored) != KL_OK) {
        return NULL;
    }
    struct kl_cat *cat = kl_catalog_acquire(kl_engine_catalog(c->loop->net->options.engine));
    struct kl_slice ns = kl_slice(name.ptr, (size_t)(dot - name.ptr));
    struct kl_topic *topic = kl_cat_topic(cat, kl_cat_resolve_namespace(cat, ns), kl_slice_from(name, ns.len + 1));
    if (topic != NULL) {
        kl_topic_ref(topic);
    }
    kl_cat_release(cat);
    return topic;
}

/* Creates a listener with one consume request per partition of the topic, and starts the requests. */
static void add_listener(struct kl_net__pg *c, struct kl_slice channel, const struct kl_topic *topic) {
    size_t n_shards = kl_engine_shard_partitions(c->loop->net->options.engine),
           n = topic->options.partitions + n_shards;
    struct listener *l = kl_xcalloc(1, sizeof *l + n * sizeof l->partitions[0]);
    l->next = c->feeds->listeners;
    l->connection = c;
    l->loop = c->loop;
    l->channel = kl_xprintf("%.*s", KL_FMT(channel));
    l->topic = kl_xprintf("%s.%s", topic->ns, topic->name);
    l->user = kl_xprintf("%.*s", KL_FMT(kl_net__login_user(c->login)));
    l->session.user = l->session.actor = kl_slice_str(l->user);
    l->session.role = l->session.actor_role = (enum kl_role)c->login->grant.role;
    l->n = n;
    l->n_shards = n_shards;
    for (size_t i = 0; i < n; i++) {
        l->partitions[i].listener = l;
        l->partitions[i].request = (struct kl_topic_request){.action = KL_TOPIC_DO_CONSUME,
            .session = &l->session,
            .topic = kl_slice_str(l->topic),
            .partition = (int)kl_topic_partition_at(topic, (uint32_t)i),
            .start = KL_START_LATEST,
            .limit = BATCH_MESSAGES,
            .max_bytes = BATCH_BYTES,
            .cancelled = &l->cancelled,
            .visit = put_payload,
            .reserve = reserve,
            .done = on_messages,
            .ctx = &l->partitions[i]};
        set_idle(c->feeds, &l->partitions[i]);
    }
    c->feeds->listeners = l;
    c->feeds->n_partitions += n;
    kl_net__pg_feeds_poll(c);
}

/* ---- channels with arbitrary names ---- */

/* Queues a transaction's notifications for the connection's channels. They cannot be read again later, so a full queue
 * ends the connection instead of losing them silently. */
static void on_notifications(void *ctx, struct kl_slice notifications) {
    struct kl_net__pg *c = ctx;
    struct kl_slice channel, payload;
    struct kl_live_client *queue = c->feeds->clients[KL_PGWIRE_NOTIFICATIONS];
    bool has_space = kl_live_client_has_space(queue) && kl_live_client_fits(queue, notifications.len, false);
    for (bool more = kl_next_notification(&notifications, &channel, &payload); more;) {
        struct kl_slice current = channel;
        if (kl_map_get(&c->feeds->channels, current) == NULL) {
            more = kl_next_notification(&notifications, &channel, &payload);
            continue;
        }
        if (!has_space) {
            kl_pgwire_end(c->session, "53200", "terminating connection: too many notifications are waiting to be read");
            kl_pgwire_wake(c->session);
            return;
        }

        struct kl_buf payloads = {0};
        while (more && kl_slice_eq(channel, current) && payloads.len < BATCH_BYTES) {
            kl_buf_puts(&payloads, payloads.len > 0 ? "," : "");
            kl_json_str(&payloads, payload);
            more = kl_next_notification(&notifications, &channel, &payload);
        }
        queue_message(c, current, "notifications", kl_buf_view(&payloads));
        kl_buf_deinit(&payloads);
    }
}

static void add_channel(struct kl_net__pg *c, struct kl_slice channel) {
    const struct kl_session account = {.actor = kl_net__login_user(c->login),
        .actor_role = (enum kl_role)c->login->grant.role,
        .acts_for_all = c->login->grant.acts_for_all};
    if (c->feeds->notifications == NULL) {
        c->feeds->notifications =
            kl_engine_listen(c->loop->net->options.engine, &account, c->loop->loop, on_notifications, c);
    }
    kl_map_put(&c->feeds->channels, channel, c);
}

/* Stops receiving notifications on a channel, or on all channels if channel.ptr is NULL. */
static void remove_channel(struct kl_net__pg_feeds *f, struct kl_slice channel) {
    if (channel.ptr != NULL) {
        kl_map_del(&f->channels, channel);
        return;
    }
    kl_map_clear(&f->channels);
    kl_engine_unlisten(f->notifications);
    f->notifications = NULL;
}

/* ---- callbacks of the session ---- */

static void on_ready(void *ctx) {
    struct kl_net__pg *c = ctx;
    kl_net__pg_check_login(c);
    for (size_t i = 0; i < KL_PGWIRE_FEEDS; i++) {
        if (c->feeds->clients[i] != NULL && kl_live_client_is_evicted(c->feeds->clients[i])) {
            kl_pgwire_end(c->session, "53200", "terminating connection because " KL_BUDGET_EVICTED);
            break;
        }
    }
    kl_pgwire_wake(c->session);
}

static struct kl_live_client *client_of(struct kl_net__pg *c, enum kl_pgwire_feed feed) {
    const struct kl_grant *grant = &c->login->grant;
    if (c->feeds == NULL) {
        c->feeds = kl_xcalloc(1, sizeof *c->feeds);
        TAILQ_INIT(&c->feeds->idle);
    }
    if (c->feeds->clients[feed] == NULL) {
        const struct kl_session identity = kl_net__login_session(c->login);
        c->feeds->clients[feed] = kl_live_client_new(c->loop->net->options.live, c->loop->loop, &identity,
            &(struct kl_live_client_ops){.ctx = c, .ready = on_ready});
        kl_live_client_set_session(c->feeds->clients[feed], grant->session, kl_net__login_claims(c->login));
    }
    return c->feeds->clients[feed];
}

/* Starts a live query, unless the user's budget for planning is exhausted. LISTEN is only charged. */
static void plan_subscription(
    struct kl_net__pg *c, struct kl_live_client *client, const struct kl_pgwire_subscription *u) {
    const struct kl_session session = kl_net__login_session(c->login);
    uint64_t caller = kl_net__caller_id(c->loop->net, &session, &c->ip);
    if (client == c->feeds->clients[KL_PGWIRE_ROWS] && !kl_net__planning_allows(c->loop, caller)) {
        kl_live_client_retryable_error(client, u->id, "RATE_LIMIT_EXCEEDED", KL_S(KL_NET__PLANNING_EXHAUSTED));
        return;
    }
    int64_t start_ns = kl_clock_mono_ns(), before_ns = kl_clock_cpu_ns();
    kl_live_subscribe(client, &(struct kl_live_subscribe){.id = u->id,
                                  .sql = u->sql,
                                  .ns = u->ns,
                                  .snapshot = u->snapshot,
                                  .from = -1,
                                  .last_rows = -1,
                                  .batch_size = -1,
                                  .params = u->params,
                                  .time = u->time,
                                  .has_set_role = u->has_set_role,
                                  .lacks_user = u->lacks_user,
                                  .client_ip = kl_slice_str(c->ip_text)});
    kl_net__planning_charge(c->loop, caller, start_ns, kl_clock_cpu_ns() - before_ns);
}

void kl_net__pg_subscribe(void *ctx, enum kl_pgwire_feed feed, const struct kl_pgwire_subscription *u) {
    struct kl_net__pg *c = ctx;
    struct kl_live_client *client = client_of(c, feed);
    struct kl_topic *topic = find_topic(c, u->topic);
    size_t n_shards = kl_engine_shard_partitions(c->loop->net->options.engine);
    if (feed == KL_PGWIRE_NOTIFICATIONS) {
        add_channel(c, u->id);
    }
    if (topic != NULL && c->feeds->n_partitions + topic->options.partitions + n_shards > PARTITIONS_MAX) {
        kl_live_client_error(
            client, u->id, "SUBSCRIPTION_LIMIT_EXCEEDED", KL_S("a connection can listen on at most 1024 partitions"));
    } else if (topic != NULL) {
        add_listener(c, u->id, topic);
    } else {
        plan_subscription(c, client, u);
    }
    kl_topic_unref(topic);
}

static void release_frame(struct kl_net__pg_feeds *f, enum kl_pgwire_feed feed) {
    if (f->current[feed] != NULL) {
        kl_live_client_sent(f->clients[feed], kl_frame_json(f->current[feed]).len);
        kl_frame_unref(f->current[feed]);
        f->current[feed] = NULL;
    }
}

void kl_net__pg_unsubscribe(void *ctx, enum kl_pgwire_feed feed, struct kl_slice id) {
    struct kl_net__pg_feeds *f = ((struct kl_net__pg *)ctx)->feeds;
    if (f == NULL || f->clients[feed] == NULL) {
        return;
    }
    if (feed == KL_PGWIRE_NOTIFICATIONS) {
        end_listeners(f, id);
        remove_channel(f, id);
    }
    if (id.ptr != NULL) {
        kl_live_unsubscribe(f->clients[feed], id);
        return;
    }
    release_frame(f, feed);
    kl_live_client_close(f->clients[feed]);
    f->clients[feed] = NULL;
}

struct kl_slice kl_net__pg_next_message(void *ctx, enum kl_pgwire_feed feed) {
    struct kl_net__pg *c = ctx;
    struct kl_net__pg_feeds *f = c->feeds;
    release_frame(f, feed);
    if (kl_live_client_has_moved(f->clients[feed])) {
        kl_pgwire_end(
            c->session, "57P01", "terminating connection because the user's shard is moving to another group");
        return KL_SLICE_NONE;
    }
    if (kl_live_client_overrun(f->clients[feed])) {
        kl_pgwire_end(c->session, "53200", "terminating connection: could not queue a live query message");
        return KL_SLICE_NONE;
    }
    if ((f->current[feed] = kl_live_client_take(f->clients[feed])) == NULL) {
        kl_net__pg_feeds_poll(c);
        return KL_SLICE_NONE;
    }
    return kl_frame_json(f->current[feed]);
}

bool kl_net__pg_has_feeds(const struct kl_net__pg *c) {
    return c->feeds != NULL && (c->feeds->clients[KL_PGWIRE_ROWS] != NULL || c->feeds->channels.count > 0);
}

bool kl_net__pg_has_unread_feeds(const struct kl_net__pg *c) {
    for (size_t i = 0; c->feeds != NULL && i < KL_PGWIRE_FEEDS; i++) {
        if (c->feeds->clients[i] != NULL && kl_live_client_unsent(c->feeds->clients[i]) > 0) {
            return true;
        }
    }
    return false;
}

void kl_net__pg_feeds_free(struct kl_net__pg *c) {
    kl_net__pg_unsubscribe(c, KL_PGWIRE_ROWS, KL_SLICE_NONE);
    kl_net__pg_unsubscribe(c, KL_PGWIRE_NOTIFICATIONS, KL_SLICE_NONE);
    free(c->feeds);
}

/* Consumers of topics on a WebSocket: messages are pushed as they are committed.
 *
 * A consumer keeps one CONSUME request open at the engine, and opens the next when it has sent what came. It holds at
 * most max_in_flight messages; the engine counts them. While the socket's output is full, no request is open.
 *
 * Each consumer is one of its own to the group. When it ends, with its socket or before, everything that it holds is
 * given back, and others get it at once. Acknowledgements under way are carried out before that.
 *
 *     ASKING  the engine has the request       IDLE  output is full, or the next settle opens a request
 *     ENDED   ws is NULL; it is freed when the engine has none of its requests */
#include "net/internal.h"

#include <stdlib.h>

#define CONSUMERS_MAX 64                /* of a socket */
#define BATCH_BYTES ((size_t)256 << 10) /* of payloads in one frame; one message may be larger */
#define FRAME_MAX ((size_t)64 << 20)

struct kl_net__consumer {
    struct kl_net__consumer *next; /* of the socket */
    struct kl_net__ws *ws;         /* NULL: it has ended */
    struct kl_net__loop *loop;
    struct kl_slice id;
    char name[16]; /* to the group: random */
    struct kl_arena texts;
    struct kl_session session;
    struct kl_topic_request request; /* CONSUME */
    struct kl_buf out;               /* the frame that it fills */
    bool asking, begun;
    _Atomic bool cancelled;
    unsigned n_requests; /* that the engine has, acknowledgements too */
    unsigned n_unpaid;   /* messages sent whose acknowledgement does not count for the limit of messages a second */
};
struct ack {
    struct kl_topic_request request;
    struct kl_net__consumer *consumer;
    char value[]; /* of the request */
};

/* ---- the consumers of a socket: loop->consumers has their list ---- */

static struct kl_slice key_of(struct kl_net__ws *const *ws) { return kl_slice((const char *)ws, sizeof(*ws)); }

static struct kl_net__consumer *first_consumer(struct kl_net__ws *ws) {
    return ws->consumes ? kl_map_get(&ws->transport.loop->consumers, key_of(&ws)) : NULL;
}

static void set_first(struct kl_net__ws *ws, struct kl_net__consumer *c) {
    ws->consumes = c != NULL;
    if (c != NULL) {
        kl_map_put(&ws->transport.loop->consumers, key_of(&ws), c);
    } else {
        kl_map_del(&ws->transport.loop->consumers, key_of(&ws));
    }
}

static struct kl_net__consumer *find_consumer(struct kl_net__ws *ws, struct kl_slice id) {
    struct kl_net__consumer *c = first_consumer(ws);
    while (c != NULL && !kl_slice_eq(c->id, id)) {
        c = c->next;
    }
    return c;
}

static void unlink_consumer(struct kl_net__consumer *c) {
    struct kl_net__consumer *before = first_consumer(c->ws);
    if (before == c) {
        set_first(c->ws, c->next);
        return;
    }
    while (before->next != c) {
        before = before->next;
    }
    before->next = c->next;
}

/* ---- the end ---- */

static void free_if_unused(struct kl_net__consumer *c) {
    if (c->ws != NULL || c->n_requests > 0) {
        return;
    }
    kl_engine_topic_release(c->loop->engine, &c->request);
    kl_buf_deinit(&c->out);
    kl_arena_deinit(&c->texts);
    free(c);
}

static void end_consumer(struct kl_net__consumer *c) {
    unlink_consumer(c);
    c->ws = NULL;
    c->cancelled = true;
    if (c->asking) {
        kl_engine_topic_cancelled(&c->request);
    }
    free_if_unused(c);
}

void kl_net__ws_end_consumer(struct kl_net__ws *ws, struct kl_slice id) {
    struct kl_net__consumer *c = find_consumer(ws, id);
    if (c != NULL) {
        end_consumer(c);
    }
}

void kl_net__ws_end_consumers(struct kl_net__ws *ws) {
    for (struct kl_net__consumer *c; (c = first_consumer(ws)) != NULL;) {
        end_consumer(c);
    }
}

/* ---- requests ---- */

static void start_request(struct kl_net__consumer *c, struct kl_topic_request *x) {
    c->n_requests++;
    kl_net__loop_hold(c->loop);
    kl_engine_topic(c->loop->engine, x);
}

static void end_request(struct kl_net__consumer *c) {
    struct kl_net__loop *l = c->loop;
    c->n_requests--;
    free_if_unused(c);
    kl_net__loop_release(l);
}

static const char *error_code(enum kl_rc rc) {
    return rc == KL_E_PERMISSION_DENIED ? "UNAUTHORIZED"
           : rc == KL_E_NOT_FOUND       ? "NOT_FOUND"
           : rc == KL_E_INVALID_INPUT   ? "PROTOCOL"
                                        : "SUBSCRIPTION_FAILED";
}

static void send_messages(struct kl_net__consumer *c) {
    const struct kl_topic_request *x = &c->request;
    if (!c->begun) {
        struct kl_buf b = {0};
        kl_msg_put_consume_ack(&b, &(struct kl_msg_consume_ack){.id = c->id});
        kl_live_client_send(c->ws->client, kl_buf_view(&b));
        kl_buf_deinit(&b);
        c->begun = true;
    }
    if (x->count > 0) {
        kl_msg_put_topic_messages_after_messages(&c->out, NULL);
        kl_live_client_send(c->ws->client, kl_buf_view(&c->out));
        c->n_unpaid += (unsigned)x->count;
    }
    kl_buf_deinit(&c->out);
}

/* What was queued goes now; the live client's `ready` follows and settles the socket. */
static void go_on(struct kl_net__ws *ws) {
    kl_net__ws_flush(ws);
    kl_net__ws_feed_consumers(ws);
}

static void on_messages(struct kl_topic_request *x) {
    struct kl_net__consumer *c = x->ctx;
    struct kl_net__ws *ws = c->ws;
    c->asking = false;
    if (ws != NULL && x->count > 0 && kl_net__login_check(c->loop, ws->login) != KL_GRANT_HOLDS) {
        end_consumer(c); /* ws_timer.c tells the client why */
    }
    if (c->ws != NULL && x->rc == KL_OK) {
        send_messages(c);
    } else if (x->rc == KL_E_NOT_LEADER || x->rc == KL_E_COMMIT_UNKNOWN || x->rc == KL_E_CLUSTER_UNAVAILABLE) {
        kl_buf_deinit(&c->out); /* nothing was handed out: the next request is for the next leader */
    } else if (c->ws != NULL) {
        kl_log_if_internal("net", "consume", x->rc, &x->err);
        kl_live_client_error(ws->client, c->id, error_code(x->rc), kl_slice_str(x->err.msg));
        end_consumer(c);
    }
    end_request(c);
    if (ws != NULL) {
        go_on(ws);
    }
}

static enum kl_rc put_message(void *ctx, const struct kl_message *m, struct kl_err *err) {
    struct kl_net__consumer *c = ctx;
    return kl_net__put_topic_message(&c->out, c->request.topic, m, err);
}

static void ask(struct kl_net__consumer *c) {
    c->asking = true;
    c->request.wait_ms = c->begun ? KL_CONSUME_WAIT_MS : 0;
    kl_buf_init(&c->out, FRAME_MAX);
    kl_msg_put_topic_messages(&c->out, &(struct kl_msg_topic_messages){.id = c->id});
    start_request(c, &c->request);
}

void kl_net__ws_feed_consumers(struct kl_net__ws *ws) {
    for (struct kl_net__consumer *c = first_consumer(ws), *next; c != NULL; c = next) {
        next = c->next;
        if (!c->asking && kl_live_client_has_room(ws->client)) {
            ask(c);
        }
    }
}

/* ---- acknowledging ---- */

static void on_ack_done(struct kl_topic_request *x) {
    struct ack *a = KL_CONTAINER_OF(x, struct ack, request);
    struct kl_net__consumer *c = a->consumer;
    struct kl_net__ws *ws = c->ws;
    kl_log_if_internal("net", "ack", x->rc, &x->err);
    if (ws != NULL) {
        struct kl_buf b = {0};
        kl_msg_put_ack_done(&b, &(struct kl_msg_ack_done){.id = c->id,
                                    .partition_id = x->rc == KL_OK ? x->ret_partition : KL_MAX(x->partition, 0),
                                    .acknowledged_offset = x->rc == KL_OK ? (int64_t)x->ret_offset : -1,
                                    .error = x->rc == KL_OK ? KL_SLICE_NONE : kl_slice_str(x->err.msg)});
        kl_live_client_push(ws->client, kl_buf_view(&b));
        kl_buf_deinit(&b);
        kl_engine_topic_credit(&c->request);
    }
    free(a);
    end_request(c);
    if (ws != NULL) {
        go_on(ws);
    }
}

/* A worker that acknowledges each message by itself may send more than others. */
static void pay_for_message(struct kl_net__consumer *c) {
    if (c->n_unpaid > 0 && c->ws->rate_n > 0) {
        c->n_unpaid--;
        c->ws->rate_n--;
    }
}

void kl_net__ws_ack(struct kl_net__ws *ws, struct kl_slice id, const struct kl_topic_request *request) {
    struct kl_net__consumer *c = find_consumer(ws, id);
    if (c == NULL) {
        kl_live_client_error(ws->client, id, "NOT_FOUND", KL_S("There is no consumer with this id"));
        return;
    }
    struct kl_slice value = request->value;
    struct ack *a = kl_xcalloc(1, sizeof(*a) + value.len);
    a->request = *request;
    a->consumer = c;
    a->request.value = kl_slice(a->value, value.len);
    if (value.len > 0) {
        memcpy(a->value, value.ptr, value.len);
    }
    a->request.session = &c->session;
    a->request.topic = c->request.topic;
    a->request.group = c->request.group;
    a->request.consumer = c->request.consumer;
    a->request.done = on_ack_done;
    pay_for_message(c);
    start_request(c, &a->request);
}

/* ---- the beginning ---- */

static bool has_room_for_one(struct kl_net__ws *ws) {
    size_t n = 0;
    for (const struct kl_net__consumer *c = first_consumer(ws); c != NULL; c = c->next) {
        n++;
    }
    return n < CONSUMERS_MAX;
}

void kl_net__ws_consume(struct kl_net__ws *ws, struct kl_slice id, const struct kl_topic_request *request) {
    kl_net__ws_end_consumer(ws, id);
    if (!has_room_for_one(ws)) {
        kl_live_client_error(
            ws->client, id, "SUBSCRIPTION_LIMIT_EXCEEDED", KL_S("Too many consumers on this connection"));
        return;
    }
    struct kl_net__consumer *c = kl_xcalloc(1, sizeof(*c));
    struct kl_slice user = kl_net__login_user(ws->login);
    kl_arena_init(&c->texts, 0);
    kl_random_bytes(c->name, sizeof(c->name));
    user = kl_arena_dup(&c->texts, user);
    c->ws = ws;
    c->loop = ws->transport.loop;
    c->id = kl_arena_dup(&c->texts, id);
    c->session = (struct kl_session){.user = user,
        .role = (enum kl_role)ws->login->grant.role,
        .actor = user,
        .actor_role = (enum kl_role)ws->login->grant.role};
    c->request = *request;
    c->request.session = &c->session;
    c->request.topic = kl_arena_dup(&c->texts, request->topic);
    c->request.group = kl_arena_dup(&c->texts, request->group);
    c->request.consumer = kl_slice(c->name, sizeof(c->name));
    c->request.limit = c->request.max_held;
    c->request.max_bytes = BATCH_BYTES;
    c->request.cancelled = &c->cancelled;
    c->request.visit = put_message;
    c->request.done = on_messages;
    c->request.ctx = c;
    c->next = first_consumer(ws);
    set_first(ws, c);
}

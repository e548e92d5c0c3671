/* Topic consumers on a WebSocket, to which messages are pushed as they are committed.
 *
 * A consumer keeps one CONSUME request open in the engine, and starts the next one after it has sent the received
 * messages. It holds at most max_in_flight messages, which the engine counts. Messages are fetched only into space
 * that has been reserved in the socket's output and the user's budget. A request that waits for messages reserves none.
 *
 * Each consumer is a separate member of its group. When it ends, with its socket or earlier, all messages that it holds
 * are returned and become available to other consumers immediately. Acknowledgments that are in progress complete
 * first.
 *
 * In a cluster, a batch can be lost between the leader and this node. Before a cumulative acknowledgment, the consumer
 * therefore renews the leases of the messages that it has sent, and the leader covers no others of earlier batches.
 *
 *     WAITING   the engine has the CONSUME request
 *     IDLE      the output is full, or the next kl_net__ws_finish_event starts a request
 *     ENDED     ws is NULL; the consumer is freed when the engine has none of its requests */
#include "net/ws/ws.h"

#include <stdlib.h>

#define CONSUMERS_MAX 64                /* maximum number of consumers per socket */
#define BATCH_BYTES ((size_t)256 << 10) /* payload bytes per frame; a single message may be larger */
#define FRAME_MAX ((size_t)64 << 20)

struct kl_net__consumer {
    struct kl_net__consumer *next; /* next consumer of the same socket */
    struct kl_net__ws *ws;         /* NULL once the consumer has ended */
    struct kl_net__loop *loop;
    struct kl_slice id;
    char name[16]; /* random name that identifies the consumer within its group */
    struct kl_arena texts;
    struct kl_session session;
    struct kl_topic_request request; /* the CONSUME request, reused for each batch */
    struct kl_buf out;               /* frame into which the CONSUME request writes its messages */
    struct kl_delivery *deliveries;  /* the messages in `out`; owned */
    size_t n_deliveries, cap_deliveries;
    struct kl_delivery
        *sent; /* in a cluster, the last KL_CONSUME_MAX sent messages that no ACK or NACK covers; owned */
    size_t n_sent, cap_sent;
    bool waiting, begun, is_reserved;
    _Atomic bool cancelled;
    unsigned n_requests;  /* number of requests in progress in the engine, including acknowledgments */
    unsigned n_free_acks; /* number of sent messages whose acknowledgment is exempt from the message rate limit */
};
struct ack {
    struct kl_topic_request request;
    struct kl_topic_request renewal; /* precedes a cumulative acknowledgment; owns its array `held` */
    struct kl_net__consumer *consumer;
    char value[]; /* storage for request.value */
};

/* ---- the list of a socket's consumers, stored in loop->consumers ---- */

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

/* Lets the socket's other consumers use the next free space first. */
static void move_to_end(struct kl_net__consumer *c) {
    struct kl_net__consumer *last = c;
    while (last->next != NULL) {
        last = last->next;
    }
    if (last != c) {
        unlink_consumer(c);
        last->next = c;
        c->next = NULL;
    }
}

/* ---- ending consumers ---- */

static void free_if_unused(struct kl_net__consumer *c) {
    if (c->ws != NULL || c->n_requests > 0) {
        return;
    }
    kl_engine_topic_release(c->loop->engine, &c->request);
    kl_buf_deinit(&c->out);
    kl_arena_deinit(&c->texts);
    free(c->deliveries);
    free(c->sent);
    free(c);
}

static void end_consumer(struct kl_net__consumer *c) {
    kl_live_client_reserve(c->ws->client, &c->is_reserved, false);
    unlink_consumer(c);
    c->ws = NULL;
    c->cancelled = true;
    if (c->waiting) {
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
    if (rc == KL_E_PERMISSION_DENIED) {
        return "UNAUTHORIZED";
    }
    if (rc == KL_E_NOT_FOUND) {
        return "NOT_FOUND";
    }
    return rc == KL_E_INVALID_INPUT ? "PROTOCOL" : "SUBSCRIPTION_FAILED";
}

/* Adds the current batch to c->sent. */
static void record_sent(struct kl_net__consumer *c) {
    KL_GROW(c->sent, c->cap_sent, c->n_sent + c->n_deliveries);
    memcpy(c->sent + c->n_sent, c->deliveries, c->n_deliveries * sizeof(*c->sent));
    c->n_sent += c->n_deliveries;
    if (c->n_sent > KL_CONSUME_MAX) {
        memmove(c->sent, c->sent + c->n_sent - KL_CONSUME_MAX, KL_CONSUME_MAX * sizeof(*c->sent));
        c->n_sent = KL_CONSUME_MAX;
    }
}

/* Queues the messages of a completed CONSUME request for the client, preceded by consume_ack the first time. */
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
        c->n_free_acks += (unsigned)x->count;
        if (kl_engine_cluster(c->loop->net->options.engine) != NULL) {
            record_sent(c);
        }
        move_to_end(c);
    }
    kl_buf_deinit(&c->out);
}

/* Sends the queued output and starts new CONSUME requests. It does not call kl_net__ws_finish_event, because the
 * `ready` callback of the connection's live query client does that later. */
static void flush_and_feed(struct kl_net__ws *ws) {
    kl_net__ws_flush(ws);
    kl_net__ws_feed_consumers(ws);
}

/* Completes a CONSUME request: sends its messages, or ends the consumer after an error or if the login is no longer
 * valid. */
static void on_messages(struct kl_topic_request *x) {
    struct kl_net__consumer *c = x->ctx;
    struct kl_net__ws *ws = c->ws;
    c->waiting = false;
    kl_autofree struct kl_net__login *renewed = NULL; /* discarded, because ws_timer.c finds the new claims again */
    enum kl_net__login_state login =
        ws != NULL && x->count > 0 ? kl_net__login_check(c->loop, ws->login, &renewed) : KL_NET__LOGIN_VALID;
    if (login == KL_NET__LOGIN_UNVERIFIED) {
        x->rc = KL_E_CLUSTER_UNAVAILABLE; /* this may be temporary, so the consumer tries again */
    } else if (login != KL_NET__LOGIN_VALID) {
        end_consumer(c); /* ws_timer.c tells the client why its login is no longer valid */
    }
    bool is_unsent = c->ws == NULL || login != KL_NET__LOGIN_VALID;
    if (is_unsent && c->n_deliveries > 0) { /* their delivery is not counted */
        kl_engine_topic_return(c->loop->engine, x, c->deliveries, c->n_deliveries);
    }
    if (c->ws != NULL && x->rc == KL_OK) {
        send_messages(c);
    } else if (x->rc == KL_E_NOT_LEADER || x->rc == KL_E_COMMIT_UNKNOWN || x->rc == KL_E_CLUSTER_UNAVAILABLE) {
        kl_buf_deinit(&c->out); /* nothing was delivered; the next CONSUME request goes to the new leader */
    } else if (c->ws != NULL) {
        kl_log_if_internal("net", "consume", x->rc, &x->err);
        x->err.rc = x->rc;
        kl_live_client_failure(ws->client, c->id, error_code(x->rc), &x->err);
        end_consumer(c);
    }
    if (c->ws != NULL) {
        kl_live_client_reserve(ws->client, &c->is_reserved, false);
    }
    end_request(c);
    if (ws != NULL) {
        flush_and_feed(ws);
    }
}

static bool reserve(struct kl_topic_request *x, bool reserves) {
    struct kl_net__consumer *c = x->ctx;
    return c->ws != NULL && kl_live_client_reserve(c->ws->client, &c->is_reserved, reserves);
}

static enum kl_rc put_message(void *ctx, const struct kl_message *m, struct kl_err *err) {
    struct kl_net__consumer *c = ctx;
    KL_GROW(c->deliveries, c->cap_deliveries, c->n_deliveries + 1);
    c->deliveries[c->n_deliveries++] = (struct kl_delivery){m->offset, m->partition, m->deliveries};
    return kl_net__put_topic_message(&c->out, c->request.topic, m, err);
}

static void request_messages(struct kl_net__consumer *c) {
    c->waiting = true;
    c->n_deliveries = 0;
    kl_net__login_attach(c->ws->login, &c->request);
    c->request.wait_ms = c->begun ? KL_CONSUME_WAIT_MS : 0;
    kl_buf_init(&c->out, FRAME_MAX);
    kl_msg_put_topic_messages(&c->out, &(struct kl_msg_topic_messages){.id = c->id});
    start_request(c, &c->request);
}

void kl_net__ws_feed_consumers(struct kl_net__ws *ws) {
    for (struct kl_net__consumer *c = first_consumer(ws), *next; c != NULL; c = next) {
        next = c->next;
        if (!c->waiting && reserve(&c->request, true)) {
            request_messages(c);
        }
    }
}

/* ---- acknowledging ---- */

/* Reports the result of an ACK or NACK to the client, and frees the request. */
static void on_ack_done(struct kl_topic_request *x) {
    struct ack *a = KL_CONTAINER_OF(x, struct ack, request);
    struct kl_net__consumer *c = a->consumer;
    struct kl_net__ws *ws = c->ws;
    kl_log_if_internal("net", "ack", x->rc, &x->err);
    if (ws != NULL) {
        struct kl_buf b = {0};
        kl_msg_put_ack_done(
            &b, &(struct kl_msg_ack_done){.id = c->id,
                    .partition_id = x->rc == KL_OK ? x->ret_partition : (uint32_t)KL_MAX(x->partition, 0),
                    .acknowledged_offset = x->rc == KL_OK ? (int64_t)x->ret_offset : -1,
                    .error = x->rc == KL_OK ? KL_SLICE_NONE : kl_slice_str(x->err.msg)});
        kl_live_client_push(ws->client, kl_buf_view(&b));
        kl_buf_deinit(&b);
        kl_engine_topic_credit(&c->request);
    }
    free(a);
    end_request(c);
    if (ws != NULL) {
        flush_and_feed(ws);
    }
}

/* Starts the acknowledgment even if the renewal has failed, in which case the earlier batches are delivered again. */
static void on_renewed(struct kl_topic_request *x) {
    struct ack *a = KL_CONTAINER_OF(x, struct ack, renewal);
    struct kl_net__consumer *c = a->consumer;
    free(x->held);
    start_request(c, &a->request);
    end_request(c);
}

/* Removes the messages that a request covers from c->sent, and lists those below its offset in a->renewal. */
static void take_sent(struct kl_net__consumer *c, struct ack *a) {
    const struct kl_topic_request *x = &a->request;
    size_t n = 0, capacity = 0;
    for (size_t i = 0; i < c->n_sent; i++) {
        const struct kl_delivery d = c->sent[i];
        bool is_in_partition = (x->upto && x->partition < 0) || d.partition == (uint32_t)KL_MAX(x->partition, 0);
        if (is_in_partition && x->upto && d.offset < x->offset) {
            KL_GROW(a->renewal.held, capacity, a->renewal.n_held + 1);
            a->renewal.held[a->renewal.n_held++] = d;
        } else if (!is_in_partition || d.offset != x->offset) {
            c->sent[n++] = d;
        }
    }
    c->n_sent = n;
}

void kl_net__ws_ack(struct kl_net__ws *ws, struct kl_slice id, const struct kl_topic_request *request) {
    struct kl_net__consumer *c = find_consumer(ws, id);
    if (c == NULL) {
        kl_live_client_error(ws->client, id, "NOT_FOUND", KL_S("no consumer with this id exists"));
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
    /* Exempt one acknowledgment per delivered message from the message rate limit, so that a consumer can acknowledge
     * messages individually. */
    if (c->n_free_acks > 0 && c->ws->rate_n > 0) {
        c->n_free_acks--;
        c->ws->rate_n--;
    }

    a->renewal = a->request;
    a->renewal.action = KL_TOPIC_DO_RENEW;
    a->renewal.upto = false;
    a->renewal.done = on_renewed;
    take_sent(c, a);
    start_request(c, a->renewal.n_held > 0 ? &a->renewal : &a->request);
}

/* ---- starting consumers ---- */

static bool can_add_consumer(struct kl_net__ws *ws) {
    size_t n = 0;
    for (const struct kl_net__consumer *c = first_consumer(ws); c != NULL; c = c->next) {
        n++;
    }
    return n < CONSUMERS_MAX;
}

void kl_net__ws_consume(struct kl_net__ws *ws, struct kl_slice id, const struct kl_topic_request *request) {
    kl_net__ws_end_consumer(ws, id);
    if (!can_add_consumer(ws)) {
        kl_live_client_error(
            ws->client, id, "SUBSCRIPTION_LIMIT_EXCEEDED", KL_S("too many consumers on this connection"));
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
    c->request.reserve = reserve;
    c->request.done = on_messages;
    c->request.ctx = c;
    c->next = first_consumer(ws);
    set_first(ws, c);
}

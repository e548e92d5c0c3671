/* POST /v1/api/topics/consume, ack, nack, renew and publish.
 *
 * The engine does the work and completes on this event loop; the request stays allocated in the meantime. A query pool
 * thread writes the messages directly into the response buffer. */
#include "net/routes/routes.h"

#define BODY_MAX ((size_t)2 << 20)
#define DEFAULT_LIMIT 100
#define DEFAULT_WAIT_S 2

/* The state of a request. */
struct topic_state {
    struct kl_topic_request request;
    /* The messages that the response delivers to a consumer group, to which they return if it cannot be sent. The array
     * has space for the request's limit, and is NULL without a group. */
    struct kl_delivery *deliveries;
    size_t n_deliveries;
};

static struct topic_state *state_of(const struct kl_net__request *r) { return r->state; }

/* Responds with an error in the format of the topic endpoints, {"error": .., "code": ..}, which has its own error
 * codes. */
static void respond_error(struct kl_net__request *r, enum kl_rc rc, struct kl_err *err) {
    static const struct {
        enum kl_rc rc;
        int status;
        const char *code;
    } known[] = {{KL_E_PERMISSION_DENIED, 403, "FORBIDDEN"}, {KL_E_NOT_FOUND, 404, "NOT_FOUND"},
        {KL_E_INVALID_INPUT, 400, "INVALID_INPUT"}, {KL_E_EXEC, 409, "CONFLICT"},
        {KL_E_TOO_LARGE, 400, "INVALID_INPUT"}};
    kl_net__hide_internals(r, rc, err);
    int status = kl_rc_http_status(rc);
    const char *code = kl_rc_wire(rc);
    for (size_t i = 0; i < KL_LEN(known); i++) {
        if (known[i].rc == rc) {
            status = known[i].status;
            code = known[i].code;
        }
    }
    if (status == 503) {
        kl_net__add_retry(r);
    }
    kl_net__count_error(r, rc);
    kl_net__log_request(r, status, code, err->msg);
    kl_buf_clear(&r->out);
    kl_msg_put_error_response(
        &r->out, &(struct kl_msg_error_response){.error = kl_slice_str(err->msg), .code = kl_slice_str(code)});
    kl_net__respond_json(r, status);
}

/* ---- responses ---- */

static enum kl_rc put_message(void *ctx, const struct kl_message *m, struct kl_err *err) {
    struct kl_net__request *r = ctx;
    struct topic_state *s = state_of(r);
    if (s->deliveries != NULL) {
        s->deliveries[s->n_deliveries++] = (struct kl_delivery){m->offset, m->partition, m->deliveries};
    }
    return kl_net__put_topic_message(&r->out, s->request.topic, m, err);
}

static void return_messages(struct kl_net__request *r) {
    struct topic_state *s = state_of(r);
    kl_engine_topic_return(r->loop->engine, &s->request, s->deliveries, s->n_deliveries);
    s->n_deliveries = 0;
}

static void respond_renewed(struct kl_net__request *r, const struct kl_topic_request *x) {
    struct kl_msg_held_message *lost = KL_ARENA_ARRAY(&r->arena, struct kl_msg_held_message, x->count + 1);
    for (size_t i = 0; lost && i < x->count; i++) {
        lost[i] = (struct kl_msg_held_message){.partition_id = {.present = true, .value = x->held[i].partition},
            .offset = {.present = true, .value = (int64_t)x->held[i].offset}};
    }
    kl_msg_put_topic_renew_response(&r->out, &(struct kl_msg_topic_renew_response){
                                                 .visibility_timeout_seconds = x->lease_s,
                                                 .lost = lost,
                                                 .n_lost = lost ? x->count : 0,
                                             });
    kl_net__respond_json(r, 200);
}

/* Sends the response of a successful topic request. */
static void respond(struct kl_net__request *r, const struct kl_topic_request *x) {
    switch (x->action) {
    case KL_TOPIC_DO_CONSUME:
        kl_msg_put_consume_response_after_messages(
            &r->out, &(struct kl_msg_consume_response){.next_offset = (int64_t)x->ret_offset,
                         .partition_id = x->ret_partition,
                         .has_more = x->count == x->limit});
        if (state_of(r)->n_deliveries > 0) {
            /* the response leases messages, which must return to the consumer group if it cannot be delivered */
            kl_net__respond_watched(r, return_messages);
            return;
        }
        break;
    case KL_TOPIC_DO_ACK:
        kl_msg_put_topic_ack_response(&r->out,
            &(struct kl_msg_topic_ack_response){.success = true, .acknowledged_offset = (int64_t)x->ret_offset});
        break;
    case KL_TOPIC_DO_NACK:
        kl_msg_put_topic_nack_response(&r->out, &(struct kl_msg_topic_nack_response){.success = true});
        break;
    case KL_TOPIC_DO_RENEW:
        respond_renewed(r, x);
        return;
    case KL_TOPIC_DO_PUBLISH:
        kl_msg_put_publish_response(&r->out,
            &(struct kl_msg_publish_response){.partition_id = x->ret_partition, .offset = (int64_t)x->ret_offset});
        break;
    }
    kl_net__respond_json(r, 200);
}

/* Completes a topic request. If the client has disconnected or its login has ended, its messages are returned to the
 * consumer group. */
static void on_done(struct kl_topic_request *x) {
    struct kl_net__request *r = x->ctx;
    r->waited = x->waited;
    if (x->action == KL_TOPIC_DO_CONSUME && x->rc == KL_OK) {
        x->rc = kl_net__renew_login(r, &x->err);
        if ((r->conn == NULL || x->rc != KL_OK) && state_of(r)->n_deliveries > 0) {
            return_messages(r);
        }
    }
    if (!kl_net__request_release(r)) {
        return;
    }
    x->rc = kl_net__client_error(r, x->rc, &x->err);
    if (x->rc == KL_OK) {
        respond(r, x);
    } else if (x->rc == KL_E_WRONG_GROUP || kl_rc_http_status(x->rc) == 401) {
        /* forwards a PUBLISH to group 0, or fails like a new request */
        kl_net__respond_failure(r, x->rc, &x->err);
    } else if (x->rc == KL_E_CANCELLED) {
        /* a consumer that disconnects while it waits is not counted as an error */
        kl_buf_clear(&r->out);
        kl_net__respond_json(r, 200);
    } else {
        respond_error(r, x->rc, &x->err);
    }
}

/* ---- requests ---- */

/* Returns how long a consume request waits for messages. */
static int64_t wait_ms(const struct kl_msg_consume_request *m) {
    if (m->timeout_seconds.present) {
        return KL_MIN(m->timeout_seconds.value, (int64_t)KL_CONSUME_WAIT_MS / 1000) * 1000;
    }
    return m->group_id.len > 0 ? DEFAULT_WAIT_S * 1000 : 0;
}

/* Parses and validates a consume request into `x`, and writes the start of the response. */
static enum kl_rc read_consume(struct kl_net__request *r, struct kl_topic_request *x, struct kl_err *err) {
    struct kl_msg_consume_request m;
    KL_TRY(kl_net__read_json(r, BODY_MAX, kl_msg_shape_consume_request(), &m, err));
    x->topic = m.topic_id;
    x->group = m.group_id;
    x->consumer = m.consumer_id;
    x->partition = m.partition_id.present ? (int)KL_MIN(m.partition_id.value, INT32_MAX) : -1;
    x->limit = m.limit.present ? (size_t)m.limit.value : DEFAULT_LIMIT;
    x->wait_ms = wait_ms(&m);
    bool has_source =
        /* The request needs a nonempty group name, or a partition and no group. */
        x->group.len > 0 || (x->group.ptr == NULL && x->partition >= 0);
    if (!has_source || x->limit == 0 || x->limit > KL_CONSUME_MAX) {
        return kl_fail(err, KL_E_INVALID_INPUT,
            !has_source ? "Invalid JSON payload: specify \"group_id\", or \"partition_id\" to read without a group"
                        : "Invalid JSON payload: \"limit\" must be a number from 1 to 1000");
    }
    KL_TRY(kl_net__read_topic_start(m.start, x, err));
    if (x->group.len > 0) {
        state_of(r)->deliveries = KL_ARENA_ARRAY(&r->arena, struct kl_delivery, x->limit);
        KL_TRY_ALLOC(state_of(r)->deliveries, err);
    }
    kl_msg_put_consume_response(&r->out, NULL);
    return KL_OK;
}

static enum kl_rc read_ack(struct kl_net__request *r, struct kl_topic_request *x, struct kl_err *err) {
    struct kl_msg_topic_ack_request m;
    KL_TRY(kl_net__read_json(r, BODY_MAX, kl_msg_shape_topic_ack_request(), &m, err));
    x->topic = m.topic_id;
    x->group = m.group_id;
    x->consumer = m.consumer_id;
    x->upto = m.upto_offset.present;
    int default_partition = x->upto ? -1 : 0;
    x->partition = m.partition_id.present ? (int)KL_MIN(m.partition_id.value, INT32_MAX) : default_partition;
    x->offset = (uint64_t)(x->upto ? m.upto_offset.value : m.offset.value);
    if (m.upto_offset.present == m.offset.present) {
        return kl_fail(err, KL_E_INVALID_INPUT, "Invalid JSON payload: specify either \"upto_offset\" or \"offset\"");
    }
    return KL_OK;
}

static enum kl_rc read_nack(struct kl_net__request *r, struct kl_topic_request *x, struct kl_err *err) {
    struct kl_msg_topic_nack_request m;
    KL_TRY(kl_net__read_json(r, BODY_MAX, kl_msg_shape_topic_nack_request(), &m, err));
    x->topic = m.topic_id;
    x->group = m.group_id;
    x->consumer = m.consumer_id;
    x->partition = (int)KL_MIN(m.partition_id.value, INT32_MAX);
    x->offset = (uint64_t)m.offset.value;
    x->value = m.reason;
    x->delay_ms = m.unstarted ? -1 : KL_MIN(m.delay_seconds.value, 604800) * 1000;
    return m.offset.present ? KL_OK : kl_fail(err, KL_E_INVALID_INPUT, "Invalid JSON payload: \"offset\" is missing");
}

/* Parses a renew request into `x`, including the list of messages whose leases are to be extended. */
static enum kl_rc read_renew(struct kl_net__request *r, struct kl_topic_request *x, struct kl_err *err) {
    struct kl_msg_topic_renew_request m;
    KL_TRY(kl_net__read_json(r, BODY_MAX, kl_msg_shape_topic_renew_request(), &m, err));
    x->topic = m.topic_id;
    x->group = m.group_id;
    x->consumer = m.consumer_id;
    x->n_held = m.n_messages;
    if (x->n_held > KL_CONSUME_MAX) {
        return kl_fail(err, KL_E_INVALID_INPUT, "Invalid JSON payload: at most %d \"messages\"", KL_CONSUME_MAX);
    }
    x->held = KL_ARENA_ARRAY(&r->arena, struct kl_delivery, x->n_held + 1);
    for (size_t i = 0; x->held && i < x->n_held; i++) {
        x->held[i].partition = (uint32_t)KL_MIN(m.messages[i].partition_id.value, INT32_MAX);
        x->held[i].offset = (uint64_t)m.messages[i].offset.value;
    }
    return x->held ? KL_OK : kl_fail_memory(err);
}

static enum kl_rc read_publish(struct kl_net__request *r, struct kl_topic_request *x, struct kl_err *err) {
    struct kl_msg_publish_request m;
    KL_TRY(kl_net__read_json(r, BODY_MAX, kl_msg_shape_publish_request(), &m, err));
    x->topic = m.topic_id;
    x->key = m.key;
    x->value = m.value;
    return KL_OK;
}

/* Parses the body of an authenticated request with `read`, and submits the topic request to the engine. */
static void start(struct kl_net__request *r, enum kl_topic_action operation,
    enum kl_rc (*read)(struct kl_net__request *r, struct kl_topic_request *x, struct kl_err *err)) {
    struct kl_err err = {0};
    struct kl_topic_request *x = &state_of(r)->request;
    *x = (struct kl_topic_request){.action = operation,
        .session = &r->session,
        .cancelled = &r->exec.cancelled,
        .visit = put_message,
        .done = on_done,
        .ctx = r};
    if (!kl_net__check_serving(r)) {
        return;
    }
    kl_net__charge(r);
    enum kl_rc rc = read(r, x, &err);
    if (rc != KL_OK) {
        respond_error(r, rc, &err);
        return;
    }
    if (operation == KL_TOPIC_DO_CONSUME) {
        kl_net__login_attach(r->login, x);
    }
    kl_net__request_hold(r);
    kl_engine_topic(r->loop->engine, x);
}

static void consume(struct kl_net__request *r) { start(r, KL_TOPIC_DO_CONSUME, read_consume); }
static void ack(struct kl_net__request *r) { start(r, KL_TOPIC_DO_ACK, read_ack); }
static void nack(struct kl_net__request *r) { start(r, KL_TOPIC_DO_NACK, read_nack); }
static void renew(struct kl_net__request *r) { start(r, KL_TOPIC_DO_RENEW, read_renew); }
static void publish(struct kl_net__request *r) { start(r, KL_TOPIC_DO_PUBLISH, read_publish); }

void kl_net__topic_consume(struct kl_net__request *r) { kl_net__authenticate(r, consume); }
void kl_net__topic_ack(struct kl_net__request *r) { kl_net__authenticate(r, ack); }
void kl_net__topic_nack(struct kl_net__request *r) { kl_net__authenticate(r, nack); }
void kl_net__topic_renew(struct kl_net__request *r) { kl_net__authenticate(r, renew); }
void kl_net__topic_publish(struct kl_net__request *r) { kl_net__authenticate(r, publish); }

/* ---- callbacks ---- */

static void cancel(struct kl_net__request *r) { kl_engine_topic_cancelled(&state_of(r)->request); }

/* Cancels a running operation as soon as the shutdown begins, because it may wait for a long time. */
static void watch(struct kl_net__request *r, int64_t now_ns) {
    kl_net__watch_login(r);
    if (r->loop->phase != KL_NET_SERVING && state_of(r)->request.run != NULL) {
        r->stopped = true;
        kl_net__cancel(r);
    }
}

#define TOPIC_ENDPOINT .state_size = sizeof(struct topic_state), .cancel = cancel, .watch = watch
const struct kl_net__endpoint kl_net__consume_endpoint = {TOPIC_ENDPOINT, .is_repeatable = true, .is_long_poll = true};
const struct kl_net__endpoint kl_net__lease_endpoint = {TOPIC_ENDPOINT, .is_repeatable = true};
const struct kl_net__endpoint kl_net__publish_endpoint = {TOPIC_ENDPOINT};

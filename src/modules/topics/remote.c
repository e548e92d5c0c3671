/* Forwards consumer requests from a follower to the leader: those that arrive over a WebSocket, and those that were
 * waiting when leadership changed. Only the leader delivers messages. Waiting happens on the follower, which learns of
 * new messages through the log.
 *
 *     request      action u8 (RELEASE: the consumer has disconnected) | session | s topic | s group | s consumer |
 *                  s value | partition i32 | start u8 | upto u8 |
 *                  offset, limit, max_held, max_bytes, delay_ms: varints | deliveries
 *     response     list of messages (message_codec.h) |
 *                  full u8 | ns until the next retry, ret_partition, ret_offset, count, lease_s: varints |
 *                  deliveries
 *
 *     deliveries   n varint | n times: partition varint | offset varint */
#include "modules/topics/remote.h"
#include "modules/topics/message_codec.h"
#include "modules/topics/topics.h"
#include "sql/settings/session_codec.h"
#include "storage/writer/replicate.h"

#define RELEASE 255
/* maximum time between retries, because a wakeup can be lost when the leader changes */
#define RETRY_MAX_NS 2000000000

static void put_deliveries(struct kl_buf *b, const struct kl_delivery *deliveries, size_t n) {
    kl_buf_varint(b, n);
    for (size_t i = 0; i < n; i++) {
        kl_buf_varint(b, deliveries[i].partition);
        kl_buf_varint(b, deliveries[i].offset);
    }
}

static size_t read_deliveries(struct kl_reader *r, struct kl_delivery *deliveries, size_t max) {
    uint64_t n = kl_read_varint(r);
    r->failed = r->failed || n > max;
    for (size_t i = 0; i < n && !r->failed; i++) {
        deliveries[i].partition = (uint32_t)kl_read_varint(r);
        deliveries[i].offset = kl_read_varint(r);
    }
    return r->failed ? 0 : n;
}

/* ---- on the leader ---- */

/* Decodes a forwarded request into *x and *caller, and returns its action byte. The reader fails if the request is
 * invalid. */
static uint8_t read_request(struct kl_reader *r, struct kl_topic_request *x, struct kl_decoded_session *caller) {
    uint8_t action = kl_read_u8(r);
    x->action = (enum kl_topic_action)action;
    kl_session_decode(r, caller);
    x->session = &caller->session;
    const struct kl_slice login = kl_read_lstr(r);
    x->has_grant = login.len == sizeof(x->grant.session);
    x->grant = (struct kl_grant){.epoch = kl_read_le32(r), .role = (uint8_t)x->session->actor_role};
    if (x->has_grant) {
        memcpy(x->grant.session, login.ptr, login.len);
    }
    x->topic = kl_read_lstr(r);
    x->group = kl_read_lstr(r);
    x->consumer = kl_read_lstr(r);
    x->value = kl_read_lstr(r);
    x->partition = (int)kl_read_le32(r);
    x->start = (enum kl_topic_start)kl_read_u8(r);
    x->upto = kl_read_u8(r);
    x->offset = kl_read_varint(r);
    x->limit = kl_read_varint(r);
    x->max_held = kl_read_varint(r);
    x->max_bytes = kl_read_varint(r);
    x->delay_ms = (int32_t)kl_read_varint(r);
    x->n_held = read_deliveries(r, x->held, KL_CONSUME_MAX);
    r->failed = r->failed || (action > KL_TOPIC_DO_RENEW && action != RELEASE) || x->partition < -1 ||
                (action == KL_TOPIC_DO_CONSUME && (x->limit == 0 || x->limit > KL_CONSUME_MAX));
    return action;
}

static void put_outcome(struct kl_buf *b, const struct kl_topic_request *x, const struct kl__topic_wait *wait) {
    int64_t now_ns = kl_clock_mono_ns();
    kl_buf_u8(b, 0);
    kl_buf_u8(b, wait->full);
    kl_buf_varint(b, (uint64_t)(KL_MAX(wait->retry_ns, now_ns) - now_ns));
    kl_buf_varint(b, x->ret_partition);
    kl_buf_varint(b, x->ret_offset);
    kl_buf_varint(b, x->count);
    kl_buf_varint(b, x->lease_s);
    put_deliveries(b, x->held, x->action == KL_TOPIC_DO_RENEW ? x->count : 0);
}

/* Runs a consumer request that another node has forwarded, and encodes the response. */
static enum kl_rc serve_consumer(
    void *ctx, uint16_t from, const char *rest, struct kl_slice request, struct kl_buf *response, struct kl_err *err) {
    struct kl_engine *e = ctx;
    struct kl_delivery held[KL_CONSUME_MAX];
    struct kl_topic_request x = {.held = held, .visit = kl__delivery_encode, .ctx = response};
    struct kl__topic_wait wait = {0};
    kl_auto_session caller = {0};
    struct kl_reader r;
    kl_reader_init(&r, request);
    uint8_t action = read_request(&r, &x, &caller);
    KL_TRY(kl__check_read(&r, err));
    if (e->follows) {
        return kl__fail_not_leader(e, err);
    }
    if (action == RELEASE) {
        kl__topic_release_local(e, &x);
        return KL_OK;
    }
    if (x.has_grant &&
        kl_grant_check(e->options.tokens, e->options.store, x.session->actor, &x.grant) != KL_GRANT_VALID) {
        /* retryable, because the consumer may have a newer login by now */
        return kl_fail(err, KL_E_CLUSTER_UNAVAILABLE, "the login of this consumer is no longer valid");
    }
    kl_pool_wait_begin();
    enum kl_rc rc = kl__topic_run_local(e, &x, &wait);
    kl_pool_wait_end();
    put_outcome(response, &x, &wait);
    *err = x.err;
    return rc;
}

const struct kl_peer_source kl__consumer_requests = {.kind = "consumer", .handle = serve_consumer};

/* ---- on a follower ---- */

/* Encodes a request for the leader. */
static void put_request(struct kl_buf *b, uint8_t action, const struct kl_topic_request *x) {
    const uint64_t numbers[] = {x->offset, x->limit, x->max_held, x->max_bytes, (uint64_t)x->delay_ms};
    kl_buf_u8(b, action);
    kl_session_encode(x->session, b);
    kl_buf_lstr(b, kl_slice(x->grant.session, x->has_grant ? sizeof(x->grant.session) : 0));
    kl_buf_le32(b, x->grant.epoch);
    kl_buf_lstr(b, x->topic);
    kl_buf_lstr(b, x->group);
    kl_buf_lstr(b, x->consumer);
    kl_buf_lstr(b, x->value);
    kl_buf_le32(b, (uint32_t)x->partition);
    kl_buf_u8(b, (uint8_t)x->start);
    kl_buf_u8(b, x->upto);
    for (size_t i = 0; i < KL_LEN(numbers); i++) {
        kl_buf_varint(b, numbers[i]);
    }
    put_deliveries(b, x->held, x->n_held);
}

/* Decodes the leader's response, visiting its messages and filling in the outputs of x and *ret. */
static enum kl_rc read_response(struct kl_slice response, struct kl_topic_request *x, struct kl__topic_wait *ret) {
    struct kl_reader r;
    kl_reader_init(&r, response);
    struct kl__decoded_message m;
    for (size_t n = 0; kl__delivery_decode(&r, &m); n++) {
        r.failed = r.failed || x->action != KL_TOPIC_DO_CONSUME || n == x->limit;
        KL_TRY(kl__check_read(&r, &x->err));
        KL_TRY(x->visit(x->ctx, &m.message, &x->err));
    }
    ret->full = kl_read_u8(&r);
    uint64_t retry_ns = kl_read_varint(&r);
    ret->retry_ns = kl_clock_mono_ns() + (int64_t)KL_MIN(retry_ns, (uint64_t)RETRY_MAX_NS);
    x->ret_partition = (uint32_t)kl_read_varint(&r);
    x->ret_offset = kl_read_varint(&r);
    x->count = kl_read_varint(&r);
    x->lease_s = (uint32_t)kl_read_varint(&r);
    size_t lost = read_deliveries(&r, x->held, x->n_held);
    x->count = x->action == KL_TOPIC_DO_RENEW ? lost : x->count;
    return kl__check_read(&r, &x->err);
}

enum kl_rc kl__topic_run_remote(struct kl_engine *e, struct kl_topic_request *x, struct kl__topic_wait *ret) {
    kl_auto_buf text = {0};
    kl_auto_buf response = {0};
    put_request(&text, (uint8_t)x->action, x);
    KL_TRY(kl__request_from_leader(e, &kl__consumer_requests, kl_buf_view(&text), &response, &x->err));
    return read_response(kl_buf_view(&response), x, ret);
}

void kl__topic_release_remote(struct kl_engine *e, const struct kl_topic_request *x) {
    struct kl_buf text = {0};
    put_request(&text, RELEASE, x);
    /* Errors are ignored, because leases that are not released expire on their own. */
    kl__notify_leader(e, &kl__consumer_requests, kl_buf_view(&text), NULL);
    kl_buf_deinit(&text);
}

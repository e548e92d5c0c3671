/* A connection's output queue. Every protocol that pushes messages uses such a queue. Everything here runs on the
 * connection's event loop.
 *
 * A queue holds frames in event order. `bytes` counts the JSON text that is queued, or taken by the connection but not
 * sent yet. A queued frame is never withdrawn. The client therefore sees events in order, and a subscription that falls
 * behind knows exactly which changes its client will receive.
 *
 * Producers wait for the limits in account.c. Responses to requests may exceed those, but a client that sends requests
 * without reading is disconnected at a higher limit. */
#include "base/timeout_cause.h"
#include "live/internal.h"
#include "messages/messages.h"

#include <stdlib.h>

#define OVERRUN_FACTOR 4 /* unsent responses may reach this multiple of max_output_bytes */
#define OVERRUN_MIN ((size_t)1 << 20)
#define SPARE_MAX 4096 /* maximum number of queue entries that an event loop keeps for reuse */

static void free_entry(struct kl_live__hub *h, struct kl_live__queued *q) {
    if (h->n_spare < SPARE_MAX) {
        q->next = h->spare;
        h->spare = q;
        h->n_spare++;
    } else {
        free(q);
    }
}

/* Appends a frame to the queue, and charges it to the payer. */
static void enqueue_frame(struct kl_live_client *c, struct kl_frame *f) {
    struct kl_live__hub *h = c->hub;
    struct kl_live__queued *q = h->spare;
    if (q != NULL) {
        h->spare = q->next;
        h->n_spare--;
    } else {
        q = kl_xmalloc(sizeof(*q));
    }
    *q = (struct kl_live__queued){NULL, f};
    *(c->head != NULL ? &c->tail->next : &c->head) = q;
    c->tail = q;
    kl_count(&c->bytes, kl_frame_json(f).len);
    kl_count(&h->queued_bytes, kl_frame_json(f).len);
    kl_live__account_count_queued(c);
}

static bool has_too_many_responses(struct kl_live_client *c, size_t more) {
    size_t limit = KL_MAX(OVERRUN_FACTOR * c->hub->live->options.max_output_bytes, OVERRUN_MIN);
    return c->response_bytes + more > limit || kl_live__account_is_exceeded(c, c->response_bytes + more);
}

void kl_live__output_append(struct kl_live_client *c, struct kl_frame *f, bool is_response) {
    size_t len = f != NULL ? kl_frame_json(f).len : 0;
    if (f == NULL || (is_response && !c->closed && has_too_many_responses(c, len))) {
        c->overrun = true;
    }
    if (c->closed || c->overrun) {
        kl_frame_unref(f);
    } else {
        enqueue_frame(c, f);
        c->response_bytes += is_response ? (uint32_t)len : 0;
    }
    if (!c->closed) {
        kl_live__hub_wake(c->hub, c);
    }
}

void kl_live__output_clear(struct kl_live_client *c) {
    kl_live__account_leave(c);
    kl_count(&c->hub->queued_bytes, (uint64_t)-c->bytes);
    while (c->head != NULL) {
        struct kl_live__queued *q = c->head;
        c->head = q->next;
        kl_frame_unref(q->frame);
        free_entry(c->hub, q);
    }
}

struct kl_frame *kl_live_client_take(struct kl_live_client *c) {
    struct kl_live__queued *q = c->head;
    if (q == NULL) {
        return NULL;
    }
    struct kl_frame *f = q->frame;
    c->head = q->next;
    free_entry(c->hub, q);
    return f;
}

struct kl_frame *kl_live_client_take_compressed(struct kl_live_client *c) {
    if (c->head == NULL || !kl_live__account_compress(c)) {
        return NULL;
    }
    return kl_live_client_take(c);
}

void kl_live_client_sent(struct kl_live_client *c, size_t bytes) {
    bytes = KL_MIN(bytes, c->bytes);
    kl_count(&c->bytes, (uint64_t)-bytes);
    kl_count(&c->hub->queued_bytes, (uint64_t)-bytes);
    c->response_bytes -= (uint32_t)KL_MIN(bytes, c->response_bytes);
    atomic_store_explicit(&c->active_cs, kl_live__now_cs(c->hub->live), memory_order_relaxed);
    kl_live__account_count_sent(c);
}

void kl_live_client_push(struct kl_live_client *c, struct kl_slice json) {
    kl_live__output_append(c, kl_live__frame_new(json), true);
}

void kl_live_client_send(struct kl_live_client *c, struct kl_slice json) {
    kl_live__output_append(
        c, kl_live__account_is_exceeded(c, c->bytes + json.len) ? NULL : kl_live__frame_new(json), false);
    kl_live__output_count_work(c, json.len);
}

size_t kl_live_client_unsent(const struct kl_live_client *c) { return c->bytes; }

void kl_live_client_set_overrun(struct kl_live_client *c) { kl_live__output_append(c, NULL, true); }

/* Queues an error message. The caller has set its optional fields in `error`, and may have set its SQLSTATE. */
static void queue_error(struct kl_live_client *c, struct kl_slice id, const char *code, struct kl_slice message,
    struct kl_msg_live_error error) {
    error.subscription_id = id;
    error.code = kl_slice_str(code);
    error.sqlstate = error.sqlstate.len > 0 ? error.sqlstate : kl_slice_str(kl_live_sqlstate(code));
    error.message = message;
    kl_auto_buf text = {0};
    kl_msg_put_live_error(&text, &error);
    kl_live__output_append(c, kl_live__frame_of(&text), true);
}

void kl_live_client_error(
    struct kl_live_client *c, struct kl_slice subscription_id, const char *code, struct kl_slice message) {
    queue_error(c, subscription_id, code, message, (struct kl_msg_live_error){0});
}

void kl_live_client_retryable_error(
    struct kl_live_client *c, struct kl_slice id, const char *code, struct kl_slice message) {
    queue_error(c, id, code, message, (struct kl_msg_live_error){.retryable = true});
}

/* Returns true if the client should subscribe again. Clients do so without reporting the error, so a query that is too
 * slow would run forever. A timeout is therefore retryable only if the query did not cause it. */
static bool is_retryable(const struct kl_err *err) {
    return err->rc == KL_E_TIMEOUT ? kl_err_is_delayed(err) : kl_rc_retryable(err->rc);
}

/* Returns true if the server itself cannot serve the request at present, as after an overload or an I/O error. */
static bool is_unavailable(const struct kl_err *err) {
    bool is_server_fault = err->rc == KL_E_TIMEOUT || kl_rc_http_status(err->rc) >= 500;
    return is_retryable(err) && is_server_fault && err->rc != KL_E_WRONG_GROUP;
}

void kl_live_client_failure(struct kl_live_client *c, struct kl_slice id, const char *code, const struct kl_err *err) {
    struct kl_msg_live_error error = {.sqlstate = kl_slice_str(kl_err_sqlstate(err, err->rc)),
        .hint = err->hint[0] != '\0' ? kl_slice_str(err->hint) : KL_SLICE_NONE,
        .group = {.value = err->argument, .present = err->rc == KL_E_WRONG_GROUP},
        .retryable = is_retryable(err)};
    /* The cause of an outage can last, and clients back off after this code. The SQLSTATE names the cause. */
    queue_error(c, id, is_unavailable(err) ? "CLUSTER_UNAVAILABLE" : code, kl_slice_str(err->msg), error);
}

void kl_live__output_set_moved(struct kl_live_client *c) {
    c->has_moved = true;
    kl_live__output_append(c, NULL, true);
}

bool kl_live_client_overrun(struct kl_live_client *c) { return c->overrun; }

bool kl_live_client_is_evicted(const struct kl_live_client *c) { return c->is_evicted; }

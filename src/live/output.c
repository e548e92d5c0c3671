/* A connection's output queue, which is a bounded queue of frames in event order. Everything here runs on the
 * connection's event loop.
 *
 * `bytes` counts the JSON text that is queued, or taken by the connection but not sent yet. If the next change would
 * exceed the limit, the subscription falls behind; a load waits instead. Both continue when the client has drained the
 * queue to half of the limit.
 *
 * A queued frame is never withdrawn. The client therefore sees events in order, and a subscription that falls behind
 * knows exactly which changes its client will receive.
 *
 * Responses to requests may exceed the limit. A client that sends requests without reading is disconnected at a higher
 * limit. */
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
}

void kl_live__output_append(struct kl_live_client *c, struct kl_frame *f, bool is_response) {
    size_t limit = KL_MAX(OVERRUN_FACTOR * c->hub->live->options.max_output_bytes, OVERRUN_MIN);
    size_t len = f != NULL ? kl_frame_json(f).len : 0;
    if (f == NULL || (is_response && c->response_bytes + len > limit)) {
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

bool kl_live__output_is_full(const struct kl_live_client *c, size_t more) {
    return c->bytes > 0 && c->bytes + more > c->hub->live->options.max_output_bytes;
}

bool kl_live__output_has_space(const struct kl_live_client *c) {
    return c->bytes <= c->hub->live->options.max_output_bytes / 2;
}

void kl_live__output_stall(struct kl_live_client *c) {
    if (!c->stalled) {
        c->stalled = true;
        kl_count(&c->hub->n_stalled, 1);
    }
}

void kl_live__output_clear(struct kl_live_client *c) {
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

void kl_live_client_push(struct kl_live_client *c, struct kl_slice json) {
    kl_live__output_append(c, kl_live__frame_new(json), true);
}

void kl_live_client_send(struct kl_live_client *c, struct kl_slice json) {
    kl_live__output_append(c, kl_live__frame_new(json), false);
}

size_t kl_live_client_unsent(const struct kl_live_client *c) { return c->bytes; }

void kl_live_client_set_overrun(struct kl_live_client *c) { kl_live__output_append(c, NULL, true); }

bool kl_live_client_has_space(const struct kl_live_client *c) { return kl_live__output_has_space(c); }

static void queue_error(
    struct kl_live_client *c, struct kl_slice subscription_id, const char *code, struct kl_slice message, int group) {
    struct kl_buf b;
    kl_buf_init(&b, 0);
    kl_live__encode_error(&b, subscription_id, code, message, group);
    kl_live__output_append(c, kl_live__frame_of(&b), true);
    kl_buf_deinit(&b);
}

void kl_live_client_error(
    struct kl_live_client *c, struct kl_slice subscription_id, const char *code, struct kl_slice message) {
    queue_error(c, subscription_id, code, message, -1);
}

void kl_live_client_retryable_error(
    struct kl_live_client *c, struct kl_slice id, const char *code, struct kl_slice message) {
    const struct kl_msg_live_error error = {.subscription_id = id,
        .code = kl_slice_str(code),
        .sqlstate = kl_slice_str(kl_live_sqlstate(code)),
        .message = message,
        .retryable = true};
    kl_auto_buf text = {0};
    kl_msg_put_live_error(&text, &error);
    kl_live__output_append(c, kl_live__frame_of(&text), true);
}

void kl_live__output_failure(struct kl_live_client *c, struct kl_slice subscription_id, const struct kl_err *err) {
    int group = err->rc == KL_E_WRONG_GROUP ? (int)err->argument : -1;
    queue_error(c, subscription_id, kl_live__error_code(err->rc), kl_slice_str(err->msg), group);
}

void kl_live__output_set_moved(struct kl_live_client *c) {
    c->has_moved = true;
    kl_live__output_append(c, NULL, true);
}

bool kl_live_client_overrun(struct kl_live_client *c) { return c->overrun; }

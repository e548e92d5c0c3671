/* Notifies subscriptions when rows that they read are flushed to a storage, if they requested it with "flushes".
 *
 * Each event loop has a list of these subscriptions. While all lists are empty, a flush costs one atomic read. A flush
 * does not change any result, so the event is skipped if the subscription is loading or its output queue is full. */
#include "live/internal.h"

struct flush_event {
    struct kl_task task;
    struct kl_live__hub *hub;
    uint32_t table;
    struct kl_slice user, event; /* both point into `text` */
    char text[];
};

/* Returns true if the query reads the flushed partition. Returns false if policies hide some of its rows, because the
 * event's row count includes them. */
static bool reads_partition(const struct kl_live__query *q, const struct flush_event *e) {
    struct kl_partition parts[KL_QUERY_PARTITIONS_MAX];
    bool found = false;
    if (!kl_live__query_is_rerun(q)) {
        return q->plan->policy_filter == NULL && q->plan->table->id == e->table &&
               kl_slice_eq(kl_live__query_owner(q), e->user);
    }
    const struct kl_session session = kl_live__query_session(q);
    size_t n = kl_engine_query_reads(e->hub->live->engine, q->plan->query, kl_live__query_user(q), parts);
    for (size_t i = 0; !found && i < n; i++) {
        found = kl_auth_may_read_all(&session, parts[i].table, NULL) == KL_OK && parts[i].table->id == e->table &&
                kl_slice_eq(parts[i].user, e->user);
    }
    return found;
}

static void send_event(struct kl_live__sub *s, struct kl_slice event) {
    struct kl_buf *text = &s->client->hub->text;
    kl_buf_clear(text);
    kl_live__encode_change(text, s, event, false);
    struct kl_frame *f = kl_live__output_is_full(s->client, text->len) ? NULL : kl_live__frame_of(text);
    if (f != NULL) {
        kl_live__sub_send(s, f);
    }
}

static void run_event(struct kl_task *t) {
    struct flush_event *e = KL_CONTAINER_OF(t, struct flush_event, task);
    struct kl_live__hub *h = e->hub;
    kl_live__hub_begin(h);
    for (size_t i = 0; i < h->n_flush_subs; i++) {
        struct kl_live__sub *s = h->flush_subs[i];
        if (s->state == KL_LIVE__LIVE && reads_partition(s->group->query, e)) {
            send_event(s, e->event);
        }
    }
    kl_live__hub_end(h);
    free(e);
}

static void post_event(struct kl_live__hub *h, const struct kl_flushed *f, struct kl_slice event) {
    struct flush_event *e = kl_xmalloc(sizeof(*e) + event.len + f->user.len);
    *e = (struct flush_event){.task = {.run = run_event},
        .hub = h,
        .table = f->table->id,
        .event = kl_slice(e->text, event.len),
        .user = kl_slice(e->text + event.len, f->user.len)};
    memcpy(e->text, event.ptr, event.len);
    if (f->user.len > 0) {
        memcpy(e->text + event.len, f->user.ptr, f->user.len);
    }
    kl_loop_post(h->loop, &e->task);
}

void kl_live__flushed(void *ctx, const struct kl_flushed *f) {
    struct kl_live *l = ctx;
    struct kl_buf event = {0};
    if (l->n_flush_subs == 0) {
        return;
    }
    kl_live__encode_flush(&event, f);
    for (struct kl_live__hub *h = l->hubs; h != NULL && !event.failed; h = h->next) {
        post_event(h, f, kl_buf_view(&event));
    }
    kl_buf_deinit(&event);
}

/* Delivers change batches to subscriptions. Everything here runs on the subscriptions' event loop.
 *
 * A batch holds no reference to its groups. A group that matches changes is freed only after the loop has learned that
 * the writer thread has unregistered it, and that message follows all earlier events for the group. */
#include "live/rerun.h"

/* A cached change message for one subscription id. Subscriptions with equal ids share the frame, which is common
 * because clients generate their ids in the same manner. */
struct addressed {
    struct kl_slice id;
    bool has_older_form;
    struct kl_frame *frame;
};

/* Returns the message that carries `event` to subscription `s`, or NULL if out of memory. The frame is borrowed from
 * `cache`. */
static struct kl_frame *address_change(
    struct kl_live__hub *h, struct addressed cache[16], const struct kl_live__sub *s, struct kl_slice event) {
    struct kl_slice id = kl_live__sub_id(s);
    struct addressed *a = &cache[s->link.hash % 16];
    if (a->frame != NULL && kl_slice_eq(a->id, id) && a->has_older_form == s->has_older_form) {
        return a->frame;
    }
    kl_buf_clear(&h->text);
    kl_live__encode_change(&h->text, s, event, false);
    kl_live__output_count_work(s->client, h->text.len);
    struct kl_frame *f = kl_live__frame_of(&h->text);
    if (f != NULL) {
        kl_frame_unref(a->frame);
        *a = (struct addressed){id, s->has_older_form, f};
    }
    return f;
}

/* Delivers a change to every subscription of its group. */
static void deliver_change(struct kl_live__hub *h, const struct kl_live__event *e) {
    const struct kl_slice event = kl_frame_json(e->text);
    struct addressed cache[16] = {0};
    for (uint32_t i = 0; i < e->group->n_subs; i++) {
        struct kl_live__sub *s = kl_live__group_sub(e->group, i);
        if (!kl_live__sub_accepts(s, kl_live__change_bytes(kl_live__sub_id(s), event), e->seq)) {
            continue;
        }
        struct kl_frame *f = address_change(h, cache, s, event);
        if (f != NULL) {
            kl_live__sub_deliver(s, f, e->seq);
        } else {
            /* Without memory for the message, the subscription reads the change from storage. */
            kl_live__sub_fall_behind(s, e->seq - 1);
        }
    }
    for (size_t i = 0; i < KL_LEN(cache); i++) {
        kl_frame_unref(cache[i].frame);
    }
}

/* Rebinds or ends all subscriptions of a group that the writer thread has unregistered. */
static void end_group(const struct kl_live__event *e) {
    struct kl_live__group *g = e->group;

    /* The hold keeps the group alive while its last member leaves. The writer thread has already unregistered the
     * group, so it needs no request to do so. */
    kl_live__group_hold(g);
    g->on_unused = NULL;

    while (g->n_subs > 0) {
        struct kl_live__sub *s = kl_live__group_sub(g, g->n_subs - 1);
        if (e->kind == KL_LIVE__ALTERED) {
            kl_live__sub_table_altered(s, e->seq);
        } else {
            kl_live__sub_end(s, e->code, e->text != NULL ? kl_frame_json(e->text) : KL_SLICE_NONE);
        }
    }
    kl_live__group_unhold(g);
}

/* Passes an event to the observers of its group. It starts with the last member, because each may leave. */
static void deliver_to_observers(const struct kl_live__event *e) {
    for (uint32_t i = e->group->n_subs; i-- > 0;) {
        kl_live__observer_deliver(kl_live__group_sub(e->group, i), e);
    }
}

/* Applies one event of a change batch to the subscriptions of its group. */
static void deliver_event(struct kl_live__hub *h, const struct kl_live__event *e) {
    if ((e->kind == KL_LIVE__CHANGED || e->kind == KL_LIVE__LOST) && e->group->query->operations != 0) {
        deliver_to_observers(e);
        return;
    }
    switch (e->kind) {
    case KL_LIVE__CHANGED:
        deliver_change(h, e);
        break;
    case KL_LIVE__LOST:
        for (uint32_t i = 0; i < e->group->n_subs; i++) {
            kl_live__sub_fall_behind(kl_live__group_sub(e->group, i), e->seq - 1);
        }
        break;
    case KL_LIVE__SETS_CHANGED:
        if (e->group->n_subs > 0) { /* a group with policy subqueries has at most one member */
            struct kl_live__sub *s = kl_live__group_sub(e->group, 0);
            /* for a STREAM table, keep the cursor, because its _seq values are not ordered relative to commits */
            bool is_stored = kl_table_is_stored(e->group->query->plan->table);
            kl_live__sub_fall_behind(s, is_stored ? KL_MAX(e->seq - 1, s->cursor) : s->cursor);
        }
        break;
    case KL_LIVE__INVALIDATED:
        kl_live__rerun_invalidate(e->rerun);
        break;
    case KL_LIVE__ALTERED:
    case KL_LIVE__GROUP_ENDED:
        end_group(e);
        break;
    }
}

void kl_live__deliver(struct kl_task *t) {
    struct kl_live__change_batch *b = KL_CONTAINER_OF(t, struct kl_live__change_batch, task);
    struct kl_live__hub *h = b->hub;
    kl_live__hub_begin(h);
    for (size_t i = 0; i < b->n; i++) {
        deliver_event(h, &b->events[i]);
        kl_live__event_release(&b->events[i]);
    }

    atomic_fetch_sub_explicit(&h->backlog, b->bytes, memory_order_relaxed);
    h->committed_ns = h->committed_ns > 0 ? h->committed_ns : b->committed_ns;
    free(b);
    kl_live__hub_end(h);
}

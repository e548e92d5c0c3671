/* Builds change batches. A batch contains all events that one commit or one schema change produces for one event loop.
 * The writer thread posts the batches together, so each loop is woken once per commit. deliver.c handles them on the
 * loop.
 *
 * An event loop whose backlog exceeds max_backlog_bytes receives no more changes. Each affected group gets one
 * KL_LIVE__LOST event instead, and its subscriptions catch up from storage. The same happens to the groups of a
 * partition that a very large commit has changed. */
#include "live/commit_copy.h"
#include "storage/writer/stream/shared.h"

/* Appends an event to the batch for a hub, creating or growing the batch as needed. */
static void add_to_batch(struct kl_live__registry *r, struct kl_live__hub *h, const struct kl_live__event *e) {
    if (h->index >= r->n_batches) {
        size_t n = (size_t)h->index + 1;
        r->batches = kl_xrealloc(r->batches, n * sizeof(*r->batches));
        memset(r->batches + r->n_batches, 0, (n - r->n_batches) * sizeof(*r->batches));
        r->n_batches = n;
    }
    struct kl_live__change_batch *b = r->batches[h->index];
    if (b == NULL || b->n == b->cap) {
        size_t cap = b != NULL ? 2 * b->cap : 4;
        b = kl_xrealloc(b, sizeof(*b) + cap * sizeof(b->events[0]));
        if (r->batches[h->index] == NULL) {
            *b =
                (struct kl_live__change_batch){.task.run = r->live->deliver, .hub = h, .committed_ns = r->committed_ns};
        }
        b->cap = cap;
        r->batches[h->index] = b;
    }
    b->bytes += sizeof(*e) + (e->text != NULL ? kl_frame_json(e->text).len : 0);
    b->events[b->n++] = *e;
}

static void add_event(struct kl_live__registry *r, const struct kl_live__event *e) {
    add_to_batch(r, e->group->hub, e);
}

/* Returns the bytes of events that an event loop has not processed yet, including the batch that is being collected. */
static size_t backlog_of(const struct kl_live__registry *r, struct kl_live__hub *h) {
    size_t filling = h->index < r->n_batches && r->batches[h->index] != NULL ? r->batches[h->index]->bytes : 0;
    return atomic_load_explicit(&h->backlog, memory_order_relaxed) + filling;
}

void kl_live__batch_mark_lost(struct kl_live__registry *r, struct kl_live__group *g, int64_t seq) {
    if (!g->lost) {
        g->lost = true;
        add_event(r, &(struct kl_live__event){.kind = KL_LIVE__LOST, .group = g, .seq = seq});
    }
}

void kl_live__batch_sets_changed(struct kl_live__registry *r, struct kl_live__group *g, int64_t seq) {
    if (!g->lost && g->policy_sets->active != NULL) {
        g->lost = g->query->operations == 0; /* observers receive undecided events meanwhile */
        add_event(r, &(struct kl_live__event){.kind = KL_LIVE__SETS_CHANGED, .group = g, .seq = seq});
    }
}

void kl_live__event_retain(const struct kl_live__event *e) {
    if (e->undecided != NULL) {
        e->undecided->refs++;
    } else {
        kl_frame_ref(e->text);
    }
}

void kl_live__event_release(const struct kl_live__event *e) {
    kl_frame_unref(e->text);
    kl_live__commit_unref(e->undecided);
}

void kl_live__batch_change(struct kl_live__registry *r, const struct kl_live__event *e) {
    if (backlog_of(r, e->group->hub) > r->live->options.max_backlog_bytes) {
        kl_live__batch_mark_lost(r, e->group, e->seq);
    } else if (!e->group->lost) {
        e->group->is_undecided = e->undecided != NULL;
        kl_live__event_retain(e);
        add_event(r, e);
    }
}

void kl_live__batch_invalidate(struct kl_live__registry *r, const struct kl_live__watch *w) {
    add_to_batch(r, w->hub, &(struct kl_live__event){.kind = KL_LIVE__INVALIDATED, .rerun = w->rerun});
}

void kl_live__batch_table_altered(struct kl_live__registry *r, struct kl_live__group *g, int64_t seq) {
    const struct kl_table *t = g->query->plan->table;
    /* for a STREAM table, use the engine's stream cursor, because commits do not assign the _seq values of its rows */
    seq = t->type == KL_TABLE_STREAM ? kl_engine_table_cursor(r->live->engine, t) : seq;
    kl_live__registry_remove(r, g);
    add_event(r, &(struct kl_live__event){.kind = KL_LIVE__ALTERED, .group = g, .seq = seq});
}

void kl_live__batch_error(struct kl_live__registry *r, struct kl_live__group *g, const char *code, const char *text) {
    kl_live__registry_remove(r, g);
    add_event(
        r, &(struct kl_live__event){
               .kind = KL_LIVE__GROUP_ENDED, .group = g, .code = code, .text = kl_live__frame_new(kl_slice_str(text))});
}

void kl_live__batches_begin(struct kl_live__registry *r) {
    r->commit_no++;
    r->committed_ns = kl_clock_mono_ns();
}

void kl_live__batches_post(struct kl_live__registry *r) {
    for (size_t i = 0; i < r->n_batches; i++) {
        struct kl_live__change_batch *b = r->batches[i];
        if (b != NULL) {
            for (size_t k = 0; r->commit.copy != NULL && k < b->n; k++) {
                if (b->events[k].undecided != NULL) {
                    b->events[k].group->is_undecided = false;
                }
            }
            r->batches[i] = NULL;
            atomic_fetch_add_explicit(&b->hub->backlog, b->bytes, memory_order_relaxed);
            kl_loop_post(b->hub->loop, &b->task);
        }
    }
}

/* Selects the messages for the groups of fair topics.
 *
 * The queues only determine the order; struct kl_progress decides whether a message can be leased. An offset that was
 * acknowledged or leased in the meantime is dropped when it reaches the front, so the queues can contain duplicates,
 * and can be discarded at any time.
 *
 * Every unacknowledged message below `scanned` is in a queue, or has a slot that names the queue to return to. */
#include "topic_log/internal.h"

#include <stdlib.h>

#define SCAN_BYTES ((size_t)8 << 20)
#define STALE_MAX 65536

enum kl_rc kl_topic__scan(
    struct kl_topic_log *ts, uint32_t topic, uint32_t partition, struct kl_fair_scan *scan, struct kl_err *err) {
    struct kl_iter *it = kl_topic__iterate(ts, topic, partition, scan->from);
    struct kl_topic__stored m;
    size_t bytes = 0;
    for (scan->n = 0; kl_topic__current(it, &m) && m.offset < scan->to; kl_iter_next(it)) {
        if (scan->n == KL_FAIR_SCAN_MAX || bytes >= SCAN_BYTES) {
            scan->to = scan->messages[scan->n - 1].offset + 1; /* so that each gap precedes a listed message */
            break;
        }
        scan->messages[scan->n].offset = m.offset;
        scan->messages[scan->n++].queue = kl_fair_queue_of(m.head.user);
        bytes += m.size;
    }
    return kl_iter_end(it, KL_OK, err);
}

/* ---- the queues of a group in one partition; they require state_lock ---- */

static void remove_queue(struct kl_fair *f, struct kl_fair_queue *q) {
    TAILQ_REMOVE(&f->turns, q, link);
    kl_map_del(&f->queues, kl_slice(&q->id, sizeof(q->id)));
    free(q->waiting.offsets);
    free(q);
}

static void enqueue(void *fair, uint64_t id, uint64_t offset) {
    struct kl_fair *f = fair;
    struct kl_fair_queue *q = kl_map_get(&f->queues, kl_slice(&id, sizeof(id)));
    if (q == NULL) {
        q = kl_xcalloc(1, sizeof(*q));
        q->id = id;
        kl_map_put(&f->queues, kl_slice(&id, sizeof(id)), q);
        TAILQ_INSERT_TAIL(&f->turns, q, link);
    }
    kl_fair_push(&q->waiting, offset);
    f->n_waiting++;
}

/* Returns the group's queues, which are created on first use, and advances `scanned` past acknowledged messages. */
static struct kl_fair *queues_of(struct kl_progress *p) {
    /* Dropping many removed messages one at a time would hold state_lock for too long, whereas a scan releases it. */
    if (p->fair == NULL || p->trimmed > p->fair->trimmed + STALE_MAX) {
        kl_fair_free(p->fair);
        p->fair = kl_xcalloc(1, sizeof(*p->fair));
        p->fair->trimmed = p->trimmed;
        TAILQ_INIT(&p->fair->turns);
    }
    p->fair->scanned = kl_progress_skip_done(p, p->fair->scanned);
    return p->fair;
}

void kl_topic__fair_postpone(struct kl_progress *p, uint64_t offset) {
    if (p->fair != NULL) {
        kl_fair_push(&p->fair->rest, kl_progress_queue(p, offset));
    }
}

/* The state of one call of kl_topic__fair_fill. */
struct fill {
    size_t n_waiting; /* queued messages in all partitions */
    int64_t deadline_ns;
};

/* Queues the messages that the partition has at the time of the call. Releases state_lock while it reads. */
static enum kl_rc fill_partition(struct kl_topic_log *ts, struct kl_topic__state *s, uint32_t partition,
    struct kl_consume *c, struct fill *fill, struct kl_err *err) {
    struct kl_fair_scan scan;
    scan.from = scan.to = scan.n = 0;
    for (uint64_t end = kl_topic__log(s, partition)->end; kl_topic__serves(ts, s, partition);) {
        struct kl_progress *p;
        KL_TRY(kl_topic__find_or_create_group(ts, s, partition, c, &p, err));
        struct kl_fair *f = queues_of(p);

        /* During the scan, another consumer may have queued the same messages, or the group may have moved. */
        if (scan.from <= f->scanned && f->scanned < scan.to) {
            for (size_t i = 0; i < scan.n; i++) {
                uint64_t offset = scan.messages[i].offset;
                kl_progress_skip_gap(p, i > 0 ? scan.messages[i - 1].offset + 1 : scan.from, offset);
                if (offset >= f->scanned && !kl_progress_is_done(p, offset)) {
                    enqueue(f, scan.messages[i].queue, offset);
                    fill->n_waiting++;
                }
            }
            f->scanned = scan.to;
        }
        if (f->scanned >= end || !kl_fair_may_scan(f->n_waiting, KL_MAX(fill->n_waiting, f->n_waiting))) {
            break;
        }
        if (f->n_waiting > 0 && kl_clock_mono_ns() >= fill->deadline_ns) {
            break;
        }

        if (f->is_scanning) {
            pthread_cond_wait(&ts->scanned, &ts->state_lock);
            continue;
        }
        f->is_scanning = true;
        scan.from = f->scanned;
        scan.to = end;
        pthread_mutex_unlock(&ts->state_lock);
        enum kl_rc rc = kl_topic__scan(ts, s->id, partition, &scan, err);
        pthread_mutex_lock(&ts->state_lock);

        p = kl_topic__cached_group(s, partition, c->group);
        if (p != NULL && p->fair != NULL) {
            p->fair->is_scanning = false;
        }
        pthread_cond_broadcast(&ts->scanned);
        KL_TRY(rc);
    }
    return KL_OK;
}

static bool reads(
    const struct kl_topic_log *ts, const struct kl_topic__state *s, const struct kl_consume *c, uint32_t partition) {
    return (c->partition < 0 || partition == (uint32_t)c->partition) && kl_topic__serves(ts, s, partition);
}

enum kl_rc kl_topic__fair_fill(
    struct kl_topic_log *ts, struct kl_topic__state *s, struct kl_consume *c, int64_t deadline_ns, struct kl_err *err) {
    /* A new group must be created in all partitions before the lock is released. */
    struct fill fill = {.deadline_ns = deadline_ns};
    for (uint32_t i = 0; i < kl_topic__count(s); i++) {
        struct kl_progress *p = kl_topic__cached_group(s, kl_topic__at(s, i), c->group);
        if (reads(ts, s, c, kl_topic__at(s, i))) {
            KL_TRY(kl_topic__find_or_create_group(ts, s, kl_topic__at(s, i), c, &p, err));
        }
        fill.n_waiting += p != NULL && p->fair != NULL ? p->fair->n_waiting : 0;
    }

    for (uint32_t i = 0; i < kl_topic__count(s); i++) {
        if (reads(ts, s, c, kl_topic__at(s, i))) {
            KL_TRY(fill_partition(ts, s, kl_topic__at(s, i), c, &fill, err));
        }
    }
    return KL_OK;
}

/* ---- selecting a batch ---- */

/* A partition that has waiting messages. */
struct source {
    uint32_t partition;
    struct kl_progress *progress;
    struct kl_map limited; /* ids of the queues that get only redeliveries, because the group has too many slots */
};

static int compare_turns(const void *a, const void *b) {
    uint64_t x = ((const struct source *)a)->progress->fair->last_turn;
    uint64_t y = ((const struct source *)b)->progress->fair->last_turn;
    return (x > y) - (x < y);
}

static int compare_selected(const void *a, const void *b) {
    const struct kl_topic__selected *x = a, *y = b;
    if (x->partition != y->partition) {
        return x->partition < y->partition ? -1 : 1;
    }
    return (x->lease.offset > y->lease.offset) - (x->lease.offset < y->lease.offset);
}

/* Leases a queue's first available message, or returns false. The queue moves to the end, or is freed if empty. */
static bool take_from(
    const struct source *from, struct kl_fair_queue *q, const struct kl_lease_terms *terms, struct kl_lease *ret) {
    struct kl_progress *p = from->progress;
    struct kl_fair *f = p->fair;
    bool may_open = p->n_open < KL_PROGRESS_SLOTS_MAX &&
                    (from->limited.count == 0 || kl_map_get(&from->limited, kl_slice(&q->id, sizeof(q->id))) == NULL);
    bool found = false;
    while (!found && q->waiting.n > 0 && (may_open || !kl_progress_is_undelivered(p, q->waiting.offsets[0]))) {
        found = kl_progress_take_one(p, kl_fair_pop(&q->waiting), q->id, terms, ret);
        f->n_waiting--;
        f->trimmed += !found && f->trimmed < p->trimmed;
    }

    if (q->waiting.n == 0) {
        remove_queue(f, q);
    } else {
        TAILQ_REMOVE(&f->turns, q, link);
        TAILQ_INSERT_TAIL(&f->turns, q, link);
    }
    return found;
}

/* Leases a message of the queue whose turn it is. Returns false if no queue has one. */
static bool take_turn(const struct source *from, const struct kl_lease_terms *terms, struct kl_lease *ret) {
    struct kl_fair *f = from->progress->fair;
    for (size_t left = f->queues.count; left > 0; left--) {
        if (take_from(from, TAILQ_FIRST(&f->turns), terms, ret)) {
            return true;
        }
    }
    return false;
}

size_t kl_topic__fair_take(struct kl_topic_log *ts, struct kl_topic__state *s, const struct kl_consume *c,
    const struct kl_lease_terms *terms, struct kl_topic__selected *ret, size_t max) {
    kl_autofree struct source *sources = kl_xmalloc(kl_topic__count(s) * sizeof(*sources));
    size_t n = 0, n_sources = 0;
    for (uint32_t i = 0; i < kl_topic__count(s); i++) {
        uint32_t partition = kl_topic__at(s, i);
        struct kl_progress *p = reads(ts, s, c, partition) ? kl_topic__cached_group(s, partition, c->group) : NULL;
        if (p == NULL || p->fair == NULL) {
            continue;
        }
        const struct source from = {.partition = partition, .progress = p};
        kl_progress_requeue(p, terms->now, enqueue, p->fair);
        for (struct kl_fair_heap *rest = &p->fair->rest; n < max && rest->n > 0;) {
            uint64_t id = kl_fair_pop(rest);
            struct kl_fair_queue *q = kl_map_get(&p->fair->queues, kl_slice(&id, sizeof(id)));
            bool is_duplicate = rest->n > 0 && rest->offsets[0] == id;
            if (q != NULL && !is_duplicate && take_from(&from, q, terms, &ret[n].lease)) {
                ret[n++].partition = partition;
            }
        }
        if (p->fair->n_waiting > 0) {
            sources[n_sources++] = from;
        }
    }

    /* The queues that a truncated batch left out get a batch of their own, with one message each. Large messages with
     * lower offsets could otherwise displace them again and again. */
    n_sources = n > 0 ? 0 : n_sources;
    qsort(sources, n_sources, sizeof(*sources), compare_turns);
    for (size_t i = 0; i < n_sources; i++) {
        if (sources[i].progress->n_open >= KL_PROGRESS_OPEN_MAX) {
            kl_progress_open_queues(sources[i].progress, &sources[i].limited);
        }
    }

    /* Each round takes one message from every source, and removes the sources that are finished. */
    while (n_sources > 0) {
        size_t n_remaining = 0;
        for (size_t i = 0; i < n_sources; i++) {
            if (n < max && take_turn(&sources[i], terms, &ret[n].lease)) {
                const struct kl_progress *p = sources[i].progress;
                max = p->needs_single_batches && ret[n].lease.offset < p->untracked_end ? n + 1 : max;
                ret[n++].partition = sources[i].partition;
                sources[i].progress->fair->last_turn = ++s->turns;
                sources[n_remaining++] = sources[i];
            } else {
                kl_map_deinit(&sources[i].limited);
            }
        }
        n_sources = n_remaining;
    }
    qsort(ret, n, sizeof(*ret), compare_selected);
    return n;
}

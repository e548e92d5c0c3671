/* Sends committed notifications (channels.h) to the leaders of the other Raft groups, because a listener may be
 * connected to any node.
 *
 * Each group has a queue, with at most one request in flight. The batches therefore keep their commit order, and a slow
 * group delays no other. A group that may have missed a broadcast is owed a gap, which precedes its next batches, or is
 * sent by a timer.
 *
 * A request can be repeated, or arrive after its timeout. Its name is therefore notify/GROUP/PROCESS/NUMBER, and the
 * receiver ignores a number that is not the highest from that process. */
#include "storage/rpc/group_notifications.h"
#include "storage/rpc/peer_requests.h"
#include "storage/rpc/routing.h"
#include "storage/writer/channels.h"

#include <inttypes.h>
#include <stdlib.h>
#include <unistd.h>

#define TIMEOUT_MS 2000
#define FLUSH_MS 250
#define FLUSH_POLL_US 1000
#define QUEUED_BYTES ((size_t)32 << 20)  /* for each group; one request carries all of them */
#define ORDINARY_BYTES ((size_t)8 << 20) /* beyond this, a queue accepts only broadcasts, which have a budget */

struct queue {
    struct kl_task task;
    struct kl_engine *engine;
    uint16_t group;
    struct kl_buf batches;
    uint64_t n_queued, n_finished; /* counts the additions to `batches`, and those whose request has ended */
    bool is_sending;               /* `task` is queued or running */
    bool owes_gap;                 /* a broadcast may have been lost */
    int64_t lost_ms;               /* the last time at which that has happened */
};

struct request_id {
    uint64_t process, number;
};

struct kl__group_queues {
    pthread_mutex_t lock; /* protects `to` */
    struct queue to[KL_RAFT_GROUPS_MAX];
    uint64_t process; /* random */
    _Atomic uint64_t n_requests;

    pthread_mutex_t receiving; /* protects `from`, and orders the deliveries of received requests */
    struct request_id from[KL_RAFT_GROUPS_MAX];
};

static struct kl__group_queues *queues_of(struct kl_engine *e) { return e->replication.peer_pools->group_queues; }

static void record_loss(struct queue *q) {
    q->owes_gap = true;
    q->lost_ms = kl_clock_mono_ms();
}

static bool is_other_group(struct kl_engine *e, uint16_t group) {
    return group != kl__own_group(e) && kl__group_is_active(e, group);
}

/* Sends one request, and returns true if the group has confirmed it. */
static bool send_to_group(struct kl_engine *e, uint16_t group, const struct kl_buf *batches) {
    struct kl__group_status status;
    kl__group_status(e, group, &status);
    if (batches->failed || !kl__group_is_online(&status)) {
        return false;
    }

    kl_autofree char *name = kl_xprintf(
        "notify/%u/%" PRIu64 "/%" PRIu64, kl__own_group(e), queues_of(e)->process, ++queues_of(e)->n_requests);
    const struct kl__group_request q = {
        .group = group, .name = name, .body = kl_buf_view(batches), .timeout_ms = TIMEOUT_MS};
    kl_auto_buf response = {0};
    struct kl_err err;
    kl_pool_wait_begin();
    enum kl_rc rc = kl__request_from_group(e, &q, &response, &err);
    kl_pool_wait_end();
    if (rc != KL_OK) {
        kl_log_warn("groups", "could not send notifications: %s", err.msg);
    }
    return rc == KL_OK;
}

/* Sends requests until the queue is empty. */
static void send_queue(struct kl_task *t) {
    struct queue *q = KL_CONTAINER_OF(t, struct queue, task);
    pthread_mutex_t *lock = &queues_of(q->engine)->lock;
    pthread_mutex_lock(lock);
    do {
        kl_auto_buf taken = q->batches, body = {0};
        const uint64_t n_taken = q->n_queued;
        const bool has_gap = q->owes_gap;
        if (has_gap) {
            kl__broadcasts_put_gap(&body, KL_MAX(kl_clock_mono_ms() - q->lost_ms - 1, (int64_t)0));
        }
        q->batches = (struct kl_buf){0};
        q->owes_gap = false;
        pthread_mutex_unlock(lock);

        kl_buf_slice(&body, kl_buf_view(&taken));
        bool is_sent = send_to_group(q->engine, q->group, &body);
        pthread_mutex_lock(lock);
        q->n_finished = n_taken;
        q->owes_gap |= !is_sent && has_gap;
        if (!is_sent && kl__batches_have_broadcasts(kl_buf_view(&taken))) {
            record_loss(q);
        }
    } while (q->batches.len > 0);
    q->is_sending = false;
    pthread_mutex_unlock(lock);
}

/* Posts the task of a queue unless it is already active. The caller holds the lock. */
static void start_sending(struct kl_engine *e, uint16_t group) {
    struct queue *q = &queues_of(e)->to[group];
    if (!q->is_sending) {
        q->task.run = send_queue;
        q->engine = e;
        q->group = group;
        q->is_sending = kl_pool_post(e->replication.peer_pools->groups, &q->task) == KL_OK;
    }
}

/* Appends the batches that fit to a queue. The caller holds the lock. */
static void enqueue(struct queue *q, uint16_t group, struct kl_slice batches) {
    struct kl_reader r;
    for (kl_reader_init(&r, batches); !r.failed && r.ptr < r.end;) {
        const char *start = (const char *)r.ptr;
        kl_read_lstr(&r);
        const struct kl_slice batch = kl_slice(start, (size_t)((const char *)r.ptr - start));
        const bool has_broadcasts = kl__batches_have_broadcasts(batch);
        if (q->batches.len + batch.len <= (has_broadcasts ? QUEUED_BYTES : ORDINARY_BYTES)) {
            kl_buf_slice(&q->batches, batch);
            q->n_queued++;
            continue;
        }
        kl_log_warn("groups", "dropped notifications, because too many are waiting for group %u", group);
        if (has_broadcasts) {
            record_loss(q);
        }
    }
}

void kl__notify_groups(struct kl_engine *e, struct kl_slice batches) {
    struct kl__group_queues *all = queues_of(e);
    for (uint16_t group = 0; group < KL_RAFT_GROUPS_MAX; group++) {
        if (!is_other_group(e, group)) {
            continue;
        }
        pthread_mutex_lock(&all->lock);
        enqueue(&all->to[group], group, batches);
        start_sending(e, group);
        pthread_mutex_unlock(&all->lock);
    }
}

void kl__notify_groups_flush(struct kl_engine *e) {
    struct kl__group_queues *all = queues_of(e);
    const int64_t end_ms = kl_clock_mono_ms() + FLUSH_MS;
    kl_pool_wait_begin();
    pthread_mutex_lock(&all->lock);
    for (struct queue *q = all->to; q < all->to + KL_LEN(all->to); q++) {
        const uint64_t n_queued = q->n_queued;
        while (q->n_finished < n_queued && kl_clock_mono_ms() < end_ms) {
            pthread_mutex_unlock(&all->lock);
            usleep(FLUSH_POLL_US);
            pthread_mutex_lock(&all->lock);
        }
        if (q->n_finished < n_queued) {
            record_loss(q);
        }
    }
    pthread_mutex_unlock(&all->lock);
    kl_pool_wait_end();
}

void kl__notify_groups_of_failover(struct kl_engine *e) {
    struct kl__group_queues *all = queues_of(e);
    for (uint16_t group = 0; group < KL_RAFT_GROUPS_MAX; group++) {
        if (kl__has_other_groups(e) && is_other_group(e, group)) {
            pthread_mutex_lock(&all->lock);
            record_loss(&all->to[group]);
            pthread_mutex_unlock(&all->lock);
        }
    }
    kl__notify_groups_of_gaps(e);
}

void kl__notify_groups_of_gaps(struct kl_engine *e) {
    if (e->replication.peer_pools == NULL) {
        return;
    }
    struct kl__group_queues *all = queues_of(e);
    pthread_mutex_lock(&all->lock);
    for (uint16_t group = 0; group < KL_RAFT_GROUPS_MAX; group++) {
        if (all->to[group].owes_gap) {
            start_sending(e, group);
        }
    }
    pthread_mutex_unlock(&all->lock);
}

/* Records the id in the name of a request. Returns false if that request or a later one has already been delivered. */
static bool is_new_request(struct kl__group_queues *all, const char *name) {
    char *end;
    const uint64_t group = strtoull(name, &end, 10);
    struct request_id id = {.process = *end == '/' ? strtoull(end + 1, &end, 10) : 0};
    if (*end != '/' || group >= KL_RAFT_GROUPS_MAX) {
        return true;
    }
    id.number = strtoull(end + 1, NULL, 10);
    if (all->from[group].process == id.process && all->from[group].number >= id.number) {
        return false;
    }
    all->from[group] = id;
    return true;
}

void kl__receive_from_group(struct kl_engine *e, const char *name, struct kl_slice batches,
    void (*deliver)(struct kl_engine *e, struct kl_slice batches)) {
    struct kl__group_queues *all = queues_of(e);
    pthread_mutex_lock(&all->receiving);
    if (is_new_request(all, name)) {
        deliver(e, batches);
    }
    pthread_mutex_unlock(&all->receiving);
}

struct kl__group_queues *kl__group_queues_new(void) {
    struct kl__group_queues *all = kl_xcalloc(1, sizeof(*all));
    pthread_mutex_init(&all->lock, NULL);
    pthread_mutex_init(&all->receiving, NULL);
    all->process = kl_random_u64();
    return all;
}

void kl__group_queues_free(struct kl__group_queues *all) {
    for (size_t i = 0; i < KL_LEN(all->to); i++) {
        kl_buf_deinit(&all->to[i].batches);
    }
    pthread_mutex_destroy(&all->lock);
    pthread_mutex_destroy(&all->receiving);
    free(all);
}

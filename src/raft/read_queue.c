/* Sends one read barrier at a time from an event loop to the cluster thread, for all reads that are waiting.
 *
 * A read never joins a barrier that was already sent, because that may precede a commit which the read must see. It
 * waits for the next one. Reads that require the leader have barriers of their own, because these fail earlier. */
#include "raft/read_queue.h"
#include "raft/node.h"

#include <stdlib.h>
#include <sys/queue.h>

struct reader {
    STAILQ_ENTRY(reader) link;
    int64_t arrived_ms;
    struct kl_task *then;
    bool *ret_ok;
};
STAILQ_HEAD(readers, reader);

/* The event loop owns all fields, except that the cluster thread uses `task` and sets `ok` while a barrier is sent. */
struct lane {
    struct kl_task task; /* is in use while either list has a read */
    struct kl_loop *loop;
    struct kl_raft *cluster;
    struct readers waiting, sent; /* each in the order of arrival */
    int64_t since_ms;             /* arrival of the first read in `sent`, from which the barrier's timeout counts */
    bool for_leader, ok;
};

struct kl_read_queue {
    struct lane lanes[2]; /* indexed by for_leader */
};

static void end_barrier(struct kl_task *t);

/* Starts the barrier on the cluster thread. */
static void on_barrier(struct kl_task *t) {
    struct lane *l = KL_CONTAINER_OF(t, struct lane, task);
    struct kl_raft *c = l->cluster;
    t->run = end_barrier;
    kl__reads_add(&c->reads, l->loop, t, l->for_leader, &l->ok, l->since_ms);
    kl__node_after_event(c);
}

static void send_barrier(struct kl_task *t) {
    struct lane *l = KL_CONTAINER_OF(t, struct lane, task);
    STAILQ_CONCAT(&l->sent, &l->waiting);
    l->since_ms = STAILQ_FIRST(&l->sent)->arrived_ms;
    t->run = on_barrier;
    if (!kl__node_post(l->cluster, t)) {
        l->ok = false;
        end_barrier(t);
    }
}

/* Completes the reads of a barrier, and sends the next one. */
static void end_barrier(struct kl_task *t) {
    struct lane *l = KL_CONTAINER_OF(t, struct lane, task);
    struct readers done = STAILQ_HEAD_INITIALIZER(done);
    const bool ok = l->ok;

    /* If the first read has timed out, those that arrived later stay for the next barrier. */
    const int64_t expired_ms = kl__now_ms() - l->cluster->config.commit_timeout_ms;
    const bool has_timed_out = !ok && l->since_ms <= expired_ms;
    for (struct reader *r; (r = STAILQ_FIRST(&l->sent)) != NULL && (!has_timed_out || r->arrived_ms <= expired_ms);) {
        STAILQ_REMOVE_HEAD(&l->sent, link);
        STAILQ_INSERT_TAIL(&done, r, link);
    }
    if (!STAILQ_EMPTY(&l->sent) || !STAILQ_EMPTY(&l->waiting)) {
        send_barrier(t);
    }

    /* The lane is no longer used, because the last task may let another thread free it. */
    for (struct reader *r = STAILQ_FIRST(&done), *next; r != NULL; r = next) {
        next = STAILQ_NEXT(r, link);
        *r->ret_ok = ok;
        r->then->run(r->then);
        free(r);
    }
}

void kl_read_queue_add(struct kl_read_queue *q, struct kl_raft *c, struct kl_task *t, bool for_leader, bool *ret_ok) {
    struct lane *l = &q->lanes[for_leader];
    KL_ASSERT_ON_LOOP(l->loop);
    if (STAILQ_EMPTY(&l->waiting) && STAILQ_EMPTY(&l->sent)) {
        /* The barrier is sent in the loop's next iteration, so that the other requests of this one can join it. */
        l->cluster = c;
        l->task.run = send_barrier;
        kl_loop_post(l->loop, &l->task);
    }
    KL_ASSERT(l->cluster == c);

    struct reader *r = kl_xmalloc(sizeof *r);
    *r = (struct reader){.arrived_ms = kl__now_ms(), .then = t, .ret_ok = ret_ok};
    STAILQ_INSERT_TAIL(&l->waiting, r, link);
}

struct kl_read_queue *kl_read_queue_new(struct kl_loop *loop) {
    struct kl_read_queue *q = kl_xmalloc(sizeof *q);
    for (size_t i = 0; i < KL_LEN(q->lanes); i++) {
        struct lane *l = &q->lanes[i];
        *l = (struct lane){.loop = loop, .for_leader = i == 1};
        STAILQ_INIT(&l->waiting);
        STAILQ_INIT(&l->sent);
    }
    return q;
}

void kl_read_queue_free(struct kl_read_queue *q) {
    for (struct lane *l = q->lanes; l < q->lanes + KL_LEN(q->lanes); l++) {
        STAILQ_CONCAT(&l->sent, &l->waiting);
        for (struct reader *r; (r = STAILQ_FIRST(&l->sent)) != NULL; free(r)) {
            STAILQ_REMOVE_HEAD(&l->sent, link);
        }
    }
    free(q);
}

/* Requests and WebSocket messages that wait until this server has applied all that its cluster had committed when they
 * came: the user of a token, the table of a live query, the write before a `sync`. A single server and a leader with
 * its lease have all that already. Statements wait in the engine, which knows those that need not.
 *
 * Messages of a WebSocket keep their order: while one waits, the next ones queue behind it. They need a question of
 * their own, which is asked when the first one is answered. Without a leader they wait until there is one. */
#include "net/internal.h"

#include <stdlib.h>

#define QUEUED_MESSAGES 4 /* of the largest size, for one connection */

static struct kl_cluster *cluster_of(const struct kl_net__loop *l) { return kl_engine_cluster(l->net->o.engine); }

static bool is_fresh(const struct kl_net__loop *l) {
    struct kl_cluster *c = cluster_of(l);
    return !c || kl_cluster_may_read(c);
}

/* ---- requests ---- */

bool kl_net__is_fresh(const struct kl_net__request *r) { return r->fresh || is_fresh(r->loop); }

static void go_on(struct kl_task *t) {
    struct kl_net__request *r = H2O_STRUCT_FROM_MEMBER(struct kl_net__request, fresh_task, t);
    struct kl_err err = {0};
    if (!kl_net__request_release(r)) {
        return;
    }
    if (r->fresh) {
        r->when_fresh(r);
    } else {
        kl_net__respond_failure(r, kl_engine_not_fresh(r->loop->net->o.engine, r->passed_on, &err), &err);
    }
}

void kl_net__when_fresh(struct kl_net__request *r, void (*next)(struct kl_net__request *r)) {
    if (kl_net__serving(r)) {
        r->when_fresh = next;
        r->fresh_task.run = go_on;
        kl_net__request_hold(r);
        kl_cluster_when_read(cluster_of(r->loop), r->loop->loop, &r->fresh_task, r->passed_on, &r->fresh);
    }
}

/* ---- messages ---- */

struct kl_net__ws_queue {
    struct kl_task answer;
    struct kl_net__ws *ws; /* NULL: it has gone */
    bool fresh;
    struct kl_buf texts; /* each behind its length */
    size_t asked;        /* bytes of those that had come before the question */
};

static void take_answer(struct kl_task *t);

static void ask(struct kl_net__ws_queue *q) {
    struct kl_net__loop *l = q->ws->transport.loop;
    q->asked = q->texts.len;
    q->answer.run = take_answer;
    kl_cluster_when_read(cluster_of(l), l->loop, &q->answer, false, &q->fresh);
}

static void take_asked(struct kl_net__ws_queue *q) {
    struct kl_reader r;
    kl_reader_init(&r, kl_slice(q->texts.data, q->asked));
    while (r.ptr < r.end && !q->ws->closing && !q->ws->dead) {
        kl_net__ws_message(q->ws, kl_read_lstr(&r));
    }
    q->texts.len -= q->asked;
    memmove(q->texts.data, q->texts.data + q->asked, q->texts.len);
}

static void take_answer(struct kl_task *t) {
    struct kl_net__ws_queue *q = H2O_STRUCT_FROM_MEMBER(struct kl_net__ws_queue, answer, t);
    struct kl_net__ws *ws = q->ws;
    if (ws && q->fresh && !ws->closing) {
        take_asked(q);
    }
    if (ws && q->texts.len > 0 && !ws->closing) {
        ask(q);
    } else {
        kl_buf_deinit(&q->texts);
        free(q);
        q = NULL;
    }
    if (ws) {
        ws->queue = q;
        kl_net__ws_settle(ws);
    }
}

void kl_net__ws_take(struct kl_net__ws *ws, struct kl_slice text, size_t limit) {
    struct kl_net__ws_queue *q = ws->queue;
    if (!q && is_fresh(ws->transport.loop)) {
        kl_net__ws_message(ws, text);
    } else if (!q) {
        q = ws->queue = kl_xcalloc(1, sizeof *q);
        q->ws = ws;
        kl_buf_lstr(&q->texts, text);
        ask(q);
    } else if (q->texts.len + text.len <= QUEUED_MESSAGES * limit) {
        kl_buf_lstr(&q->texts, text);
    } else {
        kl_net__ws_close(ws, 1013, "Too many messages wait for the cluster's leader");
    }
    if (q && q->texts.failed) {
        kl_net__ws_close(ws, 1011, "Out of memory");
    }
}

void kl_net__ws_drop_queue(struct kl_net__ws *ws) {
    if (ws->queue) {
        ws->queue->ws = NULL;
    }
}

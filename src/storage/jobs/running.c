/* A list of entries that are owned by the objects that embed them. Its lock is held only briefly, or while a system
 * table is read. */
#include "storage/jobs/running.h"

#include <pthread.h>
#include <stdlib.h>

struct kl__running_list {
    pthread_mutex_t lock;
    struct kl__running ring; /* sentinel of the circular list; ring.next is the oldest entry */
};

struct kl__running_list *kl__running_list_new(void) {
    struct kl__running_list *l = kl_xcalloc(1, sizeof(*l));
    pthread_mutex_init(&l->lock, NULL);
    l->ring.prev = l->ring.next = &l->ring;
    return l;
}

void kl__running_list_free(struct kl__running_list *l) {
    if (l != NULL) {
        pthread_mutex_destroy(&l->lock);
        free(l);
    }
}

void kl__running_enter(struct kl__running_list *l, struct kl__running *r) {
    if (r->listed) {
        return;
    }
    r->listed = true;
    pthread_mutex_lock(&l->lock);
    r->started_ns = kl_clock_mono_ns(); /* set under the lock, so that the list is sorted by start time */
    r->prev = l->ring.prev;
    r->next = &l->ring;
    r->prev->next = r->next->prev = r;
    pthread_mutex_unlock(&l->lock);
}

void kl__running_leave(struct kl__running_list *l, struct kl__running *r) {
    if (!r->listed) {
        return;
    }
    r->listed = false;
    pthread_mutex_lock(&l->lock);
    r->next->prev = r->prev;
    r->prev->next = r->next;
    r->prev = r->next = NULL;
    pthread_mutex_unlock(&l->lock);
}

enum kl_rc kl__running_each(struct kl__running_list *l, kl__visit_running *visit, void *ctx) {
    enum kl_rc rc = KL_OK;
    pthread_mutex_lock(&l->lock);
    for (struct kl__running *r = l->ring.next; rc == KL_OK && r != &l->ring; r = r->next) {
        rc = visit(ctx, r);
    }
    pthread_mutex_unlock(&l->lock);
    return rc;
}

int64_t kl__running_oldest(struct kl__running_list *l) {
    pthread_mutex_lock(&l->lock);
    int64_t ns = l->ring.next != &l->ring ? l->ring.next->started_ns : kl_clock_mono_ns();
    pthread_mutex_unlock(&l->lock);
    return ns;
}

/* ---- cancelling requests ---- */

/* Selects the requests to cancel: by user if `by` is NULL, and otherwise by request id on behalf of the session
 * `by`. */
struct killing {
    struct kl_slice user, id;
    const struct kl_session *by;
    bool any;
};

static enum kl_rc kill_query(void *ctx, struct kl__running *r) {
    struct killing *k = ctx;
    struct kl__query *q = KL_CONTAINER_OF(r, struct kl__query, running);
    bool matches = k->by == NULL ? kl_slice_eq(q->session->user, k->user)
                                 : kl_slice_eq(q->session->request_id, k->id) && kl__query_is_visible(q, k->by);
    if (matches) {
        atomic_store(&q->killed, true);
        atomic_store(q->cancelled, true);
        k->any = true;
    }
    return KL_OK;
}

void kl__query_kill_user(struct kl__running_list *l, struct kl_slice user) {
    /* The visitor cannot fail. */
    (void)kl__running_each(l, kill_query, &(struct killing){.user = user});
}

bool kl__query_is_visible(const struct kl__query *q, const struct kl_session *s) {
    return s->role >= KL_ROLE_DBA || (s->role >= KL_ROLE_USER && kl_slice_eq(q->session->user, s->user));
}

enum kl_rc kl__query_kill(
    struct kl__running_list *l, struct kl_slice id, const struct kl_session *s, struct kl_err *err) {
    struct killing k = {.id = id, .by = s};
    /* The visitor cannot fail. */
    (void)kl__running_each(l, kill_query, &k);
    return k.any ? KL_OK : kl_fail(err, KL_E_NOT_FOUND, "Query '%.*s' not found", KL_FMT(id));
}

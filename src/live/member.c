/* Passes notices from the result loops to the event loop of each member; see member.h.
 *
 * A member has at most one pending notice, to which later reports are added. A result loop therefore never waits for an
 * event loop. A busy one retains two versions of each result: the one that it has sent, and the newest. If the
 * differences that it has not taken exceed a limit, the large ones are discarded, and their clients receive all
 * rows. */
#include "live/member.h"
#include "live/rerun.h"

#define SMALL_BYTES ((size_t)16 << 10) /* differences up to this size are never discarded for the sake of others */

void kl_live__update_unref(struct kl_live__update *u) {
    if (u != NULL && --u->refs == 0) {
        kl_live__rows_unref(u->rows);
        kl_plan_unref(u->plan);
        free(u);
    }
}

void kl_live__diff_unref(struct kl_live__diff *d) {
    if (d != NULL && --d->refs == 0) {
        kl_live__frames_deinit(&d->changes);
        free(d);
    }
}

static void drop_diffs(struct kl_live__notice *n) {
    for (size_t i = 0; i < n->n_diffs; i++) {
        kl_live__diff_unref(n->diffs[i]);
    }
    n->n_diffs = n->diff_bytes = n->share_bytes = 0;
}

void kl_live__notice_clear(struct kl_live__notice *n) {
    drop_diffs(n);
    free(n->diffs);
    kl_live__update_unref(n->update);
    free(n->err);
    *n = (struct kl_live__notice){0};
}

void kl_live__member_free(struct kl_live__member *m) {
    KL_ASSERT(m->sub == NULL && m->rerun == NULL && m->base == NULL);
    kl_live__query_free(m->query);
    free(m->unshared_reason);
    free(m);
}

/* ---- on the result loop ---- */

/* Locks the member's inbox, and returns its pending notice. Returns NULL without the lock if the member has left. */
static struct kl_live__notice *lock_notice(struct kl_live__member *m) {
    struct kl_live__inbox *inbox = &m->hub->inbox;
    pthread_mutex_lock(&inbox->lock);
    if (m->has_left) {
        pthread_mutex_unlock(&inbox->lock);
        return NULL;
    }
    if (m->pending_link.le_prev == NULL) {
        LIST_INSERT_HEAD(&inbox->pending, m, pending_link);
        inbox->has_pending = true;
    }
    KL_ASSERT(m->pending.outcome == KL_LIVE__CONTINUES);
    return &m->pending;
}

static void unlock_notice(struct kl_live__member *m) { pthread_mutex_unlock(&m->hub->inbox.lock); }

/* Returns true if the member's event loop is so far behind that its notice must not grow by `diff`. */
static bool is_overdue(const struct kl_live__member *m, const struct kl_live__diff *diff) {
    const struct kl_live_options *o = &m->hub->live->options;
    if (m->pending.diff_bytes > o->max_output_bytes) {
        return true;
    }
    bool is_small = m->pending.share_bytes + diff->share_bytes <= SMALL_BYTES;
    return !is_small && m->hub->inbox.share_bytes + diff->share_bytes > o->max_backlog_bytes;
}

void kl_live__member_send(struct kl_live__member *m, struct kl_live__update *u, struct kl_live__diff *diff) {
    struct kl_live__notice *n = lock_notice(m);
    if (n == NULL) {
        return;
    }
    struct kl_live__update *replaced = n->update;
    n->update = u;
    u->refs++;

    if (diff == NULL || is_overdue(m, diff)) {
        m->hub->inbox.share_bytes -= n->share_bytes;
        drop_diffs(n);
        n->has_gap = true;
    } else if (!n->has_gap && diff->changes.n > 0) {
        KL_GROW(n->diffs, n->cap_diffs, n->n_diffs + 1);
        n->diffs[n->n_diffs++] = diff;
        diff->refs++;
        n->diff_bytes += diff->changes.bytes;
        n->share_bytes += diff->share_bytes;
        m->hub->inbox.share_bytes += diff->share_bytes;
    }
    unlock_notice(m);
    kl_live__update_unref(replaced);
}

void kl_live__member_confirm(struct kl_live__member *m) {
    struct kl_live__notice *n = lock_notice(m);
    if (n != NULL) {
        n->confirmed_ns = m->asked_ns; /* the event loop leaves that field alone until it has this response */
        unlock_notice(m);
    }
}

void kl_live__member_report_move(struct kl_live__member *m) {
    struct kl_live__notice *n = lock_notice(m);
    if (n != NULL) {
        n->is_shard_moving = true;
        unlock_notice(m);
    }
}

void kl_live__member_end(
    struct kl_live__member *m, enum kl_live__outcome outcome, const char *code, const struct kl_err *err) {
    KL_ASSERT(outcome != KL_LIVE__CONTINUES && (outcome == KL_LIVE__FAILED) == (err != NULL));
    struct kl_live__notice *n = lock_notice(m);
    if (n == NULL) {
        return;
    }
    n->outcome = outcome;
    n->code = code;
    if (err != NULL) {
        n->err = memcpy(kl_xmalloc(sizeof(*err)), err, sizeof(*err));
    }
    unlock_notice(m);
}

void kl_live__inboxes_wake(struct kl_live *l) {
    for (struct kl_live__hub *h = l->hubs; h != NULL && !l->stopped; h = h->next) {
        if (h->inbox.has_pending && !atomic_exchange(&h->inbox.is_posted, true)) {
            kl_loop_post(h->loop, &h->inbox.delivery.task);
        }
    }
}

/* ---- on the subscription's loop ---- */

/* Removes the member from the list of pending notices. The caller holds the lock. */
static void unlist_pending(struct kl_live__inbox *inbox, struct kl_live__member *m) {
    LIST_REMOVE(m, pending_link);
    m->pending_link.le_prev = NULL;
    inbox->share_bytes -= m->pending.share_bytes;
}

void kl_live__inbox_take(struct kl_live__hub *h) {
    struct kl_live__inbox *inbox = &h->inbox;
    KL_ASSERT(LIST_EMPTY(&inbox->taken));

    /* The flag is cleared first, so a notice that this call misses posts the task again. */
    inbox->is_posted = false;
    pthread_mutex_lock(&inbox->lock);
    inbox->has_pending = false;
    for (struct kl_live__member *m; (m = LIST_FIRST(&inbox->pending)) != NULL;) {
        unlist_pending(inbox, m);
        m->taken = m->pending;
        m->pending = (struct kl_live__notice){0};
        LIST_INSERT_HEAD(&inbox->taken, m, taken_link);
    }
    KL_ASSERT(inbox->share_bytes == 0);
    pthread_mutex_unlock(&inbox->lock);
}

void kl_live__member_leave(struct kl_live__sub *s) {
    struct kl_live__member *m = s->member;
    struct kl_live__hub *h = m->hub;
    KL_ASSERT(m->sub == NULL);

    /* From here on, the result loop sends the member nothing. */
    pthread_mutex_lock(&h->inbox.lock);
    m->has_left = true;
    if (m->pending_link.le_prev != NULL) {
        unlist_pending(&h->inbox, m);
    }
    pthread_mutex_unlock(&h->inbox.lock);

    if (m->taken_link.le_prev != NULL) {
        LIST_REMOVE(m, taken_link);
    }
    kl_live__notice_clear(&m->pending);
    kl_live__notice_clear(&m->taken);
    kl_live__update_unref(m->latest);

    pthread_mutex_lock(&h->lock); /* other threads read the member and the statistics for system.live */
    s->member = NULL;
    s->run_us += m->run_us;
    s->runs += m->runs;
    s->complete_runs += m->complete_runs;
    pthread_mutex_unlock(&h->lock);
    kl_loop_post(m->host->hub->loop, &m->leave);
}

/* Tracks the advisory locks of one session: how many times each was acquired, and whether it is held for the session or
 * the transaction. The server's lock table is contacted (through ops->lock) only for the first acquisition and the last
 * release of a lock. */
#include "pgwire/internal.h"

#include <stdlib.h>

struct hold {
    struct kl_advisory_lock lock;
    uint64_t count;  /* number of session-level acquisitions */
    uint64_t serial; /* kl_pgwire.serial at the first transaction-level acquisition; 0 if there is none */
};

struct kl_pgwire__locks {
    struct hold *holds;
    size_t n, cap;
    struct kl_buf held;
    struct kl_pgwire_lock_request request;
    bool for_transaction; /* whether the pending request is for a transaction-level lock */
};

void kl_pgwire__locks_free(struct kl_pgwire__locks *k) {
    if (k != NULL) {
        kl_buf_deinit(&k->held);
        free(k->holds);
        free(k);
    }
}

void kl_pgwire_lock_done(struct kl_pgwire *s) { kl_pgwire__resume(s); }

/* Sends the list of held locks and an optional lock request to the server's lock table (through ops->lock), and
 * suspends the session until the response arrives. */
static void send_claim(struct kl_pgwire *s, enum kl_advisory_action action, struct kl_advisory_lock wanted) {
    struct kl_pgwire__locks *k = s->locks;
    const struct kl_pgwire__current *c = kl_pgwire__current(s);
    kl_buf_clear(&k->held);
    for (size_t i = 0; i < k->n; i++) {
        kl_buf_append(&k->held, &k->holds[i].lock, sizeof k->holds[i].lock);
    }
    k->request = (struct kl_pgwire_lock_request){.held = kl_buf_view(&k->held),
        .action = action,
        .wanted = wanted,
        .lock_timeout_ms = c->lock_timeout_ms,
        .statement_timeout_ms = c->statement_timeout_ms,
        .cancelled = &s->request.request.cancelled};
    s->requests++;
    kl_pgwire__wait(s);
    s->options.ops->lock(s->options.ctx, &k->request);
}

static struct hold *find_hold(struct kl_pgwire__locks *k, struct kl_advisory_lock lock) {
    for (size_t i = 0; k != NULL && i < k->n; i++) {
        if (memcmp(&k->holds[i].lock, &lock, sizeof lock) == 0) {
            return &k->holds[i];
        }
    }
    return NULL;
}

/* ---- acquiring ---- */

static void count_hold(struct kl_pgwire *s, struct hold *h, bool for_transaction) {
    h->count += !for_transaction;
    h->serial = for_transaction && h->serial == 0 ? ++s->serial : h->serial;
    s->is_granted = true;
}

/* Runs when a lock request completes. Records a granted lock, or converts a failure to the session's error. */
static void on_lock_outcome(struct kl_pgwire *s) {
    struct kl_pgwire__locks *k = s->locks;
    switch (k->request.outcome) {
    case KL_PGWIRE_LOCK_GRANTED:
        KL_GROW(k->holds, k->cap, k->n + 1);
        k->holds[k->n++] = (struct hold){.lock = k->request.wanted};
        count_hold(s, &k->holds[k->n - 1], k->for_transaction);
        break;
    case KL_PGWIRE_LOCK_BUSY:
        break;
    case KL_PGWIRE_LOCK_DEADLOCK:
        kl_pgwire__fail(s, "40P01", "deadlock detected");
        kl_err_hint(kl_pgwire__err(s),
            "Connections are waiting for each other's locks. Acquire the locks in a consistent order.");
        break;
    case KL_PGWIRE_LOCK_TIMEOUT:
        kl_pgwire__fail(s, "55P03", "canceling statement due to lock timeout");
        break;
    case KL_PGWIRE_LOCK_STATEMENT_TIMEOUT:
        s->rc = kl_deadline_fail(KL_E_TIMEOUT, kl_pgwire__err(s));
        break;
    case KL_PGWIRE_LOCK_CANCELLED:
        s->rc = kl_deadline_fail(KL_E_CANCELLED, kl_pgwire__err(s));
        break;
    case KL_PGWIRE_LOCK_NO_LEADER:
        s->rc = kl_fail(kl_pgwire__err(s), KL_E_CLUSTER_UNAVAILABLE, "the cluster has no leader; try again");
        break;
    }
}

void kl_pgwire__lock(struct kl_pgwire *s, struct kl_advisory_lock lock, bool waits, bool for_transaction) {
    struct kl_pgwire__locks *k = s->locks = s->locks != NULL ? s->locks : kl_xcalloc(1, sizeof *k);
    struct hold *h = find_hold(k, lock);
    s->is_granted = false;
    if (h != NULL) {
        count_hold(s, h, for_transaction);
    } else if (k->n == KL_ADVISORY_LOCKS_MAX) {
        kl_pgwire__fail(s, "54000", "a connection can hold at most %d advisory locks", KL_ADVISORY_LOCKS_MAX);
        kl_err_hint(kl_pgwire__err(s), "Release the locks that are no longer needed.");
    } else {
        k->for_transaction = for_transaction;
        kl_pgwire__push_step(s, on_lock_outcome);
        send_claim(s, waits ? KL_ADVISORY_WAIT : KL_ADVISORY_TRY, lock);
    }
}

/* ---- releasing ---- */

static void report_held_locks(struct kl_pgwire *s) { send_claim(s, KL_ADVISORY_NOTHING, (struct kl_advisory_lock){0}); }

static void drop_unheld(struct kl_pgwire *s) {
    struct kl_pgwire__locks *k = s->locks;
    size_t before = k->n;
    k->n = 0;
    for (size_t i = 0; i < before; i++) {
        if (k->holds[i].count > 0 || k->holds[i].serial > 0) {
            k->holds[k->n++] = k->holds[i];
        }
    }
    if (k->n < before) {
        kl_pgwire__push_step(s, report_held_locks);
    }
}

bool kl_pgwire__unlock(struct kl_pgwire *s, struct kl_advisory_lock lock) {
    struct hold *h = find_hold(s->locks, lock);
    if (h == NULL || h->count == 0) {
        return false;
    }
    h->count--;
    drop_unheld(s);
    return true;
}

void kl_pgwire__unlock_session(struct kl_pgwire *s) {
    if (s->locks != NULL) {
        for (size_t i = 0; i < s->locks->n; i++) {
            s->locks->holds[i].count = 0;
        }
        drop_unheld(s);
    }
}

void kl_pgwire__unlock_since(struct kl_pgwire *s, uint64_t serial) {
    if (s->locks != NULL) {
        for (struct hold *h = s->locks->holds; h != NULL && h < s->locks->holds + s->locks->n; h++) {
            h->serial = h->serial > serial ? 0 : h->serial;
        }
        drop_unheld(s);
    }
}

/* Releases all advisory locks when the session ends. The empty list of held locks is reported even if the session has
 * recorded none, because a lock may have been granted while the session was ending. */
void kl_pgwire__unlock_at_end(struct kl_pgwire *s) {
    if (s->locks != NULL) {
        s->locks->n = 0;
        report_held_locks(s);
    }
}

/* The transaction state of a session, as the client sees it.
 *
 *              BEGIN           an error
 *     IDLE ───────────> BEGUN ──────────> FAILED
 *      ^                 │  ^  ROLLBACK TO  │
 *      │                 │  └───────────────┤
 *      └─────────────────┴──────────────────┘  COMMIT, ROLLBACK
 *
 * In the IDLE state, the statements of one Query message, or all statements up to a Sync, form an implicit transaction.
 * It commits before ReadyForQuery unless one of the statements failed. */
#include "pgwire/internal.h"

#include <stdlib.h>

int64_t kl_pgwire__transaction_start(struct kl_pgwire *s) {
    if (s->transaction.started_us == 0) {
        s->transaction.started_us = kl_clock_wall_us();
    }
    return s->transaction.started_us;
}

void kl_pgwire__drop_savepoints(struct kl_pgwire *s, const struct kl_pgwire__savepoint *until) {
    while (s->transaction.savepoints != until) {
        struct kl_pgwire__savepoint *top = s->transaction.savepoints;
        s->transaction.savepoints = top->below;
        kl_settings_release(s->connection.settings, top->settings);
        free(top);
    }
}

/* Resets the transaction state, and releases the transaction's savepoints, portals and locks. Keeps the engine's
 * transaction id, because a COMMIT that failed early leaves a transaction that must still be rolled back. */
static void end_block(struct kl_pgwire *s, bool has_committed) {
    struct kl_pgwire__transaction *t = &s->transaction;
    kl_pgwire__drop_savepoints(s, NULL);
    kl_pgwire__portals_close_since(s, has_committed ? s->serial : t->serial);
    kl_pgwire__portals_close_unheld(s);
    kl_pgwire__unlock_since(s, 0);
    t->serial = s->serial;
    t->block = KL_PGWIRE__IDLE;
    t->has_error = t->has_run = false;
    t->started_us = 0;
    s->request.request.queried.n = 0;
    s->request.request.queried.has_overflowed = false;
}

static void on_committed(struct kl_pgwire *s) {
    if (s->rc == KL_OK) {
        kl_settings_commit(s->connection.settings);
    }
    end_block(s, s->rc == KL_OK);
}

void kl_pgwire__commit(struct kl_pgwire *s) {
    if (s->transaction.id[0] == '\0') {
        on_committed(s);
        return;
    }
    kl_pgwire__push_step(s, on_committed);
    kl_pgwire__end_engine_transaction(s, true);
}

/* Completes a rollback, and restores the settings. Errors are ignored: if the rollback could not reach the engine, the
 * engine aborts the transaction after its idle timeout. */
static void on_rolled_back(struct kl_pgwire *s) {
    /* Retry if a late cancel request interrupted the rollback. */
    if (s->rc == KL_E_CANCELLED && s->transaction.id[0] != '\0') {
        kl_pgwire__roll_back(s);
        return;
    }
    s->rc = KL_OK;
    s->sqlstate = NULL;
    s->transaction.id[0] = '\0';
    kl_settings_roll_back(s->connection.settings, 0);
    end_block(s, false);
}

void kl_pgwire__roll_back(struct kl_pgwire *s) {
    if (s->transaction.id[0] == '\0') {
        on_rolled_back(s);
        return;
    }
    kl_pgwire__push_step(s, on_rolled_back);
    kl_pgwire__end_engine_transaction(s, false);
}

void kl_pgwire__report_error(struct kl_pgwire *s) {
    struct kl_pgwire__transaction *t = &s->transaction;
    kl_pgwire__put_error(s, "ERROR");
    t->has_error = true;
    t->block = t->block == KL_PGWIRE__IDLE ? KL_PGWIRE__IDLE : KL_PGWIRE__FAILED;
}

/* ---- state reported in pg_stat_activity ---- */

void kl_pgwire__set_active(struct kl_pgwire *s, struct kl_slice sql) {
    struct kl_activity *a = &s->activity;
    struct kl_slice shown = kl_utf8_cut(sql, sizeof a->query);
    int64_t now_us = kl_clock_wall_us();
    pthread_mutex_lock(&a->lock);
    if (a->state != KL_ACTIVITY_ACTIVE) {
        s->request.request.cancelled = false; /* discard a cancel request that arrived while the session was idle */
    }
    a->state = KL_ACTIVITY_ACTIVE;
    a->state_us = a->query_us = now_us;
    a->transaction_us = a->transaction_us != 0 ? a->transaction_us : now_us;
    a->query_len = shown.len;
    memcpy(a->query, shown.ptr != NULL ? shown.ptr : "", shown.len);
    pthread_mutex_unlock(&a->lock);
}

/* Shows the session in pg_stat_activity as idle, idle in a transaction, or idle in a failed transaction. */
static void set_idle(struct kl_pgwire *s) {
    struct kl_activity *a = &s->activity;
    enum kl_pgwire__block block = s->transaction.block;
    int64_t now_us = kl_clock_wall_us();
    pthread_mutex_lock(&a->lock);
    if (block == KL_PGWIRE__IDLE) {
        a->state = KL_ACTIVITY_IDLE;
    } else if (block == KL_PGWIRE__BEGUN) {
        a->state = KL_ACTIVITY_IN_TRANSACTION;
    } else {
        a->state = KL_ACTIVITY_FAILED;
    }
    a->state_us = now_us;
    a->transaction_us = block == KL_PGWIRE__IDLE ? 0 : a->transaction_us;
    pthread_mutex_unlock(&a->lock);
}

bool kl_pgwire_end_if_idle(struct kl_pgwire *s, int64_t now_us) {
    const struct kl_activity *a = &s->activity; /* no lock is needed, because only this thread modifies the activity */
    bool in_transaction = a->state != KL_ACTIVITY_IDLE;
    int64_t timeout_ms = in_transaction ? s->current.idle_in_transaction_ms : s->current.idle_ms;
    if (s->phase != KL_PGWIRE__READY || a->state == KL_ACTIVITY_ACTIVE || timeout_ms == 0 ||
        now_us - a->state_us < timeout_ms * 1000) {
        return false;
    }
    kl_pgwire_end(s, in_transaction ? "25P03" : "57P05",
        in_transaction ? "terminating connection due to idle-in-transaction timeout"
                       : "terminating connection due to idle-session timeout");
    return true;
}

/* ---- ReadyForQuery ---- */

/* Sends the changed settings and ReadyForQuery, after the error of an implicit commit if there is one. */
static void send_ready(struct kl_pgwire *s) {
    if (s->rc != KL_OK) { /* the implicit commit failed */
        kl_pgwire__report_error(s);
        kl_pgwire__ready(s);
        return;
    }
    kl_pgwire__portal_free(s, s->helper);
    s->helper = NULL;
    kl_arena_reset(&s->arena);
    if (s->transaction.block == KL_PGWIRE__IDLE) { /* notifications are sent only between transactions */
        kl_pgwire__end_foreign_channels(s);
    }
    kl_pgwire__report_settings(s);
    kl_buf_append(&s->out, (char[]){'Z', 0, 0, 0, 5, (char)s->transaction.block}, 6);
    kl_pgwire__flush(s);
    set_idle(s);
}

static void unlock_since_savepoint(struct kl_pgwire *s) {
    const struct kl_pgwire__savepoint *top = s->transaction.savepoints;
    s->rc = KL_OK; /* the client's own ROLLBACK repeats a rollback that has failed */
    s->sqlstate = NULL;
    kl_pgwire__unlock_since(s, top != NULL ? top->serial : 0);
}

/* Releases the locks that a failed transaction has taken since its newest savepoint. The engine has already released
 * its own if it reported the error. */
static void unlock_after_error(struct kl_pgwire *s) {
    kl_pgwire__push_step(s, unlock_since_savepoint);
    if (s->transaction.id[0] == '\0' || s->request.request.rc != KL_OK) {
        return;
    }
    if (s->transaction.savepoints == NULL) {
        kl_pgwire__end_engine_transaction(s, false);
    } else {
        kl_pgwire__roll_back_engine_to(s, kl_slice_str(s->transaction.savepoints->name));
    }
}

void kl_pgwire__ready(struct kl_pgwire *s) {
    s->skip_until_sync = false;
    s->portal = NULL;
    s->text = (struct kl_pgwire__text){0};
    kl_pgwire__push_step(s, send_ready);
    if (s->transaction.block == KL_PGWIRE__IDLE) {
        if (s->transaction.has_error) {
            kl_pgwire__roll_back(s);
        } else {
            kl_pgwire__commit(s);
        }
    } else if (s->transaction.block == KL_PGWIRE__FAILED) {
        unlock_after_error(s);
    }
}

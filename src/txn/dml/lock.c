/* Takes the locks (writer/locks/locks.h) of INSERT, UPDATE and DELETE. When a row lock is acquired depends on the
 * statement:
 *
 *   on a writer thread                        immediately, until the batch has been committed
 *   in an open READ COMMITTED transaction     immediately, until the transaction ends
 *   in a DO block or call within one request  the same (kl__open_txn.locks_writes)
 *   in any other workspace, unless it waited  when the workspace is committed, or by kl__workspace_lock_updates */
#include "sql/exec/routine.h"
#include "storage/writer/locks/locks.h"
#include "txn/dml/dml.h"
#include "txn/dml/read_tracker.h"

#define CHARGED_LOCKS 2048 /* deferred locks are charged at this interval, because a statement may change no row */

enum kl_rc kl__row_lock_key(const struct kl_table *t, const struct kl_scope *scope, const struct kl_row_head *head,
    const struct kl_val *row, struct kl_buf *tmp, enum kl_cf *ret_cf, struct kl_key *ret, struct kl_err *err) {
    struct kl_val pk[KL_PK_COLS_MAX];
    if (t->n_pk == 0) {
        *ret_cf = KL_CF_ROW;
        kl_key_row(ret, scope, t->id, head->origin_seq != 0 ? head->origin_seq : head->seq);
        return KL_OK;
    }
    for (size_t i = 0; i < t->n_pk; i++) {
        pk[i] = row[t->pk[i]];
    }
    kl_buf_clear(tmp);
    KL_TRY(kl_table_encode_pk(t, pk, tmp, err));
    *ret_cf = KL_CF_PK;
    kl_key_pk(ret, scope, t->id, kl_buf_view(tmp));
    return KL_OK;
}

/* Returns false if the statement can write to the table without locks. */
static bool needs_locks(const struct kl__dml *d, const struct kl_table *t) {
    if (d->cmd->ctx->locker == NULL || t->type == KL_TABLE_STREAM) {
        return false;
    }
    return d->writer->kind == KL__PRIVATE || kl__batch_needs_locks(d->writer->locks, kl__lock_stripe(&d->scope, t->id));
}

/* Adds a lock to those that the commit of the workspace must acquire. */
static void defer_lock(struct kl__writer *w, struct kl__lock lock) {
    KL_GROW(w->commit_locks, w->cap_commit_locks, w->n_commit_locks + 1);
    w->commit_locks[w->n_commit_locks++] = lock;
}

enum kl_rc kl__dml_lock(
    struct kl__dml *d, const struct kl_table *t, enum kl_cf cf, const struct kl_key *key, enum kl_lock_mode mode) {
    const struct kl__context *ctx = d->cmd->ctx;
    struct kl__writer *w = d->writer;
    if (!needs_locks(d, t)) {
        return KL_OK;
    }
    if (mode == KL_LOCK_NO_KEY_UPDATE || mode == KL_LOCK_UPDATE) {
        mode = mode == KL_LOCK_UPDATE ? KL_LOCK_WRITE_KEY : KL_LOCK_WRITE_ROW;
    }
    struct kl__lock lock = kl__lock_of(w->engine->locks, &d->scope, t->id, cf, kl_key_view(key), mode);
    if (w->kind == KL__ON_WRITER) {
        return kl__batch_lock(w->locks, ctx->locker, lock);
    }
    if (ctx->holds_locks) {
        KL_TRY(kl__lock_acquire(ctx->locker, lock));
    }
    if (!ctx->holds_locks || ctx->locker->n_locks >= KL__LOCKS_MAX) {
        defer_lock(w, lock);
        return w->n_commit_locks % CHARGED_LOCKS == 0 ? w->charge_change(w, NULL, d->err) : KL_OK;
    }
    return KL_OK;
}

enum kl_rc kl__dml_lock_existing(struct kl__dml *d, enum kl_cf cf, const struct kl_key *key, enum kl_lock_mode mode) {
    const struct kl__context *ctx = d->cmd->ctx;
    if (d->writer->kind == KL__ON_WRITER || ctx->locker == NULL) {
        return kl__dml_lock(d, d->table, cf, key, mode);
    }
    if ((ctx->locker->is_open && !ctx->holds_locks) || kl_batch_has(d->shard->batch, cf, kl_key_view(key))) {
        return KL_OK; /* a serializable transaction validates its reads, and an own write is already locked */
    }
    struct kl__lock lock = kl__lock_of(ctx->locker->locks, &d->scope, d->table->id, cf, kl_key_view(key), mode);
    lock.for_commit = !ctx->holds_locks;
    KL_TRY(kl__lock_acquire(ctx->locker, lock));
    if (cf == KL_CF_ROW || ctx->locker->n_locks >= KL__LOCKS_MAX) {
        return KL_OK;
    }

    struct kl_pinned latest;
    enum kl_rc rc = kl_kv_get(d->writer->engine->options.store, NULL, cf, kl_key_view(key), &latest, d->err);
    if (rc == KL_OK) {
        kl_pinned_release(&latest);
    }
    ctx->locker->blocked = lock; /* the wait ends at once, and the statement runs again */
    return rc == KL_E_NOT_FOUND ? KL_E_LOCKED : rc;
}

static enum kl_rc lock_table(struct kl__batch_locks *batch, struct kl__locker *locker, struct kl__lock lock) {
    lock.for_commit = !locker->is_open; /* DDL outside a transaction need not wait for a statement that can run again */
    return batch != NULL ? kl__batch_lock(batch, locker, lock) : kl__lock_acquire(locker, lock);
}

enum kl_rc kl__lock_table_for_rows(struct kl__writer *w, struct kl__locker *locker, const struct kl_table *t,
    struct kl_slice user, enum kl_lock_mode mode) {
    struct kl__batch_locks *batch = w != NULL && w->kind == KL__ON_WRITER ? w->locks : NULL;
    if (locker == NULL || !kl_table_is_stored(t) ||
        (batch != NULL && !kl__batch_needs_locks(batch, kl__table_lock_stripe(t->id)))) {
        return KL_OK;
    }
    KL_TRY(lock_table(batch, locker, kl__table_lock(locker->locks, t->id, KL_SLICE_NONE, mode)));
    return t->type == KL_TABLE_USER ? lock_table(batch, locker, kl__table_lock(locker->locks, t->id, user, mode))
                                    : KL_OK;
}

enum kl_rc kl__lock_for_truncate(struct kl__locker *locker, const struct kl_session *s, const struct kl_table *t) {
    bool is_own = t->type == KL_TABLE_USER;
    if (locker == NULL || !kl_table_is_stored(t) || !(is_own || kl__may_block_others(s))) {
        return KL_OK;
    }
    return lock_table(
        NULL, locker, kl__table_lock(locker->locks, t->id, is_own ? s->user : KL_SLICE_NONE, KL_LOCK_EXCLUSIVE));
}

/* Returns true if a function or trigger may read tables after the write has locked a row. */
static bool may_run_routines(const struct kl__dml *d) {
    const struct kl_routine_host *host = d->cmd->ctx->routines;
    return d->table->n_triggers > 0 || d->table->n_children > 0 || host->depth > 0 ||
           (d->cmd->bound != NULL && d->cmd->bound->plan->uses & KL_USES_STATEMENTS);
}

enum kl_rc kl__dml_lock_row(
    struct kl__dml *d, const struct kl_row_head *head, const struct kl_val *row, enum kl_lock_mode mode) {
    struct kl_key key;
    enum kl_cf cf;
    if (!needs_locks(d, d->table)) {
        return KL_OK;
    }
    KL_TRY(kl__row_lock_key(d->table, &d->scope, head, row, &d->writer->pk, &cf, &key, d->err));
    if (kl__row_is_private(d->table, head)) {
        return KL_OK;
    }
    const struct kl__context *ctx = d->cmd->ctx;
    struct kl__read_tracker *tracker = ctx->read_tracker;
    uint64_t n_acquired = ctx->locker->n_acquired;
    KL_TRY(kl__dml_lock(d, d->table, cf, &key, mode));
    if (tracker == NULL || !tracker->is_read_committed) {
        return KL_OK;
    }

    /* kl__workspace_lock_updates skips the deferred lock of a deletion, which has the mode of a new key. */
    if (mode == KL_LOCK_UPDATE && !ctx->holds_locks && ctx->locker->n_locks < KL__LOCKS_MAX && may_run_routines(d)) {
        KL_TRY(kl__lock_acquire(ctx->locker,
            kl__lock_of(ctx->locker->locks, &d->scope, d->table->id, cf, kl_key_view(&key), KL_LOCK_WRITE_KEY)));
    }
    bool is_new = ctx->locker->n_acquired != n_acquired;
    tracker->has_new_lock |= is_new;
    if (is_new || !ctx->holds_locks) {
        tracker->oldest_locked = KL_MIN(tracker->oldest_locked, head->origin_seq);
    }
    return KL_OK;
}

/* ---- rows that are locked but not changed ---- */

#define COMMIT_NS ((int64_t)60 * 1000000000) /* time within which a pending commit becomes visible */

/* Tables and Raft groups can share an entry, which only causes needless restarts. */
static struct unchanged_rows {
    _Atomic int64_t until_ns; /* the time until which such a commit may be pending */
    /* The highest origin_seq of the rows. A repeated attempt usually locks only later rows, so it can finish. */
    _Atomic int64_t newest;
} unchanged[1024];

void kl__note_unchanged_row(uint32_t table, int64_t origin_seq) {
    struct unchanged_rows *rows = &unchanged[table % KL_LEN(unchanged)];
    int64_t newest = rows->newest;
    while (newest < origin_seq && !atomic_compare_exchange_weak(&rows->newest, &newest, origin_seq)) {
    }
    rows->until_ns = kl_clock_mono_ns() + COMMIT_NS;
}

bool kl__may_miss_unchanged_rows(uint32_t table, int64_t origin_seq, int64_t snapshot_ns) {
    const struct unchanged_rows *rows = &unchanged[table % KL_LEN(unchanged)];
    return snapshot_ns < rows->until_ns && origin_seq <= rows->newest;
}

enum kl_rc kl__dml_keep_row(struct kl__dml *d, const struct kl_row_head *head) {
    if (d->writer->kind != KL__PRIVATE) {
        kl__note_unchanged_row(d->table->id, head->origin_seq);
        return KL_OK; /* no other write can intervene on a writer thread */
    }
    return d->writer->record_locked_row(d->writer, d->table, d->user, head, KL_LOCK_NO_KEY_UPDATE, d->err);
}

/* Connects locks (writer/locks/locks.h) with the validation and commit of a workspace.
 *
 * A lock stops only the writes that come after it. A statement finds a row in its snapshot and locks it afterwards, so
 * kl__workspace_check_outdated must look for a write in between. */
#include "storage/writer/locks/locks.h"
#include "storage/writer/turns.h"
#include "txn/dml/read_tracker.h"
#include "txn/internal.h"
#include "txn/validate.h"

enum kl_rc kl__txn_record_locked_row(struct kl__writer *w, struct kl_table *t, struct kl_slice user,
    const struct kl_row_head *head, enum kl_lock_mode mode, struct kl_err *err) {
    struct kl__workspace *ws = KL_CONTAINER_OF(w, struct kl__workspace, writer);
    if (head->seq >= KL_PROVISIONAL_SEQ) {
        return KL_OK; /* a row that the transaction wrote itself is already validated as a write */
    }

    KL_TRY(kl__workspace_open(ws, t, user, err));
    struct kl__txn_partition *p = kl__txn_partition_of(ws, &(struct kl_change){.table = t, .user = user}, NULL);
    p->locked = true;
    p->newest_locked = KL_MAX(p->newest_locked, head->origin_seq != 0 ? head->origin_seq : head->seq);
    p->is_key_shared |= mode == KL_LOCK_KEY_SHARE;

    /* The list and the sets that are built from it have no memory limit, so their size is charged to the arena. */
    KL_TRY_ALLOC(kl_arena_alloc(&w->drain, 4 * sizeof(*ws->locked_rows)) != NULL, err);
    KL_GROW(ws->locked_rows, ws->cap_locked_rows, ws->n_locked_rows + 1);
    ws->locked_rows[ws->n_locked_rows++] =
        (struct kl__locked_row){p, head->seq, head->origin_seq, mode == KL_LOCK_KEY_SHARE};
    return KL_OK;
}

static enum kl_rc apply_nothing(struct kl__cmd *c, struct kl__writer *w, struct kl__shard *s) { return KL_OK; }

/* Blocks until the shard's writer thread has committed its pending batch. */
static void await_pending_batch(struct kl_engine *e, uint16_t shard) {
    struct kl__awaited a;
    struct kl_err ignored; /* an error only means that the transaction's own commit may fail */

    /* The empty command joins the pending batch or a later one, and finishes only after that batch has ended. */
    kl_pool_wait_begin();
    kl__awaited_init(&a, e, shard, apply_nothing);
    enum kl_rc posted = kl__cmd_post_in_turn(&a.cmd, KL__EVERY_TURN);
    if (posted == KL_E_OVERLOADED) { /* without the wait, the lock would not exclude that batch */
        kl__cmd_post_always(&a.cmd);
        posted = KL_OK;
    }
    (void)kl__awaited_end(&a, posted, &ignored);
    kl_pool_wait_end();
}

bool kl__await_unlocked_batches(struct kl_engine *e, struct kl__locker *locker) {
    bool has_waited = false;
    for (uint16_t shard; kl__locks_next_unsettled(locker, &shard); has_waited = true) {
        if (shard != KL__LOCK_EVERY_SHARD) {
            await_pending_batch(e, shard);
            continue;
        }
        for (uint16_t i = 0; i < e->n_writers && i < e->n_shards; i++) {
            await_pending_batch(e, i); /* shard i belongs to writer i */
        }
    }
    return has_waited;
}

enum kl_rc kl__workspace_check_outdated(
    struct kl__workspace *ws, struct kl__locker *locker, bool has_new_locks, bool *ret) {
    *ret = false;
    if (ws->writer.thread == KL_THREAD_LOOP && kl__locks_are_unsettled(locker)) {
        return KL_E_NEEDS_POOL;
    }

    /* A batch that took no locks may still change a locked row, and a snapshot shows that only after its commit. If
     * there is neither such a batch nor a new lock, the rows were already protected. */
    if (!kl__await_unlocked_batches(ws->engine, locker) && !has_new_locks) {
        return KL_OK;
    }

    /* Nor can they have changed if no commit has started since the snapshot. */
    const struct kl_engine *e = ws->engine;
    if (!kl_recent_has_commit(e->options.store, ws->snap_commit) && ws->own == NULL &&
        kl_catalog_version(e->options.catalog) == kl_cat_version(ws->cat)) {
        return KL_OK;
    }

    struct kl_err ignored; /* the next validation reports errors other than a conflict */
    size_t n;
    kl_err_clear(&ignored);
    kl__txn_note_replaced(ws);
    enum kl_rc rc = kl__txn_validate_latest(ws, &n, &ignored);
    *ret = rc == KL_E_CONFLICT || rc == KL_E_STALE_PLAN;
    return kl__needs_pool(rc) ? rc : KL_OK;
}

enum kl_rc kl__workspace_lock_updates(struct kl__workspace *ws, struct kl__locker *locker) {
    for (; ws->n_early_locks < ws->writer.n_commit_locks && locker->n_locks < KL__LOCKS_MAX; ws->n_early_locks++) {
        const struct kl__lock *lock = &ws->writer.commit_locks[ws->n_early_locks];
        if (lock->mode == KL_LOCK_WRITE_ROW) {
            KL_TRY(kl__lock_acquire(locker, *lock));
        }
    }
    return KL_OK;
}

bool kl__workspace_may_miss_lockers(const struct kl__workspace *ws, int64_t origin_seq) {
    const struct kl__txn_partition *p = ws->partitions;
    while (p != NULL && !kl__may_miss_unchanged_rows(p->table->id, origin_seq, ws->snap_ns)) {
        p = p->next;
    }
    return p != NULL;
}

enum kl_rc kl__workspace_lock(
    struct kl__workspace *ws, struct kl__writer *w, struct kl__locker *locker, struct kl_err *err) {
    KL_ASSERT_ON_WRITER(w);
    for (const struct kl__txn_partition *p = ws->partitions; p != NULL; p = p->next) {
        if (p->written) { /* the transaction may have lost these locks */
            KL_TRY(kl__lock_table_for_rows(w, locker, p->table, p->user, KL_LOCK_ROW_EXCLUSIVE));
        }
    }

    /* These are the row locks that the statements have deferred until the commit (dml/lock.c). */
    for (size_t i = 0; i < ws->writer.n_commit_locks; i++) {
        const struct kl__lock *lock = &ws->writer.commit_locks[i];
        if (kl__batch_needs_locks(w->locks, lock->stripe)) {
            KL_TRY(kl__batch_lock(w->locks, locker, *lock));
        }
    }

    /* A waiter that took over a lock now would read the row without the changes of the pending batch. */
    return kl__batch_pin_locks(w->locks, locker, err);
}

bool kl__workspace_has_locked_rows(const struct kl__workspace *ws) { return ws->n_locked_rows > 0; }

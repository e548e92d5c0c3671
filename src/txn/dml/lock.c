/* Takes the row locks (shard/locks.h) of INSERT, UPDATE and DELETE. When a lock is acquired depends on the statement:
 *
 *   on a writer thread                        immediately, until the batch has been committed
 *   in an open READ COMMITTED transaction     immediately, until the transaction ends
 *   in any other workspace, unless it waited  when the workspace is committed */
#include "txn/dml/dml.h"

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
    KL_TRY(kl_pk_encode(pk, t->n_pk, tmp, err));
    *ret_cf = KL_CF_PK;
    kl_key_pk(ret, scope, t->id, kl_buf_view(tmp));
    return KL_OK;
}

/* Returns false if the statement can write to the table without locks. */
static bool needs_locks(const struct kl__dml *d, const struct kl_table *t) {
    if (d->cmd->ctx->locker == NULL || t->type == KL_TABLE_STREAM) {
        return false;
    }
    return d->writer->kind == KL__PRIVATE ||
           kl__batch_needs_locks(&d->writer->locks, kl__lock_stripe(&d->scope, t->id));
}

/* Adds a lock to those that the commit of the workspace must acquire. */
static enum kl_rc defer_lock(struct kl__dml *d, struct kl__lock lock) {
    struct kl__writer *w = d->writer;
    if (w->n_commit_locks == w->cap_commit_locks) {
        size_t cap = 2 * w->cap_commit_locks + 16;
        struct kl__lock *locks = kl_arena_alloc(&w->drain, cap * sizeof(*locks));
        if (locks == NULL) {
            return kl_fail(
                d->err, KL_E_TOO_LARGE, "the transaction exceeds its memory limit, because it locks too many rows");
        }
        w->commit_locks =
            w->n_commit_locks > 0 ? memcpy(locks, w->commit_locks, w->n_commit_locks * sizeof(*locks)) : locks;
        w->cap_commit_locks = cap;
    }
    w->commit_locks[w->n_commit_locks++] = lock;
    return KL_OK;
}

enum kl_rc kl__dml_lock(
    struct kl__dml *d, const struct kl_table *t, enum kl_cf cf, const struct kl_key *key, enum kl_lock_mode mode) {
    const struct kl__context *ctx = d->cmd->ctx;
    struct kl__writer *w = d->writer;
    if (!needs_locks(d, t)) {
        return KL_OK;
    }
    struct kl__lock lock = kl__lock_of(w->engine->locks, &d->scope, t->id, cf, kl_key_view(key), mode);
    if (w->kind == KL__ON_WRITER) {
        return kl__batch_lock(&w->locks, ctx->locker, lock);
    }
    if (ctx->holds_locks) {
        KL_TRY(kl__lock_acquire(ctx->locker, lock));
    }
    return ctx->holds_locks && ctx->locker->n_locks < KL__LOCKS_MAX ? KL_OK : defer_lock(d, lock);
}

enum kl_rc kl__dml_lock_row(
    struct kl__dml *d, const struct kl_row_head *head, const struct kl_val *row, enum kl_lock_mode mode) {
    struct kl_key key;
    enum kl_cf cf;
    if (!needs_locks(d, d->table)) {
        return KL_OK;
    }
    KL_TRY(kl__row_lock_key(d->table, &d->scope, head, row, &d->writer->pk, &cf, &key, d->err));
    return kl__row_is_private(d->table, head) ? KL_OK : kl__dml_lock(d, d->table, cf, &key, mode);
}

enum kl_rc kl__dml_keep_row(struct kl__dml *d, const struct kl_row_head *head) {
    if (!d->cmd->ctx->holds_locks) {
        return KL_OK;
    }
    return d->writer->record_locked_row(d->writer, d->table, d->user, head, KL_LOCK_NO_KEY_UPDATE, d->err);
}

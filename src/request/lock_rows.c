/* Locks the rows that a query with FOR UPDATE or FOR SHARE returns. The executor calls this code for each row, after
 * sorting and before LIMIT counts the row.
 *
 * No other write can intervene on a writer thread. A trigger that runs there therefore locks a row as a write does: it
 * waits for other holders, and then keeps them out until the batch has been committed. */
#include "auth/agent.h"
#include "request/groups/cross_shard.h"
#include "request/txn/stages.h"
#include "sql/exec/trigger_depth.h"
#include "storage/scan/corrupt_rows.h"
#include "storage/scan/tiers.h"
#include "storage/writer/locks/locks.h"
#include "txn/dml/foreign_keys.h"
#include "txn/dml/read_tracker.h"

struct locking {
    struct kl__txn *txn;
    const struct kl_row_lock *clause;
    struct kl_eval *ev;
    struct kl_scope scope;
    bool is_skipped;
};

bool kl__plan_locks_rows(const struct kl_plan *p) {
    const struct kl_plan *query = kl_plan_is_dml(p) ? p->write->query : p;
    return query != NULL && query->uses & KL_USES_LOCKS;
}

/* Returns true if the plan uses a STREAM table, and so cannot run in a transaction. */
static bool uses_stream(const struct kl_plan *p) {
    const struct kl_table *t;
    size_t i = 0;
    while ((t = kl_plan_next_table(p, &i)) != NULL && t->type != KL_TABLE_STREAM) {
    }
    return t != NULL;
}

bool kl__statement_takes_locks(const struct kl__stmt *s) {
    return kl__plan_locks_rows(s->bound.plan) && s->bound.explain == KL_EXPLAIN_NONE;
}

enum kl_rc kl__check_locking_clause(const struct kl__stmt *s, struct kl_err *err) {
    const struct kl_plan *p = s->bound.plan, *query = kl_plan_is_dml(p) ? p->write->query : p;
    bool copies = p->kind == KL_PLAN_CREATE_TABLE_AS;
    if (copies) {
        query = p->query;
    }
    if (query == NULL || !(query->uses & KL_USES_LOCKS)) {
        return KL_OK;
    }

    const char *where = NULL;
    if (copies) {
        where = "in CREATE TABLE AS";
    } else if (s->bound.as_of_us != 0) {
        where = "with AS OF";
    } else if (uses_stream(p) || uses_stream(query)) {
        where = "in a statement that uses a STREAM table";
    } else {
        return KL_OK;
    }
    kl_fail(err, KL_E_UNSUPPORTED, "FOR UPDATE and FOR SHARE are not supported %s", where);
    kl_err_hint(err, "Lock the rows with a separate, simpler query in the same transaction.");
    return KL_E_UNSUPPORTED;
}

/* Fails unless the caller may update the clause's table, because a reader must not be able to block writers. If
 * policies apply, the scan has already omitted the rows that the caller may not update. */
static enum kl_rc check_privilege(const struct kl_session *s, const struct kl_row_lock *clause, struct kl_err *err) {
    const struct kl_table *t = clause->table;
    KL_TRY(kl_agent_require_scope(
        s, kl_table_is_shared(t) ? KL_AGENT_WRITE_SHARED : KL_AGENT_WRITE, "locking these rows", err));
    if (clause->update_policy_filter != NULL) {
        return KL_OK;
    }
    return kl_auth_may_write(kl_auth_role_for_table(s, t), t, err);
}

/* Decodes the primary key columns of a row into an array in the arena. */
static enum kl_rc decode_row(
    const struct locking *l, const struct kl_row_view *view, struct kl_val **ret, struct kl_err *err) {
    const struct kl_table *t = l->clause->table;
    struct kl_val *row = *ret = KL_ARENA_ARRAY(l->ev->arena, struct kl_val, t->n_cols + 1);
    KL_TRY_ALLOC(row != NULL, err);
    for (unsigned i = 0; i < t->n_cols; i++) {
        if (t->cols[i].pk_pos != 0) {
            KL_TRY(kl_table_get(t, view, i, l->ev->arena, &row[i]));
        }
    }
    return KL_OK;
}

/* Acquires a lock. Beyond KL__LOCKS_MAX, only the commit would detect a conflict. That is too late in an open
 * transaction, whose client may act on the row before. A trigger's effects are part of the transaction, so that only
 * its SKIP LOCKED needs the lock. */
static enum kl_rc acquire(const struct locking *l, enum kl_cf cf, const struct kl_key *key, struct kl_err *err) {
    const struct kl__run *r = l->txn->run;
    struct kl__locker *locker = r->ctx.locker;
    const struct kl__lock lock =
        kl__lock_of(r->engine->locks, &l->scope, l->clause->table->id, cf, kl_key_view(key), l->clause->mode);
    if (r->writer->kind == KL__ON_WRITER) {
        struct kl__batch_locks *batch = r->writer->locks;
        return kl__batch_needs_locks(batch, lock.stripe) ? kl__batch_lock(batch, locker, lock) : KL_OK;
    }

    bool needs_lock = locker->is_open && (!kl_trigger_is_running() || l->clause->wait == KL_LOCK_SKIP);
    bool is_full = needs_lock && locker->n_locks >= KL__LOCKS_MAX;
    uint64_t n_acquired = locker->n_acquired;
    KL_TRY(kl__lock_acquire(locker, lock));
    if (is_full && locker->n_acquired != n_acquired) {
        kl_fail(err, KL_E_TOO_LARGE, "the transaction exceeds its limit of %d locks", KL__LOCKS_MAX);
        kl_err_hint(err, "Lock fewer rows in one transaction, or use LOCK TABLE instead.");
        return KL_E_TOO_LARGE;
    }
    return KL_OK;
}

/* Locks the unique values of a row that foreign keys reference, because their checks lock those instead of the row. */
static enum kl_rc lock_referenced_values(const struct locking *l, const struct kl_row_view *view, struct kl_err *err) {
    const struct kl_cat *cat = l->txn->run->writer->cat;
    struct kl_table *t = l->clause->table;
    if (l->clause->mode != KL_LOCK_UPDATE || t->n_children == 0 || t->n_indexes == 0) {
        return KL_OK;
    }
    for (struct kl_referencing x = {0}; kl_cat_next_referencing(cat, t, &x);) {
        struct kl_reference reference;
        struct kl_val vals[KL_FOREIGN_KEY_COLS_MAX];
        struct kl__parent_entry entry;
        KL_TRY(kl_cat_reference(cat, x.child, x.key, &reference, err));
        bool has_entry = reference.index != NULL;
        for (size_t i = 0; has_entry && i < x.key->n_cols; i++) {
            KL_TRY(kl_table_get(t, view, reference.parent_cols[i], l->ev->arena, &vals[i]));
            has_entry = !vals[i].null;
        }
        if (has_entry && kl__parent_entry(&reference, &l->scope, vals, l->ev->arena, &entry)) {
            KL_TRY(acquire(l, entry.cf, &entry.key, err));
        }
    }
    return KL_OK;
}

/* Callback of kl__locks_retain that releases the newest *ctx locks. */
static bool is_older(void *ctx, const struct kl__lock *lock) {
    size_t *left = ctx;
    if (*left == 0) {
        return true;
    }
    --*left;
    return false;
}

/* Acquires all the locks of a row or none, because a row that is skipped or awaited must not block its holder. */
static enum kl_rc acquire_all(const struct locking *l, const struct kl_row_view *view, enum kl_cf cf,
    const struct kl_key *key, struct kl_err *err) {
    struct kl__locker *locker = l->txn->run->ctx.locker;
    size_t n_before = locker->n_locks;
    KL_TRY(acquire(l, cf, key, err));
    enum kl_rc rc = lock_referenced_values(l, view, err);
    if (rc == KL_E_LOCKED) {
        kl__locks_retain(locker, is_older, &(size_t){locker->n_locks - n_before});
    }
    return rc;
}

/* Records a lock for the validation of the workspace. A writer thread instead records what a workspace's commit would:
 * that the row was locked but not changed, so that its next holder reads the other rows of this commit. */
static enum kl_rc record_lock(const struct locking *l, const struct kl_row_head *head, struct kl_err *err) {
    struct kl__writer *w = l->txn->run->writer;
    struct kl_table *t = l->clause->table;
    if (w->kind == KL__PRIVATE) {
        return w->record_locked_row(w, t, l->txn->run->ctx.session->user, head, l->clause->mode, err);
    }

    for (size_t i = w->n_changes; i-- > w->earlier_changes;) {
        if (w->changes[i].seq == head->seq && w->changes[i].table->id == t->id) {
            return KL_OK; /* the command has written this version itself */
        }
    }
    kl__note_unchanged_row(t->id, head->origin_seq != 0 ? head->origin_seq : head->seq);
    return KL_OK;
}

/* Locks a stored row, and makes the transaction depend on this version of it. */
static enum kl_rc lock_stored_row(void *ctx, struct kl_slice bytes, int64_t seq, struct kl_err *err) {
    struct locking *l = ctx;
    struct kl__run *r = l->txn->run;
    struct kl_table *t = l->clause->table;
    struct kl_row_view view;
    struct kl_val *row;
    struct kl_key key;
    enum kl_cf cf;
    if (kl_table_open_row(t, bytes, seq, &view) != KL_OK) {
        return kl__scan_corrupt(t, seq, err);
    }
    KL_TRY(decode_row(l, &view, &row, err));
    KL_TRY(kl__row_lock_key(t, &l->scope, &view.head, row, &r->writer->pk, &cf, &key, err));
    enum kl_rc rc = !kl__row_is_private(t, &view.head) ? acquire_all(l, &view, cf, &key, err) : KL_OK;
    if (rc == KL_OK) {
        return record_lock(l, &view.head, err);
    }
    if (rc != KL_E_LOCKED) {
        return rc;
    }
    if (l->clause->wait == KL_LOCK_NOWAIT) {
        return kl_fail_state(
            err, KL_E_EXEC, KL_STATE_LOCK_NOT_AVAILABLE, "could not obtain lock on row in relation \"%s\"", t->name);
    }
    l->is_skipped = l->clause->wait == KL_LOCK_SKIP;
    return l->is_skipped ? KL_OK : rc;
}

/* Reads the row version `seq`, and locks it. */
static enum kl_rc lock_version(struct locking *l, int64_t seq, struct kl_err *err) {
    const struct kl__run *r = l->txn->run;
    struct kl__partition at = {.engine = r->engine,
        .thread = kl__run_thread(r),
        .table = l->clause->table,
        .scope = l->scope,
        .snap = r->snap,
        .until = &r->ctx.until};

    /* A row that the transaction has written may need a stronger lock than that write has taken. On a writer thread,
     * any row may be uncommitted. */
    bool is_own = seq >= KL_PROVISIONAL_SEQ;
    if (is_own || r->writer->kind == KL__ON_WRITER) {
        kl_auto_buf bytes = {0};
        struct kl_key key;
        kl_key_row(&key, &l->scope, at.table->id, seq);
        at.batch = kl__writer_shard(r->writer, l->scope.shard)->batch;
        enum kl_rc rc = kl_batch_get(at.batch, KL_CF_ROW, kl_key_view(&key), &bytes, err);
        if (rc != KL_E_NOT_FOUND) {
            KL_TRY(rc);
            return lock_stored_row(l, kl_buf_view(&bytes), seq, err);
        }
    }

    /* An own row is missing if an earlier step of the same statement has replaced it. */
    return is_own ? KL_OK : kl__visit_row_at(&at, seq, lock_stored_row, l, err);
}

enum kl_rc kl__txn_lock_row(struct kl_row_locker *locker, const struct kl_row_lock *clause, int64_t seq,
    struct kl_eval *ev, bool *ret_skipped, struct kl_err *err) {
    struct kl__txn *x = KL_CONTAINER_OF(locker, struct kl__txn, row_locker);
    const struct kl__run *r = x->run;
    struct locking l = {
        x, clause, ev, kl_table_scope(clause->table, r->ctx.session->user, r->engine->user_shards), false};
    struct kl_arena_mark mark = kl_arena_mark(ev->arena);
    KL_TRY(check_privilege(r->ctx.session, clause, err));
    KL_TRY(kl__footprint_add_write(x->run, clause->table, err));
    KL_TRY(kl__lock_table_for_rows(r->writer, r->ctx.locker, clause->table, l.scope.user, KL_LOCK_ROW_SHARE));
    KL_TRY(lock_version(&l, seq, err));
    kl_arena_rewind(ev->arena, mark);
    *ret_skipped = l.is_skipped;
    return KL_OK;
}

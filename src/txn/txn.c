/* The workspace of a transaction, which holds its snapshot, private batches and read set. See txn.h. */
#include "catalog/account_table.h"
#include "storage/writer/exclusive.h"
#include "storage/writer/sequence.h"
#include "topic_log/topic_log.h"
#include "txn/file_copies.h"
#include "txn/internal.h"
#include "txn/memory.h"
#include "txn/validate.h"

#include <stdlib.h>

struct kl__workspace *kl__workspace_new(struct kl_engine *e, struct kl_charge *charge) {
    struct kl__workspace *ws = kl_xcalloc(1, sizeof(*ws));
    ws->engine = e;
    ws->first_id = e->first_id;
    ws->begun_ns = kl_clock_mono_ns();
    ws->writer.engine = e;
    ws->writer.kind = KL__PRIVATE;
    ws->writer.thread = KL_THREAD_BACKGROUND;
    ws->writer.record_policy_read = kl__txn_record_policy_read;
    ws->writer.record_foreign_key_read = kl__txn_relate;
    ws->writer.record_locked_row = kl__txn_record_locked_row;
    ws->writer.charge_change = kl__txn_charge_change;
    ws->writer.own = ws->shards = kl_xmalloc(e->n_shards * sizeof(*ws->shards));
    kl__writer_buffers_init(&ws->writer);
    ws->writer.drain.charge = ws->writer.scratch.charge = charge;
    kl_charge_begin(&ws->shared_charge, kl__workspace_budget(e, false), charge != NULL ? charge->user : KL_S(""));
    if (charge != NULL && charge->budget != NULL) {
        ws->writer.drain.limit = ws->writer.scratch.limit = SIZE_MAX; /* the budget limits them */
    }
    return ws;
}

/* Frees the workspace's memory and releases its table and catalog references. May run in the query pool. */
static void free_workspace(struct kl__workspace *ws) {
    kl__workspace_mark(ws, false);
    kl__txn_drop_bulks(ws);
    for (size_t i = 0; i < ws->writer.n_own; i++) {
        kl_batch_free(ws->shards[i].batch);
        free(ws->shards[i].max_keys);
    }
    for (struct kl__txn_partition *p = ws->partitions; p != NULL; p = p->next) {
        kl__txn_free_policy_reads(p);
        kl__txn_free_filters(p);
        kl__txn_free_ranges(p);
        kl_map_deinit(&p->needed_keys);
        kl_map_deinit(&p->needed_unique);
        kl_table_unref(p->table);
        kl_table_unref(p->committed_table);
    }
    kl_map_deinit(&ws->partition_map);
    kl__writer_buffers_deinit(&ws->writer);
    kl_cat_release(ws->cat);
    kl_catalog_close(ws->own);
    free(ws->shards);
    free(ws->replaced.slots);
    free(ws->replaced.entries);
    free(ws->locked.slots);
    free(ws->locked.entries);
    free(ws->key_shared.slots);
    free(ws->key_shared.entries);
    free(ws->locked_rows);
    free(ws);
}

static void run_free(struct kl_task *t) { free_workspace(KL_CONTAINER_OF(t, struct kl__workspace, freeing)); }

void kl__workspace_free(struct kl__workspace *ws) {
    if (ws == NULL) {
        return;
    }
    kl__workspace_release_snapshots(ws);
    kl__txn_end_watches(ws);
    kl__file_copies_end(ws);
    kl__counters_release(&ws->writer.counters);
    kl_charge_end(&ws->shared_charge);
    kl_charge_end(&ws->memory.commit);

    if (kl__workspace_is_large(ws)) { /* Freeing hundreds of megabytes would block the event loop for too long. */

        /* The caller ends the charge when this function returns, possibly before the task has run. */
        ws->writer.drain.charge = ws->writer.scratch.charge = NULL;
        ws->freeing.run = run_free;
        if (kl_engine_pool_post(ws->engine, &ws->freeing) == KL_OK) {
            return;
        }
    }
    free_workspace(ws);
}

/* ---- snapshots ---- */

/* Returns true if a cached greatest primary key may be too low, because others have written since the last snapshot. */
static bool may_have_new_keys(const struct kl__workspace *ws) {
    const struct kl_recent recent = {.store = ws->engine->options.store, .after = ws->snap_commit};
    for (const struct kl__txn_partition *p = ws->partitions; p != NULL; p = p->next) {
        struct kl_key prefix;
        kl_key_partition(&prefix, &p->scope, p->table->id);
        if (kl_recent_has_partition(&recent, kl_key_view(&prefix))) {
            return true;
        }
    }
    return ws->own != NULL;
}

/* Validates the transaction and rebases its private changes onto a new snapshot. Replaced rows that have been archived
 * in the meantime get delete marks, because they would otherwise reappear from the archive. */
static enum kl_rc move_to(struct kl__workspace *ws, struct kl_snapshot *snap, struct kl_err *err) {
    size_t n;
    kl__txn_note_replaced(ws);
    KL_TRY(kl__txn_validate(ws, snap, &n, err));

    for (struct kl__txn_partition *p = ws->partitions; p != NULL; p = p->next) {
        p->archived_after = p->archived_upto = p->watermark;
        const struct kl__partition partition = kl__txn_partition(ws, p, snap);
        if (!kl__txn_depends_on(p)) {
            /* Validation skips a partition that the transaction does not depend on, so update its recorded state to the
             * new snapshot here. */
            KL_TRY(kl__txn_sync_partition(ws, p, snap, err));
            continue;
        }

        if (kl__may_have_segments(ws->engine, p->table->id)) {
            KL_TRY(kl__watermark(&partition, &p->archived_upto, err));
        }
        if (p->archived_upto > p->archived_after && ws->writer.thread == KL_THREAD_LOOP &&
            !kl__workspace_is_small(ws)) {
            return KL_E_NEEDS_POOL; /* marking visits all changes */
        }
    }
    kl__txn_mark_archived(ws, &ws->writer);

    for (size_t i = 0; i < ws->writer.n_own; i++) {
        kl_batch_set_snapshot(ws->shards[i].batch, snap);
        if (ws->shards[i].max_keys != NULL && may_have_new_keys(ws)) {
            free(ws->shards[i].max_keys);
            ws->shards[i].max_keys = NULL;
        }
    }
    return KL_OK;
}

enum kl_rc kl__workspace_begin(struct kl__workspace *ws, struct kl_err *err) {
    KL_ASSERT(ws->snap == NULL);
    bool first = ws->cat == NULL;

    /* The version is read before the snapshot is taken, and the catalog is acquired after it. If the catalog has
     * another version, it may be newer than the snapshot. */
    uint64_t version = kl_catalog_version(ws->engine->options.catalog);
    struct kl_snapshot *snap = kl_snapshot_take(ws->engine->options.store);
    enum kl_rc rc = first ? KL_OK : move_to(ws, snap, err);
    if (rc == KL_OK) {
        rc = kl__txn_refresh_catalog(ws, err);
    }
    if (rc != KL_OK) {
        kl_snapshot_release(ws->engine->options.store, snap);
        return rc;
    }

    /* Every commit in the snapshot has been validated, or precedes the first statement. */
    kl__workspace_release_snapshots(ws);
    ws->snap = snap;
    ws->validated_commit = ws->snap_commit = kl_snapshot_commit(snap);
    ws->snap_ns = kl_clock_mono_ns();
    ws->writer.cat_is_ahead = kl_cat_version(ws->own != NULL ? kl_catalog_base(ws->own) : ws->cat) != version;
    if (first) {
        ws->validated_ms = kl_clock_wall_ms();
    }
    return KL_OK;
}

void kl__workspace_pause(struct kl__workspace *ws) {
    if (ws->n_ranges == 0) {
        kl__workspace_release_snapshots(ws);
    } else if (ws->snap != NULL) {
        KL_ASSERT(ws->retained == NULL);
        ws->retained = ws->snap;
        ws->snap = NULL;
    }
}

void kl__workspace_release_snapshots(struct kl__workspace *ws) {
    kl_snapshot_release(ws->engine->options.store, ws->snap);
    kl_snapshot_release(ws->engine->options.store, ws->retained);
    ws->snap = ws->retained = NULL;
}

struct kl_snapshot *kl__workspace_snapshot(const struct kl__workspace *ws) {
    return ws->snap;
}

const struct kl_cat *kl__workspace_cat(const struct kl__workspace *ws) { return ws->cat; }

/* ---- statements ---- */

struct kl__writer *kl__workspace_enter(struct kl__workspace *ws) {
    KL_ASSERT(kl__writer_current() != &ws->writer);
    /* Further changes would be missing from the files of an earlier preparation. */
    ws->prepared = false;
    kl__txn_drop_bulks(ws);

    kl__writer_set_current(&ws->writer);
    return &ws->writer;
}

/* Makes each new change refer to its partition's copy of the user ID, because the statement's session, which owns the
 * original string, may end before the transaction does. */
void kl__workspace_leave(struct kl__workspace *ws) {
    struct kl__writer *w = &ws->writer;
    struct kl__txn_partition *p = NULL;
    KL_ASSERT(kl__writer_current() == w);
    for (size_t i = ws->n_left; i < w->n_changes; i++) {
        p = kl__txn_partition_of(ws, &w->changes[i], p);
        w->changes[i].user = p->scope.user;
        p->first_change = p->written ? p->first_change : i;
        p->written = true;
    }
    ws->n_left = w->n_changes;
    kl__writer_set_current(NULL);
}

/* ---- savepoints ---- */

struct kl__savepoint kl__workspace_save(struct kl__workspace *ws) {
    struct kl__writer *w = &ws->writer;
    for (size_t i = 0; i < w->n_own; i++) {
        kl_batch_save_point(ws->shards[i].batch);
    }
    w->quota.n_saved = w->quota.n;
    return (struct kl__savepoint){.n_changes = w->n_changes,
        .n_topic_ops = kl_publisher_count(w->publisher),
        .n_shards = w->n_own,
        .deferred = w->deferred,
        .journal = w->journal,
        .definitions = ws->own != NULL ? kl_catalog_save(ws->own) : (struct kl_catalog_state){0},
        .n_quota_changes = w->quota.n,
        .n_commit_locks = w->n_commit_locks,
        .n_locked_rows = ws->n_locked_rows,
        .n_parents = ws->n_parents,
        .n_checks_of_all_users = ws->n_checks_of_all_users,
        .notification_bytes = w->notifications.len};
}

void kl__workspace_forget(struct kl__workspace *ws, struct kl__savepoint *s) {
    KL_ASSERT(s->n_shards <= ws->writer.n_own);
    kl_catalog_state_release(&s->definitions);
    for (size_t i = 0; i < s->n_shards; i++) {
        kl_batch_release_save_point(ws->shards[i].batch);
    }
}

void kl__workspace_restore(struct kl__workspace *ws, struct kl__savepoint *s) {
    struct kl__writer *w = &ws->writer;
    KL_ASSERT(kl__writer_current() != w);
    KL_ASSERT(s->n_shards <= w->n_own && s->n_changes <= w->n_changes);

    /* A shard that was opened after the savepoint has no save point in its batch. */
    for (size_t i = 0; i < w->n_own; i++) {
        if (i < s->n_shards) {
            kl_batch_rollback(ws->shards[i].batch);
        } else {
            kl_batch_clear(ws->shards[i].batch);
        }
    }

    /* The read set is kept, because the client may have acted on what the rolled-back statements read. */
    ws->reads_all_users |= ws->n_checks_of_all_users > s->n_checks_of_all_users;
    w->n_changes = s->n_changes;
    w->deferred = s->deferred;
    w->notifications.len = s->notification_bytes;
    w->journal = s->journal;
    w->quota.n = w->quota.n_saved = s->n_quota_changes;
    w->n_commit_locks = s->n_commit_locks;
    ws->n_early_locks = KL_MIN(ws->n_early_locks, s->n_commit_locks);
    ws->n_locked_rows = s->n_locked_rows;

    kl__txn_forget_replaced(ws, s); /* rolled-back changes and locks cannot conflict */
    ws->n_left = KL_MIN(ws->n_left, s->n_changes);
    kl_publisher_truncate(w->publisher, s->n_topic_ops);
    ws->indexed_items = KL_MIN(ws->indexed_items, kl__txn_count_items(ws));
    ws->indexed_bytes = KL_MIN(ws->indexed_bytes, kl__workspace_bytes(ws));

    /* This precedes the rollback of the catalog, which keeps the tables that the transaction still depends on. */
    for (struct kl__txn_partition *p = ws->partitions; p != NULL; p = p->next) {
        p->written &= p->first_change < s->n_changes;
        p->locked &= ws->n_locked_rows > 0;
    }
    if (ws->own != NULL) {
        kl__txn_restore_definitions(ws, &s->definitions);
    }

    /* Delete marks may have been added after the savepoint for rows that were replaced before it and archived since.
     * The rollback has removed those marks too, so add them again. */
    for (struct kl__txn_partition *p = ws->partitions; p != NULL; p = p->next) {
        p->archived_after = 0;
        p->archived_upto = kl_batch_count(kl__writer_shard(w, p->scope.shard)->batch) < p->marks_end ? p->watermark : 0;
    }
    kl__txn_mark_archived(ws, w);
}

void kl__workspace_mark(struct kl__workspace *ws, bool set) {
    ws->writer.reads_before = set;
    for (size_t i = 0; i < ws->writer.n_own; i++) {
        struct kl__shard *s = &ws->shards[i];
        kl_batch_free(s->before);
        s->before = set && kl_batch_count(s->batch) > 0 ? kl_batch_copy(s->batch) : NULL;
    }
}

struct kl__read_mark {
    bool was_set;
    size_t n_shards;
    struct kl_batch *before[];
};

struct kl__read_mark *kl__workspace_push_mark(struct kl__workspace *ws) {
    struct kl__read_mark *previous = kl_xmalloc(sizeof(*previous) + ws->writer.n_own * sizeof(struct kl_batch *));
    *previous = (struct kl__read_mark){ws->writer.reads_before, ws->writer.n_own};
    for (size_t i = 0; i < previous->n_shards; i++) {
        previous->before[i] = ws->shards[i].before;
        ws->shards[i].before = NULL;
    }
    kl__workspace_mark(ws, true);
    return previous;
}

void kl__workspace_pop_mark(struct kl__workspace *ws, struct kl__read_mark *previous) {
    if (previous == NULL) {
        return;
    }
    KL_ASSERT(previous->n_shards <= ws->writer.n_own);
    kl__workspace_mark(ws, false);
    ws->writer.reads_before = previous->was_set;
    for (size_t i = 0; i < previous->n_shards; i++) {
        ws->shards[i].before = previous->before[i];
    }
    free(previous);
}

/* ---- state needed for the commit ---- */

bool kl__workspace_needs_prepare(const struct kl__workspace *ws) { return ws->needs_prepare; }

bool kl__workspace_has_deferred_checks(const struct kl__workspace *ws) { return ws->writer.deferred.checks != NULL; }

bool kl__workspace_writes(const struct kl__workspace *ws) {
    /* The commit may have taken the list of changes. */
    return ws->writer.n_changes > 0 || ws->seqs.n > 0 || ws->writer.counters.n > 0 ||
           kl_publisher_count(ws->writer.publisher) > 0 || ws->writer.notifications.len > 0 ||
           kl__workspace_has_ddl(ws);
}

bool kl__workspace_writes_accounts(const struct kl__workspace *ws) {
    for (const struct kl__txn_partition *p = ws->partitions; p != NULL; p = p->next) {
        if (p->written && kl_table_has_accounts(p->table)) {
            return true;
        }
    }
    return false;
}

bool kl__workspace_shard(const struct kl__workspace *ws, size_t i, uint16_t *ret) {
    if (i < ws->writer.n_own) {
        *ret = ws->shards[i].id;
        return true;
    }

    /* A commit of auth.users also writes the accounts' records (writer/account_metadata.h). */
    bool needs_meta = i == ws->writer.n_own && kl__workspace_writes_accounts(ws);
    for (size_t k = 0; needs_meta && k < ws->writer.n_own; k++) {
        needs_meta = ws->shards[k].id != KL_SHARD_META;
    }
    *ret = KL_SHARD_META;
    return needs_meta;
}

bool kl__workspace_is_closed(const struct kl__workspace *ws, uint16_t *ret_shard) {
    const struct kl__txn_partition *p = ws->partitions;
    while (p != NULL && !(p->written && kl__scope_is_closed(ws->engine, &p->scope, p->table->id))) {
        p = p->next;
    }
    *ret_shard = p != NULL ? p->scope.shard : 0;
    return p != NULL;
}

bool kl__workspace_touches_user(const struct kl__workspace *ws, struct kl_slice user) {
    const struct kl__txn_partition *p = ws->partitions;
    while (p != NULL && (p->table->type == KL_TABLE_SHARED || !kl_slice_eq(p->scope.user, user))) {
        p = p->next;
    }
    return p != NULL;
}

int64_t kl__workspace_seq(const struct kl__workspace *ws, int64_t seq) {
    if (seq < KL_PROVISIONAL_SEQ || seq - KL_PROVISIONAL_SEQ >= ws->writer.n_seqs) {
        return seq;
    }
    return ws->seqs.n > 0 ? kl_seq_resolve(seq, &ws->seqs) : 0;
}

int64_t kl__workspace_change(const struct kl__workspace *ws) { return ws->change; }

/* Commits a workspace by moving its changes into the writer's batch.
 *
 * The private operations are copied, because an encoded row holds the distance to the _seq of its previous version, so
 * its length changes when it gets its real _seq. Copying takes a fraction of the time that the store needs for the
 * commit. From 1 MiB on, the rows are instead renumbered in place, and the writer's batch borrows them.
 *
 * For a large transaction, both would delay other writes too long. Its operations are instead written to files in
 * advance, in the query pool (kl_bulk_new), and the commit ingests those files unchanged. Their _seq values must be
 * known by then, and must still exceed all values committed earlier. They are therefore chosen a few seconds in the
 * future, and the commit advances the generator to them. If the generator has already passed them, the operations are
 * copied after all. At the commit, they are at most KL__ID_LEAD_MS ahead of the clock. */
#include "catalog/account_table.h"
#include "kv/batch_memory.h"
#include "os/memory_pressure.h"
#include "storage/history/history.h"
#include "storage/jobs/all_users_record.h"
#include "storage/quota/quota.h"
#include "storage/writer/channels.h"
#include "storage/writer/cursors.h"
#include "storage/writer/due/due.h"
#include "storage/writer/erased.h"
#include "storage/writer/sequence.h"
#include "storage/writer/shard_map.h"
#include "topic_log/topic_log.h"
#include "txn/dml/proposal.h"
#include "txn/dml/read_tracker.h"
#include "txn/file_copies.h"
#include "txn/internal.h"
#include "txn/memory.h"
#include "txn/topic_ops.h"

#include <stdlib.h>
#include <unistd.h>

#define SORT_BYTES ((size_t)1 << 20) /* a larger batch is sorted first, because it commits faster in key order */
/* If a validation round finds fewer new rows from other transactions than this, the writer thread validates the
 * rest. */
#define FEW_ROWS 256
#define RECENT_MS 20
#define TRIM_BYTES ((size_t)16 << 20) /* a larger transaction returns free memory to the system before its commit */
#define SUMMARIZED_CHANGES 10000 /* from this number on, changes are reported individually only if that is needed */
/* maximum number of validation rounds in the query pool, after which the writer validates the rest */
#define VALIDATION_ROUNDS 5
#define AHEAD_MS 2000 /* base time allowed for writing a large transaction's operations to files before its commit */
/* The time allowed for writing a large transaction to files grows by one millisecond per this many operations. Even a
 * busy machine needs only a tenth of that time. */
#define OPS_PER_MS 50
#define BYTES_PER_MS ((size_t)32 << 10) /* it also grows with their size, because a few rows can be large */
/* The same for the time beyond KL__ID_LEAD_MS. It has no margin, because the transaction waits for the unused part. */
#define FAST_OPS_PER_MS 1000

/* ---- preparation in the query pool ---- */

static enum kl_rc validate_until_few(struct kl__workspace *ws, struct kl_err *err) {
    size_t n = FEW_ROWS;
    for (int i = 0; i < VALIDATION_ROUNDS && n >= FEW_ROWS; i++) {
        size_t watched;
        KL_TRY(kl__txn_validate_latest(ws, &n, err));
        KL_TRY(kl__txn_validate_watched(ws, &watched, err));
        n += watched;
    }
    return KL_OK;
}

void kl__txn_drop_bulks(struct kl__workspace *ws) {
    if (ws->bulks != NULL) {
        kl__keys_changing(&ws->writer, false);
        for (size_t i = 0; i < ws->writer.n_own; i++) {
            kl_bulk_free(ws->bulks[i]);
        }
        free(ws->bulks);
        ws->bulks = NULL;
    }
}

/* Returns the total number of operations in the transaction's large write batches. */
static size_t count_large(const struct kl__workspace *ws) {
    size_t n = 0;
    for (size_t i = 0; i < ws->writer.n_own; i++) {
        const struct kl_batch *b = ws->shards[i].batch;
        n += kl_batch_is_large(b) ? kl_batch_count(b) : 0;
    }
    return n;
}

/* Waits until the ids are at most KL__ID_LEAD_MS ahead of the clock, unless the clock has been set back. */
static void limit_lead(struct kl_engine *e, const struct kl_snowflake_block *ids) {
    int64_t last_ms = kl_snowflake_ms(kl_snowflake_at(ids, ids->n - 1));
    for (;;) {
        int64_t id_ms = kl_snowflake_ms(kl_snowflake_next(e->options.ids));
        int64_t limit_ms = kl_clock_wall_ms() + KL__ID_LEAD_MS;
        if (last_ms < limit_ms || id_ms > limit_ms) {
            return;
        }
        kl_pool_wait_begin();
        usleep((useconds_t)KL_MIN(last_ms - limit_ms + 1, (int64_t)100) * 1000);
        kl_pool_wait_end();
    }
}

/* Writes the workspace's large batches to table files ahead of the commit. */
static enum kl_rc write_bulks(struct kl__workspace *ws, size_t n_ops, struct kl_err *err) {
    KL_ASSERT(ws->prepared && ws->bulks == NULL);
    struct kl__writer *w = &ws->writer;
    size_t needed_ms = AHEAD_MS + n_ops / OPS_PER_MS + kl__workspace_bytes(ws) / BYTES_PER_MS;
    size_t ahead_ms = KL_MIN(needed_ms, KL__ID_LEAD_MS + n_ops / FAST_OPS_PER_MS);
    ws->ahead = kl_snowflake_propose(ws->engine->options.ids, KL_MAX(w->n_seqs, 1), (int64_t)ahead_ms);
    ws->bulks = kl_xcalloc(w->n_own, sizeof(*ws->bulks));

    /* The keys are announced here, because the commit may skip kl__writer_take, which does so otherwise. */
    kl__keys_changing(w, true);
    for (size_t i = 0; i < w->n_own; i++) {
        const struct kl_batch *b = ws->shards[i].batch;
        if (kl_batch_is_large(b)) {
            KL_TRY(kl_bulk_new(b, &ws->ahead, &ws->bulks[i], err));
        }
    }
    limit_lead(ws->engine, &ws->ahead);
    return KL_OK;
}

/* Returns the small blocks that a large transaction has freed to the system, because its commit needs large ones. */
static void trim_heap(const struct kl__workspace *ws) {
    if (kl__workspace_bytes(ws) > TRIM_BYTES) {
        kl_memory_trim();
    }
}

enum kl_rc kl__workspace_prepare(struct kl__workspace *ws, struct kl_err *err) {
    KL_ASSERT_MAY_BLOCK();
    KL_ASSERT(ws->snap == NULL);
    kl__txn_drop_bulks(ws);
    kl_arena_reset(&ws->writer.scratch); /* it may still hold the last statement's list of matching rows */

    /* History entries are operations of the private batches, so they must be added before those are sorted and written
     * to files. A workspace that is prepared again, after a costly validation, has them already. */
    if (ws->writer.journal != NULL && !ws->prepared) {
        trim_heap(ws);
        KL_TRY(kl__txn_put_history(ws, err));
    }
    KL_TRY(kl__workspace_charge(ws, err));
    ws->prepared = true;
    ws->needs_prepare = false;

    for (size_t i = 0; i < ws->writer.n_own; i++) {
        if (kl_batch_bytes(ws->shards[i].batch) > SORT_BYTES || kl_batch_is_large(ws->shards[i].batch)) {
            kl_batch_sort(ws->shards[i].batch);
        }
    }

    trim_heap(ws);
    KL_TRY(kl__txn_charge_commit(ws, err));
    kl__txn_note_replaced(ws);

    /* Validate before writing files, which a conflict would make useless. */
    KL_TRY(validate_until_few(ws, err));
    size_t n_ops = count_large(ws);
    if (n_ops == 0) {
        return KL_OK;
    }

    /* Others keep committing while the files are written, so catch up again afterwards. */
    KL_TRY(write_bulks(ws, n_ops, err));
    return validate_until_few(ws, err);
}

bool kl__workspace_try_fast_prepare(struct kl__workspace *ws) {
    if (!kl__workspace_is_small(ws) || count_large(ws) > 0) {
        return false;
    }
    KL_ASSERT(ws->snap == NULL);
    kl__txn_note_replaced(ws);

    /* Errors can be ignored here, because kl__workspace_prepare repeats the work and reports them. */
    int64_t age_ms = kl_clock_wall_ms() - ws->validated_ms;
    if (age_ms < 0 || age_ms > RECENT_MS) {
        struct kl_err ignored = {0};
        size_t n;
        ws->writer.thread = KL_THREAD_LOOP;
        enum kl_rc rc = kl__txn_validate_latest(ws, &n, &ignored);
        ws->writer.thread = KL_THREAD_BACKGROUND;
        if (rc != KL_OK) {
            return false;
        }
    }
    if (ws->writer.journal != NULL && kl__journal_put_entries(&ws->writer, NULL, NULL) != KL_OK) {
        return false;
    }
    ws->prepared = true;
    return true;
}

/* ---- on the writer thread ---- */

void kl__txn_mark_archived(struct kl__workspace *ws, struct kl__writer *w) {
    struct kl__txn_partition *p = ws->partitions;
    while (p != NULL && p->archived_upto <= p->archived_after) {
        p = p->next;
    }
    if (p == NULL) {
        return;
    }

    /* One pass serves all partitions, because a transaction may have one for each user. */
    for (const struct kl_change *c = ws->writer.changes; c < ws->writer.changes + ws->writer.n_changes; c++) {
        p = kl__txn_partition_of(ws, c, p);
        if (c->prev_seq > p->archived_after && c->prev_seq <= p->archived_upto) {
            const struct kl__partition partition = kl__txn_partition(ws, p, NULL);
            kl__cold_mark_dead(kl__writer_shard(w, p->scope.shard), &partition, c->prev_seq);
        }
    }
    for (p = ws->partitions; w == &ws->writer && p != NULL; p = p->next) {
        if (p->archived_upto > p->archived_after) {
            p->watermark = p->archived_upto;
            p->marks_end = kl_batch_count(kl__writer_shard(w, p->scope.shard)->batch);
        }
    }
}

/* Prepares the commit of one written partition: checks that its user has not been erased, finds the rows that have been
 * archived since, and invalidates its cached maximum key. */
static enum kl_rc commit_partition(
    struct kl__workspace *ws, struct kl__txn_partition *p, struct kl__shard *s, struct kl_err *err) {
    KL_ASSERT(p->written && s->id == p->scope.shard);
    struct kl_key key;
    struct kl__partition now = kl__txn_partition(ws, p, NULL);
    now.batch = s->batch;

    bool has_owners =
        p->table->type != KL_TABLE_SHARED || p->table->options.owner_column != 0 || p->table->n_foreign_keys > 0;
    if (has_owners && kl__is_erased_since(ws->engine, p->user, ws->begun_ns)) {
        return kl_fail(err, KL_E_NOT_FOUND, "user \"%.*s\" was dropped", KL_FMT(p->user));
    }

    /* Archiving a row is not a conflict. However, the private batch deletes only the hot copy of a version that was
     * archived later, so the version would reappear without a mark. */
    if (kl__may_have_segments(ws->engine, p->table->id)) {
        KL_TRY(kl__flush_watermark(s, &now, &p->archived_upto, err));
    }

    kl_key_partition(&key, &p->scope, p->table->id);
    kl__max_key_forget(s, kl_key_view(&key));
    return KL_OK;
}

static void commit_counters(struct kl__workspace *ws, const struct kl_cat *cat) {
    for (size_t i = 0; i < ws->writer.counters.n; i++) {
        struct kl__counter *c = ws->writer.counters.all[i];
        uint16_t shard = kl__counter_shard(c);
        kl__counter_store(
            ws->engine, c, cat, kl__shard(ws->engine, shard), kl__writer_shard(&ws->writer, shard)->batch);
    }
}

/* Returns true if a live query, topic or table watch (writer/watch.c) needs to be notified of each changed row. */
static bool needs_row_changes(const struct kl__workspace *ws, const struct kl__writer *w) {
    const struct kl_engine_listener *l = &ws->engine->options.listener;
    for (const struct kl__txn_partition *p = ws->partitions; p != NULL; p = p->next) {
        bool each = l->wants_each != NULL ? l->wants_each(l->ctx, p->table->id, p->scope.shard, p->scope.user)
                                          : l->committed != NULL;
        if (p->written && (each || kl_table_has_accounts(p->table) || kl_publisher_wants(w->publisher, p->table->id))) {
            return true;
        }
    }
    /* DDL counts too, because the transaction may have created a topic that needs its changes. */
    return ws->engine->watches.n > 0 || kl__workspace_has_ddl(ws);
}

static void add_partition_changes(const struct kl__workspace *ws, struct kl__writer *w) {
    for (const struct kl__txn_partition *p = ws->partitions; p != NULL; p = p->next) {
        if (p->written) {
            KL_GROW(w->changes, w->cap_changes, w->n_changes + 1);
            w->changes[w->n_changes++] = (struct kl_change){.op = KL_CHANGE_MANY,
                .table = p->table,
                .shard = p->scope.shard,
                .user = p->scope.user,
                .prev_seq = kl_snowflake_at(&ws->seqs, 0),
                .seq = kl_snowflake_at(&ws->seqs, ws->seqs.n - 1)};
        }
    }
}

/* Fails if leadership has changed since the transaction began. Another leader may have reused the IDs of its new
 * tables, or reported the transaction to its client as lost. Also fails if one of its shards has moved. */
static enum kl_rc check_leadership(const struct kl__workspace *ws, struct kl_err *err) {
    if (ws->first_id != ws->engine->first_id) {
        return kl_fail(err, KL_E_CONFLICT,
            "could not serialize access: the cluster's leader changed during the transaction; retry the transaction");
    }
    for (const struct kl__txn_partition *p = ws->partitions; p != NULL; p = p->next) {
        if (kl__shard_arrived_since(ws->engine, p->scope.shard, ws->begun_ns)) {
            return kl_fail(err, KL_E_CONFLICT,
                "could not serialize access: the shard was moved during the transaction; retry the transaction");
        }
    }
    return KL_OK;
}

/* Validates the transaction against the commits since its last validation and against the pending batches. */
static enum kl_rc validate_on_writer(struct kl__workspace *ws, struct kl__writer *w, struct kl_err *err) {
    struct kl__writer *own = &ws->writer;
    size_t n;
    KL_TRY(check_leadership(ws, err));

    /* Other writes must not wait for a slow validation, such as one that reads archived rows. The query pool has to
     * catch up instead. */
    enum kl_rc rc = kl__txn_validate(ws, NULL, &n, err);
    if (kl__needs_pool(rc)) {
        kl_err_clear(err);
        ws->needs_prepare = true;
        return KL_E_CONFLICT;
    }
    KL_TRY(rc);

    KL_TRY(kl__txn_validate_watched(ws, &n, err));
    for (size_t i = 0; !kl__owns_global_data(ws->engine) && i < own->n_changes; i++) {
        const struct kl_change *c = &own->changes[i];
        KL_TRY(kl__proposals_check_write(w, c, kl__writer_shard(own, c->shard)->batch, err));
    }
    return kl__workspace_has_ddl(ws) ? kl__txn_validate_migration(ws, err) : KL_OK;
}

/* The renumbered rows of a transaction, which are those of the changes that the writer has taken from it. */
struct taken_rows {
    struct kl_final_rows rows;
    const struct kl_change *changes;
    uint32_t *numbers; /* for each provisional _seq, 1 + the index of its change, or 0 */
};

static struct kl_slice find_taken_row(const struct kl_final_rows *rows, int64_t seq) {
    const struct taken_rows *t = KL_CONTAINER_OF(rows, const struct taken_rows, rows);
    const uint32_t number = t->numbers[seq - KL_PROVISIONAL_SEQ];
    return number > 0 ? t->changes[number - 1].new_row : KL_SLICE_NONE;
}

/* Appends the private operations to the pending batches, with the values of ws->seqs. `uses_files` means that those are
 * the values in the files of a large transaction. The batches borrow `rows`, which may be NULL. */
static void append_operations(struct kl__workspace *ws, bool uses_files, const struct kl_final_rows *rows) {
    const struct kl__writer *own = &ws->writer;
    for (size_t i = 0; i < own->n_own; i++) {
        struct kl__shard *s = kl__shard(ws->engine, own->own[i].id);
        if (uses_files && ws->bulks[i] != NULL) {
            kl_batch_append_bulk(s->batch, ws->bulks[i]);
        } else if (kl_batch_count(own->own[i].batch) > 0) {
            kl_batch_append_borrowing(s->batch, own->own[i].batch, &ws->seqs, rows);
            if (own->n_seqs > 0 && kl_batch_bytes(own->own[i].batch) > SORT_BYTES) {
                kl_batch_clear(own->own[i].batch); /* frees its memory for the copies that the store makes */
            }
        } else {
            continue; /* a shard without changes keeps its last _seq */
        }
        if (own->n_seqs > 0) {
            s->last_seq = kl_snowflake_at(&ws->seqs, own->n_seqs - 1);
        }
    }

    bool removes_versions = false;
    for (size_t i = 0; uses_files && !removes_versions && i < ws->writer.n_changes; i++) {
        removes_versions = ws->writer.changes[i].prev_seq != 0;
    }
    for (const struct kl__txn_partition *p = ws->partitions; uses_files && p != NULL; p = p->next) {
        if (p->written) {
            kl__due_put_partition(ws->engine, &p->scope, p->table, removes_versions);
        }
    }
    ws->change = own->journal != NULL ? kl__journal_put_records(&ws->writer, &ws->seqs) : 0;
}

/* Frees the arrays that only locking and validation need, after the writer has taken the changes. */
static void free_validation_state(struct kl__workspace *ws) {
    struct kl__writer *own = &ws->writer;
    free(ws->replaced.slots);
    free(ws->replaced.entries);
    ws->replaced = (struct kl__seq_set){0};
    free(own->commit_locks);
    own->commit_locks = NULL;
    own->n_commit_locks = own->cap_commit_locks = ws->n_noted = 0;

    /* kl__txn_drop_bulks needs the keys if files were written for the commit. */
    if (ws->bulks == NULL) {
        free(own->changing);
        own->changing = NULL;
        own->n_changing = own->cap_changing = 0;
    }
}

/* Passes the changes to the writer, and then appends the operations without copying their rows. Like the changes, the
 * pending batches may refer to the workspace, because it is freed only after their commit has ended. */
static enum kl_rc lend_rows(struct kl__workspace *ws, struct kl__writer *w, struct kl_err *err) {
    struct kl__writer *own = &ws->writer;
    const size_t first = w->n_changes;
    kl_autofree uint32_t *numbers = kl_xcalloc(own->n_seqs, sizeof(*numbers));
    for (size_t i = 0; i < own->n_changes; i++) {
        if (own->changes[i].seq >= KL_PROVISIONAL_SEQ) {
            numbers[own->changes[i].seq - KL_PROVISIONAL_SEQ] = (uint32_t)i + 1;
        }
    }
    KL_TRY(kl__writer_take(w, own, &ws->seqs, err));
    free_validation_state(ws);

    const struct taken_rows taken = {{find_taken_row}, w->changes + first, numbers};
    append_operations(ws, false, &taken.rows);

    /* Free the list before the store makes its copies. */
    if (w->n_changes - first >= SUMMARIZED_CHANGES && !needs_row_changes(ws, w)) {
        w->n_changes = first;
        add_partition_changes(ws, w);
        w->cap_changes = w->n_changes;
        w->changes = kl_xrealloc(w->changes, w->cap_changes * sizeof(*w->changes));
    }
    return KL_OK;
}

/* Commits the notifications for the accounts that may read every private partition that the transaction has used. */
static enum kl_rc commit_notifications(const struct kl__workspace *ws, struct kl__writer *w, struct kl_err *err) {
    if (ws->writer.notifications.len == 0) {
        return KL_OK;
    }
    struct kl__audience audience = {0};
    for (const struct kl__txn_partition *p = ws->partitions; p != NULL; p = p->next) {
        if (!kl_table_is_shared(p->table)) {
            KL_TRY(kl__audience_restrict(&audience, ws->engine, p->scope.user, err));
        }
    }

    /* A single write and a query over all users read partitions without opening them. */
    if (ws->footprint.user_table != 0) {
        KL_TRY(kl__audience_restrict(&audience, ws->engine, kl__footprint_user(&ws->footprint), err));
    }
    if (ws->footprint.reads_all_users) {
        KL_TRY(kl__audience_restrict(&audience, ws->engine, kl__notifications_sender(&ws->writer), err));
    }
    return kl__notifications_commit(w, &ws->writer, &audience, err);
}

enum kl_rc kl__workspace_commit(struct kl__workspace *ws, struct kl__writer *w, struct kl_err *err) {
    struct kl__writer *own = &ws->writer;
    KL_ASSERT_ON_WRITER(w);
    KL_ASSERT(ws->prepared && w->kind == KL__ON_WRITER);

    /* An attempt that has assigned the _seq values has also renumbered the rows and consumed the batches. */
    if (ws->seqs.n > 0) {
        return kl_fail(
            err, KL_E_CONFLICT, "could not serialize access: the commit was rolled back; retry the transaction");
    }

    /* This thread owns the command's shards, or has paused their writers, so no other write can come between this
     * validation and append_operations. */
    KL_TRY(validate_on_writer(ws, w, err));

    if (kl__workspace_has_ddl(ws)) {
        KL_TRY(kl_catalog_merge(ws->engine->options.catalog, ws->own, err));
        KL_TRY(kl__all_users_check_catalog(w, err));
    }
    for (struct kl__txn_partition *p = ws->partitions; p != NULL; p = p->next) {
        p->archived_after = p->archived_upto = p->watermark;
        if (p->locked) {
            kl__note_unchanged_row(p->table->id, p->newest_locked);
        }
        if (p->written) {
            KL_TRY(commit_partition(ws, p, kl__shard(ws->engine, p->scope.shard), err));
        }
    }
    kl__txn_mark_archived(ws, w);
    KL_TRY(kl__workspace_commit_topic_ops(ws, w, err));
    KL_TRY(commit_notifications(ws, w, err));

    /* Usage is added to the latest stored totals only now, so concurrent writes of one user do not conflict on them. */
    const struct kl_cat *cat = kl__workspace_has_ddl(ws) ? kl_catalog_draft(ws->engine->options.catalog) : w->cat;
    KL_TRY(kl__file_copies_commit(ws, w, err));
    KL_TRY(kl__quota_apply(w, &own->quota, cat, err));
    commit_counters(ws, cat);

    const bool uses_files = ws->bulks != NULL && kl_snowflake_claim(ws->engine->options.ids, &ws->ahead);
    if (ws->bulks != NULL && !uses_files) {
        KL_TRY(kl__txn_charge_commit_without_files(ws, err));
    }

    /* Either way, the values exceed all that the generator has issued so far. The validation of other transactions
     * relies on that to find these rows. */
    if (uses_files) {
        ws->seqs = ws->ahead;
    } else if (own->n_seqs > 0) {
        ws->seqs = kl_snowflake_block(ws->engine->options.ids, own->n_seqs);
    }
    if (!uses_files && kl__txn_lends_rows(ws)) {
        return lend_rows(ws, w, err);
    }
    append_operations(ws, uses_files, NULL);

    /* Renumbering every change of a large transaction would delay other writes, so one change per partition is reported
     * if that is enough. */
    if (uses_files && !needs_row_changes(ws, w)) {
        add_partition_changes(ws, w);
        return KL_OK;
    }
    return kl__writer_take(w, own, &ws->seqs, err);
}

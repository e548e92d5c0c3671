/* Applies another server's commits to this server.
 *
 * A log entry (commit/entry.c) is written to the store unchanged, without parsing or evaluating any SQL. The in-memory
 * state is then updated to match the leader's state after that commit:
 *
 *   rows              cached partitions and live queries are updated, as after a local commit
 *   primary keys      the stamps of cached rows are invalidated
 *   records           each kind is passed to the module that owns it (storage/writer/module.h)
 *   segments          clients are notified of the flush
 *   range deletions   all cached data of an erased user is dropped
 *   files             the files that segments and uploads reference are fetched in the background
 *
 * Each entry is read in two passes. The first builds the batch and handles everything except rows. The second handles
 * rows, because they may need table definitions from the same entry. A change notification needs the row's old version,
 * which the commit removes, so old versions are read before the commit. old_rows.c reads the archived ones. */
#include "cluster/replica/follow.h"
#include "cluster/replica/old_rows.h"
#include "cluster/replica/repair.h"
#include "cluster/replica/replica.h"
#include "cluster/replica/state.h"
#include "commit/filter.h"
#include "ddl/storage_probe.h"
#include "ddl/upgrade.h"
#include "modules/users/erasure/erasure.h"
#include "storage/index/vector.h"
#include "storage/scan/tiers.h"
#include "storage/writer/module.h"
#include "storage/writer/relay.h"
#include "storage/writer/replicate.h"
#include "storage/writer/shard_map.h"

#include <stdlib.h>

/* total time allowed per entry for reading old row versions from archived segments */
#define OLD_ROWS_NS (5 * INT64_C(1000000000))
/* Once the changes of an entry hold this many bytes, its further deletions are reported without their old rows. */
#define DELETED_ROWS_BYTES ((size_t)32 << 20)
#define BORROWED_ENTRY_BYTES ((size_t)1 << 20) /* the batch of a larger entry borrows its values */

struct follow {
    struct kl__writer *writer;
    struct kl_engine *engine;
    struct kl_entry entry;    /* the entry that is being read */
    const struct kl_cat *cat; /* the catalog including this entry's changes; used when the entry's rows are read */
    struct kl_batch *batch;
    bool borrows_values;
    int64_t last_seq;
    unsigned format;       /* the cluster's new data format, or 0 if the entry does not change it */
    bool drafting;         /* true while this entry's catalog changes are in a draft that is not published yet */
    bool keys_deleted;     /* true if a range of primary keys was deleted, so any cached row may be stale */
    struct kl_map catalog; /* keys of the changed catalog records */
    struct kl_map erased;  /* users whose data this entry erases */
    /* flushes of rows to segments, to report to clients: table u32 | user -> struct kl_flushed */
    struct kl_map flushes;
    struct kl_map files; /* records that may reference a file, for repair.c */
    struct kl_map rows;  /* maps the _seq of each row in this entry to 1 + its index in writer->changes */
    int64_t deadline_ns; /* deadline for reading archived old versions; set at the first such read */

    struct kl__replicated replicated;
    struct kl__kind_iter owner;             /* the kind of the previous record */
    struct kl_map pending[KL__MODULES_MAX]; /* the work of each module after the commit */
};
typedef enum kl_rc visit_op(struct follow *f, const struct kl_op *op, struct kl_err *err);

/* Returns true if the current section is a part of a shard that is being copied here, and therefore has no readers. */
static bool is_copy(const struct follow *f) {
    return f->entry.shard >= KL_SHARD_USER0 && !kl__serves_shard(f->engine, f->entry.shard);
}

/* ---- records of modules ---- */

static enum kl_rc apply_catalog(struct kl__replicated *r, const struct kl_op *op, struct kl_err *err) {
    struct follow *f = KL_CONTAINER_OF(r, struct follow, replicated);
    kl_map_put(&f->catalog, op->key, f);
    return KL_OK;
}

static enum kl_rc apply_format(struct kl__replicated *r, const struct kl_op *op, struct kl_err *err) {
    return kl_format_decode(op->value, &KL_CONTAINER_OF(r, struct follow, replicated)->format, err);
}

/* This descriptor is defined here because the catalog and the format determine how the rest of an entry is applied. */
const struct kl__module kl__catalog_module = {
    .name = "catalog",
    .services = {&kl__storage_probe_service},
    .records =
        {
            {.id = KL_META_IDENTITY},
            {.id = KL_META_COUNTER},
            {.id = KL_META_NAMESPACE, .apply = apply_catalog},
            {.id = KL_META_TABLE, .apply = apply_catalog},
            {.id = KL_META_STORAGE, .apply = apply_catalog},
            {.id = KL_META_TOPIC, .apply = apply_catalog},
            {.id = KL_META_FORMAT, .apply = apply_format},
        },
};

/* Passes an operation to the module that owns the record kind `id`. Fails if this version does not know a meta kind. */
static enum kl_rc apply_record(struct follow *f, uint32_t id, const struct kl_op *op, struct kl_err *err) {
    /* Consecutive operations usually have the same kind. */
    if (f->owner.kind == NULL || f->owner.kind->id != id) {
        f->owner = kl__kind_find(f->engine, id);
    }

    /* An unknown record may need an update of state in memory, so storing it silently could give wrong results. */
    const struct kl__record_kind *kind = f->owner.kind;
    if (kind == NULL && op->cf == KL_CF_META) {
        return kl_fail(err, KL_E_UNSUPPORTED,
            "the log contains a record of unknown kind %u, which was written by a newer version of KalamDB", id);
    }
    if (kind == NULL || kind->apply == NULL) {
        return KL_OK;
    }

    f->replicated = (struct kl__replicated){f->engine, &f->writer->scratch, &f->entry, &f->pending[f->owner.module]};
    return kind->apply(&f->replicated, op, err);
}

/* ---- flushes ---- */

/* Encodes a table id and a user as a key of the f->flushes map, using `storage` as the buffer. */
static struct kl_slice flush_key(
    uint32_t table, struct kl_slice user, char storage[sizeof(uint32_t) + KL_USER_ID_MAX]) {
    memcpy(storage, &table, sizeof(table));
    if (user.len > 0) {
        memcpy(storage + sizeof(table), user.ptr, user.len);
    }
    return kl_slice(storage, sizeof(table) + user.len);
}

/* Sets *ret to a description of the flush that created a segment, or to NULL if there is nothing to report. Only a
 * segment that ends after the partition's newest existing segment comes from a flush; the others come from
 * compaction. */
static enum kl_rc read_flush(struct follow *f, const struct kl_op *op, struct kl_flushed **ret, struct kl_err *err) {
    const struct kl_entry *e = &f->entry;
    struct kl_table *t = kl_cat_table_by_id(f->writer->cat, e->id);
    int64_t last = kl_key_row_seq(op->key), watermark;
    struct kl_segment s;
    *ret = NULL;
    if (t == NULL || f->engine->options.listener.flushed == NULL || kl_slice_eq(op->value, KL__NO_SEGMENT)) {
        return KL_OK;
    }

    /* The entry is not stored yet, so this is the end of the segments before it. */
    KL_TRY(kl__watermark(&(struct kl__partition){.engine = f->engine, .table = t, .scope = e->scope}, &watermark, err));
    if (last <= watermark) {
        return KL_OK;
    }

    enum kl_rc rc = kl_segment_decode(op->value, last, &f->writer->scratch, &s);
    if (rc != KL_OK) {
        return kl_fail(err, rc, "a segment record of table %s is corrupt", t->qualified.ptr);
    }
    struct kl_flushed *x = KL_ARENA_NEW(&f->writer->scratch, struct kl_flushed);
    KL_TRY_ALLOC(x != NULL, err);
    *x = (struct kl_flushed){.table = t, .user = e->scope.user, .rows = s.rows, .last_seq = last};
    *ret = x;
    return KL_OK;
}

static enum kl_rc record_segment(struct follow *f, const struct kl_op *op, struct kl_err *err) {
    char storage[sizeof(uint32_t) + KL_USER_ID_MAX];
    struct kl_flushed *flushed;
    KL_TRY(read_flush(f, op, &flushed, err));
    if (flushed != NULL) {
        kl_map_put(&f->flushes, flush_key(f->entry.id, f->entry.scope.user, storage), flushed);
    }
    return KL_OK;
}

/* ---- first pass ---- */

static void record_key(struct follow *f, const struct kl_op *op) {
    struct kl_key key;
    if (op->kind == KL_OP_RANGE) {
        f->keys_deleted = true;
        return;
    }
    kl_key_pk(&key, &f->entry.scope, f->entry.id, op->key);
    kl__key_changing(f->writer, kl_key_view(&key));
}

/* Adds an operation to the batch, and records the in-memory updates that it requires. */
static enum kl_rc apply_op(struct follow *f, const struct kl_op *op, struct kl_err *err) {
    /* Later steps decode these keys with kl_key_row_seq, which aborts on a short one. */
    bool by_seq = op->kind == KL_OP_PUT && (op->cf == KL_CF_ROW || op->cf == KL_CF_SEG);
    if (by_seq && op->key.len != sizeof(int64_t)) {
        return kl_fail(err, KL_E_CORRUPT,
            "the log contains a row or segment of table %u without a valid sequence number", f->entry.id);
    }

    /* Every operation is stored as it is. The rest of this function adds nothing to the batch. */
    KL_TRY((f->borrows_values ? kl_entry_apply_borrowed : kl_entry_apply)(&f->entry, op, f->batch, err));
    kl__repair_collect(&f->files, &f->entry, op);

    switch (op->cf) {
    case KL_CF_META:
        return apply_record(f, op->key.len > 0 ? (uint8_t)op->key.ptr[0] : 0, op, err);
    case KL_CF_LOG:
        return apply_record(f, KL__MESSAGES_ID, op, err);
    case KL_CF_PK:
        record_key(f, op);
        return KL_OK;
    case KL_CF_ROW:
        /* A range deletion without a table id erases a user. Other range deletions remove rows that were archived or
         * whose table was dropped. */
        if (op->kind == KL_OP_RANGE && f->entry.id == 0) {
            kl_map_put(&f->erased, f->entry.scope.user, f);
        }
        return KL_OK;
    case KL_CF_SEG:
        return op->kind == KL_OP_PUT && !is_copy(f) ? record_segment(f, op, err) : KL_OK;
    case KL_CF_IDX:
        /* An index entry with a key of the same form causes at most a spurious wake-up of a document's readers. */
        if (op->key.len == 1 + sizeof(int64_t) && op->key.ptr[0] == 'D') {
            return apply_record(f, KL__DOCUMENTS_ID, op, err);
        }
        return KL_OK;
    case KL_CF_DEAD:
        if (kl__is_reserved_id(f->entry.id)) {
            return apply_record(f, f->entry.id, op, err);
        }
        return KL_OK;
    default:
        return KL_OK;
    }
}

/* ---- second pass: rows ---- */

static struct kl_slice seq_key(const int64_t *seq) { return kl_slice(seq, sizeof(*seq)); }

/* Returns true if there is time left to read archived rows. All rows of an entry share one deadline, because later
 * entries and reads wait for this entry, and a slow disk must not delay them once per row. */
static bool has_time(struct follow *f) {
    int64_t now_ns = kl_clock_mono_ns();
    if (f->deadline_ns == 0) {
        f->deadline_ns = now_ns + OLD_ROWS_NS;
    }
    return now_ns < f->deadline_ns;
}

/* Returns the row version that c replaces, from this entry, the hot store or an archived segment. Returns an empty
 * slice if it cannot be read in time or would take too much memory, and the listener then receives the change without
 * an old row. */
static struct kl_slice find_old_row(struct follow *f, const struct kl_change *c) {
    /* A version that this entry has written is not in the store yet. */
    uintptr_t change_number = (uintptr_t)kl_map_get(&f->rows, seq_key(&c->prev_seq));
    if (change_number > 0) {
        return f->writer->changes[change_number - 1].new_row;
    }
    if (c->op == KL_CHANGE_DELETE && f->writer->drain.used > DELETED_ROWS_BYTES) {
        return KL_SLICE_NONE;
    }

    kl_auto_pinned hot = {0};
    struct kl_key key;
    struct kl_err err;
    kl_key_row(&key, &f->entry.scope, c->table->id, c->prev_seq);
    if (kl_kv_get(f->engine->options.store, NULL, KL_CF_ROW, kl_key_view(&key), &hot, &err) == KL_OK) {
        return kl_arena_dup(&f->writer->scratch, hot.value);
    }

    if (!kl__may_have_segments(f->engine, c->table->id) || !has_time(f)) {
        return KL_SLICE_NONE;
    }
    return kl__archived_old_row(f->writer, c->table, f->entry.scope, c->prev_seq);
}

/* Returns true if the engine's listener wants the changes of this partition. */
static bool has_listener(const struct follow *f, const struct kl_change *c) {
    const struct kl_engine_listener *l = &f->engine->options.listener;
    return l->committed != NULL && (l->listens == NULL || l->listens(l->ctx, c->table->id, c->shard, c->user));
}

/* Records a written row as a change for the caches and live queries. The old version is read only if the listener needs
 * it. Ignores all other operations. */
static enum kl_rc record_row(struct follow *f, const struct kl_op *op, struct kl_err *err) {
    const struct kl_entry *e = &f->entry;
    struct kl_change c = {.shard = e->shard, .user = e->scope.user};
    struct kl_row_head head;
    if (op->cf != KL_CF_ROW || op->kind != KL_OP_PUT || is_copy(f)) {
        return KL_OK;
    }

    c.table = kl_cat_table_by_id(f->cat, e->id);
    c.seq = kl_key_row_seq(op->key);
    if (kl_row_head(op->value, c.seq, &head) != KL_OK) {
        return kl_fail(err, KL_E_CORRUPT, "the log contains a corrupt row of table %u", e->id);
    }
    if (c.table == NULL) { /* the table is still being restored, so no query can refer to it yet */
        return KL_OK;
    }

    /* The log has no record of the statement, so the kind of change is derived from the row's header. */
    c.prev_seq = head.prev_seq;
    if (head.tombstone) {
        c.op = KL_CHANGE_DELETE;
    } else {
        c.op = head.prev_seq != 0 ? KL_CHANGE_UPDATE : KL_CHANGE_INSERT;
    }

    /* kl__writer_change copies the old row, so its scratch memory can be reused for the next one. */
    struct kl_arena_mark mark = kl_arena_mark(&f->writer->scratch);
    if (has_listener(f, &c)) {
        c.old_row = c.prev_seq != 0 ? find_old_row(f, &c) : KL_SLICE_NONE;
        kl_map_put(&f->rows, seq_key(&c.seq), (void *)(uintptr_t)(f->writer->n_changes + 1));
    }
    enum kl_rc rc = kl__writer_change(f->writer, &c, err);
    kl_arena_rewind(&f->writer->scratch, mark);
    KL_TRY(rc);

    /* The new row needs no copy, because kl__follow reports the changes before it returns. */
    f->writer->changes[f->writer->n_changes - 1].new_row = op->value;
    return KL_OK;
}

/* ---- applying an entry ---- */

/* Calls `visit` for each operation of a log entry, and tracks the highest _seq in f->last_seq. */
static enum kl_rc read_entry(struct follow *f, struct kl_slice bytes, visit_op *visit, struct kl_err *err) {
    struct kl_op op;
    enum kl_rc rc;
    KL_TRY(kl_entry_open(bytes, &f->entry, err));
    while ((rc = kl_entry_section(&f->entry, err)) == KL_OK) {
        if (f->entry.shard >= f->engine->n_shards) {
            return kl_fail(err, KL_E_CORRUPT, "the log contains a commit for shard %u, but there are only %u shards",
                f->entry.shard, f->engine->n_shards);
        }
        f->last_seq = KL_MAX(f->last_seq, f->entry.last_seq);
        while ((rc = kl_entry_op(&f->entry, &op, err)) == KL_OK) {
            KL_TRY(visit(f, &op, err));
        }
        if (rc != KL_E_END) {
            return rc;
        }
    }
    return rc == KL_E_END ? KL_OK : rc;
}

/* Publishes the catalog draft, and notifies the readers of altered and dropped tables, as after local DDL. */
static void publish_catalog(struct follow *f, int64_t seq) {
    struct kl_engine *e = f->engine;
    kl_catalog_publish(e->options.catalog);
    f->drafting = false;

    /* The writer still holds the old catalog, until kl__writer_refresh below. */
    for (struct kl_cat_diff d = {0}; kl_cat_diff(f->writer->cat, f->cat, &d);) {
        if (d.old_table != NULL && d.new_table != NULL && d.new_table->type == KL_TABLE_STREAM) {
            /* Restart the relay, which replicates STREAM rows outside the log, because rows in transit from the leader
             * may not match the new table definition. */
            kl__relay_restart(e);
        }
        /* Only group 0 has the cleanup records, from which its followers learn this. */
        for (size_t i = 0; !kl__owns_global_data(e) && d.old_table != NULL && i < d.old_table->n_indexes; i++) {
            if (d.new_table == NULL || kl_table_index(d.new_table, d.old_table->indexes[i].id) == NULL) {
                kl__vector_drop(e, d.old_table->indexes[i].id);
            }
        }
    }

    kl__tables_changed(e, f->writer->cat, f->cat, seq);
    kl__writer_refresh(f->writer);
}

static void notify_flushes_and_erasures(struct follow *f) {
    const struct kl_engine_listener *l = &f->engine->options.listener;
    const struct kl_map_entry *en;
    for (size_t it = 0; (en = kl_map_next(&f->flushes, &it)) != NULL;) {
        l->flushed(l->ctx, en->value);
    }
    for (size_t it = 0; (en = kl_map_next(&f->erased, &it)) != NULL;) {
        kl__erasure_drop_caches(f->engine, kl_slice(en->key, en->key_len));
    }
    if (f->keys_deleted) {
        kl__keys_invalidate_all(f->engine->cache.key_stamps);
    }
}

/* Ensures that the store has disk space before a catalog change is announced to other threads as pending. Threads that
 * need the catalog, including event loops, block from then until the new catalog is published, so the commit must not
 * wait for space in between. The test is a small commit that only rewrites the last applied position. */
static enum kl_rc wait_for_disk_space(const struct follow *f, struct kl_err *err) {
    struct kl_engine *e = f->engine;
    if (kl_kv_is_writable(e->options.store)) {
        return KL_OK;
    }
    kl_auto_batch *batch = kl_batch_new(e->options.store);
    return kl__apply_commits(e, &(struct kl_commit){.shard = KL_SHARD_META, .batch = batch, .last_seq = 0}, 1, err);
}

/* Commits the entry's batch and advances each shard's _seq. Then publishes any catalog change, and reports flushes and
 * erasures. */
static enum kl_rc commit_entry(struct follow *f, const struct kl_position *at, struct kl_err *err) {
    const struct kl_commit commit = {.shard = KL_SHARD_META, .batch = f->batch, .last_seq = f->last_seq};
    const int64_t seq = f->engine->shards[KL_SHARD_META].last_seq; /* highest _seq as of the previous entry */

    /* wait_for_disk_space may store e->replication.applied, which must therefore still be the previous position.
     * Otherwise a restart could skip this entry. */
    if (f->drafting) {
        KL_TRY(wait_for_disk_space(f, err));
    }

    /* The position is stored in the same write as the batch, so after a crash the store has both or neither. */
    f->engine->replication.applied = *at;
    if (f->drafting) {
        /* Announce the catalog change first, because the commit may contain rows that use the new definitions. */
        kl_catalog_announce(f->engine->options.catalog);
    }
    KL_TRY(kl__apply_commits(f->engine, &commit, 1, err));

    /* If this node becomes the leader, its _seq values must exceed those in the log, even if its clock is behind. */
    for (unsigned i = 0; i < f->engine->n_shards; i++) {
        f->engine->shards[i].last_seq = KL_MAX(f->engine->shards[i].last_seq, f->last_seq);
    }
    kl_snowflake_observe(f->engine->options.ids, f->last_seq);

    if (f->drafting) {
        publish_catalog(f, seq);
    }
    notify_flushes_and_erasures(f);
    return KL_OK;
}

/* Reads the log entry a second time to process its rows. First loads the entry's catalog records into a catalog draft,
 * because the rows may depend on them. */
static enum kl_rc read_rows(struct follow *f, struct kl_slice bytes, struct kl_err *err) {
    struct kl_catalog *c = f->engine->options.catalog;
    f->cat = f->writer->cat;
    if (f->catalog.count > 0) {
        KL_TRY(kl_catalog_begin(c, f->batch, err));
        f->drafting = true;
        enum kl_rc rc = kl_cat_reload(c, &f->catalog, err);
        f->cat = kl_catalog_draft(c);
        KL_TRY(rc);
    }
    return read_entry(f, bytes, record_row, err);
}

/* Reads a log entry twice (the second time for its rows), commits it, and then updates the in-memory state that depends
 * on the commit. */
static enum kl_rc apply_entry(
    struct follow *f, struct kl_slice bytes, const struct kl_position *at, struct kl_err *err) {
    struct kl__writer *w = f->writer;
    struct kl__partition_cache *cache = f->engine->cache.partitions;
    f->borrows_values = bytes.len > BORROWED_ENTRY_BYTES;
    KL_TRY(read_entry(f, bytes, apply_op, err));
    KL_TRY(read_rows(f, bytes, err));

    /* The cached partitions must have the changes before any reader can see them in the store. */
    struct kl__cache_commit cached = {.store = w->engine->options.store, .changes = w->changes, .n = w->n_changes};
    kl__cache_commit_begin(cache, &cached);
    kl__writer_announce_changes(w);
    enum kl_rc rc = commit_entry(f, at, err);
    kl__cache_commit_end(cache, &cached, rc == KL_OK);
    KL_TRY(rc);

    kl__format_adopt(f->engine, f->format);
    kl__repair_enqueue(f->engine->replica->repair, &f->files);
    for (size_t i = 0; i < f->engine->registry.n; i++) {
        if (f->pending[i].count > 0) {
            KL_TRY(f->engine->registry.modules[i]->applied(f->engine, &f->pending[i], err));
        }
    }
    return KL_OK;
}

enum kl_rc kl__follow(struct kl__writer *w, struct kl_slice entry, const struct kl_position *at, struct kl_err *err) {
    struct follow f = {.writer = w, .engine = w->engine, .batch = w->engine->shards[KL_SHARD_META].batch};
    struct kl_map *const maps[] = {&f.catalog, &f.erased, &f.flushes, &f.files, &f.rows};
    KL_ASSERT(w->engine->n_writers == 1 && w->n_changes == 0 && kl_batch_count(f.batch) == 0);

    enum kl_rc rc = apply_entry(&f, entry, at, err);
    if (f.drafting) {
        kl_catalog_abort(w->engine->options.catalog);
    }

    /* Ending the batch reports its changes to live queries, which must not receive those of a failed entry. */
    if (rc != KL_OK) {
        w->n_changes = 0;
    }
    kl__writer_end_batch(w);

    kl_batch_clear(f.batch);
    kl_arena_reset(&w->scratch);
    for (size_t i = 0; i < KL_LEN(maps); i++) {
        kl_map_deinit(maps[i]);
    }
    for (size_t i = 0; i < w->engine->registry.n; i++) {
        kl_map_deinit(&f.pending[i]);
    }
    return rc;
}

/* ---- entry point for other threads ---- */

struct follow_call {
    struct kl_shard_call call;
    struct kl_slice entry;
    const struct kl_position *at;
    struct kl__wait wait;
    enum kl_rc rc;
    struct kl_err *err;
};

static void run_follow_call(struct kl_shard_call *call) {
    struct follow_call *g = KL_CONTAINER_OF(call, struct follow_call, call);
    g->rc = kl__follow(kl__writer_current(), g->entry, g->at, g->err);
    kl__wait_done(&g->wait);
}

enum kl_rc kl_engine_follow(
    struct kl_engine *e, struct kl_slice entry, const struct kl_position *at, struct kl_err *err) {
    struct follow_call g = {
        .call = {.shard = KL_SHARD_META, .run = run_follow_call}, .entry = entry, .at = at, .err = err};
    KL_ASSERT(e->follows);
    kl__wait_init(&g.wait);
    kl_engine_call_always(e, &g.call);
    kl__wait_for(&g.wait);
    kl__wait_deinit(&g.wait);
    return g.rc;
}

/* Fetches the files that this node is missing (files/replicas.h).
 *
 * The repair thread works through a queue of records that reference a file: segments, and uploads in FILE columns. Log
 * entries add records to the queue as they are applied. A full scan of the store adds the records that the log did not
 * supply. It runs every hour, and at startup because the store may come from a snapshot transfer. A record leaves the
 * queue when its file is present or the record has been deleted.
 *
 * Each record is read from a snapshot that is held until its file is in place. The leader never deletes a file that a
 * snapshot can still read, so a deleted file cannot be brought back.
 *
 * The thread also detects nodes that become reachable again, and prompts the leader to resume the work that was waiting
 * for them. */
#include "cluster/replica/repair.h"
#include "os/pacing.h"

#include "modules/users/export/files.h"
#include "storage/archive/segment_writer.h"
#include "storage/files/corrupt_files.h"
#include "storage/files/garbage.h"
#include "storage/files/replicas.h"
#include "storage/writer/shard_map.h"
#include "storage/writer/timers.h"

#include <stdlib.h>
#include <sys/stat.h>
#include <time.h>

#define TARGET "storage"
#define PENDING_MAX 100000 /* maximum number of queued records; the next full scan finds any others */
#define BATCH_RECORDS 256
#define POLL_MS 250
#define SCAN_MS (3600 * 1000)
#define RETRY_MS 1000 /* delay after the first failure, doubled after each further one */
#define TRIES_MAX 6   /* number of failures after which the delay stops growing */
#define RECORD_BYTES ((size_t)64 << 20)

struct pending_record {
    int64_t due_ns;
    unsigned tries;
};
struct kl__repair {
    struct kl_engine *engine;
    pthread_t thread;
    bool stopped;
    pthread_mutex_t lock; /* no other lock is acquired while this one is held */
    pthread_cond_t wakeup;
    struct kl_map pending; /* the queue: column family u8 | key -> struct pending_record; protected by lock */
    bool overflowed;       /* true if a record was dropped because the queue was full; protected by lock */
    bool should_wake;      /* true if the thread should wake up; protected by lock */
    /* The remaining fields are used only by the repair thread. */
    struct kl_arena arena;
    uint64_t present; /* bit set of the nodes that were reachable at the last check */
    /* monotonic times of the next full scan of the store, and of the next fetch of missing user export files */
    int64_t scan_ns, exports_ns;
    int64_t warned_ns;
};

/* ---- the queue ---- */

static struct kl_slice list_key(enum kl_cf cf, struct kl_slice key, char storage[1 + sizeof(struct kl_key)]) {
    storage[0] = (char)cf;
    memcpy(storage + 1, key.ptr, key.len);
    return kl_slice(storage, 1 + key.len);
}

/* Queues a record for an immediate attempt, or resets its retry delay if it is already queued. The caller holds the
 * lock. */
static void enqueue_record(struct kl__repair *r, struct kl_slice key) {
    if (kl__has_other_groups(r->engine) &&
        !kl__serves_shard(r->engine, kl_placement((enum kl_cf)key.ptr[0], kl_slice_from(key, 1)).shard)) {
        return; /* the owner maintains the file and its manifest */
    }
    struct pending_record *w = kl_map_get(&r->pending, key);
    if (w != NULL) {
        *w = (struct pending_record){0};
    } else if (r->pending.count < PENDING_MAX) {
        kl_map_put(&r->pending, key, kl_xcalloc(1, sizeof(*w)));
    } else {
        r->overflowed = true;
    }
    r->engine->replication.files_missing = (int64_t)r->pending.count;
}

void kl__repair_collect(struct kl_map *records, const struct kl_entry *entry, const struct kl_op *op) {
    char storage[1 + sizeof(struct kl_key)];
    struct kl_key key;
    if (op->kind == KL_OP_PUT && (op->cf == KL_CF_SEG || (op->cf == KL_CF_IDX && kl_file_column_is_record(op->key)))) {
        kl_key_pk(&key, &entry->scope, entry->id, op->key);
        kl_map_put(records, list_key(op->cf, kl_key_view(&key), storage), records);
    }
}

void kl__repair_enqueue(struct kl__repair *r, const struct kl_map *records) {
    const struct kl_map_entry *en;
    if (r == NULL || records->count == 0) {
        return;
    }
    pthread_mutex_lock(&r->lock);
    for (size_t it = 0; (en = kl_map_next(records, &it)) != NULL;) {
        enqueue_record(r, kl_slice(en->key, en->key_len));
    }
    r->should_wake = true;
    pthread_cond_signal(&r->wakeup);
    pthread_mutex_unlock(&r->lock);
}

/* ---- records ---- */

/* Rewrites the manifest of the partition that `key` belongs to. Manifests are derived from the store, so each node
 * writes its own. */
static void write_manifest(struct kl__repair *r, struct kl_slice key, struct kl_snapshot *snap) {
    struct kl__partition p = {.engine = r->engine, .snap = snap};
    struct kl_slice rest;
    uint32_t table;
    if (kl_key_parse(key, &p.scope, &table, &rest) == KL_OK) {
        p.table = kl_catalog_table(r->engine->options.catalog, table);
    }
    if (p.table != NULL) {
        kl__manifest_write(&p, true, &r->arena);
        kl_table_unref(p.table);
    }
}

/* Returns true if fetching the file of a queued record has failed so often that no restore can explain it. */
static bool is_overdue(struct kl__repair *r, enum kl_cf cf, struct kl_slice key) {
    kl_auto_buf queued = {0};
    kl_buf_u8(&queued, (uint8_t)cf);
    kl_buf_slice(&queued, key);
    pthread_mutex_lock(&r->lock);
    const struct pending_record *w = kl_map_get(&r->pending, kl_buf_view(&queued));
    bool has_failed_often = w != NULL && w->tries == TRIES_MAX;
    pthread_mutex_unlock(&r->lock);
    return has_failed_often;
}

/* Fetches the file that a record references, if it is missing, and rewrites the manifest for a segment. Succeeds if the
 * record no longer exists. */
static enum kl_rc fetch_referenced_file(
    struct kl__repair *r, enum kl_cf cf, struct kl_slice key, struct kl_snapshot *snap, struct kl_err *err) {
    struct kl_engine *e = r->engine;
    struct kl_pinned record;
    enum kl_rc rc = kl_kv_get(e->options.store, snap, cf, key, &record, err);
    if (rc != KL_OK) {
        return kl_ignore_missing(rc);
    }
    const struct kl__file_reference n = kl__file_of_record(cf, key, record.value, &r->arena);
    kl_pinned_release(&record);
    if (n.file.path != NULL && !n.is_new && kl__replica_is_missing(e, &n.file)) {
        if (!kl_kv_is_writable(e->options.store)) {
            return kl_fail(err, KL_E_DISK_FULL, "the disk is full");
        }
        rc = kl__replica_ensure(e, &n.file, NULL, err);
        if ((rc == KL_E_NOT_FOUND || rc == KL_E_CORRUPT) && is_overdue(r, cf, key)) {
            kl__note_corrupt_file(e, cf, key, n.file.path, err);
        }
        KL_TRY(rc);
        if (kl__replica_is_missing(e, &n.file)) {
            return kl_fail(err, KL_E_IO, "the directory of storage \"%s\" is not usable", n.file.storage_id);
        }
    }
    if (cf == KL_CF_SEG) {
        write_manifest(r, key, snap);
    }
    return KL_OK;
}

/* Removes a record from the queue after a successful fetch, or schedules a retry. The first failures are not logged,
 * because a restore commits a record before it writes the file. */
static void finish_attempt(struct kl__repair *r, struct kl_slice key, enum kl_rc rc, const struct kl_err *err) {
    pthread_mutex_lock(&r->lock);
    struct pending_record *w = kl_map_get(&r->pending, key);
    bool warns = rc != KL_OK && w->tries > 2 && kl_clock_mono_ns() >= r->warned_ns;
    if (rc != KL_OK) {
        w->due_ns = kl__deadline_in((int64_t)RETRY_MS << w->tries);
        w->tries += w->tries < TRIES_MAX;
        /* Remove the record from the queue, unless it was queued again during the fetch (due_ns is then 0). */
    } else if (w->due_ns != 0) {
        free(kl_map_del(&r->pending, key));
    }
    r->engine->replication.files_missing = (int64_t)r->pending.count;
    pthread_mutex_unlock(&r->lock);
    if (warns && !r->engine->stopping) {
        r->warned_ns = kl__deadline_in(SCAN_MS);
        kl_log_warn(TARGET, "could not fetch missing files, will retry: %s", err->msg);
    }
}

/* Processes up to BATCH_RECORDS queued records that are due. Returns false if none was due. */
static bool fetch_due(struct kl__repair *r) {
    struct kl_kv *store = r->engine->options.store;
    const struct kl_map_entry *en;
    struct kl_buf keys = {0};
    struct kl_reader in;
    int64_t now_ns = kl_clock_mono_ns();
    size_t n = 0;
    pthread_mutex_lock(&r->lock);
    for (size_t it = 0; n < BATCH_RECORDS && (en = kl_map_next(&r->pending, &it)) != NULL;) {
        struct pending_record *w = en->value;
        if (w->due_ns <= now_ns) {
            w->due_ns = now_ns;
            kl_buf_lstr(&keys, kl_slice(en->key, en->key_len));
            n++;
        }
    }
    pthread_mutex_unlock(&r->lock);
    kl_reader_init(&in, kl_buf_view(&keys));

    /* A quorum already has these files, and a query fetches a missing file itself. */
    kl_pacing_begin();
    for (size_t i = 0; i < n && !keys.failed && !r->engine->stopping; i++) {
        kl_pace();
        struct kl_slice key = kl_read_lstr(&in);
        struct kl_snapshot *snap = kl_snapshot_take(store);
        struct kl_err err;
        kl_err_clear(&err);
        enum kl_rc rc = fetch_referenced_file(r, (enum kl_cf)key.ptr[0], kl_slice_from(key, 1), snap, &err);
        kl_snapshot_release(store, snap);
        kl_arena_reset(&r->arena);
        finish_attempt(r, key, rc, &err);
    }
    kl_pacing_end();
    kl_buf_deinit(&keys);
    return n > 0;
}

/* ---- the full scan ---- */

struct full_scan {
    struct kl__repair *repair;
    struct kl_snapshot *snap;
    /* Maps the name of each possibly orphaned file in the storage `local` to its path. A file is removed from the map
     * when a record references its name. */
    struct kl_map orphans;
    int64_t since_us; /* creation time of the storage; older files do not belong to this database */
};

static const char *base_name(const char *path) {
    const char *slash = strrchr(path, '/');
    return slash != NULL ? slash + 1 : path;
}

/* Returns true if the path has the form of a segment file or an uploaded file. For both, a record is committed before
 * the file is created. */
static bool is_managed_path(const char *path) {
    static const char digits[] = "0123456789";
    const char *name = base_name(path), *dir = name > path ? memrchr(path, '/', (size_t)(name - 1 - path)) : NULL;
    if (strncmp(name, "batch-", 6) == 0) {
        return strcmp(name + 6 + strspn(name + 6, digits), ".parquet") == 0;
    }
    return strspn(name, digits) >= 15 && dir != NULL && dir[1] == 'f' && dir + 2 + strspn(dir + 2, digits) == name - 1;
}

static enum kl_rc add_candidate(void *ctx, const struct kl_object_store_item *item, struct kl_err *err) {
    struct full_scan *s = ctx;
    (void)err;
    if (is_managed_path(item->path)) {
        free(kl_map_put(&s->orphans, kl_slice_str(base_name(item->path)), kl_xstrdup(item->path)));
    }
    return s->orphans.count < PENDING_MAX ? KL_OK : KL_E_END;
}

static void mark_referenced(void *ctx, const char *storage_id, const char *path) {
    struct full_scan *s = ctx;
    /* Match by file name only, because another storage's directory may be inside the storage `local`. */
    (void)storage_id;
    free(kl_map_del(&s->orphans, kl_slice_str(base_name(path))));
}

/* Marks the file of the iterator's current record as referenced, and queues the record if the file is missing. Returns
 * false if the value is not a record that references a file. */
static bool scan_record(struct full_scan *s, enum kl_cf cf, struct kl_iter *it) {
    struct kl__repair *r = s->repair;
    char storage[1 + sizeof(struct kl_key)];
    kl_arena_reset(&r->arena);
    const struct kl__file_reference n = kl__file_of_record(cf, kl_iter_key(it), kl_iter_value(it), &r->arena);
    if (n.file.path == NULL) {
        return false;
    }
    mark_referenced(s, n.file.storage_id, n.file.path);
    if (!n.is_new && kl__replica_is_missing(r->engine, &n.file)) {
        pthread_mutex_lock(&r->lock);
        enqueue_record(r, list_key(cf, kl_iter_key(it), storage));
        pthread_mutex_unlock(&r->lock);
    }
    return true;
}

static enum kl_rc scan_segments(struct full_scan *s, struct kl_err *err) {
    struct kl_engine *e = s->repair->engine;
    struct kl_iter *it = kl_iter_new(e->options.store, &(struct kl_iter_options){.cf = KL_CF_SEG, .snap = s->snap});
    enum kl_rc rc = KL_OK;
    for (kl_iter_seek_first(it); kl_iter_valid(it) && !e->stopping; kl_iter_next(it)) {
        if (!scan_record(s, KL_CF_SEG, it) && !kl_slice_eq(kl_iter_value(it), KL__NO_SEGMENT)) {
            rc = kl_fail(err, KL_E_CORRUPT, "a segment record is corrupt");
        }
    }
    return kl_iter_end(it, rc, err);
}

/* Returns true if the id belongs to a table in the current catalog. */
static bool is_table(struct kl_engine *e, uint32_t id) {
    struct kl_table *t = kl_catalog_table(e->options.catalog, id);
    bool exists = t != NULL;
    kl_table_unref(t);
    return exists;
}

/* Scans the upload records whose keys start with the prefix `files`. If `id` is not a table, the keys are index entries
 * that only resemble file keys, and the scan stops at the first one that does not decode. */
static enum kl_rc scan_files(
    struct full_scan *s, struct kl_iter *it, uint32_t id, struct kl_slice files, struct kl_err *err) {
    enum kl_rc rc = KL_OK;
    for (kl_iter_seek(it, files); kl_iter_valid(it) && kl_slice_starts_with(kl_iter_key(it), files); kl_iter_next(it)) {
        if (kl_iter_key(it).len != files.len + sizeof(int64_t) || !scan_record(s, KL_CF_IDX, it)) {
            if (!is_table(s->repair->engine, id)) {
                break;
            }
            /* fail the scan, so that the unreadable record's file is not deleted as an orphan */
            rc = kl_fail(err, KL_E_CORRUPT, "a file record is corrupt");
        }
    }
    return rc;
}

/* Scans the upload records of all partitions, seeking from the key prefix of each table or index to the next. */
static enum kl_rc scan_uploads(struct full_scan *s, struct kl_err *err) {
    struct kl_engine *e = s->repair->engine;
    struct kl_iter *it = kl_iter_new(e->options.store, &(struct kl_iter_options){.cf = KL_CF_IDX, .snap = s->snap});
    enum kl_rc rc = KL_OK;
    for (kl_iter_seek_first(it); kl_iter_valid(it) && !e->stopping;) {
        struct kl_key files, next;
        struct kl_scope scope;
        struct kl_slice rest;
        uint32_t id;
        if (kl_key_parse(kl_iter_key(it), &scope, &id, &rest) != KL_OK) {
            rc = kl_fail(err, KL_E_CORRUPT, "a key in the store is corrupt");
            break;
        }
        kl_file_column_key(&files, &scope, id, -1);
        kl_key_partition(&next, &scope, id + 1);
        rc = scan_files(s, it, id, kl_key_view(&files), err) == KL_OK ? rc : KL_E_CORRUPT;
        if (kl_iter_valid(it)) { /* seeking an invalid iterator would discard its error */
            kl_iter_seek(it, kl_key_view(&next));
        }
    }
    return kl_iter_end(it, rc, err);
}

static void remove_orphans(struct full_scan *s, struct kl_object_store *local) {
    struct kl_engine *e = s->repair->engine;
    const struct kl_map_entry *en;
    for (size_t it = 0; (en = kl_map_next(&s->orphans, &it)) != NULL;) {
        kl_autofree char *file = kl_xprintf("%s/%s", e->options.storage_dir, (char *)en->value);
        struct kl_err err;
        struct stat st;
        bool ours = stat(file, &st) == 0 && st.st_mtim.tv_sec * KL_US_PER_SEC + st.st_mtim.tv_nsec / 1000 > s->since_us;
        if (ours && kl_object_store_delete(local, en->value, NULL, &err) == KL_OK) {
            kl_log_info(TARGET, "deleted an unreferenced file from storage \"local\"");
        }
    }
}

/* Visits the segment, upload and garbage records at s->snap, which reference files. */
static enum kl_rc scan_records(struct full_scan *s, struct kl_err *err) {
    KL_TRY(scan_segments(s, err));
    KL_TRY(scan_uploads(s, err));
    return kl__garbage_each_at(s->repair->engine, s->snap, mark_referenced, s, err);
}

/* Scans the store for missing files, and deletes orphaned files. An orphan arises when a deposed leader finishes a file
 * after its successor has deleted the record. Orphans are recognized by name, and only in the storage `local`, because
 * other directories may also hold another database's files. The files are listed before the store catches up, so the
 * store has a record for each one unless the leader has deleted it. */
static enum kl_rc scan_store(struct full_scan *s, struct kl_object_store *local, struct kl_err *err) {
    struct kl_engine *e = s->repair->engine;
    struct kl_err ignored;
    if (kl__is_local_directory(e, "local")) {
        (void)kl_object_store_list(local, "", &(struct kl_object_store_visitor){add_candidate, s},
            &(struct kl_deadline){0, &e->stopping}, &ignored);
    }
    KL_TRY(kl__wait_current(e, err));
    s->snap = kl_snapshot_take(e->options.store);
    enum kl_rc rc = scan_records(s, err);
    kl_snapshot_release(e->options.store, s->snap);
    KL_TRY(rc);

    /* In a shared directory, a file that this store does not reference may belong to another group or database. */
    const char *url = e->options.sharding.local_url;
    bool is_private = (url == NULL || url[0] == '\0') && !kl__has_other_groups(e);
    if (!e->stopping && is_private) {
        remove_orphans(s, local);
    }
    return KL_OK;
}

/* Runs a full scan and schedules the next one. If the scan could not start, for example without a leader, it is retried
 * shortly. */
static void run_full_scan(struct kl__repair *r) {
    struct kl_engine *e = r->engine;
    struct kl_cat *cat = kl_catalog_acquire(e->options.catalog);
    const struct kl_storage *storage = kl_cat_storage(cat, KL_S("local"));
    struct full_scan s = {.repair = r, .since_us = storage != NULL ? storage->created_us : INT64_MAX};
    const struct kl_map_entry *en;
    struct kl__open_storage *local;
    struct kl_err err;
    kl_cat_release(cat);
    kl_err_clear(&err);
    enum kl_rc rc = kl__wait_current(e, &err); /* check for a leader first, which is cheaper than listing the files */
    if (rc == KL_OK) {
        rc = kl__archive_open(e, "local", &local, &err);
    }
    if (rc == KL_OK) {
        rc = scan_store(&s, kl__archive_blob(local), &err);
        kl__archive_close(e, local);
    }
    for (size_t it = 0; (en = kl_map_next(&s.orphans, &it)) != NULL;) {
        free(en->value);
    }
    kl_map_deinit(&s.orphans);
    r->scan_ns = kl__deadline_in(s.snap != NULL ? SCAN_MS : POLL_MS);
    if (s.snap != NULL && rc != KL_OK) {
        kl_log_warn(TARGET, "the scan for missing files failed, so some may remain undetected: %s", err.msg);
    }
    pthread_mutex_lock(&r->lock);
    e->replication.files_missing = s.snap != NULL ? (int64_t)r->pending.count : e->replication.files_missing;
    pthread_mutex_unlock(&r->lock);
}

/* ---- the thread ---- */

/* Checks whether a node has become reachable. If so, makes all queued records due for a retry, and triggers the fetch
 * of missing user export files and the removal of files that are scheduled for deletion. */
static void check_members(struct kl__repair *r) {
    struct kl_engine *e = r->engine;
    const struct kl_map_entry *en;
    struct kl__peers p;
    kl__peers_status(e, &p);
    if ((p.present & ~r->present) != 0) {
        pthread_mutex_lock(&r->lock);
        for (size_t it = 0; (en = kl_map_next(&r->pending, &it)) != NULL;) {
            ((struct pending_record *)en->value)->due_ns = 0;
        }
        pthread_mutex_unlock(&r->lock);
        r->exports_ns = 0;
        kl__timer_run_now(e, kl__garbage_tick);
    }
    r->present = p.present;
}

/* Waits up to POLL_MS for new records. Requests a full scan if the queue had overflowed and is now less than half
 * full. */
static void wait_for_work(struct kl__repair *r) {
    struct timespec at;
    clock_gettime(CLOCK_MONOTONIC, &at);
    at.tv_nsec += POLL_MS * 1000000;
    at.tv_sec += at.tv_nsec / 1000000000;
    at.tv_nsec %= 1000000000;
    pthread_mutex_lock(&r->lock);
    if (!r->should_wake) {
        pthread_cond_timedwait(&r->wakeup, &r->lock, &at);
    }
    if (r->overflowed && r->pending.count < PENDING_MAX / 2) {
        r->overflowed = false;
        r->scan_ns = 0;
    }
    r->should_wake = false;
    pthread_mutex_unlock(&r->lock);
}

/* The repair thread's main loop, which runs until the engine stops. */
static void *run_repair(void *arg) {
    struct kl__repair *r = arg;
    struct kl_engine *e = r->engine;
    kl_thread_name("repair");
    while (!e->stopping) {
        check_members(r);
        if (kl_clock_mono_ns() >= r->scan_ns) {
            run_full_scan(r);
        }
        if (kl_raft_is_sidelined(e->cluster)) { /* the leader offers no exports meanwhile */
            r->exports_ns = kl__deadline_in(RETRY_MS);
        } else if (kl_clock_mono_ns() >= r->exports_ns) {
            r->exports_ns = kl__deadline_in(kl__exports_fetch(e, KL_SLICE_NONE) ? SCAN_MS : RETRY_MS);
        }
        if (!fetch_due(r)) {
            wait_for_work(r);
        }
    }
    return NULL;
}

struct kl__repair *kl__repair_start(struct kl_engine *e) {
    struct kl__repair *r = kl_xcalloc(1, sizeof(*r));
    pthread_condattr_t monotonic;
    r->engine = e;
    e->replication.files_missing = -1;
    kl_arena_init(&r->arena, RECORD_BYTES);
    pthread_mutex_init(&r->lock, NULL);
    pthread_condattr_init(&monotonic);
    pthread_condattr_setclock(&monotonic, CLOCK_MONOTONIC);
    pthread_cond_init(&r->wakeup, &monotonic);
    pthread_condattr_destroy(&monotonic);
    kl__peers_serve(e);
    kl__replicas_serve(e);
    KL_MUST(kl_thread_start(&r->thread, run_repair, r) == 0);
    return r;
}

void kl__repair_stop(struct kl__repair *r) {
    if (r != NULL && !r->stopped) {
        r->stopped = true;
        pthread_mutex_lock(&r->lock);
        r->should_wake = true;
        pthread_cond_signal(&r->wakeup);
        pthread_mutex_unlock(&r->lock);
        pthread_join(r->thread, NULL);
    }
}

void kl__repair_free(struct kl__repair *r) {
    const struct kl_map_entry *en;
    if (r == NULL) {
        return;
    }
    for (size_t it = 0; (en = kl_map_next(&r->pending, &it)) != NULL;) {
        free(en->value);
    }
    kl_map_deinit(&r->pending);
    kl_arena_deinit(&r->arena);
    pthread_cond_destroy(&r->wakeup);
    pthread_mutex_destroy(&r->lock);
    free(r);
}

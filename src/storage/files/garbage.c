/* Garbage collection of files that no segment references. A file gets a garbage record no later than the commit that
 * removes its segment, and is deleted once no snapshot can read it. A file from a flush or a compaction also gets one
 * before it is moved to its storage, and the commit that references the file deletes that record. As a result, a crash
 * leaves no orphaned segment files.
 *
 * A sweep (clear_garbage) lists the garbage records, and then notes the store's position. Every snapshot from that
 * position on includes the commits that wrote those records, so it has no segment record for the files. The sweep
 * therefore waits only for older snapshots. A listed file can also gain a reference, for example because it was still
 * being written, so remove_claimed reads its garbage record again.
 *
 * In a cluster, the leader collects garbage for all nodes (replicas.h). It also waits for their snapshots, unless a
 * node lags far behind or has long been unresponsive. It keeps the record until every node has removed its replica, so
 * a node that was offline receives the removal when it returns, regardless of how it caught up.
 *
 *   Key:    KL_META_GARBAGE u8 | shard u16 be | hash of the value u64
 *   Value:  version u8 (1) | storage id, 0 | path, 0 */
#include "storage/files/garbage.h"
#include "kv/scrub.h"
#include "storage/files/copied_directory.h"
#include "storage/files/pinned_paths.h"
#include "storage/files/replicas.h"
#include "storage/rpc/group_requests.h"
#include "storage/writer/feed.h"
#include "storage/writer/replicate.h"

#include <time.h>
#include <xxhash.h>

#define TARGET "storage"
#define KEY_BYTES 11
#define POLL_MS 10
#define REMOVE_MS 10000 /* timeout for removing one file */
/* Maximum number of removed files that are remembered until an offline node removes its replica too. */
#define REMOVED_MAX 1000000
#define LIST_BYTES ((size_t)64 << 20)

struct record {
    char key[KEY_BYTES];
    struct kl_buf value;
};

static void make_record(const struct kl__shard *s, const char *storage_id, const char *path, struct record *ret) {
    *ret = (struct record){.key = {KL_META_GARBAGE, (char)(s->id >> 8), (char)s->id}};
    kl_buf_u8(&ret->value, 1);
    kl_buf_append(&ret->value, storage_id, strlen(storage_id) + 1);
    kl_buf_append(&ret->value, path, strlen(path) + 1);
    uint64_t hash = XXH3_64bits(ret->value.data, ret->value.len);
    memcpy(ret->key + 3, &hash, 8);
}

/* Forgets when a garbage record was listed, because the record is being replaced or deleted. */
static void forget_listing(struct kl__cold *c, struct kl_slice key) {
    pthread_mutex_lock(&c->removed_lock);
    kl_map_del(&c->listed, key);
    pthread_mutex_unlock(&c->removed_lock);
}

void kl__garbage_put(struct kl__writer *w, struct kl__shard *s, const char *storage_id, const char *path) {
    struct record r;
    make_record(s, storage_id, path, &r);
    forget_listing(w->engine->archive.cold, kl_slice(r.key, sizeof(r.key)));
    kl_batch_put(s->batch, KL_CF_META, kl_slice(r.key, sizeof(r.key)), kl_buf_view(&r.value));
    kl_buf_deinit(&r.value);
}

void kl__garbage_drop(struct kl__writer *w, struct kl__shard *s, const char *storage_id, const char *path) {
    struct record r;
    make_record(s, storage_id, path, &r);
    forget_listing(w->engine->archive.cold, kl_slice(r.key, sizeof(r.key)));
    kl_batch_del(s->batch, KL_CF_META, kl_slice(r.key, sizeof(r.key)));
    kl_buf_deinit(&r.value);
}

/* ---- segment files ---- */

/* Returns true if `path` is in the same directory as the file `other`, and not in a subdirectory. */
static bool is_same_dir(const char *path, const char *other) {
    const char *name = strrchr(other, '/');
    size_t dir_len = name != NULL ? (size_t)(name + 1 - other) : 0;
    return strncmp(path, other, dir_len) == 0 && strchr(path + dir_len, '/') == NULL;
}

bool kl__segments_share_dir(const struct kl_segment *a, const struct kl_segment *b) {
    return strcmp(a->storage_id, b->storage_id) == 0 && is_same_dir(a->path, b->path);
}

/* Returns true if a remaining segment has its file in the same directory as the segment `of`. Also returns true if a
 * segment record cannot be read. Encrypted segments do not keep the manifest of a plaintext one. */
static bool dir_is_in_use(
    struct kl__writer *w, struct kl__shard *s, const struct kl__garbage_segments *g, const struct kl_segment *of) {
    struct kl_key prefix;
    bool found = false;
    kl_key_scope(&prefix, &g->scope);
    struct kl_iter_options o = {.cf = KL_CF_SEG, .prefix = kl_key_view(&prefix)};
    struct kl_iter *it = kl_batch_iter(s->batch, &o);
    for (kl_iter_seek_first(it); !found && kl_iter_valid(it); kl_iter_next(it)) {
        struct kl_arena_mark mark = kl_arena_mark(&w->scratch);
        struct kl_slice rest;
        struct kl_scope scope;
        struct kl_segment x;
        uint32_t table;
        bool known = kl_key_parse(kl_iter_key(it), &scope, &table, &rest) == KL_OK;
        if (!(known && table == g->dropped_table) && !kl_slice_eq(kl_iter_value(it), KL__NO_SEGMENT)) {
            found = kl_segment_decode(kl_iter_value(it), kl_key_row_seq(kl_iter_key(it)), &w->scratch, &x) != KL_OK ||
                    (x.header.len == of->header.len && kl__segments_share_dir(&x, of));
        }
        kl_arena_rewind(&w->scratch, mark);
    }
    struct kl_err ignored;
    return kl_iter_end(it, KL_OK, &ignored) != KL_OK || found;
}

void kl__garbage_segments(struct kl__writer *w, struct kl__shard *s, const struct kl__garbage_segments *g) {
    char manifest[KL_OBJECT_STORE_PATH_MAX + sizeof(KL__MANIFEST)];
    const struct kl_segment *last = NULL;
    for (size_t i = 0; i < g->n; i++) {
        const struct kl_segment *x = &g->list[i];
        if (x->rows == 0) {
            continue;
        }
        kl__garbage_put(w, s, x->storage_id, x->path);
        if ((last == NULL || !kl__segments_share_dir(x, last)) && !dir_is_in_use(w, s, g, x)) {
            kl__manifest_path(x->path, manifest);
            kl__garbage_put(w, s, x->storage_id, manifest);
        }
        last = x;
    }
}

/* ---- removing files ---- */

struct file {
    struct file *next;
    struct kl_slice key;
    const char *storage_id, *path;
};

/* Parses a garbage record into strings that point into `value`. Returns false if the record is corrupt. */
static bool read_value(struct kl_slice value, struct file *ret) {
    const char *end =
        value.len > 2 && value.ptr[value.len - 1] == '\0' ? memchr(value.ptr + 1, '\0', value.len - 2) : NULL;
    if (end != NULL) {
        ret->storage_id = value.ptr + 1;
        ret->path = end + 1;
    }
    return end != NULL;
}

enum kl_rc kl__garbage_each_at(
    struct kl_engine *e, struct kl_snapshot *snap, kl__visit_file *visit, void *ctx, struct kl_err *err) {
    struct kl_iter *it = kl_record_iter(e->options.store, KL_META_GARBAGE, snap);
    for (kl_iter_seek_first(it); kl_iter_valid(it); kl_iter_next(it)) {
        struct file f;
        if (read_value(kl_iter_value(it), &f)) {
            visit(ctx, f.storage_id, f.path);
        }
    }
    return kl_iter_end(it, KL_OK, err);
}

enum kl_rc kl__garbage_each(struct kl_engine *e, kl__visit_file *visit, void *ctx, struct kl_err *err) {
    return kl__garbage_each_at(e, NULL, visit, ctx, err);
}

struct sweep {
    struct kl_engine *engine;
    int64_t begun_ns;
    const char *storage_id;   /* storage to sweep, or NULL for all storages */
    bool wait;                /* wait for a path that another thread is writing or removing, instead of skipping it */
    const _Atomic bool *stop; /* if not NULL, the sweep waits for trusted snapshots until this flag is set */
    struct kl__peers peers;   /* the other nodes; empty outside a cluster */
    bool incomplete; /* some garbage record was kept because a node has not yet removed its replica of the file */
};

/* Returns true if all online nodes have removed the file, so that it only waits for offline nodes. The sweep skips such
 * files instead of removing them repeatedly. */
static bool waits_for_offline_node(const struct sweep *s, struct kl_slice key) {
    struct kl__cold *c = s->engine->archive.cold;
    if (s->peers.all_present) {
        return false;
    }
    pthread_mutex_lock(&c->removed_lock);
    uint64_t noted = (uintptr_t)kl_map_get(&c->removed, key);
    pthread_mutex_unlock(&c->removed_lock);
    return noted != 0 && (s->peers.present & ~noted) == 0;
}

/* Records the bitmask `done` of the nodes that have removed the file. Returns true if all nodes have removed it. */
static bool record_removal(struct sweep *s, struct kl_slice key, uint64_t done) {
    struct kl__cold *c = s->engine->archive.cold;
    bool all = s->peers.all_present && done == s->peers.present;
    pthread_mutex_lock(&c->removed_lock);
    if (all) {
        kl_map_del(&c->removed, key);
    } else if (c->removed.count < REMOVED_MAX) {
        kl_map_put(&c->removed, key, (void *)(uintptr_t)(done | KL__SELF_BIT));
    }
    pthread_mutex_unlock(&c->removed_lock);
    s->incomplete = s->incomplete || !all;
    return all;
}

/* Returns true if the original of this data directory may still read the storage's files. */
static bool is_shared_with_original(struct kl_engine *e, const char *storage_id) {
    kl_auto_cat *cat = kl_catalog_acquire(e->options.catalog);
    const struct kl_storage *s = kl_cat_storage(cat, kl_slice_str(storage_id));
    return s != NULL && kl__copied_shares(e, KL__INHERITED_STORAGE, kl_slice_str(kl__storage_base(e, s)));
}

/* Builds, in the arena, the list of garbage files that this sweep should remove. */
static enum kl_rc list_files(struct sweep *s, struct kl_arena *arena, struct file **ret, struct kl_err *err) {
    struct kl_iter *it = kl_record_iter(s->engine->options.store, KL_META_GARBAGE, NULL);
    const bool is_copy = kl__copied_origin(s->engine, NULL).id != 0;
    *ret = NULL;
    for (kl_iter_seek_first(it); kl_iter_valid(it); kl_iter_next(it)) {
        struct file seen;
        if (!read_value(kl_iter_value(it), &seen) ||
            (s->storage_id != NULL && strcmp(s->storage_id, seen.storage_id) != 0)) {
            continue;
        }
        if (!kl__serves_shard(s->engine, kl_placement(KL_CF_META, kl_iter_key(it)).shard) ||
            kl__archive_is_pinned(s->engine, kl_slice_str(seen.path)) ||
            (is_copy && is_shared_with_original(s->engine, seen.storage_id))) {
            continue;
        }
        if (waits_for_offline_node(s, kl_iter_key(it))) {
            s->incomplete = true;
            continue;
        }
        struct file *f = KL_ARENA_NEW(arena, struct file);
        struct kl_slice key = kl_arena_dup(arena, kl_iter_key(it));
        if (f == NULL || key.ptr == NULL || !read_value(kl_arena_dup(arena, kl_iter_value(it)), f)) {
            break; /* the arena is full; a later sweep handles the remaining files */
        }
        f->key = key;
        f->next = *ret;
        *ret = f;
    }
    return kl_iter_end(it, KL_OK, err);
}

struct delete_record {
    struct kl__awaited awaited;
    struct kl_slice key;
};

static enum kl_rc apply_delete_record(struct kl__cmd *c, struct kl__writer *w, struct kl__shard *s) {
    struct kl_slice key = KL_CONTAINER_OF(c, struct delete_record, awaited.cmd)->key;
    forget_listing(w->engine->archive.cold, key);
    kl_batch_del(s->batch, KL_CF_META, key);
    return KL_OK;
}

/* Removes a file on all nodes and then deletes its garbage record. The caller has the exclusive right to the path
 * (kl__archive_claim). The record is checked again first, because a file that was being written when the sweep listed
 * it may now belong to a segment. */
static enum kl_rc remove_claimed(struct sweep *s, const struct file *f, struct kl_err *err) {
    struct kl_engine *e = s->engine;
    const struct kl_deadline until = {
        .deadline_ns = kl_clock_mono_ns() + REMOVE_MS * 1000000ll, .cancelled = &e->stopping};
    struct kl__open_storage *o;
    struct kl_pinned record;

    /* Check leadership before reading the record: on a follower, a commit that references the file may not have been
     * applied yet. */
    if (e->follows) {
        KL_TRY(kl__fail_not_leader(e, err));
    }
    enum kl_rc rc = kl_kv_get(e->options.store, NULL, KL_CF_META, f->key, &record, err);
    if (rc != KL_OK) {
        return kl_ignore_missing(rc);
    }
    kl_pinned_release(&record);

    uint16_t shard = kl_placement(KL_CF_META, f->key).shard;
    if (!kl__serves_shard(e, shard) || kl__shard_arrived_since(e, shard, s->begun_ns)) {
        return KL_OK; /* the record may be from an incomplete copy, or another group may read the file */
    }
    if (kl_kv_failed(e->options.store)) { /* the outcome of the last commit is unknown, and it may reference the file */
        return kl_fail(err, KL_E_IO, "the database is read-only");
    }

    KL_TRY(kl_fault_check("garbage.remove", err));
    rc = kl__archive_open(e, f->storage_id, &o, err);
    if (rc == KL_OK) {
        rc = kl_object_store_delete(kl__archive_blob(o), f->path, &until, err);
        kl__archive_close(e, o);
        kl__archive_drop_copy(e, f->storage_id, f->path);
    }
    if (rc == KL_E_TIMEOUT) {
        return KL_E_IO; /* to the callers, KL_E_TIMEOUT means that a reader still uses the file */
    }
    if (kl_ignore_missing(rc) != KL_OK) {
        /* KL_E_NOT_FOUND means that the storage was dropped, so its files cannot be removed */
        return rc;
    }
    if (rc == KL_OK && e->cluster != NULL &&
        !record_removal(s, f->key, kl__replicas_remove(e, &s->peers, f->storage_id, f->path))) {
        return KL_OK;
    }

    /* The record is deleted last, so that after a crash the next sweep repeats the removal. */
    KL_TRY(kl_fault_check("garbage.forget", err));
    struct delete_record x = {.key = f->key};
    kl__awaited_init(
        &x.awaited, e, (uint16_t)((uint8_t)f->key.ptr[1] << 8 | (uint8_t)f->key.ptr[2]), apply_delete_record);
    return kl__awaited_end(&x.awaited, kl__cmd_post(&x.awaited.cmd), err);
}

static enum kl_rc remove_file(struct sweep *s, const struct file *f, struct kl_err *err) {
    if (!kl__archive_claim(s->engine, f->storage_id, f->path, s->wait)) {
        return KL_OK;
    }
    enum kl_rc rc = remove_claimed(s, f, err);
    kl__archive_release(s->engine, f->storage_id, f->path);
    return rc;
}

/* Removes the listed files and returns the first error. After a failure, the remaining files of that storage are
 * skipped in this sweep. */
static enum kl_rc remove_files(struct sweep *s, struct file *files, struct kl_err *err) {
    enum kl_rc rc = KL_OK;
    for (struct file *f = files; f != NULL; f = f->next) {
        struct kl_err file_err;
        kl_err_clear(&file_err);
        if (f->storage_id == NULL) {
            continue;
        }
        enum kl_rc file_rc = s->engine->stopping ? KL_E_SHUTTING_DOWN : remove_file(s, f, &file_err);
        if (file_rc == KL_OK) {
            continue;
        }
        if (rc == KL_OK) {
            rc = file_rc;
            *err = file_err;
        }
        for (struct file *other = f->next; other != NULL; other = other->next) {
            bool same = other->storage_id != NULL && strcmp(other->storage_id, f->storage_id) == 0;
            other->storage_id = same ? NULL : other->storage_id;
        }
    }
    return rc;
}

/* Returns those of the files that no snapshot can read, because an earlier sweep listed them before the oldest snapshot
 * was taken. Records the position `listed` for the new ones. Without this, overlapping long transactions would prevent
 * the removal of any file. */
static struct file *select_unreadable(struct kl_engine *e, struct file *files, uint64_t listed) {
    struct kl__cold *c = e->archive.cold;
    uint64_t oldest = kl_kv_oldest_snapshot(e->options.store);
    struct file *unreadable = NULL;
    pthread_mutex_lock(&c->removed_lock);
    if (c->listed_first_id != e->first_id) { /* another leader may have replaced the records */
        kl_map_clear(&c->listed);
        c->listed_first_id = e->first_id;
    }

    for (struct file *f = files, *next; f != NULL; f = next) {
        uint64_t first = (uintptr_t)kl_map_get(&c->listed, f->key);
        next = f->next;
        if (first != 0 && first <= oldest) {
            f->next = unreadable;
            unreadable = f;
        } else if (first == 0 && c->listed.count < REMOVED_MAX) {
            kl_map_put(&c->listed, f->key, (void *)(uintptr_t)listed);
        }
    }
    pthread_mutex_unlock(&c->removed_lock);
    return unreadable;
}

/* Returns true if another group may read the file, because it belongs to a SHARED table or to a moved shard. */
static bool has_remote_readers(struct kl_engine *e, const struct file *f) {
    const struct kl_placement p = kl_placement(KL_CF_META, f->key);
    return p.kind != KL_PLACED_SHARD ||
           (kl__shard_placement(e, p.shard).epoch > 0 &&
               e->sharding->shards[p.shard].acquired_ns >= e->sharding->readers_checked_ns);
}

/* Waits until the other groups no longer read the files. Any of them may be a former owner of a shard. */
static enum kl_rc wait_for_groups(
    struct kl_engine *e, const struct file *files, int64_t timeout_ms, struct kl_err *err) {
    while (files != NULL && !has_remote_readers(e, files)) {
        files = files->next;
    }
    if (files == NULL) {
        return KL_OK;
    }

    int64_t now_ns = kl_clock_mono_ns();
    struct kl__feed_position at;
    KL_TRY(kl__feed_position_at(e, NULL, &at, err));
    for (uint16_t group = 0; group < KL_RAFT_GROUPS_MAX; group++) {
        if (group != kl__own_group(e) && kl__raft_group(e, group).state > KL__GROUP_JOINING) {
            KL_TRY(kl__group_wait_for_readers(e, group, at.position, timeout_ms, err));
        }
    }
    e->sharding->readers_checked_ns = now_ns;
    return KL_OK;
}

/* Waits until this node has no snapshot from before the position `listed`. If the sweep need not remove every file, and
 * some are already unreadable, reduces *files to those instead. */
static enum kl_rc wait_for_snapshots(
    const struct sweep *s, uint64_t listed, int64_t timeout_ms, struct file **files, struct kl_err *err) {
    struct kl_engine *e = s->engine;
    if (kl_kv_oldest_snapshot(e->options.store) >= listed) {
        return KL_OK;
    }

    if (s->stop != NULL) {
        kl_kv_recall_untrusted(e->options.store);
        timeout_ms += e->options.snapshot_max_age_ms;
    } else if (s->wait) {
        kl_kv_recall_snapshots(e->options.store);
    } else {
        struct file *unreadable = select_unreadable(e, *files, listed);
        if (unreadable != NULL) {
            *files = unreadable;
            return KL_OK;
        }
    }

    for (int64_t waited = 0; waited < timeout_ms && !e->stopping; waited += POLL_MS) {
        KL_TRY(kl_deadline_check(&(struct kl_deadline){.cancelled = s->stop}, err));
        nanosleep(&(struct timespec){.tv_nsec = POLL_MS * 1000000}, NULL);
        if (kl_kv_oldest_snapshot(e->options.store) >= listed) {
            return KL_OK;
        }
    }
    return kl_fail(err, KL_E_TIMEOUT, "timed out waiting for queries that still read obsolete files");
}

/* Lists the garbage files of one storage, or of all if storage_id is NULL. Then waits until no node has a snapshot that
 * could read them, and removes them. */
static enum kl_rc clear_garbage(struct kl_engine *e, const char *storage_id, int64_t timeout_ms, bool wait,
    const _Atomic bool *stop, struct kl_err *err) {
    struct sweep s = {.engine = e,
        .begun_ns = kl_clock_mono_ns(),
        .storage_id = storage_id,
        .wait = wait,
        .stop = stop,
        .peers.all_present = true};
    if (e->cluster != NULL) {
        kl__peers_status(e, &s.peers);
    }
    kl_auto_arena arena;
    kl_arena_init(&arena, LIST_BYTES);
    struct file *files;
    KL_TRY(list_files(&s, &arena, &files, err));

    if (files != NULL) {
        /* Both positions are read after the listing, so that they cover the commit of every listed record. Other nodes
         * have their own store positions, so they are given the Raft index. */
        uint64_t listed = kl_kv_last_position(e->options.store);
        uint64_t index = e->cluster != NULL ? kl__stored_index(e) : 0;
        KL_TRY(wait_for_snapshots(&s, listed, timeout_ms, &files, err));
        KL_TRY(kl__replicas_wait_for_readers(e, index, timeout_ms, err));
        if (kl__has_other_groups(e)) {
            KL_TRY(wait_for_groups(e, files, timeout_ms, err));
        }
        KL_TRY(remove_files(&s, files, err));
    }

    if (s.incomplete) {
        return kl_fail(err, KL_E_CLUSTER_UNAVAILABLE, "another node has not yet removed its obsolete files");
    }
    return KL_OK;
}

enum kl_rc kl__garbage_clear(struct kl_engine *e, const char *storage_id, int64_t timeout_ms, struct kl_err *err) {
    return clear_garbage(e, storage_id, timeout_ms, true, NULL, err);
}

enum kl_rc kl__garbage_clear_after_snapshots(
    struct kl_engine *e, const char *storage_id, int64_t timeout_ms, const _Atomic bool *stop, struct kl_err *err) {
    return clear_garbage(e, storage_id, timeout_ms, true, stop, err);
}

void kl__garbage_sweep(struct kl_engine *e, int64_t timeout_ms) {
    struct kl_err err;
    kl_err_clear(&err);
    enum kl_rc rc = clear_garbage(e, NULL, timeout_ms, false, NULL, &err);
    if (rc != KL_OK && rc != KL_E_TIMEOUT && rc != KL_E_CLUSTER_UNAVAILABLE && !e->stopping) {
        kl_log_warn(TARGET, "could not remove obsolete files: %s", err.msg);
    }
}

void kl__garbage_tick(struct kl_engine *e) { kl__garbage_sweep(e, 0); }

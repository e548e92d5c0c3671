/* Removes the files on the garbage list (garbage.c).
 *
 * A sweep lists the garbage records, and then notes the store's position. Every snapshot from that
 * position on includes the commits that wrote those records, so it has no segment record for the files. The sweep
 * therefore waits only for older snapshots. A listed file can also gain a reference, for example because it was still
 * being written, so remove_claimed reads its garbage record again.
 *
 * In a cluster, the leader collects garbage for all nodes (replicas.h). It also waits for their snapshots, unless a
 * node lags far behind or has long been unresponsive. It keeps the record until every node has removed its replica, so
 * a node that was offline receives the removal when it returns, regardless of how it caught up. */
#include "base/format.h"
#include "kv/scrub.h"
#include "storage/files/copied_directory.h"
#include "storage/files/file_cache.h"
#include "storage/files/file_remnants.h"
#include "storage/files/garbage_internal.h"
#include "storage/files/pinned_paths.h"
#include "storage/files/replicas.h"
#include "storage/files/storage_token.h"
#include "storage/files/user_paths.h"
#include "storage/rpc/group_requests.h"
#include "storage/rpc/owner_key.h"
#include "storage/writer/feed.h"
#include "storage/writer/replicate.h"
#include "storage/writer/scrubs.h"
#include "storage/writer/timers.h"

#include <stdio.h>
#include <stdlib.h>
#include <time.h>

#define TARGET "storage"
#define POLL_MS 10
#define REMOVE_MS 10000 /* timeout for removing one file */
#define READERS_MS 1000 /* how long the background sweep waits for queries */
/* Maximum number of removed files that are remembered until an offline node removes its replica too. */
#define REMOVED_MAX 1000000
#define LIST_BYTES ((size_t)64 << 20)
/* Maximum number of files of one storage in a pass, so that a failing storage cannot fill the list. */
#define LIST_FILES 5000
#define FAILURES_MAX 10           /* consecutive failures after which the background sweep skips a storage */
#define CATCH_UP_MS (3600 * 1000) /* the interval of the regular background sweep */
#define DAY_S 86400
#define UNLISTED_S (30 * DAY_S) /* how long the sweep retries a file whose versions it may not list */

/* The progress of a pass in one storage. */
struct storage {
    uint64_t n_listed;
    unsigned n_failures; /* consecutive ones */
    bool is_checked, is_renewed;
    bool must_wait;      /* the token allows no background deletions yet */
    bool hides_versions; /* the bucket does not list them */
    struct kl__garbage_backlog backlog;
};

struct file {
    struct file *next;
    struct kl_slice key;
    struct kl__garbage record;
    struct storage *storage;
};

enum sweep_kind {
    PROMPT,     /* removes the files that have no grace period */
    BACKGROUND, /* also those whose grace period has ended, and old versions that earlier sweeps have left */
    CLEAR,      /* removes all files, and waits for a path that another thread is writing or removing */
    VERSIONS,   /* retries only the old versions that earlier sweeps have left, even if that is not due */
};

struct sweep {
    struct kl_engine *engine;
    enum sweep_kind kind;
    int64_t timeout_ms;
    int64_t begun_ns;
    const char *storage_id;   /* storage to sweep, or NULL for all storages */
    const _Atomic bool *stop; /* if not NULL, the sweep waits for trusted snapshots until this flag is set */
    /* If not NULL, the ids and aliases of the only user whose files lose their grace period. */
    const struct kl_map *user_names;
    struct kl__peers peers; /* the other nodes; empty outside a cluster */
    bool incomplete;    /* some garbage record was kept because a node has not yet removed its replica of the file */
    bool is_truncated;  /* the pass has not listed all files */
    uint64_t n_removed; /* in this pass */
    struct kl_map storages; /* storage id -> owned struct storage, for this pass */
};

static struct storage *storage_of(struct sweep *s, const char *id) {
    struct storage *x = kl_map_get(&s->storages, kl_slice_str(id));
    if (x == NULL) {
        x = kl_xcalloc(1, sizeof(*x));
        x->backlog.since_s = kl_clock_wall_ms() / 1000;
        kl_map_put(&s->storages, kl_slice_str(id), x);
    }
    return x;
}

static void free_storages(struct sweep *s) {
    const struct kl_map_entry *entry;
    for (size_t at = 0; (entry = kl_map_next(&s->storages, &at)) != NULL;) {
        free(entry->value);
    }
    kl_map_deinit(&s->storages);
    s->storages = (struct kl_map){0};
}

static void set_reason(struct storage *x, const char *reason) {
    snprintf(x->backlog.reason, sizeof(x->backlog.reason), "%s", reason);
}

#define VERSIONS_REMAIN "Object Lock or a missing permission prevents listing or deleting the bucket's old versions"
#define NODE_IS_OFFLINE "another node has not yet removed its obsolete files"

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

/* Returns true if the record's grace period has ended, or if it is so long that the clock must have been wrong. */
static bool has_passed(int64_t time_s) {
    int64_t left_s = time_s - kl_clock_wall_ms() / 1000;
    return left_s <= 0 || left_s > 7 * DAY_S;
}

/* Returns true if the path may be in a directory of one of the names. */
static bool has_name(const char *path, const struct kl_map *names) {
    const struct kl_map_entry *name;
    bool found = false;
    for (size_t at = 0; !found && (name = kl_map_next(names, &at)) != NULL;) {
        kl_auto_buf spelled = {0};
        kl__user_path_put(kl_slice(name->key, name->key_len), KL__SPELLING_BARE, &spelled);
        found = spelled.failed || memmem(path, strlen(path), spelled.data, spelled.len) != NULL;
    }
    return found;
}

static bool is_for_sweep(const struct sweep *s, struct kl_slice key, const struct kl__garbage *g) {
    if (s->kind == VERSIONS) {
        return g->is_deleted;
    }
    if (s->kind != CLEAR) {
        return has_passed(g->due_s);
    }
    return !g->is_deleted &&
           (s->user_names == NULL || g->due_s == 0 || kl_placement(KL_CF_META, key).kind != KL_PLACED_SHARD ||
               has_name(g->path, s->user_names));
}

/* Counts a record in its storage's backlog if it is due, and returns true if this pass should remove its file. */
static bool is_selected(struct sweep *s, struct kl_slice key, const struct kl__garbage *g, bool is_copy) {
    struct kl_engine *e = s->engine;
    if ((s->storage_id != NULL && strcmp(s->storage_id, g->storage_id) != 0) || !is_for_sweep(s, key, g) ||
        !kl__serves_shard(e, kl_placement(KL_CF_META, key).shard) || kl__archive_is_pinned(e, kl_slice_str(g->path)) ||
        (is_copy && is_shared_with_original(e, g->storage_id))) {
        return false;
    }

    struct storage *x = storage_of(s, g->storage_id);
    x->backlog.n_files++;
    x->backlog.since_s = g->due_s != 0 ? KL_MIN(x->backlog.since_s, g->due_s) : x->backlog.since_s;
    if (g->is_deleted && s->kind != VERSIONS && !has_passed(g->next_s)) {
        set_reason(x, VERSIONS_REMAIN);
        return false;
    }
    if (!g->is_deleted && waits_for_offline_node(s, key)) {
        set_reason(x, NODE_IS_OFFLINE);
        s->incomplete = true;
        return false;
    }
    s->is_truncated |= x->n_listed == LIST_FILES;
    return x->n_listed < LIST_FILES;
}

/* Builds, in the arena, the list of garbage files that this pass should remove. */
static enum kl_rc list_files(struct sweep *s, struct kl_arena *arena, struct file **ret, struct kl_err *err) {
    struct kl_iter *it = kl_record_iter(s->engine->options.store, KL_META_GARBAGE, NULL);
    const bool is_copy = kl__copied_origin(s->engine, NULL).id != 0;
    *ret = NULL;
    for (kl_iter_seek_first(it); kl_iter_valid(it);) {
        struct kl__garbage seen;
        const struct kl_slice key = kl_iter_key(it);
        const bool is_garbage = kl__garbage_decode(key, kl_iter_value(it), &seen);
        if (is_garbage && s->kind == PROMPT && key.len > KL__GARBAGE_KEY_BYTES) {
            unsigned next_shard = ((uint8_t)key.ptr[1] << 8 | (uint8_t)key.ptr[2]) + 1;
            kl_iter_seek(it, kl_slice((const char[]){KL_META_GARBAGE, (char)(next_shard >> 8), (char)next_shard}, 3));
            continue;
        }
        if (is_garbage && is_selected(s, key, &seen, is_copy)) {
            struct file *f = KL_ARENA_NEW(arena, struct file);
            const struct kl_slice own_key = kl_arena_dup(arena, key), value = kl_arena_dup(arena, kl_iter_value(it));
            if (f == NULL || own_key.ptr == NULL || value.ptr == NULL) {
                s->is_truncated = true;
                break;
            }
            *f = (struct file){.next = *ret, .key = own_key, .storage = storage_of(s, seen.storage_id)};
            KL_MUST(kl__garbage_decode(own_key, value, &f->record));
            f->storage->n_listed++;
            *ret = f;
        }
        kl_iter_next(it);
    }
    return kl_iter_end(it, KL_OK, err);
}

/* ---- removing files ---- */

struct completion {
    struct kl__awaited awaited;
    const struct file *file;
    bool has_versions;
};

/* Schedules a scrub for the record of an upload, whose path has the name that its user has given it. The record can
 * outlast the scrub for its row, for example while a node is offline. Otherwise, both are the same scrub. */
static void scrub_upload_name(struct kl__writer *w, const struct kl__shard *s, const struct kl__garbage *g) {
    const char *slash = strrchr(g->path, '/'), *name = slash != NULL ? slash + 1 : g->path;
    const size_t id_digits = strspn(name, "0123456789");
    if (id_digits > 0 && name[id_digits] == '-') {
        const int64_t due_s = g->due_s != 0 ? g->due_s : kl_clock_wall_ms() / 1000;
        const struct kl__due_key scrub = kl__scrub_due_key(s->id, kl__scrub_time_s(NULL, due_s - KL__GARBAGE_GRACE_S));
        kl__due_put(w->engine, &scrub);
    }
}

/* Deletes a file's record. If old versions remain, replaces it with one that retries them the next day. */
static enum kl_rc apply_completion(struct kl__cmd *c, struct kl__writer *w, struct kl__shard *s) {
    const struct completion *x = KL_CONTAINER_OF(c, struct completion, awaited.cmd);
    kl__garbage_delete_record(w, s, x->file->key);
    if (x->has_versions) {
        const int64_t now_s = kl_clock_wall_ms() / 1000;
        struct kl__garbage g = x->file->record;
        g.is_deleted = true;
        g.due_s = g.due_s != 0 ? KL_MIN(g.due_s, now_s) : now_s;
        g.next_s = now_s + DAY_S;
        kl__garbage_put_record(w, s, &g);
    } else {
        scrub_upload_name(w, s, &x->file->record);
    }
    return KL_OK;
}

/* Fails if the file's storage is disputed. Returns KL_E_AGAIN if its token requires background work to wait. */
static enum kl_rc check_token(const struct sweep *s, const struct file *f, struct kl_err *err) {
    struct storage *x = f->storage;
    const bool is_background = s->kind == BACKGROUND && f->record.due_s != 0;
    if (is_background && !x->is_renewed) {
        enum kl_rc rc = kl__token_renew(s->engine, f->record.storage_id, err);
        x->must_wait = rc == KL_E_AGAIN;
        KL_TRY(x->must_wait ? KL_OK : rc);
        x->is_renewed = x->is_checked = true;
    } else if (!x->is_checked) {
        KL_TRY(kl__token_check(s->engine, f->record.storage_id, err));
        x->is_checked = true;
    }
    KL_TRY(kl__token_check_record(s->engine, f->record.storage_id, err)); /* a pass can take long */
    return is_background && x->must_wait ? KL_E_AGAIN : KL_OK;
}

/* Deletes a file and its remnants on this node. Sets *ret_has_versions if a later sweep must retry its old versions. */
static enum kl_rc delete_object(struct kl_engine *e, const struct file *f, bool *ret_has_versions, struct kl_err *err) {
    const struct kl__garbage *g = &f->record;
    struct kl_deadline until = {.deadline_ns = kl__deadline_in(REMOVE_MS), .cancelled = &e->stopping};
    struct kl__open_storage *o;
    KL_TRY(kl__archive_open(e, g->storage_id, &o, err));
    enum kl_rc rc = KL_OK;
    if (!g->is_deleted) {
        rc = kl_object_store_delete(kl__archive_blob(o), g->path, &until, err);
        kl__archive_drop_copy(e, g->storage_id, g->path);
        if (rc == KL_OK) {
            rc = kl__remove_stale_manifest(e, o, g->path, &until, err);
        }
    }

    enum kl_versions_result versions = KL_VERSIONS_UNKNOWN;
    if (rc == KL_OK && !f->storage->hides_versions) {
        until.deadline_ns = kl__deadline_in(REMOVE_MS);
        rc = kl__remove_versions(e, o, g->path, &versions, &until, err);
        f->storage->hides_versions = rc == KL_OK && versions == KL_VERSIONS_UNKNOWN;
    }
    kl__archive_close(e, o);
    KL_TRY(rc);

    /* Without a limit, such records would accumulate even for a bucket that keeps no versions. */
    bool is_abandoned =
        versions == KL_VERSIONS_UNKNOWN && g->is_deleted && kl_clock_wall_ms() / 1000 - g->due_s > UNLISTED_S;
    *ret_has_versions = versions != KL_VERSIONS_NONE && !is_abandoned && KL_WRITES(KL_FORMAT_0_4);
    return KL_OK;
}

/* Removes a file on all nodes and then deletes its garbage record. The caller has the exclusive right to the path
 * (kl__archive_claim). The record is checked again first, because a file that was being written when the sweep listed
 * it may now belong to a segment. */
static enum kl_rc remove_claimed(struct sweep *s, const struct file *f, struct kl_err *err) {
    struct kl_engine *e = s->engine;
    struct completion x = {.file = f};
    struct kl_pinned record;

    /* Check leadership before reading the record: on a follower, a commit that references the file may not have been
     * applied yet. */
    if (e->follows) {
        KL_TRY(kl__fail_not_leader(e, err));
    }
    enum kl_rc rc = kl_kv_get(e->options.store, NULL, KL_CF_META, f->key, &record, err);
    if (rc != KL_OK) {
        f->storage->backlog.n_files -= rc == KL_E_NOT_FOUND;
        s->n_removed += rc == KL_E_NOT_FOUND;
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
    rc = delete_object(e, f, &x.has_versions, err);
    if (kl_ignore_missing(rc) != KL_OK) {
        /* KL_E_NOT_FOUND means that the storage was dropped, so its files cannot be removed */
        return rc;
    }
    if (rc == KL_OK && e->cluster != NULL && !f->record.is_deleted &&
        !record_removal(s, f->key, kl__replicas_remove(e, &s->peers, f->record.storage_id, f->record.path))) {
        set_reason(f->storage, NODE_IS_OFFLINE);
        return KL_OK;
    }

    /* The record is deleted last, so that after a crash the next sweep repeats the removal. */
    KL_TRY(kl_fault_check("garbage.forget", err));
    kl__awaited_init(&x.awaited, e, (uint16_t)((uint8_t)f->key.ptr[1] << 8 | (uint8_t)f->key.ptr[2]), apply_completion);
    KL_TRY(kl__awaited_end(&x.awaited, kl__cmd_post(&x.awaited.cmd), err));
    s->n_removed++;
    if (x.has_versions) {
        set_reason(f->storage, VERSIONS_REMAIN);
    } else {
        f->storage->backlog.n_files--;
    }
    return KL_OK;
}

static enum kl_rc remove_file(struct sweep *s, const struct file *f, struct kl_err *err) {
    const struct kl__garbage *g = &f->record;
    enum kl_rc rc = check_token(s, f, err);
    if (rc == KL_E_AGAIN) {
        f->storage->backlog.n_files--;
        return KL_OK;
    }
    if (rc != KL_OK) {
        f->storage->n_failures = FAILURES_MAX;
    } else if (kl__archive_claim(s->engine, g->storage_id, g->path, s->kind == CLEAR)) {
        rc = remove_claimed(s, f, err);
        kl__archive_release(s->engine, g->storage_id, g->path);
    }
    return rc == KL_E_TIMEOUT ? KL_E_IO : rc; /* to the callers, KL_E_TIMEOUT means that a reader uses the file */
}

/* Removes the listed files and returns the first error. After a failure, the remaining files of that storage are
 * skipped. Only the background sweep tries some more, so that one locked file does not hold back the others. */
static enum kl_rc remove_files(struct sweep *s, struct file *files, struct kl_err *err) {
    enum kl_rc rc = KL_OK;
    for (struct file *f = files; f != NULL; f = f->next) {
        struct kl_err file_err = {0};
        if (f->storage->n_failures >= (s->kind == BACKGROUND ? FAILURES_MAX : 1)) {
            continue;
        }
        enum kl_rc file_rc = s->engine->stopping ? KL_E_SHUTTING_DOWN : remove_file(s, f, &file_err);
        if (file_rc == KL_OK) {
            f->storage->n_failures = 0;
            continue;
        }
        if (rc == KL_OK) {
            rc = file_rc;
            *err = file_err;
        }
        f->storage->n_failures++;
        set_reason(f->storage, file_err.msg);
    }
    return rc;
}

/* ---- waiting for readers ---- */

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
    } else if (s->kind == CLEAR) {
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

/* ---- sweeps ---- */

/* Lists garbage files, waits until no node has a snapshot that could read them, and removes them. */
static enum kl_rc run_pass(struct sweep *s, struct kl_err *err) {
    struct kl_engine *e = s->engine;
    free_storages(s);
    s->begun_ns = kl_clock_mono_ns();
    s->is_truncated = s->incomplete = false;
    s->n_removed = 0;
    s->peers = (struct kl__peers){.all_present = true};
    if (e->cluster != NULL) {
        kl__peers_status(e, &s->peers);
    }
    kl_auto_arena arena;
    kl_arena_init(&arena, LIST_BYTES);
    struct file *files;
    KL_TRY(list_files(s, &arena, &files, err));

    if (files != NULL) {
        /* Both positions are read after the listing, so that they cover the commit of every listed record. Other nodes
         * have their own store positions, so they are given the Raft index. */
        uint64_t listed = kl_kv_last_position(e->options.store);
        uint64_t index = e->cluster != NULL ? kl__stored_index(e) : 0;
        KL_TRY(wait_for_snapshots(s, listed, s->timeout_ms, &files, err));
        KL_TRY(kl__replicas_wait_for_readers(e, index, s->timeout_ms, err));
        if (kl__has_other_groups(e)) {
            KL_TRY(wait_for_groups(e, files, s->timeout_ms, err));
        }
        KL_TRY(remove_files(s, files, err));
    }
    return s->incomplete ? kl_fail(err, KL_E_CLUSTER_UNAVAILABLE, NODE_IS_OFFLINE) : KL_OK;
}

/* Runs passes until one has listed all files or has removed none. */
static enum kl_rc run_sweep(struct sweep *s, struct kl_err *err) {
    enum kl_rc rc;
    do {
        rc = run_pass(s, err);
    } while (s->is_truncated && s->n_removed > 0);
    free_storages(s);
    return rc;
}

enum kl_rc kl__garbage_clear(struct kl_engine *e, const char *storage_id, int64_t timeout_ms, struct kl_err *err) {
    return kl__garbage_clear_after_snapshots(e, storage_id, timeout_ms, NULL, err);
}

enum kl_rc kl__garbage_clear_after_snapshots(
    struct kl_engine *e, const char *storage_id, int64_t timeout_ms, const _Atomic bool *stop, struct kl_err *err) {
    struct sweep s = {.engine = e, .kind = CLEAR, .timeout_ms = timeout_ms, .storage_id = storage_id, .stop = stop};
    return run_sweep(&s, err);
}

enum kl_rc kl__garbage_clear_for_user(struct kl_engine *e, const char *storage_id, struct kl_slice user,
    int64_t timeout_ms, const _Atomic bool *stop, struct kl_err *err) {
    kl_auto_map names = {0};
    KL_TRY(kl__owner_aliases(e, user, &names, err));
    kl_map_put(&names, user, e);
    struct sweep s = {.engine = e,
        .kind = CLEAR,
        .timeout_ms = timeout_ms,
        .storage_id = storage_id,
        .stop = stop,
        .user_names = &names};
    return run_sweep(&s, err);
}

enum kl_rc kl__garbage_clear_versions(
    struct kl_engine *e, const char *storage_id, int64_t timeout_ms, const _Atomic bool *stop, struct kl_err *err) {
    struct sweep s = {.engine = e, .kind = VERSIONS, .timeout_ms = timeout_ms, .storage_id = storage_id, .stop = stop};
    enum kl_rc rc = run_pass(&s, err);
    if (rc == KL_OK && storage_of(&s, storage_id)->backlog.n_files > 0) {
        rc = kl_fail(err, KL_E_EXEC, VERSIONS_REMAIN);
    }
    free_storages(&s);
    return rc;
}

static void log_failure(const struct kl_engine *e, enum kl_rc rc, const struct kl_err *err) {
    if (rc != KL_OK && rc != KL_E_TIMEOUT && rc != KL_E_CLUSTER_UNAVAILABLE && !e->stopping) {
        kl_log_warn(TARGET, "could not remove obsolete files: %s", err->msg);
    }
}

void kl__garbage_sweep(struct kl_engine *e, int64_t timeout_ms) {
    struct kl_err err = {0};
    log_failure(e, run_sweep(&(struct sweep){.engine = e, .kind = PROMPT, .timeout_ms = timeout_ms}, &err), &err);
}

void kl__garbage_tick(struct kl_engine *e) { kl__garbage_sweep(e, 0); }

void kl__garbage_sweep_due(struct kl_engine *e) {
    struct sweep s = {.engine = e, .kind = BACKGROUND, .timeout_ms = READERS_MS};
    struct kl_err err = {0};
    enum kl_rc rc = run_pass(&s, &err);
    log_failure(e, rc, &err);
    if (s.is_truncated && s.n_removed > 0) {
        free_storages(&s);
        kl__timer_run_now(e, kl__garbage_sweep_due);
        return;
    }

    struct kl_map backlogs = {0};
    const struct kl_map_entry *entry;
    for (size_t at = 0; (entry = kl_map_next(&s.storages, &at)) != NULL;) {
        struct storage *x = entry->value;
        if (x->backlog.reason[0] == '\0') {
            set_reason(x, rc != KL_OK ? err.msg : "queries may still read them");
        }
        if (x->backlog.n_files > 0) {
            struct kl__garbage_backlog *b = kl_xmalloc(sizeof(*b));
            *b = x->backlog;
            kl_map_put(&backlogs, kl_slice(entry->key, entry->key_len), b);
        }
    }
    kl__garbage_set_backlogs(kl__garbage_state_of(e), backlogs);
    free_storages(&s);
}

/* Returns true if a file remains whose grace period has ended. The regular sweep reports the errors of the store. */
static bool has_due_file(struct kl_engine *e) {
    kl_auto_iter *it = kl_record_iter(e->options.store, KL_META_GARBAGE, NULL);
    for (kl_iter_seek_first(it); kl_iter_valid(it); kl_iter_next(it)) {
        struct kl__garbage g;
        if (kl__garbage_decode(kl_iter_key(it), kl_iter_value(it), &g) && !g.is_deleted && g.due_s != 0 &&
            has_passed(g.due_s)) {
            return true;
        }
    }
    return false;
}

/* One early sweep is not enough, because it skips files while other nodes and groups are still starting. The interval
 * between the checks doubles, so that a failing storage gets only about ten further attempts. */
void kl__garbage_catch_up(struct kl_engine *e) {
    auto c = &kl__garbage_state_of(e)->catch_up;
    const int64_t now_ms = kl_clock_mono_ms(), first_id = e->first_id;
    if (c->begun_ms == 0 || c->first_id != first_id) {
        c->first_id = first_id;
        c->begun_ms = c->next_ms = now_ms;
    }
    if (now_ms < c->next_ms || now_ms - c->begun_ms > CATCH_UP_MS) {
        return;
    }
    c->next_ms = now_ms + (now_ms - c->begun_ms);
    if (has_due_file(e)) {
        kl__timer_run_now(e, kl__garbage_sweep_due);
    }
}

void kl__garbage_prune_cache(struct kl_engine *e) {
    struct kl__garbage_state *g = kl__garbage_state_of(e);
    struct kl_err err = {0};
    if (g->has_pruned && !kl__has_other_groups(e)) {
        return;
    }
    g->has_pruned = kl__file_cache_prune(e, &err) == KL_OK;
    if (!g->has_pruned && !e->stopping) {
        kl_log_warn(TARGET, "could not remove the cached copies of deleted files: %s", err.msg);
    }
}

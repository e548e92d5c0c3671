/* Disk cache for archived files that are in storages other than `local`.
 *
 * A file is downloaded in full, only once even if several threads request it, into a cache directory inside the data
 * directory. The cache survives restarts, so only the first read costs a round trip. A cached file's name is a hash of
 * its location followed by its checksum, so a stale copy is never found. A download has a longer, temporary name until
 * it is complete and verified. Because a power failure can still corrupt a copy, each copy's checksum is verified once
 * per process, and a corrupt copy is downloaded again.
 *
 * The directory holds at most storage.cache_bytes, or less if the disk would become too full for the hot store. The
 * least recently used files are evicted first, but never a file that is in use. Any thread that may block can call
 * these functions. A caller whose deadline has expired still gets a file that is on this disk, but neither starts a
 * download nor waits for one. */
#include "storage/files/file_cache.h"
#include "base/timeout_cause.h"
#include "kv/key.h"
#include "object_store/silence.h"
#include "storage/files/replicas.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <sys/statvfs.h>
#include <unistd.h>
#include <xxhash.h>

#define NAME_BYTES (LOCATION_HASH_LEN + 8 + 1)
#define LOCATION_HASH_LEN 16 /* length of the part of a file name that is the hash of the storage id and path */
#define TOUCH_S 60           /* minimum interval between updates of a file's last-use time */
#define POLL_MS 50           /* interval for checking the deadline while another thread downloads the file */
#define VERIFIED_MAX 100000
#define RECORD_BYTES ((size_t)16 << 20) /* memory limit for decoding a segment record */
#define DISK_FREE 10                    /* evict files to keep one tenth of the disk free, as far as possible */

struct copy {
    struct copy *next; /* this and all following fields are protected by the file cache's lock */
    char name[NAME_BYTES];
    unsigned users;
    bool fetching;
    struct kl_object_store *store; /* the store from which it is being downloaded, or NULL */
    struct kl_err err;             /* result of the last download */
};
struct kl__file_cache {
    pthread_mutex_t lock;
    pthread_cond_t fetched;
    char *dir;              /* cache directory, or NULL if none is configured */
    struct copy *used;      /* list of the files that are in use; protected by lock */
    uint64_t bytes;         /* total size of the cached files and running downloads; protected by lock */
    bool counted;           /* `bytes` has been initialized from the directory; protected by lock */
    struct kl_map verified; /* names of the files whose checksum has been verified; protected by lock */
};

/* ---- cache directory ---- */

struct kl__file_cache *kl__file_cache_new(const struct kl_engine *e) {
    struct kl__file_cache *c = kl_xcalloc(1, sizeof(*c));
    pthread_condattr_t monotonic;
    pthread_mutex_init(&c->lock, NULL);
    pthread_condattr_init(&monotonic);
    pthread_condattr_setclock(&monotonic, CLOCK_MONOTONIC);
    pthread_cond_init(&c->fetched, &monotonic);
    pthread_condattr_destroy(&monotonic);
    kl_map_init(&c->verified);
    if (e->options.cache_dir != NULL) {
        c->dir = kl_xstrdup(e->options.cache_dir);
        /* Remove partial downloads that were left by a crash. */
        DIR *dir = opendir(c->dir);
        const struct dirent *en;
        while (dir != NULL && (en = readdir(dir)) != NULL) {
            if (strlen(en->d_name) != NAME_BYTES - 1) {
                unlinkat(dirfd(dir), en->d_name, 0);
            }
        }
        if (dir != NULL) {
            closedir(dir);
        }
    }
    return c;
}

void kl__file_cache_free(struct kl__file_cache *c) {
    KL_ASSERT(c->used == NULL);
    pthread_cond_destroy(&c->fetched);
    pthread_mutex_destroy(&c->lock);
    kl_map_deinit(&c->verified);
    free(c->dir);
    free(c);
}

static struct copy *find_copy(struct kl__file_cache *c, const char *name) {
    struct copy *u = c->used;
    while (u != NULL && strcmp(u->name, name) != 0) {
        u = u->next;
    }
    return u;
}

struct file {
    char name[NAME_BYTES];
    bool in_use;
    uint64_t bytes;
    struct timespec used;
};

static int oldest_first(const void *x, const void *y) {
    const struct timespec *a = &((const struct file *)x)->used, *b = &((const struct file *)y)->used;
    if (a->tv_sec != b->tv_sec) {
        return a->tv_sec < b->tv_sec ? -1 : 1;
    }
    return (a->tv_nsec > b->tv_nsec) - (a->tv_nsec < b->tv_nsec);
}

static size_t list_files(struct kl__file_cache *c, DIR *dir, struct file **ret, uint64_t *ret_bytes) {
    size_t n = 0, cap = 0;
    const struct dirent *en;
    while ((en = readdir(dir)) != NULL) {
        struct stat st;
        if (strlen(en->d_name) == NAME_BYTES - 1 && fstatat(dirfd(dir), en->d_name, &st, AT_SYMLINK_NOFOLLOW) == 0) {
            KL_GROW(*ret, cap, n + 1);
            (*ret)[n] = (struct file){
                .in_use = find_copy(c, en->d_name) != NULL, .bytes = (uint64_t)st.st_size, .used = st.st_mtim};
            memcpy((*ret)[n].name, en->d_name, NAME_BYTES);
            *ret_bytes += (*ret)[n++].bytes;
        }
    }
    return n;
}

/* Evicts the least recently used files until at most `max_bytes` remain or all remaining files are in use. The caller
 * holds the lock. */
static void shrink_cache(struct kl__file_cache *c, uint64_t max_bytes) {
    struct file *files = NULL;
    uint64_t bytes = 0;
    DIR *dir = opendir(c->dir);
    if (dir == NULL) {
        return;
    }
    size_t n = list_files(c, dir, &files, &bytes);
    if (!c->counted) { /* the first call initializes the cache size; no download has started yet */
        c->bytes = bytes;
        c->counted = true;
    }
    if (n > 0) {
        qsort(files, n, sizeof(*files), oldest_first);
    }
    for (size_t i = 0; i < n && c->bytes > max_bytes; i++) {
        if (!files[i].in_use && unlinkat(dirfd(dir), files[i].name, 0) == 0) {
            c->bytes -= KL_MIN(c->bytes, files[i].bytes);
        }
    }
    closedir(dir);
    free(files);
}

/* Evicts files so that a new file of size `bytes` fits into the cache and on the disk. The caller holds the lock. */
static void make_space(struct kl__file_cache *c, uint64_t bytes, uint64_t max_bytes) {
    struct statvfs fs;
    if (!c->counted) {
        shrink_cache(c, UINT64_MAX);
    }
    if (statvfs(c->dir, &fs) == 0) {
        uint64_t available = c->bytes + fs.f_bavail * fs.f_frsize, keep = fs.f_blocks * fs.f_frsize / DISK_FREE;
        max_bytes = KL_MIN(max_bytes, available > keep ? available - keep : 0);
    }
    if (c->bytes + bytes > max_bytes) {
        /* evict an extra 10%, so that the next download need not list the directory again */
        shrink_cache(c, max_bytes > bytes ? (max_bytes - bytes) / 10 * 9 : 0);
    }
}

/* ---- downloading ---- */

static void set_store(struct kl__file_cache *c, struct copy *u, struct kl_object_store *store) {
    pthread_mutex_lock(&c->lock);
    u->store = store;
    pthread_mutex_unlock(&c->lock);
}

/* Downloads the segment's file under a temporary name, verifies its checksum, and renames it to `path`. */
static enum kl_rc download_file(struct kl_engine *e, struct copy *u, const struct kl_segment *s,
    const struct kl_deadline *until, const char *path, struct kl_err *err) {
    const struct kl_deadline stop = {.cancelled = &e->stopping};
    struct kl__open_storage *o;
    char part[KL__SEGMENT_PATH_BYTES + 8];
    snprintf(part, sizeof(part), "%s.part", path);
    const struct kl__stored_file file = kl__file_of_segment(s);
    KL_TRY(kl__replica_ensure(e, &file, until, err));
    KL_TRY(kl__archive_open(e, s->storage_id, &o, err));
    set_store(e->archive.cold->file_cache, u, kl__archive_blob(o));
    enum kl_rc rc =
        kl_object_store_get_file(kl__archive_blob(o), s->path, NULL, part, until != NULL ? until : &stop, err);
    set_store(e->archive.cold->file_cache, u, NULL);
    kl__archive_close(e, o);
    if (rc != KL_OK) {
        return rc;
    }
    rc = kl_parquet_verify(s, part, err);
    if (rc != KL_OK) {
        kl_err_prefix(err, "storage \"%s\"", s->storage_id);
    } else if (kl_fault("copy.rename") ? (errno = EIO, true) : rename(part, path) != 0) {
        rc = kl_fail(
            err, KL_E_IO, "could not rename a cached file of storage \"%s\": %s", s->storage_id, strerror(errno));
    }
    if (rc != KL_OK) {
        unlink(part);
    }
    return rc;
}

/* Returns true if the file's checksum has been verified. The caller holds the lock. */
static bool is_verified(const struct kl__file_cache *c, const char *name) {
    return kl_map_get(&c->verified, kl_slice_str(name)) != NULL;
}

static void mark_verified(struct kl__file_cache *c, const char *name) {
    if (c->verified.count >= VERIFIED_MAX) {
        kl_map_clear(&c->verified);
    }
    kl_map_put(&c->verified, kl_slice_str(name), c);
}

/* Verifies the cached copy at `path`, and downloads the file if the copy is missing or corrupt. Takes the lock only for
 * evicting files and updating the cache size. */
static enum kl_rc check_or_download(struct kl_engine *e, struct copy *u, const struct kl_segment *s,
    const struct kl_deadline *until, const char *path, struct kl_err *err) {
    struct kl__file_cache *c = e->archive.cold->file_cache;
    bool exists = kl_path_exists(path);
    if (exists && kl_parquet_verify(s, path, NULL) == KL_OK) {
        return KL_OK;
    }
    KL_TRY(kl_deadline_check(until, err));
    KL_TRY(kl_dir_create(c->dir, 0700, err));
    pthread_mutex_lock(&c->lock);
    if (exists && unlink(path) == 0) {
        c->bytes -= KL_MIN(c->bytes, s->bytes);
    }
    make_space(c, s->bytes, e->options.cache_dir_bytes);
    c->bytes += s->bytes;
    pthread_mutex_unlock(&c->lock);
    enum kl_rc rc = download_file(e, u, s, until, path, err);
    if (rc != KL_OK) {
        pthread_mutex_lock(&c->lock);
        c->bytes -= KL_MIN(c->bytes, s->bytes);
        pthread_mutex_unlock(&c->lock);
    }
    return rc;
}

/* Verifies or downloads the file, and wakes the threads that wait for it. The caller holds the lock, which is released
 * during the I/O. */
static enum kl_rc fetch_copy(struct kl_engine *e, struct copy *u, const struct kl_segment *s,
    const struct kl_deadline *until, const char *path) {
    struct kl__file_cache *c = e->archive.cold->file_cache;
    struct kl_err err;
    kl_err_clear(&err);
    u->fetching = true;
    pthread_mutex_unlock(&c->lock);
    kl_pool_wait_begin();
    enum kl_rc rc = check_or_download(e, u, s, until, path, &err);
    kl_pool_wait_end();
    pthread_mutex_lock(&c->lock);
    u->fetching = false;
    u->err = err;
    if (rc == KL_OK) {
        mark_verified(c, u->name);
    }
    pthread_cond_broadcast(&c->fetched);
    return rc;
}

/* Waits until another thread has finished fetching the file, or fails on timeout or cancellation. It also fails if
 * the store is silent and other tasks need the thread. The caller holds the lock. */
static enum kl_rc wait_for_download(
    struct kl__file_cache *c, const struct copy *u, const struct kl_deadline *until, struct kl_err *err) {
    for (int64_t since_ns = kl_clock_mono_ns(); u->fetching;) {
        KL_TRY(u->store != NULL ? kl_object_store_check_silence(u->store, since_ns, err) : KL_OK);
        struct timespec at;
        if (until != NULL && until->cancelled != NULL && *until->cancelled) {
            return kl_fail(err, KL_E_CANCELLED, "cancelled");
        }
        if (until != NULL && until->deadline_ns > 0 && kl_clock_mono_ns() > until->deadline_ns) {
            return kl_fail(err, KL_E_TIMEOUT, "timed out waiting for an archived file to be downloaded");
        }
        clock_gettime(CLOCK_MONOTONIC, &at);
        at.tv_nsec += POLL_MS * 1000000;
        at.tv_sec += at.tv_nsec / 1000000000;
        at.tv_nsec %= 1000000000;
        pthread_cond_timedwait(&c->fetched, &c->lock, &at);
    }
    return KL_OK;
}

/* Ensures that a verified copy exists at `path`. The caller holds the lock. A waiting thread shares the downloading
 * thread's error, unless that error is a timeout or cancellation, in which case it retries. */
static enum kl_rc get_copy(struct kl_engine *e, struct copy *u, const struct kl_segment *s,
    const struct kl_deadline *until, const char *path, struct kl_err *err) {
    struct kl__file_cache *c = e->archive.cold->file_cache;
    for (;;) {
        bool waited = u->fetching;
        if (waited) {
            kl_pool_wait_begin();
            enum kl_rc rc = wait_for_download(c, u, until, err);
            kl_pool_wait_end();
            KL_TRY(rc);
        }
        if (is_verified(c, u->name) && kl_path_exists(path)) {
            return KL_OK;
        }
        enum kl_rc rc = waited ? u->err.rc : fetch_copy(e, u, s, until, path);
        if (rc != KL_OK && !(waited && (rc == KL_E_TIMEOUT || rc == KL_E_CANCELLED))) {
            if (err != NULL) {
                *err = u->err;
            }
            return rc;
        }
    }
}

static void touch_file(const char *path) {
    struct stat st;
    if (stat(path, &st) == 0 && kl_clock_wall_ms() / 1000 - st.st_mtim.tv_sec > TOUCH_S) {
        utimensat(AT_FDCWD, path, NULL, 0);
    }
}

/* Releases a reference to a cached file, and frees its entry after the last one. The caller holds the lock. */
static void release_copy(struct kl__file_cache *c, struct copy *u) {
    if (--u->users == 0) {
        struct copy **at = &c->used;
        while (*at != u) {
            at = &(*at)->next;
        }
        *at = u->next;
        free(u);
    }
}

/* ---- interface for readers ---- */

static void hash_location(const char *storage_id, const char *path, char ret[LOCATION_HASH_LEN + 1]) {
    XXH64_hash_t hash = XXH3_64bits_withSeed(path, strlen(path), XXH3_64bits(storage_id, strlen(storage_id)));
    snprintf(ret, LOCATION_HASH_LEN + 1, "%016llx", (unsigned long long)hash);
}

static void name_of(const struct kl_segment *s, char ret[NAME_BYTES]) {
    hash_location(s->storage_id, s->path, ret);
    snprintf(ret + LOCATION_HASH_LEN, NAME_BYTES - LOCATION_HASH_LEN, "%08x", (unsigned)s->checksum);
}

void kl__archive_drop_copy(struct kl_engine *e, const char *storage_id, const char *path) {
    struct kl__file_cache *c = e->archive.cold->file_cache;
    char location_hash[LOCATION_HASH_LEN + 1];
    const struct dirent *en;
    struct stat st;
    hash_location(storage_id, path, location_hash);
    pthread_mutex_lock(&c->lock);
    DIR *dir = c->dir != NULL && !kl__is_local_directory(e, storage_id) ? opendir(c->dir) : NULL;
    while (dir != NULL && (en = readdir(dir)) != NULL) {
        if (strncmp(en->d_name, location_hash, LOCATION_HASH_LEN) == 0 &&
            fstatat(dirfd(dir), en->d_name, &st, AT_SYMLINK_NOFOLLOW) == 0 &&
            unlinkat(dirfd(dir), en->d_name, 0) == 0) {
            c->bytes -= KL_MIN(c->bytes, (uint64_t)st.st_size);
        }
    }
    if (dir != NULL) {
        closedir(dir);
    }
    pthread_mutex_unlock(&c->lock);
}

void kl__file_cache_distrust(struct kl_engine *e, const char *storage_id, const char *path, uint32_t checksum) {
    struct kl__file_cache *c = e->archive.cold->file_cache;
    char name[NAME_BYTES];
    name_of(&(struct kl_segment){.storage_id = storage_id, .path = path, .checksum = checksum}, name);
    pthread_mutex_lock(&c->lock);
    kl_map_del(&c->verified, kl_slice_str(name));
    pthread_mutex_unlock(&c->lock);
}

/* Removes the names of all segments' copies from the set. */
static enum kl_rc exclude_referenced(struct kl_engine *e, struct kl_map *names, struct kl_err *err) {
    struct kl_arena arena;
    kl_arena_init(&arena, RECORD_BYTES);
    struct kl_iter *it = kl_iter_new(e->options.store, &(struct kl_iter_options){.cf = KL_CF_SEG, .reads_once = true});
    for (kl_iter_seek_first(it); names->count > 0 && kl_iter_valid(it); kl_iter_next(it)) {
        struct kl_segment s;
        char name[NAME_BYTES];
        if (kl_segment_decode(kl_iter_value(it), kl_key_row_seq(kl_iter_key(it)), &arena, &s) == KL_OK) {
            name_of(&s, name);
            kl_map_del(names, kl_slice_str(name));
        }
        kl_arena_reset(&arena);
    }
    kl_arena_deinit(&arena);
    return kl_iter_end(it, KL_OK, err);
}

enum kl_rc kl__file_cache_prune(struct kl_engine *e, struct kl_err *err) {
    struct kl__file_cache *c = e->archive.cold->file_cache;
    if (c->dir == NULL || !kl_path_exists(c->dir)) {
        return KL_OK;
    }
    DIR *dir = opendir(c->dir);
    if (dir == NULL) {
        return kl_fail(err, KL_E_IO, "could not open \"%s\": %s", c->dir, strerror(errno));
    }
    struct file *files = NULL;
    struct kl_map names = {0};
    pthread_mutex_lock(&c->lock);
    size_t n = list_files(c, dir, &files, &(uint64_t){0});
    pthread_mutex_unlock(&c->lock);
    for (size_t i = 0; i < n; i++) {
        kl_map_put(&names, kl_slice_str(files[i].name), c);
    }

    enum kl_rc rc = exclude_referenced(e, &names, err);
    for (size_t i = 0; rc == KL_OK && i < n; i++) {
        pthread_mutex_lock(&c->lock);
        if (kl_map_get(&names, kl_slice_str(files[i].name)) != NULL && find_copy(c, files[i].name) == NULL &&
            unlinkat(dirfd(dir), files[i].name, 0) == 0) {
            c->bytes -= KL_MIN(c->bytes, files[i].bytes);
        }
        pthread_mutex_unlock(&c->lock);
    }
    kl_map_deinit(&names);
    free(files);
    closedir(dir);
    return rc;
}

enum kl_rc kl__segment_file(struct kl_engine *e, const struct kl_segment *s, const struct kl_deadline *until,
    char path[KL__SEGMENT_PATH_BYTES], struct kl_err *err) {
    if (kl__is_local_directory(e, s->storage_id)) {
        snprintf(path, KL__SEGMENT_PATH_BYTES, "%s/%s", e->options.storage_dir, s->path);
        const struct kl__stored_file file = kl__file_of_segment(s);
        return e->cluster == NULL || kl_path_exists(path) ? KL_OK : kl__replica_ensure(e, &file, until, err);
    }
    struct kl__file_cache *c = e->archive.cold->file_cache;
    char name[NAME_BYTES];
    name_of(s, name);
    snprintf(path, KL__SEGMENT_PATH_BYTES, "%s/%s", c->dir, name);
    pthread_mutex_lock(&c->lock);
    struct copy *u = find_copy(c, name);
    if (u == NULL) {
        u = kl_xcalloc(1, sizeof(*u));
        memcpy(u->name, name, sizeof(name));
        u->next = c->used;
        c->used = u;
    }
    u->users++;
    enum kl_rc rc = get_copy(e, u, s, until, path, err);
    if (rc == KL_E_TIMEOUT) { /* the time was spent on a download, possibly that of another query */
        kl_err_mark_delayed(err);
    }
    if (rc != KL_OK) {
        release_copy(c, u);
    }
    pthread_mutex_unlock(&c->lock);
    if (rc == KL_OK) {
        touch_file(path);
    }
    return rc;
}

void kl__segment_file_done(struct kl_engine *e, const char *path) {
    struct kl__file_cache *c = e->archive.cold->file_cache;
    size_t dir_len = c->dir != NULL ? strlen(c->dir) : 0;
    if (dir_len == 0 || strncmp(path, c->dir, dir_len) != 0 || path[dir_len] != '/') {
        return; /* files of the `local` storage are not cached */
    }
    pthread_mutex_lock(&c->lock);
    struct copy *u = find_copy(c, path + dir_len + 1);
    KL_ASSERT(u != NULL);
    release_copy(c, u);
    pthread_mutex_unlock(&c->lock);
}

enum kl_rc kl__segment_file_verified(struct kl_engine *e, const struct kl_segment *s, const struct kl_deadline *until,
    char path[KL__SEGMENT_PATH_BYTES], struct kl_err *err) {
    KL_TRY(kl__segment_file(e, s, until, path, err));
    if (!kl__is_local_directory(e, s->storage_id)) {
        return KL_OK; /* cached copies have already been verified */
    }
    struct kl__file_cache *c = e->archive.cold->file_cache;
    char name[NAME_BYTES];
    name_of(s, name);
    pthread_mutex_lock(&c->lock);
    bool verified = is_verified(c, name);
    pthread_mutex_unlock(&c->lock);
    if (verified) {
        return KL_OK;
    }
    KL_TRY(kl_parquet_verify(s, path, err));
    pthread_mutex_lock(&c->lock);
    mark_verified(c, name);
    pthread_mutex_unlock(&c->lock);
    return KL_OK;
}

/* The list is saved as `corrupt-files` in the data directory. That file is encrypted with the store's keys, because the
 * keys of the records contain user ids. It is only a hint, so it is ignored if it cannot be read. For each listed file,
 * it has (s is a length-prefixed string):
 *
 *     column family u8 | s key of the record | s path | s error | time of the detection i64
 *
 * Only the list's own thread removes entries, so it can use an entry without the lock. */
#include "storage/files/corrupt_files.h"
#include "crypto/keyset.h"
#include "storage/files/file_cache.h"
#include "storage/files/replicas.h"

#include <stdlib.h>
#include <unistd.h>

#define FILES_MAX 100 /* further files are added when they are read after others have been repaired */
#define SAVED_BYTES_MAX ((size_t)1 << 20)
#define RECORD_BYTES ((size_t)64 << 20)
/* Verifying a file may download it, so the pause between two checks grows with the age of the entry. */
#define PAUSE_DIVISOR 10
#define PAUSE_MAX_US (3600 * KL_US_PER_SEC)

struct corrupt_file {
    enum kl_cf cf;
    struct kl_key key;
    char *path, *error;
    int64_t since_us;
    _Atomic int64_t due_us; /* earliest time of the next verification */
};

struct kl__corrupt_files {
    struct kl_engine *engine;
    char *saved_path; /* NULL without a data directory */
    struct kl_pool *thread;
    struct kl_task task;
    atomic_bool is_posted;
    uint64_t saved_key_id; /* the key that encrypts the saved list; used only by the list's thread */
    pthread_mutex_t lock;  /* protects the remaining fields */
    struct corrupt_file *all[FILES_MAX];
    size_t n;
    bool has_changed; /* since it was saved */
};

/* ---- the list ---- */

/* Adds an entry, and returns false if the file is already listed or the list is full. */
static bool add_file(struct kl__corrupt_files *c, enum kl_cf cf, struct kl_slice key, struct kl_slice path,
    struct kl_slice error, int64_t since_us) {
    pthread_mutex_lock(&c->lock);
    bool is_new = c->n < FILES_MAX && key.len <= sizeof(c->all[0]->key.data);
    for (size_t i = 0; is_new && i < c->n; i++) {
        is_new = !kl_slice_eq(kl_key_view(&c->all[i]->key), key) || !kl_slice_eq_str(path, c->all[i]->path);
    }
    if (is_new) {
        struct corrupt_file *f = c->all[c->n++] = kl_xcalloc(1, sizeof(*f));
        f->cf = cf;
        f->key.len = (uint16_t)key.len;
        memcpy(f->key.data, key.ptr, key.len);
        f->path = kl_xprintf("%.*s", KL_FMT(path));
        f->error = kl_xprintf("%.*s", KL_FMT(error));
        f->since_us = since_us;
        c->has_changed = true;
    }
    pthread_mutex_unlock(&c->lock);
    return is_new;
}

static void free_file(struct corrupt_file *f) {
    free(f->path);
    free(f->error);
    free(f);
}

void kl__note_corrupt_file(
    struct kl_engine *e, enum kl_cf cf, struct kl_slice key, const char *path, const struct kl_err *cause) {
    struct kl__corrupt_files *c = kl__corrupt_files_of(e);
    const struct kl_slice error = kl_slice_str(cause != NULL ? cause->msg : "the file cannot be read");
    if (c != NULL && add_file(c, cf, key, kl_slice_str(path), error, kl_clock_wall_us())) {
        kl__corrupt_files_recheck(e, false);
    }
}

void kl__corrupt_files_each(struct kl_engine *e, kl__visit_corrupt_file *visit, void *ctx) {
    struct kl__corrupt_files *c = kl__corrupt_files_of(e);
    pthread_mutex_lock(&c->lock);
    for (size_t i = 0; i < c->n; i++) {
        visit(ctx, c->all[i]->path, c->all[i]->error, c->all[i]->since_us);
    }
    pthread_mutex_unlock(&c->lock);
}

/* ---- saving and loading ---- */

/* Replaces the saved list with `plain`, which it encrypts if the store is encrypted. */
static enum kl_rc write_list(struct kl__corrupt_files *c, struct kl_slice plain) {
    struct kl_crypto_key storage;
    const struct kl_crypto_key *key = kl_keyset_newest(kl_kv_keys(c->engine->options.store), &storage);
    if (key == NULL) {
        return kl_file_write_atomic(c->saved_path, plain, 0600, NULL);
    }

    kl_auto_buf encrypted = {0};
    struct kl_encryptor encryptor;
    kl_encryptor_init(&encryptor, key, KL_CRYPTO_TABLE, &encrypted);
    kl_encryptor_write(&encryptor, plain, &encrypted);
    kl_encryptor_finish(&encryptor, &encrypted);
    kl_encryptor_deinit(&encryptor);
    return encrypted.failed ? KL_E_NOMEM : kl_file_write_atomic(c->saved_path, kl_buf_view(&encrypted), 0600, NULL);
}

/* Saves the list if it or the store's key has changed. After a failure, the next call tries again. */
static void save_list(struct kl__corrupt_files *c) {
    uint64_t key_id = kl_keyset_status(kl_kv_keys(c->engine->options.store)).newest_id;
    kl_auto_buf plain = {0};
    pthread_mutex_lock(&c->lock);
    bool is_due = c->saved_path != NULL && (c->has_changed || (c->n > 0 && key_id != c->saved_key_id));
    for (size_t i = 0; is_due && i < c->n; i++) {
        kl_buf_u8(&plain, (uint8_t)c->all[i]->cf);
        kl_buf_lstr(&plain, kl_key_view(&c->all[i]->key));
        kl_buf_lstr(&plain, kl_slice_str(c->all[i]->path));
        kl_buf_lstr(&plain, kl_slice_str(c->all[i]->error));
        kl_buf_le64(&plain, (uint64_t)c->all[i]->since_us);
    }
    c->has_changed = false;
    pthread_mutex_unlock(&c->lock);

    c->saved_key_id = key_id;
    if (is_due && plain.len == 0) {
        unlink(c->saved_path);
    } else if (is_due && write_list(c, kl_buf_view(&plain)) != KL_OK) {
        pthread_mutex_lock(&c->lock);
        c->has_changed = true;
        pthread_mutex_unlock(&c->lock);
    }
}

/* Adds the entries of the saved list, as far as they can be read. */
static void load_list(struct kl__corrupt_files *c) {
    struct kl_keyset *keys = kl_kv_keys(c->engine->options.store);
    struct kl_crypto_reader *file = NULL;
    kl_autofree char *plain = kl_xmalloc(SAVED_BYTES_MAX);
    size_t bytes = 0;
    if (kl_keyset_read_file(keys, c->saved_path, KL_CRYPTO_TABLE, &file, NULL) != KL_OK ||
        kl_crypto_read_at(file, (struct kl_crypto_range){0, SAVED_BYTES_MAX}, plain, &bytes, NULL) != KL_OK) {
        bytes = 0;
    }
    kl_crypto_reader_free(file);

    struct kl_reader r;
    kl_reader_init(&r, kl_slice(plain, bytes));
    while (!r.failed && r.ptr < r.end) {
        enum kl_cf cf = kl_read_u8(&r) == KL_CF_SEG ? KL_CF_SEG : KL_CF_IDX;
        const struct kl_slice key = kl_read_lstr(&r), path = kl_read_lstr(&r), error = kl_read_lstr(&r);
        int64_t since_us = (int64_t)kl_read_le64(&r);
        if (!r.failed && since_us >= 0) {
            add_file(c, cf, key, path, error, since_us);
        }
    }
    c->has_changed = true; /* an unreadable list is deleted */
}

/* ---- verifying ---- */

/* Returns true if the file has its recorded size and checksum. Downloads it from a remote storage. */
static bool is_intact(struct kl_engine *e, const struct kl__stored_file *f) {
    const struct kl_deadline until = {.cancelled = &e->stopping};
    const struct kl_segment expected = {.path = f->path, .bytes = f->bytes, .checksum = f->checksum};
    kl_auto_cat *cat = kl_catalog_acquire(e->options.catalog);
    const struct kl_storage *storage = kl_cat_storage(cat, kl_slice_str(f->storage_id));
    struct kl_err ignored = {0};
    if (storage != NULL && kl__storage_is_directory(e, storage)) {
        kl_autofree char *path = kl_xprintf("%s/%s", kl__storage_base(e, storage), f->path);
        return kl_parquet_verify(&expected, path, &ignored) == KL_OK;
    }

    struct kl__open_storage *open;
    if (kl__archive_open(e, f->storage_id, &open, &ignored) != KL_OK) {
        return false;
    }
    kl_autofree char *copy = kl_xprintf("%s/verify-%016llx", e->options.temp_dir, (unsigned long long)kl_random_u64());
    bool matches = kl_object_store_get_file(kl__archive_blob(open), f->path, NULL, copy, &until, &ignored) == KL_OK &&
                   kl_parquet_verify(&expected, copy, &ignored) == KL_OK;
    unlink(copy);
    kl__archive_close(e, open);
    return matches;
}

/* Returns true if the entry can be removed, because its record is gone, or its file is intact or has been replaced
 * with a replica. The snapshot keeps the file from being deleted meanwhile. */
static bool is_resolved(struct kl_engine *e, struct corrupt_file *f, struct kl_snapshot *snap) {
    struct kl_err ignored = {0};
    kl_auto_pinned record = {0};
    enum kl_rc rc = kl_kv_get(e->options.store, snap, f->cf, kl_key_view(&f->key), &record, &ignored);
    if (rc != KL_OK) {
        return rc == KL_E_NOT_FOUND;
    }
    kl_auto_arena arena;
    kl_arena_init(&arena, RECORD_BYTES);
    const struct kl__stored_file file = kl__file_of_record(f->cf, kl_key_view(&f->key), record.value, &arena).file;
    if (file.path == NULL || strcmp(file.path, f->path) != 0) {
        return true;
    }

    int64_t now_us = kl_clock_wall_us();
    if (now_us < f->due_us) {
        return false;
    }
    f->due_us = now_us + KL_MIN((now_us - f->since_us) / PAUSE_DIVISOR, PAUSE_MAX_US);
    kl__file_cache_distrust(e, file.storage_id, file.path, file.checksum); /* only the cached copy may be corrupt */
    (void)kl__replica_ensure(e, &file, NULL, &ignored);
    return is_intact(e, &file) || kl__replica_replace(e, &file, NULL);
}

/* Removes the entries that are resolved, and saves the list. Runs on the list's thread. */
static void run_recheck(struct kl_task *t) {
    struct kl__corrupt_files *c = KL_CONTAINER_OF(t, struct kl__corrupt_files, task);
    struct kl_engine *e = c->engine;
    c->is_posted = false;
    pthread_mutex_lock(&c->lock);
    for (size_t i = c->n; i-- > 0 && !e->stopping;) {
        struct corrupt_file *f = c->all[i];
        pthread_mutex_unlock(&c->lock);
        struct kl_snapshot *snap = kl_snapshot_take(e->options.store);
        bool removes = is_resolved(e, f, snap);
        kl_snapshot_release(e->options.store, snap);
        pthread_mutex_lock(&c->lock);
        if (removes) {
            c->all[i] = c->all[--c->n];
            c->has_changed = true;
            free_file(f);
        }
    }
    pthread_mutex_unlock(&c->lock);
    save_list(c);
}

void kl__corrupt_files_recheck(struct kl_engine *e, bool checks_all) {
    struct kl__corrupt_files *c = kl__corrupt_files_of(e);
    pthread_mutex_lock(&c->lock);
    for (size_t i = 0; checks_all && i < c->n; i++) {
        c->all[i]->due_us = 0;
    }
    bool has_work = c->n > 0;
    pthread_mutex_unlock(&c->lock);
    if (has_work && !atomic_exchange(&c->is_posted, true) && kl_pool_post(c->thread, &c->task) != KL_OK) {
        c->is_posted = false;
    }
}

/* ---- lifecycle ---- */

struct kl__corrupt_files *kl__corrupt_files_new(struct kl_engine *e) {
    struct kl__corrupt_files *c = kl_xcalloc(1, sizeof(*c));
    c->engine = e;
    c->saved_path = e->options.data_dir != NULL ? kl_xprintf("%s/corrupt-files", e->options.data_dir) : NULL;
    c->thread = kl_pool_new(&(struct kl_pool_options){.name = "recheck", .threads = 1, .capacity = 1});
    c->task.run = run_recheck;
    pthread_mutex_init(&c->lock, NULL);
    if (c->saved_path != NULL && kl_path_exists(c->saved_path)) {
        load_list(c);
    }
    return c;
}

void kl__corrupt_files_stop(struct kl__corrupt_files *c) {
    if (c != NULL) {
        kl_pool_stop(c->thread);
    }
}

void kl__corrupt_files_free(struct kl__corrupt_files *c) {
    if (c == NULL) {
        return;
    }
    kl_pool_free(c->thread);
    save_list(c);
    for (size_t i = 0; i < c->n; i++) {
        free_file(c->all[i]);
    }
    pthread_mutex_destroy(&c->lock);
    free(c->saved_path);
    free(c);
}

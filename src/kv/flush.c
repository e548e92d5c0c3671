/* Manual flushes, and the operations that include one: checkpoints and manual compactions. The functions can be called
 * from any thread. */
#include "kv/compact.h"
#include "os/os.h"
#include "os/pacing.h"
#include <time.h>

#define FORCE_BOTTOMMOST 2     /* RocksDB's kForce, which also rewrites the last level */
#define FORCE_OLD_BOTTOMMOST 3 /* kForceOptimized */
#define SKIP_BOTTOMMOST 0      /* kSkip; the default would rewrite that level because of compaction/paced.c */
#define FLUSH_POLL_MS 2
#define FLUSH_TIMEOUT_MS 60000

static void compact(
    struct kl_kv *s, rocksdb_column_family_handle_t *cf, struct kl_slice from, struct kl_slice to, uint8_t bottommost) {
    rocksdb_compactoptions_t *o = rocksdb_compactoptions_create();
    rocksdb_compactoptions_set_bottommost_level_compaction(o, bottommost);
    kl_pacing_release();
    kl_kv__begin_manual_flush(s);
    rocksdb_compact_range_cf_opt(s->db, cf, o, from.ptr, from.len, to.ptr, to.len);
    kl_kv__end_manual_flush(s);
    rocksdb_compactoptions_destroy(o);
}

void kl_kv__compact(
    struct kl_kv *s, rocksdb_column_family_handle_t *cf, struct kl_slice from, struct kl_slice to, bool force) {
    compact(s, cf, from, to, force ? FORCE_BOTTOMMOST : SKIP_BOTTOMMOST);
}

void kl_kv__compact_once(struct kl_kv *s, enum kl_cf cf, struct kl_slice from, struct kl_slice to) {
    compact(s, s->cf[cf], from, to, FORCE_OLD_BOTTOMMOST);
}

char *kl_kv__create_checkpoint(struct kl_kv *s, const char *path) {
    char *error = NULL;
    rocksdb_checkpoint_t *c = rocksdb_checkpoint_object_create(s->db, &error);
    if (c) {
        kl_kv__begin_manual_flush(s);
        rocksdb_checkpoint_create(c, path, 0, &error);
        kl_kv__end_manual_flush(s);
        rocksdb_checkpoint_object_destroy(c);
    }
    return error;
}

/* Creates and deletes a temporary checkpoint, because a checkpoint flushes all column families before it links their
 * files. rocksdb_flush_cf() flushes only one column family, even if atomic flushes are enabled. Returns RocksDB's
 * error string, which the caller frees, or NULL. */
static char *flush_atomically(struct kl_kv *s) {
    static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER; /* protects the temporary checkpoint directory */
    kl_autofree char *copy = kl_xprintf("%s-moment", s->path);
    pthread_mutex_lock(&lock);
    kl_dir_discard(copy); /* a crash may have left the directory behind */
    char *error = kl_kv__create_checkpoint(s, copy);
    kl_dir_discard(copy);
    pthread_mutex_unlock(&lock);
    return error;
}

/* Waits for the requested flushes of a column family. `errors` is the number of background errors before the request.
 * This is necessary because RocksDB 7.8 still considers itself stopped after it has recovered from a full disk. From
 * then on, it reports that a flush has succeeded as soon as the flush is queued. */
static enum kl_rc wait_for_flush(
    struct kl_kv *s, rocksdb_column_family_handle_t *cf, uint64_t errors, struct kl_err *err) {
    for (int ms = 0; kl_kv__background_errors(s) > 0 && kl_kv__is_flushing(s, cf); ms += FLUSH_POLL_MS) {
        KL_TRY(kl_kv__check_not_failed(s, err));
        if (kl_kv__background_errors(s) != errors) {
            return kl_fail(err, KL_E_DISK_FULL, "cannot flush the store: a table file could not be written");
        }
        if (ms >= FLUSH_TIMEOUT_MS) {
            return kl_fail(
                err, KL_E_TIMEOUT, "a flush of the store did not complete within %d seconds", FLUSH_TIMEOUT_MS / 1000);
        }
        nanosleep(&(struct timespec){.tv_nsec = FLUSH_POLL_MS * 1000000}, NULL);
    }
    return KL_OK;
}

static enum kl_rc flush_family(struct kl_kv *s, rocksdb_column_family_handle_t *cf, struct kl_err *err) {
    uint64_t errors = kl_kv__background_errors(s);
    char *error = NULL;
    rocksdb_flushoptions_t *o = rocksdb_flushoptions_create();
    rocksdb_flush_cf(s->db, o, cf, &error);
    rocksdb_flushoptions_destroy(o);
    return error ? kl_kv__store_error(s, error, "cannot flush the store", err) : wait_for_flush(s, cf, errors, err);
}

enum kl_rc kl_kv__flush_all(struct kl_kv *s, struct kl_err *err) {
    uint64_t errors = kl_kv__background_errors(s);
    char *error = s->no_log ? flush_atomically(s) : NULL;
    if (error) {
        enum kl_rc rc = kl_kv__store_error(s, error, "cannot flush the store", err);
        if (rc == KL_E_DISK_FULL) {
            s->is_stalled = true; /* kl_kv_poll_disk clears this as soon as RocksDB accepts a write */
        }
        return rc;
    }
    for (int i = 0; i <= KL_CF_COUNT; i++) {
        rocksdb_column_family_handle_t *cf = i < KL_CF_COUNT ? s->cf[i] : s->cf_default;
        if (s->no_log) {
            KL_TRY(wait_for_flush(s, cf, errors, err));
        } else {
            KL_TRY(flush_family(s, cf, err));
        }
    }
    return KL_OK;
}

enum kl_rc kl_kv_flush(struct kl_kv *s, enum kl_cf cf, struct kl_err *err) {
    KL_ASSERT_MAY_BLOCK();
    KL_TRY(kl_kv__check_not_failed(s, err));
    return s->no_log ? kl_kv__flush_all(s, err) : flush_family(s, s->cf[cf], err);
}

/* Room on the disk.
 *
 * A log file that finds no room is lost: nobody knows whether its last record is there, and nothing may follow it
 * (write.c). So a write begins only while there is much more room than it takes. One that is refused has left nothing
 * anywhere, and the next one looks at the disk anew: writes go on by themselves as soon as there is room.
 *
 *     free on the disk    who may write
 *     3 x kept or more    everybody
 *     2 x kept or more    everybody, but no files
 *     kept or more        deletions, and the server's own records
 *     less                nobody
 *
 * `kept` is the size of the write buffers, which have to go to table files yet, or an eighth of a small disk. Somebody
 * else may take the room all the same. Then table files are not finished, and RocksDB refuses writes until it has
 * written them, which it tries every five seconds.
 *
 * Any thread. */
#include "store/internal.h"
#include <sys/statvfs.h>

#define SMALLEST_PART 8

struct room {
    uint64_t free, kept;
};

/* File systems that do not know their size are never full. */
static struct room look(struct kl_store *s) {
    struct statvfs fs;
    struct room r = {.free = UINT64_MAX, .kept = s->kept_bytes};
    if (statvfs(s->path, &fs) == 0 && fs.f_blocks > 0) {
        r.free = (uint64_t)fs.f_bavail * fs.f_frsize;
        r.kept = KL_MIN(r.kept, (uint64_t)fs.f_blocks * fs.f_frsize / SMALLEST_PART);
    }
    r.free = kl_fault("store.room") ? 0 : r.free;
    atomic_store_explicit(&s->is_low, r.free < 2 * r.kept, memory_order_relaxed);
    return r;
}

static enum kl_rc refuse(const struct room *r, uint64_t needed, struct kl_err *err) {
    kl_fail(err, KL_E_DISK_FULL, "the disk is full: %llu MiB are free, and this write needs %llu MiB",
        (unsigned long long)r->free >> 20, (unsigned long long)(needed + (1 << 20) - 1) >> 20);
    kl_err_hint(err, "Nothing was written. Try again when there is room on the disk; DROP TABLE makes some.");
    return KL_E_DISK_FULL;
}

enum kl_rc kl_store_check_commit(struct kl_store *s, size_t bytes, struct kl_err *err) {
    KL_TRY(kl_store__refuse_if_failed(s, err));
    struct room r = look(s);
    uint64_t needed = r.kept + 2 * (uint64_t)bytes; /* in the log, and in a table file */
    return r.free < needed ? refuse(&r, needed, err) : KL_OK;
}

enum kl_rc kl_store_check_room(struct kl_store *s, struct kl_err *err) {
    if (!atomic_load_explicit(&s->is_low, memory_order_relaxed)) {
        return KL_OK;
    }
    struct room r = look(s);
    return r.free < 2 * r.kept ? refuse(&r, 2 * r.kept, err) : KL_OK;
}

enum kl_rc kl_store_check_files(struct kl_store *s, struct kl_err *err) {
    struct room r = look(s);
    return r.free < 3 * r.kept ? refuse(&r, 3 * r.kept, err) : KL_OK;
}

bool kl_store_is_writable(struct kl_store *s) {
    struct room r = look(s);
    return !kl_store_failed(s) && !atomic_load(&s->waits) && r.free >= 2 * r.kept;
}

bool kl_store_is_full(struct kl_store *s) {
    struct room r = look(s);
    return atomic_load(&s->waits) || r.free < r.kept;
}

void kl_store_try_again(struct kl_store *s) {
    if (!s->has_reserve) {
        s->has_reserve = kl_store__keep_reserve(s->path, s->kept_bytes);
    }
    if (s->no_log && !kl_store_is_writable(s) && !kl_store_is_full(s)) {
        kl_store__reclaim_ranges(s);
    }
    if (!atomic_load(&s->waits) || kl_store_check_commit(s, 0, NULL) != KL_OK) {
        return;
    }
    char *error = NULL;
    rocksdb_delete_cf(s->db, s->write_unsynced, s->cf_default, "room", 4, &error); /* there is none */
    atomic_store(&s->waits, kl_store__end_write(s, error, "cannot write", NULL) == KL_E_DISK_FULL);
}

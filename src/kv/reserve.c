/* The reserve file, which holds disk space for the next startup.
 *
 * At startup, RocksDB flushes the contents of the write-ahead log to table files, and aborts the process if they do not
 * fit. The reserve file, next to the database directory, therefore holds enough space for a startup and some deletions.
 * A startup that finds the disk full deletes the file, and it is created again when there is space.
 *
 * A store without a write-ahead log needs little space to start, and releases only that amount. If its cluster has no
 * majority with enough space for a deletion, it releases all but the space for two startups while it is running. */
#include "kv/internal.h"

#include <fcntl.h>
#include <sys/stat.h>
#include <sys/statvfs.h>
#include <unistd.h>

/* least amount by which the reserve file exceeds the space that commits must leave free (disk_space.c) */
#define EXTRA_BYTES ((uint64_t)8 << 20)
#define STARTUP_BYTES (EXTRA_BYTES / 4)   /* space needed to start a store without a write-ahead log */
#define MIN_FREE_BYTES (EXTRA_BYTES / 32) /* free space below which startup fails if there is no reserve file */
/* on a small disk, the space that commits must leave free is at most 1/SMALL_DISK_DIVISOR of the disk */
#define SMALL_DISK_DIVISOR 8
/* The log holds the last commit even if that exceeds the write buffers. This is enough for the largest row and its
 * previous version, but a tiny disk reserves only 1/COMMIT_DISK_DIVISOR of its size for them. */
#define COMMIT_BYTES ((uint64_t)2 * KL_ROW_MAX_BYTES)
#define COMMIT_DISK_DIVISOR 16

struct disk {
    uint64_t free, reserve;
};

/* Gets the free space and the target size of the reserve file. Returns false if the size of the file system is
 * unknown. */
static bool measure_disk(const char *path, uint64_t headroom, struct disk *ret) {
    struct statvfs fs;
    if (statvfs(path, &fs) != 0 || fs.f_blocks == 0) {
        return false;
    }
    ret->free = (uint64_t)fs.f_bavail * fs.f_frsize;
    const uint64_t size = (uint64_t)fs.f_blocks * fs.f_frsize;
    const uint64_t commit = KL_MIN(COMMIT_BYTES, size / COMMIT_DISK_DIVISOR);
    ret->reserve = KL_MAX(KL_MIN(headroom, size / SMALL_DISK_DIVISOR), commit) + EXTRA_BYTES;
    return true;
}

static uint64_t size_of(const char *file) {
    struct stat st;
    return stat(file, &st) == 0 ? (uint64_t)st.st_size : 0;
}

enum kl_rc kl_kv__use_reserve(const struct kl_kv *s, struct kl_err *err) {
    kl_autofree char *file = kl_xprintf("%s.reserve", s->path);
    struct disk d;
    if (!measure_disk(s->path, s->headroom_bytes, &d) || d.free >= (s->no_log ? STARTUP_BYTES : d.reserve)) {
        return KL_OK;
    }
    uint64_t size = size_of(file), left = s->no_log ? size - KL_MIN(size, STARTUP_BYTES) : 0;
    (void)!(left > 0 ? truncate(file, (off_t)left) : unlink(file));
    if (size > 0 || d.free >= MIN_FREE_BYTES) {
        return KL_OK;
    }
    kl_fail(err, KL_E_DISK_FULL, "the disk that holds \"%s\" is full, and its reserved space is used up", s->path);
    kl_err_hint(err, "Free some disk space, and start the server again.");
    return KL_E_DISK_FULL;
}

bool kl_kv_release_reserve(struct kl_kv *s) {
    kl_autofree char *file = kl_xprintf("%s.reserve", s->path);
    bool released = size_of(file) > 2 * STARTUP_BYTES && truncate(file, 2 * STARTUP_BYTES) == 0;
    s->has_reserve = false;
    return released;
}

bool kl_kv__create_reserve(const char *path, uint64_t headroom) {
    kl_autofree char *file = kl_xprintf("%s.reserve", path);
    struct disk d;
    if (!measure_disk(path, headroom, &d)) {
        return false;
    }
    if (d.free < 4 * d.reserve) {
        return size_of(file) >= d.reserve;
    }
    int fd = open(file, O_WRONLY | O_CREAT | O_CLOEXEC, 0600);
    if (fd >= 0 && fallocate(fd, 0, 0, (off_t)d.reserve) != 0) { /* some file systems do not support fallocate */
        unlink(file);
    }
    if (fd >= 0) {
        close(fd);
    }
    return true;
}

/* Room on the disk for the next start.
 *
 * A start writes what the log has into table files, and RocksDB ends the process when there is no room for that. So a
 * file beside the database, the reserve, holds as much of the disk as a start and some deletions take. A start that
 * finds the disk full removes it; it is made again when there is room.
 *
 * A store without a log needs little to start, and takes only that. It gives all but two starts' room back while it
 * runs, when its cluster has no majority with room for a deletion. */
#include "store/internal.h"

#include <fcntl.h>
#include <sys/stat.h>
#include <sys/statvfs.h>
#include <unistd.h>

#define MORE ((uint64_t)8 << 20) /* than what room.c keeps */
#define FOR_START (MORE / 4)     /* of a store without a log */
#define LEAST (MORE / 32)        /* without which no start is tried */
#define SMALLEST_PART 8          /* of a small disk */

struct disk {
    uint64_t free, reserve;
};

/* False: its size is not known. */
static bool look_at_disk(const char *path, uint64_t kept, struct disk *ret) {
    struct statvfs fs;
    if (statvfs(path, &fs) != 0 || fs.f_blocks == 0) {
        return false;
    }
    ret->free = (uint64_t)fs.f_bavail * fs.f_frsize;
    ret->reserve = KL_MIN(kept, (uint64_t)fs.f_blocks * fs.f_frsize / SMALLEST_PART) + MORE;
    return true;
}

static uint64_t size_of(const char *file) {
    struct stat st;
    return stat(file, &st) == 0 ? (uint64_t)st.st_size : 0;
}

enum kl_rc kl_store__use_reserve(const struct kl_store *s, struct kl_err *err) {
    kl_autofree char *file = kl_xprintf("%s.reserve", s->path);
    struct disk d;
    if (!look_at_disk(s->path, s->kept_bytes, &d) || d.free >= (s->no_log ? FOR_START : d.reserve)) {
        return KL_OK;
    }
    uint64_t size = size_of(file), left = s->no_log ? size - KL_MIN(size, FOR_START) : 0;
    (void)!(left > 0 ? truncate(file, (off_t)left) : unlink(file));
    return size > 0 || d.free >= LEAST
               ? KL_OK
               : kl_fail(err, KL_E_DISK_FULL, "the disk of %s is full, and its reserve is used up: make some room",
                     s->path);
}

bool kl_store_spend_reserve(struct kl_store *s) {
    kl_autofree char *file = kl_xprintf("%s.reserve", s->path);
    bool spent = size_of(file) > 2 * FOR_START && truncate(file, 2 * FOR_START) == 0;
    s->has_reserve = false;
    return spent;
}

bool kl_store__keep_reserve(const char *path, uint64_t kept) {
    kl_autofree char *file = kl_xprintf("%s.reserve", path);
    struct disk d;
    if (!look_at_disk(path, kept, &d)) {
        return false;
    }
    if (d.free < 4 * d.reserve) {
        return size_of(file) >= d.reserve;
    }
    int fd = open(file, O_WRONLY | O_CREAT | O_CLOEXEC, 0600);
    if (fd >= 0 && fallocate(fd, 0, 0, (off_t)d.reserve) != 0) { /* some file systems cannot set room aside */
        unlink(file);
    }
    if (fd >= 0) {
        close(fd);
    }
    return true;
}

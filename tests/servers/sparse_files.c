/* Skips preallocation on a large tmpfs. Only the servers that the tests use link this file.
 *
 * A new server preallocates about 90 MB for its write-ahead log and its reserve. A disk only records the extents, but
 * tmpfs allocates every page, which takes half of the processor time of a start. The small file systems of the
 * full-disk tests are not affected. */
#include <fcntl.h>
#include <linux/magic.h>
#include <sys/syscall.h>
#include <sys/vfs.h>
#include <unistd.h>

#define LARGE_BYTES (1ULL << 30)

/* Replaces the C library's function, for RocksDB too. */
__attribute__((visibility("default"))) int fallocate(int fd, int mode, off_t offset, off_t len) {
    struct statfs fs;
    if ((mode & ~FALLOC_FL_KEEP_SIZE) == 0 && fstatfs(fd, &fs) == 0 && fs.f_type == TMPFS_MAGIC &&
        fs.f_bavail * (unsigned long long)fs.f_bsize >= LARGE_BYTES) {
        offset += len - 1; /* The last byte still gives the file its size. */
        len = 1;
    }
    return (int)syscall(SYS_fallocate, fd, mode, offset, len);
}

/* Skips file preallocation on a large tmpfs. Only the test servers link this file.
 *
 * A new server preallocates about 90 MB for its write-ahead log and its disk space reserve. A disk file system only
 * records the extents, but tmpfs allocates every page, which takes half of the startup CPU time. The small file systems
 * of the full-disk tests are not affected. */
#include <fcntl.h>
#include <linux/magic.h>
#include <sys/syscall.h>
#include <sys/vfs.h>
#include <unistd.h>

#define LARGE_BYTES (1ULL << 30)

/* Overrides the C library's fallocate for the whole process, including RocksDB. */
__attribute__((visibility("default"))) int fallocate(int fd, int mode, off_t offset, off_t len) {
    struct statfs fs;
    if ((mode & ~FALLOC_FL_KEEP_SIZE) == 0 && fstatfs(fd, &fs) == 0 && fs.f_type == TMPFS_MAGIC &&
        fs.f_bavail * (unsigned long long)fs.f_bsize >= LARGE_BYTES) {
        offset += len - 1; /* Allocating only the last byte still gives the file its full size. */
        len = 1;
    }
    return (int)syscall(SYS_fallocate, fd, mode, offset, len);
}

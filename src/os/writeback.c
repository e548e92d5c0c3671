#include "os/writeback.h"

#include <errno.h>
#include <fcntl.h>
#include <sys/stat.h>
#include <unistd.h>

#define PIECE_BYTES ((off_t)1 << 20)
#define WRITE_AND_WAIT (SYNC_FILE_RANGE_WAIT_BEFORE | SYNC_FILE_RANGE_WRITE | SYNC_FILE_RANGE_WAIT_AFTER)

int kl_fsync_paced(int fd) {
    struct stat st;
    const off_t size = fstat(fd, &st) == 0 && S_ISREG(st.st_mode) ? st.st_size : 0;
    for (off_t at = 0; at + PIECE_BYTES < size; at += PIECE_BYTES) {
        if (sync_file_range(fd, at, PIECE_BYTES, WRITE_AND_WAIT) == 0) {
            continue;
        }
        if (errno == ENOSYS || errno == EOPNOTSUPP || errno == EPERM) { /* as in some sandboxes */
            break;
        }
        return -1; /* the kernel reports a failed write only once, so fsync() would succeed */
    }
    return fsync(fd);
}

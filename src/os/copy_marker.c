/* The marker file contains one decimal number. */
#include "os/copy_marker.h"
#include "os/os.h"

#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <stdio.h>
#include <sys/stat.h>
#include <unistd.h>

#define MARKER_BYTES_MAX 32

/* Prefers the creation time, because inode numbers are reused, and some file systems change them with each mount. */
static bool read_identity(const char *path, uint64_t *ret) {
    struct statx s;
    if (statx(AT_FDCWD, path, 0, STATX_BTIME | STATX_INO, &s) != 0) {
        return false;
    }
    bool has_time = (s.stx_mask & STATX_BTIME) != 0 && s.stx_btime.tv_sec > 0;
    *ret = has_time ? (uint64_t)s.stx_btime.tv_sec * 1000000000 + s.stx_btime.tv_nsec : s.stx_ino;
    return true;
}

enum kl_copy_marker kl_copy_marker_read(const char *path) {
    kl_auto_buf text = {0};
    uint64_t actual, recorded;
    if (!read_identity(path, &actual)) {
        return KL_COPY_MARKER_ORIGINAL;
    }
    if (kl_file_read(path, MARKER_BYTES_MAX, &text, &(struct kl_err){0}) != KL_OK) {
        return KL_COPY_MARKER_COPIED;
    }
    if (text.len == 0) {
        return KL_COPY_MARKER_EMPTIED;
    }
    bool matches = kl_parse_u64(kl_buf_view(&text), &recorded) && recorded == actual;
    return matches ? KL_COPY_MARKER_ORIGINAL : KL_COPY_MARKER_COPIED;
}

enum kl_rc kl_copy_marker_write(const char *path, struct kl_err *err) {
    kl_autofree char *temporary = kl_xprintf("%s.new", path);
    int fd = open(temporary, O_WRONLY | O_CREAT | O_TRUNC | O_CLOEXEC, 0600);
    uint64_t identity;
    enum kl_rc rc = KL_OK;

    /* The directory needs no sync, because the previous marker remains if a crash loses the rename. */
    if (fd < 0 || !read_identity(temporary, &identity) || dprintf(fd, "%" PRIu64, identity) < 0 || fsync(fd) != 0 ||
        rename(temporary, path) != 0) {
        rc = kl_fail(err, KL_E_IO, "cannot write \"%s\": %s", path, strerror(errno));
        unlink(temporary);
    }
    if (fd >= 0) {
        close(fd);
    }
    return rc;
}

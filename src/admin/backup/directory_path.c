/* Enforces the rules on where backups may be stored. A path is first checked as a string. Its components are then
 * opened and checked one at a time, so that a concurrent rename cannot substitute a directory that was not checked. */
#include "admin/backup/directory_internal.h"

#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

/* Maps an errno value to a result code. Errors that a different path would avoid count as client errors. */
static enum kl_rc code_of(int code) {
    switch (code) {
    case ENOENT:
        return KL_E_NOT_FOUND;
    case EACCES:
    case EPERM:
    case EROFS:
    case ENOTDIR:
    case ENAMETOOLONG:
        return KL_E_INVALID_INPUT;
    default:
        return KL_E_IO;
    }
}

kl_failure kl_backup__io_error(const char *action, const char *path, int code, struct kl_err *err) {
    kl_fail(err, code_of(code), "cannot %s %s: %s", action, path, strerror(code));
    if (code == EROFS || code == EACCES) {
        kl_err_hint(err, "The service can write under /var/backups/kalamdb. Any other directory must be owned by the "
                         "service's user and listed in ReadWritePaths= of its systemd unit.");
    }
    return code_of(code);
}

/* ---- path normalization ---- */

static bool next_part(struct kl_slice *rest, struct kl_slice *ret) {
    while (rest->len > 0 && rest->ptr[0] == '/') {
        *rest = kl_slice_from(*rest, 1);
    }
    const char *end = rest->len > 0 ? memchr(rest->ptr, '/', rest->len) : NULL;
    *ret = kl_slice(rest->ptr, end != NULL ? (size_t)(end - rest->ptr) : rest->len);
    *rest = kl_slice_from(*rest, ret->len);
    return ret->len > 0;
}

static bool has_control(struct kl_slice s) {
    for (size_t i = 0; i < s.len; i++) {
        if ((unsigned char)s.ptr[i] < 0x20 || s.ptr[i] == 0x7f) {
            return true;
        }
    }
    return false;
}

enum kl_rc kl_backup_path(
    const struct kl_backup_rules *r, struct kl_slice input, char ret[KL_BACKUP_PATH_MAX], struct kl_err *err) {
    struct kl_buf out = kl_buf_on(ret, KL_BACKUP_PATH_MAX);
    struct kl_slice rest = input, part;
    if (input.len == 0) {
        return kl_fail(err, KL_E_INVALID_INPUT, "backup path cannot be empty");
    }
    if (has_control(input)) {
        return kl_fail(err, KL_E_INVALID_INPUT, "backup path cannot contain NUL or other control characters");
    }
    if (input.ptr[0] == '~' || input.ptr[0] == '$') {
        kl_fail(
            err, KL_E_INVALID_INPUT, "backup path cannot start with \"%c\", because it is not expanded", input.ptr[0]);
        kl_err_hint(err, "Use an absolute path that starts with /.");
        return KL_E_INVALID_INPUT;
    }
    if (input.ptr[0] != '/') {
        kl_buf_puts(&out, r->base);
    }
    while (next_part(&rest, &part)) {
        if (kl_slice_eq(part, KL_S(".."))) {
            return kl_fail(err, KL_E_INVALID_INPUT, "backup path cannot contain \"..\"");
        }
        if (!kl_slice_eq(part, KL_S("."))) {
            kl_buf_putc(&out, '/');
            kl_buf_slice(&out, part);
        }
    }
    kl_buf_puts(&out, out.len == 0 ? "/" : "");
    if (out.failed) {
        return kl_fail(err, KL_E_INVALID_INPUT, "backup path exceeds the limit of %d bytes", KL_BACKUP_PATH_MAX - 1);
    }
    ret[out.len] = '\0';
    return KL_OK;
}

enum kl_rc kl_backup__absolute(
    const struct kl_backup_rules *r, const char *path, char ret[KL_BACKUP_PATH_MAX], struct kl_err *err) {
    if (path[0] != '/') {
        return kl_backup_path(r, kl_slice_str(path), ret, err);
    }
    snprintf(ret, KL_BACKUP_PATH_MAX, "%s", path);
    return KL_OK;
}

/* ---- opening a path ---- */

static bool is_same_directory(const struct stat *dir_stat, const char *path) {
    struct stat st;
    return path != NULL && stat(path, &st) == 0 && st.st_dev == dir_stat->st_dev && st.st_ino == dir_stat->st_ino;
}

/* Fails if the directory `fd` is the data directory or a forbidden one. A forbidden directory is accepted if
 * `above_base` is set, which means that the path continues into the base directory that the operator chose. */
static enum kl_rc check_allowed(
    const struct kl_backup_rules *r, int fd, const char *path, bool above_base, struct kl_err *err) {
    struct stat dir_stat;
    if (fstat(fd, &dir_stat) != 0) {
        return kl_backup__io_error("stat", path, errno, err);
    }
    const char *forbidden = is_same_directory(&dir_stat, r->data) ? r->data : NULL;
    for (size_t i = 0; !above_base && i < r->n_forbidden; i++) {
        if (is_same_directory(&dir_stat, r->forbidden[i])) {
            forbidden = r->forbidden[i];
        }
    }
    if (forbidden != NULL) {
        return kl_fail(err, KL_E_INVALID_INPUT, "a backup cannot be stored in or below %s", forbidden);
    }
    return KL_OK;
}

static enum kl_rc cannot_enter(int at, const char *name, const char *path, struct kl_err *err) {
    struct stat st;
    int code = errno;
    if (fstatat(at, name, &st, AT_SYMLINK_NOFOLLOW) == 0 && S_ISLNK(st.st_mode)) {
        kl_fail(err, KL_E_INVALID_INPUT, "%s is a symbolic link", path);
        kl_err_hint(err, "Use the path of the directory that the link points to.");
        return KL_E_INVALID_INPUT;
    }
    return kl_backup__io_error("enter", path, code, err);
}

/* Creates a directory unless it exists, and syncs its parent so that it survives a power failure. */
static enum kl_rc create_dir(int at, const char *name, const char *path, struct kl_err *err) {
    if (mkdirat(at, name, 0700) != 0) {
        return errno == EEXIST ? KL_OK : kl_backup__io_error("create directory", path, errno, err);
    }
    int fd = openat(at, ".", O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    if (fd < 0) {
        return kl_backup__io_error("sync the parent directory of", path, errno, err);
    }
    enum kl_rc rc = kl_backup__sync(fd, path, err);
    close(fd);
    return rc;
}

/* Opens the subdirectory `name` of `at`, creating it first if `create` is set. Always closes `at`. */
static enum kl_rc enter_dir(int at, const char *name, const char *path, bool create, int *ret_fd, struct kl_err *err) {
    enum kl_rc rc = create ? create_dir(at, name, path, err) : KL_OK;
    if (rc == KL_OK) {
        *ret_fd = openat(at, name, O_PATH | O_DIRECTORY | O_NOFOLLOW | O_CLOEXEC);
        rc = *ret_fd >= 0 ? KL_OK : cannot_enter(at, name, path, err);
    }
    close(at);
    return rc;
}

/* Returns true if `path` is `directory` or is below it. Both are absolute. */
static bool is_within(const char *path, const char *directory) {
    size_t n = strlen(directory);
    return strncmp(path, directory, n) == 0 && (path[n] == '/' || path[n] == '\0');
}

/* Opens and checks each component of an absolute path, and sets *ret_fd to the deepest directory that exists. If
 * `create` is set, missing directories are created. Sets *ret_complete to true if the end of the path was reached. */
static enum kl_rc walk_path(const struct kl_backup_rules *r, const char *path, bool create, int *ret_fd,
    bool *ret_complete, struct kl_err *err) {
    char so_far[KL_BACKUP_PATH_MAX] = "", name[KL_BACKUP_PATH_MAX];
    struct kl_slice rest = kl_slice_str(path), part;
    struct stat st;
    int fd = open("/", O_PATH | O_DIRECTORY | O_CLOEXEC);
    if (fd < 0) {
        return kl_backup__io_error("enter", "/", errno, err);
    }
    size_t base_len = is_within(path, r->base) ? strlen(r->base) : 0;
    *ret_complete = true;
    while (*ret_complete && next_part(&rest, &part)) {
        snprintf(name, sizeof(name), "%.*s", KL_FMT(part));
        snprintf(so_far, sizeof(so_far), "%.*s", (int)(part.ptr + part.len - path), path);
        if (!create && fstatat(fd, name, &st, AT_SYMLINK_NOFOLLOW) != 0 && errno == ENOENT) {
            *ret_complete = false;
            break;
        }
        KL_TRY(enter_dir(fd, name, so_far, create, &fd, err));
        enum kl_rc rc = check_allowed(r, fd, so_far, strlen(so_far) < base_len, err);
        if (rc != KL_OK) {
            close(fd);
            return rc;
        }
    }
    *ret_fd = fd;
    return KL_OK;
}

enum kl_rc kl_backup__open_dir(
    const struct kl_backup_rules *r, const char *path, bool create, int *ret_fd, struct kl_err *err) {
    bool complete;
    int path_fd;
    KL_TRY(walk_path(r, path, create, &path_fd, &complete, err));
    int fd = complete ? openat(path_fd, ".", O_RDONLY | O_DIRECTORY | O_CLOEXEC) : -1;
    int code = complete ? errno : ENOENT;
    close(path_fd);
    if (fd < 0) {
        return code == ENOENT ? kl_fail(err, KL_E_NOT_FOUND, "directory %s does not exist", path)
                              : kl_backup__io_error("read", path, code, err);
    }
    *ret_fd = fd;
    return KL_OK;
}

enum kl_rc kl_backup_check_create(const struct kl_backup_rules *r, const char *input, struct kl_err *err) {
    char path[KL_BACKUP_PATH_MAX];
    bool complete;
    int path_fd;
    KL_TRY(kl_backup__absolute(r, input, path, err));
    KL_TRY(walk_path(r, path, false, &path_fd, &complete, err));
    enum kl_rc rc = faccessat(path_fd, ".", W_OK | X_OK, AT_EACCESS) == 0
                        ? KL_OK
                        : kl_backup__io_error("write to", path, errno, err);
    close(path_fd);
    if (rc != KL_OK || !complete) {
        return rc;
    }
    int fd;
    KL_TRY(kl_backup__open_dir(r, path, false, &fd, err));
    rc = kl_backup__check_empty(fd, path, err);
    close(fd);
    return rc;
}

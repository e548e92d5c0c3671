/* Creates, finishes, opens and removes backup directories.
 *
 *   create   checks that the directory is empty, creates and locks backup.json.partial, and creates data/
 *   finish   writes the manifest to backup.json.partial, syncs it, and renames it to backup.json
 *   close    removes data/ and backup.json.partial if the backup was not finished
 *
 * A crash leaves an unlocked backup.json.partial, and the next backup to that directory removes the leftovers. */
#include "admin/backup/directory_internal.h"
#include "crypto/sha256.h"
#include "os/os.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/file.h>
#include <sys/stat.h>
#include <unistd.h>

/* ---- directories ---- */

bool kl_backup__each_name(int dir_fd, bool (*visit)(void *ctx, const char *name), void *ctx) {
    int fd = openat(dir_fd, ".", O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    DIR *dir = fd >= 0 ? fdopendir(fd) : NULL;
    const struct dirent *en;
    bool ok = dir != NULL;
    while (ok && (en = readdir(dir)) != NULL) {
        bool is_dot = strcmp(en->d_name, ".") == 0 || strcmp(en->d_name, "..") == 0;
        ok = is_dot || visit(ctx, en->d_name);
    }
    if (dir != NULL) {
        closedir(dir);
    } else if (fd >= 0) {
        close(fd);
    }
    return ok;
}

struct found {
    bool partial, data, other;
};

static bool classify_name(void *ctx, const char *name) {
    struct found *f = ctx;
    f->partial = f->partial || strcmp(name, KL_BACKUP__PARTIAL) == 0;
    f->data = f->data || strcmp(name, KL_BACKUP__DATA) == 0;
    f->other = strcmp(name, KL_BACKUP__PARTIAL) != 0 && strcmp(name, KL_BACKUP__DATA) != 0;
    return !f->other;
}

enum kl_rc kl_backup__check_empty(int dir_fd, const char *path, struct kl_err *err) {
    struct found f = {0};
    bool read = kl_backup__each_name(dir_fd, classify_name, &f);
    if (!read && !f.other) {
        return kl_backup__io_error("read", path, errno, err);
    }
    if (f.other || (f.data && !f.partial)) {
        kl_fail(err, KL_E_EXISTS, "%s is not empty", path);
        kl_err_hint(err, "Choose an empty or new directory for each backup.");
        return KL_E_EXISTS;
    }
    return KL_OK;
}

static bool remove_name(void *ctx, const char *name) { return unlinkat(*(int *)ctx, name, 0) == 0; }

static bool remove_subdirectory(int data, const char *name) {
    char path[64];
    snprintf(path, sizeof(path), "/proc/self/fd/%d/%s", data, name);
    return kl_dir_remove(path) == KL_OK;
}

/* Removes the data subdirectory and its contents. The backup's directory must contain backup.json.partial. */
static enum kl_rc remove_data_dir(int dir_fd, const char *path, struct kl_err *err) {
    int data = openat(dir_fd, KL_BACKUP__DATA, O_RDONLY | O_DIRECTORY | O_NOFOLLOW | O_CLOEXEC);
    bool removed = data < 0
                       ? errno == ENOENT
                       : remove_subdirectory(data, KL_BACKUP__LOG) && remove_subdirectory(data, KL_BACKUP__GROUPS) &&
                             kl_backup__each_name(data, remove_name, &data);
    int code = errno;
    if (data >= 0) {
        close(data);
        removed = removed && unlinkat(dir_fd, KL_BACKUP__DATA, AT_REMOVEDIR) == 0;
        code = errno;
    }
    return removed ? KL_OK : kl_backup__io_error("remove an interrupted backup from", path, code, err);
}

/* ---- create ---- */

static enum kl_rc lock_dir(struct kl_backup *b, struct kl_err *err) {
    b->partial_fd = openat(b->dir_fd, KL_BACKUP__PARTIAL, O_RDWR | O_CREAT | O_NOFOLLOW | O_CLOEXEC, 0600);
    if (b->partial_fd < 0) {
        return kl_backup__io_error("write to", b->path, errno, err);
    }
    if (flock(b->partial_fd, LOCK_EX | LOCK_NB) != 0) {
        close(b->partial_fd);
        b->partial_fd = -1;
        return kl_fail(err, KL_E_EXISTS, "another backup is being written to %s", b->path);
    }
    return KL_OK;
}

static enum kl_rc prepare_dir(struct kl_backup *b, struct kl_err *err) {
    KL_TRY(kl_backup__check_empty(b->dir_fd, b->path, err));
    KL_TRY(lock_dir(b, err));
    KL_TRY(remove_data_dir(b->dir_fd, b->path, err));
    if (mkdirat(b->dir_fd, KL_BACKUP__DATA, 0700) != 0) {
        return kl_backup__io_error("write to", b->path, errno, err);
    }
    b->data_fd = openat(b->dir_fd, KL_BACKUP__DATA, O_RDONLY | O_DIRECTORY | O_NOFOLLOW | O_CLOEXEC);
    return b->data_fd >= 0 ? KL_OK : kl_backup__io_error("write to", b->path, errno, err);
}

static struct kl_backup *backup_new(void) {
    struct kl_backup *b = kl_xcalloc(1, sizeof(*b));
    b->dir_fd = b->data_fd = b->partial_fd = -1;
    kl_arena_init(&b->arena, KL_BACKUP__MANIFEST_MAX);
    return b;
}

static enum kl_rc open_dir(
    struct kl_backup *b, const struct kl_backup_rules *r, const char *path, bool create, struct kl_err *err) {
    KL_TRY(kl_backup__absolute(r, path, b->path, err));
    return kl_backup__open_dir(r, b->path, create, &b->dir_fd, err);
}

bool kl_backup_is_being_written(const struct kl_backup_rules *r, const char *path) {
    struct kl_backup *b = backup_new();
    bool is_locked = false;
    if (open_dir(b, r, path, false, &(struct kl_err){0}) == KL_OK) {
        const int fd = openat(b->dir_fd, KL_BACKUP__PARTIAL, O_RDONLY | O_NOFOLLOW | O_CLOEXEC);
        if (fd >= 0) {
            is_locked = flock(fd, LOCK_SH | LOCK_NB) != 0 && errno == EWOULDBLOCK;
            close(fd);
        }
    }
    kl_backup_close(b);
    return is_locked;
}

enum kl_rc kl_backup_create(
    const struct kl_backup_rules *r, const char *path, struct kl_backup **ret, struct kl_err *err) {
    struct kl_backup *b = backup_new();
    enum kl_rc rc = open_dir(b, r, path, true, err);
    if (rc == KL_OK) {
        rc = prepare_dir(b, err);
    }
    if (rc != KL_OK) {
        kl_backup_close(b);
        return rc;
    }
    *ret = b;
    return KL_OK;
}

static void set_digest(struct kl_backup *b, struct kl_slice manifest) {
    unsigned char sha[SHA256_DIGEST_LENGTH];
    struct kl_buf hex = kl_buf_on(b->digest, sizeof(b->digest));
    kl_sha256(manifest, sha);
    kl_hex_encode(&hex, kl_slice(sha, sizeof(sha)));
}

/* Writes the manifest to backup.json.partial, syncs it and the data subdirectory, and renames it to backup.json. */
static enum kl_rc write_manifest(struct kl_backup *b, struct kl_slice text, struct kl_err *err) {
    set_digest(b, text);
    if (ftruncate(b->partial_fd, 0) != 0) {
        return kl_backup__io_error("write to", b->path, errno, err);
    }
    for (size_t at = 0; at < text.len;) {
        ssize_t n = kl_fault("backup.list") ? (errno = ENOSPC, -1)
                                            : pwrite(b->partial_fd, text.ptr + at, text.len - at, (off_t)at);
        if (n < 0 && errno != EINTR) {
            return kl_backup__io_error("write to", b->path, errno, err);
        }
        at += n > 0 ? (size_t)n : 0;
    }
    KL_TRY(kl_backup__sync(b->data_fd, b->path, err));
    KL_TRY(kl_backup__sync(b->partial_fd, b->path, err));
    if (renameat(b->dir_fd, KL_BACKUP__PARTIAL, b->dir_fd, KL_BACKUP__MANIFEST) != 0) {
        return kl_backup__io_error("write to", b->path, errno, err);
    }
    return KL_OK;
}

enum kl_rc kl_backup_finish(struct kl_backup *b, const struct kl_backup_info *info, struct kl_err *err) {
    struct kl_buf text;
    KL_ASSERT(b->partial_fd >= 0);
    for (size_t i = 0; i < b->n_files; i++) {
        KL_ASSERT(b->files[i].is_complete);
    }
    struct kl_backup_info visible = *info;
    if (b->is_encrypted) {
        KL_TRY(kl_backup__write_seal(b, info, err));
        visible.users = info->users != NULL ? "(encrypted)" : NULL;
    }
    kl_buf_init(&text, KL_BACKUP__MANIFEST_MAX);
    kl_backup__manifest_encode(b, &visible, &text);
    enum kl_rc rc = text.failed ? kl_fail(err, KL_E_TOO_LARGE, "the backup manifest is too large")
                                : write_manifest(b, kl_buf_view(&text), err);
    kl_buf_deinit(&text);
    if (rc == KL_OK) {
        rc = kl_backup__sync(b->dir_fd, b->path, err);
        if (rc != KL_OK) { /* the rename may not survive a power failure, so mark the backup as incomplete again */
            renameat(b->dir_fd, KL_BACKUP__MANIFEST, b->dir_fd, KL_BACKUP__PARTIAL);
        }
    }
    KL_TRY(rc);
    close(b->partial_fd);
    b->partial_fd = -1;
    return KL_OK;
}

/* ---- open ---- */

/* Reads the manifest into `text`. Returns KL_E_NOT_FOUND if there is no backup or if it is incomplete. */
static enum kl_rc read_manifest(struct kl_backup *b, struct kl_buf *text, struct kl_err *err) {
    char step[65536];
    ssize_t n = 0;
    int fd = kl_backup__open_regular(b->dir_fd, KL_BACKUP__MANIFEST);
    if (fd < 0 && errno == ENOENT) {
        bool begun = faccessat(b->dir_fd, KL_BACKUP__PARTIAL, F_OK, AT_SYMLINK_NOFOLLOW) == 0;
        kl_fail(err, KL_E_NOT_FOUND,
            begun ? "the backup in %s is not complete: it is being written or was interrupted"
                  : "there is no backup in %s",
            b->path);
        if (!begun) {
            kl_err_hint(err, "A backup is a directory that contains " KL_BACKUP__MANIFEST
                             ". Each run of a schedule creates one below its path.");
        }
        return KL_E_NOT_FOUND;
    }
    if (fd < 0) {
        return kl_backup__io_error("read", b->path, errno, err);
    }
    while (!text->failed && ((n = read(fd, step, sizeof(step))) > 0 || (n < 0 && errno == EINTR))) {
        kl_buf_append(text, step, n > 0 ? (size_t)n : 0);
    }
    int code = errno;
    close(fd);
    if (n < 0) {
        return kl_backup__io_error("read", b->path, code, err);
    }
    return text->failed ? kl_fail(err, KL_E_TOO_LARGE, "%s in %s is too large", KL_BACKUP__MANIFEST, b->path) : KL_OK;
}

static enum kl_rc open_data(struct kl_backup *b, struct kl_err *err) {
    b->data_fd = openat(b->dir_fd, KL_BACKUP__DATA, O_RDONLY | O_DIRECTORY | O_NOFOLLOW | O_CLOEXEC);
    if (b->data_fd < 0) {
        return kl_fail(err, KL_E_CORRUPT, "the backup in %s is corrupt: its directory %s is missing or cannot be read",
            b->path, KL_BACKUP__DATA);
    }
    return KL_OK;
}

static enum kl_rc load_backup(struct kl_backup *b, struct kl_err *err) {
    kl_auto_buf text = {0};
    kl_buf_init(&text, KL_BACKUP__MANIFEST_MAX);
    KL_TRY(read_manifest(b, &text, err));
    set_digest(b, kl_buf_view(&text));
    KL_TRY(kl_backup__manifest_decode(b, kl_buf_view(&text), err));
    return open_data(b, err);
}

/* Opens a backup. If `shown` is not NULL, messages name that location instead of the path. */
static enum kl_rc open_backup(
    const struct kl_backup_rules *r, const char *path, const char *shown, struct kl_backup **ret, struct kl_err *err) {
    struct kl_backup *b = backup_new();
    enum kl_rc rc = open_dir(b, r, path, false, err);
    if (shown != NULL) {
        snprintf(b->path, sizeof(b->path), "%s", shown);
    }
    if (rc == KL_OK) {
        rc = load_backup(b, err);
    }
    if (rc != KL_OK) {
        kl_backup_close(b);
        return rc;
    }
    *ret = b;
    return KL_OK;
}

enum kl_rc kl_backup_open(
    const struct kl_backup_rules *r, const char *path, struct kl_backup **ret, struct kl_err *err) {
    return open_backup(r, path, NULL, ret, err);
}

enum kl_rc kl_backup__open_staged(const char *stage, const char *location, struct kl_backup **ret, struct kl_err *err) {
    return open_backup(&(struct kl_backup_rules){.base = "/"}, stage, location, ret, err);
}

/* Opens a file of a backup whose manifest is not loaded. The number 0 selects the manifest. */
static enum kl_rc open_part(struct kl_backup *b, uint32_t number, int *ret_fd, struct kl_err *err) {
    KL_TRY(open_data(b, err));
    if (number > 0) {
        return kl_backup_open_file(b, number, ret_fd, err);
    }
    *ret_fd = kl_backup__open_regular(b->dir_fd, KL_BACKUP__MANIFEST);
    return *ret_fd >= 0 ? KL_OK : kl_backup__io_error("read", b->path, errno, err);
}

enum kl_rc kl_backup_open_part(
    const struct kl_backup_rules *r, const char *path, uint32_t number, int *ret_fd, struct kl_err *err) {
    struct kl_backup *b = backup_new();
    enum kl_rc rc = open_dir(b, r, path, false, err);
    if (rc == KL_OK) {
        rc = open_part(b, number, ret_fd, err);
    }
    kl_backup_close(b);
    return rc;
}

void kl_backup_close(struct kl_backup *b) {
    if (b == NULL) {
        return;
    }
    kl_backup__index_free(b);
    if (b->partial_fd >= 0) {
        if (remove_data_dir(b->dir_fd, b->path, NULL) == KL_OK) { /* another group may still be writing */
            unlinkat(b->dir_fd, KL_BACKUP__PARTIAL, 0);
        }
        close(b->partial_fd);
    }
    if (b->data_fd >= 0) {
        close(b->data_fd);
    }
    if (b->dir_fd >= 0) {
        close(b->dir_fd);
    }
    explicit_bzero(&b->key, sizeof(b->key));
    free(b->files);
    kl_backup_close(b->previous);
    kl_map_deinit(&b->reusable);
    kl_arena_deinit(&b->arena);
    free(b);
}

/* Removes a backup's files. The manifest is first renamed to backup.json.partial, so that an interrupted removal leaves
 * the same state as an interrupted backup. */
static enum kl_rc remove_files(struct kl_backup *b, struct kl_err *err) {
    bool complete = renameat(b->dir_fd, KL_BACKUP__MANIFEST, b->dir_fd, KL_BACKUP__PARTIAL) == 0;
    if (!complete && errno != ENOENT) {
        return kl_backup__io_error("remove the backup in", b->path, errno, err);
    }
    if (!complete && faccessat(b->dir_fd, KL_BACKUP__PARTIAL, F_OK, AT_SYMLINK_NOFOLLOW) != 0) {
        return KL_OK;
    }
    KL_TRY(kl_backup__sync(b->dir_fd, b->path, err));
    KL_TRY(lock_dir(b, err));
    return remove_data_dir(b->dir_fd, b->path, err);
}

enum kl_rc kl_backup_remove(const struct kl_backup_rules *r, const char *path, struct kl_err *err) {
    struct kl_backup *b = backup_new();
    char full_path[KL_BACKUP_PATH_MAX];
    enum kl_rc rc = open_dir(b, r, path, false, err);
    if (rc == KL_OK) {
        rc = remove_files(b, err);
    }
    memcpy(full_path, b->path, sizeof(full_path));
    kl_backup_close(b);
    if (rc == KL_OK) {
        rmdir(full_path);
    }
    return kl_ignore_missing(rc);
}

enum kl_rc kl_backup_remove_if_created_by(
    const struct kl_backup_rules *r, const char *path, struct kl_slice job, struct kl_err *err) {
    struct kl_backup *b = NULL;
    enum kl_rc rc = kl_backup_open(r, path, &b, err);
    bool should_remove =
        rc == KL_E_NOT_FOUND || (rc == KL_OK && b->info.job != NULL && kl_slice_eq_str(job, b->info.job));
    kl_backup_close(b);
    if (should_remove) {
        return kl_backup_remove(r, path, err);
    }
    return rc == KL_E_CORRUPT ? KL_OK : rc;
}

const struct kl_backup_info *kl_backup_info(const struct kl_backup *b) { return &b->info; }

uint32_t kl_backup_n_files(const struct kl_backup *b) { return (uint32_t)b->n_files; }

uint64_t kl_backup_bytes(const struct kl_backup *b) {
    uint64_t bytes = 0;
    for (size_t i = 0; i < b->n_files; i++) {
        bytes += b->files[i].bytes;
    }
    return bytes;
}

/* Creates, finishes, opens and removes backup directories.
 *
 *   create   checks that the directory is empty, creates and locks backup.json.partial, and creates data/
 *   finish   writes the manifest to backup.json.partial, syncs it, and renames it to backup.json
 *   close    removes data/ and backup.json.partial if the backup was not finished
 *
 * A crash leaves an unlocked backup.json.partial, and the next backup to that directory removes the leftovers. */
#include "engine/backup/folder_internal.h"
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

#define LIST_BYTES_MAX ((size_t)1 << 30)

/* ---- directories ---- */

/* Calls `visit` for each name in a directory. Returns false if the directory cannot be opened, or as soon as `visit`
 * returns false. */
static bool each_name(int folder, bool (*visit)(void *ctx, const char *name), void *ctx) {
    int fd = openat(folder, ".", O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    DIR *dir = fd >= 0 ? fdopendir(fd) : NULL;
    const struct dirent *en;
    bool on = dir != NULL;
    while (on && (en = readdir(dir)) != NULL) {
        bool own = strcmp(en->d_name, ".") == 0 || strcmp(en->d_name, "..") == 0;
        on = own || visit(ctx, en->d_name);
    }
    if (dir != NULL) {
        closedir(dir);
    } else if (fd >= 0) {
        close(fd);
    }
    return on;
}

struct found {
    bool partial, data, other;
};

static bool note_name(void *ctx, const char *name) {
    struct found *f = ctx;
    f->partial = f->partial || strcmp(name, KL_BACKUP__PARTIAL) == 0;
    f->data = f->data || strcmp(name, KL_BACKUP__DATA) == 0;
    f->other = strcmp(name, KL_BACKUP__PARTIAL) != 0 && strcmp(name, KL_BACKUP__DATA) != 0;
    return !f->other;
}

enum kl_rc kl_backup__check_free(int folder, const char *path, struct kl_err *err) {
    struct found f = {0};
    bool read = each_name(folder, note_name, &f);
    if (!read && !f.other) {
        return kl_backup__io("read", path, errno, err);
    }
    if (f.other || (f.data && !f.partial)) {
        kl_fail(err, KL_E_EXISTS, "%s is not empty", path);
        kl_err_hint(err, "Choose an empty or new directory for each backup.");
        return KL_E_EXISTS;
    }
    return KL_OK;
}

static bool remove_name(void *ctx, const char *name) { return unlinkat(*(int *)ctx, name, 0) == 0; }

static bool remove_log(int data) {
    char path[64];
    snprintf(path, sizeof(path), "/proc/self/fd/%d/" KL_BACKUP__LOG, data);
    return kl_dir_remove(path) == KL_OK;
}

/* Removes the data subdirectory and its contents. The backup's directory must contain backup.json.partial. */
static enum kl_rc clear_folder(int folder, const char *path, struct kl_err *err) {
    int data = openat(folder, KL_BACKUP__DATA, O_RDONLY | O_DIRECTORY | O_NOFOLLOW | O_CLOEXEC);
    bool gone = data < 0 ? errno == ENOENT : remove_log(data) && each_name(data, remove_name, &data);
    int code = errno;
    if (data >= 0) {
        close(data);
        gone = gone && unlinkat(folder, KL_BACKUP__DATA, AT_REMOVEDIR) == 0;
        code = errno;
    }
    return gone ? KL_OK : kl_backup__io("remove an interrupted backup from", path, code, err);
}

/* ---- create ---- */

static enum kl_rc lock_folder(struct kl_backup *b, struct kl_err *err) {
    b->partial = openat(b->folder, KL_BACKUP__PARTIAL, O_RDWR | O_CREAT | O_NOFOLLOW | O_CLOEXEC, 0600);
    if (b->partial < 0) {
        return kl_backup__io("write to", b->path, errno, err);
    }
    if (flock(b->partial, LOCK_EX | LOCK_NB) != 0) {
        close(b->partial);
        b->partial = -1;
        return kl_fail(err, KL_E_EXISTS, "another backup is being written to %s", b->path);
    }
    return KL_OK;
}

static enum kl_rc prepare_folder(struct kl_backup *b, struct kl_err *err) {
    KL_TRY(kl_backup__check_free(b->folder, b->path, err));
    KL_TRY(lock_folder(b, err));
    KL_TRY(clear_folder(b->folder, b->path, err));
    if (mkdirat(b->folder, KL_BACKUP__DATA, 0700) != 0) {
        return kl_backup__io("write to", b->path, errno, err);
    }
    b->data = openat(b->folder, KL_BACKUP__DATA, O_RDONLY | O_DIRECTORY | O_NOFOLLOW | O_CLOEXEC);
    return b->data >= 0 ? KL_OK : kl_backup__io("write to", b->path, errno, err);
}

static struct kl_backup *backup_new(void) {
    struct kl_backup *b = kl_xcalloc(1, sizeof(*b));
    b->folder = b->data = b->partial = -1;
    kl_arena_init(&b->arena, LIST_BYTES_MAX);
    return b;
}

static enum kl_rc open_folder(
    struct kl_backup *b, const struct kl_backup_rules *r, const char *path, bool make, struct kl_err *err) {
    KL_TRY(kl_backup__absolute(r, path, b->path, err));
    return kl_backup__walk(r, b->path, make, &b->folder, err);
}

enum kl_rc kl_backup_create(
    const struct kl_backup_rules *r, const char *path, struct kl_backup **ret, struct kl_err *err) {
    struct kl_backup *b = backup_new();
    enum kl_rc rc = open_folder(b, r, path, true, err);
    rc = rc == KL_OK ? prepare_folder(b, err) : rc;
    if (rc != KL_OK) {
        kl_backup_close(b);
        return rc;
    }
    *ret = b;
    return KL_OK;
}

/* Writes the manifest to backup.json.partial, syncs it and the data subdirectory, and renames it to backup.json. */
static enum kl_rc write_list(struct kl_backup *b, struct kl_slice text, struct kl_err *err) {
    if (ftruncate(b->partial, 0) != 0) {
        return kl_backup__io("write to", b->path, errno, err);
    }
    for (size_t at = 0; at < text.len;) {
        ssize_t n = kl_fault("backup.list") ? (errno = ENOSPC, -1)
                                            : pwrite(b->partial, text.ptr + at, text.len - at, (off_t)at);
        if (n < 0 && errno != EINTR) {
            return kl_backup__io("write to", b->path, errno, err);
        }
        at += n > 0 ? (size_t)n : 0;
    }
    KL_TRY(kl_backup__sync(b->data, b->path, err));
    KL_TRY(kl_backup__sync(b->partial, b->path, err));
    if (renameat(b->folder, KL_BACKUP__PARTIAL, b->folder, KL_BACKUP__LIST) != 0) {
        return kl_backup__io("write to", b->path, errno, err);
    }
    return KL_OK;
}

enum kl_rc kl_backup_finish(struct kl_backup *b, const struct kl_backup_about *about, struct kl_err *err) {
    struct kl_buf text;
    KL_ASSERT(b->partial >= 0);
    for (size_t i = 0; i < b->n_files; i++) {
        KL_ASSERT(b->files[i].there);
    }
    kl_buf_init(&text, LIST_BYTES_MAX);
    kl_backup__list_encode(b, about, &text);
    enum kl_rc rc = text.failed ? kl_fail(err, KL_E_TOO_LARGE, "the backup manifest is too large")
                                : write_list(b, kl_buf_view(&text), err);
    kl_buf_deinit(&text);
    if (rc == KL_OK) {
        rc = kl_backup__sync(b->folder, b->path, err);
        if (rc != KL_OK) { /* the rename may not survive a power failure, so mark the backup as incomplete again */
            renameat(b->folder, KL_BACKUP__LIST, b->folder, KL_BACKUP__PARTIAL);
        }
    }
    KL_TRY(rc);
    close(b->partial);
    b->partial = -1;
    return KL_OK;
}

/* ---- open ---- */

/* Reads the manifest into `text`. Returns KL_E_NOT_FOUND if there is no backup or if it is incomplete. */
static enum kl_rc read_list(struct kl_backup *b, struct kl_buf *text, struct kl_err *err) {
    char step[65536];
    ssize_t n = 0;
    int fd = kl_backup__open_plain(b->folder, KL_BACKUP__LIST);
    if (fd < 0 && errno == ENOENT) {
        bool begun = faccessat(b->folder, KL_BACKUP__PARTIAL, F_OK, AT_SYMLINK_NOFOLLOW) == 0;
        kl_fail(err, KL_E_NOT_FOUND,
            begun ? "the backup in %s is not complete: it is being written or was interrupted"
                  : "there is no backup in %s",
            b->path);
        if (!begun) {
            kl_err_hint(err, "A backup is a directory that contains " KL_BACKUP__LIST
                             ". Each run of a schedule creates one below its path.");
        }
        return KL_E_NOT_FOUND;
    }
    if (fd < 0) {
        return kl_backup__io("read", b->path, errno, err);
    }
    while (!text->failed && ((n = read(fd, step, sizeof(step))) > 0 || (n < 0 && errno == EINTR))) {
        kl_buf_append(text, step, n > 0 ? (size_t)n : 0);
    }
    int code = errno;
    close(fd);
    if (n < 0) {
        return kl_backup__io("read", b->path, code, err);
    }
    return text->failed ? kl_fail(err, KL_E_TOO_LARGE, "%s in %s is too large", KL_BACKUP__LIST, b->path) : KL_OK;
}

static enum kl_rc open_data(struct kl_backup *b, struct kl_err *err) {
    b->data = openat(b->folder, KL_BACKUP__DATA, O_RDONLY | O_DIRECTORY | O_NOFOLLOW | O_CLOEXEC);
    if (b->data < 0) {
        return kl_fail(err, KL_E_CORRUPT, "the backup in %s is corrupt: its directory %s is missing or cannot be read",
            b->path, KL_BACKUP__DATA);
    }
    return KL_OK;
}

static enum kl_rc open_whole(struct kl_backup *b, struct kl_err *err) {
    struct kl_buf text;
    kl_buf_init(&text, LIST_BYTES_MAX);
    enum kl_rc rc = read_list(b, &text, err);
    if (rc == KL_OK) {
        rc = kl_backup__list_decode(b, kl_buf_view(&text), err);
    }
    kl_buf_deinit(&text);
    return rc == KL_OK ? open_data(b, err) : rc;
}

enum kl_rc kl_backup_open(
    const struct kl_backup_rules *r, const char *path, struct kl_backup **ret, struct kl_err *err) {
    struct kl_backup *b = backup_new();
    enum kl_rc rc = open_folder(b, r, path, false, err);
    rc = rc == KL_OK ? open_whole(b, err) : rc;
    if (rc != KL_OK) {
        kl_backup_close(b);
        return rc;
    }
    *ret = b;
    return KL_OK;
}

enum kl_rc kl_backup_open_part(
    const struct kl_backup_rules *r, const char *path, uint32_t number, int *ret_fd, struct kl_err *err) {
    struct kl_backup *b = backup_new();
    enum kl_rc rc = open_folder(b, r, path, false, err);
    rc = rc == KL_OK ? open_data(b, err) : rc;
    if (rc == KL_OK && number > 0) {
        rc = kl_backup_open_file(b, number, ret_fd, err);
    } else if (rc == KL_OK && (*ret_fd = kl_backup__open_plain(b->folder, KL_BACKUP__LIST)) < 0) {
        rc = kl_backup__io("read", b->path, errno, err);
    }
    kl_backup_close(b);
    return rc;
}

void kl_backup_close(struct kl_backup *b) {
    if (b == NULL) {
        return;
    }
    if (b->partial >= 0) {
        clear_folder(b->folder, b->path, NULL);
        unlinkat(b->folder, KL_BACKUP__PARTIAL, 0);
        close(b->partial);
    }
    if (b->data >= 0) {
        close(b->data);
    }
    if (b->folder >= 0) {
        close(b->folder);
    }
    free(b->files);
    kl_arena_deinit(&b->arena);
    free(b);
}

/* Removes a backup's files. The manifest is first renamed to backup.json.partial, so that an interrupted removal leaves
 * the same state as an interrupted backup. */
static enum kl_rc take_apart(struct kl_backup *b, struct kl_err *err) {
    bool whole = renameat(b->folder, KL_BACKUP__LIST, b->folder, KL_BACKUP__PARTIAL) == 0;
    if (!whole && errno != ENOENT) {
        return kl_backup__io("remove the backup in", b->path, errno, err);
    }
    if (!whole && faccessat(b->folder, KL_BACKUP__PARTIAL, F_OK, AT_SYMLINK_NOFOLLOW) != 0) {
        return KL_OK;
    }
    KL_TRY(kl_backup__sync(b->folder, b->path, err));
    KL_TRY(lock_folder(b, err));
    return clear_folder(b->folder, b->path, err);
}

enum kl_rc kl_backup_remove(const struct kl_backup_rules *r, const char *path, struct kl_err *err) {
    struct kl_backup *b = backup_new();
    char whole[KL_BACKUP_PATH_MAX];
    enum kl_rc rc = open_folder(b, r, path, false, err);
    rc = rc == KL_OK ? take_apart(b, err) : rc;
    memcpy(whole, b->path, sizeof(whole));
    kl_backup_close(b);
    if (rc == KL_OK) {
        rmdir(whole);
    }
    return rc == KL_E_NOT_FOUND ? KL_OK : rc;
}

enum kl_rc kl_backup_remove_made(
    const struct kl_backup_rules *r, const char *path, struct kl_slice job, struct kl_err *err) {
    struct kl_backup *b = NULL;
    enum kl_rc rc = kl_backup_open(r, path, &b, err);
    bool goes = rc == KL_E_NOT_FOUND || (rc == KL_OK && b->about.job != NULL && kl_slice_eq_str(job, b->about.job));
    kl_backup_close(b);
    if (goes) {
        return kl_backup_remove(r, path, err);
    }
    return rc == KL_E_CORRUPT ? KL_OK : rc;
}

const struct kl_backup_about *kl_backup_about(const struct kl_backup *b) { return &b->about; }

uint32_t kl_backup_n_files(const struct kl_backup *b) { return (uint32_t)b->n_files; }

uint64_t kl_backup_bytes(const struct kl_backup *b) {
    uint64_t bytes = 0;
    for (size_t i = 0; i < b->n_files; i++) {
        bytes += b->files[i].bytes;
    }
    return bytes;
}

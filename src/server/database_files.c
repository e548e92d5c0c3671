#include "server/database_files.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/sendfile.h>
#include <sys/stat.h>
#include <unistd.h>

#define UNFINISHED ".tmp"
#define COPY_BYTES ((size_t)1 << 30)

char *kl_database_path(const char *root, uint32_t id) { return kl_xprintf("%s/%u", root, id); }

static enum kl_rc fail_errno(struct kl_err *err, const char *action, const char *path) {
    return kl_fail(err, errno == ENOSPC ? KL_E_DISK_FULL : KL_E_IO, "cannot %s %s: %s", action, path, strerror(errno));
}

typedef enum kl_rc visit_entry(const char *dir, const char *entry, void *ctx, struct kl_err *err);

/* Visits the entries of a directory, and stops at the first error. */
static enum kl_rc each_entry(const char *dir, visit_entry *visit, void *ctx, struct kl_err *err) {
    struct dirent **entries;
    int n = scandir(dir, &entries, NULL, versionsort);
    if (n < 0) {
        return fail_errno(err, "read", dir);
    }
    enum kl_rc rc = KL_OK;
    for (int i = 0; i < n; i++) {
        const char *entry = entries[i]->d_name;
        if (rc == KL_OK && strcmp(entry, ".") != 0 && strcmp(entry, "..") != 0) {
            rc = visit(dir, entry, ctx, err);
        }
        free(entries[i]);
    }
    free(entries);
    return rc;
}

/* ---- loading ---- */

struct loader {
    kl_database_visit *visit;
    void *ctx;
};

/* Visits a stored database, or removes an unfinished one. Ignores entries with other names. */
static enum kl_rc load_entry(const char *root, const char *entry, void *ctx, struct kl_err *err) {
    const struct loader *loader = ctx;
    kl_autofree char *dir = kl_xprintf("%s/%s", root, entry);
    struct kl_slice digits = kl_slice(entry, strspn(entry, "0123456789"));
    uint64_t id;
    if (!kl_parse_u64(digits, &id) || entry[0] == '0' || id > INT32_MAX) {
        return KL_OK;
    }
    if (strcmp(entry + digits.len, UNFINISHED) == 0) {
        kl_dir_discard(dir);
    }
    if (entry[digits.len] != '\0') {
        return KL_OK;
    }

    kl_autofree char *file = kl_xprintf("%s/name", dir);
    kl_autofree char *flags_file = kl_xprintf("%s/flags", dir);
    struct kl_buf name = {0}, flags = {0};
    enum kl_rc rc = kl_file_read(file, KL_DATABASE_NAME_MAX, &name, err);
    if (rc == KL_OK && kl_path_exists(flags_file)) {
        rc = kl_file_read(flags_file, 1, &flags, err);
    }
    if (rc == KL_OK) {
        loader->visit(loader->ctx, (uint32_t)id, kl_buf_view(&name), flags.len > 0 ? (uint8_t)flags.data[0] : 0);
    } else {
        kl_err_hint(err, "To drop this test database, remove the directory %s.", dir);
    }
    kl_buf_deinit(&name);
    kl_buf_deinit(&flags);
    return rc;
}

enum kl_rc kl_database_files_load(const char *root, kl_database_visit *visit, void *ctx, struct kl_err *err) {
    return kl_path_exists(root) ? each_entry(root, load_entry, &(struct loader){visit, ctx}, err) : KL_OK;
}

/* ---- copying ---- */

/* Copies a regular file to a new one, and syncs the copy. */
static enum kl_rc copy_file(const char *from, const char *to, struct kl_err *err) {
    int in = open(from, O_RDONLY | O_CLOEXEC);
    if (in < 0) {
        return fail_errno(err, "read", from);
    }
    int out = open(to, O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC, 0600);
    ssize_t copied = out >= 0 ? 1 : -1;
    while (copied > 0) {
        copied = sendfile(out, in, NULL, COPY_BYTES);
    }

    enum kl_rc rc = copied == 0 && fsync(out) == 0 ? KL_OK : fail_errno(err, "write", to);
    close(in);
    if (out >= 0) {
        close(out);
    }
    return rc;
}

/* Copies a file or a directory tree into the directory `ctx`. Omits the store's reserve file, which holds no data, and
 * rejects links, through which the copy would share files with its source. */
static enum kl_rc copy_entry(const char *dir, const char *entry, void *ctx, struct kl_err *err) {
    kl_autofree char *from = kl_xprintf("%s/%s", dir, entry);
    kl_autofree char *to = kl_xprintf("%s/%s", (const char *)ctx, entry);
    struct stat st;
    if (lstat(from, &st) != 0) {
        return fail_errno(err, "read", from);
    }

    if (S_ISDIR(st.st_mode)) {
        KL_TRY(kl_dir_create(to, 0700, err));
        KL_TRY(each_entry(from, copy_entry, to, err));
    } else if (!S_ISREG(st.st_mode)) {
        return kl_fail(err, KL_E_UNSUPPORTED, "cannot copy %s, which is not a regular file", from);
    } else if (strcmp(entry, "rocksdb.reserve") != 0) {
        KL_TRY(copy_file(from, to, err));
    }
    return kl_file_sync_parent(to, err);
}

/* ---- creating and dropping ---- */

static enum kl_rc commit_rename(const char *from, const char *to, struct kl_err *err) {
    if (rename(from, to) != 0) {
        return fail_errno(err, "rename", from);
    }
    return kl_file_sync_parent(to, err);
}

enum kl_rc kl_database_files_set_flags(const char *dir, uint8_t flags, struct kl_err *err) {
    kl_autofree char *file = kl_xprintf("%s/flags", dir);
    return kl_file_write_atomic(file, kl_slice(&flags, 1), 0600, err);
}

enum kl_rc kl_database_files_set_name(const char *dir, struct kl_slice name, struct kl_err *err) {
    kl_autofree char *file = kl_xprintf("%s/name", dir);
    return kl_file_write_atomic(file, name, 0600, err);
}

static enum kl_rc fill_directory(
    const char *root, char *dir, const struct kl_database_request *r, uint32_t source, struct kl_err *err) {
    KL_TRY(kl_dir_create(dir, 0700, err));
    KL_TRY(kl_file_sync_parent(root, err));
    if (source != 0) {
        kl_autofree char *from = kl_database_path(root, source);
        KL_TRY(each_entry(from, copy_entry, dir, err));
    }
    KL_TRY(kl_database_files_set_flags(dir, r->flags, err));
    return kl_database_files_set_name(dir, r->name, err);
}

enum kl_rc kl_database_files_create(
    const char *root, uint32_t id, const struct kl_database_request *r, uint32_t source, struct kl_err *err) {
    kl_autofree char *dir = kl_database_path(root, id);
    kl_autofree char *unfinished = kl_xprintf("%s" UNFINISHED, dir);
    if (kl_path_exists(dir) || kl_path_exists(unfinished)) {
        return kl_fail(err, KL_E_IO, "the directory %s is already in use", dir);
    }

    enum kl_rc rc = fill_directory(root, unfinished, r, source, err);
    if (rc == KL_OK) {
        rc = commit_rename(unfinished, dir, err);
    }
    if (rc != KL_OK) {
        rename(dir, unfinished); /* the directory has its final name if only the sync has failed */
        kl_dir_discard(unfinished);
    }
    return rc;
}

enum kl_rc kl_database_files_drop(const char *root, uint32_t id, struct kl_err *err) {
    kl_autofree char *dir = kl_database_path(root, id);
    kl_autofree char *unfinished = kl_xprintf("%s" UNFINISHED, dir);
    KL_TRY(commit_rename(dir, unfinished, err));
    kl_dir_discard(unfinished); /* after a failure, the next startup tries again */
    return KL_OK;
}

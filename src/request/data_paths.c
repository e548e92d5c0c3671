/* Resolves a statement's STORAGE 'id' 'path' to local files that DuckDB can open.
 *
 * A path may be a pattern, in which * and ? match within one path component and ** matches any number of directories. A
 * local file is opened beneath its storage's base directory without following symbolic links, and is read through a
 * link to the descriptor, so the file that was checked is the one that is read. A remote file is copied for the
 * statement. The copy is not cached, because the file may change. */
#include "request/data_files.h"
#include "storage/scan/storages.h"

#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/statvfs.h>
#include <unistd.h>

#define MATCH_STEPS 20000 /* maximum number of steps for matching one path against one pattern */

/* ---- paths ---- */

static bool is_pattern(const char *path) { return strpbrk(path, "*?") != NULL; }

static enum kl_rc clean_path(struct kl_slice input, char ret[KL__DATA_PATH_BYTES], struct kl_err *err) {
    struct kl_slice path = input.len > 0 && input.ptr[0] == '/' ? kl_slice_from(input, 1) : input;
    if (path.len == 0 || path.len > KL_OBJECT_STORE_PATH_MAX || memchr(path.ptr, 0, path.len) != NULL) {
        return kl_fail(err, KL_E_INVALID_INPUT, "file path must be 1 to %d bytes long and must not contain NUL bytes",
            KL_OBJECT_STORE_PATH_MAX);
    }
    memcpy(ret, path.ptr, path.len);
    ret[path.len] = '\0';
    return KL_OK;
}

static enum kl_rc is_reserved(
    const struct kl_engine *e, const char *storage_id, const char *path, bool *ret, struct kl_err *err) {
    struct kl_cat *cat = kl_catalog_acquire(e->options.catalog);
    const struct kl_storage *s = kl_cat_storage(cat, kl_slice_str(storage_id));
    *ret = s != NULL && kl__storage_path_is_reserved(e, cat, s, path);
    kl_cat_release(cat);
    return s != NULL ? KL_OK : kl_fail(err, KL_E_NOT_FOUND, "Storage '%s' does not exist", storage_id);
}

enum kl_rc kl__data_path(const struct kl_engine *e, const char *storage_id, struct kl_slice input,
    char ret[KL__DATA_PATH_BYTES], struct kl_err *err) {
    bool reserved;
    KL_TRY(clean_path(input, ret, err));
    if (is_pattern(ret)) {
        return kl_fail(err, KL_E_INVALID_INPUT, "the path of an output file must not contain * or ?");
    }
    KL_TRY(is_reserved(e, storage_id, ret, &reserved, err));
    if (reserved) {
        kl_fail(err, KL_E_INVALID_INPUT, "path \"%.200s\" in storage \"%s\" is reserved for the server's own files",
            ret, storage_id);
        kl_err_hint(err, "Choose another directory, or use CREATE STORAGE to create a storage for such files.");
        return KL_E_INVALID_INPUT;
    }
    return KL_OK;
}

/* ---- patterns ---- */

/* Returns true if the path matches the pattern. Each step decrements *steps; if that reaches 0, the result is
 * meaningless. */
static bool matches(const char *pattern, const char *path, unsigned *steps) {
    while (*pattern != '\0' && *steps > 0) {
        --*steps;
        if (*pattern != '*') {
            if (*path == '\0' || (*pattern != *path && (*pattern != '?' || *path == '/'))) {
                return false;
            }
            pattern++;
            path++;
            continue;
        }
        bool deep = pattern[1] == '*';
        pattern += deep ? 2 : 1;
        if (deep && *pattern == '/' && matches(pattern + 1, path, steps)) { /* ** can match zero directories */
            return true;
        }
        for (;; path++) {
            if (matches(pattern, path, steps)) {
                return true;
            }
            if (*path == '\0' || (*path == '/' && !deep)) {
                return false;
            }
        }
    }
    return *pattern == '\0' && *path == '\0';
}

/* ---- adding files to the list ---- */

/* Adds one file to the statement's file list. Fails if its extension does not match the format being read or the list
 * is full. */
static enum kl_rc add_one(
    const char *path, const struct kl_plan_file *file, struct kl__data_list *list, struct kl_err *err) {
    struct kl_plan_file named;
    if (!kl_data_file_parse_name(kl_slice_str(path), &named) || named.format != file->format) {
        static const char *const extensions[] = {".parquet", ".csv or .tsv", ".json, .jsonl or .ndjson"};
        return kl_fail(err, KL_E_INVALID_INPUT, "file name \"%.200s\" does not end in %s%s", path,
            extensions[file->format], file->format == KL_DATA_PARQUET ? "" : ", optionally followed by .gz or .zst");
    }
    if (list->n == KL__DATA_FILES_MAX) {
        return kl_fail(err, KL_E_TOO_LARGE, "a statement can read at most %d files", KL__DATA_FILES_MAX);
    }
    KL_GROW(list->all, list->cap, list->n + 1);
    list->all[list->n++] = (struct kl__data_file){.path = kl_xstrdup(path),
        .fd = -1,
        .extension = named.extension,
        .compression_suffix = named.compression_suffix};
    return KL_OK;
}

struct search {
    struct kl__run *run;
    const struct kl_plan_file *file;
    const char *pattern;
    struct kl__data_list *list;
};

static enum kl_rc add_match(void *ctx, const struct kl_object_store_item *item, struct kl_err *err) {
    const struct search *s = ctx;
    struct kl_plan_file named;
    unsigned steps = MATCH_STEPS;
    bool reserved;
    bool fits = matches(s->pattern, item->path, &steps);
    if (steps == 0) {
        return kl_fail(err, KL_E_INVALID_INPUT, "pattern \"%.200s\" has too many wildcards", s->pattern);
    }
    if (!fits || !kl_data_file_parse_name(kl_slice_str(item->path), &named) || named.format != s->file->format) {
        return KL_OK;
    }
    KL_TRY(is_reserved(s->run->engine, s->file->storage.ptr, item->path, &reserved, err));
    return reserved ? KL_OK : add_one(item->path, s->file, s->list, err);
}

static int by_path(const void *a, const void *b) {
    return strcmp(((const struct kl__data_file *)a)->path, ((const struct kl__data_file *)b)->path);
}

/* Adds all files that match the pattern to the list, sorted by path. Returns KL_E_NOT_FOUND if none match. */
static enum kl_rc find_all(struct search *s, struct kl_object_store *b, struct kl_err *err) {
    size_t before = s->list->n, fixed = strcspn(s->pattern, "*?");
    char prefix[KL__DATA_PATH_BYTES];
    while (fixed > 0 && s->pattern[fixed - 1] != '/') {
        fixed--;
    }
    snprintf(prefix, sizeof(prefix), "%.*s", (int)fixed, s->pattern);
    const struct kl_object_store_visitor visitor = {add_match, s};
    KL_TRY(kl_object_store_list(b, prefix, &visitor, &s->run->ctx.until, err));
    if (s->list->n == before) {
        return kl_fail(
            err, KL_E_NOT_FOUND, "no file in storage \"%s\" matches \"%.200s\"", s->file->storage.ptr, s->pattern);
    }
    qsort(s->list->all + before, s->list->n - before, sizeof(*s->list->all), by_path);
    return KL_OK;
}

/* ---- making files available locally ---- */

/* Makes a file available at f->name, as a link to an open descriptor if it is local, or as a downloaded copy
 * otherwise. */
static enum kl_rc fetch_file(struct kl__run *r, struct kl_object_store *b, struct kl__data_file *f,
    struct kl__data_list *list, struct kl_err *err) {
    char target[40];
    enum kl_rc rc = kl_object_store_open_file(b, f->path, &f->fd, err);
    if (rc == KL_E_DECLINED) {
        /* Downloaded copies must not exceed the size of the file cache, and must leave a tenth of the disk free. */
        struct statvfs fs;
        uint64_t bytes;
        KL_TRY(kl_object_store_size(b, f->path, &bytes, &r->ctx.until, err));
        list->copied += bytes;
        bool full = statvfs(r->engine->options.temp_dir, &fs) == 0 &&
                    fs.f_bavail * fs.f_frsize < bytes + fs.f_blocks * fs.f_frsize / 10;
        if (full || list->copied > r->engine->options.cache_dir_bytes) {
            return kl_fail(err, KL_E_TOO_LARGE, "not enough space to copy the files to the server: %s",
                full ? "the disk is nearly full" : "their size exceeds storage.cache_bytes");
        }
        return kl_object_store_get_file(b, f->path, NULL, f->name, &r->ctx.until, err);
    }
    KL_TRY(rc);
    snprintf(target, sizeof(target), "/proc/self/fd/%d", f->fd);
    if (symlink(target, f->name) != 0) {
        return kl_fail(err, KL_E_IO, "could not open a data file: %s", strerror(errno));
    }
    return KL_OK;
}

static enum kl_rc add_from(struct search *s, struct kl_object_store *b, const char *dir, struct kl_err *err) {
    struct kl__data_list *list = s->list;
    size_t from = list->n;
    if (is_pattern(s->pattern)) {
        KL_TRY(find_all(s, b, err));
    } else {
        KL_TRY(add_one(s->pattern, s->file, list, err));
    }
    for (size_t i = from; i < list->n; i++) {
        struct kl__data_file *f = &list->all[i];
        f->name = kl_xprintf("%s/%zu%s%s", dir, i, f->extension, f->compression_suffix);
        KL_TRY(fetch_file(s->run, b, f, list, err));
    }
    return KL_OK;
}

enum kl_rc kl__data_add(struct kl__run *r, const struct kl_plan_file *file, struct kl_slice input, const char *dir,
    struct kl__data_list *list, struct kl_err *err) {
    struct kl__open_storage *o;
    char path[KL__DATA_PATH_BYTES];
    struct search s = {r, file, path, list};
    KL_TRY(clean_path(input, path, err));
    /* opening the storage ensures that its directory exists */
    KL_TRY(kl__archive_open(r->engine, file->storage.ptr, &o, err));
    enum kl_rc rc = is_pattern(path) ? KL_OK : kl__data_path(r->engine, file->storage.ptr, input, path, err);
    if (rc == KL_OK) {
        kl_pool_wait_begin();
        rc = add_from(&s, kl__archive_blob(o), dir, err);
        kl_pool_wait_end();
    }
    kl__archive_close(r->engine, o);
    return rc;
}

void kl__data_list_deinit(struct kl__data_list *l) {
    for (size_t i = 0; i < l->n; i++) {
        if (l->all[i].name != NULL) {
            unlink(l->all[i].name);
        }
        free(l->all[i].path);
        free(l->all[i].name);
        if (l->all[i].fd >= 0) {
            close(l->all[i].fd);
        }
    }
    free(l->all);
    *l = (struct kl__data_list){0};
}

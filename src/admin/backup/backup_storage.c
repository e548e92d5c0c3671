/* Backups in a storage, as in BACKUP DATABASE TO STORAGE 'archive' 'monday', or at a URL that a storage covers.
 *
 * Such a backup is first written to a staging directory inside the data directory, and then uploaded. The manifest is
 * uploaded last, because the backup is not valid without it. A restore downloads the files into a staging directory
 * too. The data directory therefore temporarily needs space for the whole backup. The staging directory is removed when
 * the job ends, or at the next server startup.
 *
 * In this file, a location is an absolute local path or "storage://id/path". */
#include "admin/backup/bucket_reuse.h"
#include "admin/backup/directory_internal.h"
#include "admin/backup/peer.h"
#include "object_store/copy.h"

#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

#define SCHEME "storage://"
#define MANIFEST "backup.json"
#define PARTIAL "backup.json.partial" /* marker object that identifies an unfinished or interrupted upload */
#define OBJECT_BYTES (KL_BACKUP_PATH_MAX + 40)
#define CLEANUP_TIMEOUT_NS 10000000000ll

bool kl__backup_is_remote(const char *location) { return strncmp(location, SCHEME, strlen(SCHEME)) == 0; }

/* ---- resolving locations ---- */

static struct kl_slice without_slashes(struct kl_slice s) {
    while (s.len > 0 && s.ptr[0] == '/') {
        s = kl_slice_from(s, 1);
    }
    while (s.len > 0 && s.ptr[s.len - 1] == '/') {
        s.len--;
    }
    return s;
}

/* Returns true if the URL is below the storage's base URL, and sets *ret_path to the remainder. For example, the base
 * "s3://bucket/dir" covers "s3://bucket/dir/monday" with the path "monday". */
static bool storage_covers(const struct kl_storage *s, struct kl_slice address, struct kl_slice *ret_path) {
    struct kl_slice base = without_slashes(kl_slice_str(s->base_directory != NULL ? s->base_directory : ""));
    if (base.len == 0 || address.len <= base.len || !kl_slice_starts_with(address, base) ||
        address.ptr[base.len] != '/') {
        return false;
    }
    *ret_path = without_slashes(kl_slice_from(address, base.len));
    return true;
}

/* Returns the storage that a "storage://" URL names or that covers another URL, or NULL. Sets *ret_path to the path
 * within that storage. */
static const struct kl_storage *find_storage(
    const struct kl_cat *cat, struct kl_slice address, struct kl_slice *ret_path) {
    if (kl_slice_starts_with(address, KL_S(SCHEME))) {
        struct kl_slice rest = kl_slice_from(address, strlen(SCHEME));
        const char *slash = memchr(rest.ptr, '/', rest.len);
        size_t id = slash != NULL ? (size_t)(slash - rest.ptr) : rest.len;
        *ret_path = without_slashes(kl_slice_from(rest, id));
        return kl_cat_storage(cat, kl_slice(rest.ptr, id));
    }
    for (size_t i = 0; i < kl_cat_n_storages(cat); i++) {
        const struct kl_storage *s = kl_cat_storage_at(cat, i);
        if (storage_covers(s, address, ret_path)) {
            return s;
        }
    }
    return NULL;
}

/* Builds the location of `path` in a storage: a local path for a file system storage, otherwise a "storage://" URL. */
static enum kl_rc location_in_storage(const struct kl_engine *e, const struct kl_storage *s, struct kl_slice path,
    const struct kl_backup_rules *rules, char ret[KL_BACKUP_PATH_MAX], struct kl_err *err) {
    char *dir = NULL;
    if (path.len == 0) {
        return kl_fail(err, KL_E_INVALID_INPUT, "a backup in storage \"%s\" requires a non-empty path", s->id);
    }
    if (kl__storage_is_directory(e, s)) {
        dir = kl_xprintf("%s/%.*s", kl__storage_base(e, s), KL_FMT(path));
        enum kl_rc rc = kl_backup_path(rules, kl_slice_str(dir), ret, err);
        free(dir);
        return rc;
    }
    int n = snprintf(ret, KL_BACKUP_PATH_MAX, SCHEME "%s/%.*s", s->id, KL_FMT(path));
    if (n >= KL_BACKUP_PATH_MAX) {
        return kl_fail(err, KL_E_INVALID_INPUT, "backup path exceeds the limit of %d bytes", KL_BACKUP_PATH_MAX - 1);
    }
    return KL_OK;
}

static enum kl_rc location_in_directory(const struct kl_engine *e, const struct kl_backup_rules *rules,
    struct kl_slice input, char ret[KL_BACKUP_PATH_MAX], struct kl_err *err) {
    KL_TRY(kl_backup_path(rules, input, ret, err));
    if (e->cluster != NULL && input.ptr[0] != '/') {
        const char *rest = ret + strlen(rules->base);
        if (rest[0] == '/' && strchr("~$", rest[1]) == NULL) {
            /* a relative path must not be empty or start with '~' or '$' */
            memmove(ret, rest + 1, strlen(rest));
        }
    }
    return KL_OK;
}

enum kl_rc kl__backup_find_location(struct kl_engine *e, const struct kl_backup_rules *rules, struct kl_slice input,
    char ret[KL_BACKUP_PATH_MAX], struct kl_err *err) {
    if (input.len == 0 || memmem(input.ptr, input.len, "://", 3) == NULL) {
        return location_in_directory(e, rules, input, ret, err);
    }
    struct kl_cat *cat = kl_catalog_acquire(e->options.catalog);
    struct kl_slice path;
    const struct kl_storage *s = find_storage(cat, input, &path);
    enum kl_rc rc;
    if (s != NULL) {
        rc = location_in_storage(e, s, path, rules, ret, err);
    } else {
        rc = kl_fail(err, KL_E_NOT_FOUND, "no storage is registered for \"%.*s\"", KL_FMT(input));
        kl_err_hint(err, "Register it with CREATE STORAGE, and then use TO STORAGE 'id' 'path'.");
    }
    kl_cat_release(cat);
    return rc;
}

/* ---- objects ---- */

enum kl_rc kl__backup_storage(struct kl_engine *e, const char *location, struct kl__open_storage **ret,
    const char **ret_path, struct kl_err *err) {
    const char *id = location + strlen(SCHEME), *slash = strchr(id, '/');
    kl_autofree char *name = kl_xprintf("%.*s", (int)(slash - id), id);
    *ret_path = slash + 1;
    return kl__archive_open(e, name, ret, err);
}

struct remote {
    struct kl_engine *engine;
    struct kl__open_storage *storage;
    struct kl_object_store *blob;
    const char *path; /* the backup's path within the storage */
    struct kl_deadline until;
};

static enum kl_rc open_remote(
    struct kl_engine *e, const char *location, const _Atomic bool *stop, struct remote *ret, struct kl_err *err) {
    KL_TRY(kl__backup_storage(e, location, &ret->storage, &ret->path, err));
    ret->engine = e;
    ret->blob = kl__archive_blob(ret->storage);
    ret->until = (struct kl_deadline){.cancelled = stop};
    return KL_OK;
}

static const char *object_of(const struct remote *r, const char *name, char buf[OBJECT_BYTES]) {
    snprintf(buf, OBJECT_BYTES, "%s/%s", r->path, name);
    return buf;
}

static enum kl_rc object_exists(struct remote *r, const char *name, bool *ret, struct kl_err *err) {
    char object[OBJECT_BYTES];
    uint64_t bytes;
    enum kl_rc rc = kl_object_store_size(r->blob, object_of(r, name, object), &bytes, &r->until, err);
    *ret = rc == KL_OK;
    return kl_ignore_missing(rc);
}

static enum kl_rc on_first_object(void *ctx, const struct kl_object_store_item *item, struct kl_err *err) {
    (void)item;
    (void)err;
    *(bool *)ctx = true;
    return KL_E_END;
}

/* Returns KL_OK if the location is empty or contains only an interrupted upload, and KL_E_EXISTS otherwise. */
static enum kl_rc check_empty(struct remote *r, const char *location, struct kl_err *err) {
    char below[OBJECT_BYTES];
    bool complete, partial, any = false;
    const struct kl_object_store_visitor visitor = {on_first_object, &any};
    KL_TRY(object_exists(r, MANIFEST, &complete, err));
    KL_TRY(object_exists(r, PARTIAL, &partial, err));
    if (!complete && !partial) {
        KL_TRY(kl_object_store_list(r->blob, object_of(r, "", below), &visitor, &r->until, err));
    }
    if (complete || any) {
        kl_fail(err, KL_E_EXISTS, "%s is not empty", location);
        kl_err_hint(err, "Choose a separate path for each backup.");
        return KL_E_EXISTS;
    }
    return KL_OK;
}

enum kl_rc kl__backup_remote_check_empty(struct kl_engine *e, const char *location, struct kl_err *err) {
    struct remote r;
    KL_TRY(open_remote(e, location, NULL, &r, err));
    enum kl_rc rc = check_empty(&r, location, err);
    kl__archive_close(e, r.storage);
    return rc;
}

/* ---- staging directory ---- */

struct kl_backup_rules kl__backup_stage(const struct kl_engine *e, const char *id, char ret_path[KL_BACKUP_PATH_MAX]) {
    snprintf(ret_path, KL_BACKUP_PATH_MAX, "%s/backup-%s", e->options.temp_dir, id);
    return (struct kl_backup_rules){.base = "/"};
}

/* ---- upload ---- */

struct kl_backup__bucket {
    struct remote remote;
    char *previous; /* path of the previous backup within the storage */
    bool needs_cleanup;
};

/* Clears the remote location, and writes the marker object for an unfinished upload. */
static enum kl_rc begin_upload(struct remote *r, struct kl_err *err) {
    char object[OBJECT_BYTES];
    KL_TRY(kl_object_store_delete_prefix(r->blob, object_of(r, "", object), NULL, &r->until, err));
    return kl_object_store_put(r->blob, object_of(r, PARTIAL, object), KL_S("{}"), &r->until, err);
}

/* Uploads all files of the staging directory except the manifest. */
static enum kl_rc upload_files(struct remote *r, struct kl__job *job, struct kl_backup *b, struct kl_err *err) {
    char object[OBJECT_BYTES], name[24], file[KL_BACKUP_FILE_PATH_BYTES];
    bool has_begun = false;
    if (b->bucket == NULL) {
        KL_TRY(begin_upload(r, err));
    } else {
        KL_TRY(object_exists(r, PARTIAL, &has_begun, err));
        if (!has_begun) {
            return kl_fail(err, KL_E_IO, "the unfinished backup was removed from its storage");
        }
    }
    for (uint32_t i = 1, n = kl_backup_n_files(b); i <= n; i++) {
        if (b->files[i - 1].is_uploaded) {
            continue;
        }
        kl__job_set_message(job, "Uploading file %u of %u", i, n);
        snprintf(name, sizeof(name), "data/%06u", i);
        kl_backup_file_path(b, i, file);
        KL_TRY(kl_object_store_put_file(r->blob, object_of(r, name, object), file, &r->until, err));
    }
    return KL_OK;
}

static enum kl_rc upload_manifest(struct remote *r, struct kl__job *job, struct kl_err *err) {
    char object[OBJECT_BYTES], stage[KL_BACKUP_PATH_MAX], manifest[OBJECT_BYTES];
    if (!kl__job_last_step(job)) {
        return kl_fail(err, KL_E_CANCELLED, "the backup was stopped");
    }
    r->until.cancelled = NULL;
    kl__backup_stage(r->engine, kl__job_id(job), stage);
    snprintf(manifest, sizeof(manifest), "%s/" MANIFEST, stage);
    return kl_object_store_put_file(r->blob, object_of(r, MANIFEST, object), manifest, &r->until, err);
}

/* Removes a backup's objects. The marker object for an unfinished upload is written first and deleted last, so that a
 * failure leaves the same state as an interrupted upload. */
static enum kl_rc remove_objects(struct remote *r, const struct kl_deadline *until, struct kl_err *err) {
    char object[OBJECT_BYTES];
    uint64_t deleted;
    KL_TRY(kl_object_store_put(r->blob, object_of(r, PARTIAL, object), KL_S("{}"), until, err));
    KL_TRY(kl_object_store_delete(r->blob, object_of(r, MANIFEST, object), until, err));
    KL_TRY(kl_object_store_delete_prefix(r->blob, object_of(r, "data/", object), &deleted, until, err));
    return kl_object_store_delete(r->blob, object_of(r, PARTIAL, object), until, err);
}

enum kl_rc kl__backup_remote_remove(
    struct kl_engine *e, const char *location, const _Atomic bool *stop, struct kl_err *err) {
    struct remote r;
    KL_TRY(open_remote(e, location, stop, &r, err));
    enum kl_rc rc = remove_objects(&r, &r.until, err);
    kl__archive_close(e, r.storage);
    return rc;
}

/* Cleans up after an upload: deletes the marker object for an unfinished upload if the backup is complete, or all
 * objects if it is not. Errors are ignored, because the next backup to this path removes an interrupted upload. */
static void clean_up_upload(struct remote *r, bool complete) {
    char object[OBJECT_BYTES];
    struct kl_err err;
    const struct kl_deadline soon = {.deadline_ns = kl_clock_mono_ns() + CLEANUP_TIMEOUT_NS};
    enum kl_rc rc = complete ? kl_object_store_delete(r->blob, object_of(r, PARTIAL, object), &soon, &err)
                             : remove_objects(r, &soon, &err);
    if (rc != KL_OK) {
        kl_log_warn(
            "backup", "could not clean up after an upload; \"%s\" remains: %s", object_of(r, PARTIAL, object), err.msg);
    }
}

enum kl_rc kl__backup_upload(
    struct kl_engine *e, struct kl__job *job, struct kl_backup *b, const char *location, struct kl_err *err) {
    struct remote r;
    KL_TRY(open_remote(e, location, kl__job_stop(job), &r, err));
    if (b->bucket != NULL) {
        b->bucket->needs_cleanup = false;
    }
    enum kl_rc rc = check_empty(&r, location, err);
    if (rc == KL_OK) {
        rc = upload_files(&r, job, b, err);
        if (rc == KL_OK) {
            rc = upload_manifest(&r, job, err);
        }
        clean_up_upload(&r, rc == KL_OK);
    }
    kl__archive_close(e, r.storage);
    return rc;
}

/* ---- download ---- */

static enum kl_rc fail_missing(const char *location, const char *name, struct kl_err *err) {
    return kl_fail(err, KL_E_CORRUPT, "the backup in %s is corrupt: file %s is missing", location, name);
}

enum kl_rc kl__backup_fetch(struct kl_engine *e, const char *location, const struct kl_backup *b, uint32_t number,
    const _Atomic bool *stop, struct kl_err *err) {
    char object[OBJECT_BYTES], name[24], file[KL_BACKUP_FILE_PATH_BYTES];
    struct remote r;
    kl_backup_file_path(b, number, file);
    if (access(file, F_OK) == 0) { /* a restore reads some files more than once */
        return KL_OK;
    }
    if (b->node != 0) {
        snprintf(name, sizeof(name), "%u", number);
        return kl__peer_get_part(&(struct kl__peer_backup){e, b->node, location, {.cancelled = stop}}, name, file, err);
    }
    if (!kl__backup_is_remote(location)) {
        return KL_OK;
    }
    KL_TRY(open_remote(e, location, stop, &r, err));
    snprintf(name, sizeof(name), "data/%06u", number);
    enum kl_rc rc = kl_object_store_get_file(r.blob, object_of(&r, name, object), NULL, file, &r.until, err);
    kl__archive_close(e, r.storage);
    if (rc == KL_E_NOT_FOUND) {
        return fail_missing(location, name, err);
    }
    return rc;
}

static enum kl_rc read_range(const struct kl_backup__stream *s, uint32_t number, uint64_t offset, size_t length,
    struct kl_buf *out, struct kl_err *err) {
    char object[OBJECT_BYTES], name[24];
    struct remote r;
    KL_TRY(open_remote(s->engine, s->location, s->stop, &r, err));
    snprintf(name, sizeof(name), "data/%06u", number);
    const struct kl_object_store_range range = {offset, length};
    enum kl_rc rc = kl_object_store_get(r.blob, object_of(&r, name, object), &range, out, &r.until, err);
    kl__archive_close(s->engine, r.storage);
    if (rc == KL_E_NOT_FOUND) {
        return fail_missing(s->location, name, err);
    }
    return rc;
}

void kl__backup_stream(struct kl_engine *e, const char *location, struct kl_backup *b, const _Atomic bool *stop) {
    b->stream = (struct kl_backup__stream){read_range, e, location, stop};
}

static const struct kl_backup_rules unrestricted = {.base = "/"};

static enum kl_rc create_stage(const char *stage, char ret_manifest[OBJECT_BYTES], struct kl_err *err) {
    kl_autofree char *data = kl_xprintf("%s/data", stage);
    kl_dir_discard(stage); /* remove leftovers of a run that a shutdown interrupted */
    snprintf(ret_manifest, OBJECT_BYTES, "%s/" MANIFEST, stage);
    return kl_dir_create(data, 0700, err);
}

/* Opens a backup in a directory on any node. If another node has it, its manifest is downloaded to `stage`. */
static enum kl_rc open_in_cluster(struct kl_engine *e, const struct kl_backup_rules *rules, const char *location,
    const char *stage, struct kl_backup **ret, struct kl_err *err) {
    struct kl__backup_summary summary;
    char file[OBJECT_BYTES];
    KL_TRY(kl__backup_read_summary(e, rules, location, &summary, err));
    if (summary.node == 0) {
        return kl_backup_open(rules, location, ret, err);
    }
    const struct kl__peer_backup peer = {e, summary.node, location, {.cancelled = &e->stopping}};
    KL_TRY(create_stage(stage, file, err));
    KL_TRY(kl__peer_get_part(&peer, "0", file, err));
    kl_autofree char *shown = kl_xprintf("%.1000s at node %u", location, summary.node);
    KL_TRY(kl_backup__open_staged(stage, shown, ret, err));
    (*ret)->node = summary.node;
    return KL_OK;
}

static enum kl_rc download_manifest(struct remote *r, const char *location, const char *stage, struct kl_err *err) {
    char object[OBJECT_BYTES], file[OBJECT_BYTES];
    KL_TRY(create_stage(stage, file, err));
    enum kl_rc rc = kl_object_store_get_file(r->blob, object_of(r, MANIFEST, object), NULL, file, &r->until, err);
    return rc == KL_E_NOT_FOUND ? kl_fail(err, rc, "there is no backup in %s", location) : rc;
}

enum kl_rc kl__backup_open(struct kl_engine *e, const struct kl_backup_rules *rules, const char *location,
    const char *stage, struct kl_backup **ret, struct kl_err *err) {
    struct remote r;
    if (!kl__backup_is_remote(location)) {
        return e->cluster != NULL ? open_in_cluster(e, rules, location, stage, ret, err)
                                  : kl_backup_open(rules, location, ret, err);
    }
    KL_TRY(open_remote(e, location, NULL, &r, err));
    enum kl_rc rc = download_manifest(&r, location, stage, err);
    kl__archive_close(e, r.storage);
    KL_TRY(rc);
    return kl_backup__open_staged(stage, location, ret, err);
}

/* ---- reusing the files of the previous backup ----
 * A file is copied as soon as the backup needs it, so that the original can still be read if the copy fails. */

static bool copy_previous(struct kl_backup *b, uint32_t from, uint32_t to, uint64_t bytes) {
    const struct remote *r = &b->bucket->remote;
    struct kl_err ignored = {0};
    kl_autofree char *source = kl_xprintf("%s/data/%06u", b->bucket->previous, from);
    kl_autofree char *target = kl_xprintf("%s/data/%06u", r->path, to);
    return kl_object_store_copy(r->blob, source, target, bytes, &r->until, &ignored) == KL_OK;
}

enum kl_rc kl__backup_upload_begin(
    struct kl_engine *e, struct kl__job *job, struct kl_backup *b, const char *location, struct kl_err *err) {
    struct remote r;
    KL_TRY(open_remote(e, location, kl__job_stop(job), &r, err));
    enum kl_rc rc = check_empty(&r, location, err);
    if (rc == KL_OK) {
        rc = begin_upload(&r, err);
    }
    if (rc != KL_OK) {
        kl__archive_close(e, r.storage);
        return rc;
    }
    b->bucket = kl_xmalloc(sizeof(*b->bucket));
    *b->bucket = (struct kl_backup__bucket){.remote = r, .needs_cleanup = true};
    return KL_OK;
}

enum kl_rc kl__backup_reuse_begin(struct kl_engine *e, struct kl__job *job, struct kl_backup *b, const char *location,
    const char *previous, struct kl_err *err) {
    if (b->bucket == NULL) {
        KL_TRY(kl__backup_upload_begin(e, job, b, location, err));
    }
    struct remote old = b->bucket->remote;
    size_t storage_len = (size_t)(old.path - location);
    if (strncmp(location, previous, storage_len) != 0) {
        return kl_fail(err, KL_E_NOT_FOUND, "the previous backup is in another storage");
    }

    kl_autofree char *stage = kl_xprintf("%s/backup-%s-previous", e->options.temp_dir, kl__job_id(job));
    old.path = previous + storage_len;
    enum kl_rc rc = download_manifest(&old, previous, stage, err);
    if (rc == KL_OK) {
        kl_backup_set_previous(b, &unrestricted, stage);
        b->copy = copy_previous;
        b->bucket->previous = kl_xstrdup(old.path);
    }
    kl_dir_discard(stage);
    return rc;
}

void kl__backup_reuse_end(struct kl_backup *b) {
    if (b == NULL || b->bucket == NULL) {
        return;
    }
    if (b->bucket->needs_cleanup) {
        clean_up_upload(&b->bucket->remote, false);
    }
    kl__archive_close(b->bucket->remote.engine, b->bucket->remote.storage);
    free(b->bucket->previous);
    free(b->bucket);
    b->bucket = NULL;
}

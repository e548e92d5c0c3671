/* Names, lists, requests, looks up and removes export files. */
#include "modules/users/export/files.h"
#include "crypto/keyset.h"
#include "crypto/object.h"
#include "modules/users/users.h"
#include "storage/files/storages.h"
#include "storage/files/user_paths.h"
#include "storage/rpc/owner_key.h"
#include "storage/rpc/peers.h"
#include "storage/rpc/routing.h"
#include "storage/writer/erased.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <time.h>
#include <unistd.h>

#define TARGET "export"

bool kl__export_parse_name(const char *name, struct kl__export_file *ret) {
    size_t len = strlen(name);
    size_t job = len > KL__EXPORT_STAMP_LEN + 5 ? len - KL__EXPORT_STAMP_LEN - 5 : 0;
    if (job == 0 || job >= sizeof(ret->job) || name[KL__EXPORT_STAMP_LEN] != '.' ||
        strcmp(name + len - 4, ".zip") != 0) {
        return false;
    }
    snprintf(ret->stamp, sizeof(ret->stamp), "%s", name);
    snprintf(ret->job, job + 1, "%s", name + KL__EXPORT_STAMP_LEN + 1);
    struct tm t = {0};
    const char *end = strptime(ret->stamp, "%Y%m%d-%H%M%S", &t);
    ret->created_us = end != NULL ? timegm(&t) * KL_US_PER_SEC : 0;
    return ret->created_us != 0;
}

typedef enum kl_rc visit_dir(void *ctx, const char *name);

static enum kl_rc each_dir(struct kl_engine *e, visit_dir *visit, void *ctx) {
    DIR *dir = e->options.exports_dir != NULL ? opendir(e->options.exports_dir) : NULL;
    const struct dirent *en;
    enum kl_rc rc = KL_OK;
    while (dir != NULL && rc == KL_OK && (en = readdir(dir)) != NULL) {
        bool is_user_dir = strcmp(en->d_name, ".") != 0 && strcmp(en->d_name, "..") != 0;
        rc = is_user_dir ? visit(ctx, en->d_name) : KL_OK;
    }
    if (dir != NULL) {
        closedir(dir);
    }
    return rc;
}

/* Renames a directory that has the bare spelling of its user's id. */
static enum kl_rc respell_dir(void *ctx, const char *name) {
    const struct kl_engine *e = ctx;
    kl_auto_buf user = {0}, current = {0};
    kl__user_path_decode(name, &user);
    if (strstr(name, KL__USER_SUFFIX) != NULL || kl__user_is_plain(kl_buf_view(&user))) {
        return KL_OK;
    }
    kl__user_path_put(kl_buf_view(&user), KL__SPELLING_CURRENT, &current);
    kl_autofree char *from = kl_xprintf("%s/%s", e->options.exports_dir, name);
    kl_autofree char *to = kl_xprintf("%s/%.*s", e->options.exports_dir, KL_FMT(kl_buf_view(&current)));

    /* If both exist, the old one is deleted, because no erasure would find it. */
    if (rename(from, to) == 0 || errno == ENOENT) {
        return KL_OK;
    }
    if ((errno != EEXIST && errno != ENOTEMPTY) || kl_dir_remove(from) != KL_OK) {
        kl_log_warn(TARGET, "could not rename or remove the exports in \"%s\"", from);
    }
    return KL_OK;
}

/* Renames the directories of an earlier format. It reads the names from the export directory, because a lookup by name
 * could find another user's on a disk that ignores case. */
static void respell_dirs(struct kl_engine *e) {
    /* The visitor logs its own failures. */
    (void)each_dir(e, respell_dir, e);
}

static void put_dir(struct kl_engine *e, struct kl_slice user, enum kl__spelling spelling, char out[PATH_MAX]) {
    char escaped[KL__USER_PATH_BYTES];
    struct kl_buf name = kl_buf_on(escaped, sizeof(escaped));
    kl__user_path_put(user, spelling, &name);
    snprintf(out, PATH_MAX, "%s/%.*s", e->options.exports_dir, KL_FMT(kl_buf_view(&name)));
}

/* The directories of a user's exports. Plaintext exports are the older ones. */
enum { PLAINTEXT, ENCRYPTED };
struct dirs {
    char paths[2][PATH_MAX];
    size_t n;
};

/* Returns the first kind of directory whose files are accepted. */
static size_t first_dir(struct kl_engine *e) {
    struct kl_keyset *keys = kl_kv_keys(e->options.store);
    return keys == NULL || kl_keyset_status(keys).accepts_plaintext ? PLAINTEXT : ENCRYPTED;
}

/* Gets the directories of a user's exports, after renaming those of an earlier format. */
static enum kl_rc user_dirs(struct kl_engine *e, struct kl_slice user, struct dirs *ret, struct kl_err *err) {
    char alias[KL__OWNER_ALIAS_BYTES], bare[PATH_MAX];
    ret->n = 0;
    if (e->options.exports_dir == NULL || kl_user_id_check(user, NULL) != KL_OK) {
        return KL_OK;
    }
    KL_TRY(kl__owner_alias(e, user, alias, err));
    put_dir(e, user, KL__SPELLING_BARE, bare);
    if (kl_path_exists(bare)) {
        respell_dirs(e);
    }
    put_dir(e, user, KL__SPELLING_CURRENT, ret->paths[ret->n++]);
    if (alias[0] != '\0') {
        snprintf(ret->paths[ret->n++], PATH_MAX, "%s/%s", e->options.exports_dir, alias);
    }
    return KL_OK;
}

/* Reads the first bytes of a file, or as many as it has. */
static enum kl_rc read_header(const char *path, char out[KL_CRYPTO_HEADER_BYTES], struct kl_err *err) {
    int fd = open(path, O_RDONLY | O_CLOEXEC);
    enum kl_rc rc = KL_OK;
    if (fd < 0 || read(fd, out, KL_CRYPTO_HEADER_BYTES) < 0) {
        rc = kl_fail(err, KL_E_IO, "could not read the export file: %s", strerror(errno));
    }
    if (fd >= 0) {
        close(fd);
    }
    return rc;
}

/* Opens an encrypted export and reads its label. The caller frees *ret even after an error. */
static enum kl_rc open_encrypted(const char *path, const struct kl_crypto_key *key, struct kl_crypto_reader **ret,
    char label[KL__EXPORT_LABEL_BYTES], struct kl_err *err) {
    uint64_t size;
    size_t n;
    KL_TRY(kl_crypto_open_file(path, key, KL_SLICE_NONE, ret, err));
    KL_TRY(kl_crypto_reader_size(*ret, &size, err));
    if (size < KL__EXPORT_LABEL_BYTES) {
        return kl_fail(err, KL_E_CORRUPT, "the file is too short");
    }
    const struct kl_crypto_range range = {size - KL__EXPORT_LABEL_BYTES, KL__EXPORT_LABEL_BYTES};
    KL_TRY(kl_crypto_read_at(*ret, range, label, &n, err));
    label[KL__EXPORT_LABEL_BYTES - 1] = '\0';
    return KL_OK;
}

static enum kl_rc visit_file(
    const struct kl__export_file *base, const char *dir_path, const char *name, kl__export_visit *visit, void *ctx) {
    struct kl__export_file f = *base;
    struct stat st;
    char *path = kl_xprintf("%s/%s", dir_path, name);
    bool ours = kl__export_parse_name(name, &f) && stat(path, &st) == 0;
    f.path = path;
    f.bytes = ours ? (uint64_t)st.st_size : 0;
    if (f.is_encrypted && kl_crypto_plain_size(KL_CRYPTO_OBJECT, f.bytes, &f.bytes, NULL) == KL_OK) {
        f.bytes -= KL_MIN(f.bytes, (uint64_t)KL__EXPORT_LABEL_BYTES);
    }
    enum kl_rc rc = ours ? visit(ctx, &f) : KL_OK;
    free(path);
    return rc;
}

static enum kl_rc each_file(
    const struct kl__export_file *base, const char *dir_path, kl__export_visit *visit, void *ctx) {
    struct dirent **names = NULL;
    int n = scandir(dir_path, &names, NULL, alphasort);

    enum kl_rc rc = KL_OK;
    for (int i = 0; i < n; i++) {
        if (rc == KL_OK) {
            rc = visit_file(base, dir_path, names[i]->d_name, visit, ctx);
        }
        free(names[i]);
    }
    free(names);
    return rc;
}

enum kl_rc kl__exports_each(struct kl_engine *e, struct kl_slice user, kl__export_visit *visit, void *ctx) {
    struct dirs dirs;
    KL_TRY(user_dirs(e, user, &dirs, NULL));
    for (size_t i = first_dir(e); i < dirs.n; i++) {
        KL_TRY(each_file(
            &(struct kl__export_file){.user = user, .is_encrypted = i == ENCRYPTED}, dirs.paths[i], visit, ctx));
    }
    return KL_OK;
}

/* ---- exports of all users ---- */

struct user_visitor {
    struct kl_engine *engine;
    kl__export_visit *visit;
    void *ctx;
};

/* Visits an encrypted export with the user that its label names. Skips a file whose label cannot be decrypted. */
static enum kl_rc visit_encrypted(void *ctx, const struct kl__export_file *f) {
    const struct user_visitor *all = ctx;
    char header[KL_CRYPTO_HEADER_BYTES] = {0}, label[KL__EXPORT_LABEL_BYTES];
    struct kl_crypto_key key;
    struct kl_crypto_reader *reader = NULL;
    bool is_readable = read_header(f->path, header, NULL) == KL_OK &&
                       kl__header_key(all->engine, kl_slice(header, sizeof(header)), &key, NULL) == KL_OK &&
                       open_encrypted(f->path, &key, &reader, label, NULL) == KL_OK;
    kl_crypto_reader_free(reader);
    if (!is_readable) {
        return KL_OK;
    }
    struct kl__export_file owned = *f;
    owned.user = kl_slice(label, strcspn(label, "/"));
    return all->visit(all->ctx, &owned);
}

/* Visits the exports in one directory, whose name is an alias or the output of kl__user_path_put. */
static enum kl_rc visit_user(void *ctx, const char *name) {
    const struct user_visitor *all = ctx;
    kl_autofree char *dir_path = kl_xprintf("%s/%s", all->engine->options.exports_dir, name);
    if (strstr(name, "..") != NULL) {
        return each_file(&(struct kl__export_file){.is_encrypted = true}, dir_path, visit_encrypted, ctx);
    }
    if (first_dir(all->engine) != PLAINTEXT) {
        return KL_OK;
    }
    kl_auto_buf user = {0};
    kl__user_path_decode(name, &user);
    return each_file(&(struct kl__export_file){.user = kl_buf_view(&user)}, dir_path, all->visit, all->ctx);
}

enum kl_rc kl__exports_each_all(struct kl_engine *e, kl__export_visit *visit, void *ctx) {
    struct user_visitor all = {e, visit, ctx};
    respell_dirs(e);
    return each_dir(e, visit_user, &all);
}

/* ---- requesting an export ---- */

static enum kl_rc check_same_day(void *ctx, const struct kl__export_file *f) {
    return strncmp(ctx, f->stamp, 8) == 0 ? KL_E_EXISTS : KL_OK;
}

enum kl_rc kl__export_submit(
    struct kl_engine *e, struct kl_slice user, char ret_id[KL__JOB_ID_BYTES], struct kl_err *err) {
    char stamp[KL__EXPORT_STAMP_LEN + 1], subject[KL__EXPORT_STAMP_LEN + KL_USER_ID_MAX + 2],
        key[sizeof(KL__EXPORT_KEY) + KL_USER_ID_MAX];
    struct kl_buf parameters = {0};
    if (e->options.exports_dir == NULL) {
        return kl_fail(
            err, KL_E_UNSUPPORTED, "data exports are not available, because this server has no export directory");
    }
    time_t s = (time_t)(kl_clock_wall_us() / 1000000);
    struct tm t;
    gmtime_r(&s, &t);
    strftime(stamp, KL__EXPORT_STAMP_LEN + 1, "%Y%m%d-%H%M%S", &t);
    if (kl__exports_each(e, user, check_same_day, stamp) == KL_E_EXISTS) {
        return kl_fail(err, KL_E_EXISTS,
            "your data was already exported today; use SHOW EXPORT to get the download link, or export again tomorrow "
            "(UTC)");
    }
    snprintf(subject, sizeof(subject), "%s %.*s", stamp, KL_FMT(user));
    snprintf(key, sizeof(key), KL__EXPORT_KEY "%.*s", KL_FMT(user));
    kl_buf_puts(&parameters, "{\"user_id\":");
    kl_json_str(&parameters, user);
    kl_buf_putc(&parameters, '}');
    const struct kl__job_request r = {.kind = "user_export",
        .subject = kl_slice_str(subject),
        .parameters = kl_buf_view(&parameters),
        .key = kl_slice_str(key)};
    enum kl_rc rc = kl__job_submit(e, &r, ret_id, err);
    kl_buf_deinit(&parameters);
    if (rc == KL_E_EXISTS) {
        return kl_fail(
            err, rc, "an export of your data is already queued or running; use SHOW EXPORT to check its status");
    }
    return rc;
}

char *kl__export_find(struct kl_engine *e, struct kl_slice user, const char *name) {
    struct dirs dirs;
    if (user_dirs(e, user, &dirs, NULL) != KL_OK) {
        return NULL;
    }
    for (size_t i = first_dir(e); i < dirs.n; i++) {
        char *path = kl_xprintf("%s/%s", dirs.paths[i], name);
        if (kl_path_exists(path)) {
            return path;
        }
        free(path);
    }
    return NULL;
}

enum kl_rc kl__export_install(struct kl_engine *e, struct kl_slice user, const char *name, const char *file,
    char **ret_path, struct kl_err *err) {
    char header[KL_CRYPTO_HEADER_BYTES] = {0};
    struct dirs dirs;
    KL_TRY(user_dirs(e, user, &dirs, err));
    KL_TRY(read_header(file, header, err));
    size_t kind = kl_slice_starts_with(kl_slice(header, sizeof(header)), KL_CRYPTO_MAGIC) ? ENCRYPTED : PLAINTEXT;
    if (kind < first_dir(e)) {
        return kl_fail(err, KL_E_CORRUPT, "the export file is not encrypted");
    }
    if (kind >= dirs.n) {
        return kl_fail(err, KL_E_NOT_FOUND, "user \"%.*s\" has no encryption key", KL_FMT(user));
    }

    const char *dir_path = dirs.paths[kind];
    const char *path = *ret_path = kl_xprintf("%s/%s", dir_path, name);
    KL_TRY(kl_dir_create(dir_path, 0700, err));
    if (rename(file, path) != 0) {
        return kl_fail(err, KL_E_IO, "could not move the export file into place: %s", strerror(errno));
    }
    KL_TRY(kl_file_sync_parent(path, err));
    return kl_file_sync_parent(dir_path, err);
}

/* ---- looking up an export ---- */

/* how long to retry fetching a missing export, because other nodes do not serve exports while the cluster has no
 * leader */
#define ELECTION_MS 5000

struct lookup {
    const char *stamp;
    struct kl__export_file file;
    char path[PATH_MAX];
};

static enum kl_rc find_file(void *ctx, const struct kl__export_file *f) {
    struct lookup *w = ctx;
    if (strcmp(w->stamp, f->stamp) != 0) {
        return KL_OK;
    }
    snprintf(w->path, sizeof(w->path), "%s", f->path);
    w->file = *f;
    w->file.path = w->path;
    return KL_E_END;
}

/* Opens an export. An encrypted one must have its user's key and its own name in the label. */
static enum kl_rc open_file(
    struct kl_engine *e, const struct kl__export_file *f, struct kl_crypto_reader **ret, struct kl_err *err) {
    char label[KL__EXPORT_LABEL_BYTES];
    struct kl_crypto_key key;
    struct kl_crypto_reader *reader = NULL;
    if (!f->is_encrypted) {
        return kl_crypto_open_file(f->path, NULL, KL_SLICE_NONE, ret, err);
    }
    KL_TRY(kl_user_key_get(e->options.user_keys, f->user, &key, err));
    kl_autofree char *expected = kl_xprintf("%.*s%s", KL_FMT(f->user), strrchr(f->path, '/'));
    enum kl_rc rc = open_encrypted(f->path, &key, &reader, label, err);
    if (rc == KL_OK && strcmp(label, expected) != 0) {
        rc = kl_fail(err, KL_E_CORRUPT, "the file was replaced with another one");
    }
    if (rc != KL_OK) {
        kl_crypto_reader_free(reader);
        return rc;
    }
    *ret = reader;
    return KL_OK;
}

enum kl_rc kl_engine_export_open(struct kl_engine *e, struct kl_slice user, struct kl_slice id,
    struct kl_crypto_reader **ret, uint64_t *ret_bytes, struct kl_err *err) {
    char prefix[sizeof("export--") + KL_USER_ID_MAX], stamp[KL__EXPORT_STAMP_LEN + 1];
    if (kl_user_id_check(user, NULL) != KL_OK) {
        return KL_E_NOT_FOUND;
    }
    snprintf(prefix, sizeof(prefix), "export-%.*s-", KL_FMT(user));
    struct kl_slice rest =
        kl_slice_starts_with(id, kl_slice_str(prefix)) ? kl_slice_from(id, strlen(prefix)) : KL_SLICE_NONE;
    if (rest.len != KL__EXPORT_STAMP_LEN) {
        return KL_E_NOT_FOUND;
    }
    snprintf(stamp, sizeof(stamp), "%.*s", KL_FMT(rest));
    struct lookup w = {.stamp = stamp};
    bool found = kl__exports_each(e, user, find_file, &w) == KL_E_END;
    int64_t deadline_ns = kl__deadline_in(ELECTION_MS);
    for (bool has_all = e->cluster == NULL; !found && !has_all;) {
        has_all = kl__exports_fetch(e, user);
        found = kl__exports_each(e, user, find_file, &w) == KL_E_END;
        if (!found && !has_all && !kl__poll_again(e, deadline_ns)) {
            return KL_E_CLUSTER_UNAVAILABLE;
        }
    }
    if (!found) {
        struct dirs dirs;
        KL_TRY(user_dirs(e, user, &dirs, err));
        for (size_t i = first_dir(e); i < dirs.n; i++) {
            KL_TRY(kl__exports_download(e, user, dirs.paths[i], err));
        }
        KL_TRY(first_dir(e) == PLAINTEXT ? kl__exports_download_bare(e, user, err) : KL_OK);
        found = kl__exports_each(e, user, find_file, &w) == KL_E_END;
    }
    if (found) {
        *ret_bytes = w.file.bytes;
        return open_file(e, &w.file, ret, err);
    }

    /* If no group has the file, the user's own group may still find it in the storage of the user's placement. */
    enum kl_rc rc = kl__export_locate(e, user, stamp, err);
    if (rc == KL_E_NOT_FOUND && kl_tag_storage_of_user(user, NULL) != NULL) {
        KL_TRY(kl__fence_user(e, user, err));
    }
    return rc;
}

/* ---- encrypting existing exports ---- */

#define COPY_BYTES ((size_t)512 << 10)

struct conversion {
    struct kl_engine *engine;
    const _Atomic bool *stop;
    struct kl_err *err;
};

/* Writes a plaintext export and its label to `fd` in encrypted form, and syncs the file. */
static enum kl_rc write_encrypted(const struct kl__export_file *f, struct kl_crypto_reader *reader,
    const struct kl_crypto_key *key, int fd, struct kl_err *err) {
    __attribute__((cleanup(kl_crypto_writer_deinit))) struct kl_crypto_writer writer;
    kl_autofree char *bytes = kl_xmalloc(COPY_BYTES);
    char label[KL__EXPORT_LABEL_BYTES] = {0};
    bool ok = fd >= 0;
    kl_crypto_writer_init(&writer, fd, key);
    for (size_t n = COPY_BYTES; ok && n == COPY_BYTES;) {
        KL_TRY(kl_crypto_read(reader, COPY_BYTES, bytes, &n, err));
        ok = kl_crypto_write(&writer, kl_slice(bytes, n));
    }
    snprintf(label, sizeof(label), "%.*s%s", KL_FMT(f->user), strrchr(f->path, '/'));
    if (!ok || !kl_crypto_write(&writer, kl_slice(label, sizeof(label))) || !kl_crypto_writer_finish(&writer) ||
        fsync(fd) != 0) {
        return kl_fail(err, KL_E_IO, "could not write an encrypted export: %s", strerror(errno));
    }
    return KL_OK;
}

/* Installs an encrypted copy of an export, unless it has just expired or its user was erased. */
static enum kl_rc encrypt_export(void *ctx, const struct kl__export_file *f) {
    const struct conversion *c = ctx;
    struct kl_engine *e = c->engine;
    struct kl_crypto_reader *reader = NULL;
    struct kl_crypto_key key;
    int64_t start_ns = kl_clock_mono_ns();
    KL_TRY(kl_deadline_check(&(struct kl_deadline){.cancelled = c->stop}, c->err));
    enum kl_rc rc = kl_user_key_get(e->options.user_keys, f->user, &key, c->err);
    if (rc == KL_OK) {
        rc = kl_crypto_open_file(f->path, NULL, KL_SLICE_NONE, &reader, c->err);
    }
    if (rc != KL_OK) {
        return kl_ignore_missing(rc);
    }

    kl_autofree char *file = kl_xprintf("%s/export-XXXXXX", e->options.temp_dir), *installed = NULL;
    int fd = mkostemp(file, O_CLOEXEC);
    rc = write_encrypted(f, reader, &key, fd, c->err);
    if (rc == KL_OK) {
        rc = kl__export_install(e, f->user, basename(f->path), file, &installed, c->err);
    }
    if (installed != NULL && kl__is_erased_since(e, f->user, start_ns)) {
        unlink(installed);
    }
    if (fd >= 0) {
        close(fd);
        unlink(file);
    }
    kl_crypto_reader_free(reader);
    return kl_ignore_missing(rc);
}

static enum kl_rc encrypt_dir(void *ctx, const char *name) {
    const struct conversion *c = ctx;
    kl_autofree char *path = kl_xprintf("%s/%s", c->engine->options.exports_dir, name);
    if (strstr(name, "..") != NULL) {
        return KL_OK;
    }
    KL_TRY(visit_user(&(struct user_visitor){c->engine, encrypt_export, ctx}, name));
    KL_TRY(kl_fault_check("encryption.export", c->err));
    if (kl_dir_remove(path) != KL_OK) {
        return kl_fail(c->err, KL_E_IO, "could not remove the plaintext exports in \"%s\"", path);
    }
    return kl_file_sync_parent(path, c->err);
}

enum kl_rc kl__exports_encrypt(struct kl_engine *e, const _Atomic bool *stop, struct kl_err *err) {
    KL_TRY(kl__exports_sweep_objects(e, err));
    respell_dirs(e);
    return each_dir(e, encrypt_dir, &(struct conversion){e, stop, err});
}

/* ---- removing exports ---- */

enum kl_rc kl__exports_remove(struct kl_engine *e, struct kl_slice user, struct kl_err *err) {
    struct dirs dirs;
    KL_TRY(user_dirs(e, user, &dirs, err));
    for (size_t i = 0; i < dirs.n; i++) {
        if (kl_path_exists(dirs.paths[i]) && kl_dir_remove(dirs.paths[i]) != KL_OK) {
            return kl_fail(err, KL_E_IO, "could not remove the user's exports from \"%s\"", dirs.paths[i]);
        }
        KL_TRY(kl__exports_delete_objects(e, user, dirs.paths[i], err));
    }
    return KL_OK;
}

/* Removes the expired exports in one user's directory, and then the directory itself if it is empty. */
static enum kl_rc sweep_dir(void *ctx, const char *name) {
    const struct kl_engine *e = ctx;
    int64_t before_us = kl_clock_wall_us() - e->options.export_days * KL_US_PER_DAY;
    char *dir_path = kl_xprintf("%s/%s", e->options.exports_dir, name);
    struct dirent **names = NULL;
    int n = scandir(dir_path, &names, NULL, NULL);
    for (int i = 0; i < n; i++) {
        struct kl__export_file f;
        char *path = kl_xprintf("%s/%s", dir_path, names[i]->d_name);
        if (kl__export_parse_name(names[i]->d_name, &f) && f.created_us < before_us && unlink(path) != 0) {
            kl_log_warn(TARGET, "could not remove expired export \"%s\"", path);
        }
        free(path);
        free(names[i]);
    }
    free(names);
    rmdir(dir_path);
    free(dir_path);
    return KL_OK;
}

void kl__exports_sweep(struct kl_engine *e) {
    struct kl_err err = {0};
    /* The visitor logs its own failures. */
    (void)each_dir(e, sweep_dir, e);
    if (kl__exports_sweep_objects(e, &err) != KL_OK && !e->stopping) {
        kl_log_warn(TARGET, "could not remove the expired exports of a placement: %s", err.msg);
    }
}

/* Applies storage.local_url at startup. The old directory is removed only after all of its files have been copied, so
 * the next startup continues after a crash. */
#include "server/local_storage.h"
#include "object_store/object_store.h"

#include <ftw.h>
#include <stdlib.h>
#include <sys/stat.h>

#define OPEN_DIRS_MAX 16

struct move {
    const char *from;
    struct kl_object_store *to;
};

static enum kl_rc copy_file(void *ctx, const struct kl_object_store_item *item, struct kl_err *err) {
    const struct move *m = ctx;
    kl_autofree char *file = kl_xprintf("%s/%s", m->from, item->path);
    uint64_t bytes;
    enum kl_rc rc = kl_object_store_size(m->to, item->path, &bytes, NULL, err);
    if (rc == KL_OK && bytes != item->bytes && strstr(item->path, "manifest.json") == NULL) {
        return kl_fail(err, KL_E_EXISTS, "storage.local_url already has a different file \"%s\"", item->path);
    }
    return rc == KL_E_NOT_FOUND ? kl_object_store_put_file(m->to, item->path, file, NULL, err) : rc;
}

/* Opens a directory, or a bucket with the configured options. */
static enum kl_rc open_location(
    const struct kl_config *c, const char *url, struct kl_object_store **ret, struct kl_err *err) {
    const struct kl_object_store_definition definition = {.id = "local",
        .type = url[0] == '/' ? "filesystem" : kl_object_store_type_of_url(url),
        .base = url,
        .credentials = c->storage_local_credentials,
        .config = c->storage_local_config};
    struct kl_object_store_config config;
    kl_auto_arena arena;
    kl_arena_init(&arena, 0);

    KL_TRY(kl_object_store_read_config(&definition, &arena, &config, err));
    return kl_object_store_open(&config, ret, err);
}

static int is_link(const char *path, const struct stat *st, int type, struct FTW *at) { return type == FTW_SL; }

/* Copies the files that `to` does not have yet, and removes the directory `from`. */
static enum kl_rc move_files(const struct kl_config *c, const char *from, const char *to, struct kl_err *err) {
    if (nftw(from, is_link, OPEN_DIRS_MAX, FTW_PHYS) != 0) {
        kl_fail(err, KL_E_INVALID_INPUT, "cannot move %s, which has a symbolic link or is unreadable", from);
        kl_err_hint(err, "Move its files to storage.local_url yourself, and remove it.");
        return KL_E_INVALID_INPUT;
    }

    struct move m = {.from = from};
    struct kl_object_store *old = NULL;
    enum kl_rc rc = open_location(c, from, &old, err);
    if (rc == KL_OK) {
        rc = open_location(c, to, &m.to, err);
    }
    if (rc == KL_OK) {
        rc = kl_object_store_create_marker(m.to, "local", err);
    }
    if (rc == KL_OK) {
        rc = kl_object_store_list(old, "", &(struct kl_object_store_visitor){copy_file, &m}, NULL, err);
    }
    kl_object_store_close(old);
    kl_object_store_close(m.to);
    KL_TRY(rc);

    if (kl_dir_remove(from) != KL_OK) {
        return kl_fail(err, KL_E_IO, "cannot remove %s, whose files were copied to storage.local_url", from);
    }
    return KL_OK;
}

/* Returns true if `path` is the directory `dir` or is inside it, even through a link or another mount. */
static bool is_within(const char *path, const char *dir) {
    struct stat outer, st;
    kl_autofree char *parent = realpath(path, NULL);
    for (char *slash; parent != NULL && stat(dir, &outer) == 0 && (slash = strrchr(parent, '/')) != NULL;
         *slash = '\0') {
        if (stat(parent, &st) == 0 && st.st_dev == outer.st_dev && st.st_ino == outer.st_ino) {
            return true;
        }
    }
    return false;
}

enum kl_rc kl_server_check_storage(const struct kl_server *s, struct kl_err *err) {
    const struct kl_config *c = s->config;
    const char *url = c->storage_local_url, *data = c->storage_data_path;
    if (kl_object_store_type_of_url(url) != NULL) {
        struct kl_object_store *bucket = NULL;
        enum kl_rc rc = open_location(c, url, &bucket, err);
        kl_object_store_close(bucket);
        if (rc != KL_OK) {
            kl_err_prefix(err, "storage.local_url");
        }
        return rc;
    }
    if (url[0] != '\0' && url[0] != '/') {
        return kl_fail(
            err, KL_E_INVALID_INPUT, "storage.local_url must be an absolute path, or start with s3://, gs:// or az://");
    }
    if (c->storage_local_credentials[0] != '\0' || c->storage_local_config[0] != '\0') {
        return kl_fail(err, KL_E_INVALID_INPUT,
            "storage.local_credentials and storage.local_config require a bucket in storage.local_url");
    }
    if (url[0] != '\0' && !kl_path_exists(url)) {
        return kl_fail(err, KL_E_NOT_FOUND, "storage.local_url: the directory %s does not exist", url);
    }
    if (is_within(url, s->storage_dir) || is_within(url, data) || is_within(data, url)) {
        return kl_fail(err, KL_E_INVALID_INPUT, "storage.local_url must be separate from the data directory");
    }
    return KL_OK;
}

enum kl_rc kl_server_locate_storage(struct kl_server *s, bool may_move, struct kl_err *err) {
    const char *url = s->config->storage_local_url;
    if (url[0] == '\0' || (!may_move && kl_path_exists(s->storage_dir))) {
        return KL_OK;
    }
    KL_TRY(kl_server_check_storage(s, err));
    bool is_bucket = url[0] != '/';
    kl_autofree char *dir = is_bucket ? NULL : realpath(url, NULL);
    if (dir == NULL && !is_bucket) {
        return kl_fail(err, KL_E_IO, "storage.local_url: cannot resolve the path %s", url);
    }
    if (kl_path_exists(s->storage_dir)) {
        KL_TRY(move_files(s->config, s->storage_dir, is_bucket ? url : dir, err));
    }
    free(s->storage_dir);
    s->storage_dir = is_bucket ? NULL : kl_xstrdup(dir);
    return KL_OK;
}

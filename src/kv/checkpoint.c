/* Checkpoints: directories from which another store can be opened. The table files are hard links, so a checkpoint uses
 * disk space only as the store replaces those files. The functions can be called from any thread. */
#include "kv/internal.h"
#include "os/os.h"

#define VERIFY_OPEN_FILES 32

/* Appends the value of a meta key in the checkpoint at `path` to `out`. Opens the checkpoint read-only, so that it is
 * not modified. */
static enum kl_rc read_record(
    struct kl_kv *s, const char *path, struct kl_slice key, struct kl_buf *out, struct kl_err *err) {
    rocksdb_options_t *o = rocksdb_options_create();
    rocksdb_readoptions_t *read = rocksdb_readoptions_create();
    const char *names[] = {"default", kl_kv__family_name(KL_CF_META)};
    const rocksdb_options_t *per_family[] = {o, o};
    rocksdb_column_family_handle_t *handles[KL_LEN(names)];
    char *error = NULL;
    rocksdb_options_set_max_file_opening_threads(o, 1);
    kl_kv__env_select(s->env, o);
    rocksdb_t *db =
        rocksdb_open_for_read_only_column_families(o, path, KL_LEN(names), names, per_family, handles, 0, &error);
    if (!error) {
        size_t len = 0;
        char *value = rocksdb_get_cf(db, read, handles[1], key.ptr, key.len, &len, &error);
        kl_buf_append(out, value ? value : "", len);
        rocksdb_free(value);
        rocksdb_column_family_handle_destroy(handles[0]);
        rocksdb_column_family_handle_destroy(handles[1]);
        rocksdb_close(db);
    }
    rocksdb_readoptions_destroy(read);
    rocksdb_options_destroy(o);
    /* The checkpoint has the store's own table files, and a copy of its MANIFEST. */
    return error ? kl_kv__store_error(s, error, "cannot read the checkpoint", err) : KL_OK;
}

/* Creates the directory while no commit in pieces is in progress, and none has failed. */
static enum kl_rc create_between_commits(struct kl_kv *s, const char *path, struct kl_err *err) {
    KL_LOCK_SCOPE(&s->checkpoint_lock);
    KL_TRY(kl_kv__check_not_failed(s, err));
    char *error = kl_kv__create_checkpoint(s, path);
    return error ? kl_kv__store_error(s, error, "cannot create a checkpoint", err) : KL_OK;
}

enum kl_rc kl_kv_checkpoint(
    struct kl_kv *s, const char *path, struct kl_slice key, struct kl_buf *out, struct kl_err *err) {
    KL_ASSERT_MAY_BLOCK();
    KL_TRY(kl_kv__check_not_failed(s, err));
    if (kl_kv__background_errors(s) > 0) {
        KL_TRY(kl_kv__flush_all(s, err)); /* RocksDB may not wait for the checkpoint's own flush; see flush.c */
    }
    KL_LOCK_SCOPE(&s->keys_lock);
    KL_TRY(create_between_commits(s, path, err));
    KL_TRY(kl_kv__link_keys(s, path, err));
    return read_record(s, path, key, out, err);
}

/* Opens all column families of a checkpoint read-only, which verifies its MANIFEST and the sizes of its files, and then
 * verifies each table file. */
static enum kl_rc verify_files(const struct kl_kv *copy, const _Atomic bool *cancelled, struct kl_err *err) {
    rocksdb_options_t *o = rocksdb_options_create();
    const char *names[KL_CF_COUNT + 1];
    const rocksdb_options_t *per_family[KL_LEN(names)];
    rocksdb_column_family_handle_t *handles[KL_LEN(names)];
    for (int i = 0; i <= KL_CF_COUNT; i++) {
        names[i] = i < KL_CF_COUNT ? kl_kv__family_name(i) : "default";
        per_family[i] = o;
    }
    rocksdb_options_set_max_file_opening_threads(o, 1);
    rocksdb_options_set_max_open_files(o, VERIFY_OPEN_FILES);
    kl_kv__env_select(copy->env, o);
    char *error = NULL;
    rocksdb_t *db =
        rocksdb_open_for_read_only_column_families(o, copy->path, KL_LEN(names), names, per_family, handles, 0, &error);
    rocksdb_options_destroy(o);
    if (error != NULL) {
        return kl_kv__error(error, "cannot open the snapshot", err);
    }

    const rocksdb_livefiles_t *files = rocksdb_livefiles(db);
    for (size_t i = 0; i < KL_LEN(handles); i++) {
        rocksdb_column_family_handle_destroy(handles[i]);
    }
    rocksdb_close(db);
    for (int i = 0; error == NULL && !*cancelled && i < rocksdb_livefiles_count(files); i++) {
        kl_autofree char *path = kl_xprintf("%s/%s", copy->path, basename(rocksdb_livefiles_name(files, i)));
        error = kl_kv__verify_table(copy->env, path);
    }
    rocksdb_livefiles_destroy(files);
    if (error != NULL) {
        return kl_kv__error(error, "cannot verify the snapshot", err);
    }
    return *cancelled ? kl_fail(err, KL_E_CANCELLED, "the verification of the snapshot was canceled") : KL_OK;
}

enum kl_rc kl_kv_verify_checkpoint(
    const char *path, const struct kl_master_key *master, const _Atomic bool *cancelled, struct kl_err *err) {
    KL_ASSERT_MAY_BLOCK();
    kl_autofree char *dir = kl_xstrdup(path);
    struct kl_kv copy = {.path = dir}; /* only its keys and its environment are used */
    KL_TRY(kl_kv__open_keys(&copy, master, err));
    enum kl_rc rc = verify_files(&copy, cancelled, err);
    kl_kv__env_free(copy.env);
    kl_keyset_free(copy.keys);
    return rc;
}

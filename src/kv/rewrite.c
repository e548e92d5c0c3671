/* Retiring a key that a file still needs would lose data. The decision therefore depends only on the headers of the
 * files on disk, and not on what a compaction is expected to do. */
#include "kv/rewrite.h"
#include "kv/internal.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <stdlib.h>
#include <unistd.h>

#define POLL_MS 500
#define ROUNDS_MAX 120

#define scoped_map __attribute__((cleanup(kl_map_deinit))) struct kl_map

/* The states of a file, as bits. The key of an UNWRITTEN file is not known yet. */
enum { CURRENT = 1, PLAINTEXT = 2, OLD_KEY = 4, UNWRITTEN = 8 };

/* Gets the state of a file. One that no longer exists counts as CURRENT. */
static enum kl_rc inspect_file(struct kl_kv *s, const char *path, unsigned *ret, struct kl_err *err) {
    char bytes[KL_CRYPTO_HEADER_BYTES + 1];
    struct kl_crypto_header header;
    int fd = open(path, O_RDONLY | O_CLOEXEC);
    ssize_t n = fd >= 0 ? pread(fd, bytes, sizeof(bytes), 0) : -1;
    int error = errno;
    if (fd >= 0) {
        close(fd);
    }
    *ret = CURRENT;
    if (n < 0) {
        return error == ENOENT ? KL_OK : kl_fail(err, KL_E_IO, "cannot read %s: %s", path, strerror(error));
    }

    struct kl_slice head = kl_slice(bytes, (size_t)n);
    if (!kl_slice_starts_with(head, kl_slice_head(KL_CRYPTO_MAGIC, head.len))) {
        *ret = PLAINTEXT;
    } else if (head.len < sizeof(bytes)) {
        bool stays_empty = s->no_log && strstr(basename(path), ".log") != NULL;
        *ret = stays_empty ? CURRENT : UNWRITTEN;
    } else if (kl_crypto_header_decode(head, &header, NULL) != KL_OK ||
               header.key.page != kl_keyset_status(s->keys).newest_id) {
        *ret = OLD_KEY;
    }
    return KL_OK;
}

/* Adds the paths of the files that have one of the states, or that are in `watched` and not CURRENT. */
static enum kl_rc list_files(
    struct kl_kv *s, unsigned states, const struct kl_map *watched, struct kl_map *out, struct kl_err *err) {
    /* Files move through the directories in this order, so none is missed. */
    static const char *const dirs[] = {"/bulk", "", "/archive"};
    enum kl_rc rc = KL_OK;
    for (size_t i = 0; rc == KL_OK && i < KL_LEN(dirs); i++) {
        kl_autofree char *dir = kl_xprintf("%s%s", s->path, dirs[i]);
        struct dirent **names = NULL;
        int n = scandir(dir, &names, NULL, NULL);
        if (n < 0 && errno != ENOENT) {
            return kl_fail(err, KL_E_IO, "cannot list %s: %s", dir, strerror(errno));
        }
        for (int k = 0; k < n; k++) {
            kl_autofree char *path = kl_xprintf("%s/%s", dir, names[k]->d_name);
            unsigned state = CURRENT;
            if (rc == KL_OK && (kl_kv__is_encrypted(path) || strstr(names[k]->d_name, ".ops") != NULL)) {
                rc = inspect_file(s, path, &state, err);
            }
            if ((state & states) != 0 || (state != CURRENT && kl_map_get(watched, kl_slice_str(path)) != NULL)) {
                kl_map_put(out, kl_slice_str(path), s);
            }
            free(names[k]);
        }
        free(names);
    }
    return rc;
}

enum kl_rc kl_kv_count_plaintext(struct kl_kv *s, uint64_t *ret, struct kl_err *err) {
    scoped_map files = {0};
    if (kl_keyset_status(s->keys).accepts_plaintext) {
        KL_TRY(list_files(s, PLAINTEXT, &(struct kl_map){0}, &files, err));
    }
    *ret = files.count;
    return KL_OK;
}

static bool has_old_table(struct kl_kv *s, const char *family, const struct kl_map *old) {
    const rocksdb_livefiles_t *live = rocksdb_livefiles(s->db);
    bool is_found = false;
    for (int i = 0; !is_found && i < rocksdb_livefiles_count(live); i++) {
        kl_autofree char *path = kl_xprintf("%s/%s", s->path, basename(rocksdb_livefiles_name(live, i)));
        is_found = strcmp(rocksdb_livefiles_column_family_name(live, i), family) == 0 &&
                   kl_map_get(old, kl_slice_str(path)) != NULL;
    }
    rocksdb_livefiles_destroy(live);
    return is_found;
}

/* Compacts the column families that have one of the old files, and replaces the logs. */
static enum kl_rc replace_files(
    struct kl_kv *s, const struct kl_map *old, const _Atomic bool *stop, struct kl_err *err) {
    KL_TRY(kl_kv_check_commit(s, KL_KV__MANIFEST_BYTES, err));
    KL_TRY(kl_kv__flush_all(s, err));
    uint64_t failures = kl_kv__background_errors(s);
    for (int cf = 0; cf < KL_CF_COUNT; cf++) {
        KL_TRY(kl_deadline_check(&(struct kl_deadline){.cancelled = stop}, err));
        if (has_old_table(s, kl_kv__family_name(cf), old)) {
            kl_kv__compact(s, s->cf[cf], KL_SLICE_NONE, KL_SLICE_NONE, true);
        }
        if (kl_kv__background_errors(s) != failures) {
            return kl_fail(err, KL_E_IO, "cannot rewrite the files of the store");
        }
    }
    KL_TRY(kl_kv__renew_logs(s, err)); /* also compacts the default column family */
    return kl_kv__scrub_log(s, stop, err);
}

enum kl_rc kl_kv_rewrite(struct kl_kv *s, const _Atomic bool *stop, struct kl_err *err) {
    /* A file that is created later gets the newest key, so only these unwritten files matter. */
    scoped_map old = {0};
    KL_TRY(list_files(s, PLAINTEXT | OLD_KEY | UNWRITTEN, &(struct kl_map){0}, &old, err));
    for (int round = 0; old.count > 0; round++) {
        if (round == ROUNDS_MAX) {
            return kl_fail(
                err, KL_E_TIMEOUT, "timed out waiting for %s to be released", kl_map_next(&old, &(size_t){0})->key);
        }
        if (round > 0) {
            usleep(POLL_MS * 1000);
        }
        scoped_map before = old;
        old = (struct kl_map){0};
        KL_TRY(replace_files(s, &before, stop, err));
        KL_TRY(list_files(s, PLAINTEXT | OLD_KEY, &before, &old, err));
    }

    KL_TRY(kl_fault_check("encryption.retire", err));
    pthread_mutex_lock(&s->keys_lock);
    enum kl_rc rc = kl_keyset_retire(s->keys, err);
    pthread_mutex_unlock(&s->keys_lock);
    return rc;
}

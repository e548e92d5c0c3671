/* Implements kalamdb-server --unseal, which decrypts one segment, upload or export without a running server. */
#include "admin/backup/keys.h"
#include "admin/backup/verify.h"
#include "crypto/object.h"
#include "modules/users/export/files.h"

#include <errno.h>
#include <stdlib.h>

#define STEP_BYTES ((size_t)1 << 20)

/* Opens a file with the key that its header names. */
static enum kl_rc open_file(
    const char *path, const struct kl_offline_keyring *keyring, struct kl_crypto_reader **ret, struct kl_err *err) {
    char bytes[KL_CRYPTO_HEADER_BYTES];
    struct kl_crypto_reader *raw;
    struct kl_crypto_header header;
    size_t n = 0;
    KL_TRY(kl_crypto_open_file(path, NULL, KL_SLICE_NONE, &raw, err));
    enum kl_rc rc = kl_crypto_read(raw, sizeof(bytes), bytes, &n, err);
    kl_crypto_reader_free(raw);
    KL_TRY(rc);
    if (kl_crypto_header_decode(kl_slice(bytes, n), &header, NULL) != KL_OK || header.form == KL_CRYPTO_LOG) {
        return kl_fail(err, KL_E_INVALID_INPUT, "%s is not an encrypted Parquet file, upload or export", path);
    }

    kl__scoped_keys keys = {0};
    struct kl_crypto_key key;
    KL_TRY(kl__backup_keys_read(&keys, NULL, keyring->master, keyring->path, NULL, err));
    KL_TRY(kl__backup_keys_get(&keys, header.key, &key, err));
    return kl_crypto_open_file(path, &key, kl_slice(bytes, n), ret, err);
}

/* Writes the plaintext, except for the label at the end of an export. */
static enum kl_rc write_plaintext(const struct kl_crypto_reader *r, int fd, struct kl_err *err) {
    char label[KL__EXPORT_LABEL_BYTES + 1] = {0};
    uint64_t size;
    size_t n;
    KL_TRY(kl_crypto_reader_size(r, &size, err));
    uint64_t label_at = size - KL_MIN(size, (uint64_t)KL__EXPORT_LABEL_BYTES);
    KL_TRY(kl_crypto_read_at(r, (struct kl_crypto_range){label_at, KL__EXPORT_LABEL_BYTES}, label, &n, err));
    const char *slash = strchr(label, '/');
    if (label_at > 0 && label[n - 1] == '\0' && slash != NULL &&
        kl__export_parse_name(slash + 1, &(struct kl__export_file){0})) {
        size = label_at;
    }

    kl_autofree char *step = kl_xmalloc(STEP_BYTES);
    __attribute__((cleanup(kl_crypto_writer_deinit))) struct kl_crypto_writer out;
    kl_crypto_writer_init(&out, fd, NULL);
    for (uint64_t at = 0; at < size; at += n) {
        KL_TRY(kl_crypto_read_at(r, (struct kl_crypto_range){at, KL_MIN(size - at, STEP_BYTES)}, step, &n, err));
        if (!kl_crypto_write(&out, kl_slice(step, n))) {
            return kl_fail(err, KL_E_IO, "cannot write the output: %s", strerror(errno));
        }
    }
    return KL_OK;
}

enum kl_rc kl_engine_unseal(const char *path, const struct kl_offline_keyring *keyring, int fd, struct kl_err *err) {
    struct kl_crypto_reader *r = NULL;
    KL_TRY(open_file(path, keyring, &r, err));
    enum kl_rc rc = write_plaintext(r, fd, err);
    kl_crypto_reader_free(r);
    return rc;
}

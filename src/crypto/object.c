#include "crypto/object.h"

#include <errno.h>
#include <fcntl.h>
#include <stdlib.h>
#include <unistd.h>
#include <xxhash.h>

#define STEP_BYTES ((size_t)512 << 10)

uint64_t kl_crypto_object_size(uint64_t plain_size) {
    struct kl_crypto_range all =
        kl_crypto_locate(KL_CRYPTO_OBJECT, plain_size, (struct kl_crypto_range){0, plain_size});
    return all.offset + all.length;
}

enum kl_rc kl_crypto_check_header(struct kl_slice header, struct kl_slice expected, struct kl_err *err) {
    if (!kl_slice_eq(header, expected)) {
        return kl_fail(err, KL_E_CORRUPT, "the encrypted data was modified or replaced with another file");
    }
    return KL_OK;
}

enum kl_crypto_form kl_crypto_file_form(struct kl_slice header) {
    struct kl_crypto_header decoded;
    bool is_table =
        header.len > 0 && kl_crypto_header_decode(header, &decoded, NULL) == KL_OK && decoded.form == KL_CRYPTO_TABLE;
    return is_table ? KL_CRYPTO_TABLE : KL_CRYPTO_OBJECT;
}

enum kl_rc kl_crypto_open_file(const char *path, const struct kl_crypto_key *key, struct kl_slice header,
    struct kl_crypto_reader **ret, struct kl_err *err) {
    struct kl_crypto_reader *r;
    int fd = open(path, O_RDONLY | O_CLOEXEC);
    if (fd < 0) {
        return kl_fail(
            err, errno == ENOENT ? KL_E_NOT_FOUND : KL_E_IO, "cannot open \"%s\": %s", path, strerror(errno));
    }
    KL_TRY(kl_crypto_reader_new(fd, key, kl_crypto_file_form(header), &r, err));
    if (header.len > 0) {
        __attribute__((cleanup(kl_buf_deinit))) struct kl_buf actual = {0};
        kl_crypto_header_encode(kl_crypto_reader_header(r), &actual);
        if (kl_crypto_check_header(kl_buf_view(&actual), header, err) != KL_OK) {
            kl_crypto_reader_free(r);
            return KL_E_CORRUPT;
        }
    }
    *ret = r;
    return KL_OK;
}

static enum kl_rc fail_write(struct kl_err *err) {
    enum kl_rc rc = errno == ENOSPC || errno == EDQUOT ? KL_E_DISK_FULL : KL_E_IO;
    return kl_fail(err, rc, "cannot write a temporary file: %s", strerror(errno));
}

/* Writes the reader's remaining plaintext to `fd`, encrypted unless `key` is NULL. */
static enum kl_rc copy(
    struct kl_crypto_reader *r, int fd, const struct kl_crypto_key *key, enum kl_crypto_form form, struct kl_err *err) {
    kl_autofree char *step = kl_xmalloc(STEP_BYTES);
    __attribute__((cleanup(kl_crypto_writer_deinit))) struct kl_crypto_writer w = {.fd = fd, .encrypts = key != NULL};
    if (key != NULL) {
        kl_encryptor_init(&w.encryptor, key, form, &w.output);
    }
    for (size_t n = STEP_BYTES; n == STEP_BYTES;) {
        KL_TRY(kl_crypto_read(r, STEP_BYTES, step, &n, err));
        if (!kl_crypto_write(&w, kl_slice(step, n))) {
            return fail_write(err);
        }
    }
    return kl_crypto_writer_finish(&w) ? KL_OK : fail_write(err);
}

enum kl_rc kl_crypto_decrypt_to(struct kl_crypto_reader *r, int fd, struct kl_err *err) {
    return copy(r, fd, NULL, KL_CRYPTO_OBJECT, err);
}

/* Reads back a new file to get its header, size and checksum. */
static enum kl_rc describe(int fd, struct kl_crypto_stored *ret, struct kl_err *err) {
    kl_autofree char *step = kl_xmalloc(STEP_BYTES);
    XXH3_state_t *state = XXH3_createState();
    ssize_t n;
    KL_ASSERT(state != NULL);
    XXH3_64bits_reset(state);
    ret->bytes = 0;
    while ((n = TEMP_FAILURE_RETRY(pread(fd, step, STEP_BYTES, (off_t)ret->bytes))) > 0) {
        XXH3_64bits_update(state, step, (size_t)n);
        ret->bytes += (uint64_t)n;
    }
    ret->checksum = XXH3_64bits_digest(state);
    XXH3_freeState(state);
    if (n < 0 || pread(fd, ret->header, sizeof(ret->header), 0) != sizeof(ret->header)) {
        return kl_fail(err, KL_E_IO, "cannot read a temporary file: %s", strerror(errno));
    }
    return KL_OK;
}

/* Writes the reader's plaintext to a new encrypted file. Frees the reader. */
static enum kl_rc encrypt_to(struct kl_crypto_reader *r, const char *to, const struct kl_crypto_key *key,
    enum kl_crypto_form form, struct kl_crypto_stored *ret, struct kl_err *err) {
    int fd = open(to, O_RDWR | O_CREAT | O_EXCL | O_CLOEXEC, 0600);
    enum kl_rc rc = fd < 0 ? fail_write(err) : copy(r, fd, key, form, err);
    kl_crypto_reader_free(r);
    if (fd < 0) {
        return rc;
    }
    if (rc == KL_OK) {
        rc = describe(fd, ret, err);
    }
    if (close(fd) != 0 && rc == KL_OK) {
        rc = fail_write(err);
    }
    if (rc != KL_OK) {
        unlink(to);
    }
    return rc;
}

enum kl_rc kl_crypto_encrypt_file(const char *from, const struct kl_crypto_key *from_key, const char *to,
    const struct kl_crypto_key *to_key, struct kl_crypto_stored *ret, struct kl_err *err) {
    struct kl_crypto_reader *r = NULL;
    KL_TRY(kl_crypto_open_file(from, from_key, KL_SLICE_NONE, &r, err));
    return encrypt_to(r, to, to_key, KL_CRYPTO_OBJECT, ret, err);
}

enum kl_rc kl_crypto_encrypt_table(const char *from, const char *to, const struct kl_crypto_key *key,
    struct kl_crypto_stored *ret, struct kl_err *err) {
    struct kl_crypto_reader *r = NULL;
    KL_TRY(kl_crypto_open_file(from, NULL, KL_SLICE_NONE, &r, err));
    return encrypt_to(r, to, key, KL_CRYPTO_TABLE, ret, err);
}

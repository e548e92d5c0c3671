/* Whole local files of the form KL_CRYPTO_OBJECT or KL_CRYPTO_TABLE. The record that refers to such a file stores its
 * header, with the form, the key id and the salt, so that no other file can take its place. All functions block. */
#ifndef KL_CRYPTO_OBJECT_H
#define KL_CRYPTO_OBJECT_H

#include "crypto/file.h"

/* Returns the size of an encrypted object whose plaintext has this size. */
uint64_t kl_crypto_object_size(uint64_t plain_size);
/* Returns KL_E_CORRUPT unless an object's header is the expected one. */
enum kl_rc kl_crypto_check_header(struct kl_slice header, struct kl_slice expected, struct kl_err *err);
/* Returns the form that a stored header names, or KL_CRYPTO_OBJECT if `header` is empty or invalid. */
enum kl_crypto_form kl_crypto_file_form(struct kl_slice header);
/* Opens a file, which is plaintext if `key` is NULL. Unless `header` is empty, the file must start with it. Returns
 * KL_E_NOT_FOUND if the file does not exist. */
enum kl_rc kl_crypto_open_file(const char *path, const struct kl_crypto_key *key, struct kl_slice header,
    struct kl_crypto_reader **ret, struct kl_err *err);

/* Describes the bytes of an encrypted file, so that copies can be verified without the key. */
struct kl_crypto_stored {
    char header[KL_CRYPTO_HEADER_BYTES];
    uint64_t bytes, checksum; /* size and 64-bit XXH3 */
};
/* Writes the contents of the file `from`, which is plaintext if `from_key` is NULL, to the new file `to`, encrypted
 * with `to_key`. The new file is not synced, and is removed after an error. */
enum kl_rc kl_crypto_encrypt_file(const char *from, const struct kl_crypto_key *from_key, const char *to,
    const struct kl_crypto_key *to_key, struct kl_crypto_stored *ret, struct kl_err *err);
/* Works like kl_crypto_encrypt_file for a plaintext file, with the small chunks of KL_CRYPTO_TABLE. */
enum kl_rc kl_crypto_encrypt_table(const char *from, const char *to, const struct kl_crypto_key *key,
    struct kl_crypto_stored *ret, struct kl_err *err);
/* Writes the reader's remaining plaintext to `fd`. */
enum kl_rc kl_crypto_decrypt_to(struct kl_crypto_reader *r, int fd, struct kl_err *err);

#endif

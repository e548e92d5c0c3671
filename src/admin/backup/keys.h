/* The keys with which a backup or its log is written or read. They come from the store, from a keyring, or from both.
 * A key that either has destroyed is destroyed. Decrypted pages are cached, so a key does not change its state during
 * a job. Each object belongs to one thread, which may block.
 *
 * Encrypted files of records consist of blocks, each with at most KL__BLOCK_BYTES of plaintext under one key:
 *
 *   u32 length, little-endian | object of the form KL_CRYPTO_OBJECT
 *
 * A seal is a sequence of blocks under the database key that holds the SHA-256 of other data. Without it, a dropped or
 * relabeled block would look like an erasure. Its plaintext ends in an HMAC-SHA-256 under the same key, because a user
 * can have any text encrypted with that key by uploading it to a SHARED table. */
#ifndef KL_ADMIN_BACKUP_KEYS_H
#define KL_ADMIN_BACKUP_KEYS_H

#include "auth/user_keys.h"

#define KL__BLOCK_BYTES ((size_t)1 << 20)
#define KL__SHA_BYTES 32
#define kl__scoped_keys __attribute__((cleanup(kl__backup_keys_deinit))) struct kl__backup_keys

struct kl_engine;
struct kl__backup_keys {
    struct kl_user_keys *store; /* borrowed; may be NULL */
    struct kl_map keyring;      /* native page id -> the keyring's decrypted page; owned */
    struct kl_map pages;        /* native page id -> decrypted page that has been used; owned */
    struct kl_map destroyed;    /* set of the encoded ids of the destroyed keys whose blocks were skipped */
};
/* Wipes and frees the pages. */
void kl__backup_keys_deinit(struct kl__backup_keys *k);
/* Adds the pages of a keyring, which it does not modify. `e` may be NULL if the location is a path. */
enum kl_rc kl__backup_keys_read(struct kl__backup_keys *k, struct kl_engine *e, const struct kl_master_key *master,
    const char *location, const _Atomic bool *stop, struct kl_err *err);
/* Gets a key. Returns KL_E_NOT_FOUND if it was destroyed, and KL_E_EXEC if its page is missing. */
enum kl_rc kl__backup_keys_get(
    struct kl__backup_keys *k, struct kl_crypto_key_id id, struct kl_crypto_key *ret, struct kl_err *err);
/* Sets the error for a missing page, and returns KL_E_EXEC. */
enum kl_rc kl__backup_fail_page(uint64_t page, struct kl_err *err);

/* Reads a key id of KL_KEY_ID_BYTES bytes. */
struct kl_crypto_key_id kl__key_id_read(struct kl_reader *r);
/* Encodes a key id in `out`, and returns it. */
struct kl_slice kl__key_id_encode(struct kl_crypto_key_id id, char out[KL_KEY_ID_BYTES + 1]);

/* Appends as many blocks as the plaintext needs. The caller checks out->failed. */
void kl__blocks_encode(const struct kl_crypto_key *key, struct kl_slice plain, struct kl_buf *out);
/* Appends the plaintext of a block's object, or nothing if its key was destroyed. */
enum kl_rc kl__block_decrypt(struct kl__backup_keys *k, struct kl_slice object, struct kl_buf *out, struct kl_err *err);
/* Appends the HMAC to `text`, and the resulting seal to `out`. The caller checks out->failed. */
void kl__seal_encode(const struct kl_crypto_key *key, struct kl_buf *text, struct kl_buf *out);
/* Reads the text of a seal into an empty buffer. Returns false if the seal is not authentic. */
bool kl__seal_decode(const struct kl_crypto_key *key, struct kl_slice seal, struct kl_buf *out);

#endif

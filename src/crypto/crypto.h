/* The format of encrypted files and objects. It is Tink's AES-GCM-HKDF Streaming AEAD with 32-byte keys and SHA-256
 * (https://developers.google.com/tink/streaming-aead/aes_gcm_hkdf_streaming), after 16 bytes that identify the key:
 *
 *   "KLS1" | u8 form | u8 0 | u16 slot | u64 page     big-endian; Tink's associated data
 *   u8 40 | 32 bytes salt | 7 bytes nonce prefix      random; the object's key is HKDF(key, salt, the 16 bytes)
 *   chunks that end in a tag of 16 bytes              nonce: prefix | u32 number, big-endian | u8 1 for the last chunk
 *
 * The size of a chunk includes its tag, and the first chunk is 40 bytes shorter than the others. A log has frames
 * instead of chunks, and none of them is marked as the last:
 *
 *   u32 length | u32 ~length | ciphertext | tag       little-endian; the length excludes the tag
 *
 * A salt and a number must never be used for two plaintexts. An encrypted file is therefore never modified or reopened
 * for appending, and a failed write may be retried only with the same ciphertext.
 *
 * No function returns a byte whose tag was not verified. KL_E_CORRUPT reports modified or truncated data or a wrong
 * key; the caller adds the object's name. Threads may share an argument that is const. */
#ifndef KL_CRYPTO_H
#define KL_CRYPTO_H

#include "base/base.h"

#define KL_CRYPTO_MAGIC KL_S("KLS1")
#define KL_CRYPTO_KEY_BYTES 32
#define KL_CRYPTO_SALT_BYTES 32
#define KL_CRYPTO_HEADER_BYTES 56
#define KL_CRYPTO_TAG_BYTES 16

/* Identifies a key. A key that is not part of a page has slot 0, and its own id in `page`. */
struct kl_crypto_key_id {
    uint64_t page;
    uint16_t slot;
};
struct kl_crypto_key {
    struct kl_crypto_key_id id;
    uint8_t bytes[KL_CRYPTO_KEY_BYTES];
};
/* Generates a key that has a random, nonzero id. */
void kl_crypto_key_generate(struct kl_crypto_key *ret);

/* Wipes and frees a buffer. */
void kl_secret_deinit(struct kl_buf *b);
/* Declares a struct kl_buf that is wiped and freed when it goes out of scope. */
#define kl_secret __attribute__((cleanup(kl_secret_deinit)))

enum kl_crypto_form {
    KL_CRYPTO_TABLE = 1,  /* chunks of 4 KiB, for random access */
    KL_CRYPTO_LOG = 2,    /* frames */
    KL_CRYPTO_OBJECT = 3, /* chunks of 64 KiB */
};
struct kl_crypto_header {
    enum kl_crypto_form form;
    struct kl_crypto_key_id key;
    uint8_t salt[KL_CRYPTO_SALT_BYTES]; /* also identifies the object */
    uint8_t nonce_prefix[7];
};
/* Appends KL_CRYPTO_HEADER_BYTES bytes. */
void kl_crypto_header_encode(const struct kl_crypto_header *header, struct kl_buf *out);
/* Decodes the header at the start of `bytes`. Its fields are authentic only once a chunk has been decrypted. */
enum kl_rc kl_crypto_header_decode(struct kl_slice bytes, struct kl_crypto_header *ret, struct kl_err *err);

/* The header and the derived key of one object. */
struct kl_cipher {
    struct kl_crypto_header header;
    uint8_t key[KL_CRYPTO_KEY_BYTES];
};
/* Starts a new object, with a random salt. */
void kl_cipher_create(struct kl_cipher *c, const struct kl_crypto_key *key, enum kl_crypto_form form);
/* Opens the object that starts with `header`. Fails if it names another key or form. */
enum kl_rc kl_cipher_open(struct kl_cipher *c, const struct kl_crypto_key *key, enum kl_crypto_form form,
    struct kl_slice header, struct kl_err *err);
/* Wipes the derived key. */
void kl_cipher_deinit(struct kl_cipher *c);

/* ---- logs ---- */

#define KL_CRYPTO_FRAME_PREFIX_BYTES 8
#define KL_CRYPTO_FRAME_OVERHEAD (KL_CRYPTO_FRAME_PREFIX_BYTES + KL_CRYPTO_TAG_BYTES)
#define KL_CRYPTO_FRAME_MAX ((size_t)1025 << 20) /* bytes of plaintext */
/* Appends a frame. Frames are numbered from 0. Sets out->failed if the plaintext or the number is too large. */
void kl_cipher_encrypt_frame(const struct kl_cipher *c, uint64_t number, struct kl_slice plain, struct kl_buf *out);
/* Gets the whole size of the frame at the start of `bytes`. Returns KL_E_END if its prefix is incomplete. */
enum kl_rc kl_crypto_frame_size(struct kl_slice bytes, size_t *ret_bytes, struct kl_err *err);
/* Appends the plaintext of the frame at the start of *bytes, and advances *bytes past it. Returns KL_E_END if the frame
 * is incomplete, and KL_E_TOO_LARGE if `out` is full. */
enum kl_rc kl_cipher_decrypt_frame(
    const struct kl_cipher *c, uint64_t number, struct kl_slice *bytes, struct kl_buf *out, struct kl_err *err);

/* ---- writing chunks; the functions append ciphertext to `out`, which the caller checks and may drain ---- */

struct kl_encryptor {
    struct kl_cipher cipher;
    uint64_t number;       /* index of the pending chunk */
    struct kl_buf pending; /* plaintext of the chunk that may be the last */
};
/* Starts an object, and appends its header. */
void kl_encryptor_init(
    struct kl_encryptor *e, const struct kl_crypto_key *key, enum kl_crypto_form form, struct kl_buf *out);
/* Adds plaintext, and appends the chunks that it completes, or one frame of a log. */
void kl_encryptor_write(struct kl_encryptor *e, struct kl_slice plain, struct kl_buf *out);
/* Appends the last chunk of an object that is not a log. Nothing may be written afterward. */
void kl_encryptor_finish(struct kl_encryptor *e, struct kl_buf *out);
/* Frees the encryptor. Accepts a zeroed one. */
void kl_encryptor_deinit(struct kl_encryptor *e);

/* ---- reading chunks ---- */

struct kl_crypto_range {
    uint64_t offset, length; /* in bytes */
};
/* Computes the size of the plaintext from that of an encrypted object. Fails if no object can have that size. The
 * result is authentic only once the last chunk has been decrypted. */
enum kl_rc kl_crypto_plain_size(enum kl_crypto_form form, uint64_t size, uint64_t *ret_size, struct kl_err *err);
/* Returns the part of an encrypted object that holds a range of its plaintext, whose whole size is `plain_size`. The
 * result has at least one chunk, so that reading an empty object also verifies it. */
struct kl_crypto_range kl_crypto_locate(enum kl_crypto_form form, uint64_t plain_size, struct kl_crypto_range range);
/* Writes a range of the plaintext to `out`. `chunks` is the part that kl_crypto_locate returns. */
enum kl_rc kl_cipher_decrypt_range(const struct kl_cipher *c, uint64_t plain_size, struct kl_crypto_range range,
    struct kl_slice chunks, char *out, struct kl_err *err);

/* ---- whole objects in memory, of the form KL_CRYPTO_OBJECT ---- */

/* Appends the encrypted object. */
void kl_encrypt(const struct kl_crypto_key *key, struct kl_slice plain, struct kl_buf *out);
/* Appends the plaintext. Returns KL_E_TOO_LARGE if `out` is full. */
enum kl_rc kl_decrypt(const struct kl_crypto_key *key, struct kl_slice object, struct kl_buf *out, struct kl_err *err);

#endif

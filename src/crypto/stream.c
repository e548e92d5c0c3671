/* The primitives come from OpenSSL. Its calls fail only if memory runs out or the library lacks an algorithm, and the
 * process then aborts, as it does in kl_xmalloc. */
#include "crypto/crypto.h"

#include <endian.h>
#include <inttypes.h>
#include <openssl/core_names.h>
#include <openssl/evp.h>
#include <openssl/kdf.h>
#include <pthread.h>

#define LABEL_BYTES 16 /* the part of the header that precedes Tink's */
#define TINK_HEADER_BYTES 40
#define TAG_BYTES KL_CRYPTO_TAG_BYTES

static EVP_CIPHER *aes_gcm;
static EVP_KDF *hkdf;

static void fetch_algorithms(void) {
    aes_gcm = EVP_CIPHER_fetch(NULL, "AES-256-GCM", NULL);
    hkdf = EVP_KDF_fetch(NULL, "HKDF", NULL);
    KL_ASSERT(aes_gcm != NULL && hkdf != NULL);
}

static enum kl_rc fail_modified(struct kl_err *err) {
    return kl_fail(err, KL_E_CORRUPT, "the encrypted data was modified or truncated");
}

/* ---- keys and headers ---- */

void kl_crypto_key_generate(struct kl_crypto_key *ret) {
    *ret = (struct kl_crypto_key){0};
    kl_random_bytes(ret->bytes, sizeof(ret->bytes));
    while (ret->id.page == 0) {
        kl_random_bytes(&ret->id.page, sizeof(ret->id.page));
    }
}

void kl_secret_deinit(struct kl_buf *b) {
    if (b->data != NULL) {
        explicit_bzero(b->data, b->cap);
    }
    kl_buf_deinit(b);
}

void kl_crypto_header_encode(const struct kl_crypto_header *header, struct kl_buf *out) {
    kl_buf_slice(out, KL_CRYPTO_MAGIC);
    kl_buf_u8(out, (uint8_t)header->form);
    kl_buf_u8(out, 0);
    kl_buf_be16(out, header->key.slot);
    kl_buf_be64(out, header->key.page);
    kl_buf_u8(out, TINK_HEADER_BYTES);
    kl_buf_append(out, header->salt, sizeof(header->salt));
    kl_buf_append(out, header->nonce_prefix, sizeof(header->nonce_prefix));
}

enum kl_rc kl_crypto_header_decode(struct kl_slice bytes, struct kl_crypto_header *ret, struct kl_err *err) {
    if (!kl_slice_starts_with(bytes, KL_CRYPTO_MAGIC)) {
        return kl_fail(err, KL_E_CORRUPT, "the data is not encrypted");
    }
    struct kl_reader r;
    kl_reader_init(&r, kl_slice_from(bytes, KL_CRYPTO_MAGIC.len));
    uint8_t form = kl_read_u8(&r), reserved = kl_read_u8(&r);
    uint16_t slot = kl_read_be16(&r);
    uint64_t page = kl_read_be64(&r);
    if (bytes.len < KL_CRYPTO_HEADER_BYTES || form < KL_CRYPTO_TABLE || form > KL_CRYPTO_OBJECT || reserved != 0 ||
        kl_read_u8(&r) != TINK_HEADER_BYTES) {
        return fail_modified(err);
    }
    *ret = (struct kl_crypto_header){.form = form, .key = {page, slot}};
    memcpy(ret->salt, r.ptr, sizeof(ret->salt));
    memcpy(ret->nonce_prefix, r.ptr + sizeof(ret->salt), sizeof(ret->nonce_prefix));
    return KL_OK;
}

/* Computes c->key from c->header. */
static void derive_key(struct kl_cipher *c, const struct kl_crypto_key *key) {
    static pthread_once_t once = PTHREAD_ONCE_INIT;
    pthread_once(&once, fetch_algorithms);

    char storage[KL_CRYPTO_HEADER_BYTES + 1], digest[] = "SHA256";
    struct kl_buf header = kl_buf_on(storage, sizeof(storage));
    struct kl_crypto_key secret = *key;
    kl_crypto_header_encode(&c->header, &header);
    const OSSL_PARAM params[] = {OSSL_PARAM_construct_utf8_string(OSSL_KDF_PARAM_DIGEST, digest, 0),
        OSSL_PARAM_construct_octet_string(OSSL_KDF_PARAM_KEY, secret.bytes, sizeof(secret.bytes)),
        OSSL_PARAM_construct_octet_string(OSSL_KDF_PARAM_SALT, c->header.salt, sizeof(c->header.salt)),
        OSSL_PARAM_construct_octet_string(OSSL_KDF_PARAM_INFO, header.data, LABEL_BYTES), OSSL_PARAM_END};
    EVP_KDF_CTX *ctx = EVP_KDF_CTX_new(hkdf);
    bool ok = ctx != NULL && EVP_KDF_derive(ctx, c->key, sizeof(c->key), params) == 1;
    KL_ASSERT(ok);
    EVP_KDF_CTX_free(ctx);
    explicit_bzero(&secret, sizeof(secret));
}

void kl_cipher_create(struct kl_cipher *c, const struct kl_crypto_key *key, enum kl_crypto_form form) {
    c->header = (struct kl_crypto_header){.form = form, .key = key->id};
    kl_random_bytes(c->header.salt, sizeof(c->header.salt));
    kl_random_bytes(c->header.nonce_prefix, sizeof(c->header.nonce_prefix));
    derive_key(c, key);
}

enum kl_rc kl_cipher_open(struct kl_cipher *c, const struct kl_crypto_key *key, enum kl_crypto_form form,
    struct kl_slice header, struct kl_err *err) {
    KL_TRY(kl_crypto_header_decode(header, &c->header, err));
    struct kl_crypto_key_id found = c->header.key;
    if (found.page != key->id.page || found.slot != key->id.slot) {
        return kl_fail(err, KL_E_CORRUPT,
            "the data is encrypted with key %016" PRIx64 "/%u instead of %016" PRIx64 "/%u", found.page, found.slot,
            key->id.page, key->id.slot);
    }
    if (c->header.form != form) {
        return fail_modified(err);
    }
    derive_key(c, key);
    return KL_OK;
}

void kl_cipher_deinit(struct kl_cipher *c) { explicit_bzero(c->key, sizeof(c->key)); }

/* ---- one chunk ---- */

/* Returns a context for one chunk or frame. The caller frees it. */
static EVP_CIPHER_CTX *start_chunk(const struct kl_cipher *c, uint32_t number, bool is_last, bool encrypts) {
    uint8_t nonce[12] = {[11] = is_last};
    memcpy(nonce, c->header.nonce_prefix, sizeof(c->header.nonce_prefix));
    memcpy(nonce + sizeof(c->header.nonce_prefix), &(uint32_t){htobe32(number)}, sizeof(number));
    EVP_CIPHER_CTX *ctx = EVP_CIPHER_CTX_new();
    bool ok = ctx != NULL && EVP_CipherInit_ex2(ctx, aes_gcm, c->key, nonce, encrypts, NULL) == 1;
    KL_ASSERT(ok);
    return ctx;
}

static void transform(EVP_CIPHER_CTX *ctx, struct kl_slice in, char *out) {
    bool ok =
        in.len == 0 || EVP_CipherUpdate(ctx, (uint8_t *)out, &(int){0}, (const uint8_t *)in.ptr, (int)in.len) == 1;
    KL_ASSERT(ok);
}

static void encrypt_chunk(
    const struct kl_cipher *c, uint64_t number, bool is_last, struct kl_slice plain, struct kl_buf *out) {
    out->failed |= number > UINT32_MAX || plain.len > KL_CRYPTO_FRAME_MAX;
    if (out->failed || !kl_buf_reserve(out, plain.len + TAG_BYTES)) {
        return;
    }
    uint8_t *tag = (uint8_t *)out->data + out->len + plain.len;
    EVP_CIPHER_CTX *ctx = start_chunk(c, (uint32_t)number, is_last, true);
    transform(ctx, plain, out->data + out->len);
    bool ok = EVP_CipherFinal_ex(ctx, tag, &(int){0}) == 1 &&
              EVP_CIPHER_CTX_ctrl(ctx, EVP_CTRL_GCM_GET_TAG, TAG_BYTES, tag) == 1;
    KL_ASSERT(ok);
    EVP_CIPHER_CTX_free(ctx);
    out->len += plain.len + TAG_BYTES;
}

/* Authenticates ciphertext whose plaintext is not needed. */
static void skip(EVP_CIPHER_CTX *ctx, struct kl_slice in) {
    char unused[4096];
    for (size_t at = 0; at < in.len; at += sizeof(unused)) {
        transform(ctx, kl_slice_head(kl_slice_from(in, at), sizeof(unused)), unused);
    }
}

/* Writes a part of a chunk's plaintext to `out`. If the tag is wrong, wipes that part and returns false. */
static bool decrypt_chunk(const struct kl_cipher *c, uint64_t number, bool is_last, struct kl_slice chunk,
    struct kl_crypto_range part, char *out) {
    uint8_t tag[TAG_BYTES];
    chunk.len -= TAG_BYTES;
    memcpy(tag, chunk.ptr + chunk.len, TAG_BYTES);
    EVP_CIPHER_CTX *ctx = start_chunk(c, (uint32_t)number, is_last, false);
    skip(ctx, kl_slice_head(chunk, part.offset));
    transform(ctx, kl_slice(chunk.ptr + part.offset, part.length), out);
    skip(ctx, kl_slice_from(chunk, part.offset + part.length));
    bool ok = number <= UINT32_MAX && EVP_CIPHER_CTX_ctrl(ctx, EVP_CTRL_GCM_SET_TAG, TAG_BYTES, tag) == 1 &&
              EVP_CipherFinal_ex(ctx, tag, &(int){0}) == 1;
    EVP_CIPHER_CTX_free(ctx);
    if (!ok) {
        explicit_bzero(out, part.length);
    }
    return ok;
}

/* ---- logs ---- */

void kl_cipher_encrypt_frame(const struct kl_cipher *c, uint64_t number, struct kl_slice plain, struct kl_buf *out) {
    KL_ASSERT(c->header.form == KL_CRYPTO_LOG);
    kl_buf_le32(out, (uint32_t)plain.len);
    kl_buf_le32(out, ~(uint32_t)plain.len);
    encrypt_chunk(c, number, false, plain, out);
}

enum kl_rc kl_crypto_frame_size(struct kl_slice bytes, size_t *ret_bytes, struct kl_err *err) {
    if (bytes.len < KL_CRYPTO_FRAME_PREFIX_BYTES) {
        return KL_E_END;
    }
    struct kl_reader r;
    kl_reader_init(&r, bytes);
    uint32_t length = kl_read_le32(&r);
    if (kl_read_le32(&r) != ~length || length > KL_CRYPTO_FRAME_MAX) {
        return fail_modified(err);
    }
    *ret_bytes = length + KL_CRYPTO_FRAME_OVERHEAD;
    return KL_OK;
}

enum kl_rc kl_cipher_decrypt_frame(
    const struct kl_cipher *c, uint64_t number, struct kl_slice *bytes, struct kl_buf *out, struct kl_err *err) {
    size_t size = 0;
    KL_TRY(kl_crypto_frame_size(*bytes, &size, err));
    if (bytes->len < size) {
        return KL_E_END;
    }
    const struct kl_crypto_range all = {0, size - KL_CRYPTO_FRAME_OVERHEAD};
    KL_TRY_ALLOC(kl_buf_reserve(out, KL_MAX(all.length, 1)), err);
    struct kl_slice chunk = kl_slice_from(kl_slice_head(*bytes, size), KL_CRYPTO_FRAME_PREFIX_BYTES);
    if (!decrypt_chunk(c, number, false, chunk, all, out->data + out->len)) {
        return fail_modified(err);
    }
    out->len += all.length;
    *bytes = kl_slice_from(*bytes, size);
    return KL_OK;
}

/* ---- the positions of chunks ---- */

static uint64_t chunk_bytes(enum kl_crypto_form form) {
    KL_ASSERT(form != KL_CRYPTO_LOG);
    return form == KL_CRYPTO_TABLE ? 4 << 10 : 64 << 10;
}

/* Returns the offset in the plaintext at which a chunk starts. */
static uint64_t chunk_start(enum kl_crypto_form form, uint64_t number) {
    return number == 0 ? 0 : number * (chunk_bytes(form) - TAG_BYTES) - TINK_HEADER_BYTES;
}

/* Returns the number of the chunk that holds the plaintext just before `end`, or 0 if `end` is 0. */
static uint64_t chunk_before(enum kl_crypto_form form, uint64_t end) {
    return (end + TINK_HEADER_BYTES - 1) / (chunk_bytes(form) - TAG_BYTES);
}

static uint64_t first_chunk(enum kl_crypto_form form, struct kl_crypto_range range) {
    return chunk_before(form, range.offset + (range.length > 0));
}

enum kl_rc kl_crypto_plain_size(enum kl_crypto_form form, uint64_t size, uint64_t *ret_size, struct kl_err *err) {
    if (size < KL_CRYPTO_HEADER_BYTES + TAG_BYTES) {
        return fail_modified(err);
    }
    uint64_t last = (size - LABEL_BYTES - 1) / chunk_bytes(form);
    uint64_t plain_size = size - KL_CRYPTO_HEADER_BYTES - (last + 1) * TAG_BYTES;
    if (chunk_before(form, plain_size) != last) {
        return fail_modified(err);
    }
    *ret_size = plain_size;
    return KL_OK;
}

struct kl_crypto_range kl_crypto_locate(enum kl_crypto_form form, uint64_t plain_size, struct kl_crypto_range range) {
    KL_ASSERT(range.offset <= plain_size && range.length <= plain_size - range.offset);
    uint64_t first = first_chunk(form, range), next = chunk_before(form, range.offset + range.length) + 1;
    uint64_t start = chunk_start(form, first) + first * TAG_BYTES;
    uint64_t end = KL_MIN(chunk_start(form, next), plain_size) + next * TAG_BYTES;
    return (struct kl_crypto_range){KL_CRYPTO_HEADER_BYTES + start, end - start};
}

enum kl_rc kl_cipher_decrypt_range(const struct kl_cipher *c, uint64_t plain_size, struct kl_crypto_range range,
    struct kl_slice chunks, char *out, struct kl_err *err) {
    enum kl_crypto_form form = c->header.form;
    if (chunks.len != kl_crypto_locate(form, plain_size, range).length) {
        return fail_modified(err);
    }
    for (uint64_t number = first_chunk(form, range); chunks.len > 0; number++) {
        uint64_t start = chunk_start(form, number), end = KL_MIN(chunk_start(form, number + 1), plain_size);
        uint64_t from = KL_MAX(start, range.offset), to = KL_MIN(end, range.offset + range.length);
        struct kl_slice chunk = kl_slice_head(chunks, end - start + TAG_BYTES);
        const struct kl_crypto_range part = {from - start, to - from};
        if (!decrypt_chunk(c, number, end == plain_size, chunk, part, out + (from - range.offset))) {
            return fail_modified(err);
        }
        chunks = kl_slice_from(chunks, chunk.len);
    }
    return KL_OK;
}

/* ---- writing chunks ---- */

void kl_encryptor_init(
    struct kl_encryptor *e, const struct kl_crypto_key *key, enum kl_crypto_form form, struct kl_buf *out) {
    *e = (struct kl_encryptor){0};
    kl_cipher_create(&e->cipher, key, form);
    kl_crypto_header_encode(&e->cipher.header, out);
}

static void encrypt_pending(struct kl_encryptor *e, bool is_last, struct kl_buf *out) {
    encrypt_chunk(&e->cipher, e->number++, is_last, kl_buf_view(&e->pending), out);
    kl_buf_clear(&e->pending);
}

void kl_encryptor_write(struct kl_encryptor *e, struct kl_slice plain, struct kl_buf *out) {
    enum kl_crypto_form form = e->cipher.header.form;
    if (form == KL_CRYPTO_LOG) {
        kl_cipher_encrypt_frame(&e->cipher, e->number++, plain, out);
        return;
    }
    while (plain.len > 0 && !out->failed) {
        size_t space = chunk_start(form, e->number + 1) - chunk_start(form, e->number) - e->pending.len;
        struct kl_slice part = kl_slice_head(plain, space);
        kl_buf_slice(&e->pending, part);
        out->failed |= e->pending.failed;
        plain = kl_slice_from(plain, part.len);
        if (plain.len > 0) {
            encrypt_pending(e, false, out);
        }
    }
}

void kl_encryptor_finish(struct kl_encryptor *e, struct kl_buf *out) { encrypt_pending(e, true, out); }

void kl_encryptor_deinit(struct kl_encryptor *e) {
    kl_secret_deinit(&e->pending);
    kl_cipher_deinit(&e->cipher);
}

/* ---- whole objects ---- */

void kl_encrypt(const struct kl_crypto_key *key, struct kl_slice plain, struct kl_buf *out) {
    struct kl_encryptor e;
    kl_encryptor_init(&e, key, KL_CRYPTO_OBJECT, out);
    kl_encryptor_write(&e, plain, out);
    kl_encryptor_finish(&e, out);
    kl_encryptor_deinit(&e);
}

enum kl_rc kl_decrypt(const struct kl_crypto_key *key, struct kl_slice object, struct kl_buf *out, struct kl_err *err) {
    __attribute__((cleanup(kl_cipher_deinit))) struct kl_cipher c = {0};
    uint64_t size = 0;
    KL_TRY(kl_cipher_open(&c, key, KL_CRYPTO_OBJECT, object, err));
    KL_TRY(kl_crypto_plain_size(KL_CRYPTO_OBJECT, object.len, &size, err));
    KL_TRY_ALLOC(kl_buf_reserve(out, KL_MAX(size, 1)), err);
    KL_TRY(kl_cipher_decrypt_range(&c, size, (struct kl_crypto_range){0, size},
        kl_slice_from(object, KL_CRYPTO_HEADER_BYTES), out->data + out->len, err));
    out->len += size;
    return KL_OK;
}

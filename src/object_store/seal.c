/* Encryption of stored credentials. The format is {"sealed":"…"}, where the string is the base64 of:
 *
 *   byte 0      version (1)
 *   1..12       random nonce
 *   13..28      authentication tag
 *   29..        the credentials, encrypted with AES-256-GCM
 *
 * The key is the HMAC-SHA-256 of a fixed label, keyed with the configured secret. The storage id is authenticated as
 * associated data, so the credentials of one storage cannot be used for another. The functions can be called from any
 * thread. */
#include "base/json.h"
#include "crypto/hmac.h"
#include "object_store/internal.h"

#include <openssl/evp.h>

#define LABEL "kalamdb storage credentials 1"
#define VERSION 1
#define KEY_BYTES 32
#define NONCE_BYTES 12
#define TAG_BYTES 16
#define HEAD_BYTES (1 + NONCE_BYTES + TAG_BYTES)
#define CREDENTIALS_MAX (1 << 20)

static EVP_CIPHER_CTX *start_cipher(struct kl_slice secret, const char *id, const uint8_t *nonce, bool encrypt) {
    uint8_t key[KEY_BYTES];
    int ignored;
    kl_hmac_sha256(secret, KL_S(LABEL), key);
    EVP_CIPHER_CTX *c = EVP_CIPHER_CTX_new();
    bool ok = c && EVP_CipherInit_ex(c, EVP_aes_256_gcm(), NULL, key, nonce, encrypt) == 1 &&
              EVP_CipherUpdate(c, NULL, &ignored, (const uint8_t *)id, (int)strlen(id)) == 1;
    OPENSSL_cleanse(key, sizeof key);
    if (!ok) {
        EVP_CIPHER_CTX_free(c);
    }
    return ok ? c : NULL;
}

enum kl_rc kl_object_store_seal(struct kl_slice secret, const char *id, const char *credentials, struct kl_arena *arena,
    const char **ret, struct kl_err *err) {
    size_t len = strlen(credentials);
    int n = 0, end = 0;
    struct kl_buf out = {0};
    if (len > CREDENTIALS_MAX) {
        return kl_fail(err, KL_E_TOO_LARGE, "the credentials are too long");
    }
    uint8_t *text = kl_xmalloc(HEAD_BYTES + len), *tag = text + 1 + NONCE_BYTES;
    text[0] = VERSION;
    kl_random_bytes(text + 1, NONCE_BYTES);
    EVP_CIPHER_CTX *c = start_cipher(secret, id, text + 1, true);
    bool ok = c && EVP_CipherUpdate(c, text + HEAD_BYTES, &n, (const uint8_t *)credentials, (int)len) == 1 &&
              EVP_CipherFinal_ex(c, text + HEAD_BYTES + n, &end) == 1 &&
              EVP_CIPHER_CTX_ctrl(c, EVP_CTRL_GCM_GET_TAG, TAG_BYTES, tag) == 1;
    kl_buf_puts(&out, "{\"sealed\":\"");
    kl_base64_encode(&out, kl_slice(text, HEAD_BYTES + len), false);
    kl_buf_puts(&out, "\"}");
    const char *sealed = ok && !out.failed ? kl_arena_dup(arena, kl_buf_view(&out)).ptr : NULL;
    EVP_CIPHER_CTX_free(c);
    free(text);
    kl_buf_deinit(&out);
    if (!sealed) {
        return kl_fail(err, ok ? KL_E_NOMEM : KL_E_INTERNAL, "cannot encrypt the credentials");
    }
    *ret = sealed;
    return KL_OK;
}

/* Decrypts credentials into the arena. Returns NULL if the data is invalid, the secret or id is wrong, or the arena is
 * full. */
static const char *decrypt(struct kl_slice secret, const char *id, struct kl_slice sealed, struct kl_arena *arena) {
    const uint8_t *p = (const uint8_t *)sealed.ptr;
    uint8_t tag[TAG_BYTES];
    int n = 0, end = 0;
    if (sealed.len < HEAD_BYTES || p[0] != VERSION) {
        return NULL;
    }
    size_t len = sealed.len - HEAD_BYTES;
    uint8_t *out = kl_arena_calloc(arena, len + 1, 1);
    EVP_CIPHER_CTX *c = out ? start_cipher(secret, id, p + 1, false) : NULL;
    memcpy(tag, p + 1 + NONCE_BYTES, TAG_BYTES);
    bool ok = c && EVP_CipherUpdate(c, out, &n, p + HEAD_BYTES, (int)len) == 1 &&
              EVP_CIPHER_CTX_ctrl(c, EVP_CTRL_GCM_SET_TAG, TAG_BYTES, tag) == 1 &&
              EVP_CipherFinal_ex(c, out + n, &end) == 1;
    EVP_CIPHER_CTX_free(c);
    return ok ? (const char *)out : NULL;
}

enum kl_rc kl_object_store_unseal(struct kl_slice secret, const char *id, const char *sealed, struct kl_arena *arena,
    const char **ret, struct kl_err *err) {
    struct kl_buf raw = {0};
    struct kl_slice text = kl_json_text(kl_slice_str(sealed), "sealed", arena);
    const char *clear =
        text.ptr && kl_base64_decode(&raw, text, false) ? decrypt(secret, id, kl_buf_view(&raw), arena) : NULL;
    kl_buf_deinit(&raw);
    if (!clear) {
        return kl_fail(err, KL_E_INVALID_CREDENTIALS,
            "the credentials of storage \"%s\" were not encrypted with the current storage.credentials_secret", id);
    }
    *ret = clear;
    return KL_OK;
}

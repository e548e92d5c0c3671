/* SCRAM-SHA-256 verifiers (RFC 5802, RFC 7677), which PostgreSQL clients use to log in.
 *
 * The verifier is appended to the bcrypt hash in the user's password_hash, so the two are always copied together:
 *
 *     $2b$12$<53 characters> " scram:4096:" base64(salt 16 | StoredKey 32 | ServerKey 32)
 *
 * The verifier is computed from the password after SASLprep (RFC 4013), as in PostgreSQL and its clients. */
#include "auth/internal.h"
#include "crypto/hmac.h"
#include "crypto/sha256.h"

#include <openssl/crypto.h>
#include <openssl/evp.h>

#define MARK " scram:4096:"
static_assert(
    KL_SCRAM_ITERATIONS == 4096 && sizeof(struct kl_scram) == 80, "the stored format depends on these values");

static void hmac(const uint8_t key[32], struct kl_slice text, uint8_t ret[32]) {
    kl_hmac_sha256(kl_slice(key, 32), text, ret);
}

/* Computes the verifier's StoredKey and ServerKey from its salt and the password. */
static void derive_keys(struct kl_scram *v, struct kl_slice password) {
    char buffer[KL_PASSWORD_PREPARED_MAX];
    uint8_t salted[32], client_key[32];
    password = kl_auth__prepare_password(password, buffer);
    KL_MUST(PKCS5_PBKDF2_HMAC(password.ptr ? password.ptr : "", (int)password.len, v->salt, sizeof v->salt,
                KL_SCRAM_ITERATIONS, kl_sha256_algorithm(), sizeof salted, salted) == 1);
    hmac(salted, KL_S("Client Key"), client_key);
    kl_sha256(kl_slice(client_key, sizeof client_key), v->stored_key);
    hmac(salted, KL_S("Server Key"), v->server_key);
    OPENSSL_cleanse(buffer, sizeof buffer);
    OPENSSL_cleanse(salted, sizeof salted);
    OPENSSL_cleanse(client_key, sizeof client_key);
}

bool kl_auth__scram_matches(const struct kl_scram *v, struct kl_slice password) {
    struct kl_scram derived = *v;
    derive_keys(&derived, password);
    return CRYPTO_memcmp(&derived, v, sizeof derived) == 0;
}

bool kl_scram_is_outdated(struct kl_slice hash, struct kl_slice password) {
    struct kl_scram stored;
    return kl_scram_of(hash, &stored) && !kl_auth__scram_matches(&stored, password);
}

void kl_scram_add(struct kl_slice password, char hash[KL_PASSWORD_HASH_MAX]) {
    struct kl_scram v;
    kl_random_bytes(v.salt, sizeof v.salt);
    derive_keys(&v, password);
    struct kl_buf out = kl_buf_on(hash, KL_PASSWORD_HASH_MAX);
    out.len = strlen(hash);
    kl_buf_puts(&out, MARK);
    kl_base64_encode(&out, kl_slice(&v, sizeof v), false);
    KL_ASSERT(!out.failed);
    hash[out.len] = '\0';
}

bool kl_scram_of(struct kl_slice hash, struct kl_scram *ret) {
    const char *at = hash.len > 0 ? memmem(hash.ptr, hash.len, MARK, strlen(MARK)) : NULL;
    char buffer[KL_PASSWORD_HASH_MAX];
    struct kl_buf raw = kl_buf_on(buffer, sizeof buffer);
    if (at == NULL || !kl_base64_decode(&raw, kl_slice_from(hash, (size_t)(at - hash.ptr) + strlen(MARK)), false) ||
        raw.len != sizeof *ret) {
        return false;
    }
    memcpy(ret, buffer, sizeof *ret);
    return true;
}

void kl_scram_mock(struct kl_tokens *t, struct kl_slice user, struct kl_scram *ret) {
    uint8_t key[32], previous[32], salt[32];
    kl_tokens_derive(t, "scram salts of unknown users", key, previous);
    hmac(key, user, salt);
    kl_random_bytes(ret, sizeof *ret);
    memcpy(ret->salt, salt, sizeof ret->salt);
}

bool kl_scram_verify(
    const struct kl_scram *v, struct kl_slice exchange, const uint8_t proof[32], uint8_t ret_signature[32]) {
    uint8_t client_key[32], stored_key[32];
    hmac(v->stored_key, exchange, client_key);
    for (size_t i = 0; i < sizeof client_key; i++) {
        client_key[i] ^= proof[i];
    }
    kl_sha256(kl_slice(client_key, sizeof client_key), stored_key);
    OPENSSL_cleanse(client_key, sizeof client_key);
    hmac(v->server_key, exchange, ret_signature);
    return CRYPTO_memcmp(stored_key, v->stored_key, sizeof stored_key) == 0;
}

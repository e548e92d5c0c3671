/* The proof is the last member of the claims, and signs all bytes before it. Ed25519 is deterministic, so a repeated
 * refresh still returns the same token. */
#include "auth/guest_keys.h"
#include "auth/identity.h"
#include "base/json.h"

#include <openssl/err.h>
#include <openssl/evp.h>

#define KEY_BYTES 32
#define KEYS_MAX 16
#define SIGNATURE_BYTES 64
#define SIGNATURE_LEN 86 /* in base64url characters */
#define PROOF_START ",\"proof\":\""
#define PROOF_END "\"}"

/* ---- the keys of this server ---- */

static EVP_PKEY *new_private_key(const uint8_t bytes[KEY_BYTES]) {
    return EVP_PKEY_new_raw_private_key(EVP_PKEY_ED25519, nullptr, bytes, KEY_BYTES);
}

void kl_auth__proof_public_key(const uint8_t private_key[32], char ret[KL_GUEST_KEY_LEN + 1]) {
    uint8_t bytes[KEY_BYTES];
    size_t len = sizeof(bytes);
    EVP_PKEY *key = new_private_key(private_key);
    KL_MUST(key != nullptr && EVP_PKEY_get_raw_public_key(key, bytes, &len) == 1);
    EVP_PKEY_free(key);
    struct kl_buf hex = kl_buf_on(ret, KL_GUEST_KEY_LEN + 1);
    kl_hex_encode(&hex, kl_slice(bytes, len));
    ret[KL_GUEST_KEY_LEN] = '\0';
}

bool kl_auth__proof_add(const uint8_t private_key[32], struct kl_buf *claims) {
    if (claims->failed) {
        return false;
    }
    claims->len--; /* removes the closing brace */

    uint8_t signature[SIGNATURE_BYTES];
    size_t len = sizeof(signature);
    EVP_PKEY *key = new_private_key(private_key);
    EVP_MD_CTX *ctx = EVP_MD_CTX_new();
    bool is_signed = key != nullptr && ctx != nullptr && EVP_DigestSignInit(ctx, nullptr, nullptr, nullptr, key) == 1 &&
                     EVP_DigestSign(ctx, signature, &len, (const uint8_t *)claims->data, claims->len) == 1;
    EVP_MD_CTX_free(ctx);
    EVP_PKEY_free(key);
    if (is_signed) {
        kl_buf_puts(claims, PROOF_START);
        kl_base64_encode(claims, kl_slice(signature, len), true);
        kl_buf_puts(claims, PROOF_END);
    }
    return is_signed;
}

/* ---- the keys of a guest ---- */

static bool can_have_keys(const struct kl_user *u) {
    return u->auth_type == KL_AUTH_ANONYMOUS && u->role == KL_ROLE_USER && kl_user_identities_json(u).len == 0;
}

/* Returns the keys of an account, which point into its auth_data, or an empty slice. */
static struct kl_slice keys_of(const struct kl_user *u) {
    if (!can_have_keys(u) || u->auth_data.len == 0) {
        return KL_S("");
    }
    const struct kl_slice quoted = kl_json_member(u->auth_data, KL_S("token_keys"));
    return quoted.len % KL_GUEST_KEY_LEN == 2 ? kl_slice(quoted.ptr + 1, quoted.len - 2) : KL_S("");
}

void kl_guest_keys_keep(const struct kl_user *current, struct kl_user *restored) {
    if (can_have_keys(current) && can_have_keys(restored) && current->created_us == restored->created_us) {
        restored->auth_data = current->auth_data;
    }
}

enum kl_rc kl_guest_keys_add(struct kl_user *u, struct kl_slice key, struct kl_arena *arena, struct kl_err *err) {
    kl_auto_buf bytes = {0};
    if (key.len != KL_GUEST_KEY_LEN || !kl_hex_decode(&bytes, key)) {
        return kl_fail(err, KL_E_CORRUPT, "the public key for the tokens of guests is corrupt");
    }
    struct kl_slice keys = keys_of(u);
    if (!can_have_keys(u) || memmem(keys.ptr, keys.len, key.ptr, key.len) != nullptr) {
        return KL_OK;
    }
    if (keys.len / KL_GUEST_KEY_LEN >= KEYS_MAX) {
        keys = kl_slice_from(keys, KL_GUEST_KEY_LEN);
    }
    const char *json = kl_arena_printf(arena, "{\"token_keys\":\"%.*s%.*s\"}", KL_FMT(keys), KL_FMT(key));
    KL_TRY_ALLOC(json != nullptr, err);
    u->auth_data = kl_slice_str(json);
    return KL_OK;
}

enum kl_rc kl_guest_keys_remove(struct kl_batch *b, struct kl_slice user, struct kl_err *err) {
    kl_auto_arena arena;
    kl_arena_init(&arena, 0);
    struct kl_user u;
    enum kl_rc rc = kl_user_get_in_batch(b, user, &arena, &u, err);
    if (rc == KL_OK && keys_of(&u).len > 0) {
        u.auth_data = KL_SLICE_NONE;
        kl_user_put(b, &u);
    }
    return kl_ignore_missing(rc);
}

static bool is_signed_by(struct kl_slice hex_key, struct kl_slice text, struct kl_slice signature) {
    kl_auto_buf bytes = {0};
    if (!kl_hex_decode(&bytes, hex_key)) {
        return false;
    }
    EVP_PKEY *key = EVP_PKEY_new_raw_public_key(EVP_PKEY_ED25519, nullptr, (const uint8_t *)bytes.data, bytes.len);
    EVP_MD_CTX *ctx = EVP_MD_CTX_new();
    bool is_valid =
        key != nullptr && ctx != nullptr && EVP_DigestVerifyInit(ctx, nullptr, nullptr, nullptr, key) == 1 &&
        EVP_DigestVerify(ctx, (const uint8_t *)signature.ptr, signature.len, (const uint8_t *)text.ptr, text.len) == 1;
    EVP_MD_CTX_free(ctx);
    EVP_PKEY_free(key);
    ERR_clear_error(); /* the event loop's TLS connections read the same queue */
    return is_valid;
}

bool kl_auth__proof_is_valid(struct kl_kv *s, struct kl_slice claims, struct kl_arena *arena) {
    const size_t proof_len = strlen(PROOF_START PROOF_END) + SIGNATURE_LEN;
    if (claims.len <= proof_len) {
        return false;
    }
    const struct kl_slice text = kl_slice_head(claims, claims.len - proof_len), proof = kl_slice_from(claims, text.len);
    kl_auto_buf signature = {0};
    if (!kl_slice_starts_with(proof, KL_S(PROOF_START)) ||
        !kl_slice_eq_str(kl_slice_from(proof, proof_len - strlen(PROOF_END)), PROOF_END) ||
        !kl_base64_decode(&signature, kl_slice(proof.ptr + strlen(PROOF_START), SIGNATURE_LEN), true)) {
        return false;
    }

    struct kl_user u;
    if (!kl_json_string_is(kl_json_member(claims, KL_S("token_type")), KL_S("refresh")) ||
        kl_user_get(s, kl_json_text(claims, "sub", arena), arena, &u, nullptr) != KL_OK) {
        return false;
    }
    for (struct kl_slice keys = keys_of(&u); keys.len > 0; keys = kl_slice_from(keys, KL_GUEST_KEY_LEN)) {
        if (is_signed_by(kl_slice_head(keys, KL_GUEST_KEY_LEN), text, kl_buf_view(&signature))) {
            return true;
        }
    }
    return false;
}

/* Parses a provider's public keys (RFC 7517), and verifies signatures with them (RFC 7518, RFC 8037).
 *
 * Shared-secret algorithms and `none` are not supported. When a key is parsed, it is bound to the algorithms of its own
 * type and curve, so a token's header cannot cause it to be used with another algorithm. */
#include "crypto/sha256.h"
#include "oidc/internal.h"

#include <openssl/core_names.h>
#include <openssl/ec.h>
#include <openssl/err.h>
#include <openssl/param_build.h>
#include <openssl/rsa.h>
#include <stdlib.h>

#define RSA_BITS_MIN 2048
#define RSA_BITS_MAX 8192 /* together with the exponent limit, bounds the verification time on an event loop */
#define EXPONENT_BYTES_MAX 4

struct kl_oidc__algorithm {
    const char *name, *type, *curve, *digest;
    size_t coordinate_bytes;
    bool pss;
};

static const struct kl_oidc__algorithm algorithms[] = {
    {"RS256", "RSA", NULL, "SHA256", 0, false},
    {"RS384", "RSA", NULL, "SHA384", 0, false},
    {"RS512", "RSA", NULL, "SHA512", 0, false},
    {"PS256", "RSA", NULL, "SHA256", 0, true},
    {"PS384", "RSA", NULL, "SHA384", 0, true},
    {"PS512", "RSA", NULL, "SHA512", 0, true},
    {"ES256", "EC", "P-256", "SHA256", 32, false},
    {"ES384", "EC", "P-384", "SHA384", 48, false},
    {"EdDSA", "OKP", "Ed25519", NULL, 32, false},
};

static uint32_t bit_of(const struct kl_oidc__algorithm *a) { return 1u << (a - algorithms); }

const struct kl_oidc__algorithm *kl_oidc__algorithm(struct kl_slice quoted_name) {
    for (size_t i = 0; i < KL_LEN(algorithms); i++) {
        if (kl_json_string_is(quoted_name, kl_slice_str(algorithms[i].name))) {
            return &algorithms[i];
        }
    }
    return NULL;
}

/* ---- individual keys ---- */

static bool member_is(struct kl_slice jwk, const char *name, const char *value) {
    return kl_json_string_is(kl_json_member(jwk, kl_slice_str(name)), kl_slice_str(value));
}

static bool supports_algorithm(struct kl_slice jwk, const struct kl_oidc__algorithm *a) {
    struct kl_slice operations = kl_json_member(jwk, KL_S("key_ops"));
    return member_is(jwk, "kty", a->type) && (!a->curve || member_is(jwk, "crv", a->curve)) &&
           (!kl_json_member(jwk, KL_S("alg")).ptr || member_is(jwk, "alg", a->name)) &&
           (!kl_json_member(jwk, KL_S("use")).ptr || member_is(jwk, "use", "sig")) &&
           (!operations.ptr || kl_json_has(operations, KL_S("verify")));
}

/* Decodes a base64url member of the key and appends it to `out`. Returns the number of bytes, or 0 if the member is
 * missing or invalid. */
static size_t decode_member(struct kl_slice jwk, const char *name, struct kl_arena *arena, struct kl_buf *out) {
    size_t before = out->len;
    return kl_base64_decode(out, kl_json_text(jwk, name, arena), true) && !out->failed ? out->len - before : 0;
}

static EVP_PKEY *key_from(const char *type, OSSL_PARAM *params) {
    EVP_PKEY *key = NULL;
    EVP_PKEY_CTX *ctx = params ? EVP_PKEY_CTX_new_from_name(NULL, type, NULL) : NULL;
    if (ctx && EVP_PKEY_fromdata_init(ctx) == 1) {
        EVP_PKEY_fromdata(ctx, &key, EVP_PKEY_PUBLIC_KEY, params);
    }
    EVP_PKEY_CTX_free(ctx);
    return key;
}

static BIGNUM *decode_number(struct kl_slice jwk, const char *name, struct kl_arena *arena) {
    char buffer[RSA_BITS_MAX / 8 + 8];
    struct kl_buf bytes = kl_buf_on(buffer, sizeof buffer);
    return decode_member(jwk, name, arena, &bytes) ? BN_bin2bn((unsigned char *)buffer, (int)bytes.len, NULL) : NULL;
}

/* Builds an RSA public key from a JWK. Returns NULL if the modulus or the exponent is invalid or outside the limits. */
static EVP_PKEY *rsa_key(struct kl_slice jwk, struct kl_arena *arena) {
    BIGNUM *n = decode_number(jwk, "n", arena), *e = decode_number(jwk, "e", arena);
    OSSL_PARAM_BLD *builder = OSSL_PARAM_BLD_new();
    bool valid = n && e && BN_num_bits(n) >= RSA_BITS_MIN && BN_num_bits(n) <= RSA_BITS_MAX && BN_is_odd(e) &&
                 !BN_is_one(e) && BN_num_bytes(e) <= EXPONENT_BYTES_MAX;
    OSSL_PARAM *params = valid && builder && OSSL_PARAM_BLD_push_BN(builder, OSSL_PKEY_PARAM_RSA_N, n) &&
                                 OSSL_PARAM_BLD_push_BN(builder, OSSL_PKEY_PARAM_RSA_E, e)
                             ? OSSL_PARAM_BLD_to_param(builder)
                             : NULL;
    EVP_PKEY *key = key_from("RSA", params);
    OSSL_PARAM_free(params);
    OSSL_PARAM_BLD_free(builder);
    BN_free(n);
    BN_free(e);
    return key;
}

/* Builds an EC or Ed25519 public key from a JWK, or returns NULL. OpenSSL rejects a point that is not on its curve. */
static EVP_PKEY *curve_key(struct kl_slice jwk, const struct kl_oidc__algorithm *a, struct kl_arena *arena) {
    char buffer[128];
    struct kl_buf point = kl_buf_on(buffer, sizeof buffer);
    kl_buf_u8(&point, POINT_CONVERSION_UNCOMPRESSED);
    if (decode_member(jwk, "x", arena, &point) != a->coordinate_bytes) {
        return NULL;
    }
    if (!a->digest) {
        return EVP_PKEY_new_raw_public_key(EVP_PKEY_ED25519, NULL, (unsigned char *)buffer + 1, a->coordinate_bytes);
    }
    if (decode_member(jwk, "y", arena, &point) != a->coordinate_bytes) {
        return NULL;
    }
    OSSL_PARAM params[] = {OSSL_PARAM_construct_utf8_string(OSSL_PKEY_PARAM_GROUP_NAME, (char *)a->curve, 0),
        OSSL_PARAM_construct_octet_string(OSSL_PKEY_PARAM_PUB_KEY, buffer, point.len), OSSL_PARAM_construct_end()};
    return key_from("EC", params);
}

static void digest_id(struct kl_slice kid, uint8_t ret[32]) { kl_sha256(kid, ret); }

/* Converts a JSON Web Key. Returns false if it is unusable, in which case *ret owns nothing. */
static bool read_key(struct kl_slice jwk, struct kl_arena *arena, struct kl_oidc__key *ret) {
    const struct kl_oidc__algorithm *any = NULL;
    *ret = (struct kl_oidc__key){0};
    for (size_t i = 0; i < KL_LEN(algorithms); i++) {
        if (supports_algorithm(jwk, &algorithms[i])) {
            any = &algorithms[i];
            ret->algorithms |= bit_of(any);
        }
    }
    if (any) {
        digest_id(kl_json_text(jwk, "kid", arena), ret->id);
        ret->key = any->curve ? curve_key(jwk, any, arena) : rsa_key(jwk, arena);
    }
    if (ret->key != NULL) {
        const struct kl_slice issuer = kl_oidc__trim_issuer(kl_json_text(jwk, "issuer", arena));
        ret->issuer = kl_xprintf("%.*s", KL_FMT(issuer));
    }
    return ret->key != NULL;
}

/* ---- key sets ---- */

enum kl_rc kl_oidc__keys_parse(struct kl_slice json, struct kl_oidc__keys *ret, struct kl_err *err) {
    struct kl_json_walk walk;
    struct kl_slice name, jwk;
    struct kl_arena arena;
    if (!kl_json_is_document(json) || !kl_json_walk(&walk, kl_json_member(json, KL_S("keys")), false)) {
        return kl_fail(err, KL_E_INVALID_INPUT, "the response is not a JSON object with a \"keys\" array");
    }
    kl_arena_init(&arena, 4 * KL_OIDC__DOCUMENT_MAX);
    *ret = (struct kl_oidc__keys){0};
    while (kl_json_next(&walk, &name, &jwk)) {
        KL_GROW(ret->at, ret->cap, ret->n + 1);
        ret->n += kl_json_is_document(jwk) && read_key(jwk, &arena, &ret->at[ret->n]);
        kl_arena_reset(&arena);
    }
    kl_arena_deinit(&arena);
    ERR_clear_error();
    return KL_OK;
}

void kl_oidc__keys_deinit(struct kl_oidc__keys *keys) {
    while (keys->n > 0) {
        EVP_PKEY_free(keys->at[--keys->n].key);
        free(keys->at[keys->n].issuer);
    }
    free(keys->at);
    *keys = (struct kl_oidc__keys){0};
}

bool kl_oidc__keys_include(const struct kl_oidc__keys *all, const struct kl_oidc__keys *some) {
    for (size_t i = 0; i < some->n; i++) {
        const struct kl_oidc__key *k = &some->at[i];
        bool found = false;
        for (size_t j = 0; !found && j < all->n; j++) {
            const struct kl_oidc__key *other = &all->at[j];
            found = memcmp(k->id, other->id, sizeof k->id) == 0 && k->algorithms == other->algorithms &&
                    strcmp(k->issuer, other->issuer) == 0 && EVP_PKEY_eq(k->key, other->key) == 1;
        }
        if (!found) {
            return false;
        }
    }
    return true;
}

const struct kl_oidc__key *kl_oidc__keys_find(
    const struct kl_oidc__keys *keys, struct kl_slice kid, const struct kl_oidc__algorithm *a) {
    uint8_t id[32];
    const struct kl_oidc__key *candidate = NULL;
    size_t n_candidates = 0;
    digest_id(kid, id);
    for (size_t i = 0; i < keys->n; i++) {
        const struct kl_oidc__key *k = &keys->at[i];
        if (!(k->algorithms & bit_of(a))) {
            continue;
        }
        if (memcmp(k->id, id, sizeof id) == 0) {
            return k;
        }
        candidate = k;
        n_candidates++;
    }
    return kid.len == 0 && n_candidates == 1 ? candidate : NULL;
}

/* ---- signatures ---- */

/* Converts an ECDSA signature from the JWS format (r followed by s) to DER, which OpenSSL requires. Returns the length,
 * or 0 on failure. The caller frees *ret with OPENSSL_free. */
static size_t encode_der(struct kl_slice pair, size_t half, unsigned char **ret) {
    if (pair.len != 2 * half) {
        return 0;
    }
    const unsigned char *bytes = (const unsigned char *)pair.ptr;
    ECDSA_SIG *signature = ECDSA_SIG_new();
    BIGNUM *r = BN_bin2bn(bytes, (int)half, NULL), *s = BN_bin2bn(bytes + half, (int)half, NULL);
    int len = 0;
    if (signature && r && s && ECDSA_SIG_set0(signature, r, s) == 1) {
        len = i2d_ECDSA_SIG(signature, ret);
    } else {
        BN_free(r);
        BN_free(s);
    }
    ECDSA_SIG_free(signature);
    return len > 0 ? (size_t)len : 0;
}

bool kl_oidc__verify_signature(
    EVP_PKEY *key, const struct kl_oidc__algorithm *a, struct kl_slice text, struct kl_slice signature) {
    unsigned char *der = NULL;
    if (a->curve && a->digest) {
        size_t len = encode_der(signature, a->coordinate_bytes, &der);
        signature = kl_slice(der, len);
    }
    EVP_MD_CTX *ctx = EVP_MD_CTX_new();
    EVP_PKEY_CTX *options = NULL;
    bool ok = ctx && signature.len > 0 && EVP_DigestVerifyInit_ex(ctx, &options, a->digest, NULL, NULL, key, NULL) == 1;
    if (ok && a->pss) {
        ok = EVP_PKEY_CTX_set_rsa_padding(options, RSA_PKCS1_PSS_PADDING) == 1 &&
             EVP_PKEY_CTX_set_rsa_pss_saltlen(options, RSA_PSS_SALTLEN_DIGEST) == 1;
    }
    ok = ok && EVP_DigestVerify(ctx, (const unsigned char *)signature.ptr, signature.len,
                   (const unsigned char *)text.ptr, text.len) == 1;
    EVP_MD_CTX_free(ctx);
    OPENSSL_free(der);
    ERR_clear_error(); /* otherwise, the next TLS call on this thread would report these errors */
    return ok;
}

/* Parses a compact JWT (RFC 7519). The token is untrusted: its issuer and `kid` only select among the keys of the
 * configured providers. Keys and URLs in the header (jwk, jku, x5c, x5u) are ignored. */
#include "oidc/internal.h"

#define HS256_TEXT 43 /* length of an encoded HS256 signature; all public-key signatures are longer */

bool kl_oidc_is_provider_token(const struct kl_oidc *o, struct kl_slice jwt) {
    const char *dot = o && jwt.len > 0 ? memrchr(jwt.ptr, '.', jwt.len) : NULL;
    return dot && jwt.ptr + jwt.len - (dot + 1) > HS256_TEXT;
}

/* Decodes one base64url part of a token into the arena. The result's `ptr` is NULL on failure. */
static struct kl_slice decode_part(const char *from, const char *to, struct kl_arena *arena) {
    char buffer[KL_OIDC__TOKEN_MAX];
    struct kl_buf bytes = kl_buf_on(buffer, sizeof buffer);
    bool ok = kl_base64_decode(&bytes, kl_slice(from, (size_t)(to - from)), true) && !bytes.failed;
    return ok ? kl_arena_dup(arena, kl_buf_view(&bytes)) : KL_SLICE_NONE;
}

/* Returns true if the token is an ID token or an access token. Providers also sign logout tokens and security events
 * with the same keys. */
static bool is_login_token(struct kl_slice header, struct kl_slice claims, struct kl_arena *arena) {
    struct kl_slice type = kl_json_text(header, "typ", arena);
    return !kl_json_member(claims, KL_S("events")).ptr &&
           (!type.ptr || kl_slice_ieq_str(type, "JWT") || kl_slice_ieq_str(type, "at+jwt") ||
               kl_slice_ieq_str(type, "application/at+jwt"));
}

enum kl_rc kl_oidc__jwt_parse(
    struct kl_slice jwt, struct kl_arena *arena, struct kl_oidc__jwt *ret, struct kl_err *err) {
    if (jwt.len > KL_OIDC__TOKEN_MAX) {
        return kl_fail(err, KL_E_INVALID_CREDENTIALS, "the token is longer than %u bytes", KL_OIDC__TOKEN_MAX);
    }
    const char *first = jwt.len > 0 ? memchr(jwt.ptr, '.', jwt.len) : NULL;
    const char *last = first ? memrchr(jwt.ptr, '.', jwt.len) : NULL;
    if (first == last) {
        return kl_fail(err, KL_E_INVALID_CREDENTIALS, "Invalid credentials");
    }
    struct kl_slice header = decode_part(jwt.ptr, first, arena), claims = decode_part(first + 1, last, arena);
    struct kl_slice signature = decode_part(last + 1, jwt.ptr + jwt.len, arena);
    if (!signature.ptr || !kl_json_is_document(header) || !kl_json_is_document(claims)) {
        return kl_fail(err, KL_E_INVALID_CREDENTIALS, "Invalid credentials");
    }
    const struct kl_oidc__algorithm *algorithm = kl_oidc__algorithm(kl_json_member(header, KL_S("alg")));
    if (!algorithm || kl_json_member(header, KL_S("crit")).ptr) {
        return kl_fail(err, KL_E_INVALID_CREDENTIALS,
            "a provider's token must be signed with RS256, PS256, ES256, their SHA-384 or SHA-512 variants, or EdDSA, "
            "and must not have a \"crit\" header");
    }
    if (!is_login_token(header, claims, arena)) {
        return kl_fail(err, KL_E_INVALID_CREDENTIALS, "the token is neither an ID token nor an access token");
    }
    *ret = (struct kl_oidc__jwt){.algorithm = algorithm,
        .kid = kl_json_text(header, "kid", arena),
        .issuer = kl_json_text(claims, "iss", arena),
        .claims = claims,
        .signature = signature,
        .text = kl_slice(jwt.ptr, (size_t)(last - jwt.ptr))};
    return KL_OK;
}

/* Issues and verifies JSON Web Tokens (RFC 7519). HMAC-SHA-256 is the only supported algorithm.
 *
 *   token   base64url(header) "." base64url(claims) "." base64url(mac)
 *   header  {"alg":"HS256","typ":"JWT"}
 *   claims  sub: user id | iss: "kalamdb" | exp, iat: seconds | email, or null | role
 *           | token_type: access or refresh | jti: 32 hex digits
 *           | sid: id of the session from login to logout, 32 hex digits | epoch: the user's token_epoch at issue
 *           | rotation: number of refreshes since the login; omitted if 0
 *           | proof: in a refresh token with the role user, a second signature (guest_keys.h)
 *           | for Supabase's clients: the role "authenticated", which means user, and the claims of put_profile
 *   mac     HMAC-SHA-256(secret, everything before the last dot)
 *
 * Verification computes the encoded signature and compares it in constant time, so even the unused bits of the last
 * base64 digit must match. Only the refresh token of a restored guest may have a valid proof instead. After that, `alg`
 * must be HS256, `crit` must be absent, the issuer must be trusted, and the timestamps must be valid, with 60 seconds
 * of leeway.
 *
 * A token issued by another program that shares the secret may lack jti, sid and epoch. If it has no jti of 32 hex
 * digits, its id is the first 128 bits of the SHA-256 of the signed text, so that it can be revoked like any other
 * token. Without a sid, the token forms a session of its own. A missing epoch counts as 0, so the token is valid until
 * the user's tokens are first invalidated.
 *
 * All functions may be called from any thread, because each call works on a copy of the keyed MAC context. */
#include "auth/expiry.h"
#include "auth/guest_keys.h"
#include "auth/internal.h"
#include "auth/password_account.h"
#include "auth/peek.h"
#include "auth/supabase.h"
#include "base/json.h"
#include "crypto/sha256.h"
#include <openssl/core_names.h>
#include <openssl/crypto.h>
#include <stdio.h>
#include <stdlib.h>

#define MAC_BYTES 32
#define MAC_TEXT 43 /* length of the token's signature in base64url characters */
#define PROOF_KEY_USE "proof of refresh tokens"
#define ISSUER "kalamdb"
#define FOREIGN_TOKEN_MAX (8u << 10) /* another issuer's claims become the session's, whose size is limited */
#define HEADER "{\"alg\":\"HS256\",\"typ\":\"JWT\"}"
#define SECONDS_MAX (1LL << 53) /* limit of the integers that JSON parsers in all languages represent exactly */

static enum kl_rc invalid(struct kl_err *err) { return kl_fail(err, KL_E_INVALID_CREDENTIALS, "Invalid credentials"); }

/* ---- creation and destruction ---- */

static EVP_MAC_CTX *keyed_mac(struct kl_slice secret) {
    EVP_MAC *mac = EVP_MAC_fetch(NULL, "HMAC", NULL);
    EVP_MAC_CTX *ctx = mac ? EVP_MAC_CTX_new(mac) : NULL;
    EVP_MAC_free(mac); /* the HMAC context keeps its own reference to the algorithm object */
    OSSL_PARAM params[] = {
        OSSL_PARAM_construct_utf8_string(OSSL_MAC_PARAM_DIGEST, (char *)"SHA256", 0), OSSL_PARAM_construct_end()};
    if (ctx && EVP_MAC_init(ctx, (const unsigned char *)secret.ptr, secret.len, params) != 1) {
        EVP_MAC_CTX_free(ctx);
        ctx = NULL;
    }
    return ctx;
}

/* Creates the HMAC contexts for the signing secret (the configured one, or else the stored one) and for the previous
 * secret, if there is one. */
static enum kl_rc set_keys(
    struct kl_tokens *t, struct kl_slice configured, struct kl_slice previous, struct kl_err *err) {
    struct kl_buf secret = {0};
    enum kl_rc rc = KL_OK;
    t->configured = configured.len > 0;
    if (t->configured) {
        kl_buf_slice(&secret, configured);
    } else {
        rc = kl_auth_secret_load(t->store, &secret, err);
    }
    if (rc == KL_OK) {
        t->mac = keyed_mac(kl_buf_view(&secret));
        t->previous_mac = previous.len ? keyed_mac(previous) : NULL;
        if (!t->mac || (previous.len && !t->previous_mac)) {
            rc = kl_fail(err, KL_E_INTERNAL, "HMAC-SHA-256 is not available");
        }
    }
    OPENSSL_cleanse(secret.data, secret.len);
    kl_buf_deinit(&secret);
    return rc;
}

enum kl_rc kl_tokens_new(
    struct kl_kv *s, const struct kl_tokens_options *o, struct kl_tokens **ret, struct kl_err *err) {
    if (o->access_hours == 0 || o->access_hours > 24 * 365 * 10) {
        return kl_fail(err, KL_E_INVALID_INPUT, "the token lifetime must be between 1 hour and 10 years");
    }
    struct kl_tokens *t = kl_xcalloc(1, sizeof(*t));
    t->store = s;
    t->access_s = (int64_t)o->access_hours * 3600;
    t->user_refresh_s = t->refresh_s = t->access_s * 7;
    t->trusted_issuers = kl_xprintf("%.*s", KL_FMT(o->trusted_issuers));
    atomic_init(&t->generation, 1);
    atomic_init(&t->all_changed_at, 1);
    pthread_mutex_init(&t->lock, NULL);
    kl_map_init(&t->revoked);
    kl_map_init(&t->unsaved);
    kl_map_init(&t->in_use);
    enum kl_rc rc = set_keys(t, o->secret, o->previous_secret, err);
    if (rc == KL_OK) {
        rc = kl_auth__revoked_load(t, err);
    }
    if (rc != KL_OK) {
        kl_tokens_free(t);
        return rc;
    }
    *ret = t;
    return KL_OK;
}

void kl_tokens_set_session_days(struct kl_tokens *t, uint32_t days) { t->user_refresh_s = (int64_t)days * 86400; }

void kl_tokens_expire_guests(struct kl_tokens *t) { t->guests_expire = true; }

int64_t kl_auth__refresh_s(const struct kl_tokens *t, struct kl_slice user, enum kl_role role) {
    if (role != KL_ROLE_USER) {
        return t->refresh_s;
    }
    if (t->guests_expire) {
        return t->user_refresh_s;
    }
    struct kl_user u;
    struct kl_err ignored = {0};
    kl_auto_arena arena;
    kl_arena_init(&arena, 0);
    bool is_unlimited = kl_user_get(t->store, user, &arena, &u, &ignored) == KL_OK && u.auth_type == KL_AUTH_ANONYMOUS;
    return is_unlimited ? KL_AUTH__UNLIMITED_S : t->user_refresh_s;
}

void kl_tokens_enable_supabase(struct kl_tokens *t, const char *url) {
    size_t len = strlen(url);
    t->supabase_url = kl_xprintf("%.*s/auth/v1", (int)len - (len > 0 && url[len - 1] == '/'), url);
}

const char *kl_tokens_supabase_url(const struct kl_tokens *t) { return t != NULL ? t->supabase_url : NULL; }

void kl_tokens_free(struct kl_tokens *t) {
    if (!t) {
        return;
    }
    EVP_MAC_CTX_free(t->mac);
    EVP_MAC_CTX_free(t->previous_mac);
    for (size_t at = 0; at < t->old_macs.len; at += sizeof(EVP_MAC_CTX *)) {
        EVP_MAC_CTX *old;
        memcpy(&old, t->old_macs.data + at, sizeof(old));
        EVP_MAC_CTX_free(old);
    }
    kl_buf_deinit(&t->old_macs);
    kl_map_deinit(&t->revoked);
    kl_map_deinit(&t->unsaved);
    kl_map_deinit(&t->in_use);
    pthread_mutex_destroy(&t->lock);
    free(t->trusted_issuers);
    free(t->supabase_url);
    free(t);
}

/* ---- records replicated from another node ---- */

static enum kl_rc replace_secret(struct kl_tokens *t, struct kl_slice record, struct kl_err *err) {
    struct kl_buf secret = {0};
    enum kl_rc rc = kl_auth__secret_decode(record, &secret, err);
    EVP_MAC_CTX *mac = rc == KL_OK ? keyed_mac(kl_buf_view(&secret)) : NULL;
    OPENSSL_cleanse(secret.data, secret.len);
    kl_buf_deinit(&secret);
    KL_TRY(rc);
    if (!mac) {
        return kl_fail(err, KL_E_INTERNAL, "HMAC-SHA-256 is not available");
    }
    EVP_MAC_CTX *old = atomic_exchange(&t->mac, mac);
    kl_buf_append(&t->old_macs, &old, sizeof(old));
    return KL_OK;
}

enum kl_rc kl_tokens_apply_replicated(
    struct kl_tokens *t, struct kl_slice key, struct kl_slice value, struct kl_err *err) {
    enum kl_rc rc = KL_OK;
    if (key.ptr[0] == KL_META_REVOKED) {
        /* A revocation does not name its user. The same commit deletes the session's record, which does, and the
         * caller then calls kl_tokens_touch_user. */
        return kl_auth__revoked_apply(t, kl_slice_from(key, 1), value, err);
    }
    if (value.ptr && !t->configured) {
        rc = replace_secret(t, value, err);
    }
    kl_tokens_touch(t);
    return rc;
}

/* ---- cache invalidation ---- */

uint64_t kl_tokens_generation(const struct kl_tokens *t) {
    return atomic_load_explicit(&t->generation, memory_order_acquire);
}

/* Starts a new generation. It is published last, so a thread that reads it also finds the change that started it. */
static void record_change(struct kl_tokens *t, _Atomic uint64_t *changed_at) {
    pthread_mutex_lock(&t->lock);
    uint64_t next = t->generation + 1;
    *changed_at = next;
    t->generation = next;
    pthread_mutex_unlock(&t->lock);
}

void kl_tokens_touch(struct kl_tokens *t) { record_change(t, &t->all_changed_at); }

void kl_tokens_touch_user(struct kl_tokens *t, struct kl_slice user) {
    record_change(t, &t->changed_at[kl_user_slot(user)]);
}

void kl_tokens_touch_account(struct kl_tokens *t, struct kl_slice user, struct kl_account_cursors at) {
    struct kl_auth__slot_cursors *latest = &t->latest[kl_user_slot(user)], *previous = &t->previous[kl_user_slot(user)];

    /* A reader loads `latest` first, so it cannot find the new cursors together with outdated previous ones. */
    pthread_mutex_lock(&t->lock);
    previous->user_tables = latest->user_tables;
    previous->shared_tables = latest->shared_tables;
    latest->user_tables = at.user_tables;
    latest->shared_tables = at.shared_tables;
    pthread_mutex_unlock(&t->lock);
    kl_tokens_touch_user(t, user);
}

struct kl_account_cursors kl_tokens_account_cursors(
    const struct kl_tokens *t, struct kl_slice user, struct kl_account_cursors *ret_previous) {
    const size_t slot = kl_user_slot(user);
    const struct kl_account_cursors latest = {t->latest[slot].user_tables, t->latest[slot].shared_tables};
    *ret_previous = (struct kl_account_cursors){t->previous[slot].user_tables, t->previous[slot].shared_tables};
    return latest;
}

uint64_t kl_tokens_slot_changed_at(const struct kl_tokens *t, size_t slot) {
    uint64_t all = t->all_changed_at, own = t->changed_at[slot];
    return KL_MAX(all, own);
}

/* ---- signing ---- */

static bool compute_mac(const EVP_MAC_CTX *keyed, struct kl_slice text, unsigned char ret[MAC_BYTES]) {
    size_t len = 0;
    EVP_MAC_CTX *ctx = EVP_MAC_CTX_dup(keyed);
    bool ok = ctx && EVP_MAC_update(ctx, (const unsigned char *)text.ptr, text.len) == 1 &&
              EVP_MAC_final(ctx, ret, &len, MAC_BYTES) == 1 && len == MAC_BYTES;
    EVP_MAC_CTX_free(ctx);
    return ok;
}

static bool sign(const EVP_MAC_CTX *keyed, struct kl_slice text, char ret[MAC_TEXT]) {
    unsigned char mac[MAC_BYTES];
    if (!compute_mac(keyed, text, mac)) {
        return false;
    }
    struct kl_buf encoded = {0};
    kl_base64_encode(&encoded, kl_slice(mac, sizeof(mac)), true);
    bool ok = !encoded.failed && encoded.len == MAC_TEXT;
    if (ok) {
        memcpy(ret, encoded.data, MAC_TEXT);
    }
    kl_buf_deinit(&encoded);
    return ok;
}

static void hex_id(const unsigned char bytes[16], char ret[33]) {
    static const char digits[] = "0123456789abcdef";
    for (int i = 0; i < 16; i++) {
        ret[2 * i] = digits[bytes[i] >> 4];
        ret[2 * i + 1] = digits[bytes[i] & 15];
    }
    ret[32] = 0;
}

/* Appends the claims that Supabase's clients read. The server itself takes the metadata from the account. */
static void put_profile(struct kl_buf *out, const char *session, const struct kl_user *u) {
    const struct kl_slice app = u->app_metadata.len > 0 ? u->app_metadata : KL_S("{}");
    const struct kl_slice own = u->user_metadata.len > 0 ? u->user_metadata : KL_S("{}");
    kl_buf_printf(out, ",\"aud\":\"authenticated\",\"aal\":\"aal1\",\"phone\":\"\",\"is_anonymous\":%s",
        u->auth_type == KL_AUTH_ANONYMOUS ? "true" : "false");
    kl_buf_printf(out, ",\"session_id\":\"%.8s-%.4s-%.4s-%.4s-%s\"", session, session + 8, session + 12, session + 16,
        session + 20);
    kl_buf_printf(out, ",\"app_metadata\":%.*s,\"user_metadata\":%.*s", KL_FMT(app), KL_FMT(own));
}

/* Appends the claims to `out` as the JSON payload of a token. `profile` may be NULL. */
static void put_claims(struct kl_buf *out, const struct kl_token_claims *c, const struct kl_user *profile) {
    kl_buf_puts(out, "{\"sub\":");
    kl_json_str(out, c->subject);
    kl_buf_puts(out, ",\"iss\":\"" ISSUER "\",\"exp\":");
    kl_buf_i64(out, c->expires_s);
    kl_buf_puts(out, ",\"iat\":");
    kl_buf_i64(out, c->issued_s);
    kl_buf_puts(out, ",\"email\":");
    if (c->email.len) {
        kl_json_str(out, c->email);
    } else {
        kl_buf_puts(out, profile != NULL ? "\"\"" : "null");
    }
    if (profile != NULL) {
        put_profile(out, c->session, profile);
    }
    if (c->rotation > 0) {
        kl_buf_printf(out, ",\"rotation\":%u", c->rotation);
    }
    kl_buf_printf(out, ",\"role\":\"%s\",\"token_type\":\"%s\",\"jti\":\"%s\",\"sid\":\"%s\",\"epoch\":%u}",
        profile != NULL ? "authenticated" : kl_role_name(c->role), c->kind == KL_TOKEN_ACCESS ? "access" : "refresh",
        c->id, c->session, c->epoch);
}

static bool add_proof(struct kl_tokens *t, struct kl_buf *claims) {
    uint8_t keys[2][32];
    kl_tokens_derive(t, PROOF_KEY_USE, keys[0], keys[1]);
    bool is_signed = kl_auth__proof_add(keys[0], claims);
    OPENSSL_cleanse(keys, sizeof(keys));
    return is_signed;
}

void kl_tokens_guest_keys(
    struct kl_tokens *t, char ret[KL_GUEST_KEY_LEN + 1], char ret_previous[KL_GUEST_KEY_LEN + 1]) {
    uint8_t keys[2][32];
    kl_tokens_derive(t, PROOF_KEY_USE, keys[0], keys[1]);
    kl_auth__proof_public_key(keys[0], ret);
    kl_auth__proof_public_key(keys[1], ret_previous);
    OPENSSL_cleanse(keys, sizeof(keys));
}

/* Sets claims->expires_s, and then encodes and signs the token and appends it to `out`. Returns KL_E_INTERNAL if the
 * token is too large or cannot be signed. */
static enum kl_rc write_token(
    struct kl_tokens *t, struct kl_token_claims *claims, const struct kl_user *profile, struct kl_buf *out) {
    claims->expires_s =
        claims->issued_s +
        (claims->kind == KL_TOKEN_ACCESS ? t->access_s : kl_auth__refresh_s(t, claims->subject, claims->role));
    struct kl_buf json = {0}, text = {0};
    char mac[MAC_TEXT];
    put_claims(&json, claims, profile);
    /* A member's token has a proof too, because a recovery may lose the sign-up of a former guest. */
    bool ok = claims->kind != KL_TOKEN_REFRESH || claims->role != KL_ROLE_USER || add_proof(t, &json);
    kl_base64_encode(&text, KL_S(HEADER), true);
    kl_buf_putc(&text, '.');
    kl_base64_encode(&text, kl_buf_view(&json), true);
    ok = ok && !json.failed && !text.failed && text.len + 1 + MAC_TEXT <= KL_AUTH_TOKEN_MAX &&
         sign(t->mac, kl_buf_view(&text), mac);
    if (ok) {
        kl_buf_slice(out, kl_buf_view(&text));
        kl_buf_putc(out, '.');
        kl_buf_append(out, mac, sizeof(mac));
    }
    kl_buf_deinit(&json);
    kl_buf_deinit(&text);
    return ok && !out->failed ? KL_OK : KL_E_INTERNAL;
}

void kl_token_id_new(char ret[33]) {
    unsigned char noise[16];
    kl_random_bytes(noise, sizeof(noise));
    hex_id(noise, ret);
}

enum kl_rc kl_tokens_issue(struct kl_tokens *t, struct kl_token_claims *claims, struct kl_buf *out) {
    kl_token_id_new(claims->id);
    if (claims->session[0] == 0) {
        memcpy(claims->session, claims->id, sizeof(claims->id));
    }
    claims->issued_s = kl_clock_wall_us() / 1000000;
    return write_token(t, claims, NULL, out);
}

enum kl_rc kl_tokens_exchange(struct kl_tokens *t, const struct kl_token_claims *used, int64_t used_s,
    struct kl_token_claims *claims, struct kl_buf *out) {
    unsigned char mac[MAC_BYTES];
    /* input of the HMAC that yields the new token's id; it never equals the signed text of a token, which starts with
     * the encoded header */
    char text[48];
    int len =
        snprintf(text, sizeof(text), "%s after %s", claims->kind == KL_TOKEN_ACCESS ? "access" : "refresh", used->id);
    if (!compute_mac(t->mac, kl_slice(text, (size_t)len), mac)) {
        return KL_E_INTERNAL;
    }
    hex_id(mac, claims->id);
    memcpy(claims->session, used->session, sizeof(used->session));
    claims->issued_s = used_s;
    claims->rotation = used->rotation + 1;
    return write_token(t, claims, NULL, out);
}

enum kl_rc kl_tokens_add_profile(
    struct kl_tokens *t, struct kl_token_claims *claims, const struct kl_user *u, struct kl_buf *out) {
    KL_ASSERT(claims->role == KL_ROLE_USER && claims->kind == KL_TOKEN_ACCESS);
    return write_token(t, claims, u, out);
}

/* Derives a key as the HMAC of the purpose string `use`. That string never equals the signed text of a token, so a
 * derived key is never a valid token signature. */
void kl_tokens_derive(struct kl_tokens *t, const char *use, uint8_t ret[32], uint8_t ret_previous[32]) {
    KL_MUST(compute_mac(t->mac, kl_slice_str(use), ret));
    KL_MUST(compute_mac(t->previous_mac ? t->previous_mac : t->mac, kl_slice_str(use), ret_previous));
}

/* ---- verification ---- */

struct parts {
    struct kl_slice header, claims, mac, text; /* `text` is the signed part: the header and the claims */
};

/* Returns false unless the token has three parts, and its length and that of its signature are valid. */
static bool split(struct kl_slice jwt, struct parts *ret) {
    if (jwt.len == 0 || jwt.len > KL_AUTH_TOKEN_MAX) {
        return false;
    }
    const char *end = jwt.ptr + jwt.len;
    const char *first = memchr(jwt.ptr, '.', jwt.len);
    const char *second = first ? memchr(first + 1, '.', (size_t)(end - first - 1)) : NULL;
    if (!second || memchr(second + 1, '.', (size_t)(end - second - 1))) {
        return false;
    }
    ret->header = kl_slice(jwt.ptr, (size_t)(first - jwt.ptr));
    ret->claims = kl_slice(first + 1, (size_t)(second - first - 1));
    ret->mac = kl_slice(second + 1, (size_t)(end - second - 1));
    ret->text = kl_slice(jwt.ptr, (size_t)(second - jwt.ptr));
    return ret->mac.len == MAC_TEXT;
}

/* Decodes a base64url part of a token into the arena. The result's ptr is NULL if the part is not valid JSON. */
static struct kl_slice decode_part(struct kl_slice part, struct kl_arena *arena) {
    struct kl_buf text = {0};
    struct kl_slice object = KL_SLICE_NONE;
    if (kl_base64_decode(&text, part, true) && kl_json_is_document(kl_buf_view(&text))) {
        object = kl_arena_dup(arena, kl_buf_view(&text));
    }
    kl_buf_deinit(&text);
    return object;
}

static bool header_valid(struct kl_slice part, struct kl_arena *arena) {
    struct kl_slice header = decode_part(part, arena);
    return kl_json_string_is(kl_json_member(header, KL_S("alg")), KL_S("HS256")) &&
           !kl_json_member(header, KL_S("crit")).ptr;
}

/* Returns true if `name` is "kalamdb" or appears in the list of trusted issuers. */
static bool issuer_trusted(const struct kl_tokens *t, struct kl_slice name) {
    if (name.len == 0) {
        return false;
    }
    if (kl_slice_eq_str(name, ISSUER)) {
        return true;
    }
    for (const char *at = t->trusted_issuers; *at;) {
        size_t len = strcspn(at, ",");
        if (kl_slice_eq(kl_slice_trim(kl_slice(at, len)), name)) {
            return true;
        }
        at += len + (at[len] == ',');
    }
    return false;
}

static bool read_seconds(struct kl_slice claims, const char *name, int64_t *ret) {
    struct kl_slice number = kl_json_member(claims, kl_slice_str(name));
    double seconds;
    if (kl_json_kind(number) != KL_JSON_NUMBER || !kl_parse_double(kl_slice_trim(number), &seconds) ||
        !(seconds >= 0 && seconds < (double)SECONDS_MAX)) {
        return false;
    }
    *ret = (int64_t)seconds;
    return true;
}

static bool has_claim(struct kl_slice claims, const char *name) {
    return kl_json_member(claims, kl_slice_str(name)).ptr != NULL;
}

/* Validates the token's timestamps and stores them in *ret. exp is required; nbf and iat are checked if present. */
static enum kl_rc check_times(struct kl_slice claims, struct kl_token_claims *ret, struct kl_err *err) {
    int64_t now = kl_clock_wall_us() / 1000000, not_before = 0;
    ret->issued_s = 0;
    if (!read_seconds(claims, "exp", &ret->expires_s) ||
        (has_claim(claims, "iat") && !read_seconds(claims, "iat", &ret->issued_s)) ||
        (has_claim(claims, "nbf") && !read_seconds(claims, "nbf", &not_before))) {
        return invalid(err);
    }
    if (ret->issued_s > now + KL_AUTH_LEEWAY_S || not_before > now + KL_AUTH_LEEWAY_S) {
        return invalid(err);
    }
    if (ret->expires_s + KL_AUTH_LEEWAY_S < now) {
        return kl_fail(err, KL_E_TOKEN_EXPIRED, "Invalid credentials");
    }
    return KL_OK;
}

static bool is_our_id(struct kl_slice id) { return id.len == 32 && strspn(id.ptr, "0123456789abcdef") == 32; }

static void resolve_token_id(struct kl_slice jti, struct kl_slice signed_text, char ret[33]) {
    if (is_our_id(jti)) {
        memcpy(ret, jti.ptr, 33);
        return;
    }
    unsigned char digest[SHA256_DIGEST_LENGTH];
    kl_sha256(signed_text, digest);
    hex_id(digest, ret);
}

/* Extracts the required claims into *ret. The signature has been verified, so the token's issuer holds the secret, and
 * the error may safely name the missing or invalid claims. */
static enum kl_rc extract_claims(struct kl_slice claims, struct kl_slice signed_text, struct kl_arena *arena,
    struct kl_token_claims *ret, struct kl_err *err) {
    int64_t epoch = 0, rotation;
    ret->subject = kl_json_text(claims, "sub", arena);
    ret->email = kl_json_text(claims, "email", arena);
    bool has_sub = ret->subject.ptr && kl_user_id_check(ret->subject, NULL) == KL_OK;
    const struct kl_slice role = kl_json_text(claims, "role", arena);
    bool has_profile = ret->issuer_claims.len == 0 && kl_slice_eq_str(role, "authenticated");
    bool has_role = kl_auth__role_exact(has_profile ? KL_S("user") : role, &ret->role);
    struct kl_slice kind = kl_json_text(claims, "token_type", arena);
    ret->kind = kl_slice_eq_str(kind, "access") ? KL_TOKEN_ACCESS : KL_TOKEN_REFRESH;
    bool has_kind = ret->kind == KL_TOKEN_ACCESS || kl_slice_eq_str(kind, "refresh");
    bool good_epoch =
        !has_claim(claims, "epoch") || (kl_json_int(claims, "epoch", &epoch) && epoch >= 0 && epoch <= UINT32_MAX);
    if (!has_sub || !has_role || !has_kind || !good_epoch) {
        return kl_fail(err, KL_E_INVALID_CREDENTIALS, "Token is missing required claims:%s%s%s%s",
            has_sub ? "" : " sub (the user's id)", has_role ? "" : " role (user, service, dba or system)",
            has_kind ? "" : " token_type (access)", good_epoch ? "" : " epoch (a number, if present)");
    }
    ret->epoch = (uint32_t)epoch;
    ret->rotation = kl_json_int(claims, "rotation", &rotation) ? (uint32_t)rotation : 0;
    resolve_token_id(kl_json_text(claims, "jti", arena), signed_text, ret->id);
    struct kl_slice session = kl_json_text(claims, "sid", arena);
    memcpy(ret->session, is_our_id(session) ? session.ptr : ret->id, sizeof(ret->id));
    return has_profile ? kl_claims_of_session(claims, arena, &ret->issuer_claims, err) : KL_OK;
}

static enum kl_rc read_claims(struct kl_tokens *t, const struct parts *p, struct kl_arena *arena,
    struct kl_token_claims *ret, struct kl_err *err) {
    struct kl_slice claims = decode_part(p->claims, arena);
    struct kl_slice issuer = kl_json_text(claims, "iss", arena);
    if (!issuer_trusted(t, issuer) || (p->text.len > FOREIGN_TOKEN_MAX && !kl_slice_eq_str(issuer, ISSUER))) {
        return invalid(err);
    }
    ret->issuer_claims = kl_slice_eq_str(issuer, ISSUER) ? KL_SLICE_NONE : claims;
    KL_TRY(extract_claims(claims, p->text, arena, ret, err));
    return check_times(claims, ret, err);
}

/* Returns KL_OK if the token was signed with the current or the previous secret, and otherwise KL_E_NOT_FOUND. */
static enum kl_rc find_secret(struct kl_tokens *t, const struct parts *p, struct kl_err *err) {
    const EVP_MAC_CTX *keys[] = {t->mac, t->previous_mac};
    for (size_t i = 0; i < KL_LEN(keys) && keys[i]; i++) {
        char mac[MAC_TEXT];
        if (!sign(keys[i], p->text, mac)) {
            return kl_fail(err, KL_E_INTERNAL, "HMAC-SHA-256 is not available");
        }
        if (CRYPTO_memcmp(mac, p->mac.ptr, MAC_TEXT) == 0) {
            return KL_OK;
        }
    }
    return KL_E_NOT_FOUND;
}

bool kl_tokens_is_own(struct kl_tokens *t, struct kl_slice jwt) {
    struct parts p;
    return split(jwt, &p) && find_secret(t, &p, NULL) == KL_OK;
}

/* Splits a token into its parts, and checks its signature or its proof. */
static enum kl_rc split_signed(
    struct kl_tokens *t, struct kl_slice jwt, struct kl_arena *arena, struct parts *ret, struct kl_err *err) {
    if (!split(jwt, ret)) {
        return invalid(err);
    }
    enum kl_rc rc = find_secret(t, ret, err);
    if (rc != KL_E_NOT_FOUND) {
        return rc;
    }
    return kl_auth__proof_is_valid(t->store, decode_part(ret->claims, arena), arena) ? KL_OK : invalid(err);
}

enum kl_rc kl_tokens_verify(
    struct kl_tokens *t, struct kl_slice jwt, struct kl_arena *arena, struct kl_token_claims *ret, struct kl_err *err) {
    struct parts p;
    KL_TRY(split_signed(t, jwt, arena, &p, err));
    if (!header_valid(p.header, arena)) {
        return invalid(err);
    }
    struct kl_token_claims claims;
    KL_TRY(read_claims(t, &p, arena, &claims, err));
    if (kl_auth__is_revoked(t, kl_slice_str(claims.session))) {
        return invalid(err);
    }
    *ret = claims;
    return KL_OK;
}

struct kl_slice kl_tokens_peek(struct kl_tokens *t, struct kl_slice jwt, const char *claim, struct kl_arena *arena) {
    struct parts p;
    if (split_signed(t, jwt, arena, &p, NULL) != KL_OK) {
        return KL_SLICE_NONE;
    }
    return kl_json_text(decode_part(p.claims, arena), claim, arena);
}

enum kl_rc kl_auth_token(struct kl_tokens *t, struct kl_kv *s, struct kl_slice jwt, enum kl_token_kind kind,
    struct kl_arena *arena, struct kl_token_claims *ret_claims, struct kl_user *ret_user, struct kl_err *err) {
    struct kl_token_claims claims;
    struct kl_user user;
    KL_TRY(kl_tokens_verify(t, jwt, arena, &claims, err));
    if (claims.kind != kind) {
        if (kind == KL_TOKEN_REFRESH) {
            return kl_fail(err, KL_E_INVALID_CREDENTIALS, "Refresh endpoint requires a refresh token");
        }
        return invalid(err);
    }
    enum kl_rc rc = kl_user_get(s, claims.subject, arena, &user, err);
    if (rc == KL_E_NOT_FOUND) {
        return invalid(err); /* report a generic error, so that the client cannot learn which users exist */
    }
    if (rc != KL_OK) {
        return rc;
    }
    const struct kl_grant grant = kl_grant_of(&claims);
    if (!kl_user_accepts_grant(&user, &grant)) {
        return invalid(err);
    }
    claims.epoch = user.token_epoch;
    if (kind == KL_TOKEN_ACCESS && user.auth_type == KL_AUTH_ANONYMOUS) {
        claims.rotation = 0; /* must not supersede the previous refresh token, which may be the only stored one */
    }
    *ret_claims = claims;
    *ret_user = user;
    return KL_OK;
}

/* ---- grants ---- */

struct kl_grant kl_grant_of(const struct kl_token_claims *claims) {
    struct kl_grant g = {.rotation = claims->rotation, .epoch = claims->epoch, .role = (uint8_t)claims->role};
    char buffer[sizeof g.session + 1];
    struct kl_buf id = kl_buf_on(buffer, sizeof buffer);
    KL_MUST(kl_hex_decode(&id, kl_slice_str(claims->session)) && id.len == sizeof g.session);
    memcpy(g.session, buffer, sizeof g.session);
    return g;
}

enum kl_grant_state kl_grant_check(
    struct kl_tokens *t, struct kl_kv *s, struct kl_slice user, const struct kl_grant *g) {
    char id[33];
    struct kl_user now;
    hex_id(g->session, id);
    if (kl_auth__is_revoked(t, kl_slice_str(id))) {
        return KL_GRANT_ENDED;
    }
    kl_auto_arena arena;
    kl_arena_init(&arena, 0);
    enum kl_rc rc = kl_user_get(s, user, &arena, &now, NULL);
    if (rc != KL_OK || !kl_user_can_login(&now)) {
        return KL_GRANT_ENDED;
    }
    return kl_user_accepts_grant(&now, g) ? KL_GRANT_VALID : KL_GRANT_STALE;
}

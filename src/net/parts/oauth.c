/* Redirect URIs, client ids, authorization codes and PKCE; see oauth.h. A signed value is the base64url encoding of:
 * kind u8 | fields | HMAC-SHA-256 of both. Below, "s" is a string with a varint length prefix.
 *
 *   client   'C' | s name | digests of its redirect_uris
 *   code     'G' | id, 32 hex digits | expires, user created, epoch, scopes: varints | s user | s issuer |
 *            s challenge | digest of client_id | digest of redirect_uri */
#include "net/parts/oauth.h"

#include "base/json.h"
#include "crypto/hmac.h"
#include "crypto/sha256.h"

#include <openssl/crypto.h>
#include <stdio.h>

#define MAC_BYTES 32
#define SEALED_MAX 1024 /* maximum size of a signed value after base64 decoding */
#define LETTERS "abcdefghijklmnopqrstuvwxyz"
#define CAPITALS "ABCDEFGHIJKLMNOPQRSTUVWXYZ"
#define DIGITS "0123456789"

/* Returns the length of the prefix of `s` that consists only of characters in `set`. */
static size_t span_of(struct kl_slice s, const char *set) {
    size_t n = 0;
    while (n < s.len && s.ptr[n] != '\0' && strchr(set, s.ptr[n]) != NULL) {
        n++;
    }
    return n;
}

static bool is_among(struct kl_slice s, const char *const *list) {
    while (*list != NULL && !kl_slice_eq_str(s, *list)) {
        list++;
    }
    return *list != NULL;
}

/* ---- redirect_uri ---- */

/* Splits the authority of a URI into host and port. A browser must arrive at the same host that the consent page shows,
 * so user information and escapes are rejected. */
static bool split_authority(struct kl_slice rest, struct kl_slice *ret_host, struct kl_slice *ret_port) {
    if (!kl_slice_starts_with(rest, KL_S("//"))) {
        return false;
    }
    rest = kl_slice_from(rest, 2);
    size_t n = kl_slice_starts_with(rest, KL_S("[::1]")) ? 5 : span_of(rest, LETTERS CAPITALS DIGITS ".-");
    *ret_host = kl_slice_head(rest, n);
    rest = kl_slice_from(rest, n);
    size_t port = kl_slice_starts_with(rest, KL_S(":")) ? 1 + span_of(kl_slice_from(rest, 1), DIGITS) : 0;
    *ret_port = kl_slice_head(rest, port);
    return n > 0 && port != 1 && port <= 6 && (port == rest.len || rest.ptr[port] == '/' || rest.ptr[port] == '?');
}

enum kl_rc kl_redirect_parse(struct kl_slice uri, struct kl_redirect *ret, struct kl_err *err) {
    static const char *const browsers[] = {"javascript", "vbscript", "data", "blob", "file", "filesystem", "about",
        "view-source", "ftp", "ws", "wss", "intent", "jar", NULL};
    static const char *const loopback[] = {"localhost", "127.0.0.1", "[::1]", NULL};
    struct kl_slice scheme = kl_slice_head(uri, span_of(uri, LETTERS DIGITS "+.-")), host, port;
    if (uri.len > KL_OAUTH_URI_MAX || span_of(uri, LETTERS CAPITALS DIGITS "-._~:/?[]@!$&'()*+,;=%") < uri.len ||
        span_of(scheme, LETTERS) == 0 || scheme.len == uri.len || uri.ptr[scheme.len] != ':') {
        return kl_fail(err, KL_E_INVALID_INPUT,
            "redirect_uri must be an absolute URI of at most %d characters, without spaces or '#'", KL_OAUTH_URI_MAX);
    }
    bool secure = kl_slice_eq_str(scheme, "https"), web = secure || kl_slice_eq_str(scheme, "http");
    if (!web && !is_among(scheme, browsers)) {
        *ret = (struct kl_redirect){.kind = KL_REDIRECT_APP, .destination = scheme};
        return KL_OK;
    }
    if (!web || !split_authority(kl_slice_from(uri, scheme.len + 1), &host, &port) ||
        !(secure || is_among(host, loopback))) {
        return kl_fail(err, KL_E_INVALID_INPUT,
            "redirect_uri must use https, http with localhost, 127.0.0.1 or [::1], or the custom scheme of an app");
    }
    *ret = (struct kl_redirect){.kind = secure ? KL_REDIRECT_WEB : KL_REDIRECT_LOOPBACK,
        .destination = kl_slice(host.ptr, host.len + port.len),
        .port = port};
    return KL_OK;
}

void kl_oauth_digest(struct kl_slice text, uint8_t ret[KL_OAUTH_DIGEST_BYTES]) {
    uint8_t all[SHA256_DIGEST_LENGTH];
    memcpy(ret, kl_sha256(text, all), KL_OAUTH_DIGEST_BYTES);
}

/* Validates a redirect URI and computes its digest. The port of a loopback URI is left out, because a local program
 * listens on any free port (RFC 8252). */
static enum kl_rc digest_uri(struct kl_slice uri, uint8_t ret[KL_OAUTH_DIGEST_BYTES], struct kl_err *err) {
    char buffer[KL_OAUTH_URI_MAX + 1];
    struct kl_buf text = kl_buf_on(buffer, sizeof(buffer));
    struct kl_redirect to;
    KL_TRY(kl_redirect_parse(uri, &to, err));
    if (to.kind == KL_REDIRECT_LOOPBACK) {
        size_t at = (size_t)(to.port.ptr - uri.ptr);
        kl_buf_slice(&text, kl_slice_head(uri, at));
        kl_buf_slice(&text, kl_slice_from(uri, at + to.port.len));
        uri = kl_buf_view(&text);
    }
    kl_oauth_digest(uri, ret);
    return KL_OK;
}

/* ---- signatures ---- */

static void sign_bytes(const uint8_t key[32], struct kl_slice bytes, uint8_t ret[MAC_BYTES]) {
    kl_hmac_sha256(kl_slice(key, 32), bytes, ret);
}

/* Signs `fields`, appends the base64url encoding to `out`, and frees `fields`. */
static void seal_fields(const struct kl_oauth_keys *k, struct kl_buf *fields, struct kl_buf *out) {
    uint8_t mac[MAC_BYTES];
    sign_bytes(k->key[0], kl_buf_view(fields), mac);
    kl_buf_append(fields, mac, sizeof(mac));
    kl_base64_encode(out, kl_buf_view(fields), true);
    kl_buf_deinit(fields);
}

/* Decodes a signed value into `buffer` and verifies its kind and signature. On success, returns true and positions *ret
 * after the kind byte. */
static bool open_fields(
    const struct kl_oauth_keys *k, char kind, struct kl_slice text, char buffer[SEALED_MAX], struct kl_reader *ret) {
    struct kl_buf bytes = kl_buf_on(buffer, SEALED_MAX);
    uint8_t mac[MAC_BYTES];
    bool good = false;
    if (text.len > SEALED_MAX || !kl_base64_decode(&bytes, text, true) || bytes.len <= MAC_BYTES || buffer[0] != kind) {
        return false;
    }
    struct kl_slice fields = kl_slice(buffer, bytes.len - MAC_BYTES);
    for (size_t i = 0; i < KL_LEN(k->key); i++) {
        sign_bytes(k->key[i], fields, mac);
        good = good || CRYPTO_memcmp(mac, buffer + fields.len, MAC_BYTES) == 0;
    }
    kl_reader_init(ret, kl_slice_from(fields, 1));
    return good;
}

static void read_into(struct kl_reader *r, void *to, size_t n) {
    struct kl_slice bytes = kl_read_bytes(r, n);
    if (!r->failed) {
        memcpy(to, bytes.ptr, n);
    }
}

/* ---- clients ---- */

/* Copies a client's name without control, invisible or bidirectional characters, which could disguise it. The name is
 * shown to the user and becomes part of the token's name. */
static void clean_name(struct kl_slice input, char ret[KL_OAUTH_NAME_MAX + 1]) {
    struct kl_buf name = kl_buf_on(ret, KL_OAUTH_NAME_MAX + 1);
    input = kl_utf8_valid(input) ? input : KL_SLICE_NONE;
    for (size_t n; input.len > 0; input = kl_slice_from(input, n)) {
        uint32_t c;
        n = kl_utf8_char(input, &c);
        bool hidden = c < ' ' || (c >= 0x7f && c <= 0xa0) || c == 0x61c || (c >= 0x2000 && c <= 0x200f) ||
                      (c >= 0x2028 && c <= 0x202f) || (c >= 0x205f && c <= 0x206f) || c == 0xfeff;
        if (name.len + n > KL_OAUTH_NAME_MAX) {
            break;
        }
        kl_buf_append(&name, input.ptr, hidden || (c == ' ' && name.len == 0) ? 0 : n);
    }
    ret[kl_slice_trim(kl_buf_view(&name)).len] = '\0';
    if (ret[0] == '\0') {
        snprintf(ret, KL_OAUTH_NAME_MAX + 1, "An agent");
    }
}

enum kl_rc kl_oauth_client_read(struct kl_slice json, struct kl_arena *arena, struct kl_oauth_client *ret,
    const char **ret_code, struct kl_err *err) {
    struct kl_slice key, value, uri;
    struct kl_json_walk w;
    *ret = (struct kl_oauth_client){0};
    *ret_code = "invalid_client_metadata";
    if (!kl_json_is_document(json)) {
        return kl_fail(err, KL_E_INVALID_INPUT, "the body must be a JSON object with \"redirect_uris\"");
    }
    struct kl_slice grants = kl_json_member(json, KL_S("grant_types"));
    if (kl_json_kind(grants) == KL_JSON_ARRAY && !kl_json_has(grants, KL_S("authorization_code"))) {
        return kl_fail(err, KL_E_INVALID_INPUT, "the only supported grant type is authorization_code");
    }
    *ret_code = "invalid_redirect_uri";
    struct kl_slice uris = kl_json_member(json, KL_S("redirect_uris"));
    int64_t n = kl_json_kind(uris) == KL_JSON_ARRAY ? kl_json_length(uris) : 0;
    if (n < 1 || n > KL_OAUTH_URIS_MAX || !kl_json_walk(&w, uris, false)) {
        return kl_fail(
            err, KL_E_INVALID_INPUT, "\"redirect_uris\" must be an array of 1 to %d URIs", KL_OAUTH_URIS_MAX);
    }
    while (ret->n_uris < KL_OAUTH_URIS_MAX && kl_json_next(&w, &key, &value)) {
        bool is_text = kl_json_kind(value) == KL_JSON_STRING && kl_json_unquote(value, arena, &uri, NULL) == KL_OK;
        KL_TRY(digest_uri(is_text ? uri : KL_S(""), ret->uris[ret->n_uris++], err));
    }
    clean_name(kl_json_text(json, "client_name", arena), ret->name);
    return KL_OK;
}

void kl_oauth_client_seal(const struct kl_oauth_keys *k, const struct kl_oauth_client *c, struct kl_buf *out) {
    struct kl_buf fields = {0};
    kl_buf_u8(&fields, 'C');
    kl_buf_lstr(&fields, kl_slice_str(c->name));
    kl_buf_append(&fields, c->uris, c->n_uris * KL_OAUTH_DIGEST_BYTES);
    seal_fields(k, &fields, out);
}

bool kl_oauth_client_open(const struct kl_oauth_keys *k, struct kl_slice id, struct kl_oauth_client *ret) {
    char buffer[SEALED_MAX];
    struct kl_reader r;
    *ret = (struct kl_oauth_client){0};
    if (!open_fields(k, 'C', id, buffer, &r)) {
        return false;
    }
    struct kl_slice name = kl_read_lstr(&r);
    snprintf(ret->name, sizeof(ret->name), "%.*s", KL_FMT(name));
    while (!r.failed && r.ptr < r.end && ret->n_uris < KL_OAUTH_URIS_MAX) {
        read_into(&r, ret->uris[ret->n_uris++], KL_OAUTH_DIGEST_BYTES);
    }
    return !r.failed;
}

bool kl_oauth_client_has(const struct kl_oauth_client *c, struct kl_slice uri) {
    uint8_t digest[KL_OAUTH_DIGEST_BYTES];
    bool valid = digest_uri(uri, digest, NULL) == KL_OK;
    for (size_t i = 0; valid && i < c->n_uris; i++) {
        if (memcmp(c->uris[i], digest, sizeof(digest)) == 0) {
            return true;
        }
    }
    return false;
}

/* ---- codes ---- */

void kl_oauth_code_seal(const struct kl_oauth_keys *k, const struct kl_oauth_code *c, struct kl_buf *out) {
    struct kl_buf fields = {0};
    kl_buf_u8(&fields, 'G');
    kl_buf_append(&fields, c->id, sizeof(c->id) - 1);
    kl_buf_varint(&fields, (uint64_t)c->expires_s);
    kl_buf_varint(&fields, (uint64_t)c->user_created_us);
    kl_buf_varint(&fields, c->epoch);
    kl_buf_varint(&fields, c->scopes);
    kl_buf_lstr(&fields, c->user);
    kl_buf_lstr(&fields, c->issuer);
    kl_buf_lstr(&fields, c->challenge);
    kl_buf_append(&fields, c->client, sizeof(c->client));
    kl_buf_append(&fields, c->uri, sizeof(c->uri));
    seal_fields(k, &fields, out);
}

bool kl_oauth_code_open(
    const struct kl_oauth_keys *k, struct kl_slice text, struct kl_arena *arena, struct kl_oauth_code *ret) {
    struct kl_slice *texts[] = {&ret->user, &ret->issuer, &ret->challenge};
    char buffer[SEALED_MAX];
    struct kl_reader r;
    *ret = (struct kl_oauth_code){0};
    if (!open_fields(k, 'G', text, buffer, &r)) {
        return false;
    }
    read_into(&r, ret->id, sizeof(ret->id) - 1);
    ret->expires_s = (int64_t)kl_read_varint(&r);
    ret->user_created_us = (int64_t)kl_read_varint(&r);
    ret->epoch = (uint32_t)kl_read_varint(&r);
    ret->scopes = (unsigned)kl_read_varint(&r);
    for (size_t i = 0; i < KL_LEN(texts); i++) {
        *texts[i] = kl_arena_dup(arena, kl_read_lstr(&r));
        r.failed = r.failed || texts[i]->ptr == NULL;
    }
    read_into(&r, ret->client, sizeof(ret->client));
    read_into(&r, ret->uri, sizeof(ret->uri));
    return !r.failed && span_of(kl_slice_str(ret->id), DIGITS "abcdef") == sizeof(ret->id) - 1;
}

/* ---- PKCE ---- */

bool kl_oauth_is_challenge(struct kl_slice text) {
    return text.len == 43 && span_of(text, LETTERS CAPITALS DIGITS "-_") == text.len;
}

bool kl_oauth_check_verifier(struct kl_slice verifier, struct kl_slice challenge) {
    uint8_t digest[SHA256_DIGEST_LENGTH];
    char buffer[64];
    struct kl_buf computed = kl_buf_on(buffer, sizeof(buffer));
    if (verifier.len < 43 || verifier.len > 128 || span_of(verifier, LETTERS CAPITALS DIGITS "-._~") < verifier.len) {
        return false;
    }
    kl_base64_encode(&computed, kl_slice(kl_sha256(verifier, digest), sizeof(digest)), true);
    return computed.len == challenge.len && CRYPTO_memcmp(computed.data, challenge.ptr, computed.len) == 0;
}

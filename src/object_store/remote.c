/* Computes the address of a remote store from its endpoint, region and bucket. The address is validated once, before
 * any secret is sent to it. */
#include "object_store/internal.h"

#define KEY_MAX 200 /* maximum length of a key or key id; AWS secret keys have 40 characters */

/* Checks that a string that goes into a header or URL has at most `max` bytes, all printable ASCII other than space.
 * Accepts NULL. */
static enum kl_rc check_text(const char *label, const char *text, size_t max, struct kl_err *err) {
    for (const char *p = text; text && *p; p++) {
        if (*p <= 0x20 || *p >= 0x7f) {
            return kl_fail(err, KL_E_INVALID_INPUT, "%s must not contain spaces or special characters", label);
        }
    }
    if (text && strlen(text) > max) {
        return kl_fail(err, KL_E_INVALID_INPUT, "%s is longer than %zu bytes", label, max);
    }
    return KL_OK;
}

static bool is_loopback(struct kl_slice host) {
    const char *colon = host.len && host.ptr[0] == '[' ? NULL : memchr(host.ptr, ':', host.len);
    struct kl_slice name = kl_slice(host.ptr, colon ? (size_t)(colon - host.ptr) : host.len);
    unsigned a, b, c, d;
    char text[64], rest;
    snprintf(text, sizeof text, "%.*s", KL_FMT(name));
    return kl_slice_ieq_str(name, "localhost") || kl_slice_starts_with(name, KL_S("[::1]")) ||
           (sscanf(text, "%u.%u.%u.%u%c", &a, &b, &c, &d, &rest) == 4 && a == 127);
}

/* Validates a URL of the form "scheme://host[:port][/path]" and sets *ret_host to its host and port. Plain HTTP
 * requires `allow_http` or a loopback host. */
static enum kl_rc check_address(
    const char *label, const char *url, bool allow_http, struct kl_slice *ret_host, struct kl_err *err) {
    bool tls = strncmp(url, "https://", 8) == 0;
    if (!tls && strncmp(url, "http://", 7) != 0) {
        return kl_fail(err, KL_E_INVALID_INPUT, "%s must begin with https://", label);
    }
    KL_TRY(check_text(label, url, 500, err));
    const char *host = url + (tls ? 8 : 7);
    *ret_host = kl_slice(host, strcspn(host, "/"));
    if (ret_host->len == 0 || ret_host->len > 250 || strpbrk(url, "?#@%\\\"'")) {
        return kl_fail(err, KL_E_INVALID_INPUT, "%s must be https://host[:port][/path]", label);
    }
    if (!tls && !allow_http && !is_loopback(*ret_host)) {
        kl_fail(err, KL_E_INVALID_INPUT, "%s uses http://, which sends the stored data unencrypted", label);
        kl_err_hint(err, "Use https://, or set \"allow_http\": true in the storage's CONFIG.");
        return KL_E_INVALID_INPUT;
    }
    return KL_OK;
}

/* Validates the base, "bucket/prefix/", and splits it into b->bucket and b->key_prefix. */
static enum kl_rc split_base(struct kl_object_store *b, struct kl_err *err) {
    const char *base = b->config.base;
    size_t n = strcspn(base, "/"), len = strlen(base);
    if (len == 0) {
        return kl_fail(err, KL_E_INVALID_INPUT, "a remote storage needs a BUCKET");
    }
    for (size_t i = 0; i < n; i++) {
        char c = base[i];
        if (!((c >= 'a' && c <= 'z') || (c >= 'A' && c <= 'Z') || (c >= '0' && c <= '9') ||
                (i > 0 && strchr("-._", c)) || (i == 0 && c == '$'))) {
            n = 0;
        }
    }
    if (n < 3 || n > 222) {
        return kl_fail(err, KL_E_INVALID_INPUT,
            "invalid bucket name \"%.80s\": expected 3 to 222 letters, digits, \"-\", \".\" or \"_\"", base);
    }
    b->bucket = kl_arena_dup(&b->arena, kl_slice(base, n)).ptr;
    const char *path = base + n + (base[n] == '/');
    bool needs_slash = path[0] && base[len - 1] != '/';
    b->key_prefix = kl_arena_printf(&b->arena, "%s%s", path, needs_slash ? "/" : "");
    if (strstr(b->key_prefix, "//") || strstr(b->key_prefix, "./") || strlen(b->key_prefix) > 100) {
        return kl_fail(err, KL_E_INVALID_INPUT,
            "the path in the bucket must have at most 100 bytes, and no empty, \".\" or \"..\" components");
    }
    return check_text("the path in the bucket", b->key_prefix, 100, err);
}

static const char *default_endpoint(struct kl_object_store *b) {
    switch (b->config.type) {
    case KL_OBJECT_STORE_GCS:
        return "https://storage.googleapis.com";
    case KL_OBJECT_STORE_AZURE:
        return kl_arena_printf(&b->arena, "https://%s.blob.core.windows.net", b->config.key_id);
    default:
        return kl_arena_printf(&b->arena, "https://s3.%s.amazonaws.com", b->config.region);
    }
}

/* Returns true if the bucket goes into the host name. AWS prefers that style, but its certificates do not cover bucket
 * names with dots. */
static bool is_virtual(const struct kl_object_store *b) {
    return b->config.type == KL_OBJECT_STORE_S3 &&
           (b->config.virtual_host || (!b->config.endpoint && !strchr(b->bucket, '.')));
}

/* Validates the endpoint and sets the store's host, origin and root path. */
static enum kl_rc resolve_address(struct kl_object_store *b, struct kl_err *err) {
    const char *endpoint = b->config.endpoint ? b->config.endpoint : default_endpoint(b);
    struct kl_slice host;
    KL_TRY(check_address("\"endpoint\"", endpoint, b->config.allow_http, &host, err));
    const char *path = host.ptr + host.len;
    size_t path_len = strlen(path);
    while (path_len > 0 && path[path_len - 1] == '/') {
        path_len--;
    }
    bool in_host = is_virtual(b);
    b->is_local = is_loopback(host);
    b->host = kl_arena_printf(&b->arena, "%s%s%.*s", in_host ? b->bucket : "", in_host ? "." : "", KL_FMT(host));
    b->origin = kl_arena_printf(&b->arena, "%.*s%s", (int)(host.ptr - endpoint), endpoint, b->host);
    b->root =
        kl_arena_printf(&b->arena, "%.*s/%s%s", (int)path_len, path, in_host ? "" : b->bucket, in_host ? "" : "/");
    return KL_OK;
}

static enum kl_rc check_credentials(const struct kl_object_store *b, struct kl_err *err) {
    const struct kl_object_store_config *c = &b->config;
    KL_TRY(check_text("the key id or account name", c->key_id, KEY_MAX, err));
    KL_TRY(check_text("the token", c->token, 8000, err));
    KL_TRY(check_text("\"region\"", c->region, 60, err));
    if (c->type == KL_OBJECT_STORE_GCS) {
        struct kl_slice host;
        return check_address("\"token_uri\"", c->token_url, false, &host, err);
    }
    KL_TRY(check_text("the secret key", c->key, KEY_MAX, err));
    bool ok = c->key_id[0] && (c->key[0] || (c->type == KL_OBJECT_STORE_AZURE && c->token));
    return ok ? KL_OK : kl_fail(err, KL_E_INVALID_INPUT, "the storage has no credentials");
}

enum kl_rc kl_object_store__open_remote(struct kl_object_store *b, struct kl_err *err) {
    KL_TRY(split_base(b, err));
    KL_TRY(check_credentials(b, err));
    return resolve_address(b, err);
}

#include "base/json.h"
#include "modules/connectors/webhook.h"

#define SECRET_PREFIX "whsec_"
#define KEY_BYTES_MIN 24
#define KEY_BYTES_GENERATED 32
#define ROTATION_S 86400
#define RETRY_MAX_S 604800
#define DEFAULT_RETRIES "5,300,1800,7200,18000,36000,50400,72000,86400"

/* Decodes a secret into its HMAC key. */
static enum kl_rc parse_key(const char *secret, struct kl_webhook_key *ret, struct kl_err *err) {
    struct kl_slice text = kl_slice_str(secret);
    struct kl_buf key = kl_buf_on((char[128]){0}, 128);
    if (!kl_slice_starts_with(text, KL_S(SECRET_PREFIX)) ||
        !kl_base64_decode(&key, kl_slice_from(text, strlen(SECRET_PREFIX)), false) || key.failed ||
        key.len < KEY_BYTES_MIN || key.len > sizeof(ret->bytes)) {
        return kl_fail(err, KL_E_INVALID_SQL,
            "secret must be " SECRET_PREFIX " followed by the Base64 of %d to %zu bytes", KEY_BYTES_MIN,
            sizeof(ret->bytes));
    }
    memcpy(ret->bytes, key.data, key.len);
    ret->len = key.len;
    return KL_OK;
}

static enum kl_rc parse_count(
    const char *name, struct kl_slice text, int64_t min, int64_t max, int64_t *ret, struct kl_err *err) {
    if (!kl_parse_i64(kl_slice_trim(text), ret) || *ret < min || *ret > max) {
        return kl_fail(
            err, KL_E_INVALID_SQL, "%s must be an integer from %lld to %lld", name, (long long)min, (long long)max);
    }
    return KL_OK;
}

static enum kl_rc parse_retries(const char *list, struct kl_webhook_settings *s, struct kl_err *err) {
    for (bool more = list[0] != '\0'; more;) {
        size_t len = strcspn(list, ",");
        if (s->n_retries == KL_WEBHOOK_RETRIES_MAX) {
            return kl_fail(err, KL_E_INVALID_SQL, "retry_seconds can have at most %d delays", KL_WEBHOOK_RETRIES_MAX);
        }
        KL_TRY(parse_count(
            "each delay of retry_seconds", kl_slice(list, len), 0, RETRY_MAX_S, &s->retry_s[s->n_retries++], err));
        more = list[len] == ',';
        list += len + 1;
    }
    return KL_OK;
}

/* Rejects a header that is malformed, or that would change the destination, framing or signature of a request. `name`
 * is NUL-terminated. */
static enum kl_rc check_header(struct kl_slice name, struct kl_slice value, struct kl_err *err) {
    static const char token[] = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789!#$%&'*+-.^_`|~";
    static const char *const reserved[] = {"host", "connection", "expect", "te", "transfer-encoding", "upgrade"};
    if (name.len == 0 || strspn(name.ptr, token) != name.len) {
        return kl_fail(err, KL_E_INVALID_SQL, "headers contains an invalid header name");
    }
    bool is_reserved = strncasecmp(name.ptr, "content-", 8) == 0 || strncasecmp(name.ptr, "webhook-", 8) == 0;
    for (size_t i = 0; i < KL_LEN(reserved); i++) {
        is_reserved |= kl_slice_ieq_str(name, reserved[i]);
    }
    if (is_reserved) {
        return kl_fail(err, KL_E_INVALID_SQL, "headers must not contain %s", name.ptr);
    }

    bool is_valid = kl_slice_trim(value).len > 0;
    for (size_t i = 0; i < value.len; i++) {
        is_valid &= (uint8_t)value.ptr[i] >= ' ' && value.ptr[i] != 0x7f;
    }
    if (!is_valid) {
        return kl_fail(err, KL_E_INVALID_SQL, "header %s must not be empty or contain control characters", name.ptr);
    }
    return KL_OK;
}

/* Parses the JSON object of the option `headers`. */
static enum kl_rc parse_headers(
    struct kl_slice json, struct kl_arena *arena, struct kl_webhook_settings *s, struct kl_err *err) {
    struct kl_json_walk walk;
    struct kl_slice name, value;
    if (!kl_json_is_document(json) || kl_json_length(json) > KL_WEBHOOK_HEADERS_MAX) {
        return kl_fail(
            err, KL_E_INVALID_SQL, "headers must be a JSON object with at most %d members", KL_WEBHOOK_HEADERS_MAX);
    }
    for (kl_json_walk(&walk, json, true); kl_json_next(&walk, &name, &value);) {
        if (kl_json_kind(value) != KL_JSON_STRING || kl_json_unquote(name, arena, &name, NULL) != KL_OK ||
            kl_json_unquote(value, arena, &value, NULL) != KL_OK) {
            return kl_fail(err, KL_E_INVALID_SQL, "the values of headers must be strings");
        }
        name = kl_arena_dup(arena, name);
        value = kl_arena_dup(arena, value);
        KL_TRY_ALLOC(name.ptr != NULL && value.ptr != NULL, err);
        KL_TRY(check_header(name, value, err));
        s->headers[s->n_headers++] = (struct kl_curl_header){name.ptr, value.ptr};
    }
    return KL_OK;
}

enum kl_rc kl_connector__webhook_settings(const struct kl_connector_host *host, const struct kl_connector *c,
    struct kl_arena *arena, struct kl_webhook_settings *ret, struct kl_err *err) {
    const char *private = kl_connector_option(c, "private", "false");
    *ret = (struct kl_webhook_settings){.is_private = strcasecmp(private, "true") == 0};
    if (!ret->is_private && strcasecmp(private, "false") != 0) {
        return kl_fail(err, KL_E_INVALID_SQL, "private must be true or false");
    }
    if (ret->is_private && !host->allow_private) {
        return kl_fail(
            err, KL_E_INVALID_SQL, "private = true is not allowed, because connectors.allow_private is false");
    }

    KL_TRY(parse_key(kl_connector_option(c, "secret", ""), &ret->key, err));
    if (kl_parse_i64(kl_slice_str(kl_connector_option(c, "previous_until", "")), &ret->previous_until_s)) {
        KL_TRY(parse_key(kl_connector_option(c, "previous_secret", ""), &ret->previous_key, err));
    }
    KL_TRY(parse_headers(kl_slice_str(kl_connector_option(c, "headers", "{}")), arena, ret, err));
    KL_TRY(parse_count(
        "concurrency", kl_slice_str(kl_connector_option(c, "concurrency", "8")), 1, 256, &ret->concurrency, err));
    KL_TRY(parse_count(
        "timeout_seconds", kl_slice_str(kl_connector_option(c, "timeout_seconds", "15")), 1, 60, &ret->timeout_s, err));
    KL_TRY(parse_retries(kl_connector_option(c, "retry_seconds", DEFAULT_RETRIES), ret, err));
    return kl_curl_check_url(c->address, ret->is_private, err);
}

enum kl_rc kl_connector__webhook_configure(const struct kl_connector_host *host, struct kl_connector_change *change,
    const struct kl_connector *old, struct kl_err *err) {
    struct kl_connector *c = &change->connector;
    const char *secret = kl_connector_option(c, "secret", NULL);
    const char *previous = old != NULL ? kl_connector_option(old, "secret", NULL) : NULL;
    if (secret == NULL) {
        char key[KEY_BYTES_GENERATED];
        struct kl_buf text = kl_buf_on((char[64]){0}, 64);
        kl_random_bytes(key, sizeof(key));
        kl_buf_puts(&text, SECRET_PREFIX);
        kl_base64_encode(&text, kl_slice(key, sizeof(key)), false);
        change->generated_secret = kl_arena_dup(change->arena, kl_buf_view(&text)).ptr;
        kl_connector__set(c, "secret", change->generated_secret);
    } else if (previous != NULL && strcmp(previous, secret) != 0) {
        long long until_s = kl_clock_wall_ms() / 1000 + ROTATION_S;
        kl_connector__set(c, "previous_secret", previous);
        kl_connector__set(c, "previous_until", kl_arena_printf(change->arena, "%lld", until_s));
    }
    struct kl_webhook_settings settings;
    return kl_connector__webhook_settings(host, c, change->arena, &settings, err);
}

/* The settings of a webhook, which are parsed from its connector's options. */
#ifndef KL_MODULES_CONNECTORS_WEBHOOK_H
#define KL_MODULES_CONNECTORS_WEBHOOK_H

#include "http/curl/post.h"
#include "modules/connectors/kind.h"

#define KL_WEBHOOK_HEADERS_MAX 32
#define KL_WEBHOOK_RETRIES_MAX 32

struct kl_webhook_key {
    char bytes[64];
    size_t len;
};
struct kl_webhook_settings {
    struct kl_webhook_key key, previous_key;
    int64_t previous_until_s; /* Unix time until which requests are also signed with previous_key */
    struct kl_curl_header headers[KL_WEBHOOK_HEADERS_MAX];
    size_t n_headers;
    int64_t concurrency, timeout_s;
    int64_t retry_s[KL_WEBHOOK_RETRIES_MAX];
    size_t n_retries;
    bool is_private;
};
/* Validates the URL and the decrypted options, and parses them into the arena. Errors do not quote secrets. */
enum kl_rc kl_connector__webhook_settings(const struct kl_connector_host *host, const struct kl_connector *c,
    struct kl_arena *arena, struct kl_webhook_settings *ret, struct kl_err *err);
/* Implements kl_connector__kind.configure: generates or rotates the secret, and validates the settings. */
enum kl_rc kl_connector__webhook_configure(const struct kl_connector_host *host, struct kl_connector_change *change,
    const struct kl_connector *old, struct kl_err *err);

#endif

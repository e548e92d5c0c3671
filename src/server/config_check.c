/* Validates rules that involve several keys or the syntax of a string value: addresses, origins, and the requirement
 * that a server reachable from other machines has a strong secret. The checks run on the loading thread, after all
 * layers have been applied. */
#include "auth/auth.h"
#include "base/redirect.h"
#include "server/config_internal.h"
#include <arpa/inet.h>
#include <stdio.h>

#define KEY(field) (&kl_config_keys(&(size_t){0})[KL_CONFIG_AT_##field])
#define FAIL(l, field, value, ...)                                                                                     \
    kl_config__fail(l, KEY(field), value, &(l)->origins[KL_CONFIG_AT_##field], __VA_ARGS__)
#define MAX_APP_URL 800 /* a line of an email has at most 998 bytes */
#define MIN_SECRET 32
#define MAX_CONNECTIONS 10000000

bool kl_config_is_loopback(const char *host) {
    struct in_addr v4;
    struct in6_addr v6;
    if (kl_slice_ieq_str(kl_slice_str(host), "localhost")) {
        return true;
    }
    if (inet_pton(AF_INET, host, &v4) == 1) {
        return ntohl(v4.s_addr) >> 24 == 127;
    }
    return inet_pton(AF_INET6, host, &v6) == 1 && IN6_IS_ADDR_LOOPBACK(&v6);
}

/* Returns true if `text` has the form scheme://host[:port], with nothing after it. If `only_http` is true, the scheme
 * must be http or https. */
static bool is_origin(const char *text, bool only_http) {
    const char *sep = strstr(text, "://");
    if (sep == NULL || sep == text || sep[3] == '\0' || strpbrk(sep + 3, "/?#@ ,") != NULL) {
        return false;
    }
    if (!only_http) {
        return true;
    }
    struct kl_slice scheme = kl_slice(text, (size_t)(sep - text));
    return kl_slice_ieq_str(scheme, "http") || kl_slice_ieq_str(scheme, "https");
}

static bool list_has(const struct kl_config_list *list, const char *item) {
    for (size_t i = 0; i < list->count; i++) {
        if (strcmp(list->items[i], item) == 0) {
            return true;
        }
    }
    return false;
}

/* Validates server.public_origin and the CORS origins. Allowing credentials requires an explicit list of origins. */
static enum kl_rc check_origins(struct kl_config_loader *l) {
    const struct kl_config *c = l->config;
    const struct kl_config_list *origins = &c->security_cors_allowed_origins;
    if (c->server_public_origin[0] != '\0' && !is_origin(c->server_public_origin, true)) {
        return FAIL(l, server_public_origin, c->server_public_origin, "must be http(s)://host[:port] without a path");
    }
    for (size_t i = 0; i < origins->count; i++) {
        if (strcmp(origins->items[i], "*") != 0 && !is_origin(origins->items[i], false)) {
            return FAIL(l, security_cors_allowed_origins, origins->items[i],
                "must be * or scheme://host[:port] without a path");
        }
    }
    bool any = origins->count == 0 || list_has(origins, "*");
    if (c->security_cors_allow_credentials && any) {
        return FAIL(
            l, security_cors_allow_credentials, "true", "requires an explicit list in security.cors.allowed_origins");
    }
    return KL_OK;
}

/* Returns true if `text` contains only the characters of an HTTP token, as a method or header name must. */
static bool is_token(const char *text) {
    static const char others[] = "!#$%&'*+-.^_`|~";
    for (const char *c = text; *c != '\0'; c++) {
        bool alnum = (*c >= '0' && *c <= '9') || ((*c | 0x20) >= 'a' && (*c | 0x20) <= 'z');
        if (!alnum && strchr(others, *c) == NULL) {
            return false;
        }
    }
    return true;
}

/* Checks that all CORS methods and header names are valid HTTP tokens. */
static enum kl_rc check_tokens(struct kl_config_loader *l) {
    static const int key_indexes[] = {KL_CONFIG_AT_security_cors_allowed_methods,
        KL_CONFIG_AT_security_cors_allowed_headers, KL_CONFIG_AT_security_cors_expose_headers};
    size_t count;
    const struct kl_config_key *keys = kl_config_keys(&count);
    for (size_t i = 0; i < KL_LEN(key_indexes); i++) {
        const struct kl_config_key *key = &keys[key_indexes[i]];
        const struct kl_config_list *list = (const void *)((const char *)l->config + key->offset);
        for (size_t j = 0; j < list->count; j++) {
            if (!is_token(list->items[j])) {
                return kl_config__fail(l, key, list->items[j], &l->origins[key_indexes[i]],
                    "must contain only valid HTTP method or header names");
            }
        }
    }
    return KL_OK;
}

/* Returns true if `text` is an IP address with an optional prefix length, such as 10.0.0.0/8. */
static bool is_range(const char *text) {
    char address[64];
    unsigned char bytes[16];
    size_t len = strcspn(text, "/");
    if (len >= sizeof(address)) {
        return false;
    }
    memcpy(address, text, len);
    address[len] = '\0';
    int64_t max_bits;
    if (inet_pton(AF_INET, address, bytes) == 1) {
        max_bits = 32;
    } else if (inet_pton(AF_INET6, address, bytes) == 1) {
        max_bits = 128;
    } else {
        return false;
    }
    int64_t bits = 0;
    if (text[len] == '/' &&
        (text[len + 1] < '0' || text[len + 1] > '9' || !kl_parse_i64(kl_slice_str(text + len + 1), &bits))) {
        return false;
    }
    return bits <= max_bits;
}

static enum kl_rc check_proxies(struct kl_config_loader *l) {
    const struct kl_config_list *ranges = &l->config->security_trusted_proxy_ranges;
    for (size_t i = 0; i < ranges->count; i++) {
        if (!is_range(ranges->items[i])) {
            return FAIL(l, security_trusted_proxy_ranges, ranges->items[i],
                "must be addresses or CIDR ranges, as in 10.0.0.0/8 or ::1");
        }
    }
    return KL_OK;
}

static bool is_placeholder(const char *secret) {
    static const char *const known[] = {"CHANGE_ME_IN_PRODUCTION", "kalamdb-dev-secret-key-change-in-production",
        "your-secret-key-at-least-32-chars-change-me-in-production"};
    for (size_t i = 0; i < KL_LEN(known); i++) {
        if (kl_slice_ieq_str(kl_slice_str(secret), known[i])) {
            return true;
        }
    }
    return false;
}

/* Rejects a weak JWT secret if the server is reachable from other machines, because anyone who knows the secret can
 * impersonate any user. A weak secret on a local server only produces a warning, as does an unrestricted CORS policy on
 * a public address. */
static enum kl_rc check_secret(struct kl_config_loader *l) {
    const struct kl_config *c = l->config;
    const char *secret = c->auth_jwt_secret;
    const char *previous = c->auth_jwt_previous_secret;
    bool is_public = !kl_config_is_loopback(c->server_host);
    bool weak = is_placeholder(secret) || strlen(secret) < MIN_SECRET;
    bool reachable = is_public || c->server_public_origin[0] != '\0';
    if (reachable && previous[0] != '\0' && (is_placeholder(previous) || strlen(previous) < MIN_SECRET)) {
        return FAIL(l, auth_jwt_previous_secret, NULL,
            "is short or well known, so anyone could sign tokens with it; remove it, and users will have to log in "
            "again");
    }
    /* an empty JWT secret is not weak, because a strong one is then generated and stored in the data directory */
    weak = weak && secret[0] != '\0';
    if (weak && reachable) {
        return FAIL(l, auth_jwt_secret, NULL,
            "%s requires a secret of at least %d bytes that is not a well-known placeholder; omit it to have one "
            "generated, or use the output of `openssl rand -hex 32`",
            is_public ? "a non-loopback server.host" : "server.public_origin", MIN_SECRET);
    }
    if (weak) {
        kl_config__warn(l, "auth.jwt_secret is short or well known: other users of this machine can forge tokens");
    }
    if (is_public && c->security_cors_allowed_origins.count == 0) {
        kl_config__warn(l, "security.cors.allowed_origins is empty: pages of any origin may call "
                           "this server from a browser");
    }
    return KL_OK;
}

static enum kl_rc check_host(struct kl_config_loader *l) {
    const char *host = l->config->server_host;
    struct in6_addr v6;
    bool ok = host[0] != '\0' && strlen(host) <= 253;
    if (ok && inet_pton(AF_INET6, host, &v6) != 1) {
        for (const char *c = host; ok && *c != '\0'; c++) {
            ok = (*c >= '0' && *c <= '9') || ((*c | 0x20) >= 'a' && (*c | 0x20) <= 'z') || *c == '.' || *c == '-';
        }
    }
    return ok ? KL_OK : FAIL(l, server_host, host, "must be an address or a host name, without port");
}

/* Checks the relationships between numeric settings, and caps performance.max_connections with a warning. */
static enum kl_rc check_numbers(struct kl_config_loader *l) {
    struct kl_config *c = l->config;
    if (c->performance_max_connections > MAX_CONNECTIONS) {
        /* cap the value instead of failing, because existing configuration files contain larger values */
        kl_config__warn(l, "performance.max_connections = %lld is reduced to %d",
            (long long)c->performance_max_connections, MAX_CONNECTIONS);
        c->performance_max_connections = MAX_CONNECTIONS;
    }
    if (c->websocket_heartbeat_interval_secs &&
        c->websocket_heartbeat_interval_secs >= c->websocket_client_timeout_secs) {
        return FAIL(l, websocket_heartbeat_interval_secs, NULL,
            "%lld must be below websocket.client_timeout_secs (%lld)", (long long)c->websocket_heartbeat_interval_secs,
            (long long)c->websocket_client_timeout_secs);
    }
    if (c->auth_min_password_length > c->auth_max_password_length) {
        return FAIL(l, auth_min_password_length, NULL, "%lld is above auth.max_password_length (%lld)",
            (long long)c->auth_min_password_length, (long long)c->auth_max_password_length);
    }
    /* A client renews its session only shortly before its access token expires, so the session must last longer. */
    if (c->auth_session_days > 0 && c->auth_session_days * 24 <= c->auth_jwt_expiry_hours) {
        return FAIL(l, auth_session_days, NULL, "%lld must be longer than auth.jwt_expiry_hours (%lld hours)",
            (long long)c->auth_session_days, (long long)c->auth_jwt_expiry_hours);
    }
    return KL_OK;
}

/* Returns true if the text is an ASCII URL without a fragment, whose scheme is `scheme` or its variant for TLS. */
static bool is_plain_url(const char *url, const char *scheme) {
    for (const char *c = url; *c != '\0'; c++) {
        if (*c <= ' ' || *c > '~' || *c == '#') {
            return false;
        }
    }
    if (strncmp(url, scheme, strlen(scheme)) != 0) {
        return false;
    }
    const char *rest = url + strlen(scheme);
    return strncmp(rest + (*rest == 's'), "://", 3) == 0;
}

/* Checks that the [mail] section is either unused or complete. */
static enum kl_rc check_mail(struct kl_config_loader *l) {
    const struct kl_config *c = l->config;
    if (c->mail_smtp_url[0] == '\0' && c->mail_from[0] == '\0' && c->mail_app_url[0] == '\0' &&
        c->mail_user[0] == '\0') {
        return KL_OK;
    }
    if (!is_plain_url(c->mail_smtp_url, "smtp") || strchr(c->mail_smtp_url, '@') != NULL) {
        return FAIL(l, mail_smtp_url, NULL,
            "must be smtp://host:port or smtps://host:port; credentials belong in mail.user and mail.password");
    }
    if (kl_email_check(kl_slice_str(c->mail_from), NULL) != KL_OK) {
        return FAIL(l, mail_from, NULL, "must be an address such as accounts@example.org");
    }
    if (!is_plain_url(c->mail_app_url, "http") || strlen(c->mail_app_url) > MAX_APP_URL) {
        return FAIL(l, mail_app_url, NULL,
            "must be an http:// or https:// URL of at most %d ASCII characters, without a fragment", MAX_APP_URL);
    }
    return KL_OK;
}

static bool is_internal_schema(const char *name) {
    static const char *const others[] = {"auth", "cron", "dba", "information_schema", "storage"};
    for (size_t i = 0; i < KL_LEN(others); i++) {
        if (strcasecmp(name, others[i]) == 0) {
            return true;
        }
    }
    return kl_namespace_is_system(kl_slice_str(name)) || strncasecmp(name, "pg_", 3) == 0;
}

/* Checks the [supabase] section, if it is enabled. No error repeats a key. */
static enum kl_rc check_supabase(struct kl_config_loader *l) {
    const struct kl_config *c = l->config;
    if (!c->supabase_enabled) {
        return KL_OK;
    }

    const char *secret = c->supabase_secret_key;
    if (c->supabase_publishable_key[0] == '\0') {
        return FAIL(l, supabase_publishable_key, NULL, "is required if supabase.enabled is true");
    }
    if (secret[0] != '\0' && (strlen(secret) < MIN_SECRET || strcmp(secret, c->supabase_publishable_key) == 0)) {
        return FAIL(l, supabase_secret_key, NULL,
            "must have at least %d bytes and differ from the publishable key; generate one with `openssl rand -hex 32`",
            MIN_SECRET);
    }
    if (c->supabase_url[0] != '\0' && !is_origin(c->supabase_url, true)) {
        return FAIL(l, supabase_url, c->supabase_url, "must be http(s)://host[:port] without a path");
    }
    for (size_t i = 0; i < c->supabase_redirect_urls.count; i++) {
        const char *entry = c->supabase_redirect_urls.items[i], *rule = kl_redirect_check(entry, i == 0);
        if (rule != NULL) {
            return FAIL(l, supabase_redirect_urls, entry, "%s", rule);
        }
    }

    if (c->supabase_schemas.count == 0) {
        return FAIL(l, supabase_schemas, NULL, "must name at least one schema");
    }
    for (size_t i = 0; i < c->supabase_schemas.count; i++) {
        if (is_internal_schema(c->supabase_schemas.items[i])) {
            return FAIL(l, supabase_schemas, c->supabase_schemas.items[i], "must not name a schema of the server");
        }
    }
    return KL_OK;
}

enum kl_rc kl_config__check(struct kl_config_loader *l) {
    KL_TRY(check_mail(l));
    KL_TRY(check_supabase(l));
    KL_TRY(check_host(l));
    if (l->config->storage_data_path[0] == '\0') {
        return FAIL(l, storage_data_path, NULL, "must name a directory");
    }
    const char *secret = l->config->storage_credentials_secret;
    if (secret[0] != '\0' && strlen(secret) < MIN_SECRET) {
        return FAIL(l, storage_credentials_secret, NULL,
            "must have at least %d bytes; generate one with `openssl rand -hex 32`", MIN_SECRET);
    }
    KL_TRY(check_numbers(l));
    KL_TRY(check_origins(l));
    KL_TRY(check_tokens(l));
    KL_TRY(check_proxies(l));
    if (l->config->logging_format == KL_CONFIG_LOG_PRETTY) {
        kl_config__warn(l, "logging.format = pretty is treated as compact");
    }
    return check_secret(l);
}

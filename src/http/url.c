/* Parses server addresses. Only a small subset of RFC 3986 is supported, because a KalamDB server is always at the root
 * path of its host. The functions are pure and thread-safe. */
#include "http/http.h"

#include <stdio.h>

static bool is_loopback(struct kl_slice host) {
    return kl_slice_ieq_str(host, "localhost") || kl_slice_eq_str(host, "127.0.0.1") || kl_slice_eq_str(host, "::1");
}

bool kl_url_is_local(const struct kl_url *url) { return is_loopback(kl_slice_str(url->host)); }

/* Returns whether `host` is non-empty and contains only characters of host names and IP addresses. This prevents header
 * injection. */
static bool host_ok(struct kl_slice host) {
    for (size_t i = 0; i < host.len; i++) {
        char c = host.ptr[i];
        bool ok = (c >= 'a' && c <= 'z') || (c >= 'A' && c <= 'Z') || (c >= '0' && c <= '9') || c == '.' || c == '-' ||
                  c == '_' || c == ':' || c == '%';
        if (!ok) {
            return false;
        }
    }
    return host.len > 0;
}

/* Validates the host and port, and stores them in `ret`. Port 0 selects the default: 443 for TLS, which a proxy usually
 * serves, and KalamDB's default port for plain HTTP. */
static enum kl_rc set_host_and_port(struct kl_slice host, int port, struct kl_url *ret, struct kl_err *err) {
    if (port == 0) {
        port = ret->tls ? 443 : KL_URL_DEFAULT_PORT;
    }
    if (!host_ok(host) || host.len >= sizeof(ret->host)) {
        return kl_fail(err, KL_E_INVALID_INPUT, "invalid host name: \"%.*s\"", KL_FMT(host));
    }
    if (port < 1 || port > 65535) {
        return kl_fail(err, KL_E_INVALID_INPUT, "port must be a number from 1 to 65535");
    }
    ret->port = (uint16_t)port;
    memcpy(ret->host, host.ptr, host.len);
    ret->host[host.len] = '\0';
    bool v6 = memchr(host.ptr, ':', host.len) != NULL;
    snprintf(ret->authority, sizeof(ret->authority), v6 ? "[%s]:%d" : "%s:%d", ret->host, port);
    return KL_OK;
}

enum kl_rc kl_url_from_host(struct kl_slice host, int port, struct kl_url *ret, struct kl_err *err) {
    if (host.len > 2 && host.ptr[0] == '[' && host.ptr[host.len - 1] == ']') {
        host = kl_slice(host.ptr + 1, host.len - 2);
    }
    struct kl_url url = {.tls = !is_loopback(host)};
    KL_TRY(set_host_and_port(host, port, &url, err));
    *ret = url;
    return KL_OK;
}

/* Splits "host", "host:port", "[v6]" or "[v6]:port" into host and port. Sets *ret_port to 0 if there is no port. */
static enum kl_rc split_authority(struct kl_slice text, struct kl_slice *ret_host, int *ret_port, struct kl_err *err) {
    struct kl_slice rest;
    if (text.len > 0 && text.ptr[0] == '[') {
        const char *close = memchr(text.ptr, ']', text.len);
        if (close == NULL) {
            return kl_fail(err, KL_E_INVALID_INPUT, "missing \"]\" in server address");
        }
        *ret_host = kl_slice(text.ptr + 1, (size_t)(close - text.ptr) - 1);
        rest = kl_slice_from(text, (size_t)(close - text.ptr) + 1);
    } else {
        const char *colon = memchr(text.ptr, ':', text.len);
        size_t n = colon ? (size_t)(colon - text.ptr) : text.len;
        *ret_host = kl_slice(text.ptr, n);
        rest = kl_slice_from(text, n);
    }
    *ret_port = 0;
    if (rest.len > 0) {
        int64_t port = 0;
        if (rest.ptr[0] != ':' || !kl_parse_i64(kl_slice_from(rest, 1), &port) || port < 1 || port > 65535) {
            return kl_fail(err, KL_E_INVALID_INPUT, "port must be a number from 1 to 65535");
        }
        *ret_port = (int)port;
    }
    return KL_OK;
}

enum kl_rc kl_url_parse(struct kl_slice text, struct kl_url *ret, struct kl_err *err) {
    struct kl_url url = {0};
    struct kl_slice rest = kl_slice_trim(text);
    bool has_scheme = true;
    if (rest.len >= 7 && kl_slice_ieq(kl_slice(rest.ptr, 7), KL_S("http://"))) {
        rest = kl_slice_from(rest, 7);
    } else if (rest.len >= 8 && kl_slice_ieq(kl_slice(rest.ptr, 8), KL_S("https://"))) {
        url.tls = true;
        rest = kl_slice_from(rest, 8);
    } else {
        has_scheme = false;
    }
    if (rest.len > 0 && rest.ptr[rest.len - 1] == '/') {
        rest.len--;
    }
    for (size_t i = 0; i < rest.len; i++) {
        if (memchr("/?#@", rest.ptr[i], 4) != NULL) {
            kl_fail(err, KL_E_INVALID_INPUT, "invalid server address: \"%.*s\"", KL_FMT(text));
            kl_err_hint(err, "Use the form http://host:port or https://host:port.");
            return KL_E_INVALID_INPUT;
        }
    }
    struct kl_slice host;
    int port;
    if (rest.len == 0) {
        return kl_fail(err, KL_E_INVALID_INPUT, "server address is empty");
    }
    KL_TRY(split_authority(rest, &host, &port, err));
    if (!has_scheme) {
        url.tls = !is_loopback(host);
    }
    KL_TRY(set_host_and_port(host, port, &url, err));
    *ret = url;
    return KL_OK;
}

enum kl_rc kl_url_parse_list(struct kl_slice text, struct kl_url ret[KL_URLS_MAX], size_t *ret_n, struct kl_err *err) {
    size_t n = 0;
    for (bool more = true; more; n++) {
        const char *comma = text.len > 0 ? memchr(text.ptr, ',', text.len) : NULL;
        size_t len = comma ? (size_t)(comma - text.ptr) : text.len;
        if (n == KL_URLS_MAX) {
            return kl_fail(err, KL_E_INVALID_INPUT, "too many server addresses: the limit is %d", KL_URLS_MAX);
        }
        KL_TRY(kl_url_parse(kl_slice(text.ptr, len), &ret[n], err));
        more = comma != NULL;
        text = kl_slice_from(text, len + more);
    }
    *ret_n = n;
    return KL_OK;
}

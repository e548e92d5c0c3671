/* Classifies addresses and URLs, to protect against server-side request forgery. Any thread. */
#include "http/curl/internal.h"
#include "http/curl/post.h"
#include "os/waits.h"

#include <arpa/inet.h>

/* Ordered from the least to the most restricted. */
enum scope { PUBLIC, PRIVATE, LINK_LOCAL };

struct prefix {
    uint8_t bytes[16];
    unsigned bits;
};

static bool has_prefix(const uint8_t *address, const struct prefix *p) {
    unsigned whole = p->bits / 8, rest = p->bits % 8;
    return memcmp(address, p->bytes, whole) == 0 &&
           (rest == 0 || (address[whole] ^ p->bytes[whole]) >> (8 - rest) == 0);
}

static enum scope scope_of_ipv4(const uint8_t *address) {
    static const struct prefix private[] = {{{0}, 8}, {{10}, 8}, {{100, 64}, 10}, {{127}, 8}, {{172, 16}, 12},
        {{192, 0, 0}, 24}, {{192, 168}, 16}, {{198, 18}, 15}, {{224}, 3}};
    for (size_t i = 0; i < KL_LEN(private); i++) {
        if (has_prefix(address, &private[i])) {
            return PRIVATE;
        }
    }
    return address[0] == 169 && address[1] == 254 ? LINK_LOCAL : PUBLIC;
}

/* Classifies an IPv6 address by its prefix and by the IPv4 address that it embeds. */
static enum scope scope_of_ipv6(const uint8_t *address) {
    static const struct {
        struct prefix prefix;
        enum scope scope;
        unsigned ipv4_at; /* position of the embedded address, or 0 */
    } ranges[] = {
        {{{[10] = 0xff, 0xff}, 96}, PUBLIC, 12},          /* IPv4-mapped */
        {{{[8] = 0xff, 0xff}, 96}, PRIVATE, 12},          /* IPv4-translated */
        {{{0}, 96}, PRIVATE, 12},                         /* unspecified, loopback and IPv4-compatible */
        {{{0, 0x64, 0xff, 0x9b}, 96}, PUBLIC, 12},        /* NAT64 */
        {{{0, 0x64, 0xff, 0x9b, 0, 1}, 48}, PRIVATE, 12}, /* local NAT64 */
        {{{0x20, 0x02}, 16}, PUBLIC, 2},                  /* 6to4 */
        {{{0x20, 0x01}, 32}, PRIVATE, 0},                 /* Teredo */
        {{{0xfe, 0x80}, 10}, LINK_LOCAL, 0},              /* link-local */
        {{{0xfd, 0, 0x0e, 0xc2}, 64}, LINK_LOCAL, 0},     /* the instance metadata of Amazon EC2 */
        {{{0x20}, 3}, PUBLIC, 0},                         /* global unicast */
    };
    for (size_t i = 0; i < KL_LEN(ranges); i++) {
        if (has_prefix(address, &ranges[i].prefix)) {
            enum scope embedded = ranges[i].ipv4_at > 0 ? scope_of_ipv4(address + ranges[i].ipv4_at) : PUBLIC;
            return KL_MAX(embedded, ranges[i].scope);
        }
    }
    return PRIVATE;
}

enum kl_rc kl_curl__check_address(const char *address, bool allow_private, struct kl_err *err) {
    uint8_t bytes[16];
    enum scope scope;
    if (inet_pton(AF_INET, address, bytes) == 1) {
        scope = scope_of_ipv4(bytes);
    } else if (inet_pton(AF_INET6, address, bytes) == 1) {
        scope = scope_of_ipv6(bytes);
    } else {
        return kl_fail(err, KL_E_INVALID_INPUT, "invalid IP address %s", address);
    }
    if (scope == LINK_LOCAL) {
        return kl_fail(err, KL_E_INVALID_INPUT, "link-local address %s is not allowed", address);
    }
    if (scope == PRIVATE && !allow_private) {
        return kl_fail(err, KL_E_INVALID_INPUT, "private address %s is not allowed without private = true", address);
    }
    return KL_OK;
}

/* Checks a host if it is a literal address in any notation, or localhost. Modifies the string. */
static enum kl_rc check_host(char *host, bool allow_private, struct kl_err *err) {
    struct in_addr ipv4;
    char text[INET_ADDRSTRLEN];
    if (host[0] == '[') {
        host[strcspn(host, "]%")] = '\0';
        return kl_curl__check_address(host + 1, allow_private, err);
    }
    if (inet_aton(strcasecmp(host, "localhost") == 0 ? "127.0.0.1" : host, &ipv4) != 0) {
        return kl_curl__check_address(inet_ntop(AF_INET, &ipv4, text, sizeof(text)), allow_private, err);
    }
    return KL_OK;
}

enum kl_rc kl_curl_check_url(const char *url, bool allow_private, struct kl_err *err) {
    KL_ASSERT_MAY_CALL_REMOTE();
    if (strncasecmp(url, "https://", 8) != 0 && !(allow_private && strncasecmp(url, "http://", 7) == 0)) {
        return kl_fail(err, KL_E_INVALID_INPUT, "the URL must start with https://, or with http:// if private = true");
    }
    KL_TRY(kl_curl__load_curl(err));

    CURLU *parsed = kl_curl__api.url();
    char *host = NULL;
    enum kl_rc rc;
    CURLUcode code = kl_curl__api.url_set(parsed, CURLUPART_URL, url, CURLU_DISALLOW_USER);
    if (code == CURLUE_USER_NOT_ALLOWED) {
        rc = kl_fail(err, KL_E_INVALID_INPUT, "the URL must not contain a user name or password");
        kl_err_hint(err, "Send an Authorization header with the option headers, which is stored encrypted.");
    } else if (code != CURLUE_OK || kl_curl__api.url_get(parsed, CURLUPART_HOST, &host, 0) != CURLUE_OK) {
        rc = kl_fail(err, KL_E_INVALID_INPUT, "the URL is malformed");
    } else {
        rc = check_host(host, allow_private, err);
    }
    kl_curl__api.free(host);
    kl_curl__api.url_cleanup(parsed);
    return rc;
}

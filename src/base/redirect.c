/* The target receives a session, so a URL that a browser could parse differently is rejected. */
#include "base/redirect.h"
#include "base/assert.h"
#include "base/text.h"

/* Returns the part of `s` before the first delimiter at or after `start`. */
static struct kl_slice up_to(struct kl_slice s, size_t start, const char *delimiters) {
    while (start < s.len && strchr(delimiters, s.ptr[start]) == NULL) {
        start++;
    }
    return kl_slice_head(s, start);
}

/* Returns true if the text has only visible ASCII characters, and no backslash. */
static bool is_printable(struct kl_slice url) {
    for (size_t i = 0; i < url.len; i++) {
        if (url.ptr[i] <= ' ' || url.ptr[i] > '~' || url.ptr[i] == '\\') {
            return false;
        }
    }
    return true;
}

/* Returns the scheme and authority of an HTTP URL without a default port, or an empty string for any other text. */
static struct kl_slice origin_of(struct kl_slice url) {
    bool is_secure = kl_slice_starts_with(url, KL_S("https://"));
    if (!is_printable(url) || (!is_secure && !kl_slice_starts_with(url, KL_S("http://")))) {
        return KL_SLICE_NONE;
    }
    const struct kl_slice origin = up_to(url, strlen("http://") + is_secure, "/?#");
    const struct kl_slice port = is_secure ? KL_S(":443") : KL_S(":80");
    size_t before_port = origin.len - port.len;
    return kl_slice_eq(kl_slice_from(origin, before_port), port) ? kl_slice_head(origin, before_port) : origin;
}

/* ---- patterns ---- */

static bool contains(struct kl_slice s, char c) { return s.len > 0 && memchr(s.ptr, c, s.len) != NULL; }

/* Returns the text between the slashes that follow the scheme, and the path. */
static struct kl_slice authority_of(struct kl_slice url) {
    size_t start = KL_MIN(up_to(url, 0, ":").len + 1, url.len);
    while (start < url.len && url.ptr[start] == '/') {
        start++;
    }
    return up_to(kl_slice_from(url, start), 0, "/?#");
}

/* Decodes percent escapes until none remains, because a proxy and an application may each decode once. */
static struct kl_slice decode_fully(struct kl_slice s, char buffer[KL_REDIRECT_MAX]) {
    size_t n = 0;
    for (size_t i = 0; i < s.len; i++) {
        buffer[n++] = s.ptr[i];
        while (n >= 3 && buffer[n - 3] == '%' && kl_hex_value(buffer[n - 2]) >= 0 && kl_hex_value(buffer[n - 1]) >= 0) {
            buffer[n - 3] = (char)(kl_hex_value(buffer[n - 2]) * 16 + kl_hex_value(buffer[n - 1]));
            n -= 2;
        }
    }
    return kl_slice(buffer, n);
}

/* Returns false if the URL is too long, or has a backslash, user information or a dot segment, even an encoded one. */
static bool is_unambiguous(struct kl_slice url) {
    char buffer[KL_REDIRECT_MAX];
    if (url.len > sizeof(buffer) || !is_printable(url) || contains(decode_fully(url, buffer), '\\') ||
        contains(decode_fully(authority_of(url), buffer), '@')) {
        return false;
    }

    const struct kl_slice path = decode_fully(up_to(url, 0, "?#"), buffer);
    for (size_t i = 0; i < path.len; i++) {
        if (path.ptr[i] == '/' || path.ptr[i] == ':') {
            /* Some servers remove the parameters of a segment, which follow a semicolon. */
            const struct kl_slice segment = up_to(kl_slice_from(path, i + 1), 0, "/;?#");
            if (kl_slice_eq_str(segment, ".") || kl_slice_eq_str(segment, "..")) {
                return false;
            }
        }
    }
    return true;
}

/* Matches a URL of at most KL_REDIRECT_MAX bytes. One asterisk stands for any characters but '/' and '.', and
 * two also for those. Only a final wildcard covers '?' and '#', or the rest of the pattern could match outside the
 * path. */
static bool matches(const char *pattern, struct kl_slice url) {
    bool ends_at[KL_REDIRECT_MAX + 1] = {true}; /* the lengths of the prefixes that match so far */
    for (const char *p = pattern; *p != '\0'; p++) {
        if (*p != '*') {
            for (size_t i = url.len; i > 0; i--) {
                ends_at[i] = ends_at[i - 1] && url.ptr[i - 1] == *p;
            }
            ends_at[0] = false;
            continue;
        }
        bool is_double = p[1] == '*';
        p += is_double;
        for (size_t i = 0; i < url.len; i++) {
            char c = url.ptr[i];
            ends_at[i + 1] |=
                ends_at[i] && (is_double || (c != '/' && c != '.')) && (p[1] == '\0' || (c != '?' && c != '#'));
        }
    }
    return ends_at[url.len];
}

/* Returns true if the entry uses '?', brackets or braces as a wildcard, and not for a query or an IPv6 address. */
static bool has_other_wildcard(struct kl_slice entry) {
    const struct kl_slice authority = authority_of(entry);
    bool is_ipv6 = authority.len > 0 && authority.ptr[0] == '[' && contains(up_to(authority, 0, "]"), ':');
    const char *bracket = strrchr(entry.ptr, '['), *query = strchr(entry.ptr, '?');
    if (strpbrk(entry.ptr, "{}") != NULL || (bracket != NULL && !(is_ipv6 && bracket == authority.ptr))) {
        return true;
    }
    return query != NULL && (strchr(query + 1, '?') != NULL || strchr("./:-", query[1]) != NULL);
}

const char *kl_redirect_check(const char *text, bool is_first) {
    const struct kl_slice entry = kl_slice_str(text), scheme = up_to(entry, 0, ":/?#*");
    const char *first = strchr(text, '*');
    if (has_other_wildcard(entry) || strstr(text, "***") != NULL) {
        return "supports only the wildcards * and **";
    }
    if (first == NULL) {
        return NULL;
    }
    if (is_first) {
        return "must begin with a URL without wildcards, because the first entry is the default target";
    }

    const struct kl_slice authority = authority_of(entry);
    bool is_http = kl_slice_ieq_str(scheme, "http") || kl_slice_ieq_str(scheme, "https");
    if (scheme.len == 0 || text[scheme.len] != ':' || strrchr(text, '*') >= text + strcspn(text, "?#") ||
        (is_http && (authority.len == 0 || first < authority.ptr + authority.len))) {
        return "allows wildcards only in the path, or after a scheme other than HTTP; list each host and port";
    }
    return is_unambiguous(entry) ? NULL : "has a pattern that matches no valid target";
}

/* ---- targets ---- */

struct kl_slice kl_redirect_select(struct kl_slice requested, const char *const *allowed, size_t n) {
    KL_ASSERT(n > 0);
    const struct kl_slice first = kl_slice_str(allowed[0]), origin = origin_of(first);
    bool is_allowed = origin.len > 0 && kl_slice_ieq(origin_of(requested), origin);
    for (size_t i = 0; i < n; i++) {
        is_allowed |= strchr(allowed[i], '*') != NULL ? is_unambiguous(requested) && matches(allowed[i], requested)
                                                      : kl_slice_eq_str(requested, allowed[i]);
    }
    return is_allowed && requested.len <= KL_REDIRECT_MAX ? requested : first;
}

void kl_redirect_put(struct kl_slice target, struct kl_slice query, struct kl_slice fragment, struct kl_buf *out) {
    const struct kl_slice base = up_to(target, 0, "#");
    kl_buf_slice(out, base);
    if (query.len > 0) {
        kl_buf_putc(out, up_to(base, 0, "?").len < base.len ? '&' : '?');
        kl_buf_slice(out, query);
    }
    kl_buf_puts(out, fragment.len > 0 ? "#" : "");
    kl_buf_slice(out, fragment.len > 0 ? fragment : kl_slice_from(target, base.len));
}

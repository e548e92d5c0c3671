/* The target receives a session, so a URL that a browser could parse differently is rejected. */
#include "supabase/redirect.h"
#include "base/assert.h"

/* Returns the part of `s` before the first delimiter at or after `start`. */
static struct kl_slice up_to(struct kl_slice s, size_t start, const char *delimiters) {
    while (start < s.len && strchr(delimiters, s.ptr[start]) == NULL) {
        start++;
    }
    return kl_slice_head(s, start);
}

/* Returns the scheme and authority of an HTTP URL without a default port, or an empty string for any other text. */
static struct kl_slice origin_of(struct kl_slice url) {
    for (size_t i = 0; i < url.len; i++) {
        if (url.ptr[i] <= ' ' || url.ptr[i] > '~' || url.ptr[i] == '\\') {
            return KL_SLICE_NONE;
        }
    }
    bool is_secure = kl_slice_starts_with(url, KL_S("https://"));
    if (!is_secure && !kl_slice_starts_with(url, KL_S("http://"))) {
        return KL_SLICE_NONE;
    }
    const struct kl_slice origin = up_to(url, strlen("http://") + is_secure, "/?#");
    const struct kl_slice port = is_secure ? KL_S(":443") : KL_S(":80");
    size_t before_port = origin.len - port.len;
    return kl_slice_eq(kl_slice_from(origin, before_port), port) ? kl_slice_head(origin, before_port) : origin;
}

struct kl_slice kl_supabase_redirect_select(struct kl_slice requested, const char *const *allowed, size_t n) {
    KL_ASSERT(n > 0);
    const struct kl_slice first = kl_slice_str(allowed[0]), origin = origin_of(first);
    bool is_allowed = origin.len > 0 && kl_slice_ieq(origin_of(requested), origin);
    for (size_t i = 0; i < n; i++) {
        is_allowed |= kl_slice_eq_str(requested, allowed[i]);
    }
    return is_allowed && requested.len <= KL_SUPABASE_REDIRECT_MAX ? requested : first;
}

void kl_supabase_redirect_put(
    struct kl_slice target, struct kl_slice query, struct kl_slice fragment, struct kl_buf *out) {
    const struct kl_slice base = up_to(target, 0, "#");
    kl_buf_slice(out, base);
    if (query.len > 0) {
        kl_buf_putc(out, up_to(base, 0, "?").len < base.len ? '&' : '?');
        kl_buf_slice(out, query);
    }
    kl_buf_puts(out, fragment.len > 0 ? "#" : "");
    kl_buf_slice(out, fragment.len > 0 ? fragment : kl_slice_from(target, base.len));
}

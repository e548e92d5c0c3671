/* Rendering of the embedded HTML templates. See page.h. */
#include "net/core/page.h"

#include <stdio.h>

KL_NET__BUILT_IN(kl_net__page_head, KL_PAGE_HEAD);

static void put_html(struct kl_buf *out, struct kl_slice text) {
    for (size_t i = 0; i < text.len; i++) {
        if (strchr("<>&\"'", text.ptr[i])) {
            kl_buf_printf(out, "&#%d;", text.ptr[i]);
        } else {
            kl_buf_putc(out, text.ptr[i]);
        }
    }
}

static struct kl_slice value_of(const struct kl_net__page *page, struct kl_slice name) {
    for (size_t i = 0; i < page->n_parts; i++) {
        if (kl_slice_eq_str(name, page->parts[i].name)) {
            return page->parts[i].value;
        }
    }
    return KL_SLICE_NONE;
}

/* Appends the template `html` to `out`, substituting variables and omitting the sections whose variable is empty. */
static void render(struct kl_buf *out, const char *html, const struct kl_net__page *page, const char *nonce) {
    const char *open;
    while ((open = strstr(html, "{{")) != NULL) {
        const char *close = strstr(open, "}}");
        KL_ASSERT(close);
        struct kl_slice name = kl_slice(open + 2, (size_t)(close - open - 2));
        kl_buf_append(out, html, (size_t)(open - html));
        put_html(out, kl_slice_eq_str(name, "nonce") ? kl_slice_str(nonce) : value_of(page, name));
        html = close + 2;
        if (name.ptr[0] == '?' && value_of(page, kl_slice_from(name, 1)).len == 0) {
            char end[64];
            snprintf(end, sizeof end, "{{/%.*s}}", KL_FMT(kl_slice_from(name, 1)));
            html = strstr(html, end);
            KL_ASSERT(html);
        }
    }
    kl_buf_puts(out, html);
}

/* Pages with a form have no form-action directive, because browsers also apply it to the redirect after the submission,
 * which leads to another origin. */
void kl_net__respond_page(struct kl_net__request *r, int status, const struct kl_net__page *page) {
    char nonce[17], policy[200];
    snprintf(nonce, sizeof nonce, "%016llx", (unsigned long long)kl_random_u64());
    snprintf(policy, sizeof policy,
        "default-src 'none'; style-src 'nonce-%s'; img-src data:; base-uri 'none'; %sframe-ancestors 'none'", nonce,
        page->has_form ? "" : "form-action 'none'; ");
    render(&r->out, kl_net__page_head, page, nonce);
    render(&r->out, page->html, page, nonce);
    kl_net__add_header(r, "content-security-policy", kl_slice_str(policy));
    kl_net__add_header(r, "x-frame-options", KL_S("DENY"));
    kl_net__add_header(r, "x-content-type-options", KL_S("nosniff"));
    kl_net__add_header(r, "referrer-policy", KL_S("no-referrer"));
    kl_net__respond(r, status, "text/html; charset=utf-8");
}

/* Returns true if the host contains only safe characters. It is used in headers and in commands that users copy into a
 * shell. */
static bool is_plain_host(struct kl_slice host) {
    for (size_t i = 0; i < host.len; i++) {
        char c = host.ptr[i];
        bool plain =
            (c >= 'a' && c <= 'z') || (c >= 'A' && c <= 'Z') || (c >= '0' && c <= '9') || (c && strchr(".-:[]", c));
        if (!plain) {
            return false;
        }
    }
    return host.len > 0 && host.len < 256;
}

struct kl_slice kl_net__base_url(struct kl_net__request *r) {
    const struct kl_net *n = r->loop->net;
    struct kl_slice host = r->head.host;
    if (n->options.public_origin) {
        struct kl_slice origin = kl_slice_str(n->options.public_origin);
        return kl_slice(origin.ptr, origin.len - (origin.len > 0 && origin.ptr[origin.len - 1] == '/'));
    }
    if (!is_plain_host(host)) {
        return kl_slice_str(kl_arena_printf(&r->arena, "http://127.0.0.1:%d", n->port));
    }
    return kl_slice_str(kl_arena_printf(&r->arena, "%s://%.*s", r->https ? "https" : "http", (int)host.len, host.ptr));
}

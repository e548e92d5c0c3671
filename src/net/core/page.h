/* HTML pages that the server renders from embedded templates. The pages load no other resources: styles carry a nonce,
 * scripts are not allowed, and other pages cannot frame them. */
#ifndef KL_NET_CORE_PAGE_H
#define KL_NET_CORE_PAGE_H

#include "net/core/internal.h"

/* Embeds the file at `path`, followed by a NUL, as a char array called `name`. */
#define KL_NET__BUILT_IN(name, path)                                                                                   \
    __asm__(".pushsection .rodata\n" #name ": .incbin \"" path "\"\n.byte 0\n.popsection\n");                          \
    extern const char name[] __attribute__((visibility("hidden")))

/* A template variable. {{name}} is replaced with the HTML-escaped value. A section {{?name}} .. {{/name}} is omitted if
 * the value is empty or missing. */
struct kl_net__page_part {
    const char *name;
    struct kl_slice value;
};
struct kl_net__page {
    const char *html; /* template that is appended to page.html; starts with the title, and may use {{nonce}} */
    const struct kl_net__page_part *parts;
    size_t n_parts;
    bool has_form;
};
/* Renders the page and sends it with a restrictive Content-Security-Policy. */
void kl_net__respond_page(struct kl_net__request *r, int status, const struct kl_net__page *page);

/* Returns the base URL under which this client reaches the server, without a trailing '/'. The string lives at least as
 * long as the request. */
struct kl_slice kl_net__base_url(struct kl_net__request *r);

#endif

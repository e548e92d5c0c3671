/* Pages that the server makes itself, from HTML that is built in. They ask for nothing else: styles carry a nonce,
 * scripts are not allowed, and no other page can frame them. */
#ifndef KL_NET_PAGE_H
#define KL_NET_PAGE_H

#include "net/internal.h"

/* The bytes of a file and a NUL, as an array of that name. */
#define KL_NET__BUILT_IN(name, path)                                                                                   \
    __asm__(".pushsection .rodata\n" #name ": .incbin \"" path "\"\n.byte 0\n.popsection\n");                          \
    extern const char name[] __attribute__((visibility("hidden")))

/* {{name}} in a page is the value, escaped. {{?name}} .. {{/name}} is left out when the value is empty or not given. */
struct kl_net__page_part {
    const char *name;
    struct kl_slice value;
};
struct kl_net__page {
    const char *html; /* follows page.html, and begins with its title. Has {{nonce}} too */
    const struct kl_net__page_part *parts;
    size_t n_parts;
    bool has_form;
};
void kl_net__respond_page(struct kl_net__request *r, int status, const struct kl_net__page *page);

/* The address under which this client reaches the server, without a last '/'; in the request's arena. */
struct kl_slice kl_net__own_address(struct kl_net__request *r);

#endif

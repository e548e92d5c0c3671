/* Fuzzes the redirect targets of /auth/v1. The result must stay at an allowed origin, and be safe in a header. */
#include "base/assert.h"
#include "base/redirect.h"

#include <strings.h>

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size) {
    static const char *const allowed[] = {
        "https://a.org/home", "app://login", "https://b.org/in/**", "https://c.org/*/in"};
    static const char *const safe[] = {"https://a.org/", "https://a.org?", "https://a.org:443/", "https://a.org:443?",
        "app://login?code=1", "https://b.org/in/", "https://c.org/"};
    kl_auto_buf url = {0};
    const struct kl_slice target = kl_redirect_select(kl_slice(data, size), allowed, KL_LEN(allowed));
    kl_redirect_put(target, KL_S("code=1"), KL_SLICE_NONE, &url);
    kl_buf_putc(&url, '\0');

    KL_ASSERT(!kl_slice_starts_with(target, KL_S("https://b.org/in/../")));
    kl_auto_buf entry = {0};
    kl_buf_append(&entry, data, size);
    kl_buf_putc(&entry, '\0');
    if (kl_redirect_check(entry.data, false) == NULL) {
        const char *const entries[] = {allowed[0], entry.data};
        const struct kl_slice other = KL_S("https://evil.org/");
        KL_ASSERT(
            kl_redirect_select(other, entries, 2).ptr != other.ptr || strncmp(entry.data, other.ptr, other.len) == 0);
    }

    bool is_safe = false;
    for (size_t i = 0; i < KL_LEN(safe); i++) {
        is_safe |= strncasecmp(url.data, safe[i], strlen(safe[i])) == 0;
    }
    KL_ASSERT(is_safe && strcspn(url.data, "\r\n\t \\") == url.len - 1);
    KL_ASSERT(memmem(url.data, strcspn(url.data, "#"), "code=1", 6) != NULL);
    return 0;
}

/* Fuzzes the parsers for HTTP header values and URLs: ranges, cookies, parameters, IP addresses and forwarded client
 * addresses. A parsed range must be within the resource's size, and every returned slice must be within the input. */
#include "net/parts/parts.h"

#include <stdlib.h>

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

static void check_inside(struct kl_slice part, struct kl_slice text) {
    KL_ASSERT(part.len == 0 || (part.ptr >= text.ptr && part.ptr + part.len <= text.ptr + text.len));
}

static void check_range(struct kl_slice text) {
    static const uint64_t sizes[] = {0, 1, 1000, UINT32_MAX, UINT64_MAX / 2};
    for (size_t i = 0; i < KL_LEN(sizes); i++) {
        uint64_t offset, length;
        if (kl_range_parse(text, sizes[i], &offset, &length)) {
            KL_ASSERT(length == 0 || (offset < sizes[i] && length <= sizes[i] - offset));
        }
    }
}

/* Parses the input as an IP address, a CIDR block and a list of forwarded addresses. */
static void check_address(struct kl_slice text) {
    char formatted[KL_IP_TEXT_MAX];
    struct kl_ip ip, again;
    struct kl_cidr net;
    if (kl_ip_parse(text, &ip)) {
        kl_ip_format(&ip, formatted);
        KL_ASSERT(kl_ip_parse(kl_slice_str(formatted), &again) && memcmp(&ip, &again, sizeof(ip)) == 0);
        KL_ASSERT(kl_ip_limit_key(&ip).len <= sizeof(ip));
    }
    if (kl_cidr_parse(text, &net)) {
        KL_ASSERT(net.bits <= 128 && kl_cidr_match(&net, &net.net));
    }
    kl_cidr_parse(KL_S("10.0.0.0/8"), &net);
    kl_ip_parse(KL_S("10.1.2.3"), &ip);
    kl_forwarded_for(text, &net, 1, &ip);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size) {
    struct kl_buf decoded = {0};
    /* allocated with the exact size, so that a sanitizer detects reads past the end */
    char *copy = malloc(size + !size);
    memcpy(copy, data, size);
    struct kl_slice text = kl_slice(copy, size);
    check_range(text);
    check_address(text);
    check_inside(kl_cookie_get(text, "a"), text);
    check_inside(kl_header_param(text, "a"), text);
    check_inside(kl_auth_scheme(text, "a"), text);
    check_inside(kl_query_get(text, "a"), text);
    kl_media_type_is(text, "a/b");
    kl_header_has_token(text, "a");
    kl_request_id_ok(text);
    kl_origin_listed(text, (const char *const[]){"a://b/"}, 1);
    KL_ASSERT(!kl_percent_decode(text, &decoded) || decoded.len <= size);
    kl_buf_deinit(&decoded);
    free(copy);
    return 0;
}

#include "crypto/hmac.h"
#include "base/assert.h"
#include "crypto/sha256.h"

#include <limits.h>
#include <openssl/hmac.h>

size_t kl_hmac(const EVP_MD *md, struct kl_slice key, struct kl_slice text, uint8_t *ret) {
    KL_ASSERT(key.len <= INT_MAX);
    /* To OpenSSL, a NULL key means the key of the previous call. */
    const char *key_bytes = key.len > 0 ? key.ptr : "", *text_bytes = text.len > 0 ? text.ptr : "";
    unsigned len = 0;
    return HMAC(md, key_bytes, (int)key.len, (const uint8_t *)text_bytes, text.len, ret, &len) != NULL ? len : 0;
}

void kl_hmac_sha256(struct kl_slice key, struct kl_slice text, uint8_t *ret) {
    if (kl_hmac(kl_sha256_algorithm(), key, text, ret) == 0) {
        kl_panic(__FILE__, __LINE__, "could not compute HMAC-SHA-256");
    }
}

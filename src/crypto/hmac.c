/* Implements hmac.h. */
#include "crypto/hmac.h"
#include "base/assert.h"

#include <limits.h>
#include <openssl/hmac.h>

void kl_hmac_sha256(struct kl_slice key, struct kl_slice text, uint8_t *ret) {
    KL_ASSERT(key.len <= INT_MAX);
    /* To OpenSSL, a NULL key means the key of the previous call. */
    const char *key_bytes = key.len > 0 ? key.ptr : "", *text_bytes = text.len > 0 ? text.ptr : "";
    if (HMAC(EVP_sha256(), key_bytes, (int)key.len, (const uint8_t *)text_bytes, text.len, ret, NULL) == NULL) {
        kl_panic(__FILE__, __LINE__, "could not compute HMAC-SHA-256");
    }
}

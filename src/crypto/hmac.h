/* HMAC with SHA-256 (RFC 2104), on OpenSSL. Any thread. */
#ifndef KL_CRYPTO_HMAC_H
#define KL_CRYPTO_HMAC_H

#include "base/slice.h"

#define KL_HMAC_SHA256_BYTES 32

/* Writes the MAC of `text` to `ret`, which has KL_HMAC_SHA256_BYTES bytes and may be the key. The key and the text may
 * be empty. Aborts if OpenSSL fails, which it does only without memory or without SHA-256. */
void kl_hmac_sha256(struct kl_slice key, struct kl_slice text, uint8_t *ret);

struct evp_md_st;
/* Stores the HMAC for one of OpenSSL's hash algorithms in `ret`, and returns its size, or 0 on failure. */
size_t kl_hmac(const struct evp_md_st *md, struct kl_slice key, struct kl_slice text, uint8_t *ret);

#endif

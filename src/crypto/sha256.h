/* SHA-256, on OpenSSL. Any thread.
 *
 * OpenSSL's SHA256 and EVP_sha256 look up the implementation under a lock at each use, which costs more than hashing a
 * short text. These functions look it up once. They abort if OpenSSL lacks memory or SHA-256. */
#ifndef KL_CRYPTO_SHA256_H
#define KL_CRYPTO_SHA256_H

#include "base/slice.h"

#include <openssl/sha.h>
#include <openssl/types.h>

/* Writes the digest of `text` to `ret`, and returns `ret`. */
uint8_t *kl_sha256(struct kl_slice text, uint8_t ret[SHA256_DIGEST_LENGTH]);
/* Returns the algorithm for OpenSSL's EVP functions. It stays valid until the process ends. */
const EVP_MD *kl_sha256_algorithm(void);

#endif

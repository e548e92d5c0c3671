#include "crypto/sha256.h"

#include "base/assert.h"

#include <openssl/evp.h>
#include <pthread.h>

static EVP_MD *algorithm;

static void fetch_algorithm(void) {
    algorithm = EVP_MD_fetch(NULL, "SHA256", NULL);
    KL_MUST(algorithm != NULL);
}

const EVP_MD *kl_sha256_algorithm(void) {
    static pthread_once_t once = PTHREAD_ONCE_INIT;
    pthread_once(&once, fetch_algorithm);
    return algorithm;
}

uint8_t *kl_sha256(struct kl_slice text, uint8_t ret[SHA256_DIGEST_LENGTH]) {
    KL_MUST(EVP_Digest(text.ptr, text.len, ret, NULL, kl_sha256_algorithm(), NULL) == 1);
    return ret;
}

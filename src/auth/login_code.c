/* Single-use login codes. `kalam ui` obtains a code with the local root token and passes it to the browser.
 *
 * A code has 128 random bits and is compared in constant time. It expires on first use or after a minute. Only a few
 * codes can be outstanding, and a new one replaces the oldest. Codes are kept only in memory. All functions may be
 * called from any thread. */
#include "auth/auth.h"

#include <openssl/crypto.h>
#include <pthread.h>
#include <stdlib.h>

#define OPEN_MAX 8

struct code {
    char text[KL_LOGIN_CODE_BYTES];
    int64_t expires_ns; /* expiration time; 0 marks a free slot */
};

struct kl_login_codes {
    pthread_mutex_t lock; /* protects the array of outstanding codes */
    struct code open[OPEN_MAX];
};

struct kl_login_codes *kl_login_codes_new(void) {
    struct kl_login_codes *c = kl_xcalloc(1, sizeof *c);
    pthread_mutex_init(&c->lock, NULL);
    return c;
}

void kl_login_codes_free(struct kl_login_codes *c) {
    if (c) {
        OPENSSL_cleanse(c->open, sizeof c->open);
        pthread_mutex_destroy(&c->lock);
        free(c);
    }
}

void kl_login_code_create(struct kl_login_codes *c, int64_t now_ns, char ret[KL_LOGIN_CODE_BYTES + 1]) {
    unsigned char noise[KL_LOGIN_CODE_BYTES / 2];
    struct kl_buf text = kl_buf_on(ret, KL_LOGIN_CODE_BYTES + 1);
    kl_random_bytes(noise, sizeof noise);
    kl_hex_encode(&text, kl_slice(noise, sizeof noise));
    KL_ASSERT(!text.failed);
    ret[KL_LOGIN_CODE_BYTES] = '\0';
    OPENSSL_cleanse(noise, sizeof noise);
    pthread_mutex_lock(&c->lock);
    struct code *oldest = &c->open[0];
    for (size_t i = 1; i < OPEN_MAX; i++) {
        oldest = c->open[i].expires_ns < oldest->expires_ns ? &c->open[i] : oldest;
    }
    memcpy(oldest->text, ret, sizeof oldest->text);
    oldest->expires_ns = now_ns + KL_LOGIN_CODE_S * 1000000000LL;
    pthread_mutex_unlock(&c->lock);
}

bool kl_login_code_use(struct kl_login_codes *c, struct kl_slice code, int64_t now_ns) {
    bool good = false;
    if (code.len != KL_LOGIN_CODE_BYTES) {
        return false;
    }
    pthread_mutex_lock(&c->lock);
    for (size_t i = 0; i < OPEN_MAX; i++) {
        /* compare every slot, so that timing does not depend on which one matches */
        struct code *o = &c->open[i];
        if (CRYPTO_memcmp(o->text, code.ptr, sizeof o->text) == 0 && o->expires_ns != 0) {
            good = now_ns < o->expires_ns;
            *o = (struct code){0};
        }
    }
    pthread_mutex_unlock(&c->lock);
    return good;
}

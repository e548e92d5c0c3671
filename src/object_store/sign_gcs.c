/* Authentication for Google Cloud Storage. A service account exchanges a signed JWT assertion for an access token (RFC
 * 7523). A token is valid for an hour, and is cached until five minutes before it expires. Two threads that need a
 * token at the same time may both fetch one. */
#include "base/json.h"
#include "crypto/sha256.h"
#include "object_store/internal.h"

#include <openssl/evp.h>
#include <openssl/pem.h>
#include <stdlib.h>

#define GRANT "urn%3Aietf%3Aparams%3Aoauth%3Agrant-type%3Ajwt-bearer"
#define SCOPE "https://www.googleapis.com/auth/devstorage.read_write"
#define LIFE_S 3600
#define EARLY_S 300

static void put_json(struct kl_buf *out, const char *name, const char *value) {
    kl_json_str(out, kl_slice_str(name));
    kl_buf_putc(out, ':');
    kl_json_str(out, kl_slice_str(value));
    kl_buf_putc(out, ',');
}

static void put_assertion(const struct kl_object_store *b, int64_t now_s, struct kl_buf *out) {
    struct kl_buf claims = {0};
    kl_buf_putc(&claims, '{');
    put_json(&claims, "iss", b->config.key_id);
    put_json(&claims, "scope", SCOPE);
    put_json(&claims, "aud", b->config.token_url);
    kl_buf_printf(&claims, "\"iat\":%lld,\"exp\":%lld}", (long long)now_s, (long long)now_s + LIFE_S);
    kl_base64_encode(out, KL_S("{\"alg\":\"RS256\",\"typ\":\"JWT\"}"), true);
    kl_buf_putc(out, '.');
    kl_base64_encode(out, kl_buf_view(&claims), true);
    kl_buf_deinit(&claims);
}

/* Appends '.' and the RS256 signature of the current contents of `text`. Returns false if signing fails, for example
 * because `pem` is not an RSA private key. */
static bool sign_assertion(const char *pem, struct kl_buf *text) {
    BIO *in = BIO_new_mem_buf(pem, -1);
    EVP_PKEY *key = in ? PEM_read_bio_PrivateKey(in, NULL, NULL, NULL) : NULL;
    EVP_MD_CTX *md = EVP_MD_CTX_new();
    unsigned char signature[1024];
    size_t n = sizeof signature;
    bool ok = key && md && EVP_PKEY_base_id(key) == EVP_PKEY_RSA &&
              EVP_DigestSignInit(md, NULL, kl_sha256_algorithm(), NULL, key) == 1 &&
              EVP_DigestSign(md, signature, &n, (unsigned char *)text->data, text->len) == 1;
    EVP_MD_CTX_free(md);
    EVP_PKEY_free(key);
    BIO_free(in);
    if (ok) {
        kl_buf_putc(text, '.');
        kl_base64_encode(text, kl_slice(signature, n), true);
    }
    return ok && !text->failed;
}

static enum kl_rc read_token(struct kl_slice json, char **ret, int64_t *ret_life_s, struct kl_err *err) {
    struct kl_arena arena;
    int64_t life_s = 0;
    kl_arena_init(&arena, 0);
    struct kl_slice token = kl_json_text(json, "access_token", &arena);
    bool good = token.len > 0 && strpbrk(token.ptr, "\r\n") == NULL;
    *ret = good ? kl_xstrdup(token.ptr) : NULL;
    *ret_life_s = kl_json_int(json, "expires_in", &life_s) ? KL_MAX(life_s, (int64_t)0) : 0;
    kl_arena_deinit(&arena);
    return good ? KL_OK : kl_fail(err, KL_E_IO, "the Google OAuth token endpoint did not return an access token");
}

/* Requests an access token from the token service, and gets its lifetime in seconds. The caller frees *ret. */
static enum kl_rc fetch_token(
    struct kl_object_store *b, char **ret, int64_t *ret_life_s, const struct kl_deadline *until, struct kl_err *err) {
    struct kl_object_store__request r;
    struct kl_object_store__response a;
    struct kl_buf assertion = {0}, body = {0};
    put_assertion(b, kl_clock_wall_us() / 1000000, &assertion);
    enum kl_rc rc = KL_OK;
    if (!sign_assertion(b->config.key, &assertion)) {
        rc = kl_fail(err, KL_E_INVALID_INPUT, "the service account's private_key is not an RSA key in PEM format");
    } else {
        kl_buf_puts(&body, "grant_type=" GRANT "&assertion=");
        kl_buf_slice(&body, kl_buf_view(&assertion));
        kl_object_store__begin(b, &r, "POST", NULL);
        r.url = b->config.token_url;
        kl_object_store__header(&r, "Content-Type", "application/x-www-form-urlencoded");
        r.body.memory = kl_buf_view(&body);
        r.body.size = body.len;
        kl_object_store__response_init(&a);
        rc = kl_object_store__send(b, &r, &a, until, err);
        if (rc == KL_OK) {
            rc = read_token(kl_buf_view(&a.text), ret, ret_life_s, err);
        } else {
            kl_err_prefix(err, "cannot get a token for \"%.100s\"", b->config.key_id);
        }
        kl_object_store__response_deinit(&a);
    }
    kl_buf_deinit(&assertion);
    kl_buf_deinit(&body);
    return rc;
}

void kl_object_store__gcs_forget_token(struct kl_object_store *b) {
    pthread_mutex_lock(&b->lock);
    b->access_until_ns = 0;
    pthread_mutex_unlock(&b->lock);
}

/* Returns a copy of the cached token, which the caller frees, or NULL if there is none or it has expired. */
static char *cached_token(struct kl_object_store *b) {
    pthread_mutex_lock(&b->lock);
    bool good = b->access_token && kl_clock_mono_ns() < b->access_until_ns;
    char *copy = good ? kl_xstrdup(b->access_token) : NULL;
    pthread_mutex_unlock(&b->lock);
    return copy;
}

enum kl_rc kl_object_store__gcs_sign(struct kl_object_store *b, struct kl_object_store__request *r,
    const struct kl_deadline *until, struct kl_err *err) {
    char *token = cached_token(b);
    if (!token) {
        int64_t life_s = 0;
        KL_TRY(fetch_token(b, &token, &life_s, until, err));
        pthread_mutex_lock(&b->lock);
        free(b->access_token);
        b->access_token = kl_xstrdup(token);
        b->access_until_ns = kl_clock_mono_ns() + (life_s - KL_MIN(life_s / 2, (int64_t)EARLY_S)) * 1000000000LL;
        pthread_mutex_unlock(&b->lock);
    }
    kl_object_store__header(r, "Authorization", "Bearer %s", token);
    free(token);
    return KL_OK;
}

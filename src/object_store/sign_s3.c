/* AWS Signature Version 4, sent in headers. libcurl has an option for it, but the version in Debian 12 computes a wrong
 * signature if the path contains percent-encoded characters such as '='.
 *
 * The signature covers the method, the path, the query parameters, the host and all x-amz headers, including the
 * SHA-256 of the body. A store therefore rejects a request that was modified in transit, even over plain HTTP. */
#include "crypto/hmac.h"
#include "object_store/internal.h"

#include <openssl/crypto.h>
#include <time.h>

#define SHA_BYTES 32

static void hmac(struct kl_slice key, const char *text, char out[SHA_BYTES]) {
    kl_hmac_sha256(key, kl_slice_str(text), (uint8_t *)out);
}

static const char *header(const struct kl_object_store__request *r, const char *name) {
    for (unsigned i = 0; i < r->n_headers; i++) {
        if (strcmp(r->headers[i].name, name) == 0) {
            return r->headers[i].value;
        }
    }
    return NULL;
}

/* The headers that are signed, sorted by name. */
static const char *const signed_names[] = {
    "host", "x-amz-content-sha256", "x-amz-copy-source", "x-amz-date", "x-amz-security-token"};

static void put_names(const struct kl_object_store__request *r, struct kl_buf *out) {
    for (size_t i = 0; i < KL_LEN(signed_names); i++) {
        if (header(r, signed_names[i])) {
            kl_buf_printf(out, "%s%s", i ? ";" : "", signed_names[i]);
        }
    }
}

/* Appends the canonical request, as defined by Signature Version 4. */
static void put_canonical(const struct kl_object_store__request *r, struct kl_buf *out) {
    kl_buf_printf(out, "%s\n%s\n", r->method, r->path);
    for (unsigned i = 0; i < r->n_query; i++) {
        kl_buf_printf(out, "%s%s=", i ? "&" : "", r->query[i].name);
        kl_percent_encode(out, kl_slice_str(r->query[i].value), "");
    }
    kl_buf_putc(out, '\n');
    for (size_t i = 0; i < KL_LEN(signed_names); i++) {
        if (header(r, signed_names[i])) {
            kl_buf_printf(out, "%s:%s\n", signed_names[i], header(r, signed_names[i]));
        }
    }
    kl_buf_putc(out, '\n');
    put_names(r, out);
    kl_buf_printf(out, "\n%s", header(r, "x-amz-content-sha256"));
}

static void sign_text(const struct kl_object_store *b, const char *day, const char *text, char out[80]) {
    char key[SHA_BYTES], start[256];
    snprintf(start, sizeof start, "AWS4%s", b->config.key);
    hmac(kl_slice_str(start), day, key);
    hmac(kl_slice(key, SHA_BYTES), b->config.region, key);
    hmac(kl_slice(key, SHA_BYTES), "s3", key);
    hmac(kl_slice(key, SHA_BYTES), "aws4_request", key);
    hmac(kl_slice(key, SHA_BYTES), text, key);
    OPENSSL_cleanse(start, sizeof start);
    struct kl_buf hex = kl_buf_on(out, 80);
    kl_hex_encode(&hex, kl_slice(key, SHA_BYTES));
    out[hex.len] = 0;
}

enum kl_rc kl_object_store__s3_sign_at(
    struct kl_object_store *b, struct kl_object_store__request *r, int64_t now_s, struct kl_err *err) {
    char stamp[32], day[16], sum[80], signature[80];
    time_t now = (time_t)now_s;
    struct tm tm;
    gmtime_r(&now, &tm);
    strftime(stamp, sizeof stamp, "%Y%m%dT%H%M%SZ", &tm);
    strftime(day, sizeof day, "%Y%m%d", &tm);
    KL_TRY(kl_object_store__digest(&r->body, KL_OBJECT_STORE__SHA256, sum, err));
    kl_object_store__header(r, "host", "%s", b->host);
    kl_object_store__header(r, "x-amz-content-sha256", "%s", sum);
    kl_object_store__header(r, "x-amz-date", "%s", stamp);
    if (b->config.token) {
        kl_object_store__header(r, "x-amz-security-token", "%s", b->config.token);
    }
    struct kl_buf text = {0};
    put_canonical(r, &text);
    struct kl_object_store__source canonical = {.memory = kl_buf_view(&text), .fd = -1, .size = text.len};
    enum kl_rc rc =
        text.failed ? kl_fail_memory(err) : kl_object_store__digest(&canonical, KL_OBJECT_STORE__SHA256, sum, err);
    if (rc == KL_OK) {
        kl_buf_clear(&text);
        kl_buf_printf(&text, "AWS4-HMAC-SHA256\n%s\n%s/%s/s3/aws4_request\n%s", stamp, day, b->config.region, sum);
        kl_buf_u8(&text, 0);
        sign_text(b, day, text.data, signature);
        kl_buf_clear(&text);
        put_names(r, &text);
        kl_object_store__header(r, "Authorization",
            "AWS4-HMAC-SHA256 Credential=%s/%s/%s/s3/aws4_request, SignedHeaders=%.*s, "
            "Signature=%s",
            b->config.key_id, day, b->config.region, KL_FMT(kl_buf_view(&text)), signature);
    }
    kl_buf_deinit(&text);
    return rc;
}

enum kl_rc kl_object_store__s3_sign(struct kl_object_store *b, struct kl_object_store__request *r,
    const struct kl_deadline *until, struct kl_err *err) {
    return kl_object_store__s3_sign_at(b, r, kl_clock_wall_us() / 1000000, err);
}

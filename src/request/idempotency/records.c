/* The digests and the encoding of idempotency records, and the limit on their size. Any thread. */
#include "auth/api_key.h"
#include "crypto/sha256.h"
#include "modules/users/erasure/responses.h"
#include "request/idempotency/internal.h"
#include "txn/key_usage.h"
#include "txn/state.h"

#include <openssl/evp.h>

/* ---- digests ---- */

static void digest_text(EVP_MD_CTX *md, struct kl_slice s) {
    uint64_t len = s.len;
    EVP_DigestUpdate(md, &len, sizeof(len));
    EVP_DigestUpdate(md, s.ptr != NULL ? s.ptr : "", s.len);
}

static void digest_value(EVP_MD_CTX *md, const struct kl_val *v) {
    struct kl_buf text = {0};
    uint8_t head[2] = {(uint8_t)v->type, v->null};
    EVP_DigestUpdate(md, head, sizeof(head));
    kl_val_to_json(v, &text);
    digest_text(md, kl_buf_view(&text));
    kl_buf_deinit(&text);
}

static EVP_MD_CTX *begin_digest(void) {
    EVP_MD_CTX *md = EVP_MD_CTX_new();
    KL_MUST(md != NULL && EVP_DigestInit_ex(md, kl_sha256_algorithm(), NULL) == 1);
    return md;
}

/* Stores the digest, and frees `md`. */
static void end_digest(EVP_MD_CTX *md, uint8_t ret[KL__DIGEST_BYTES]) {
    KL_MUST(EVP_DigestFinal_ex(md, ret, NULL) == 1);
    EVP_MD_CTX_free(md);
}

void kl__idempotency_request_digest(const struct kl_exec *x, uint8_t ret[KL__DIGEST_BYTES]) {
    EVP_MD_CTX *md = begin_digest();
    for (size_t i = 0; i < x->n_parts; i++) {
        digest_text(md, x->idempotency_content.len > 0 ? x->idempotency_content : x->parts[i].sql);
        for (size_t k = 0; k < x->parts[i].n_params; k++) {
            digest_value(md, &x->parts[i].params[k]);
        }
    }
    if (x->transaction_id.len > 0) {
        digest_text(md, x->transaction_id);
    }
    digest_text(md, x->session.ns);
    end_digest(md, ret);
}

void kl__idempotency_digest(const struct kl_slice *texts, size_t n, uint8_t ret[KL__DIGEST_BYTES]) {
    EVP_MD_CTX *md = begin_digest();
    for (size_t i = 0; i < n; i++) {
        digest_text(md, texts[i]);
    }
    end_digest(md, ret);
}

void kl__idempotency_key_digest(const struct kl_exec *x, uint8_t ret[KL__DIGEST_BYTES]) {
    const struct kl_slice texts[] = {x->session.user, x->idempotency_key};
    kl__idempotency_digest(texts, KL_LEN(texts), ret);
}

/* ---- records ---- */

void kl__idempotency_encode(const uint8_t digest[KL__DIGEST_BYTES], struct kl_slice response, struct kl_buf *out) {
    kl_buf_u8(out, KL__RESPONSE_PLAIN);
    kl_buf_le64(out, (uint64_t)kl_clock_wall_us());
    kl_buf_append(out, digest, KL__DIGEST_BYTES);
    kl_buf_slice(out, response);
}

void kl__idempotency_encode_marker(int64_t keep_us, struct kl_buf *out) {
    kl_buf_u8(out, KL__RESPONSE_PLAIN);
    kl_buf_le64(out, (uint64_t)(kl_clock_wall_us() + keep_us));
    kl_buf_append(out, (const char[KL__DIGEST_BYTES]){0}, KL__DIGEST_BYTES);
}

bool kl__idempotency_has_change(uint8_t format) {
    return format == KL__RESPONSE_CHANGE || format == KL__RESPONSE_SOURCES;
}

bool kl__idempotency_decode(struct kl_slice rec, struct kl_slice *ret_digest, struct kl_slice *ret_response) {
    struct kl_reader v;
    kl_reader_init(&v, rec);
    uint8_t format = kl_read_u8(&v);
    int64_t age = kl_clock_wall_us() - (int64_t)kl_read_le64(&v);
    *ret_digest = kl_read_bytes(&v, KL__DIGEST_BYTES);
    if (format == KL__RESPONSE_SOURCES) {
        (void)kl_read_bytes(&v, kl_read_u8(&v) * sizeof(uint32_t));
    }
    size_t rest = (size_t)(v.end - v.ptr), tail = kl__idempotency_has_change(format) ? sizeof(int64_t) : 0;
    *ret_response = kl_slice(v.ptr, rest - KL_MIN(tail, rest));
    return !v.failed && format >= KL__RESPONSE_PLAIN && format <= KL__RESPONSE_REFUSAL && tail <= rest && age < KEEP_US;
}

enum kl_rc kl__idempotency_check_digest(
    struct kl_slice stored, const uint8_t digest[KL__DIGEST_BYTES], struct kl_err *err) {
    static const uint8_t any[KL__DIGEST_BYTES];
    if (kl_slice_eq(stored, kl_slice(digest, KL__DIGEST_BYTES)) || kl_slice_eq(stored, kl_slice(any, sizeof(any)))) {
        return KL_OK;
    }
    return kl_fail(err, KL_E_KEY_REUSED, REUSED);
}

void kl__idempotency_set_key(
    struct kl_scope scope, const uint8_t name[KL__DIGEST_BYTES], struct kl__idempotency_record *ret) {
    ret->shard = scope.shard;
    kl_key_pk(&ret->key, &scope, KL_IDEMPOTENCY_ID, kl_slice((const char *)name, KL__KEY_DIGEST_BYTES));
}

struct kl_scope kl__idempotency_scope(const struct kl_engine *e, bool is_shared, struct kl_slice user) {
    return is_shared ? (struct kl_scope){KL_SHARD_SHARED, KL_SCOPE_USER, user} : kl__user_scope(e, user);
}

/* ---- the limit of an untrusted caller ---- */

static bool is_limited(const struct kl__run *r) {
    return r->engine->options.user_idempotency_bytes > 0 && kl_session_obeys_quotas(&r->request->session);
}

void kl__idempotency_count(const struct kl__run *r, size_t bytes) {
    if (is_limited(r)) {
        kl__key_usage_add(r->engine->txn->key_usage, r->request->session.user, bytes);
    }
}

enum kl_rc kl__idempotency_check_limit(const struct kl__run *r, struct kl_err *err) {
    const uint64_t limit = r->engine->options.user_idempotency_bytes;
    unsigned wait_s =
        is_limited(r) ? kl__key_usage_wait_s(r->engine->txn->key_usage, r->request->session.user, limit) : 0;
    if (wait_s == 0) {
        return KL_OK;
    }
    kl_fail(err, KL_E_RATE_LIMIT,
        "the responses that this user has stored under idempotency keys exceed the limit of %llu bytes a day "
        "(limits.user_idempotency_bytes)",
        (unsigned long long)limit);
    kl_err_hint(err, "Retry later. Writes that return less data use less of the limit.");
    err->argument = wait_s;
    return KL_E_RATE_LIMIT;
}

/* Idempotent requests. A request with an Idempotency-Key takes effect only once, however often it is sent. */
#ifndef KL_REQUEST_IDEMPOTENCY_H
#define KL_REQUEST_IDEMPOTENCY_H

#include "request/run.h"
#include "request/txn/results.h"
#include "txn/footprint.h"

/* Looks up the request's Idempotency-Key. Returns KL_E_END if the request was executed before and has been given the
 * stored response. Called on the event loop after binding, even if binding failed. */
enum kl_rc kl__idempotency_begin(struct kl__run *r);
/* Looks up the key of a request in an open transaction, as kl__idempotency_begin does. Called before the transaction is
 * acquired, because a committed transaction no longer exists. Only a COMMIT may have a key there, which
 * kl__idempotency_begin checks later. */
enum kl_rc kl__idempotency_begin_commit(struct kl__run *r);
/* Returns true if it has started to search other groups for an earlier attempt, after which it calls `then`. Reports
 * its result in r->rc. Accepts a request without a key. Called on the event loop. */
bool kl__idempotency_search(struct kl__run *r, void (*then)(struct kl__run *r));
/* Maximum number of shards that one request needs for its idempotency records (stored responses and key claims). */
#define KL__IDEMPOTENCY_SHARDS 3
/* Chooses the place of the request's idempotency records from the shards that the transaction has so far. Stores the
 * shards that the transaction must include in `ret`, and returns their number. */
size_t kl__idempotency_place(const struct kl__txn *x, struct kl__shard *ret[KL__IDEMPOTENCY_SHARDS]);
/* With sharding, prevents a function call from committing in one shard if an earlier attempt chose another. `rc` is the
 * result of this attempt, which is returned unless the attempt must be discarded. Accepts a request without a key.
 * Called in the query pool after kl__idempotency_place; blocks. */
enum kl_rc kl__idempotency_arbitrate(struct kl__run *r, enum kl_rc rc, struct kl_err *err);
/* Returns true if a failed request needs kl__idempotency_close before it reports that its key is rejected. */
bool kl__idempotency_must_close(const struct kl__run *r);
/* Prevents all attempts of a function call from committing. Returns KL_E_UNCHANGED if one has already committed. Called
 * in the query pool; blocks. */
enum kl_rc kl__idempotency_close(struct kl__run *r, struct kl_err *err);
/* Looks up the key again on the writer thread, before the transaction changes anything. Returns KL_E_END if a duplicate
 * of the request was executed in the meantime, and KL_E_STALE_PLAN if the transaction must run again. */
enum kl_rc kl__idempotency_recheck(struct kl__run *r, struct kl__writer *w, struct kl_err *err);
/* Records that the request accesses a table as `user`, so that an erasure can find its response. Accepts a request
 * without a key. Called on the thread that owns the request. */
void kl__idempotency_add_table(struct kl__run *r, const struct kl_table *t, struct kl_slice user);
/* Adds the idempotency record to the batch, and sends the buffered results to the request's sink unless they are too
 * large to store. Called on the writer thread after the transaction's last change. */
enum kl_rc kl__idempotency_store(
    struct kl__run *r, const struct kl__results *a, const struct kl__workspace *ws, int64_t change, struct kl_err *err);
/* Returns false if the request has no key, or if the caller must still send the results after the commit. */
bool kl__idempotency_has_responded(const struct kl__run *r);
/* Examines a record that another group has under the request's key, which may be empty. Returns KL_E_UNCHANGED if it
 * has a response, which kl__idempotency_after_failure then uses, and KL_E_KEY_REUSED if it is of another request. */
enum kl_rc kl__idempotency_use_record(struct kl__run *r, struct kl_slice record, struct kl_err *err);
/* Checks whether a failed request was already executed under the same key. If so, gives it the stored response and
 * returns KL_OK; otherwise returns rc. Called on the event loop. */
enum kl_rc kl__idempotency_after_failure(struct kl__run *r, enum kl_rc rc);

/* ---- idempotency records, which COPY also uses to store its progress ---- */
#define KL__DIGEST_BYTES 32
#define KL__KEY_DIGEST_BYTES 16 /* number of bytes of the key digest that appear in a record's storage key */
/* Computes the SHA-256 digest of the request's SQL, parameters, transaction ID and namespace. */
void kl__idempotency_request_digest(const struct kl_exec *x, uint8_t ret[KL__DIGEST_BYTES]);
/* Computes the SHA-256 digest of the caller's user ID and the Idempotency-Key. */
void kl__idempotency_key_digest(const struct kl_exec *x, uint8_t ret[KL__DIGEST_BYTES]);
/* Appends to `out` a record that holds the current time, the request digest and the response. */
void kl__idempotency_encode(const uint8_t digest[KL__DIGEST_BYTES], struct kl_slice response, struct kl_buf *out);
/* Appends a record without a digest or a response, which is kept for keep_us longer than other records. */
void kl__idempotency_encode_marker(int64_t keep_us, struct kl_buf *out);
/* Decodes a record into its request digest and response, which point into `rec`. Returns false if the record is
 * malformed or has expired. */
bool kl__idempotency_decode(struct kl_slice rec, struct kl_slice *ret_digest, struct kl_slice *ret_response);
/* Returns KL_E_RATE_LIMIT if the caller may not store a record under a new key at present. Any thread. */
enum kl_rc kl__idempotency_check_limit(const struct kl__run *r, struct kl_err *err);
/* Counts `bytes` of records toward the limit of the request's caller. Any thread. */
void kl__idempotency_count(const struct kl__run *r, size_t bytes);
/* Claims the Idempotency-Key for an import into the rows of `user`, before the first row is written. Returns
 * KL_E_KEY_REUSED if a different request has the key. Waits for a commit, so it must be called in the query pool. */
enum kl_rc kl__idempotency_claim(const struct kl__run *r, struct kl_slice user, struct kl_err *err);

#endif

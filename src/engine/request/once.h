/* Requests that happen once, however often they are sent: those with an Idempotency-Key. */
#ifndef KL_ENGINE_REQUEST_ONCE_H
#define KL_ENGINE_REQUEST_ONCE_H

#include "engine/request/answers.h"
#include "engine/request/run.h"

/* On the loop, when the statements are bound or have failed to be. KL_E_END: the request has its answer, which is that
 * of the first time. */
enum kl_rc kl__once_begin(struct kl__run *r);
/* The same for a request in an open transaction, before that is taken: it is gone if it has committed. Only a COMMIT
 * can have a key there, which kl__once_begin checks. */
enum kl_rc kl__once_begin_commit(struct kl__run *r);
/* The shards whose batches get records: the transaction has to include them. Returns how many. */
#define KL__ONCE_SHARDS 2
size_t kl__once_shards(const struct kl__run *r, struct kl__shard *ret[KL__ONCE_SHARDS]);
/* On the writer, before the transaction changes anything. KL_E_END: it was done meanwhile. */
enum kl_rc kl__once_look(struct kl__run *r, struct kl__writer *w, struct kl_err *err);
/* On the writer, when the transaction has done everything: the request gets its results, and the batch the record. */
enum kl_rc kl__once_keep(
    struct kl__run *r, const struct kl__answers *a, const struct kl__workspace *ws, int64_t change, struct kl_err *err);
/* On the loop: the request has failed. KL_OK: since it was done before, and now it has that answer; else rc. */
enum kl_rc kl__once_failed(struct kl__run *r, enum kl_rc rc);

/* ---- records, for COPY too, which has one of how far it is ---- */
#define KL__DIGEST_BYTES 32
#define KL__NAME_BYTES 16 /* of a name, in the key of a record */
/* Of what the request asks for; of who asks and its key. False: out of memory. */
bool kl__once_digest(const struct kl_exec *x, uint8_t ret[KL__DIGEST_BYTES]);
bool kl__once_name(const struct kl_exec *x, uint8_t ret[KL__DIGEST_BYTES]);
void kl__once_put_record(const uint8_t asked[KL__DIGEST_BYTES], struct kl_slice answer, struct kl_buf *out);
/* Whether it counts still. */
bool kl__once_read_record(struct kl_slice rec, struct kl_slice *ret_asked, struct kl_slice *ret_answer);
/* Takes the key for an import into rows of `user`, before the first of them is written. KL_E_KEY_REUSED: another
 * request has it. Waits for a commit: in the pool. */
enum kl_rc kl__once_claim(const struct kl__run *r, struct kl_slice user, struct kl_err *err);

/* Removes what is older than a day. On the background thread. */
void kl__once_sweep(struct kl_engine *e);

#endif

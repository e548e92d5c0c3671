/* The state and the functions that the parts of request/idempotency.c share. That file describes the design. */
#ifndef KL_REQUEST_IDEMPOTENCY_INTERNAL_H
#define KL_REQUEST_IDEMPOTENCY_INTERNAL_H

#include "request/idempotency.h"
#include "storage/scan/user_records.h"
#include "storage/writer/shard_map.h"

#define SOURCES_MAX 32
#define KEEP_US KL_US_PER_DAY
#define LOST "!"               /* no JSON text starts with it */
#define EMPTY_RECORD_BYTES 100 /* approximate size of a claim or a reservation, with its key */
#define REUSED "this Idempotency-Key was already used for a different request"

struct kl__idempotency_record {
    struct kl_key key;
    uint16_t shard;
    uint8_t digest[KL__DIGEST_BYTES];
};

struct kl__idempotency {
    struct kl__idempotency_record response;
    struct kl__idempotency_record claim;
    /* True if the statements run as another user, so a second record (`claim`) is stored in the caller's scope. */
    bool has_claim;
    bool is_commit;
    bool needs_both_shards;         /* the commit must include the user's shard and the shared shard */
    bool needs_arbitration;         /* with sharding, the request calls a function */
    bool needs_search;              /* with sharding, the request writes a table that has changed its type */
    bool is_reserved;               /* a lookup has found a reservation */
    bool is_closed;                 /* the metadata shard has a reservation too */
    struct kl_slice fetched;        /* the record of an earlier execution, which another group has returned */
    struct kl_slice user;           /* the user as whom the statements run */
    uint8_t name[KL__DIGEST_BYTES]; /* digest of the caller and the key */
    const char *loss; /* if a lookup has found a commit without its response, the reason; otherwise NULL */
    bool is_unsent;   /* the response is too large to store, so the sink has not received it yet */
    uint8_t n_sources;
    uint32_t sources[SOURCES_MAX]; /* see users/erasure/responses.h */
};

/* ---- records.c ---- */
/* Computes the SHA-256 digest of n strings. */
void kl__idempotency_digest(const struct kl_slice *texts, size_t n, uint8_t ret[KL__DIGEST_BYTES]);
/* Returns true if a record of this format ends with a change ID. */
bool kl__idempotency_has_change(uint8_t format);
/* Returns KL_E_KEY_REUSED if the digest of a record belongs to another request. Zeros stand for any request. */
enum kl_rc kl__idempotency_check_digest(
    struct kl_slice stored, const uint8_t digest[KL__DIGEST_BYTES], struct kl_err *err);
/* Sets the shard and the storage key of the record for the key digest `name`. */
void kl__idempotency_set_key(
    struct kl_scope scope, const uint8_t name[KL__DIGEST_BYTES], struct kl__idempotency_record *ret);
/* Returns the user's scope in the shared shard or in the user's own. */
struct kl_scope kl__idempotency_scope(const struct kl_engine *e, bool is_shared, struct kl_slice user);

/* ---- request/idempotency.c ---- */
/* Reads a record from the store, or if possible through its shard's batch. Sets *ret_response to the stored response,
 * or to a NULL slice if there is no valid record. Returns KL_E_KEY_REUSED if it belongs to a different request. */
enum kl_rc kl__idempotency_find(const struct kl__run *r, const struct kl__idempotency_record *of, bool on_writer,
    struct kl_buf *tmp, struct kl_slice *ret_response, struct kl_err *err);
/* Returns the reason why the record of a commit has no response, or NULL if it has one. */
const char *kl__idempotency_loss(struct kl_slice record, struct kl_slice response);
/* Reports that the request has committed. The flag `repeated` distinguishes this error from a reused key. */
enum kl_rc kl__idempotency_fail_lost(struct kl__run *r, const char *loss, struct kl_err *err);
/* Reports that the key of a function call is closed. */
enum kl_rc kl__idempotency_fail_closed(struct kl_err *err);

/* ---- arbitration.c ---- */
extern const struct kl_peer_source kl__idempotency_service;
/* Appends the request's record in a shard of any group to `out`. If there is none or only a reservation, stores the
 * record `refusal`, unless that is empty. Called in the query pool; blocks. */
enum kl_rc kl__idempotency_exchange(
    const struct kl__run *r, uint16_t shard, struct kl_slice refusal, struct kl_buf *out, struct kl_err *err);

/* ---- refusal.c ---- */
/* Returns true if a record, which may be empty, is a refusal. */
bool kl__idempotency_is_refusal(struct kl_slice record);
/* Sets and returns the error that a refusal has in place of a response. */
enum kl_rc kl__idempotency_fail_refused(struct kl_slice response, struct kl_err *err);

#endif

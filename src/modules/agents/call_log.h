/* Records of the per-user log of agent calls. For use only within src/engine. */
#ifndef KL_MODULES_AGENTS_CALL_LOG_H
#define KL_MODULES_AGENTS_CALL_LOG_H

#include "storage/rpc/peer_requests.h"
#include "storage/scan/user_records.h"
#include "txn/dml/allowance.h"

/* States of a logged call. The numeric values are stored on disk. */
enum kl__call_state {
    KL__CALL_BEGUN = 1,
    KL__CALL_ENDED = 2,
    KL__CALL_REJECTED = 3,
    KL__CALL_WITHDRAWN = 4, /* only in events, where it deletes the call's record */
};
struct kl__logged_call {
    int64_t id; /* snowflake id, which also encodes the time of the call */
    enum kl__call_state state;
    struct kl_slice token_id, token_name, tool, reason, arguments, error;
    uint64_t rows_read, rows_written;
    int64_t change;
    /* if nonzero, this record is a placeholder for that many calls that were dropped because the log was full */
    uint64_t dropped;
};
/* The calls of a user, or of one of the user's tokens. */
struct kl__call_filter {
    struct kl_slice user;
    const char *token_id; /* NULL selects all tokens */
};
/* Appends the call's record to `out`, truncating long strings. The id is not included. */
void kl__call_encode(const struct kl__logged_call *c, struct kl_buf *out);
/* Decodes the record of the call with this id. The strings in *ret point into `record`. Returns KL_E_CORRUPT if the
 * record is malformed. */
enum kl_rc kl__call_decode(struct kl_slice record, int64_t id, struct kl__logged_call *ret, struct kl_err *err);
/* Returns true if `rest`, the part of a key after KL_CALLS_ID, identifies a call record. */
static inline bool kl__is_call_key(struct kl_slice rest) {
    return rest.len == 1 + sizeof(int64_t) && rest.ptr[0] == 'c';
}

/* The start or end of a call, as submitted to the writer thread. */
struct kl__call_event {
    struct kl_slice user;
    struct kl__logged_call call;
    uint64_t max_reads; /* the token's read limit; if 0, reads are counted but never rejected */
    int64_t begun_ns;
    /* The following fields are outputs. */
    struct kl_agent_usage usage; /* the token's usage in the current hour, including this call */
    struct kl_err rejection;     /* its rc is KL_E_BUDGET if the call was logged as rejected */
};
/* Logs the start or end of a call and updates the token's usage. Idempotent: a duplicate event is counted only once.
 * Runs on the writer thread of the user's shard. */
enum kl_rc kl__call_put(struct kl__call_event *n, struct kl__writer *w, struct kl__shard *s, struct kl_err *err);
/* receives the call events that followers forward to the leader (calls.c) */
extern const struct kl_peer_source kl__call_peer_source;
/* Adds a call from a backup to the user's log, unless the log already contains it, has dropped it, or is full. `record`
 * holds a key suffix (the part after KL_CALLS_ID) and that key's value. A token's usage is added if it is missing, and
 * other records are ignored. Runs on the writer thread of the user's shard. */
enum kl_rc kl__call_restore(
    struct kl_slice user, const struct kl_op *record, struct kl__writer *w, struct kl__shard *s, struct kl_err *err);

/* Calls `visit` for each selected row of system.calls, oldest first. `snap` may be NULL to read the latest
 * state. */
enum kl_rc kl__calls_each(struct kl_engine *e, struct kl__call_filter of, struct kl_snapshot *snap,
    kl__visit_values *visit, void *ctx, struct kl_err *err);

#endif

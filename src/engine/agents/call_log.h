/* The log of a user's calls of agents: its records, for the folders of engine/. */
#ifndef KL_ENGINE_AGENTS_CALL_LOG_H
#define KL_ENGINE_AGENTS_CALL_LOG_H

#include "engine/dml/allowance.h"
#include "engine/shard/ask.h"
#include "engine/scan/user_records.h"

enum kl__call_state { KL__CALL_BEGUN = 1, KL__CALL_ENDED = 2, KL__CALL_REFUSED = 3 }; /* on disk */
struct kl__logged_call {
    int64_t id; /* a snowflake, which says when */
    enum kl__call_state state;
    struct kl_slice token_id, token_name, tool, reason, arguments, error;
    uint64_t rows_read, rows_written;
    int64_t change;
    uint64_t dropped; /* it is no call, and stands for so many that a full log has lost; else 0 */
};
void kl__call_encode(const struct kl__logged_call *c, struct kl_buf *out); /* cuts long texts; without the id */
enum kl_rc kl__call_decode(struct kl_slice record, int64_t id, struct kl__logged_call *ret, struct kl_err *err);
/* Returns true if the part of a key after KL_CALLS_ID names a call. */
static inline bool kl__is_call_key(struct kl_slice rest) {
    return rest.len == 1 + sizeof(int64_t) && rest.ptr[0] == 'c';
}

/* The beginning or the end of a call, on its way to the writer. */
struct kl__call_note {
    struct kl_slice user;
    struct kl__logged_call call;
    uint64_t max_reads; /* 0: its reads are counted, and never refused */
    int64_t begun_ns;
    /* out */
    struct kl_agent_usage usage; /* with this call */
    struct kl_err refusal;       /* rc KL_E_BUDGET: the log has the call as refused */
};
/* On the writer of the user's shard. A note that comes twice counts once. */
enum kl_rc kl__call_put(struct kl__call_note *n, struct kl__writer *w, struct kl__shard *s, struct kl_err *err);
extern const struct kl_peer_source kl__call_notes; /* calls.c */
/* Adds a call from a backup to the user's log, unless the log has it, has dropped it, or is full. Takes any key after
 * KL_CALLS_ID with its value, and ignores those that are not calls. Runs on the writer of the user's shard. */
enum kl_rc kl__call_restore(
    struct kl_slice user, const struct kl_op *record, struct kl__writer *w, struct kl__shard *s, struct kl_err *err);

/* The rows of system.calls, oldest first. */
enum kl_rc kl__calls_each(struct kl_engine *e, struct kl_slice user, struct kl_snapshot *snap, kl__visit_values *visit,
    void *ctx, struct kl_err *err);
/* Removes calls that are older than 30 days. On the background thread. */
void kl__calls_sweep(struct kl_engine *e);

#endif

/* Calls of agents. Each is a row of its owner's system.calls, and counts against the budgets of its token.
 *
 *   kl_engine_call_begin ── the door does the work ── kl_engine_call_end ── the door answers
 *
 * Both ends are commits, at the leader of a cluster. So nothing is done before the log has the call, and no row leaves
 * before it was counted. */
#ifndef KL_ENGINE_AGENTS_CALLS_H
#define KL_ENGINE_AGENTS_CALLS_H

#include "engine/dml/allowance.h"
#include "engine/shard/shard.h"

#define KL_CALL_ARGUMENTS_MAX ((size_t)256 << 10) /* bytes that the log stores in full */

/* All that it points to stays until its last `done`. */
struct kl_agent_call {
    /* in */
    struct kl_session *session;              /* of an agent. The beginning sets its `allowance` */
    struct kl_slice tool, reason, arguments; /* the caller must not run a call above KL_CALL_ARGUMENTS_MAX */
    bool writes;                             /* the tool may change something; else the call has no allowance */
    void (*done)(struct kl_agent_call *c);   /* on the loop, never within the function that was called */
    void *ctx;
    /* in: before the end */
    uint64_t rows_read;    /* that the answer has */
    int64_t change;        /* kl_exec.change */
    struct kl_slice error; /* empty: it has succeeded */
    /* out: at done */
    uint64_t reads_left; /* a call that writes keeps its answer within them; UINT64_MAX: any */
    enum kl_rc rc;
    struct kl_err err;
    /* the engine's own */
    int64_t id, begun_ns;
    struct kl_allowance allowance;
};

/* Logs the call as under way. After an error nothing may be done, and no end follows. On the loop, as the others. */
void kl_engine_call_begin(struct kl_engine_loop *l, struct kl_agent_call *c);
/* Counts rows that no INSERT, UPDATE or DELETE writes, such as messages, before they are written. KL_E_BUDGET. */
enum kl_rc kl_engine_call_count(struct kl_agent_call *c, uint64_t rows, struct kl_err *err);
/* Logs the outcome; also when the client has gone. After an error the client gets that in place of the result. A call
 * that has written is never refused here. A successful read that sends its result in pages calls this again before each
 * further page, with the new total in rows_read. */
void kl_engine_call_end(struct kl_engine_loop *l, struct kl_agent_call *c);

#endif

/* Runs the SQL statements of functions and triggers inside the statement that calls them. See routine_host.c. */
#ifndef KL_QUERY_REQUEST_ROUTINE_HOST_H
#define KL_QUERY_REQUEST_ROUTINE_HOST_H

#include "query/request/txn.h"
#include "sql/exec/routine.h"

struct kl__routine_host {
    struct kl_routine_host base;
    struct kl__txn *txn;
    struct kl__block_savepoint *savepoint; /* savepoint of the innermost block with exception handlers, or NULL */
    unsigned trigger_depth;                /* number of nested queues of AFTER triggers that are firing */
    bool is_between_statements;            /* true while an AFTER trigger runs, except within its own statements */
    /* hashes of instructions that have no ambiguous names, so that the check is not repeated for every row */
    uint64_t checked[64];
};

/* Makes `host` serve the routines that the transaction's statements call, until kl__routine_host_end. */
void kl__routine_host_begin(struct kl__routine_host *host, struct kl__txn *x);
/* Detaches the host from its request. */
void kl__routine_host_end(struct kl__routine_host *host);

/* Hides the writes of a plan's functions from the plan's own reads, if necessary. The result, which may be NULL, must
 * be passed to kl__workspace_pop_mark after the statement. */
struct kl__read_mark *kl__txn_isolate_reads(struct kl__txn *x, const struct kl_bound *b);

/* Fails if the frame's current instruction would assign a provisional _seq from `rows`, which may be NULL. */
enum kl_rc kl__check_assigned_seqs(const struct kl_frame *f, const struct kl__rows *rows, struct kl_err *err);

#endif

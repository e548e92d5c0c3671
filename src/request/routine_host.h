/* Runs the SQL statements of functions and triggers inside the statement that calls them. See routine_host.c. */
#ifndef KL_REQUEST_ROUTINE_HOST_H
#define KL_REQUEST_ROUTINE_HOST_H

#include "request/txn/stages.h"
#include "sql/bind/routine/dynamic.h"
#include "txn/dml/read_tracker.h"

struct kl__routine_host {
    struct kl_routine_host base;
    struct kl__txn *txn;
    struct kl__block_savepoint *savepoint; /* savepoint of the innermost block with exception handlers, or NULL */
    unsigned trigger_depth;                /* number of nested queues of AFTER triggers that are firing */
    bool is_between_statements;            /* true while an AFTER trigger runs, except within its own statements */
    bool has_new_lock;                     /* true if a query has taken a lock since the snapshot */
    size_t effect_row;                     /* 1-based result row that was due at the latest write or lock, or 0 */
    struct kl__read_tracker reads;
    struct kl_ambiguity_checker ambiguity;
};

/* Makes `host` serve the routines that the transaction's statements call, until kl__routine_host_end. */
void kl__routine_host_begin(struct kl__routine_host *host, struct kl__txn *x);
/* Implements kl_func_host.lock. Defined in lock_advisory.c. */
enum kl_rc kl__lock_advisory(struct kl_routine_host *base, struct kl_advisory_call *call, struct kl_err *err);
/* Implements kl_func_host.read_document. Defined in read/document.c. */
enum kl_rc kl__read_document(struct kl_routine_host *base, struct kl_document_call *call, struct kl_err *err);
/* Implements kl_routine_host.set_timeout for a request. Fails if later statements should get the timeout but cannot. */
enum kl_rc kl__set_local_timeout(struct kl__run *r, const char *value, struct kl_err *err);
/* Rejects a query whose client may not fetch all rows, if locking them all would make other workers skip them. */
enum kl_rc kl__check_unfetched_locks(const struct kl_plan *p, struct kl_err *err);
/* Detaches the host from its request. */
void kl__routine_host_end(struct kl__routine_host *host);

/* Initializes *reads, and returns it if the plan must record its searches there, or else NULL. The caller stores the
 * result in kl__run.reads until it has called kl__txn_note_read or kl__txn_note_write. Defined in
 * request/txn/reads.c. */
struct kl_reads *kl__txn_begin_reads(const struct kl__txn *x, const struct kl_plan *p, struct kl_reads *reads);
/* Implements kl__read_tracker.record_search for the member `reads`. Defined in request/txn/reads.c. */
void kl__txn_note_search(struct kl__read_tracker *t, struct kl__dml *d);
/* Implements kl__read_tracker.record for the member `reads`. Defined in request/txn/reads.c. */
enum kl_rc kl__txn_note_lookup(
    struct kl__read_tracker *t, struct kl_slice user, const struct kl__lookup *l, struct kl_err *err);

/* Fires the queued AFTER triggers of a statement in order. Only kl__txn_end_statement calls it. */
enum kl_rc kl__txn_fire_triggers(struct kl__txn *x, struct kl__trigger_queue *queue, struct kl_err *err);

/* Records that a routine writes or takes a lock. */
void kl__routine_host_note_effect(struct kl__routine_host *host);
/* Fails if the finished query may have had effects for rows beyond kl_exec_block.max_rows. */
enum kl_rc kl__check_unfetched_rows(const struct kl__txn *x, const struct kl__stmt *s, struct kl_err *err);
/* Sets the error for a write in the query of a cursor. */
enum kl_rc kl__fail_cursor_write(struct kl_err *err);
/* Fails if the frame's current instruction would assign a provisional _seq from `rows`, which may be NULL. */
enum kl_rc kl__check_assigned_seqs(const struct kl_frame *f, const struct kl__rows *rows, struct kl_err *err);

#endif

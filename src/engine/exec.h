/* The steps of exec.c that have their own files. They are called on the request's event loop, for statement
 * r->current. */
#ifndef KL_ENGINE_EXEC_H
#define KL_ENGINE_EXEC_H

#include "request/run.h"

/* Returns true if the request must wait for a read barrier before it is bound (read_barrier.c). */
bool kl__needs_read_barrier(struct kl__run *r);
/* Sets r->unconfirmed_term and returns true if the request is a write that can start before its barrier. */
bool kl__defer_read_barrier(struct kl__run *r);
/* Returns true if the request's barrier was deferred, but must precede the bound statement after all. */
bool kl__needs_barrier_first(const struct kl__run *r, const struct kl__stmt *s);
/* Opens a transaction if the statement is split into pieces or needs its own, unless one is open (atomic.c). */
enum kl_rc kl__begin_pieces(struct kl__run *r, const struct kl__stmt *s);
/* Starts work that must be atomic as a transaction, and returns true. Returns false for any other work (atomic.c). */
bool kl__start_atomic(struct kl__run *r, const struct kl__stmt *s);
/* Runs a statement that completes immediately, and sets r->rc. Returns false for any other kind (immediate.c). */
bool kl__run_immediately(struct kl__run *r, const struct kl__stmt *s);
/* Runs a query here if it is short, and otherwise in the query pool. Returns true if it has completed (query.c). */
bool kl__start_query(struct kl__run *r, const struct kl_bound *b);

#endif

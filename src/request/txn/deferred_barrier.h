/* Lets a write on a cluster's leader use its own log entry as its read barrier.
 *
 * Such a request notes the leader's term in r->unconfirmed_term, and starts at once. Its accounts, catalog and rows are
 * current unless a later leader had already committed something. Either of two events rules that out:
 *
 *     the request's log entry is committed      the writer accepts its commands only in the noted term
 *     a read barrier succeeds in that term      this follows a statement that has committed nothing, or has failed
 *
 * Until then, the request must have no effect outside the log, and its client must receive nothing. If the term has
 * ended, it fails with KL_E_NOT_LEADER, after which its protocol sends it to the new leader. engine/read_barrier.c
 * selects the requests. */
#ifndef KL_REQUEST_TXN_DEFERRED_BARRIER_H
#define KL_REQUEST_TXN_DEFERRED_BARRIER_H

#include "request/run.h"

/* Starts the deferred barrier and returns true, unless the term is confirmed or the result r->rc depends on no data.
 * `then` is called when the barrier ends. A failure replaces r->rc and r->err. Called on the event loop. */
bool kl__deferred_barrier_start(struct kl__run *r, void (*then)(struct kl__run *r));
/* Confirms the term if the request's finished command `c` was part of a committed log entry. */
void kl__deferred_barrier_note_commit(struct kl__run *r, const struct kl__cmd *c);

/* Returns the mark for kl__deferred_barrier_check. Called on the writer thread, before the request's command. */
size_t kl__deferred_barrier_mark(const struct kl__writer *w);
/* Returns an error if the command that has just run must be rolled back: KL_E_NOT_LEADER if the term has ended, or
 * KL_E_STALE_PLAN if the statement must run again after its barrier. Called on the writer thread. */
enum kl_rc kl__deferred_barrier_check(
    const struct kl__run *r, const struct kl__writer *w, size_t mark, struct kl_err *err);

#endif

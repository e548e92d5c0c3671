/* The settings (sql/settings/settings.h) of a request. Runs on the thread that owns the request.
 *
 * A PostgreSQL connection has its own store, and commits it. Any other request uses the store in its run, which
 * allocates nothing until its first change. An open transaction keeps that store in encoded form between its requests,
 * and takes it along to another Raft group. Without a transaction, kl_exec.settings carries it. */
#ifndef KL_REQUEST_SETTINGS_H
#define KL_REQUEST_SETTINGS_H

#include "request/run.h"

/* Gives the session of a new run its store, and sets the timeouts. Returns false if kl_exec.settings is corrupt. */
bool kl__settings_begin(struct kl__run *r);
/* Frees the run's store. */
void kl__settings_end(struct kl__run *r);
/* Returns the current limit on a wait for a lock, or 0. Stored code can change it while the request runs. */
int64_t kl__lock_timeout_ms(const struct kl__run *r);
/* Parses the timeouts of the run's store into r->timeout_ms and kl_exec.lock_timeout_ms. */
void kl__settings_apply(struct kl__run *r);
/* Runs SET or RESET. */
enum kl_rc kl__settings_change(struct kl__run *r, const struct kl_plan *p);
/* Copies the run's store to r->open. */
void kl__settings_save(struct kl__run *r);
/* Continues with the store that r->open has saved. */
enum kl_rc kl__settings_restore(struct kl__run *r);
/* Rolls the run's store back to its last commit, and encodes it in kl_exec.settings for another Raft group. */
enum kl_rc kl__settings_forward(struct kl__run *r);
/* Applies SAVEPOINT or ROLLBACK TO to the run's store after r->open has run it, or RELEASE before that. */
void kl__settings_savepoint(struct kl__run *r, const struct kl_plan *p);

/* Returns a mark for the session's store. */
size_t kl__settings_mark(struct kl__run *r);
/* Discards the changes since the mark. The mark 0 is the start of the transaction. */
void kl__settings_roll_back(struct kl__run *r, size_t mark);
/* Releases a mark, which the caller no longer needs. */
void kl__settings_release(struct kl__run *r, size_t mark);
/* Discards the changes that earlier attempts of the current statement or transaction have made. */
void kl__settings_begin_attempt(struct kl__run *r);
/* Keeps the changes of the current statement. If its transaction has ended, commits or rolls back the run's store. */
void kl__settings_end_statement(struct kl__run *r);

#endif

/* Prevents a drop after a backfill that has missed some users, even in another request or session.
 *
 * A statement is recorded before it runs, and a rollback keeps the record, because the users' values have not been
 * copied in that case either. Functions that return an error code block in the query pool. */
#ifndef KL_REQUEST_MIGRATION_BACKFILL_H
#define KL_REQUEST_MIGRATION_BACKFILL_H

#include "request/run.h"

/* Returns true if the session has set kalam.users. */
bool kl__has_chosen_users(const struct kl_session *session);
/* Returns true if the caller may run DDL, and the current statement does not state whose rows it uses. */
bool kl__has_implicit_user(const struct kl__run *r);
/* Returns true if `p`, which the current statement runs, may change or copy only the caller's rows by accident. */
bool kl__backfill_may_be_partial(const struct kl__run *r, const struct kl_plan *p);
/* Records such a plan and raises a notice, if other users have rows. Returns KL_E_NEEDS_POOL if it would block a
 * thread outside the query pool. */
enum kl_rc kl__backfill_note(struct kl__run *r, const struct kl_plan *p, struct kl_err *err);
/* Does the same for a query of a routine, if the routine or its calling statement may write the result. */
enum kl_rc kl__backfill_note_query(
    struct kl__run *r, const struct kl_routine *routine, const struct kl_plan *p, struct kl_err *err);
/* Does both for a plan that sharding has rejected, after which a script may run the drop. `routine` may be NULL. */
enum kl_rc kl__backfill_note_rejected(
    struct kl__run *r, const struct kl_routine *routine, const struct kl_plan *p, struct kl_err *err);
/* Calls kl__migration_check, and records a rejected or temporary copy, after which a script may run the drop. */
enum kl_rc kl__backfill_check_migration(struct kl__run *r, const struct kl__stmt *s, struct kl_err *err);
/* Records the write of a job over all users, which deletes the records when it succeeds. */
enum kl_rc kl__backfill_begin_job(const struct kl__run *r, int64_t number, struct kl_err *err);
/* Saves the backfills of r->open for kl__backfill_end, which runs after the transaction has been freed. */
void kl__backfill_prepare_commit(struct kl__run *r);
/* Returns true if it has started to record the outcome of a backfill that has ended with r->rc, after which it calls
 * `then`. Called on the event loop. */
bool kl__backfill_end(struct kl__run *r, void (*then)(struct kl__run *r));

/* Returns true if the DDL statement needs kl__backfill_check. */
bool kl__backfill_concerns(const struct kl_plan *p);
/* Fails if the statement drops the source of a recorded backfill. For DISMISS BACKFILL, deletes the records. */
enum kl_rc kl__backfill_check(struct kl__run *r, const struct kl_plan *p, struct kl_err *err);
/* Fails if a write over all users would overwrite or delete such a source. */
enum kl_rc kl__backfill_check_write(struct kl__run *r, const struct kl__stmt *s, struct kl_err *err);

#endif

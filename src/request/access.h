/* Checks, while a request runs, that its caller still has the access with which it began. Runs on the request's event
 * loop.
 *
 * A statement can wait or restart, and then read rows that were written after a revocation with its old plan. Its rows,
 * its error and its notices can all reveal them. Every outcome therefore passes kl__run_withhold_if_revoked, either
 * before its commit or, if there is none, before it is sent. */
#ifndef KL_REQUEST_ACCESS_H
#define KL_REQUEST_ACCESS_H

#include "request/request.h"

struct kl__run;
struct kl__stmt;
struct kl_sequence_calls;

/* Checks the caller before statement r->current begins, and binds it again if its user's claims have changed. */
enum kl_rc kl__run_renew_access(struct kl__run *r);
/* Binds a statement of a transaction again if its user's claims have changed. kl__run_renew_access has checked the
 * caller at the transaction's first statement. */
enum kl_rc kl__run_renew_claims(struct kl__run *r, struct kl__stmt *s);
/* Checks the caller of a statement that has begun. Also fails if the claims of its user now give other access. If a
 * transaction runs its statements as one unit, this and the next function cover all of them. */
enum kl_rc kl__run_check_access(struct kl__run *r);
/* Returns true if the account of the caller, or of the user whom the statement acts as, may have changed since the
 * request began. Any thread that owns the run. */
bool kl__run_account_has_changed(const struct kl__run *r);
/* Checks the access after an attempt that has committed nothing, and whose result is in r->rc and r->err. If the access
 * has been revoked, replaces both, discards the request's notices, and returns true. Protocols discard the rows of a
 * request that fails. */
bool kl__run_withhold_if_revoked(struct kl__run *r);
/* Works like kl__run_withhold_if_revoked for statement r->current, which has ended, unless it may have committed. */
void kl__run_recheck_access(struct kl__run *r);
/* Records in r->open the access with which a statement is about to run. */
void kl__run_record_access(struct kl__run *r, const struct kl__stmt *s);
/* Returns KL_E_CONFLICT unless all statements of r->open would still have the access with which they ran. */
enum kl_rc kl__run_check_recorded_access(struct kl__run *r);
/* Applies the check of SET ROLE for set_config(). Runs on the thread that evaluates the call. */
enum kl_rc kl__check_role(struct kl_sequence_calls *calls, struct kl_slice role, struct kl_err *err);

#endif

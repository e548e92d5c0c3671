/* Restricts users to the allowed statements (security.user_statements).
 *
 * The engine checks every request, and live/ every subscription, unless it is marked as the server's own SQL. Code that
 * parses or binds a client's SQL earlier must call one of these functions first. Any thread. */
#ifndef KL_REQUEST_USER_STATEMENTS_H
#define KL_REQUEST_USER_STATEMENTS_H

#include "request/request.h"
#include "txn/dml/hidden_values.h"

struct kl__run;

/* Returns true if the session's unlisted requests are rejected. Its errors must then not reveal which tables exist. */
bool kl_user_statements_restrict(const struct kl_engine *e, const struct kl_session *session);
/* Records the request if it is unlisted, and then fails with KL_E_PERMISSION_DENIED in the mode `listed`. */
enum kl_rc kl_user_statements_check(struct kl__run *r);
/* Fails if the allowed operation that admitted the request no longer does in `cat`, the catalog that binds it. */
enum kl_rc kl_user_statements_check_again(struct kl__run *r, const struct kl_cat *cat);
/* Returns true if the request is unlisted, and has waited less than security.unlisted_wait_ms since the monotonic time
 * `since_ms`. The caller then calls this again after KL_UNLISTED_POLL_MS. Records nothing. */
bool kl_user_statements_must_wait(struct kl_engine *e, const struct kl_exec *x, int64_t since_ms);
#define KL_UNLISTED_POLL_MS 20
/* Works like kl_user_statements_check for one SQL string without transaction options. ALLOW CALL does not apply. */
enum kl_rc kl_user_statements_check_text(
    struct kl_engine *e, const struct kl_session *session, struct kl_slice sql, struct kl_err *err);
/* Works like kl_user_statements_check for a feature that no entry can allow. `reason` must be a static string. */
enum kl_rc kl_user_statements_check_feature(
    struct kl_engine *e, const struct kl_session *session, const char *reason, struct kl_err *err);
#define KL_USER_STATEMENTS_POSTGRES "users cannot use the PostgreSQL protocol"
#define KL_USER_STATEMENTS_AGENT "agent tokens must be created by a backend"

#endif

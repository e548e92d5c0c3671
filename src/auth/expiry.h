/* The lifetime of sessions, and the removal of expired sessions and tokens, which the engine's due list requests.
 *
 * Each kl_*_expiry function accepts any record of the meta column family. If the record will need a call of the
 * matching kl_*_expire function, it returns the time of that call and sets *ret_subject to a part of the key. Otherwise
 * it returns 0. Each kl_*_expire function runs on the thread that owns the batch, and sets *ret_next_s only if it must
 * be called again. Times are seconds since 1970. */
#ifndef KL_AUTH_EXPIRY_H
#define KL_AUTH_EXPIRY_H

#include "auth/auth.h"

/* Sets the lifetime of refresh tokens with the role user. Call it before `t` is shared. */
void kl_tokens_set_session_days(struct kl_tokens *t, uint32_t days);
/* Applies that lifetime to anonymous accounts too, whose sessions otherwise do not expire. Call it before `t` is
 * shared. */
void kl_tokens_expire_guests(struct kl_tokens *t);

/* Returns the time from which a session can no longer be refreshed. The subject is: user, 0, session. */
int64_t kl_login_expiry(struct kl_slice key, struct kl_slice record, struct kl_slice *ret_subject);
/* Deletes a session's record if the session has expired or was invalidated. */
enum kl_rc kl_login_expire(
    struct kl_tokens *t, struct kl_batch *b, struct kl_slice subject, int64_t *ret_next_s, struct kl_err *err);

/* Returns the end of retention for an agent token, or for the tokens that a changed user record may have invalidated.
 * The subject is the user. */
int64_t kl_agent_tokens_expiry(struct kl_slice key, struct kl_slice record, struct kl_slice *ret_subject);
/* Deletes the user's agent tokens whose retention has ended. */
enum kl_rc kl_agent_tokens_expire(
    struct kl_tokens *t, struct kl_batch *b, struct kl_slice user, int64_t *ret_next_s, struct kl_err *err);

/* Returns the time from which a used single-use token is rejected as expired. The subject is the record's key. */
int64_t kl_used_token_expiry(struct kl_slice key, struct kl_slice record, struct kl_slice *ret_subject);
/* Deletes the record of a used token if the token has expired. */
enum kl_rc kl_used_token_expire(struct kl_batch *b, struct kl_slice key, int64_t *ret_next_s, struct kl_err *err);

#endif

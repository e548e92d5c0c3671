/* The state that a password account keeps in kl_user.auth_data (password_account.c). Any thread. */
#ifndef KL_AUTH_PASSWORD_ACCOUNT_H
#define KL_AUTH_PASSWORD_ACCOUNT_H

#include "auth/auth.h"

/* Returns true if the account's address was set by an administrator, or proved with an email token by the holder of
 * the account's credentials. */
bool kl_user_email_is_proved(const struct kl_user *u);
/* Records whether the address is proved. Every change of a password account's address must call it. The new auth_data
 * is allocated in the arena. Does nothing for other types of accounts, whose addresses never count as proved. */
enum kl_rc kl_user_set_email_proved(struct kl_user *u, bool is_proved, struct kl_arena *arena, struct kl_err *err);

/* Returns a number that differs for each account with this id, and after each expulsion. Signed URLs include it. */
int64_t kl_user_incarnation(const struct kl_user *u);
/* Changes the incarnation of a password account that a stranger may have held, and removes its linked identities. The
 * new auth_data is allocated in the arena. */
enum kl_rc kl_user_record_expulsion(struct kl_user *u, struct kl_arena *arena, struct kl_err *err);

/* Returns true if the account can log in, and has the role and the token epoch of the session or has exempted it from
 * the latest increment. Does not check the revocation list. */
bool kl_user_accepts_grant(const struct kl_user *u, const struct kl_grant *g);
/* Increments the token epoch of a password account, and exempts one session in its auth_data, which is allocated in the
 * arena. Returns KL_E_INVALID_CREDENTIALS if an earlier change has invalidated that session. */
enum kl_rc kl_user_end_other_sessions(
    struct kl_user *u, const struct kl_grant *kept, struct kl_arena *arena, struct kl_err *err);

#endif

/* The requests for email tokens of a sign-up operation (signup.c). Runs on the metadata writer thread. */
#ifndef KL_MODULES_USERS_SIGNUP_MAIL_H
#define KL_MODULES_USERS_SIGNUP_MAIL_H

#include "auth/mail_details.h"
#include "modules/users/signup_apply.h"

/* The user in the claims of all magic links, so that they agree with each other and dispute every other request. */
#define KL__MAGIC_LINK_CLAIMANT KL_S("magic link")

/* Returns the binary id of the caller's session, or an empty slice if the operation has none. */
struct kl_slice kl__signup_session_of(const struct kl_signup_op *op);
/* Stores the token and publishes the message that requests its email. If the token has no user or `type` is NULL, no
 * email is sent. If the request is rate limited, no email is sent either, and the function still returns KL_OK. */
enum kl_rc kl__signup_send_mail(
    struct kl__signup *x, struct kl__writer *w, struct kl__shard *s, const char *type, struct kl_mail_token *t);
/* Sets link.challenge and link.redirect_to of an operation that opens the link of `t`. If the address's hourly limit
 * has dropped this client's own email, a stranger's link completes the dropped request instead. Otherwise the link
 * keeps its challenge, and the target is empty. */
enum kl_rc kl__signup_select_flow(struct kl__signup *x, struct kl__writer *w, struct kl__shard *s,
    const struct kl_mail_token *t, const struct kl_mail_details *details);
/* Returns true if the account's password may be reset by email. Any consumer of auth.mails can use the tokens in it, so
 * resets are limited to password accounts with the role user. */
bool kl__signup_may_reset(const struct kl_user *u);
/* Returns true if a link may log in to the account, which /auth/v1 must also be able to describe. */
bool kl__signup_may_open(const struct kl_user *u);
/* Returns true if a magic link or recovery link discards the account's credentials. If the address was never proved,
 * another person may have registered it, and must lose access. Without auth.confirm_email no address is proved, so a
 * recovery link then changes nothing, unless the account has linked identities, which a new password would not
 * remove. */
bool kl__signup_link_resets(const struct kl__writer *w, const struct kl_user *u);
/* Stores a password reset token and requests its email. `holder` is the account that has the address, or NULL. No email
 * is sent if there is no account or it may not be reset. */
enum kl_rc kl__signup_send_reset(
    struct kl__signup *x, struct kl__writer *w, struct kl__shard *s, const char *type, const struct kl_user *holder);
/* Applies a sign-up that requests a link, or a request to send that link again. If the address has an account, the
 * sign-up is stored without its email, so that the future id is just as stable as for a new address. */
enum kl_rc kl__signup_send_signup_link(struct kl__signup *x, struct kl__writer *w, struct kl__shard *s);
/* Requests the reset email for the address of the operation. */
enum kl_rc kl__signup_send_recovery(struct kl__signup *x, struct kl__writer *w, struct kl__shard *s);
/* Requests the email that confirms a new address. If an account has the address, stores a token that grants nothing. */
enum kl_rc kl__signup_send_change(
    struct kl__signup *x, struct kl__writer *w, struct kl__shard *s, const struct kl_user *u);
/* Requests a magic link. Stores a token in every case, and sends it if it can open or create an account. */
enum kl_rc kl__signup_send_magic_link(struct kl__signup *x, struct kl__writer *w, struct kl__shard *s);

#endif

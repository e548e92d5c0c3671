/* The optional details in the record of an email token. Only the owner of a batch may pass it to these functions. */
#ifndef KL_AUTH_MAIL_DETAILS_H
#define KL_AUTH_MAIL_DETAILS_H

#include "auth/auth.h"

struct kl_mail_details {
    struct kl_slice metadata;  /* of a sign-up; may be empty */
    bool is_link;              /* the token alone logs its user in, through /auth/v1/verify */
    struct kl_slice challenge; /* the PKCE challenge of a link; may be empty */
    struct kl_slice session;   /* the id of the session that has requested a link; may be empty */
};
/* Works like kl_mail_token_put. `flow` names the clients that can use the email. Unless it is empty, only a recent and
 * unused email for the same flow causes KL_E_RATE_LIMIT. Requests must not be able to choose among many flows. */
enum kl_rc kl_mail_token_put_for_flow(struct kl_batch *b, const struct kl_mail_token *t, struct kl_slice flow,
    struct kl_arena *arena, struct kl_buf *out, struct kl_err *err);
/* Adds details to the token that kl_mail_token_put has just returned. */
enum kl_rc kl_mail_token_add_details(struct kl_batch *b, enum kl_mail_purpose purpose, struct kl_slice token,
    const struct kl_mail_details *details, struct kl_arena *arena, struct kl_err *err);
/* Reads the details of a token that kl_mail_token_check has returned into the arena. */
enum kl_rc kl_mail_token_details(struct kl_batch *b, const struct kl_mail_token *t, struct kl_arena *arena,
    struct kl_mail_details *ret, struct kl_err *err);

/* A link also serves the PKCE challenges of other requests for its address and purpose, if they were made within
 * KL_MAIL_PAUSE_S of its email. A stranger's request therefore cannot suppress the link of the mailbox's owner. */
#define KL_MAIL_CODE_LIFETIME_S 300 /* of the PKCE code with which a link redirects */
/* Records the challenge of the request for `t`, even if its email is dropped. */
void kl_mail_challenge_add(struct kl_batch *b, const struct kl_mail_token *t, struct kl_slice challenge);
/* Returns bytes in the arena that identify a link without its secret. Their ptr is NULL if the arena is full. */
struct kl_slice kl_mail_link_reference(const struct kl_mail_token *t, struct kl_arena *arena);
/* Returns KL_E_NOT_FOUND unless the link serves a recorded challenge. `reference` may be empty. Any thread. */
enum kl_rc kl_mail_challenge_check(
    struct kl_kv *s, struct kl_slice reference, struct kl_slice challenge, struct kl_arena *arena, struct kl_err *err);

/* The latest sign-up for a new account. Its password hash is empty unless all pending sign-ups have the same one. */
struct kl_pending_signup {
    struct kl_mail_token token;
    struct kl_mail_details details;
};
/* Reads the pending sign-up for an address from `b`, or from `s` if `b` is NULL. Zeroes *ret if there is none. */
enum kl_rc kl_pending_signup_get(struct kl_kv *s, struct kl_batch *b, struct kl_slice email, struct kl_arena *arena,
    struct kl_pending_signup *ret, struct kl_err *err);

/* What all pending requests to take an address agree on. A field is empty if they disagree. The mailbox's owner cannot
 * tell their emails apart, so anything else may come from an attacker. */
struct kl_address_claim {
    struct kl_slice user, metadata;
};
/* Adds the request for `t` to the claim on its address, even if its email is dropped. */
enum kl_rc kl_address_claim_add(struct kl_batch *b, const struct kl_mail_token *t, struct kl_slice metadata,
    struct kl_arena *arena, struct kl_err *err);
/* Reads the claim on an address into the arena. Returns KL_E_NOT_FOUND and zeroes *ret if there is none. */
enum kl_rc kl_address_claim_get(struct kl_batch *b, struct kl_slice email, struct kl_arena *arena,
    struct kl_address_claim *ret, struct kl_err *err);

#endif

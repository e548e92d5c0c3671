/* The optional details in the record of an email token. Only the owner of a batch may pass it to these functions. */
#ifndef KL_AUTH_MAIL_DETAILS_H
#define KL_AUTH_MAIL_DETAILS_H

#include "auth/auth.h"

struct kl_mail_details {
    struct kl_slice metadata;  /* of a sign-up; may be empty */
    bool is_link;              /* the token alone logs its user in, through /auth/v1/verify */
    struct kl_slice challenge; /* the PKCE challenge of a link; may be empty */
    struct kl_slice session;   /* the id of the session that has requested a link; may be empty */
    /* The client address (kl_ip_limit_key) of the link's requester. It is empty if the requester may not be the person
     * who has chosen the token's password. */
    struct kl_slice requester;
    /* For a sign-up with PKCE, the hash of the request's own password, which no other request can dispute. */
    struct kl_slice own_password_hash;
    bool is_applied; /* the link has taken effect, and now only logs in to the token's user */
};
struct kl_mail_link {
    struct kl_mail_token token;
    struct kl_mail_details details;
};
/* Identifies a link without revealing its token, so it is no proof of access to the mailbox. */
struct kl_mail_link_id {
    char address[16]; /* the digest of the address */
    unsigned char secret_hash[32];
};
/* Computes the id of a token. Returns false if the token is malformed. */
bool kl_mail_link_id_of(struct kl_slice token, struct kl_mail_link_id *ret);
/* Works like kl_mail_token_check, but finds only links, including those that are applied. */
enum kl_rc kl_mail_link_get(struct kl_kv *s, struct kl_batch *b, const struct kl_mail_link_id *id,
    struct kl_arena *arena, struct kl_mail_link *ret, struct kl_err *err);
/* Stores a link under the hash in link->token.secret_hash, without counting an email. */
void kl_mail_link_put(struct kl_batch *b, const struct kl_mail_link *link);

/* Decides if a link is sent although its address has received another within KL_MAIL_PAUSE_S. */
struct kl_mail_flow {
    struct kl_slice id;     /* encodes whatever decides if the client can use the email, such as its PKCE challenge */
    uint32_t max_per_hour;  /* of such additional emails to one address; 0 means no limit */
    struct kl_slice client; /* the client address of the request */
};
/* Works like kl_mail_token_put. Unless the flow's id is empty, a recent email causes KL_E_RATE_LIMIT only if it is
 * unused and for the same flow, or if the address has reached the hourly limit. In the latter case, the flow is
 * stored as the client's waiting flow. */
enum kl_rc kl_mail_token_put_for_flow(struct kl_batch *b, const struct kl_mail_token *t, struct kl_mail_flow flow,
    struct kl_arena *arena, struct kl_buf *out, struct kl_err *err);
/* Reads the id of the client's waiting flow for the purpose and address of `t` into the arena. Returns KL_E_NOT_FOUND
 * if there is none. */
enum kl_rc kl_waiting_flow_get(struct kl_batch *b, const struct kl_mail_token *t, struct kl_slice client,
    struct kl_arena *arena, struct kl_slice *ret_id, struct kl_err *err);
/* Removes that flow, if it exists. */
void kl_waiting_flow_remove(struct kl_batch *b, const struct kl_mail_token *t, struct kl_slice client);
/* Adds details to the token that kl_mail_token_put has just returned. */
enum kl_rc kl_mail_token_add_details(struct kl_batch *b, enum kl_mail_purpose purpose, struct kl_slice token,
    const struct kl_mail_details *details, struct kl_arena *arena, struct kl_err *err);
/* Reads the details of a token that kl_mail_token_check has returned into the arena. */
enum kl_rc kl_mail_token_details(struct kl_batch *b, const struct kl_mail_token *t, struct kl_arena *arena,
    struct kl_mail_details *ret, struct kl_err *err);

/* Reads the latest sign-up for a new account from `b`, or from `s` if `b` is NULL. Zeroes *ret if none is pending. The
 * token's password hash is empty unless all pending sign-ups for the address have the same one. */
enum kl_rc kl_pending_signup_get(struct kl_kv *s, struct kl_batch *b, struct kl_slice email, struct kl_arena *arena,
    struct kl_mail_link *ret, struct kl_err *err);

/* Sets *ret to whether a request for a magic link is pending for an address without an account, even if it sent no
 * email. */
enum kl_rc kl_magic_link_is_pending(
    struct kl_batch *b, struct kl_slice email, struct kl_arena *arena, bool *ret, struct kl_err *err);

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

/* The state of a sign-up operation (signup.c), and its command for the metadata writer. */
#ifndef KL_MODULES_USERS_SIGNUP_APPLY_H
#define KL_MODULES_USERS_SIGNUP_APPLY_H

#include "modules/users/account_change.h"
#include "modules/users/erasure/erasure.h"
#include "modules/users/hashing.h"
#include "modules/users/signup.h"

struct kl__signup {
    struct kl__account_change change;
    struct kl__hash_job job;
    struct kl_signup_op *op;
    char hash[KL_PASSWORD_HASH_MAX]; /* hash of the new password */
    /* For CONFIRM, the hashes of the passwords that an anonymous user gave in the token's sign-up and in the latest
     * one. For a sign-up with a link, the first is that of the pending sign-up. Each may be empty. */
    struct kl_slice signup_hashes[2];
    bool repeats_password;     /* for CONFIRM, true if the new password matches one of signup_hashes */
    char new_id[37];           /* id for the account, if the operation creates one */
    struct kl_slice user;      /* id of the account that the operation has created or changed */
    struct kl_slice metadata;  /* for the account's row; from the operation or its token */
    bool changes_user;         /* true if the operation has changed an existing account */
    bool ends_sessions;        /* true if it has incremented the account's token epoch */
    bool must_compare;         /* the command has done nothing, because signup_hashes[0] is outdated */
    bool is_unproved;          /* a link sets the address, but another person may hold the account's credentials */
    bool mail_resets;          /* the link in the operation's email would discard the account's credentials */
    bool is_guess_counted;     /* for GUESS, an earlier run of the command has committed the guess */
    struct kl_slice requester; /* for kl_mail_details.requester */
    int64_t now_us;
    /* For CONFIRM, the state of a predecessor: an account with the same address that its own user has deleted. */
    bool has_predecessor;       /* its SHARED rows have not been erased yet */
    bool is_postponed;          /* the command has left the token unused, and must run again */
    struct kl__erasure erasure; /* its user is empty unless the command has requested the erasure */
    unsigned polls;
    struct kl_delayed poll;
};

/* Sets the operation's error and its code, and returns `rc`. */
kl_failure kl__signup_reject(struct kl__signup *x, enum kl_rc rc, const char *code, const char *message);
/* Rejects the operation because its email token is invalid. */
enum kl_rc kl__signup_reject_token(struct kl__signup *x);
/* Rejects the operation if the server's settings forbid links with this purpose. */
enum kl_rc kl__signup_check_purpose(struct kl__signup *x, enum kl_mail_purpose purpose);
/* Applies the operation's changes to the metadata shard's batch, according to its kind. */
enum kl_rc kl__signup_apply(struct kl__cmd *c, struct kl__writer *w, struct kl__shard *s);

#endif

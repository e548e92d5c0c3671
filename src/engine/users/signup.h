/* Accounts that people make for themselves: sign-up, anonymous users, confirming an address, forgotten passwords. */
#ifndef KL_ENGINE_USERS_SIGNUP_H
#define KL_ENGINE_USERS_SIGNUP_H

#include "engine/shard/shard.h"

enum kl_signup_kind {
    KL_SIGNUP_ANONYMOUS, /* makes an anonymous user */
    KL_SIGNUP_EMAIL,     /* email, perhaps `user`; password, which is optional if addresses are confirmed */
    KL_SIGNUP_CONFIRM,   /* token, the account's password, perhaps `user` */
    KL_SIGNUP_RECOVER,   /* email: asks for the mail with which a password is reset */
    KL_SIGNUP_RESET,     /* token, password */
};
struct kl_signup_op {
    enum kl_signup_kind kind;
    struct kl_slice email, password, token;
    /* In: who has shown a token, and keeps the id; or empty. Out: who is logged in next; empty: nobody. */
    struct kl_slice user;
    struct kl_slice address;       /* whose turn at hashing it takes */
    struct kl_slice client_ip;     /* for the audit log */
    const _Atomic bool *cancelled; /* set when the client has gone */
    struct kl_arena *arena;
    void (*done)(struct kl_signup_op *op); /* on the loop */
    void *ctx;
    /* out */
    enum kl_rc rc;
    const char *code; /* of a refusal, as docs/wire.md has it: "weak_password"; NULL: rc says it */
    struct kl_err err;
};
void kl_engine_signup(struct kl_engine_loop *l, struct kl_signup_op *op);

/* Removes the tokens of mails that have expired. On the background thread. */
void kl__mail_tokens_sweep(struct kl_engine *e);

#endif

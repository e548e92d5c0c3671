/* Uses up a code of OAuth, by a commit: it works once in the whole cluster, also across a restart. */
#ifndef KL_ENGINE_USERS_REDEEM_H
#define KL_ENGINE_USERS_REDEEM_H

#include "engine/shard/shard.h"

struct kl_redeem {
    struct kl_slice id; /* of kl_token_id_new */
    int64_t expires_s;
    void (*done)(struct kl_redeem *x); /* on the loop; may run within the call */
    void *ctx;
    /* out */
    enum kl_rc rc; /* KL_E_EXISTS: it was used before */
    struct kl_err err;
};
void kl_engine_redeem(struct kl_engine_loop *l, struct kl_redeem *x);

#endif

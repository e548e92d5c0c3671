/* Redeems OAuth codes through the metadata writer thread (see redeem.h). */
#include "modules/users/redeem.h"
#include "storage/writer/pool.h"

#include "auth/single_use.h"
#include "storage/writer/writer.h"

#include <stdlib.h>

struct posted {
    struct kl__cmd cmd;
    struct kl_redeem *redeem;
};

static enum kl_rc apply_redeem(struct kl__cmd *c, struct kl__writer *w, struct kl__shard *s) {
    const struct kl_redeem *x = KL_CONTAINER_OF(c, struct posted, cmd)->redeem;
    return kl_tokens_use_once(w->engine->options.tokens, s->batch, x->id, x->expires_s, &c->err);
}

static void finish_redeem(struct kl_task *t) {
    struct posted *p = KL_CONTAINER_OF(t, struct posted, cmd.task);
    struct kl_redeem *x = p->redeem;
    x->rc = p->cmd.rc;
    x->err = p->cmd.err;
    free(p);
    x->done(x);
}

void kl_engine_redeem(struct kl_engine_loop *l, struct kl_redeem *x) {
    struct posted *p = kl_xcalloc(1, sizeof(*p));
    p->redeem = x;
    p->cmd = (struct kl__cmd){.engine = l->engine,
        .loop = l->loop,
        .shard = KL_SHARD_META,
        .apply = apply_redeem,
        .reads_batch = true,
        .finish = finish_redeem};
    enum kl_rc rc = kl__cmd_post(&p->cmd);
    if (rc != KL_OK) {
        p->cmd.rc = kl_fail(&p->cmd.err, rc, "the server is overloaded or shutting down; try again");
        finish_redeem(&p->cmd.task);
    }
}

/* Implements owner_key.h. */
#include "engine/shard/owner_key.h"

struct assignment {
    struct kl__awaited awaited;
    struct kl_slice user;
};

static enum kl_rc apply_assignment(struct kl__cmd *c, struct kl__writer *w, struct kl__shard *s) {
    struct kl_slice user = KL_CONTAINER_OF(c, struct assignment, awaited.cmd)->user;
    if (kl__is_erased(w->engine, user)) {
        return kl_fail(&c->err, KL_E_NOT_FOUND, "user \"%.*s\" is being erased", KL_FMT(user));
    }
    return kl_user_key_assign(w->engine->o.user_keys, s->batch, user, &c->err);
}

enum kl_rc kl__owner_key(struct kl_engine *e, struct kl_slice user, struct kl_crypto_key *ret, struct kl_err *err) {
    enum kl_rc rc = kl_user_key_get(e->o.user_keys, user, ret, err);
    if (rc != KL_E_NOT_FOUND) {
        return rc;
    }
    struct assignment a = {.user = user};
    kl_err_clear(err);
    kl__awaited_init(&a.awaited, e, KL_SHARD_META, apply_assignment);
    KL_TRY(kl__awaited_end(&a.awaited, kl__cmd_post(&a.awaited.cmd), err));
    return kl_user_key_get(e->o.user_keys, user, ret, err);
}

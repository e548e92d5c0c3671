/* Sweeps expired user records on the background thread; see user_records.h. */
#include "engine/scan/user_records.h"

struct sweep {
    struct kl_engine *engine;
    kl__visit_partition *visit;
    void *ctx;
    struct kl_err corruption; /* error from the last scope that had corrupt records */
};

static enum kl_rc sweep_scope(void *ctx, const struct kl_scope *scope, struct kl_err *err) {
    struct sweep *s = ctx;
    enum kl_rc rc = s->engine->stopping ? KL_E_END : s->visit(s->ctx, scope, err);
    if (rc == KL_E_CORRUPT) {
        s->corruption = *err;
    }
    return rc == KL_E_CORRUPT ? KL_OK : rc;
}

void kl__sweep_records(struct kl_engine *e, uint32_t id, const char *subject, kl__visit_partition *visit, void *ctx) {
    struct sweep s = {.engine = e, .visit = visit, .ctx = ctx};
    struct kl_err err = {0};
    enum kl_rc rc = kl__each_partition_in(e, KL_CF_DEAD, id, sweep_scope, &s, &err);
    if ((rc != KL_OK || s.corruption.rc != KL_OK) && !e->stopping) {
        kl_log_warn("sweep", "could not remove %s: %s", subject, rc != KL_OK ? err.msg : s.corruption.msg);
    }
}

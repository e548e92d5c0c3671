/* The module descriptor of storage quotas. */
#include "storage/writer/module.h"
#include "storage/quota/quota.h"
#include "storage/quota/unused_ids.h"

static enum kl_rc sum_module_bytes(
    struct kl_engine *e, struct kl_batch *batch, struct kl_slice user, uint64_t *ret, struct kl_err *err) {
    *ret = 0;
    KL__EACH_MODULE (m, e, quota_bytes) {
        uint64_t bytes = 0;
        KL_TRY(m->quota_bytes(e, batch, user, &bytes, err));
        *ret += bytes;
    }
    return KL_OK;
}

static void init(struct kl_engine *e) { e->quotas = kl__quotas_new(sum_module_bytes); }

static void deinit(struct kl_engine *e) { kl__quotas_free(e->quotas); }

static enum kl_rc erase_usage(struct kl__writer *w, struct kl__shard *s, struct kl_slice user, struct kl_err *err) {
    kl__quota_erase_shared(w, user);
    return KL_OK;
}

const struct kl__module kl__quotas_module = {
    .name = "quotas",
    .records = {{.id = KL_USAGE_ID, .is_unexported = true, .erase = erase_usage}},
    .timers = {{"unused ids", kl__unused_ids_sweep, KL__SWEEP_MS, KL__SWEEP_MS, KL__ON_ALL_NODES,
        KL__BACKGROUND_THREAD}},
    .init = init,
    .deinit = deinit,
};

#include "txn/internal.h"
#include "txn/state.h"

#define LOG_INTERVAL_MS 60000

struct kl__footprint *kl__workspace_footprint(struct kl__workspace *ws) {
    return &ws->footprint;
}

uint64_t kl_engine_cross_shard_transactions(const struct kl_engine *e) { return e->txn->n_cross_shard; }

bool kl__count_cross_shard(struct kl_engine *e) {
    int64_t now_ms = kl_clock_mono_ms(), due_ms = e->txn->cross_shard_log_ms;
    e->txn->n_cross_shard++;
    return now_ms >= due_ms &&
           atomic_compare_exchange_strong(&e->txn->cross_shard_log_ms, &due_ms, now_ms + LOG_INTERVAL_MS);
}

/* The module descriptor of the background work of the writer threads and of transactions. */
#include "engine/all_users_job.h"
#include "engine/request_runner.h"
#include "storage/cache/separate_rows.h"
#include "storage/cache/shard_cache.h"
#include "storage/writer/module.h"
#include "storage/writer/replicate.h"
#include "storage/writer/sequence.h"
#include "storage/writer/stream/rows.h"
#include "txn/orphans.h"
#include "txn/transfer.h"

#include <stdlib.h>

#define POLL_MS 1000

/* Polls the free disk space, and logs when the disk becomes full or has space again. Each rejected write reports the
 * error to its client, but the log reports it only once. In a cluster, the cluster code logs this instead. */
static void check_disk(struct kl_engine *e) {
    kl_kv_poll_disk(e->options.store);
    kl__release_disk_reserve(e);
    bool full = e->cluster == NULL && !kl_kv_is_writable(e->options.store) && !kl_kv_failed(e->options.store);
    if (full && !e->background.disk_is_full) {
        kl_log_error("engine", "the disk is full; writes are rejected until space is freed");
    } else if (!full && e->background.disk_is_full) {
        kl_log_warn("engine", "disk space is available again; writes are accepted");
    }
    e->background.disk_is_full = full;
}

static void sweep_cache(struct kl_engine *e) { kl__partition_cache_sweep(e->cache.partitions, e->options.store); }

static void drop_caches(struct kl_engine *e, uint16_t shard) {
    kl__partition_cache_drop_shard(e->cache.partitions, shard, e->user_shards);
    kl__keys_invalidate_all(e->cache.key_stamps);
    free(e->shards[shard].max_keys);
    e->shards[shard].max_keys = NULL;
}

/* Counters, the due list and transactions detect the move themselves, with kl__shard_arrived_since. */
static enum kl_rc acquire_shard(struct kl_engine *e, uint16_t shard, struct kl_err *err) {
    drop_caches(e, shard);
    return KL_OK;
}

static void release_shard(struct kl_engine *e, uint16_t shard, bool was_owner) {
    drop_caches(e, shard);
    kl__streams_drop_table(e->shards[shard].streams, 0); /* all tables */
}

extern const struct kl__task_kind kl__fill_task;

const struct kl__module kl__housekeeping_module = {
    .name = "housekeeping",
    .services = {&kl__shared_write_service, &kl__transfer_service, &kl__orphans_service},
    .records = {{.id = KL_META_DUE}, {.id = KL_META_DUE_SCANNED}, {.id = KL_META_DUE_RESCAN}, {.id = KL_META_WALK},
        {.id = KL_META_ALL_USERS}},
    .jobs = {&kl__all_users_kind},
    .tasks = {&kl__fill_task, &kl__all_users_task},
    .timers =
        {
            {"sequence counters", kl__counters_sweep, KL__SWEEP_MS, KL__SWEEP_MS, KL__ON_ALL_NODES,
                KL__BACKGROUND_THREAD},
            {"due list scan", kl__due_scan, POLL_MS, POLL_MS, KL__ON_LEADER, KL__BACKGROUND_THREAD},
            {"due list", kl__due_run, POLL_MS, POLL_MS, KL__ON_LEADER, KL__BACKGROUND_THREAD},
            {"disk space", check_disk, POLL_MS, POLL_MS, KL__ON_ALL_NODES, KL__BACKGROUND_THREAD},
            {"partition cache", sweep_cache, POLL_MS, POLL_MS, KL__ON_ALL_NODES, KL__BACKGROUND_THREAD},
            {"orphaned transactions", kl__orphans_sweep, POLL_MS, POLL_MS, KL__ON_LEADER, KL__OWN_THREAD},
            {"idle transactions", kl__open_sweep, POLL_MS, POLL_MS, KL__ON_ALL_NODES, KL__TIMER_THREAD},
        },
    .deinit = kl__idle_runners_free,
    .acquire_shard = acquire_shard,
    .release_shard = release_shard,
};

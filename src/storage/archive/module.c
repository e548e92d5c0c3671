/* The module descriptor of archived rows, their storages, and the removal of old rows. */
#include "storage/writer/module.h"
#include "storage/archive/archive.h"
#include "storage/files/copied_directory.h"
#include "storage/files/corrupt_files.h"
#include "storage/files/garbage.h"
#include "storage/files/storage_token.h"
#include "storage/files/storages.h"
#include "storage/index/vector.h"
#include "storage/scan/tiers.h"
#include "storage/writer/cursors.h"

/* interval of the storage check, which repeats because a storage's disk may be mounted after startup */
#define STORAGES_MS (60 * 1000)
#define HEALTH_MS (5 * 1000)
#define HOUR_MS (3600 * 1000)

extern const struct kl__due_task kl__flush_task, kl__tombstones_task;
extern const struct kl__problem_kind kl__storage_disputed_problem, kl__files_overdue_problem;

static void init(struct kl_engine *e) {
    pthread_mutex_init(&e->archive.gc_horizons_lock, NULL);
    kl_map_init(&e->archive.gc_horizons);
    e->archive.storage_health = kl__storage_health_new(e);
    kl__flush_policy_init(e);
}

static enum kl_rc start(struct kl_engine *e, struct kl_err *err) {
    if (e->options.flush_check_ms > 0) {
        kl__timer_add(e, (struct kl__timer_spec){"flush policies", kl__flush_check, e->options.flush_check_ms,
                             e->options.flush_check_ms, KL__ON_LEADER, KL__BACKGROUND_THREAD});
    }
    KL_TRY(kl__cursors_start(e, kl__copied_describe, err));
    return kl__retention_load(e, err);
}

static void stop_rechecks(struct kl_engine *e) { kl__corrupt_files_stop(kl__corrupt_files_of(e)); }

static void deinit(struct kl_engine *e) {
    kl__retention_free(e);
    kl__flush_policy_free(e);
    kl__storage_health_free(e->archive.storage_health);
    pthread_mutex_destroy(&e->archive.gc_horizons_lock);
}

static uint32_t id_in(struct kl_slice key) {
    struct kl_reader r;
    kl_reader_init(&r, kl_slice_from(key, 1));
    return kl_read_be32(&r);
}

static enum kl_rc apply_dropped(struct kl__replicated *r, const struct kl_op *op, struct kl_err *err) {
    if (op->value.ptr != NULL) {
        kl__vector_drop(r->engine, id_in(op->key));
    }
    return KL_OK;
}

static enum kl_rc apply_horizon(struct kl__replicated *r, const struct kl_op *op, struct kl_err *err) {
    return op->value.ptr != NULL ? kl__gc_horizon_read(r->engine, op->key, op->value, err) : KL_OK;
}

static enum kl_rc apply_archived(struct kl__replicated *r, const struct kl_op *op, struct kl_err *err) {
    if (op->value.ptr != NULL) {
        kl__cold_register_table(r->engine, id_in(op->key));
    }
    return KL_OK;
}

const struct kl__module kl__archive_module = {
    .name = "archive",
    .records =
        {
            {.id = KL_META_CLEANUP, .apply = apply_dropped},
            {.id = KL_META_GC_HORIZON, .apply = apply_horizon},
            {.id = KL_META_COLD, .apply = apply_archived},
            {.id = KL_META_GARBAGE},
            {.id = KL_META_STORAGE_MARK},
        },
    .jobs = {&kl__cleanup_kind, &kl__flush_kind, &kl__compact_kind},
    .timers =
        {
            {"row retention", kl__retention_advance, KL__SWEEP_MS, KL__SWEEP_MS, KL__ON_LEADER, KL__BACKGROUND_THREAD},
            {"obsolete files", kl__garbage_tick, KL__SWEEP_MS, KL__SWEEP_MS, KL__ON_LEADER, KL__OWN_THREAD},
            {"replaced files", kl__garbage_sweep_due, KL__SWEEP_MS, HOUR_MS, KL__ON_LEADER, KL__OWN_THREAD},
            {"missed sweeps", kl__garbage_catch_up, KL__STARTED_MS, KL__GARBAGE_CATCH_UP_MS, KL__ON_LEADER,
                KL__OWN_THREAD},
            {"cached files", kl__garbage_prune_cache, KL__SWEEP_MS, 24 * HOUR_MS, KL__ON_ALL_NODES, KL__OWN_THREAD},
            {"storage tokens", kl__tokens_tick, STORAGES_MS, STORAGES_MS, KL__ON_LEADER, KL__OWN_THREAD},
            {"storage markers", kl__storages_mark, STORAGES_MS, STORAGES_MS, KL__ON_LEADER, KL__OWN_THREAD},
            {"storage probes", kl__storage_health_check, KL__STARTED_MS, HEALTH_MS, KL__ON_ALL_NODES, KL__OWN_THREAD},
        },
    .due = {[KL__DUE_FLUSH] = &kl__flush_task, [KL__DUE_TOMBSTONES] = &kl__tombstones_task},
    .problems = {&kl__storage_disputed_problem, &kl__files_overdue_problem},
    .init = init,
    .start = start,
    .stop_producers = stop_rechecks,
    .flush = kl__cursors_stop,
    .deinit = deinit,
};

/* The module descriptor of standing queries. A backup has only their definitions, with their topics. */
#include "modules/standing/shards.h"
#include "modules/standing/standing.h"
#include "storage/writer/module.h"

#define MAINTENANCE_MS 500

extern const struct kl__due_task kl__standing_task;

static enum kl_rc apply_record(struct kl__replicated *r, const struct kl_op *op, struct kl_err *err) {
    kl__standing_apply_replicated(r->engine, &r->entry->scope, op, r->pending);
    return KL_OK;
}

static enum kl_rc reload_definitions(struct kl_engine *e, const struct kl_map *pending, struct kl_err *err) {
    const struct kl_map_entry *en;
    for (size_t it = 0; (en = kl_map_next(pending, &it)) != NULL;) {
        kl__standing_reread(e, kl_slice(en->key, en->key_len), NULL);
    }
    return KL_OK;
}

static enum kl_rc export_queries(struct kl__user_export *to, struct kl_err *err) {
    return kl__standing_each(to->engine, to->user, to->add_row, to, err);
}

const struct kl__module kl__standing_module = {
    .name = "standing",
    .records = {{.id = KL_QUERIES_ID,
        .apply = apply_record,
        .export_user = export_queries,
        .export_table = KL_SYS_TOPIC_QUERIES}},
    .timers = {{kl__standing_schedule_maintenance, MAINTENANCE_MS, MAINTENANCE_MS, KL__ON_LEADER}},
    .due = {[KL__DUE_STANDING] = &kl__standing_task},
    .tasks = {&kl__standing_backfill_task, &kl__standing_cleanup_task},
    .services = {&kl__standing_restart_service},
    .start = kl__standing_start,
    .deinit = kl__standing_free,
    .become_leader = kl__standing_become_leader,
    .applied = reload_definitions,
    .commit = &kl__standing_commit_ops,
    .forget_user = kl__standing_forget_user,
    .acquire_shard = kl__standing_acquire_shard,
    .release_shard = kl__standing_release_shard,
};

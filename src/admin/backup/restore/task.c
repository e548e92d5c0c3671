/* Runs a phase of a restore in a group other than 0, on the task's thread. It rebuilds the state of the job from the
 * plan (groups.h) and the backup. A new leader repeats the phase: a load then writes the same keys and files
 * again, and the last phase continues after this group's completion markers. */
#include "admin/backup/directory_internal.h"
#include "admin/backup/restore/groups.h"
#include "storage/archive/archive.h"
#include "storage/rpc/peer_requests.h"

struct planned_table {
    uint32_t id, target_id;
    uint8_t flags;
    int64_t history_start_us, rewritten_us;
};
struct work {
    struct kl__restore_run run;
    enum kl__restore_phase phase;
    struct kl_slice digest, consumers;
    struct kl_map tables; /* qualified name -> struct planned_table */
};

/* Reads the plan into *w, which borrows from it. */
static enum kl_rc decode_plan(struct work *w, struct kl_slice plan, struct kl_err *err) {
    struct kl__restore_run *run = &w->run;
    struct kl_reader r;
    kl_reader_init(&r, plan);
    w->phase = kl_read_u8(&r);
    run->location = kl_arena_dup(&run->arena, kl_read_lstr(&r)).ptr;
    run->keyring = kl_read_lstr(&r);
    const struct kl_slice user = kl_read_lstr(&r);
    run->user = user.len > 0 ? user : KL_SLICE_NONE;
    run->shards = kl_read_lstr(&r);
    w->digest = kl_read_lstr(&r);
    run->restore_time_us = (int64_t)kl_read_le64(&r);
    run->token = kl_read_le64(&r);
    run->staging_id = kl_read_le32(&r);

    uint8_t flags = kl_read_u8(&r);
    run->is_pattern = flags & KL__PLAN_PATTERN;
    run->with_activity = flags & KL__PLAN_ACTIVITY;
    run->is_by_table = flags & KL__PLAN_BY_TABLE;
    run->published = flags & KL__PLAN_PUBLISHED;
    run->was_done = flags & KL__PLAN_DONE;

    w->consumers = kl_read_lstr(&r);
    while (r.ptr != r.end && !r.failed) {
        struct planned_table *t = KL_ARENA_NEW(&run->arena, struct planned_table);
        KL_TRY_ALLOC(t != NULL, err);
        kl_map_put(&w->tables, kl_read_lstr(&r), t);
        t->id = kl_read_le32(&r);
        t->target_id = kl_read_le32(&r);
        t->flags = kl_read_u8(&r);
        t->history_start_us = (int64_t)kl_read_le64(&r);
        t->rewritten_us = (int64_t)kl_read_le64(&r);
    }
    r.failed |= run->location == NULL;
    return kl__check_read(&r, err);
}

bool kl__restore_changes_active_shards(struct kl_slice plan) {
    struct work w = {0};
    kl_arena_init(&w.run.arena, 0);
    bool changes = decode_plan(&w, plan, &(struct kl_err){0}) != KL_OK || (w.run.shards.len == 0 && w.tables.count > 0);
    kl_arena_deinit(&w.run.arena);
    kl_map_deinit(&w.tables);
    return changes;
}

static bool is_planned(const struct kl__restore_run *run, const struct kl_table *t) {
    return kl_map_get(&KL_CONTAINER_OF(run, const struct work, run)->tables, t->qualified) != NULL;
}

static enum kl_rc add_definition(void *ctx, const struct kl__backup_definition *d, struct kl_err *err) {
    struct kl__restore_run *run = ctx;
    if (d->kind == KL__BACKUP_USER && run->with_activity && kl__restore_loads_user(run, d->name)) {
        return kl__restore_list_add(run, &run->users, d->name, KL_S(""), err);
    }
    return KL_OK;
}

/* Opens the backup that group 0 has opened, and finds the tables of the plan in it. */
static enum kl_rc find_tables(struct work *w, struct kl_err *err) {
    struct kl__restore_run *run = &w->run;
    enum kl_rc rc = kl__restore_open(run, err);
    if (rc == KL_E_NOT_FOUND || (rc == KL_OK && !kl_slice_eq_str(w->digest, run->backup->digest))) {
        return kl__backup_fail_unshared(run->engine, run->location, err);
    }
    KL_TRY(rc);
    KL_TRY(kl__restore_find(run, is_planned, w->phase == KL__RESTORE_FINISH ? add_definition : NULL, err));
    if (run->n_tables != w->tables.count) {
        return kl_fail(err, KL_E_CORRUPT, "the groups found different tables in the backup");
    }

    for (size_t i = 0; i < run->n_tables; i++) {
        struct kl__restore_table *t = &run->tables[i];
        const struct planned_table *planned = kl_map_get(&w->tables, t->table->qualified);
        t->table->id = planned->id;
        t->target_id = planned->target_id;
        t->with_history = planned->flags & KL__PLAN_HISTORY;
        t->in_place = planned->flags & KL__PLAN_IN_PLACE;
        t->is_kept = planned->flags & KL__PLAN_KEPT;
        t->is_skipped = planned->flags & KL__PLAN_SKIPPED;
        t->history_start_us = planned->history_start_us;
        t->rewritten_us = planned->rewritten_us;
    }
    kl__restore_find_histories(run);
    return KL_OK;
}

struct horizons {
    struct kl__awaited awaited;
    const struct kl__restore_run *run;
};

/* Makes subscribers reload the published tables. Their cursors in this group may be above group 0's horizon. */
static enum kl_rc raise_horizons(struct kl__cmd *c, struct kl__writer *w, struct kl__shard *s) {
    const struct kl__restore_run *run = KL_CONTAINER_OF(c, struct horizons, awaited.cmd)->run;
    s->last_seq = kl_snowflake_next(w->engine->options.ids);
    for (size_t i = 0; i < run->n_tables; i++) {
        if (!run->tables[i].in_place) {
            kl__gc_horizon_raise(w->engine, s->batch, run->tables[i].table->id, s->last_seq);
        }
    }
    return KL_OK;
}

/* Performs the last phase, including the steps that group 0 combines with the publication or the end of the job. */
static enum kl_rc finish(struct work *w, struct kl_err *err) {
    struct kl__restore_run *run = &w->run;
    if (run->published) {
        struct horizons h = {.run = run};
        kl__awaited_init(&h.awaited, run->engine, KL_SHARD_META, raise_horizons);
        kl__cmd_post_always(&h.awaited.cmd);
        KL_TRY(kl__awaited_end(&h.awaited, KL_OK, err));
    }
    if (run->was_done) {
        kl__restore_reset_usage(run);
    }
    if (w->consumers.len > 0) {
        KL_TRY(kl__restore_start_consumers(run->engine, w->consumers, err));
    }
    KL_TRY(kl__restore_finish_shards(run, err));
    return kl__restore_changes(run, true, err);
}

/* Runs the phase that the task's plan names. The caller frees `w`, also after a failure. */
static enum kl_rc run_phase(struct kl__task *t, struct work *w, struct kl_err *err) {
    KL_TRY(kl__restore_init(t->engine, t->job, &w->run, err));
    KL_TRY(decode_plan(w, t->input, err));
    KL_TRY(find_tables(w, err));
    KL_TRY(w->phase == KL__RESTORE_LOAD ? kl__restore_load_shards(&w->run, err) : finish(w, err));
    return kl_fault_check("restore.phase", err);
}

/* Runs a phase in this group and reports its counts. The job itself restores the shards of group 0. */
static enum kl_rc run_task(struct kl__task *t, struct kl_err *err) {
    if (kl__owns_global_data(t->engine)) {
        return KL_OK;
    }
    struct work w = {.run.task = &kl__restore_task};
    enum kl_rc rc = run_phase(t, &w, err);

    kl_buf_le64(&t->result, w.run.files);
    kl_buf_le64(&t->result, w.run.partitions);
    kl_buf_le64(&t->result, w.run.rows);
    kl_buf_le64(&t->result, w.run.lost_versions);
    kl_buf_le64(&t->result, w.run.lost_files);
    kl__restore_deinit(&w.run);
    kl_map_deinit(&w.tables);
    return rc;
}

const struct kl__task_kind kl__restore_task = {.name = "restore", .run = run_task, .is_barrier = true};

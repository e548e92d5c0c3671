/* Distributes a phase of a restore from the job in group 0. groups.h has the format of the plan. */
#include "admin/backup/restore/groups.h"
#include "admin/backup/directory_internal.h"
#include "storage/rpc/peer_requests.h"

struct phase {
    struct kl__restore_run *run;
    enum kl__restore_phase kind;
    struct kl_buf consumers; /* that part of the plan */
};

static void phase_deinit(struct phase *p) { kl_buf_deinit(&p->consumers); }

static void add_name(void *ctx, const struct kl_topic_group *g) { kl_map_put(ctx, g->name, ctx); }

static enum kl_rc add_topic(struct phase *p, struct kl_topic *t, struct kl_err *err) {
    __attribute__((cleanup(kl_map_deinit))) struct kl_map names = {0};
    const struct kl_map_entry *e;
    KL_TRY(kl_topic_groups(p->run->engine->topics, t, add_name, &names, err));
    for (size_t i = 0; (e = kl_map_next(&names, &i)) != NULL;) {
        kl_buf_le32(&p->consumers, t->id);
        kl_buf_lstr(&p->consumers, kl_slice(e->key, e->key_len));
    }
    return p->consumers.failed ? kl_fail_memory(err) : KL_OK;
}

/* Lists the consumer groups of the topics that any run of the job has created on a sharded cluster. */
static enum kl_rc find_new_topics(struct phase *p, struct kl_err *err) {
    struct kl_cat *cat = kl_catalog_acquire(p->run->engine->options.catalog);
    enum kl_rc rc = KL_OK;
    for (size_t i = 0; rc == KL_OK && i < kl_cat_n_topics(cat); i++) {
        char part[KL__TOPIC_PART_BYTES];
        struct kl_topic *t = kl_cat_topic_at(cat, i);
        bool is_new;
        rc = kl__restore_was_done(p->run, kl__restore_topic_part(t->id, part), &is_new, err);
        if (is_new) {
            rc = add_topic(p, t, err);
        }
    }
    kl_cat_release(cat);
    return rc;
}

/* Appends the plan without its phase. It lists only the USER tables. */
static enum kl_rc encode_plan(const struct phase *p, struct kl_buf *out, struct kl_err *err) {
    const struct kl__restore_run *run = p->run;
    kl_buf_lstr(out, kl_slice_str(run->location));
    kl_buf_lstr(out, run->keyring);
    kl_buf_lstr(out, run->user);
    kl_buf_lstr(out, run->shards);
    kl_buf_lstr(out, kl_slice_str(run->backup->digest));
    kl_buf_le64(out, (uint64_t)run->restore_time_us);
    kl_buf_le64(out, run->token);
    kl_buf_le32(out, run->staging_id);
    kl_buf_u8(out, (run->is_pattern ? KL__PLAN_PATTERN : 0) | (run->with_activity ? KL__PLAN_ACTIVITY : 0) |
                       (run->is_by_table ? KL__PLAN_BY_TABLE : 0) | (run->published ? KL__PLAN_PUBLISHED : 0) |
                       (run->was_done ? KL__PLAN_DONE : 0));
    kl_buf_lstr(out, kl_buf_view(&p->consumers));

    for (size_t i = 0; i < run->n_tables; i++) {
        const struct kl__restore_table *t = &run->tables[i];
        if (t->table->type == KL_TABLE_USER) {
            kl_buf_lstr(out, t->table->qualified);
            kl_buf_le32(out, t->table->id);
            kl_buf_le32(out, t->target_id);
            kl_buf_u8(out, (t->with_history ? KL__PLAN_HISTORY : 0) | (t->in_place ? KL__PLAN_IN_PLACE : 0) |
                               (t->is_kept ? KL__PLAN_KEPT : 0) | (t->is_skipped ? KL__PLAN_SKIPPED : 0));
            kl_buf_le64(out, (uint64_t)t->history_start_us);
            kl_buf_le64(out, (uint64_t)t->rewritten_us);
        }
    }
    if (out->failed) {
        return kl_fail(err, KL_E_TOO_LARGE, "the backup has too many tables; restore one namespace at a time");
    }
    return KL_OK;
}

static enum kl_rc run_own_shards(void *ctx, struct kl_err *err) {
    const struct phase *p = ctx;
    if (p->kind == KL__RESTORE_LOAD) {
        return kl__restore_load_shards(p->run, err);
    }
    KL_TRY(kl__restore_start_consumers(p->run->engine, kl_buf_view(&p->consumers), err));
    return kl__restore_finish_shards(p->run, err);
}

static enum kl_rc add_counters(void *ctx, uint16_t group, struct kl_slice result, struct kl_err *err) {
    struct kl__restore_run *run = ((struct phase *)ctx)->run;
    struct kl_reader r;
    kl_reader_init(&r, result);
    run->files += kl_read_le64(&r);
    run->partitions += kl_read_le64(&r);
    run->rows += kl_read_le64(&r);
    run->lost_versions += kl_read_le64(&r);
    run->lost_files += r.ptr != r.end ? kl_read_le64(&r) : 0; /* a stored receipt of format 26 lacks it */
    return kl__check_read(&r, err);
}

/* Returns a number that increases whenever a shard of the task is lost. No shard is reset during a restore. */
static uint64_t count_losses(const struct kl__restore_run *run, uint16_t task_shard) {
    uint64_t sum = 0;
    for (unsigned shard = KL_SHARD_USER0; shard < run->engine->n_shards; shard++) {
        const struct kl__shard_placement p = kl__shard_placement(run->engine, (uint16_t)shard);
        bool is_restored = run->shards.len > 0 ? run->shards.ptr[shard] != 0
                                               : task_shard == KL__TASK_ALL_SHARDS || task_shard == shard;
        sum += p.is_lost && is_restored ? p.epoch : 0;
    }
    return sum;
}

enum kl_rc kl__restore_in_groups(struct kl__restore_run *run, enum kl__restore_phase phase, struct kl_err *err) {
    __attribute__((cleanup(phase_deinit))) struct phase p = {.run = run, .kind = phase};
    KL_TRY(find_new_topics(&p, err));
    if (run->task == NULL || kl__restore_is_shared_table(run)) {
        return run_own_shards(&p, err);
    }
    if (phase == KL__RESTORE_FINISH && !kl__job_last_step(run->job)) {
        return kl_fail(err, KL_E_CANCELLED, "the restore was stopped");
    }

    __attribute__((cleanup(kl_buf_deinit))) struct kl_buf plan = {.limit = KL__TASK_BYTES_MAX};
    kl_buf_u8(&plan, (uint8_t)phase);
    KL_TRY(encode_plan(&p, &plan, err));
    kl__job_set_message(run->job, phase == KL__RESTORE_LOAD ? "Loading" : "Finishing");
    bool is_one_user = run->user.len > 0 && !run->is_pattern;
    const struct kl__task_request q = {.kind = run->task,
        .job = run->job,
        .input = kl_buf_view(&plan),
        .shard = is_one_user ? kl_shard_of_user(run->user, run->engine->user_shards) : KL__TASK_ALL_SHARDS,
        .collect = add_counters,
        .ctx = &p};
    if (phase == KL__RESTORE_LOAD) {
        run->losses = count_losses(run, q.shard);
    }
    KL_TRY(kl__backup_run_task(run->engine, &q, run_own_shards, err));
    if (count_losses(run, q.shard) != run->losses) {
        return kl_fail(err, KL_E_EXEC, "a shard was lost during the restore, so %s",
            phase == KL__RESTORE_LOAD ? "nothing was restored" : "its users were not restored");
    }
    return KL_OK;
}

/* Shards stay lost until the last commit of a restore, so a failed one can be repeated. */
#include "admin/backup/restore/lost_shards.h"
#include "storage/archive/archive.h"
#include "storage/jobs/tasks.h"
#include "storage/writer/cursors.h"

static void put_active(struct kl_engine *e, struct kl_batch *b, uint16_t shard) {
    const struct kl__shard_placement p = kl__shard_placement(e, shard);
    kl__shard_placement_put(b, shard, &(struct kl__shard_placement){.owner = p.owner, .epoch = p.epoch + 1});
}

/* Begins a new history, and makes subscribers that catch up reload their rows, because some may have been lost. */
static void invalidate_cursors(struct kl_engine *e, struct kl_batch *b) {
    const struct kl_cat *cat = kl__writer_current()->cat;
    int64_t seq = kl__cursors_begin_history(e, b);
    for (size_t i = 0; i < kl_cat_n_tables(cat); i++) {
        if (kl_cat_table_at(cat, i)->type == KL_TABLE_USER) {
            kl__gc_horizon_raise(e, b, kl_cat_table_at(cat, i)->id, seq);
        }
    }
    kl__shard(e, KL_SHARD_META)->last_seq = seq;
}

/* Fails for a job that writes for all users, which would not notice the loss of a shard that has been reset. */
static enum kl_rc reject_all_users_job(void *err, const struct kl__job_view *job) {
    if (job->status < KL__JOB_COMPLETED && strcmp(job->type, "all_users") == 0) {
        return kl_fail(err, KL_E_EXEC, "cannot reset a shard while job %s is writing for all users", job->id);
    }
    return KL_OK;
}

enum kl_rc kl__reset_lost_shard(struct kl_engine *e, struct kl_batch *b, uint16_t shard, struct kl_err *err) {
    if (shard >= e->n_shards || !kl__shard_placement(e, shard).is_lost) {
        return kl_fail(err, KL_E_EXEC, "shard %d is not lost", shard - KL_SHARD_USER0);
    }
    if (kl__job_is_active(e, KL__RESTORE_KEY)) {
        return kl_fail(err, KL_E_EXEC, "cannot reset a shard while a restore is running");
    }
    KL_TRY(kl__check_shard_placed(e, shard, err));
    KL_TRY(kl__jobs_each(e->jobs, reject_all_users_job, err));
    put_active(e, b, shard);
    invalidate_cursors(e, b);
    return KL_OK;
}

struct activation {
    struct kl__awaited awaited;
    const struct kl__restore_run *run;
    uint32_t *epochs; /* of each shard, when the restore began */
};

/* Activates the restored shards and completes the job, unless one of them has been lost again. */
static enum kl_rc activate(struct kl__cmd *c, struct kl__writer *w, struct kl__shard *s) {
    const struct activation *x = KL_CONTAINER_OF(c, struct activation, awaited.cmd);
    for (unsigned shard = KL_SHARD_USER0; shard < w->engine->n_shards; shard++) {
        if (x->run->shards.ptr[shard] == 0) {
            continue;
        }
        if (kl__shard_placement(w->engine, (uint16_t)shard).epoch != x->epochs[shard]) {
            return kl_fail(&c->err, KL_E_EXEC, "shard %u was lost again; repeat the restore", shard - KL_SHARD_USER0);
        }
        put_active(w->engine, s->batch, (uint16_t)shard);
    }
    invalidate_cursors(w->engine, s->batch);
    kl__restore_mark(x->run, s->batch, KL_SLICE_NONE, false);
    return KL_OK;
}

enum kl_rc kl__restore_lost_shards(struct kl__restore_run *run, struct kl_err *err) {
    struct kl_engine *e = run->engine;
    const struct kl_backup_info *info = kl_backup_info(run->backup);
    if (info->users != NULL || info->only_namespace != NULL) {
        return kl_fail(err, KL_E_EXEC, "RESTORE SHARDS requires a backup of the whole database");
    }

    struct activation x = {.run = run, .epochs = KL_ARENA_ARRAY(&run->arena, uint32_t, e->n_shards)};
    char *is_lost = KL_ARENA_ARRAY(&run->arena, char, e->n_shards);
    unsigned n_lost = 0;
    KL_TRY_ALLOC(x.epochs != NULL && is_lost != NULL, err);
    for (unsigned shard = 0; shard < e->n_shards; shard++) {
        const struct kl__shard_placement p = kl__shard_placement(e, (uint16_t)shard);
        is_lost[shard] = (char)p.is_lost;
        x.epochs[shard] = p.epoch;
        n_lost += p.is_lost;
    }
    run->shards = kl_slice(is_lost, e->n_shards);
    run->user = KL_S("%");
    run->is_pattern = true;
    KL_TRY(kl__restore_users(run, err));

    if (!kl__job_last_step(run->job)) {
        return kl_fail(err, KL_E_CANCELLED, "the restore was stopped");
    }
    KL_TRY(kl_fault_check("restore.activate", err));
    kl__awaited_init(&x.awaited, e, KL_SHARD_META, activate);
    kl__cmd_post_always(&x.awaited.cmd);
    KL_TRY(kl__awaited_end(&x.awaited, KL_OK, err));
    kl__job_add_message(run->job, "activated %u shard(s)", n_lost);
    return KL_OK;
}

/* The module descriptor of the job list. */
#include "storage/writer/module.h"
#include "storage/jobs/all_users_record.h"
#include "storage/jobs/backfill_record.h"
#include "storage/jobs/jobs.h"

static enum kl_rc apply_job(struct kl__replicated *r, const struct kl_op *op, struct kl_err *err) {
    return kl__job_follow(r->engine->jobs, op->key, op->value, err);
}

const struct kl__module kl__jobs_module = {
    .name = "jobs",
    .records = {{.id = KL_META_JOB, .apply = apply_job}},
    .tasks = {&kl__backfills_task},
    .timers =
        {
            {"old jobs", kl__jobs_sweep, KL__SWEEP_MS, KL__SWEEP_MS, KL__ON_LEADER, KL__BACKGROUND_THREAD},
            {"old job progress", kl__all_users_sweep, KL__SWEEP_MS, KL__SWEEP_MS, KL__ON_LEADER, KL__BACKGROUND_THREAD},
        },
};

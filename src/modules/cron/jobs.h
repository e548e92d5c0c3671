/* Reads the tables of pg_cron (catalog/cron_tables.h) without SQL, for the scheduler, system.problems, dumps and
 * restores. The functions may block. */
#ifndef KL_MODULES_CRON_JOBS_H
#define KL_MODULES_CRON_JOBS_H

#include "catalog/cron_tables.h"
#include "storage/scan/scan.h"

/* A row of cron.job. The strings are valid during the visit. */
struct kl__cron_job {
    int64_t id;
    struct kl_slice schedule, command, user;
    struct kl_slice name; /* its ptr is NULL if the job has no name */
    bool is_active;
    int64_t next_run_us; /* INT64_MAX if the job is inactive, or its schedule never matches */
};
typedef enum kl_rc kl__cron_visit(void *ctx, const struct kl__cron_job *job, struct kl_err *err);
/* Visits the committed jobs in the order of their last change. Does nothing if `cat` lacks the extension. */
enum kl_rc kl__cron_each_job(
    struct kl_engine *e, const struct kl_cat *cat, kl__cron_visit *visit, void *ctx, struct kl_err *err);
/* Sets *ret to a number that changes whenever a row of cron.job is inserted or updated. */
enum kl_rc kl__cron_jobs_version(struct kl_engine *e, struct kl_table *jobs, int64_t *ret, struct kl_err *err);

struct kl__cron_failure {
    struct kl_slice message;
    int64_t ended_us;
};
/* Describes the job's latest finished run in the arena, if that has failed. Otherwise returns KL_E_NOT_FOUND. */
enum kl_rc kl__cron_latest_failure(struct kl_engine *e, const struct kl_cat *cat, int64_t job, struct kl_arena *arena,
    struct kl__cron_failure *ret, struct kl_err *err);

/* Appends an encoded row of cron.job that equals `row`, except that the job is inactive. No index entry changes. */
enum kl_rc kl__cron_deactivate_row(
    const struct kl_table *jobs, struct kl_slice row, int64_t seq, struct kl_buf *out, struct kl_err *err);

#endif

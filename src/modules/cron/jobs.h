/* Reads the tables of pg_cron (catalog/cron_tables.h) without SQL, for the scheduler, system.problems, dumps and
 * restores. The functions may block.
 *
 * A job is *stopped* if a restore or DROP USER has deactivated it. Unlike other inactive jobs, it has a next_run, which
 * is the time of that event, so every call of cron.alter_job() ends the state. Its nodename is the id of the database
 * whose ALTER ORIGINAL IS GONE resumes it, or NULL. */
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
    int64_t stopped_us;  /* 0 unless the job is stopped */
    uint64_t original;   /* the database that a stopped job waits for, or 0 */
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

/* Appends an encoded row of cron.job that equals `row`, except that the job is stopped. An active job then waits for
 * the database `original`. If that is 0, no job waits. No index entry changes. Returns KL_E_UNCHANGED, without a
 * message, if the row needs no change. */
enum kl_rc kl__cron_stop_row(const struct kl_table *jobs, struct kl_slice row, int64_t seq, uint64_t original,
    struct kl_buf *out, struct kl_err *err);
/* Returns true if a stopped job waits for this database. */
bool kl__cron_waits_for(struct kl_engine *e, uint64_t original);

struct kl__problem_kind;
extern const struct kl__problem_kind kl__cron_stopped_problem;

#endif

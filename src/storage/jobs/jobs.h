/* Background jobs: work that outlives the statement that requests it, and survives server restarts. jobs.c and
 * job_run.c manage and run the jobs, and job_record.c defines how they are stored.
 *
 *   new -> queued -> running -> completed | skipped | failed
 *              ^        |  ^
 *              |  stop  |  |  transient error: retrying, with a growing delay
 *              +--------+--+
 *   queued, retrying, running -> cancelled by KILL JOB
 *
 * A job that is interrupted by a shutdown or crash is queued again at the next startup, so a kind's `run` must be
 * idempotent. */
#ifndef KL_STORAGE_JOBS_JOBS_H
#define KL_STORAGE_JOBS_JOBS_H

#include "storage/writer/writer.h"

#define KL__JOB_ID_BYTES 24

#define KL__JOBS_FINISHED_MAX 1000 /* maximum number of finished jobs that are kept */
#define KL__JOBS_RETENTION_DAYS 7  /* retention period of finished jobs */
#define KL__JOBS_WAITING_MAX 4096  /* maximum number of unfinished jobs */
#define KL__JOB_TEXT_MAX 8192      /* size limit in bytes for each of a job's parameters, subject and key */
#define KL__JOB_KINDS_MAX 32

struct kl__job;
struct kl__jobs;

/* ---- job kinds and submission ---- */

/* The details of a completed job that are passed to the `forget` callback of its job kind. */
struct kl__job_end {
    uint32_t table;
    const char *subject;
};
struct kl__job_kind {
    const char *name;        /* job_type, such as "flush"; also stored on disk */
    const char *prefix;      /* two-letter prefix of the job ids, such as "FL" */
    unsigned max_concurrent; /* maximum number of jobs of this kind that run at once; 0 means one per job thread */
    /* Retry after KL_E_IO, KL_E_DISK_FULL, KL_E_TIMEOUT and KL_E_OVERLOADED, as configured in the engine options. */
    bool retried;
    /* Runs the job on a thread that it may block. Returns KL_OK if it completed, or KL_E_UNCHANGED if there was nothing
     * to do, which marks it as skipped. Any other code fails or retries the job with the message in err. Should return
     * KL_E_CANCELLED soon after *kl__job_stop(job) becomes true. */
    enum kl_rc (*run)(struct kl_engine *e, struct kl__job *job, struct kl_err *err);
    /* Optional, for kinds whose jobs are recreated after a restart from a record of their own. Deletes that record in
     * the commit that marks the job as completed. */
    void (*forget)(struct kl_engine *e, struct kl_batch *batch, const struct kl__job_end *job);
    /* Untrusted accounts can request these jobs. Such jobs alternate with the others, and leave them a quarter of the
     * queue, so that their backlog does not stop flushes and backups. */
    bool is_for_users;
};
/* Registers a job kind, so that its jobs can run, including those from before a restart. *k must remain valid. Any
 * thread. */
void kl__job_register(struct kl__jobs *j, const struct kl__job_kind *k);

struct kl__job_request {
    const char *kind;           /* name of the job kind */
    uint32_t table;             /* id of the table that the job works on, or 0 */
    struct kl_slice subject;    /* additional input for `run`, such as a path or a user; may be empty */
    struct kl_slice parameters; /* JSON object that describes the job to users */
    struct kl_slice key;        /* only one unfinished job may have this key; empty means no restriction */
    bool ignores_limit;         /* kl__job_adopt queues the job even if too many are unfinished */
};
/* Queues a job durably and returns its id. After KL_OK, the job will run even if the server restarts. Returns
 * KL_E_EXISTS if a job with the same key is queued or running, KL_E_OVERLOADED, or KL_E_SHUTTING_DOWN. Waits for a
 * commit, so it must not be called on an event loop or a writer thread. */
enum kl_rc kl__job_submit(
    struct kl_engine *e, const struct kl__job_request *r, char ret_id[KL__JOB_ID_BYTES], struct kl_err *err);
/* Returns true if a job with this key is queued or running. */
bool kl__job_is_active(struct kl_engine *e, struct kl_slice key);
#define KL__RESTORE_KEY KL_S("restore") /* job key shared by all restores, so that only one runs at a time */
/* Subject of a flush job that covers only the partitions that are due under the table's flush policy. */
#define KL__FLUSH_DUE KL_S("due")
/* Submits a job of kind "flush" or "compact" for a table, with a key derived from the kind and the table name. subject
 * may be empty. Blocks and fails like kl__job_submit. */
enum kl_rc kl__table_job(struct kl_engine *e, const char *kind, const struct kl_table *t, struct kl_slice subject,
    char ret_id[KL__JOB_ID_BYTES], struct kl_err *err);
/* Returns the delay before the next attempt, given the number of retries so far. */
int64_t kl__job_retry_delay_ms(const struct kl_engine *e, unsigned retries);
/* Cancels an unfinished job durably, and signals it to stop if it is running. Returns KL_E_NOT_FOUND for an unknown id,
 * or KL_E_EXEC if the job can no longer be cancelled. Waits for a commit, like kl__job_submit. */
enum kl_rc kl__job_cancel(struct kl_engine *e, struct kl_slice id, struct kl_err *err);

/* Returns the job's id. This and the following functions are for use in `run`. Returned strings are valid while the job
 * runs. */
const char *kl__job_id(const struct kl__job *job);
/* Returns the id of the job's table, or 0. */
uint32_t kl__job_table(const struct kl__job *job);
/* Returns the subject from the job's request. */
const char *kl__job_subject(const struct kl__job *job);
/* Returns the flag that is set when the job should stop. */
const _Atomic bool *kl__job_stop(const struct kl__job *job);
/* Marks the start of a final step that makes the job's work take effect. Returns false if the job has been asked to
 * stop. Otherwise, the job can no longer be cancelled, so the status "cancelled" always means that it had no effect. */
bool kl__job_last_step(struct kl__job *job);
/* Queues the job again if `run` returns KL_OK, to run after the delay. This does not count as a retry. */
void kl__job_defer(struct kl__job *job, int64_t delay_ms);
/* Ends the delay of all deferred jobs of this job's kind. */
void kl__job_wake_deferred(struct kl__job *job);
/* Sets the job's status message. The last one is kept as the message of a completed or skipped job. */
void kl__job_set_message(struct kl__job *job, const char *fmt, ...) KL_PRINTF(2, 3);
/* Appends a semicolon and a remark to the job's status message, which is truncated if it becomes too long. */
void kl__job_add_message(struct kl__job *job, const char *fmt, ...) KL_PRINTF(2, 3);
/* Sets the job's progress, from 0 to 1. Costs one atomic store. */
void kl__job_progress(struct kl__job *job, double done);
/* Tracks a job's progress as rows done out of a known total. */
struct kl__job_rows {
    struct kl__job *job;
    uint64_t known, done;
};
/* Adds `more` finished rows and updates the job's progress. Accepts NULL. */
void kl__job_rows(struct kl__job_rows *r, uint64_t more);

/* ---- for the engine ---- */
/* Creates the job manager and its thread pool, using the options in e->options. */
struct kl__jobs *kl__jobs_new(struct kl_engine *e);
void kl__jobs_free(struct kl__jobs *j); /* Frees the job manager. Call after kl__jobs_stop. Accepts NULL. */
/* Loads the stored jobs. If `runs` is true, jobs run on this node from now on, which requires running writer threads.
 * Otherwise another node runs them, and jobs that are still running here are signaled to stop. */
enum kl_rc kl__jobs_start(struct kl__jobs *j, bool runs, struct kl_err *err);
/* Applies a replicated job record on a follower. value.ptr is NULL if the record was deleted. Writer thread only. */
enum kl_rc kl__job_follow(struct kl__jobs *j, struct kl_slice key, struct kl_slice value, struct kl_err *err);
bool kl__jobs_are_loaded(struct kl__jobs *j); /* Returns true if the stored jobs have been loaded. */
/* Signals the running jobs to stop, and waits for them. They resume at the next startup. If jobs run on this node, the
 * writer threads must still be running. */
void kl__jobs_stop(struct kl__jobs *j);
/* Removes finished jobs that exceed the retention limits. Runs on the background thread. */
void kl__jobs_sweep(struct kl_engine *e);
/* Queues a job under the given id, for a job kind that stores its own record and so has a `forget` callback. The job is
 * added only in memory, so the call never waits for a commit. An existing job with that id is queued again if it has
 * finished. Returns false if there are too many unfinished jobs. Any thread. */
bool kl__job_adopt(struct kl__jobs *j, const char *id, const struct kl__job_request *r);

/* ---- for system.jobs ---- */
enum kl__job_status { /* these values are stored on disk */
    KL__JOB_NEW = 1,  /* the job's first record is being committed */
    KL__JOB_QUEUED = 2,
    KL__JOB_RUNNING = 3,
    KL__JOB_RETRYING = 4, /* queued again after an error */
    KL__JOB_COMPLETED = 5,
    KL__JOB_SKIPPED = 6,
    KL__JOB_FAILED = 7,
    KL__JOB_CANCELLED = 8, /* finished_us is 0 until the job's thread has stopped */
};
/* Returns the name of a status as shown in system.jobs. */
const char *kl__job_status_name(enum kl__job_status s);
struct kl__job_view {
    const char *id, *type, *subject, *parameters, *key; /* key is empty if the job has none */
    enum kl__job_status status;
    const char *message, *error; /* empty if there is none */
    unsigned retries, max_retries;
    uint16_t node; /* node that last ran the job; 0 on a standalone server or if it has not run yet */
    int progress;  /* in percent; -1 if the job is not running or its progress is unknown */
    int64_t created_us, updated_us, started_us, finished_us; /* each is 0 until the event has happened */
    int64_t next_try_us; /* earliest time of the next attempt if RETRYING; otherwise 0 */
};
/* Callback of kl__jobs_each. It runs under the job lock, so it must not call other job functions. */
typedef enum kl_rc kl__job_visit(void *ctx, const struct kl__job_view *job);
/* Visits all jobs, newest first. Stops at the first result other than KL_OK, and returns it. */
enum kl_rc kl__jobs_each(struct kl__jobs *j, kl__job_visit *visit, void *ctx);
struct kl__job_counts {
    uint64_t total, queued, running, failed;
    int64_t last_backup_us; /* start time of the latest completed backup, or 0 */
};
/* Counts the jobs by status. */
void kl__jobs_count(struct kl__jobs *j, struct kl__job_counts *ret);

#endif

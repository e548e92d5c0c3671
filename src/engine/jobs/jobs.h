/* Background jobs: work that outlives the statement that asks for it, and the server's restarts.
 * jobs.c says how they run, job_record.c how they are kept.
 *
 *   new -> queued -> running -> completed | skipped | failed
 *              ^        |  ^
 *              |  stop  |  |  an error that may pass: retrying, with a pause that grows
 *              +--------+--+
 *   queued, retrying, running -> cancelled by KILL JOB
 *
 * A job that a stop or crash of the server interrupts is queued again by the next start, so what a
 * kind's `run` does must bear being done twice. */
#ifndef KL_ENGINE_JOBS_H
#define KL_ENGINE_JOBS_H

#include "engine/shard/writer.h"

#define KL__JOB_ID_BYTES 24

#define KL__JOBS_KEPT 1000        /* that have ended, */
#define KL__JOBS_KEPT_DAYS 7      /* and for how long */
#define KL__JOBS_WAITING_MAX 4096 /* that have not */
#define KL__JOB_TEXT_MAX 8192     /* bytes of parameters, subject and key, each */
#define KL__JOB_KINDS_MAX 32

struct kl__job;
struct kl__jobs;

/* ---- kinds of jobs, and asking for one ---- */

/* What outlives a job that has ended. */
struct kl__job_end {
    uint32_t table;
    const char *subject;
};
struct kl__job_kind {
    const char *name;   /* "flush": job_type, also on disk */
    const char *prefix; /* "FL": two letters, of the job's id */
    unsigned at_once;   /* how many may run; 0: as many as there are threads */
    bool retried;       /* after KL_E_IO, KL_E_DISK_FULL, KL_E_TIMEOUT, KL_E_OVERLOADED, as the options say */
    /* Does the work, on a thread that it may block. KL_OK: completed. KL_E_UNCHANGED: there was nothing
     * to do (skipped). Another code: failed, or tried again, with err's text. Once
     * *kl__job_stop(job) is true it should return KL_E_CANCELLED soon. */
    enum kl_rc (*run)(struct kl_engine *e, struct kl__job *job, struct kl_err *err);
    /* Not NULL: a record of another kind brings the job back after a restart, and this removes it,
     * in the commit that says that the job is completed. */
    void (*forget)(struct kl_engine *e, struct kl_batch *batch, const struct kl__job_end *job);
};
/* From now on jobs of this kind run, those of an earlier start included. *k stays. Any thread. */
void kl__job_register(struct kl__jobs *j, const struct kl__job_kind *k);

struct kl__job_request {
    const char *kind;           /* its name */
    uint32_t table;             /* id of the table that it is about; 0: none */
    struct kl_slice subject;    /* what else `run` must know: a path, a user; may be empty */
    struct kl_slice parameters; /* a JSON object, for people */
    struct kl_slice key;        /* one job with this key at a time; empty: any number */
};
/* Queues a job durably: when it returns KL_OK the job runs sooner or later, whatever happens.
 * KL_E_EXISTS: one with this key is queued or running. KL_E_OVERLOADED, KL_E_SHUTTING_DOWN. Waits
 * for a commit: neither on a loop nor on a writer. */
enum kl_rc kl__job_submit(
    struct kl_engine *e, const struct kl__job_request *r, char ret_id[KL__JOB_ID_BYTES], struct kl_err *err);
/* Whether one with this key is queued or running. */
bool kl__job_under_way(struct kl_engine *e, struct kl_slice key);
/* One of kind "flush" or "compact" for a table, under its key; subject may be empty. */
#define KL__FLUSH_DUE KL_S("due") /* subject of a flush: only partitions for which the table's policy says so */
enum kl_rc kl__table_job(struct kl_engine *e, const char *kind, const struct kl_table *t, struct kl_slice subject,
    char ret_id[KL__JOB_ID_BYTES], struct kl_err *err);
/* How long to wait before one more try after so many. */
int64_t kl__job_pause_ms(const struct kl_engine *e, unsigned retries);
/* Ends a job that has not ended. One that runs is told to stop; it is cancelled from now on, also
 * after a crash. KL_E_NOT_FOUND, KL_E_EXEC. Waits for a commit, as above. */
enum kl_rc kl__job_cancel(struct kl_engine *e, struct kl_slice id, struct kl_err *err);

/* For `run`. Texts live as long as the job runs. */
const char *kl__job_id(const struct kl__job *job);
uint32_t kl__job_table(const struct kl__job *job);
const char *kl__job_subject(const struct kl__job *job);
const _Atomic bool *kl__job_stop(const struct kl__job *job);
/* For work that one last step makes whole: false when the job has been told to stop; else it can no
 * longer be cancelled, so that "cancelled" says that nothing happened. */
bool kl__job_last_step(struct kl__job *job);
/* What it is doing; the last text stays as the message of a completed or skipped job. */
void kl__job_say(struct kl__job *job, const char *fmt, ...) KL_PRINTF(2, 3);
/* How much is done, 0 to 1. As cheap as a store. */
void kl__job_progress(struct kl__job *job, double done);
/* The same from rows done of rows known. */
struct kl__job_rows {
    struct kl__job *job;
    uint64_t known, done;
};
void kl__job_rows(struct kl__job_rows *r, uint64_t more); /* accepts NULL */

/* ---- for the engine ---- */
struct kl__jobs *kl__jobs_new(struct kl_engine *e); /* reads e->o */
void kl__jobs_free(struct kl__jobs *j);             /* after kl__jobs_stop; accepts NULL */
/* Reads the jobs of earlier starts. runs: from now on jobs run here, as the writers must; else another server runs
 * them, and those that still run here are told to stop. */
enum kl_rc kl__jobs_start(struct kl__jobs *j, bool runs, struct kl_err *err);
/* The record of a job that another server runs. value: ptr NULL: it was removed. On the writer. */
enum kl_rc kl__job_follow(struct kl__jobs *j, struct kl_slice key, struct kl_slice value, struct kl_err *err);
bool kl__jobs_are_known(struct kl__jobs *j); /* it has read them */
/* Tells running jobs to stop and waits for them; they go on at the next start. The writers must
 * still run if jobs do. */
void kl__jobs_stop(struct kl__jobs *j);
/* Removes what is not kept any longer. On the background thread. */
void kl__jobs_sweep(struct kl_engine *e);
/* A job whose kind has `forget`, under an id of its own: only in memory, so it never waits. One
 * that is there already is queued again if it has ended. False: too many wait. Any thread. */
bool kl__job_adopt(struct kl__jobs *j, const char *id, const struct kl__job_request *r);

/* ---- for system.jobs ---- */
enum kl__job_status { /* on disk */
    KL__JOB_NEW = 1,  /* being made durable */
    KL__JOB_QUEUED = 2,
    KL__JOB_RUNNING = 3,
    KL__JOB_RETRYING = 4, /* queued again after an error */
    KL__JOB_COMPLETED = 5,
    KL__JOB_SKIPPED = 6,
    KL__JOB_FAILED = 7,
    KL__JOB_CANCELLED = 8, /* without a time when it finished: its thread has still to notice */
};
const char *kl__job_status_name(enum kl__job_status s);
struct kl__job_view {
    const char *id, *type, *parameters, *key; /* key: empty when there is none */
    enum kl__job_status status;
    const char *message, *error; /* empty: none */
    unsigned retries, max_retries;
    uint16_t node;  /* that ran it last; 0: this one, or none yet */
    uint64_t index; /* in a cluster: a member that has applied this entry knows that much */
    int progress;   /* percent; -1: not running, or not known */
    int64_t created_us, updated_us, started_us, finished_us; /* 0: not yet */
    int64_t next_try_us;                                     /* RETRYING: not before; else 0 */
};
/* Newest first; stops at the first code that is not KL_OK. The lock is held: visit must not come
 * back here. */
typedef enum kl_rc kl__job_visit(void *ctx, const struct kl__job_view *job);
enum kl_rc kl__jobs_each(struct kl__jobs *j, kl__job_visit *visit, void *ctx);
struct kl__job_counts {
    uint64_t total, queued, running, failed;
    int64_t last_backup_us; /* when the newest completed one began; 0: none */
};
void kl__jobs_count(struct kl__jobs *j, struct kl__job_counts *ret);

#endif

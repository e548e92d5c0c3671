/* Job structures and functions shared by jobs.c, job_list.c, job_run.c and job_record.c. */
#ifndef KL_STORAGE_JOBS_JOBS_INTERNAL_H
#define KL_STORAGE_JOBS_JOBS_INTERNAL_H

#include "base/map.h"
#include "storage/jobs/jobs.h"

#include <sys/queue.h>

#define KL__JOB_ID_LEN 15                          /* length of a job id, such as FL-0123456789ab */
#define KL__JOB_KEY_BYTES (1 + 8 + KL__JOB_ID_LEN) /* size of the key of a job record */

/* Jobs in the order in which they were added to the list. */
struct kl__job_queue {
    TAILQ_HEAD(kl__queued_jobs, kl__job) jobs;
    size_t n;
};

struct kl__job {
    /* Immutable fields. */
    struct kl__jobs *jobs;
    char id[KL__JOB_ID_BYTES];
    uint32_t table;
    char *type, *subject, *parameters, *key; /* owned by the job */
    int64_t created_us;
    bool is_transient, is_part; /* see tasks.h */
    /* Fields that any thread may access. */
    _Atomic bool stop;
    bool last_step;            /* the job has begun its final step and can no longer be cancelled */
    bool handed_over;          /* another node will continue the job; protected by jobs.lock */
    _Atomic unsigned permille; /* progress, from 0 to 1000 */
    /* Fields protected by jobs.lock. */
    struct kl__job *next, **link; /* the next older job, and the pointer to this one */
    uint64_t number;              /* increases with each job that is added to the list */
    struct kl__job_queue *queue;  /* the waiting jobs of its kind, the finished jobs, or NULL */
    TAILQ_ENTRY(kl__job) queued;
    /* the latest state that another leader has recorded while this job was busy, or NULL; owned by the job */
    struct kl__job *successor;
    enum kl__job_status status; /* changed by kl__job_set_status once the job is in the list */
    bool busy;                  /* a thread is running the job, or waiting for its first record to commit */
    bool is_deferred;           /* the latest run has called kl__job_defer */
    uint8_t retries;
    uint8_t crashes;     /* number of consecutive runs that were interrupted by a crash */
    uint16_t node;       /* cluster node that last ran the job; 0 on a standalone server or if it has not run yet */
    bool is_replicating; /* in a cluster, the commit of the job's current state is in progress */
    int64_t due_ns;      /* earliest time at which the job may run */
    int64_t updated_us, started_us, finished_us;
    char message[480]; /* status message, or the error message if FAILED or RETRYING */
};

struct kl__known_kind {
    const struct kl__job_kind *kind;
    unsigned running;
    struct kl__job_queue waiting;
};
struct kl__job_runner {
    struct kl_task task;
    struct kl__jobs *jobs;
};
struct kl__jobs {
    /* Immutable fields. */
    struct kl_engine *engine;
    struct kl_pool *pool;
    struct kl__job_runner *runners; /* one task per job thread */
    unsigned n_runners;
    /* Fields protected by lock. */
    pthread_mutex_t lock;
    pthread_cond_t changed;
    struct kl__job *newest;
    struct kl_map by_id;
    uint64_t n_added;
    struct kl__job_queue finished; /* includes cancelled jobs that are still busy */
    struct kl__known_kind kinds[KL__JOB_KINDS_MAX];
    size_t n_kinds;
    unsigned n_started;             /* number of runners that have been started */
    bool was_users_turn;            /* the job that started last has is_for_users */
    bool loaded, started, stopping; /* loaded: the job records have been read; started: jobs run on this node */
};

/* Ends a job of kl__job_begin_transient, which must not be used afterwards. */
void kl__job_end_transient(struct kl__job *job);
/* Returns true if jobs run on this node and this one has finished. `if_absent` is the result for an unknown job. */
bool kl__job_has_ended(struct kl__jobs *j, struct kl_slice id, bool if_absent);

/* ---- job_list.c; the caller holds the lock ---- */
/* Returns the kind with this name, or NULL if it is not registered. */
struct kl__known_kind *kl__job_kind_named(struct kl__jobs *j, const char *name);
/* Returns the job with this id, or NULL. */
struct kl__job *kl__job_find(struct kl__jobs *j, struct kl_slice id);
/* Adds a job as the newest one. The list then owns it. */
void kl__job_add(struct kl__jobs *j, struct kl__job *job);
/* Removes a job from the list, and frees it. */
void kl__job_drop(struct kl__job *job);
/* Puts `job` at the position of `old`, which has the same id, and frees `old`. */
void kl__job_replace(struct kl__job *old, struct kl__job *job);
/* Sets the status of a listed job, and moves it to the matching queue. */
void kl__job_set_status(struct kl__job *job, enum kl__job_status status);
/* Returns true if the job is waiting to run. */
static inline bool kl__job_waits(const struct kl__job *job) {
    return job->status == KL__JOB_QUEUED || job->status == KL__JOB_RETRYING;
}

/* ---- jobs.c; the caller holds the lock ---- */
/* Stores the job's current state. Releases the lock while waiting for the commit. A finished job may have been freed
 * when this returns. */
enum kl_rc kl__job_save(struct kl__jobs *j, const struct kl__job *job, struct kl_err *err);
/* Replaces a job that is no longer busy with its successor, and frees it. */
void kl__job_adopt_successor(struct kl__jobs *j, struct kl__job *job);

/* ---- job_run.c ---- */
void kl__job_runner_main(
    struct kl_task *t); /* Runs queued jobs until kl__jobs_stop. This is the task of each job thread. */
/* Wakes the job threads to check for runnable jobs, starting them if necessary. The caller holds the lock. */
void kl__jobs_wake(struct kl__jobs *j);
/* Returns true if no job is running or due. Also wakes the job threads, because a test may have advanced the clock
 * during their wait. Any thread; the caller does not hold the lock. */
bool kl__jobs_poll_idle(struct kl__jobs *j);

/* ---- job_record.c ---- */
/* Creates a job in state NEW from a copy of the request. Free it with kl__job_free. */
struct kl__job *kl__job_new(const char *id, const struct kl__job_request *r);
void kl__job_free(struct kl__job *job); /* Frees a job. Accepts NULL. */

/* Appends the key of the job's record, which has KL__JOB_KEY_BYTES bytes. */
void kl__job_put_key(const struct kl__job *job, struct kl_buf *out);
/* Appends the value of the job's record. */
void kl__job_encode(const struct kl__job *job, struct kl_buf *out);
/* Decodes a record into a new job, which the caller owns. Returns KL_E_CORRUPT if the record is malformed. */
enum kl_rc kl__job_decode(struct kl_slice key, struct kl_slice rec, struct kl__job **ret, struct kl_err *err);

#endif

/* What jobs.c and job_record.c share: one job. */
#ifndef KL_ENGINE_JOBS_JOBS_INTERNAL_H
#define KL_ENGINE_JOBS_JOBS_INTERNAL_H

#include "engine/jobs/jobs.h"

#define KL__JOB_ID_LEN 15                          /* FL-0123456789ab */
#define KL__JOB_KEY_BYTES (1 + 8 + KL__JOB_ID_LEN) /* of its record */

struct kl__job {
    /* constant */
    struct kl__jobs *jobs;
    char id[KL__JOB_ID_BYTES];
    uint32_t table;
    char *type, *subject, *parameters, *key; /* owned */
    int64_t created_us;
    /* any thread */
    _Atomic bool stop;
    bool last_step;            /* it can no longer be cancelled */
    bool handed_over;          /* another server goes on with it: guarded by jobs.lock */
    _Atomic unsigned permille; /* how much is done */
    /* guarded by jobs.lock */
    struct kl__job *next; /* older */
    enum kl__job_status status;
    bool busy; /* a thread runs it, or waits for its first record */
    uint8_t retries;
    uint8_t crashes; /* starts in a row that did not see its end */
    uint16_t node;   /* of the cluster, that ran it last; 0: none yet, or it is a server by itself */
    uint64_t index;  /* in a cluster: whoever has applied this entry has the job as it is now */
    int64_t due_ns;  /* not before */
    int64_t updated_us, started_us, finished_us;
    char message[480]; /* FAILED, RETRYING: why */
};

struct kl__known_kind {
    const struct kl__job_kind *kind;
    unsigned running;
};
struct kl__job_server {
    struct kl_task task;
    struct kl__jobs *jobs;
};
struct kl__jobs {
    /* constant */
    struct kl_engine *engine;
    struct kl_pool *pool;
    struct kl__job_server *servers; /* one a thread */
    unsigned n_servers;
    /* guarded by lock */
    pthread_mutex_t lock;
    pthread_cond_t changed;
    struct kl__job *newest;
    struct kl__known_kind kinds[KL__JOB_KINDS_MAX];
    size_t n_kinds;
    unsigned serving;              /* servers that were started */
    bool known, started, stopping; /* known: the records were read; started: jobs run here */
};

/* ---- jobs.c: with the lock held ---- */
struct kl__known_kind *kl__job_kind_of(struct kl__jobs *j, const struct kl__job *job); /* NULL */
static inline bool kl__job_waits(const struct kl__job *job) {
    return job->status == KL__JOB_QUEUED || job->status == KL__JOB_RETRYING;
}
/* Records the job as it is now; gives up the lock while it waits for the commit. A job that has
 * ended may be gone afterwards. */
enum kl_rc kl__job_save(struct kl__jobs *j, const struct kl__job *job, struct kl_err *err);

/* ---- job_run.c ---- */
void kl__job_serve(struct kl_task *t);  /* what a server does until kl__jobs_stop */
void kl__jobs_wake(struct kl__jobs *j); /* there may be something to do; with the lock held */

/* ---- job_record.c ---- */
/* In state NEW, with a copy of what is asked for. */
struct kl__job *kl__job_new(const char *id, const struct kl__job_request *r);
void kl__job_free(struct kl__job *job); /* accepts NULL */

void kl__job_put_key(const struct kl__job *job, struct kl_buf *out); /* KL__JOB_KEY_BYTES */
void kl__job_encode(const struct kl__job *job, struct kl_buf *out);
enum kl_rc kl__job_decode(struct kl_slice key, struct kl_slice rec, struct kl__job **ret, struct kl_err *err);

#endif

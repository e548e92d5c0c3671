/* Tasks: the part of a job that every Raft group performs on its own shards. cluster/sharding/tasks.c implements them.
 *
 * An ordinary job on the leader of group 0 calls kl__task_run, receives each group's result, and then makes its final
 * commit itself. The call commits a TASK record, which exists until the job ends. A further call with another kind or
 * input replaces the record, so a job can have several steps, and no shard moves between them.
 *
 * A new leader of group 0 resumes the job, whose repeated call finds the work that is running or done. A new leader of
 * another group starts its work again. KILL JOB ends the job, which removes the record and stops all work. */
#ifndef KL_STORAGE_JOBS_TASKS_H
#define KL_STORAGE_JOBS_TASKS_H

#include "kv/key.h"
#include "storage/jobs/jobs.h"
#include "storage/writer/locks/delay_budget.h"
#include "storage/writer/shard_map.h"

#define KL__TASK_BYTES_MAX ((size_t)4 << 20) /* size limit of an input, and of one group's result */

/* One group's work on a task. */
struct kl__task {
    struct kl_engine *engine;
    /* A private copy of the job, for kl__job_id, _table, _subject, _stop, _progress and _set_message. */
    struct kl__job *job;
    struct kl_slice input;
    struct kl_buf result; /* initially empty; sent to group 0 if `run` succeeds */
};
/* A module lists its kinds in `tasks` of its descriptor. */
struct kl__task_kind {
    const char *name; /* stored on disk */
    /* Runs on the leader of each group, including group 0, on a thread of its own. The node has all global data from
     * before kl__task_run. Must be idempotent, and return soon after *kl__job_stop(t->job) becomes true. An error that
     * a leader change causes starts the work again; any other error fails the task. */
    enum kl_rc (*run)(struct kl__task *t, struct kl_err *err);
    bool is_barrier;       /* a group that has lost the work must not recover, so the feed is not retained */
    bool quotes_no_values; /* it evaluates nothing on rows, so group 0 may record the errors of a placement's group */
};

#define KL__TASK_ALL_SHARDS 0
#define KL__TASK_NO_SHARD UINT16_MAX
struct kl__task_request {
    const struct kl__task_kind *kind;
    struct kl__job *job; /* the calling job, whose message lists the groups that have not reported */
    struct kl_slice input;
    /* The shards whose moves are aborted and blocked: one of the constants above, with which all groups take part, or a
     * user shard (as in struct kl_scope), with which only its owner does. */
    uint16_t shard;
    /* Lets the moves of those shards finish instead of aborting them. Work that recurs must do so, or a long move would
     * never complete. `until` does not limit this wait. */
    bool awaits_moves;
    /* If a group is unavailable, or a move is awaited, frees the job's thread instead of waiting: the job is deferred
     * and the result is KL_E_END, which the job's `run` must return. */
    bool may_defer;
    /* Set if the caller may hold table locks. The task then fails as soon as a group is late (kl__group_check_timely),
     * or has used up this budget. */
    struct kl__delay_budget *budget;
    const struct kl_deadline *until; /* optional limit of the wait */
    /* Optional. Receives each group's result once, in any order, on the calling thread. */
    enum kl_rc (*collect)(void *ctx, uint16_t group, struct kl_slice result, struct kl_err *err);
    void *ctx;
};

typedef enum kl_rc kl__visit_task(void *ctx, struct kl_slice input, struct kl_err *err);
struct kl__task_ops {
    enum kl_rc (*run)(struct kl_engine *e, const struct kl__task_request *q, struct kl_err *err);
    enum kl_rc (*run_job)(struct kl_engine *e, struct kl__job *job, struct kl_err *err);
    void (*end)(struct kl_engine *e, struct kl__job *job, struct kl__delay_budget *budget);
    enum kl_rc (*await)(struct kl_engine *e, const struct kl_deadline *until, struct kl_err *err);
    /* Visits the inputs of the stored tasks of a kind, on any node. */
    enum kl_rc (*each)(struct kl_engine *e, const char *kind, kl__visit_task *visit, void *ctx, struct kl_err *err);
};

/* Runs a task, and blocks until all groups have succeeded, one has failed, or the job is stopped. Returns that group's
 * error with its SQLSTATE and hint. Without other groups, it simply calls `run` and `collect`. */
static inline enum kl_rc kl__task_run(struct kl_engine *e, const struct kl__task_request *q, struct kl_err *err) {
    return e->sharding->tasks->run(e, q, err);
}

/* Waits until every other group is timely, has group 0's global data and accepts tasks. Returns
 * KL_E_CLUSTER_UNAVAILABLE, and names a group, if that takes more than KL__GROUP_LATE_MS. */
static inline enum kl_rc kl__task_await_groups(
    struct kl_engine *e, const struct kl_deadline *until, struct kl_err *err) {
    return e->sharding->tasks->await(e, until, err);
}

/* Returns true for the private copy of a job in a task. */
bool kl__job_is_part(const struct kl__job *job);
/* Returns true in group 0 if there are other groups, unless the job is such a copy or works on a SHARED table. */
bool kl__job_needs_groups(struct kl_engine *e, const struct kl__job *job);
/* Calls the `run` of the job's own kind in every group, and joins their messages. The caller returns the result. */
static inline enum kl_rc kl__task_run_job(struct kl_engine *e, struct kl__job *job, struct kl_err *err) {
    return e->sharding->tasks->run_job(e, job, err);
}

/* Lists a running job for a statement's tasks, which fail if a group is unavailable for 30 seconds, or sooner if they
 * have a budget. The job is not stored, and its kind need not be registered. Returns NULL only if the request has a key
 * that is in use. */
struct kl__job *kl__job_begin_transient(struct kl_engine *e, const struct kl__job_request *r);
/* Frees such a job, removes its task, and waits until the available groups have applied the removal. Blocks.
 * `budget` is optional, and limits the wait as in struct kl__task_request. */
static inline void kl__task_end(struct kl_engine *e, struct kl__job *job, struct kl__delay_budget *budget) {
    e->sharding->tasks->end(e, job, budget);
}

/* Returns the key, in KL_CF_META, of a record in which work that is not idempotent can commit its position together
 * with the rows of any shard. Each group has its own record, and deletes it after the job has ended. */
static inline struct kl_slice kl__task_state_key(const struct kl__job *job, struct kl_key *ret) {
    ret->data[0] = KL_META_TASK_STATE;
    ret->len = 1;
    kl_key_append(ret, kl_slice_str(kl__job_id(job)));
    return kl_key_view(ret);
}

#endif

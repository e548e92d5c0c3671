/* The records of tasks (storage/jobs/tasks.h), and each group's work on them.
 *
 *     KL_META_TASK u8 | job id   -> version u8 1 | number u64 | shard u16 | transient u8 | table u32 |
 *                                   kind | job type | subject | input, each with a length prefix
 *     groups/task                job id | number u64 | feed position u64 | wait in milliseconds u16
 *                                -> nothing if the work is running; otherwise error (base/err_codec.h) |
 *                                   if OK: result | receipt u64 (receipts.c), or 0
 *
 * Group 0 polls the leaders, and the first request starts the work, so results are kept only in memory. */
#ifndef KL_CLUSTER_SHARDING_TASKS_INTERNAL_H
#define KL_CLUSTER_SHARDING_TASKS_INTERNAL_H

#include "cluster/sharding/move_internal.h"
#include "storage/jobs/jobs_internal.h"
#include "storage/jobs/tasks.h"

struct kl__task_record {
    uint64_t number; /* differs between the steps of a job */
    uint16_t shard;
    bool is_transient; /* the job belongs to a statement, so no other leader resumes it */
    uint32_t table;
    struct kl_slice kind; /* empty if each group runs the job itself */
    struct kl_slice type, subject, input;
};
/* Reads the record of a job's task, which borrows from *pin. The caller always releases *pin. */
enum kl_rc kl__task_read(
    struct kl_engine *e, struct kl_slice job, struct kl_pinned *pin, struct kl__task_record *ret, struct kl_err *err);
/* Returns true if a task or a statement needs the shard to stay in its group. Runs on group 0's writer thread.
 * If a task does, and ret_job is not NULL, it receives the job's id in KL__JOB_ID_BYTES. */
bool kl__shard_is_pinned(struct kl_engine *e, uint16_t shard, char *ret_job);

/* Handles the body of a groups/task request. */
kl__sharding_handler kl__serve_task;
/* Stops this node's work for a job, or all work if `job` is NULL, and waits for it. */
void kl__task_work_stop(struct kl_engine *e, const char *job);
/* Stops and frees the work whose task has ended or whose node has lost leadership. */
void kl__task_work_sweep(struct kl_engine *e);

/* Commits a receipt for this group's completed work, or sets *ret to 0 if the kind needs none. Blocks. */
enum kl_rc kl__receipt_issue(struct kl_engine *e, const struct kl__task_kind *kind, uint64_t *ret, struct kl_err *err);
/* Adds the record that publishes a group's receipt to a batch of group 0. */
void kl__receipt_publish(struct kl_batch *b, const struct kl__task_request *q, uint16_t group, uint64_t receipt);

extern const struct kl__task_ops kl__group_tasks;
kl__sharding_thread kl__tasks_main;

#endif

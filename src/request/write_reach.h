/* Determines the users for whom a write runs: by its form, and by the batch of a job. Any thread. */
#ifndef KL_REQUEST_WRITE_REACH_H
#define KL_REQUEST_WRITE_REACH_H

#include "request/run.h"
#include "storage/jobs/all_users_record.h"

/* The partitions that a statement writes. */
enum kl__write_reach {
    KL__REACH_ONE,   /* at most one, like any ordinary statement */
    KL__REACH_NAMED, /* those that the _user of its VALUES rows names */
    KL__REACH_ALL,
};
/* Classifies a statement of any kind. */
enum kl__write_reach kl__write_reach(const struct kl__stmt *s);
/* Returns the user whose shard a statement needs first. That is the caller, unless the statement names its users. Such
 * a name has not been validated. */
struct kl_slice kl__first_user(const struct kl__stmt *s);

/* The commit hook of a request that is one batch of a job. It limits the statement to the next few users, and commits
 * the new position with their rows. */
struct kl__user_batch {
    struct kl_exec_commit_hook hook;
    int64_t job_number;
    size_t max_users;
    bool skips_other_groups; /* each Raft group runs the statement for its own users, while no shard can move */
    struct kl__all_users_progress from, to;
};
/* Returns a batch without a position. */
struct kl__user_batch kl__user_batch(int64_t job_number, size_t max_users);
/* Returns the request's batch, or NULL if it does not belong to a job. */
struct kl__user_batch *kl__user_batch_of(const struct kl_exec *x);

#endif

/* Has the other Raft groups validate and enforce new table definitions (txn/dml/proposal.h). The functions block in the
 * query pool of group 0's leader unless noted. Even after an error, the caller must end a validation that exists. */
#ifndef KL_REQUEST_GROUPS_VALIDATION_H
#define KL_REQUEST_GROUPS_VALIDATION_H

#include "request/run.h"
#include "storage/jobs/tasks.h"

struct kl__validation;

/* Lists a job for a statement's task on a table. End it with kl__task_end. */
struct kl__job *kl__ddl_begin_job(struct kl_engine *e, const struct kl__task_kind *kind, const struct kl_table *t);

/* Fails, and names the group, if a statement that needs the rows of every group cannot expect to get them. Waits for a
 * late group only if the transaction does not block the writers of a table yet. */
enum kl_rc kl__await_groups_for_rows(struct kl__run *r, struct kl_err *err);

/* Fails if lost shards may have rows of the table, because DDL cannot check or convert them. Any thread. */
enum kl_rc kl__check_no_lost_rows(struct kl_engine *e, const struct kl_table *t, struct kl_err *err);

/* Adds a table's definition in `draft` to *v, which is created if it is NULL. */
enum kl_rc kl__validation_add(struct kl__run *r, const struct kl_table *committed, const struct kl_cat *draft,
    struct kl__validation **v, struct kl_err *err);
/* Waits until the other groups have checked their rows, and returns the first violation. */
enum kl_rc kl__validation_run(struct kl__validation *v, struct kl_err *err);
/* Validates the DDL of a transaction that is about to commit, and may set *ret. */
enum kl_rc kl__validate_commit(
    struct kl__run *r, struct kl__workspace *ws, struct kl__validation **ret, struct kl_err *err);
/* Fails if another leader may have ended the validation. Runs on the writer thread. Accepts NULL. */
enum kl_rc kl__validation_check(const struct kl__validation *v, struct kl_err *err);
/* Ends and frees *v, sets it to NULL, and then calls `then` on the request's event loop. Any thread. */
void kl__validation_end(struct kl__validation **v, void (*then)(struct kl__run *r));

/* Runs a task of the current statement in all groups, and waits for it. Called in group 0's query pool. */
enum kl_rc kl__run_task(struct kl__run *r, const struct kl__task_kind *kind, struct kl_slice subject,
    struct kl_slice input, struct kl_err *err);

#endif

/* Keeps a service account from changing a USER table that has rows of an account for which it may not act. */
#ifndef KL_DDL_FOREIGN_ROWS_H
#define KL_DDL_FOREIGN_ROWS_H

#include "request/run.h"
#include "storage/jobs/tasks.h"

/* Returns true if a service account runs the statement, and the statement can change existing tables. Any thread. */
bool kl__ddl_may_affect_foreign_rows(const struct kl__stmt *s);
/* Returns KL_E_PERMISSION_DENIED if the statement changes such a table. Blocks in the query pool. */
enum kl_rc kl__ddl_check_foreign_rows(struct kl__run *r, const struct kl__stmt *s, struct kl_err *err);

extern const struct kl__task_kind kl__foreign_rows_task; /* searches one Raft group for such rows */

#endif

/* Rejects DDL that would destroy data that the statement does not name, unless it declares the loss:
 *
 *   DROP NAMESPACE     the rows of other accounts           CASCADE
 *   a type change      the table's history                  DISCARD HISTORY
 *   RENAME             the values of ENCRYPTED columns      FORCE
 *
 * For ALTER TABLE, the parser stores the declaration in kl_alter.force. */
#ifndef KL_DDL_LOSSES_H
#define KL_DDL_LOSSES_H

#include "request/run.h"
#include "storage/jobs/tasks.h"

/* Returns true if kl__ddl_check_losses has to search the stored data. Any thread. */
bool kl__ddl_may_lose_data(const struct kl_plan *p);
/* Fails if the statement would cause an undeclared loss. Blocks in the query pool. It leaves the ENCRYPTED values of
 * this Raft group to ALTER TABLE's own scan, which also sees uncommitted and concurrent writes. */
enum kl_rc kl__ddl_check_losses(struct kl__run *r, const struct kl__stmt *s, struct kl_err *err);

/* Returns true if the statement renames an ENCRYPTED column, or a table that has one, or a primary key column of such a
 * table, without FORCE. Any thread. */
bool kl__ddl_renames_encrypted(const struct kl_plan *p);
/* Fails if a row has a value in the ENCRYPTED column `column`, or in any such column if that name is empty or
 * belongs to the primary key. */
enum kl_rc kl__ddl_reject_encrypted_row(const struct kl_table *t, struct kl_slice column, const struct kl_row_view *row,
    struct kl_arena *arena, struct kl_err *err);

extern const struct kl__task_kind kl__encrypted_values_task; /* searches one Raft group for such a row */

#endif

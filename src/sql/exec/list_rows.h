/* A cursor over the rows of VALUES or of set-returning functions (struct kl_step_list). It computes each row on demand,
 * so its memory does not depend on the number of rows. */
#ifndef KL_SQL_EXEC_LIST_ROWS_H
#define KL_SQL_EXEC_LIST_ROWS_H

#include "sql/plan/step.h"

struct kl_list_rows;

/* Creates a cursor in `arena`, with a deep copy of `args`, which is the row of the step's query. The cursor uses the
 * rest of the arena for its current row, and needs no cleanup. */
enum kl_rc kl_list_rows_new(const struct kl_step *step, const struct kl_val *args, struct kl_arena *arena,
    struct kl_list_rows **ret, struct kl_err *err);
/* Moves the cursor back before its first row. */
void kl_list_rows_rewind(struct kl_list_rows *rows);
/* Returns the columns of the next row followed by its number, or KL_E_END. The row is valid until the next call. The
 * work is charged to the budgets of `ev`. */
enum kl_rc kl_list_rows_next(
    struct kl_list_rows *rows, const struct kl_eval *ev, const struct kl_val **ret, struct kl_err *err);

#endif

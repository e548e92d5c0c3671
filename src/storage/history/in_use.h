/* Determines whether restarting a table's history would lose anything. */
#ifndef KL_STORAGE_HISTORY_IN_USE_H
#define KL_STORAGE_HISTORY_IN_USE_H

#include "storage/history/history.h"

/* Sets *ret to true if this Raft group has rows of the table that AS OF can read, or changes to it that UNDO can
 * revert. Blocks in the query pool. */
enum kl_rc kl__history_is_in_use(
    struct kl_engine *e, struct kl_table *t, const struct kl_deadline *until, bool *ret, struct kl_err *err);

#endif

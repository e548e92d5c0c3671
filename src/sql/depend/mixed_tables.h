/* Finds the functions and triggers that would fail with sharding, because they write a SHARED table and also access a
 * user's table. Each routine is examined alone, and dynamic SQL is ignored. Any thread. */
#ifndef KL_SQL_DEPEND_MIXED_TABLES_H
#define KL_SQL_DEPEND_MIXED_TABLES_H

#include "catalog/routine.h"

/* Returns true for such a function, and appends a clause like "function app.send writes ..." to `out`. */
bool kl_function_mixes_tables(struct kl_cat *cat, const char *ns, const struct kl_function *f, struct kl_buf *out);
/* Does the same for a trigger of table t. */
bool kl_trigger_mixes_tables(
    struct kl_cat *cat, const struct kl_table *t, const struct kl_trigger *trigger, struct kl_buf *out);
/* Returns the number of such routines in the snapshot, and appends their clauses, separated by semicolons. */
size_t kl_list_mixing_routines(struct kl_cat *cat, struct kl_buf *out);

#endif

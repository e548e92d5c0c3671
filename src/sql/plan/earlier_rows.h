/* How the row versions in a table's history can differ from what its current definition promises. A schema change
 * validates and fills only the live rows. Any thread. */
#ifndef KL_SQL_PLAN_EARLIER_ROWS_H
#define KL_SQL_PLAN_EARLIER_ROWS_H

#include "catalog/catalog.h"

/* Returns true if a query can read NULL from the column. With AS OF, it can from rows that predate a NOT NULL
 * constraint. */
bool kl_column_may_read_null(const struct kl_table *t, size_t col);
/* Returns true if AS OF can read rows that predate the primary key, and may therefore have duplicate keys. */
bool kl_table_may_read_duplicates(const struct kl_table *t);
/* Returns true if ADD COLUMN has written a value into each live row, which the earlier versions lack. */
bool kl_column_was_filled(const struct kl_table *t, size_t col);
/* Returns true if a row that predates the column needs its default in order to be inserted again. */
bool kl_column_needs_default(const struct kl_table *t, size_t col);
/* Returns true if the column did not exist in this schema version. */
bool kl_version_lacks_column(const struct kl_table *t, uint32_t version, size_t col);

#endif

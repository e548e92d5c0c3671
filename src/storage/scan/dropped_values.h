/* Decides whether a NULL in a tombstone is real, or replaces a value that is no longer known. Any thread. */
#ifndef KL_STORAGE_SCAN_DROPPED_VALUES_H
#define KL_STORAGE_SCAN_DROPPED_VALUES_H

#include "catalog/catalog.h"

/* Returns true if the deleted row had a value in the column, or may have had one. kl_table_get must have returned NULL
 * for that column of the tombstone. */
bool kl__value_is_dropped(const struct kl_table *t, const struct kl_row_view *tombstone, unsigned col);

#endif

/* Remembers the last stored row that passed its checksum but could not be decoded, for system.problems. The record
 * belongs to the process, because a decoder has no access to the engine. Any thread. */
#ifndef KL_STORAGE_SCAN_CORRUPT_ROWS_H
#define KL_STORAGE_SCAN_CORRUPT_ROWS_H

#include "catalog/catalog.h"

struct kl__corrupt_row {
    uint32_t table;
    int64_t seq;
    int64_t found_us; /* 0 if no such row has been found */
};
/* Records that the row with this _seq is corrupt, sets `err` to report it, and returns KL_E_CORRUPT. */
kl_failure kl__scan_corrupt(const struct kl_table *t, int64_t seq, struct kl_err *err);
/* Reports the failure `rc` to read a value of the row. Only KL_E_CORRUPT is recorded, because a user can cause others,
 * such as a lack of memory. */
enum kl_rc kl__scan_unreadable(const struct kl_table *t, int64_t seq, enum kl_rc rc, struct kl_err *err);
/* Returns the row that was recorded last. */
struct kl__corrupt_row kl__last_corrupt_row(void);

#endif

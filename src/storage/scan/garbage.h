/* Removal of obsolete files for an erasure. tiers.h has the other operations on the garbage list. */
#ifndef KL_STORAGE_SCAN_GARBAGE_H
#define KL_STORAGE_SCAN_GARBAGE_H

#include "storage/scan/tiers.h"

/* Works like kl__garbage_clear, but does not end the snapshots of trusted accounts. It waits until they end or expire,
 * or until *stop is set. */
enum kl_rc kl__garbage_clear_after_snapshots(
    struct kl_engine *e, const char *storage_id, int64_t timeout_ms, const _Atomic bool *stop, struct kl_err *err);

#endif

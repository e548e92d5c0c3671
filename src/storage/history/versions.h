/* Reads a committed row version again, so that a large change or undo needs to hold only its _seq. The functions may
 * wait for a storage, and copy the row to the arena. `p` must have a snapshot. */
#ifndef KL_STORAGE_HISTORY_VERSIONS_H
#define KL_STORAGE_HISTORY_VERSIONS_H

#include "storage/scan/tiers.h"

/* Reads the hot or archived version `seq`. Returns KL_E_NOT_FOUND if it is no longer stored. */
enum kl_rc kl__stored_version(
    const struct kl__partition *p, int64_t seq, struct kl_arena *arena, struct kl_slice *ret, struct kl_err *err);
/* Reads the version `seq`, which is the old or the new row of the history entry `entry_seq`. */
enum kl_rc kl__entry_version(const struct kl__partition *p, int64_t entry_seq, int64_t seq, struct kl_arena *arena,
    struct kl_slice *ret, struct kl_err *err);

#endif

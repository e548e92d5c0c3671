/* Waits for the snapshots and open results on this node that could still return erased rows. Each of them ends within
 * execution.snapshot_max_age_ms. Any thread that may block. */
#ifndef KL_MODULES_USERS_ERASURE_READERS_H
#define KL_MODULES_USERS_ERASURE_READERS_H

#include "storage/writer/writer.h"

/* Identifies the readers that began before a point in time. */
struct kl__readers {
    uint64_t position; /* of the store */
    int64_t before_ns;
};
/* Returns the current readers, and recalls the snapshots of untrusted accounts. */
struct kl__readers kl__readers_now(struct kl_engine *e);
/* Returns true if the readers end within the timeout, which may be 0. */
bool kl__readers_wait(struct kl_engine *e, const struct kl__readers *r, int64_t timeout_ms, const _Atomic bool *stop);
/* Waits until the current results are closed. Call it after a scrub, when no snapshot can produce further ones. */
enum kl_rc kl__readers_wait_for_results(struct kl_engine *e, const _Atomic bool *stop, struct kl_err *err);

#endif

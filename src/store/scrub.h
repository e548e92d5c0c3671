/* Scrubbing a store whose write-ahead log has readers. */
#ifndef KL_STORE_SCRUB_H
#define KL_STORE_SCRUB_H

#include "store/store.h"

/* Sets the callback that kl_store_scrub calls before it deletes the old log files, or removes it if `drain` is NULL.
 * The callback waits, for a limited time, until the readers no longer need the commits that precede its call. Later
 * commits stay readable. Do not call this function during a scrub. */
void kl_store_set_log_drain(struct kl_store *s, void (*drain)(void *ctx, const _Atomic bool *stop), void *ctx);

#endif

/* Scrubbing a store whose write-ahead log has readers. */
#ifndef KL_KV_SCRUB_H
#define KL_KV_SCRUB_H

#include "kv/kv.h"

/* Sets the callback that kl_kv_scrub calls before it deletes the old log files, or removes it if `drain` is NULL.
 * The callback waits, for a limited time, until the readers no longer need the commits that precede its call. Later
 * commits stay readable. Do not call this function during a scrub. */
void kl_kv_set_log_drain(struct kl_kv *s, void (*drain)(void *ctx, const _Atomic bool *stop), void *ctx);

#endif

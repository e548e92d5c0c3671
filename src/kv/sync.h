/* Makes commits durable that were not synced. */
#ifndef KL_KV_SYNC_H
#define KL_KV_SYNC_H

#include "base/err.h"

struct kl_kv;
/* Syncs the write-ahead log. A failure makes the store read-only, like that of a commit. Blocks; any thread. */
enum kl_rc kl_kv_sync_log(struct kl_kv *s, struct kl_err *err);

#endif

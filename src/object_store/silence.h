/* Keeps the requests to a silent store from occupying the query pool. A remote store is *silent* if it has had requests
 * in progress for two seconds without transferring any data for them. Transient errors do not count as data. */
#ifndef KL_OBJECT_STORE_SILENCE_H
#define KL_OBJECT_STORE_SILENCE_H

#include "base/base.h"

struct kl_object_store;

/* Reports that the caller has waited since `since_ns` (kl_clock_mono_ns) for another thread's request. If the store is
 * silent, calls kl_pool_stall, and returns KL_E_IO if the caller must stop waiting. Requests do so by themselves.
 * Call it periodically. Any thread. */
enum kl_rc kl_object_store_check_silence(struct kl_object_store *b, int64_t since_ns, struct kl_err *err);

#endif

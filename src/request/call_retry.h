/* Limits the attempts of a single statement, a function call or a DO block.
 *
 * Row locks end the conflicts on the rows that a call writes, but not those on a table that it scans, and an untrusted
 * caller may not close a SHARED table to other writers. Concurrent calls then compete, and one of them commits in each
 * round. A call therefore needs about as many attempts as there are clients. */
#ifndef KL_REQUEST_CALL_RETRY_H
#define KL_REQUEST_CALL_RETRY_H

#include "base/base.h"

#define KL__CALL_RETRIES_MAX 1000
#define KL__CALL_RETRY_MS 10000

struct kl__call_retries {
    unsigned count;
    int64_t until_ms;
};

/* Counts a conflict, and returns true if the call may run again. `retries` must initially be zero. */
static inline bool kl__call_may_retry(struct kl__call_retries *retries) {
    int64_t now_ms = kl_clock_mono_ms();
    if (retries->count++ == 0) {
        retries->until_ms = now_ms + KL__CALL_RETRY_MS;
    }
    return retries->count <= KL__CALL_RETRIES_MAX && now_ms < retries->until_ms;
}

#endif

/* The table of limits that thread_kind.h describes. It does not change once a thread has started. */
#include "storage/writer/thread_kind.h"

struct kl__thread_limits kl__limits_by_thread[] = {
    [KL_THREAD_LOOP] = {.tries_row_copy = true,
        .max_bytes = KL__LOOP_BYTES_MAX,
        .max_entries = 2048,
        .max_listed = 2048,
        .max_deleted = 5000},
    [KL_THREAD_WRITER] = {.max_bytes = SIZE_MAX, .max_entries = UINT64_MAX, .max_listed = 5000, .max_deleted = 5000},
    [KL_THREAD_BACKGROUND] = {.may_wait = true,
        .max_bytes = SIZE_MAX,
        .max_entries = UINT64_MAX,
        .max_listed = UINT64_MAX},
    [KL_THREAD_PINNED] = {.tries_row_copy = true,
        .max_bytes = SIZE_MAX,
        .max_entries = UINT64_MAX,
        .max_listed = UINT64_MAX},
};

void kl_thread_limit_deleted_keys(uint64_t n) {
    KL_ASSERT(n > 0);
    kl__limits_by_thread[KL_THREAD_LOOP].max_deleted = n;
    kl__limits_by_thread[KL_THREAD_WRITER].max_deleted = n;
}

/* The kinds of threads that scans and statements run on, and the limits of each.
 *
 * Other requests wait for an event loop and for a writer thread. Work that exceeds their limits fails with
 * KL_E_NEEDS_POOL, or with KL_E_ARCHIVED if it would wait for a file, and the caller repeats it in the query pool. */
#ifndef KL_STORAGE_WRITER_THREAD_KIND_H
#define KL_STORAGE_WRITER_THREAD_KIND_H

#include "base/base.h"

#define KL__LOOP_BYTES_MAX ((size_t)512 << 10) /* maximum row bytes that an event loop reads for one statement */

/* Zero is invalid, so that an initializer that omits the kind fails an assertion. */
enum kl_thread_kind {
    KL_THREAD_LOOP = 1,
    KL_THREAD_WRITER,
    KL_THREAD_BACKGROUND, /* the query pool or a job; also other work that cannot move, and must therefore finish */
    KL_THREAD_PINNED,     /* lookups that can neither move nor wait for a file, for example because a lock is held */
};

struct kl__thread_limits {
    bool may_wait;        /* the work may wait for an archived file, or run for a long time */
    bool tries_row_copy;  /* instead of waiting, a lookup tries to read its archived row without blocking */
    size_t max_bytes;     /* row bytes that one scan reads */
    uint64_t max_entries; /* index entries that one scan reads without returning a row */
    uint64_t max_listed;  /* index entries that one scan collects before it reads their rows */
    /* Deleted keys that one iterator step may skip, or 0 for no limit. After a large UPDATE, the deleted versions
     * precede the first live row, and skipping them takes a fraction of a second. */
    uint64_t max_deleted;
};
extern struct kl__thread_limits kl__limits_by_thread[KL_THREAD_PINNED + 1];

/* Returns the limits of a kind of thread. Any thread. */
static inline const struct kl__thread_limits *kl__limits(enum kl_thread_kind kind) {
    KL_ASSERT(kind >= KL_THREAD_LOOP && kind <= KL_THREAD_PINNED);
    return &kl__limits_by_thread[kind];
}
/* Replaces max_deleted wherever it is limited. Only test programs call this, before they start any thread. */
void kl_thread_limit_deleted_keys(uint64_t n);

/* Returns true if work that ended with rc on an event loop or a writer thread may succeed in the query pool. That
 * includes KL_E_COSTLY, because the budgets for CPU time and cost are larger there. */
static inline bool kl__needs_pool(enum kl_rc rc) {
    return rc == KL_E_NEEDS_POOL || rc == KL_E_ARCHIVED || rc == KL_E_COSTLY;
}

#endif

/* Switches that only test programs set, such as the checks that are too slow for production. */
#ifndef KL_BASE_SELF_CHECK_H
#define KL_BASE_SELF_CHECK_H

#include "base/assert.h"
#include "base/err.h"

/* If true, a fast path also runs the code that it avoids, and asserts that both agree. Only test programs set it,
 * before they start any thread. */
extern bool kl_self_checks;

/* Points to the time that a test has skipped, which both clocks of base/clock.h include, or is NULL. A test server sets
 * the pointer before it starts any thread. The value may be in shared memory, and never decreases. */
extern const _Atomic int64_t *kl_skipped_ns;

/* Multiplies the time limits behind the limits on steps (base/meter.h). It is 1, unless a test program sets it to
 * KL_TEST_BACKSTOP_SCALE before it starts any thread, so that neither load nor a sanitizer changes a statement's
 * path. */
extern int kl_backstop_scale;
#define KL_TEST_BACKSTOP_SCALE 250

/* Aborts a test program if rc, which is about to be reported, should have moved the work to the query pool. */
static inline void kl_self_check_reported(enum kl_rc rc) { KL_ASSERT(!kl_self_checks || rc != KL_E_NEEDS_POOL); }

#endif

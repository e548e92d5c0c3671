/* Named fault points, with which tests fail an operation, hold a thread or crash the process at a chosen line.
 *
 * Every build contains the points, so the tests exercise the same object code that is released. A point is inactive
 * until kl_fault_set() arms it, and the released server never calls that function. The server that the tests use,
 * BUILD/tests/kalamdb-server, arms the points that the environment variable KALAMDB_FAULT names. */
#ifndef KL_BASE_FAULT_H
#define KL_BASE_FAULT_H

#include "base/err.h"

#include <stdatomic.h>

/* Replaces the armed points with those of a comma-separated list; NULL disarms all of them. "store.commit:3" fails the
 * third commit, "store.commit:3+" also fails all later ones, and "store.commit:3!" raises SIGKILL at the third.
 * "store.commit:3=" blocks the threads of the third and later commits until a new list no longer holds that point, and
 * they then proceed without a failure. The first trigger is logged to standard error as "fault point store.commit:3".
 * Aborts if the list is malformed, because a test that injects no fault would prove nothing. Any thread. */
void kl_fault_set(const char *spec);

extern _Atomic bool kl_fault__armed;

/* Counts one execution of the named fault point, and returns true if this execution must fail. Use kl_fault()
 * instead. */
bool kl_fault__pass(const char *name);

/* Returns true if the operation at the named point must fail. Costs one load if no point is armed. Any thread. */
static inline bool kl_fault(const char *name) {
    return atomic_load_explicit(&kl_fault__armed, memory_order_relaxed) && kl_fault__pass(name);
}

/* Returns KL_E_IO and sets err if the operation at the named point must fail, and KL_OK otherwise. Any thread. */
static inline enum kl_rc kl_fault_check(const char *name, struct kl_err *err) {
    return kl_fault(name) ? kl_fail(err, KL_E_IO, "fault point %s", name) : KL_OK;
}

#endif

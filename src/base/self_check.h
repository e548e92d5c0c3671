/* Checks that are too slow for production. */
#ifndef KL_BASE_SELF_CHECK_H
#define KL_BASE_SELF_CHECK_H

#include <stdbool.h>

/* If true, a fast path also runs the code that it avoids, and asserts that both agree. Only test programs set it,
 * before they start any thread. */
extern bool kl_self_checks;

#endif

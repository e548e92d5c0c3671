/* Lets a test observe and skip the pauses of the code under test. The linker redirects nanosleep to sleep_hook.c. */
#ifndef KL_TESTS_SLEEP_HOOK_H
#define KL_TESTS_SLEEP_HOOK_H

#include <stdint.h>

/* If set, every thread calls it instead of sleeping. */
extern void (*_Atomic sleep_hook)(int64_t duration_ns);

#endif

/* Terminates the process after a violated invariant. It prints the location to standard error, and aborts so that a
 * core file is written. It takes no lock and allocates no memory, because the failure may involve either. Any
 * thread. */
#include "base/assert.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

_Noreturn void kl_panic(const char *file, int line, const char *message) {
    char text[512];
    int n = snprintf(text, sizeof text, "panic: %s:%d: %s\n", file, line, message);
    size_t len = n < 0 ? 0 : KL_MIN((size_t)n, sizeof text - 1);
    ssize_t ignored = write(STDERR_FILENO, text, len);
    (void)ignored;
    abort();
}

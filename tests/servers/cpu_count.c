/* Makes a test server size its thread pools as on a machine with KALAMDB_CPU_COUNT cores. The linker redirects the
 * calls of kl_cpu_count() to this file, which only the test servers link. Any thread. */
#include <stdlib.h>

unsigned __real_kl_cpu_count(void);
unsigned __wrap_kl_cpu_count(void);

/* The value of the variable, or 0 if it is not set. It does not change after main() has started. */
static unsigned simulated_count;

__attribute__((constructor)) static void read_cpu_count(void) {
    const char *text = getenv("KALAMDB_CPU_COUNT");
    if (text != NULL) {
        simulated_count = (unsigned)strtoul(text, NULL, 10);
    }
}

unsigned __wrap_kl_cpu_count(void) { return simulated_count > 0 ? simulated_count : __real_kl_cpu_count(); }

/* Arms the fault points that are listed in KALAMDB_FAULT (see base/fault.h) and enables the self-checks, before
 * main() runs. Only the test servers link this file. */
#include "base/fault.h"
#include "base/self_check.h"

#include <stdlib.h>

__attribute__((constructor)) static void arm_faults(void) {
    kl_fault_set(getenv("KALAMDB_FAULT"));
    kl_self_checks = true;
}

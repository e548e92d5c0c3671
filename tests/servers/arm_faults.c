/* Arms the fault points that KALAMDB_FAULT names (base/fault.h), before main() runs. Only the servers that the tests
 * use link this file. */
#include "base/fault.h"

#include <stdlib.h>

__attribute__((constructor)) static void arm_faults(void) { kl_fault_set(getenv("KALAMDB_FAULT")); }

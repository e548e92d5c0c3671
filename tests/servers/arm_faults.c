/* Arms the fault points that are listed in KALAMDB_FAULT (see base/fault.h) before main() runs. Only the test servers
 * link this file. */
#include "base/fault.h"

#include <stdlib.h>

__attribute__((constructor)) static void arm_faults(void) { kl_fault_set(getenv("KALAMDB_FAULT")); }

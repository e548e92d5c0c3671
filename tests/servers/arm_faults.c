/* Arms the fault points that are listed in KALAMDB_FAULT (see base/fault.h), enables the self-checks and applies
 * KALAMDB_MAX_DELETED, before main() runs. Only the test servers link this file. */
#include "base/fault.h"
#include "base/self_check.h"
#include "storage/writer/thread_kind.h"

#include <stdlib.h>

__attribute__((constructor)) static void arm_faults(void) {
    kl_fault_set(getenv("KALAMDB_FAULT"));
    kl_self_checks = true;

    const char *max_deleted = getenv("KALAMDB_MAX_DELETED");
    if (max_deleted != NULL) {
        kl_thread_limit_deleted_keys(strtoull(max_deleted, NULL, 10));
    }
}

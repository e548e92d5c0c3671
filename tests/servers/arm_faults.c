/* Arms the fault points that are listed in KALAMDB_FAULT (see base/fault.h), enables the self-checks and applies
 * KALAMDB_MAX_DELETED and KALAMDB_RELEASED_BACKSTOPS, before main() runs. Only the test servers link this file.
 *
 * If KALAMDB_FAULT_FILE is set, that file has the list instead, and a test can replace it while the server runs. */
#include "base/fault.h"
#include "base/self_check.h"
#include "os/os.h"
#include "storage/writer/thread_kind.h"

#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

#define LIST_BYTES 1024
#define POLL_US 10000

/* Arms the points in the file if it has changed, and then copies it to PATH.armed as an acknowledgment. */
static void arm_from_file(const char *path) {
    static char armed[LIST_BYTES];
    char list[LIST_BYTES] = "";
    FILE *file = fopen(path, "re");
    if (file == NULL) {
        return;
    }
    (void)!fread(list, 1, sizeof(list) - 1, file);
    fclose(file);
    if (strcmp(list, armed) != 0) {
        kl_autofree char *copy = kl_xprintf("%s.armed", path);
        memcpy(armed, list, sizeof(armed));
        kl_fault_set(list);
        KL_ASSERT(kl_file_write_atomic(copy, kl_slice_str(list), 0600, &(struct kl_err){0}) == KL_OK);
    }
}

static void *watch_file(void *path) {
    for (;;) {
        usleep(POLL_US);
        arm_from_file(path);
    }
    return NULL;
}

/* Applies the environment variables. */
__attribute__((constructor)) static void arm_faults(void) {
    kl_fault_set(getenv("KALAMDB_FAULT"));
    kl_self_checks = true;
    kl_thread_violation_aborts = true;
    kl_backstop_scale = getenv("KALAMDB_RELEASED_BACKSTOPS") != NULL ? 1 : KL_TEST_BACKSTOP_SCALE;

    char *path = getenv("KALAMDB_FAULT_FILE");
    if (path != NULL) {
        pthread_t thread;
        arm_from_file(path);
        KL_ASSERT(kl_thread_start(&thread, watch_file, path) == 0 && pthread_detach(thread) == 0);
    }

    const char *max_deleted = getenv("KALAMDB_MAX_DELETED");
    if (max_deleted != NULL) {
        kl_thread_limit_deleted_keys(strtoull(max_deleted, NULL, 10));
    }
}

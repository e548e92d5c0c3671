/* Finds the memory limit of control groups, and divides a limit into budgets. See memory_limit.h.
 *
 * Each budget is a number of 128ths of the scale. tests/unit/server/test_config.c checks that their sum fits.
 *
 *   always                 writes 48, resident partitions 16, cold cache 8, block cache 1
 *   up to the baseline     requests 32, vector indexes 32, DuckDB 16, streams 8, write buffers 2, row cache 2 */
#include "os/memory_limit.h"
#include "base/slice.h"

#include <stdio.h>
#include <string.h>

#define PARTS 128
#define WRITE_PARTS 48
#define REQUEST_PARTS 32
#define GROWING_PARTS (WRITE_PARTS + 16 + 8 + 1)
#define CAPPED_PARTS (REQUEST_PARTS + 32 + 16 + 8 + 2 + 2)
#define IDLE_BYTES ((uint64_t)48 << 20) /* the memory of an idle server */
#define SPARE_DIVISOR 8                 /* this fraction of the rest remains for connections and freed memory */
#define SCALE_MIN ((uint64_t)64 << 20)

/* ---- control groups ---- */

/* Returns the limit in a cgroup file, or UINT64_MAX if there is no limit or no such file. */
static uint64_t read_limit(const char *path) {
    unsigned long long limit;
    FILE *f = fopen(path, "re");
    bool found = f != NULL && fscanf(f, "%llu", &limit) == 1; /* the file contains "max" if there is no limit */
    if (f != NULL) {
        fclose(f);
    }
    return found ? limit : UINT64_MAX;
}

/* Returns the smallest limit of a group and its ancestors, and overwrites `group`. In a container, the group may be
 * mounted as the root, so that only the last of these directories exists. */
static uint64_t least_limit(const char *root, const char *controller, char *group, const char *file) {
    uint64_t least = UINT64_MAX;
    for (;;) {
        char path[4096];
        snprintf(path, sizeof path, "%s%s%s/%s", root, controller, group, file);
        least = KL_MIN(least, read_limit(path));
        char *slash = strrchr(group, '/');
        if (slash == NULL) {
            return least;
        }
        *slash = '\0';
    }
}

uint64_t kl_cgroup_memory_limit(const char *membership, const char *root) {
    uint64_t least = UINT64_MAX;
    FILE *f = fopen(membership, "re");
    if (f == NULL) {
        return least;
    }

    /* A line is "ID:CONTROLLERS:GROUP". Version 2 lists no controllers. */
    for (char line[2048]; fgets(line, sizeof line, f) != NULL;) {
        char *rest = line;
        strsep(&rest, ":");
        char *controllers = strsep(&rest, ":"), *group = strsep(&rest, "\n");
        if (group != NULL && controllers[0] == '\0') {
            least = KL_MIN(least, least_limit(root, "", group, "memory.max"));
        } else if (group != NULL && strstr(controllers, "memory") != NULL) {
            least = KL_MIN(least, least_limit(root, "/memory", group, "memory.limit_in_bytes"));
        }
    }
    fclose(f);
    return least;
}

/* ---- budgets ---- */

uint64_t kl_memory_scale(uint64_t limit_bytes) {
    if (limit_bytes == 0) {
        return KL_MEMORY_BASELINE;
    }
    const uint64_t rest = limit_bytes - KL_MIN(limit_bytes, IDLE_BYTES), available = rest - rest / SPARE_DIVISOR;
    uint64_t scale = available / (GROWING_PARTS + CAPPED_PARTS) * PARTS;
    if (scale > KL_MEMORY_BASELINE) {
        scale = (available - KL_MEMORY_BASELINE / PARTS * CAPPED_PARTS) / GROWING_PARTS * PARTS;
    }
    return KL_MAX(KL_MIN(scale, limit_bytes), SCALE_MIN) >> 20 << 20;
}

uint64_t kl_memory_for_requests(uint64_t limit_bytes) {
    return KL_MIN(kl_memory_scale(limit_bytes), KL_MEMORY_BASELINE) / PARTS * REQUEST_PARTS;
}

uint64_t kl_memory_for_writes(uint64_t limit_bytes) { return kl_memory_scale(limit_bytes) / PARTS * WRITE_PARTS; }

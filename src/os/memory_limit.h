/* The memory that the process may use, and its division into budgets. Any thread. */
#ifndef KL_OS_MEMORY_LIMIT_H
#define KL_OS_MEMORY_LIMIT_H

#include <stdint.h>

/* Returns the smallest memory limit of the process's control groups and their ancestors, or UINT64_MAX. `membership` is
 * a file like /proc/self/cgroup, and `root` a directory like /sys/fs/cgroup. */
uint64_t kl_cgroup_memory_limit(const char *membership, const char *root);

/* The scale at which the budgets have the sizes that api/config.def lists. */
#define KL_MEMORY_BASELINE ((uint64_t)4 << 30)
/* Returns the number of bytes to which all default budgets are proportional. It is the memory limit, or less if their
 * sum would not fit into that. A limit of 0 is unknown, and yields the baseline. */
uint64_t kl_memory_scale(uint64_t limit_bytes);
/* Returns the default of limits.memory_bytes. */
uint64_t kl_memory_for_requests(uint64_t limit_bytes);
/* Returns the budget for uncommitted changes and their commits (txn/memory.h). */
uint64_t kl_memory_for_writes(uint64_t limit_bytes);

#endif

/* The integrity check of a data directory. */
#ifndef KL_ADMIN_CHECK_H
#define KL_ADMIN_CHECK_H

#include "storage/shard/shard.h"

/* Receives the findings of kl_engine_check. */
struct kl_check_report {
    void (*on_problem)(void *ctx, const char *problem); /* called for each of the first 100 problems */
    void *ctx;
    uint64_t tables, partitions, rows, files, problems; /* output: numbers of objects checked and of problems found */
};
/* Verifies all stored data, reading everything once. No engine may be running on the data directory. Uses only the
 * store, the catalog and the directories from `o`, and allocates as much memory as the rows need. Inconsistencies are
 * recorded in `report`; an error result means that the check could not be completed. */
enum kl_rc kl_engine_check(const struct kl_engine_options *o, struct kl_check_report *report, struct kl_err *err);

#endif

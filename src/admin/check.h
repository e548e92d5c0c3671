/* The integrity check of a data directory. */
#ifndef KL_ADMIN_CHECK_H
#define KL_ADMIN_CHECK_H

#include "storage/writer/shard.h"

/* Receives the findings of kl_engine_check. */
struct kl_check_report {
    void (*on_problem)(void *ctx, const char *problem); /* called for each of the first 100 problems */
    void *ctx;
    uint64_t tables, partitions, rows, files, problems; /* output: numbers of objects checked and of problems found */
};
struct kl__engine_registry;
/* Implements kl_engine_check for a list of modules. */
enum kl_rc kl__check_directory(const struct kl_engine_options *o, const struct kl__engine_registry *registry,
    struct kl_check_report *report, struct kl_err *err);

#endif

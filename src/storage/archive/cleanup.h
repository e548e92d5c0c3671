/* The step of a cleanup job (cleanup.c) that a restore also needs for the tables that it has loaded. */
#ifndef KL_STORAGE_ARCHIVE_CLEANUP_H
#define KL_STORAGE_ARCHIVE_CLEANUP_H

#include "storage/writer/writer.h"

/* Marks the segment files in a partition of a table that is not in the catalog as garbage. Call it on the shard's
 * writer thread, in the commit that deletes the partition's segment records. */
enum kl_rc kl__cleanup_forget_segments(
    struct kl__writer *w, struct kl__shard *s, const struct kl_scope *scope, uint32_t table, struct kl_err *err);

#endif

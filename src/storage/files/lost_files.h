/* The files of lost shards. No record lists them, so an erasure can find them only by their paths. */
#ifndef KL_STORAGE_FILES_LOST_FILES_H
#define KL_STORAGE_FILES_LOST_FILES_H

#include "storage/files/storages.h"

/* Returns true if kl__archive_remove_user may have missed files of dropped and renamed tables, because the storage has
 * no single directory for the user. Lists the storage if the user's shard may once have been lost. A matching path can
 * also belong to a SHARED table or a nested storage, so nothing is deleted. Defined in storages.c. Blocks. */
bool kl__archive_may_keep_user(
    struct kl_engine *e, const struct kl_storage *s, const struct kl_scope *user, const struct kl_deadline *until);

#endif

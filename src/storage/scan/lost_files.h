/* The files of lost shards. No record lists them, so an erasure can find them only by their paths. */
#ifndef KL_STORAGE_SCAN_LOST_FILES_H
#define KL_STORAGE_SCAN_LOST_FILES_H

#include "storage/scan/storages.h"

/* Returns true if the user's shard is lost, and the storage has no single directory for the user, so that
 * kl__archive_remove_user misses the files of dropped and renamed tables. Defined in storages.c. Any thread. */
bool kl__archive_may_keep_user(struct kl_engine *e, const struct kl_storage *s, const struct kl_scope *user);

#endif

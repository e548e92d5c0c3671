/* Maintenance of the disk cache of archived files. storages.h has the interface for readers. */
#ifndef KL_STORAGE_SCAN_FILE_CACHE_H
#define KL_STORAGE_SCAN_FILE_CACHE_H

#include "storage/writer/state.h"

/* Removes the unused copies that no segment record references, which remain if another Raft group deletes the file.
 * Blocks, and may read all segment records. */
enum kl_rc kl__file_cache_prune(struct kl_engine *e, struct kl_err *err);

#endif

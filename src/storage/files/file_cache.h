/* Maintenance of the disk cache of archived files. storages.h has the interface for readers. */
#ifndef KL_STORAGE_FILES_FILE_CACHE_H
#define KL_STORAGE_FILES_FILE_CACHE_H

#include "storage/writer/state.h"

/* Removes the unused copies that no segment record references, which remain if another Raft group deletes the file.
 * Blocks, and may read all segment records. */
enum kl_rc kl__file_cache_prune(struct kl_engine *e, struct kl_err *err);
/* Makes the next reader of a file verify its copy, and download the file again if the copy is corrupt. Unlike
 * kl__archive_drop_copy, this does not disturb the readers of an intact copy. */
void kl__file_cache_distrust(struct kl_engine *e, const char *storage_id, const char *path, uint32_t checksum);

#endif

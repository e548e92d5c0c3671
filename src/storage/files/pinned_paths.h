/* Paths that the garbage sweep skips, because an uncommitted transaction has stored a file there. Unlike a claim
 * (storages.h), a pin makes no thread wait, so it may last as long as a transaction. Any thread. */
#ifndef KL_STORAGE_FILES_PINNED_PATHS_H
#define KL_STORAGE_FILES_PINNED_PATHS_H

#include "storage/writer/state.h"

/* Pins or unpins a path, which must be unique among all storages. */
void kl__archive_set_pinned(struct kl_engine *e, struct kl_slice path, bool is_pinned);
/* Returns true if the path is pinned. */
bool kl__archive_is_pinned(struct kl_engine *e, struct kl_slice path);

#endif

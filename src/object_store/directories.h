/* Lists the directories of a store without visiting their objects. */
#ifndef KL_OBJECT_STORE_DIRECTORIES_H
#define KL_OBJECT_STORE_DIRECTORIES_H

#include "object_store/object_store.h"

/* Visits each top-level directory that has an object, and whose name begins with `stem`. The item's path ends with a
 * slash, and its size is 0. In a remote store, `stem` may begin with a path, whose subdirectories are then visited.
 * Blocks; any thread. */
enum kl_rc kl_object_store_list_directories(struct kl_object_store *b, const char *stem,
    const struct kl_object_store_visitor *v, const struct kl_deadline *until, struct kl_err *err);

#endif

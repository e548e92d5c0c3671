/* Finds the directories that other restored databases (origins.h) have in this database's storages.
 *
 * They may have files of erased users, so system.problems and system.erasures name them. They are never deleted from
 * here, because the other database may be in production. Each node keeps its latest listings in memory. Any thread. */
#ifndef KL_STORAGE_FILES_RESTORED_COPIES_H
#define KL_STORAGE_FILES_RESTORED_COPIES_H

#include "storage/files/storages.h"

/* Creates an empty set of listings. Free it with kl__restored_copies_free. */
struct kl__restored_copies *kl__restored_copies_new(void);
/* Frees the listings. */
void kl__restored_copies_free(struct kl__restored_copies *c);
/* Returns the engine's listings (storage_health.c). */
struct kl__restored_copies *kl__restored_copies_of(struct kl_engine *e);

/* Lists a storage again, if it is external. After an error, the previous listing remains. Blocks. */
enum kl_rc kl__restored_copies_refresh(
    struct kl_engine *e, const struct kl_storage *s, const struct kl_deadline *until, struct kl_err *err);
/* Records whether a search has succeeded. A directory that has not been created yet needs no listing for that. */
void kl__restored_copies_set_searched(struct kl_engine *e, const struct kl_storage *s, bool is_searched);
/* Returns true if this node's latest search of the storage has succeeded, or if the storage is not external. */
bool kl__restored_copies_is_searched(struct kl_engine *e, const struct kl_storage *s);
/* Searches one storage, even if it was unreachable (storage_health.c). Blocks for at most one probe's timeout. */
void kl__restored_copies_search_in(struct kl_engine *e, const struct kl_cat *cat, const struct kl_storage *s);
/* Lists all reachable storages again (storage_health.c). Blocks for at most one probe's timeout for each. */
void kl__restored_copies_search(struct kl_engine *e);
/* Receives the full path or URL of a directory. Runs under a lock, and must not block. */
typedef void kl__visit_restored_copy(void *ctx, const char *location);
/* Visits the listed directories, except for those of this database and of its origins. */
void kl__restored_copies_each(struct kl_engine *e, kl__visit_restored_copy *visit, void *ctx);

#endif

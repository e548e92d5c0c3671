/* The archived and uploaded files that reads have found corrupt or missing, for system.problems. A file stays in the
 * list, also across restarts, until it is intact or its record is deleted. In a cluster, a dedicated thread replaces it
 * with the copy of another node. The functions can be called from any thread, unless noted otherwise. */
#ifndef KL_STORAGE_FILES_CORRUPT_FILES_H
#define KL_STORAGE_FILES_CORRUPT_FILES_H

#include "storage/files/cold.h"

struct kl__corrupt_files;
/* Creates the list, and loads what the previous process has saved. Blocks. */
struct kl__corrupt_files *kl__corrupt_files_new(struct kl_engine *e);
/* Joins the thread. Call it after e->stopping is set. Accepts NULL. */
void kl__corrupt_files_stop(struct kl__corrupt_files *c);
/* Saves and frees the list. Accepts NULL. */
void kl__corrupt_files_free(struct kl__corrupt_files *c);
/* Returns the engine's list, or NULL for the offline integrity check. Defined in storage_health.c. */
struct kl__corrupt_files *kl__corrupt_files_of(struct kl_engine *e);

/* Adds the file at `path`, which the record with this key references. */
void kl__note_corrupt_file(
    struct kl_engine *e, enum kl_cf cf, struct kl_slice key, const char *path, const struct kl_err *cause);
/* Starts verifying the listed files that are due, or all of them. Does not wait for the result. */
void kl__corrupt_files_recheck(struct kl_engine *e, bool checks_all);

typedef void kl__visit_corrupt_file(void *ctx, const char *path, const char *error, int64_t since_us);
/* Calls `visit` for each listed file. The callback runs under a lock and must not block. */
void kl__corrupt_files_each(struct kl_engine *e, kl__visit_corrupt_file *visit, void *ctx);

#endif

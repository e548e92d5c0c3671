/* Keeps the work of a restore of one user or one SHARED table independent of the number of users. Such a restore reads
 * only the backup's chunks of its scope (index.h), and visits only that scope in the store. Job's thread only. */
#ifndef KL_ADMIN_BACKUP_RESTORE_SCOPE_H
#define KL_ADMIN_BACKUP_RESTORE_SCOPE_H

#include "admin/backup/restore/restore.h"
#include "storage/scan/tiers.h"

/* Returns true if the run restores only one scope, which it then stores in *ret. Call after kl__restore_find. */
bool kl__restore_only_scope(const struct kl__restore_run *run, struct kl_scope *ret);
/* Limits the reads of the unlocked run->source to the run's user or, if run->expects_shared, to the shared scope. */
enum kl_rc kl__restore_select(struct kl__restore_run *run, struct kl_err *err);
/* Removes that limit if the table that kl__restore_find has found is not a SHARED table. */
enum kl_rc kl__restore_confirm_selection(struct kl__restore_run *run, struct kl_err *err);
/* Visits the scopes that have keys under `id` in KL_CF_DEAD. It may skip those that the run does not restore. */
enum kl_rc kl__restore_each_scope(
    const struct kl__restore_run *run, uint32_t id, kl__visit_partition *visit, void *ctx, struct kl_err *err);
/* Removes the data that the run has loaded under an id which is never published, or else queues a job for that. */
void kl__restore_discard(const struct kl__restore_run *run, uint32_t id);

#endif

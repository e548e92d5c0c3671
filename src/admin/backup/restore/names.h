/* Reserves the names of a backup's erased and dropped users (reserved_names.h), because the rows of any restored table
 * may contain them. Implemented in steps.c. Runs on the job's thread. */
#ifndef KL_ADMIN_BACKUP_RESTORE_NAMES_H
#define KL_ADMIN_BACKUP_RESTORE_NAMES_H

#include "admin/backup/restore/restore.h"

/* Does the same as kl__restore_find, and adds the keys of the reservations to the set `names`, unless it is NULL. */
enum kl_rc kl__restore_find_with_names(struct kl__restore_run *run,
    bool (*wants)(const struct kl__restore_run *run, const struct kl_table *t), kl__visit_definition *visit,
    struct kl_map *names, struct kl_err *err);
/* Adds those reservations to the batch of a catalog change. Any thread. */
void kl__restore_put_names(const struct kl_map *names, struct kl_batch *batch);
/* Commits them separately. Call it before the restored rows become visible. */
enum kl_rc kl__restore_reserve_names(struct kl__restore_run *run, struct kl_map *names, struct kl_err *err);

#endif

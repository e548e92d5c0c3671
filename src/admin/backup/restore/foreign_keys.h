/* Validates the foreign keys that a partial restore has added as NOT VALID (kl_cat_copy_outside_keys). */
#ifndef KL_ADMIN_BACKUP_RESTORE_FOREIGN_KEYS_H
#define KL_ADMIN_BACKUP_RESTORE_FOREIGN_KEYS_H

#include "admin/backup/restore/restore.h"

/* Checks the rows of the published tables, and warns about the keys that are missing or stay NOT VALID. Blocks. */
void kl__restore_validate_keys(struct kl__restore_run *run);

#endif

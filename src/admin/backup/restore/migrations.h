/* Marks the migrations that a restore of one namespace or table may have reverted (sql/plan/restore.h). Only
 * a person can correct their list, because a migration can change several namespaces. */
#ifndef KL_ADMIN_BACKUP_RESTORE_MIGRATIONS_H
#define KL_ADMIN_BACKUP_RESTORE_MIGRATIONS_H

#include "admin/backup/restore/restore.h"

struct kl__reverted_migrations {
    size_t n;
    int64_t first_seq;
};
/* Finds the rows of dba.migrations that were written after the restored time. Blocks. */
enum kl_rc kl__restore_find_migrations(
    const struct kl__restore_run *run, struct kl__reverted_migrations *ret, struct kl_err *err);
/* Adds the note about those rows, if there are any. Call from the `op` of kl__restore_publish. */
enum kl_rc kl__restore_mark_migrations(
    struct kl_engine *e, const struct kl__reverted_migrations *m, struct kl_err *err);
/* Adds a warning about those rows to the job's message. */
void kl__restore_report_migrations(const struct kl__restore_run *run, const struct kl__reverted_migrations *m);

#endif

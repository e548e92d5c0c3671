/* Finds the end of a backup's log, which RESTORE .. TO LATEST reaches. The functions block. */
#ifndef KL_ADMIN_BACKUP_LOG_END_H
#define KL_ADMIN_BACKUP_LOG_END_H

#include "admin/backup/restore/restore.h"

/* Sets *ret_us to the latest time that the logs of a backup and of all its parts cover, or to 0 if there is none.
 * Fails if a log has a gap. */
enum kl_rc kl__backup_log_end(struct kl_engine *e, const char *location, const struct kl_backup *b,
    struct kl_deadline until, int64_t *ret_us, struct kl_err *err);
/* Adds the time that TO LATEST has reached to the job's message, or a warning if the restore has ignored a log. */
void kl__restore_report_log(const struct kl__restore_run *run, bool is_latest);

#endif

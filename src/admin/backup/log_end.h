/* Finds the end of a backup's log, which RESTORE .. TO LATEST reaches. The functions block. */
#ifndef KL_ADMIN_BACKUP_LOG_END_H
#define KL_ADMIN_BACKUP_LOG_END_H

#include "admin/backup/restore/restore.h"

/* Sets *ret_us to the latest time that the logs of a backup and of all its parts cover, or to 0 if there is none.
 * Fails if a log has a gap. */
enum kl_rc kl__backup_log_end(struct kl_engine *e, const char *location, const struct kl_backup *b,
    struct kl_deadline until, int64_t *ret_us, struct kl_err *err);
/* Fails if the backup has a log, or may have one, because a restore without a target would silently omit it. */
enum kl_rc kl__backup_check_no_log(struct kl_engine *e, const struct kl_backup_rules *rules, const char *location,
    struct kl_deadline until, struct kl_err *err);
/* Adds the time that TO LATEST has reached to the job's message, and warns if a log is missing. */
void kl__restore_report_log(const struct kl__restore_run *run);

#endif

/* Reuses the files of a schedule's previous backup in a bucket (backup_storage.c). Runs on the backup job's thread. */
#ifndef KL_ADMIN_BACKUP_BUCKET_REUSE_H
#define KL_ADMIN_BACKUP_BUCKET_REUSE_H

#include "admin/backup/backup.h"

/* Begins the upload to `location` early, so that objects can be added before kl__backup_upload. */
enum kl_rc kl__backup_upload_begin(
    struct kl_engine *e, struct kl__job *job, struct kl_backup *b, const char *location, struct kl_err *err);
/* Begins the upload unless it has begun, and makes kl_backup_reuse_file copy files from `previous`, which must be in
 * the same storage. After a failure, no file is reused. */
enum kl_rc kl__backup_reuse_begin(struct kl_engine *e, struct kl__job *job, struct kl_backup *b, const char *location,
    const char *previous, struct kl_err *err);
/* Ends an upload that began early, and removes its objects unless kl__backup_upload was called. `b` may be NULL. */
void kl__backup_reuse_end(struct kl_backup *b);

#endif

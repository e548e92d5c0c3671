/* Detects that a restored database signs its tokens with another secret than the backup's database did. */
#ifndef KL_ADMIN_BACKUP_SIGNING_SECRET_H
#define KL_ADMIN_BACKUP_SIGNING_SECRET_H

#include "admin/backup/restore/restore.h"

/* Returns the digest of the signing secret for a manifest, or 0 if the format does not have it. Any thread. */
uint32_t kl__backup_signing_digest(struct kl_engine *e);
/* Warns if the restore has created accounts whose sessions this server rejects. */
void kl__restore_report_signing_secret(const struct kl__restore_run *run);

#endif

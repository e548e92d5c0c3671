/* Handles a restored database that signs its tokens with another secret than the backup's database did. */
#ifndef KL_ADMIN_BACKUP_SIGNING_SECRET_H
#define KL_ADMIN_BACKUP_SIGNING_SECRET_H

#include "admin/backup/restore/restore.h"

/* Returns the digest of the signing secret for a manifest, or 0 if the format does not have it. Any thread. */
uint32_t kl__backup_signing_digest(struct kl_engine *e);
/* Sets *ret to the public key of auth/guest_keys.h for a manifest, which is allocated in the arena. Any thread. */
enum kl_rc kl__backup_guest_key(struct kl_engine *e, struct kl_arena *arena, const char **ret, struct kl_err *err);
/* Makes the guests among run->users accept the refresh tokens of the backup's database, except for the revoked ones,
 * and restarts the search for idle guests. Call it after writing the accounts to the batch, and before their tokens. */
enum kl_rc kl__restore_guests(const struct kl__restore_run *run, struct kl_batch *batch, struct kl_err *err);
/* Warns if the restore has created accounts whose sessions this server rejects. */
void kl__restore_report_signing_secret(const struct kl__restore_run *run);

#endif

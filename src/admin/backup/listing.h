/* Finds the backups in a directory or bucket, without relying on any record of this server. The functions block, and
 * never write to the location. */
#ifndef KL_ADMIN_BACKUP_LISTING_H
#define KL_ADMIN_BACKUP_LISTING_H

#include "admin/backup/backup.h"

struct kl__ddl;
/* Sends the rows of SHOW BACKUPS. */
enum kl_rc kl__backups_show(struct kl__ddl *d, const struct kl_backup_rules *rules, struct kl_err *err);
/* Sets `ret` to the location of the newest backup of the schedule in the statement's FROM SCHEDULE clause. Fails if
 * that backup is incomplete or its manifest is corrupt, and if several databases have made backups under that name,
 * unless one has replaced all others with ALTER ORIGINAL IS GONE. It never chooses an older backup instead. */
enum kl_rc kl__backups_find_newest(
    struct kl__ddl *d, const struct kl_backup_rules *rules, char ret[KL_BACKUP_PATH_MAX], struct kl_err *err);

#endif

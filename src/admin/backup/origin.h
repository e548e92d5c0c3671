/* How a backup describes the locations of its database, and how a restore on another database inherits them.
 * storage/files/origins.h has the records, and adoption.c implements ALTER ORIGINAL. */
#ifndef KL_ADMIN_BACKUP_ORIGIN_H
#define KL_ADMIN_BACKUP_ORIGIN_H

#include "admin/backup/restore/restore.h"
#include "storage/files/origins.h"

/* Receives a record of origins.h, whose key lacks its first byte. */
typedef enum kl_rc kl__visit_origin_record(void *ctx, struct kl_slice key, struct kl_slice value, struct kl_err *err);
/* Visits the records that describe this database as an origin, and then those of its origins that may still run. The
 * adopted locations count as its own. Sets *ret_id to its id. Waits for a commit before the first backup, so it must
 * run on a job thread. */
enum kl_rc kl__origin_describe(
    struct kl_engine *e, kl__visit_origin_record *visit, void *ctx, uint64_t *ret_id, struct kl_err *err);

/* Sets *ret to the value of kl_backup_info.adopted for this database, which is allocated in the arena. */
enum kl_rc kl__origins_adopted(struct kl_engine *e, struct kl_arena *arena, const char **ret, struct kl_err *err);

/* Lists those of this database's schedules in run->shared_schedules whose locations the origin also uses. Blocks. */
enum kl_rc kl__restore_find_shared_schedules(struct kl__restore_run *run, struct kl_err *err);
/* Stores the origins in run->origins, unless the backup is this database's own. Call it in the catalog change that
 * creates the restored storages, before any file is written. */
enum kl_rc kl__restore_inherit(struct kl__restore_run *run, struct kl_batch *batch, struct kl_err *err);
/* Records the location of a storage that the restore creates. The backup's log may have added it. */
enum kl_rc kl__restore_inherit_storage(
    struct kl__restore_run *run, struct kl_batch *batch, const struct kl_storage *s, struct kl_err *err);
/* Records that the restore has replaced run->namespaces, and for a whole database, where the origin's keyring is. Call
 * it in the catalog change that does so. */
enum kl_rc kl__restore_inherit_namespaces(struct kl__restore_run *run, struct kl_batch *batch, struct kl_err *err);
/* Records the location of a schedule that the restore creates. The backup's log may have added it. */
enum kl_rc kl__restore_inherit_schedule(
    struct kl__restore_run *run, struct kl_batch *batch, const struct kl_backup_schedule *s, struct kl_err *err);
/* Adds a warning to the job's message if an origin awaits ALTER ORIGINAL. */
void kl__restore_report_origin(const struct kl__restore_run *run);

/* Fails if another database may be using the schedule's name and location: if an origin that may still run has such a
 * schedule, or if the newest backup there is that of neither this database nor an origin that is gone. Always succeeds
 * in a database without an origin. Blocks. */
enum kl_rc kl__schedule_check_own(
    struct kl_engine *e, const struct kl_backup_schedule *s, const struct kl_deadline *until, struct kl_err *err);

extern const struct kl__job_kind kl__adoption_kind;

#endif

/* Point-in-time restore (RESTORE .. TO TIMESTAMP): replays a backup's log (log_dir.h) over the data that was loaded
 * from the backup.
 *
 *   open          reads the log up to the target time, to collect changed definitions and erased users
 *   definitions   reports the backup's definitions with the log's changes applied, and then the newer ones
 *   rows          applies the logged commits again, under the ids of the loaded tables
 *
 * Rows that were archived after the backup stay hot in the restored table, so the newer segments are not needed. The
 * replay skips the log's operations on segments, and its deletions of hot rows that had been archived by then. If such
 * an archived row was later replaced or deleted, the log has a dead-row marker for it, which the replay turns into a
 * deletion of the hot row. */
#ifndef KL_ADMIN_BACKUP_RESTORE_REPLAY_H
#define KL_ADMIN_BACKUP_RESTORE_REPLAY_H

#include "admin/backup/log_dir.h"
#include "admin/backup/restore/restore.h"
#include "topic_log/backup.h"

/* Opens the log of run->source and scans it up to run->restore_time_us. Returns KL_E_EXEC if the log does not cover
 * that time. The caller frees *ret with kl__replay_free. */
enum kl_rc kl__replay_open(
    struct kl__restore_run *run, const struct kl_backup_rules *rules, struct kl__replay **ret, struct kl_err *err);
void kl__replay_free(struct kl__replay *r); /* Closes the log and frees the replay state. Accepts NULL. */
/* Calls `visit` for each definition as it was at the target time. If `r` is NULL, this is the same as
 * kl__backup_definitions. */
enum kl_rc kl__replay_definitions(
    struct kl__replay *r, struct kl_backup *b, kl__visit_definition *visit, void *ctx, struct kl_err *err);
/* Visits the backup's accounts and tokens that the log changes. `base` is the backup's record, and `record` is the one
 * at the target time, or empty if there is none. Call after kl__replay_definitions. Does not block. */
enum kl_rc kl__replay_changed_logins(
    const struct kl__replay *r, kl__visit_definition *visit, void *ctx, struct kl_err *err);
/* Returns a borrowed map from each user whose erasure the log requests to the time of the last request. */
const struct kl_map *kl__replay_erasures(const struct kl__replay *r);
/* Applies the logged commits up to the target time. Call after the rows of run->tables have been loaded. Waits for the
 * writer threads. */
enum kl_rc kl__replay_rows(struct kl__replay *r, struct kl_err *err);
/* Visits the logged changes to the records of topics, up to the target time. */
enum kl_rc kl__replay_topics(struct kl__replay *r, kl_visit_topic_record *visit, void *ctx, struct kl_err *err);
/* Visits the backfills of `b` that are incomplete at the target time, or in the backup itself if `r` is NULL. */
enum kl_rc kl__replay_backfills(
    struct kl__replay *r, struct kl_backup *b, kl__visit_definition *visit, void *ctx, struct kl_err *err);

#endif

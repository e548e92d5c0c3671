/* The phases of a restore that each Raft group performs on the shards that it owns. A single server owns all shards.
 *
 * The job runs in group 0, which makes all decisions and catalog changes. For each phase, it sends a *plan* to the
 * other groups in a task. They open the backup themselves, and keep nothing in memory between the phases. The cleanup
 * records of the loaded ids protect that data from sweeps in every group. Only group 0 starts cleanups, so a restart of
 * another group does not discard what it has loaded.
 *
 *     plan     phase u8 | s location | s keyring | s user | s shards | s digest of the manifest | target time i64 |
 *              token u64 | staging id u32 | flags u8 | s consumers | tables
 *     consumer topic id u32 | s name, for each consumer group of a new topic
 *     table    s qualified name | id u32 | target id u32 | flags u8 | history start i64 | last rewrite i64
 *     result   segment files u64 | partitions u64 | rows u64 | lost versions u64
 *
 * All functions block. */
#ifndef KL_ADMIN_BACKUP_RESTORE_GROUPS_H
#define KL_ADMIN_BACKUP_RESTORE_GROUPS_H

#include "admin/backup/parts.h"
#include "admin/backup/restore/restore.h"

enum kl__restore_phase {
    KL__RESTORE_LOAD,   /* loads the backup, its parts and their logs under the invisible ids */
    KL__RESTORE_FINISH, /* after any publication: replaces the rows of existing tables, streams and agent calls */
};
enum { KL__PLAN_PATTERN = 1, KL__PLAN_ACTIVITY = 2, KL__PLAN_BY_TABLE = 4, KL__PLAN_PUBLISHED = 8, KL__PLAN_DONE = 16 };
enum { KL__PLAN_HISTORY = 1, KL__PLAN_IN_PLACE = 2, KL__PLAN_KEPT = 4, KL__PLAN_SKIPPED = 8 };

/* Returns true for RESTORE TABLE of a SHARED table, which needs neither other groups nor the backup's parts. */
static inline bool kl__restore_is_shared_table(const struct kl__restore_run *run) {
    return run->namespaces.n == 0 && run->n_tables == 1 && run->tables[0].table->type == KL_TABLE_SHARED;
}
/* Runs a phase in all groups that it concerns, and adds their counters to *run (groups.c). */
enum kl_rc kl__restore_in_groups(struct kl__restore_run *run, enum kl__restore_phase phase, struct kl_err *err);
/* The work of the groups other than 0 (task.c). */
extern const struct kl__task_kind kl__restore_task;
/* A task without work, which declares that no group needs the loaded tables any longer (erasures.c). */
extern const struct kl__task_kind kl__restore_release_task;
/* Returns false if a plan has no USER table, or restores only lost shards (task.c). Does not block. */
bool kl__restore_changes_active_shards(struct kl_slice plan);
/* Passes the first file of run->source, which is encrypted, to kl__restore_key_record (keys.c). */
enum kl_rc kl__restore_read_keys(struct kl__restore_run *run, struct kl_err *err);
/* Reads all key lists of the backup, after a selection has skipped some (keys.c). */
enum kl_rc kl__restore_read_skipped_keys(struct kl__restore_run *run, struct kl_err *err);

/* ---- one group's work (shards.c) ---- */
/* Performs KL__RESTORE_LOAD. */
enum kl_rc kl__restore_load_shards(struct kl__restore_run *run, struct kl_err *err);
/* Reads the key records of all parts and their logs, because group 0 imports the keys for all groups. */
enum kl_rc kl__restore_find_part_keys(struct kl__restore_run *run, struct kl_err *err);
/* Visits the topic records of the backup and of all its parts, each followed by those of its log. */
enum kl_rc kl__restore_read_topics(
    struct kl__restore_run *run, kl_visit_topic_record *visit, void *ctx, struct kl_err *err);
/* Starts the plan's consumer groups at the beginning of the served shard partitions in which they are missing. A group
 * would otherwise skip the messages that are written before its first request. */
enum kl_rc kl__restore_start_consumers(struct kl_engine *e, struct kl_slice consumers, struct kl_err *err);
/* Performs KL__RESTORE_FINISH. Skips what an earlier run of the job has completed. */
enum kl_rc kl__restore_finish_shards(struct kl__restore_run *run, struct kl_err *err);
/* Makes storage quotas measure the restored users again, because loading a table does not update their usage. An error
 * is only logged, because the tables are visible already. */
void kl__restore_reset_usage(const struct kl__restore_run *run);

#endif

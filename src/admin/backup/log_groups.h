/* Log archiving with several Raft groups. Schedules are global data, and the leader of each group archives its own log
 * in its part of the newest backup (parts.h).
 *
 * The start of a shard move ends the logs of all groups. They therefore never contain the copy of a shard, and all
 * commits of a shard are in one log. The schedule starts a new backup once the moves have ended, because a backup would
 * abort them, and once an hour during a long rebalance. All functions may block. */
#ifndef KL_ADMIN_BACKUP_LOG_GROUPS_H
#define KL_ADMIN_BACKUP_LOG_GROUPS_H

#include "admin/backup/parts.h"
#include "raft/bulk.h"

/* Sets *ret to true if the backup at `location` has a part of this group. */
enum kl_rc kl__log_has_part(
    struct kl_engine *e, const struct kl_backup_rules *rules, const char *location, bool *ret, struct kl_err *err);

/* The last observed state of the shard map; initially zero. */
struct kl__move_watch {
    uint64_t epochs;
    int64_t changed_ms;
};
/* Requests a new backup from group 0, because this group cannot continue the log of the schedule's newest one. Returns
 * KL_E_AGAIN while shards are moving or a backup is running. */
enum kl_rc kl__log_request_backup(
    struct kl_engine *e, const struct kl_backup_schedule *s, struct kl__move_watch *watch, struct kl_err *err);
/* Makes the other groups write their pending commits to their logs. Errors are ignored. */
void kl__log_flush_groups(struct kl_engine *e);

extern const struct kl_peer_source kl__backup_log_service;

#endif

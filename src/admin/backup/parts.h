/* Backups of several Raft groups. Group 0 writes the main backup, with the global data and its own shards. Every other
 * group that has shards writes a *part*: a nested backup with its own manifest and log, which has the USER tables and
 * user records of those shards. The main manifest is written last, and has the hash of each part's manifest. Partitions
 * are identified by user, so any number of groups can restore them. All functions may block. */
#ifndef KL_ADMIN_BACKUP_PARTS_H
#define KL_ADMIN_BACKUP_PARTS_H

#include "admin/backup/backup.h"
#include "storage/jobs/tasks.h"

/* ---- parts.c ---- */
/* Builds the location of a group's part, or copies `location` for group 0. Fails if the result is too long. */
enum kl_rc kl__part_location(const char *location, uint16_t group, char ret[KL_BACKUP_PATH_MAX], struct kl_err *err);
struct kl__open_part {
    struct kl_backup *backup;
    char location[KL_BACKUP_PATH_MAX], stage[KL_BACKUP_PATH_MAX];
};
/* Opens a part of the backup at `location`. Returns KL_E_CORRUPT if it is missing or belongs to another backup. `e` is
 * NULL in an offline tool. The caller must call kl__part_close, also after a failure. */
enum kl_rc kl__part_open(struct kl_engine *e, const char *location, const struct kl_backup_part *part,
    struct kl__open_part *ret, struct kl_err *err);
/* Unlocks an encrypted part with the keys of the unlocked main backup. The part's last file must be available. */
enum kl_rc kl__part_unlock(struct kl_backup *part, const struct kl_backup *whole, struct kl_err *err);
/* Closes the part, and removes its downloaded files. */
void kl__part_close(struct kl__open_part *p);
/* Fails if `b` is only a part of a backup. */
enum kl_rc kl__backup_require_whole(const struct kl_backup *b, struct kl_err *err);
/* Sets an error which reports that this group does not see the backup at `location`, and returns KL_E_EXEC. */
enum kl_rc kl__backup_fail_unshared(const struct kl_engine *e, const char *location, struct kl_err *err);
/* Runs a task that does nothing in group 0, and meanwhile calls `own_work` with q->ctx on the calling thread, where it
 * can use the job's state. q->collect receives only the results of the other groups. */
enum kl_rc kl__backup_run_task(struct kl_engine *e, const struct kl__task_request *q,
    enum kl_rc (*own_work)(void *ctx, struct kl_err *err), struct kl_err *err);

/* ---- snapshots (backup_snapshot.c) ---- */
struct kl__backup_snapshot {
    uint64_t id; /* the same random number in all groups */
    struct kl_snapshot *snap;
    struct kl_cat *cat; /* the catalog as of the snapshot, without temporary tables */
    int64_t begun_us, taken_us;
    uint64_t position;            /* position in the store's or the cluster's log, read before the snapshot was taken */
    int64_t log_id;               /* id of the cluster's log; 0 on a single server */
    struct kl_backup_part *parts; /* the other groups that have shards, without digests; owned */
    size_t n_parts, cap_parts;
};
/* Takes the snapshot of a backup job into the zeroed *s. Each other group takes one with the same USER tables, and
 * holds it for kl__backup_snapshot_claim. The caller must call kl__backup_snapshot_deinit, also after a failure. */
enum kl_rc kl__backup_snapshot_take(
    struct kl_engine *e, struct kl__job *job, struct kl__backup_snapshot *s, struct kl_err *err);
/* Moves the snapshot that this node holds to *ret. Fails unless it has this id. */
enum kl_rc kl__backup_snapshot_claim(
    struct kl_engine *e, uint64_t id, struct kl__backup_snapshot *ret, struct kl_err *err);
/* Releases and zeroes *s. */
void kl__backup_snapshot_deinit(struct kl_engine *e, struct kl__backup_snapshot *s);
/* Releases the snapshot that this node holds, if it has not been claimed in time or the engine is stopping. */
void kl__backup_snapshot_expire(struct kl_engine *e);

extern const struct kl__task_kind kl__backup_snapshot_task, kl__backup_part_task;

#endif

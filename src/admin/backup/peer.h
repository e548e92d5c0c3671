/* Access to backups that are stored in a directory on another node of the cluster.
 *
 * A backup is written to the disk of the current leader, and leadership can move. No record tracks which node has a
 * backup. Instead, the leader checks its own directory and queries the other nodes, so it also finds a copy that an
 * operator has put on any node. Each node resolves a relative path against its own base directory.
 *
 * All calls (raft/bulk.h) have the kind "backup". Integers are little-endian, and `s` is a LEB128 length followed by
 * that many bytes:
 *
 *   request   list      s location               -> i64 snapshot time | u64 position | i64 log id | s job
 *             remove    s location | s job
 *             log       s location               -> s name, repeated for each log file
 *             put       s location | s name | s file     fetches the file from the caller into the backup's log
 *   file      part/NAME, newline, LOCATION       NAME is a number (0 for backup.json), erasures, or log/ and a name
 *             out/FILE                           a file in the temporary directory that a `put` refers to
 *
 * The functions that contact other nodes block. If `until` has no deadline, requests use a default timeout. */
#ifndef KL_ADMIN_BACKUP_PEER_H
#define KL_ADMIN_BACKUP_PEER_H

#include "admin/backup/backup.h"

/* name prefix of temporary files that other nodes may fetch; 16 hexadecimal digits follow */
#define KL__BACKUP_OUT "log-"

/* Serves the backup calls of other nodes (peer_serve.c). */
extern const struct kl_peer_source kl__backup_requests;

/* Queries all other nodes for a backup at `location`, and leaves the newest one in *ret. On entry, `local_rc`, *ret and
 * *err hold the result of the lookup on this node. Returns KL_E_NOT_FOUND if no reachable node has the backup. */
enum kl_rc kl__peer_find_backup(
    struct kl_engine *e, const char *location, enum kl_rc local_rc, struct kl__backup_summary *ret, struct kl_err *err);
/* Removes from `location` the backup that `job` created, or the leftovers of an interrupted one, on all other nodes
 * that are online. Stops at the first error. */
enum kl_rc kl__peer_remove_backup(struct kl_engine *e, const char *location, const char *job, struct kl_err *err);

struct kl__peer_backup {
    struct kl_engine *engine;
    uint16_t node;
    const char *location;
    struct kl_deadline until;
};
/* Downloads one file of the backup to the local path `file`. `name` is a file number, or "log/" followed by a name. */
enum kl_rc kl__peer_get_part(const struct kl__peer_backup *p, const char *name, const char *file, struct kl_err *err);
/* Calls the visitor with the name of each file in the backup's log. Only the `path` of each item is set. */
enum kl_rc kl__peer_list_log(
    const struct kl__peer_backup *p, const struct kl_object_store_visitor *v, struct kl_err *err);
/* Adds a local file to the backup's log under `name`. `file` must be a path from kl__log_temp_path. */
enum kl_rc kl__peer_put_log(const struct kl__peer_backup *p, const char *name, const char *file, struct kl_err *err);

#endif

/* Backups in a folder of another server of the cluster.
 *
 * A backup is made on the disk of the server that leads, and the lead moves. Nothing records where one lies: the leader
 * looks into its own folder and asks the others, so that a copy which an operator has put on any of the machines is
 * found as well. A relative path begins at each server's own base.
 *
 * Calls (cluster/bulk.h), all of kind "backup"; integers are little-endian, `s` is a LEB128 length and bytes:
 *
 *   question  list      s location               -> i64 moment | u64 position | i64 id of the log | s job
 *             remove    s location | s job
 *             log       s location               -> s name, of each file of its log
 *             put       s location | s name | s file     into its log; the file is fetched from the server that asks
 *   file      part/NAME, newline, LOCATION       NAME: a number, 0 for backup.json; or log/ and a name
 *             out/FILE                           in the temporary folder, waiting for a `put`
 *
 * Everything here blocks. `until` need have no deadline. */
#ifndef KL_ENGINE_BACKUP_PEER_H
#define KL_ENGINE_BACKUP_PEER_H

#include "engine/backup/backup.h"

#define KL__BACKUP_OUT "log-" /* the beginning of a FILE's name; 16 hexadecimal digits follow */

/* Answers these calls from now on (peer_serve.c). */
void kl__backup_serve(struct kl_engine *e, struct kl_cluster *c);

/* Asks all other servers. here: what looking at this one has ended with, with *ret and *err; the newest backup of that
 * place counts. */
enum kl_rc kl__peer_find_backup(
    struct kl_engine *e, const char *location, enum kl_rc here, struct kl__backup_listed *ret, struct kl_err *err);
/* At all other servers that answer: the backup that the job made there, or what is left of an interrupted one. */
enum kl_rc kl__peer_remove_backup(struct kl_engine *e, const char *location, const char *job, struct kl_err *err);

struct kl__peer_backup {
    struct kl_engine *engine;
    uint16_t node;
    const char *location;
    struct kl_until until;
};
/* A part of it, into `file`. */
enum kl_rc kl__peer_get_part(const struct kl__peer_backup *p, const char *name, const char *file, struct kl_err *err);
enum kl_rc kl__peer_list_log(const struct kl__peer_backup *p, const struct kl_blob_visitor *v, struct kl_err *err);
/* file: the path of one that is named as above. */
enum kl_rc kl__peer_put_log(const struct kl__peer_backup *p, const char *name, const char *file, struct kl_err *err);

#endif

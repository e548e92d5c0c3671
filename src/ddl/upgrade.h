/* Stores, upgrades and activates the data format version (see base/format.h). */
#ifndef KL_DDL_UPGRADE_H
#define KL_DDL_UPGRADE_H

#include "commit/format_record.h"
#include "ddl/ddl.h"

/* Commits the newest format that this server supports, if the cluster has no format record yet. Runs on the writer
 * thread before a new leader accepts commands. */
enum kl_rc kl__format_begin(struct kl_engine *e, struct kl_err *err);
/* Starts using `format` unless it is 0, blocking until the store has written the format record to disk. Call it after a
 * new format record has reached the store. */
void kl__format_adopt(struct kl_engine *e, unsigned format);
/* Migrates the data of a single server or of an outdated cluster to the newest format, in one commit. Blocks, and must
 * precede the other work of a leader, which builds the indexes that it has discarded. */
enum kl_rc kl__format_migrate(struct kl_engine *e, struct kl_err *err);
/* Checks that all members of this Raft group are online, run the same version and support `format`. Returns KL_E_EXEC
 * otherwise, or KL_E_NOT_LEADER on a follower. Any thread. */
enum kl_rc kl__format_check_members(struct kl_engine *e, unsigned format, struct kl_err *err);
/* Runs CLUSTER UPGRADE and blocks until the writer thread has finished. The server must be part of a cluster. Returns
 * KL_E_EXEC if a member is offline or runs an older version than another member. */
enum kl_rc kl__format_upgrade(struct kl__ddl *d, struct kl_err *err);

#endif

/* Returns lost shards to service. Their owner accepts the writes of a restore, and rejects those of clients. */
#ifndef KL_ADMIN_BACKUP_RESTORE_LOST_SHARDS_H
#define KL_ADMIN_BACKUP_RESTORE_LOST_SHARDS_H

#include "admin/backup/restore/restore.h"

/* Runs the steps of RESTORE SHARDS, which restores the users of all lost shards in place. Blocks. */
enum kl_rc kl__restore_lost_shards(struct kl__restore_run *run, struct kl_err *err);
/* Adds the records of CLUSTER RESET SHARD to the batch. Runs on the writer thread of group 0's leader. */
enum kl_rc kl__reset_lost_shard(struct kl_engine *e, struct kl_batch *b, uint16_t shard, struct kl_err *err);

#endif

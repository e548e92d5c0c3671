/* State records that several shards share.
 *
 * Writer i commits the shards whose number is i modulo the number of writers. It stores only the state record of shard
 * i, with the highest _seq of all its shards. The state records of its other shards are markers (kv/marker.h) without a
 * commit number. A commit thus stores one record, regardless of its number of shards. */
#ifndef KL_COMMIT_WRITERS_H
#define KL_COMMIT_WRITERS_H

#include "commit/commit.h"

/* Sets the number of writers, before they start. By default, each shard has its own writer. The number may differ
 * between runs, so after a restart only the highest _seq of all state records is meaningful. */
void kl_commit_log_set_writers(struct kl_commit_log *l, unsigned n_writers);

#endif

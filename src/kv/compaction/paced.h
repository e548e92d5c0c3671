/* Paces manual compactions, such as those of an erasure, like jobs (os/pacing.h). Internal to kv/. */
#ifndef KL_KV_COMPACTION_PACED_H
#define KL_KV_COMPACTION_PACED_H

#include "kv/internal.h"

#define KL_KV__LEVEL0_TRIGGER 16 /* number of files in level 0 at which RocksDB compacts them */

/* Adds the pacing of manual compactions to the options of a column family. */
void kl_kv__pace_compactions(rocksdb_options_t *o);
/* Suspends all pacing if clients may soon depend on compactions or on free space. Call it about once a second. */
void kl_kv__poll_pacing(struct kl_kv *s);

#endif

/* The callbacks for shard moves (storage/shard/module.h), which registry.c implements. */
#ifndef KL_MODULES_STANDING_SHARDS_H
#define KL_MODULES_STANDING_SHARDS_H

#include "storage/shard/shard_map.h"

/* Schedules the backfills, recovery and cleanup that the previous owner left unfinished. */
enum kl_rc kl__standing_acquire_shard(struct kl_engine *e, uint16_t shard, struct kl_err *err);
/* Removes the shard's queries, markers and alarms from memory. */
void kl__standing_release_shard(struct kl_engine *e, uint16_t shard, bool was_owner);

#endif

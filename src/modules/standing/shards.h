/* The parts of the module descriptor (storage/writer/module.h) for several Raft groups. */
#ifndef KL_MODULES_STANDING_SHARDS_H
#define KL_MODULES_STANDING_SHARDS_H

#include "storage/jobs/tasks.h"
#include "storage/rpc/peer_requests.h"

extern const struct kl__task_kind kl__standing_backfill_task, kl__standing_cleanup_task;
extern const struct kl_peer_source kl__standing_restart_service;

/* Schedules the backfills, recovery and cleanup that the previous owner left unfinished. */
enum kl_rc kl__standing_acquire_shard(struct kl_engine *e, uint16_t shard, struct kl_err *err);
/* Removes the shard's queries, markers and alarms from memory. */
void kl__standing_release_shard(struct kl_engine *e, uint16_t shard, bool was_owner);

#endif

/* The server's background maintenance, which runs independently of requests. */
#ifndef KL_ENGINE_HOUSEKEEPING_H
#define KL_ENGINE_HOUSEKEEPING_H

#include "storage/shard/shard.h"

/* Registers all kinds of jobs and the timers of all periodic tasks. Call it before the writer threads start. */
void kl__housekeeping_start(struct kl_engine *e);

#endif

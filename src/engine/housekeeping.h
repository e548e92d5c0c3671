/* The server's background maintenance, which runs independently of requests. */
#ifndef KL_ENGINE_HOUSEKEEPING_H
#define KL_ENGINE_HOUSEKEEPING_H

#include "engine/shard/shard.h"

/* Registers all kinds of jobs and the timers of all periodic tasks. Call it before the writer threads start. */
void kl__housekeeping_start(struct kl_engine *e);

/* ---- tables of the dba namespace (dba_tables.c) ---- */
/* Creates dba.stats and dba.notifications, unless they were already created once in this data directory. Waits for the
 * writer thread that commits catalog changes. */
enum kl_rc kl__dba_create_tables(struct kl_engine *e, struct kl_err *err);
/* Writes the newest sample of system.stats_history to dba.stats, and deletes expired samples. Runs on the background
 * thread. */
void kl__dba_sample(struct kl_engine *e);

#endif

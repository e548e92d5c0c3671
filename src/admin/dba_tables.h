/* The tables of the dba namespace. */
#ifndef KL_ADMIN_DBA_TABLES_H
#define KL_ADMIN_DBA_TABLES_H

#include "storage/writer/shard.h"

/* Creates dba.stats and dba.notifications, unless they were already created once in this data directory. Waits for the
 * writer thread that commits catalog changes. */
enum kl_rc kl__dba_create_tables(struct kl_engine *e, struct kl_err *err);
/* Writes the newest sample of system.stats_history to dba.stats, and deletes expired samples. Runs on the background
 * thread. */
void kl__dba_sample(struct kl_engine *e);

#endif

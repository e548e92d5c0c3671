/* The store's thread for periodic work that must not wait behind jobs: about once a second, it syncs the log and
 * the inventory (inventory.c), decides whether to suspend pacing (compaction/paced.h), and adapts the size of new files
 * (compaction/sparse.h). Internal to kv/. */
#ifndef KL_KV_MONITOR_H
#define KL_KV_MONITOR_H

#include "kv/internal.h"

/* Sets s->monitor, also after an error. The database must be open. Returns KL_E_NOMEM if the thread cannot start. */
enum kl_rc kl_kv__start_monitor(struct kl_kv *s, struct kl_err *err);
/* Stops the thread and frees the monitor, before the database is closed. Accepts NULL. */
void kl_kv__monitor_free(struct kl_kv__monitor *m);

#endif

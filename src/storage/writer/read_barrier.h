/* Read barriers for the requests of an event loop. */
#ifndef KL_STORAGE_WRITER_READ_BARRIER_H
#define KL_STORAGE_WRITER_READ_BARRIER_H

#include "os/os.h"

struct kl_engine_loop;

/* Runs the task on the event loop once this node has applied everything that its cluster had committed at the time of
 * the call. The other arguments are those of kl_raft_read_barrier. Called on that loop. Defined in pool.c. */
void kl_engine_read_barrier(struct kl_engine_loop *l, struct kl_task *t, bool for_leader, bool *ret_ok);

#endif

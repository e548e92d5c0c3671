/* Lets the reads of one event loop share their read barriers. */
#ifndef KL_RAFT_READ_QUEUE_H
#define KL_RAFT_READ_QUEUE_H

#include "raft/api.h"

struct kl_read_queue;

/* Creates the queue of one event loop for one node. */
struct kl_read_queue *kl_read_queue_new(struct kl_loop *loop);
/* Frees the queue, and discards its reads. Either it must be empty, or its loop and its node must have stopped. */
void kl_read_queue_free(struct kl_read_queue *q);
/* Works like kl_raft_read_barrier for the queue's loop, on which it must be called. `c` is the same in all calls. The
 * task never runs before this function returns. */
void kl_read_queue_add(struct kl_read_queue *q, struct kl_raft *c, struct kl_task *t, bool for_leader, bool *ret_ok);

#endif

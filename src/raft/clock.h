/* An external reference for the node's wall clock (clock.c). */
#ifndef KL_RAFT_CLOCK_H
#define KL_RAFT_CLOCK_H

#include <stdint.h>

/* Reports the current time of Raft group 0. The process uses it while its own quorum's time differs from it by more
 * than KL_RAFT_CLOCK_WRONG_MS. Any thread. */
void kl_raft_set_reference_time(int64_t wall_us);

#endif

/* Live queries on a shard that moves to another Raft group. A frozen shard issues no cursors, so subscriptions and sync
 * requests wait. If the move completes, the client must reconnect, and resumes from its cursors in the new group. */
#ifndef KL_LIVE_MOVES_H
#define KL_LIVE_MOVES_H

#include "live/live.h"

/* Returns true if kl_live_client_overrun is set because the user's shard is moving or has moved. */
bool kl_live_client_has_moved(const struct kl_live_client *c);

#endif

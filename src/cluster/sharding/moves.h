/* What the layers above the engine need to know about shard moves. Any thread. */
#ifndef KL_CLUSTER_SHARDING_MOVES_H
#define KL_CLUSTER_SHARDING_MOVES_H

#include "storage/writer/shard_map.h"

/* Sets the callback that runs on the writer thread after this group has lost a shard. */
void kl_moves_listen(struct kl_engine *e, void (*released)(void *ctx, uint16_t shard), void *ctx);

/* Moves are counted by the leader of group 0 that ends them. */
struct kl_move_stats {
    uint64_t shards; /* user shards that this group owns */
    uint64_t completed, aborted;
    int64_t feed_lag_ms; /* how long this node has lacked global data that group 0 has reported */
    struct kl_histogram_sum pause_ns;
};
/* Gets the metrics since startup. */
void kl_move_stats(struct kl_engine *e, struct kl_move_stats *ret);

#endif

/* The placement of a key: which Raft groups of a sharded cluster store it. It depends only on the key, and not on the
 * batch or the section of a log entry that contains the key. Any thread. */
#ifndef KL_COMMIT_PLACEMENT_H
#define KL_COMMIT_PLACEMENT_H

#include "commit/commit.h"

#define KL_PLACEMENT_USER0 2     /* the first user shard, equal to the catalog's KL_SHARD_USER0 */
#define KL_SHARD_PARTITION0 1024 /* the topic partition that is stored with the first user shard */

enum kl_placement_kind {
    KL_PLACED_LOCAL,  /* each group has its own keys */
    KL_PLACED_GLOBAL, /* group 0 writes the key, and every group has a copy */
    KL_PLACED_GROUP0, /* only group 0 has the key */
    KL_PLACED_SHARD,  /* the key is in the group that owns a user shard */
    KL_PLACED_BY_KEY, /* only for a kind of record: the rest of the key selects one of the above */
};
struct kl_placement {
    enum kl_placement_kind kind;
    uint16_t shard; /* for KL_PLACED_SHARD, the shard as in struct kl_scope; otherwise 0 */
};

/* Returns the placement of a key. A range deletion has the placement of its first key. A key that is too short to name
 * a shard, such as the start of a whole topic, is local. */
struct kl_placement kl_placement(enum kl_cf cf, struct kl_slice key);
/* Returns the placement that kinds.def declares for a kind of record. Unknown kinds are local. */
enum kl_placement_kind kl_record_placement(uint8_t kind);

#endif

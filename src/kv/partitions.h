/* A cursor that finds the partitions of some ids in key order. Each user's keys form one range, so a table's keys form
 * one short subrange for each user, and the cursor steps or seeks over the rest.
 *
 * After passing many users in vain, it asks whether the ids have a key anywhere (file_ids.h), so that an empty table
 * does not cost a pass through all users. A cursor belongs to its iterator's thread. */
#ifndef KL_KV_PARTITIONS_H
#define KL_KV_PARTITIONS_H

#include "kv/kv.h"

/* Records whether the ids have any key. A later cursor that continues the same pass can start with this state. */
struct kl_partitions_search {
    enum { KL_PARTITIONS_UNKNOWN, KL_PARTITIONS_SOME, KL_PARTITIONS_NONE } state; /* in the store's column family */
    size_t steps;                                                                 /* while the state was unknown */
};

struct kl_partitions {
    /* The caller sets these fields, and zeroes all others. */
    struct kl_iter *it;  /* borrowed and positioned */
    const uint32_t *ids; /* ids of tables, indexes or record kinds, in ascending order */
    size_t n_ids;
    struct kl_partitions_search search; /* optional */

    /* The partition that was found last. */
    struct kl_key prefix;
    struct kl_scope scope; /* points into `prefix` */
    uint32_t id;
};

/* Returns KL_OK if the iterator is on a key of one of the ids, and describes its partition. Otherwise it moves forward
 * once, within a scope or to the next one, and returns KL_E_NOT_FOUND. Returns KL_E_END if no partition follows. */
enum kl_rc kl_partitions_step(struct kl_partitions *p, struct kl_err *err);
/* Moves the iterator past the partition that was found last, unless it has left it. */
void kl_partitions_leave(struct kl_partitions *p);

#endif

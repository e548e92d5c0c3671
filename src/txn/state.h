/* The state of this layer, which is engine->txn. */
#ifndef KL_TXN_STATE_H
#define KL_TXN_STATE_H

#include "storage/writer/state.h"

struct kl__txn_layer {
    /* rows written by running agent calls, counted against their token's MAX_WRITES (dml/allowance.h) */
    struct kl__meters *meters;
    struct kl__open_list *open;          /* transactions that span several requests (txn/open.h) */
    struct kl_budget *long_writes;       /* memory budget shared by all optimistic writes */
    struct kl__group_locks *group_locks; /* table locks in and of other Raft groups (txn/group_locks.h) */
    struct kl__key_usage *key_usage;     /* bytes stored under idempotency keys (txn/key_usage.h) */
    /* transactions that sharding would reject, and the monotonic time from which the next one is logged */
    _Atomic uint64_t n_cross_shard;
    _Atomic int64_t cross_shard_log_ms;
};

#endif

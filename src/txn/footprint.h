/* The footprint of a transaction: the user whose tables it has accessed, and whether it has written global data. With
 * sharding, it determines where the transaction commits. request/groups/cross_shard.h maintains it. */
#ifndef KL_TXN_FOOTPRINT_H
#define KL_TXN_FOOTPRINT_H

#include "txn/txn.h"

/* A footprint starts as zeros and only grows, even after ROLLBACK TO. A table id of 0 means none. */
struct kl__footprint {
    uint32_t user_table;   /* the first table of a user that was read or written */
    uint32_t shared_table; /* the first SHARED table that was written or locked */
    bool has_ddl, writes, reads_all_users;
    bool is_counted; /* sharding is off, and the transaction was counted as one that sharding would reject */
    size_t user_len;
    char user[KL_USER_ID_MAX];
};

/* Returns the user whose tables the transaction has accessed, or an empty string. */
static inline struct kl_slice kl__footprint_user(const struct kl__footprint *f) {
    return kl_slice(f->user, f->user_len);
}
/* Returns the scope for the transaction's own records. If it accesses no user's tables, that is the scope of `owner` in
 * the metadata shard, which only group 0 stores. */
static inline struct kl_scope kl__footprint_scope(
    const struct kl_engine *e, const struct kl__footprint *f, struct kl_slice owner) {
    struct kl_slice user = kl__footprint_user(f);
    if (user.len == 0) {
        return (struct kl_scope){KL_SHARD_META, KL_SCOPE_USER, owner};
    }
    return (struct kl_scope){kl_shard_of_user(user, e->user_shards), KL_SCOPE_USER, user};
}
/* The owner of the records that belong to a shard instead of a user. It is not a valid user id. */
#define KL__NO_OWNER KL_S("/")

/* Returns the footprint of an open transaction, or of a single statement that runs in the workspace. */
struct kl__footprint *kl__workspace_footprint(struct kl__workspace *ws);
/* Returns the number of transactions since startup that would have failed with KL_E_CROSS_SHARD. Any thread. */
uint64_t kl_engine_cross_shard_transactions(const struct kl_engine *e);
/* Counts such a transaction. Returns true if the caller should log it, which happens once a minute. Any thread. */
bool kl__count_cross_shard(struct kl_engine *e);

#endif

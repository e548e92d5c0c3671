/* A copy of a commit's changes, with which the query pool tests the rows that the writer thread cannot (observer.c).
 *
 * All observers share one copy, which belongs to no user, because most of its rows may be hidden from each of them. */
#ifndef KL_LIVE_COMMIT_COPY_H
#define KL_LIVE_COMMIT_COPY_H

#include "live/registry.h"

/* A change as observers see it: an update of a primary key is one operation. */
struct kl_live__operation {
    uint32_t table_id;
    enum kl_change_op op;
    int64_t seq, prev_seq;
    struct kl_slice owner, new_row, old_row;
};
/* The operations of one commit in the partitions that have observers. It is immutable, and any thread may read it. */
struct kl_live__commit {
    _Atomic uint32_t refs;
    struct kl_live *live;
    size_t bytes;             /* counted in live->commit_bytes or live->large_commit_bytes */
    struct kl_snapshot *snap; /* includes the commit; owned */
    int64_t committed_us, committed_ns;
    size_t n;
    struct kl_live__operation at[];
};

/* Returns true if changes[i] and its successor are the halves of an update of a primary key, and sets *ret to it. */
bool kl_live__merge_key_update(const struct kl_change *changes, size_t n, size_t i, struct kl_change *ret);
/* Returns the copy of the commit that the writer thread is matching, borrowed from `r`. Returns NULL if earlier copies
 * have used up the memory. The commit's own size is no cause, because any user can write a large one. */
struct kl_live__commit *kl_live__commit_copy(struct kl_live__registry *r);
void kl_live__commit_unref(struct kl_live__commit *c); /* Releases a reference on any thread. Accepts NULL. */
/* Returns true if the copy has been held for too long. The limit is shorter while memory for copies is scarce. */
bool kl_live__commit_has_expired(const struct kl_live__commit *c);

#endif

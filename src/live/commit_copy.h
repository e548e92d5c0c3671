/* A copy of a commit's changes, with which the query pool tests the rows that the writer thread cannot (observer.c).
 *
 * All observers share one copy, which belongs to no user, because most of its rows may be hidden from each of them.
 *
 * Events refer to a copy through a handle, so that a slow observer cannot keep its memory. A copy is evicted once the
 * later ones fill the budget, and the observers that have not tested it yet then fail. */
#ifndef KL_LIVE_COMMIT_COPY_H
#define KL_LIVE_COMMIT_COPY_H

#include "live/registry.h"

/* A change as observers see it: an update of a primary key is one operation. */
struct kl_live__operation {
    uint32_t table_id;
    enum kl_change_op op;
    int64_t seq, prev_seq;
    struct kl_slice owner, new_row, old_row;
    /* The commit's first operation on the same row, which may be this one. NULL unless the commit has deletions. */
    const struct kl_live__operation *first;
};
/* The operations of one commit in the partitions that have observers. It is immutable, and any thread may read it. */
struct kl_live__commit_copy {
    _Atomic uint32_t refs;
    struct kl_live *live;
    size_t bytes;
    struct kl_snapshot *snap;      /* includes the commit; owned */
    struct kl_snapshot *preceding; /* precedes the commit; owned; see kl__matcher_preceding_snapshot */
    int64_t committed_us, committed_ns;
    size_t n;
    struct kl_live__operation at[];
};
/* The handle of a copy. */
struct kl_live__commit {
    _Atomic uint32_t refs;
    struct kl_live *live;
    /* The following fields are protected by live->lock. */
    struct kl_live__commit_copy *copy; /* a counted reference, or NULL after its eviction */
    struct kl_lru_link lru;            /* in live->commits, while `copy` is set */
};

/* Returns true if the change replaces a version that it does not hold, because that is archived or too large. */
static inline bool kl_live__lacks_old_row(const struct kl_change *c) {
    return (c->op == KL_CHANGE_UPDATE || c->op == KL_CHANGE_DELETE) && c->old_row.len == 0 &&
           kl_table_is_stored(c->table);
}
/* Returns true if changes[i] and its successor are the halves of an update of a primary key, and sets *ret to it. */
bool kl_live__merge_key_update(const struct kl_change *changes, size_t n, size_t i, struct kl_change *ret);
/* Returns the handle of the commit that the writer thread is matching, borrowed from `r`, or NULL if out of memory.
 * Evicts older copies if necessary. The commit's own size is not limited, because any user can write a large one. */
struct kl_live__commit *kl_live__commit_copy(struct kl_live__registry *r);
void kl_live__commit_unref(struct kl_live__commit *c); /* Releases a reference on any thread. Accepts NULL. */
/* Returns a reference to the copy for one turn, or NULL if it has been evicted or has expired. Any thread. */
struct kl_live__commit_copy *kl_live__commit_pin(struct kl_live__commit *c);
void kl_live__commit_unpin(struct kl_live__commit_copy *copy); /* Releases that reference. Accepts NULL. */

#endif

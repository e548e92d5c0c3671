/* The scan of a USER table over the partitions of all users. Runs in the query pool. */
#ifndef KL_STORAGE_SCAN_SCAN_USERS_H
#define KL_STORAGE_SCAN_SCAN_USERS_H

#include "storage/scan/tiers.h"

/* The account that reads. The scan returns the rows of exactly those users that it may act as. */
struct kl__users_reader {
    struct kl_slice account;
    enum kl_role role;
    struct kl_slice acts_for;
    const struct kl__writer *writer; /* private writer with the transaction's changes, or NULL */
    bool is_local; /* a shard of another group fails the scan, because it is not part of the snapshot */
};

/* Opens a source over scan->table, which comes from kl_table_all_users, at scan->snap. Only the predicate ranges of the
 * path are used. The source borrows the strings of `reader` and memory in ev->arena. The caller closes it. */
struct kl_source *kl__scan_users(struct kl_engine *e, const struct kl_scan *scan, const struct kl__users_reader *reader,
    const struct kl_access_path *path, struct kl_eval *ev);
/* Serves the ranges that a scan in another Raft group needs. */
extern const struct kl_peer_source kl__user_rows_service;
/* Closes the scans that other groups have abandoned, or all of them if the engine is stopping. Any thread. */
void kl__user_cursors_expire(struct kl_engine *e);

#endif

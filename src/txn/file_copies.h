/* The files that a transaction has copied between partitions (modules/files/copy.c).
 *
 * The content of a copy is on the garbage list until the transaction commits, and its path is pinned for as long as the
 * workspace exists. A rollback or a crash therefore leaves nothing behind. */
#ifndef KL_TXN_FILE_COPIES_H
#define KL_TXN_FILE_COPIES_H

#include "storage/quota/file_records.h"
#include "txn/txn.h"

/* A copy, which is allocated with its strings in the arena `drain` of the workspace's writer. */
struct kl__file_copy {
    struct kl_scope scope;
    uint32_t table;
    struct kl_file_column_record file;
    struct kl__copy_quotas quotas;
    struct kl_slice user;    /* the user whose files.user_bytes applies, or empty */
    uint64_t used_elsewhere; /* size of that user's files in the other shard */
    bool is_stored;          /* the content is complete */
};

/* Returns the copy whose record has this key, even if it was rolled back, or NULL. w is a workspace's writer. */
struct kl__file_copy *kl__file_copies_find(struct kl__writer *w, struct kl_slice key);
/* Registers a copy under the key of its record, and pins its path. Fails if the transaction has too many. */
enum kl_rc kl__file_copies_add(struct kl__writer *w, struct kl_slice key, struct kl__file_copy *c, struct kl_err *err);
/* Returns the total size of the registered copies that count toward a user. */
uint64_t kl__file_copies_bytes(struct kl__writer *w, struct kl_slice user);
/* Returns the copies in a partition to the garbage list, because the transaction has created and dropped its table. */
void kl__file_copies_discard(struct kl__workspace *ws, const struct kl_scope *scope, uint32_t table);
/* Adds the copies to the totals of their partitions and to the workspace's usage changes, or returns KL_E_FILE_QUOTA.
 * Runs on the writer thread w during the commit, so that concurrent transactions do not conflict on the totals. */
enum kl_rc kl__file_copies_commit(struct kl__workspace *ws, struct kl__writer *w, struct kl_err *err);
/* Unpins all paths, and starts the removal of the uncommitted copies. Any thread. */
void kl__file_copies_end(struct kl__workspace *ws);

#endif

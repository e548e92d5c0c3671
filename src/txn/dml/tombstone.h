/* Decides which values of a deleted row its tombstone and the row's change keep.
 *
 * A transaction holds its changes in memory until it commits. If they would exceed kl__whole_rows_bytes, its
 * deletions therefore drop the long values of their rows, unless history or a topic needs them. Such a deletion stores
 * a shortened tombstone, and its change has that tombstone and no old row. Indexes, foreign keys, files, quotas,
 * triggers and the conditions of topic sources have seen the whole row by then, and live queries read the rest of the
 * commit from storage.
 *
 * Beyond the same size, an update, and a deletion whose tombstone stays whole, also omit the old row from their change.
 * The version prev_seq is stored until the commit, which reads it again for the history (storage/history/journal.c).
 * Runs on the statement's thread. */
#ifndef KL_TXN_DML_TOMBSTONE_H
#define KL_TXN_DML_TOMBSTONE_H

#include "txn/dml/dml.h"

/* Returns the size up to which a transaction keeps deleted rows whole: 16 MiB, or less under a low memory limit. */
size_t kl__whole_rows_bytes(const struct kl__dml *d);
/* Returns false if the commit needs all values of the rows that the statement deletes from its table. */
bool kl__tombstone_may_drop_values(const struct kl__dml *d);
/* Returns true if the statement's changes can refer to stored versions, unless a topic needs their old rows. */
bool kl__may_omit_old_rows(const struct kl__dml *d);
/* Removes the old row from a change that the topics have tested, if the transaction is large and can do without it. */
void kl__omit_old_row(const struct kl__dml *d, struct kl_change *c);
/* Sets *ret to the tombstone in the writer's buffer `row` without its long values, allocated in the scratch arena, or
 * to an empty slice if the deletion keeps all values. `row` holds the deleted row, and seq is the tombstone's _seq. */
enum kl_rc kl__tombstone_drop_values(struct kl__dml *d, const struct kl_val *row, int64_t seq, struct kl_slice *ret);
/* Counts the tombstone of `row` toward the user's quota. Shortens it first if the quota has no space for it. */
enum kl_rc kl__tombstone_charge(struct kl__dml *d, const struct kl_val *row, int64_t seq, struct kl_slice *tombstone);

#endif

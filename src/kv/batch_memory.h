/* Keeps a large batch from holding a second copy of its values. */
#ifndef KL_KV_BATCH_MEMORY_H
#define KL_KV_BATCH_MEMORY_H

#include "kv/kv.h"

#define KL_BATCH_KEY_BITS 22 /* the length of a key in a batch has at most this many bits */

/* Works like kl_batch_put_seq, but stores only a reference to the value. The caller keeps the value unchanged for as
 * long as the operation can be read. */
void kl_batch_put_borrowed(struct kl_batch *b, enum kl_cf cf, struct kl_slice key, struct kl_slice value, unsigned at);
/* Returns true if the batch has borrowed a value or has been sorted. A sorted batch is committed only through
 * kl_batch_append or kl_bulk_new. */
bool kl_batch_is_indirect(const struct kl_batch *b);
/* Appends the operations of an unsorted batch to `out`, in RocksDB's format and without the header. */
void kl_batch__serialize(const struct kl_batch *b, struct kl_buf *out);

/* The rows of a transaction with their final _seq values. */
struct kl_final_rows {
    /* Returns the row that had this provisional _seq, or an empty slice. It may have been renumbered in the memory
     * that the transaction's batch borrows, and then ends at the same address. */
    struct kl_slice (*find)(const struct kl_final_rows *rows, int64_t seq);
};
/* Works like kl_batch_append, but borrows the rows that `rows`, which may be NULL, provides. */
void kl_batch_append_borrowing(struct kl_batch *to, const struct kl_batch *from, const struct kl_snowflake_block *seqs,
    const struct kl_final_rows *rows);
/* Returns the memory that the batch uses, including what its hash table or kl_batch_sort may yet need. Excludes
 * borrowed values and the unused ends of its buffers. */
size_t kl_batch_memory_bytes(const struct kl_batch *b);

#endif

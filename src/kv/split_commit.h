/* Commits of many bytes in a store without a write-ahead log.
 *
 * One RocksDB write needs two copies of its operations, because a memtable cannot be flushed before the write ends. A
 * large commit is therefore split into pieces, and stays atomic in the same way as one that ingests files (bulk.c):
 *
 *   1. Write and sync an operations file with all pieces.
 *   2. Block other commits and checkpoints, and hide the following writes from readers.
 *   3. Write the record that names the file, then the pieces, and then delete the record.
 *   4. Flush the store, and delete the file.
 *
 * Flushes are atomic across column families, so a crash preserves a prefix of the writes. If that ends within step 3,
 * it includes the record, and kl_kv_open replays the file. The functions can be called from any thread. */
#ifndef KL_KV_SPLIT_COMMIT_H
#define KL_KV_SPLIT_COMMIT_H

#include "kv/kv.h"

/* A position in the operations of a commit. Initialize the first two fields, and zero the others. */
struct kl_kv__splitter {
    struct kl_batch *const *batches;
    size_t n;
    size_t batch, op;
};
/* Appends the next operations to `piece`. Returns false if none were left. */
bool kl_kv__next_piece(struct kl_kv__splitter *from, struct kl_batch *piece);

/* Performs step 1, and returns NULL if the commit is to be one write, because it is small or the file could not be
 * written. The caller passes the result to kl_kv__split_end. */
struct kl_bulk *kl_kv__split_begin(struct kl_kv *s, struct kl_batch *const *batches, size_t n);
/* Writes or deletes the record of step 3. */
enum kl_rc kl_kv__split_record(struct kl_bulk *b, bool is_present, struct kl_err *err);
/* Performs step 4 unless recovery needs the file, and frees `b`. The caller must not hold the commits lock. */
void kl_kv__split_end(struct kl_bulk *b);
/* Completes step 4 for the files that have remained. A file is needed until the deletion of its record is flushed. */
enum kl_rc kl_kv__split_trim(struct kl_kv *s, struct kl_err *err);

#endif

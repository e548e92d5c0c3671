/* Deletes unreachable keys on behalf of background work. */
#ifndef KL_STORAGE_WRITER_RANGES_H
#define KL_STORAGE_WRITER_RANGES_H

#include "storage/writer/writer.h"

/* A range of keys to delete. The kl__remove_* functions delete keys in the shard's next commit and wait for it, so they
 * must not be called on an event loop or a writer thread. */
struct kl__range {
    enum kl_cf cf;
    struct kl_slice from, to; /* `from` is inclusive and `to` is exclusive */
};
/* Deletes the key ranges from the shard, and waits for the commit. */
enum kl_rc kl__remove_ranges(
    struct kl_engine *e, uint16_t shard, const struct kl__range *ranges, size_t n, struct kl_err *err);
/* Deletes the keys that the table or index `id` has in one scope (a user's or the shared data) and column family, and
 * waits for the commit. */
enum kl_rc kl__remove_partition(
    struct kl_engine *e, enum kl_cf cf, const struct kl_scope *scope, uint32_t id, struct kl_err *err);
/* Adds the range deletion of kl__remove_partition to a batch instead of committing it. */
void kl__drop_partition(struct kl_batch *b, enum kl_cf cf, const struct kl_scope *scope, uint32_t id);
/* Deletes the rows, primary keys, index entries, segment records and delete marks of a scope (a user's or the shared
 * data), and waits for the commit. */
enum kl_rc kl__remove_scope(struct kl_engine *e, const struct kl_scope *scope, struct kl_err *err);
/* Commits the operations of a batch that has only keys of the shard, waits for the commit, and empties the batch. */
enum kl_rc kl__commit_batch(struct kl_engine *e, uint16_t shard, struct kl_batch *batch, struct kl_err *err);

#endif

/* The stored form of the feed, through which the other Raft groups receive the global data that group 0 writes.
 *
 *   KL_META_FEED u8 | position u64 be | piece u32 be   -> is last u8 | previous hash u64 | up to 1 MiB of a log entry
 *   KL_META_FEED_POSITION u8                           -> version u8 1 | position u64 | _seq i64 | hash u64
 *
 * While there are other groups, each node of group 0 derives a feed entry from every commit with global operations, and
 * stores both in one write. Feed entries are not in the Raft log, so the derivation must be deterministic. Each group
 * has its own position record, which changes in the same commit as its global data.
 *
 * A position alone does not identify a history, because a group 0 that has lost commits reuses their positions. The
 * hash covers all entries up to the position: it is the XXH3 of the last one, with the previous hash as the seed. */
#ifndef KL_STORAGE_WRITER_FEED_H
#define KL_STORAGE_WRITER_FEED_H

#include "storage/writer/shard_map.h"

struct kl__feed_position {
    uint64_t position;
    int64_t seq; /* rows of SHARED tables up to this entry have at most this _seq, and later ones have a higher one */
    uint64_t hash;
};
/* Returns the position that follows `at`, given its entry and that entry's highest _seq. */
struct kl__feed_position kl__feed_next(struct kl__feed_position at, struct kl_slice entry, int64_t seq);
/* Appends a position to a record or a message. */
void kl__feed_position_write(struct kl_buf *out, struct kl__feed_position at);
/* Reads a position from a record or a message. Sets r->failed if it is malformed. */
struct kl__feed_position kl__feed_position_read(struct kl_reader *r);
/* Adds the position record to the batch. */
void kl__feed_position_put(struct kl_batch *b, struct kl__feed_position at);
/* Decodes the position record. */
enum kl_rc kl__feed_position_decode(struct kl_slice value, struct kl__feed_position *ret, struct kl_err *err);
/* Reads the position record at a snapshot. Returns KL_E_NOT_FOUND if there has never been a second group. */
enum kl_rc kl__feed_position_at(
    const struct kl_engine *e, struct kl_snapshot *snap, struct kl__feed_position *ret, struct kl_err *err);
/* Encodes the key of a piece of a feed entry into *out, and returns its bytes. */
struct kl_slice kl__feed_key(uint64_t position, uint32_t piece, struct kl_key *out);
/* Returns the commit of a shard's batch. If there is a feed, a commit of metadata gets a new _seq, so that the _seq of
 * a position is later than the creation of all its tables and accounts (cluster/sharding/recopy.c). Writer thread
 * only. */
struct kl_commit kl__feed_commit_of(struct kl_engine *e, struct kl__shard *s);
/* Adds the feed entry for the commits, if they have global operations, to the last batch. Writer thread only. */
enum kl_rc kl__feed_record(struct kl_engine *e, const struct kl_commit *commits, size_t n, struct kl_err *err);

/* Appends a log entry with the batch's operations, which may belong to any shards. `seq` is its highest _seq. */
enum kl_rc kl__entry_from_batch(const struct kl_batch *b, int64_t seq, struct kl_buf *out, struct kl_err *err);
/* Adds the operations of a log entry to the batch, and raises *seq to the entry's highest _seq. */
enum kl_rc kl__entry_to_batch(struct kl_slice entry, struct kl_batch *b, int64_t *seq, struct kl_err *err);

#endif

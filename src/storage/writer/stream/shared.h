/* The copies of shared STREAM tables in Raft groups other than 0 (stream_relay.c). A copy keeps the _seq values of
 * group 0, so it has its own cursor. The leader of group 0 retains its latest relay records for these tables, and a
 * group that has missed one receives all rows again.
 *
 *     records   any number of: kl__relay_kind u8 | body with a length prefix */
#ifndef KL_STORAGE_WRITER_STREAM_SHARED_H
#define KL_STORAGE_WRITER_STREAM_SHARED_H

#include "storage/writer/writer.h"

/* Works like kl_engine_cursor, but also handles the copy of a shared STREAM table. Any thread. */
int64_t kl_engine_table_cursor(struct kl_engine *e, const struct kl_table *t);
/* Returns the _seq of this node's copy, or on the leader of group 0, the _seq that a current copy has reached.
 * e->sharding->changed is signaled when it rises. Any thread. */
int64_t kl__shared_streams_seq(const struct kl_engine *e);
/* Appends the records after `offset` and returns the next offset. If the offset is 0 or no longer available, appends
 * a full copy with a _seq above known_seq instead. Runs on the writer thread of group 0's leader. */
uint64_t kl__shared_streams_read(struct kl_engine *e, uint64_t offset, int64_t known_seq, struct kl_buf *out);
/* Applies such records and relays them to the followers. clock_ns converts their deadlines to the local clock. After an
 * error, the caller must request a full copy. Runs on the writer thread of another group's leader. */
enum kl_rc kl__shared_streams_apply(
    struct kl__writer *w, struct kl_reader records, int64_t clock_ns, struct kl_err *err);

#endif

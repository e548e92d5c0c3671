/* Reads a STREAM partition in chunks, from either end, so that the time under the shard's lock and the memory of a
 * query do not depend on the size of the partition.
 *
 * A cursor returns the rows that existed when it was opened, except those that expire before it reaches them. It
 * resumes by _seq and ignores newer rows. If the writer removes or replaces a row that a cursor has not reached, it
 * gives the cursor a copy. Otherwise a scan would miss a key whose row is replaced during the scan.
 *
 * A cursor may be used on any thread, but only on one at a time. */
#ifndef KL_STORAGE_WRITER_STREAM_CURSOR_H
#define KL_STORAGE_WRITER_STREAM_CURSOR_H

#include "storage/writer/stream/stream.h"

/* Selects the rows with after_seq < _seq <= upto_seq. An upto_seq of 0 means no upper bound. */
struct kl__stream_range {
    int64_t after_seq, upto_seq;
    bool newest_first;
};

/* Opens a cursor over a partition, which need not exist. The caller frees it. */
struct kl__stream_cursor *kl__stream_cursor_new(
    struct kl__streams *s, uint32_t table, struct kl_slice user, struct kl__stream_range range);
/* Closes and frees the cursor. */
void kl__stream_cursor_free(struct kl__stream_cursor *c);
/* Returns the next row, which is valid until the next call, or KL_E_END. Returns KL_E_TOO_LARGE if too many of the
 * unread rows have been removed. */
enum kl_rc kl__stream_cursor_next(
    struct kl__stream_cursor *c, struct kl_slice *ret_bytes, int64_t *ret_seq, struct kl_err *err);
/* Copies a row that is about to be removed to the cursors that still need it. The caller holds the write lock. */
void kl__stream_cursors_retain(struct kl__ring *p, const struct kl__ring_row *r);

#endif

/* Reads and changes the rows of STREAM partitions (stream.c). */
#ifndef KL_STORAGE_WRITER_STREAM_ROWS_H
#define KL_STORAGE_WRITER_STREAM_ROWS_H

#include "storage/writer/writer.h"

/* Creates the empty set of STREAM partitions for a shard. Free it with kl__streams_free. */
struct kl__streams *kl__streams_new(struct kl_engine *e, uint16_t shard);
/* Frees a shard's STREAM partitions. Accepts NULL. */
void kl__streams_free(struct kl__streams *s);
struct kl__stream_row {
    int64_t seq;
    int64_t deadline_ns;
    struct kl_slice bytes;
    struct kl_slice key;    /* encoded primary key; empty when the table has none */
    struct kl_slice author; /* user who wrote the row, in a shared stream; otherwise empty */
};
/* The rows that one statement appends to a STREAM partition. */
struct kl__stream_rows {
    struct kl_table *table;
    struct kl_scope scope;
    const struct kl__stream_row *rows; /* rows to add, all written by the same user */
    size_t n;
    bool has_policy;        /* the author is subject to row-level security policies */
    struct kl_steps *steps; /* the statement's CPU budget, for evaluating the conditions of topic sources */
    const struct kl_session *session;
};
/* Returns KL_E_TOO_LARGE if x->n rows exceed the row limit of a STREAM partition. It does not read x->rows, so a
 * statement can call it before it spends time on the writer thread building them. */
enum kl_rc kl__stream_check_count(const struct kl__streams *s, const struct kl__stream_rows *x, struct kl_err *err);
/* Appends copies of the rows and records the changes. Existing rows with the same keys are replaced, and the oldest
 * rows are evicted to stay within the limits. On error, the partition is unchanged. Writer thread only. */
enum kl_rc kl__stream_append(
    struct kl__streams *s, struct kl__writer *w, const struct kl__stream_rows *x, struct kl_err *err);
/* Finds the unexpired row with the given encoded primary key, or returns false. The row is borrowed until the partition
 * changes. Writer thread only. */
bool kl__stream_find(
    struct kl__streams *s, uint32_t table, struct kl_slice user, struct kl_slice key, struct kl__stream_row *ret);
/* Returns the unexpired rows in _seq order, in an array in the arena. The row bytes are borrowed until the partition
 * changes. Writer thread only; other threads use a cursor (cursor.h). */
enum kl_rc kl__stream_read(struct kl__streams *s, uint32_t table, struct kl_slice user, struct kl_arena *arena,
    struct kl__stream_row **ret, size_t *ret_n, struct kl_err *err);
/* Removes the row with the given _seq, if it exists. Writer thread only. */
void kl__stream_remove(struct kl__streams *s, uint32_t table, struct kl_slice user, int64_t seq);
/* Removes all rows of a large partition in one step, and notifies the listener with one summary change
 * (KL_CHANGE_MANY). Returns the number of live rows. Returns 0 and does nothing if the partition is small, or if the
 * followers need a record for each row. The table and the user are borrowed until kl__writer_flush. Writer thread
 * only. */
size_t kl__stream_clear(struct kl__streams *s, struct kl__writer *w, struct kl_table *t, struct kl_slice user);
/* Returns the highest _seq that may have been removed from the partition. Any thread. */
int64_t kl__stream_gc_horizon(struct kl__streams *s, uint32_t table, struct kl_slice user);
/* Removes expired rows. Returns the next deadline (monotonic ns), or INT64_MAX. Writer thread only. */
int64_t kl__streams_expire(struct kl__writer *w, int64_t now_ns);
/* Removes all partitions of a table from the shard, without recording changes. Writer thread only. */
void kl__streams_drop_table(struct kl__streams *s, uint32_t table);
/* Removes all partitions of a user from the shard, and relays the removal to followers. Writer thread only. */
void kl__streams_drop_user(struct kl__streams *s, struct kl_slice user);
/* Removes the rows that a user wrote to shared streams, and records the deletions. Writer thread only. */
void kl__streams_drop_author(struct kl__streams *s, struct kl__writer *w, struct kl_slice user);
/* Returns true if the table has any STREAM partition in this shard. Any thread. */
bool kl__streams_any(struct kl__streams *s, uint32_t table);

#endif

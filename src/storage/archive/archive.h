/* Moves or removes rows from the hot store: flushes, compaction, cleanup of dropped tables, and tombstone retention. */
#ifndef KL_STORAGE_ARCHIVE_ARCHIVE_H
#define KL_STORAGE_ARCHIVE_ARCHIVE_H

#include "storage/jobs/jobs.h"

extern const struct kl__job_kind kl__cleanup_kind; /* job that removes the rows of a dropped table */
extern const struct kl__job_kind kl__flush_kind;   /* job that archives a table's rows to its storage */
extern const struct kl__job_kind kl__compact_kind; /* job that merges a table's segments */

/* ---- rows of dropped tables (cleanup.c) ---- */
/* Adds to the metadata batch a cleanup record, which marks the data of a table or index for removal. Call it in the
 * commit that drops the object. */
void kl__cleanup_record(struct kl_batch *b, uint32_t table);
/* Adds the deletion of a table's or index's cleanup record to the batch. */
void kl__cleanup_unrecord(struct kl_batch *b, uint32_t table);
/* Queues the cleanup job for a dropped table or index. `t` is the last definition of that table, or of the index's
 * table. If it is NULL, the job searches the keys of all users. */
void kl__cleanup_start(struct kl_engine *e, uint32_t table, const struct kl_table *t);
/* Writes the id of the cleanup job for a table or index to `out`. */
void kl__cleanup_job_id(uint32_t table, char out[KL__JOB_ID_BYTES]);
/* Queues a cleanup job for each cleanup record in the snapshot. */
enum kl_rc kl__cleanup_resume(struct kl_engine *e, struct kl_snapshot *snap, struct kl_err *err);

/* ---- retention of tombstones (retention.c) ---- */
/* Loads from the store each table's garbage-collection horizon, the _seq at or below which tombstones may have been
 * removed. */
enum kl_rc kl__retention_load(struct kl_engine *e, struct kl_err *err);
/* Sets a table's garbage-collection horizon from a record that was loaded from the store or replicated from the leader.
 * Horizons never decrease. Returns KL_E_CORRUPT if the record is malformed. */
enum kl_rc kl__gc_horizon_read(struct kl_engine *e, struct kl_slice key, struct kl_slice value, struct kl_err *err);
/* Frees the in-memory garbage-collection horizons of all tables. */
void kl__retention_free(struct kl_engine *e);
/* Raises each table's horizon to the start of its retention period. Runs on the background thread. */
void kl__retention_advance(struct kl_engine *e);
/* Raises the table's horizon if it does not cover the expired tombstone `seq`. Call it before that is removed, or a
 * resuming subscriber would miss the deletion. May wait for a commit. */
enum kl_rc kl__retention_cover(struct kl_engine *e, const struct kl_table *t, int64_t seq, struct kl_err *err);
/* Returns the table's garbage-collection horizon. Tombstones at or below this _seq may have been removed. */
int64_t kl__gc_horizon(struct kl_engine *e, uint32_t table);
/* Returns the _seq at or below which the table's tombstones have outlived their retention period. */
int64_t kl__gc_swept(struct kl_engine *e, uint32_t table);
/* Raises the table's garbage-collection horizon to `seq`, and adds its record to the batch. Must be called on the
 * metadata writer. */
void kl__gc_horizon_raise(struct kl_engine *e, struct kl_batch *b, uint32_t table, int64_t seq);

/* ---- automatic flushes (flush_policy.c) ---- */
/* Appends the table's options as a JSON object, including its effective flush policy. */
void kl__table_options_json(const struct kl_engine *e, const struct kl_table *t, struct kl_buf *out);
/* Starts a flush job for each table that is due. Runs on the background thread. */
void kl__flush_check(struct kl_engine *e);
/* Sets *ret_upto to the _seq up to which the flush policy archives the partition now, or to 0 if it is not due. */
enum kl_rc kl__flush_due(
    struct kl_engine *e, struct kl_table *t, const struct kl_scope *scope, int64_t *ret_upto, struct kl_err *err);
/* Calls `visit` for each partition of the table that the last kl__flush_check found due. Any thread. */
enum kl_rc kl__flush_each_due(struct kl_engine *e, uint32_t table,
    enum kl_rc (*visit)(void *ctx, const struct kl_scope *scope, struct kl_err *err), void *ctx, struct kl_err *err);
/* Creates the state of the flush checks. */
void kl__flush_policy_init(struct kl_engine *e);
/* Frees the state of the flush checks. */
void kl__flush_policy_free(struct kl_engine *e);

/* ---- marker files in storage directories (storage_marks.c) ---- */
/* Creates the marker file, whose absence reveals an unmounted disk, for each filesystem storage that has never had one,
 * if its directory can be verified as the right one. Waits for a commit, so it must not run on an event loop or a
 * writer thread. */
void kl__storages_mark(struct kl_engine *e);

#endif

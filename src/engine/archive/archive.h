/* Rows leave the hot store: flushes, compaction, clean-up of dropped tables, retention of tombstones. */
#ifndef KL_ENGINE_ARCHIVE_ARCHIVE_H
#define KL_ENGINE_ARCHIVE_ARCHIVE_H

#include "engine/jobs/jobs.h"

extern const struct kl__job_kind kl__cleanup_kind; /* removes the rows of a dropped table */
extern const struct kl__job_kind kl__flush_kind;   /* moves a table's rows to its storage */
extern const struct kl__job_kind kl__compact_kind; /* merges what is there */

/* ---- rows of dropped tables (cleanup.c) ---- */
/* Puts the order to remove the table's rows into the metadata batch, in the commit that drops it. */
void kl__cleanup_record(struct kl_batch *b, uint32_t table);
void kl__cleanup_unrecord(struct kl_batch *b, uint32_t table); /* withdraws it */
/* before: a catalog that still knows it, or NULL. */
void kl__cleanup_start(struct kl_engine *e, uint32_t table, const struct kl_cat *before);
void kl__cleanup_job_id(uint32_t table, char out[KL__JOB_ID_BYTES]);
enum kl_rc kl__cleanup_resume(struct kl_engine *e, struct kl_snapshot *snap, struct kl_err *err);

/* ---- retention of tombstones (retention.c) ---- */
enum kl_rc kl__retention_load(struct kl_engine *e, struct kl_err *err);
/* A horizon as a record has it, now or from another server. Horizons only rise. */
enum kl_rc kl__gc_horizon_read(struct kl_engine *e, struct kl_slice key, struct kl_slice value, struct kl_err *err);
void kl__retention_free(struct kl_engine *e);
/* Removes tombstones that are old enough. On the background thread. */
void kl__retention_sweep(struct kl_engine *e);
int64_t kl__gc_horizon(struct kl_engine *e, uint32_t table); /* tombstones at or below it may be gone */
int64_t kl__gc_swept(struct kl_engine *e, uint32_t table);   /* at or below it their time is over */
/* Raises the table's garbage-collection horizon to `seq`, with the change in whose batch it is. On the metadata
 * writer. */
void kl__gc_horizon_raise(struct kl_engine *e, struct kl_batch *b, uint32_t table, int64_t seq);

/* ---- automatic flushes (flush_policy.c) ---- */
/* The table's options as a JSON object, with the policy that holds for it. */
void kl__table_options_json(const struct kl_engine *e, const struct kl_table *t, struct kl_buf *out);
/* Starts a flush of each table that is due. On the background thread. */
void kl__flush_look(struct kl_engine *e);
/* Whether a partition's FLUSH_POLICY says that it should be flushed now. */
enum kl_rc kl__flush_due(
    struct kl_engine *e, struct kl_table *t, const struct kl_scope *scope, bool *ret, struct kl_err *err);
void kl__flush_policy_free(struct kl_engine *e);

#endif

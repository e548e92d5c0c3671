/* Internal declarations shared by the files in this directory. */
#ifndef KL_STORAGE_HISTORY_INTERNAL_H
#define KL_STORAGE_HISTORY_INTERNAL_H

#include "storage/history/format.h"

/* ---- reader.c ---- */
/* Positions h->records at the first change record with an id of at least `from`, even if it has expired, and sets
 * *ret_id. Returns KL_E_NOT_FOUND if there is none. */
enum kl_rc kl__record_from(struct kl__history_reader *h, int64_t from, int64_t *ret_id, struct kl_err *err);
/* Positions h->records at the last change record with an id below `id`, even if it has expired, and sets *ret_id.
 * Returns KL_E_NOT_FOUND if there is none. */
enum kl_rc kl__record_before(struct kl__history_reader *h, int64_t id, int64_t *ret_id, struct kl_err *err);

/* ---- by_user.c ---- */
/* Adds a new change record of the shared scope to the index of changes by user, if the data format supports that index.
 * Runs on the writer thread. */
void kl__by_user_add(struct kl__writer *w, struct kl_batch *b, const struct kl__change_record *c);
/* Reads the change id from which the index of changes by user is complete. Sets *ret_id to INT64_MAX if no part is
 * known to be complete. */
enum kl_rc kl__indexed_from(struct kl_engine *e, struct kl_snapshot *snap, int64_t *ret_id, struct kl_err *err);
/* Adds the older change records that the index of changes by user lacks, in short commits. Waits for the writer
 * thread. */
enum kl_rc kl__by_user_backfill(struct kl_engine *e, struct kl_err *err);

/* ---- start.c ---- */
/* Returns the timestamp for a commit that changes the shard: the current time, raised if necessary to exceed all
 * earlier commit times. Runs on the shard's writer thread. */
int64_t kl__history_time(struct kl_engine *e, struct kl__shard *s);
/* Makes the table's history start at the current commit. Runs on writer thread 0. */
void kl__history_start_now(struct kl_engine *e, uint32_t table);
/* Records that the current commit rewrites all rows of the table. Runs on writer thread 0. */
void kl__history_rewritten_now(struct kl_engine *e, uint32_t table);
/* Adds the start time of a table's history to the batch. */
void kl__history_put_start(struct kl_batch *b, uint32_t table, int64_t start_us);
/* Decodes a stored start or rewrite time. Returns KL_E_CORRUPT if the value is too short. */
enum kl_rc kl__history_start_decode(struct kl_slice value, int64_t *ret_us, struct kl_err *err);
/* Adds to the batch the time from which one partition's restored history is complete. It is stored under the key of a
 * hold for the unused file id 0, so that it is backed up, dropped and erased with the partition's history:
 *
 *   scope | KL_HISTORY_ID u32 | table u32 | 0 i64 | 0 i64   -> i64 le time */
void kl__history_put_partition_start(
    struct kl_batch *b, const struct kl_scope *scope, uint32_t table, int64_t start_us);
/* Sets *ret_us to that time, or to 0 if the partition has none. If `snap` is NULL, reads the latest state. */
enum kl_rc kl__history_partition_start(struct kl_engine *e, struct kl_snapshot *snap, const struct kl_scope *scope,
    uint32_t table, int64_t *ret_us, struct kl_err *err);

/* ---- files.c ---- */
/* Adds a record that prevents deletion (a hold) for each file that the old row of `before` references. `seq` identifies
 * the history entry that contains that row. */
void kl__history_hold_files(struct kl_batch *b, const struct kl_scope *scope, const struct kl_change *before,
    int64_t seq, struct kl_arena *scratch);

/* Advances the start of every table's history in group 0, so that other groups can remove expired entries. */
void kl__history_raise_starts(struct kl_engine *e);

#endif

/* The schedule on which expired values leave the files, and the requests to scrub the hot store (purge/scrub.c).
 *
 * A table's PURGE_WITHIN has seven *steps*, which are days by default. Time is divided into *cycles* of five steps,
 * which are aligned to 1970, so that all partitions and tables with the same option share them:
 *
 *   a value expires | its cycle ends: segments and indexes are rewritten | a step later: the store is scrubbed, and
 *                                                                          external storages lose the replaced files
 *
 * The seventh step is for the work itself. A request belongs to one Raft group, and covers what was removed before it:
 *
 *   KL_META_SCRUB u8 | time in seconds i64 be   -> empty: a scrub must begin at that time
 *   KL_META_SCRUB u8                            -> time i64 le of the oldest request that the unfinished scrub serves
 *
 * A commit of another shard writes a key of the due list instead, which becomes a request when it is due. */
#ifndef KL_STORAGE_WRITER_SCRUBS_H
#define KL_STORAGE_WRITER_SCRUBS_H

#include "storage/writer/due/due.h"

#define KL__CYCLE_STEPS 5

/* Returns the length of a step. This and the following functions accept NULL for a table with the default options. */
int64_t kl__purge_step_s(const struct kl_table *t);
/* Returns the end of the cycle that contains a time. */
int64_t kl__purge_cycle_s(const struct kl_table *t, int64_t at_s);
/* Returns the time at which the tombstone and the history of a version expire if it is removed at removed_s. */
int64_t kl__value_expiry_s(const struct kl_table *t, int64_t removed_s);
/* Returns the time of the scrub for a value that expires at expiry_s. */
int64_t kl__scrub_time_s(const struct kl_table *t, int64_t expiry_s);
/* Returns the time at which the due list removes a hot tombstone. */
int64_t kl__tombstone_expiry_s(const struct kl_table *t, int64_t deleted_ms);

/* Returns true if an earlier version of the table has a column that the current one lacks. */
bool kl__has_dropped_columns(const struct kl_table *t);
/* Returns true if a deletion removes records that may have copies of values, and have a retention period of their own:
 * topic messages, history, stored responses, calls or durable streams. */
bool kl__removes_retained_copy(const struct kl_op *op);
/* Returns the time of the scrub for the data that a deletion removes now. */
int64_t kl__scrub_time_of_op(const struct kl_cat *cat, const struct kl_op *op, int64_t now_s);
/* Returns the key of the due list that requests a scrub at a time. An earlier key never replaces it. */
struct kl__due_key kl__scrub_due_key(uint16_t shard, int64_t at_s);

/* Adds a request to the metadata shard's batch. */
void kl__scrub_put(struct kl_batch *batch, int64_t at_s);
/* Commits a request, unless an earlier one is pending. Waits for the commit. */
enum kl_rc kl__scrub_request(struct kl_engine *e, int64_t at_s, struct kl_err *err);
/* Adds a request to a feed entry that removes SHARED data from this group's copy. */
void kl__scrub_on_feed_entry(struct kl_engine *e, struct kl_batch *entry);

/* The times of the oldest requests. They are INT64_MAX if there is none. */
struct kl__scrub_requests {
    int64_t claimed_s, pending_s;
};
/* Reads the requests. Any thread that may read the store. */
enum kl_rc kl__scrub_requests(struct kl_engine *e, struct kl__scrub_requests *ret, struct kl_err *err);
/* Waits in group 0 until the feed entries up to a position, which all groups must have applied, are deleted. Returns
 * KL_E_TIMEOUT after 30 seconds. */
enum kl_rc kl__wait_for_feed_trim(struct kl_engine *e, uint64_t position, const _Atomic bool *stop, struct kl_err *err);
/* Has group 0 delete the feed entries that it retains, which have copies of SHARED rows, and waits for that. If another
 * group still needs them, schedules a further scrub instead, and returns KL_E_UNCHANGED. */
enum kl_rc kl__scrub_trim_feed(struct kl_engine *e, const _Atomic bool *stop, struct kl_err *err);
/* Assigns all pending requests to the scrub that is about to begin. Waits for the commit. */
enum kl_rc kl__scrub_claim(struct kl_engine *e, struct kl_err *err);
/* Deletes the claimed requests. Waits for the commit. */
enum kl_rc kl__scrub_finish(struct kl_engine *e, struct kl_err *err);
/* Commits an entry without data, because a Raft log always keeps its last entry. Waits for the commit. */
enum kl_rc kl__commit_filler(struct kl_engine *e, struct kl_err *err);

#endif

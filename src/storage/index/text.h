/* Text and GIN indexes, which map each word or term to the rows of a partition that contain it. */
#ifndef KL_STORAGE_INDEX_TEXT_H
#define KL_STORAGE_INDEX_TEXT_H

#include "storage/scan/scan_search.h"

struct kl_access_search;

struct kl__text_indexing; /* an engine's set of text indexes to which background tasks are currently adding rows */
/* Creates an engine's text indexing state. Free it with kl__text_indexing_free. */
struct kl__text_indexing *kl__text_indexing_new(void);
/* Frees the text indexing state after the query pool has stopped. Accepts NULL. */
void kl__text_indexing_free(struct kl__text_indexing *x);
/* Handles a follower's request to add unindexed rows to a text index, which it sends when a search finds many such
 * rows. */
extern const struct kl_peer_source kl__text_extend_requests;

/* Indexes the rows of one partition on the calling thread, which waits for the writer. A partition with few rows gets
 * no entries. `until` may be NULL. Sets no message for KL_E_SHUTTING_DOWN. */
enum kl_rc kl__text_build(struct kl_engine *e, struct kl_table *t, const struct kl_index *ix,
    const struct kl_scope *scope, const struct kl_deadline *until, struct kl_err *err);

/* Removes the postings of deleted rows from a partition's index, and the words that have no other posting. The
 * index stays usable meanwhile. Reads no archived file if the table has a primary key. Blocks, and is paced. */
enum kl_rc kl__text_prune(struct kl_engine *e, struct kl_table *t, const struct kl_scope *scope, uint32_t index,
    const struct kl_deadline *until, struct kl_err *err);

struct kl__text_lag {
    uint64_t rows;   /* approximate, because it includes deleted rows, and all rows of a partly indexed segment */
    bool is_partial; /* counting has stopped at a limit */
};
/* Counts the unindexed rows of this node's partitions, except for those of partitions that have only a few. The work is
 * limited, but too long for an event loop. `until` may be NULL. */
enum kl_rc kl__text_measure_lag(struct kl_engine *e, struct kl_table *t, const struct kl_index *ix,
    const struct kl_deadline *until, struct kl__text_lag *ret, struct kl_err *err);

/* Finds the candidate rows of scan->table for a text search: the _seq values that the index lists, in ascending order,
 * plus all rows after ret->upto, which are not indexed yet. Requires scan->snap or scan->batch. If many rows are not
 * indexed, schedules an extension of the index in the query pool. Returns KL_E_NOT_FOUND if the index cannot help
 * because the query requires no word, and KL_E_STALE_PLAN if the index has been dropped. */
enum kl_rc kl__text_find(struct kl_engine *e, const struct kl_scan *scan, const struct kl_access_search *search,
    struct kl_eval *ev, struct kl__found *ret, struct kl_err *err);
/* Opens a source over the rows that kl__text_find returns for path->search, or over all rows if the index cannot help.
 * The search may also be the alternative of a path, which is read if it is cheaper. The caller closes the source. */
enum kl_rc kl__text_open(struct kl_engine *e, const struct kl_scan *scan, const struct kl_access_path *path,
    struct kl_eval *ev, struct kl_source **ret, struct kl_err *err);

#endif

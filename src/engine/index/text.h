/* Text indexes: which rows of a partition have which words. */
#ifndef KL_ENGINE_INDEX_TEXT_H
#define KL_ENGINE_INDEX_TEXT_H

#include "engine/scan/scan.h"
#include "text/text.h"

struct kl__text_indexing; /* of an engine: the partitions whose indexes are being extended */
struct kl__text_indexing *kl__text_indexing_new(void);
void kl__text_indexing_free(struct kl__text_indexing *x); /* accepts NULL; the pool has stopped */
extern const struct kl_peer_source kl__text_notes; /* a search at a server that does not lead has met many new rows */

/* Rows of scan->table that may answer a search, by its index: those that it names, rising, and all that it does not
 * know yet. scan->snap is needed. When there are many of the latter, the index is extended in the pool.
 * KL_E_NOT_FOUND: the index cannot tell, since the query asks for no word. KL_E_STALE_PLAN: the index is gone. */
enum kl_rc kl__text_find(struct kl_engine *e, const struct kl_scan *scan, const struct kl_access_search *search,
    struct kl_eval *ev, struct kl__found *ret, struct kl_err *err);
/* The same rows as a source, for path->search. */
enum kl_rc kl__text_open(struct kl_engine *e, const struct kl_scan *scan, const struct kl_access_path *path,
    struct kl_eval *ev, struct kl_source **ret, struct kl_err *err);

#endif

/* Entries of the primary key or of an index of one partition, in order, at the moment of a scan. They come from memory
 * when the index is cached (cache/index_cache.c), else from the store or through the scan's batch.
 *
 * A key here is the encoded columns alone (kl_pk_encode, kl_index_encode): no scope before them, no _seq behind.
 * Entries with equal keys come in the order of _seq. One thread. */
#ifndef KL_ENGINE_SCAN_CURSOR_H
#define KL_ENGINE_SCAN_CURSOR_H

#include "engine/cache/index_cache.h"
#include "engine/scan/scan.h"

/* One key or index, open for any number of cursors and look-ups. */
struct kl__entries;
/* index: its id, 0 for the primary key. The scan has a view, a snapshot or a batch, which outlives the result; the scan
 * itself need not. Whether the index is still there is the caller's to ask afterwards (kl__index_still_ready). */
struct kl__entries *kl__entries_open(struct kl_engine *e, const struct kl_scan *scan, uint32_t index);
void kl__entries_close(struct kl__entries *x); /* accepts NULL */
bool kl__entries_in_memory(const struct kl__entries *x);
/* Live entries in the range, or `most` if there are more. In memory it costs a step for each page of entries; in the
 * store they are read, so that `most` should be small unless the count is the answer. KL_E_COSTLY as
 * kl__cursor_next. */
enum kl_rc kl__entries_count(
    struct kl__entries *x, struct kl__key_range range, uint64_t most, uint64_t *ret, struct kl_err *err);

/* The entry with exactly this key, of the primary key or a unique index. The key has no NULL.
 * KL_E_NOT_FOUND. */
enum kl_rc kl__entries_find(struct kl__entries *x, struct kl_slice key, struct kl__entry *ret, struct kl_err *err);

/* A walk over a range. It reads ahead, a few entries at first and then more and more. Zeroed at first; it holds no
 * iterator of its own, so thousands may be open for a merge. */
struct kl__cursor {
    struct kl__entries *entries;
    struct kl__key_range range;
    bool backward, ended;
    struct kl__entry *ahead; /* ahead[i] .. ahead[n - 1] come next */
    size_t i, n, cap;
    size_t want;          /* entries of the next stretch; 0: none was read yet */
    struct kl_buf keys;   /* the store: keys of `ahead`, whole */
    struct kl_buf resume; /* the store: the whole key at which the last stretch ended */
    struct kl_buf span;   /* the store, backward: how far below `resume` the next stretch is guessed to begin */
};
/* Before the first entry of the range in that direction; reads nothing yet. Any number of times, without allocating
 * again. The bytes of the range stay until the next seek. */
void kl__cursor_seek(struct kl__cursor *c, struct kl__entries *x, struct kl__key_range range, bool backward);
enum kl_rc kl__cursor_refill(struct kl__cursor *c, struct kl_err *err); /* for kl__cursor_next */
/* *ret and its key stay until the next call for this cursor. KL_E_END. KL_E_COSTLY: too many deleted entries lie in the
 * way for a loop or a writer. */
static inline enum kl_rc kl__cursor_next(struct kl__cursor *c, const struct kl__entry **ret, struct kl_err *err) {
    KL_TRY(c->i < c->n ? KL_OK : kl__cursor_refill(c, err));
    *ret = &c->ahead[c->i++];
    return KL_OK;
}
void kl__cursor_deinit(struct kl__cursor *c);

#endif

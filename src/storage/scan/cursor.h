/* Ordered cursors over the entries of one partition's primary key or index, as of a scan's snapshot. Entries come from
 * memory if the index is cached (cache/index_cache.c). Otherwise they come from the store, or through the scan's write
 * batch.
 *
 * In this interface a key consists of the encoded columns only (kl_pk_encode, kl_index_encode), without the scope
 * prefix and the _seq suffix. Entries with equal keys are ordered by _seq. These objects are not thread-safe. */
#ifndef KL_STORAGE_SCAN_CURSOR_H
#define KL_STORAGE_SCAN_CURSOR_H

#include "storage/cache/index_cache.h"
#include "storage/scan/scan.h"

/* An open primary key or index, which any number of cursors and lookups can share. */
struct kl__entries;
/* Opens the index with the id `index`, or the primary key if the id is 0. The scan must have a snapshot or a write
 * batch that outlives the result; the scan itself need not outlive it. Afterwards, the caller must check that the index
 * has not been dropped (kl__index_still_ready). */
struct kl__entries *kl__entries_open(struct kl_engine *e, const struct kl_scan *scan, uint32_t index);
void kl__entries_close(struct kl__entries *x); /* Closes and frees the open index. Accepts NULL. */
/* Returns true if the entries are read from the index cache instead of the store. */
bool kl__entries_in_memory(const struct kl__entries *x);
/* Counts the live entries in the range, up to `max`. A cached index is counted page by page. In the store every entry
 * must be read, so `max` should be small unless the count is the query's result. Returns KL_E_NEEDS_POOL in the same
 * case as kl__cursor_next. */
enum kl_rc kl__entries_count(
    struct kl__entries *x, struct kl__key_range range, uint64_t max, uint64_t *ret, struct kl_err *err);

/* Looks up the entry with exactly this key in the primary key or a unique index. The key must not contain NULL. Returns
 * KL_E_NOT_FOUND if there is no such entry. */
enum kl_rc kl__entries_find(struct kl__entries *x, struct kl_slice key, struct kl__entry *ret, struct kl_err *err);

/* A cursor over a key range; zero-initialize it before use. It reads ahead, starting with a few entries and reading
 * more with each refill. A cursor has no store iterator of its own, so a merge can keep thousands of them open. */
struct kl__cursor {
    struct kl__entries *entries;
    struct kl__key_range range;
    bool backward, ended;
    struct kl__entry *ahead; /* read-ahead buffer; ahead[i] to ahead[n - 1] have not been returned yet */
    size_t i, n, cap;
    size_t readahead;     /* target number of entries per refill; 0 before the first refill */
    struct kl_buf keys;   /* store reads only: the key bytes that the entries in `ahead` point to */
    struct kl_buf resume; /* store reads only: the full key at which the last refill stopped */
    /* backward store reads only: estimated key distance from `resume` down to the start of the next refill */
    struct kl_buf span;
};
/* Positions the cursor before the first entry of the range in the given direction, without reading anything. May be
 * called repeatedly, and reuses the cursor's buffers. The range's bytes must stay valid until the next seek. */
void kl__cursor_seek(struct kl__cursor *c, struct kl__entries *x, struct kl__key_range range, bool backward);
/* Refills the read-ahead buffer. Only kl__cursor_next calls this. */
enum kl_rc kl__cursor_refill(struct kl__cursor *c, struct kl_err *err);
/* Returns the next entry in *ret, or KL_E_END. The entry and its key are valid until the next call on this cursor.
 * Returns KL_E_NEEDS_POOL if an event loop or writer thread would have to skip too many deleted entries. */
static inline enum kl_rc kl__cursor_next(struct kl__cursor *c, const struct kl__entry **ret, struct kl_err *err) {
    if (c->i >= c->n) {
        KL_TRY(kl__cursor_refill(c, err));
    }
    *ret = &c->ahead[c->i++];
    return KL_OK;
}

/* Frees the cursor's buffers and zeroes the cursor. */
void kl__cursor_deinit(struct kl__cursor *c);

#endif

/* Counts and iterates over the key ranges of an access path (path_entries.h).
 *
 * Normally one cursor reads the ranges in sequence. A merged path has one cursor per range and a heap of their next
 * entries, so that returning the first 20 rows of 50 ranges consumes only 70 entries. */
#include "storage/scan/path_entries.h"
#include "base/budget.h"
#include "sql/plan/skip.h"
#include "storage/scan/scan_internal.h"

#include <stdlib.h>

#define SAMPLE 32 /* approximate number of ranges that are sampled for an estimate */
/* memory that a row source may use without being charged to the user's memory budget */
#define UNCHARGED_BYTES ((size_t)256 << 10)
#define CURSOR_BYTES 512 /* estimated memory per range in a merge */

/* ---- sort order ---- */

bool kl__comes_before(const struct kl_access_path *p, const struct kl__entry *a, const struct kl__entry *b) {
    int c = kl_slice_cmp(a->key, b->key);
    /* Exactly one of the two values is NULL, and the query sorts NULLs at the opposite end from the index. */
    if (p->nulls_moved && a->key.ptr[0] != b->key.ptr[0]) {
        c = -c;
    }
    c = c != 0 ? c : (a->seq > b->seq) - (a->seq < b->seq);
    return p->backward ? c > 0 : c < 0;
}

void kl__heap_sift(struct kl__heap *h, const struct kl_access_path *p, size_t i) {
    for (size_t child; (child = 2 * i + 1) < h->n; i = child) {
        child += child + 1 < h->n && kl__comes_before(p, &h->list[child + 1].entry, &h->list[child].entry);
        if (!kl__comes_before(p, &h->list[child].entry, &h->list[i].entry)) {
            return;
        }
        struct kl__heap_item parent = h->list[i];
        h->list[i] = h->list[child];
        h->list[child] = parent;
    }
}

void kl__heap_build(struct kl__heap *h, const struct kl_access_path *p) {
    for (size_t i = h->n / 2; i-- > 0;) {
        kl__heap_sift(h, p, i);
    }
}

/* ---- opening ---- */

/* An index's entries are deleted only after the index is removed from the catalog. If the index is still in the catalog
 * after the snapshot was taken, the snapshot therefore contains all of its entries. */
enum kl_rc kl__index_still_ready(struct kl_engine *e, uint32_t table, uint32_t index) {
    struct kl_cat *cat = kl_catalog_acquire(e->options.catalog);
    const struct kl_table *t = kl_cat_table_by_id(cat, table);
    const struct kl_index *ix = t ? kl_table_index(t, index) : NULL;
    bool ready = ix && ix->state == KL_INDEX_READY;
    kl_cat_release(cat);
    return ready ? KL_OK : KL_E_STALE_PLAN;
}

static struct kl__entries *entries_of(const struct kl__path_entries *x, uint32_t index) {
    for (size_t i = 0; i < x->n_open; i++) {
        if (x->open[i].id == index) {
            return x->open[i].entries;
        }
    }
    return NULL;
}

static enum kl_rc open_index(struct kl__path_entries *x, uint32_t id) {
    if (entries_of(x, id) != NULL) {
        return KL_OK;
    }
    struct kl__entries *entries = kl__entries_open(x->engine, x->scan, id);
    if (id != 0 && !x->plan_checked && kl__index_still_ready(x->engine, x->scan->table->id, id) != KL_OK) {
        kl__entries_close(entries);
        return KL_E_STALE_PLAN;
    }
    KL_GROW(x->open, x->open_cap, x->n_open + 1);
    x->open[x->n_open++] = (struct kl__open_index){id, entries};
    return KL_OK;
}

enum kl_rc kl__path_entries_begin(struct kl__path_entries *x, struct kl_eval *ev, struct kl_err *err) {
    x->backward = x->path->backward;
    x->started = false;
    x->at = 0;
    if (kl_access_skips(x->path)) {
        KL_TRY(open_index(x, x->path->index_id));
    }
    KL_TRY(kl__key_ranges(x, ev, err));
    for (size_t i = 0; i < x->n_ranges; i++) {
        KL_TRY(open_index(x, x->ranges[i].index));
    }
    return KL_OK;
}

bool kl__path_entries_charge(struct kl__path_entries *x, size_t more) {
    bool merges = x->path->n_merged > 0 && !x->unmerged;
    size_t bytes = more + x->n_ranges * (sizeof(*x->ranges) + (merges ? CURSOR_BYTES : 0));
    struct kl_charge *charge = x->scan->arena != NULL ? x->scan->arena->charge : NULL;
    if (charge == NULL || bytes <= KL_MAX(x->charged, UNCHARGED_BYTES)) {
        return true;
    }
    size_t refused = charge->refused;
    if (!kl_charge_add(charge, 2 * bytes - x->charged)) {
        /* exceeding the memory budget is not an error yet, because the statement may have a fallback */
        charge->refused = refused;
        return false;
    }
    kl_charge_sub(charge, bytes);
    x->charged = bytes;
    return true;
}

void kl__path_entries_deinit(struct kl__path_entries *x) {
    if (x->charged > 0) {
        kl_charge_sub(x->scan->arena->charge, x->charged);
    }
    for (size_t i = 0; i < x->merged_cap; i++) {
        kl__cursor_deinit(&x->merged[i]);
    }
    kl__cursor_deinit(&x->cursor);
    for (size_t i = 0; i < x->n_open; i++) {
        kl__entries_close(x->open[i].entries);
    }
    free(x->merged);
    free(x->heap.list);
    free(x->open);
    free(x->ranges);
}

bool kl__path_entries_in_memory(const struct kl__path_entries *x) {
    bool all = x->n_open > 0;
    for (size_t i = 0; all && i < x->n_open; i++) {
        all = kl__entries_in_memory(x->open[i].entries);
    }
    return all;
}

/* Checks the event loop's limit and the deadline before range number n is read. An IN list can have thousands of
 * values, each of which costs a seek even if it matches nothing. */
static enum kl_rc check_ranges(const struct kl__path_entries *x, size_t n, struct kl_err *err) {
    if (n > kl__limits(x->scan->thread)->max_entries) {
        return KL_E_NEEDS_POOL;
    }
    return n % 256 == 255 && x->scan->until != NULL ? kl_deadline_check(x->scan->until, err) : KL_OK;
}

/* Counts the entries in one of every `stride` ranges and scales the result by `stride`, up to `max`. */
static enum kl_rc count_ranges(
    struct kl__path_entries *x, size_t stride, uint64_t max, uint64_t *ret, struct kl_err *err) {
    *ret = 0;
    for (size_t i = stride / 2; i < x->n_ranges && *ret < max; i += stride) {
        uint64_t n;
        KL_TRY(check_ranges(x, i / stride, err));
        KL_TRY(kl__entries_count(entries_of(x, x->ranges[i].index), x->ranges[i].keys, max - *ret, &n, err));
        *ret += KL_MIN(n * stride, max - *ret);
    }
    return KL_OK;
}

enum kl_rc kl__path_entries_count(struct kl__path_entries *x, uint64_t max, uint64_t *ret, struct kl_err *err) {
    return count_ranges(x, 1, max, ret, err);
}

enum kl_rc kl__path_entries_estimate(struct kl__path_entries *x, uint64_t max, uint64_t *ret, struct kl_err *err) {
    return count_ranges(x, x->n_ranges / SAMPLE + 1, max, ret, err);
}

/* ---- iteration ---- */

static enum kl_rc read_entry(
    struct kl__cursor *c, const struct kl__path_range *r, struct kl__entry *ret, struct kl_err *err) {
    const struct kl__entry *entry;
    KL_TRY(kl__cursor_next(c, &entry, err));
    *ret = *entry;
    ret->key = kl_slice_from(entry->key, KL_MIN(r->prefix, entry->key.len));
    return KL_OK;
}

/* Opens a cursor for each range and builds the heap from their first entries. */
static enum kl_rc start_merging(struct kl__path_entries *x, struct kl_err *err) {
    if (x->merged_cap < x->n_ranges) {
        for (size_t i = 0; i < x->merged_cap; i++) {
            kl__cursor_deinit(&x->merged[i]);
        }
        free(x->merged);
        x->merged = kl_xcalloc(x->n_ranges, sizeof(*x->merged));
        x->merged_cap = x->n_ranges;
    }
    KL_GROW(x->heap.list, x->heap.cap, x->n_ranges);
    x->heap.n = 0;
    for (size_t i = 0; i < x->n_ranges; i++) {
        struct kl__heap_item *next = &x->heap.list[x->heap.n];
        KL_TRY(check_ranges(x, i, err));
        kl__cursor_seek(&x->merged[i], entries_of(x, x->ranges[i].index), x->ranges[i].keys, x->backward);
        next->range = i;
        enum kl_rc rc = read_entry(&x->merged[i], &x->ranges[i], &next->entry, err);
        if (rc != KL_OK && rc != KL_E_END) {
            return rc;
        }
        x->heap.n += rc == KL_OK;
    }
    kl__heap_build(&x->heap, x->path);
    return KL_OK;
}

/* Reads the next entry of the merged ranges into x->last. Returns KL_E_END after the last entry. */
static enum kl_rc next_merged(struct kl__path_entries *x, struct kl_err *err) {
    if (!x->started) {
        x->started = true;
        KL_TRY(start_merging(x, err));
    } else if (x->heap.n > 0) {
        struct kl__heap_item *top = x->heap.list;
        enum kl_rc rc = read_entry(&x->merged[top->range], &x->ranges[top->range], &top->entry, err);
        if (rc != KL_OK && rc != KL_E_END) {
            return rc;
        }
        *top = rc == KL_E_END ? x->heap.list[--x->heap.n] : *top;
        kl__heap_sift(&x->heap, x->path, 0);
    }
    if (x->heap.n == 0) {
        return KL_E_END;
    }
    x->last = x->heap.list[0].entry;
    return KL_OK;
}

enum kl_rc kl__path_entries_next(struct kl__path_entries *x, struct kl_err *err) {
    if (x->path->n_merged > 0 && x->n_ranges > 1) {
        return next_merged(x, err);
    }
    for (;;) {
        if (x->at > 0) {
            const struct kl__path_range *r = &x->ranges[x->backward ? x->n_ranges - x->at : x->at - 1];
            enum kl_rc rc = read_entry(&x->cursor, r, &x->last, err);
            if (rc != KL_E_END) {
                return rc;
            }
        }
        if (x->at >= x->n_ranges) {
            return KL_E_END;
        }
        KL_TRY(check_ranges(x, x->at, err));
        const struct kl__path_range *r = &x->ranges[x->backward ? x->n_ranges - 1 - x->at : x->at];
        kl__cursor_seek(&x->cursor, entries_of(x, r->index), r->keys, x->backward);
        x->at++;
    }
}

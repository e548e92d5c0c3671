/* Merges the batch's sorted runs with its few remaining operations.
 *
 * The cursor copies nothing from the runs, so a seek takes logarithmic time however large the transaction is. It keeps
 * no position in them either, because another cursor may merge them. Each move instead searches them for the current
 * key. That search gallops from the previous result (Bentley and Yao, 1976), so a step takes constant time per run. */
#include "kv/batch_cursor.h"
#include "kv/internal.h"

#include <stdlib.h>

/* Indexes that place a search before or after all operations on its key. */
#define BEFORE_KEY 0
#define AFTER_KEY UINT32_MAX

/* One sorted list of operations. */
struct run {
    const struct kl_batch *owner;
    const struct kl_batch__op *ops;
    const uint32_t *order;
    size_t n;
    uint32_t *hint;
};

/* A position between the operations of a run. A key with a NULL pointer follows all keys of the column family. */
struct target {
    enum kl_cf cf;
    struct kl_slice key;
    uint32_t index;
};

/* ---- searching one run ---- */

static bool precedes(const struct run *r, size_t at, const struct target *t) {
    const struct kl_batch__op *op = &r->ops[r->order[at]];
    if (op->cf != t->cf) {
        return op->cf < t->cf;
    }
    int order = t->key.ptr != NULL ? kl_slice_cmp(kl_batch__key(r->owner, op), t->key) : -1;
    return order != 0 ? order < 0 : r->order[at] < t->index;
}

/* Returns the number of operations that precede the target. */
static size_t search(const struct run *r, const struct target *t) {
    const size_t hint = KL_MIN((size_t)*r->hint, r->n);
    size_t lo = hint, hi = hint;
    for (size_t step = 1; hi < r->n && precedes(r, hi, t); step *= 2) {
        lo = hi + 1;
        hi = KL_MIN(hi + step, r->n);
    }
    if (lo == hint) { /* the result may be before the hint */
        for (size_t step = 1; lo > 0 && !precedes(r, lo - 1, t); step *= 2) {
            hi = lo - 1;
            lo -= KL_MIN(step, lo);
        }
    }

    while (lo < hi) {
        size_t mid = lo + (hi - lo) / 2;
        if (precedes(r, mid, t)) {
            lo = mid + 1;
        } else {
            hi = mid;
        }
    }
    *r->hint = (uint32_t)lo;
    return lo;
}

/* Returns the operation directly after or before the target, or NULL if its column family has none. */
static const struct kl_batch__op *neighbor(const struct run *r, const struct target *t, bool backward) {
    size_t at = search(r, t);
    if (at == (backward ? 0 : r->n)) {
        return NULL;
    }
    const struct kl_batch__op *op = &r->ops[r->order[at - backward]];
    return op->cf == t->cf ? op : NULL;
}

/* ---- merging the runs ---- */

/* Fills `ret` with the nonempty lists of the cursor's operations, and returns their number. */
static size_t list_runs(struct kl_batch__cursor *c, struct run ret[KL_BATCH__RUNS_MAX + 1]) {
    const struct kl_batch__runs all = kl_batch__runs(c->batch);
    const struct kl_batch__op *ops = kl_batch__ops(all.owner, &(size_t){0});
    size_t n = 0;
    for (; n < all.n; n++) {
        ret[n] = (struct run){
            all.owner, ops, all.order + all.starts[n], all.starts[n + 1] - all.starts[n], &c->hints[n + 1]};
    }
    if (c->n_unsorted > 0) {
        ret[n++] = (struct run){all.owner, ops, c->unsorted, c->n_unsorted, &c->hints[0]};
    }
    return n;
}

static bool is_within_bounds(const struct kl_batch__cursor *c, struct kl_slice key, bool backward) {
    return backward ? kl_slice_cmp(key, kl_key_view(c->lower)) >= 0
                    : c->upper->len == 0 || kl_slice_cmp(key, kl_key_view(c->upper)) < 0;
}

/* Moves to the nearest key beyond the target that the batch puts or deletes. */
static void move(struct kl_batch__cursor *c, struct target from, bool backward) {
    struct run runs[KL_BATCH__RUNS_MAX + 1];
    const size_t n_runs = list_runs(c, runs);
    size_t n_ops;
    const struct kl_batch__op *ops = kl_batch__ops(c->batch, &n_ops);

    for (c->op = NULL; c->op == NULL;) {
        /* Find the nearest key, and the runs that have it. */
        struct kl_slice nearest = KL_SLICE_NONE;
        uint64_t holders = 0;
        for (size_t i = 0; i < n_runs; i++) {
            const struct kl_batch__op *op = neighbor(&runs[i], &from, backward);
            if (op == NULL) {
                continue;
            }
            const struct kl_slice key = kl_batch__key(runs[i].owner, op);
            const int order = holders != 0 ? kl_slice_cmp(key, nearest) : 0;
            if (holders == 0 || (backward ? order > 0 : order < 0)) {
                nearest = key;
                holders = 0;
            } else if (order != 0) {
                continue;
            }
            holders |= UINT64_C(1) << i;
        }
        if (holders == 0 || !is_within_bounds(c, nearest, backward)) {
            return;
        }

        /* Find its newest operation. A copy has none if only its source has written the key. */
        const struct target end = {c->cf, nearest, (uint32_t)n_ops};
        for (size_t i = 0; i < n_runs; i++) {
            const struct run *r = &runs[i];
            for (size_t at = holders >> i & 1 ? search(r, &end) : 0; at-- > 0;) {
                const struct kl_batch__op *op = &r->ops[r->order[at]];
                if (op->cf != c->cf || !kl_slice_eq(kl_batch__key(r->owner, op), nearest)) {
                    break;
                }
                if (!op->range) {
                    c->op = c->op == NULL ? &ops[r->order[at]] : KL_MAX(c->op, &ops[r->order[at]]);
                    break;
                }
            }
        }
        from = (struct target){c->cf, nearest, backward ? BEFORE_KEY : AFTER_KEY};
    }
}

/* ---- the interface ---- */

void kl_batch__cursor_init(struct kl_batch__cursor *c, struct kl_batch *b, enum kl_cf cf, struct kl_slice prefix) {
    c->batch = b;
    c->cf = cf;
    c->unsorted = kl_batch__unsorted(b, cf, prefix, &c->n_unsorted);
}

void kl_batch__cursor_deinit(struct kl_batch__cursor *c) { free(c->unsorted); }

void kl_batch__cursor_seek(struct kl_batch__cursor *c, struct kl_slice key, bool backward) {
    if (backward && !is_within_bounds(c, key, false)) {
        kl_batch__cursor_seek_last(c);
        return;
    }
    key = backward || is_within_bounds(c, key, true) ? key : kl_key_view(c->lower);
    move(c, (struct target){c->cf, key.ptr != NULL ? key : KL_S(""), backward ? AFTER_KEY : BEFORE_KEY}, backward);
}

void kl_batch__cursor_seek_last(struct kl_batch__cursor *c) {
    move(c, (struct target){c->cf, c->upper->len > 0 ? kl_key_view(c->upper) : KL_SLICE_NONE, BEFORE_KEY}, true);
}

void kl_batch__cursor_step(struct kl_batch__cursor *c, bool backward) {
    move(c, (struct target){c->cf, kl_batch__key(c->batch, c->op), backward ? BEFORE_KEY : AFTER_KEY}, backward);
}

/* An iterator that merges the keys of the store with the newest operation for each key in a batch.
 *
 * The batch's operations are sorted when the iterator is created. Each of the two inputs is always positioned at its
 * first key at or beyond the current position, in the direction of the last move. The nearer key is the current one,
 * and the batch wins if both inputs have the key. Keys that the batch deletes are skipped. To change direction, the
 * iterator seeks to the current key again. */
#include "kv/internal.h"
#include <stdlib.h>

struct kl_overlay {
    const struct kl_batch *batch;
    struct kl_kv__skip *base; /* iterator over the store, bounded to the prefix */
    const struct kl_batch__op **ops;
    size_t n;
    size_t at; /* cursor in the batch: the current operation is ops[at] going forward and ops[at - 1] going backward */
    bool backward, on_batch, same, valid;
};

static int by_key(const void *x, const void *y, void *ctx) {
    const struct kl_batch__op *a = *(const struct kl_batch__op *const *)x;
    const struct kl_batch__op *b = *(const struct kl_batch__op *const *)y;
    int c = kl_slice_cmp(kl_batch__key(ctx, a), kl_batch__key(ctx, b));
    if (c != 0) {
        return c;
    }
    return (a < b) - (a > b); /* for equal keys, the newest operation comes first */
}

struct kl_overlay *kl_overlay__new(
    struct kl_batch *b, struct kl_kv__skip *base, enum kl_cf cf, struct kl_slice prefix) {
    struct kl_overlay *o = kl_xcalloc(1, sizeof(*o));
    size_t n_unique = 0;
    o->batch = b;
    o->base = base;
    o->ops = kl_batch__select(b, cf, prefix, &o->n);
    qsort_r(o->ops, o->n, sizeof(const struct kl_batch__op *), by_key, b);
    for (size_t i = 0; i < o->n; i++) {
        if (n_unique == 0 || !kl_slice_eq(kl_batch__key(b, o->ops[i]), kl_batch__key(b, o->ops[n_unique - 1]))) {
            o->ops[n_unique++] = o->ops[i];
        }
    }
    o->n = n_unique;
    return o;
}

void kl_overlay__free(struct kl_overlay *o) {
    if (o) {
        free(o->ops);
        free(o);
    }
}

static struct kl_slice base_key(const struct kl_overlay *o) {
    struct kl_slice s;
    s.ptr = rocksdb_iter_key(o->base->it, &s.len);
    return s;
}

static bool batch_valid(const struct kl_overlay *o) { return o->backward ? o->at > 0 : o->at < o->n; }
static const struct kl_batch__op *batch_op(const struct kl_overlay *o) {
    return o->ops[o->backward ? o->at - 1 : o->at];
}
static void step_batch(struct kl_overlay *o) { o->at += o->backward ? -1 : 1; }
static void step_base(struct kl_overlay *o) { kl_kv__skip_step(o->base, o->backward); }

/* Chooses the current key from the two positioned inputs, skipping keys that the batch deletes. */
static void choose_current(struct kl_overlay *o) {
    for (;;) {
        bool base = kl_kv__skip_valid(o->base), batch = batch_valid(o);
        int c = base && batch ? kl_slice_cmp(base_key(o), kl_batch__key(o->batch, batch_op(o))) : 0;
        o->valid = base || (batch && !kl_kv__skip_failed(o->base));
        o->same = base && batch && c == 0;
        o->on_batch = batch && (!base || (o->backward ? c <= 0 : c >= 0));
        if (!o->valid || !o->on_batch || !batch_op(o)->del) {
            return;
        }
        if (o->same) {
            step_base(o);
        }
        step_batch(o);
    }
}

static void advance(struct kl_overlay *o) {
    if (!o->valid) { /* the iterator is invalid here if the seek that reversed its direction failed */
        return;
    }
    if (o->on_batch) {
        if (o->same) {
            step_base(o);
        }
        step_batch(o);
    } else {
        step_base(o);
    }
    choose_current(o);
}

/* Returns the index of the first batch operation whose key is >= key. */
static size_t lower_bound(const struct kl_overlay *o, struct kl_slice key) {
    size_t lo = 0, hi = o->n;
    while (lo < hi) {
        size_t mid = lo + (hi - lo) / 2;
        if (kl_slice_cmp(kl_batch__key(o->batch, o->ops[mid]), key) < 0) {
            lo = mid + 1;
        } else {
            hi = mid;
        }
    }
    return lo;
}

void kl_overlay__seek(struct kl_overlay *o, struct kl_slice key) {
    o->backward = false;
    kl_kv__skip_seek(o->base, key);
    o->at = lower_bound(o, key);
    choose_current(o);
}

static void seek_for_prev(struct kl_overlay *o, struct kl_slice key) {
    o->backward = true;
    kl_kv__skip_seek_for_prev(o->base, key);
    o->at = lower_bound(o, key);
    if (o->at < o->n && kl_slice_eq(kl_batch__key(o->batch, o->ops[o->at]), key)) {
        o->at++;
    }
    choose_current(o);
}

void kl_overlay__seek_last(struct kl_overlay *o) {
    o->backward = true;
    kl_kv__skip_seek_last(o->base);
    o->at = o->n;
    choose_current(o);
}

bool kl_overlay__valid(const struct kl_overlay *o) { return o->valid; }

struct kl_slice kl_overlay__key(const struct kl_overlay *o) {
    return o->on_batch ? kl_batch__key(o->batch, batch_op(o)) : base_key(o);
}

struct kl_slice kl_overlay__value(const struct kl_overlay *o) {
    struct kl_slice s;
    if (o->on_batch) {
        return kl_batch__value(o->batch, batch_op(o));
    }
    s.ptr = rocksdb_iter_value(o->base->it, &s.len);
    return s;
}

static void change_direction(struct kl_overlay *o, bool backward) {
    struct kl_slice here = kl_overlay__key(o);
    struct kl_key key = {.len = (uint16_t)here.len};
    KL_ASSERT(here.len <= sizeof(key.data));
    memcpy(key.data, here.ptr, here.len);
    if (backward) {
        seek_for_prev(o, kl_key_view(&key));
    } else {
        kl_overlay__seek(o, kl_key_view(&key));
    }
}

void kl_overlay__next(struct kl_overlay *o) {
    if (o->backward) {
        change_direction(o, false);
    }
    advance(o);
}

void kl_overlay__prev(struct kl_overlay *o) {
    if (!o->backward) {
        change_direction(o, true);
    }
    advance(o);
}

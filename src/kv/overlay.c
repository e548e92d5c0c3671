/* An iterator that merges the keys of the store with the newest operation for each key in a batch.
 *
 * Each of the two inputs is always positioned at its first key at or beyond the current position, in the direction of
 * the last move. The nearer key is the current one, and the batch wins if both inputs have the key. Keys that the batch
 * deletes are skipped. To change direction, the iterator seeks to the current key again. */
#include "kv/batch_cursor.h"
#include "kv/internal.h"
#include <stdlib.h>

struct kl_overlay {
    const struct kl_batch *batch;
    struct kl_kv__skip *base; /* iterator over the store, bounded to the prefix */
    struct kl_batch__cursor cursor;
    bool backward, on_batch, same, valid;
};

struct kl_overlay *kl_overlay__new(
    struct kl_batch *b, struct kl_kv__skip *base, enum kl_cf cf, struct kl_slice prefix) {
    struct kl_overlay *o = kl_xmalloc(sizeof(*o));
    *o = (struct kl_overlay){.batch = b, .base = base, .cursor = {.lower = base->lower, .upper = base->upper}};
    kl_batch__cursor_init(&o->cursor, b, cf, prefix);
    return o;
}

void kl_overlay__free(struct kl_overlay *o) {
    if (o) {
        kl_batch__cursor_deinit(&o->cursor);
        free(o);
    }
}

static struct kl_slice base_key(const struct kl_overlay *o) {
    struct kl_slice s;
    s.ptr = rocksdb_iter_key(o->base->it, &s.len);
    return s;
}

static const struct kl_batch__op *batch_op(const struct kl_overlay *o) { return o->cursor.op; }
static void step_batch(struct kl_overlay *o) { kl_batch__cursor_step(&o->cursor, o->backward); }
static void step_base(struct kl_overlay *o) { kl_kv__skip_step(o->base, o->backward); }

/* Chooses the current key from the two positioned inputs, skipping keys that the batch deletes. */
static void choose_current(struct kl_overlay *o) {
    for (;;) {
        bool base = kl_kv__skip_valid(o->base), batch = batch_op(o) != NULL;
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

void kl_overlay__seek(struct kl_overlay *o, struct kl_slice key) {
    o->backward = false;
    kl_kv__skip_seek(o->base, key);
    kl_batch__cursor_seek(&o->cursor, key, false);
    choose_current(o);
}

static void seek_for_prev(struct kl_overlay *o, struct kl_slice key) {
    o->backward = true;
    kl_kv__skip_seek_for_prev(o->base, key);
    kl_batch__cursor_seek(&o->cursor, key, true);
    choose_current(o);
}

void kl_overlay__seek_last(struct kl_overlay *o) {
    o->backward = true;
    kl_kv__skip_seek_last(o->base);
    kl_batch__cursor_seek_last(&o->cursor);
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

/* A ring buffer of references to the newest log entries; see window.h. */
#include "raft/window.h"

#include <stdlib.h>

void kl__window_init(struct kl__window *w, uint64_t first) {
    *w = (struct kl__window){.first = first, .last = first - 1};
}

void kl__window_deinit(struct kl__window *w) {
    kl__window_truncate(w, w->first);
    free(w->entries);
}

static void grow(struct kl__window *w) {
    uint64_t cap = w->cap ? 2 * w->cap : 256;
    struct kl__entry **entries = kl_xcalloc(cap, sizeof(*entries));
    for (uint64_t i = w->first; i <= w->last; i++) {
        entries[i & (cap - 1)] = kl__window_at(w, i);
    }
    free(w->entries);
    w->entries = entries;
    w->cap = cap;
}

void kl__window_add(struct kl__window *w, struct kl__entry *e) {
    KL_ASSERT(e->shown.at.index == w->last + 1);
    if (w->last + 1 - w->first == w->cap) {
        grow(w);
    }
    w->entries[++w->last & (w->cap - 1)] = kl__entry_ref(e);
    w->bytes += kl__entry_bytes(e);
}

static void release_entry(struct kl__window *w, uint64_t index) {
    struct kl__entry *e = kl__window_at(w, index);
    w->bytes -= kl__entry_bytes(e);
    kl__entry_unref(e);
}

void kl__window_truncate(struct kl__window *w, uint64_t index) {
    for (; w->last >= index && w->last >= w->first; w->last--) {
        release_entry(w, w->last);
    }
    if (w->last >= index) { /* the truncation starts before the first cached entry */
        w->first = index;
        w->last = index - 1;
    }
}

void kl__window_shrink(struct kl__window *w, uint64_t last, size_t bytes) {
    for (; w->bytes > bytes && w->first <= KL_MIN(last, w->last); w->first++) {
        release_entry(w, w->first);
    }
}

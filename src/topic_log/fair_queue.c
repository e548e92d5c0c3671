/* These data structures have no locks and do no I/O. */
#include "topic_log/fair.h"

#include <stdlib.h>
#include <xxhash.h>

uint64_t kl_fair_queue_of(struct kl_slice user) {
    return user.len > 0 ? XXH3_64bits(user.ptr, user.len) | 1 : KL_FAIR_SHARED;
}

void kl_fair_push(struct kl_fair_heap *h, uint64_t offset) {
    KL_GROW(h->offsets, h->cap, h->n + 1);
    size_t i = h->n++;
    for (; i > 0 && h->offsets[(i - 1) / 2] > offset; i = (i - 1) / 2) {
        h->offsets[i] = h->offsets[(i - 1) / 2];
    }
    h->offsets[i] = offset;
}

uint64_t kl_fair_pop(struct kl_fair_heap *h) {
    KL_ASSERT(h->n > 0);
    uint64_t lowest = h->offsets[0], last = h->offsets[--h->n];
    size_t i = 0;
    for (size_t child; (child = 2 * i + 1) < h->n; i = child) {
        child += child + 1 < h->n && h->offsets[child + 1] < h->offsets[child];
        if (last <= h->offsets[child]) {
            break;
        }
        h->offsets[i] = h->offsets[child];
    }
    h->offsets[i] = last;
    return lowest;
}

void kl_fair_free(struct kl_fair *f) {
    if (f == NULL) {
        return;
    }
    const struct kl_map_entry *e;
    for (size_t it = 0; (e = kl_map_next(&f->queues, &it)) != NULL;) {
        free(((struct kl_fair_queue *)e->value)->waiting.offsets);
        free(e->value);
    }
    kl_map_deinit(&f->queues);
    free(f->rest.offsets);
    free(f);
}

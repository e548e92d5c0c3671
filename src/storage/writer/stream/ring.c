/* Finds, searches and frees STREAM partitions, for both the writer thread and cursors. */
#include "storage/writer/stream/stream.h"

#include <stdlib.h>

struct kl_slice kl__ring_map_key(uint32_t table, struct kl_slice user, char key[4 + KL_USER_ID_MAX]) {
    KL_ASSERT(user.len <= KL_USER_ID_MAX);
    memcpy(key, &table, 4);
    if (user.len > 0) {
        memcpy(key + 4, user.ptr, user.len);
    }
    return kl_slice(key, 4 + user.len);
}

struct kl__ring *kl__ring_find(struct kl__streams *s, uint32_t table, struct kl_slice user) {
    char key[4 + KL_USER_ID_MAX];
    return kl_map_get(&s->parts, kl__ring_map_key(table, user, key));
}

size_t kl__ring_first_from(const struct kl__ring *p, int64_t seq) {
    size_t lo = 0, hi = p->count;
    while (lo < hi) {
        size_t mid = (lo + hi) / 2;
        if (kl__ring_at(p, mid)->seq < seq) {
            lo = mid + 1;
        } else {
            hi = mid;
        }
    }
    return lo;
}

void kl__ring_unref(struct kl__ring *p) {
    if (--p->refs > 0) {
        return;
    }
    for (size_t i = 0; i < p->count; i++) {
        free(kl__ring_at(p, i)->bytes);
    }
    struct kl_map_entry *en;
    for (size_t it = 0; (en = kl_map_next(&p->shares, &it)) != NULL;) {
        free(en->value);
    }
    kl_table_unref(p->table);
    kl_map_deinit(&p->shares);
    kl_map_deinit(&p->keys);
    free(p->rows);
    free(p->user);
    free(p);
}

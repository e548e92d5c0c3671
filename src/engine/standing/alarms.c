/* Tracks when the timers of each scope must be checked next. Timers are stored in the scope of their row, so that
 * erasing a user removes them, and a heap per shard orders the scopes by their next timer. An alarm may fire too early,
 * because it is not adjusted when a timer is deleted. */
#include "engine/standing/internal.h"

#include <stdlib.h>

static void place_alarm(struct kl__standing_alarms *a, struct kl__standing_alarm *x, size_t place) {
    a->heap[place] = x;
    x->place = place;
}

void kl__standing_alarm_set(
    struct kl__standing *s, const struct kl_scope *scope, struct kl_slice from, int64_t ring_us) {
    struct kl__standing_alarms *a = &s->alarms[scope->shard];
    struct kl__standing_alarm *x = kl_map_get(&a->by_user, scope->user);
    if (x == NULL) {
        x = kl_xmalloc(sizeof(*x) + scope->user.len);
        *x = (struct kl__standing_alarm){.ring_us = INT64_MAX, .place = a->n, .user_len = (uint8_t)scope->user.len};
        if (scope->user.len > 0) {
            memcpy(x->user, scope->user.ptr, scope->user.len);
        }
        kl_map_put(&a->by_user, scope->user, x);
        KL_GROW(a->heap, a->cap, a->n + 1);
        a->n++;
        s->n_alarms++;
    }
    if (x->from.ptr == NULL || kl_slice_cmp(from, x->from) < 0) {
        x->from = kl_slice(memcpy(kl_xrealloc((char *)x->from.ptr, from.len), from.ptr, from.len), from.len);
    }
    x->ring_us = KL_MIN(x->ring_us, ring_us);
    size_t at = x->place;
    for (; at > 0 && a->heap[(at - 1) / 2]->ring_us > x->ring_us; at = (at - 1) / 2) {
        place_alarm(a, a->heap[(at - 1) / 2], at);
    }
    place_alarm(a, x, at);
}

void kl__standing_alarm_note(struct kl__standing *s, const struct kl_scope *scope, int64_t due_us) {
    uint64_t be = __builtin_bswap64((uint64_t)due_us);
    kl__standing_alarm_set(s, scope, kl_slice(&be, sizeof(be)), due_us);
}

void kl__standing_alarm_free(struct kl__standing_alarm *a) {
    free((char *)a->from.ptr);
    free(a);
}

struct kl__standing_alarm *kl__standing_alarm_take(struct kl__standing *s, uint16_t shard, int64_t now_us) {
    struct kl__standing_alarms *a = &s->alarms[shard];
    if (a->n == 0 || a->heap[0]->ring_us > now_us) {
        return NULL;
    }
    struct kl__standing_alarm *first = a->heap[0], *last = a->heap[--a->n];
    size_t at = 0;
    for (size_t child = 1; child < a->n; at = child, child = 2 * at + 1) {
        child += child + 1 < a->n && a->heap[child + 1]->ring_us < a->heap[child]->ring_us;
        if (a->heap[child]->ring_us >= last->ring_us) {
            break;
        }
        place_alarm(a, a->heap[child], at);
    }
    place_alarm(a, last, at);
    kl_map_del(&a->by_user, kl_slice(first->user, first->user_len));
    s->n_alarms--;
    return first;
}

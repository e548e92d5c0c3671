/* Alarms, which track when the standing query timers of each scope (a user's or the shared data) must be checked next.
 * Timers are stored in the scope of their row, so that erasing a user removes them, and a heap per shard orders the
 * scopes by their next timer. An alarm may fire too early, because it is not adjusted when a timer is deleted. */
#include "modules/standing/internal.h"

#include <stdlib.h>

static void set_heap_slot(struct kl__standing_alarms *a, struct kl__standing_alarm *x, size_t index) {
    a->heap[index] = x;
    x->heap_index = index;
}

void kl__standing_alarm_set(
    struct kl__standing *s, const struct kl_scope *scope, struct kl_slice from, int64_t wakeup_us) {
    struct kl__standing_alarms *a = &s->alarms[scope->shard];
    struct kl__standing_alarm *x = kl_map_get(&a->by_user, scope->user);
    if (x == NULL) {
        x = kl_xmalloc(sizeof(*x) + scope->user.len);
        *x = (struct kl__standing_alarm){
            .wakeup_us = INT64_MAX, .heap_index = a->n, .user_len = (uint8_t)scope->user.len};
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
    x->wakeup_us = KL_MIN(x->wakeup_us, wakeup_us);
    size_t at = x->heap_index;
    for (; at > 0 && a->heap[(at - 1) / 2]->wakeup_us > x->wakeup_us; at = (at - 1) / 2) {
        set_heap_slot(a, a->heap[(at - 1) / 2], at);
    }
    set_heap_slot(a, x, at);
}

void kl__standing_alarm_add_timer(struct kl__standing *s, const struct kl_scope *scope, int64_t due_us) {
    uint64_t be = __builtin_bswap64((uint64_t)due_us);
    kl__standing_alarm_set(s, scope, kl_slice(&be, sizeof(be)), due_us);
}

void kl__standing_alarm_free(struct kl__standing_alarm *a) {
    free((char *)a->from.ptr);
    free(a);
}

struct kl__standing_alarm *kl__standing_alarm_take(struct kl__standing *s, uint16_t shard, int64_t now_us) {
    struct kl__standing_alarms *a = &s->alarms[shard];
    if (a->n == 0 || a->heap[0]->wakeup_us > now_us) {
        return NULL;
    }
    struct kl__standing_alarm *first = a->heap[0], *last = a->heap[--a->n];
    size_t at = 0;
    for (size_t child = 1; child < a->n; at = child, child = 2 * at + 1) {
        child += child + 1 < a->n && a->heap[child + 1]->wakeup_us < a->heap[child]->wakeup_us;
        if (a->heap[child]->wakeup_us >= last->wakeup_us) {
            break;
        }
        set_heap_slot(a, a->heap[child], at);
    }
    set_heap_slot(a, last, at);
    kl_map_del(&a->by_user, kl_slice(first->user, first->user_len));
    s->n_alarms--;
    return first;
}

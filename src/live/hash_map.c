/* Implements the intrusive hash map of internal.h. The map doubles when it reaches one entry per chain, and shrinks to
 * a quarter of its size when it falls to one entry per eight chains. */
#include "live/internal.h"

static void resize_map(struct kl_live__map *m, uint32_t cap) {
    struct kl_live__map_link **old = m->heads;
    uint32_t old_cap = m->cap;
    m->heads = cap > 0 ? kl_xcalloc(cap, sizeof(*m->heads)) : NULL;
    m->cap = cap;
    for (uint32_t i = 0; i < old_cap; i++) {
        for (struct kl_live__map_link *l = old[i], *next; l != NULL; l = next) {
            next = l->next;
            l->next = m->heads[l->hash & (cap - 1)];
            m->heads[l->hash & (cap - 1)] = l;
        }
    }
    free(old);
}

void kl_live__map_add(struct kl_live__map *m, struct kl_live__map_link *link) {
    if (m->n >= m->cap) {
        resize_map(m, m->cap > 0 ? m->cap * 2 : 1);
    }
    struct kl_live__map_link **head = &m->heads[link->hash & (m->cap - 1)];
    link->next = *head;
    *head = link;
    m->n++;
}

void kl_live__map_remove(struct kl_live__map *m, struct kl_live__map_link *link) {
    struct kl_live__map_link **at = &m->heads[link->hash & (m->cap - 1)];
    while (*at != link) {
        at = &(*at)->next;
    }
    *at = link->next;
    link->next = NULL;
    m->n--;
    if (m->n <= m->cap / 8) {
        resize_map(m, m->n > 0 ? m->cap / 4 : 0);
    }
}

struct kl_live__map_link *kl_live__map_next(const struct kl_live__map *m, const struct kl_live__map_link *at) {
    if (at != NULL && at->next != NULL) {
        return at->next;
    }
    for (uint32_t i = at != NULL ? (at->hash & (m->cap - 1)) + 1 : 0; i < m->cap; i++) {
        if (m->heads[i] != NULL) {
            return m->heads[i];
        }
    }
    return NULL;
}

void kl_live__map_deinit(struct kl_live__map *m) {
    free(m->heads);
    *m = (struct kl_live__map){0};
}

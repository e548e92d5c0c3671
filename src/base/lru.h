/* The eviction order and the limits of a cache: an intrusive list, from the least to the most recently used entry.
 *
 * An entry embeds a struct kl_lru_link named `lru`. The cache owns its entries, and provides the lookup and any lock.
 * No function allocates or evicts. Before it adds an entry, a cache evicts others while kl_lru_is_full returns true. */
#ifndef KL_BASE_LRU_H
#define KL_BASE_LRU_H

#include <stddef.h>
#include <sys/queue.h>

struct kl_lru_link {
    TAILQ_ENTRY(kl_lru_link) by_use;
    size_t bytes;
};
struct kl_lru {
    TAILQ_HEAD(kl_lru_links, kl_lru_link) links;
    size_t count, bytes, max_count, max_bytes;
};

/* Initializes an empty list, which must not move afterwards. SIZE_MAX means no limit. */
static inline void kl_lru_init(struct kl_lru *l, size_t max_count, size_t max_bytes) {
    *l = (struct kl_lru){.links = TAILQ_HEAD_INITIALIZER(l->links), .max_count = max_count, .max_bytes = max_bytes};
}
/* Returns true if another entry of this size would exceed a limit. An empty list is never full. */
static inline bool kl_lru_is_full(const struct kl_lru *l, size_t bytes) {
    return l->count > 0 && (l->count >= l->max_count || l->bytes + bytes > l->max_bytes);
}
/* Adds an entry as the most recently used one, regardless of the limits. */
static inline void kl_lru_add(struct kl_lru *l, struct kl_lru_link *link, size_t bytes) {
    TAILQ_INSERT_TAIL(&l->links, link, by_use);
    link->bytes = bytes;
    l->bytes += bytes;
    l->count++;
}
/* Changes the size of an entry, but not its position. */
static inline void kl_lru_resize(struct kl_lru *l, struct kl_lru_link *link, size_t bytes) {
    l->bytes += bytes - link->bytes;
    link->bytes = bytes;
}
/* Removes an entry, and sets its size to 0. */
static inline void kl_lru_remove(struct kl_lru *l, struct kl_lru_link *link) {
    TAILQ_REMOVE(&l->links, link, by_use);
    kl_lru_resize(l, link, 0);
    l->count--;
}
/* Makes an entry the most recently used one. */
static inline void kl_lru_touch(struct kl_lru *l, struct kl_lru_link *link) {
    if (TAILQ_NEXT(link, by_use) != nullptr) {
        TAILQ_REMOVE(&l->links, link, by_use);
        TAILQ_INSERT_TAIL(&l->links, link, by_use);
    }
}
/* Makes an entry the least recently used one. */
static inline void kl_lru_demote(struct kl_lru *l, struct kl_lru_link *link) {
    TAILQ_REMOVE(&l->links, link, by_use);
    TAILQ_INSERT_HEAD(&l->links, link, by_use);
}

/* Returns the entry that has `link` at this offset. Accepts NULL. */
static inline void *kl_lru__entry(struct kl_lru_link *link, size_t offset) {
    return link != nullptr ? (char *)link - offset : nullptr;
}
#define KL_LRU__ENTRY(type, link) ((type *)kl_lru__entry(link, offsetof(type, lru)))
/* Returns the least recently used entry, or NULL if the list is empty. */
#define KL_LRU_OLDEST(type, l) KL_LRU__ENTRY(type, TAILQ_FIRST(&(l)->links))
/* NOLINTBEGIN(bugprone-macro-parentheses): the arguments form a declaration */
/* Runs the following block with `e` set to each entry, the least recently used first. The block may free `e`. */
#define KL_LRU_EACH(type, e, l)                                                                                        \
    for (type *e = KL_LRU_OLDEST(type, l), *e##_next;                                                                  \
         e != nullptr && (e##_next = KL_LRU__ENTRY(type, TAILQ_NEXT(&e->lru, by_use)), true); e = e##_next)
/* Runs the following block for each entry, the most recently used first. It must stop if it changes the list. */
#define KL_LRU_EACH_RECENT(type, e, l)                                                                                 \
    for (type *e = KL_LRU__ENTRY(type, TAILQ_LAST(&(l)->links, kl_lru_links)); e != nullptr;                           \
         e = KL_LRU__ENTRY(type, TAILQ_PREV(&e->lru, kl_lru_links, by_use)))
/* NOLINTEND(bugprone-macro-parentheses) */

#endif

/* A hash map from byte strings to pointers, with open addressing. It copies keys and does not own values. Not
 * thread-safe. */
#ifndef KL_BASE_MAP_H
#define KL_BASE_MAP_H

#include "base/slice.h"

extern char kl_map_tomb_[];
#define KL_MAP_TOMB kl_map_tomb_

struct kl_map_entry {
    /* NUL-terminated copy of the key; NULL if the slot was never used, KL_MAP_TOMB if its entry was removed */
    char *key;
    size_t key_len;
    uint64_t hash;
    void *value;
};
struct kl_map {
    struct kl_map_entry *slots;
    size_t cap, count, used;
};

/* Initializes an empty map. A zeroed map is also valid. */
void kl_map_init(struct kl_map *m);
/* Frees the keys and the table, but not the values. */
void kl_map_deinit(struct kl_map *m);
/* Declares a map that is freed when it goes out of scope: `kl_auto_map m = {0};` */
#define kl_auto_map __attribute__((cleanup(kl_map_deinit))) struct kl_map
/* Removes all entries, without freeing the values. */
void kl_map_clear(struct kl_map *m);
/* Returns the value for `key`, or NULL if there is none. */
void *kl_map_get(const struct kl_map *m, struct kl_slice key);
/* Inserts or replaces an entry. Returns the previous value, or NULL. */
void *kl_map_put(struct kl_map *m, struct kl_slice key, void *value);
/* Removes an entry. Returns its value, or NULL if there was none. */
void *kl_map_del(struct kl_map *m, struct kl_slice key);
/* Returns the next entry, or NULL at the end. During iteration, entries may be deleted but not added. Usage:
 *
 *     for (size_t it = 0; (e = kl_map_next(m, &it));) */
struct kl_map_entry *kl_map_next(const struct kl_map *m, size_t *iter);

#endif

/* A hash table whose keys are tuples of values. NULL equals NULL, as in GROUP BY. The table is allocated from an arena,
 * and entries cannot be removed. */
#ifndef KL_SQL_EXEC_KEY_TABLE_H
#define KL_SQL_EXEC_KEY_TABLE_H

#include "types/types.h"

/* To create an empty table, set arena, n_keys and entry_bytes, and zero the other fields. */
struct kl_key_table {
    struct kl_arena *arena;
    size_t n_keys;
    size_t entry_bytes; /* size of the caller's data that is stored with each key */
    struct kl_key_bucket *buckets;
    size_t n, n_buckets;
};

/* Returns the caller's data for a key. If the key is new, copies it, zeroes the data and sets *ret_new. Returns NULL if
 * the arena is full. */
void *kl_key_table_find_or_add(struct kl_key_table *t, const struct kl_val *keys, bool *ret_new);
/* Returns true if two tuples are equal as keys. Corresponding values must have the same type. */
bool kl_keys_equal(const struct kl_val *a, const struct kl_val *b, size_t n);

#endif

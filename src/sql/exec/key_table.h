/* A hash table whose keys are tuples of values. NULL equals NULL, as in GROUP BY. It lives in an arena, and only
 * grows. */
#ifndef KL_SQL_EXEC_KEY_TABLE_H
#define KL_SQL_EXEC_KEY_TABLE_H

#include "types/types.h"

/* Empty when the other fields are zero. */
struct kl_key_table {
    struct kl_arena *arena;
    size_t n_keys;
    size_t entry_bytes; /* of what the caller keeps with a key */
    struct kl_key_bucket *buckets;
    size_t n, n_buckets;
};

/* The caller's entry for these keys. A new one is zeroed, and its keys are copied. NULL: the arena is full. */
void *kl_key_table_enter(struct kl_key_table *t, const struct kl_val *keys, bool *ret_new);
/* Whether two tuples, whose values have the same types in the same places, are one key. */
bool kl_keys_equal(const struct kl_val *a, const struct kl_val *b, size_t n);

#endif

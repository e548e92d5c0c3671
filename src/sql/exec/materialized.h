/* Materialized rows: copies of rows in insertion order, with an optional hash index on their keys. Used for join steps
 * that run many times and for IN subqueries. Not thread-safe. */
#ifndef KL_SQL_EXEC_MATERIALIZED_H
#define KL_SQL_EXEC_MATERIALIZED_H

#include "types/types.h"

struct kl_materialized_row {
    struct kl_materialized_row *next; /* next row in insertion order or, once the index is built, in the same bucket */
    uint64_t hash;
    bool is_matched; /* in a FULL JOIN, whether the row has been joined with another */
    struct kl_val vals[];
};
struct kl_materialized {
    struct kl_arena arena;
    struct kl_materialized_row *first, *last;
    size_t n;
    struct kl_materialized_row **buckets; /* hash buckets, or NULL until the index is built */
    size_t n_buckets;                     /* always a power of two */
    size_t n_used;                        /* number of non-empty buckets */
};
/* Initializes an empty collection without allocating. Memory is accounted to `charge`, which may be NULL. */
void kl_materialized_init(struct kl_materialized *k, struct kl_charge *charge);
/* Frees all rows and the index. */
void kl_materialized_deinit(struct kl_materialized *k);
/* Removes all rows and the index, so that the collection can be filled again. */
void kl_materialized_clear(struct kl_materialized *k);
/* Appends a deep copy of a row of n values. Must be called before the index is built. Returns false if out of
 * memory. */
bool kl_materialized_add(struct kl_materialized *k, const struct kl_val *vals, size_t n, uint64_t hash);
/* Builds the hash index. Rows keep their insertion order within each bucket. Returns false if out of memory. */
bool kl_materialized_build_index(struct kl_materialized *k);

/* Returns the head of a list that contains all rows with this hash, and possibly other rows. */
static inline const struct kl_materialized_row *kl_materialized_find(const struct kl_materialized *k, uint64_t hash) {
    return k->buckets != NULL ? k->buckets[hash & (k->n_buckets - 1)] : k->first;
}
/* Adds one value to the hash of a multi-column key, and returns the new hash. Pass 0 as so_far for the first value. */
static inline uint64_t kl_materialized_hash(uint64_t so_far, const struct kl_val *v) {
    return so_far * 31 + kl_val_hash(v);
}
/* Returns true if equal values of the two types always have the same hash. */
bool kl_types_hash_compatible(struct kl_type a, struct kl_type b);

#endif

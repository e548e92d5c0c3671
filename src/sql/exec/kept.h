/* Kept rows: copies, in the order in which they came, found again by a hash of their keys. A step that is asked again
 * and again has them, and so has the subquery of an IN. One thread. */
#ifndef KL_SQL_EXEC_KEPT_H
#define KL_SQL_EXEC_KEPT_H

#include "types/types.h"

struct kl_kept_row {
    struct kl_kept_row *next; /* in the order of arrival; once there is an index, of the same bucket */
    uint64_t hash;
    struct kl_val vals[];
};
struct kl_kept {
    struct kl_arena arena;
    struct kl_kept_row *first, *last;
    size_t n;
    struct kl_kept_row **buckets; /* NULL: there is no index */
    size_t n_buckets;             /* a power of two */
    size_t n_used;                /* buckets that have rows */
};
/* Takes no memory yet. charge: who pays, or NULL. */
void kl_kept_init(struct kl_kept *k, struct kl_charge *charge);
void kl_kept_deinit(struct kl_kept *k);
void kl_kept_clear(struct kl_kept *k);
/* Before the index is made. False, like the next: memory is used up. */
bool kl_kept_add(struct kl_kept *k, const struct kl_val *vals, size_t n, uint64_t hash);
bool kl_kept_index(struct kl_kept *k);

/* Where rows with this hash begin. Others may be among them. */
static inline const struct kl_kept_row *kl_kept_find(const struct kl_kept *k, uint64_t hash) {
    return k->buckets != NULL ? k->buckets[hash & (k->n_buckets - 1)] : k->first;
}
/* The hash of a key, one value after the other, from 0. */
static inline uint64_t kl_kept_hash(uint64_t so_far, const struct kl_val *v) { return so_far * 31 + kl_val_hash(v); }
/* Whether equal values of the two types have one hash. */
bool kl_kept_hash_alike(struct kl_type a, struct kl_type b);

#endif

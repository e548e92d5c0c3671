/* Materialized rows with a hash index. See materialized.h. */
#include "sql/exec/kept.h"

#define KEPT_BYTES ((size_t)128 << 20)

void kl_kept_init(struct kl_kept *k, struct kl_charge *charge) {
    *k = (struct kl_kept){0};
    kl_arena_init(&k->arena, KEPT_BYTES);
    k->arena.charge = charge;
}

void kl_kept_deinit(struct kl_kept *k) { kl_arena_deinit(&k->arena); }

void kl_kept_clear(struct kl_kept *k) {
    kl_arena_reset(&k->arena);
    *k = (struct kl_kept){.arena = k->arena};
}

bool kl_kept_add(struct kl_kept *k, const struct kl_val *vals, size_t n, uint64_t hash) {
    struct kl_kept_row *row = kl_arena_alloc(&k->arena, sizeof(*row) + n * sizeof(*vals));
    if (row == NULL) {
        return false;
    }
    row->next = NULL;
    row->hash = hash;
    for (size_t i = 0; i < n; i++) {
        if (!kl_val_dup(&k->arena, &vals[i], &row->vals[i])) {
            return false;
        }
    }
    *(k->last != NULL ? &k->last->next : &k->first) = row;
    k->last = row;
    k->n++;
    return true;
}

bool kl_kept_index(struct kl_kept *k) {
    for (k->n_buckets = 1; k->n_buckets < k->n;) {
        k->n_buckets *= 2;
    }
    k->buckets = KL_ARENA_ARRAY(&k->arena, struct kl_kept_row *, k->n_buckets);
    if (k->buckets == NULL) {
        return false;
    }
    struct kl_kept_row *newest = NULL, *row, *next;
    for (row = k->first; row != NULL; row = next) {
        /* Reverse the list first, so that prepending to the buckets restores the insertion order. */
        next = row->next;
        row->next = newest;
        newest = row;
    }
    for (row = newest; row != NULL; row = next) {
        struct kl_kept_row **bucket = &k->buckets[row->hash & (k->n_buckets - 1)];
        next = row->next;
        row->next = *bucket;
        k->n_used += *bucket == NULL;
        *bucket = row;
    }
    k->first = k->last = NULL;
    return true;
}

static bool is_moment(uint8_t id) { return id == KL_T_TIMESTAMP || id == KL_T_DATETIME; }

bool kl_kept_hash_alike(struct kl_type a, struct kl_type b) {
    return a.id == b.id || (kl_type_is_integer(a.id) && kl_type_is_integer(b.id)) ||
           (kl_type_is_float(a.id) && kl_type_is_float(b.id)) || (is_moment(a.id) && is_moment(b.id));
}

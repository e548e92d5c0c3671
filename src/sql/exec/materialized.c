/* Materialized rows with a hash index. See materialized.h. */
#include "sql/exec/materialized.h"
#include "types/array.h"

void kl_materialized_init(struct kl_materialized *k, struct kl_charge *charge) {
    *k = (struct kl_materialized){0};
    kl_arena_init(&k->arena, kl_charge_limit(charge) / 2); /* the rest of the query needs memory too */
    k->arena.charge = charge;
}

void kl_materialized_deinit(struct kl_materialized *k) { kl_arena_deinit(&k->arena); }

void kl_materialized_clear(struct kl_materialized *k) {
    kl_arena_reset(&k->arena);
    *k = (struct kl_materialized){.arena = k->arena};
}

bool kl_materialized_add(struct kl_materialized *k, const struct kl_val *vals, size_t n, uint64_t hash) {
    struct kl_materialized_row *row = kl_arena_alloc(&k->arena, sizeof(*row) + n * sizeof(*vals));
    if (row == NULL) {
        return false;
    }
    row->next = NULL;
    row->hash = hash;
    row->is_matched = false;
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

bool kl_materialized_build_index(struct kl_materialized *k) {
    for (k->n_buckets = 1; k->n_buckets < k->n;) {
        k->n_buckets *= 2;
    }
    k->buckets = KL_ARENA_ARRAY(&k->arena, struct kl_materialized_row *, k->n_buckets);
    if (k->buckets == NULL) {
        return false;
    }
    struct kl_materialized_row *newest = NULL, *row, *next;
    for (row = k->first; row != NULL; row = next) {
        /* Reverse the list first, so that prepending to the buckets restores the insertion order. */
        next = row->next;
        row->next = newest;
        newest = row;
    }
    for (row = newest; row != NULL; row = next) {
        struct kl_materialized_row **bucket = &k->buckets[row->hash & (k->n_buckets - 1)];
        next = row->next;
        row->next = *bucket;
        k->n_used += *bucket == NULL;
        *bucket = row;
    }
    k->first = k->last = NULL;
    return true;
}

static bool is_timestamp(uint8_t id) { return id == KL_T_TIMESTAMP || id == KL_T_DATETIME; }

bool kl_types_hash_compatible(struct kl_type a, struct kl_type b) {
    if (a.id == KL_T_ARRAY && b.id == KL_T_ARRAY) {
        return kl_types_hash_compatible(kl_array_element(a), kl_array_element(b));
    }
    return a.id == b.id || (kl_type_is_integer(a.id) && kl_type_is_integer(b.id)) ||
           (kl_type_is_float(a.id) && kl_type_is_float(b.id)) || (is_timestamp(a.id) && is_timestamp(b.id));
}

/* A hash table with open addressing and linear probing, which is at most half full. An entry consists of its key values
 * followed by the caller's data. */
#include "sql/exec/key_table.h"

#define FIRST_BUCKETS 16

struct kl_key_bucket {
    uint64_t hash;
    struct kl_val *keys; /* the entry, or NULL if the bucket is empty */
};

static bool has_integer_repr(const struct kl_val *v) {
    enum kl_repr repr = kl_type_repr(v->type);
    return repr >= KL_REPR_INT16 && repr <= KL_REPR_INT64;
}

static uint64_t hash_keys(const struct kl_val *keys, size_t n) {
    uint64_t h = 0;
    for (size_t i = 0; i < n; i++) {
        uint64_t one = !keys[i].null && has_integer_repr(&keys[i]) ? (uint64_t)keys[i].i : kl_val_hash(&keys[i]);
        unsigned __int128 product = (unsigned __int128)(h ^ one ^ 0x2d358dccaa6c78a5u) * 0x9e3779b97f4a7c15u;
        h = (uint64_t)product ^ (uint64_t)(product >> 64);
    }
    return h;
}

bool kl_keys_equal(const struct kl_val *a, const struct kl_val *b, size_t n) {
    for (size_t i = 0; i < n; i++) {
        bool equal;
        if (a[i].null || b[i].null) {
            equal = a[i].null == b[i].null;
        } else if (has_integer_repr(&a[i])) {
            equal = a[i].i == b[i].i;
        } else if (kl_type_is_bytewise(a[i].type)) {
            equal = kl_slice_eq(kl_val_slice(&a[i]), kl_val_slice(&b[i]));
        } else {
            equal = kl_val_cmp(&a[i], &b[i]) == 0;
        }
        if (!equal) {
            return false;
        }
    }
    return true;
}

/* Allocates the first buckets, or quadruples their number and rehashes the entries. Returns false if the arena is
 * full. */
static bool grow(struct kl_key_table *t) {
    size_t n = t->n_buckets > 0 ? t->n_buckets * 4 : FIRST_BUCKETS;
    struct kl_key_bucket *buckets = KL_ARENA_ARRAY(t->arena, struct kl_key_bucket, n);
    if (buckets == NULL) {
        return false;
    }
    for (size_t i = 0; i < t->n_buckets; i++) {
        size_t at = t->buckets[i].hash & (n - 1);
        while (t->buckets[i].keys != NULL && buckets[at].keys != NULL) {
            at = (at + 1) & (n - 1);
        }
        buckets[at] = t->buckets[i].keys != NULL ? t->buckets[i] : buckets[at];
    }
    t->buckets = buckets;
    t->n_buckets = n;
    return true;
}

void *kl_key_table_find_or_add(struct kl_key_table *t, const struct kl_val *keys, bool *ret_new) {
    if (t->n * 2 >= t->n_buckets && !grow(t)) {
        return NULL;
    }
    uint64_t hash = hash_keys(keys, t->n_keys);
    size_t at = hash & (t->n_buckets - 1);
    for (; t->buckets[at].keys != NULL; at = (at + 1) & (t->n_buckets - 1)) {
        if (t->buckets[at].hash == hash && kl_keys_equal(t->buckets[at].keys, keys, t->n_keys)) {
            *ret_new = false;
            return t->buckets[at].keys + t->n_keys;
        }
    }
    struct kl_val *copy = kl_arena_calloc(t->arena, 1, t->n_keys * sizeof(*copy) + t->entry_bytes);
    for (size_t i = 0; copy != NULL && i < t->n_keys; i++) {
        copy = kl_val_dup(t->arena, &keys[i], &copy[i]) ? copy : NULL;
    }
    if (copy == NULL) {
        return NULL;
    }
    t->buckets[at] = (struct kl_key_bucket){hash, copy};
    t->n++;
    *ret_new = true;
    return copy + t->n_keys;
}

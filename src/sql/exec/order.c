/* Compares and sorts rows by their sort keys.
 *
 * The sort handles one key at a time. Each value is mapped to an order-preserving integer, the integers are
 * radix-sorted, and each run of equal integers is then sorted by the next key. Strings are consumed seven bytes at a
 * time. Values that have no such integer fall back to a comparison sort. */
#include "base/sort.h"
#include "sql/exec/rows.h"

#include <math.h>
#include <stdlib.h>

#define FEW_ROWS 48   /* lists of up to this many rows use insertion sort */
#define TEXT_BYTES 7  /* string bytes per 64-bit radix key; the key's low byte is the remaining length, capped at 8 */
#define MAX_DEPTH 16  /* maximum number of radix passes per row; remaining ties use a comparison sort */
#define PASS_STEPS 20 /* CPU steps charged for each row of a radix pass */
#define SIGN ((uint64_t)1 << 63)

int kl_order_compare(const struct kl_order_key *order, size_t n, const struct kl_val *a, const struct kl_val *b) {
    for (size_t i = 0; i < n; i++) {
        const struct kl_order_key *k = &order[i];
        int c;
        if (a[i].null || b[i].null) {
            c = (int)b[i].null - (int)a[i].null; /* compare as for NULLS FIRST; the result is negated for NULLS LAST */
            c = k->nulls_first ? c : -c;
        } else if (a[i].type == b[i].type && (kl_type_is_integer(a[i].type) || kl_type_is_temporal(a[i].type))) {
            c = (a[i].i > b[i].i) - (a[i].i < b[i].i);
            c = k->descending ? -c : c;
        } else {
            c = kl_val_cmp(&a[i], &b[i]);
            c = k->descending ? -c : c;
        }
        if (c != 0) {
            return c;
        }
    }
    return 0;
}

struct sorting {
    const struct kl_order_key *order;
    size_t n_keys;
    struct kl_order_item *spare; /* scratch array with space for all items */
    struct kl_steps *steps;
    struct kl_err *err;
};
/* The key, or part of a string key, that a radix pass sorts by. The items are equal in everything before it. */
struct level {
    size_t key, offset; /* index of the sort key, and byte offset within a string key */
    unsigned depth;
};

/* ---- comparison sort ---- */

static int compare_items(const void *left, const void *right, void *ctx) {
    const struct sorting *s = ctx;
    const struct kl_order_item *a = left, *b = right;
    kl_steps_record(s->n_keys);
    return kl_order_compare(s->order, s->n_keys, a->keys, b->keys);
}

static enum kl_rc sort_by_comparing(struct sorting *s, struct kl_order_item *items, size_t n) {
    return kl_sort((struct kl_sort){items, n, sizeof(*items), compare_items, s}, s->steps, s->err);
}

/* ---- radix sort ---- */

static bool has_bytes(uint8_t type) { return kl_type_is_bytewise(type) || type == KL_T_UUID; }

static uint64_t text_number(const struct kl_val *v, size_t offset) {
    size_t left = v->len - offset;
    uint64_t number = KL_MIN(left, (size_t)TEXT_BYTES + 1);
    for (size_t i = 0; i < KL_MIN(left, (size_t)TEXT_BYTES); i++) {
        number |= (uint64_t)(uint8_t)v->s[offset + i] << 8 * (TEXT_BYTES - i);
    }
    return number;
}

/* Maps a double to an order-preserving integer. NaN sorts last, and -0 equals +0. */
static uint64_t float_number(double d) {
    uint64_t bits;
    memcpy(&bits, &d, sizeof(bits));
    if (isnan(d)) {
        return UINT64_MAX;
    }
    return d < 0 ? ~bits : bits | SIGN;
}

/* Maps v to an order-preserving integer. Returns false if it has none that is comparable with the integer for
 * `like`. */
static bool number_of(const struct kl_val *v, const struct kl_val *like, size_t offset, uint64_t *ret) {
    bool has = v->type == like->type;
    if (kl_type_is_integer(v->type) || kl_type_is_temporal(v->type)) {
        *ret = (uint64_t)v->i ^ SIGN;
    } else if (has_bytes(v->type)) {
        *ret = text_number(v, offset);
    } else if (kl_type_is_float(v->type)) {
        *ret = float_number(v->d);
    } else if (v->type == KL_T_DECIMAL) {
        *ret = v->dec.lo ^ SIGN;
        has &= v->scale == like->scale && kl_val_dec(v) == (int64_t)v->dec.lo;
    } else {
        has &= v->type == KL_T_BOOLEAN;
        *ret = has && v->b;
    }
    return has;
}

static void insertion_sort(struct kl_order_item *items, size_t n) {
    for (size_t i = 1, k; i < n; i++) {
        const struct kl_order_item item = items[i];
        for (k = i; k > 0 && items[k - 1].number > item.number; k--) {
            items[k] = items[k - 1];
        }
        items[k] = item;
    }
}

/* Sorts the items by their `number` field, from the least significant byte to the most. Bytes that are equal in all
 * items are skipped. */
static void radix_sort(struct kl_order_item *items, size_t n, struct kl_order_item *spare) {
    struct kl_order_item *from = items, *to = spare;
    uint64_t differing = 0;
    for (size_t i = 1; i < n; i++) {
        differing |= items[i].number ^ items[0].number;
    }
    for (unsigned shift = 0; shift < 64; shift += 8) {
        if ((uint8_t)(differing >> shift) == 0) {
            continue;
        }
        size_t starts[257] = {0};
        for (size_t i = 0; i < n; i++) {
            starts[(uint8_t)(from[i].number >> shift) + 1]++;
        }
        for (size_t byte = 1; byte < 256; byte++) {
            starts[byte] += starts[byte - 1];
        }
        for (size_t i = 0; i < n; i++) {
            to[starts[(uint8_t)(from[i].number >> shift)]++] = from[i];
        }
        to = from;
        from = from == items ? spare : items;
    }
    if (from != items) {
        memcpy(items, from, n * sizeof(*items));
    }
}

/* Moves the items whose key is NULL to the front or back of the list, as the key's NULL order requires. Returns their
 * number. */
static size_t partition_nulls(const struct sorting *s, size_t key, struct kl_order_item *items, size_t n) {
    bool nulls_first = s->order[key].nulls_first;
    size_t n_front = 0, n_back = 0;
    for (size_t i = 0; i < n; i++) {
        *(items[i].keys[key].null == nulls_first ? &items[n_front++] : &s->spare[n_back++]) = items[i];
    }
    memcpy(items + n_front, s->spare, n_back * sizeof(*items));
    return nulls_first ? n_front : n_back;
}

/* Sorts the items by one key or string chunk, then recursively sorts each run of ties by the next one. */
static enum kl_rc sort_level(struct sorting *s, struct level at, struct kl_order_item *items, size_t n) {
    if (n < 2 || at.key == s->n_keys) {
        return KL_OK;
    }
    if (at.depth == MAX_DEPTH) {
        return sort_by_comparing(s, items, n);
    }
    KL_TRY(kl_steps_charge(s->steps, n * PASS_STEPS, s->err));

    const struct kl_order_key *key = &s->order[at.key];
    const struct level next_key = {at.key + 1, 0, at.depth + 1},
                       next_bytes = {at.key, at.offset + TEXT_BYTES, at.depth + 1};
    const uint64_t flip = key->descending ? UINT64_MAX : 0;
    size_t n_nulls = partition_nulls(s, at.key, items, n);
    n -= n_nulls;
    KL_TRY(sort_level(s, next_key, key->nulls_first ? items : items + n, n_nulls));
    items += key->nulls_first ? n_nulls : 0;
    for (size_t i = 0; i < n; i++) {
        if (!number_of(&items[i].keys[at.key], &items[0].keys[at.key], at.offset, &items[i].number)) {
            return sort_by_comparing(s, items, n);
        }
        items[i].number ^= flip;
    }
    if (n <= FEW_ROWS) {
        insertion_sort(items, n);
    } else {
        radix_sort(items, n, s->spare);
    }
    for (size_t from = 0, to; from < n; from = to) {
        for (to = from + 1; to < n && items[to].number == items[from].number;) {
            to++;
        }
        bool has_more_bytes = to - from > 1 && has_bytes(items[from].keys[at.key].type) &&
                              (uint8_t)(items[from].number ^ flip) > TEXT_BYTES;
        KL_TRY(sort_level(s, has_more_bytes ? next_bytes : next_key, items + from, to - from));
    }
    return KL_OK;
}

enum kl_rc kl_order_sort(const struct kl_order_key *order, size_t n_keys, struct kl_order_item *items, size_t n,
    struct kl_steps *steps, struct kl_err *err) {
    struct kl_order_item few[FEW_ROWS];
    kl_autofree struct kl_order_item *many = n > FEW_ROWS ? kl_xmalloc(n * sizeof(*items)) : NULL;
    struct sorting s = {order, n_keys, many != NULL ? many : few, steps, err};
    return sort_level(&s, (struct level){0}, items, n);
}

/* Intervals, each of a group, sorted by (lower end, group) in blocks of at most 1024. A list holds the lowest lower
 * end and the highest upper end of each block, so a search reads only blocks that can have a match. Among a million
 * intervals that do not overlap it reads one block, and a list that fits into the processor's cache. */
#include "live/registry.h"

#define BLOCK_MAX 1024

struct interval {
    uint64_t lo, hi;
    struct kl_live__group *group;
};
struct block {
    uint32_t n, cap;
    struct interval at[];
};
struct kl_live__interval_block {
    uint64_t lo, max; /* lo: of its first interval */
    struct block *block;
};

void kl_live__intervals_deinit(struct kl_live__intervals *t) {
    for (uint32_t i = 0; i < t->n_blocks; i++) {
        free(t->blocks[i].block);
    }
    free(t->blocks);
    *t = (struct kl_live__intervals){0};
}

static bool is_before(uint64_t lo, const struct kl_live__group *g, const struct interval *r) {
    return lo != r->lo ? lo < r->lo : (uintptr_t)g < (uintptr_t)r->group;
}

/* The last block that begins at or before (lo, g); else the first. */
static uint32_t find_block(const struct kl_live__intervals *t, uint64_t lo, const struct kl_live__group *g) {
    uint32_t from = 0, to = t->n_blocks;
    while (to - from > 1) {
        uint32_t mid = from + (to - from) / 2;
        *(is_before(lo, g, &t->blocks[mid].block->at[0]) ? &to : &from) = mid;
    }
    return from;
}

/* How many intervals of the block are before (lo, g). */
static uint32_t find_place(const struct block *b, uint64_t lo, const struct kl_live__group *g) {
    uint32_t from = 0, to = b->n;
    while (from < to) {
        uint32_t mid = from + (to - from) / 2;
        const struct interval *r = &b->at[mid];
        if (r->group == g || is_before(lo, g, r)) {
            to = mid;
        } else {
            from = mid + 1;
        }
    }
    return from;
}

static void update_bounds(struct kl_live__interval_block *head) {
    head->lo = head->block->at[0].lo;
    head->max = 0;
    for (uint32_t i = 0; i < head->block->n; i++) {
        head->max = KL_MAX(head->max, head->block->at[i].hi);
    }
}

static struct block *resize_block(struct block *b, uint32_t cap) {
    b = kl_xrealloc(b, sizeof(*b) + cap * sizeof(b->at[0]));
    b->cap = cap;
    return b;
}

/* Inserts an empty block at index i. The list grows by powers of two. */
static void insert_block(struct kl_live__intervals *t, uint32_t i) {
    if ((t->n_blocks & (t->n_blocks - 1)) == 0) {
        t->blocks = kl_xrealloc(t->blocks, KL_MAX(1u, 2 * t->n_blocks) * sizeof(*t->blocks));
    }
    memmove(&t->blocks[i + 1], &t->blocks[i], (t->n_blocks - i) * sizeof(*t->blocks));
    t->n_blocks++;
    t->blocks[i].block = resize_block(NULL, 1);
    t->blocks[i].block->n = 0;
}

/* Moves half of a full block into a new one behind it. Nothing is moved when the new interval comes last of all, since
 * they often arrive in order. */
static void split_block(struct kl_live__intervals *t, uint32_t i, bool last) {
    insert_block(t, i + 1);
    struct block *a = t->blocks[i].block, *b = t->blocks[i + 1].block;
    if (last) {
        return;
    }
    b = t->blocks[i + 1].block = resize_block(b, BLOCK_MAX);
    b->n = a->n / 2;
    a->n -= b->n;
    memcpy(b->at, &a->at[a->n], b->n * sizeof(b->at[0]));
    update_bounds(&t->blocks[i]);
    update_bounds(&t->blocks[i + 1]);
}

void kl_live__intervals_add(struct kl_live__intervals *t, uint64_t lo, uint64_t hi, struct kl_live__group *g) {
    if (t->n_blocks == 0) {
        insert_block(t, 0);
    }
    uint32_t i = find_block(t, lo, g);
    if (t->blocks[i].block->n == BLOCK_MAX) {
        bool last = i + 1 == t->n_blocks && !is_before(lo, g, &t->blocks[i].block->at[BLOCK_MAX - 1]);
        split_block(t, i, last);
        i += last || !is_before(lo, g, &t->blocks[i + 1].block->at[0]);
    }
    struct kl_live__interval_block *head = &t->blocks[i];
    if (head->block->n == head->block->cap) {
        head->block = resize_block(head->block, KL_MIN(2 * head->block->cap, BLOCK_MAX));
    }
    struct block *b = head->block;
    uint32_t at = find_place(b, lo, g);
    memmove(&b->at[at + 1], &b->at[at], (b->n - at) * sizeof(b->at[0]));
    b->at[at] = (struct interval){lo, hi, g};
    head->max = b->n++ > 0 ? KL_MAX(head->max, hi) : hi;
    head->lo = b->at[0].lo;
}

void kl_live__intervals_remove(struct kl_live__intervals *t, uint64_t lo, struct kl_live__group *g) {
    uint32_t i = find_block(t, lo, g);
    struct block *b = t->blocks[i].block;
    uint32_t at = find_place(b, lo, g);
    KL_ASSERT(at < b->n && b->at[at].group == g);
    b->n--;
    memmove(&b->at[at], &b->at[at + 1], (b->n - at) * sizeof(b->at[0]));
    if (b->n > 0) {
        t->blocks[i].block = b->n < b->cap / 4 ? resize_block(b, b->cap / 2) : b;
        update_bounds(&t->blocks[i]);
        return;
    }
    free(b);
    t->n_blocks--;
    memmove(&t->blocks[i], &t->blocks[i + 1], (t->n_blocks - i) * sizeof(*t->blocks));
    if (t->n_blocks == 0) {
        kl_live__intervals_deinit(t);
    }
}

void kl_live__intervals_find(
    const struct kl_live__intervals *t, uint64_t at, void (*visit)(void *ctx, struct kl_live__group *g), void *ctx) {
    for (uint32_t i = 0; i < t->n_blocks && t->blocks[i].lo <= at; i++) {
        const struct block *b = t->blocks[i].block;
        for (uint32_t k = 0; t->blocks[i].max >= at && k < b->n && b->at[k].lo <= at; k++) {
            if (b->at[k].hi >= at) {
                visit(ctx, b->at[k].group);
            }
        }
    }
}

/* ---- values as numbers ---- */

static uint64_t order_of_double(double d) {
    uint64_t bits;
    d = d == 0 ? 0 : d; /* no negative zero */
    memcpy(&bits, &d, sizeof(bits));
    if (d != d) { /* above everything */
        return UINT64_MAX;
    }
    return bits >> 63 ? ~bits : bits | 1ull << 63;
}

uint64_t kl_live__value_order(const struct kl_val *v) {
    uint64_t order = 0;
    switch (kl_type_repr(v->type)) {
    case KL_REPR_BOOL:
        return v->b;
    case KL_REPR_INT16:
    case KL_REPR_INT32:
    case KL_REPR_INT64:
        return (uint64_t)v->i ^ 1ull << 63;
    case KL_REPR_FLOAT32:
    case KL_REPR_FLOAT64:
        return order_of_double(v->d);
    case KL_REPR_DECIMAL:
        return order_of_double(kl_dec_to_double(kl_val_dec(v), v->scale));
    case KL_REPR_TEXT: /* the first eight bytes */
    case KL_REPR_BYTES:
    case KL_REPR_UUID:
        for (uint32_t i = 0; i < 8; i++) {
            order = order << 8 | (i < v->len ? (uint8_t)v->s[i] : 0);
        }
        return order;
    case KL_REPR_FLOATS:
    case KL_REPR_NONE:
        break;
    }
    return 0; /* lies in no range */
}

/* Intervals are sorted by (lower bound, owner) and stored in blocks of at most 1024. A list holds the smallest lower
 * bound and the largest upper bound of each block, so a search reads only the blocks that can contain a match. With a
 * million disjoint intervals, a search scans a list that fits in the CPU cache and does a binary search in one
 * block. */
#include "base/intervals.h"

#include <stdlib.h>

#define BLOCK_MAX 1024

struct interval {
    uint64_t lo, hi;
    void *owner;
};
struct block {
    uint32_t n, cap;
    struct interval at[];
};
struct kl_interval_block {
    uint64_t lo, max; /* smallest lower bound and largest upper bound in the block */
    uint64_t widest;  /* length of the block's longest interval; limits how far back a search must start */
    struct block *block;
};

void kl_intervals_deinit(struct kl_intervals *t) {
    for (uint32_t i = 0; i < t->n_blocks; i++) {
        free(t->blocks[i].block);
    }
    free(t->blocks);
    *t = (struct kl_intervals){0};
}

static bool is_before(uint64_t lo, const void *owner, const struct interval *r) {
    return lo != r->lo ? lo < r->lo : (uintptr_t)owner < (uintptr_t)r->owner;
}

/* Returns the index of the last block that starts at or before (lo, owner), or 0 if there is none. */
static uint32_t find_block(const struct kl_intervals *t, uint64_t lo, const void *owner) {
    uint32_t from = 0, to = t->n_blocks;
    while (to - from > 1) {
        uint32_t mid = from + (to - from) / 2;
        *(is_before(lo, owner, &t->blocks[mid].block->at[0]) ? &to : &from) = mid;
    }
    return from;
}

/* Returns the number of intervals in the block that sort before (lo, owner). */
static uint32_t find_position(const struct block *b, uint64_t lo, const void *owner) {
    uint32_t from = 0, to = b->n;
    while (from < to) {
        uint32_t mid = from + (to - from) / 2;
        const struct interval *r = &b->at[mid];
        if ((r->lo == lo && r->owner == owner) || is_before(lo, owner, r)) {
            to = mid;
        } else {
            from = mid + 1;
        }
    }
    return from;
}

static void update_bounds(struct kl_interval_block *head) {
    head->lo = head->block->at[0].lo;
    head->max = head->widest = 0;
    for (uint32_t i = 0; i < head->block->n; i++) {
        head->max = KL_MAX(head->max, head->block->at[i].hi);
        head->widest = KL_MAX(head->widest, head->block->at[i].hi - head->block->at[i].lo);
    }
}

static struct block *resize_block(struct block *b, uint32_t cap) {
    b = kl_xrealloc(b, sizeof(*b) + cap * sizeof(b->at[0]));
    b->cap = cap;
    return b;
}

/* Inserts an empty block at index i. The list grows by powers of two. */
static void insert_block(struct kl_intervals *t, uint32_t i) {
    if ((t->n_blocks & (t->n_blocks - 1)) == 0) {
        t->blocks = kl_xrealloc(t->blocks, KL_MAX(1u, 2 * t->n_blocks) * sizeof(*t->blocks));
    }
    memmove(&t->blocks[i + 1], &t->blocks[i], (t->n_blocks - i) * sizeof(*t->blocks));
    t->n_blocks++;
    t->blocks[i].block = resize_block(NULL, 1);
    t->blocks[i].block->n = 0;
}

/* Inserts a new block after the full block i, and moves half of the intervals into it. If the new interval sorts after
 * all others (`last`), nothing is moved, because intervals often arrive in order. */
static void split_block(struct kl_intervals *t, uint32_t i, bool last) {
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

void kl_intervals_add(struct kl_intervals *t, uint64_t lo, uint64_t hi, void *owner) {
    if (t->n_blocks == 0) {
        insert_block(t, 0);
    }
    uint32_t i = find_block(t, lo, owner);
    if (t->blocks[i].block->n == BLOCK_MAX) {
        bool last = i + 1 == t->n_blocks && !is_before(lo, owner, &t->blocks[i].block->at[BLOCK_MAX - 1]);
        split_block(t, i, last);
        i += last || !is_before(lo, owner, &t->blocks[i + 1].block->at[0]);
    }
    struct kl_interval_block *head = &t->blocks[i];
    if (head->block->n == head->block->cap) {
        head->block = resize_block(head->block, KL_MIN(2 * head->block->cap, BLOCK_MAX));
    }
    struct block *b = head->block;
    uint32_t at = find_position(b, lo, owner);
    memmove(&b->at[at + 1], &b->at[at], (b->n - at) * sizeof(b->at[0]));
    b->at[at] = (struct interval){lo, hi, owner};
    head->widest = b->n > 0 ? KL_MAX(head->widest, hi - lo) : hi - lo;
    head->max = b->n++ > 0 ? KL_MAX(head->max, hi) : hi;
    head->lo = b->at[0].lo;
}

void kl_intervals_remove(struct kl_intervals *t, uint64_t lo, void *owner) {
    uint32_t i = find_block(t, lo, owner);
    struct block *b = t->blocks[i].block;
    uint32_t at = find_position(b, lo, owner);
    KL_ASSERT(at < b->n && b->at[at].owner == owner);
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
        kl_intervals_deinit(t);
    }
}

void kl_intervals_find(const struct kl_intervals *t, uint64_t at, void (*visit)(void *ctx, void *owner), void *ctx) {
    for (uint32_t i = 0; i < t->n_blocks && t->blocks[i].lo <= at; i++) {
        if (t->blocks[i].max < at) {
            continue;
        }
        const struct block *b = t->blocks[i].block;
        for (uint32_t k = find_position(b, at - KL_MIN(at, t->blocks[i].widest), NULL); k < b->n && b->at[k].lo <= at;
             k++) {
            if (b->at[k].hi >= at) {
                visit(ctx, b->at[k].owner);
            }
        }
    }
}

/* Pairs the rows of two runs of a query in three steps:
 *
 *   1. Equal rows at the start and at the end are skipped, which usually leaves only a few rows.
 *   2. Equal rows are paired regardless of their position.
 *   3. The remaining rows with equal keys are paired. Each such pair is one updated row.
 *
 * The key is the query's row key. If none is known, it is the shortest prefix of the columns that distinguishes the
 * remaining rows. This typically finds the GROUP BY columns, so a group whose count has changed becomes one update. If
 * a single row remains on each side, the two are paired. A wrong guess is harmless, because clients then find old rows
 * by all their values. */
#include "live/result.h"

#include <stdlib.h>

#define LEADING_MAX 8

struct matcher {
    struct kl_live__row_match *match;
    const struct kl_live__text_rows *old, *new_;
    const uint16_t *key; /* key columns; NULL means the first n_leading columns */
    size_t n_parts, n_leading;
    /* Hash chains of the old rows. Entries are 1-based row numbers, and 0 ends a chain. */
    uint32_t *heads, *next;
    size_t mask;
    uint64_t *old_keys, *new_keys;
    size_t left_old, left_new; /* numbers of rows that are not paired yet */
};

/* ---- rows and keys ---- */

/* Returns a pointer to the start of cell `n` of a row. */
static const char *find_cell(struct kl_slice row, size_t n) {
    const char *p = row.ptr, *end = row.ptr + row.len;
    for (; n > 0; n--) {
        const char *stop = memchr(p, KL_LIVE__CELL_END, (size_t)(end - p));
        if (!stop) {
            return end + 1;
        }
        p = stop + 1;
    }
    return p;
}

/* Returns part `i` of a row's key. A key of leading columns consists of a single part. */
static struct kl_slice key_part(const struct matcher *x, struct kl_slice row, size_t i) {
    const char *from = x->key ? find_cell(row, x->key[i]) : row.ptr;
    struct kl_slice rest = kl_slice(from, (size_t)(row.ptr + row.len - from));
    return kl_slice(from, (size_t)(find_cell(rest, x->key ? 1 : x->n_leading) - 1 - from));
}

static uint64_t key_hash(const struct matcher *x, struct kl_slice row) {
    uint64_t hash = 0;
    for (size_t i = 0; i < x->n_parts; i++) {
        hash = hash * UINT64_C(0x9e3779b97f4a7c15) ^ kl_slice_hash(key_part(x, row, i));
    }
    return hash;
}

static bool same_key(const struct matcher *x, struct kl_slice a, struct kl_slice b) {
    for (size_t i = 0; i < x->n_parts; i++) {
        if (!kl_slice_eq(key_part(x, a, i), key_part(x, b, i))) {
            return false;
        }
    }
    return true;
}

/* ---- equal rows ---- */

/* Skips the rows that are equal at the start and at the end of both runs, and records the range that remains. */
static void skip_ends(struct matcher *x) {
    struct kl_live__row_match *m = x->match;
    size_t shorter = KL_MIN(x->old->n, x->new_->n), last = 0;
    while (m->first < shorter && kl_live__row_equal(x->old, m->first, x->new_, m->first)) {
        m->first++;
    }
    while (
        last < shorter - m->first && kl_live__row_equal(x->old, x->old->n - 1 - last, x->new_, x->new_->n - 1 - last)) {
        last++;
    }
    m->n_old = x->old->n - m->first - last;
    m->n_new = x->new_->n - m->first - last;
    m->any = m->n_old > 0 || m->n_new > 0;
    x->left_old = m->n_old;
    x->left_new = m->n_new;
}

/* Allocates the hash chains and the result arrays for the remaining rows. Returns false if out of memory. */
static bool alloc_matcher(struct matcher *x) {
    struct kl_live__row_match *m = x->match;
    size_t heads = 4;
    while (heads < m->n_old * 2) {
        heads *= 2;
    }
    x->mask = heads - 1;
    m->from = calloc(m->n_new + 1, sizeof(*m->from));
    m->continues = calloc(m->n_old + 1, sizeof(*m->continues));
    x->heads = calloc(heads + m->n_old, sizeof(*x->heads));
    x->old_keys = malloc((m->n_old + m->n_new + 1) * sizeof(*x->old_keys));
    if (!m->from || !m->continues || !x->heads || !x->old_keys) {
        return false;
    }
    x->next = x->heads + heads;
    x->new_keys = x->old_keys + m->n_old;
    return true;
}

static void add_to_chain(struct matcher *x, size_t i, uint64_t hash) {
    uint32_t *head = &x->heads[hash & x->mask];
    x->next[i] = *head;
    *head = (uint32_t)i + 1;
}

static void pair_rows(struct matcher *x, uint32_t *link, size_t j) {
    x->match->from[j] = *link;
    x->match->continues[*link - 1] = true;
    *link = x->next[*link - 1];
    x->left_old--;
    x->left_new--;
}

static void match_equal(struct matcher *x) {
    const struct kl_live__row_match *m = x->match;
    for (size_t i = m->n_old; i > 0; i--) {
        add_to_chain(x, i - 1, x->old->rows[m->first + i - 1].hash);
    }
    for (size_t j = 0; j < m->n_new; j++) {
        uint32_t *link = &x->heads[x->new_->rows[m->first + j].hash & x->mask];
        while (*link > 0 && !kl_live__row_equal(x->old, m->first + *link - 1, x->new_, m->first + j)) {
            link = &x->next[*link - 1];
        }
        if (*link > 0) {
            pair_rows(x, link, j);
        }
    }
}

/* ---- changed rows ---- */

static struct kl_slice old_text(const struct matcher *x, size_t i) {
    return kl_live__row_text(x->old, x->match->first + i);
}
static struct kl_slice new_text(const struct matcher *x, size_t j) {
    return kl_live__row_text(x->new_, x->match->first + j);
}

static void hash_keys(struct matcher *x) {
    for (size_t i = 0; i < x->match->n_old; i++) {
        x->old_keys[i] = x->match->continues[i] ? 0 : key_hash(x, old_text(x, i));
    }
    for (size_t j = 0; j < x->match->n_new; j++) {
        x->new_keys[j] = x->match->from[j] ? 0 : key_hash(x, new_text(x, j));
    }
}

/* Builds hash chains of the unpaired old rows by key. Returns false if two hashes are equal, which means that the key
 * may not be unique. */
static bool chain_keys(struct matcher *x) {
    bool unique = true;
    memset(x->heads, 0, (x->mask + 1) * sizeof(*x->heads));
    for (size_t i = x->match->n_old; i > 0; i--) {
        if (x->match->continues[i - 1]) {
            continue;
        }
        uint64_t key = x->old_keys[i - 1];
        for (uint32_t p = x->heads[key & x->mask]; unique && p > 0; p = x->next[p - 1]) {
            unique = x->old_keys[p - 1] != key;
        }
        add_to_chain(x, i - 1, key);
    }
    return unique;
}

static bool has_same_key_at(const struct matcher *x, size_t i, size_t j) {
    return x->old_keys[i] == x->new_keys[j] && same_key(x, old_text(x, i), new_text(x, j));
}

static void match_keys(struct matcher *x) {
    for (size_t j = 0; j < x->match->n_new; j++) {
        if (x->match->from[j]) {
            continue;
        }
        uint32_t *link = &x->heads[x->new_keys[j] & x->mask];
        while (*link > 0 && !has_same_key_at(x, *link - 1, j)) {
            link = &x->next[*link - 1];
        }
        if (*link > 0) {
            pair_rows(x, link, j);
        }
    }
}

static void match_single(struct matcher *x) {
    size_t i = 0, j = 0;
    while (x->match->continues[i]) {
        i++;
    }
    while (x->match->from[j]) {
        j++;
    }
    x->match->continues[i] = true;
    x->match->from[j] = (uint32_t)i + 1;
}

/* Pairs the remaining rows by the row key or, if there is none, by the shortest unique prefix of the columns. */
static void match_changed(struct matcher *x, size_t n_cols) {
    if (x->left_old == 0 || x->left_new == 0) {
        return;
    }
    if (x->key) {
        hash_keys(x);
        (void)chain_keys(x);
        match_keys(x);
        return;
    }
    if (x->left_old == 1 && x->left_new == 1) {
        match_single(x);
        return;
    }
    for (x->n_leading = 1; x->n_leading < n_cols && x->n_leading <= LEADING_MAX; x->n_leading++) {
        hash_keys(x);
        if (chain_keys(x)) {
            match_keys(x);
            return;
        }
    }
}

bool kl_live__row_match_init(struct kl_live__row_match *m, const struct kl_live__text_rows *old,
    const struct kl_live__text_rows *new_, const uint16_t *row_key, size_t n_row_key, size_t n_cols) {
    struct matcher x = {.match = m,
        .old = old,
        .new_ = new_,
        .key = n_row_key > 0 ? row_key : NULL,
        .n_parts = KL_MAX(n_row_key, (size_t)1)};
    *m = (struct kl_live__row_match){0};
    skip_ends(&x);
    if (!m->any) {
        return true;
    }
    bool ok = alloc_matcher(&x);
    if (ok) {
        match_equal(&x);
        match_changed(&x, n_cols);
    }
    free(x.heads);
    free(x.old_keys);
    return ok;
}

size_t kl_live__row_match_old(const struct kl_live__row_match *m, size_t j) {
    if (j < m->first) {
        return j + 1;
    }
    if (j >= m->first + m->n_new) {
        return j - m->n_new + m->n_old + 1;
    }
    return m->from[j - m->first] > 0 ? m->first + m->from[j - m->first] : 0;
}

void kl_live__row_match_deinit(struct kl_live__row_match *m) {
    free(m->from);
    free(m->continues);
}

/* Buffers and sorts rows.
 *
 * Each row is a single allocation that holds its values and the bytes that they borrow, so dropping a row frees its
 * memory immediately. Rows are collected and sorted at the end, unless they arrived in order, as chat messages
 * typically do. With a bound (LIMIT), the rows form a binary max-heap once the bound is reached. Its root is the last
 * row that still qualifies, and a row that sorts after the root is rejected before anything is copied.
 *
 * Ties are broken by arrival order, which makes the sort stable even though the heap reorders the rows. */
#include "base/sort.h"
#include "sql/exec/rows.h"

#include <stdlib.h>

void kl_sorter__init(
    struct kl_sorter *s, const struct kl_select *sel, uint64_t bound, size_t max_bytes, struct kl_charge *charge) {
    *s = (struct kl_sorter){
        .order = sel->order,
        .n_keys = sel->n_order,
        .n_out = sel->n_output + sel->n_locks,
        .bound = bound,
        .max_bytes = max_bytes,
        .in_order = true,
    };
    kl_arena_init(&s->arena, SIZE_MAX); /* the arena has no limit of its own, because copy_row enforces max_bytes */
    s->arena.charge = charge;
}

/* Allocates a row for a sorter that retains a limited number of rows. Returns NULL if out of memory or if the user's
 * memory limit is reached. */
static struct kl_sort_row *new_bounded_row(struct kl_sorter *s, size_t size, size_t counted) {
    struct kl_sort_row *row = malloc(size);
    if (row != NULL && s->arena.charge != NULL && !kl_charge_add(s->arena.charge, counted)) {
        free(row);
        return NULL;
    }
    return row;
}

static void free_bounded_row(struct kl_sorter *s, struct kl_sort_row *row) {
    if (s->arena.charge != NULL) {
        kl_charge_sub(s->arena.charge, row->size);
    }
    s->used_bytes -= row->size;
    free(row);
}

void kl_sorter__deinit(struct kl_sorter *s) {
    for (size_t i = 0; s->bound != UINT64_MAX && i < s->n; i++) {
        free_bounded_row(s, s->rows[i]);
    }
    kl_arena_deinit(&s->arena);
    free(s->rows);
    s->rows = NULL;
    s->n = 0;
}

/* ---- comparing rows ---- */

static int compare_keys(const struct kl_sorter *s, const struct kl_val *a, const struct kl_val *b) {
    return kl_order_compare(s->order, s->n_keys, a, b);
}

static int compare_rows(const struct kl_sorter *s, const struct kl_sort_row *a, const struct kl_sort_row *b) {
    int c = compare_keys(s, a->vals, b->vals);
    return c ? c : (a->seq > b->seq) - (a->seq < b->seq);
}

static int compare_row_pointers(const void *a, const void *b, void *ctx) {
    return compare_rows(ctx, *(struct kl_sort_row *const *)a, *(struct kl_sort_row *const *)b);
}

/* ---- copying rows ---- */

static char *copy_val(const struct kl_val *v, struct kl_val *to, char *bytes) {
    *to = *v;
    size_t len = kl_val_borrowed(v);
    if (len > 0) {
        memcpy(bytes, v->s, len);
        to->s = bytes;
    }
    return bytes + len;
}

/* Makes a deep copy of a row in one allocation. Returns NULL and sets err if the memory limit is exceeded. */
static struct kl_sort_row *copy_row(struct kl_sorter *s, const struct kl_val *keys, const struct kl_val *out) {
    size_t n = s->n_keys + s->n_out, size = sizeof(struct kl_sort_row) + n * sizeof(struct kl_val);
    for (size_t i = 0; i < s->n_keys; i++) {
        size += kl_val_borrowed(&keys[i]);
    }
    for (size_t i = 0; i < s->n_out; i++) {
        size += kl_val_borrowed(&out[i]);
    }
    size_t charge = size + sizeof(void *) + 16; /* includes the list entry and allocator overhead */
    struct kl_sort_row *row = NULL;
    if (s->used_bytes + charge <= s->max_bytes) {
        row = s->bound == UINT64_MAX ? kl_arena_alloc(&s->arena, size) : new_bounded_row(s, size, charge);
    }
    if (!row) {
        return NULL;
    }
    s->used_bytes += charge;
    row->seq = s->arrived;
    row->size = charge;
    char *bytes = (char *)(row->vals + n);
    for (size_t i = 0; i < n; i++) {
        bytes = copy_val(i < s->n_keys ? &keys[i] : &out[i - s->n_keys], &row->vals[i], bytes);
    }
    return row;
}

/* ---- max-heap: no row sorts before its children, so the root sorts last ---- */

static void swap_rows(struct kl_sort_row **a, struct kl_sort_row **b) {
    struct kl_sort_row *t = *a;
    *a = *b;
    *b = t;
}

static void sift_down(struct kl_sorter *s, size_t i) {
    for (;;) {
        size_t last = i;
        for (size_t child = 2 * i + 1; child <= 2 * i + 2 && child < s->n; child++) {
            last = compare_rows(s, s->rows[child], s->rows[last]) > 0 ? child : last;
        }
        if (last == i) {
            return;
        }
        swap_rows(&s->rows[i], &s->rows[last]);
        i = last;
    }
}

static void reverse(struct kl_sorter *s) {
    for (size_t i = 0; i < s->n / 2; i++) {
        swap_rows(&s->rows[i], &s->rows[s->n - 1 - i]);
    }
}

static void make_heap(struct kl_sorter *s) {
    if (s->in_order) {
        reverse(s);
        return;
    }
    for (size_t i = s->n / 2; i-- > 0;) {
        sift_down(s, i);
    }
}

/* ---- interface ---- */

bool kl_sorter__accepts(struct kl_sorter *s, const struct kl_val *keys) {
    s->arrived++;
    if (s->n < s->bound) {
        return true;
    }
    /* a row that ties with the last retained row is rejected, because it arrived later */
    return s->n > 0 && s->n_keys > 0 && compare_keys(s, keys, s->rows[0]->vals) < 0;
}

bool kl_sorter__is_past(const struct kl_sorter *s, const struct kl_val *keys, size_t n_keys) {
    return s->n == s->bound && s->n > 0 && kl_order_compare(s->order, n_keys, keys, s->rows[0]->vals) > 0;
}

static enum kl_rc replace_last(
    struct kl_sorter *s, const struct kl_val *keys, const struct kl_val *out, struct kl_err *err) {
    free_bounded_row(s, s->rows[0]); /* free first, so that only retained rows count toward the limit */
    struct kl_sort_row *row = copy_row(s, keys, out);
    s->rows[0] = row ? row : s->rows[--s->n];
    s->in_order = false;
    sift_down(s, 0);
    return row ? KL_OK : kl_fail_memory(err);
}

enum kl_rc kl_sorter__add(
    struct kl_sorter *s, const struct kl_val *keys, const struct kl_val *out, struct kl_err *err) {
    if (s->n == s->bound) {
        return replace_last(s, keys, out, err);
    }
    struct kl_sort_row *row = copy_row(s, keys, out);
    KL_TRY_ALLOC(row != NULL, err);
    s->in_order = s->in_order && (s->n == 0 || compare_keys(s, keys, s->rows[s->n - 1]->vals) >= 0);
    KL_GROW(s->rows, s->cap, s->n + 1);
    s->rows[s->n++] = row;
    if (s->n == s->bound) {
        make_heap(s);
    }
    return KL_OK;
}

/* Sorts the rows with the stable radix sort. They must still be in arrival order. */
static enum kl_rc sort_rows(struct kl_sorter *s, struct kl_steps *steps, struct kl_err *err) {
    kl_autofree struct kl_order_item *items = kl_xmalloc(s->n * sizeof(*items));
    for (size_t i = 0; i < s->n; i++) {
        items[i].keys = s->rows[i]->vals;
    }
    KL_TRY(kl_order_sort(s->order, s->n_keys, items, s->n, steps, err));
    for (size_t i = 0; i < s->n; i++) {
        s->rows[i] = (struct kl_sort_row *)((const char *)items[i].keys - offsetof(struct kl_sort_row, vals));
    }
    return KL_OK;
}

enum kl_rc kl_sorter__finish(struct kl_sorter *s, struct kl_steps *steps, struct kl_err *err) {
    if (!s->in_order && s->n < s->bound) {
        return sort_rows(s, steps, err);
    }
    if (!s->in_order) {
        return kl_sort((struct kl_sort){s->rows, s->n, sizeof(*s->rows), compare_row_pointers, s}, steps, err);
    }
    if (s->n == s->bound) {
        reverse(s);
    }
    return KL_OK;
}

void kl_sorter__release(struct kl_sorter *s) {
    KL_ASSERT(s->bound != UINT64_MAX);
    struct kl_sort_row *last = s->n == s->bound ? s->rows[--s->n] : NULL;
    while (s->n > 0) {
        free_bounded_row(s, s->rows[--s->n]);
    }
    if (last != NULL) {
        s->rows[0] = last;
        s->n = s->bound = 1;
    }
}

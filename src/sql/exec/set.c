/* Sets: sorted in-memory copies of the rows that a policy's subquery can match. See subquery.h. */
#include "sql/exec/exec.h"
#include "sql/exec/subquery.h"
#include "sql/expr/node.h"

#include <stdlib.h>

#define SETS_BYTES ((size_t)32 << 20) /* memory limit for the cached rows of all policy subqueries in one execution */
#define ROW_STEPS 500
#define EDIT_ROWS 16         /* an edited set grows by this many rows at once */
#define ADDED_BYTES_MIN 1000 /* kl_sets_edit may add this many bytes, plus an eighth of the loaded ones */

struct kl_sets *kl_sets_new(size_t n) {
    struct kl_sets *s = kl_xcalloc(1, sizeof(*s) + n * sizeof(s->items[0]));
    s->refs = 1;
    s->n = n;
    kl_arena_init(&s->arena, SETS_BYTES);
    return s;
}

struct kl_sets *kl_sets_ref(struct kl_sets *s) {
    if (s != NULL) {
        atomic_fetch_add_explicit(&s->refs, 1, memory_order_relaxed);
    }
    return s;
}

void kl_sets_unref(struct kl_sets *s) {
    if (s != NULL && atomic_fetch_sub_explicit(&s->refs, 1, memory_order_acq_rel) == 1) {
        for (size_t i = 0; i < s->n; i++) {
            free(s->items[i].rows);
        }
        kl_arena_deinit(&s->arena);
        free(s);
    }
}

bool kl_sets_equal(const struct kl_sets *a, const struct kl_sets *b) {
    KL_ASSERT(a->n == b->n);
    for (size_t i = 0; a != b && i < a->n; i++) {
        const struct kl_set *x = &a->items[i], *y = &b->items[i];
        if (x->n != y->n) {
            return false;
        }
        for (size_t k = 0; k < x->n * x->width; k++) {
            if (!kl_val_same(&x->rows[k], &y->rows[k])) {
                return false;
            }
        }
    }
    return true;
}

/* ---- loading ---- */

static int compare_values(const struct kl_val *a, const struct kl_val *b) {
    return a->null || b->null ? a->null - b->null : kl_val_cmp(a, b);
}

/* Orders a subquery's cached rows by the key and then by all columns, so that equal sets of rows have identical
 * order. */
static int compare_rows(const void *left, const void *right, void *ctx) {
    const struct kl_subquery *q = ctx;
    const struct kl_val *a = left, *b = right;
    int c = q->key != NULL ? compare_values(&a[q->key_slot], &b[q->key_slot]) : 0;
    for (size_t i = 0; c == 0 && i + 1 < q->n_slots; i++) {
        c = a[i].type == KL_T_EMBEDDING ? 0 : compare_values(&a[i], &b[i]);
    }
    return c;
}

static enum kl_rc add_row(struct kl_sets *s, struct kl_set *set, size_t *cap, const struct kl_val *row) {
    if (set->n == KL_SET_ROWS_MAX || (set->n + 1) * set->width * sizeof(*row) > SETS_BYTES) {
        return KL_E_TOO_LARGE;
    }
    KL_GROW(set->rows, *cap, (set->n + 1) * set->width + 1);
    for (size_t i = 0; i < set->width; i++) {
        KL_TRY_ALLOC(kl_val_dup(&s->arena, &row[i], &set->rows[set->n * set->width + i]), NULL);
        s->bytes += sizeof(*row) + kl_val_borrowed(&row[i]);
    }
    set->n++;
    return KL_OK;
}

/* Adds to the set those rows of the source that satisfy the subquery's conditions without outer values. Returns
 * KL_E_END on success, or KL_E_TOO_LARGE if a row or memory limit is reached. */
static enum kl_rc read_rows(
    struct kl_sets *s, struct kl_set *set, const struct kl_set_input *in, struct kl_eval ev, struct kl_err *err) {
    const struct kl_subquery *q = in->subquery;
    struct kl_val *row = KL_ARENA_ARRAY(ev.arena, struct kl_val, q->n_slots);
    struct kl_arena_mark mark = kl_arena_mark(ev.arena);
    size_t cap = 0;
    ev.row = row;
    for (uint64_t n = 0; row != NULL && n < in->max_rows; n++) {
        bool meets = false;
        KL_TRY(kl_eval_charge(&ev, ROW_STEPS, err));
        KL_TRY(in->source->next(in->source, row, err));
        if (row[set->width].i < in->unseen_seq && (q->key == NULL || !row[q->key_slot].null) &&
            (in->keys.col < 0 || kl_range_contains(&in->keys, &row[q->key_slot]))) {
            KL_TRY(kl_expr_test_row(q->fixed, &ev, &meets, err));
        }
        if (meets) {
            KL_TRY(add_row(s, set, &cap, row));
        }
        kl_arena_rewind(ev.arena, mark);
    }
    return KL_E_TOO_LARGE;
}

enum kl_rc kl_sets_read(
    struct kl_sets *s, size_t index, const struct kl_set_input *in, struct kl_eval *ev, struct kl_err *err) {
    struct kl_set set = {.is_loaded = true, .width = in->subquery->n_slots - 1};
    enum kl_rc rc = read_rows(s, &set, in, *ev, err);
    if (rc != KL_E_END) {
        free(set.rows);
        return rc;
    }
    if (set.n > 1 && set.width > 0) {
        qsort_r(set.rows, set.n, set.width * sizeof(*set.rows), compare_rows, (void *)in->subquery);
    }
    s->items[index] = set;
    return KL_OK;
}

/* ---- editing ---- */

size_t kl_sets_reserved_bytes(const struct kl_sets *s) { return s->bytes + s->bytes / 8 + ADDED_BYTES_MIN; }

bool kl_sets_edit(struct kl_sets *s, size_t index, const struct kl_subquery *q, const struct kl_val *row, bool adds,
    size_t *ret_moved) {
    struct kl_set *set = &s->items[index];
    size_t width = set->width, bytes = width * sizeof(*row);
    kl_autofree struct kl_val *slots = kl_xmalloc(bytes);
    for (size_t i = 0; i < width; i++) {
        slots[i] = row[q->slots[i]];
        s->added_bytes += adds ? sizeof(*row) + kl_val_borrowed(&slots[i]) : 0;
        if (adds &&
            (s->bytes + s->added_bytes > kl_sets_reserved_bytes(s) || !kl_val_dup(&s->arena, &slots[i], &slots[i]))) {
            return false;
        }
    }

    size_t first = kl_set_find(set, q, &slots[q->key_slot]), at = first;
    while (at < set->n && compare_rows(&set->rows[at * width], slots, (void *)q) < 0) {
        at++;
    }
    *ret_moved = (set->n - first) * width;
    if (adds) {
        set->rows = kl_xrealloc(set->rows, (set->n / EDIT_ROWS + 1) * EDIT_ROWS * bytes);
        memmove(&set->rows[(at + 1) * width], &set->rows[at * width], (set->n++ - at) * bytes);
        memcpy(&set->rows[at * width], slots, bytes);
        return true;
    }
    for (size_t i = 0; i < width; i++) {
        if (at == set->n || !kl_val_same(&set->rows[at * width + i], &slots[i])) {
            return false;
        }
    }
    memmove(&set->rows[at * width], &set->rows[(at + 1) * width], (--set->n - at) * bytes);
    return true;
}

/* ---- searching ---- */

size_t kl_set_find(const struct kl_set *set, const struct kl_subquery *q, const struct kl_val *key) {
    size_t lo = 0, hi = set->n;
    while (lo < hi) {
        size_t mid = lo + (hi - lo) / 2;
        if (kl_val_cmp(&set->rows[mid * set->width + q->key_slot], key) < 0) {
            lo = mid + 1;
        } else {
            hi = mid;
        }
    }
    return lo;
}

bool kl_set_keys(const struct kl_set *set, const struct kl_subquery *q, struct kl_type type, struct kl_arena *arena,
    struct kl_range_values *ret) {
    ret->in = KL_ARENA_ARRAY(arena, struct kl_val, set->n + 1);
    ret->n_in = 0;
    for (size_t i = 0; ret->in != NULL && i < set->n; i++) {
        const struct kl_val *key = &set->rows[i * set->width + q->key_slot];
        bool repeated = i > 0 && kl_val_cmp(key - set->width, key) == 0;
        if (!repeated && kl_val_cast(key, type, KL_CAST_EXPLICIT, arena, &ret->in[ret->n_in], NULL) == KL_OK) {
            ret->n_in++; /* Count only keys that could be cast, because any other key equals no value of the column. */
        }
    }
    ret->none = ret->n_in == 0;
    return ret->in != NULL;
}

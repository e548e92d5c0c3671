/* The functions run on the thread that reads the scan. */
#include "storage/scan/deterministic.h"

#include "catalog/index.h"
#include "sql/exec/exec.h"
#include "sql/plan/hidden_rows.h"
#include "storage/scan/policy_state.h"

#include <stdlib.h>

/* A subscription's loads choose their own access path, and always read in _seq order. */
bool kl__scan_is_deterministic(const struct kl_scan *scan) {
    const struct kl_plan *plan = scan->policy_state != NULL ? scan->policy_state->subqueries.plan : NULL;
    return plan != NULL && plan->kind != KL_PLAN_SUBSCRIBE && kl_plan_hides_rows(plan);
}

static enum kl_rc get_column(const struct kl__row_source *s, unsigned col, struct kl_val *ret, struct kl_err *err) {
    enum kl_rc rc = kl_table_get(s->table, &s->view, col, &s->policy_state->arena, ret);
    return rc == KL_OK ? KL_OK : kl__scan_unreadable(s->table, s->view.head.seq, rc, err);
}

/* ---- predicate ranges ---- */

enum kl_rc kl__test_filter_ranges(const struct kl__row_source *s, struct kl_err *err) {
    bool passes = true;
    for (const struct kl_range_values *d = s->filter_ranges; passes && d != NULL; d = d->next) {
        passes = !d->none;
        if (passes && d->col >= 0 && kl_type_ops(s->table->cols[d->col].type.id)->is_key) {
            struct kl_arena_mark mark = kl_arena_mark(&s->policy_state->arena);
            struct kl_val v;
            KL_TRY(get_column(s, (unsigned)d->col, &v, err));
            passes = kl_range_contains(d, &v);
            kl_arena_rewind(&s->policy_state->arena, mark);
        }
    }
    return passes ? KL_OK : KL_E_ROW_FILTERED;
}

/* ---- key ranges ---- */

bool kl__path_is_computed(const struct kl_table *t, const struct kl_access_path *path) {
    const struct kl_index *index = path->index_id != 0 ? kl_table_index(t, path->index_id) : NULL;
    bool is_computed = index != NULL && kl_index_is_computed(index);
    for (size_t i = 0; !is_computed && i < path->n_arms; i++) {
        is_computed = kl__path_is_computed(t, &path->arms[i]);
    }
    return is_computed;
}

/* Encodes the key that the current row has in an index, or its primary key if index_id is 0. */
static enum kl_rc encode_key(
    const struct kl__row_source *s, uint32_t index_id, struct kl_buf *ret, struct kl_err *err) {
    const struct kl_index *index = index_id != 0 ? kl_table_index(s->table, index_id) : NULL;
    const uint16_t *cols = index != NULL ? index->cols : s->table->pk;
    size_t n = index != NULL ? index->n_cols : s->table->n_pk;
    struct kl_val vals[KL_INDEX_COLS_MAX];
    KL_ASSERT(n <= KL_LEN(vals));

    struct kl_arena_mark mark = kl_arena_mark(&s->policy_state->arena);
    for (size_t i = 0; i < n; i++) {
        KL_TRY(get_column(s, cols[i], &vals[i], err));
    }
    uint32_t any_scale = kl_table_any_scale(s->table, cols, n);
    enum kl_rc rc =
        index != NULL ? kl_index_encode(vals, n, any_scale, ret, err) : kl_pk_encode(vals, n, any_scale, ret, err);
    kl_arena_rewind(&s->policy_state->arena, mark);
    return rc;
}

struct index_key {
    uint32_t index;
    struct kl_slice bytes;
};

static int compare_key_with_range(const void *a, const void *b) {
    const struct index_key *key = a;
    const struct kl__path_range *r = b;
    if (key->index != r->index) {
        return key->index < r->index ? -1 : 1;
    }
    if (kl_slice_cmp(key->bytes, r->keys.from) < 0) {
        return -1;
    }
    return r->keys.to.ptr != NULL && kl_slice_cmp(key->bytes, r->keys.to) >= 0;
}

static bool has_key(const struct kl__path_entries *x, struct index_key key) {
    if (!x->path->nulls_moved) {
        return bsearch(&key, x->ranges, x->n_ranges, sizeof(*x->ranges), compare_key_with_range) != NULL;
    }
    bool has = false;
    for (size_t i = 0; !has && i < x->n_ranges; i++) { /* these ranges are not in key order */
        has = compare_key_with_range(&key, &x->ranges[i]) == 0;
    }
    return has;
}

enum kl_rc kl__test_key_ranges(const struct kl__row_source *s, const struct kl__path_entries *x, struct kl_err *err) {
    for (size_t i = 0; x->n_ranges > 0 && i < x->n_open; i++) {
        char bytes[KL_PK_MAX + 1];
        struct kl_buf key = kl_buf_on(bytes, sizeof(bytes));
        KL_TRY(encode_key(s, x->open[i].id, &key, err));
        if (has_key(x, (struct index_key){x->open[i].id, kl_buf_view(&key)})) {
            return KL_OK;
        }
    }
    return KL_E_ROW_FILTERED;
}

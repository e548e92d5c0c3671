/* A path qualifies if it is a single unordered range with an equality, and constrains every column that is read. The
 * filter then has no condition on another column, so the alternative paths are not worth counting. */
#include "storage/scan/index_only.h"

#include "catalog/index.h"
#include "kv/key_decode.h"

/* Returns true if each of the n columns in `wanted` is _seq or one of the first n_cols key columns. */
static bool covers(const uint16_t *cols, size_t n_cols, const int16_t *wanted, size_t n) {
    for (size_t i = 0; i < n; i++) {
        bool is_found = wanted[i] == KL_COL_SEQ;
        for (size_t k = 0; k < n_cols; k++) {
            is_found |= cols[k] == wanted[i];
        }
        if (!is_found) {
            return false;
        }
    }
    return true;
}

struct kl__index_only *kl__index_only_new(const struct kl_scan *scan, const struct kl_access_path *path) {
    const struct kl_table *t = scan->table;
    bool is_one_range = path->n_eq > 0 && path->n_in == 0 && path->in_set == NULL && path->n_arms == 0;
    if (!is_one_range || path->ordered || path->n_ordered > 0 || kl__order_column(path) > 0) {
        return NULL;
    }
    const struct kl_index *index = path->index_id != 0 ? kl_table_index(t, path->index_id) : NULL;
    if (path->index_id != 0 && (index == NULL || index->method != KL_INDEX_BTREE || kl_index_is_computed(index))) {
        return NULL;
    }

    const uint16_t *cols = index != NULL ? index->cols : t->pk;
    size_t n_cols = KL_MIN(path->n_eq + (path->n_bounds > 0), (size_t)(index != NULL ? index->n_cols : t->n_pk));
    bool qualifies = covers(cols, n_cols, scan->slots, scan->n_slots), is_policy_uniform = true;
    for (size_t i = 0; qualifies && i < n_cols; i++) {
        qualifies = kl_key_is_decodable(t->cols[cols[i]].type.id);
    }
    for (const struct kl_policy_filter *g = scan->policy_filter; qualifies && g != NULL; g = g->next) {
        qualifies = covers(cols, n_cols, g->cols, g->n_cols);
        is_policy_uniform &= covers(cols, path->n_eq, g->cols, g->n_cols) &&
                             (g->uses & (KL_USES_CLOCK | KL_USES_RANDOM | KL_USES_INLINED_VOLATILE)) == 0;
    }
    if (!qualifies) {
        return NULL;
    }

    struct kl__index_only *x = kl_xmalloc(sizeof(*x) + t->n_cols * sizeof(*x->values));
    *x = (struct kl__index_only){.cols = cols,
        .n_cols = n_cols,
        .is_primary = index == NULL,
        .n_policy_cols = is_policy_uniform ? path->n_eq : 0};
    return x;
}

enum kl_rc kl__index_only_read(
    struct kl__index_only *x, const struct kl__row_source *s, const struct kl__entry *entry, struct kl_err *err) {
    struct kl_reader key;
    size_t policy_len = 0;
    kl_reader_init(&key, entry->key);
    for (size_t i = 0; i < x->n_cols; i++) {
        if (!kl_key_decode(&key, x->is_primary, s->table->cols[x->cols[i]].type.id, &x->values[x->cols[i]])) {
            return KL_E_DECLINED;
        }
        if (i < x->n_policy_cols) {
            policy_len = (size_t)(key.ptr - entry->key.ptr);
        }
    }
    x->seq = entry->seq;

    bool has_passed =
        policy_len > 0 && policy_len == x->passed_len && memcmp(x->passed, entry->key.ptr, policy_len) == 0;
    if (s->policy_filter != NULL && !has_passed) {
        KL_TRY(kl__row_source_test_policy(s, x->values, err));
        x->passed_len = policy_len <= sizeof(x->passed) ? policy_len : 0;
        memcpy(x->passed, entry->key.ptr, x->passed_len);
    }
    return KL_OK;
}

void kl__index_only_fill(
    const struct kl__index_only *x, const struct kl__row_source *s, size_t from, size_t to, struct kl_val *row) {
    for (size_t i = from; i < to; i++) {
        row[i] = s->slots[i] == KL_COL_SEQ ? kl_val_i64(x->seq) : x->values[s->slots[i]];
    }
}

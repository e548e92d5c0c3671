/* Chooses a vector index for a statement that has a LIMIT and is ordered by the distance between a column and a
 * row-independent value. The index is an alternative to scanning all rows, and never replaces a selective path. */
#include "sql/bind/binder.h"
#include "sql/expr/node.h"

/* Returns the distance metric of a sort key that puts the nearest rows first, or 0 for any other key. */
static enum kl_metric metric_of(const struct kl_order_key *k) {
    static const struct {
        const char *function;
        enum kl_metric metric;
        bool descending;
    } known[] = {{"cosine_distance", KL_METRIC_COSINE, false}, {"l2_distance", KL_METRIC_L2, false},
        {"<=>", KL_METRIC_COSINE, false}, {"<->", KL_METRIC_L2, false}, {"<#>", KL_METRIC_DOT, false},
        {"inner_product", KL_METRIC_DOT, true}, {"dot_product", KL_METRIC_DOT, true}};
    for (size_t i = 0; k->expr->kind == KL_EXPR_KIND_CALL && k->expr->func != NULL && i < KL_LEN(known); i++) {
        if (strcmp(k->expr->func->name, known[i].function) == 0 && k->descending == known[i].descending) {
            return known[i].metric;
        }
    }
    return (enum kl_metric)0;
}

static const struct kl_index *find_index(const struct kl_table *t, int col, enum kl_metric m) {
    for (size_t i = 0; i < t->n_indexes; i++) {
        const struct kl_index *x = &t->indexes[i];
        if (x->method == KL_INDEX_HNSW && x->state == KL_INDEX_READY && x->cols[0] == col &&
            kl_index_hnsw(x).metric == m) {
            return x;
        }
    }
    return NULL;
}

enum kl_rc kl_sql__choose_nearest(const struct kl_access_input *in, const struct kl_access_search *search,
    struct kl_access_path *path, struct kl_err *err) {
    const struct kl_order_key *k = in->order;
    bool wide = (kl_access_reads_all(path) || path->is_weak) && !path->ordered;
    enum kl_metric m = in->n_order > 0 && in->limit && wide ? metric_of(k) : (enum kl_metric)0;
    for (int i = 0; m != 0 && i < 2; i++) {
        const struct kl_expr *slot = k->expr->args[i], *query = k->expr->args[!i];
        int col = slot->kind == KL_EXPR_KIND_SLOT && slot->index < in->n_slots ? in->slots[slot->index] : KL_COL_NONE;
        if (col < 0 || (query->flags & (KL_EXPR_ROW | KL_EXPR_VOLATILE)) || !kl_type_is_vector(query->type.id) ||
            (k->nulls_first && in->table->cols[col].nullable)) {
            continue;
        }
        const struct kl_index *x = find_index(in->table, col, m);
        if (x != NULL) {
            struct kl_access_nearest *s = KL_ARENA_NEW(in->arena, struct kl_access_nearest);
            if (s == NULL) {
                return kl_sql__no_memory(err);
            }
            *s = (struct kl_access_nearest){.index_id = x->id,
                .query = query,
                .filter = in->filter,
                .limit = in->limit,
                .offset = in->offset,
                .slots = in->slots,
                .n_slots = in->n_filter_slots,
                .search = search};
            *path = (struct kl_access_path){.nearest = s,
                .newest_likely = path->newest_likely,
                .filter_ranges = path->filter_ranges,
                .n_filter_ranges = path->n_filter_ranges};
            return KL_OK;
        }
    }
    return KL_OK;
}

/* Determines how much of ORDER BY the entries of a key or index provide (access.h).
 *
 * Entries are sorted by their columns with NULLs last, then by _seq, and can also be read in reverse. A column that the
 * filter restricts to one value is ignored, both in ORDER BY and in the index. The engine can produce two more orders
 * at run time: it can move the NULLs of the first significant column to the other end, and it can merge ranges that
 * differ in their leading columns by the columns that follow. */
#include "sql/bind/access/access.h"

static bool is_constant(const struct kl_chooser *c, int col) {
    return kl_conds__find(&c->top, col, KL_OP_EQ) || kl_conds__find(&c->top, col, KL_COND_IS_NULL);
}

/* Returns true if the column can be NULL in a row that satisfies the filter. */
static bool may_be_null(const struct kl_chooser *c, int col) {
    const struct kl_column *column = col >= 0 ? &c->in->table->cols[col] : NULL;
    bool may = column && column->nullable && column->pk_pos == 0;
    for (size_t i = 0; may && i < c->top.n; i++) {
        const struct kl_cond *x = &c->top.list[i];
        may = x->col != col || x->op == KL_COND_IS_NULL || x->op == KL_COND_IN_SET;
    }
    return may;
}

/* Returns true if ORDER BY key i cannot affect the order, because it is constant or repeats an earlier key. */
static bool is_redundant_key(const struct kl_chooser *c, size_t i) {
    int col = kl_chooser__column(c, c->in->order[i].expr);
    if (col == KL_COL_NONE) {
        const struct kl_expr *e = c->in->order[i].expr;
        return !(e->flags & (KL_EXPR_ROW | KL_EXPR_VOLATILE)) && e->n_args == 0 &&
               (e->kind == KL_EXPR_KIND_CONST || e->kind == KL_EXPR_KIND_PARAM || e->kind == KL_EXPR_KIND_OUTER_PARAM);
    }
    bool repeated = false;
    for (size_t k = 0; k < i && !repeated; k++) {
        repeated = kl_chooser__column(c, c->in->order[k].expr) == col;
    }
    return repeated || is_constant(c, col);
}

static size_t skip_constants(const struct kl_chooser *c, const struct kl_key_cols *key, size_t at) {
    while (at < key->n && is_constant(c, key->cols[at])) {
        at++;
    }
    return at;
}

/* Returns true if no two matching rows have the same key, that is, if the key is unique and cannot contain NULLs. */
static bool identifies_rows(const struct kl_chooser *c, const struct kl_key_cols *key) {
    bool does = key->unique;
    for (size_t i = 0; does && i < key->n; i++) {
        does = !may_be_null(c, key->cols[i]);
    }
    return does;
}

/* Returns the number of leading ORDER BY items whose order the primary key or index provides, starting at its column
 * `from`. Sets the direction and the NULL ordering in *p. */
static size_t count_provided_keys(
    const struct kl_chooser *c, const struct kl_key_cols *key, size_t from, bool merged, struct kl_access_path *p) {
    size_t at = from, i = 0;
    for (; i < c->in->n_order; i++) {
        const struct kl_order_key *k = &c->in->order[i];
        int col = kl_chooser__column(c, k->expr);
        if (at == key->n && !merged && identifies_rows(c, key)) {
            return c->in->n_order;
        }
        if (is_redundant_key(c, i)) {
            continue;
        }
        bool first = at == from, moved = may_be_null(c, col) && k->nulls_first != k->descending;
        if (col != (at < key->n ? key->cols[at] : KL_COL_SEQ) || (!first && (k->descending != p->backward || moved))) {
            return first ? 0 : i;
        }
        if (first) {
            p->backward = k->descending;
            p->nulls_moved = moved;
            p->nulls_col = from;
        }
        if (col == KL_COL_SEQ) {
            return c->in->n_order;
        }
        at = skip_constants(c, key, at + 1);
    }
    return i;
}

void kl_chooser__order(
    const struct kl_chooser *c, const struct kl_key_cols *key, size_t n_fixed, struct kl_access_path *p) {
    size_t first = skip_constants(c, key, 0), most = 0;
    /* without a LIMIT, a full sort is faster than merging index ranges or sorting incrementally */
    bool limited = c->in->limit != NULL;
    for (size_t from = first; from == first || (limited && from <= n_fixed); from++) {
        struct kl_access_path tried = {0};
        bool matters = from == skip_constants(c, key, from);
        size_t n = matters ? count_provided_keys(c, key, from, from > first, &tried) : 0;
        if (n > most && (limited || n == c->in->n_order)) {
            most = n;
            p->ordered = n == c->in->n_order;
            p->n_ordered = p->ordered ? 0 : n;
            p->n_merged = from > first ? from : 0;
            p->backward = tried.backward;
            p->nulls_moved = tried.nulls_moved;
            p->nulls_col = tried.nulls_col;
        }
    }
}

bool kl_chooser__seq_order(const struct kl_chooser *c, bool *ret_backward) {
    for (size_t i = 0; i < c->in->n_order; i++) {
        if (kl_chooser__column(c, c->in->order[i].expr) == KL_COL_SEQ) {
            *ret_backward = c->in->order[i].descending;
            return true; /* later ORDER BY keys do not matter, because _seq is unique */
        }
        if (!is_redundant_key(c, i)) {
            return false;
        }
    }
    return false;
}

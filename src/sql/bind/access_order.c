/* How much of ORDER BY the entries of a key or index give (access.h).
 *
 * Entries come by their columns, NULLs last, then by _seq; or all the other way round. A column that the filter holds
 * to one value orders nothing, neither in ORDER BY nor in the index. Two more orders can be had when the statement
 * runs: NULLs of the first column that matters may go to the other end, and ranges that differ in their leading columns
 * may be merged by the columns after these. */
#include "sql/bind/access.h"

static bool is_constant(const struct kl_chooser *c, int col) {
    return kl_conds__find(&c->top, col, KL_OP_EQ) || kl_conds__find(&c->top, col, KL_COND_IS_NULL);
}

/* In a row that meets the filter. */
static bool may_be_null(const struct kl_chooser *c, int col) {
    const struct kl_column *column = col >= 0 ? &c->in->table->cols[col] : NULL;
    bool may = column && column->nullable && column->pk_pos == 0;
    for (size_t i = 0; may && i < c->top.n; i++) {
        const struct kl_cond *x = &c->top.list[i];
        may = x->col != col || x->op == KL_COND_IS_NULL || x->op == KL_COND_IN_SET;
    }
    return may;
}

/* Key i of ORDER BY is the same in all rows that the keys before it leave in a tie. */
static bool orders_nothing(const struct kl_chooser *c, size_t i) {
    int col = kl_chooser__column(c, c->in->order[i].expr);
    if (col == KL_COL_NONE) {
        const struct kl_expr *e = c->in->order[i].expr;
        return !(e->flags & (KL_EXPR_ROW | KL_EXPR_VOLATILE)) && e->n_args == 0 &&
               (e->kind == KL_EXPR_KIND_CONST || e->kind == KL_EXPR_KIND_PARAM || e->kind == KL_EXPR_KIND_GIVEN);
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

static bool tells_rows_apart(const struct kl_chooser *c, const struct kl_key_cols *key) {
    bool does = key->unique;
    for (size_t i = 0; does && i < key->n; i++) {
        does = !may_be_null(c, key->cols[i]);
    }
    return does;
}

/* The leading keys of ORDER BY that the columns from `from` on give. Sets direction and NULLs of *p. */
static size_t count_served(
    const struct kl_chooser *c, const struct kl_key_cols *key, size_t from, bool merged, struct kl_access_path *p) {
    size_t at = from, i = 0;
    for (; i < c->in->n_order; i++) {
        const struct kl_order_key *k = &c->in->order[i];
        int col = kl_chooser__column(c, k->expr);
        if (at == key->n && !merged && tells_rows_apart(c, key)) {
            return c->in->n_order;
        }
        if (orders_nothing(c, i)) {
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
    bool limited = c->in->limit != NULL; /* else sorting everything is quicker than merging, or sorting in parts */
    for (size_t from = first; from == first || (limited && from <= n_fixed); from++) {
        struct kl_access_path tried = {0};
        bool matters = from == skip_constants(c, key, from);
        size_t n = matters ? count_served(c, key, from, from > first, &tried) : 0;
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
            return true; /* whatever follows: no two rows have the same _seq */
        }
        if (!orders_nothing(c, i)) {
            return false;
        }
    }
    return false;
}

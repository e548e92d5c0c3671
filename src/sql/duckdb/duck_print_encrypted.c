/* Rejects comparisons of ENCRYPTED values, which DuckDB would compare as bytes. Type inference has a budget, so the
 * checks run only if the query reads a table that has such a column. */
#include "sql/duckdb/duck_print_internal.h"

enum kl_rc kl_dp__check_comparable(struct kl_dp *p, PgQuery__Node *const *items, size_t n) {
    for (size_t i = 0; p->reads_encrypted && i < n; i++) {
        const PgQuery__Node *item = items[i];
        if (item != NULL && item->node_case == PG_QUERY__NODE__NODE_ROW_EXPR) {
            for (size_t k = 0; k < item->row_expr->n_args; k++) {
                KL_TRY(kl_type_check_comparable(kl_dp__infer(p, item->row_expr->args[k]), p->err));
            }
        } else {
            KL_TRY(kl_type_check_comparable(kl_dp__infer(p, item), p->err));
        }
    }
    return KL_OK;
}

enum kl_rc kl_dp__check_comparable_cols(struct kl_dp *p, const struct kl_dp_cols *cols) {
    for (size_t i = 0; cols != NULL && i < cols->n; i++) {
        KL_TRY(kl_type_check_comparable(cols->cols[i].type, p->err));
    }
    return KL_OK;
}

/* Checks a key that is the position of an output column, its name, or an expression. */
static enum kl_rc check_key(struct kl_dp *p, PgQuery__Node *key, const struct kl_dp_cols *outputs) {
    const char *name = NULL;
    size_t position = 0;
    if (kl_pg__is_integer(key) && key->a_const->ival != NULL && kl_dp__is_counted(outputs)) {
        position = (size_t)key->a_const->ival->ival;
    } else if (key->node_case == PG_QUERY__NODE__NODE_COLUMN_REF && key->column_ref->n_fields == 1) {
        name = kl_pg__string(key->column_ref->fields[0]);
    }
    for (size_t i = 0; outputs != NULL && i < outputs->n; i++) {
        const struct kl_dp_col *c = &outputs->cols[i];
        if (i + 1 == position || (name != NULL && c->name != NULL && kl_pg__same_name(name, c->name))) {
            return kl_type_check_comparable(c->type, p->err);
        }
    }
    return kl_dp__check_comparable(p, &key, 1);
}

enum kl_rc kl_dp__check_keys(struct kl_dp *p, const PgQuery__SelectStmt *s, const struct kl_dp_cols *outputs) {
    if (!p->reads_encrypted) {
        return KL_OK;
    }
    if (s->op > PG_QUERY__SET_OPERATION__SETOP_NONE && !(s->op == PG_QUERY__SET_OPERATION__SETOP_UNION && s->all)) {
        return kl_dp__check_comparable_cols(p, outputs);
    }
    for (size_t i = 0; i < s->n_distinct_clause; i++) {
        PgQuery__Node *key = s->distinct_clause[i];
        if (key == NULL || key->node_case == PG_QUERY__NODE__NODE__NOT_SET) {
            KL_TRY(kl_dp__check_comparable_cols(p, outputs));
        } else {
            KL_TRY(check_key(p, key, outputs));
        }
    }
    for (size_t i = 0; i < s->n_group_clause; i++) {
        KL_TRY(check_key(p, s->group_clause[i], outputs));
    }
    for (size_t i = 0; i < s->n_sort_clause; i++) {
        if (s->sort_clause[i]->node_case == PG_QUERY__NODE__NODE_SORT_BY) {
            KL_TRY(check_key(p, s->sort_clause[i]->sort_by->node, outputs));
        }
    }
    return KL_OK;
}

static bool is_join_key(
    const struct kl_dp *p, const PgQuery__JoinExpr *j, const struct kl_dp_rel *left, const char *name) {
    for (size_t i = 0; i < j->n_using_clause; i++) {
        if (kl_pg__same_name(kl_pg__string(j->using_clause[i]), name)) {
            return true;
        }
    }
    return j->is_natural && kl_dp__rel_with(p->scope->rels, left, name) != NULL;
}

enum kl_rc kl_dp__check_join_keys(
    struct kl_dp *p, const PgQuery__JoinExpr *j, const struct kl_dp_rel *left, const struct kl_dp_rel *before) {
    for (const struct kl_dp_rel *r = left; p->reads_encrypted && r != before; r = r->next) {
        for (size_t i = 0; r->table != NULL && !r->renamed && i < r->table->n_cols; i++) {
            if (is_join_key(p, j, left, r->table->cols[i].name)) {
                KL_TRY(kl_type_check_comparable(r->table->cols[i].type, p->err));
            }
        }
        for (size_t i = 0; r->cols != NULL && i < r->cols->n; i++) {
            if (r->cols->cols[i].name != NULL && is_join_key(p, j, left, r->cols->cols[i].name)) {
                KL_TRY(kl_type_check_comparable(r->cols->cols[i].type, p->err));
            }
        }
    }
    return KL_OK;
}

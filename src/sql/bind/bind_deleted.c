/* Checks conditions on _deleted. Reads normally return only live rows, so `_deleted = false` is always true. `_deleted
 * = true` requests the deleted rows that are still retained, which the native executor can read from a single table.
 * Any other condition on _deleted is rejected, because it would silently return an incomplete result. */
#include "sql/bind/binder.h"

static bool is_deleted(const PgQuery__Node *n) {
    if (!n || n->node_case != PG_QUERY__NODE__NODE_COLUMN_REF || n->column_ref->n_fields == 0) {
        return false;
    }
    const PgQuery__Node *last = n->column_ref->fields[n->column_ref->n_fields - 1];
    return last->node_case == PG_QUERY__NODE__NODE_STRING &&
           kl_slice_ieq_str(kl_pg__slice(last->string->sval), "_deleted");
}

static bool is_bool(const PgQuery__Node *n, bool value) {
    return n && n->node_case == PG_QUERY__NODE__NODE_A_CONST && !n->a_const->isnull &&
           n->a_const->val_case == PG_QUERY__A__CONST__VAL_BOOLVAL && n->a_const->boolval->boolval == value;
}

static bool equals(const PgQuery__AExpr *e, bool value) {
    return e->kind == PG_QUERY__A__EXPR__KIND__AEXPR_OP && e->n_name == 1 &&
           strcmp(e->name[0]->string->sval, "=") == 0 &&
           ((is_deleted(e->lexpr) && is_bool(e->rexpr, value)) || (is_bool(e->lexpr, value) && is_deleted(e->rexpr)));
}

/* Returns true if n is `_deleted = true`, `_deleted` or `_deleted IS TRUE`, either alone or as an operand of AND. */
static bool requires_deleted(const PgQuery__Node *n) {
    switch (n ? n->node_case : PG_QUERY__NODE__NODE__NOT_SET) {
    case PG_QUERY__NODE__NODE_COLUMN_REF:
        return is_deleted(n);
    case PG_QUERY__NODE__NODE_A_EXPR:
        return equals(n->a_expr, true);
    case PG_QUERY__NODE__NODE_BOOLEAN_TEST:
        return is_deleted(n->boolean_test->arg) && n->boolean_test->booltesttype == PG_QUERY__BOOL_TEST_TYPE__IS_TRUE;
    case PG_QUERY__NODE__NODE_BOOL_EXPR:
        for (size_t i = 0; n->bool_expr->boolop == PG_QUERY__BOOL_EXPR_TYPE__AND_EXPR && i < n->bool_expr->n_args;
             i++) {
            if (requires_deleted(n->bool_expr->args[i])) {
                return true;
            }
        }
        return false;
    default:
        return false;
    }
}

bool kl_sql__selects_deleted(const PgQuery__SelectStmt *s) {
    return s->n_from_clause == 1 && requires_deleted(s->where_clause);
}

/* Returns true if n is `_deleted = false`, `NOT _deleted`, `_deleted IS FALSE` or `_deleted IS NOT TRUE`. */
static bool requires_live(const PgQuery__Node *n) {
    switch (n->node_case) {
    case PG_QUERY__NODE__NODE_A_EXPR:
        return equals(n->a_expr, false);
    case PG_QUERY__NODE__NODE_BOOL_EXPR:
        return n->bool_expr->boolop == PG_QUERY__BOOL_EXPR_TYPE__NOT_EXPR && n->bool_expr->n_args == 1 &&
               is_deleted(n->bool_expr->args[0]);
    case PG_QUERY__NODE__NODE_BOOLEAN_TEST:
        return is_deleted(n->boolean_test->arg) &&
               (n->boolean_test->booltesttype == PG_QUERY__BOOL_TEST_TYPE__IS_FALSE ||
                   n->boolean_test->booltesttype == PG_QUERY__BOOL_TEST_TYPE__IS_NOT_TRUE);
    default:
        return false;
    }
}

enum kl_rc kl_sql__check_deleted(struct kl_binder *b, const PgQuery__Node *where, struct kl_err *err) {
    if (!where || !kl_pg__any(where, is_deleted) || requires_live(where) ||
        (b->table && b->table->type == KL_TABLE_SYSTEM)) {
        return KL_OK;
    }
    if (where->node_case == PG_QUERY__NODE__NODE_BOOL_EXPR &&
        where->bool_expr->boolop == PG_QUERY__BOOL_EXPR_TYPE__AND_EXPR) {
        for (size_t i = 0; i < where->bool_expr->n_args; i++) {
            KL_TRY(kl_sql__check_deleted(b, where->bool_expr->args[i], err));
        }
        return KL_OK;
    }
    return kl_fail(err, KL_E_UNSUPPORTED,
        "unsupported condition on _deleted: only _deleted = false, or _deleted = true in a plain SELECT from one "
        "table, is allowed");
}

static enum kl_rc check_from(struct kl_binder *b, const PgQuery__Node *n, struct kl_err *err) {
    if (!n) {
        return KL_OK;
    }
    if (n->node_case == PG_QUERY__NODE__NODE_JOIN_EXPR) {
        KL_TRY(check_from(b, n->join_expr->larg, err));
        KL_TRY(check_from(b, n->join_expr->rarg, err));
        return kl_sql__check_deleted(b, n->join_expr->quals, err);
    }
    if (n->node_case == PG_QUERY__NODE__NODE_RANGE_SUBSELECT) {
        n = n->range_subselect->subquery;
    }
    return n && n->node_case == PG_QUERY__NODE__NODE_SELECT_STMT ? kl_sql__check_deleted_select(b, n->select_stmt, err)
                                                                 : KL_OK;
}

enum kl_rc kl_sql__check_deleted_select(struct kl_binder *b, const PgQuery__SelectStmt *s, struct kl_err *err) {
    if (!s) {
        return KL_OK;
    }
    KL_TRY(kl_sql__check_deleted(b, s->where_clause, err));
    KL_TRY(kl_sql__check_deleted_select(b, s->larg, err));
    KL_TRY(kl_sql__check_deleted_select(b, s->rarg, err));
    for (size_t i = 0; i < s->n_from_clause; i++) {
        KL_TRY(check_from(b, s->from_clause[i], err));
    }
    for (size_t i = 0; s->with_clause && i < s->with_clause->n_ctes; i++) {
        const PgQuery__Node *cte = s->with_clause->ctes[i];
        if (cte->node_case == PG_QUERY__NODE__NODE_COMMON_TABLE_EXPR) {
            KL_TRY(check_from(b, cte->common_table_expr->ctequery, err));
        }
    }
    return KL_OK;
}

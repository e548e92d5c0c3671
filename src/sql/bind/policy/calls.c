/* Inlines functions in policies. A body is bound in the scope of its call, so it yields the same subqueries as if the
 * policy contained it, and live queries and transactions track the rows that it reads. See policy.h. */
#include "sql/bind/policy/policy.h"

enum kl_rc kl_policy__enter_call(struct kl_policy_scope *s, struct kl_call *call, struct kl_policy_scope *ret_saved) {
    if (*s->attempts == 0) {
        return kl_fail(call->compiler.err, KL_E_TOO_LARGE, "the condition of a policy has too many function calls");
    }
    --*s->attempts;
    *ret_saved = *s;
    KL_TRY(kl_call__variables(call, &s->binder, &s->variables));
    s->call = call;
    s->binder.ctx = &call->ctx;
    s->binder.definition_ns = NULL;
    return KL_OK;
}

void kl_policy__leave_call(struct kl_policy_scope *s, const struct kl_policy_scope *saved) {
    s->call = saved->call;
    s->variables = saved->variables;
    s->binder.ctx = saved->binder.ctx;
    s->binder.definition_ns = saved->binder.definition_ns;
}

enum kl_rc kl_policy__bind_body(
    struct kl_binder *b, struct kl_call *call, const PgQuery__SubLink *link, struct kl_expr **ret) {
    struct kl_policy_scope *s = KL_CONTAINER_OF(b, struct kl_policy_scope, binder), saved;
    KL_TRY(kl_policy__enter_call(s, call, &saved));
    enum kl_rc rc = b->bind_link(b, link, ret, call->compiler.err);
    kl_policy__leave_call(s, &saved);
    return rc;
}

struct kl_expr *kl_policy__variable(const struct kl_policy_scope *s, const PgQuery__ColumnRef *ref) {
    const char *name = kl_pg__string(ref->fields[ref->n_fields - 1]);
    if (name == NULL || ref->n_fields > 2 ||
        (ref->n_fields == 2 && strcmp(kl_pg__string(ref->fields[0]), s->variables.name) != 0)) {
        return NULL;
    }
    for (size_t i = 0; i < s->variables.n_columns; i++) {
        if (kl_slice_eq_str(s->variables.columns[i].result_col.name, name)) {
            return s->variables.columns[i].expr;
        }
    }
    return NULL;
}

/* Returns true if n is *, or names the only column of the function f through the alias, as in SELECT a.b FROM f() a(b).
 * Any other name may be a column of an enclosing query. */
static bool selects_result(const PgQuery__Node *n, const PgQuery__RangeFunction *f) {
    if (n->node_case != PG_QUERY__NODE__NODE_COLUMN_REF || n->column_ref->n_fields > 2) {
        return false;
    }
    const PgQuery__ColumnRef *ref = n->column_ref;
    const char *column = kl_pg__string(ref->fields[ref->n_fields - 1]);
    if (ref->n_fields == 2 && (f->alias == NULL || strcmp(kl_pg__string(ref->fields[0]), f->alias->aliasname) != 0)) {
        return false;
    }
    return column == NULL ||
           (f->alias != NULL && f->alias->n_colnames == 1 && strcmp(column, kl_pg__string(f->alias->colnames[0])) == 0);
}

const PgQuery__FuncCall *kl_policy__set_call(const struct kl_policy_scope *s, const PgQuery__Node *query) {
    const PgQuery__SelectStmt *select = query->select_stmt;
    PgQuery__SelectStmt bare = *select;
    PgQuery__Node bare_node = *query;
    bare_node.select_stmt = &bare;
    bare.n_from_clause = 0;
    if (select->n_target_list != 1 || select->n_from_clause > 1 || !kl_pg__is_bare_select(&bare_node)) {
        return NULL;
    }

    const PgQuery__Node *n = select->target_list[0]->res_target->val;
    if (select->n_from_clause == 1) {
        const PgQuery__Node *from = select->from_clause[0];
        const PgQuery__RangeFunction *f =
            from->node_case == PG_QUERY__NODE__NODE_RANGE_FUNCTION ? from->range_function : NULL;
        if (f == NULL || f->ordinality || f->is_rowsfrom || f->n_coldeflist > 0 || !selects_result(n, f)) {
            return NULL;
        }
        n = f->functions[0]->list->items[0];
    }
    return kl_sql__calls_row_function(&s->binder, n) ? n->func_call : NULL;
}

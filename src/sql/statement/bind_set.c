/* Binds the SET lists of UPDATE, ON CONFLICT DO UPDATE and MERGE. */
#include "sql/expr/seq.h"
#include "sql/statement/write.h"
#include "types/conform.h"

#define SUBSCRIPTS_MAX 64

enum kl_rc kl_sql__may_assign(const struct kl_column *c, struct kl_err *err) {
    if (c->def.kind == KL_DEFAULT_GENERATED) {
        return kl_fail_state(err, KL_E_EXEC, KL_STATE_GENERATED_ALWAYS,
            "column \"%s\" is a generated column: only DEFAULT can be assigned", c->name);
    }
    if (c->def.kind != KL_DEFAULT_SEQUENCE || c->def.sequence.kind != KL_SEQUENCE_ALWAYS) {
        return KL_OK;
    }
    kl_fail_state(err, KL_E_EXEC, KL_STATE_GENERATED_ALWAYS,
        "column \"%s\" is an identity column defined as GENERATED ALWAYS: only DEFAULT can be assigned", c->name);
    kl_err_hint(err, "Use INSERT with OVERRIDING SYSTEM VALUE to supply a value.");
    return KL_E_EXEC;
}

static enum kl_rc assigned_column(struct kl_binder *b, const PgQuery__ResTarget *r, uint16_t *ret, struct kl_err *err) {
    struct kl_slice name = kl_pg__slice(r->name);
    int at = kl_sql__at(b, r->location), col = kl_sql__column(b->table, name);
    if (col < 0 && kl_column_is_reserved(name)) {
        return kl_fail_at(
            err, KL_E_INVALID_SQL, at, "column \"%.*s\" is a system column and cannot be written", KL_FMT(name));
    }
    if (col < 0) {
        return kl_sql__no_column(b->table, KL_SLICE_NONE, name, at, err);
    }
    *ret = (uint16_t)col;
    return KL_OK;
}

/* Returns the expression that one item assigns. For (a, b) = (1, 2), that is the matching element of the row. */
static enum kl_rc assigned_value(
    struct kl_binder *b, const PgQuery__ResTarget *r, PgQuery__Node **ret, struct kl_err *err) {
    const PgQuery__MultiAssignRef *m =
        r->val->node_case == PG_QUERY__NODE__NODE_MULTI_ASSIGN_REF ? r->val->multi_assign_ref : NULL;
    if (m == NULL || (m->source->node_case == PG_QUERY__NODE__NODE_SUB_LINK &&
                         m->source->sub_link->sub_link_type == PG_QUERY__SUB_LINK_TYPE__EXPR_SUBLINK)) {
        *ret = r->val;
        return KL_OK;
    }
    if (m->source->node_case != PG_QUERY__NODE__NODE_ROW_EXPR) {
        return kl_fail_at(err, KL_E_INVALID_SQL, kl_sql__at(b, r->location),
            "source for a multiple-column UPDATE item must be a sub-SELECT or ROW() expression");
    }
    const PgQuery__RowExpr *row = m->source->row_expr;
    for (size_t i = 0; i < row->n_args; i++) {
        if (kl_pg__is_star(row->args[i], NULL)) {
            return kl_sql__unavailable(err, "* in a multiple-column assignment");
        }
    }
    if ((size_t)m->ncolumns != row->n_args || m->colno < 1 || m->colno > m->ncolumns) {
        return kl_fail_at(
            err, KL_E_INVALID_SQL, kl_sql__at(b, row->location), "number of columns does not match number of values");
    }
    *ret = row->args[m->colno - 1];
    return KL_OK;
}

/* Replaces *value with the new value of the column after `column[subscripts] = *value`. `whole` is the result of the
 * earlier assignments to parts of that column, or NULL. */
static enum kl_rc assign_part(
    struct kl_binder *b, const PgQuery__ResTarget *r, PgQuery__Node *whole, PgQuery__Node **value, struct kl_err *err) {
    struct kl_type type = b->table->cols[kl_sql__column(b->table, kl_pg__slice(r->name))].type;
    bool is_json = kl_type_is_jsonb(type);
    bool is_supported = is_json ? r->n_indirection <= SUBSCRIPTS_MAX : type.id == KL_T_ARRAY && r->n_indirection == 1;
    for (size_t i = 0; i < r->n_indirection; i++) {
        const PgQuery__Node *part = r->indirection[i];
        is_supported &= part->node_case == PG_QUERY__NODE__NODE_A_INDICES && !part->a_indices->is_slice;
    }
    if (!is_supported || kl_pg__is_default(*value)) {
        kl_fail_at(err, KL_E_UNSUPPORTED, kl_sql__at(b, r->location),
            "this assignment to a part of column \"%s\" is not supported", r->name);
        kl_err_hint(err, "A value can be assigned to one element of an array, or to a path in a jsonb column.");
        return KL_E_UNSUPPORTED;
    }

    struct kl_arena *arena = b->eb.arena;
    if (whole == NULL) {
        whole = kl_pg__column_node(arena, b->has_alias ? b->alias.ptr : b->table->name, r->name, r->location);
    }
    PgQuery__Node *call = kl_pg__call_node(arena, is_json ? ":json_assign" : ":assign", whole, *value, r->location);
    PgQuery__Node **args = KL_ARENA_ARRAY(arena, PgQuery__Node *, r->n_indirection + 2);
    KL_TRY_ALLOC(call != NULL && args != NULL, err);
    args[0] = whole;
    args[is_json ? 1 : 2] = *value;
    for (size_t i = 0; i < r->n_indirection; i++) {
        args[is_json ? 2 + i : 1] = r->indirection[i]->a_indices->uidx;
    }
    call->func_call->args = args;
    call->func_call->n_args = r->n_indirection + 2;
    *value = call;
    return KL_OK;
}

enum kl_rc kl_sql__resolve_set(
    struct kl_binder *b, PgQuery__Node *const *list, size_t n, struct kl_set_list *ret, struct kl_err *err) {
    struct kl_set_list set = {.values = KL_ARENA_ARRAY(b->eb.arena, PgQuery__Node *, n + 1),
        .cols = KL_ARENA_ARRAY(b->eb.arena, uint16_t, n + 1)};
    uint8_t *n_parts = KL_ARENA_ARRAY(b->eb.arena, uint8_t, n + 1); /* limited, because the calls are nested */
    KL_TRY_ALLOC(set.values != NULL && set.cols != NULL && n_parts != NULL, err);
    for (size_t i = 0; i < n; i++) {
        const PgQuery__ResTarget *r = list[i]->res_target;
        uint16_t col = 0;
        PgQuery__Node *value = NULL;
        KL_TRY(assigned_column(b, r, &col, err));
        KL_TRY(assigned_value(b, r, &value, err));
        size_t at = 0;
        while (at < set.n && set.cols[at] != col) {
            at++;
        }
        if (at < set.n && (n_parts[at] == 0 || r->n_indirection == 0)) {
            return kl_fail_at(err, KL_E_INVALID_SQL, kl_sql__at(b, r->location),
                "multiple assignments to same column \"%s\"", r->name);
        }

        if (r->n_indirection > 0) {
            if (++n_parts[at] > SUBSCRIPTS_MAX) {
                return kl_fail(err, KL_E_TOO_LARGE, "SET can assign at most %d parts of one column", SUBSCRIPTS_MAX);
            }
            KL_TRY(assign_part(b, r, set.values[at], &value, err));
        }
        if (kl_sql__has_aggregate(value)) {
            return kl_fail_state_at(err, KL_E_INVALID_SQL, KL_STATE_GROUPING_ERROR, kl_sql__at(b, r->location),
                "aggregate functions are not allowed in UPDATE");
        }
        if (kl_pg__any(value, kl_pg__is_window_call)) {
            return kl_fail_state_at(err, KL_E_INVALID_SQL, KL_STATE_WINDOWING_ERROR, kl_sql__at(b, r->location),
                "window functions are not allowed in UPDATE");
        }
        if (!kl_pg__is_default(value)) {
            KL_TRY(kl_sql__may_assign(&b->table->cols[col], err));
            set.values[at] = value;
        }
        set.cols[at] = col;
        set.n += at == set.n;
    }
    *ret = set;
    return KL_OK;
}

enum kl_rc kl_sql__bind_set_exprs(
    struct kl_binder *b, const struct kl_set_list *set, const struct kl_expr ***ret, struct kl_err *err) {
    const struct kl_expr **exprs = KL_ARENA_ARRAY(b->eb.arena, const struct kl_expr *, set->n + 1);
    KL_TRY_ALLOC(exprs != NULL, err);
    for (size_t i = 0; i < set->n; i++) {
        if (set->values[i] == NULL) {
            continue;
        }
        struct kl_expr *e;
        KL_TRY(kl_sql__bind_expr(b, set->values[i], &e, err));
        kl_expr_expect_assigned(&b->eb, e, b->plan->table->cols[set->cols[i]].type);
        KL_TRY(kl_expr_committed_seq(&b->eb, &e, err));
        exprs[i] = e;
    }
    *ret = exprs;
    return KL_OK;
}

/* The types of open parameters, for a statement that is described.
 *
 * The printer has each expression in its scope once. Where an open parameter is an operand, the native binder is asked
 * for the type that it gives it. This file adds the places that the native binder does not know. A parameter that
 * nothing decides stays open, and becomes text. */
#include "sql/duckdb/duck_print_internal.h"
#include "sql/bind/bind_catalog.h"

void kl_dp__expect(const struct kl_dp *p, const PgQuery__Node *n, struct kl_type t) {
    if (p->inferred && kl_dp__open_param(p, n)) {
        kl_expr_infer_type(p->inferred, (unsigned)n->param_ref->number - 1, t);
    }
}

static bool has_open(const struct kl_dp *p, PgQuery__Node *const *items, size_t n) {
    for (size_t i = 0; i < n; i++) {
        if (kl_dp__open_param(p, items[i])) {
            return true;
        }
    }
    return false;
}

/* Open parameters among the items are of the first type that another one has. */
static void expect_alike(const struct kl_dp *p, PgQuery__Node *const *items, size_t n) {
    struct kl_type t = KL_TYPE(NULL);
    for (size_t i = has_open(p, items, n) ? 0 : n; i < n && t.id == KL_T_NULL; i++) {
        t = kl_dp__infer(p, items[i]);
    }
    for (size_t i = 0; i < n; i++) {
        kl_dp__expect(p, items[i], t);
    }
}

static void expect_of_cast(const struct kl_dp *p, const PgQuery__TypeCast *c) {
    struct kl_binder b = {.ctx = p->ctx};
    PgQuery__TypeName name = *c->type_name;
    struct kl_type t;
    name.n_array_bounds = 0;
    if (kl_sql__bind_type(&b, &name, &t, NULL) != KL_OK) {
        return;
    }
    t = kl_pg_is_reg(t) || kl_func__cast_function(t) ? KL_TYPE(TEXT) : t; /* the client sends a string */
    kl_dp__expect(p, c->arg, c->type_name->n_array_bounds > 0 ? kl_pg_array_of(t) : t);
    const PgQuery__AArrayExpr *a = c->arg->node_case == PG_QUERY__NODE__NODE_A_ARRAY_EXPR ? c->arg->a_array_expr : NULL;
    for (size_t i = 0; a && i < a->n_elements; i++) {
        kl_dp__expect(p, a->elements[i], t);
    }
}

/* x = ANY($1), $1 = ANY(array), array @> $1 */
static void expect_of_arrays(const struct kl_dp *p, const PgQuery__AExpr *e) {
    PgQuery__Node *const sides[] = {e->lexpr, e->rexpr};
    if (!e->lexpr || !has_open(p, sides, 2)) {
        return;
    }
    struct kl_type l = kl_dp__infer(p, e->lexpr), r = kl_dp__infer(p, e->rexpr);
    if (e->kind == PG_QUERY__A__EXPR__KIND__AEXPR_OP_ANY || e->kind == PG_QUERY__A__EXPR__KIND__AEXPR_OP_ALL) {
        bool known = l.id != KL_T_NULL || kl_dp__is_open(p, e->lexpr);
        kl_dp__expect(p, e->rexpr, known ? kl_pg_array_of(l) : l);
        kl_dp__expect(p, e->lexpr, kl_pg_is_array(r) ? kl_pg_element_of(r) : KL_TYPE(NULL));
    } else if (kl_pg_is_array(l) || kl_pg_is_array(r)) {
        expect_alike(p, sides, 2);
    }
}

void kl_dp__expect_args(const struct kl_dp *p, const PgQuery__FuncCall *f) {
    static const struct {
        const char *name;
        size_t arg;
        uint8_t pg;
    } known[] = {{"ntile", 0, KL_PG_INT4}, {"lag", 1, KL_PG_INT4}, {"lead", 1, KL_PG_INT4},
        {"nth_value", 1, KL_PG_INT4}, {"percentile_cont", 0, KL_PG_FLOAT8}, {"percentile_disc", 0, KL_PG_FLOAT8},
        {"array_length", 1, KL_PG_INT4}, {"generate_subscripts", 1, KL_PG_INT4}};
    struct kl_slice name = kl_sql__func_name(f);
    if (!p->inferred) {
        return;
    }
    for (size_t i = 0; i < KL_LEN(known); i++) {
        if (known[i].arg < f->n_args && kl_slice_eq_str(name, known[i].name)) {
            kl_dp__expect(p, f->args[known[i].arg], kl_pg_type(known[i].pg));
        }
    }
    for (size_t i = 0; i < f->n_args && kl_sql__pg_function(f) != NULL; i++) {
        kl_dp__expect(p, f->args[i], kl_sql__catalog_argument_type(name, i));
    }
    if (f->n_args > 0 && kl_slice_starts_with(name, KL_S("json")) && !kl_expr_has_function(name) &&
        !strstr(name.ptr, "_agg")) {
        kl_dp__expect(p, f->args[0], kl_func__json_type(name.ptr));
    }
    if (f->n_args == 3 && (kl_slice_eq_str(name, "lag") || kl_slice_eq_str(name, "lead"))) {
        kl_dp__expect(p, f->args[2], kl_dp__infer(p, f->args[0]));
    }
    if (f->n_args >= 2 && kl_slice_eq_str(name, "generate_series")) {
        bool times =
            kl_type_is_point(kl_dp__infer(p, f->args[0]).id) || kl_type_is_point(kl_dp__infer(p, f->args[1]).id);
        kl_dp__expect(p, times && f->n_args > 2 ? f->args[2] : NULL, KL_TYPE(INTERVAL));
        expect_alike(p, f->args, times ? 2 : f->n_args);
    }
}

void kl_dp__expect_outputs(const struct kl_dp *p, const PgQuery__SelectStmt *s, const struct kl_dp_cols *cols) {
    for (size_t i = 0; kl_dp__is_counted(cols) && cols->n == s->n_target_list && i < cols->n; i++) {
        kl_dp__expect(p, s->target_list[i]->res_target->val, cols->cols[i].type);
    }
}

static bool is_param(const PgQuery__Node *n) { return n->node_case == PG_QUERY__NODE__NODE_PARAM_REF; }

void kl_dp__infer_params(const struct kl_dp *p, const PgQuery__Node *n) {
    switch (n->node_case) {
    case PG_QUERY__NODE__NODE_TYPE_CAST:
        expect_of_cast(p, n->type_cast);
        return;
    case PG_QUERY__NODE__NODE_BOOL_EXPR:
        for (size_t i = 0; i < n->bool_expr->n_args; i++) {
            kl_dp__expect(p, n->bool_expr->args[i], KL_TYPE(BOOLEAN));
        }
        return;
    case PG_QUERY__NODE__NODE_A_ARRAY_EXPR:
        expect_alike(p, n->a_array_expr->elements, n->a_array_expr->n_elements);
        return;
    case PG_QUERY__NODE__NODE_SUB_LINK:
        if (kl_dp__open_param(p, n->sub_link->testexpr)) {
            kl_dp__expect(p, n->sub_link->testexpr, kl_dp__query_type(p, n->sub_link));
        }
        return;
    case PG_QUERY__NODE__NODE_A_EXPR:
        expect_of_arrays(p, n->a_expr);
        break;
    case PG_QUERY__NODE__NODE_FUNC_CALL:
        kl_dp__expect_args(p, n->func_call);
        break;
    default:
        break;
    }
    if (!is_param(n) && kl_pg__any(n, is_param)) {
        kl_dp__infer_operands(p, n);
    }
}

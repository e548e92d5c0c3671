/* Binds COLLATE clauses.
 *
 * Values do not carry a collation. An ICU collation is therefore accepted only directly on a sort key or on an operand
 * of a comparison, where the strings are replaced with their sort keys (text/collation.h). Anywhere else, PostgreSQL
 * would pass it on to the enclosing expression or query, so it is rejected. */
#include "text/collation.h"
#include "sql/bind/bind_rows.h"
#include "sql/expr/key.h"

static const char *name_of(const PgQuery__CollateClause *c) { return kl_pg__string(c->collname[c->n_collname - 1]); }

static const PgQuery__CollateClause *clause_of(const PgQuery__Node *n) {
    return n->node_case == PG_QUERY__NODE__NODE_COLLATE_CLAUSE ? n->collate_clause : NULL;
}

bool kl_sql__is_byte_order(const PgQuery__CollateClause *c) {
    static const char *const names[] = {"C", "POSIX", "ucs_basic", "default"};
    for (size_t i = 0; i < KL_LEN(names); i++) {
        if (strcmp(name_of(c), names[i]) == 0) {
            return true;
        }
    }
    return false;
}

bool kl_sql__is_collated(const PgQuery__Node *n) {
    return clause_of(n) != NULL && !kl_sql__is_byte_order(n->collate_clause);
}

enum kl_rc kl_sql__bind_collate(struct kl_binder *b, kl_sql__bind_fn *bind, const PgQuery__CollateClause *c,
    struct kl_expr **ret, struct kl_err *err) {
    if (kl_sql__is_byte_order(c)) {
        return bind(b, c->arg, ret, err);
    }
    kl_fail_at(err, KL_E_UNSUPPORTED, kl_sql__at(b, c->location), "this COLLATE is not supported here");
    kl_err_hint(err, "Apply it to a whole item of ORDER BY, or to a whole operand of a comparison or BETWEEN.");
    return KL_E_UNSUPPORTED;
}

/* ---- sort keys ---- */

/* Fails unless the collation exists and may be applied to the value. */
static enum kl_rc check_clause(
    const struct kl_binder *b, const PgQuery__CollateClause *c, const struct kl_expr *value, struct kl_err *err) {
    const struct kl_collation *unused;
    const struct kl_type t = value->type;
    const int at = kl_sql__at(b, c->location);
    if (kl_sql__call_ctx(b) == NULL && !b->in_definition) {
        kl_fail_at(err, KL_E_UNSUPPORTED, at, "this COLLATE is not supported in an index or a generated column");
        kl_err_hint(err, "Stored values must not depend on the version of the ICU library.");
        return KL_E_UNSUPPORTED;
    }
    if (c->n_collname > 1 && strcmp(kl_pg__string(c->collname[c->n_collname - 2]), "pg_catalog") != 0) {
        return kl_fail_state_at(
            err, KL_E_EXEC, KL_STATE_UNDEFINED_OBJECT, at, "collations exist only in the schema pg_catalog");
    }
    KL_TRY(kl_collation_find(kl_slice_str(name_of(c)), &unused, err));

    if (t.id == KL_T_ARRAY && kl_type_scalar(t).id == KL_T_TEXT) {
        return kl_fail_at(err, KL_E_UNSUPPORTED, at, "this COLLATE is not supported for an array");
    }
    const uint8_t pg = t.id == KL_T_TEXT && kl_type_enum(t) == NULL ? kl_pg_type_id(t) : KL_PG_OID;
    if (t.id != KL_T_NULL && pg != KL_PG_TEXT && pg != KL_PG_VARCHAR && pg != KL_PG_BPCHAR && pg != KL_PG_NAME) {
        return kl_fail_state_at(err, KL_E_TYPE, KL_STATE_DATATYPE_MISMATCH, at, "only string types have a collation");
    }
    return KL_OK;
}

/* Replaces a string with its sort key. */
static enum kl_rc to_key(struct kl_binder *b, const PgQuery__CollateClause *c, struct kl_expr **e, struct kl_err *err) {
    struct kl_expr *args[2] = {*e};
    KL_TRY(kl_expr_const(&b->eb, kl_val_text(kl_slice_str(name_of(c))), &args[1], err));
    return kl_expr_call(&b->eb, KL_S(":collation_key"), args, KL_LEN(args), kl_sql__at(b, c->location), e, err);
}

enum kl_rc kl_sql__bind_sort_value(
    struct kl_binder *b, kl_sql__bind_fn *bind, const PgQuery__Node *n, struct kl_expr **ret, struct kl_err *err) {
    if (!kl_sql__is_collated(n)) {
        return bind(b, n, ret, err);
    }
    KL_TRY(bind(b, n->collate_clause->arg, ret, err));
    KL_TRY(check_clause(b, n->collate_clause, *ret, err));
    KL_TRY(kl_expr_key(&b->eb, KL_KEY_ORDER, ret, err));
    return to_key(b, n->collate_clause, ret, err);
}

/* ---- comparisons ---- */

struct comparison {
    struct kl_binder *b;
    kl_sql__bind_fn *bind;
    int at;
    struct kl_err *err;
};

/* Binds two scalar operands. If one has a collation and the operator depends on it, both become sort keys. */
static enum kl_rc bind_pair(const struct comparison *x, enum kl_expr_opcode op, const PgQuery__Node *left,
    const PgQuery__Node *right, struct kl_expr **ret_l, struct kl_expr **ret_r) {
    const PgQuery__Node *nodes[] = {left, right};
    struct kl_expr **operands[] = {ret_l, ret_r};
    const PgQuery__CollateClause *c = NULL;
    for (size_t i = 0; i < KL_LEN(nodes); i++) {
        const bool is_collated = kl_sql__is_collated(nodes[i]);
        KL_TRY(x->bind(x->b, is_collated ? nodes[i]->collate_clause->arg : nodes[i], operands[i], x->err));
        if (is_collated) {
            c = nodes[i]->collate_clause;
            KL_TRY(check_clause(x->b, c, *operands[i], x->err));
        }
    }
    if (c != NULL && clause_of(left) != NULL && clause_of(right) != NULL &&
        strcmp(name_of(clause_of(left)), name_of(clause_of(right))) != 0) {
        return kl_fail_state_at(x->err, KL_E_TYPE, KL_STATE_COLLATION_MISMATCH, x->at,
            "collation mismatch between explicit collations \"%s\" and \"%s\"", name_of(clause_of(left)),
            name_of(clause_of(right)));
    }

    /* Strings are equal only if their bytes are, so an equality can still use an index. */
    if (c == NULL || op == KL_OP_EQ || op == KL_OP_NE) {
        return KL_OK;
    }
    kl_expr_cmp_fn *unused;
    KL_TRY(kl_expr__cmp_resolve(&x->b->eb, op, ret_l, ret_r, x->at, &unused, x->err));
    for (size_t i = 0; i < KL_LEN(operands); i++) {
        KL_TRY(check_clause(x->b, c, *operands[i], x->err)); /* an untyped operand has taken the other's type */
        KL_TRY(to_key(x->b, c, operands[i], x->err));
    }
    return KL_OK;
}

/* Binds a comparison of two scalars, or of two row constructors of the same length. */
static enum kl_rc bind_comparison(const struct comparison *x, enum kl_expr_opcode op, const PgQuery__Node *left,
    const PgQuery__Node *right, struct kl_expr **ret) {
    const bool has_rows = kl_sql__is_row(left) && kl_sql__is_row(right) && left->row_expr->n_args > 0 &&
                          left->row_expr->n_args == right->row_expr->n_args;
    const size_t n = has_rows ? left->row_expr->n_args : 1;
    struct kl_expr **l = KL_ARENA_ARRAY(x->b->eb.arena, struct kl_expr *, 2 * n);
    KL_TRY_ALLOC(l != NULL, x->err);
    struct kl_expr **r = l + n;
    if (!has_rows) {
        KL_TRY(bind_pair(x, op, left, right, l, r));
        return kl_expr__compare(&x->b->eb, op, *l, *r, x->at, ret, x->err);
    }

    for (size_t i = 0; i < n; i++) {
        KL_TRY(bind_pair(x, op, left->row_expr->args[i], right->row_expr->args[i], &l[i], &r[i]));
    }
    return kl_expr_rows(&x->b->eb, kl_slice_str(kl_expr__op_text(op)), l, r, n, x->at, ret, x->err);
}

/* Returns true if an operand is collated, or is a row constructor with a collated field. */
static bool has_collation(const PgQuery__Node *n) {
    for (size_t i = 0; kl_sql__is_row(n) && i < n->row_expr->n_args; i++) {
        if (kl_sql__is_collated(n->row_expr->args[i])) {
            return true;
        }
    }
    return kl_sql__is_collated(n);
}

enum kl_rc kl_sql__bind_collated_comparison(
    struct kl_binder *b, kl_sql__bind_fn *bind, const PgQuery__Node *n, struct kl_expr **ret, struct kl_err *err) {
    const PgQuery__AExpr *e = n->node_case == PG_QUERY__NODE__NODE_A_EXPR ? n->a_expr : NULL;
    *ret = NULL;
    if (e == NULL || e->lexpr == NULL || e->rexpr == NULL) {
        return KL_OK;
    }

    const struct comparison x = {b, bind, kl_sql__at(b, e->location), err};
    if (e->kind == PG_QUERY__A__EXPR__KIND__AEXPR_OP && (has_collation(e->lexpr) || has_collation(e->rexpr))) {
        const enum kl_expr_opcode op = kl_expr__opcode(kl_pg__slice(kl_pg__string(e->name[e->n_name - 1])));
        return op >= KL_OP_EQ && op <= KL_OP_GE ? bind_comparison(&x, op, e->lexpr, e->rexpr, ret) : KL_OK;
    }

    const bool negate = e->kind == PG_QUERY__A__EXPR__KIND__AEXPR_NOT_BETWEEN;
    if (!negate && e->kind != PG_QUERY__A__EXPR__KIND__AEXPR_BETWEEN) {
        return KL_OK;
    }
    PgQuery__Node *const *bounds = e->rexpr->list->items;
    if (!has_collation(e->lexpr) && !has_collation(bounds[0]) && !has_collation(bounds[1])) {
        return KL_OK;
    }
    struct kl_expr *both[2];
    KL_TRY(bind_comparison(&x, negate ? KL_OP_LT : KL_OP_GE, e->lexpr, bounds[0], &both[0]));
    KL_TRY(bind_comparison(&x, negate ? KL_OP_GT : KL_OP_LE, e->lexpr, bounds[1], &both[1]));
    return kl_expr_logic(&b->eb, negate ? KL_EXPR_OR : KL_EXPR_AND, both, KL_LEN(both), x.at, ret, err);
}

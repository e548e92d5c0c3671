/* Comparisons of rows and of one value with many. DuckDB compares rows as wholes, a NULL being a
 * value like any other; PostgreSQL compares them field by field, up to the first that decides, and a
 * NULL on the way makes the answer unknown. So rows are taken apart here. Rows inside them are
 * compared as wholes in PostgreSQL, too. A list of values that stands in the text is compared value by
 * value: as a subquery it could not be part of an outer join's condition. */
#include "sql/duckdb/duck_print_internal.h"
#include "sql/bind/binder.h"

static bool is_row(const PgQuery__Node *n) { return n && n->node_case == PG_QUERY__NODE__NODE_ROW_EXPR; }

bool kl_dp__is_row_pair(const PgQuery__Node *l, const PgQuery__Node *r) { return is_row(l) && is_row(r); }

/* CASE evaluates nothing of the pairs behind one that differs or is NULL. Only the last pair may be
 * equal in <= and >=. */
static enum kl_rc lexical(struct kl_dp *p, PgQuery__RowExpr *l, const char *op, PgQuery__RowExpr *r) {
    size_t last = l->n_args - 1;
    for (size_t i = 0; i < last; i++) {
        kl_dp__puts(p, "CASE WHEN ");
        KL_TRY(kl_dp__binary(p, l->args[i], "=", r->args[i]));
        kl_dp__puts(p, " THEN ");
    }
    KL_TRY(kl_dp__binary(p, l->args[last], op, r->args[last]));
    for (size_t i = last; i-- > 0;) {
        kl_dp__puts(p, " ELSE ");
        KL_TRY(kl_dp__binary(p, l->args[i], op[0] == '<' ? "<" : ">", r->args[i]));
        kl_dp__puts(p, " END");
    }
    return KL_OK;
}

/* Whether WHERE or ON asks for this comparison itself, or joins it to others by AND and OR. */
static bool is_filter(const PgQuery__Node *n, const PgQuery__RowExpr *l) {
    if (n && n->node_case == PG_QUERY__NODE__NODE_BOOL_EXPR) {
        const PgQuery__BoolExpr *b = n->bool_expr;
        for (size_t i = 0; i < b->n_args && b->boolop != PG_QUERY__BOOL_EXPR_TYPE__NOT_EXPR; i++) {
            if (is_filter(b->args[i], l)) {
                return true;
            }
        }
        return false;
    }
    return n && n->node_case == PG_QUERY__NODE__NODE_A_EXPR && is_row(n->a_expr->lexpr) &&
           n->a_expr->lexpr->row_expr == l;
}

/* Every pair by itself, for a join to hash. A filter leaves out what is decided; elsewhere DuckDB
 * evaluates both sides of AND, and CASE has to keep it from that. */
static enum kl_rc equality(struct kl_dp *p, PgQuery__RowExpr *l, const char *op, PgQuery__RowExpr *r) {
    bool equal = op[0] == '=', plain = is_filter(p->filter, l);
    size_t last = l->n_args - 1;
    for (size_t i = 0; i < last; i++) {
        if (!plain) {
            kl_dp__puts(p, "CASE WHEN ");
            KL_TRY(kl_dp__binary(p, l->args[i], "<>", r->args[i]));
            kl_dp__puts(p, equal ? " THEN FALSE ELSE " : " THEN TRUE ELSE ");
        }
        kl_dp__puts(p, "(");
        KL_TRY(kl_dp__binary(p, l->args[i], op, r->args[i]));
        kl_dp__puts(p, equal ? " AND " : " OR ");
    }
    KL_TRY(kl_dp__binary(p, l->args[last], op, r->args[last]));
    for (size_t i = 0; i < last; i++) {
        kl_dp__puts(p, plain ? ")" : ") END");
    }
    return KL_OK;
}

enum kl_rc kl_dp__rows(struct kl_dp *p, PgQuery__RowExpr *l, const char *op, PgQuery__RowExpr *r) {
    if (l->n_args != r->n_args || l->n_args == 0) {
        return kl_fail_at(p->err, KL_E_INVALID_SQL, kl_dp__pos(l->location),
            l->n_args ? "unequal number of entries in row expressions" : "cannot compare rows of zero length");
    }
    return strcmp(op, "=") == 0 || strcmp(op, "<>") == 0 ? equality(p, l, op, r) : lexical(p, l, op, r);
}

/* x <op> v1 OR x <op> v2 …, or AND. */
enum kl_rc kl_dp__each(struct kl_dp *p, PgQuery__Node *x, const char *op, PgQuery__Node **values, size_t n, bool all) {
    kl_dp__puts(p, "(");
    for (size_t i = 0; i < n; i++) {
        kl_dp__puts(p, i == 0 ? "" : all ? " AND " : " OR ");
        KL_TRY(kl_dp__is_row_pair(x, values[i]) ? kl_dp__rows(p, x->row_expr, op, values[i]->row_expr)
                                                : kl_dp__binary(p, x, op, values[i]));
    }
    kl_dp__puts(p, ")");
    return KL_OK;
}

bool kl_dp__is_uid(const PgQuery__Node *n) {
    if (n && n->node_case == PG_QUERY__NODE__NODE_SUB_LINK &&
        n->sub_link->sub_link_type == PG_QUERY__SUB_LINK_TYPE__EXPR_SUBLINK) {
        const PgQuery__SelectStmt *s = n->sub_link->subselect->select_stmt;
        n = s->n_target_list == 1 ? s->target_list[0]->res_target->val : NULL;
    }
    return n && n->node_case == PG_QUERY__NODE__NODE_FUNC_CALL &&
           kl_slice_eq_str(kl_sql__func_name(n->func_call), "auth.uid");
}

enum kl_rc kl_dp__uid_as_uuid(struct kl_dp *p, PgQuery__Node *n) { return kl_dp__print(p, "TRY_CAST(%e AS UUID)", n); }

/* A parameter of the caller's that came as a number, beside a text, is one. */
enum kl_rc kl_dp__side(struct kl_dp *p, PgQuery__Node *n, PgQuery__Node *beside) {
    if (kl_dp__is_uid(n) && kl_dp__infer(p, beside).id == KL_T_UUID) {
        return kl_dp__uid_as_uuid(p, n);
    }
    struct kl_type other = p->reads_catalog && n && kl_dp__is_open(p, n) ? kl_dp__infer(p, beside) : KL_TYPE(NULL);
    if (other.id != KL_T_NULL && kl_pg_is_reg(other)) { /* a name beside a regclass */
        PgQuery__Node *cast = kl_pg__cast_node(p->arena, n, kl_pg_types[other.pg].name);
        return cast ? kl_dp__expr(p, cast) : kl_dp__nomem(p);
    }
    const char *literal = p->narrow && n ? kl_pg__text_const(n) : NULL;
    if (literal && kl_dp__infer(p, beside).id == KL_T_TIMESTAMP) { /* DuckDB would apply its offset */
        return kl_dp__literal(p, KL_TYPE(TIMESTAMP), literal, kl_pg__location(n));
    }
    if (p->plain && n && n->node_case == PG_QUERY__NODE__NODE_PARAM_REF) {
        uint8_t id = kl_dp__infer(p, n).id;
        if ((kl_type_is_number(id) || id == KL_T_BOOLEAN) && kl_type_is_text(kl_dp__infer(p, beside).id)) {
            return kl_dp__as(p, n, KL_TYPE(TEXT));
        }
    }
    return kl_dp__expr(p, n);
}

/* The bare name of an operator; NULL when it is qualified with anything but pg_catalog. */
const char *kl_dp__operator_name(PgQuery__Node **name, size_t n) {
    const char *schema = n == 2 ? kl_pg__string(name[0]) : "pg_catalog";
    const char *op = n ? kl_pg__string(name[n - 1]) : NULL;
    return n <= 2 && schema && strcmp(schema, "pg_catalog") == 0 ? op : NULL;
}

enum kl_rc kl_dp__no_operator(struct kl_dp *p, const char *name, int32_t location) {
    return kl_fail_state_at(p->err, KL_E_UNSUPPORTED, KL_STATE_UNDEFINED_FUNCTION, kl_dp__pos(location),
        "operator %s does not exist or is not supported", name ? name : "");
}

const char *kl_dp__comparison(PgQuery__Node **name, size_t n) {
    static const char *const known[] = {"=", "<>", "<", "<=", ">", ">="};
    const char *op_name = kl_dp__operator_name(name, n);
    for (size_t i = 0; op_name && i < KL_LEN(known); i++) {
        if (strcmp(op_name, known[i]) == 0) {
            return known[i];
        }
    }
    return NULL;
}

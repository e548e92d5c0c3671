/* Handles references to PostgreSQL's system columns, which rows do not have here.
 *
 * Applications use one of them to learn what an upsert has done: in RETURNING, xmax is zero for an inserted row, and a
 * transaction ID for an updated one. Only comparisons with zero are accepted, because they need no such ID. */
#include "sql/bind/access/step.h"
#include "sql/bind/binder.h"

enum kl_rc kl_sql__reject_pg_column(struct kl_slice name, int position, struct kl_err *err) {
    static const char *const names[] = {"ctid", "xmin", "xmax", "cmin", "cmax", "tableoid"};
    for (size_t i = 0; i < KL_LEN(names); i++) {
        if (kl_slice_eq_str(name, names[i])) {
            kl_fail_state_at(err, KL_E_EXEC, KL_STATE_FEATURE_NOT_SUPPORTED, position,
                "system column \"%s\" is not supported here", names[i]);
            kl_err_hint(err, "Use the primary key or _seq. RETURNING of an INSERT can test whether xmax = 0.");
            return KL_E_EXEC;
        }
    }
    return KL_OK;
}

/* The forms of an operand: xmax, xmax::text, or xmax::text::int. */
enum xmax_form { XMAX_NONE, XMAX_ID, XMAX_TEXT, XMAX_INTEGER };

/* Classifies an operand. A column of the table that is named xmax hides the system column. */
static enum xmax_form form_of(const struct kl_binder *b, const PgQuery__Node *n) {
    if (n->node_case == PG_QUERY__NODE__NODE_COLUMN_REF) {
        const PgQuery__ColumnRef *ref = n->column_ref;
        bool is_own = ref->n_fields == 1 ||
                      (ref->n_fields == 2 && kl_pg__same_name(kl_pg__string(ref->fields[0]), b->inserted_name));
        bool is_xmax = kl_slice_eq_str(kl_pg__slice(kl_pg__string(ref->fields[ref->n_fields - 1])), "xmax");
        return is_own && is_xmax && kl_table_col(b->plan->table, KL_S("xmax")) < 0 ? XMAX_ID : XMAX_NONE;
    }
    if (n->node_case != PG_QUERY__NODE__NODE_TYPE_CAST) {
        return XMAX_NONE;
    }

    const PgQuery__TypeName *type = n->type_cast->type_name;
    const char *name = kl_pg__string(type->names[type->n_names - 1]);
    enum xmax_form inner = type->n_array_bounds + type->n_typmods == 0 ? form_of(b, n->type_cast->arg) : XMAX_NONE;
    if (inner != XMAX_NONE && (strcmp(name, "text") == 0 || strcmp(name, "varchar") == 0)) {
        return XMAX_TEXT;
    }
    return inner >= XMAX_TEXT && (strcmp(name, "int4") == 0 || strcmp(name, "int8") == 0) ? XMAX_INTEGER : XMAX_NONE;
}

static bool is_zero(const PgQuery__Node *n, enum xmax_form form) {
    if (kl_pg__is_integer(n)) {
        return form != XMAX_TEXT && n->a_const->ival->ival == 0;
    }
    return kl_slice_eq_str(kl_pg__slice(kl_pg__text_const(n)), "0");
}

enum kl_rc kl_sql__bind_xmax_test(
    struct kl_binder *b, const PgQuery__AExpr *e, struct kl_expr **ret, struct kl_err *err) {
    *ret = NULL;
    if (b->inserted_name == NULL || e->lexpr == NULL || e->rexpr == NULL) {
        return KL_OK;
    }
    bool is_left = form_of(b, e->lexpr) != XMAX_NONE;
    enum xmax_form form = form_of(b, is_left ? e->lexpr : e->rexpr);
    if (form == XMAX_NONE || !is_zero(is_left ? e->rexpr : e->lexpr, form)) {
        return KL_OK;
    }
    enum kl_expr_opcode op = kl_expr__opcode(kl_pg__slice(kl_pg__string(e->name[e->n_name - 1])));
    bool tests_positive = form != XMAX_ID && op == (is_left ? KL_OP_GT : KL_OP_LT);
    if (op != KL_OP_EQ && op != KL_OP_NE && !tests_positive) {
        return KL_OK;
    }

    b->reads_columns = true;
    KL_TRY(kl_sql__outer_param(&b->eb, 0, KL_TYPE(BOOLEAN), false, ret, err));
    return op == KL_OP_EQ ? kl_expr_logic(&b->eb, KL_EXPR_NOT, ret, 1, 0, ret, err) : KL_OK;
}

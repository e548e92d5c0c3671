/* Binds field selections, and operations on row constructors. See bind_rows.h.
 *
 * As in PostgreSQL, two row constructors are compared with three-valued logic. Other rows, including nested ones, are
 * compared as *records*, in which NULL fields are equal to each other and greater than all values. */
#include "sql/bind/bind_rows.h"
#include "sql/bind/bind_array.h"

/* The context of one operation. */
struct operation {
    struct kl_binder *b;
    kl_sql__bind_fn *bind;
    int at;
    struct kl_err *err;
};

static enum kl_rc new_list(const struct operation *o, size_t n, struct kl_expr ***ret) {
    *ret = KL_ARENA_ARRAY(o->b->eb.arena, struct kl_expr *, n + 1);
    return *ret != NULL ? KL_OK : kl_fail_memory(o->err);
}

/* ---- comparisons ---- */

/* Binds the fields of two constructors, which must have the same length. */
static enum kl_rc bind_pair(const struct operation *o, const PgQuery__Node *left, const PgQuery__Node *right,
    struct kl_expr ***ret_l, struct kl_expr ***ret_r, size_t *ret_n) {
    size_t n;
    KL_TRY(kl_sql__bind_fields(o->b, o->bind, left->row_expr, ret_l, ret_n, o->err));
    KL_TRY(kl_sql__bind_fields(o->b, o->bind, right->row_expr, ret_r, &n, o->err));
    if (n != *ret_n || n == 0) {
        return kl_fail_at(o->err, KL_E_INVALID_SQL, o->at,
            *ret_n > 0 ? "unequal number of entries in row expressions" : "cannot compare rows of zero length");
    }
    return KL_OK;
}

/* Binds IS [NOT] DISTINCT FROM of two constructors. */
static enum kl_rc bind_distinct(const struct operation *o, const PgQuery__AExpr *e, struct kl_expr **ret) {
    bool negate = e->kind == PG_QUERY__A__EXPR__KIND__AEXPR_NOT_DISTINCT;
    struct kl_expr **l, **r;
    size_t n;
    KL_TRY(bind_pair(o, e->lexpr, e->rexpr, &l, &r, &n));
    for (size_t i = 0; i < n; i++) {
        KL_TRY(kl_expr_distinct(&o->b->eb, negate, l[i], r[i], o->at, &l[i], o->err));
    }
    return kl_sql__combine_conditions(&o->b->eb, negate ? KL_EXPR_AND : KL_EXPR_OR, l, n, ret, o->err);
}

/* Binds `left op right`, where `left` is a constructor. */
static enum kl_rc bind_comparison(const struct operation *o, enum kl_expr_opcode op, const PgQuery__Node *left,
    const PgQuery__Node *right, struct kl_expr **ret) {
    if (!kl_sql__is_row(right)) {
        struct kl_expr *record, *other;
        KL_TRY(o->bind(o->b, left, &record, o->err));
        KL_TRY(o->bind(o->b, right, &other, o->err));
        return kl_expr__compare(&o->b->eb, op, record, other, o->at, ret, o->err);
    }
    struct kl_expr **l, **r;
    size_t n;
    KL_TRY(bind_pair(o, left, right, &l, &r, &n));
    return kl_expr_rows(&o->b->eb, kl_slice_str(kl_expr__op_text(op)), l, r, n, o->at, ret, o->err);
}

/* Binds IN if op is =, or NOT IN if it is <>. */
static enum kl_rc bind_in(const struct operation *o, enum kl_expr_opcode op, const PgQuery__Node *left,
    PgQuery__Node *const *items, size_t n, struct kl_expr **ret) {
    struct kl_expr **each;
    KL_TRY(new_list(o, n, &each));
    for (size_t i = 0; i < n; i++) {
        KL_TRY(bind_comparison(o, op, left, items[i], &each[i]));
    }
    return kl_sql__combine_conditions(&o->b->eb, op == KL_OP_EQ ? KL_EXPR_OR : KL_EXPR_AND, each, n, ret, o->err);
}

/* Binds [NOT] BETWEEN [SYMMETRIC] as comparisons, which the parser has named by those keywords. */
static enum kl_rc bind_between(
    const struct operation *o, const PgQuery__AExpr *e, const char *name, struct kl_expr **ret) {
    struct kl_expr *bounds[2], *orders[2];
    size_t n = strstr(name, "SYMMETRIC") != NULL ? 2 : 1;
    for (size_t i = 0; i < n; i++) {
        KL_TRY(bind_comparison(o, KL_OP_GE, e->lexpr, e->rexpr->list->items[i], &bounds[0]));
        KL_TRY(bind_comparison(o, KL_OP_LE, e->lexpr, e->rexpr->list->items[!i], &bounds[1]));
        KL_TRY(kl_expr_logic(&o->b->eb, KL_EXPR_AND, bounds, 2, o->at, &orders[i], o->err));
    }
    KL_TRY(kl_sql__combine_conditions(&o->b->eb, KL_EXPR_OR, orders, n, ret, o->err));
    return strstr(name, "NOT") != NULL ? kl_expr_logic(&o->b->eb, KL_EXPR_NOT, ret, 1, o->at, ret, o->err) : KL_OK;
}

/* Binds (a, b) = ANY (ARRAY[..]) as IN, which can use an index. ANY compares records, so this is correct only if no
 * field can be NULL on both sides. Otherwise leaves *ret unchanged. */
static enum kl_rc bind_any(const struct operation *o, const PgQuery__AExpr *e, struct kl_expr **ret) {
    if (e->rexpr->node_case != PG_QUERY__NODE__NODE_A_ARRAY_EXPR || e->rexpr->a_array_expr->n_elements == 0) {
        return KL_OK;
    }
    const PgQuery__AArrayExpr *a = e->rexpr->a_array_expr;
    for (size_t i = 0; i < a->n_elements; i++) {
        if (!kl_sql__is_row(a->elements[i])) {
            return KL_OK;
        }
    }
    struct kl_expr **fields, *both[2];
    size_t n;
    KL_TRY(kl_sql__bind_fields(o->b, o->bind, e->lexpr->row_expr, &fields, &n, o->err));
    for (size_t i = 0; i < n; i++) {
        if (fields[i]->kind != KL_EXPR_KIND_SLOT || kl_expr_nullable(fields[i]) || o->b->stages != NULL) {
            return KL_OK;
        }
    }

    /* The second condition turns NULL into false. */
    KL_TRY(bind_in(o, KL_OP_EQ, e->lexpr, a->elements, a->n_elements, &both[0]));
    KL_TRY(kl_expr_is(&o->b->eb, KL_EXPR_IS_TRUE, both[0], o->at, &both[1], o->err));
    return kl_expr_volatile(both[0]) ? KL_OK : kl_expr_logic(&o->b->eb, KL_EXPR_AND, both, 2, o->at, ret, o->err);
}

/* Binds an operator whose left operand is a constructor. Leaves *ret unchanged if it applies to records. */
static enum kl_rc bind_operator(const struct operation *o, const PgQuery__AExpr *e, struct kl_expr **ret) {
    const char *name = kl_pg__string(e->name[e->n_name - 1]);
    enum kl_expr_opcode op = kl_expr__opcode(kl_pg__slice(name));
    const PgQuery__Node *right = e->rexpr;
    switch (e->kind) {
    case PG_QUERY__A__EXPR__KIND__AEXPR_OP:
        return op >= KL_OP_EQ && op <= KL_OP_GE && right->node_case != PG_QUERY__NODE__NODE_SUB_LINK
                   ? bind_comparison(o, op, e->lexpr, right, ret)
                   : KL_OK;
    case PG_QUERY__A__EXPR__KIND__AEXPR_IN:
        return bind_in(o, op, e->lexpr, right->list->items, right->list->n_items, ret);
    case PG_QUERY__A__EXPR__KIND__AEXPR_OP_ANY:
        return op == KL_OP_EQ ? bind_any(o, e, ret) : KL_OK;
    case PG_QUERY__A__EXPR__KIND__AEXPR_DISTINCT:
    case PG_QUERY__A__EXPR__KIND__AEXPR_NOT_DISTINCT:
        return kl_sql__is_row(right) ? bind_distinct(o, e, ret) : KL_OK;
    default:
        return strstr(name, "BETWEEN") != NULL ? bind_between(o, e, name, ret) : KL_OK;
    }
}

/* ---- other operations ---- */

/* Binds IS NULL or IS NOT NULL, each of which must hold for all fields. */
static enum kl_rc bind_null_test(const struct operation *o, const PgQuery__NullTest *t, struct kl_expr **ret) {
    bool is_null = t->nulltesttype == PG_QUERY__NULL_TEST_TYPE__IS_NULL;
    struct kl_expr **each;
    size_t n;
    KL_TRY(kl_sql__bind_fields(o->b, o->bind, t->arg->row_expr, &each, &n, o->err));
    for (size_t i = 0; i < n; i++) {
        KL_TRY(
            kl_expr_is(&o->b->eb, is_null ? KL_EXPR_IS_NULL : KL_EXPR_IS_NOT_NULL, each[i], o->at, &each[i], o->err));
    }
    return n > 0 ? kl_sql__combine_conditions(&o->b->eb, KL_EXPR_AND, each, n, ret, o->err)
                 : kl_expr_const(&o->b->eb, kl_val_bool(true), ret, o->err);
}

/* Replaces the record *e with one of its fields. If it is the whole row of `item`, the field is the column itself. */
static enum kl_rc select_field(
    const struct operation *o, const struct kl_scope_item *item, const char *name, struct kl_expr **e) {
    if ((*e)->type.id != KL_T_RECORD) {
        kl_fail_state(o->err, KL_E_TYPE, KL_STATE_WRONG_OBJECT_TYPE,
            "column notation .%s applied to type %s, which is not a composite type", name,
            kl_type_ops((*e)->type.id)->name);
        kl_err_hint(o->err, "Use ->> to read a member of a JSON value.");
        return KL_E_TYPE;
    }
    KL_TRY(kl_sql__require_fields((*e)->type, o->err));

    const struct kl_fields *fields = (*e)->type.fields;
    size_t n = 0, position = 0;
    KL_TRY(kl_sql__work(fields->n, o->err));
    for (size_t i = 0; i < fields->n; i++) {
        if (kl_slice_ieq_str(item != NULL ? item->columns[i].result_col.name : fields->items[i].name, name)) {
            position = i;
            n++;
        }
    }
    if (n != 1) {
        return kl_fail_state(o->err, KL_E_EXEC, n == 0 ? KL_STATE_UNDEFINED_COLUMN : KL_STATE_AMBIGUOUS_COLUMN,
            "could not identify column \"%s\" in record data type", name);
    }

    kl_sql__record_field_use(o->b, &fields->items[position]);
    if (item == NULL) {
        return kl_expr_field(&o->b->eb, *e, position, e, o->err);
    }
    *e = item->columns[position].expr;
    return KL_OK;
}

/* Binds a series of field selections and subscripts, such as (list)[1].name. */
static enum kl_rc bind_indirection(const struct operation *o, const PgQuery__AIndirection *a, struct kl_expr **ret) {
    const struct kl_scope_item *item = kl_sql__whole_row(o->b, a->arg);
    KL_TRY(o->bind(o->b, a->arg, ret, o->err));
    for (size_t i = 0; i < a->n_indirection; item = NULL) {
        size_t start = i;
        while (i < a->n_indirection && kl_pg__string(a->indirection[i]) == NULL) {
            i++;
        }
        if (i == start) {
            KL_TRY(select_field(o, item, kl_pg__string(a->indirection[i++]), ret));
        } else {
            KL_TRY(kl_sql__bind_subscripts(o->b, o->bind, a->indirection + start, i - start, ret, o->err));
        }
    }
    return KL_OK;
}

enum kl_rc kl_sql__bind_row_operation(
    struct kl_binder *b, kl_sql__bind_fn *bind, const PgQuery__Node *n, struct kl_expr **ret, struct kl_err *err) {
    const struct operation o = {b, bind, kl_sql__at(b, kl_pg__location(n)), err};
    *ret = NULL;
    switch (n->node_case) {
    case PG_QUERY__NODE__NODE_A_EXPR:
        return kl_sql__is_row(n->a_expr->lexpr) ? bind_operator(&o, n->a_expr, ret) : KL_OK;
    case PG_QUERY__NODE__NODE_NULL_TEST:
        return kl_sql__is_row(n->null_test->arg) ? bind_null_test(&o, n->null_test, ret) : KL_OK;
    case PG_QUERY__NODE__NODE_ROW_EXPR:
        return kl_sql__bind_row(b, bind, n->row_expr, ret, err);
    case PG_QUERY__NODE__NODE_A_INDIRECTION:
        return bind_indirection(&o, n->a_indirection, ret);
    default:
        return KL_OK;
    }
}

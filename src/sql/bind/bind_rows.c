/* Binds operations on rows, field by field. See bind_rows.h.
 *
 * As in PostgreSQL, two row constructors are compared with three-valued logic. Other rows, including nested ones, are
 * compared as *records*, in which NULL fields are equal to each other and greater than all values. */
#include "sql/bind/bind_rows.h"
#include "sql/bind/bind_array.h"
#include "sql/expr/uses.h"
#include "sql/expr/key.h"

/* The context of one operation. */
struct operation {
    struct kl_binder *b;
    kl_sql__bind_fn *bind;
    int at;
    struct kl_err *err;
};

static enum kl_rc new_list(const struct operation *o, size_t n, struct kl_expr ***ret) {
    *ret = KL_ARENA_ARRAY(o->b->eb.arena, struct kl_expr *, n + 1);
    return *ret != NULL ? KL_OK : kl_sql__no_memory(o->err);
}

/* Binds an operand, which may be a row or a scalar. */
static enum kl_rc bind_operand(const struct operation *o, const PgQuery__Node *n, struct kl_row_field *ret) {
    struct kl_row_value *row = NULL;
    *ret = (struct kl_row_field){0};
    KL_TRY(kl_sql__is_row_value(o->b, n) ? kl_sql__bind_row(o->b, o->bind, n, &row, o->err)
                                         : o->bind(o->b, n, &ret->expr, o->err));
    ret->row = row;
    return KL_OK;
}

/* Returns a scalar that is null exactly if the field is. */
static enum kl_rc scalar_of(const struct operation *o, const struct kl_row_field *f, struct kl_expr **ret) {
    *ret = f->row != NULL ? f->row->present : f->expr;
    return *ret != NULL ? KL_OK : kl_expr_const(&o->b->eb, kl_val_bool(true), ret, o->err);
}

/* ---- comparisons ---- */

/* Checks that two fields are both scalars or rows of the same length, or that one of them is the constant NULL. */
static enum kl_rc check_pair(const struct operation *o, const struct kl_row_field *l, const struct kl_row_field *r) {
    const struct kl_expr *scalar = l->row != NULL ? r->expr : l->expr;
    if (l->row != NULL && r->row != NULL && (l->row->n != r->row->n || l->row->n == 0)) {
        return kl_fail_at(o->err, KL_E_INVALID_SQL, o->at,
            l->row->n ? "unequal number of entries in row expressions" : "cannot compare rows of zero length");
    }
    if ((l->row == NULL) != (r->row == NULL) && !(kl_expr__is_const(scalar) && scalar->value.null)) {
        return kl_fail_at(o->err, KL_E_UNSUPPORTED, o->at, "comparing a row with a scalar value is not supported");
    }
    return KL_OK;
}

/* Builds `l IS DISTINCT FROM r`, or its negation. */
static enum kl_rc distinct(const struct operation *o, bool negate, const struct kl_row_field *l,
    const struct kl_row_field *r, struct kl_expr **ret) {
    struct kl_expr **each, *pair[2];
    size_t n = l->row != NULL && r->row != NULL ? l->row->n : 0;
    KL_TRY(check_pair(o, l, r));
    KL_TRY(new_list(o, n, &each));
    for (size_t i = 0; i < n; i++) {
        KL_TRY(distinct(o, negate, &l->row->fields[i], &r->row->fields[i], &each[i]));
    }
    if (n == 0 || l->row->present != NULL || r->row->present != NULL) {
        KL_TRY(scalar_of(o, l, &pair[0]));
        KL_TRY(scalar_of(o, r, &pair[1]));
        KL_TRY(kl_expr_distinct(&o->b->eb, negate, pair[0], pair[1], o->at, &each[n++], o->err));
    }
    return kl_sql__combine_conditions(&o->b->eb, negate ? KL_EXPR_AND : KL_EXPR_OR, each, n, ret, o->err);
}

static enum kl_rc compare(const struct operation *o, enum kl_expr_opcode op, const struct kl_row_field *l,
    const struct kl_row_field *r, struct kl_expr **ret);

/* Builds a condition that is true if record l sorts after record r, and otherwise false. */
static enum kl_rc is_greater(
    const struct operation *o, const struct kl_row_value *l, const struct kl_row_value *r, struct kl_expr **ret) {
    struct kl_expr_builder *eb = &o->b->eb;
    struct kl_expr_when *whens = KL_ARENA_ARRAY(eb->arena, struct kl_expr_when, l->n);
    if (whens == NULL) {
        return kl_sql__no_memory(o->err);
    }
    for (size_t i = 0; i < l->n; i++) {
        struct kl_expr *either[2];
        KL_TRY(distinct(o, false, &l->fields[i], &r->fields[i], &whens[i].cond));
        KL_TRY(scalar_of(o, &l->fields[i], &either[0]));
        KL_TRY(kl_expr_is(eb, KL_EXPR_IS_NULL, either[0], o->at, &either[0], o->err));
        KL_TRY(compare(o, KL_OP_GT, &l->fields[i], &r->fields[i], &either[1]));
        KL_TRY(kl_expr_logic(eb, KL_EXPR_OR, either, 2, o->at, &whens[i].result, o->err));
    }
    KL_TRY(kl_expr_case(eb, NULL, whens, l->n, NULL, o->at, ret, o->err));
    return kl_expr_is(eb, KL_EXPR_IS_TRUE, *ret, o->at, ret, o->err);
}

/* Returns two scalars for which `op` has the same result as for two fields. For records, the first is -1, 0 or 1, or
 * null if either record is, and the second is 0. */
static enum kl_rc comparable_pair(const struct operation *o, enum kl_expr_opcode op, const struct kl_row_field *l,
    const struct kl_row_field *r, struct kl_expr **ret_l, struct kl_expr **ret_r) {
    struct kl_expr_builder *eb = &o->b->eb;
    bool is_equality = op == KL_OP_EQ || op == KL_OP_NE;
    struct kl_expr_when whens[3];
    struct kl_expr *less;
    KL_TRY(check_pair(o, l, r));
    KL_TRY(scalar_of(o, l, ret_l));
    KL_TRY(scalar_of(o, r, ret_r));
    if (l->row == NULL || r->row == NULL) {
        return KL_OK;
    }
    KL_TRY(kl_expr__compare(eb, KL_OP_EQ, *ret_l, *ret_r, o->at, &whens[0].cond, o->err));
    KL_TRY(kl_expr_is(eb, KL_EXPR_IS_NULL, whens[0].cond, o->at, &whens[0].cond, o->err));
    KL_TRY(kl_expr_const(eb, kl_val_null(KL_T_BIGINT), &whens[0].result, o->err));
    KL_TRY(distinct(o, true, l, r, &whens[1].cond));
    KL_TRY(kl_expr_const(eb, kl_val_i64(0), &whens[1].result, o->err));
    if (!is_equality) {
        KL_TRY(is_greater(o, l->row, r->row, &whens[2].cond));
        KL_TRY(kl_expr_const(eb, kl_val_i64(1), &whens[2].result, o->err));
    }
    KL_TRY(kl_expr_const(eb, kl_val_i64(-1), &less, o->err));
    *ret_r = whens[1].result;
    KL_TRY(kl_expr_case(eb, NULL, whens, is_equality ? 2 : 3, less, o->at, ret_l, o->err));
    return is_equality || !kl_expr_volatile(*ret_l)
               ? KL_OK
               : kl_fail_at(o->err, KL_E_UNSUPPORTED, o->at, "ordering records with volatile fields is not supported");
}

static enum kl_rc compare(const struct operation *o, enum kl_expr_opcode op, const struct kl_row_field *l,
    const struct kl_row_field *r, struct kl_expr **ret) {
    struct kl_expr *pair[2];
    KL_TRY(comparable_pair(o, op, l, r, &pair[0], &pair[1]));
    return kl_expr__compare(&o->b->eb, op, pair[0], pair[1], o->at, ret, o->err);
}

/* Binds `left op right`. */
static enum kl_rc bind_comparison(const struct operation *o, enum kl_expr_opcode op, const PgQuery__Node *left,
    const PgQuery__Node *right, struct kl_expr **ret) {
    struct kl_row_field l, r;
    struct kl_expr **fields;
    KL_TRY(bind_operand(o, left, &l));
    KL_TRY(bind_operand(o, right, &r));
    if (!kl_sql__is_row(left) || !kl_sql__is_row(right)) {
        return compare(o, op, &l, &r, ret);
    }
    size_t n = l.row->n;
    KL_TRY(check_pair(o, &l, &r));
    KL_TRY(new_list(o, 2 * n, &fields));
    for (size_t i = 0; i < n; i++) {
        KL_TRY(comparable_pair(o, op, &l.row->fields[i], &r.row->fields[i], &fields[i], &fields[n + i]));
    }
    return kl_expr_rows(&o->b->eb, kl_slice_str(kl_expr__op_text(op)), fields, fields + n, n, o->at, ret, o->err);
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

/* Binds an operator whose left operand is a row. Leaves *ret unchanged if rows do not support it. */
static enum kl_rc bind_operator(const struct operation *o, const PgQuery__AExpr *e, struct kl_expr **ret) {
    const char *name = kl_pg__string(e->name[e->n_name - 1]);
    enum kl_expr_opcode op = kl_expr__opcode(kl_pg__slice(name));
    const PgQuery__Node *right = e->rexpr;
    struct kl_row_field l, r;
    switch (e->kind) {
    case PG_QUERY__A__EXPR__KIND__AEXPR_OP:
        return op >= KL_OP_EQ && op <= KL_OP_GE && right->node_case != PG_QUERY__NODE__NODE_SUB_LINK
                   ? bind_comparison(o, op, e->lexpr, right, ret)
                   : KL_OK;
    case PG_QUERY__A__EXPR__KIND__AEXPR_IN:
        return bind_in(o, op, e->lexpr, right->list->items, right->list->n_items, ret);
    case PG_QUERY__A__EXPR__KIND__AEXPR_OP_ANY:
    case PG_QUERY__A__EXPR__KIND__AEXPR_OP_ALL:
        if (right->node_case != PG_QUERY__NODE__NODE_A_ARRAY_EXPR ||
            op != (e->kind == PG_QUERY__A__EXPR__KIND__AEXPR_OP_ANY ? KL_OP_EQ : KL_OP_NE)) {
            return KL_OK;
        }
        return bind_in(o, op, e->lexpr, right->a_array_expr->elements, right->a_array_expr->n_elements, ret);
    case PG_QUERY__A__EXPR__KIND__AEXPR_DISTINCT:
    case PG_QUERY__A__EXPR__KIND__AEXPR_NOT_DISTINCT:
        KL_TRY(bind_operand(o, e->lexpr, &l));
        KL_TRY(bind_operand(o, right, &r));
        return distinct(o, e->kind == PG_QUERY__A__EXPR__KIND__AEXPR_NOT_DISTINCT, &l, &r, ret);
    default:
        return strstr(name, "BETWEEN") != NULL ? bind_between(o, e, name, ret) : KL_OK;
    }
}

/* ---- other operations ---- */

/* Binds IS NULL or IS NOT NULL, each of which must hold for all fields. */
static enum kl_rc bind_null_test(const struct operation *o, const PgQuery__NullTest *t, struct kl_expr **ret) {
    bool is_null = t->nulltesttype == PG_QUERY__NULL_TEST_TYPE__IS_NULL;
    struct kl_row_value *row;
    struct kl_expr **each;
    KL_TRY(kl_sql__bind_row(o->b, o->bind, t->arg, &row, o->err));
    KL_TRY(new_list(o, row->n, &each));
    for (size_t i = 0; i < row->n; i++) {
        KL_TRY(scalar_of(o, &row->fields[i], &each[i]));
        KL_TRY(
            kl_expr_is(&o->b->eb, is_null ? KL_EXPR_IS_NULL : KL_EXPR_IS_NOT_NULL, each[i], o->at, &each[i], o->err));
    }
    return row->n > 0 ? kl_sql__combine_conditions(&o->b->eb, KL_EXPR_AND, each, row->n, ret, o->err)
                      : kl_expr_const(&o->b->eb, kl_val_bool(true), ret, o->err);
}

/* Binds a cast to a string type or to JSON. */
static enum kl_rc bind_cast(const struct operation *o, const PgQuery__TypeCast *c, struct kl_expr **ret) {
    struct kl_row_value *row;
    struct kl_type to;
    KL_TRY(kl_sql__bind_type(o->b, c->type_name, &to, o->err));
    KL_TRY(kl_sql__bind_row(o->b, o->bind, c->arg, &row, o->err));
    if (to.id != KL_T_TEXT && to.id != KL_T_JSON) {
        return kl_fail_at(o->err, KL_E_TYPE, o->at, "cannot cast type record to %s", kl_type_ops(to.id)->name);
    }
    KL_TRY(to.id == KL_T_TEXT ? kl_row__to_text(o->b, row, ret, o->err) : kl_row__to_json(o->b, row, ret, o->err));
    return kl_expr_cast(&o->b->eb, *ret, to, o->at, ret, o->err);
}

/* Replaces a row, or a JSON value that represents one, with one of its fields. */
static enum kl_rc select_field(const struct operation *o, const char *name, struct kl_row_field *value) {
    if (value->row == NULL) {
        struct kl_row_value *restored;
        if (value->expr->row_type == NULL || value->expr->type.id != KL_T_JSON) {
            kl_fail_state(o->err, KL_E_TYPE, KL_STATE_WRONG_OBJECT_TYPE,
                "column notation .%s applied to type %s, which is not a composite type", name,
                kl_type_ops(value->expr->type.id)->name);
            kl_err_hint(o->err, "Use ->> to read a member of a JSON value.");
            return KL_E_TYPE;
        }
        KL_TRY(kl_row__from_json(o->b, value->expr->row_type, value->expr, &restored, o->err));
        value->row = restored;
    }
    const struct kl_row_value *row = value->row;
    size_t n = 0;
    for (size_t k = 0; k < row->n; k++) {
        if (kl_slice_ieq_str(row->fields[k].name, name)) {
            *value = row->fields[k];
            n++;
        }
    }
    if (n != 1) {
        return kl_fail_state(o->err, KL_E_EXEC, n == 0 ? KL_STATE_UNDEFINED_COLUMN : KL_STATE_AMBIGUOUS_COLUMN,
            "could not identify column \"%s\" in record data type", name);
    }
    if (value->column != NULL) {
        kl_uses__add_column(value->table, (int)(value->column - value->table->cols), -1);
    }
    return KL_OK;
}

/* Binds a series of field selections and subscripts, such as (list)[1].name, which must not end at a nested row. */
static enum kl_rc bind_indirection(const struct operation *o, const PgQuery__AIndirection *a, struct kl_expr **ret) {
    struct kl_row_field value;
    KL_TRY(bind_operand(o, a->arg, &value));
    for (size_t i = 0; i < a->n_indirection;) {
        size_t start = i;
        while (i < a->n_indirection && kl_pg__string(a->indirection[i]) == NULL) {
            i++;
        }
        if (i == start) {
            KL_TRY(select_field(o, kl_pg__string(a->indirection[i++]), &value));
        } else if (value.row == NULL) {
            KL_TRY(kl_sql__bind_subscripts(o->b, o->bind, a->indirection + start, i - start, &value.expr, o->err));
        } else {
            break;
        }
    }
    *ret = value.expr;
    return value.row == NULL ? KL_OK : kl_fail(o->err, KL_E_UNSUPPORTED, "this field selection is not supported");
}

enum kl_rc kl_sql__bind_row_operation(
    struct kl_binder *b, kl_sql__bind_fn *bind, const PgQuery__Node *n, struct kl_expr **ret, struct kl_err *err) {
    const struct operation o = {b, bind, kl_sql__at(b, kl_pg__location(n)), err};
    *ret = NULL;
    switch (n->node_case) {
    case PG_QUERY__NODE__NODE_A_EXPR:
        return kl_sql__is_row_value(b, n->a_expr->lexpr) ? bind_operator(&o, n->a_expr, ret) : KL_OK;
    case PG_QUERY__NODE__NODE_NULL_TEST:
        return kl_sql__is_row_value(b, n->null_test->arg) ? bind_null_test(&o, n->null_test, ret) : KL_OK;
    case PG_QUERY__NODE__NODE_TYPE_CAST:
        return kl_sql__is_row_value(b, n->type_cast->arg) ? bind_cast(&o, n->type_cast, ret) : KL_OK;
    case PG_QUERY__NODE__NODE_A_INDIRECTION:
        return bind_indirection(&o, n->a_indirection, ret);
    default:
        return KL_OK;
    }
}

enum kl_rc kl_row__add_order(struct kl_binder *b, const struct kl_row_value *row, struct kl_order_key key, size_t spare,
    struct kl_select *sel, struct kl_err *err) {
    struct kl_order_key *order = KL_ARENA_ARRAY(b->eb.arena, struct kl_order_key, sel->n_order + 1 + row->n + spare);
    if (order == NULL) {
        return kl_sql__no_memory(err);
    }
    sel->order = memcpy(order, sel->order, sel->n_order * sizeof(*order));
    key.expr = row->present;
    if (key.expr != NULL) {
        sel->order[sel->n_order++] = key;
    }
    key.nulls_first = key.descending;
    for (const struct kl_row_field *f = row->fields; f < row->fields + row->n; f++) {
        if (f->row != NULL) {
            KL_TRY(kl_row__add_order(b, f->row, key, row->n + spare, sel, err));
            continue;
        }
        key.expr = f->expr;
        KL_TRY(kl_expr_sort_key(&b->eb, &key.expr, err));
        sel->order[sel->n_order++] = key;
    }
    return KL_OK;
}

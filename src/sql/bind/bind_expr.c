/* Converts scalar expressions of PostgreSQL's parse tree to native expressions. The recursion depth is bounded by the
 * check that runs before the parser (check_depth.c). */
#include "auth/privilege.h"
#include "sql/bind/bind_array.h"
#include "sql/bind/bind_catalog.h"
#include "sql/bind/bind_domain.h"
#include "sql/bind/bind_group.h"
#include "sql/bind/bind_rows.h"
#include "sql/bind/in_list.h"
#include "sql/bind/routine/call.h"
#include "sql/bind/scope.h"
#include "sql/expr/condition_order.h"
#include "sql/expr/long_names.h"
#include "sql/expr/uses.h"
#include "sql/plan/earlier_rows.h"
#include "types/wide_decimal.h"

static enum kl_rc unsupported(struct kl_binder *b, int location, struct kl_err *err, const char *what) {
    return kl_fail_at(err, KL_E_UNSUPPORTED, kl_sql__at(b, location), "%s is not supported here", what);
}

/* ---- constants and parameters ---- */
static enum kl_rc number_const(
    struct kl_binder *b, const char *text, int location, struct kl_expr **ret, struct kl_err *err) {
    struct kl_slice s = kl_slice_str(text);
    bool negative = s.len > 0 && s.ptr[0] == '-';
    struct kl_val v;
    if (kl_sql__number(kl_slice_from(s, negative), negative, &v) != KL_OK) {
        return kl_fail_at(
            err, KL_E_TYPE, kl_sql__at(b, location), "number \"%.*s\" has more than 38 digits", KL_FMT(s));
    }
    return kl_expr_const(&b->eb, kl_sql__narrowed(v), ret, err);
}

static enum kl_rc bit_const(
    struct kl_binder *b, const char *text, int location, struct kl_expr **ret, struct kl_err *err) {
    struct kl_val v;
    if (text[0] != 'x') {
        return unsupported(b, location, err, "a bit string");
    }
    enum kl_rc rc = kl_sql__bytes(kl_slice_str(text + 1), b->eb.arena, &v);
    if (rc == KL_E_INVALID_SQL) {
        return kl_fail_at(err, rc, kl_sql__at(b, location), "\"%s\" is not a valid hexadecimal byte string", text + 1);
    }
    return rc == KL_OK ? kl_expr_const(&b->eb, v, ret, err) : kl_fail_memory(err);
}

/* Returns the flags of a string literal. That of a check constraint is in UTC, so that it does not start to depend on
 * the writer's time zone if a column changes from TIMESTAMP to TIMESTAMPTZ. */
static uint8_t string_flags(const struct kl_binder *b) {
    bool is_table_expression = b->ctx == NULL && !b->plain;
    return KL_VAL_UNKNOWN | KL_VAL_IGNORE_ZONE | (is_table_expression ? KL_VAL_UTC : 0);
}

/* Binds a literal. A string literal stays untyped until its context determines the type. */
static enum kl_rc bind_const(struct kl_binder *b, const PgQuery__AConst *c, struct kl_expr **ret, struct kl_err *err) {
    if (c->isnull) {
        return kl_expr_const(&b->eb, kl_val_null(KL_T_NULL), ret, err);
    }
    switch (c->val_case) {
    case PG_QUERY__A__CONST__VAL_IVAL:
        return kl_expr_const(&b->eb, kl_val_int(KL_T_INT, c->ival->ival), ret, err);
    case PG_QUERY__A__CONST__VAL_FVAL:
        return number_const(b, c->fval->fval, c->location, ret, err);
    case PG_QUERY__A__CONST__VAL_BOOLVAL:
        return kl_expr_const(&b->eb, kl_val_bool(c->boolval->boolval), ret, err);
    case PG_QUERY__A__CONST__VAL_SVAL: {
        struct kl_slice s = kl_arena_dup(b->eb.arena, kl_pg__slice(c->sval->sval));
        KL_TRY_ALLOC(s.ptr, err);
        struct kl_val v = kl_val_text(s);
        v.flags = string_flags(b);
        KL_TRY(kl_expr_const(&b->eb, v, ret, err));
        (*ret)->position = kl_sql__at(b, c->location);
        kl_uses__add(&(struct kl_use){.kind = KL_USE_STRING, .location = c->location, .name = s.ptr, .literal = *ret});
        return KL_OK;
    }
    case PG_QUERY__A__CONST__VAL_BSVAL:
        return bit_const(b, c->bsval->bsval, c->location, ret, err);
    default:
        return unsupported(b, c->location, err, "this literal");
    }
}

/* Binds $n. While types are inferred, an untyped parameter has the type that its first use has implied. */
static enum kl_rc bind_param(
    struct kl_binder *b, const PgQuery__ParamRef *p, struct kl_expr **ret, struct kl_err *err) {
    if (p->number < 1 || (unsigned)p->number > b->n_types) {
        return kl_fail_state_at(err, KL_E_INVALID_PARAMETER, KL_STATE_UNDEFINED_PARAMETER, kl_sql__at(b, p->location),
            "parameter $%d has no value (%u given)", p->number, b->n_types);
    }
    unsigned i = (unsigned)p->number - 1;
    const struct kl_type *met = b->eb.inferred && b->types[i].id == KL_T_NULL ? &b->eb.inferred[i].type : NULL;
    /* true if an earlier use has already determined the parameter's type */
    bool decided = met && !kl_type_is_text(met->id) && met->id != KL_T_DECIMAL;
    if (decided) {
        b->eb.inferred[i].is_reused = true;
    }
    KL_TRY(kl_expr_param(&b->eb, i, decided ? *met : b->types[i], ret, err));
    bool is_array = kl_pg_is_array((*ret)->type);
    return is_array ? kl_expr_as_array(&b->eb, ret, (*ret)->type, kl_sql__at(b, p->location), err) : KL_OK;
}

/* ---- columns ---- */
enum kl_rc kl_sql__bind_slot(struct kl_binder *b, int col, struct kl_expr **ret, struct kl_err *err) {
    const struct kl_table *t = b->table;
    b->reads_columns = true;
    if (col == KL_COL_DELETED && b->deleted_is_false) {
        return kl_expr_const(&b->eb, kl_val_bool(false), ret, err);
    }
    size_t index;
    struct kl_type type;
    if (col >= 0) {
        index = (size_t)col;
        type = t->cols[col].type;
    } else if (col == KL_COL_SEQ) {
        index = t->n_cols;
        /* Constraints and policies only test the value, and must also accept uncommitted rows. */
        type = b->ctx == NULL || b->eb.in_policy ? KL_TYPE(BIGINT) : kl_sql__sink_col(t, col).type;
    } else {
        index = t->n_cols + 1;
        type = KL_TYPE(BOOLEAN);
    }
    if (b->slot_of[index] == 0) {
        b->slots[b->n_slots++] = (int16_t)col;
        b->slot_of[index] = (uint16_t)b->n_slots;
    }
    bool nullable = col >= 0 && kl_column_may_read_null(t, (size_t)col);
    KL_TRY(kl_expr_slot(&b->eb, b->slot_of[index] - 1u, type, nullable, ret, err));
    (*ret)->domain = col >= 0 ? t->cols[col].domain : NULL;
    return KL_OK;
}

/* Returns true if the qualifier q, which consists of n names, refers to the relation in scope. */
static bool names_relation(const struct kl_binder *b, const struct kl_slice *q, size_t n) {
    const struct kl_table *t = b->table;
    if (b->has_alias) {
        return n == 1 && kl_slice_ieq(q[0], b->alias);
    }
    /* A system relation can have a second name, such as system.nodes. */
    bool named = kl_slice_ieq_str(q[n - 1], t->name) ||
                 (t->type == KL_TABLE_SYSTEM && kl_cat_table(b->ctx->cat, kl_slice_str(t->ns), q[n - 1]) == t);
    return named && (n == 1 || kl_sql__is_in_namespace(b->ctx, t, q[n - 2]));
}

enum kl_rc kl_sql__bind_column(struct kl_binder *b, const PgQuery__ColumnRef *ref, int *ret_col, struct kl_err *err) {
    struct kl_slice parts[4];
    size_t n = ref->n_fields;
    int at = kl_sql__at(b, ref->location);
    if (n < 1 || n > 4) {
        return kl_fail_at(err, KL_E_INVALID_SQL, at, "improper qualified name (too many dotted names)");
    }
    for (size_t i = 0; i < n; i++) {
        if (ref->fields[i]->node_case != PG_QUERY__NODE__NODE_STRING) {
            return unsupported(b, ref->location, err, "a row reference");
        }
        parts[i] = kl_pg__slice(ref->fields[i]->string->sval);
    }
    if (b->no_columns) {
        return kl_fail_at(
            err, KL_E_INVALID_SQL, at, "column \"%.*s\" cannot be used in %s", KL_FMT(parts[n - 1]), b->no_columns);
    }
    if (!b->table) {
        return kl_fail_state_at(
            err, KL_E_EXEC, KL_STATE_UNDEFINED_COLUMN, at, "column \"%.*s\" does not exist", KL_FMT(parts[n - 1]));
    }
    if (n > 1 && !names_relation(b, parts, n - 1)) {
        return kl_fail_state_at(err, KL_E_EXEC, KL_STATE_UNDEFINED_TABLE, at,
            "missing FROM-clause entry for table \"%.*s\"", KL_FMT(parts[n - 2]));
    }
    int col = kl_sql__column(b->table, parts[n - 1]);
    if (col == KL_COL_NONE && n == 1 && names_relation(b, parts, 1)) {
        return unsupported(b, ref->location, err, "a whole row as a value");
    }
    if (col == KL_COL_NONE) {
        KL_TRY(kl_sql__reject_pg_column(parts[n - 1], at, err));
        return kl_sql__no_column(b->table, n > 1 ? parts[n - 2] : KL_SLICE_NONE, parts[n - 1], at, err);
    }
    kl_uses__add_column(b->table, col, ref->location);
    *ret_col = col;
    return KL_OK;
}

/* Binds a reference to a column of EXCLUDED in ON CONFLICT DO UPDATE, and sets *ret_is if it is one. As in PostgreSQL,
 * an unqualified column name is ambiguous there, because it could refer to either row. */
static enum kl_rc bind_excluded(
    struct kl_binder *b, const PgQuery__ColumnRef *ref, struct kl_expr **ret, bool *ret_is, struct kl_err *err) {
    const PgQuery__Node *first = ref->n_fields > 0 ? ref->fields[0] : NULL,
                        *last = ref->n_fields > 0 ? ref->fields[ref->n_fields - 1] : NULL;
    bool names = ref->n_fields <= 2 && last && last->node_case == PG_QUERY__NODE__NODE_STRING &&
                 first->node_case == PG_QUERY__NODE__NODE_STRING;
    int at = kl_sql__at(b, ref->location);
    *ret_is = false;
    if (!b->excluded || !names) {
        return KL_OK;
    }
    struct kl_slice name = kl_pg__slice(last->string->sval);
    int col = kl_sql__column(b->table, name);
    if (ref->n_fields == 1) {
        return col >= 0 ? kl_fail_state_at(err, KL_E_EXEC, KL_STATE_AMBIGUOUS_COLUMN, at,
                              "column reference \"%.*s\" is ambiguous", KL_FMT(name))
                        : KL_OK;
    }
    if (!kl_slice_ieq(kl_pg__slice(first->string->sval), KL_S("excluded"))) {
        return KL_OK;
    }
    if (kl_slice_ieq_str(b->has_alias ? b->alias : kl_slice_str(b->table->name), "excluded")) {
        return kl_fail_state_at(
            err, KL_E_EXEC, KL_STATE_AMBIGUOUS_ALIAS, at, "table reference \"excluded\" is ambiguous");
    }
    if (col < 0) {
        return kl_fail_state_at(
            err, KL_E_EXEC, KL_STATE_UNDEFINED_COLUMN, at, "column excluded.%.*s does not exist", KL_FMT(name));
    }
    *ret_is = true;
    const struct kl_column *c = &b->table->cols[col];
    unsigned slot = (unsigned)(b->table->n_cols + 1 + (size_t)col);
    return kl_expr_slot(&b->eb, slot, c->type, c->nullable, ret, err);
}

/* Binds a column reference through the binder's callbacks if they are set, and otherwise against the table in scope or
 * the EXCLUDED row of ON CONFLICT. */
static enum kl_rc bind_column_ref(
    struct kl_binder *b, const PgQuery__ColumnRef *ref, struct kl_expr **ret, struct kl_err *err) {
    int col;
    const struct kl_scope_item *row = b->bind_column == kl_scope__bind_column ? kl_scope__row(b->scope, ref) : NULL;
    if (row != NULL && row->value != NULL) {
        *ret = row->value->expr;
        return KL_OK;
    }
    if (row != NULL) {
        return kl_sql__bind_whole_row(b, row, ret, err);
    }
    if (b->bind_column) {
        return b->bind_column(b, ref, ret, err);
    }
    bool excluded;
    KL_TRY(bind_excluded(b, ref, ret, &excluded, err));
    if (excluded) {
        return KL_OK;
    }
    KL_TRY(kl_sql__bind_column(b, ref, &col, err));
    if (b->collect_aggs) {
        return kl_fail_state_at(err, KL_E_EXEC, KL_STATE_GROUPING_ERROR, kl_sql__at(b, ref->location),
            "column \"%s\" must appear in the GROUP BY clause or be used in an aggregate function",
            kl_sql__sink_col(b->table, col).name.ptr);
    }
    return kl_sql__bind_slot(b, col, ret, err);
}

/* ---- lists ---- */
static enum kl_rc bind_list(
    struct kl_binder *b, PgQuery__Node *const *nodes, size_t n, struct kl_expr ***ret, struct kl_err *err) {
    struct kl_expr **list = KL_ARENA_ARRAY(b->eb.arena, struct kl_expr *, n + 1);
    KL_TRY_ALLOC(list, err);
    for (size_t i = 0; i < n; i++) {
        KL_TRY(kl_sql__bind_expr(b, nodes[i], &list[i], err));
    }
    *ret = list;
    return KL_OK;
}

static bool is_list(const PgQuery__Node *n) { return n && n->node_case == PG_QUERY__NODE__NODE_LIST; }

/* ---- operators ---- */
static struct kl_slice op_name(const PgQuery__AExpr *e) {
    const PgQuery__Node *last = e->n_name > 0 ? e->name[e->n_name - 1] : NULL;
    return last && last->node_case == PG_QUERY__NODE__NODE_STRING ? kl_pg__slice(last->string->sval) : KL_S("");
}

/* Returns true for a non-empty ARRAY[...] whose first item is neither a constructor nor a cast to an array. */
static bool is_flat_constructor(const PgQuery__Node *n) {
    if (n->node_case != PG_QUERY__NODE__NODE_A_ARRAY_EXPR || n->a_array_expr->n_elements == 0) {
        return false;
    }
    const PgQuery__Node *first = n->a_array_expr->elements[0];
    return first->node_case == PG_QUERY__NODE__NODE_TYPE_CAST ? first->type_cast->type_name->n_array_bounds == 0
                                                              : first->node_case != PG_QUERY__NODE__NODE_A_ARRAY_EXPR;
}

/* Returns true in an index or a generated column, whose results are stored and must never change. */
static bool is_immutable(const struct kl_binder *b) { return kl_sql__call_ctx(b) == NULL && !b->in_definition; }

/* Gives an operand of a narrowed type (wide_decimal.h) its declared scale, which determines that of a quotient. */
static enum kl_rc widen_decimal(struct kl_binder *b, struct kl_expr **e, struct kl_err *err) {
    if (!kl_decimal_lacks_digits((*e)->type) || is_immutable(b)) {
        return KL_OK;
    }
    return kl_expr_cast(&b->eb, *e, kl_decimal_wide((*e)->type.modifier), 0, e, err);
}

/* Binds a unary or binary operator. Row comparisons and @@ are handled separately. */
static enum kl_rc bind_op(struct kl_binder *b, const PgQuery__AExpr *e, struct kl_expr **ret, struct kl_err *err) {
    struct kl_expr *l = NULL, *r;
    enum kl_expr_opcode op = kl_expr__opcode(op_name(e));
    bool compares = op >= KL_OP_EQ && op <= KL_OP_GE;
    if (compares && b->scope && kl_sql__is_row(e->lexpr) && e->rexpr->node_case == PG_QUERY__NODE__NODE_SUB_LINK &&
        e->rexpr->sub_link->sub_link_type == PG_QUERY__SUB_LINK_TYPE__EXPR_SUBLINK) {
        PgQuery__SubLink link = *e->rexpr->sub_link;
        link.sub_link_type = PG_QUERY__SUB_LINK_TYPE__ROWCOMPARE_SUBLINK;
        link.testexpr = e->lexpr;
        link.oper_name = e->name;
        link.n_oper_name = e->n_name;
        return b->bind_link(b, &link, ret, err);
    }
    KL_TRY(kl_sql__bind_xmax_test(b, e, ret, err));
    if (*ret != NULL) {
        return KL_OK;
    }
    if (e->lexpr) {
        KL_TRY(kl_sql__bind_expr(b, e->lexpr, &l, err));
    }
    if (!e->rexpr) {
        return unsupported(b, e->location, err, "a postfix operator");
    }
    if (l && kl_slice_eq_str(op_name(e), "@@")) {
        return kl_sql__bind_search(b, kl_sql__bind_expr,
            (struct kl_search_call){op_name(e), l, e->rexpr, kl_sql__at(b, e->location)}, ret, err);
    }
    KL_TRY(kl_sql__bind_expr(b, e->rexpr, &r, err));
    if (l != NULL && compares) {
        KL_TRY(kl_expr_truncate_names(&b->eb, &l, &r, 1, err));
        KL_TRY(kl_expr_truncate_names(&b->eb, &r, &l, 1, err));
    }
    if (l != NULL && op_name(e).len == 1 && strchr("+-*/%^", op_name(e).ptr[0]) != NULL) {
        KL_TRY(widen_decimal(b, &l, err));
        KL_TRY(widen_decimal(b, &r, err));
    }
    KL_TRY(kl_expr_op(&b->eb, op_name(e), l, r, kl_sql__at(b, e->location), ret, err));
    if ((*ret)->kind == KL_EXPR_KIND_CALL && (*ret)->func->flags & KL_FUNC_SESSION) {
        b->uses |= KL_USES_SESSION;
    }
    return KL_OK;
}

bool kl_sql__is_in_constants(const PgQuery__AExpr *e) {
    if (e->kind != PG_QUERY__A__EXPR__KIND__AEXPR_IN) {
        return false;
    }
    const PgQuery__List *list = e->rexpr->list;
    for (size_t i = 0; i < list->n_items; i++) {
        const PgQuery__Node *item = list->items[i];
        if (item->node_case == PG_QUERY__NODE__NODE_A_EXPR && item->a_expr->lexpr == NULL) { /* a sign */
            item = item->a_expr->rexpr;
        }
        if (item->node_case != PG_QUERY__NODE__NODE_A_CONST && item->node_case != PG_QUERY__NODE__NODE_PARAM_REF) {
            return false;
        }
    }
    return list->n_items > 1;
}

/* Binds the left operand of e as IN or NOT IN the n items. */
static enum kl_rc bind_in(struct kl_binder *b, const PgQuery__AExpr *e, PgQuery__Node *const *items, size_t n,
    struct kl_expr **ret, struct kl_err *err) {
    struct kl_expr *arg, **list;
    bool negate = kl_slice_eq_str(op_name(e), "<>");
    KL_TRY(kl_sql__bind_expr(b, e->lexpr, &arg, err));
    KL_TRY(bind_list(b, items, n, &list, err));
    KL_TRY(kl_expr_truncate_names(&b->eb, &arg, list, n, err));
    bool rounds = arg->type.id == KL_T_FLOAT && kl_sql__is_in_constants(e);
    for (size_t i = 0; rounds && i < n; i++) {
        if (list[i]->type.id == KL_T_DECIMAL || kl_type_is_integer(list[i]->type.id)) {
            KL_TRY(kl_expr_cast(&b->eb, list[i], arg->type, kl_sql__at(b, e->location), &list[i], err));
        }
    }
    return kl_expr_in(&b->eb, negate, arg, list, n, kl_sql__at(b, e->location), ret, err);
}

PgQuery__AExprKind kl_sql__operator_kind(const char *op) {
    const char *like = op ? strstr(op, "~~") : NULL;
    if (!like) {
        return PG_QUERY__A__EXPR__KIND__AEXPR_OP;
    }
    return like[2] == '*' ? PG_QUERY__A__EXPR__KIND__AEXPR_ILIKE : PG_QUERY__A__EXPR__KIND__AEXPR_LIKE;
}

static enum kl_rc bind_a_expr(struct kl_binder *b, const PgQuery__AExpr *e, struct kl_expr **ret, struct kl_err *err);

/* Expands ANY or ALL over an array constructor into OR or AND. For example, x LIKE ANY (ARRAY[a, b]) becomes x LIKE a
 * OR x LIKE b. */
static enum kl_rc bind_each(
    struct kl_binder *b, const PgQuery__AExpr *e, bool all, struct kl_expr **ret, struct kl_err *err) {
    const PgQuery__AArrayExpr *a = e->rexpr->a_array_expr;
    struct kl_expr **list = KL_ARENA_ARRAY(b->eb.arena, struct kl_expr *, a->n_elements);
    PgQuery__AExpr one = *e;
    one.kind = kl_sql__operator_kind(op_name(e).ptr);
    KL_TRY_ALLOC(list, err);
    for (size_t i = 0; i < a->n_elements; i++) {
        one.rexpr = a->elements[i];
        KL_TRY(bind_a_expr(b, &one, &list[i], err));
    }
    *ret = list[0];
    if (a->n_elements == 1) {
        return KL_OK;
    }
    return kl_expr_logic(
        &b->eb, all ? KL_EXPR_AND : KL_EXPR_OR, list, a->n_elements, kl_sql__at(b, e->location), ret, err);
}

/* Binds ANY or ALL over an array. x = ANY(ARRAY[..]) becomes x IN (..), and x <> ALL(ARRAY[..]) becomes x NOT IN
 * (..). */
static enum kl_rc bind_any(
    struct kl_binder *b, const PgQuery__AExpr *e, bool all, struct kl_expr **ret, struct kl_err *err) {
    const PgQuery__Node *r = e->rexpr;
    bool in = kl_slice_eq_str(op_name(e), all ? "<>" : "=");
    PgQuery__SubLink link;
    if (b->bind_link && !kl_sql__is_row(e->lexpr) && kl_pg__array_as_link(e, &link)) {
        return b->bind_link(b, &link, ret, err);
    }
    if (!is_flat_constructor(r)) {
        return kl_sql__bind_quantified(b, kl_sql__bind_expr, e, op_name(e), ret, err);
    }
    return in ? bind_in(b, e, r->a_array_expr->elements, r->a_array_expr->n_elements, ret, err)
              : bind_each(b, e, all, ret, err);
}

static enum kl_rc bind_like(
    struct kl_binder *b, const PgQuery__AExpr *e, bool fold, struct kl_expr **ret, struct kl_err *err) {
    struct kl_expr *arg, *pattern, *escape = NULL;
    const PgQuery__Node *p = e->rexpr;
    KL_TRY(kl_sql__bind_expr(b, e->lexpr, &arg, err));
    /* The parser represents LIKE p ESCAPE e as LIKE pg_catalog.like_escape(p, e). */
    if (p && p->node_case == PG_QUERY__NODE__NODE_FUNC_CALL && p->func_call->n_args == 2 &&
        kl_slice_eq_str(kl_sql__func_name(p->func_call), "like_escape")) {
        KL_TRY(kl_sql__bind_expr(b, p->func_call->args[1], &escape, err));
        p = p->func_call->args[0];
    }
    KL_TRY(kl_sql__bind_expr(b, p, &pattern, err));
    bool negate = op_name(e).len > 0 && op_name(e).ptr[0] == '!';
    return kl_expr_like(&b->eb, negate, fold, arg, pattern, escape, kl_sql__at(b, e->location), ret, err);
}

/* Binds `a SIMILAR TO p [ESCAPE e]`, which the parser represents as an operator whose right operand is
 * pg_catalog.similar_to_escape(p[, e]). */
static enum kl_rc bind_similar(struct kl_binder *b, const PgQuery__AExpr *e, struct kl_expr **ret, struct kl_err *err) {
    const PgQuery__Node *p = e->rexpr;
    struct kl_expr *args[3];
    int at = kl_sql__at(b, e->location);
    if (!p || p->node_case != PG_QUERY__NODE__NODE_FUNC_CALL || p->func_call->n_args < 1 || p->func_call->n_args > 2) {
        return unsupported(b, e->location, err, "this SIMILAR TO");
    }
    KL_TRY(kl_sql__bind_expr(b, e->lexpr, &args[0], err));
    for (size_t i = 0; i < p->func_call->n_args; i++) {
        KL_TRY(kl_sql__bind_expr(b, p->func_call->args[i], &args[i + 1], err));
    }
    KL_TRY(kl_expr_call(&b->eb, KL_S("similar_to"), args, p->func_call->n_args + 1, at, ret, err));
    if (op_name(e).len > 0 && op_name(e).ptr[0] == '!') {
        return kl_expr_logic(&b->eb, KL_EXPR_NOT, ret, 1, at, ret, err);
    }
    return KL_OK;
}

/* Binds [NOT] BETWEEN. The SYMMETRIC form tests the bounds in both orders. */
static enum kl_rc bind_between(struct kl_binder *b, const PgQuery__AExpr *e, bool negate, bool symmetric,
    struct kl_expr **ret, struct kl_err *err) {
    struct kl_expr *args[3], *both[2];
    int at = kl_sql__at(b, e->location);
    if (!is_list(e->rexpr) || e->rexpr->list->n_items != 2) {
        return unsupported(b, e->location, err, "this BETWEEN");
    }
    KL_TRY(kl_sql__bind_expr(b, e->lexpr, &args[0], err));
    KL_TRY(kl_sql__bind_expr(b, e->rexpr->list->items[0], &args[1], err));
    KL_TRY(kl_sql__bind_expr(b, e->rexpr->list->items[1], &args[2], err));
    KL_TRY(kl_expr_between(&b->eb, negate, args[0], args[1], args[2], at, ret, err));
    if (!symmetric) {
        return KL_OK;
    }
    both[0] = *ret;
    KL_TRY(kl_expr_between(&b->eb, negate, args[0], args[2], args[1], at, &both[1], err));
    return kl_expr_logic(&b->eb, negate ? KL_EXPR_AND : KL_EXPR_OR, both, 2, at, ret, err);
}

/* Binds the two operands of IS [NOT] DISTINCT FROM or NULLIF. */
static enum kl_rc bind_pair(struct kl_binder *b, const PgQuery__AExpr *e, struct kl_expr **pair, struct kl_err *err) {
    KL_TRY(kl_sql__bind_expr(b, e->lexpr, &pair[0], err));
    return kl_sql__bind_expr(b, e->rexpr, &pair[1], err);
}

/* Binds an A_Expr node, which represents an operator, ANY, ALL, IN, LIKE, BETWEEN, NULLIF or IS DISTINCT FROM. */
static enum kl_rc bind_a_expr(struct kl_binder *b, const PgQuery__AExpr *e, struct kl_expr **ret, struct kl_err *err) {
    struct kl_expr *pair[2];
    int at = kl_sql__at(b, e->location);
    switch (e->kind) {
    case PG_QUERY__A__EXPR__KIND__AEXPR_OP:
        return bind_op(b, e, ret, err);
    case PG_QUERY__A__EXPR__KIND__AEXPR_OP_ANY:
        return bind_any(b, e, false, ret, err);
    case PG_QUERY__A__EXPR__KIND__AEXPR_OP_ALL:
        return bind_any(b, e, true, ret, err);
    case PG_QUERY__A__EXPR__KIND__AEXPR_DISTINCT:
    case PG_QUERY__A__EXPR__KIND__AEXPR_NOT_DISTINCT:
        KL_TRY(bind_pair(b, e, pair, err));
        return kl_expr_distinct(
            &b->eb, e->kind == PG_QUERY__A__EXPR__KIND__AEXPR_NOT_DISTINCT, pair[0], pair[1], at, ret, err);
    case PG_QUERY__A__EXPR__KIND__AEXPR_NULLIF:
        KL_TRY(bind_pair(b, e, pair, err));
        return kl_expr_call(&b->eb, KL_S("nullif"), pair, 2, at, ret, err);
    case PG_QUERY__A__EXPR__KIND__AEXPR_IN:
        if (!is_list(e->rexpr)) {
            return unsupported(b, e->location, err, "this IN");
        }
        return bind_in(b, e, e->rexpr->list->items, e->rexpr->list->n_items, ret, err);
    case PG_QUERY__A__EXPR__KIND__AEXPR_LIKE:
        return bind_like(b, e, false, ret, err);
    case PG_QUERY__A__EXPR__KIND__AEXPR_ILIKE:
        return bind_like(b, e, true, ret, err);
    case PG_QUERY__A__EXPR__KIND__AEXPR_SIMILAR:
        return bind_similar(b, e, ret, err);
    case PG_QUERY__A__EXPR__KIND__AEXPR_BETWEEN:
        return bind_between(b, e, false, false, ret, err);
    case PG_QUERY__A__EXPR__KIND__AEXPR_NOT_BETWEEN:
        return bind_between(b, e, true, false, ret, err);
    case PG_QUERY__A__EXPR__KIND__AEXPR_BETWEEN_SYM:
        return bind_between(b, e, false, true, ret, err);
    case PG_QUERY__A__EXPR__KIND__AEXPR_NOT_BETWEEN_SYM:
        return bind_between(b, e, true, true, ret, err);
    default:
        return unsupported(b, e->location, err, "this operator");
    }
}

/* ---- logic and tests ---- */
static enum kl_rc bind_bool(struct kl_binder *b, const PgQuery__BoolExpr *e, struct kl_expr **ret, struct kl_err *err) {
    struct kl_expr **args;
    enum kl_expr_bool op = KL_EXPR_NOT;
    if (e->boolop == PG_QUERY__BOOL_EXPR_TYPE__AND_EXPR) {
        op = KL_EXPR_AND;
    } else if (e->boolop == PG_QUERY__BOOL_EXPR_TYPE__OR_EXPR) {
        op = KL_EXPR_OR;
    }
    KL_TRY(bind_list(b, e->args, e->n_args, &args, err));
    return kl_expr_logic(&b->eb, op, args, e->n_args, kl_sql__at(b, e->location), ret, err);
}

/* Binds IS NULL or IS NOT NULL. */
static enum kl_rc bind_null_test(
    struct kl_binder *b, const PgQuery__NullTest *t, struct kl_expr **ret, struct kl_err *err) {
    struct kl_expr *arg;
    KL_TRY(kl_sql__bind_expr(b, t->arg, &arg, err));
    bool not_null = t->nulltesttype == PG_QUERY__NULL_TEST_TYPE__IS_NOT_NULL;
    if (arg->type.id == KL_T_RECORD) {
        *ret = arg;
        return kl_expr_test_fields(&b->eb, !not_null, ret, err);
    }
    return kl_expr_is(
        &b->eb, not_null ? KL_EXPR_IS_NOT_NULL : KL_EXPR_IS_NULL, arg, kl_sql__at(b, t->location), ret, err);
}

/* Binds IS [NOT] TRUE, IS [NOT] FALSE or IS [NOT] UNKNOWN. */
static enum kl_rc bind_boolean_test(
    struct kl_binder *b, const PgQuery__BooleanTest *t, struct kl_expr **ret, struct kl_err *err) {
    static const uint8_t tests[] = {
        [PG_QUERY__BOOL_TEST_TYPE__IS_TRUE] = KL_EXPR_IS_TRUE,
        [PG_QUERY__BOOL_TEST_TYPE__IS_NOT_TRUE] = KL_EXPR_IS_NOT_TRUE,
        [PG_QUERY__BOOL_TEST_TYPE__IS_FALSE] = KL_EXPR_IS_FALSE,
        [PG_QUERY__BOOL_TEST_TYPE__IS_NOT_FALSE] = KL_EXPR_IS_NOT_FALSE,
        [PG_QUERY__BOOL_TEST_TYPE__IS_UNKNOWN] = KL_EXPR_IS_UNKNOWN,
        [PG_QUERY__BOOL_TEST_TYPE__IS_NOT_UNKNOWN] = KL_EXPR_IS_NOT_UNKNOWN,
    };
    struct kl_expr *arg;
    KL_TRY(kl_sql__bind_expr(b, t->arg, &arg, err));
    if ((size_t)t->booltesttype >= KL_LEN(tests)) {
        return unsupported(b, t->location, err, "this test");
    }
    return kl_expr_is(&b->eb, tests[t->booltesttype], arg, kl_sql__at(b, t->location), ret, err);
}

/* ---- casts and conditionals ---- */
/* Binds a cast to tsquery, regconfig or jsonpath as a call of `function`. */
static enum kl_rc bind_cast_call(
    struct kl_binder *b, const PgQuery__TypeCast *c, const char *function, struct kl_expr **ret, struct kl_err *err) {
    struct kl_expr *arg;
    if (c->type_name->pct_type) {
        return unsupported(b, c->location, err, "TRY_CAST to this type");
    }
    KL_TRY(kl_sql__bind_expr(b, c->arg, &arg, err));
    return kl_expr_call(&b->eb, kl_slice_str(function), &arg, 1, kl_sql__at(b, c->location), ret, err);
}

/* Checks USAGE on the namespace of a cast's type. Parameters are exempt, because a function casts each of its
 * variables, such as a field of NEW, to a type that its body may never name. */
static enum kl_rc check_type_usage(const struct kl_binder *b, const PgQuery__TypeCast *c, struct kl_err *err) {
    if (b->ctx == NULL || b->ctx->cat == NULL || b->definition_ns != NULL) {
        return KL_OK;
    }
    const PgQuery__TypeName *name = c->type_name;
    const char *ns;
    if (name->n_names > 1) {
        ns = kl_pg__string(name->names[name->n_names - 2]);
    } else {
        const struct kl_user_type *type = kl_sql__find_user_type(b, name);
        ns = type != NULL ? type->ns : "pg_catalog";
    }

    struct kl_slice resolved = kl_cat_resolve_namespace(b->ctx->cat, kl_pg__slice(ns));
    if (kl_auth_has_usage(b->ctx->session, b->ctx->cat, resolved)) {
        return KL_OK;
    }
    if (c->arg->node_case == PG_QUERY__NODE__NODE_PARAM_REF) {
        /* The parameter may replace a literal, so the original text must be bound. */
        kl_sql__report(b->ctx->misses_constants, true);
        return KL_OK;
    }
    return kl_auth_fail_usage(b->ctx->session, resolved, err);
}

/* Returns true for NULL::unknown and 'text'::unknown, which is how PostgreSQL prints a literal without a type. */
static bool is_untyped_literal(const PgQuery__TypeCast *c) {
    const PgQuery__TypeName *type = c->type_name;
    if (c->arg->node_case != PG_QUERY__NODE__NODE_A_CONST || type->n_names != 1 || type->n_typmods > 0 ||
        type->n_array_bounds > 0) {
        return false;
    }
    return (c->arg->a_const->isnull || c->arg->a_const->val_case == PG_QUERY__A__CONST__VAL_SVAL) &&
           kl_slice_eq_str(kl_pg__slice(kl_pg__string(type->names[0])), "unknown");
}

/* Binds CAST, :: or TRY_CAST. */
static enum kl_rc bind_cast(struct kl_binder *b, const PgQuery__TypeCast *c, struct kl_expr **ret, struct kl_err *err) {
    struct kl_type to;
    struct kl_expr *arg;
    KL_TRY(check_type_usage(b, c, err));
    if (is_untyped_literal(c)) {
        return kl_sql__bind_expr(b, c->arg, ret, err);
    }
    if (c->type_name->n_array_bounds > 0) {
        KL_TRY(kl_sql__bind_array_cast(b, kl_sql__bind_expr, c, ret, err));
        return kl_expr_set_domain(&b->eb, NULL, ret, err);
    }
    const struct kl_domain_check *domain;
    KL_TRY(kl_sql__bind_domain(b, kl_sql__bind_expr, c->type_name, &domain, err));
    if (domain != NULL && !c->type_name->pct_type) {
        KL_TRY(kl_sql__bind_expr(b, c->arg, ret, err));
        KL_TRY(kl_expr_to_domain(&b->eb, domain, KL_CAST_EXPLICIT, kl_sql__at(b, c->location), ret, err));
        (*ret)->domain = domain->type;
        return KL_OK;
    }

    KL_TRY(kl_sql__bind_type(b, c->type_name, &to, err));
    if (kl_func__cast_function(to)) {
        return bind_cast_call(b, c, kl_func__cast_function(to), ret, err);
    }
    if (kl_pg_is_reg(to) && kl_sql__has_catalog(b) && !c->type_name->pct_type) {
        kl_sql__use_catalog(b);
    } else if (kl_pg_is_reg(to)) {
        return unsupported(b, c->location, err, "a cast to a type of pg_catalog");
    }
    KL_TRY(kl_sql__bind_expr(b, c->arg, &arg, err));
    KL_TRY(kl_expr_set_domain(&b->eb, NULL, &arg, err)); /* the cast may return this node */
    int at = kl_sql__at(b, c->location);
    to = kl_catalog_value_type(to);
    if (to.id == KL_T_DECIMAL && c->type_name->n_typmods == 0) {
        bool is_exact = arg->type.id == KL_T_DECIMAL || kl_type_is_integer(arg->type.id);
        to.precision = 0;
        to.scale = is_exact && !c->type_name->pct_type ? arg->type.scale : to.scale; /* index keys depend on this */
    } else if (kl_decimal_is_wide(to) && is_immutable(b)) {
        to = kl_decimal_narrowed(to); /* determines the encoding of index keys */
    }
    if (to.id == KL_T_TEXT) {
        KL_TRY(kl_expr_catalog_vector_text(&b->eb, &arg, err));
    }
    if (to.pg == KL_PG_NAME && arg->type.pg != KL_PG_NAME && arg->type.id != KL_T_ARRAY && !c->type_name->pct_type) {
        KL_TRY(kl_expr_to_name(&b->eb, &arg, err));
    }
    if (to.pg == KL_PG_CHAR && arg->type.pg != KL_PG_CHAR) {
        if (arg->type.id != KL_T_TEXT && arg->type.id != KL_T_NULL) {
            return unsupported(b, c->location, err, "a cast of this type to \"char\"");
        }
        KL_TRY(kl_expr_cast(&b->eb, arg, to, at, &arg, err)); /* gives a parameter its type */
        KL_TRY(kl_expr_call(&b->eb, KL_S(":single_byte"), &arg, 1, at, &arg, err));
    }
    if (to.id == KL_T_TIMESTAMP && arg->type.id == KL_T_TEXT && !c->type_name->pct_type) {
        KL_TRY(kl_expr_call(&b->eb, KL_S(":read_local"), &arg, 1, at, &arg, err));
    }
    return c->type_name->pct_type ? kl_expr_try_cast(&b->eb, arg, to, at, ret, err)
                                  : kl_expr_cast(&b->eb, arg, to, at, ret, err);
}

/* Binds a CASE expression in either its simple or its searched form. */
static enum kl_rc bind_case(struct kl_binder *b, const PgQuery__CaseExpr *c, struct kl_expr **ret, struct kl_err *err) {
    struct kl_expr *operand = NULL, *otherwise = NULL;
    struct kl_expr_when *whens = KL_ARENA_ARRAY(b->eb.arena, struct kl_expr_when, c->n_args + 1);
    KL_TRY_ALLOC(whens, err);
    if (c->arg) {
        KL_TRY(kl_sql__bind_expr(b, c->arg, &operand, err));
    }
    for (size_t i = 0; i < c->n_args; i++) {
        const PgQuery__CaseWhen *w = c->args[i]->case_when;
        KL_TRY(kl_sql__bind_expr(b, w->expr, &whens[i].cond, err));
        KL_TRY(kl_sql__bind_expr(b, w->result, &whens[i].result, err));
    }
    if (c->defresult) {
        KL_TRY(kl_sql__bind_expr(b, c->defresult, &otherwise, err));
    }

    const struct kl_user_type *domain = otherwise != NULL ? otherwise->domain : NULL;
    for (size_t i = 0; i < c->n_args; i++) {
        domain = kl_user_type_same(domain, whens[i].result->domain) ? domain : NULL;
    }
    KL_TRY(kl_expr_case(&b->eb, operand, whens, c->n_args, otherwise, kl_sql__at(b, c->location), ret, err));
    return kl_expr_set_domain(&b->eb, domain, ret, err);
}

static enum kl_rc bind_coalesce(
    struct kl_binder *b, const PgQuery__CoalesceExpr *c, struct kl_expr **ret, struct kl_err *err) {
    struct kl_expr **args;
    KL_TRY(bind_list(b, c->args, c->n_args, &args, err));
    const struct kl_user_type *domain = kl_expr_common_domain(args, c->n_args);
    KL_TRY(kl_expr_call(&b->eb, KL_S("coalesce"), args, c->n_args, kl_sql__at(b, c->location), ret, err));
    return kl_expr_set_domain(&b->eb, domain, ret, err);
}

/* Binds GREATEST or LEAST. */
static enum kl_rc bind_extreme(
    struct kl_binder *b, const PgQuery__MinMaxExpr *m, struct kl_expr **ret, struct kl_err *err) {
    struct kl_slice name = m->op == PG_QUERY__MIN_MAX_OP__IS_GREATEST ? KL_S("greatest") : KL_S("least");
    struct kl_expr **args;
    KL_TRY(bind_list(b, m->args, m->n_args, &args, err));
    const struct kl_user_type *domain = kl_expr_common_domain(args, m->n_args);
    KL_TRY(kl_expr_call(&b->eb, name, args, m->n_args, kl_sql__at(b, m->location), ret, err));
    return kl_expr_set_domain(&b->eb, domain, ret, err);
}

enum kl_rc kl_sql__bind_expr(struct kl_binder *b, const PgQuery__Node *n, struct kl_expr **ret, struct kl_err *err) {
    if (!n) {
        return unsupported(b, -1, err, "this expression");
    }
    KL_TRY(kl_sql__work(KL_SQL_NODE_STEPS, err));
    KL_TRY(kl_sql__bind_collated_comparison(b, kl_sql__bind_expr, n, ret, err));
    if (*ret == NULL) {
        KL_TRY(kl_sql__bind_row_operation(b, kl_sql__bind_expr, n, ret, err));
    }
    if (*ret != NULL) {
        return KL_OK;
    }
    switch (n->node_case) {
    case PG_QUERY__NODE__NODE_A_CONST:
        return bind_const(b, n->a_const, ret, err);
    case PG_QUERY__NODE__NODE_PARAM_REF:
        return bind_param(b, n->param_ref, ret, err);
    case PG_QUERY__NODE__NODE_COLUMN_REF:
        KL_TRY(bind_column_ref(b, n->column_ref, ret, err));
        return kl_sql__note_reference(b, *ret, n->column_ref->location, err);
    case PG_QUERY__NODE__NODE_GROUPING_FUNC:
        return kl_sql__bind_grouping(b, n->grouping_func, ret, err);
    case PG_QUERY__NODE__NODE_A_EXPR:
        KL_TRY(bind_a_expr(b, n->a_expr, ret, err));
        return kl_expr_set_domain(&b->eb, NULL, ret, err); /* an operator may return its operand */
    case PG_QUERY__NODE__NODE_BOOL_EXPR:
        return bind_bool(b, n->bool_expr, ret, err);
    case PG_QUERY__NODE__NODE_NULL_TEST:
        return bind_null_test(b, n->null_test, ret, err);
    case PG_QUERY__NODE__NODE_BOOLEAN_TEST:
        return bind_boolean_test(b, n->boolean_test, ret, err);
    case PG_QUERY__NODE__NODE_TYPE_CAST:
        return bind_cast(b, n->type_cast, ret, err);
    case PG_QUERY__NODE__NODE_CASE_EXPR:
        return bind_case(b, n->case_expr, ret, err);
    case PG_QUERY__NODE__NODE_FUNC_CALL:
        return kl_sql__bind_call(b, n->func_call, ret, err);
    case PG_QUERY__NODE__NODE_SQLVALUE_FUNCTION:
        return kl_sql__bind_value_function(b, n->sqlvalue_function, ret, err);
    case PG_QUERY__NODE__NODE_COLLATE_CLAUSE:
        return kl_sql__bind_collate(b, kl_sql__bind_expr, n->collate_clause, ret, err);
    case PG_QUERY__NODE__NODE_A_ARRAY_EXPR:
        return kl_sql__bind_array(b, kl_sql__bind_expr, n->a_array_expr, KL_TYPE(NULL), ret, err);
    case PG_QUERY__NODE__NODE_COALESCE_EXPR:
        return bind_coalesce(b, n->coalesce_expr, ret, err);
    case PG_QUERY__NODE__NODE_MIN_MAX_EXPR:
        return bind_extreme(b, n->min_max_expr, ret, err);
    case PG_QUERY__NODE__NODE_SUB_LINK:
        return b->bind_link ? b->bind_link(b, n->sub_link, ret, err)
                            : unsupported(b, n->sub_link->location, err, "a subquery");
    case PG_QUERY__NODE__NODE_MULTI_ASSIGN_REF: { /* one column of SET (a, b) = (SELECT ..) */
        PgQuery__SubLink link = *n->multi_assign_ref->source->sub_link;
        link.sub_link_type = PG_QUERY__SUB_LINK_TYPE__MULTIEXPR_SUBLINK;
        link.testexpr = (PgQuery__Node *)n;
        return b->bind_link ? b->bind_link(b, &link, ret, err) : unsupported(b, link.location, err, "a subquery");
    }
    default:
        return unsupported(b, -1, err, "this expression");
    }
}

enum kl_rc kl_sql__bind_condition(
    struct kl_binder *b, const PgQuery__Node *n, const char *what, struct kl_expr **ret, struct kl_err *err) {
    KL_TRY(kl_sql__bind_expr(b, n, ret, err));
    struct kl_type t = kl_expr_type(*ret);
    if (t.id == KL_T_NULL) {
        return kl_expr_cast(&b->eb, *ret, KL_TYPE(BOOLEAN), 0, ret, err);
    }
    if (t.id != KL_T_BOOLEAN) {
        return kl_fail_at(err, KL_E_TYPE, kl_sql__at(b, kl_pg__leftmost(n)),
            "argument of %s must be type boolean, not type %s", what, kl_type_ops(t.id)->name);
    }
    kl_expr_order_conditions(*ret, kl_sql_may_write);
    return KL_OK;
}

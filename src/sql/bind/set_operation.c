/* Binds UNION, INTERSECT, EXCEPT and recursive queries. Each becomes one relation with a query for each operand. */
#include "sql/bind/bind_item.h"
#include "sql/bind/bind_rows.h"
#include "sql/expr/domain_check.h"
#include "sql/expr/seq.h"
#include "types/array.h"

struct arms {
    struct kl_select_scope *scope;
    kl_from__operand_fn *bind_operand;
    struct kl_query_block **queries;
    struct kl_scope_item *items;
    struct kl_expr **column; /* space for one expression of each operand */
    size_t n;
};

static bool is_union(const PgQuery__SelectStmt *s) { return s->op == PG_QUERY__SET_OPERATION__SETOP_UNION; }

static const char *operation_name(const PgQuery__SelectStmt *s) {
    if (is_union(s)) {
        return "UNION";
    }
    return s->op == PG_QUERY__SET_OPERATION__SETOP_EXCEPT ? "EXCEPT" : "INTERSECT";
}

/* ---- operands ---- */

/* Returns true if the operands of u count as operands of `top`. This applies to a UNION inside a UNION, and to a UNION
 * ALL inside either kind. */
static bool is_merged(const PgQuery__SelectStmt *top, const PgQuery__SelectStmt *u) {
    bool is_bare = u->n_sort_clause == 0 && !u->limit_count && !u->limit_offset && u->with_clause == NULL;
    return u == top || (is_union(top) && is_union(u) && is_bare && (u->all || !top->all));
}

static size_t count_arms(const PgQuery__SelectStmt *top, const PgQuery__SelectStmt *u) {
    return is_merged(top, u) ? count_arms(top, u->larg) + count_arms(top, u->rarg) : 1;
}

/* Binds one operand and appends it to `a`. */
static enum kl_rc bind_arm(struct arms *a, const PgQuery__SelectStmt *arm, struct kl_scope_recursion *self) {
    struct kl_select_scope *inner;
    KL_TRY(a->bind_operand(a->scope, arm, self, &inner));
    KL_TRY(kl_from__describe(inner, &a->items[a->n]));
    struct kl_select *sel = &inner->query->select;
    if (sel->n_output != a->items[0].n_columns) {
        return kl_scope__fail(a->scope, KL_STATE_SYNTAX_ERROR,
            arm->n_target_list > 0 ? arm->target_list[0]->res_target->location : -1,
            "each %s query must have the same number of columns", operation_name(a->scope->stmt));
    }
    if (sel->n_output == 0 && (self != NULL || !is_union(a->scope->stmt) || !a->scope->stmt->all)) {
        return kl_planner__decline(inner->planner, "this set operation without columns");
    }
    a->queries[a->n++] = inner->query;
    return KL_OK;
}

static enum kl_rc bind_arms(struct arms *a, const PgQuery__SelectStmt *u) {
    if (!is_merged(a->scope->stmt, u)) {
        return bind_arm(a, u, NULL);
    }
    KL_TRY(bind_arms(a, u->larg));
    return bind_arms(a, u->rarg);
}

/* Casts column c to a common type in all operands, after which a->items[0] describes the result. */
static enum kl_rc unify_column(struct arms *a, size_t c) {
    struct kl_planner *p = a->scope->planner;
    const PgQuery__SelectStmt *u = a->scope->stmt;
    struct kl_scope_column result = {0}, *first = &a->items[0].columns[c];
    struct kl_type type;
    for (size_t i = 0; i < a->n; i++) {
        const struct kl_scope_column *own = &a->items[i].columns[c];
        a->column[i] = own->expr;
        if (kl_expr__is_unknown(own->expr)) {
            continue;
        }
        result = result.expr == NULL ? *own : result;
    }
    const struct kl_user_type *domain = kl_expr_common_domain(a->column, a->n);
    KL_TRY(kl_expr__unify(p->eb, a->column, a->n, operation_name(u), 0, &type, p->err));
    result.result_col = (struct kl_sink_col){.name = first->result_col.name, .type = type};
    for (size_t i = 0; i < a->n; i++) {
        result.expr =
            result.expr == NULL || !kl_expr__is_unknown(a->items[i].columns[c].expr) ? a->column[i] : result.expr;
        a->queries[i]->select.output[c] = a->column[i];
    }
    KL_TRY(kl_expr_set_domain(p->eb, domain, &result.expr, p->err));
    *first = result;
    return is_union(u) && u->all ? KL_OK : kl_type_check_comparable(type, p->err);
}

static enum kl_rc unify_columns(struct arms *a) {
    for (size_t c = 0; c < a->items[0].n_columns; c++) {
        KL_TRY(unify_column(a, c));
    }
    return KL_OK;
}

/* ---- recursion ---- */

/* Returns the type of a column of a recursion, in which a scale or a length may change from row to row. */
static struct kl_type carried_type(struct kl_type t) {
    if (kl_type_is_padded(t) || kl_type_is_seq(t)) {
        return t; /* the values of the initial query depend on the modifier */
    }
    return t.id == KL_T_DECIMAL ? KL_TYPE(DECIMAL) : kl_type_unmodified(t);
}

enum kl_rc kl_from__add_self_reference(const struct kl_from_side *to, struct kl_scope_recursion *self,
    const PgQuery__RangeVar *v, bool by_rows, const struct kl_from_naming *n) {
    struct kl_planner *p = to->scope->planner;
    const char *misplaced = to->is_optional ? "within an outer join" : NULL;
    misplaced = self->reference != NULL && self->reference != v ? "more than once" : misplaced;
    misplaced = self->arm == NULL ? "outside the second operand of a UNION" : misplaced;
    if (misplaced != NULL) {
        return kl_scope__fail(to->scope, KL_STATE_INVALID_RECURSION, v->location,
            "recursive reference to query \"%s\" must not appear %s", v->relname, misplaced);
    }
    for (size_t i = 0; i < to->scope->stmt->n_target_list; i++) {
        const PgQuery__ResTarget *target = to->scope->stmt->target_list[i]->res_target;
        if (kl_sql__has_aggregate(target->val)) {
            return kl_scope__fail(to->scope, KL_STATE_INVALID_RECURSION, target->location,
                "aggregate functions are not allowed in a recursive query's recursive term");
        }
    }
    self->reference = v;

    struct kl_scope_item item = self->row;
    struct kl_type *types = KL_ARENA_ARRAY(p->eb->arena, struct kl_type, item.n_columns + 1);
    item.columns = KL_ARENA_ARRAY(&p->scratch, struct kl_scope_column, item.n_columns + 1);
    KL_TRY_ALLOC(item.columns != NULL && types != NULL, p->err);
    for (size_t i = 0; i < item.n_columns; i++) {
        item.columns[i] = self->row.columns[i];
        types[i] = kl_expr__is_unknown(item.columns[i].expr) ? KL_TYPE(TEXT) : carried_type(item.columns[i].expr->type);
        item.columns[i].result_col.type = types[i];
        KL_TRY(kl_planner__variable(p, self->relation, i, types[i], true, &item.columns[i].expr));
    }
    if (by_rows) {
        return kl_from__add_names(to->scope, &item, n);
    }

    struct kl_expr *level;
    struct kl_relation *r;
    const struct kl_list list = {
        .call = {.kind = KL_LIST_LEVEL, .n_args = 1, .width = item.n_columns, .types = types}, .args = &level};
    self->relation->by_levels = true;
    KL_TRY(kl_planner__variable(p, self->relation, 0, KL_TYPE(BIGINT), true, &level));
    KL_TRY(kl_planner__new_list(p, &list, 1, false, &r));
    return kl_from__add_query(to, r, &item, n);
}

static struct kl_type element_type(struct kl_type t) { return t.id == KL_T_ARRAY ? kl_array_element(t) : t; }

/* Returns true if the values of type t can be read as `initial`, which is a record or one of its fields. */
static bool has_fields_of(struct kl_type t, struct kl_type initial) {
    const struct kl_fields *own = kl_type_fields(t), *wanted = kl_type_fields(initial);
    if (t.id == KL_T_NULL || (kl_type_is_integer(t.id) && kl_type_is_integer(initial.id))) {
        return true;
    }
    if (own == NULL || wanted == NULL) {
        return wanted == NULL && t.id == initial.id && kl_type_scalar(t).id == kl_type_scalar(initial).id;
    }
    bool matches = t.id == initial.id && own->n == wanted->n;
    for (size_t i = 0; matches && i < own->n; i++) {
        matches = has_fields_of(own->items[i].type, kl_field_type(&wanted->items[i]));
    }
    return matches;
}

/* Casts column c of the recursive term to its type in the initial query. Unlike in PostgreSQL, an integer may become
 * narrower, because integer literals are BIGINT over HTTP. */
static enum kl_rc cast_recursive_column(struct arms *a, size_t c, const char *name) {
    struct kl_planner *p = a->scope->planner;
    struct kl_scope_column *first = &a->items[0].columns[c];
    struct kl_expr *e = a->items[1].columns[c].expr;
    if (kl_type_is_seq(first->expr->type) && !kl_type_is_seq(e->type)) {
        KL_TRY(kl_expr_committed_seq(p->eb, &first->expr, p->err));
        a->queries[0]->select.output[c] = first->expr;
        first->result_col.type = first->expr->type;
    }

    struct kl_type type = carried_type(first->expr->type), common = type;
    KL_TRY(kl_expr__check_enums(type, e->type, "UNION", p->err));
    bool fits = kl_type_is_padded(type) ? kl_type_identical(type, e->type) : kl_type_common(type, e->type, &common);
    enum kl_type_id own = element_type(type).id, overall = element_type(common).id;
    if (!fits || (own != overall && !(kl_type_is_integer(own) && kl_type_is_integer(overall)))) {
        kl_fail_state(p->err, KL_E_TYPE, KL_STATE_DATATYPE_MISMATCH,
            "recursive query \"%s\" column %zu has type %s in non-recursive term but type %s overall", name, c + 1,
            kl_type_ops(own)->name, kl_type_ops(element_type(e->type).id)->name);
        kl_err_hint(p->err, "Cast the output of the non-recursive term to the correct type.");
        return KL_E_TYPE;
    }
    if (kl_type_fields(type) != NULL && !has_fields_of(e->type, type)) {
        return kl_fail(p->err, KL_E_UNSUPPORTED,
            "the rows in column %zu of recursive query \"%s\" must have the same field types in both terms", c + 1,
            name);
    }
    KL_TRY(kl_expr__coerce(p->eb, e, type, 0, &e, p->err));
    a->queries[1]->select.output[c] = e;
    if (!kl_type_identical(type, first->expr->type)) {
        first->expr = NULL;
        first->result_col.type = type;
    }
    return KL_OK;
}

/* Binds the two operands of a WITH item that may be recursive. */
static enum kl_rc bind_recursion(struct arms *a, const struct kl_scope_with *w, struct kl_relation **ret) {
    struct kl_planner *p = a->scope->planner;
    const PgQuery__SelectStmt *u = a->scope->stmt;
    struct kl_scope_recursion *self = w->self;
    KL_TRY(bind_arm(a, u->larg, NULL));
    KL_TRY(kl_planner__new_relation(p, NULL, a->queries[0], ret));
    struct arms initial = *a;
    self->relation = *ret;
    self->row = a->items[0];
    KL_TRY(bind_arm(a, u->rarg, self));
    self->arm = NULL;
    if (self->reference == NULL) {
        return unify_columns(a);
    }

    if (u->n_sort_clause > 0 || u->limit_count != NULL || u->limit_offset != NULL) {
        return kl_planner__decline(p, "ORDER BY, LIMIT or OFFSET in a recursive query");
    }
    KL_TRY(unify_columns(&initial));
    for (size_t c = 0; c < a->items[0].n_columns; c++) {
        KL_TRY(cast_recursive_column(a, c, w->item->ctename));
    }
    (*ret)->is_recursive = true;
    (*ret)->is_distinct = !u->all;
    return KL_OK;
}

enum kl_rc kl_from__add_set_operation(const struct kl_from_side *to, kl_from__operand_fn *bind_operand) {
    struct kl_planner *p = to->scope->planner;
    const struct kl_scope_with *w = to->scope->withs;
    const PgQuery__SelectStmt *u = to->scope->stmt;
    size_t n = count_arms(u, u);
    struct kl_relation *r;
    if (n > KL_ARMS_MAX) {
        return kl_planner__too_many(p, "a UNION", KL_ARMS_MAX, "queries");
    }
    struct arms a = {.scope = to->scope,
        .bind_operand = bind_operand,
        .queries = KL_ARENA_ARRAY(&p->scratch, struct kl_query_block *, n),
        .items = KL_ARENA_ARRAY(&p->scratch, struct kl_scope_item, n),
        .column = KL_ARENA_ARRAY(&p->scratch, struct kl_expr *, n)};
    KL_TRY_ALLOC(a.queries != NULL && a.items != NULL && a.column != NULL, p->err);

    while (w != NULL && !(w->self != NULL && w->item->ctequery->select_stmt == u && is_union(u))) {
        w = w->next;
    }
    if (w != NULL) {
        KL_TRY(bind_recursion(&a, w, &r));
    } else {
        KL_TRY(bind_arms(&a, u));
        KL_TRY(unify_columns(&a));
        KL_TRY(kl_planner__new_relation(p, NULL, a.queries[0], &r));
    }
    if (!is_union(u)) {
        r->operation = u->op == PG_QUERY__SET_OPERATION__SETOP_EXCEPT ? KL_SET_EXCEPT : KL_SET_INTERSECT;
        r->is_distinct = !u->all;
    }
    r->more = (const struct kl_query_block **)a.queries + 1;
    for (; r->n_more + 1 < a.n; r->n_more++) {
        kl_relation_set needs;
        KL_TRY(kl_query__needs(p, r->more[r->n_more], &needs));
        r->needs |= needs & ~r->provides;
    }
    return kl_from__add_query(
        to, r, &a.items[0], &(struct kl_from_naming){.name = w != NULL ? w->item->ctename : NULL});
}

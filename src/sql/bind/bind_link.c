/* Binds subqueries in expressions, and provides the entry point for statements with joins or subqueries.
 *
 * Most subqueries become a node that runs the query (struct kl_expr_query). An IN or EXISTS that is a top-level
 * condition of WHERE, where NULL is equivalent to false, can be rewritten to a cheaper form:
 *
 *     x IN (SELECT y FROM t WHERE c)    EXISTS (SELECT FROM t WHERE c AND x = y) if y is indexed; else a hash lookup
 *     EXISTS (SELECT FROM t WHERE c)    a join with t, if c specifies a unique key of t
 *
 * If the subquery is correlated only through equalities, the join can also be reversed: the subquery's distinct values
 * become the first relation, and are used to look up the outer rows. access/join_order.c considers this as one of the
 * join orders. */
#include "sql/bind/access/step.h"
#include "sql/bind/bind_catalog.h"
#include "sql/bind/bind_rows.h"
#include "sql/bind/scope.h"
#include "sql/bind/user_joins.h"
#include "sql/exec/stages.h"
#include "sql/expr/key.h"
#include "sql/expr/seq.h"
#include "sql/expr/slots.h"

#define KEYS_MAX 128 /* maximum number of columns that one subquery comparison can have */

/* A bound subquery expression: `(left..) op (row of the query)`, or EXISTS or a scalar subquery if n_left is 0. */
struct link {
    enum kl_expr_query_kind kind;
    struct kl_query_block *query;
    struct kl_expr *left[KEYS_MAX];
    size_t n_left;
    struct kl_slice op;
};

/* ---- binding a subquery ---- */

/* Removes the outputs and ORDER BY from the query of an EXISTS, where they have no effect. LIMIT becomes a condition
 * that tests whether it is 0. */
static enum kl_rc strip_for_exists(struct kl_planner *p, struct kl_query_block *q) {
    struct kl_select *sel = &q->select;
    struct kl_expr *zero, *some;
    if (sel->n_aggs > 0 || sel->stages != NULL || sel->offset != NULL || sel->n_locks > 0) {
        return KL_OK;
    }
    if (sel->limit != NULL) {
        KL_TRY(kl_expr_const(p->eb, kl_val_int(KL_T_BIGINT, 0), &zero, p->err));
        KL_TRY(kl_expr_distinct(p->eb, false, (struct kl_expr *)sel->limit, zero, 0, &some, p->err));
        KL_TRY(kl_conditions__add(p, &q->where, some));
    }
    *sel = (struct kl_select){0};
    return KL_OK;
}

/* Binds the left operand of a comparison with a subquery. A row constructor gives one operand for each field. */
static enum kl_rc bind_left(struct kl_select_scope *s, const PgQuery__Node *n, struct link *l) {
    if (!kl_sql__is_row(n)) {
        l->n_left = 1;
        return kl_sql__bind_expr(&s->binder, n, l->left, s->planner->err);
    }

    struct kl_expr **fields;
    KL_TRY(kl_sql__bind_fields(&s->binder, kl_sql__bind_expr, n->row_expr, &fields, &l->n_left, s->planner->err));
    if (l->n_left == 0) {
        return kl_fail(s->planner->err, KL_E_INVALID_SQL, "cannot compare rows of zero length");
    }
    if (l->n_left > KEYS_MAX) {
        return kl_planner__too_many(s->planner, "a row that is compared with a subquery", KEYS_MAX, "fields");
    }
    memcpy(l->left, fields, l->n_left * sizeof(*fields));
    return KL_OK;
}

/* Makes a comparison with the rows of the query compare keys, so that the rows can be hashed. */
static enum kl_rc use_keys(struct kl_planner *p, struct link *l) {
    struct kl_select *sel = &l->query->select;
    enum kl_expr_opcode op = kl_expr__opcode(l->op);
    if (l->n_left == 0 || op < KL_OP_EQ || op > KL_OP_GE) {
        return KL_OK;
    }

    /* The outputs are copied, because DISTINCT may share their array. */
    const struct kl_expr **output = KL_ARENA_ARRAY(p->eb->arena, const struct kl_expr *, l->n_left);
    struct kl_sink_col *cols = KL_ARENA_ARRAY(p->eb->arena, struct kl_sink_col, l->n_left);
    KL_TRY_ALLOC(output != NULL && cols != NULL, p->err);
    for (size_t i = 0; i < l->n_left; i++) {
        struct kl_expr *pair[] = {l->left[i], (struct kl_expr *)sel->output[i]};
        KL_TRY(kl_expr_operand_keys(p->eb, op, pair, 2, p->err));
        l->left[i] = pair[0];
        output[i] = pair[1];
        cols[i] = (struct kl_sink_col){.name = sel->cols[i].name, .type = output[i]->type};
    }
    sel->output = output;
    sel->cols = cols;
    return KL_OK;
}

/* Binds the left operands and the query of an ANY, ALL, EXISTS or scalar subquery into *l. */
static enum kl_rc bind_parts(struct kl_select_scope *s, const PgQuery__SubLink *from, struct link *l) {
    PgQuery__SubLinkType type = from->sub_link_type;
    bool is_any = type == PG_QUERY__SUB_LINK_TYPE__ANY_SUBLINK, is_all = type == PG_QUERY__SUB_LINK_TYPE__ALL_SUBLINK;
    bool is_exists = type == PG_QUERY__SUB_LINK_TYPE__EXISTS_SUBLINK;
    if ((!is_any && !is_all && !is_exists && type != PG_QUERY__SUB_LINK_TYPE__EXPR_SUBLINK) ||
        from->subselect->node_case != PG_QUERY__NODE__NODE_SELECT_STMT) {
        return kl_planner__decline(s->planner, "this subquery");
    }
    enum kl_expr_query_kind kind = KL_QUERY_VALUE;
    if (is_any) {
        kind = KL_QUERY_ANY;
    } else if (is_all) {
        kind = KL_QUERY_ALL;
    } else if (is_exists) {
        kind = KL_QUERY_EXISTS;
    }
    *l = (struct link){.kind = kind,
        .op = from->n_oper_name > 0 ? kl_pg__slice(kl_pg__string(from->oper_name[from->n_oper_name - 1])) : KL_S("=")};
    if (is_any || is_all) {
        KL_TRY(bind_left(s, from->testexpr, l));
    }
    KL_TRY(kl_sql__bind_nested(s->planner, s, from->subselect->select_stmt, &l->query));
    if (is_exists) {
        return strip_for_exists(s->planner, l->query);
    }
    size_t n = l->query->select.n_output;
    if (l->n_left == 0 && n != 1) {
        return kl_scope__fail(s, KL_STATE_SYNTAX_ERROR, from->location, "subquery must return only one column");
    }
    if (l->n_left > 0 && n != l->n_left) {
        return kl_scope__fail(
            s, KL_STATE_SYNTAX_ERROR, from->location, "subquery has too %s columns", n > l->n_left ? "many" : "few");
    }
    return use_keys(s->planner, l);
}

/* Converts the subquery to join steps, and creates the expression node that runs it. A plain EXISTS gets LIMIT 1. */
static enum kl_rc make_node(struct kl_planner *p, const struct link *l, struct kl_expr **ret) {
    struct kl_query_block q = *l->query;
    struct kl_laid_out laid_out;
    if (l->kind == KL_QUERY_EXISTS && kl_query__is_plain(&q)) {
        struct kl_expr *one;
        KL_TRY(kl_expr_const(p->eb, kl_val_int(KL_T_BIGINT, 1), &one, p->err));
        q.select = (struct kl_select){.limit = one};
    }
    KL_TRY(kl_sql__lay_out(p, &q, &laid_out));
    struct kl_subquery_input in = {.kind = l->kind,
        .select = laid_out.select,
        .outer_params = laid_out.outer_params,
        .n_outer_params = laid_out.n_outer_params,
        .left = l->left,
        .n_left = l->n_left,
        .op = l->op,
        .is_volatile = q.is_volatile};
    KL_TRY(kl_sql__add_subquery(p->eb, p->top->plan, &in, ret, p->err));
    return kl_planner__retain_subquery(p, l->query, *ret, laid_out.outer_params);
}

/* Builds (a, b) < (query) as (SELECT (a, b) < (x, y) FROM (query) t(x, y)). */
static enum kl_rc compare_in_subquery(struct kl_select_scope *s, const struct link *l, struct kl_expr **ret) {
    struct kl_planner *p = s->planner;
    struct kl_expr *right[KEYS_MAX], **test = KL_ARENA_NEW(&p->scratch, struct kl_expr *);
    struct kl_sink_col *col = KL_ARENA_NEW(&p->scratch, struct kl_sink_col);
    struct kl_query_block *q;
    struct kl_relation *r;
    KL_TRY_ALLOC(test != NULL && col != NULL, p->err);
    KL_TRY(kl_planner__new_query(p, NULL, &q));
    KL_TRY(kl_planner__new_relation(p, NULL, l->query, &r));
    KL_TRY(kl_query__add(p, q, r, false));
    for (size_t i = 0; i < l->n_left; i++) {
        if (kl_expr_reads_results(l->left[i]) || kl_expr_volatile(l->left[i])) {
            return kl_planner__decline(p, "comparing aggregates or volatile values with this subquery");
        }
        KL_TRY(kl_planner__variable(p, r, i, l->query->select.output[i]->type, true, &right[i]));
    }
    KL_TRY(kl_expr_rows(p->eb, l->op, l->left, right, l->n_left, 0, test, p->err));
    *col = (struct kl_sink_col){.name = KL_S(""), .type = KL_TYPE(BOOLEAN)};
    q->select = (struct kl_select){.output = (const struct kl_expr **)test, .cols = col, .n_output = 1};
    return make_node(p, &(struct link){.kind = KL_QUERY_VALUE, .query = q}, ret);
}

/* Binds (a, b) < (SELECT x, y ..) as (a, b) < ((SELECT x ..), (SELECT y ..)), which can use an index. */
static enum kl_rc bind_row_comparison(struct kl_select_scope *s, const PgQuery__SubLink *from, struct kl_expr **ret) {
    struct kl_planner *p = s->planner;
    struct kl_expr *right[KEYS_MAX];
    PgQuery__SubLink as_any = *from;
    struct link l;
    as_any.sub_link_type = PG_QUERY__SUB_LINK_TYPE__ANY_SUBLINK;
    KL_TRY(bind_parts(s, &as_any, &l));
    if (l.query->is_volatile || l.query->select.limit != NULL || l.query->select.offset != NULL) {
        return compare_in_subquery(s, &l, ret); /* separate runs might return different rows */
    }
    for (size_t i = 0; i < l.n_left; i++) {
        struct kl_query_block one = *l.query;
        one.select.output += i;
        one.select.cols += i;
        one.select.n_output = 1;
        KL_TRY(make_node(p, &(struct link){.kind = KL_QUERY_VALUE, .query = &one}, &right[i]));
    }
    return kl_expr_rows(p->eb, l.op, l.left, right, l.n_left, 0, ret, p->err);
}

/* Binds ARRAY(query) as (SELECT array_agg(x) FROM (query) t(x)), except that no rows produce an empty array instead of
 * NULL. */
static enum kl_rc bind_array(struct kl_select_scope *s, const PgQuery__SubLink *from, struct kl_expr **ret) {
    struct kl_planner *p = s->planner;
    PgQuery__SubLink as_value = *from;
    struct kl_query_block all = {0};
    struct kl_agg agg = {.kind = KL_AGG_ARRAY};
    struct kl_expr *element, *result, *args[2];
    struct kl_relation *r;
    struct link l;
    as_value.sub_link_type = PG_QUERY__SUB_LINK_TYPE__EXPR_SUBLINK;
    KL_TRY(bind_parts(s, &as_value, &l));
    KL_TRY(kl_planner__new_relation(p, NULL, l.query, &r));
    KL_TRY(kl_query__add(p, &all, r, false));
    KL_TRY(kl_planner__variable(p, r, 0, l.query->select.output[0]->type, true, &element));
    KL_TRY(kl_expr_committed_seq(p->eb, &element, p->err));
    KL_TRY(kl_agg_type(KL_AGG_ARRAY, element->type, &agg.type, p->err));
    KL_TRY(kl_expr_result(p->eb, 0, agg.type, true, &result, p->err));
    agg.arg = element;
    all.select = (struct kl_select){.output = (const struct kl_expr **)&result,
        .cols = &(struct kl_sink_col){.name = KL_S("array"), .type = agg.type},
        .n_output = 1,
        .aggs = &agg,
        .n_aggs = 1};
    KL_TRY(make_node(p, &(struct link){.kind = KL_QUERY_VALUE, .query = &all}, &args[0]));
    KL_TRY(kl_expr_const(p->eb, kl_pg_untyped_text(KL_TYPE(TEXT), KL_S("{}")), &args[1], p->err));
    return kl_expr_call(p->eb, KL_S("coalesce"), args, 2, 0, ret, p->err);
}

/* Binds the value that one column receives from SET (a, b) = (SELECT x, y ..). The query runs once for each column. */
static enum kl_rc bind_assigned_column(struct kl_select_scope *s, const PgQuery__SubLink *from, struct kl_expr **ret) {
    struct kl_planner *p = s->planner;
    const PgQuery__MultiAssignRef *assignment = from->testexpr->multi_assign_ref;
    struct link l = {.kind = KL_QUERY_VALUE};
    KL_TRY(kl_sql__bind_nested(p, s, from->subselect->select_stmt, &l.query));
    struct kl_select *sel = &l.query->select;
    size_t n = sel->n_output, wanted = (size_t)assignment->colno - 1;
    if (n != (size_t)assignment->ncolumns) {
        return kl_scope__fail(
            s, KL_STATE_SYNTAX_ERROR, from->location, "number of columns does not match number of values");
    }
    if (n > 1 && l.query->is_volatile) {
        kl_fail(p->err, KL_E_UNSUPPORTED, "cannot assign a subquery with a volatile function to several columns");
        kl_err_hint(p->err, "Assign each column separately, or use UPDATE ... FROM.");
        return KL_E_UNSUPPORTED;
    }

    /* A subquery node returns the first output. If LIMIT chooses the row, the query retains all of its outputs, so that
     * each run has the same plan and chooses the same row. */
    const struct kl_expr **output = KL_ARENA_ARRAY(p->eb->arena, const struct kl_expr *, n + 1);
    struct kl_sink_col *cols = KL_ARENA_ARRAY(p->eb->arena, struct kl_sink_col, n + 1);
    KL_TRY_ALLOC(output != NULL && cols != NULL, p->err);
    for (size_t i = 0; i < n; i++) {
        output[i] = sel->output[(wanted + i) % n];
        cols[i] = sel->cols[(wanted + i) % n];
    }
    sel->output = output;
    sel->cols = cols;
    sel->n_output = sel->limit != NULL || sel->offset != NULL ? n : 1;
    return make_node(p, &l, ret);
}

/* Implements kl_binder.bind_link for all kinds of subqueries. */
static enum kl_rc bind_link(
    struct kl_binder *b, const PgQuery__SubLink *from, struct kl_expr **ret, struct kl_err *err) {
    struct link l;
    if (from->sub_link_type == PG_QUERY__SUB_LINK_TYPE__ROWCOMPARE_SUBLINK) {
        return bind_row_comparison(b->scope, from, ret);
    }
    if (from->sub_link_type == PG_QUERY__SUB_LINK_TYPE__MULTIEXPR_SUBLINK) {
        return bind_assigned_column(b->scope, from, ret);
    }
    if (from->sub_link_type == PG_QUERY__SUB_LINK_TYPE__ARRAY_SUBLINK) {
        return bind_array(b->scope, from, ret);
    }
    KL_TRY(bind_parts(b->scope, from, &l));
    if (l.kind == KL_QUERY_VALUE && l.query->n_relations + l.query->where.n == 0 && kl_query__is_plain(l.query)) {
        /* (SELECT auth.uid()) is a common idiom. As a plain call, it does not make a live query re-run. */
        *ret = (struct kl_expr *)l.query->select.output[0];
        if ((*ret)->kind == KL_EXPR_KIND_CALL && (*ret)->func->flags & KL_FUNC_CALLER) {
            return KL_OK;
        }
    }
    KL_TRY(make_node(b->scope->planner, &l, ret));
    (*ret)->domain = l.kind == KL_QUERY_VALUE ? l.query->select.output[0]->domain : NULL;
    return KL_OK;
}

/* ---- IN and EXISTS as joins ---- */

/* Builds the query of an EXISTS that is equivalent to an IN, by adding an equality between each left operand and its
 * output column. */
static enum kl_rc in_to_exists(struct kl_planner *p, const struct link *l, struct kl_query_block **ret) {
    const struct kl_query_block *inner = l->query;
    struct kl_relation *r = NULL;
    KL_TRY(kl_planner__new_query(p, NULL, ret));
    if (kl_query__is_plain(inner)) {
        KL_TRY(kl_query__merge(p, *ret, inner));
    } else {
        KL_TRY(kl_planner__new_relation(p, NULL, inner, &r));
        KL_TRY(kl_query__add(p, *ret, r, false));
    }
    for (size_t i = 0; i < l->n_left; i++) {
        struct kl_expr *value = (struct kl_expr *)inner->select.output[i], *equal;
        if (r != NULL) {
            KL_TRY(kl_planner__variable(p, r, i, value->type, true, &value));
        }
        KL_TRY(kl_expr__compare(p->eb, KL_OP_EQ, l->left[i], value, 0, &equal, p->err));
        KL_TRY(kl_conditions__add(p, &(*ret)->where, equal));
    }
    return KL_OK;
}

/* Returns the index of the inner operand if e has the form `inner value = outer value`, in either order. Otherwise
 * returns -1. */
static int inner_side(struct kl_planner *p, const struct kl_expr *e, kl_relation_set inner, kl_relation_set outer) {
    for (int i = 0; e->kind == KL_EXPR_KIND_CMP && e->op == KL_OP_EQ && i < 2; i++) {
        if (!(kl_sql__reads(p, e->args[i]) & outer) && !(kl_sql__reads(p, e->args[!i]) & inner) &&
            kl_sql__compares_exactly(e->args[i]->type, e->args[!i]->type)) {
            return i;
        }
    }
    return -1;
}

/* Completes a semi-join: turns `keys` into a relation of distinct rows, and adds an equality between each of its
 * columns and the matching outer value. */
static enum kl_rc add_join_conditions(
    struct kl_planner *p, struct kl_query_block *keys, struct kl_expr **outer, struct kl_semi_join *j) {
    struct kl_relation *r;
    struct kl_stages *distinct = KL_ARENA_NEW(&p->scratch, struct kl_stages);
    KL_TRY_ALLOC(distinct != NULL, p->err);
    distinct->distinct = (struct kl_grouping){.keys = keys->select.output, .n_keys = keys->select.n_output};
    keys->select.stages = distinct;
    KL_TRY(kl_planner__new_relation(p, NULL, keys, &r));
    for (size_t i = 0; i < keys->select.n_output; i++) {
        struct kl_expr *key, *equal;
        KL_TRY(kl_planner__variable(p, r, i, keys->select.output[i]->type, true, &key));
        KL_TRY(kl_expr__compare(p->eb, KL_OP_EQ, outer[i], key, 0, &equal, p->err));
        KL_TRY(kl_conditions__add(p, &j->join_conditions, equal));
    }
    j->keys = r;
    return KL_OK;
}

/* Builds the semi-join that reads the query of an EXISTS before the relations in `outer`. *ret is unchanged unless the
 * query refers to those relations through equalities only. */
static enum kl_rc reverse_semi_join(
    struct kl_planner *p, const struct kl_query_block *exists, kl_relation_set outer, const struct kl_semi_join **ret) {
    struct kl_semi_join *j = KL_ARENA_NEW(&p->scratch, struct kl_semi_join);
    const struct kl_expr **output = KL_ARENA_ARRAY(&p->scratch, const struct kl_expr *, KEYS_MAX);
    struct kl_sink_col *cols = KL_ARENA_ARRAY(&p->scratch, struct kl_sink_col, KEYS_MAX);
    struct kl_expr *values[KEYS_MAX];
    struct kl_query_block *keys;
    kl_relation_set needs;
    size_t n = 0;
    KL_TRY_ALLOC(j != NULL && output != NULL && cols != NULL, p->err);
    KL_TRY(kl_planner__new_query(p, exists, &keys));
    keys->where.n = 0;
    for (size_t i = 0; i < exists->where.n; i++) {
        const struct kl_condition *c = &exists->where.list[i];
        int side = c->reads & outer && n < KEYS_MAX ? inner_side(p, c->expr, exists->provides, outer) : -1;
        if (side < 0) {
            KL_TRY(kl_conditions__append(p, &keys->where, (struct kl_conditions){c, 1}));
            continue;
        }
        output[n] = c->expr->args[side];
        cols[n] = (struct kl_sink_col){.name = KL_S("key"), .type = output[n]->type};
        values[n++] = c->expr->args[!side];
    }
    keys->select = (struct kl_select){.output = output, .cols = cols, .n_output = n};
    KL_TRY(kl_query__needs(p, keys, &needs));
    if (n == 0 || needs & outer) {
        return KL_OK;
    }
    *ret = j;
    return add_join_conditions(p, keys, values, j);
}

/* Returns true if the last n_equalities conditions of the query, which compare it with the outer row, allow an index
 * lookup on one of its tables, either alone or together with the other conditions. */
static bool has_index_for(struct kl_planner *p, const struct kl_query_block *exists, size_t n_equalities) {
    struct kl_conditions equalities = {exists->where.list + exists->where.n - n_equalities, n_equalities};
    struct kl_conditions others = {exists->where.list, exists->where.n - n_equalities};
    bool has = false;
    for (size_t i = 0; i < exists->n_relations && !has; i++) {
        const struct kl_relation *r = exists->relations[i];
        has = r->table != NULL && (kl_sql__reach(p, r, equalities, exists->provides) <= KL_REACH_FEW ||
                                      kl_sql__reach(p, r, exists->where, exists->provides) <
                                          KL_MIN(kl_sql__reach(p, r, others, exists->provides), KL_REACH_RANGE));
    }
    return has;
}

static bool can_join(const struct link *l) {
    bool can = !l->query->is_volatile && l->query->n_relations > 0 &&
               (l->kind == KL_QUERY_EXISTS ? kl_query__is_plain(l->query) : kl_slice_eq_str(l->op, "="));
    for (size_t i = 0; can && i < l->n_left; i++) {
        can = !kl_expr_volatile(l->left[i]) && l->left[i]->flags & KL_EXPR_ROW;
    }
    return can;
}

/* Adds an IN or EXISTS condition of WHERE to the query. It becomes a join if it matches at most one row. Otherwise it
 * becomes a subquery node, optionally with an equivalent join that reads the subquery first. */
static enum kl_rc bind_semi_join(struct kl_select_scope *s, const PgQuery__SubLink *from) {
    struct kl_planner *p = s->planner;
    struct kl_query_block *q = s->query;
    struct kl_condition c = {0};
    kl_relation_set needs;
    struct link l;
    KL_TRY(bind_parts(s, from, &l));
    if (can_join(&l)) {
        struct kl_query_block *exists = l.query;
        if (l.kind == KL_QUERY_ANY) {
            KL_TRY(in_to_exists(p, &l, &exists));
        }
        const struct kl_relation *r = exists->relations[0];
        if (exists->n_relations == 1 && r->table != NULL && exists->left == 0 &&
            q->n_relations < KL_QUERY_RELATIONS_MAX &&
            kl_sql__reach(p, r, exists->where, exists->provides) == KL_REACH_ONE) {
            return kl_query__merge(p, q, exists);
        }
        KL_TRY(reverse_semi_join(p, exists, q->provides, &c.semi));
        KL_TRY(kl_query__needs(p, l.query, &needs));
        if (l.kind == KL_QUERY_ANY && kl_query__is_plain(l.query) &&
            (needs & q->provides || has_index_for(p, exists, KL_MIN(l.n_left, exists->where.n)))) {
            l = (struct link){.kind = KL_QUERY_EXISTS, .query = exists};
        }
    }
    KL_TRY(make_node(p, &l, &c.expr));
    c.reads = kl_sql__reads(p, c.expr);
    return kl_conditions__append(p, &q->where, (struct kl_conditions){&c, 1});
}

/* Adds each AND operand of a WHERE clause to the query's conditions. IN and EXISTS are bound as semi-joins. */
static enum kl_rc bind_where(struct kl_select_scope *s, const PgQuery__Node *n) {
    PgQuery__SubLink array;
    const PgQuery__SubLink *link = n->node_case == PG_QUERY__NODE__NODE_SUB_LINK ? n->sub_link : NULL;
    struct kl_expr *e;
    if (n->node_case == PG_QUERY__NODE__NODE_BOOL_EXPR && n->bool_expr->boolop == PG_QUERY__BOOL_EXPR_TYPE__AND_EXPR) {
        for (size_t i = 0; i < n->bool_expr->n_args; i++) {
            KL_TRY(bind_where(s, n->bool_expr->args[i]));
        }
        return KL_OK;
    }
    link = n->node_case == PG_QUERY__NODE__NODE_A_EXPR && kl_pg__array_as_link(n->a_expr, &array) ? &array : link;
    if (link != NULL && (link->sub_link_type == PG_QUERY__SUB_LINK_TYPE__ANY_SUBLINK ||
                            link->sub_link_type == PG_QUERY__SUB_LINK_TYPE__EXISTS_SUBLINK)) {
        return bind_semi_join(s, link);
    }
    KL_TRY(kl_sql__bind_condition(&s->binder, n, "WHERE", &e, s->planner->err));
    return kl_conditions__add(s->planner, &s->query->where, e);
}

/* ---- the statement ---- */

void kl_planner__init(struct kl_planner *p, struct kl_binder *b, struct kl_err *err) {
    *p = (struct kl_planner){
        .top = b, .eb = &b->eb, .err = err, .stack = __builtin_frame_address(0), .bind_where = bind_where};
    b->bind_link = bind_link;
    kl_arena_init(&p->scratch, KL_PLANNER_BYTES);
}

enum kl_rc kl_planner__finish(struct kl_planner *p, const struct kl_query_block *q, kl_sql__planned_fn *then) {
    KL_TRY(kl_planner__check_user_joins(p, q));
    KL_TRY(kl_sql__lay_out_plan(p, q));
    p->top->plan->uses = kl_policy_add_uses(p->uses, p->policy_uses);
    KL_TRY(kl_planner__charge(p, 0));
    return then(p, q);
}

static enum kl_rc plan_statement(struct kl_planner *p, const PgQuery__SelectStmt *s, kl_sql__planned_fn *then) {
    struct kl_query_block *q;
    KL_TRY(kl_sql__bind_nested(p, NULL, s, &q));
    KL_TRY(kl_sql__output_oid_names(p->top, &q->select, p->err));
    return kl_planner__finish(p, q, then);
}

enum kl_rc kl_sql__bind_joins(
    struct kl_binder *b, const PgQuery__SelectStmt *s, kl_sql__planned_fn *then, struct kl_err *err) {
    struct kl_planner p;
    kl_planner__init(&p, b, err);
    enum kl_rc rc = plan_statement(&p, s, then);
    kl_arena_deinit(&p.scratch);
    return rc;
}

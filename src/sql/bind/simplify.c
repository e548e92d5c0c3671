/* Rewrites a query into an equivalent one that is cheaper to run. */
#include "sql/bind/bind_group.h"
#include "sql/bind/query.h"
#include "sql/exec/stages.h"
#include "sql/expr/condition_order.h"
#include "sql/expr/slots.h"
#include "sql/plan/earlier_rows.h"

#define PROPAGATED_MAX 16
#define OR_NODES_MAX 256  /* no conditions are derived from a larger OR */
#define CONDITIONS_MAX 64 /* equalities are propagated only in a WHERE clause with at most this many conditions */

static bool is_same(const struct kl_expr *a, const struct kl_expr *b) {
    return a == b || (a->kind == KL_EXPR_KIND_SLOT && b->kind == KL_EXPR_KIND_SLOT && a->index == b->index);
}

static void remove_relation(struct kl_query_block *q, size_t i) {
    q->provides &= ~q->relations[i]->provides;
    q->left &= ~((kl_relation_set)1 << q->relations[i]->number);
    memmove(&q->relations[i], &q->relations[i + 1], (--q->n_relations - i) * sizeof(*q->relations));
}

/* ---- converting a LEFT JOIN to an inner join if WHERE rejects its NULL rows ---- */

/* Returns true if e is certain to be NULL when all columns of the relations in `set` are NULL. */
static bool is_null_with(const struct kl_expr *e, kl_relation_set set) {
    bool is = e->kind == KL_EXPR_KIND_SLOT && kl_variable_is_of(e->index, set);
    bool by_first = e->kind == KL_EXPR_KIND_CAST || (e->kind == KL_EXPR_KIND_IN && e->n_args > 1) ||
                    (e->kind == KL_EXPR_KIND_LOGIC && e->op == KL_EXPR_NOT);
    for (uint32_t i = 0; !is && i < e->n_args; i++) {
        is = (kl_expr__is_strict(e, i) || (by_first && i == 0)) && is_null_with(e->args[i], set);
    }
    return is;
}

/* Returns true if condition e cannot be true when all columns of the relations in `set` are NULL. */
static bool drops_nulls(const struct kl_expr *e, kl_relation_set set) {
    if (e->kind == KL_EXPR_KIND_LOGIC && e->op != KL_EXPR_NOT) {
        size_t n = 0;
        for (uint32_t i = 0; i < e->n_args; i++) {
            n += drops_nulls(e->args[i], set);
        }
        return e->op == KL_EXPR_AND ? n > 0 : n == e->n_args;
    }
    bool wants_value = e->kind == KL_EXPR_KIND_IS &&
                       (e->op == KL_EXPR_IS_NOT_NULL || e->op == KL_EXPR_IS_TRUE || e->op == KL_EXPR_IS_FALSE);
    return is_null_with(wants_value ? e->args[0] : e, set);
}

static bool any_drops_nulls(struct kl_conditions c, kl_relation_set set) {
    bool does = false;
    for (size_t i = 0; !does && i < c.n; i++) {
        const struct kl_condition *one = &c.list[i];
        does = one->reads & set &&
               (one->semi ? any_drops_nulls(one->semi->join_conditions, set) : drops_nulls(one->expr, set));
    }
    return does;
}

/* Converts each LEFT JOIN whose NULL-extended rows WHERE rejects to an inner join. Joins are processed from last to
 * first, because an ON condition that moves to WHERE can reject the NULL rows of earlier relations. */
static enum kl_rc reduce_left_joins(struct kl_planner *p, struct kl_query_block *q) {
    for (size_t i = q->n_relations; i-- > 0;) {
        const struct kl_relation *r = q->relations[i];
        if (!kl_query__is_left(q, r) || !any_drops_nulls(q->where, r->provides)) {
            continue;
        }
        /* ON comes first, because WHERE must be evaluated only on rows that satisfy it */
        struct kl_conditions where = r->on;
        KL_TRY(kl_conditions__append(p, &where, q->where));
        q->where = where;
        q->left &= ~((kl_relation_set)1 << r->number);
        if (r->is_join && !r->query->is_volatile && !r->query->is_full_join &&
            q->n_relations + r->query->n_relations <= KL_QUERY_RELATIONS_MAX) {
            remove_relation(q, i);
            KL_TRY(kl_query__merge(p, q, r->query));
        }
    }
    return KL_OK;
}

/* Converts a FULL JOIN to a LEFT JOIN if the conditions on its result reject the NULL rows of one side. */
static void reduce_full_join(struct kl_query_block *q, struct kl_conditions c) {
    for (size_t i = 0; q->is_full_join && i < 2; i++) {
        const struct kl_relation *preserved = q->relations[i], *other = q->relations[!i];
        if (any_drops_nulls(c, preserved->provides)) {
            q->is_full_join = false;
            q->relations[0] = preserved;
            q->relations[1] = other;
            q->left = (kl_relation_set)1 << other->number;
        }
    }
}

/* Looks for IS NULL on a column that cannot be NULL in a matched row, because it is NOT NULL in the table or is
 * compared in ON. */
bool kl_sql__is_anti_join(const struct kl_relation *r, struct kl_conditions filter) {
    bool is = false;
    for (size_t i = 0; !is && i < filter.n; i++) {
        const struct kl_expr *e = filter.list[i].expr;
        const struct kl_expr *x = e->kind == KL_EXPR_KIND_IS && e->op == KL_EXPR_IS_NULL ? e->args[0] : NULL;
        if (x == NULL || x->kind != KL_EXPR_KIND_SLOT || !kl_variable_is_of(x->index, r->provides)) {
            continue;
        }
        size_t column = kl_variable_column(x->index);
        is = r->table != NULL && (column >= r->table->n_cols || !kl_column_may_read_null(r->table, column));
        for (size_t k = 0; !is && k < r->on.n; k++) {
            const struct kl_expr *on = r->on.list[k].expr;
            is = on->kind == KL_EXPR_KIND_CMP && (is_same(on->args[0], x) || is_same(on->args[1], x));
        }
    }
    return is;
}

/* ---- removing a LEFT JOIN that matches at most one row and whose columns are unused ---- */

static bool finds_one_row(struct kl_planner *p, const struct kl_relation *r) {
    return kl_sql__reach(p, r, r->on, r->provides) == KL_REACH_ONE;
}

static enum kl_rc drop_unread_joins(struct kl_planner *p, struct kl_query_block *q) {
    for (size_t i = q->n_relations; i-- > 0;) {
        const struct kl_relation *r = q->relations[i];
        if (kl_query__is_left(q, r) && finds_one_row(p, r) && !q->is_volatile && q->n_relations > 1) {
            struct kl_query_block without = *q;
            kl_relation_set needs;
            remove_relation(&without, i);
            KL_TRY(kl_query__needs(p, &without, &needs));
            *q = needs & r->provides ? *q : without;
        }
    }
    return KL_OK;
}

/* ---- propagating equalities: a = b AND b = 7 implies a = 7 ---- */

static bool is_equality(const struct kl_expr *e) {
    return e->kind == KL_EXPR_KIND_CMP && e->op == KL_OP_EQ && !(e->flags & (KL_EXPR_VOLATILE | KL_EXPR_QUERY)) &&
           kl_sql__compares_exactly(e->args[0]->type, e->args[1]->type);
}

static bool has_equality(struct kl_conditions c, const struct kl_expr *a, const struct kl_expr *b) {
    bool does = false;
    for (size_t i = 0; !does && i < c.n; i++) {
        const struct kl_expr *e = c.list[i].expr;
        does = is_equality(e) && ((is_same(e->args[0], a) && is_same(e->args[1], b)) ||
                                     (is_same(e->args[0], b) && is_same(e->args[1], a)));
    }
    return does;
}

/* Given that `to` equals `from`, adds the condition `to = value` if e is `from = value`. Only leaf values such as
 * columns, constants and parameters are propagated, because evaluating them cannot fail. */
static enum kl_rc propagate_equality(struct kl_planner *p, struct kl_query_block *q, struct kl_expr *to,
    const struct kl_expr *from, const struct kl_expr *e) {
    for (int side = 0; is_equality(e) && side < 2; side++) {
        struct kl_expr *value = e->args[!side], *equal;
        if (is_same(e->args[side], from) && value->n_args == 0 && kl_variable_is_of(to->index, q->provides) &&
            kl_sql__reads(p, value) != kl_sql__reads(p, to) && !has_equality(q->where, to, value)) {
            KL_TRY(kl_expr__compare(p->eb, KL_OP_EQ, to, value, 0, &equal, p->err));
            KL_TRY(kl_conditions__add(p, &q->where, equal));
        }
    }
    return KL_OK;
}

static enum kl_rc propagate_equalities(struct kl_planner *p, struct kl_query_block *q) {
    size_t most = q->where.n + PROPAGATED_MAX;
    for (size_t i = 0; q->n_relations > 1 && q->where.n <= CONDITIONS_MAX && i < q->where.n; i++) {
        const struct kl_expr *e = q->where.list[i].expr;
        if (!is_equality(e) || e->args[0]->kind != KL_EXPR_KIND_SLOT || e->args[1]->kind != KL_EXPR_KIND_SLOT) {
            continue;
        }
        for (size_t k = 0; k < q->where.n && q->where.n < most; k++) {
            KL_TRY(propagate_equality(p, q, e->args[0], e->args[1], q->where.list[k].expr));
            KL_TRY(propagate_equality(p, q, e->args[1], e->args[0], q->where.list[k].expr));
        }
    }
    return KL_OK;
}

/* ---- deriving conditions from an OR over several relations ---- */

/* Returns true if c contains e, which may be an equality with its operands swapped. */
static bool has_condition(struct kl_conditions c, const struct kl_expr *e) {
    bool has = is_equality(e) && has_equality(c, e->args[0], e->args[1]);
    for (size_t i = 0; !has && i < c.n; i++) {
        has = kl_sql__same_expr(c.list[i].expr, e);
    }
    return has;
}

/* Returns true if no row can make e fail. Unlike a plain test, e may compute values that are the same for all rows. */
static bool accepts_any_row(const struct kl_expr *e) {
    if (!(e->flags & (KL_EXPR_ROW | KL_EXPR_QUERY)) || e->kind == KL_EXPR_KIND_SLOT) {
        return true;
    }
    bool does = e->kind == KL_EXPR_KIND_CMP || e->kind == KL_EXPR_KIND_IS || e->kind == KL_EXPR_KIND_IN ||
                e->kind == KL_EXPR_KIND_BETWEEN || e->kind == KL_EXPR_KIND_LOGIC;
    for (uint32_t i = 0; does && i < e->n_args; i++) {
        does = accepts_any_row(e->args[i]);
    }
    return does;
}

/* Adds the OR of the arms' tests of relation r, if every arm has one that `to` lacks. A test that reads no relation is
 * copied if it may protect a later computed value, as in `$1 <> 0 AND r.x = 10 / $1`, or if it cannot fail. */
static enum kl_rc restrict_relation(struct kl_planner *p, struct kl_conditions *to, const struct kl_relation *r,
    const struct kl_conditions *arms, size_t n_arms) {
    struct kl_expr *restrictions[OR_NODES_MAX], *tests[OR_NODES_MAX], *any;
    KL_ASSERT(n_arms <= KL_LEN(restrictions));
    for (size_t a = 0; a < n_arms; a++) {
        size_t n = 0, last_computed = 0;
        bool restricts = false;
        for (size_t i = 0; i < arms[a].n; i++) {
            const struct kl_condition *c = &arms[a].list[i];
            if (c->reads == r->provides && accepts_any_row(c->expr) && !kl_expr_is_plain_test(c->expr)) {
                last_computed = i;
            }
        }
        for (size_t i = 0; i < arms[a].n && n < KL_LEN(tests); i++) {
            const struct kl_condition *c = &arms[a].list[i];
            bool is_guard = c->reads == 0 && (i < last_computed || kl_expr_is_plain_test(c->expr));
            if (accepts_any_row(c->expr) && (is_guard || (c->reads == r->provides && !has_condition(*to, c->expr)))) {
                tests[n++] = c->expr;
                restricts |= !is_guard;
            }
        }
        if (!restricts) {
            return KL_OK;
        }
        KL_TRY(kl_sql__combine_conditions(p->eb, KL_EXPR_AND, tests, n, &restrictions[a], p->err));
    }
    KL_TRY(kl_sql__combine_conditions(p->eb, KL_EXPR_OR, restrictions, n_arms, &any, p->err));
    return has_condition(*to, any) ? KL_OK : kl_conditions__add(p, to, any);
}

/* Adds the tests that all arms of an OR share, and its restrictions of each relation in `set`. For example, `(a.k = b.k
 * AND a.x = 1) OR (a.k = b.k AND a.x = 2)` implies `a.k = b.k` and `a.x = 1 OR a.x = 2`. Only tests that no row can
 * make fail are copied, because they are separated from the conditions that may protect them. */
static enum kl_rc derive_from_or(struct kl_planner *p, const struct kl_query_block *q, kl_relation_set set,
    const struct kl_expr *e, struct kl_conditions *to) {
    struct kl_conditions *arms = KL_ARENA_ARRAY(&p->scratch, struct kl_conditions, e->n_args);
    KL_TRY_ALLOC(arms != NULL, p->err);
    KL_TRY(kl_planner__charge(p, e->size));
    for (uint32_t a = 0; a < e->n_args; a++) {
        KL_TRY(kl_conditions__add(p, &arms[a], e->args[a]));
    }

    for (size_t i = 0; i < arms[0].n; i++) {
        const struct kl_expr *test = arms[0].list[i].expr;
        bool is_shared = kl_expr_is_plain_test(test) && !has_condition(*to, test);
        for (uint32_t a = 1; is_shared && a < e->n_args; a++) {
            is_shared = has_condition(arms[a], test);
        }
        if (is_shared) {
            KL_TRY(kl_conditions__add(p, to, test));
        }
    }
    for (size_t i = 0; i < q->n_relations; i++) {
        if (q->relations[i]->provides & set) {
            KL_TRY(restrict_relation(p, to, q->relations[i], arms, e->n_args));
        }
    }
    return KL_OK;
}

/* Extends c by what its ORs imply, if they read a relation in `set` and another one, possibly of an outer query. */
static enum kl_rc derive_from_ors(
    struct kl_planner *p, const struct kl_query_block *q, kl_relation_set set, struct kl_conditions *c) {
    const struct kl_conditions written = *c;
    for (size_t i = 0; c->n <= CONDITIONS_MAX && i < written.n; i++) {
        const struct kl_expr *e = written.list[i].expr;
        kl_relation_set reads = written.list[i].reads;
        bool reads_several = reads & set && (reads & (reads - 1)) != 0;
        if (reads_several && e->kind == KL_EXPR_KIND_LOGIC && e->op == KL_EXPR_OR && e->size <= OR_NODES_MAX &&
            !kl_expr_volatile(e)) {
            KL_TRY(derive_from_or(p, q, set, e, c));
        }
    }
    return KL_OK;
}

/* Extends the ON conditions of LEFT JOINs. A changed relation is copied, because other copies of q share it. */
static enum kl_rc derive_from_left_joins(struct kl_planner *p, struct kl_query_block *q) {
    for (size_t i = 0; !q->is_full_join && i < q->n_relations; i++) {
        const struct kl_relation *r = q->relations[i];
        struct kl_conditions on = r->on;
        if (kl_query__is_left(q, r)) {
            KL_TRY(derive_from_ors(p, q, r->provides, &on));
        }
        if (on.n > r->on.n) {
            struct kl_relation *copy = KL_ARENA_NEW(&p->scratch, struct kl_relation);
            KL_TRY_ALLOC(copy != NULL, p->err);
            *copy = *r;
            copy->on = on;
            q->relations[i] = copy;
        }
    }
    return KL_OK;
}

/* ---- applying ORDER BY and LIMIT before work that filters no rows ---- */

static bool preserves_rows(const struct kl_query_block *q, const struct kl_relation *r) {
    const struct kl_select *inner = kl_relation__is_query(r) ? &r->query->select : NULL;
    return kl_query__is_left(q, r) ||
           (inner != NULL && inner->n_aggs > 0 && inner->stages == NULL && !inner->limit && !inner->offset);
}

/* Defers LEFT JOINs and select list subqueries until after the LIMIT, so that they are not evaluated for every sorted
 * row. The other relations are wrapped in a single relation that has the order and the limit. */
static enum kl_rc limit_first(struct kl_planner *p, struct kl_query_block *q) {
    struct kl_select *sel = &q->select;
    struct kl_query_block *first, rest = {.select = *sel};
    struct kl_relation *r;
    bool has_work = false, may_multiply = false;
    if (sel->limit == NULL || sel->n_order == 0 || sel->n_aggs > 0 || sel->stages != NULL || sel->n_locks > 0 ||
        q->is_volatile) {
        return KL_OK;
    }
    KL_TRY(kl_planner__new_query(p, q, &first));
    first->select = (struct kl_select){.order = sel->order, .n_order = sel->n_order, .limit = sel->limit};
    for (size_t i = q->n_relations; i-- > 0;) {
        const struct kl_relation *later = q->relations[i];
        struct kl_query_block without = *first;
        kl_relation_set needs;
        remove_relation(&without, i);
        if (preserves_rows(q, later)) {
            KL_TRY(kl_query__needs(p, &without, &needs));
        }
        if (preserves_rows(q, later) && !(needs & later->provides)) {
            *first = without;
            has_work = true;
            may_multiply |= !finds_one_row(p, later);
        }
    }
    for (size_t i = 0; i < sel->n_output; i++) {
        has_work |= (sel->output[i]->flags & KL_EXPR_QUERY) != 0;
    }
    if (!has_work || first->n_relations == 0 || (may_multiply && sel->offset != NULL)) {
        return KL_OK;
    }
    first->select.offset = sel->offset;
    rest.select.n_order = 0;
    rest.select.offset = NULL;
    KL_TRY(kl_planner__new_join(p, first, &r));
    KL_TRY(kl_query__add(p, &rest, r, false));
    for (size_t i = 0; i < q->n_relations; i++) {
        const struct kl_relation *later = q->relations[i];
        if (!(later->provides & first->provides)) {
            KL_TRY(kl_query__add(p, &rest, later, kl_query__is_left(q, later)));
        }
    }
    *q = rest;
    return KL_OK;
}

enum kl_rc kl_sql__simplify_conditions(struct kl_planner *p, struct kl_query_block *q) {
    KL_TRY(reduce_left_joins(p, q));
    KL_TRY(derive_from_left_joins(p, q));
    KL_TRY(derive_from_ors(p, q, q->provides, &q->where));
    return propagate_equalities(p, q);
}

enum kl_rc kl_sql__simplify(struct kl_planner *p, struct kl_query_block *q) {
    KL_TRY(kl_sql__simplify_conditions(p, q));
    /* A live query must retain all of its joins, because a subscription does not notice catalog changes to tables that
     * are not in its plan. */
    if (!p->top->ctx->live) {
        KL_TRY(drop_unread_joins(p, q));
    }
    return limit_first(p, q);
}

/* ---- pushing conditions down into a query in FROM ---- */

/* Returns true if a condition on this output column can only remove entire groups, window partitions and sets of
 * duplicate rows, so that it may be applied before grouping, windows and DISTINCT. */
static bool is_same_in_groups(const struct kl_stages *stages, const struct kl_expr *output) {
    if (stages == NULL) {
        return true;
    }
    bool is = stages->distinct.n_keys == 0;
    for (size_t i = 0; i < stages->distinct.n_keys; i++) {
        is |= is_same(stages->distinct.keys[i], output);
    }
    for (size_t w = 0; is && w < stages->n_windows; w++) {
        is = false;
        for (size_t i = 0; i < stages->windows[w].n_partition; i++) {
            is |= is_same(stages->windows[w].keys[i].expr, output);
        }
    }
    return is && !kl_expr_reads_results(output);
}

struct pushing {
    struct kl_mapping mapping;
    const struct kl_push *to;
};

/* Maps a column of the relation that a condition is pushed into to the matching output expression of its subquery.
 * Returns KL_E_DECLINED if the condition cannot be evaluated inside that subquery. */
static enum kl_rc to_output(struct kl_mapping *m, const struct kl_expr *variable, const struct kl_expr **ret) {
    const struct kl_push *to = KL_CONTAINER_OF(m, struct pushing, mapping)->to;
    const struct kl_relation *r = to->relation;
    const struct kl_select *sel = &to->inner->select;
    size_t column = kl_variable_column(variable->index);
    *ret = variable;
    if (r->is_join || !kl_variable_is_of(variable->index, r->provides)) {
        return KL_OK;
    }
    if (column >= sel->n_output || !kl_planner__may_repeat(m->planner, sel->output[column]) ||
        !is_same_in_groups(sel->stages, sel->output[column])) {
        return KL_E_DECLINED;
    }
    *ret = sel->output[column];
    kl_planner__count_repeated(m->planner, *ret);
    return kl_planner__charge(m->planner, 1);
}

/* Rewrites a condition for evaluation inside the subquery that it is pushed into. Sets *ret to NULL if the condition
 * cannot be pushed down. */
static enum kl_rc rewrite_for_inner(
    struct kl_planner *p, const struct kl_push *push, const struct kl_condition *c, const struct kl_expr **ret) {
    struct pushing to = {{.planner = p, .variable = to_output}, push};
    *ret = c->expr;
    enum kl_rc rc = c->expr->flags & KL_EXPR_VOLATILE ? KL_E_DECLINED : kl_mapping__expr(&to.mapping, ret);
    *ret = rc == KL_OK ? *ret : NULL;
    return rc == KL_E_DECLINED ? KL_OK : rc;
}

/* Returns true if the windows' results for a row depend only on the rows that precede it in one order. */
static bool are_ranks(const struct kl_stages *s) {
    for (size_t i = 0; i < s->n_windows; i++) {
        const struct kl_window *w = &s->windows[i];
        bool is_rank = w->kind == KL_WINDOW_ROW_NUMBER || w->kind == KL_WINDOW_RANK || w->kind == KL_WINDOW_DENSE_RANK;
        if (!is_rank || (i > 0 && !(w->same_keys && w->n_partition == w[-1].n_partition))) {
            return false;
        }
    }
    return s->n_windows > 0;
}

static bool is_fixed_integer(const struct kl_expr *e) {
    const struct kl_expr *value =
        e->kind == KL_EXPR_KIND_CAST && kl_type_is_integer(e->args[0]->type.id) && e->type.id == KL_T_BIGINT
            ? e->args[0]
            : e;
    return kl_type_is_integer(value->type.id) &&
           (value->kind == KL_EXPR_KIND_CONST || value->kind == KL_EXPR_KIND_PARAM);
}

/* If the condition is an upper bound on a rank that the inner query computes, such as `n <= 3`, lets that query discard
 * the rows beyond the bound. The outer query still evaluates the condition. */
static enum kl_rc push_max_rank(struct kl_planner *p, const struct kl_push *to, const struct kl_expr *condition) {
    struct kl_select *sel = &to->inner->select;
    if (condition->kind != KL_EXPR_KIND_CMP || condition->op == KL_OP_NE || to->relation->is_join ||
        sel->stages == NULL || sel->stages->max_rank != NULL || sel->stages->distinct.n_keys > 0 ||
        !are_ranks(sel->stages)) {
        return KL_OK;
    }
    bool is_mirrored = condition->op == KL_OP_GT || condition->op == KL_OP_GE ||
                       (condition->op == KL_OP_EQ && is_fixed_integer(condition->args[0]));
    const struct kl_expr *rank = condition->args[is_mirrored], *bound = condition->args[!is_mirrored];
    if (rank->kind != KL_EXPR_KIND_SLOT || !kl_variable_is_of(rank->index, to->relation->provides) ||
        kl_variable_column(rank->index) >= sel->n_output || !is_fixed_integer(bound)) {
        return KL_OK;
    }
    const struct kl_expr *output = sel->output[kl_variable_column(rank->index)];
    if (output->kind != KL_EXPR_KIND_RESULT || output->index < sel->n_aggs) {
        return KL_OK;
    }

    struct kl_stages *limited = KL_ARENA_NEW(p->eb->arena, struct kl_stages);
    KL_TRY_ALLOC(limited != NULL, p->err);
    *limited = *sel->stages;
    limited->max_rank = bound;
    limited->limited_window = output->index - sel->n_aggs;
    sel->stages = limited;
    return KL_OK;
}

enum kl_rc kl_sql__push_conditions(struct kl_planner *p, const struct kl_push *to, struct kl_conditions *c) {
    const struct kl_query_block *q = to->inner;
    const struct kl_expr **inside = KL_ARENA_ARRAY(&p->scratch, const struct kl_expr *, c->n + 1);
    struct kl_conditions all = *c;
    bool repeats = (to->relation->needs & to->before) != 0; /* true if the query runs once per outer row */
    reduce_full_join(to->inner, all);
    if (q->is_full_join || q->select.limit != NULL || q->select.offset != NULL || q->is_volatile ||
        kl_query__has_one_row(q)) {
        return KL_OK;
    }
    for (size_t i = 0; q->select.stages != NULL && i < q->select.stages->groups.n_sets; i++) {
        if (q->select.stages->groups.sets[i] == 0) {
            return KL_OK; /* The empty grouping set returns a row even if WHERE rejects all rows. */
        }
    }
    KL_TRY_ALLOC(inside != NULL, p->err);
    for (size_t i = 0; i < all.n; i++) {
        const struct kl_condition *one = &all.list[i];
        KL_TRY(push_max_rank(p, to, one->expr));
        KL_TRY(rewrite_for_inner(p, to, one, &inside[i]));
        repeats |= inside[i] != NULL && to->may_repeat && one->reads & to->before &&
                   one->reads & to->relation->provides && one->expr->kind == KL_EXPR_KIND_CMP &&
                   one->expr->op == KL_OP_EQ;
    }
    c->n = 0;
    for (size_t i = 0; i < all.n; i++) {
        bool moves = inside[i] != NULL && (repeats || !(all.list[i].reads & to->before));
        if (moves) {
            KL_TRY(kl_conditions__add(p, &to->inner->where, inside[i]));
        } else {
            KL_TRY(kl_conditions__append(p, c, (struct kl_conditions){&all.list[i], 1}));
        }
    }
    return KL_OK;
}

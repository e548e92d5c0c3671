/* Binds the joins in FROM.
 *
 * An inner join contributes only its relations and conditions. RIGHT JOIN becomes LEFT JOIN with the sides swapped, and
 * the nullable side of an outer join becomes a single relation. A FULL JOIN is a relation with a query block of its
 * own, so that nothing is joined or filtered before its unmatched rows are known. */
#include "sql/bind/bind_item.h"

/* Adds the nullable side of an outer join to q as one relation. The executor needs the right side of a FULL JOIN as a
 * query, even if it is a table. */
static enum kl_rc add_side(struct kl_planner *p, struct kl_query_block *q, const struct kl_query_block *side,
    struct kl_conditions on, bool left) {
    struct kl_relation *r = p->relations[side->relations[0]->number];
    if (side->n_relations > 1 || (q->is_full_join && left)) {
        KL_TRY(kl_planner__new_join(p, side, &r));
    }
    r->on = on;
    return kl_query__add(p, q, r, left);
}

static enum kl_rc add_full_join(
    const struct kl_from_side *to, const struct kl_from_side sides[2], struct kl_conditions on) {
    struct kl_planner *p = to->scope->planner;
    struct kl_query_block *q;
    struct kl_relation *r;
    KL_TRY(kl_planner__new_query(p, NULL, &q));
    q->is_full_join = true;
    KL_TRY(add_side(p, q, sides[0].block, on, false));
    KL_TRY(add_side(p, q, sides[1].block, on, true));
    KL_TRY(kl_planner__new_join(p, q, &r));
    return kl_query__add(p, to->block, r, false);
}

/* Replaces the items of a join, which begin at `start`, with a single one that has the join's alias. */
static enum kl_rc apply_alias(struct kl_select_scope *s, struct kl_scope_mark start, const PgQuery__Alias *alias) {
    struct kl_scope_item item = {0};
    KL_TRY(kl_scope__copy_columns(s, start.column, s->n_columns, &item));
    for (size_t i = start.item; i < s->n_items; i++) {
        item.lockable |= s->items[i].lockable;
    }
    s->n_items = start.item;
    s->n_columns = start.column;
    return kl_from__add_names(s, &item, &(struct kl_from_naming){.alias = alias});
}

/* Rejects a LATERAL reference from the right side of a RIGHT or FULL JOIN, whose columns begin at `middle`, to the
 * left side. */
static enum kl_rc check_lateral(struct kl_select_scope *s, const struct kl_from_side sides[2], size_t middle) {
    kl_relation_set needs;
    KL_TRY(kl_query__needs(s->planner, sides[1].block, &needs));
    for (size_t i = middle; i < s->n_columns; i++) {
        needs |= kl_sql__reads(s->planner, s->columns[i]->expr);
    }
    if (needs & sides[0].block->provides) {
        return kl_scope__fail(s, KL_STATE_INVALID_COLUMN_REFERENCE, -1,
            "the combining JOIN type must be INNER or LEFT for a LATERAL reference");
    }
    return KL_OK;
}

/* Clears the NOT NULL and key flags of the columns on the nullable side of an outer join. */
static void clear_flags(struct kl_select_scope *s, struct kl_scope_mark from, struct kl_scope_mark to) {
    for (size_t i = from.item; i < to.item; i++) {
        for (size_t k = 0; k < s->items[i].n_columns; k++) {
            s->items[i].columns[k].result_col.flags = 0;
        }
    }
    for (size_t i = from.column; i < to.column; i++) {
        ((struct kl_scope_column *)s->columns[i])->result_col.flags = 0;
    }
}

enum kl_rc kl_from__add_join(const struct kl_from_side *to, const PgQuery__JoinExpr *j, kl_from__item_fn *bind_item) {
    struct kl_select_scope *s = to->scope;
    struct kl_planner *p = s->planner;
    bool is_full = j->jointype == PG_QUERY__JOIN_TYPE__JOIN_FULL;
    const bool is_nullable[] = {is_full || j->jointype == PG_QUERY__JOIN_TYPE__JOIN_RIGHT,
        is_full || j->jointype == PG_QUERY__JOIN_TYPE__JOIN_LEFT};
    struct kl_from_side sides[] = {*to, *to};
    struct kl_scope_mark start = {s->n_items, s->n_columns};
    struct kl_conditions on = {0};
    for (size_t i = 0; i < 2; i++) {
        if (is_nullable[i]) {
            sides[i].is_optional = s->has_outer_join = true;
            KL_TRY(kl_planner__new_query(p, NULL, &sides[i].block));
        }
    }
    KL_TRY(bind_item(&sides[0], j->larg));
    size_t middle = s->n_columns;
    const struct kl_scope_mark right = {s->n_items, middle};
    KL_TRY(bind_item(&sides[1], j->rarg));
    if (is_nullable[0]) {
        KL_TRY(check_lateral(s, sides, middle));
        clear_flags(s, start, right);
    }
    if (is_nullable[1]) {
        clear_flags(s, right, (struct kl_scope_mark){s->n_items, s->n_columns});
    }

    if (j->is_natural || j->n_using_clause > 0) {
        KL_TRY(kl_scope__merge_columns(s, j, start.column, middle, &on));
    }
    if (j->quals != NULL) {
        struct kl_expr *e;
        s->visible = start;
        enum kl_rc rc = kl_sql__bind_condition(&s->binder, j->quals, "JOIN/ON", &e, p->err);
        s->visible = (struct kl_scope_mark){0};
        KL_TRY(rc);
        KL_TRY(kl_conditions__add(p, &on, e));
    }
    if (j->alias != NULL) {
        KL_TRY(apply_alias(s, start, j->alias));
    }

    if (is_full) {
        return add_full_join(to, sides, on);
    }
    if (is_nullable[0] || is_nullable[1]) {
        return add_side(p, to->block, sides[is_nullable[1]].block, on, true);
    }
    return kl_conditions__append(p, &to->block->where, on);
}

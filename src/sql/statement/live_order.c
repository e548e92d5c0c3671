/* Decides by which columns clients sort the result of a re-run subscription.
 *
 * Before the query is bound, the keys of its outermost ORDER BY are added to the select list, unless they are already
 * there. The bound plan then decides: if each of its sort keys equals an output column that clients can compare, they
 * sort by those columns. Otherwise the result gets positions, which live/result.c derives from the order of each run.
 *
 * A hidden column is therefore always an expression that the subscriber wrote and could have selected. The sort keys of
 * a view or function, which may be secret, only ever appear as positions. */
#include "sql/bind/bind_group.h"
#include "sql/exec/step_order.h"
#include "sql/statement/write.h"
#include "types/conform.h"

#include <stdio.h>

bool kl_sql__client_sorts(struct kl_type t) {
    bool is_plain = kl_type_is_integer(t.id) || kl_type_is_float(t.id) || kl_type_is_temporal(t.id) ||
                    t.id == KL_T_DECIMAL || t.id == KL_T_BOOLEAN || t.id == KL_T_TEXT || t.id == KL_T_UUID ||
                    t.id == KL_T_BYTES;
    return is_plain && !kl_type_has_key(t, KL_KEY_ORDER);
}

/* ---- before binding ---- */

enum kl_rc kl_sql__append_target(
    PgQuery__SelectStmt *s, PgQuery__Node *value, const char *name, struct kl_arena *arena, struct kl_err *err) {
    PgQuery__Node **list = KL_ARENA_ARRAY(arena, PgQuery__Node *, s->n_target_list + 1);
    PgQuery__Node *node = kl_pg__new_node(arena, PG_QUERY__NODE__NODE_RES_TARGET);
    PgQuery__ResTarget *target = KL_ARENA_NEW(arena, PgQuery__ResTarget);
    const char *copy = kl_arena_printf(arena, "\1%s", name);
    KL_TRY_ALLOC(value != NULL && list != NULL && node != NULL && target != NULL && copy != NULL, err);
    pg_query__res_target__init(target);
    target->name = (char *)copy;
    target->val = value;
    target->location = -1;
    node->res_target = target;

    for (size_t i = 0; i < s->n_target_list; i++) {
        list[i] = s->target_list[i];
    }
    list[s->n_target_list++] = node;
    s->target_list = list;
    return KL_OK;
}

/* Returns the name if the sort key is an unqualified column name, and NULL otherwise. */
static const char *bare_name(const PgQuery__Node *n) {
    return n->node_case == PG_QUERY__NODE__NODE_COLUMN_REF && n->column_ref->n_fields == 1
               ? kl_pg__string(n->column_ref->fields[0])
               : NULL;
}

/* Returns true if a star covers all columns of the FROM clause. A bare * always does, and t.* does only if there is a
 * single table. */
static bool covers_from(const PgQuery__SelectStmt *s, const PgQuery__ColumnRef *star) {
    return star->n_fields == 1 ||
           (s->n_from_clause == 1 && s->from_clause[0]->node_case == PG_QUERY__NODE__NODE_RANGE_VAR);
}

/* Returns true if a sort key appears to be selected. A wrong guess costs a spare column or requires positions, but
 * cannot cause a wrong order. */
static bool is_selected(const PgQuery__SelectStmt *s, const PgQuery__Node *key) {
    const char *name = bare_name(key);
    bool is_found = kl_pg__is_integer(key);
    for (size_t i = 0; !is_found && i < s->n_target_list; i++) {
        const PgQuery__ResTarget *t = s->target_list[i]->res_target;
        const PgQuery__ColumnRef *star;
        if (kl_pg__is_star(t->val, &star)) {
            is_found = name != NULL && covers_from(s, star) && !kl_column_is_reserved(kl_slice_str(name));
        } else if (name != NULL) {
            is_found = strcmp(t->name != NULL && t->name[0] ? t->name : kl_sql__output_name(t->val), name) == 0;
        } else if (key->node_case == PG_QUERY__NODE__NODE_COLUMN_REF) {
            is_found = kl_pg__same_tree(&key->base, &t->val->base);
        }
    }
    return is_found;
}

/* Returns true if an expression ends in .*, so that a select list would expand it to any number of columns. */
static bool expands(const PgQuery__Node *n) {
    const PgQuery__AIndirection *path = n->node_case == PG_QUERY__NODE__NODE_A_INDIRECTION ? n->a_indirection : NULL;
    return kl_pg__is_star(n, NULL) ||
           (path != NULL && path->indirection[path->n_indirection - 1]->node_case == PG_QUERY__NODE__NODE_A_STAR);
}

/* Returns true if a position in ORDER BY may exceed the select list. An added column would make it valid. */
static bool may_exceed_list(const PgQuery__SelectStmt *s, const PgQuery__Node *key) {
    return kl_pg__is_integer(key) && key->a_const->ival != NULL && key->a_const->ival->ival > (int)s->n_target_list;
}

enum kl_rc kl_sql__add_sort_columns(PgQuery__SelectStmt *s, struct kl_arena *arena, size_t *ret_n, struct kl_err *err) {
    const PgQuery__SelectStmt written = *s;
    size_t n = 0;

    /* A further column would change the result of these queries, which can only sort by what they select. */
    bool is_list_fixed =
        s->op != PG_QUERY__SET_OPERATION__SETOP_NONE || s->n_values_lists > 0 || kl_sql__is_plain_distinct(s);
    for (size_t i = 0; i < s->n_sort_clause; i++) {
        const PgQuery__Node *key = s->sort_clause[i]->sort_by->node;
        is_list_fixed |= expands(key) || may_exceed_list(s, key);
    }

    for (size_t i = 0; !is_list_fixed && i < s->n_sort_clause; i++) {
        PgQuery__Node *key = s->sort_clause[i]->sort_by->node;
        char name[32];
        if (!is_selected(&written, key) && !kl_sql__is_collated(key)) { /* clients compare strings by bytes */
            snprintf(name, sizeof(name), "_order_%zu", ++n);
            KL_TRY(kl_sql__append_target(s, key, name, arena, err));
        }
    }
    *ret_n = n;
    return KL_OK;
}

/* ---- after binding ---- */

/* Returns the first of `n` output columns that clients can sort like the key, or `n` if there is none. */
static size_t find_column(const struct kl_select *sel, size_t n, const struct kl_order_key *key) {
    size_t i = 0;
    while (i < n && !(kl_sql__client_sorts(sel->cols[i].type) && kl_sql__same_expr(sel->output[i], key->expr))) {
        i++;
    }
    return i;
}

enum kl_rc kl_sql__choose_live_order(struct kl_plan *plan, struct kl_err *err) {
    const struct kl_select *sel = plan->query->select;
    struct kl_live_layout *layout = &plan->layout;
    size_t n = sel->n_order_requested, n_sent = layout->n_selected;
    struct kl_live_order *order = KL_ARENA_ARRAY(&plan->arena, struct kl_live_order, n + 1);
    KL_TRY_ALLOC(order != NULL, err);

    size_t n_matched = 0;
    for (; n_matched < n; n_matched++) {
        const struct kl_order_key *key = &sel->order[n_matched];
        size_t column = find_column(sel, layout->n_sent, key);
        order[n_matched] = (struct kl_live_order){(uint16_t)column, key->descending, key->nulls_first};
        if (column == layout->n_sent) {
            break;
        }
        n_sent = KL_MAX(n_sent, column + 1);
    }

    /* Positions replace the remaining keys. The earlier ones still let a client place a pending row. Positions have the
     * direction of the first replaced key, because clients assume that a new row has the greatest one. */
    layout->has_positions = n_matched < n || (n == 0 && kl_select_is_ordered(sel));
    if (layout->has_positions) {
        order[n_matched].column = (uint16_t)n_sent;
    }
    layout->n_sent = n_sent;
    plan->order = order;
    plan->n_order = n_matched + layout->has_positions;
    return KL_OK;
}

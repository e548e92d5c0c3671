/* Computes the information that a client needs to sort the rows of a subscription: the output column for each ORDER BY
 * key. A key that is not selected gets a hidden column.
 *
 * If any key cannot be mapped to a column, no order is sent at all. This happens for keys of a DISTINCT query that are
 * spelled differently in the select list, and for expressions in row-by-row subscriptions. */
#include "sql/statement/write.h"

#include <stdio.h>

#define NAME_BYTES 24

/* Returns the name if the sort key is an unqualified column name, and NULL otherwise. */
static const char *bare_name(const PgQuery__Node *n) {
    return n->node_case == PG_QUERY__NODE__NODE_COLUMN_REF && n->column_ref->n_fields == 1
               ? kl_pg__string(n->column_ref->fields[0])
               : NULL;
}

enum kl_rc kl_sql__order_new(
    const PgQuery__SelectStmt *s, struct kl_arena *arena, struct kl_live_order **ret, struct kl_err *err) {
    *ret = KL_ARENA_ARRAY(arena, struct kl_live_order, s->n_sort_clause + 1);
    if (!*ret) {
        return kl_sql__no_memory(err);
    }
    for (size_t i = 0; i < s->n_sort_clause; i++) {
        struct kl_live_order *o = &(*ret)[i];
        *o = (struct kl_live_order){0};
        kl_sql__order_direction(s->sort_clause[i]->sort_by, &o->descending, &o->nulls_first);
    }
    return KL_OK;
}

/* ---- Re-run subscriptions ---- */

/* Returns true if this star covers all columns of the FROM clause. A bare * always does, and t.* does only if there is
 * a single table. */
static bool has_all(const PgQuery__SelectStmt *s, const PgQuery__ColumnRef *star) {
    return star->n_fields == 1 ||
           (s->n_from_clause == 1 && s->from_clause[0]->node_case == PG_QUERY__NODE__NODE_RANGE_VAR);
}

/* Looks for the output column that a bare name in ORDER BY refers to, and returns true if there is one. A column that
 * is not preceded by a * is identified by its position. Otherwise it is identified by name, which is safe because the
 * columns of a * keep their names and a name in ORDER BY must be unambiguous. */
static bool find_output(const PgQuery__SelectStmt *s, const char *name, struct kl_live_order *ret) {
    bool star = s->op != PG_QUERY__SET_OPERATION__SETOP_NONE, all = star;
    for (size_t i = 0; i < s->n_target_list; i++) {
        const PgQuery__ResTarget *t = s->target_list[i]->res_target;
        const PgQuery__ColumnRef *ref;
        if (kl_pg__is_star(t->val, &ref)) {
            star = true;
            all = all || has_all(s, ref);
        } else if (kl_pg__same_name(t->name && *t->name ? t->name : kl_sql__output_name(t->val), name)) {
            ret->position = (int)i;
            ret->name = star ? kl_slice_str(name) : KL_SLICE_NONE;
            return true;
        }
    }
    ret->name = kl_slice_str(name);
    return all && !kl_column_is_reserved(ret->name); /* a * does not include _seq and _deleted */
}

static bool same_column(const PgQuery__Node *a, const PgQuery__Node *b) {
    bool same = a && b && a->node_case == PG_QUERY__NODE__NODE_COLUMN_REF && b->node_case == a->node_case &&
                a->column_ref->n_fields == b->column_ref->n_fields;
    for (size_t i = 0; same && i < a->column_ref->n_fields; i++) {
        const char *x = kl_pg__string(a->column_ref->fields[i]), *y = kl_pg__string(b->column_ref->fields[i]);
        same = x && y && kl_pg__same_name(x, y);
    }
    return same;
}

/* Looks for a qualified sort key such as t.a among the select list entries before the first *. If it is found, records
 * its position and returns true. */
static bool find_column(const PgQuery__SelectStmt *s, const PgQuery__Node *key, struct kl_live_order *ret) {
    for (size_t i = 0; i < s->n_target_list && !kl_pg__is_star(s->target_list[i]->res_target->val, NULL); i++) {
        if (same_column(key, s->target_list[i]->res_target->val)) {
            ret->position = (int)i;
            return true;
        }
    }
    return false;
}

PgQuery__Node *kl_sql__hidden_target(struct kl_arena *arena, PgQuery__Node *key, size_t number) {
    PgQuery__Node *n = kl_pg__new_node(arena, PG_QUERY__NODE__NODE_RES_TARGET);
    PgQuery__ResTarget *t = KL_ARENA_NEW(arena, PgQuery__ResTarget);
    char *name = kl_arena_alloc(arena, NAME_BYTES);
    if (!n || !t || !name) {
        return NULL;
    }
    pg_query__res_target__init(t);
    snprintf(name, NAME_BYTES, "_order_%zu", number);
    t->name = name;
    t->val = key;
    t->location = -1;
    n->res_target = t;
    return n;
}

enum kl_rc kl_sql__order_rerun(struct kl_plan *plan, PgQuery__SelectStmt *s, struct kl_err *err) {
    struct kl_live_order *order;
    size_t n = s->n_target_list, hidden = 0;
    bool is_list_fixed = s->op != PG_QUERY__SET_OPERATION__SETOP_NONE || s->n_distinct_clause > 0;
    PgQuery__Node **list = KL_ARENA_ARRAY(&plan->arena, PgQuery__Node *, n + s->n_sort_clause + 1);
    KL_TRY(kl_sql__order_new(s, &plan->arena, &order, err));
    if (!list) {
        return kl_sql__no_memory(err);
    }
    if (n > 0) { /* the select list may be empty, as in SELECT FROM t */
        memcpy(list, s->target_list, n * sizeof(*list));
    }
    for (size_t i = 0; i < s->n_sort_clause; i++) {
        PgQuery__Node *key = s->sort_clause[i]->sort_by->node;
        const char *name = bare_name(key);
        if (kl_pg__is_integer(key)) {
            order[i].position = key->a_const->ival ? key->a_const->ival->ival - 1 : 0;
        } else if (name ? !find_output(s, name, &order[i]) : !find_column(s, key, &order[i])) {
            if (is_list_fixed) {
                return KL_OK;
            }
            order[i].hidden = true;
            order[i].name = KL_SLICE_NONE;
            order[i].position = (int)hidden++;
            list[n + hidden - 1] = kl_sql__hidden_target(&plan->arena, key, hidden);
            if (!list[n + hidden - 1]) {
                return kl_sql__no_memory(err);
            }
        }
    }
    for (size_t i = 0; i < s->n_sort_clause; i++) {
        order[i].position -= order[i].hidden ? (int)hidden : 0;
        if (order[i].name.len > 0) {
            KL_TRY(kl_sql__plan_dup(plan, order[i].name, &order[i].name, err));
        }
    }
    s->target_list = list;
    s->n_target_list = n + hidden;
    plan->order = order;
    plan->n_order = s->n_sort_clause;
    return KL_OK;
}

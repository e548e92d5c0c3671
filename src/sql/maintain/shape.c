/* Recognizes the plans whose results can be maintained. The functions only read the plan. */
#include "catalog/channel_tables.h"
#include "catalog/index.h"
#include "sql/expr/slots.h"
#include "sql/maintain/internal.h"
#include "types/conform.h"

struct kl_step kl_shape__single_step(const struct kl_plan *plan) {
    const struct kl_select *sel = plan->select;
    return (struct kl_step){.table = plan->table,
        .policy_filter = plan->policy_filter,
        .slots = sel->slots,
        .n_slots = sel->n_slots,
        .n_filter_slots = sel->staged ? sel->n_filter_slots : sel->n_slots,
        .on = sel->filter,
        .path = &plan->access};
}

static const char *table_obstacle(const struct kl_table *t) {
    bool reports_changes = kl_table_is_stored(t) && t->id < KL_ROWS_TABLE_BASE && t->per_user == NULL;
    return reports_changes ? NULL : "reads a STREAM or system table";
}

static const char *step_obstacle(const struct kl_step *step) {
    if (step->table == NULL) {
        /* The executor caches these rows, although their queries have outer parameters. */
        bool is_cached = step->is_recursive || (step->shared != NULL && step->n_outer_params > 0);
        return is_cached ? "has a recursive or correlated WITH item" : NULL;
    }
    return step->path->nearest != NULL ? "has a vector search" : table_obstacle(step->table);
}

const char *kl_shape__obstacle(const struct kl_plan *plan) {
    if (plan->uses & KL_USES_CLOCK) {
        return "reads the clock";
    }
    if (plan->uses & KL_USES_CATALOG) {
        return "reads the catalog";
    }
    if (plan->select->tombstones) {
        return "reads deleted rows";
    }
    const struct kl_step single = kl_shape__single_step(plan);
    const char *reason = plan->table != NULL ? step_obstacle(&single) : NULL;
    for (size_t i = 0; reason == NULL && i < plan->n_steps; i++) {
        reason = step_obstacle(plan->steps[i]);
    }
    for (size_t i = 0; reason == NULL && i < plan->n_subqueries; i++) {
        const struct kl_table *t = plan->subqueries[i]->table;
        reason = kl_table_is_channel_messages(t) ? "tests the policies of channels" : table_obstacle(t);
    }
    return reason;
}

/* Returns true if equal values of the type are identical. */
static bool is_exact(struct kl_type t) {
    bool is_plain = kl_type_is_integer(t.id) || kl_type_is_temporal(t.id) || t.id == KL_T_BOOLEAN ||
                    t.id == KL_T_TEXT || t.id == KL_T_UUID;
    return is_plain && !kl_type_has_key(t, KL_KEY_EQUALITY);
}

static bool has_subquery(const struct kl_expr *e) { return e != NULL && e->flags & KL_EXPR_QUERY; }

/* ---- parts ---- */

static bool is_slot(const struct kl_expr *e, size_t slot) { return e->kind == KL_EXPR_KIND_SLOT && e->index == slot; }

bool kl_shape__compare_exactly(struct kl_type a, struct kl_type b) {
    bool is_same_kind = a.id == b.id || (kl_type_is_integer(a.id) && kl_type_is_integer(b.id));
    return is_same_kind && is_exact(a) && is_exact(b);
}

/* Returns true if a slot is a group key, or is joined to one in at most `depth` equalities. */
static bool determines_slot(const struct kl_select *sel, const struct kl_grouping *by, size_t slot, int depth) {
    for (size_t i = 0; i < by->n_keys; i++) {
        if (is_slot(by->keys[i], slot) && is_exact(by->keys[i]->type)) {
            return true;
        }
    }
    for (const struct kl_step *s = sel->steps + 1; depth > 0 && s < sel->steps + sel->n_steps; s++) {
        for (const struct kl_step_key *k = s->keys; !s->left && k < s->keys + s->n_keys; k++) {
            if (is_slot(k->outer, slot) && k->own->kind == KL_EXPR_KIND_SLOT &&
                kl_shape__compare_exactly(k->own->type, k->outer->type) &&
                determines_slot(sel, by, k->own->index, depth - 1)) {
                return true;
            }
        }
    }
    return false;
}

/* Returns true if these columns of the outer row are never NULL, and are the same for all rows of a group. */
static bool determines_columns(
    const struct kl_select *sel, const struct kl_grouping *by, const uint16_t *cols, size_t n) {
    const struct kl_step *outer = sel->steps;
    bool is_determined = n > 0;
    for (size_t c = 0; is_determined && c < n; c++) {
        if (cols[c] == KL_INDEX_EXPRESSION) {
            return false;
        }
        const struct kl_column *column = &outer->table->cols[cols[c]];
        is_determined = false;
        for (size_t i = 0; i < outer->path->n_filter_ranges; i++) {
            const struct kl_predicate_range *range = &outer->path->filter_ranges[i];
            is_determined |= range->col == cols[c] && range->n_in == 1 &&
                             kl_shape__compare_exactly(column->type, range->in[0]->type);
        }
        for (size_t i = 0; !column->nullable && i < outer->n_slots; i++) {
            is_determined |= outer->slots[i] == cols[c] && determines_slot(sel, by, i, 2);
        }
    }
    return is_determined;
}

/* Returns true if no group has joined rows of two outer rows. */
static bool determines_outer_row(const struct kl_select *sel, const struct kl_grouping *by) {
    const struct kl_table *t = sel->steps->table;
    bool is_determined = determines_columns(sel, by, t->pk, t->n_pk);
    for (const struct kl_index *x = t->indexes; !is_determined && x < t->indexes + t->n_indexes; x++) {
        is_determined = x->unique && x->state == KL_INDEX_READY && !kl_index_is_partial(x) &&
                        determines_columns(sel, by, x->cols, x->n_cols);
    }
    return is_determined && by->n_keys > 0 && by->n_sets == 0;
}

const char *kl_shape__parts_obstacle(const struct kl_select *sel) {
    const struct kl_stages *stages = sel->stages;
    if (sel->n_steps == 0 || sel->steps->table == NULL || sel->steps->left || sel->steps[sel->n_steps - 1].full) {
        return "starts with a set operation, a function or a FULL JOIN";
    }
    if (has_subquery(sel->limit) || has_subquery(sel->offset)) {
        return "has a subquery in LIMIT or OFFSET";
    }
    if (stages != NULL && stages->n_windows > 0) {
        return "has a window function";
    }
    if (stages == NULL ? sel->n_aggs > 0 : stages->grouped && !determines_outer_row(sel, &stages->groups)) {
        return "has groups or aggregates that cannot be adjusted";
    }
    if (stages != NULL && stages->distinct.n_keys > 0 && !determines_outer_row(sel, &stages->distinct)) {
        return "has DISTINCT";
    }
    return NULL;
}

bool kl_shape__fans_out(const struct kl_select *sel) {
    for (const struct kl_step *s = sel->steps + 1; s < sel->steps + sel->n_steps; s++) {
        bool has_few_rows = s->table != NULL ? s->path->score >= KL_SCORE_UNIQUE
                                             : s->query->limit != NULL || (s->query->n_aggs > 0 && !s->query->stages);
        if (!has_few_rows && !s->is_anti) {
            return true;
        }
    }
    return false;
}

/* ---- totals ---- */

static bool is_adjustable(const struct kl_agg *a) {
    if (a->distinct || has_subquery(a->arg) || has_subquery(a->filter)) {
        return false;
    }
    if (a->kind == KL_AGG_SUM) {
        /* Without a declared scale, the scale of a sum would remember deleted values. */
        bool is_column = a->arg->kind == KL_EXPR_KIND_SLOT;
        return kl_type_is_integer(a->arg->type.id) ||
               (is_column && a->arg->type.id == KL_T_DECIMAL && a->arg->type.precision > 0);
    }
    if (a->kind == KL_AGG_MIN || a->kind == KL_AGG_MAX) {
        return kl_type_is_integer(a->type.id) || kl_type_is_temporal(a->type.id);
    }
    return a->kind == KL_AGG_COUNT_STAR || a->kind == KL_AGG_COUNT;
}

/* The row of NULLs of a LEFT JOIN appears when its last match is deleted, which the deleted row does not show. It must
 * therefore affect neither an aggregate nor the existence of a group. */
bool kl_shape__has_totals(const struct kl_select *sel) {
    const struct kl_grouping *by = sel->stages != NULL ? &sel->stages->groups : &(struct kl_grouping){0};
    if (sel->n_steps == 0 || (sel->stages != NULL ? !sel->stages->grouped : sel->n_aggs == 0)) {
        return false;
    }
    const struct kl_step *last = &sel->steps[sel->n_steps - 1];
    bool has = by->n_sets == 0 && !(last->left && last->filter != NULL) && !last->is_anti;
    for (const struct kl_step *s = sel->steps; has && s <= last; s++) {
        has = s->table != NULL && s->path->n_ends == 0 && !has_subquery(s->on) && !has_subquery(s->filter);
    }
    for (size_t i = 0; has && i < by->n_keys; i++) {
        has = is_exact(by->keys[i]->type) && !has_subquery(by->keys[i]) &&
              (!last->left || kl_expr_slots_read(by->keys[i]) <= last->first);
    }
    for (const struct kl_agg *a = sel->aggs; has && a < sel->aggs + sel->n_aggs; a++) {
        bool skips_null_row = a->arg != NULL && a->arg->kind == KL_EXPR_KIND_SLOT && a->arg->index >= last->first;
        has = is_adjustable(a) && (!last->left || skips_null_row);
    }

    /* An ordered scan computes only the first groups, which costs less than storing all of them. */
    return has &&
           !(by->n_keys > 0 && sel->limit != NULL && (sel->steps->path->ordered || sel->steps->path->n_ordered > 0));
}

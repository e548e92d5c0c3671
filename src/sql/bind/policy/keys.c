#include "sql/bind/policy/keys.h"

#include "sql/bind/policy/policy.h"
#include "sql/func/func.h"
#include "types/conform.h"

static size_t count_uses(const struct kl_expr *e, unsigned subquery) {
    size_t n = e->kind == KL_EXPR_KIND_SUBQUERY && e->index == subquery;
    for (uint32_t i = 0; e->flags & KL_EXPR_SUBQUERY && i < e->n_args; i++) {
        n += count_uses(e->args[i], subquery);
    }
    return n;
}

/* Chooses the access path for `link->col = $1`. */
static enum kl_rc choose_probe(
    struct kl_plan *plan, struct kl_subquery_link *link, struct kl_type key, struct kl_err *err) {
    struct kl_expr_builder eb = {.arena = &plan->arena};
    struct kl_expr *column, *value, *filter;
    KL_TRY(kl_expr_slot(&eb, 0, plan->table->cols[link->col].type, true, &column, err));
    KL_TRY(kl_expr_param(&eb, 0, key, &value, err));
    KL_TRY(kl_expr_op(&eb, KL_S("="), column, value, 0, &filter, err));
    const struct kl_access_input in = {
        .table = plan->table, .slots = &link->col, .n_slots = 1, .filter = filter, .plan = plan, .arena = eb.arena};
    return kl_sql__choose_access(&in, &link->probe, err);
}

/* Links the subquery `e`, which the filter reaches only through AND and OR. */
static enum kl_rc link_subquery(struct kl_plan *plan, const struct kl_expr *e, struct kl_err *err) {
    struct kl_subquery *q = &kl_policy__subquery(plan, e->index)->base;
    if (q->kind != KL_SUBQUERY_EXISTS || q->key == NULL || q->key->kind != KL_EXPR_KIND_PARAM ||
        e->args[q->key->index]->kind != KL_EXPR_KIND_SLOT || kl_type_has_key(q->key->type, KL_KEY_ORDER) ||
        count_uses(plan->policy_filter->test, e->index) > 1) {
        return KL_OK;
    }
    struct kl_subquery_link *link = KL_ARENA_NEW(&plan->arena, struct kl_subquery_link);
    KL_TRY_ALLOC(link != NULL, err);
    q->link = link;
    link->col = (int16_t)e->args[q->key->index]->index;
    link->has_lookup = e->n_args == 1 && q->is_narrow;
    link->keys.col = -1;
    for (size_t i = 0; i < plan->access.n_filter_ranges; i++) {
        const struct kl_predicate_range *r = &plan->access.filter_ranges[i];
        unsigned flags = (r->lo != NULL ? r->lo->flags : 0) | (r->hi != NULL ? r->hi->flags : 0);
        for (size_t k = 0; k < r->n_in; k++) {
            flags |= r->in[k]->flags;
        }
        if (r->col == link->col && (r->n_in > 0 || r->lo != NULL || r->hi != NULL) && !(flags & KL_EXPR_SUBQUERY)) {
            link->keys = *r;
            link->keys.col = q->slots[q->key_slot];
        }
    }
    return choose_probe(plan, link, q->table->cols[q->slots[q->key_slot]].type, err);
}

static enum kl_rc link_conditions(struct kl_plan *plan, const struct kl_expr *e, struct kl_err *err) {
    for (uint32_t i = 0; e->kind == KL_EXPR_KIND_LOGIC && e->op != KL_EXPR_NOT && i < e->n_args; i++) {
        KL_TRY(link_conditions(plan, e->args[i], err));
    }
    return e->kind == KL_EXPR_KIND_SUBQUERY ? link_subquery(plan, e, err) : KL_OK;
}

enum kl_rc kl_sql__link_subqueries(struct kl_plan *plan, struct kl_err *err) {
    return plan->policy_filter != NULL ? link_conditions(plan, plan->policy_filter->test, err) : KL_OK;
}

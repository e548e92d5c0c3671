/* Manages the state for binding one statement: its parameter values, the relation in scope, and the slots (row
 * positions) of that relation's columns. */
#include "sql/bind/binder.h"

/* ---- the binder ---- */
/* Registers the cast of parameter `param` to type `to` as a derived value of the plan, which is computed once per
 * execution, unless it is already registered. Stores its index in *ret_index.
 *
 * The array of inferred types has one spare element after those of the parameters. While types are inferred, all
 * derived values therefore share the first index. Such a plan is never executed. */
static enum kl_rc derive(void *ctx, unsigned param, struct kl_type to, unsigned *ret_index, struct kl_err *err) {
    struct kl_binder *b = ctx;
    struct kl_plan *p = b->plan;
    for (unsigned i = 0; i < p->n_derived; i++) {
        if (b->eb.inferred != NULL || (p->derived[i].from == param && kl_type_identical(p->derived[i].to, to))) {
            *ret_index = p->n_values + i;
            return KL_OK;
        }
    }
    struct kl_plan_derived *grown = KL_ARENA_ARRAY(&p->arena, struct kl_plan_derived, p->n_derived + 1);
    KL_TRY_ALLOC(grown, err);
    if (p->n_derived > 0) {
        memcpy(grown, p->derived, p->n_derived * sizeof(*grown));
    }
    grown[p->n_derived] = (struct kl_plan_derived){.from = param, .to = to};
    p->derived = grown;
    *ret_index = p->n_values + p->n_derived++;
    return KL_OK;
}

void kl_sql__binder_init(
    struct kl_binder *b, const struct kl_sql_ctx *ctx, const struct kl_query_input *in, struct kl_plan *plan) {
    *b = (struct kl_binder){.ctx = ctx,
        .plan = plan,
        .in = in,
        .types = in->types,
        .n_types = in->n_types,
        .plain = in->plain,
        .internal = in->internal};
    b->eb = (struct kl_expr_builder){.arena = &plan->arena,
        .derive = derive,
        .derive_ctx = b,
        .client_params = in->plain,
        .time = plan->time,
        .inferred = in->inferred};
    plan->n_values = in->n_types;
}

enum kl_rc kl_sql__scope_slots(struct kl_binder *b, bool all_columns, struct kl_err *err) {
    const struct kl_table *t = b->table;
    b->slots = KL_ARENA_ARRAY(b->eb.arena, int16_t, t->n_cols + 2);
    b->slot_of = KL_ARENA_ARRAY(b->eb.arena, uint16_t, t->n_cols + 2);
    KL_TRY_ALLOC(b->slots && b->slot_of, err);
    for (size_t i = 0; all_columns && i <= t->n_cols; i++) {
        b->slots[i] = i < t->n_cols ? (int16_t)i : KL_COL_SEQ;
        b->slot_of[i] = (uint16_t)(i + 1);
        b->n_slots = i + 1;
    }
    b->deleted_is_false = all_columns;
    return KL_OK;
}

enum kl_rc kl_sql__binder_scope(
    struct kl_binder *b, struct kl_table *t, const PgQuery__Alias *alias, bool all_columns, struct kl_err *err) {
    if (alias && alias->n_colnames > 0) {
        return kl_fail(err, KL_E_UNSUPPORTED, "column aliases of a table are not supported here");
    }
    kl_sql__plan_set_table(b->plan, t);
    b->table = t;
    if (alias) {
        KL_TRY(kl_sql__plan_dup(b->plan, kl_pg__slice(alias->aliasname), &b->alias, err));
        b->has_alias = true;
    }
    return kl_sql__scope_slots(b, all_columns, err);
}

struct kl_rel_name kl_sql__rel_name(const struct kl_binder *b, const PgQuery__RangeVar *v) {
    return (struct kl_rel_name){
        .ns = kl_pg__slice(v->schemaname), .name = kl_pg__slice(v->relname), .position = kl_sql__at(b, v->location)};
}

enum kl_rc kl_sql__combine_conditions(struct kl_expr_builder *eb, enum kl_expr_bool op, struct kl_expr **list, size_t n,
    struct kl_expr **ret, struct kl_err *err) {
    *ret = n > 0 ? list[0] : NULL;
    return n > 1 ? kl_expr_logic(eb, op, list, n, 0, ret, err) : KL_OK;
}

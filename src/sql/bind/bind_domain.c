/* Binds the constraints of domains. See bind_domain.h. */
#include "sql/bind/bind_domain.h"
#include "sql/expr/uses.h"

enum kl_rc kl_sql__bind_domain_condition(struct kl_type base, const char *sql, struct kl_time_settings time,
    struct kl_arena *arena, struct kl_expr **ret, struct kl_err *err) {
    struct kl_column value = {.name = KL_DOMAIN_VALUE, .type = base, .nullable = true};
    const struct kl_table row = {.type = KL_TABLE_SHARED, .ns = "", .name = "", .cols = &value, .n_cols = 1};
    const struct kl_stored_ctx without_catalog = {.time = time};

    kl_uses__pause();
    enum kl_rc rc = kl_sql_bind_check(without_catalog, &row, kl_slice_str(sql), arena, ret, err);
    kl_uses__resume();
    return rc;
}

enum kl_rc kl_sql__bind_domain(
    struct kl_binder *b, const PgQuery__TypeName *name, const struct kl_domain_check **ret, struct kl_err *err) {
    const struct kl_user_type *found = name->n_array_bounds == 0 ? kl_sql__find_user_type(b, name) : NULL;
    *ret = NULL;
    if (found == NULL || found->domain == NULL) {
        return KL_OK;
    }
    (void)kl_sql__use_user_type(b, name); /* records the use */

    /* The type is copied, because a plan can outlive its catalog snapshot. */
    struct kl_domain_check *check = KL_ARENA_NEW(b->eb.arena, struct kl_domain_check);
    const struct kl_user_type *type = kl_user_type_dup(found, b->eb.arena);
    const char *label = kl_arena_printf(b->eb.arena, "%s.%s", found->ns, found->name);
    if (check == NULL || type == NULL || label == NULL) {
        return kl_sql__no_memory(err);
    }
    *check = (struct kl_domain_check){.func.name = label, .type = type};

    for (size_t i = 0; i < kl_domain_n_constraints(type->domain); i++) {
        KL_TRY(kl_sql__bind_domain_condition(type->domain->base, kl_domain_constraint(type, i).expr, b->eb.time,
            b->eb.arena, &check->conditions[i], err));
        check->flags |= check->conditions[i]->flags & KL_EXPR_STATEMENT;
    }
    if (check->flags != 0) {
        check->func.flags = KL_FUNC_STABLE;
        b->uses |= KL_USES_CLOCK | KL_USES_SESSION;
    }
    *ret = check;
    return KL_OK;
}

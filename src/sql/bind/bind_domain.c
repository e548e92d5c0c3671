/* Binds the constraints of domains. See bind_domain.h. */
#include "sql/bind/bind_domain.h"
#include "sql/bind/stored_text.h"
#include "sql/expr/uses.h"

struct kl_table kl_sql__domain_row(struct kl_type base, struct kl_column *value) {
    *value = (struct kl_column){.name = KL_DOMAIN_VALUE, .type = base, .nullable = true};
    return (struct kl_table){.type = KL_TABLE_SHARED, .ns = "", .name = "", .cols = value, .n_cols = 1};
}

/* Binds constraint i, which CREATE DOMAIN has validated. Its binder has no catalog, so it finds only built-in names. */
static enum kl_rc bind_constraint(
    const struct kl_binder *outer, kl_sql__bind_fn *bind, struct kl_domain_check *check, size_t i, struct kl_err *err) {
    struct kl_column value;
    struct kl_table row = kl_sql__domain_row(check->type->domain->base, &value);
    struct kl_binder b = {
        .table = &row, .eb = {.arena = outer->eb.arena, .time = outer->eb.time}, .in_definition = true};
    PgQuery__ParseResult *tree;
    char *query;
    KL_TRY(kl_sql__scope_slots(&b, false, err));
    const struct kl_slice text = kl_slice_str(kl_domain_constraint(check->type, i).expr);
    KL_TRY(kl_sql__as_select(text, b.eb.arena, &query, err));
    KL_TRY(kl_pg__parse_collecting(query, false, outer->ctx != NULL ? outer->ctx->role_uses : NULL, &tree, err));
    const PgQuery__Node *n = kl_sql__only_output(tree);

    kl_uses__pause();
    enum kl_rc rc = n != NULL ? bind(&b, n, &check->conditions[i], err) : KL_E_CORRUPT;
    kl_uses__resume();
    pg_query__parse_result__free_unpacked(tree, NULL);
    KL_TRY(rc);
    return kl_expr_cast(&b.eb, check->conditions[i], KL_TYPE(BOOLEAN), 0, &check->conditions[i], err);
}

enum kl_rc kl_sql__bind_domain(struct kl_binder *b, kl_sql__bind_fn *bind, const PgQuery__TypeName *name,
    const struct kl_domain_check **ret, struct kl_err *err) {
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
    KL_TRY_ALLOC(check != NULL && type != NULL && label != NULL, err);
    *check = (struct kl_domain_check){.func.name = label, .type = type};

    for (size_t i = 0; bind != NULL && i < kl_domain_n_constraints(type->domain); i++) {
        KL_TRY(bind_constraint(b, bind, check, i, err));
        check->flags |= check->conditions[i]->flags & KL_EXPR_STATEMENT;
    }
    if (check->flags != 0) {
        check->func.flags = KL_FUNC_STABLE;
        b->uses |= KL_USES_CLOCK | KL_USES_SESSION;
    }
    *ret = check;
    return KL_OK;
}

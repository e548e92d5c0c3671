/* Policies are text, and are bound anew for every plan. A change of another definition must not break one, nor change
 * what its names mean: after `members.room` is renamed, `room` inside a subquery would be the outer row's, and the
 * policy true for everybody. */
#include "engine/ddl/ddl_internal.h"

static enum kl_rc check_policy(struct kl__ddl *d, const struct kl_table *before, const struct kl_table *after,
    const struct kl_policy *p, struct kl_err *err) {
    const struct kl_session admin = {.role = KL_ROLE_SYSTEM};
    struct kl_sql_ctx ctx = {.cat = kl__writer_current()->cat, .session = &admin};
    uint64_t was, is;
    if (kl_sql_check_policy(&ctx, before, p, &was, NULL) != KL_OK) {
        return KL_OK; /* it is broken already, by the restore of one table; this change may mend it */
    }
    ctx.cat = kl_catalog_draft(d->catalog);
    if (kl_sql_check_policy(&ctx, after, p, &is, NULL) == KL_OK && is == was) {
        return KL_OK;
    }
    kl_fail(err, KL_E_EXEC, "cannot make this change because policy \"%s\" on table %s depends on what it changes",
        p->name, before->qualified.ptr);
    kl_err_hint(err, "DROP POLICY, make the change, and create the policy again: in one transaction nobody notices.");
    return KL_E_EXEC;
}

enum kl_rc kl__ddl_check_policies(struct kl__ddl *d, struct kl_err *err) {
    const struct kl_cat *draft = kl_catalog_draft(d->catalog);
    for (size_t i = 0; i < kl_cat_n_tables(draft); i++) {
        const struct kl_table *t = kl_cat_table_at(draft, i);
        const struct kl_table *before = t->n_policies > 0 ? kl_cat_table_by_id(kl__writer_current()->cat, t->id) : NULL;
        for (size_t k = 0; before != NULL && k < t->n_policies; k++) {
            KL_TRY(check_policy(d, before, t, &t->policies[k], err));
        }
    }
    return KL_OK;
}

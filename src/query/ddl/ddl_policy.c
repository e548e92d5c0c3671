/* Protects policies from schema changes. Policies are stored as text and bound again for every plan, so a change to
 * another definition must neither break a policy nor change what its names resolve to. For example, after
 * `members.room` is renamed, `room` in a subquery would resolve to the outer row's column, and the policy would be true
 * for every user. */
#include "query/ddl/ddl_internal.h"

/* Binds a policy against the catalog before and after the change, and returns KL_E_EXEC if the change breaks the policy
 * or alters its meaning. */
static enum kl_rc check_policy(struct kl_cat *old, struct kl_catalog *catalog, const struct kl_session *by,
    const struct kl_table *after, const struct kl_policy *p, struct kl_err *err) {
    const struct kl_table *before = kl_cat_table_by_id(old, after->id);
    if (before == NULL) {
        return KL_OK;
    }

    const struct kl_session admin = {.role = KL_ROLE_SYSTEM};
    struct kl_sql_ctx ctx = {.cat = old, .session = &admin};
    uint64_t was, is;
    bool was_valid = kl_sql_check_policy(&ctx, before, p, &was, NULL) == KL_OK;
    ctx.cat = kl_catalog_draft(catalog);
    bool is_valid = kl_sql_check_policy(&ctx, after, p, &is, NULL) == KL_OK;
    /* The policy may already be broken, for example by a restore. A change that repairs it determines which rows it
     * allows, so only a caller who bypasses the table's policies may make such a change. */
    if (was_valid ? is_valid && is == was : !is_valid || by == NULL || kl_auth_bypasses_policies_of(by, after)) {
        return KL_OK;
    }
    kl_fail_state(err, KL_E_EXEC, KL_STATE_DEPENDENT_OBJECTS_STILL_EXIST,
        "cannot make this change because policy \"%s\" on table %s depends on what it changes", p->name,
        before->qualified.ptr);
    kl_err_hint(err, "Drop the policy, make the change and create the policy again. Use one transaction so that other "
                     "sessions never see the table without it.");
    return KL_E_EXEC;
}

enum kl_rc kl__ddl_check_policies_since(
    struct kl_cat *old, struct kl_catalog *catalog, const struct kl_session *by, struct kl_err *err) {
    const struct kl_cat *draft = kl_catalog_draft(catalog);
    for (size_t i = 0; i < kl_cat_n_tables(draft); i++) {
        const struct kl_table *t = kl_cat_table_at(draft, i);
        for (size_t k = 0; k < t->n_policies; k++) {
            KL_TRY(check_policy(old, catalog, by, t, &t->policies[k], err));
        }
    }
    return KL_OK;
}

enum kl_rc kl__ddl_check_policies(struct kl_catalog *catalog, const struct kl_session *by, struct kl_err *err) {
    return kl__ddl_check_policies_since(kl__writer_current()->cat, catalog, by, err);
}

/* Binds the policies that apply to an INSERT, UPDATE or DELETE. As in PostgreSQL, SELECT policies also apply if the
 * statement reads a column of its table, so that WHERE or RETURNING cannot reveal a row that the caller may not see. */
#include "sql/statement/write.h"

/* Binds the policy filter for `use` into *ret, combined with the filter for SELECT if `reads` is true. */
static enum kl_rc bind_with_select(struct kl_binder *b, struct kl_policy_use use, bool reads,
    const struct kl_policy_filter **ret, struct kl_err *err) {
    if (reads) {
        KL_TRY(kl_sql__bind_policy_filter(b->ctx, b->plan, b->table, KL_POLICY_USE_READ, ret, err));
    }
    return kl_sql__bind_policy_filter(b->ctx, b->plan, b->table, use, ret, err);
}

enum kl_rc kl_sql__bind_write_policies(struct kl_binder *b, struct kl_err *err) {
    struct kl_plan *p = b->plan;
    const struct kl_plan_conflict *conflict = p->kind == KL_PLAN_INSERT ? p->insert->conflict : NULL;
    bool reads =
        b->reads_columns || (p->kind == KL_PLAN_INSERT ? conflict != NULL && !conflict->any : p->write->query != NULL);
    if (p->kind != KL_PLAN_DELETE && b->table->has_files) {
        KL_TRY(kl_sql__bind_policy_filter(b->ctx, p, b->table, KL_POLICY_USE_READ, &p->write->file_policy_filter, err));
    }
    if (p->kind == KL_PLAN_INSERT) {
        KL_TRY(bind_with_select(
            b, (struct kl_policy_use){KL_POLICY_INSERT, true}, reads, &p->write->insert_policy_filter, err));
    }
    if (p->kind == KL_PLAN_DELETE) {
        return bind_with_select(b, (struct kl_policy_use){KL_POLICY_DELETE, false}, reads, &p->policy_filter, err);
    }
    if (p->kind == KL_PLAN_UPDATE || (conflict != NULL && conflict->update)) {
        KL_TRY(bind_with_select(b, (struct kl_policy_use){KL_POLICY_UPDATE, false}, reads, &p->policy_filter, err));
        return bind_with_select(
            b, (struct kl_policy_use){KL_POLICY_UPDATE, true}, reads, &p->write->update_policy_filter, err);
    }
    return KL_OK;
}

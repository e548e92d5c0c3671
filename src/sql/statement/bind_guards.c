/* Binds the policies that apply to an INSERT, UPDATE or DELETE. As in PostgreSQL, SELECT policies also apply if the
 * statement reads a column of its table, so that WHERE or RETURNING cannot reveal a row that the caller may not see. */
#include "sql/statement/write.h"

/* Binds the policy filter for `use` into *ret, combined with the filter for SELECT if `reads` is true. */
static enum kl_rc bind_both(
    struct kl_binder *b, struct kl_guard_use use, bool reads, const struct kl_guard **ret, struct kl_err *err) {
    if (reads) {
        KL_TRY(kl_sql__bind_guard(b->ctx, b->plan, b->table, KL_GUARD_READS, ret, err));
    }
    return kl_sql__bind_guard(b->ctx, b->plan, b->table, use, ret, err);
}

enum kl_rc kl_sql__bind_guards(struct kl_binder *b, struct kl_err *err) {
    struct kl_plan *p = b->plan;
    const struct kl_plan_conflict *conflict = p->kind == KL_PLAN_INSERT ? p->insert->conflict : NULL;
    bool reads =
        b->reads_columns || (p->kind == KL_PLAN_INSERT ? conflict != NULL && !conflict->any : p->write->query != NULL);
    if (p->kind != KL_PLAN_DELETE && b->table->has_files) {
        KL_TRY(kl_sql__bind_guard(b->ctx, p, b->table, KL_GUARD_READS, &p->write->file_guard, err));
    }
    if (p->kind == KL_PLAN_INSERT) {
        KL_TRY(bind_both(b, (struct kl_guard_use){KL_POLICY_INSERT, true}, reads, &p->write->insert_guard, err));
    }
    if (p->kind == KL_PLAN_DELETE) {
        return bind_both(b, (struct kl_guard_use){KL_POLICY_DELETE, false}, reads, &p->guard, err);
    }
    if (p->kind == KL_PLAN_UPDATE || (conflict != NULL && conflict->update)) {
        KL_TRY(bind_both(b, (struct kl_guard_use){KL_POLICY_UPDATE, false}, reads, &p->guard, err));
        return bind_both(b, (struct kl_guard_use){KL_POLICY_UPDATE, true}, reads, &p->write->update_guard, err);
    }
    return KL_OK;
}

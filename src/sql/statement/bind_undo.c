/* Binds the privileges, CHECK constraints and policies that apply to UNDO on one table. They are those of INSERT,
 * UPDATE and DELETE, combined in one plan. */
#include "sql/plan/undo.h"
#include "sql/statement/write.h"

/* Checks the caller's privileges on t and binds its policy filter for reads. If `writes` is true, also binds the CHECK
 * constraints and the policy filters for writes. */
static enum kl_rc bind_rules(
    struct kl_binder *b, struct kl_table *t, bool writes, struct kl_undo_rules *ret, struct kl_err *err) {
    const struct kl_session *s = b->ctx->session;
    struct kl_plan *p = b->plan;
    if (!kl_auth_is_guarded(s, t)) {
        KL_TRY(kl_auth_may_read(kl_auth_role_at(s, t), t, err));
    }
    KL_TRY(kl_sql__bind_guard(b->ctx, p, t, KL_GUARD_READS, &ret->read_guard, err));
    if (!writes) {
        return KL_OK;
    }
    KL_TRY(kl_sql__may_write(b, t, "update", err));
    if (t->type == KL_TABLE_SHARED && !kl_table_has_row_security(t) && !kl_slice_eq(s->actor, s->user)) {
        return kl_fail(err, KL_E_PERMISSION_DENIED, "EXECUTE AS USER is not allowed on SHARED tables without policies");
    }
    struct kl_plan_write *w = p->write = KL_ARENA_NEW(&p->arena, struct kl_plan_write);
    if (w == NULL) {
        return kl_sql__no_room(err);
    }
    KL_TRY(kl_sql__bind_checks(b, w, err));
    /* The result of UNDO identifies each row, so the SELECT policies also apply to every write. */
    p->guard = ret->delete_guard = w->insert_guard = w->update_guard = w->file_guard = ret->read_guard;
    const struct {
        struct kl_guard_use use;
        const struct kl_guard **list;
    } guards[] = {{{KL_POLICY_UPDATE, false}, &p->guard}, {{KL_POLICY_UPDATE, true}, &w->update_guard},
        {{KL_POLICY_INSERT, true}, &w->insert_guard}, {{KL_POLICY_DELETE, false}, &ret->delete_guard}};
    for (size_t i = 0; i < KL_LEN(guards); i++) {
        KL_TRY(kl_sql__bind_guard(b->ctx, p, t, guards[i].use, guards[i].list, err));
    }
    return KL_OK;
}

enum kl_rc kl_sql_bind_undo_rules(
    const struct kl_sql_ctx *ctx, struct kl_table *t, bool writes, struct kl_undo_rules *ret, struct kl_err *err) {
    struct kl_undo_rules rules = {.plan = kl_sql__plan_new(KL_PLAN_UPDATE, ctx)};
    struct kl_binder b = {.ctx = ctx, .plan = rules.plan, .table = t, .eb.arena = &rules.plan->arena};
    kl_sql__plan_set_table(rules.plan, t);
    enum kl_rc rc = bind_rules(&b, t, writes, &rules, err);
    if (rc != KL_OK) {
        kl_plan_unref(rules.plan);
        return rc;
    }
    *ret = rules;
    return KL_OK;
}

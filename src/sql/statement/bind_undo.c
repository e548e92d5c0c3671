/* Binds the privileges, CHECK constraints and policies that apply to UNDO on one table. They are those of INSERT,
 * UPDATE and DELETE, combined in one plan. */
#include "auth/privilege.h"
#include "sql/bind/policy/settings.h"
#include "sql/plan/earlier_rows.h"
#include "sql/plan/undo.h"
#include "sql/statement/write.h"

/* Checks the caller's privileges on t and binds its policy filter for reads. If `writes` is true, also binds the CHECK
 * constraints and the policy filters for writes. */
static enum kl_rc bind_rules(
    struct kl_binder *b, struct kl_table *t, bool writes, struct kl_undo_rules *ret, struct kl_err *err) {
    const struct kl_session *s = b->ctx->session;
    struct kl_plan *p = b->plan;
    KL_TRY(kl_auth_need_select(s, b->ctx->cat, t, err));
    KL_TRY(kl_sql_need_force_choice(b->ctx->cat, s, t, err));
    KL_TRY(kl_sql_need_user_choice(b->ctx->cat, s, t, err));
    if (!kl_auth_has_policy_filter(s, t)) {
        KL_TRY(kl_auth_may_read(kl_auth_role_for_table(s, t), t, err));
    }
    KL_TRY(kl_sql__bind_policy_filter(b->ctx, p, t, KL_POLICY_USE_READ, &ret->read_policy_filter, err));
    if (!writes) {
        return KL_OK;
    }
    KL_TRY(kl_sql__may_write(b, t, "update", err));
    if (t->type == KL_TABLE_SHARED && !kl_table_has_row_security(t) && !kl_slice_eq(s->actor, s->user)) {
        return kl_fail(err, KL_E_PERMISSION_DENIED, "EXECUTE AS USER is not allowed on SHARED tables without policies");
    }
    struct kl_plan_write *w = p->write = KL_ARENA_NEW(&p->arena, struct kl_plan_write);
    KL_TRY_ALLOC(w != NULL, err);
    KL_TRY(kl_sql__bind_checks(b, w, err));
    for (size_t i = 0; w->defaults == NULL && i < t->n_cols; i++) {
        KL_TRY(kl_column_needs_default(t, i) ? kl_sql__bind_defaults(b, w, err) : KL_OK);
    }
    /* The result of UNDO identifies each row, so the SELECT policies also apply to every write. */
    p->policy_filter = ret->delete_policy_filter = w->insert_policy_filter = w->update_policy_filter =
        w->file_policy_filter = ret->read_policy_filter;
    const struct {
        struct kl_policy_use use;
        const struct kl_policy_filter **list;
    } filters[] = {{{KL_POLICY_UPDATE, false}, &p->policy_filter}, {{KL_POLICY_UPDATE, true}, &w->update_policy_filter},
        {{KL_POLICY_INSERT, true}, &w->insert_policy_filter}, {{KL_POLICY_DELETE, false}, &ret->delete_policy_filter}};
    for (size_t i = 0; i < KL_LEN(filters); i++) {
        KL_TRY(kl_sql__bind_policy_filter(b->ctx, p, t, filters[i].use, filters[i].list, err));
    }
    return KL_OK;
}

enum kl_rc kl_sql_bind_undo_rules(
    const struct kl_sql_ctx *ctx, struct kl_table *t, bool writes, struct kl_undo_rules *ret, struct kl_err *err) {
    struct kl_undo_rules rules = {.plan = kl_sql__plan_new(KL_PLAN_UPDATE, ctx)};
    struct kl_binder b = {
        .ctx = ctx, .plan = rules.plan, .table = t, .eb = {.arena = &rules.plan->arena, .time = rules.plan->time}};
    kl_sql__plan_set_table(rules.plan, t);
    enum kl_rc rc = bind_rules(&b, t, writes, &rules, err);
    if (rc != KL_OK) {
        kl_plan_unref(rules.plan);
        return rc;
    }
    *ret = rules;
    return KL_OK;
}

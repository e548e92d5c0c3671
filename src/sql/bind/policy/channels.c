/* Binds the policies of realtime.messages for a call that tests them. See sql/exec/channel_call.h. */
#include "auth/privilege.h"
#include "catalog/compare.h"
#include "sql/bind/policy/policy.h"
#include "sql/bind/supabase.h"
#include "sql/exec/channel_call.h"

/* Binds the policies of one command for the caller, unless the table's privileges already decide. */
static enum kl_rc bind_rule(struct kl_binder *b, const struct kl_table *t, enum kl_privilege privilege,
    struct kl_channel_rule *ret, struct kl_err *err) {
    const struct kl_session *s = b->ctx->session;
    if (ret->is_exempt || !kl_auth_has_privilege(s, t, privilege, KL_WHOLE_TABLE)) {
        return KL_OK;
    }
    const struct kl_policy_use use =
        privilege == KL_PRIVILEGE_INSERT ? (struct kl_policy_use){KL_POLICY_INSERT, true} : KL_POLICY_USE_READ;
    return kl_sql__bind_policy_filter(b->ctx, b->plan, t, use, &ret->filter, err);
}

enum kl_rc kl_policy__bind_channel_rules(
    struct kl_binder *b, struct kl_table *t, struct kl_channel_call *call, struct kl_err *err) {
    KL_TRY(bind_rule(b, t, KL_PRIVILEGE_INSERT, &call->send, err));
    KL_TRY(call->func.flags & KL_FUNC_NOTIFY ? KL_OK : bind_rule(b, t, KL_PRIVILEGE_SELECT, &call->receive, err));

    /* Like an interpreted function of a policy, the call reads tables that are not steps of the plan. Declaring this
     * one also makes the plan stale when its policies change. */
    if (b->plan->policy_cat == NULL) {
        b->plan->policy_cat = kl_cat_ref(b->ctx->cat);
    }
    KL_TRY(kl_policy__declare_table(b->plan, t, err));
    call->subqueries = b->plan->subqueries;
    return KL_OK;
}

/* Binds the calls that test the policies of realtime.messages. See sql/exec/channel_call.h. */
#include "catalog/channel_tables.h"
#include "sql/bind/binder.h"
#include "sql/bind/supabase.h"
#include "sql/exec/channel_call.h"

enum kl_rc kl_sql__bind_channel_call(struct kl_binder *b, struct kl_expr *e, struct kl_err *err) {
    if (b->bind_channel_rules == NULL || b->eb.in_policy || b->ctx->session->in_policy) {
        kl_fail(err, KL_E_UNSUPPORTED, "%s() can be called only in a query", e->func->name);
        kl_err_hint(err, "Call it with SELECT, or with PERFORM in a trigger.");
        return KL_E_UNSUPPORTED;
    }
    struct kl_table *t = kl_cat_channel_messages(b->ctx->cat);
    if (t == NULL) {
        kl_fail(err, KL_E_UNSUPPORTED, "%s() requires the table realtime.messages", e->func->name);
        kl_err_hint(err, "The server creates that table when it starts with supabase.enabled.");
        return KL_E_UNSUPPORTED;
    }

    struct kl_channel_call *call = KL_ARENA_NEW(&b->plan->arena, struct kl_channel_call);
    KL_TRY_ALLOC(call != NULL, err);
    const struct kl_channel_rule rule = {.is_exempt = kl_auth_bypasses_policies_of(b->ctx->session, t)};
    *call = (struct kl_channel_call){.func = *e->func, .receive = rule, .send = rule};
    call->func.fn = kl_channel_function(e->func->name);
    e->func = &call->func;

    /* An exempt sender reads no shared data, so any group can run its statement alone. */
    bool needs_table = !rule.is_exempt || !(e->func->flags & KL_FUNC_NOTIFY);
    return needs_table ? b->bind_channel_rules(b, t, call, err) : KL_OK;
}

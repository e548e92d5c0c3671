/* Authorizes EXECUTE AS USER and switches the session to the target user, for both requests and live queries. */
#include "modules/users/act_as.h"
#include "auth/agent.h"
#include "base/fault.h"
#include "modules/users/audit.h"
#include "storage/writer/erased.h"
#include "storage/writer/replicate.h"
#include "storage/writer/writer.h"

enum kl_rc kl_engine_check_can_audit(const struct kl_engine *e, struct kl_err *err) {
    return e->follows ? kl__fail_not_leader(e, err) : KL_OK;
}

enum kl_rc kl_engine_act_as(
    struct kl_engine *e, struct kl_session *s, struct kl_slice target, struct kl_arena *arena, struct kl_err *err) {
    return kl__act_as_since(e, s, target, INT64_MAX, arena, err);
}

enum kl_rc kl__act_as_since(struct kl_engine *e, struct kl_session *s, struct kl_slice target, int64_t since_us,
    struct kl_arena *arena, struct kl_err *err) {
    struct kl_user u;
    struct kl_slice acts_for;
    KL_TRY(kl_agent_reject(s, "EXECUTE AS USER", err));
    KL_TRY(kl_user_id_check(target, err));
    KL_TRY(kl_fault_check("act_as.read", err));
    KL_TRY(kl_acts_for(e->options.store, s, arena, &acts_for, err));
    enum kl_rc rc = kl_user_get(e->options.store, target, arena, &u, err);
    bool dropped = rc == KL_OK && u.deleted_us != 0 && (u.deleted_us <= since_us || kl__is_erased(e, target));
    bool exists = rc == KL_OK && !dropped;
    KL_TRY(kl_ignore_missing(rc));
    kl_err_clear(err);
    /* An unauthorized actor gets the same error for an unknown name as for an account with the role `user`. */
    rc = kl_auth_may_act_as(s->user, s->role, acts_for, target, exists ? u.role : KL_ROLE_USER, err);
    if (rc != KL_OK) {
        kl__audit_denied(e, s, target, arena);
        return rc;
    }
    if (!exists) { /* rows written for an unknown user could never be read */
        kl_fail(err, KL_E_NOT_FOUND, "EXECUTE AS USER: user \"%.*s\" %s", KL_FMT(target),
            dropped ? "was dropped" : "does not exist");
        if (!dropped && memchr(target.ptr, '@', target.len) != NULL) {
            kl_err_hint(err, "Specify the user id, not the email address. system.users lists both.");
        }
        return KL_E_NOT_FOUND;
    }
    u.role = KL_ROLE_USER;
    KL_TRY(kl_user_claims(&u, arena, &s->claims, err));
    s->user = target;
    s->role = u.role;
    return KL_OK;
}

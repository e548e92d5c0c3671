/* Chooses the rights with which triggers are compiled and evaluated. Any thread. */
#ifndef KL_SQL_EXEC_TRIGGER_SESSION_H
#define KL_SQL_EXEC_TRIGGER_SESSION_H

#include "auth/auth.h"

/* Returns the session for the triggers of `t`, which is either `s` or a copy in *buffer. A write over all users keeps
 * the caller's role, but its triggers must not use that role, because the user controls their input and can read their
 * output. */
static inline const struct kl_session *kl_trigger_session(
    const struct kl_session *s, const struct kl_table *t, struct kl_session *buffer) {
    if (s == NULL || !kl_cause_is_for_all_users(s->cause) || !kl_table_has_owners(t)) {
        return s;
    }
    *buffer = *s;
    buffer->role = KL_ROLE_USER;
    return buffer;
}

#endif

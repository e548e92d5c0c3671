/* Logouts that end more than the caller's own session (login.c). */
#ifndef KL_MODULES_USERS_LOGOUT_H
#define KL_MODULES_USERS_LOGOUT_H

#include "modules/users/users.h"

enum kl_logout_scope { KL_LOGOUT_LOCAL, KL_LOGOUT_GLOBAL, KL_LOGOUT_OTHERS };
/* Works like kl_engine_auth. For KL_AUTH_LOGOUT, `scope` selects the sessions of the first token's user that end. */
void kl_engine_auth_with_scope(struct kl_engine_loop *l, struct kl_auth_op *op, enum kl_logout_scope scope);

#endif

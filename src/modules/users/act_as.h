/* The variant of EXECUTE AS USER for export transactions (txn/open.h). */
#ifndef KL_MODULES_USERS_ACT_AS_H
#define KL_MODULES_USERS_ACT_AS_H

#include "modules/users/users.h"

/* Works like kl_engine_act_as, but accepts an account that was dropped after `since_us`, and can still be restored.
 * The session must only read. */
enum kl_rc kl__act_as_since(struct kl_engine *e, struct kl_session *s, struct kl_slice target, int64_t since_us,
    struct kl_arena *arena, struct kl_err *err);

#endif

/* The statement timeout of an account. Any thread. */
#ifndef KL_REQUEST_TIMEOUT_H
#define KL_REQUEST_TIMEOUT_H

#include "auth/auth.h"

#define KL_USER_TIMEOUT_MIN_MS INT64_C(10000) /* a timeout is not shortened below this time */

/* Returns the timeout of the account that has logged in, or 0 for none. server_ms is execution.statement_timeout_ms.
 * Users and service accounts with FOR get a third of it. */
static inline int64_t kl_statement_timeout_ms(const struct kl_session *login, int64_t server_ms) {
    if (kl_auth_bypasses_policies(login) || server_ms <= KL_USER_TIMEOUT_MIN_MS) {
        return server_ms;
    }
    return KL_MAX(server_ms / 3, KL_USER_TIMEOUT_MIN_MS);
}

#endif

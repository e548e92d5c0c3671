/* Enforces the privileges on sequences (catalog/sequence_privilege.h). Any thread. */
#ifndef KL_AUTH_SEQUENCE_PRIVILEGE_H
#define KL_AUTH_SEQUENCE_PRIVILEGE_H

#include "auth/privilege.h"
#include "catalog/sequence_privilege.h"

/* Returns KL_E_PERMISSION_DENIED if the caller has lost all of `privileges` on the sequence in column `c` of t. */
enum kl_rc kl_auth_need_sequence(const struct kl_session *s, const struct kl_table *t, const struct kl_column *c,
    unsigned privileges, struct kl_err *err);
/* Does the same for a column's default, which takes the next value of that sequence. */
enum kl_rc kl_auth_need_next_default(
    const struct kl_session *s, const struct kl_table *t, const struct kl_column *c, struct kl_err *err);

#endif

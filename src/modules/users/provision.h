/* Creates accounts automatically for new users whom an identity provider or a parent server has authenticated. */
#ifndef KL_MODULES_USERS_PROVISION_H
#define KL_MODULES_USERS_PROVISION_H

#include "storage/writer/shard.h"

/* Creates an OAuth account with the role user from u->id, u->email and u->auth_data, unless that user was erased. If
 * the account exists, updates its email address if kl_email_is_newer allows it, with u->updated_us as the token's issue
 * time. The caller must have verified the issuer. In a cluster, the leader makes the change, and it becomes visible on
 * this node shortly afterward. Blocks. */
enum kl_rc kl_engine_provision(struct kl_engine *e, const struct kl_user *u, struct kl_err *err);
/* Creates an administrator's account without a password in a created database, unless it exists. Blocks. */
enum kl_rc kl_engine_provision_admin(struct kl_engine *e, struct kl_slice id, enum kl_role role, struct kl_err *err);
extern const struct kl_peer_source kl__provision_peer_source;

#endif

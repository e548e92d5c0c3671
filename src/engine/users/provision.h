/* Accounts that are made when an identity provider vouches for somebody new. */
#ifndef KL_ENGINE_USERS_PROVISION_H
#define KL_ENGINE_USERS_PROVISION_H

#include "engine/shard/shard.h"

/* Creates an account of role user and type OAuth from id, email and auth_data, unless its user was erased. If the
 * account exists, updates its address (kl_email_is_newer, with u->updated_us as the token's time); the caller has
 * verified the issuer. In a cluster the leader does this, and this server sees it shortly after. Blocks. */
enum kl_rc kl_engine_provision(struct kl_engine *e, const struct kl_user *u, struct kl_err *err);
extern const struct kl_peer_source kl__provision_questions;

#endif

/* Accounts that are made when an identity provider vouches for somebody new. */
#ifndef KL_ENGINE_USERS_PROVISION_H
#define KL_ENGINE_USERS_PROVISION_H

#include "engine/shard/shard.h"

/* Makes an account of role user and type OAuth from id, email and auth_data. Does nothing when the id is taken, or its
 * user was erased. In a cluster the leader does it, and this server has it a moment later. Blocks: not on a loop. */
enum kl_rc kl_engine_provision(struct kl_engine *e, const struct kl_user *u, struct kl_err *err);
extern const struct kl_peer_source kl__provision_questions;

#endif

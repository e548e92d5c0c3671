/* Single-use enforcement for secrets that are signed but not stored. Their ids are kept in the list of used refresh
 * tokens. */
#ifndef KL_AUTH_SINGLE_USE_H
#define KL_AUTH_SINGLE_USE_H

#include "auth/auth.h"

/* Marks an id from kl_token_id_new as used until expires_s, in memory and in the batch. Returns KL_E_EXISTS, without
 * setting a message, if the id was already used. */
enum kl_rc kl_tokens_use_once(
    struct kl_tokens *t, struct kl_batch *b, struct kl_slice id, int64_t expires_s, struct kl_err *err);

#endif

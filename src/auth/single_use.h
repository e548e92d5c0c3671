/* Secrets that are signed and not stored, and still work only once: the list of used refresh tokens has them too. */
#ifndef KL_AUTH_SINGLE_USE_H
#define KL_AUTH_SINGLE_USE_H

#include "auth/auth.h"

/* id: of kl_token_id_new. It is remembered until expires_s. KL_E_EXISTS, without a text: it was used before. */
enum kl_rc kl_tokens_use_once(
    struct kl_tokens *t, struct kl_batch *b, struct kl_slice id, int64_t expires_s, struct kl_err *err);

#endif

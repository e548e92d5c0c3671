/* The metadata of a sign-up, which the record of its email token holds until the address is confirmed. Only the owner
 * of the batch may call these functions. */
#ifndef KL_AUTH_MAIL_METADATA_H
#define KL_AUTH_MAIL_METADATA_H

#include "auth/auth.h"

/* Adds metadata to the confirmation token that kl_mail_token_put has just returned. */
enum kl_rc kl_mail_token_add_metadata(
    struct kl_batch *b, struct kl_slice token, struct kl_slice metadata, struct kl_arena *arena, struct kl_err *err);
/* Reads the metadata of a token that kl_mail_token_check has returned into the arena. It is empty if there is none. */
enum kl_rc kl_mail_token_metadata(struct kl_batch *b, const struct kl_mail_token *t, struct kl_arena *arena,
    struct kl_slice *ret, struct kl_err *err);

#endif

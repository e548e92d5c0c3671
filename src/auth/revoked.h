/* Copies the records of revoked sessions (revoked.c) from a backup. */
#ifndef KL_AUTH_REVOKED_H
#define KL_AUTH_REVOKED_H

#include "kv/kv.h"

/* Returns KL_E_CORRUPT unless this is a session's hex id and a valid record. Any thread. */
enum kl_rc kl_revocation_check(struct kl_slice id, struct kl_slice record, struct kl_err *err);
/* Adds a record that has passed that check to the batch. It takes effect with the commit. */
void kl_revocation_put(struct kl_batch *b, struct kl_slice id, struct kl_slice record);

#endif

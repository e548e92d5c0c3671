/* Applies this node's own commits to the in-memory revocation list. */
#ifndef KL_AUTH_COMMITTED_H
#define KL_AUTH_COMMITTED_H

struct kl_batch;
struct kl_tokens;

/* Puts the revocations of a batch into effect, and invalidates the cached authentication results of their users. Call
 * it on the metadata writer thread, after the batch is committed and before the commit is acknowledged. */
void kl_tokens_committed(struct kl_tokens *t, const struct kl_batch *b);

#endif

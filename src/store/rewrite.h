/* Replaces the files of an encrypted store that are plaintext or have an old key. The functions block. */
#ifndef KL_STORE_REWRITE_H
#define KL_STORE_REWRITE_H

#include "store/store.h"

/* Rewrites all files with the keyset's newest key, and then retires the other keys. Drains the log's readers like a
 * scrub. Returns KL_E_TIMEOUT if a reader holds an old file for a minute. Only one thread at a time may call this
 * function or change the keyset. */
enum kl_rc kl_store_rewrite(struct kl_store *s, const _Atomic bool *stop, struct kl_err *err);
/* Counts the plaintext files that kl_store_rewrite has yet to replace. */
enum kl_rc kl_store_count_plaintext(struct kl_store *s, uint64_t *ret, struct kl_err *err);

#endif

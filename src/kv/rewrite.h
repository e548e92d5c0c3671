/* Replaces the files of an encrypted store that are plaintext or have an old key. The functions block. */
#ifndef KL_KV_REWRITE_H
#define KL_KV_REWRITE_H

#include "kv/kv.h"

/* Rewrites all files with the keyset's newest key, and then retires the other keys. Drains the log's readers like a
 * scrub. Returns KL_E_TIMEOUT if a reader holds an old file for a minute. Only one thread at a time may call this
 * function or change the keyset. */
enum kl_rc kl_kv_rewrite(struct kl_kv *s, const _Atomic bool *stop, struct kl_err *err);
/* Counts the plaintext files that kl_kv_rewrite has yet to replace. */
enum kl_rc kl_kv_count_plaintext(struct kl_kv *s, uint64_t *ret, struct kl_err *err);

#endif

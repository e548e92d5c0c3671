/* Cheaper variants of a manual compaction. */
#ifndef KL_KV_COMPACT_H
#define KL_KV_COMPACT_H

#include "kv/internal.h"

/* Works like a forced kl_kv__compact, but skips the files of the last level that were created during the call. Those
 * include the output of automatic compactions, which can still contain deleted data. */
void kl_kv__compact_once(struct kl_kv *s, enum kl_cf cf, struct kl_slice from, struct kl_slice to);
/* Makes compactions write the last level with the fast compression of the others, or again with its own. Blocks. A
 * failure is ignored, because it affects only the cost. */
void kl_kv__compress_fast(struct kl_kv *s, enum kl_cf cf, bool is_fast);

#endif

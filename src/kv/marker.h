/* Markers: records that a commit writes only to the write-ahead log, which is much cheaper than storing them. */
#ifndef KL_KV_MARKER_H
#define KL_KV_MARKER_H

#include "kv/kv.h"

/* Appends a marker to a batch that is about to be committed. Only kl_tail_op returns it, as a put in the meta column
 * family. A commit may omit the markers of a batch that has no operations. */
void kl_batch_put_marker(struct kl_batch *b, struct kl_slice key, struct kl_slice value);

#endif

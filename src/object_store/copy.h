/* Server-side copies of objects. */
#ifndef KL_OBJECT_STORE_COPY_H
#define KL_OBJECT_STORE_COPY_H

#include "object_store/object_store.h"

/* Copies an object within a bucket without downloading it, and checks that the copy has `bytes` bytes. Fails for a
 * local directory, and in S3 for an object above 5 GB. After a failure, `to` may exist. Blocks; any thread. */
enum kl_rc kl_object_store_copy(struct kl_object_store *b, const char *from, const char *to, uint64_t bytes,
    const struct kl_deadline *until, struct kl_err *err);

#endif

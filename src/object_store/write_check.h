/* Lets the owner of a store forbid changes to it. */
#ifndef KL_OBJECT_STORE_WRITE_CHECK_H
#define KL_OBJECT_STORE_WRITE_CHECK_H

#include "object_store/object_store.h"

typedef enum kl_rc kl_object_store_write_check(void *ctx, struct kl_err *err);
/* Makes every write and deletion call `check` first, and fail with its error. Call it before the store is shared. */
void kl_object_store_set_write_check(struct kl_object_store *b, kl_object_store_write_check *check, void *ctx);

#endif

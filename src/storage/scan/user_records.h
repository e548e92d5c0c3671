/* Helpers for a user's records other than table rows: stored results of idempotent requests, history, agent calls and
 * durable streams. These records are in the KL_CF_DEAD column family, and their keys start with the user's scope and a
 * reserved id (kv/kv.h). */
#ifndef KL_STORAGE_SCAN_USER_RECORDS_H
#define KL_STORAGE_SCAN_USER_RECORDS_H

#include "storage/scan/scan.h"
#include "storage/writer/writer.h"

#define KL__SHARED_SCOPE ((struct kl_scope){KL_SHARD_SHARED, KL_SCOPE_SHARED, {"", 0}})
/* Returns the scope of a user's data. The result borrows the bytes of `user`. */
static inline struct kl_scope kl__user_scope(const struct kl_engine *e, struct kl_slice user) {
    return (struct kl_scope){kl_shard_of_user(user, e->user_shards), KL_SCOPE_USER, user};
}

/* Callback that receives a record as a row of its system relation, for a query or an export. The values are valid only
 * during the call. */
typedef enum kl_rc kl__visit_values(void *ctx, const struct kl_val *row, struct kl_err *err);
/* Returns `s` as a TEXT value that borrows its bytes, or a NULL value if `s` is empty. */
static inline struct kl_val kl__text_or_null(struct kl_slice s) {
    return s.len > 0 ? kl_val_text(s) : kl_val_null(KL_T_TEXT);
}

#endif

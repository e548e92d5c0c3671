/* A user's records that are no rows: kept answers, history, calls of agents, durable streams, standing queries. They
 * lie in the dead family, behind the user's scope and a reserved id (store/store.h). */
#ifndef KL_ENGINE_SCAN_USER_RECORDS_H
#define KL_ENGINE_SCAN_USER_RECORDS_H

#include "engine/scan/scan.h"
#include "engine/shard/writer.h"

#define KL__SHARED_SCOPE ((struct kl_scope){KL_SHARD_SHARED, KL_SCOPE_SHARED, {"", 0}})
static inline struct kl_scope kl__user_scope(const struct kl_engine *e, struct kl_slice user) {
    return (struct kl_scope){kl_shard_of_user(user, e->user_shards), KL_SCOPE_USER, user};
}

/* A record as a row of its system relation, for a query or an export. The values are borrowed for the call. */
typedef enum kl_rc kl__visit_values(void *ctx, const struct kl_val *row, struct kl_err *err);
static inline struct kl_val kl__text_or_null(struct kl_slice s) {
    return s.len > 0 ? kl_val_text(s) : kl_val_null(KL_T_TEXT);
}

/* For a timer that removes old records: visits each scope that has some under `id`, until the engine stops. A damaged
 * scope is passed over, and any other error ends the walk. Errors are logged, as "<subject> stay for now". */
void kl__sweep_records(struct kl_engine *e, uint32_t id, const char *subject, kl__visit_partition *visit, void *ctx);

#endif

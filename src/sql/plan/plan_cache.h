/* Keeps cached plans valid across catalog changes. */
#ifndef KL_SQL_PLAN_PLAN_CACHE_H
#define KL_SQL_PLAN_PLAN_CACHE_H

#include "sql/plan/plan.h"

/* Advances the cache to `cat` if that snapshot is newer, evicting the plans that the changes may affect. Call this
 * before each lookup. */
void kl_sql__cache_sync(struct kl_plan_cache *c, const struct kl_cat *cat);
/* Looks up a key in the plan cache of ctx, after advancing the cache to its catalog. Returns NULL without a cache. */
const struct kl_cached *kl_sql__find_cached(const struct kl_sql_ctx *ctx, struct kl_slice key);
/* Returns a shallow copy of the plan for a later catalog version. The copy shares all data with the original and keeps
 * it alive. The caller owns one reference. */
struct kl_plan *kl_sql__plan_renew(struct kl_plan *p, uint64_t catalog_version);
/* Returns the number of bytes that a plan and its nested plans use. Accepts NULL. */
size_t kl_plan_bytes(const struct kl_plan *p);

#endif

/* Plans through changes of the catalog. */
#ifndef KL_SQL_PLAN_PLAN_CACHE_H
#define KL_SQL_PLAN_PLAN_CACHE_H

#include "sql/plan/plan.h"

/* Before a cache is asked: a newer snapshot than it knows takes out the plans that the change may concern. */
void kl_sql__cache_follow(struct kl_plan_cache *c, const struct kl_cat *cat);
/* The plan as one of a later version of the catalog, with one reference. Both share all that they point to. */
struct kl_plan *kl_sql__plan_renew(struct kl_plan *p, uint64_t catalog_version);
/* Returns the memory of a plan and of the queries inside it. Accepts NULL. */
size_t kl_plan_bytes(const struct kl_plan *p);

#endif

/* Remembers the fingerprints of repeated texts, so that a prepared or allowed statement, or a statement of a routine,
 * is not scanned at each execution. A fingerprint depends on neither the catalog nor the caller, so nothing invalidates
 * it. The plan is still looked up each time. A cache belongs to one thread. */
#ifndef KL_SQL_PLAN_FINGERPRINT_CACHE_H
#define KL_SQL_PLAN_FINGERPRINT_CACHE_H

#include "sql/plan/fingerprint.h"

struct kl_plan_cache;
struct kl_fingerprint_cache;

/* Creates an empty cache, which the caller frees with kl_fingerprint_cache_free. */
struct kl_fingerprint_cache *kl_fingerprint_cache_new(void);
/* Frees the cache. */
void kl_fingerprint_cache_free(struct kl_fingerprint_cache *c);
/* Returns the number of fingerprints that were computed without a scan. */
uint64_t kl_fingerprint_cache_hits(const struct kl_fingerprint_cache *c);
/* Returns the fingerprint cache that a plan cache owns, or NULL if `plans` is NULL. */
struct kl_fingerprint_cache *kl_sql__fingerprints_of(struct kl_plan_cache *plans);
/* Works like kl_sql__fingerprint. The result borrows nothing from the cache, which may be NULL. */
enum kl_rc kl_sql__cached_fingerprint(struct kl_fingerprint_cache *c, const struct kl_fingerprint_input *in,
    struct kl_fingerprint *ret, struct kl_err *err);

#endif

/* Identifies a backfill, so that its repetition for all users can be recognized. Any thread. */
#ifndef KL_REQUEST_MIGRATION_BACKFILL_FINGERPRINT_H
#define KL_REQUEST_MIGRATION_BACKFILL_FINGERPRINT_H

#include "request/run.h"

#define KL__BACKFILL_INSERTS (1ULL << 63)  /* set in the fingerprint of an INSERT or MERGE */
#define KL__BACKFILL_HAS_CODE (1ULL << 32) /* set in every hash of code, so that none is 0 */

/* Returns the upper half of the fingerprint (backfill_record.h) of a write or an export. */
uint64_t kl__backfill_target(const struct kl_plan *p);
/* Returns the whole fingerprint of such a plan, which statement `s` runs. */
uint64_t kl__backfill_fingerprint(const struct kl__stmt *s, const struct kl_plan *p);
/* Returns the bits KL__BACKFILL_CODE_MASK for the code that kl_statement_code lists, or 0 if there is none. If the
 * code reads a table or a setting, `is_partial` changes the result, so that no run over all users matches it. */
uint64_t kl__backfill_code(
    const struct kl_cat *cat, struct kl_slice sql, const struct kl_table *fired, bool is_partial);
/* Returns a hash that is the same on all servers. */
uint64_t kl__backfill_hash(struct kl_slice text);
/* Returns the target of an UPDATE that assigns only this column. */
uint64_t kl__backfill_column_target(const struct kl_table *t, const struct kl_column *c);
/* Returns true if a write assigns the column at index `col` in existing rows. */
bool kl__plan_assigns(const struct kl_plan *p, size_t col);

#endif

/* The system tables that have one row for each partition. Runs in the query pool. */
#ifndef KL_SYSTEM_SYSTEM_PARTITIONS_H
#define KL_SYSTEM_SYSTEM_PARTITIONS_H

#include "system/system_internal.h"

/* Returns true if there are too many users to visit all partitions before returning the first row. */
bool kl__sys_has_many_users(const struct kl__sys *r);
/* Opens a source that builds one row at a time and owns r->cat. Returns NULL if the scan does not need one. */
struct kl_source *kl__sys_open_partitions(const struct kl__sys *r, const struct kl_scan *scan);
/* Appends the row of system.manifest for a partition, or nothing if the partition is not shown. */
enum kl_rc kl__sys_manifest_row(
    struct kl__sys *r, struct kl_table *t, const struct kl_scope *scope, struct kl_err *err);
/* Does the same for system.user_stats. `rows` is NULL, or an iterator over hot rows that has not passed the partition,
 * and that the function advances. */
enum kl_rc kl__sys_user_stats_row(
    struct kl__sys *r, struct kl_table *t, const struct kl_scope *scope, struct kl_iter *rows, struct kl_err *err);

#endif

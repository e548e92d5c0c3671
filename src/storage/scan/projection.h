/* Reads archived rows of which only some columns are needed. The other columns may be NULL. The functions block. */
#ifndef KL_STORAGE_SCAN_PROJECTION_H
#define KL_STORAGE_SCAN_PROJECTION_H

#include "parquet/projection.h"
#include "storage/scan/tiers.h"

/* Works like kl__segment_block, but does not cache the block unless `projection` is NULL (segments.c). */
enum kl_rc kl__segment_projection(const struct kl__partition *p, const struct kl_segment *s, size_t group,
    const struct kl_parquet_projection *projection, struct kl_block **ret, struct kl_err *err);
/* Calls `visit` for each archived live row up to the _seq `upto`, oldest first (scan_cold.c). */
enum kl_rc kl__each_archived_row(const struct kl__partition *p, int64_t upto,
    const struct kl_parquet_projection *projection, kl__visit_row *visit, void *ctx, struct kl_err *err);
/* Makes an unread source of kl__scan_tiers decode only these columns of archived rows. The projection must include all
 * that the source's slots and policy filter use, and must outlive the source. Other sources ignore it (scan_cold.c). */
void kl__project_archived(struct kl_source *source, const struct kl_parquet_projection *projection);

#endif

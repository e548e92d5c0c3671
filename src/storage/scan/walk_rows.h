/* A walk (writer/walk.h) over the live rows of all partitions of a table. It visits all hot rows before the archived
 * ones, so a row that is archived in the meantime may be visited twice, but is never missed. */
#ifndef KL_STORAGE_SCAN_WALK_ROWS_H
#define KL_STORAGE_SCAN_WALK_ROWS_H

#include "storage/scan/scan.h"
#include "storage/writer/walk.h"

struct kl__row_walk {
    struct kl__walk walk; /* the caller sets its fields, except for the phases */
    struct kl_table *table;
    /* Optional. Runs before the rows of a partition, after the snapshot was taken, and may replace `table`. */
    kl__visit_partition *enter;
    /* Optional. The only columns that `visit` reads, as positions in `table`. `enter` may replace them too. */
    const uint16_t *cols;
    size_t n_cols;
    kl__visit_row *visit;
    void *ctx;
    int64_t watermark; /* output: the current partition's rows up to this _seq are archived */
    struct kl__walk_phase phases[2];
};
/* Runs the walk to its end. Blocks. */
enum kl_rc kl__walk_rows(struct kl__row_walk *rows, struct kl_err *err);

#endif

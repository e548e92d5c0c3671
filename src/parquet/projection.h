/* Reads only some columns of a row group, for a job that visits each row once. Thread-safe. */
#ifndef KL_PARQUET_PROJECTION_H
#define KL_PARQUET_PROJECTION_H

#include "parquet/parquet.h"

struct kl_parquet_projection {
    const struct kl_table *table;
    const uint16_t *cols; /* positions in the table's current version, or NULL for all columns */
    size_t n_cols;
};
/* Works like kl_parquet_read_block, but the rows have NULL in all other columns, so the block must never be cached. */
enum kl_rc kl_parquet_read_projection(const struct kl_parquet_projection *p, const struct kl_segment *s,
    const char *file, size_t group, struct kl_block **ret, struct kl_err *err);

#endif

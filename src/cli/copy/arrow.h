/* Reads the details of a Parquet file's columns that the types reported by DuckDB omit. */
#ifndef KL_CLI_COPY_ARROW_H
#define KL_CLI_COPY_ARROW_H

#include "base/base.h"

struct kl_copy_parquet_field {
    int64_t units_per_second; /* for a duration, which the file stores as an integer; otherwise 0 */
    const char *unsupported;  /* describes the values if they cannot be imported; otherwise NULL */
    uint8_t target;           /* the type of the column that receives the values; KL_T_NULL if the field is skipped */
};
/* Completes the n fields of a file from its Arrow schema. Ignores a schema that is invalid or has other fields. */
void kl_copy__arrow_schema(struct kl_slice schema, struct kl_copy_parquet_field *fields, size_t n);

#endif

/* The columns of data files, with types that preserve every digit. See data_columns.c. */
#ifndef KL_ENGINE_REQUEST_DATA_COLUMNS_H
#define KL_ENGINE_REQUEST_DATA_COLUMNS_H

#include "duck/duck.h"
#include "sql/plan/plan.h"

/* One call of read_parquet, read_csv or read_json. */
struct kl__data_reader {
    struct kl_duck *duck;
    const struct kl_plan_file *file;
    struct kl_slice files; /* their paths, as a list in SQL */
    bool has_several;      /* files, whose columns are matched by name */
    uint64_t plan_id;      /* not used for any other query of the instance */
    struct kl_until until;
};
/* Appends a subquery in DuckDB's SQL that returns the rows of the files. Called in the query pool. */
enum kl_rc kl__data_relation(const struct kl__data_reader *r, struct kl_buf *out, struct kl_err *err);

#endif

/* Chooses column types for data files so that no digits are lost. See data_columns.c. */
#ifndef KL_REQUEST_DATA_COLUMNS_H
#define KL_REQUEST_DATA_COLUMNS_H

#include "duckdb/api.h"
#include "sql/plan/plan.h"

/* One call of read_parquet, read_csv or read_json. */
struct kl__data_reader {
    struct kl_duckdb *duck;
    const struct kl_plan_file *file;
    struct kl_slice files; /* paths of the files, written as an SQL list */
    bool has_several;      /* true if there are several files; their columns are then matched by name */
    const char *temp_path; /* unused path for a file that the caller removes after the statement */
    uint64_t plan_id;      /* plan ID that no other query on the DuckDB instance uses */
    struct kl_deadline until;
};
/* Appends a subquery in DuckDB's SQL that returns the rows of the files. Called in the query pool. */
enum kl_rc kl__data_relation(const struct kl__data_reader *r, struct kl_buf *out, struct kl_err *err);

#endif

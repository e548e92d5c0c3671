/* Control over an instance's cache of prepared statements. */
#ifndef KL_DUCKDB_PREPARED_H
#define KL_DUCKDB_PREPARED_H

#include "duckdb/api.h"

/* Closes the files that a query's cached statement keeps open. The statement is prepared again for its next run. */
void kl_duckdb_close_files(struct kl_duckdb *d, const struct kl_duckdb_query *q);

#endif

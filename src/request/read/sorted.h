/* Sorts the result of a query in bounded memory, with an external merge sort. Used in the query pool. */
#ifndef KL_REQUEST_READ_SORTED_H
#define KL_REQUEST_READ_SORTED_H

#include "request/run.h"

/* Returns true if the query only filters and sorts the rows of one table, and its request may use temporary files. */
bool kl__sorts_in_file(const struct kl__run *r, const struct kl_plan *p);
/* Returns true if the query has a filter that DuckDB can apply to the files of many archived rows. Defined in
 * choose_executor.c. */
bool kl__duckdb_filters_faster(struct kl__run *r, const struct kl_plan *p, struct kl_eval *ev);
/* Works like kl_select_run for a query that sorts in a file. If DuckDB filters faster and few of the first rows match,
 * sends nothing, sets r->fallback_cost and returns KL_E_COSTLY. */
enum kl_rc kl__read_sorted(struct kl__run *r, const struct kl_plan *p, struct kl_source *rows, struct kl_sink *to,
    struct kl_eval *ev, struct kl_err *err);

#endif

/* The lines of EXPLAIN about one table's path. */
#ifndef KL_SQL_EXPLAIN_PATH_H
#define KL_SQL_EXPLAIN_PATH_H

#include "sql/explain.h"
#include "sql/expr/print.h"

struct kl_path_print {
    struct kl_buf *out;
    int indent;
    const struct kl_plan *plan; /* that has the subqueries of the path */
    const struct kl_table *table;
    const struct kl_expr_names *names;
    const struct kl_ways *ways; /* NULL: nothing has run */
};

/* Appends lines to those that p->out has. */
void kl_sql__explain_path(const struct kl_path_print *p, const struct kl_access_path *a);
/* Rows that the sources of a path have read besides those that they delivered. */
uint64_t kl_sql__rows_passed_over(const struct kl_ways *all, const struct kl_access_path *a);

#endif

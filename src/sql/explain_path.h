/* Prints the EXPLAIN lines that describe the access path of one table. */
#ifndef KL_SQL_EXPLAIN_PATH_H
#define KL_SQL_EXPLAIN_PATH_H

#include "sql/explain.h"
#include "sql/expr/print.h"

struct kl_path_print {
    struct kl_buf *out;
    int indent;
    const struct kl_plan *plan; /* the plan that contains the subqueries to which the path refers */
    const struct kl_table *table;
    const struct kl_expr_names *names;
    const struct kl_path_stats_list *path_stats; /* execution statistics, or NULL if the plan has not run */
};

/* Appends the Partition and Access lines for an access path to p->out. Each line is preceded by a newline. */
void kl_sql__explain_path(const struct kl_path_print *p, const struct kl_access_path *a);
/* Returns the number of rows that were read but not returned, summed over an access path and the alternative paths that
 * the engine used instead. */
uint64_t kl_sql__discarded_rows(const struct kl_path_stats_list *all, const struct kl_access_path *a);

#endif

/* EXPLAIN ANALYZE: the execution statistics that are displayed with a plan. */
#ifndef KL_SQL_EXPLAIN_H
#define KL_SQL_EXPLAIN_H

#include "sql/exec/join.h"

/* Statistics for one alternative of a planned access path. The engine chooses among the alternatives each time that it
 * executes the path. */
struct kl_path_stats {
    const struct kl_access_path *path;
    /* the alternative that was read: `path`, one of path->others, or NULL for a partition scan */
    const struct kl_access_path *chosen;
    int64_t times; /* number of executions that read `chosen`, not counting those that switched to another path */
    uint64_t abandoned_entries; /* entries read from `path` before the scan switched to this alternative */
    uint64_t discarded_rows;    /* number of rows that were read but not returned */
    uint64_t counted_entries;   /* number of index entries that were counted without reading their rows */
};
struct kl_path_stats_list {
    struct kl_path_stats list[KL_PLAN_STEPS_MAX];
    size_t n;
};

/* Appends the plan like kl_sql_explain, but shows the join orders that ran, the statistics of each step, and the access
 * paths that were used. `stats` is indexed by step number. */
void kl_sql_explain_run(const struct kl_plan *p, const struct kl_step_stats *stats,
    const struct kl_path_stats_list *path_stats, struct kl_buf *out);

#endif

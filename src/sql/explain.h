/* EXPLAIN: prints a plan, and the statistics of its execution. */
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

/* Appends the EXPLAIN output for a statement as newline-separated lines, which contain its values but no row data. If
 * the statement has run, the statistics show the join orders and access paths that were used; otherwise they are NULL.
 * `stats` is indexed by step number. */
void kl_sql_explain(const struct kl_bound *b, const struct kl_step_stats *stats,
    const struct kl_path_stats_list *path_stats, struct kl_buf *out);

#endif

/* EXPLAIN ANALYZE: what a run has to tell beside its plan. */
#ifndef KL_SQL_EXPLAIN_H
#define KL_SQL_EXPLAIN_H

#include "sql/exec/join.h"

/* How the rows of a path were reached, which is decided each time that it is asked. */
struct kl_way {
    const struct kl_access_path *path;
    const struct kl_access_path *by; /* the path itself, one of its others, or NULL: the whole partition */
    int64_t times;                   /* one less when another way takes over */
    uint64_t walked;                 /* entries of the path, before this way took over */
    uint64_t passed_over;            /* rows that were read and not delivered */
    uint64_t counted;                /* entries that stood for their rows */
};
struct kl_ways {
    struct kl_way list[KL_PLAN_STEPS_MAX];
    size_t n;
};

/* As kl_sql_explain, with the orders of steps that have run, what each step has done, and by which ways. stats: by
 * their numbers. */
void kl_sql_explain_run(
    const struct kl_plan *p, const struct kl_step_stats *stats, const struct kl_ways *ways, struct kl_buf *out);

#endif

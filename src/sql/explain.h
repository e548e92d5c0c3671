/* EXPLAIN ANALYZE of a plan with steps. */
#ifndef KL_SQL_EXPLAIN_H
#define KL_SQL_EXPLAIN_H

#include "sql/exec/join.h"

/* As kl_sql_explain, with the orders of steps that have run, and what each step has done. stats: by their numbers. */
void kl_sql_explain_run(const struct kl_plan *p, const struct kl_step_stats *stats, struct kl_buf *out);

#endif

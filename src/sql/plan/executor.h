/* The choice of the executor for queries, which both the planner and the options of the engine use. */
#ifndef KL_SQL_PLAN_EXECUTOR_H
#define KL_SQL_PLAN_EXECUTOR_H

enum kl_executor { KL_EXECUTOR_AUTO, KL_EXECUTOR_NATIVE, KL_EXECUTOR_DUCKDB };

#endif

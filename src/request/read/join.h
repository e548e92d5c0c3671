/* The engine's side of a native SELECT that runs as nested-loop join steps (sql/exec/join.h). It opens the tables, sets
 * the cost budget, and buffers result rows for as long as the query may still restart with another join order or
 * executor. */
#ifndef KL_REQUEST_READ_JOIN_H
#define KL_REQUEST_READ_JOIN_H

#include "request/run.h"
#include "sql/exec/join.h"

/* ---- choose_executor.c ---- */
/* Returns the estimated costs of accessing the caller's partition of a table. */
struct kl_table_costs kl__table_costs(const struct kl__run *r, const struct kl_table *t);
/* Cache of the table sizes that one statement has estimated. It must be zeroed before use. */
struct kl__table_sizes {
    struct {
        uint32_t table;
        uint64_t rows;
    } of[16];
    size_t n;
};
/* Returns the estimated number of rows in the caller's partition of a table. May wait for disk I/O except on an
 * event loop. */
uint64_t kl__table_rows(struct kl__run *r, struct kl__table_sizes *known, struct kl_table *t);
/* Returns the configured executor if a statement of the request may use DuckDB in the session `statement`, and
 * otherwise KL_EXECUTOR_NATIVE. By default, only administrators and service accounts without FOR may use it, and only
 * for work that they started under their own identity. */
enum kl_executor kl__allowed_executor(const struct kl__run *r, const struct kl_session *statement);
/* Returns true if the plan has a form for DuckDB, and the running statement may use it. */
bool kl__may_accelerate(const struct kl__run *r, const struct kl_plan *p);
/* Returns the cost that the native executor may spend on a plan before the query restarts: in the query pool if it was
 * on the event loop, or in DuckDB if it was in the pool. Returns UINT64_MAX if the query cannot restart. */
uint64_t kl__native_budget(struct kl__run *r, struct kl__table_sizes *known, const struct kl_plan *p);
/* Returns the cost that a single-table plan may spend natively before the query restarts in DuckDB. Returns 0 if DuckDB
 * should run it immediately, or UINT64_MAX if there is no limit. */
uint64_t kl__single_table_budget(struct kl__run *r, const struct kl_plan *p, struct kl_eval *ev);
/* Returns true if a query in the pool should run in DuckDB without trying the native executor first. */
bool kl__starts_in_duckdb(struct kl__run *r, const struct kl_plan *p, struct kl_eval *ev);

/* ---- join.c ---- */
/* Execution statistics that EXPLAIN ANALYZE reports in addition to the plan. */
struct kl__analysis {
    struct kl_step_stats steps[KL_PLAN_STEPS_MAX];
    uint64_t spent, budget;
    double expected; /* estimated cost of the chosen join order */
};
/* Callback that opens a table for the statement's user, at the statement's snapshot. */
typedef enum kl_rc kl__open_fn(struct kl__run *r, struct kl_table *t, const struct kl_access_path *path,
    struct kl_scan *scan, struct kl_eval *ev, struct kl_source **ret, struct kl_err *err);
/* Callback that estimates the number of rows on an access path, like kl_opener.count. Returns false if there is no
 * estimate, as for store_max or more uncached entries. */
typedef bool kl__count_fn(struct kl__run *r, struct kl_table *t, const struct kl_access_path *path, struct kl_eval *ev,
    uint64_t store_max, uint64_t *ret);
struct kl__steps_read {
    const struct kl_plan *plan;
    kl__open_fn *open;
    kl__count_fn *count;
    struct kl_sink *sink;
    bool must_finish; /* true if the query must run to completion without a cost limit */
};
/* Runs a nested-loop join plan within its cost budget. Returns KL_E_COSTLY if the budget is exceeded, in which case
 * nothing has been sent to the sink and, in the query pool, r->fallback_cost is set. */
enum kl_rc kl__read_steps(struct kl__run *r, const struct kl__steps_read *in, struct kl_eval *ev, struct kl_err *err);
/* Calls `fn` while ev can run the steps and subqueries of in->plan. Their budget is unlimited. */
enum kl_rc kl__with_steps(struct kl__run *r, const struct kl__steps_read *in, struct kl_eval *ev, kl_query_fn *fn,
    void *ctx, struct kl_err *err);
/* Runs a query over one table within ev->budget, and returns KL_E_COSTLY if it is exceeded. Does not
 * close the source. */
enum kl_rc kl__read_buffered(struct kl__run *r, const struct kl_select *sel, struct kl_source *rows, struct kl_sink *to,
    struct kl_eval *ev, struct kl_err *err);

/* ---- read.c ---- */
/* Implements kl_engine_query for a run that has the callback `evaluate`. */
enum kl_rc kl__read_with(struct kl__run *r, const struct kl_query_run *q, struct kl__worker *w, struct kl_err *err);

#endif

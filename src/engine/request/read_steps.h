/* A native SELECT with steps (sql/exec/join.h) from the engine's side: its tables, its budget, and the rows that are
 * held back while another way may still start over. */
#ifndef KL_ENGINE_REQUEST_READ_STEPS_H
#define KL_ENGINE_REQUEST_READ_STEPS_H

#include "engine/request/run.h"
#include "sql/exec/join.h"

/* ---- choose_executor.c ---- */
/* Of the caller's partition. */
struct kl_table_prices kl__table_prices(const struct kl__run *r, const struct kl_table *t);
/* What one statement has found out; zero at first. */
struct kl__table_sizes {
    struct {
        uint32_t table;
        uint64_t rows;
    } of[16];
    size_t n;
};
/* About. May wait for a disk unless r->here. */
uint64_t kl__table_rows(struct kl__run *r, struct kl__table_sizes *known, struct kl_table *t);
/* What the native executor may spend on the plan before somebody else starts over: the pool for a loop, DuckDB for the
 * pool. UINT64_MAX: nobody else can run it. */
uint64_t kl__native_budget(struct kl__run *r, struct kl__table_sizes *known, const struct kl_plan *p);
/* How many rows may go into the groups of a plan over one table before DuckDB makes them. 0: it does so at once.
 * UINT64_MAX: any number. */
uint64_t kl__groups_budget(struct kl__run *r, const struct kl_plan *p, struct kl_eval *ev);

/* ---- read_steps.c ---- */
/* What EXPLAIN ANALYZE tells beside the plan. */
struct kl__analysis {
    struct kl_step_stats steps[KL_PLAN_STEPS_MAX];
    uint64_t spent, budget;
    double expected; /* what the order that was chosen was hoped to cost */
};
/* Opens a table for the statement's caller, at its moment. */
typedef enum kl_rc kl__open_fn(struct kl__run *r, struct kl_table *t, const struct kl_access_path *path,
    struct kl_scan *scan, struct kl_eval *ev, struct kl_source **ret, struct kl_err *err);
/* As kl_opener.count. */
typedef bool kl__count_fn(
    struct kl__run *r, struct kl_table *t, const struct kl_access_path *path, struct kl_eval *ev, uint64_t *ret);
struct kl__steps_read {
    const struct kl_plan *plan;
    kl__open_fn *open;
    kl__count_fn *count;
    struct kl_sink *sink;
    bool must_finish; /* there is no budget */
};
/* KL_E_COSTLY: nothing has gone into the sink. In the pool r->gave_up is set then. */
enum kl_rc kl__read_steps(struct kl__run *r, const struct kl__steps_read *in, struct kl_eval *ev, struct kl_err *err);
/* The same for the groups of a query over one table, within ev->budget. Does not close the source. */
enum kl_rc kl__read_groups(struct kl__run *r, const struct kl_select *sel, struct kl_source *rows, struct kl_sink *to,
    struct kl_eval *ev, struct kl_err *err);

/* Gives what DuckDB answers in place of a native plan the columns of that plan: a client may have asked for them. */
struct kl__stand_in {
    struct kl_sink sink;
    struct kl_sink *to;
    const struct kl_select *native;
    bool has_begun;
    struct kl_val *row; /* NULL: values pass as they are */
    struct kl_arena arena;
};
void kl__stand_in_init(struct kl__stand_in *s, const struct kl_select *native, struct kl_sink *to);
void kl__stand_in_deinit(struct kl__stand_in *s);

#endif

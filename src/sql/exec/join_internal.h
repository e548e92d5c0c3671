/* Internal declarations shared by join.c, step_queries.c, expr_query.c and cost.c, and with sql/maintain. */
#ifndef KL_SQL_EXEC_JOIN_INTERNAL_H
#define KL_SQL_EXEC_JOIN_INTERNAL_H

#include "sql/exec/join.h"
#include "sql/expr/node.h"

/* The execution state of a subquery, including its most recent result. */
struct kl_query_run_state {
    struct kl_query_order order;
    bool is_cached;
    uint64_t epoch; /* kl_joins.epoch when `result` was computed */
    bool has_null;  /* for a hashed IN subquery: whether any of its rows contains a NULL */
    /* For an uncorrelated ANY or ALL, the subquery's rows. Otherwise only its arena is used, to hold `result` and
     * `args`. */
    struct kl_materialized materialized;
    struct kl_val result;
    struct kl_val args[];
};

/* Returns true if rc means that an expression failed on a particular value, as opposed to the statement having to
 * stop. */
static inline bool kl_joins__is_bad_value(enum kl_rc rc) {
    return rc == KL_E_TYPE || rc == KL_E_EXEC || rc == KL_E_INVALID_INPUT;
}

/* ---- join.c ---- */
/* Runs sel with its join steps as the source (see kl_select_run). Set is_repeated if the query may run again in the
 * same statement. */
enum kl_rc kl_joins__run_steps(const struct kl_select *sel, bool is_repeated, struct kl_eval *ev, struct kl_sink *sink,
    const struct kl_select_limits *limits, struct kl_err *err);

/* ---- expr_query.c ---- */
/* The arguments for one run of a nested query. */
struct kl_nested_run {
    const struct kl_select *query;
    struct kl_query_order *order;
    const struct kl_val *outer_params; /* values that the query reads from enclosing queries */
    size_t n_outer_params;
    struct kl_sink *sink; /* may return KL_E_END to stop the query early, which is not an error */
};
/* Replaces kl_joins__run_nested. */
struct kl_nested_hook {
    enum kl_rc (*run)(
        struct kl_nested_hook *hook, const struct kl_nested_run *run, struct kl_eval *ev, struct kl_err *err);
    /* Nonzero while a step materializes rows that later outer rows will reuse. Their conditions and keys may run
     * correlated queries, on which all of those outer rows then depend. */
    unsigned n_shared_loads;
};
/* Runs a nested query in its own evaluation context. Returns KL_E_END if the sink has stopped it. */
enum kl_rc kl_joins__run_nested(const struct kl_nested_run *run, struct kl_eval *ev, struct kl_err *err);
/* Runs a nested query, where `ev` is the context of the enclosing query. */
typedef enum kl_rc kl_joins__run_fn(const struct kl_nested_run *run, const struct kl_eval *ev, struct kl_err *err);
kl_joins__run_fn kl_joins__run_inner;

/* ---- step_queries.c ---- */
/* Returns the execution state of a join step, creating it and fetching the costs of reading its table on first use.
 * Returns NULL if out of memory. */
struct kl_step_run *kl_joins__step(struct kl_joins *j, const struct kl_step *step);
/* Returns a sink with the specified row callback, and with begin and end callbacks that do nothing. */
struct kl_sink kl_joins__sink(enum kl_rc (*row)(struct kl_sink *s, const struct kl_val *vals, struct kl_err *err));
/* Returns the error for running out of memory for materialized rows. If the statement's cost budget is limited, another
 * execution strategy exists, so this exhausts the budget and returns KL_E_COSTLY. Otherwise calls kl_fail_memory. */
enum kl_rc kl_joins__out_of_memory(const struct kl_eval *ev, struct kl_err *err);
struct kl_step_queries {
    const struct kl_step *step;
    struct kl_step_run *run;
    struct kl_eval *ev;
    struct kl_val *own; /* the join step's columns within ev->row; they may be overwritten */
    kl_joins__run_fn *run_inner;
    bool wants_args; /* for a list: whether the sink receives the row of arguments instead of the expanded rows */
};
/* Runs the queries of a join step that does not read a table, and sends their rows to the sink. */
enum kl_rc kl_joins__run_queries(const struct kl_step_queries *in, struct kl_sink *sink, struct kl_err *err);
/* Positions a recursive step before its first row. An uncorrelated step retains the rows that it has computed. */
enum kl_rc kl_joins__start_recursion(const struct kl_step_queries *in, struct kl_err *err);
/* Copies the next row of a recursive step to in->own, or returns KL_E_END. */
enum kl_rc kl_joins__next_recursive(const struct kl_step_queries *in, struct kl_err *err);

/* ---- cost.c ---- */
/* Returns the number of leading ORDER BY keys that are plain columns and are available as soon as the step has a row,
 * before its `on` condition is evaluated. */
static inline size_t kl_joins__known_keys(const struct kl_select *sel, const struct kl_step *step) {
    size_t n = 0;
    while (!step->left && n < sel->n_order && sel->order[n].expr->kind == KL_EXPR_KIND_SLOT &&
           sel->order[n].expr->index < step->first + step->n_slots) {
        n++;
    }
    return n;
}
/* Returns the cost of reading the join step's table by step->fixed_path, the access path that ignores the outer row,
 * and caches it in `run`. */
uint64_t kl_joins__fixed_path_cost(const struct kl_step *step, struct kl_step_run *run, struct kl_eval *ev);

#endif

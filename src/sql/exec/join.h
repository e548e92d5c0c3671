/* Executes a plan with join steps (plan/step.h) as nested loops. A step is read once and materialized if that is
 * cheaper than repeating its lookups.
 *
 *   join.c         presents the steps of a query as one row source for kl_select_run
 *   step_queries.c produces the rows of a step that is a query, a set operation, a list or a recursive query
 *   expr_query.c   evaluates subqueries in expressions, and chooses the join order of nested queries
 *   cost.c         estimates the cost of a query, and chooses the relation to start with
 *
 * Every row that is examined is charged to ev->budget. An execution runs on a single thread. */
#ifndef KL_SQL_EXEC_JOIN_H
#define KL_SQL_EXEC_JOIN_H

#include "sql/exec/exec.h"
#include "sql/exec/key_table.h"
#include "sql/exec/materialized.h"
#include "sql/plan/step.h"

#define KL_COUNTED_ENTRIES 256u /* default number of entries that are counted in an uncached index */

/* The current costs of reading a table for the user who runs the statement. */
struct kl_table_costs {
    /* costs (enum kl_cost) of one index lookup, of each index entry, and of each scanned row */
    uint64_t lookup, entry, scan;
    bool is_copied; /* opening the table copies all of its rows, regardless of the access path */
    bool in_memory;
    bool in_files; /* some rows would have to be read from archived segments */
};
/* The engine's interface for opening tables. All sources that it opens read the same snapshot, and return only rows
 * that pass the table's policies. */
struct kl_opener {
    /* Opens a source that delivers the columns in step->slots, numbered from 0. The source may use ev->arena until it
     * is closed, and ev until it is restarted. */
    enum kl_rc (*open)(struct kl_opener *o, const struct kl_step *step, const struct kl_access_path *path,
        struct kl_eval *ev, struct kl_source **ret, struct kl_err *err);
    void (*costs)(struct kl_opener *o, const struct kl_step *step, struct kl_table_costs *ret);
    /* estimates the number of rows in the step's table */
    uint64_t (*size)(struct kl_opener *o, const struct kl_step *step);
    /* Estimates the number of rows on an access path, using the values in ev. Returns false if no estimate is
     * available. */
    bool (*count)(struct kl_opener *o, const struct kl_step *step, const struct kl_access_path *path,
        struct kl_eval *ev, uint64_t *ret);
    /* set by the estimator: the number of uncached entries that are worth counting, if above KL_COUNTED_ENTRIES */
    uint64_t count_limit;
};

/* Execution statistics of a join step, for EXPLAIN ANALYZE. */
struct kl_step_stats {
    uint64_t loops;  /* number of executions, one per outer row */
    uint64_t read;   /* number of rows read from the step's table or query */
    uint64_t passed; /* number of rows passed to the next step */
    int64_t ns;      /* elapsed nanoseconds, including nested queries */
    bool is_materialized, in_memory;
    bool abandoned; /* set on the first step of a join order that was abandoned because it exceeded its cost budget */
};

/* ---- execution state ---- */
/* The join order chosen for a nested query. A zeroed struct means that none has been chosen yet. */
struct kl_query_order {
    const struct kl_select *select;    /* join order in use, or NULL if one must be chosen */
    const struct kl_select *safe;      /* fallback order, used once a run has cost more than safe_cost; may be NULL */
    uint64_t expected_cost, safe_cost; /* estimated cost of one run with the join orders `select` and `safe` */
    uint64_t until_trials; /* cost that further runs may incur before the trials (trials.h) repeat; 0 without trials */
};
/* The progress of a recursive query, whose rows are computed on demand. */
struct kl_recursion {
    struct kl_materialized rows;
    struct kl_key_table seen;    /* the distinct rows; allocated from the arena of `rows` */
    struct kl_query_order order; /* join order of the recursive term */
    /* the last row that was returned, and the last one for which the recursive term has run; NULL if there is none */
    const struct kl_materialized_row *returned, *expanded;
    const struct kl_materialized_row *level; /* the first input row of the recursive term; `expanded` is the last */
    int64_t n_levels;
    bool is_valid; /* false before the initial query has run, and after an error */
};
struct kl_step_run {
    struct kl_step_stats stats;
    struct kl_table_costs costs;
    struct kl_eval ev;     /* evaluation context of the step's source */
    struct kl_arena arena; /* memory of the step's source */
    struct kl_arena_mark opened;
    struct kl_source *source;        /* open source, reused from one outer row to the next; NULL if closed */
    struct kl_batch_reader *batches; /* reads the source once the scan has switched to batches; otherwise NULL */
    uint64_t n_opened_rows;          /* number of rows read one by one since the source was opened or restarted */
    size_t n_filled;                 /* number of leading columns that the source's next() fills */
    uint64_t row_cost;
    uint64_t spent; /* total cost of reading the join step's table so far */
    /* cost of reading the table by step->fixed_path, the path that ignores the outer row; 0 until it is computed */
    uint64_t fixed_path_cost;
    /* estimated number of rows on step->fixed_path, the access path that ignores the outer row */
    uint64_t fixed_path_rows;
    uint64_t table_rows;       /* estimated number of rows in the table; computed with fixed_path_cost */
    bool scans_often;          /* the step is expected to run several times, and its only access path is a full scan */
    uint64_t n_complete_reads; /* number of times that the source was read to the end */
    bool cannot_materialize;
    bool is_uncounted;      /* a count of the step's rows has failed, so that they were guessed */
    bool defers_subqueries; /* few materialized rows are expected to match, so subqueries do not run for all of them */
    struct kl_materialized materialized;
    struct kl_list_rows *list;      /* cursor in `arena` if the step streams the rows of a list; otherwise NULL */
    struct kl_query_order query;    /* join order of step->query */
    struct kl_recursion *recursion; /* NULL unless the step is recursive and has started */
    /* Set by sql/maintain, and otherwise NULL: rows that replace those of the step's table and have passed its
     * policies, and the kl_select_limits.top_n_range for its source. */
    const struct kl_materialized *substitute;
    const struct kl_range_values *top_n_range;
    /* State for the current outer row. */
    const struct kl_materialized_row *next_materialized, *current;
    uint64_t hash;
    bool from_source, from_recursion, has_match, has_ended;
};
struct kl_query_run_state;
struct kl_joins {
    const struct kl_plan *plan;
    struct kl_opener *opener;
    bool is_deterministic;      /* see plan/hidden_rows.h */
    bool is_timed;              /* whether to measure stats.ns */
    struct kl_arena arena;      /* holds the per-step and per-subquery state */
    struct kl_step_run **steps; /* indexed by step number; an element is NULL until that step is used */
    /* indexed by subquery number; an element is NULL until that subquery is evaluated */
    struct kl_query_run_state **query_states;
    struct kl_expr_set *sets;    /* storage for kl_eval.sets, the sorted values of IN lists */
    struct kl_nested_hook *hook; /* runs the nested queries of a maintained result; otherwise NULL */
    uint64_t epoch;              /* incrementing it discards the cached results of correlated subqueries */
};
/* Initializes the state for one execution of a plan. Memory is accounted to `charge`, which may be NULL. The caller
 * must call kl_joins_deinit even if this function fails. */
enum kl_rc kl_joins_init(struct kl_joins *j, const struct kl_plan *plan, struct kl_opener *opener,
    struct kl_charge *charge, struct kl_err *err);
/* Closes all sources and frees the memory of the execution. */
void kl_joins_deinit(struct kl_joins *j);
/* Runs sel, which is one of the plan's queries, with its join steps as the source (see kl_select_run). ev->joins and
 * ev->budget must be set. Returns KL_E_COSTLY if the cost exceeds ev->budget. May be called again with another join
 * order of the same query. */
enum kl_rc kl_joins_run(const struct kl_select *sel, struct kl_eval *ev, struct kl_sink *sink,
    const struct kl_select_limits *limits, struct kl_err *err);

/* ---- cost.c ---- */
/* The estimated cost of running a query once with the values in ev. */
struct kl_query_cost {
    const struct kl_select *select; /* join order that the estimate applies to */
    double best_case;               /* cost if the rows that LIMIT needs are found early */
    double worst_case;              /* cost if LIMIT does not end the query early */
    double rows;                    /* estimated number of result rows */
    double size;                    /* number of rows in the largest table of this query or an enclosing one */
};
/* Estimates the cost of sel and of its alternative join orders. Stores the order with the lowest best_case cost in
 * *ret_best, and the order with the lowest worst_case cost in *ret_safe. */
void kl_joins_estimate_cost(
    const struct kl_select *sel, struct kl_eval *ev, struct kl_query_cost *ret_best, struct kl_query_cost *ret_safe);

/* ---- expr_query.c ---- */
/* Evaluates a subquery expression (a node of kind KL_EXPR_KIND_QUERY). */
enum kl_rc kl_query_eval(const struct kl_expr *e, struct kl_eval *ev, struct kl_val *ret, struct kl_err *err);
/* Returns the distinct values of a single-column IN subquery (query->is_set), cast to `type` and sorted in ascending
 * order. The array is allocated from `arena`. */
enum kl_rc kl_query_keys(const struct kl_expr *e, struct kl_eval *ev, struct kl_type type, struct kl_arena *arena,
    struct kl_range_values *ret, struct kl_err *err);

#endif

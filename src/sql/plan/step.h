/* Steps: a native SELECT that reads more than one table, as nested loops (docs/adr/065). exec/join.h runs them.
 *
 * A query (struct kl_select) has one step for each relation of its FROM, in the order in which they are read. Each step
 * fills its own stretch of the query's row, and sees the stretches before it. What a query names of the queries around
 * it is *given* to it: whoever runs it works these values out, and nodes of kind KL_EXPR_KIND_GIVEN read them. Like
 * parameters they need no row, so they may stand in paths, in LIMIT and beside aggregates.
 *
 * A plan either has no steps and no subqueries, and then reads plan->table by plan->access; or plan->table is NULL,
 * and every table of every query in it is a step. plan->query is the same statement for DuckDB, which takes over when
 * the steps cost too much; a plan with groups has one too. NULL: there is no such way. */
#ifndef KL_SQL_PLAN_STEP_H
#define KL_SQL_PLAN_STEP_H

#include "sql/plan/plan.h"

#define KL_PLAN_STEPS_MAX 128 /* of all queries of a plan, in all their orders; of its subqueries likewise */

/* From which kl_access_path.score on a path has a list or range, equalities, one row. */
enum { KL_SCORE_RANGE = 200, KL_SCORE_EQUAL = 400, KL_SCORE_UNIQUE = 900 };

/* `own = outer`: a condition of a step, one side of which reads only its own row, and the other only outer values. */
struct kl_step_key {
    const struct kl_expr *own, *outer;
};

/* VALUES and functions that give rows: the one row of a query, spread out to many. Column `width` is the number of the
 * row, from 1. */
struct kl_step_list {
    enum kl_list_kind {   /* what that one row has */
        KL_LIST_CELLS,    /* all cells, row by row */
        KL_LIST_ARRAYS,   /* an array for each column, as text */
        KL_LIST_SERIES,   /* start, stop and step */
        KL_LIST_ELEMENTS, /* a JSON array */
        KL_LIST_MEMBERS,  /* a JSON object: its keys, and with a width of 2 their values */
    } kind;
    size_t width;
    const struct kl_type *types;
    const struct kl_expr *next; /* SERIES: the value after row[0] */
};

/* How the rows of a step's queries are put together. INTERSECT and EXCEPT have two, and all columns in order. */
enum kl_set_operation { KL_SET_UNION, KL_SET_INTERSECT, KL_SET_EXCEPT };

struct kl_step {
    struct kl_table *table;        /* NULL: its rows are those of `query` */
    const struct kl_guard *guard;  /* of the table; NULL: the caller has every row */
    const struct kl_select *query; /* LATERAL, a derived table, a view, an item of WITH */
    const struct kl_expr **given;  /* what the query is given, over the row so far; none: it runs once a statement */
    size_t n_given;
    const struct kl_select **more; /* further queries, with the same given values */
    size_t n_more;
    enum kl_set_operation operation;
    bool is_distinct; /* a recursion, INTERSECT or EXCEPT without ALL */
    /* WITH RECURSIVE: more[0] runs for each row of the step, its own too. That row is in the step's slots, which are
     * all columns in order, and n_carried of the given values read it. */
    bool is_recursive;
    size_t n_carried;
    /* An item of WITH that runs once for all steps that name it: `query` is that of this step, which is in no query. */
    const struct kl_step *shared;
    const struct kl_step_list *list; /* or NULL */
    struct kl_slice name;            /* its alias, for EXPLAIN; may be empty */
    /* row[first + i] is column slots[i] of the table, or output column slots[i] of the query. `on` sees only the first
     * n_filter_slots of them. */
    const int16_t *slots;
    size_t first, n_slots, n_filter_slots;
    bool left;                    /* LEFT JOIN: if no row meets `on`, its slots are NULL, once */
    bool is_anti;                 /* left: `filter` drops every match, so the first one settles it */
    const struct kl_expr *on;     /* left: what ON says; else all that can be decided once this row is there */
    const struct kl_expr *filter; /* left: what WHERE says that can be decided then, of a row of NULLs too */
    /* Of a table. Its values may read row[0] .. row[first - 1]. */
    const struct kl_access_path *path;

    /* Set by kl_sql__add_step. A step that is asked often may be read once and kept (exec/kept.h). */
    unsigned number;                /* among the plan's steps */
    const struct kl_expr *fixed;    /* the conditions of `on` that are the same for all outer rows; NULL: none */
    struct kl_access_path whole;    /* by those alone */
    const struct kl_step_key *keys; /* by which kept rows are found */
    size_t n_keys;
    bool is_tied;  /* `on` has other conditions than the fixed ones */
    bool may_keep; /* of a table: kept rows can stand in for its path */
};

/* Of a step with a query: its rows are the same for all outer rows. */
static inline bool kl_step_runs_once(const struct kl_step *s) { return s->n_given == s->n_carried; }

/* A subquery in an expression. Its node (KL_EXPR_KIND_QUERY) has as arguments what the query is given, then the values
 * to the left of ANY or ALL. Without given values it runs once a statement. */
struct kl_expr_query {
    enum kl_expr_query_kind {
        KL_QUERY_EXISTS,
        KL_QUERY_VALUE, /* of its only row; NULL without one; more are an error */
        KL_QUERY_ANY,   /* IN too */
        KL_QUERY_ALL,
    } kind;
    const struct kl_select *select;
    size_t n_given, n_left;
    const struct kl_expr *test; /* ANY, ALL: the comparison, over a row of the left values and then the query's */
    bool is_set;                /* IN or <> ALL without given values, of types whose equal values hash alike */
    unsigned number;            /* among the plan's */
};

#endif

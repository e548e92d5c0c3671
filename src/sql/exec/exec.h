/* The native executor over a kl_source: filter, stages (stages.h), ORDER BY, LIMIT. A join is a source (join.h). */
#ifndef KL_SQL_EXEC_EXEC_H
#define KL_SQL_EXEC_EXEC_H

#include "sql/plan/plan.h"

enum kl_agg_kind {
    KL_AGG_COUNT_STAR,
    KL_AGG_COUNT,
    KL_AGG_SUM,
    KL_AGG_MIN,
    KL_AGG_MAX,
    KL_AGG_AVG,
    KL_AGG_BOOL_AND,
    KL_AGG_BOOL_OR,
    KL_AGG_PERCENTILE_CONT, /* `second` is the fraction, `order` that of the argument */
    KL_AGG_PERCENTILE_DISC,
    /* From here on the result is a text that grows with each value. */
    KL_AGG_STRING,
    KL_AGG_ARRAY,
    KL_AGG_JSON,
    KL_AGG_JSON_OBJECT,
};
struct kl_agg {
    enum kl_agg_kind kind;
    const struct kl_expr *arg;    /* NULL for COUNT(*) */
    struct kl_type type;          /* of the result: kl_agg_type */
    const struct kl_expr *second; /* the separator of string_agg, the value of json_object_agg; else NULL */
    const struct kl_expr *filter; /* FILTER (WHERE ..), or NULL */
    const struct kl_order_key *order;
    size_t n_order;
    bool distinct;
};
/* PostgreSQL's result type of an aggregate (sum(int) is bigint, sum(bigint) decimal, avg(int) decimal ...); KL_E_TYPE
 * when there is none. */
enum kl_rc kl_agg_type(enum kl_agg_kind kind, struct kl_type arg, struct kl_type *ret, struct kl_err *err);

struct kl_order_key {
    const struct kl_expr *expr;
    bool descending, nulls_first;
};
struct kl_select {
    /* What the source must deliver: slot i of a row is column slots[i] of the table (KL_COL_SEQ, KL_COL_DELETED
     * too). */
    const int16_t *slots;
    size_t n_slots;
    /* staged: the filter sees only the first n_filter_slots of them, it and the order only the first n_order_slots. */
    bool staged;
    size_t n_filter_slots, n_order_slots;
    bool tombstones;              /* the source delivers rows that are deleted too */
    const struct kl_expr *filter; /* NULL: every row */
    /* Without aggregates: one expression per output column, over the table's slots. With aggregates (n_aggs > 0) they
     * read ev->results; without stages exactly one row comes out then, and order is empty. */
    const struct kl_expr **output;
    const struct kl_sink_col *cols;
    size_t n_output;
    struct kl_agg *aggs;
    size_t n_aggs;
    /* GROUP BY, HAVING, windows and DISTINCT (stages.h), or NULL. With stages, LIMIT does not count rows of the source:
     * a path may give the order, but may leave out no row. */
    const struct kl_stages *stages;
    struct kl_order_key *order; /* ties keep the order of the source */
    size_t n_order;
    size_t n_order_asked; /* the same, also when n_order is 0 because rows come in that order */
    size_t n_presorted;   /* leading keys in whose order the source delivers: kl_access_path.n_ordered */
    const struct kl_expr *limit, *offset; /* NULL: none; no row needed; NULL value: no limit; negative: KL_E_EXEC */
    /* In a plan with steps (plan/step.h) these fill the row: n_slots is what they have together, slots is NULL,
     * and staging is about those of the last step. None: there is no FROM. */
    const struct kl_step *steps;
    size_t n_steps;
    const struct kl_select *other; /* the same query, beginning with another relation; counting chooses. Or NULL */
};
/* What work costs, in rows of a scan in memory (0.08 us). */
enum kl_price {
    KL_PRICE_ROW = 1,   /* of a scan, DuckDB's too */
    KL_PRICE_ENTRY = 2, /* the next one of an index in memory, with its row */
    KL_PRICE_STORED_ENTRY = 5,
    KL_PRICE_LOOKUP = 5, /* in memory */
    KL_PRICE_STORED_LOOKUP = 60,
    KL_PRICE_DUCKDB = 4000, /* to begin */
};
struct kl_select_limits {
    struct kl_until until;  /* looked at every few hundred rows */
    size_t max_sort_bytes;  /* memory for ORDER BY; KL_E_TOO_LARGE past it; 0: 256 MiB */
    uint64_t max_scan_rows; /* 0: none; past it KL_E_COSTLY, before anything went into the sink: "not short, run me
                               elsewhere" */
    struct kl_range_values *first; /* among the source's ranges, or NULL: with ORDER BY and LIMIT it says what a row
                                       needs now to be one of the first */
};
/* Pulls the source to its end (or to the limit), pushes into the sink (begin, rows, end). Does not close the source.
 * With ORDER BY and LIMIT only limit+offset rows are kept. ev->row is set by the executor. */
enum kl_rc kl_select_run(const struct kl_select *sel, struct kl_eval *ev, struct kl_source *src, struct kl_sink *sink,
    const struct kl_select_limits *limits, struct kl_err *err);

/* ---- values of an execution (values.c) ---- */
enum kl_rc kl_sql_eval_range(const struct kl_predicate_range *d, const struct kl_table *t, struct kl_eval *ev,
    struct kl_range_values *ret, struct kl_err *err);
/* Values of outer->plan->write->query or ->query: the statement's own, then those that the inner plan derives.
 * ret->plan is borrowed from the outer plan: do not release ret. */
enum kl_rc kl_sql_query_values(const struct kl_bound *outer, struct kl_plan *query, struct kl_arena *arena,
    struct kl_bound *ret, struct kl_err *err);
/* Works out the derived values of a plan behind its own ones; vals has room for them. */
enum kl_rc kl_sql__derive_row(
    const struct kl_plan *plan, struct kl_val *vals, struct kl_arena *arena, struct kl_err *err);
/* A DuckDB plan's LIMIT and OFFSET are not negative. */
enum kl_rc kl_sql__check_counts(const struct kl_plan *plan, const struct kl_val *vals, struct kl_err *err);
/* Gives literals of a VALUES list their column's type already when binding (`rows` stretches of `width` values), which
 * spares the writer. Those that do not fit stay as they are: kl_sql_insert_row says what is wrong. */
void kl_sql__convert_cells(
    const struct kl_plan *plan, struct kl_val *vals, size_t width, size_t rows, struct kl_arena *arena);

/* ---- what writers evaluate (write_row.c) ---- */
/* Row r of an INSERT: fills vals[table->n_cols], each of its column's type, defaults applied, NOT NULL checked. */
enum kl_rc kl_sql_insert_row(
    const struct kl_bound *b, size_t r, struct kl_eval *ev, struct kl_val *vals, struct kl_err *err);
/* Whether row r has no value for the column, or DEFAULT. */
bool kl_sql_leaves_default(const struct kl_bound *b, size_t r, unsigned col);
/* Row of an INSERT whose cells come from write->query: given[i] is for targets[i]. number: 1-based, for messages. */
enum kl_rc kl_sql_insert_given(const struct kl_bound *b, const struct kl_val *given, size_t number, struct kl_eval *ev,
    struct kl_val *vals, struct kl_err *err);
/* CHECK constraints of the new row in ev->row: KL_E_CONSTRAINT. */
enum kl_rc kl_sql_check_row(const struct kl_bound *b, struct kl_eval *ev, struct kl_err *err);
/* DO UPDATE: like kl_sql_update_row; ev->row holds old columns, _seq, EXCLUDED. ret_chosen false: its WHERE says no. */
enum kl_rc kl_sql_conflict_row(const struct kl_bound *b, struct kl_eval *ev, struct kl_val *vals, bool *ret_chosen,
    bool *ret_changed, struct kl_err *err);
/* UPDATE whose new values come from write->query: given[i] is for set_cols[i]. */
enum kl_rc kl_sql_update_given(const struct kl_bound *b, const struct kl_val *given, struct kl_eval *ev,
    struct kl_val *vals, bool *ret_changed, struct kl_err *err);
/* New values of a row that the filter chose: ev->row holds the old slots; vals starts as a copy of the old columns.
 * ret_changed: any differs. Assigning a primary key column is refused when binding. */
enum kl_rc kl_sql_update_row(
    const struct kl_bound *b, struct kl_eval *ev, struct kl_val *vals, bool *ret_changed, struct kl_err *err);
/* expr: of an EXPR default, bound; else not looked at. */
enum kl_rc kl_sql_eval_default(
    const struct kl_column *c, const struct kl_expr *expr, struct kl_eval *ev, struct kl_val *ret, struct kl_err *err);
/* Values of the point access. *ret_none: one of them is NULL, which matches no row. */
enum kl_rc kl_sql_point_key(const struct kl_expr *const *pk, const struct kl_table *t, struct kl_eval *ev,
    struct kl_val *ret_vals, bool *ret_none, struct kl_err *err);
/* *val becomes v, as a value of the column; sets *changed if that is another one. */
enum kl_rc kl_sql_assign(const struct kl_column *c, struct kl_eval *ev, struct kl_val v, struct kl_val *val,
    bool *changed, struct kl_err *err);

#endif

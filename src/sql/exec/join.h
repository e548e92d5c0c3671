/* Runs a plan with steps (plan/step.h): nested loops, which read a step once and keep its rows when that is cheaper.
 *
 *   join.c         the steps of a query as one source of rows, for kl_select_run
 *   step_queries.c the rows of a step that is a query, a set operation, a list or a recursion
 *   expr_query.c   subqueries in expressions
 *                  and the order of steps of any query inside another one
 *   price.c        what a query is likely to cost, and with which relation it should begin
 *
 * Every row that is looked at is paid from ev->budget. One thread. */
#ifndef KL_SQL_EXEC_JOIN_H
#define KL_SQL_EXEC_JOIN_H

#include "sql/exec/exec.h"
#include "sql/exec/kept.h"
#include "sql/plan/step.h"

/* A table as it is now, for the statement's caller. */
struct kl_table_prices {
    uint64_t lookup, entry, scan; /* enum kl_price: to begin in an index; for each row there; for each row of a scan */
    bool is_copied;               /* each opening copies all rows, whatever the path */
    bool in_memory;
    bool in_files; /* some rows would have to be read from archived files */
};
/* Where rows come from: the engine. All that it opens is of one moment, and has passed the step's guard. */
struct kl_opener {
    /* Slots are the step's, from 0. The source may use ev->arena until it is closed, and ev until it begins again. */
    enum kl_rc (*open)(struct kl_opener *o, const struct kl_step *step, const struct kl_access_path *path,
        struct kl_eval *ev, struct kl_source **ret, struct kl_err *err);
    void (*prices)(struct kl_opener *o, const struct kl_step *step, struct kl_table_prices *ret);
    uint64_t (*size)(struct kl_opener *o, const struct kl_step *step); /* rows of its table, about */
    /* About how many rows lie on the path, for the values in ev. False: nothing is known. */
    bool (*count)(struct kl_opener *o, const struct kl_step *step, const struct kl_access_path *path,
        struct kl_eval *ev, uint64_t *ret);
};

/* What a step has done, for EXPLAIN ANALYZE. */
struct kl_step_stats {
    uint64_t asked;  /* once for each outer row */
    uint64_t read;   /* rows that came from its table or query */
    uint64_t passed; /* to the next step */
    int64_t ns;      /* with that of the queries inside it */
    bool is_kept, in_memory;
    bool gave_up; /* the first step of an order that has spent its budget */
};

/* ---- one execution ---- */
/* Of a query inside another one. Zeros at first. */
struct kl_query_order {
    const struct kl_select *select; /* the order of steps that runs; NULL: it has to be chosen */
    const struct kl_select *safe;   /* takes over once a run has cost safe_price; or NULL */
    uint64_t expected, safe_price;  /* of one run */
};
struct kl_step_run {
    struct kl_step_stats stats;
    struct kl_table_prices prices;
    struct kl_eval ev;     /* of its source */
    struct kl_arena arena; /* likewise */
    struct kl_arena_mark opened;
    struct kl_source *source;        /* stays open from one outer row to the next; NULL: there is none */
    struct kl_batch_reader *batches; /* reads the source from some row on; or NULL */
    uint64_t n_opened_rows;          /* that it has given since it began */
    size_t n_filled;                 /* slots of its row that next() fills */
    uint64_t row_price;
    uint64_t spent;       /* on reading the table so far */
    uint64_t whole_price; /* of reading it by step->whole; 0: nobody has asked */
    uint64_t whole_rows;  /* on that path */
    uint64_t table_rows;  /* known with whole_price */
    bool scans_often;     /* it was expected to be asked several times, and has no better path than a scan */
    uint64_t n_ends;      /* times that its source was read to the end */
    bool cannot_keep;
    struct kl_kept kept;
    struct kl_query_order query; /* of step->query */
    /* for the outer row at hand */
    const struct kl_kept_row *next_kept;
    uint64_t hash;
    bool from_source, has_match, has_ended;
};
struct kl_query_run_state;
struct kl_joins {
    const struct kl_plan *plan;
    struct kl_opener *opener;
    bool is_timed;                       /* stats.ns is wanted */
    struct kl_arena arena;               /* of what follows */
    struct kl_step_run **steps;          /* by number; NULL: it has not run */
    struct kl_query_run_state **answers; /* of subqueries, likewise */
    struct kl_expr_set *sets;            /* for kl_eval.sets */
};
/* charge: who pays for memory, or NULL. After a failure too: kl_joins_deinit, which closes all sources. */
enum kl_rc kl_joins_init(struct kl_joins *j, const struct kl_plan *plan, struct kl_opener *opener,
    struct kl_charge *charge, struct kl_err *err);
void kl_joins_deinit(struct kl_joins *j);
/* kl_select_run over the steps of sel, which is one of the plan's queries; ev->joins and ev->budget are set. It may be
 * called again, for another order of the same query. KL_E_COSTLY: the budget is spent. */
enum kl_rc kl_joins_run(const struct kl_select *sel, struct kl_eval *ev, struct kl_sink *sink,
    const struct kl_select_limits *limits, struct kl_err *err);

/* ---- price.c ---- */
/* Of one run of a query, for the values in ev. */
struct kl_query_price {
    const struct kl_select *select; /* the order of steps that it is about */
    double hoped;                   /* if the rows that LIMIT wants are among the first */
    double full;                    /* if they are not */
    double rows;                    /* that come out */
    double size;                    /* of the largest table in or around it */
};
/* Among sel and its others: the one with the least `hoped`, and the one with the least `full`. */
void kl_joins_price(
    const struct kl_select *sel, struct kl_eval *ev, struct kl_query_price *ret_best, struct kl_query_price *ret_safe);

/* ---- expr_query.c ---- */
/* Of a node of kind KL_EXPR_KIND_QUERY. */
enum kl_rc kl_query_eval(const struct kl_expr *e, struct kl_eval *ev, struct kl_val *ret, struct kl_err *err);
/* The values of a set of one column (query->is_set) as values of `type`, ascending and each once, in the arena. */
enum kl_rc kl_query_keys(const struct kl_expr *e, struct kl_eval *ev, struct kl_type type, struct kl_arena *arena,
    struct kl_range_values *ret, struct kl_err *err);

#endif

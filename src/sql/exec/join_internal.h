/* Shared by join.c, step_queries.c, expr_query.c and price.c. */
#ifndef KL_SQL_EXEC_JOIN_INTERNAL_H
#define KL_SQL_EXEC_JOIN_INTERNAL_H

#include "sql/exec/join.h"
#include "sql/expr/node.h"

#define KL_STEP_ARENA_BYTES ((size_t)256 << 20)

/* What a subquery has answered last. */
struct kl_query_run_state {
    struct kl_query_order order;
    bool is_known;
    bool has_null;       /* a set: in one of its rows */
    struct kl_kept kept; /* ANY and ALL without given values: its rows. Else only the arena is used, for the next two */
    struct kl_val answer;
    struct kl_val args[];
};

/* A value was wrong for an expression, as opposed to the statement having to stop. */
static inline bool kl_joins__is_bad_value(enum kl_rc rc) {
    return rc == KL_E_TYPE || rc == KL_E_EXEC || rc == KL_E_INVALID_INPUT;
}

/* ---- join.c ---- */
/* kl_select_run over the steps of sel. is_repeated: it may run again in this statement. */
enum kl_rc kl_joins__run_steps(const struct kl_select *sel, bool is_repeated, struct kl_eval *ev, struct kl_sink *sink,
    const struct kl_select_limits *limits, struct kl_err *err);

/* ---- expr_query.c ---- */
/* Runs a query inside another one; KL_E_END from the sink says that it has seen enough.
 * given: NULL if it has no such values. */
typedef enum kl_rc kl_joins__run_fn(const struct kl_select *query, struct kl_query_order *order,
    const struct kl_val *given, const struct kl_eval *ev, struct kl_sink *sink, struct kl_err *err);
kl_joins__run_fn kl_joins__run_inner;

/* ---- step_queries.c ---- */
/* The state of a step, made at the first call, with the prices of its table. NULL: no memory. */
struct kl_step_run *kl_joins__step(struct kl_joins *j, const struct kl_step *step);
/* A sink that only looks at rows. */
struct kl_sink kl_joins__sink(enum kl_rc (*row)(struct kl_sink *s, const struct kl_val *vals, struct kl_err *err));
/* Memory for kept rows is used up: the budget is too, if there is another way. */
enum kl_rc kl_joins__no_room(const struct kl_eval *ev, struct kl_err *err);
struct kl_step_queries {
    const struct kl_step *step;
    struct kl_step_run *run;
    struct kl_eval *ev;
    struct kl_val *own; /* the step's slots in ev->row, which may be overwritten */
    kl_joins__run_fn *run_inner;
};
/* Hands the rows of the step's queries to the sink. */
enum kl_rc kl_joins__run_queries(const struct kl_step_queries *in, struct kl_sink *sink, struct kl_err *err);

/* ---- price.c ---- */
/* How many leading keys of ORDER BY are columns that are known with a row of the step, before `on` is asked. */
static inline size_t kl_joins__known_keys(const struct kl_select *sel, const struct kl_step *step) {
    size_t n = 0;
    while (!step->left && n < sel->n_order && sel->order[n].expr->kind == KL_EXPR_KIND_SLOT &&
           sel->order[n].expr->index < step->first + step->n_slots) {
        n++;
    }
    return n;
}
/* Of reading the step's table by step->whole. */
uint64_t kl_joins__whole_price(const struct kl_step *step, struct kl_step_run *run, struct kl_eval *ev);

#endif

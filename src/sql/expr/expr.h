/* Scalar expressions for projections, filters, DML, defaults and live filters. The binder builds them once, and they
 * are evaluated row by row. They follow PostgreSQL's semantics, including three-valued logic, overflow and division
 * rules, and coercions.
 *
 * A built expression is immutable, and many threads may evaluate it at once; all per-evaluation state is in struct
 * kl_eval. Unsupported constructs fail with KL_E_UNSUPPORTED while building, never while evaluating. */
#ifndef KL_SQL_EXPR_H
#define KL_SQL_EXPR_H

#include "auth/auth.h"
#include "types/rows.h"

/* Generates the next value of a SERIAL or identity column in the partition that is being written. */
struct kl_serials {
    enum kl_rc (*next)(struct kl_serials *s, const struct kl_column *c, int64_t *ret, struct kl_err *err);
};
/* The arguments and result of a sequence function such as nextval(), setval() or currval(). The call goes through
 * kl_session.sequences, and may be made from any thread. */
struct kl_sequence_call {
    enum { KL_NEXTVAL, KL_SETVAL, KL_CURRVAL, KL_LASTVAL, KL_SEQUENCE_OF, KL_SEQUENCE_STATE } op;
    const struct kl_session *session;
    struct kl_slice ns, name; /* name of the sequence, or of a table for KL_SEQUENCE_OF; ns may be empty */
    struct kl_slice column;   /* column name for KL_SEQUENCE_OF */
    int64_t value;            /* input for KL_SETVAL; otherwise the result */
    bool is_called;           /* for KL_SETVAL and KL_SEQUENCE_STATE: whether the value counts as already used */
    /* for KL_SEQUENCE_OF: receives the sequence's name, or nothing if the column has no sequence */
    struct kl_buf *text;
};
struct kl_broadcast;
struct kl_sequence_calls {
    enum kl_rc (*call)(struct kl_sequence_calls *s, struct kl_sequence_call *c, struct kl_err *err);
    /* Implements pg_notify(), which also needs the state of the request. */
    enum kl_rc (*notify)(struct kl_sequence_calls *s, const struct kl_session *session, struct kl_slice channel,
        struct kl_slice payload, struct kl_err *err);
    /* Adds a broadcast (exec/channel_call.h) that the policies have admitted to the transaction. */
    enum kl_rc (*broadcast)(struct kl_sequence_calls *s, const struct kl_session *session, const struct kl_broadcast *b,
        struct kl_err *err);
    /* Checks that the account that logged in may act as `role`, for set_config(). */
    enum kl_rc (*check_role)(struct kl_sequence_calls *s, struct kl_slice role, struct kl_err *err);
};

/* The cost that a statement may spend on one execution strategy before it restarts with another. The units are defined
 * in exec/exec.h. */
struct kl_budget {
    uint64_t spent, limit;
};

struct kl_eval {
    const struct kl_val *row;     /* values of the current row; expressions refer to them by index ("slot") */
    const struct kl_val *results; /* results of the aggregates and window functions for the current row */
    const struct kl_val *params;  /* the statement's parameter values (see struct kl_bound) */
    size_t n_params;
    const struct kl_session *session;
    int64_t now_us;               /* now(): the start of the transaction */
    int64_t statement_us;         /* the start of the statement; may be 0 if it equals now_us */
    struct kl_time_settings time; /* for assignments and aggregates; each expression node has its own */
    struct kl_snowflake *ids;
    struct kl_serials *serials; /* generator of SERIAL and identity values for a write; otherwise NULL */
    struct kl_arena *arena;     /* results may borrow from it; the caller marks and rewinds per row */
    /* list of the sorted values of IN lists, which are built once per statement; set by kl_select_run; may be NULL */
    struct kl_expr_set **sets;
    struct kl_steps *steps; /* CPU budget, or NULL if work is not counted */
    /* State of policy subqueries (exec/subquery.h). If it is NULL, evaluating one returns KL_E_AGAIN. */
    struct kl_subqueries *subqueries;
    /* If not NULL, each comparison of a row's timestamp with the clock lowers this value to the number of microseconds
     * until the comparison's result changes. */
    int64_t *until_change_us;
    const struct kl_val *outer_params; /* values that the current query reads from enclosing queries (plan/step.h) */
    struct kl_joins *joins;            /* execution state of a plan with join steps or subqueries (exec/join.h) */
    struct kl_budget *budget;          /* cost budget of the whole statement, or NULL for no limit */
    uint64_t *rng_state;               /* random generator state for kl_eval_pick in tests; otherwise NULL */
    struct kl_reads *reads;            /* records the rows that a live query reads (exec/reads.h); may be NULL */
    struct kl_row_locker *row_locker;  /* locks rows (exec/exec.h); if NULL, locking clauses have no effect */
    struct kl_catalog_calls *catalog;  /* evaluates catalog functions (catalog.h); if NULL, they fail */
    struct kl_routine_host *routines;  /* runs the statements of functions (exec/routine.h); if NULL, they fail */
    struct kl_notices *notices;        /* receives the messages of RAISE NOTICE; if NULL, they are discarded */
};
/* Returns the value of statement_timestamp(), which is never earlier than now(). */
static inline int64_t kl_eval_statement_us(const struct kl_eval *ev) { return KL_MAX(ev->now_us, ev->statement_us); }
/* Charges a cost to the statement's budget. Returns KL_E_COSTLY, without setting a message, if the budget is
 * exceeded. */
static inline enum kl_rc kl_eval_spend(struct kl_eval *ev, uint64_t cost) {
    return ev->budget == NULL || (ev->budget->spent += cost) <= ev->budget->limit ? KL_OK : KL_E_COSTLY;
}
/* Chooses one of n strategies that all produce the same result. Returns `best`, or a random index if the test setting
 * execution.random_ways is enabled. */
static inline size_t kl_eval_pick(const struct kl_eval *ev, size_t n, size_t best) {
    if (ev->rng_state == NULL) {
        return best;
    }
    *ev->rng_state = *ev->rng_state * 6364136223846793005u + 1442695040888963407u;
    return (size_t)(*ev->rng_state >> 33) % n;
}

/* Charges n CPU steps to ev->steps. Returns KL_E_COSTLY, KL_E_CANCELLED or KL_E_TIMEOUT if the evaluation must stop. */
static inline enum kl_rc kl_eval_charge(struct kl_eval *ev, uint64_t n, struct kl_err *err) {
    return kl_steps_charge(ev->steps, n, err);
}

/* Returns the number of CPU steps to charge for copying a row. */
static inline uint64_t kl_row_steps(const struct kl_val *vals, size_t n) {
    uint64_t steps = n * sizeof(*vals);
    for (size_t i = 0; i < n; i++) {
        steps += kl_val_borrowed(&vals[i]);
    }
    return steps;
}

struct kl_expr; /* an expression node, owned by the arena in which it was built */
/* Returns the expression's type, which is KL_T_NULL for an untyped literal or a bare NULL. */
struct kl_type kl_expr_type(const struct kl_expr *e);
bool kl_expr_nullable(const struct kl_expr *e); /* Returns false if the expression is known never to be NULL. */

/* The type that the context implies for an untyped parameter, or KL_T_NULL. */
struct kl_inferred {
    struct kl_type type;
    bool is_assigned; /* the parameter is the value of a column, rather than an operand */
    bool is_reused;   /* it occurs again after that use */
    bool is_label;    /* one of its uses accepts only the labels of an enum */
};

/* ---- building ----
 * Nodes are allocated from the builder's arena. `position` is the 1-based byte offset in the statement that errors
 * report, or 0 if unknown. */
struct kl_expr_builder {
    struct kl_arena *arena;
    /* A callback, set by the binder, that registers a cast of a parameter as an extra ("derived") statement value and
     * returns its index. The cast is then evaluated once per statement instead of once per row. */
    enum kl_rc (*derive)(void *ctx, unsigned param, struct kl_type to, unsigned *ret_index, struct kl_err *err);
    void *derive_ctx;
    /* The parameters come from the client rather than from literals, so a number that is compared with text is cast to
     * text. */
    bool client_params;
    bool in_policy;               /* the expression is part of a policy's condition */
    struct kl_time_settings time; /* the settings that the expressions are built for */
    struct kl_inferred *inferred; /* optional output, with an element for each parameter */
    unsigned depth;               /* current nesting depth; more than 512 fails with KL_E_INVALID_SQL */
    struct kl_steps folding;      /* CPU budget of about a millisecond for constant folding */
};
/* Records t as the inferred type of e, if e is an untyped parameter and the builder collects inferred types. The
 * first type remains, without any length or scale. */
void kl_expr_expect(struct kl_expr_builder *b, const struct kl_expr *e, struct kl_type t);
/* Like kl_expr_expect, for the value of a column. */
void kl_expr_expect_assigned(struct kl_expr_builder *b, const struct kl_expr *e, struct kl_type t);
/* Builds a constant from a deep copy of v. */
enum kl_rc kl_expr_const(struct kl_expr_builder *b, struct kl_val v, struct kl_expr **ret, struct kl_err *err);
/* Builds a reference to the statement's parameter value at `index`. `type` is the type of the value at run time, or
 * KL_T_NULL for an untyped string (a value with KL_VAL_UNKNOWN). */
enum kl_rc kl_expr_param(
    struct kl_expr_builder *b, unsigned index, struct kl_type type, struct kl_expr **ret, struct kl_err *err);
/* Builds a reference to ev->row[slot]. */
enum kl_rc kl_expr_slot(struct kl_expr_builder *b, unsigned slot, struct kl_type type, bool nullable,
    struct kl_expr **ret, struct kl_err *err);
/* Builds a reference to ev->results[index], the result of an aggregate or window function. */
enum kl_rc kl_expr_result(struct kl_expr_builder *b, unsigned index, struct kl_type type, bool nullable,
    struct kl_expr **ret, struct kl_err *err);
enum kl_expr_bool { KL_EXPR_AND, KL_EXPR_OR, KL_EXPR_NOT };
/* Builds AND or OR over n boolean arguments, or NOT over one. */
enum kl_rc kl_expr_logic(struct kl_expr_builder *b, enum kl_expr_bool op, struct kl_expr *const *args, size_t n,
    int position, struct kl_expr **ret, struct kl_err *err);
enum kl_expr_test {
    KL_EXPR_IS_NULL,
    KL_EXPR_IS_NOT_NULL,
    KL_EXPR_IS_TRUE,
    KL_EXPR_IS_NOT_TRUE,
    KL_EXPR_IS_FALSE,
    KL_EXPR_IS_NOT_FALSE,
    KL_EXPR_IS_UNKNOWN,
    KL_EXPR_IS_NOT_UNKNOWN
};
/* Builds an IS [NOT] NULL, TRUE, FALSE or UNKNOWN test. */
enum kl_rc kl_expr_is(struct kl_expr_builder *b, enum kl_expr_test test, struct kl_expr *arg, int position,
    struct kl_expr **ret, struct kl_err *err);
/* Builds `l IS DISTINCT FROM r`, or IS NOT DISTINCT FROM if `negate` is set. */
enum kl_rc kl_expr_distinct(struct kl_expr_builder *b, bool negate, struct kl_expr *l, struct kl_expr *r, int position,
    struct kl_expr **ret, struct kl_err *err);
/* Builds `arg IN (list)`, or NOT IN if `negate` is set. */
enum kl_rc kl_expr_in(struct kl_expr_builder *b, bool negate, struct kl_expr *arg, struct kl_expr *const *list,
    size_t n, int position, struct kl_expr **ret, struct kl_err *err);
/* Builds `arg BETWEEN lo AND hi`, or NOT BETWEEN if `negate` is set. */
enum kl_rc kl_expr_between(struct kl_expr_builder *b, bool negate, struct kl_expr *arg, struct kl_expr *lo,
    struct kl_expr *hi, int position, struct kl_expr **ret, struct kl_err *err);
/* Builds the row comparison (l[0], l[1], ...) op (r[0], r[1], ...), where op is =, <>, <, <=, > or >=. */
enum kl_rc kl_expr_rows(struct kl_expr_builder *b, struct kl_slice op, struct kl_expr *const *l,
    struct kl_expr *const *r, size_t n, int position, struct kl_expr **ret, struct kl_err *err);
/* Builds [NOT] LIKE, or ILIKE if `fold` is set. `escape` is the ESCAPE expression, or NULL. */
enum kl_rc kl_expr_like(struct kl_expr_builder *b, bool negate, bool fold, struct kl_expr *arg, struct kl_expr *pattern,
    struct kl_expr *escape, int position, struct kl_expr **ret, struct kl_err *err);
/* Builds an explicit cast. Returns KL_E_TYPE if there is no cast between the types. */
enum kl_rc kl_expr_cast(struct kl_expr_builder *b, struct kl_expr *arg, struct kl_type to, int position,
    struct kl_expr **ret, struct kl_err *err);
/* Builds TRY_CAST, which evaluates to NULL if the value cannot be cast. */
enum kl_rc kl_expr_try_cast(struct kl_expr_builder *b, struct kl_expr *arg, struct kl_type to, int position,
    struct kl_expr **ret, struct kl_err *err);
/* Intervals need no builder: both '5 minutes'::interval and INTERVAL '5 minutes' are casts to KL_T_INTERVAL, which is
 * not a column type.
 *
 * This struct is one WHEN ... THEN ... branch of a CASE expression. */
struct kl_expr_when {
    struct kl_expr *cond, *result;
};
/* Builds CASE [operand] WHEN ... THEN ... [ELSE otherwise] END. operand and otherwise may be NULL. */
enum kl_rc kl_expr_case(struct kl_expr_builder *b, struct kl_expr *operand, const struct kl_expr_when *whens, size_t n,
    struct kl_expr *otherwise, int position, struct kl_expr **ret, struct kl_err *err);
/* Returns true if two evaluations may give different results, as with snowflake_id(), uuid_v7() or random(). Such a
 * call is evaluated once per row. */
bool kl_expr_volatile(const struct kl_expr *e);
/* Appends the expression to `out` as SQL, for EXPLAIN and error messages. */
void kl_expr_print(const struct kl_expr *e, struct kl_buf *out);

/* ---- evaluating ---- */
/* Evaluates an expression. The result may borrow from the row, the parameters, the expression or ev->arena. */
enum kl_rc kl_expr_eval(const struct kl_expr *e, struct kl_eval *ev, struct kl_val *ret, struct kl_err *err);
/* Returns KL_E_UNSUPPORTED if `seq` is the provisional _seq of a row that is not committed yet. */
enum kl_rc kl_check_committed_seq(int64_t seq, struct kl_err *err);
/* Evaluates a condition as WHERE does: sets *ret to true only if it is TRUE, so NULL counts as false. If e is NULL,
 * sets *ret to true. */
enum kl_rc kl_expr_test_row(const struct kl_expr *e, struct kl_eval *ev, bool *ret, struct kl_err *err);

#endif

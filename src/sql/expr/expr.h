/* Scalar expressions: built once by the binder, evaluated row by row, for projections, filters, DML, defaults and live
 * filters. PostgreSQL's meaning: three-valued logic, its overflow and division rules, its coercions.
 *
 * A built expression is immutable and may be evaluated by many threads at once; what changes per evaluation is in
 * struct kl_eval. What this module does not know is KL_E_UNSUPPORTED when building (never when evaluating); the
 * binder then gives the whole statement to DuckDB, or refuses it where only a native expression will do (live
 * filters, DML). */
#ifndef KL_SQL_EXPR_H
#define KL_SQL_EXPR_H

#include "auth/auth.h"
#include "types/rows.h"

/* Gives the next id to a SERIAL or identity column of the partition that is being written. */
struct kl_serials {
    enum kl_rc (*next)(struct kl_serials *s, const struct kl_column *c, int64_t *ret, struct kl_err *err);
};
/* What nextval(), setval() and currval() do for a request (kl_session.sequences). Any thread. */
struct kl_sequence_call {
    enum { KL_NEXTVAL, KL_SETVAL, KL_CURRVAL, KL_LASTVAL, KL_SEQUENCE_OF } op;
    const struct kl_session *session;
    struct kl_slice ns, name; /* of the sequence; SEQUENCE_OF: of a table. ns may be empty */
    struct kl_slice column;   /* SEQUENCE_OF */
    int64_t value;            /* SETVAL: in; else out */
    bool is_called;           /* SETVAL: the value is taken */
    struct kl_buf *text;      /* SEQUENCE_OF, out: the sequence's name; nothing if the column has none */
};
struct kl_sequence_calls {
    enum kl_rc (*call)(struct kl_sequence_calls *s, struct kl_sequence_call *c, struct kl_err *err);
};

/* What a statement may spend on one way to its rows before another one starts over; prices are in exec/exec.h. */
struct kl_budget {
    uint64_t spent, most;
};

struct kl_eval {
    const struct kl_val *row;     /* slots of the current row */
    const struct kl_val *results; /* of the aggregates and window functions, for that row */
    const struct kl_val *params;  /* values of the statement, see struct kl_bound */
    size_t n_params;
    const struct kl_session *session;
    int64_t now_us;       /* now(): the start of the transaction */
    int64_t statement_us; /* the start of the statement; may be 0 if it equals now_us */
    struct kl_snowflake *ids;
    struct kl_serials *serials;       /* of a write; else NULL */
    struct kl_arena *arena;           /* results may borrow from it; the caller marks and rewinds per row */
    struct kl_expr_set **sets;        /* set by kl_select_run: sets that IN builds once a statement; may be NULL */
    struct kl_steps *steps;           /* NULL: none is kept */
    struct kl_subqueries *subqueries; /* of policies: exec/subquery.h; NULL: one that is met is KL_E_AGAIN */
    /* Lowered to the time, in microseconds, after which a comparison of a row's time with the clock comes out
     * differently. NULL: nobody asks. */
    int64_t *turns_us;
    const struct kl_val *given; /* to the query under way, by those around it: plan/step.h */
    struct kl_joins *joins;     /* of a plan with steps or subqueries: exec/join.h */
    struct kl_budget *budget;   /* one for all of the statement; NULL: there is none */
    uint64_t *dice;             /* in tests, for kl_eval_pick; else NULL */
    struct kl_reads *reads;     /* notes what a live query reads: exec/reads.h; NULL: nobody asks */
};
/* Returns the value of statement_timestamp(), which is never earlier than now(). */
static inline int64_t kl_eval_statement_us(const struct kl_eval *ev) { return KL_MAX(ev->now_us, ev->statement_us); }
/* KL_E_COSTLY, without a message: the budget is spent. */
static inline enum kl_rc kl_eval_spend(struct kl_eval *ev, uint64_t price) {
    return ev->budget == NULL || (ev->budget->spent += price) <= ev->budget->most ? KL_OK : KL_E_COSTLY;
}
/* One of n ways, all of which give the same answer: the best one, but any under execution.random_ways. */
static inline size_t kl_eval_pick(const struct kl_eval *ev, size_t n, size_t best) {
    if (ev->dice == NULL) {
        return best;
    }
    *ev->dice = *ev->dice * 6364136223846793005u + 1442695040888963407u;
    return (size_t)(*ev->dice >> 33) % n;
}
static inline enum kl_rc kl_eval_charge(struct kl_eval *ev, uint64_t n, struct kl_err *err) {
    return kl_steps_charge(ev->steps, n, err);
}

/* Returns the steps for copying a row. */
static inline uint64_t kl_row_steps(const struct kl_val *vals, size_t n) {
    uint64_t steps = n * sizeof(*vals);
    for (size_t i = 0; i < n; i++) {
        steps += kl_val_borrowed(&vals[i]);
    }
    return steps;
}

struct kl_expr;                                       /* lives in the arena that it was built in */
struct kl_type kl_expr_type(const struct kl_expr *e); /* KL_T_NULL: unknown literal or bare NULL */
bool kl_expr_nullable(const struct kl_expr *e);       /* false: cannot be NULL as far as known */

/* ---- building ---- (position: 1-based byte offset in the statement for errors, 0 unknown) */
struct kl_expr_builder {
    struct kl_arena *arena;
    /* A parameter cast to a type is evaluated once a statement, not once a row: the builder asks for a derived value
     * and gets its index among the statement's values. Set by the binder. */
    enum kl_rc (*derive)(void *ctx, unsigned param, struct kl_type to, unsigned *ret_index, struct kl_err *err);
    void *derive_ctx;
    bool given_params;        /* parameters are the caller's, not literals: beside a text a number becomes one */
    bool in_policy;           /* the expression is part of a policy's condition */
    struct kl_type *inferred; /* by parameter: the type that an untyped one has met first. NULL: nobody asks */
    unsigned depth;           /* nesting so far; at most 512: KL_E_INVALID_SQL */
    struct kl_steps folding;  /* of what is evaluated while building; brief */
};
/* Notes the type of a parameter in such a list, unless it has one. A parameter has no length and no scale. */
void kl_expr_note_type(struct kl_type *inferred, unsigned param, struct kl_type t);
/* The same where e is an untyped parameter, and the builder has the list. */
void kl_expr_expect(struct kl_expr_builder *b, const struct kl_expr *e, struct kl_type t);
enum kl_rc kl_expr_const(struct kl_expr_builder *b, struct kl_val v, struct kl_expr **ret, struct kl_err *err);
/* type: that of the value that will come (KL_T_NULL for an untyped string: kl_val with KL_VAL_UNKNOWN). */
enum kl_rc kl_expr_param(
    struct kl_expr_builder *b, unsigned index, struct kl_type type, struct kl_expr **ret, struct kl_err *err);
enum kl_rc kl_expr_slot(struct kl_expr_builder *b, unsigned slot, struct kl_type type, bool nullable,
    struct kl_expr **ret, struct kl_err *err);
/* The result of an aggregate or window function: ev->results[index]. */
enum kl_rc kl_expr_result(struct kl_expr_builder *b, unsigned index, struct kl_type type, bool nullable,
    struct kl_expr **ret, struct kl_err *err);
enum kl_expr_bool { KL_EXPR_AND, KL_EXPR_OR, KL_EXPR_NOT };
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
enum kl_rc kl_expr_is(struct kl_expr_builder *b, enum kl_expr_test test, struct kl_expr *arg, int position,
    struct kl_expr **ret, struct kl_err *err);
enum kl_rc kl_expr_distinct(struct kl_expr_builder *b, bool negate, struct kl_expr *l, struct kl_expr *r, int position,
    struct kl_expr **ret, struct kl_err *err);
enum kl_rc kl_expr_in(struct kl_expr_builder *b, bool negate, struct kl_expr *arg, struct kl_expr *const *list,
    size_t n, int position, struct kl_expr **ret, struct kl_err *err);
enum kl_rc kl_expr_between(struct kl_expr_builder *b, bool negate, struct kl_expr *arg, struct kl_expr *lo,
    struct kl_expr *hi, int position, struct kl_expr **ret, struct kl_err *err);
/* (l[0], l[1] ..) op (r[0], r[1] ..), op one of = <> < <= > >=. */
enum kl_rc kl_expr_rows(struct kl_expr_builder *b, struct kl_slice op, struct kl_expr *const *l,
    struct kl_expr *const *r, size_t n, int position, struct kl_expr **ret, struct kl_err *err);
/* LIKE/ILIKE with ESCAPE. pattern and escape as expressions. */
enum kl_rc kl_expr_like(struct kl_expr_builder *b, bool negate, bool fold, struct kl_expr *arg, struct kl_expr *pattern,
    struct kl_expr *escape, int position, struct kl_expr **ret, struct kl_err *err);
enum kl_rc kl_expr_cast(struct kl_expr_builder *b, struct kl_expr *arg, struct kl_type to, int position,
    struct kl_expr **ret, struct kl_err *err);
/* The same, NULL where it fails. */
enum kl_rc kl_expr_try_cast(struct kl_expr_builder *b, struct kl_expr *arg, struct kl_type to, int position,
    struct kl_expr **ret, struct kl_err *err);
/* INTERVAL has no kl_type of a column; '5 minutes'::interval and INTERVAL '5 minutes' build a cast to KL_T_INTERVAL. */
struct kl_expr_when {
    struct kl_expr *cond, *result;
};
/* CASE [operand] WHEN .. THEN .. ELSE .. END; operand and otherwise may be NULL. */
enum kl_rc kl_expr_case(struct kl_expr_builder *b, struct kl_expr *operand, const struct kl_expr_when *whens, size_t n,
    struct kl_expr *otherwise, int position, struct kl_expr **ret, struct kl_err *err);
/* True when evaluating twice may differ (snowflake_id, uuid_v7, random ...): such a call is evaluated once per row. */
bool kl_expr_volatile(const struct kl_expr *e);
/* The expression as SQL, for EXPLAIN and errors. */
void kl_expr_print(const struct kl_expr *e, struct kl_buf *out);

/* ---- evaluating ---- */
enum kl_rc kl_expr_eval(const struct kl_expr *e, struct kl_eval *ev, struct kl_val *ret, struct kl_err *err);
/* Returns KL_E_UNSUPPORTED if `seq` is the provisional _seq of a row that is not committed yet. */
enum kl_rc kl_check_committed_seq(int64_t seq, struct kl_err *err);
/* A WHERE clause: true only for TRUE (NULL counts as false). e NULL: true. */
enum kl_rc kl_expr_test_row(const struct kl_expr *e, struct kl_eval *ev, bool *ret, struct kl_err *err);

#endif

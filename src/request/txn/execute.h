/* Runs a query or a write in a transaction, whether it comes from a client or from a routine.
 *
 *   kl__txn_begin_statement
 *   kl__txn_execute           once, or for each part: a step of a data-modifying WITH, or a batch of COPY
 *   kl__txn_end_statement     checks the foreign keys of the parts, and fires the AFTER triggers
 *
 * Statements nest, because both of the latter can run routines. They run through r->writer, on the thread that owns it.
 * After an error, the caller must roll back the statement. */
#ifndef KL_REQUEST_TXN_EXECUTE_H
#define KL_REQUEST_TXN_EXECUTE_H

#include "request/attempt.h"
#include "request/txn/stages.h"
#include "txn/dml/trigger_queue.h"

/* The state that the parts of a statement share. */
struct kl__txn_statement {
    struct kl__txn *txn;
    struct kl__txn_statement *outer;    /* the statement whose routine runs this one, or NULL */
    struct kl__trigger_queue *triggers; /* points to own_triggers, unless the statement spans several requests */
    struct kl__trigger_queue own_triggers;
    bool postpones_keys; /* true if foreign keys are checked at its end, because a later part may satisfy them */
    const struct kl__deferred_check *outer_checks; /* the newest pending check that it must leave to others */
    /* For a data-modifying WITH, the state that all steps read, and the lowest _seq of the rows that they write. */
    struct kl__read_mark *steps;
    int64_t unseen_seq;
    const struct kl__write *write; /* the part that is writing its rows, or NULL */
    size_t first_change;           /* the writer's n_changes when that part began */
};

/* One part of a statement. */
struct kl__txn_part {
    const struct kl_bound *bound;
    struct kl__write *write;   /* for a write, its options and results; otherwise NULL */
    struct kl_sink *sink;      /* receives the rows of a query that is not a WITH item */
    struct kl__stmt *item;     /* if the part is a WITH item, receives its rows for the later steps; otherwise NULL */
    struct kl__worker *worker; /* runs the query; NULL for a write that already has its input */
    struct kl_arena *arena;    /* holds the parameters of a write's query */
};

/* Declares a statement that is released when it goes out of scope. Call kl__txn_begin_statement next. */
#define kl__auto_statement __attribute__((cleanup(kl__txn_statement_deinit))) struct kl__txn_statement
/* Initializes *s, and makes it x->statement. `has_steps` is true for a data-modifying WITH. */
void kl__txn_begin_statement(struct kl__txn *x, struct kl__txn_statement *s, bool has_steps);
/* If s is one table of a TRUNCATE of several, passes their list to x->statement, which fires the triggers of all. */
enum kl_rc kl__txn_list_truncated(struct kl__txn *x, const struct kl__stmt *s, struct kl_err *err);
/* Runs a part of x->statement, and records its read set. Its tables must be open in the workspace, if there is one. */
enum kl_rc kl__txn_execute(struct kl__txn *x, const struct kl__txn_part *part, struct kl_err *err);
/* Keeps a migration from destroying rows that it has not copied, after a write has run. At READ COMMITTED, the read set
 * does not cover what earlier statements have read. */
enum kl_rc kl__txn_check_overwrite(struct kl__txn *x, const struct kl_plan *p, struct kl_err *err);
/* Checks the foreign keys and fires the triggers of the parts that have run since the previous call. */
enum kl_rc kl__txn_end_statement(struct kl__txn *x, struct kl_err *err);
/* Frees the statement's state, and makes the outer statement the current one again. */
void kl__txn_statement_deinit(struct kl__txn_statement *s);

/* Returns the value of kl__txn_part.item for an entry of a statement list. */
static inline struct kl__stmt *kl__with_item(struct kl__stmt *s) { return s->step_index + 1 < s->n_steps ? s : NULL; }

/* Hides the writes of a plan's routines from the plan's own reads, if necessary. kl__txn_execute does that itself, but
 * reuses the mark of an enclosing call. Pass the result, which may be NULL, to kl__workspace_pop_mark. */
struct kl__read_mark *kl__txn_isolate_reads(struct kl__txn *x, const struct kl_bound *b);

/* A period of work that counts against the steps that a transaction may do on a writer thread. Periods can nest. */
struct kl__metered_work {
    struct kl_meter_mark begun;
    struct kl__outer_limits outer;
    int64_t read_steps; /* x->read_steps at the beginning */
};
/* Limits the statement to the rest of KL__TXN_READ_STEPS. */
struct kl__metered_work kl__txn_begin_metered(struct kl__txn *x);
/* Counts the steps, and restores the limits. Returns rc, or KL_E_NEEDS_POOL if the steps have run out. */
enum kl_rc kl__txn_end_metered(struct kl__txn *x, struct kl__metered_work work, enum kl_rc rc);

#endif

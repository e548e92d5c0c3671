/* A request while it runs, for the files of this folder and for statements of other kinds. */
#ifndef KL_ENGINE_REQUEST_RUN_H
#define KL_ENGINE_REQUEST_RUN_H

#include "engine/dml/dml.h"
#include "engine/request/request.h"
#include "engine/jobs/running.h"
#include "engine/txn/txn.h"

#define KL__LOOP_SCAN_ROWS 512 /* a scan longer than this leaves the loop */
#define KL__TURN_NS 5000000    /* for which a request may bind, or run short statements, before it leaves the loop */
#define KL__AT_ONCE UINT64_MAX

struct kl__copy;
struct kl__data_files;
struct kl__ddl;
struct kl__once;
struct kl__open_txn;
struct kl__txn;

/* One statement of a request. */
struct kl__stmt {
    struct kl_stmt_text text;
    const struct kl_exec_part *part; /* where it stands, with its parameters */
    size_t number;                   /* in the request, from 1 */
    /* One of several steps that the statement was taken apart into (sql/statement/data_cte.c); NULL: it is whole */
    const struct kl_sql_step *step;
    size_t place, n_steps; /* of the step; how many there are */
    /* The same for one that was taken apart into statements that run one by one (sql/command/pieces.c); 0: none */
    size_t piece, n_pieces;
    struct kl_table *given;    /* what its RETURNING answers, for the next steps; counted, or NULL */
    struct kl__rows *rows;     /* the same, once it has run */
    struct kl_slice inner;     /* what is bound: the text, or what EXECUTE AS USER wraps */
    struct kl_session session; /* it runs with */
    struct kl_bound bound;
    bool is_bound;
};

#define KL__STALE_RETRIES 50 /* of a statement whose table changes again and again between binding and running */

/* Lives in the request's arena. It belongs to one thread at a time, which lets go of it by posting it. */
struct kl__run {
    union {
        struct kl_task task; /* to the loop */
        struct kl_turn turn; /* to the pool: begins with the same task */
    };
    void (*step)(struct kl__run *r); /* what the task does */
    struct kl_exec *x;
    struct kl_err *err;     /* the request's, at x->err */
    struct kl__query query; /* in system.queries, once it has left the loop */
    struct kl_engine_loop *l;
    struct kl_engine *e;
    void (*go_on)(struct kl__run *r); /* a step is done, and rc is set: on to the next one. On the loop */
    struct kl__stmt *stmts;
    size_t n, cap, i;
    size_t n_final;                  /* the first statements, which no later error takes back */
    struct kl__open_txn *open;       /* in which its statements run; NULL: in none that outlives a request */
    struct kl_catalog_state defined; /* COMMIT under way of definitions; else zero */
    struct kl__once *once;           /* the request happens once (once.h); NULL: it does not matter */
    enum kl_executor executor;       /* that statements are bound for */
    struct kl_type *inferred;        /* as in struct kl_sql_ctx */
    int64_t timeout_ms;              /* of a statement; 0: none */
    bool timeout_given;              /* by SET: else COPY .. TO STORAGE takes as long as its rows do */
    struct kl_sequence_calls sequences;
    struct kl__held_counters counters; /* that these have moved outside of an open transaction */
    struct kl_last_ids last_ids;       /* of a request that has no connection */
    struct kl__gathering *gathering;   /* of the statement in pieces that is under way, or NULL */
    int64_t txn_started_us;            /* while kl__txn_run is running: the value of now(); else 0 */
    struct kl_sql_budget binding;      /* for the current turn on the loop */
    size_t bind_until;                 /* the statements from i up to this one must be bound in the pool; 0: none */
    size_t bound_until;                /* the same, once they have been: they are not bound again before they start */
    void (*send)(struct kl__run *r), (*sent)(struct kl__run *r); /* see kl__run_send */
    /* the statement under way */
    struct kl__context ctx;
    int64_t started_ns;
    unsigned retries;        /* because the schema changed */
    struct kl_slice message; /* what it answers, set with rc; else empty */
    enum kl_rc rc;           /* with *err */
    /* what it reads from */
    bool is_fresh;                 /* in a cluster: this server had all that was committed when the request came */
    struct kl__other_rows *others; /* in a cluster: see elsewhere.h */
    void (*with_others)(struct kl__run *r);
    bool here;                    /* on the loop: nothing there may wait */
    struct kl__row_cache *rows;   /* of the loop, while it reads there; else NULL */
    struct kl__scanned *scanned;  /* EXPLAIN ANALYZE, else NULL */
    struct kl__writer *writer;    /* that a transaction runs on, while it does; else NULL */
    struct kl_snapshot *snap;     /* that a transaction reads, else NULL */
    struct kl__read_view *view;   /* the moment that the statement under way reads, or NULL */
    struct kl__as_of *as_of;      /* SELECT .. AS OF under way, else NULL */
    struct kl_guarding *guarding; /* of the query under way, if it has guards; else NULL */
    int64_t *turns_us;            /* for struct kl_eval, or NULL */
    struct kl_reads *reads;       /* likewise */
    uint64_t dice;                /* likewise, with execution.random_ways */
    uint64_t gave_up; /* what the statement had spent natively when it went to DuckDB, or KL__AT_ONCE; 0: it did not */
    struct kl__analysis *analysis; /* EXPLAIN ANALYZE, else NULL */
    bool no_rows;                  /* tables read as empty: only the columns of a query are wanted */
    struct kl__copy *copy;         /* a COPY .. FROM STDIN under way */
    struct kl__beside *beside;     /* what runs beside the writers, or NULL */
    struct kl__data_files *files;  /* of COPY .. TO STORAGE; NULL: a query that needs some opens them itself */
    union {
        struct kl__write write;
        struct kl__ddl *ddl;
        struct kl__txn *txn;
    };
};

/* ---- its life (run.c) ---- */
/* NULL: the request has no memory left. */
struct kl__run *kl__run_new(struct kl_engine_loop *l, struct kl_exec *x, void (*go_on)(struct kl__run *r));
/* Answers the request. The run is gone after it. On the loop, like the two below. */
void kl__run_end(struct kl__run *r, enum kl_rc rc);
/* The same with the error of statement r->i. */
void kl__run_fail(struct kl__run *r, enum kl_rc rc);
/* Notes the statement's text for the error, without its secrets. */
void kl__run_keep_failed(struct kl__run *r, const struct kl__stmt *s);
/* Statement i is next: for whom it runs, its time, its place among the results. Any thread. */
void kl__run_begin_statement(struct kl__run *r, size_t i);
/* The request leaves the loop: it is in system.queries from now on. */
void kl__run_enter(struct kl__run *r);
/* Posts the next step to the request's loop. Any thread. */
void kl__run_to_loop(struct kl__run *r, void (*step)(struct kl__run *r));
/* In a cluster: the same once this server has applied all that is committed now; r->rc says whether it could. */
void kl__run_when_fresh(struct kl__run *r, void (*step)(struct kl__run *r));
static inline void kl__run_resume(struct kl__run *r) { kl__run_to_loop(r, r->go_on); }
/* Gives the run to the query pool, where its user takes turns with others. What does not end in time ends there
 * soon. */
enum kl_rc kl__run_to_pool(struct kl__run *r, void (*step)(struct kl__run *r)) KL_MUST_CHECK;
/* Calls `send`, which writes rows of this size into the sink, and then `sent` on the loop. Large results are written in
 * the query pool. Called on the loop. */
void kl__run_send(struct kl__run *r, size_t bytes, void (*send)(struct kl__run *r), void (*sent)(struct kl__run *r));
/* Records a statement that changes nothing: SHOW, DESCRIBE, SUBSCRIBE, KILL LIVE QUERY, KILL JOB, and that it runs
 * inside EXECUTE AS USER. Call it once a statement, when it has been allowed. */
void kl__run_audit(struct kl__run *r, const struct kl__stmt *s);
/* KL_E_NOT_LEADER: a statement has to be in the audit log, which another server writes. */
enum kl_rc kl__run_check_audit(struct kl__run *r);
/* A result without rows for the statement under way. */
void kl__run_message(struct kl__run *r, uint64_t rows, const char *fmt, ...) KL_PRINTF(3, 4);
/* For the expressions of b, whose results go into the arena. */
void kl__eval_init(struct kl__run *r, const struct kl_bound *b, struct kl_arena *arena, struct kl_eval *ret);
#define KL__ONE_REQUEST                                                                                                \
    "Send BEGIN, its statements and COMMIT in one request, with ; between them, or set \"keep_transaction\" in each."
/* Logs the statement that has just ended, if it was slow (slow_log.c). */
void kl__slow_check(struct kl__run *r, const struct kl__stmt *s, enum kl_rc rc);

/* ---- its statements (bind.c) ---- */
enum kl_rc kl__run_check_limits(struct kl__run *r); /* on texts and parameters */
/* Whether binding takes so long that it is done in the query pool. */
bool kl__binds_long(const struct kl__run *r);
/* Fills r->stmts. */
enum kl_rc kl__run_split(struct kl__run *r, const struct kl_exec_part *parts, size_t n_parts);
/* Splits the request and binds every statement: what is wrong with any is found before the first has an effect. */
enum kl_rc kl__run_prepare(struct kl__run *r, struct kl_plan_cache *cache);
/* Binds a statement (again) against the newest catalog, in the request's namespace of the moment. On the loop it is
 * charged to r->binding, and fails with KL_E_COSTLY when that is exhausted. */
enum kl_rc kl__run_bind(struct kl__run *r, struct kl__stmt *s, struct kl_plan_cache *cache);
/* Binds the statement if it has no plan, or if the catalog has changed since it was bound. */
enum kl_rc kl__run_bind_if_stale(struct kl__run *r, struct kl__stmt *s, struct kl_plan_cache *cache);
/* Does the same for the statements from r->i up to r->bind_until. On an error, r->i is the statement that failed. */
enum kl_rc kl__run_bind_ahead(struct kl__run *r, struct kl_plan_cache *cache);
/* Releases the plans and rows of all statements. */
void kl__run_release_statements(struct kl__run *r);
/* Returns a budget for binding in the query pool, which ends with the statement's deadline. */
static inline struct kl_sql_budget kl__run_pool_budget(const struct kl__run *r) {
    return (struct kl_sql_budget){.until = r->ctx.until, .charge = r->x->charge};
}
/* That statements are bound against: the newest, or its transaction's own. */
struct kl_catalog *kl__run_catalog(const struct kl__run *r);
bool kl__is_dml(const struct kl_plan *p); /* INSERT, UPDATE, DELETE */
/* Its tables have the schema that it was bound with, its indexes are of use (plan_holds.c). */
bool kl__plan_holds(const struct kl_cat *cat, const struct kl_plan *p);
bool kl__plan_holds_now(
    struct kl_engine *e, const struct kl_plan *p); /* in the newest catalog; one atomic read when nothing changed */

/* ---- reading (choose_executor.c, read.c) ---- */
/* Who reads the rows of a SELECT. */
enum kl__reader {
    KL__READ_HERE,   /* the native executor, at once on the loop */
    KL__READ_NATIVE, /* the native executor, in the query pool */
    KL__READ_DUCKDB, /* DuckDB, in the query pool */
};
/* scratch: NULL on the loop, where it answers KL__READ_HERE or not. */
enum kl__reader kl__choose_executor(struct kl__run *r, const struct kl_bound *b, struct kl_arena *scratch);
/* On the loop. KL_E_COSTLY, KL_E_ARCHIVED: it is not short after all, and has sent nothing. */
enum kl_rc kl__read_here(struct kl__run *r, const struct kl_bound *b, struct kl_err *err);
/* In the query pool, or on a writer (r->writer set), where rows are read through the batches of their shards. b: of the
 * statement under way, or of the query inside it. */
enum kl_rc kl__read(
    struct kl__run *r, const struct kl_bound *b, struct kl_sink *to, struct kl__worker *w, struct kl_err *err);
/* COPY .. TO STORAGE (copy_to.c), in the query pool. */
enum kl_rc kl__copy_to(struct kl__run *r, const struct kl_bound *b, struct kl__worker *w, struct kl_err *err);
/* EXPLAIN (explain.c): on the loop; with ANALYZE in the query pool. */
enum kl_rc kl__explain(struct kl__run *r, const struct kl_bound *b, struct kl_err *err);
enum kl_rc kl__explain_analyze(struct kl__run *r, const struct kl_bound *b, struct kl__worker *w, struct kl_err *err);
/* The columns of one of KalamDB's own statements, and of EXPLAIN; n 0: none, or its plan has them (columns.c). */
struct kl__columns {
    const struct kl_sink_col *list;
    size_t n;
};
struct kl__columns kl__own_columns(const struct kl_bound *b);
enum kl_rc kl__begin_own_rows(const struct kl__run *r, struct kl_sink *to, struct kl_err *err); /* of statement r->i */
/* Statements that answer with rows of their own (show.c). */
enum kl_rc kl__describe_subscription(struct kl__run *r, const struct kl__stmt *s, struct kl_err *err);
enum kl_rc kl__show_stats(struct kl__run *r, struct kl_table *t, struct kl_err *err); /* in the query pool */

/* ---- writing (write.c) ---- */
/* x: for a statement of its own, or inside a transaction. */
void kl__write_init(struct kl__run *r, const struct kl_bound *b, struct kl__write *x);
/* Runs the query inside the statement into x->given. */
enum kl_rc kl__write_query(struct kl__run *r, struct kl__write *x, struct kl__worker *w, struct kl_err *err);
/* RETURNING's rows, or how many rows were changed. ws: where x has run, when that is committed; or NULL. */
enum kl_rc kl__write_answer(
    struct kl__run *r, const struct kl__write *x, const struct kl__workspace *ws, struct kl_err *err);
/* Runs x inside a workspace, without the query inside it. In the query pool. */
enum kl_rc kl__write_beside(struct kl__run *r, struct kl__workspace *ws, struct kl__write *x, struct kl_err *err);
/* Starts INSERT, UPDATE or DELETE; ends in r->go_on. On the loop. */
void kl__write_start(struct kl__run *r);

/* ---- functions of sequences (sequences.c) ---- */
enum kl_rc kl__sequence_call(struct kl_sequence_calls *s, struct kl_sequence_call *c, struct kl_err *err);
/* After the last statement: commits r->counters, and ends the request. On the loop. */
void kl__run_store_counters(struct kl__run *r);

/* ---- a statement in pieces (pieces.c); on the loop ---- */
/* Before the first piece: their transaction begins, unless one is open, and their answers are gathered. */
enum kl_rc kl__pieces_begin(struct kl__run *r);
/* After the last: whether the open transaction is theirs, and still to be committed. */
bool kl__pieces_must_commit(const struct kl__run *r);
/* Gives their one answer, or takes them back. */
void kl__pieces_end(struct kl__run *r, bool done);

/* ---- messages (topic.c) ---- */
/* Starts CONSUME, ACK, NACK, PUBLISH or ALTER TOPIC .. SET GROUP; ends in r->go_on. On the loop. */
void kl__topic_start(struct kl__run *r);
/* ACK and PUBLISH inside a transaction. On w: a writer, or that of the transaction's view. */
enum kl_rc kl__topic_in_transaction(
    struct kl__run *r, const struct kl_plan *plan, struct kl__writer *w, struct kl_err *err);

/* ---- beside the writers (beside.c) ---- */
/* What a writer has no time for. It lives until kl__beside_end. */
struct kl__beside {
    /* in: */
    struct kl__txn_shard *shards; /* that the commit changes */
    size_t n_shards;
    /* In the query pool, where r->snap is the workspace's: does all the work. Perhaps several times. */
    enum kl_rc (*write)(struct kl__run *r, struct kl__workspace *ws, struct kl__worker *q, struct kl_err *err);
    /* On the writer, instead of kl__workspace_commit; or NULL */
    enum kl_rc (*commit)(struct kl__run *r, struct kl__writer *w, struct kl_err *err);
    void (*done)(struct kl__run *r); /* on the loop; has to call kl__beside_end */
    /* out: */
    enum kl_rc rc;
    struct kl_err err;
    /* its own: */
    struct kl__run *run;
    struct kl_charge charge;
    struct kl__txn_command command;
    struct kl__workspace *ws; /* of the last attempt */
    struct kl__txn_hold *hold;
    bool is_hurried;         /* the statement's deadline has been moved up to the end of the hold */
    int64_t own_deadline_ns; /* then: the deadline that it had before */
    unsigned conflicts;
};
void kl__beside_start(struct kl__run *r, struct kl__beside *b); /* on the loop */
void kl__beside_ended(struct kl__run *r); /* in `done`: its rc and err are those of the request's statement */
void kl__beside_end(struct kl__run *r);   /* twice is fine, and without a start */

/* ---- transactions (txn.c) ---- */
/* The statements from BEGIN at r->i to its end, as one command; ends in r->go_on with r->i at the last of them. On the
 * loop. */
void kl__txn_start(struct kl__run *r);
/* The same for all statements of a request that has no BEGIN. */
void kl__txn_start_whole(struct kl__run *r);
/* The steps of one statement, from r->i on. */
void kl__txn_start_steps(struct kl__run *r);

/* ---- transactions that outlive a request (txn_keep.c, txn_open.c) ---- */
/* Before a statement runs: refuses a write in a read-only block, and opens r->open if the block needs it (block.c). */
enum kl_rc kl__block_enter(struct kl__run *r, const struct kl__stmt *s);
enum kl__row_locking { KL__LOCKS_NONE, KL__LOCKS_WAIT, KL__LOCKS_NOWAIT };
enum kl__row_locking kl__row_locking(const struct kl__stmt *s); /* of SELECT .. FOR UPDATE, FOR SHARE */
/* Takes the transaction that the request names, if any, into r->open. */
enum kl_rc kl__run_take_open(struct kl__run *r);
/* The request ends: its transaction stays open, or is rolled back. Returns the request's code. */
enum kl_rc kl__run_leave_open(struct kl__run *r, enum kl_rc rc);
void kl__run_end_open(struct kl__run *r); /* r->open is over; what it has not committed is gone */
/* BEGIN at r->i, for statements that follow one by one; ends in r->go_on. On the loop, as all of these. */
void kl__open_start(struct kl__run *r);
/* Whether the statement is part of r->open. Else it changes nothing and looks at no table's rows: it runs as always. */
bool kl__open_concerns(const struct kl__run *r, const struct kl__stmt *s);
/* Statement r->i in r->open; ends in r->go_on. */
void kl__open_run(struct kl__run *r);
/* Commits r->open at its last statement, r->i; ends in r->go_on. */
void kl__open_commit(struct kl__run *r);
/* Whether statement r->i changes definitions, and may do so in r->open. Then it does it in a step of its own. */
bool kl__open_defines(const struct kl__run *r, const struct kl__stmt *s);
/* In the query pool: runs `step` in r->open, at the newest state. An error takes back what it has done. */
typedef enum kl_rc kl__step_in_open(struct kl__run *r, struct kl__workspace *ws, struct kl_err *err);
enum kl_rc kl__open_step(struct kl__run *r, kl__step_in_open *step, struct kl_err *err);

#endif

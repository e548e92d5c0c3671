/* The state of a running request. It is used by the files in this directory and by the code for other kinds of
 * statements. */
#ifndef KL_REQUEST_RUN_H
#define KL_REQUEST_RUN_H

#include "request/call_retry.h"
#include "request/request.h"
#include "sql/settings/settings.h"
#include "storage/jobs/running.h"
#include "storage/writer/pool.h"
#include "txn/dml/dml.h"
#include "txn/txn.h"

#define KL__LOOP_SCAN_ROWS 512 /* a scan of more rows than this moves from the event loop to the query pool */
/* steps for which a request may bind or run short statements before it yields the event loop */
#define KL__TURN_STEPS 5000000
#define KL__STATEMENT_STEPS 5000 /* the fixed cost of running a statement, also a nested one */
#define KL__IMMEDIATE_FALLBACK UINT64_MAX

struct kl__copy;
struct kl__ddl;
struct kl__idempotency;
struct kl__open_txn;
struct kl__run;
struct kl__txn;

/* One statement of a request. */
struct kl__stmt {
    struct kl_stmt_text text;
    const struct kl_exec_part *part; /* the request's SQL text that contains the statement, with its parameters */
    size_t number;                   /* 1-based position in the request */
    /* If the statement has a data-modifying WITH, it is split into steps (sql/statement/data_cte.c), and this is the
     * step that the entry represents; otherwise NULL. */
    const struct kl_sql_step *step;
    size_t step_index, n_steps; /* index of this step of a data-modifying WITH, and the total number of steps */
    /* If a statement with several actions, such as DROP TABLE a, b, was split into one statement per action
     * (sql/command/compound.c), the index of this one and their total number; otherwise both are 0. */
    size_t piece, n_pieces;
    struct kl_sql_piece *action; /* for a piece of ALTER TABLE, its action; otherwise NULL */
    /* table definition through which later steps of a data-modifying WITH read this step's RETURNING rows; holds a
     * reference, or is NULL */
    struct kl_table *result_table;
    struct kl__rows *rows;     /* the RETURNING rows, after this step of a data-modifying WITH has run */
    struct kl_slice inner;     /* text to bind: the whole statement, or the statement inside EXECUTE AS USER */
    struct kl_session session; /* session in which the statement runs */
    struct kl_bound bound;
    bool is_bound;
    int64_t recorded_ns;      /* time that has been added to system.statements */
    uint64_t serial;          /* orders the statements of a request by their first attempt; 0 before that */
    bool all_users;           /* the statement runs over all users, and the session is permitted to do that */
    struct kl_slice acts_for; /* if all_users is set: the FOR pattern of the session's account */
};

/* maximum number of retries for a statement whose table keeps changing between binding and execution */
#define KL__STALE_RETRIES 50

/* The state of a request that is waiting for a row lock (lock_wait.c), or for an allowed statement. */
struct kl__lock_wait {
    struct kl_task granted;
    struct kl_delayed timer;
    int64_t since_ms;
    void (*then)(struct kl__run *r);
};

/* A running request, allocated in the request's arena. One thread owns it at a time, and gives up ownership by posting
 * it to another thread. */
struct kl__run {
    union {
        struct kl_task task; /* used to post the request to the event loop */
        /* used to post the request to the query pool; its first member is a struct kl_task too */
        struct kl_fair_task turn;
    };
    void (*step)(struct kl__run *r); /* function that the posted task calls */
    struct kl_exec *request;
    struct kl_err *err;     /* points to request->err */
    struct kl__query query; /* entry in system.queries, registered once the request has left the event loop */
    struct kl_engine_loop *engine_loop;
    struct kl_engine *engine;
    /* Continues the request after an asynchronous step has finished and set rc. Called on the event loop. */
    void (*resume)(struct kl__run *r);
    struct kl__stmt *stmts;
    size_t n_stmts, cap_stmts;
    size_t current;            /* index of the running statement */
    size_t n_final;            /* number of leading statements that a later error can no longer roll back */
    struct kl__open_txn *open; /* the open transaction (txn/open.h) in which the statements run, or NULL */
    /* The catalog state of a committing transaction that contains DDL; otherwise zeroed. */
    struct kl_catalog_state defined;
    /* the accounts to drop when the running DO block has committed (deferred_drops.h) */
    const struct kl__deferred_drop *deferred_drops;
    bool commits_accounts; /* the current statement commits a write to auth.users, which other Raft groups must apply */
    struct kl__idempotency *idempotency; /* idempotency state (idempotency.h), or NULL if no Idempotency-Key applies */
    struct kl_type *inferred;            /* receives inferred parameter types; see struct kl_sql_ctx */
    uint64_t access_generation;          /* kl_tokens_generation when the request began (access.h) */
    int64_t timeout_ms;                  /* statement_timeout as parsed from the settings; 0 means no timeout */
    uint64_t matched_version;            /* the catalog version against which the request was matched */
    bool is_allowed_operation;           /* only an allowed operation admits the request (user_statements.h) */
    bool timeout_is_explicit;            /* true if the client set the timeout */
    /* The comment that ends the request's SQL; see marks.h. */
    enum kl__mark { KL__MARK_NONE, KL__MARK_MIGRATION, KL__MARK_SCHEDULED, KL__MARK_COMPLETE } mark;
    const struct kl_routine *do_routine; /* the routine of `do_block`, if that is not NULL */
    struct {
        int64_t statement_us;
        uint32_t table;
        bool found;
        const char *examined; /* the text of the statement to which `only_reads` applies */
        bool only_reads;
    } probe; /* the last search for other users' rows, and for a routine's writes (migration/backfill.c) */
    bool found_no_backfills; /* no Raft group had a record of a backfill when the request last checked */
    struct kl__backfills *committing_backfills; /* see kl__backfill_prepare_commit; in the arena, or NULL */
    struct kl_sequence_calls sequences;
    struct kl_settings settings; /* the store of a request without a connection (settings.h) */
    /* the settings before the current statement's first attempt (settings.h), if it has begun */
    size_t settings_mark;
    bool has_settings_mark;
    struct kl__held_counters counters; /* sequence counters that were changed outside an open transaction */
    struct kl_last_ids last_ids;       /* values for currval() and lastval() if the request has no connection */
    /* collects the results of the actions of a multi-action statement, such as DROP TABLE a, b; otherwise NULL */
    struct kl__compound_results *compound_results;
    struct kl__do_block *do_block; /* the running DO statement, whose current SQL is in `stmts`; otherwise NULL */
    int64_t txn_started_us;        /* the value of now() while kl__txn_run is running; otherwise 0 */
    /* limit on the binding work that the request may do before it yields the event loop */
    struct kl_sql_budget binding;
    size_t bind_until; /* if not 0, the statements from `current` up to this index must be bound in the query pool */
    /* statements before this index were just bound in the query pool, and are not bound again before they start */
    size_t bound_until;
    void (*send)(struct kl__run *r), (*sent)(struct kl__run *r); /* callbacks passed to kl__run_send */
    /* state of the current statement */
    struct kl__context ctx;
    struct kl__locker locker; /* owns the statement's row locks unless it runs in an open transaction */
    struct kl__lock_wait lock_wait;
    bool is_repeatable;               /* true if the statement can be sent again after it has been rolled back */
    struct kl_row_locker *row_locker; /* passed to struct kl_eval while a statement takes locks for FOR UPDATE */
    int64_t started_ns;
    unsigned retries;        /* number of times the statement was retried because the schema changed */
    struct kl_slice message; /* the statement's result message, set together with rc; otherwise empty */
    enum kl_rc rc;           /* the statement's result code; the details are in *err */
    /* data sources of the current statement */
    const struct kl__stmt *nested_steps; /* the steps of a routine's data-modifying WITH while it runs, or NULL */
    /* in a cluster, true if this node has applied everything that was committed when the request arrived */
    bool is_caught_up;
    /* the leader's term in which a write has started without a read barrier, until it is confirmed; otherwise 0 */
    uint64_t unconfirmed_term;
    void (*after_barrier)(struct kl__run *r); /* callback passed to kl__deferred_barrier_start */
    bool has_awaited_feed; /* with several Raft groups, true once the request has waited for global data */
    bool has_global_data;  /* outside group 0, true if SHARED tables are current enough for the request */
    int missing_group;     /* the group that did not respond during the last such wait, or -1 */
    struct kl__remote_rows *remote_rows; /* system table rows fetched from other cluster nodes; see remote_rows.h */
    void (*after_remote_rows)(struct kl__run *r);
    enum kl_thread_kind thread;  /* where a query runs if `writer` is NULL; see kl__run_thread */
    struct kl__row_cache *rows;  /* the event loop's row cache while reading on the loop; otherwise NULL */
    struct kl__scanned *scanned; /* scan statistics for EXPLAIN ANALYZE; otherwise NULL */
    /* the writer state (of a writer thread or an optimistic transaction) through which a transaction is currently
     * running; otherwise NULL */
    struct kl__writer *writer;
    struct kl_snapshot *snap;          /* the snapshot that a transaction reads; otherwise NULL */
    struct kl__read_view *view;        /* the read view (snapshot) of the current statement, or NULL */
    struct kl__as_of *as_of;           /* state of a running SELECT .. AS OF; otherwise NULL */
    struct kl__pg_catalog *pg_catalog; /* set while a native query with KL_USES_CATALOG runs; otherwise NULL */
    /* policy evaluation state if the current query has policy filters; otherwise NULL */
    struct kl_policy_state *policy_state;
    /* Receives the time at which a time-dependent result expires (see struct kl_eval); may be NULL. */
    int64_t *turns_us;
    /* passed to struct kl_eval, which records the rows that a live query depends on; may be NULL */
    struct kl_reads *reads;
    /* random state for struct kl_eval, used when the test setting execution.random_ways randomizes access paths */
    uint64_t random_state;
    /* native cost spent before the statement fell back to DuckDB; KL__IMMEDIATE_FALLBACK if it fell back without
     * trying; 0 if it did not fall back */
    uint64_t fallback_cost;
    struct kl__analysis *analysis;     /* execution statistics for EXPLAIN ANALYZE; otherwise NULL */
    struct kl__copy *copy;             /* state of a running COPY .. FROM STDIN */
    struct kl__optimistic *optimistic; /* state of a running optimistic execution, or NULL */
    /* While a transaction runs its statements as one unit, their indexes are unit_from <= i < unit_to. Otherwise both
     * are 0. */
    size_t unit_from, unit_to;
    union {
        struct kl__write write;
        struct kl__ddl *ddl;
        struct kl__txn *txn;
    };
};

/* ---- lifecycle of a run (run.c) ---- */
/* Allocates the state of a running request in the request's arena. Returns NULL if the request's memory is
 * exhausted. */
struct kl__run *kl__run_new(struct kl_engine_loop *l, struct kl_exec *x, void (*resume)(struct kl__run *r));
/* Ends the request with the result rc and calls its `done` callback. r is invalid afterwards. Called on the event
 * loop. */
void kl__run_end(struct kl__run *r, enum kl_rc rc);
/* Ends the request with the error of statement r->current. r is invalid afterwards. Called on the event loop. */
void kl__run_fail(struct kl__run *r, enum kl_rc rc);
/* Stores the statement's text in x->failed_sql for the error response, with secrets redacted. */
void kl__run_set_failed_sql(struct kl__run *r, const struct kl__stmt *s);
/* Makes statement i the current one, and sets its user, timestamps and result index. May be called on any thread. */
void kl__run_begin_statement(struct kl__run *r, size_t i);
/* Registers the request in system.queries. Called when the request leaves the event loop. */
void kl__run_enter(struct kl__run *r);
/* Posts `step` to the request's event loop. May be called on any thread. */
void kl__run_to_loop(struct kl__run *r, void (*step)(struct kl__run *r));
/* Posts `step` to the event loop after a cluster read barrier, that is, once this node has applied everything committed
 * so far. r->is_caught_up reports whether the barrier succeeded. With for_leader, it fails on a follower. */
void kl__run_after_read_barrier(struct kl__run *r, bool for_leader, void (*step)(struct kl__run *r));
/* Posts r->resume to the request's event loop. May be called on any thread. */
static inline void kl__run_resume(struct kl__run *r) { kl__run_to_loop(r, r->resume); }
/* Posts `step` to the query pool, which schedules users fairly and runs a task promptly once its deadline has passed so
 * that it can fail. Returns an error if the pool is full or the server is shutting down. */
enum kl_rc kl__run_to_pool(struct kl__run *r, void (*step)(struct kl__run *r));
/* Calls `send`, which encodes `bytes` bytes of buffered rows within r->ctx.steps and sets r->rc, then `sent`. If the
 * event loop's budget does not suffice, calls `send` again in the query pool. This and `sent` run on the event loop. */
void kl__run_send(struct kl__run *r, size_t bytes, void (*send)(struct kl__run *r), void (*sent)(struct kl__run *r));
/* Writes audit log entries for the use of EXECUTE AS USER and for statements that commit no changes, such as SHOW,
 * DESCRIBE, SUBSCRIBE, KILL LIVE QUERY and KILL JOB. Call it once per statement, after authorization. */
void kl__run_audit(struct kl__run *r, const struct kl__stmt *s);
/* Returns KL_E_NOT_LEADER if a statement must run on another node, because that node writes the audit log or because
 * the statement is a cluster command or uses a sequence. */
enum kl_rc kl__run_check_audit(struct kl__run *r);
/* Sends a formatted message and a row count, instead of rows, as the result of the current statement. */
void kl__run_message(struct kl__run *r, uint64_t rows, const char *fmt, ...) KL_PRINTF(3, 4);
/* Adds a copy of a job's id to the result of the current statement. */
enum kl_rc kl__run_add_job(struct kl__run *r, const char *id, struct kl_err *err);
/* Adds a copy of a warning to the result of the current statement, unless there is no space for it. */
void kl__run_add_warning(struct kl__run *r, const char *warning);
/* Sends the result of USE. */
void kl__run_report_namespace(struct kl__run *r, struct kl_slice name);
/* Initializes *ret for evaluating the expressions of b. Their results are allocated in the arena. */
void kl__eval_init(struct kl__run *r, const struct kl_bound *b, struct kl_arena *arena, struct kl_eval *ret);
#define KL__ONE_REQUEST_HINT                                                                                           \
    "Send BEGIN, the statements and COMMIT in one request, separated by semicolons, or set \"keep_transaction\" in "   \
    "each request."
/* Adds the statement that has just ended to system.statements, and logs it if it was slow. */
void kl__run_record_statement(struct kl__run *r, struct kl__stmt *s, enum kl_rc rc);

/* Implements kl__write.with_subqueries. The subqueries read the state from before the statement. Defined in
 * read/read.c. */
enum kl_rc kl__write_with_subqueries(struct kl__dml *d, enum kl_rc (*write)(struct kl__dml *d));

/* ---- row locks (lock_wait.c, lock_rows.c) ---- */
/* Waits for the lock that made the current statement fail with KL_E_LOCKED, and then calls `then` on the event loop.
 * r->rc is KL_OK if the lock was granted, and otherwise the error that the statement must fail with. */
void kl__run_wait_for_lock(struct kl__run *r, void (*then)(struct kl__run *r));
/* Works like kl__run_wait_for_lock, for an open transaction that is still in a lock's queue after KL_E_LOCK_PENDING. */
void kl__run_resume_lock_wait(struct kl__run *r, void (*then)(struct kl__run *r));
/* Returns true if a query, or the query inside a write, has a locking clause such as FOR UPDATE. */
bool kl__plan_locks_rows(const struct kl_plan *p);
/* Returns true if the statement locks the individual rows of such a query, which requires a transaction. */
bool kl__statement_takes_locks(const struct kl__stmt *s);
/* Returns KL_E_UNSUPPORTED if the statement has a locking clause, but cannot lock rows. */
enum kl_rc kl__check_locking_clause(const struct kl__stmt *s, struct kl_err *err);

/* ---- splitting and binding statements (bind.c) ---- */
/* Checks the request's SQL texts and parameters against the configured limits. */
enum kl_rc kl__run_check_limits(struct kl__run *r);
/* Returns true if the request has so much text or so many statements that it must be bound in the query pool. */
bool kl__must_bind_in_pool(const struct kl__run *r);
/* Splits the request's SQL texts into statements and appends them to r->stmts. */
enum kl_rc kl__run_split(struct kl__run *r, const struct kl_exec_part *parts, size_t n_parts);
/* Splits the request and binds every statement, so that an error in any statement is found before the first one has an
 * effect. */
enum kl_rc kl__run_prepare(struct kl__run *r, struct kl_plan_cache *cache);
/* Binds or rebinds a statement against the newest catalog, in the request's current namespace. On the event loop, the
 * work is charged to r->binding, and the result is KL_E_COSTLY when that budget is exhausted. */
enum kl_rc kl__run_bind(struct kl__run *r, struct kl__stmt *s, struct kl_plan_cache *cache);
/* Binds a routine's statement s->part, or its step s->step, for the current session and the catalog of r->writer. The
 * values are allocated in `arena`. The caller must release s even after an error. */
enum kl_rc kl__run_bind_nested(struct kl__run *r, struct kl__stmt *s, struct kl_arena *arena, struct kl_err *err);
/* Binds the statement if it has no plan, or if the catalog has changed since it was bound. */
enum kl_rc kl__run_bind_if_stale(struct kl__run *r, struct kl__stmt *s, struct kl_plan_cache *cache);
/* Calls kl__run_bind_if_stale for the statements from r->current up to r->bind_until. On an error, r->current is the
 * statement that failed. */
enum kl_rc kl__run_bind_ahead(struct kl__run *r, struct kl_plan_cache *cache);
/* Releases the plans and rows of all statements. */
void kl__run_release_statements(struct kl__run *r);
/* Releases the plans and rows of a list of statements. */
void kl__release_statements(struct kl__stmt *list, size_t n);
/* Returns the rows of the WITH item that the running statement reads as table t. */
static inline struct kl__rows *kl__run_item_rows(const struct kl__run *r, const struct kl_table *t) {
    return (r->nested_steps != NULL ? r->nested_steps : r->stmts)[t->id - KL_ROWS_TABLE_BASE].rows;
}
/* Returns the kind of thread on which the current statement reads its rows. */
static inline enum kl_thread_kind kl__run_thread(const struct kl__run *r) {
    return r->writer != NULL ? r->writer->thread : r->thread;
}
/* Returns true if the current statement may block or run for a long time. */
static inline bool kl__run_may_wait(const struct kl__run *r) { return kl__limits(kl__run_thread(r))->may_wait; }
/* Returns a budget for binding in the query pool, which ends with the statement's deadline. */
static inline struct kl_sql_budget kl__run_pool_budget(const struct kl__run *r) {
    return (struct kl_sql_budget){.until = r->ctx.until, .charge = r->request->charge};
}
/* Returns the budget for binding a statement while r->writer is running another one. */
static inline struct kl_sql_budget kl__run_nested_budget(const struct kl__run *r) {
    struct kl_sql_budget budget = kl__run_pool_budget(r);
    budget.max_steps = kl__writer_may_wait(r->writer) ? 0 : KL__TURN_STEPS;
    return budget;
}
/* Returns the calling thread's state for queries, while r->writer is running a statement. */
static inline struct kl__worker *kl__run_worker(const struct kl__run *r) {
    return kl__writer_may_wait(r->writer) ? kl_pool_thread_state() : r->writer->worker;
}
/* Returns the catalog against which statements are bound: the open transaction's own catalog if it has one, or else the
 * engine's. */
struct kl_catalog *kl__run_catalog(const struct kl__run *r);
/* Returns true if the plan is valid in `cat`: its tables have the schema versions that it was bound with, and its
 * indexes are ready. Defined in plan_validity.c. */
bool kl__plan_is_valid(const struct kl_cat *cat, const struct kl_plan *p);
/* Returns true if a query that is valid in the newest catalog can also read a snapshot whose catalog was `cat`. */
bool kl__plan_fits_snapshot(const struct kl_cat *cat, const struct kl_plan *p);
/* Returns true if the plan is valid in the newest catalog. Costs one atomic read if the catalog has not changed. */
bool kl__plan_is_valid_now(struct kl_engine *e, const struct kl_plan *p);

/* Returns true for the forms of KILL whose target is in the memory of some node. */
static inline bool kl__is_kill_on_any_node(enum kl_plan_kind k) {
    return k == KL_PLAN_KILL_QUERY || k == KL_PLAN_KILL_LIVE || k == KL_PLAN_KILL_TRANSACTION;
}

/* ---- reading (read/choose_executor.c, read/read.c) ---- */
/* Returns true if a query is expected to be short enough to run on the event loop. */
bool kl__runs_on_loop(const struct kl__run *r, const struct kl_bound *b);
/* Runs a short query on the event loop. Returns a code of kl__needs_pool, without having sent anything, if the
 * query must move to the query pool after all. */
enum kl_rc kl__read_on_loop(struct kl__run *r, const struct kl_bound *b, struct kl_sink *to, struct kl_err *err);
/* Runs a query and sends its rows to `to`. b is the current statement or the query inside it. Called in the query pool,
 * or on a writer (with r->writer set), where rows are read through the batches of their shards. */
enum kl_rc kl__read(
    struct kl__run *r, const struct kl_bound *b, struct kl_sink *to, struct kl__worker *w, struct kl_err *err);
/* Sends the result of EXPLAIN to the request's sink. Called on the event loop. Defined in explain.c. */
enum kl_rc kl__explain(struct kl__run *r, const struct kl_bound *b, struct kl_err *err);
/* Runs the statement for EXPLAIN ANALYZE or EXPLAIN (POLICIES), and sends its plan and statistics to the request's
 * sink. Called in the query pool. */
enum kl_rc kl__explain_analyze(struct kl__run *r, const struct kl_bound *b, struct kl__worker *w, struct kl_err *err);
/* The fixed result columns of EXPLAIN or of a KalamDB-specific statement (columns.c). */
struct kl__columns {
    const struct kl_sink_col *list;
    size_t n;
};
/* Returns the fixed result columns of a statement. The count is 0 if the statement returns no rows or its plan defines
 * the columns. */
struct kl__columns kl__fixed_columns(const struct kl_bound *b);
/* Begins a result in `to` with the fixed columns of statement r->current. */
enum kl_rc kl__begin_fixed_result(const struct kl__run *r, struct kl_sink *to, struct kl_err *err);
/* Runs SUBSCRIBE TO over HTTP, which returns one row that describes the WebSocket subscription to send. Defined in
 * show.c. */
enum kl_rc kl__describe_subscription(struct kl__run *r, const struct kl__stmt *s, struct kl_err *err);
/* Runs SHOW STATS FOR TABLE for the caller's partition. Called in the query pool. */
enum kl_rc kl__show_stats(struct kl__run *r, struct kl_table *t, struct kl_err *err);

/* ---- writing (write.c, write_input.c) ---- */
/* Initializes x for the write statement b, which may run on its own or inside a transaction. */
void kl__write_init(struct kl__run *r, const struct kl_bound *b, struct kl__write *x);
/* Runs the query inside a write statement, and stores its rows in x as the input of the write. The query's
 * parameters are allocated in `arena`. */
enum kl_rc kl__write_query(
    struct kl__run *r, struct kl__write *x, struct kl__worker *w, struct kl_arena *arena, struct kl_err *err);
/* Fails if rows that may be stored contain the _seq of an uncommitted row, which is only provisional. */
enum kl_rc kl__check_stored_seqs(const struct kl__rows *rows, size_t first_col, struct kl_err *err);
/* Sends the result of a write: its RETURNING rows or the number of changed rows. ws is the workspace of the committed
 * optimistic transaction in which x ran, or NULL. The encoding is charged to `steps`, which may be NULL. */
enum kl_rc kl__write_send_result(struct kl__run *r, const struct kl__write *x, const struct kl__workspace *ws,
    struct kl_steps *steps, struct kl_err *err);
/* Applies the write x and its AFTER triggers in the workspace of r->optimistic, and sets the shards of its commit. Does
 * not run the query inside the statement. Called in the query pool. */
enum kl_rc kl__write_in_workspace(struct kl__run *r, struct kl__workspace *ws, struct kl__write *x, struct kl_err *err);
/* Starts an INSERT, UPDATE or DELETE, and calls r->resume when it has finished. Called on the event loop. */
void kl__write_start(struct kl__run *r);

/* ---- sequence functions (sequences.c) ---- */
/* Evaluates one call of a sequence function, such as nextval(), for the request whose state contains s. May be called
 * on any thread that evaluates the request's expressions. */
enum kl_rc kl__sequence_call(struct kl_sequence_calls *s, struct kl_sequence_call *c, struct kl_err *err);
/* Commits the sequence counters in r->counters, which must not be empty, and calls `done` with the result in r->rc.
 * Called on the event loop. */
void kl__run_store_counters(struct kl__run *r, void (*done)(struct kl__run *r));

/* ---- statements that are split into pieces (compound.c); called on the event loop ---- */
/* Starts collecting the results of the actions of a multi-action statement, such as DROP TABLE a, b, and begins a
 * transaction for them unless one is open. Called before the first action. */
enum kl_rc kl__compound_begin(struct kl__run *r);
/* Decides whether the statement can restart if the commit of its own transaction fails. */
void kl__compound_before_commit(struct kl__run *r);
/* Prepares to run the current DO block or function call again after KL_E_CONFLICT. Returns false if the client must
 * receive the error instead. */
bool kl__compound_restart(struct kl__run *r);
/* Returns the arena for the variables of a block. A restart of the block resets it. */
struct kl_arena *kl__compound_arena(struct kl__run *r);
/* Returns true if the return value of a function call was withheld until the commit. In that case, sends it and resumes
 * the request, which the caller must no longer use. */
bool kl__compound_send_row(struct kl__run *r);
/* Returns true if the open transaction was begun for a multi-action statement and must still be committed. Called after
 * the last action. */
bool kl__compound_must_commit(const struct kl__run *r);
/* Sends the combined result of a multi-action statement if `done` is true. Otherwise rolls back the transaction that
 * was begun for it, if any. */
void kl__compound_end(struct kl__run *r, bool done);

/* ---- topic statements (topic.c) ---- */
/* Starts CONSUME, ACK, NACK, PUBLISH or ALTER TOPIC .. SET GROUP, and calls r->resume when it has finished. Called on
 * the event loop. */
void kl__topic_start(struct kl__run *r);
/* Runs ACK or PUBLISH inside a transaction. w is a writer thread's writer or the private writer of the transaction's
 * workspace. */
enum kl_rc kl__topic_in_transaction(
    struct kl__run *r, const struct kl_plan *plan, struct kl__writer *w, struct kl_err *err);
/* Implements pg_notify(): adds a topic message or a notification to the transaction in which the expression is
 * evaluated. Returns KL_E_NEEDS_POOL on a writer thread, so that the statement runs again in a workspace. */
enum kl_rc kl__notify(struct kl_sequence_calls *calls, const struct kl_session *s, struct kl_slice channel,
    struct kl_slice payload, struct kl_err *err);
/* Implements kl_sequence_calls.broadcast in the same way. */
enum kl_rc kl__broadcast(
    struct kl_sequence_calls *calls, const struct kl_session *s, const struct kl_broadcast *b, struct kl_err *err);
/* Returns true if a query, or the query inside a write, calls pg_notify(), which requires a transaction. */
bool kl__statement_notifies(const struct kl__stmt *s);

/* ---- optimistic execution (request/txn/optimistic.c) ---- */
/* State of a write that is too slow for the writer thread, and therefore runs optimistically in the query pool. It must
 * stay valid until kl__optimistic_end is called. */
struct kl__optimistic {
    /* input fields */
    struct kl__txn_shard *shards; /* shards that the commit changes */
    size_t n_shards;
    bool retries_longer; /* true if the limits of call_retry.h apply */
    /* Performs the whole write in the workspace, which keeps its changes private until the commit. Called in the query
     * pool with r->snap set to the workspace's snapshot, and called again after each conflict. */
    enum kl_rc (*write)(struct kl__run *r, struct kl__workspace *ws, struct kl__worker *q, struct kl_err *err);
    /* Optional callback that is called on the writer thread instead of kl__workspace_commit. */
    enum kl_rc (*commit)(struct kl__run *r, struct kl__writer *w, struct kl_err *err);
    /* Called on the event loop when the optimistic execution has finished. It must call kl__optimistic_end. */
    void (*done)(struct kl__run *r);
    /* output fields */
    enum kl_rc rc;
    struct kl_err err;
    /* private fields */
    struct kl__run *run;
    struct kl_charge charge;
    struct kl__txn_command command;
    struct kl__workspace *ws; /* uncommitted changes and read set of the latest attempt */
    struct kl__txn_hold *hold;
    struct kl__call_retries call_retries;
    /* true if the statement's deadline was shortened because it may block other commits to its partitions only for a
     * limited time */
    bool deadline_shortened;
    int64_t original_deadline_ns; /* the statement's deadline before it was shortened */
    unsigned conflicts;
    bool ignores_locks; /* true if the commit does not wait for the row locks of other transactions */
};
/* Starts the optimistic execution b, which ends with a call of b->done. Called on the event loop. */
void kl__optimistic_start(struct kl__run *r, struct kl__optimistic *b);
/* Copies the result code and error of the optimistic execution to r. Called from the `done` callback. */
void kl__optimistic_copy_result(struct kl__run *r);
/* Ends the optimistic execution: lets other transactions commit to any partitions that it had blocked, frees its
 * private changes, and releases its memory from the budget. Does nothing if none is active. */
void kl__optimistic_end(struct kl__run *r);

/* ---- transactions (request/txn/stages.c) ---- */
/* Runs the transaction from the BEGIN at r->current to its COMMIT or ROLLBACK, and then calls r->resume with r->current
 * at the last of its statements. Called on the event loop. */
void kl__txn_start(struct kl__run *r);
/* Runs all statements of a request that has no BEGIN as one transaction, and then calls r->resume. */
void kl__txn_start_whole(struct kl__run *r);
/* Runs the statement at r->current as a transaction of its own, and then calls r->resume. A statement with a
 * data-modifying WITH includes all of its steps. */
void kl__txn_start_steps(struct kl__run *r);

/* ---- transactions that outlive a request (request/txn/attach.c, request/txn/open.c) ---- */
/* Prepares a statement to run in the caller's transaction block: rejects a write in a read-only block, and opens
 * r->open if the statement needs it. Defined in request/txn/block.c. */
enum kl_rc kl__block_enter(struct kl__run *r, const struct kl__stmt *s);
/* Acquires the open transaction that the request names, if any, and stores it in r->open. */
enum kl_rc kl__run_acquire_open(struct kl__run *r);
/* Detaches r->open at the end of the request. The transaction stays open if keep_transaction is set, and is rolled back
 * otherwise. Returns the request's result code. */
enum kl_rc kl__run_detach_open(struct kl__run *r, enum kl_rc rc);
void kl__run_end_open(struct kl__run *r); /* Ends the transaction r->open and discards its uncommitted changes. */
/* Runs the BEGIN at r->current for a transaction whose statements run one by one, and then calls r->resume. Called on
 * the event loop, like the four functions below. */
void kl__open_start(struct kl__run *r);
/* Returns true if the statement must run inside r->open. Other statements neither change anything nor read stored rows,
 * so they run as they would outside a transaction. */
bool kl__open_includes(const struct kl__run *r, const struct kl__stmt *s);
/* Runs statement r->current inside r->open, and then calls r->resume. */
void kl__open_run(struct kl__run *r);
/* Commits r->open, whose last statement is r->current, and then calls r->resume. */
void kl__open_commit(struct kl__run *r);
/* Returns true if the statement is DDL that is allowed in the open transaction r->open. Such a statement runs in its
 * own call of kl__open_step. */
bool kl__open_accepts_ddl(const struct kl__run *r, const struct kl__stmt *s);
/* A unit of work that kl__open_step runs in the workspace of an open transaction. */
typedef enum kl_rc kl__step_in_open(struct kl__run *r, struct kl__workspace *ws, struct kl_err *err);
/* Runs `step`, which belongs to statement r->current, inside r->open, and rolls back its changes if it fails. Called in
 * the query pool. */
enum kl_rc kl__open_step(struct kl__run *r, kl__step_in_open *step, struct kl_err *err);

#endif

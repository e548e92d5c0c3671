/* The interface for running a request of one or more statements, and for running a query outside a request. */
#ifndef KL_REQUEST_H
#define KL_REQUEST_H

#include "duckdb/api.h"
#include "sql/plan/policy_filter.h"
#include "storage/writer/shard.h"

/* ---- a request of one or more statements ---- */
/* One SQL text of a request, with its own parameters. */
struct kl_exec_part {
    struct kl_slice sql;         /* text of one or more statements */
    const struct kl_val *params; /* values of $1, $2 and so on, shared by all statements in the text */
    size_t n_params;
};
/* The source of the data that follows COPY .. FROM STDIN in a request. All callbacks run on the event loop. */
struct kl_feed {
    /* Requests the next chunk of input, which replaces the contents of `out`. The source calls `take` when the chunk is
     * available, possibly before this function returns. */
    void (*read)(struct kl_feed *f, struct kl_buf *out);
    void (*stop)(struct kl_feed *f); /* Cancels a pending read, so that `take` is not called for it. */
    /* number of rows of the same import that earlier requests with the same Idempotency-Key sent */
    uint64_t rows_before;
    _Atomic int percent; /* percentage of the import received so far, or -1 if unknown; may be read from any thread */
    /* Callback that the consumer of the input sets, and that is called when a read completes. `last` is true for the
     * final chunk. If rc is not KL_OK, the read has failed with `err` and there is no chunk. */
    void (*take)(struct kl_feed *f, bool last, enum kl_rc rc, const struct kl_err *err);
    void *reader;
};

/* The parameter types and result columns of a statement. */
struct kl_description {
    /* On input, the parameter types that the client specifies, with KL_T_NULL for those to infer; there may be fewer
     * than the statement has. On output, the types of all parameters, allocated in the request's arena. */
    const struct kl_type *params;
    size_t n_params;
    /* output fields */
    bool has_rows;
    const struct kl_sink_col *cols; /* result columns, allocated in the request's arena */
    size_t n_cols;
};

/* A transaction block that the caller has started without sending a BEGIN statement to the engine. It requires
 * keep_transaction. */
struct kl_exec_block {
    bool begun;
    /* true if the client sent no BEGIN; a statement that is not allowed in a transaction may then run on its own */
    bool implicit;
    bool read_committed; /* true for READ COMMITTED, false for SERIALIZABLE */
    bool read_only;      /* rejects writes, even if no transaction has begun */
    bool is_cursor;      /* rejects writes, because the client may not fetch all rows of the query */
    uint32_t max_rows;   /* number of rows after which the client may stop fetching, or 0 */
    int64_t started_us;  /* the value of now(), or 0 to use the engine's clock */
};

/* The USER tables whose rows may have influenced the caller's later statements (migration/migration.c). */
struct kl_queried_tables {
    struct kl_queried_table {
        uint32_t id;
        bool over_all_users;
    } list[32];
    uint8_t n;
    bool has_overflowed; /* if true, every table counts as queried */
};

/* A hook that writes additional records in the caller's scope, which are committed atomically with a transaction's
 * rows. */
struct kl__writer;
struct kl_exec_commit_hook {
    /* Called on the writer thread after the last statement. An error rolls back the transaction. `matched` is the
     * number of rows that the transaction's writes changed or found to have the new values already. */
    enum kl_rc (*apply)(struct kl_exec_commit_hook *hook, struct kl__writer *w, uint64_t matched, struct kl_err *err);
};

/* The facts in a statement's result message that programs need. The strings are valid until the request ends. */
struct kl_result_fields {
    const char **job_ids; /* the jobs that the statement has started */
    size_t n_job_ids;
    const char *warnings[4];
    size_t n_warnings;
    struct kl_slice ns; /* the namespace that USE has selected */
    bool has_notice;    /* the message reports more than success, for example that the statement was skipped */
};

struct kl_temp_space; /* defined in read/temp_file.c */
struct kl_exec {
    /* input fields */
    struct kl_session session; /* user, role, actor and namespace; USE changes the namespace for later statements */
    const struct kl_exec_part *parts;
    size_t n_parts;          /* number of SQL texts in `parts`; at least 1 */
    bool transaction;        /* runs all statements as one transaction, without a BEGIN */
    bool must_be_repeatable; /* rejects the request unless it is one query that cannot write */
    /* True if the server generated the SQL, which exempts it from the allow list. No client input may set this. */
    bool is_server_sql;
    /* True if `session` has the identity and role of the account that started the work. It must stay false if the
     * server has chosen them on behalf of another caller, because it lets trusted accounts use DuckDB. */
    bool has_caller_session;
    /* If true, a transaction that is open at the end of the request stays open for later requests of the same actor.
     * Otherwise it is rolled back and the request fails. */
    bool keep_transaction;
    /* on input, the transaction to continue; on output, the transaction that is still open; empty if there is none */
    struct kl_slice transaction_id;
    /* If not NULL, the request's only statement is described instead of run. The request must then have no parameter
     * values, and the sink is not called. */
    struct kl_description *describe;
    struct kl_feed *feed; /* input data for the request's only statement, which must be a COPY; NULL if there is none */
    struct kl_exec_commit_hook *commit_hook; /* optional commit hook; requires `transaction` */
    /* The SQL is the translation of a request of another protocol. It has neither HTTP's options nor a mark. */
    bool is_translated;
    /* Optional; requires `transaction` and a single statement. If that may write, receives its row count before the
     * commit, on any thread. An error rolls it back. Not called for a function call that always returns one row. */
    enum kl_rc (*check_row_count)(struct kl_exec *x, uint64_t n_rows, struct kl_err *err);
    struct kl_exec_block block;
    /* The engine adds to this set. A PostgreSQL connection keeps it until its transaction ends. */
    struct kl_queried_tables queried;
    struct kl_slice role;    /* if not empty, every statement runs as this user; see also session.has_set_role */
    bool sets_timeout;       /* true if timeout_ms overrides the server's statement timeout */
    int64_t timeout_ms;      /* statement timeout if sets_timeout is true; 0 means no timeout */
    int64_t lock_timeout_ms; /* limit on each wait for a row lock; if 0, only the statement timeout applies */
    /* Without a connection: the settings (kl_settings_encode) with which the request starts, or empty for the defaults.
     * A request that ends with KL_E_WRONG_GROUP replaces them with those that its remaining statements need. */
    struct kl_slice settings;
    /* The Idempotency-Key, or empty. A request that is sent again with the same key within a day receives the first
     * response instead of running again. A key requires get_response and set_response, which may be called on any
     * thread. */
    struct kl_slice idempotency_key;
    /* True if another node forwarded the request, which fails with KL_E_NOT_LEADER unless this node is the leader. A
     * forwarded statement of a PostgreSQL connection may also fail with KL_E_LOCK_PENDING instead of waiting for a row
     * lock. It has then had no effect and must be sent again. */
    bool forwarded;
    int64_t max_staleness_ms; /* in a cluster, how far reads may lag behind the latest commit; -1 means no limit */
    bool has_uploads;         /* true if the request includes files that kl_engine_upload has stored, or a document */
    /* if not empty, identifies the request for idempotency instead of its SQL text, which may differ between retries */
    struct kl_slice idempotency_content;
    struct kl_slice (*get_response)(struct kl_exec *x); /* Returns everything that the sink has received, as text. */
    /* Sets the request's whole response to text that get_response returned for an earlier execution. The text replaces
     * any results that the sink has received. */
    void (*set_response)(struct kl_exec *x, struct kl_slice response);
    struct kl_sink *sink; /* receives one result set (begin to end) or one message per statement, in order */
    /* Set only if the request is one statement whose result may exceed the memory. The sink must then discard its rows
     * if the statement fails or calls `begin` again. */
    struct kl_temp_space *temp_space;
    struct kl_arena *arena;   /* the request's arena, used by whichever thread is running the request */
    struct kl_charge *charge; /* accounts for the request's memory; NULL if it is not accounted for */
    _Atomic bool cancelled;   /* set when the client has disconnected */
    /* Optional callback that checks the caller again after a read barrier, because the commits applied in the meantime
     * may have ended the session. Called on the event loop. */
    enum kl_rc (*check_caller)(struct kl_exec *x);
    /* Called exactly once on the event loop when the request ends, possibly before kl_engine_exec returns. */
    void (*done)(struct kl_exec *x);
    void *ctx;
    /* output fields that are valid while a sink callback runs */
    struct kl_slice as_user; /* user of the statement whose result is being written */
    struct kl_slice notice;  /* notice for the result set that is ending; otherwise empty */
    size_t statement;        /* zero-based index of the statement whose result is being written */
    uint64_t rows; /* row count of the latest result or message; set by the sink implementation, which may leave it 0 */
    _Atomic uint64_t rows_so_far; /* number of rows in the current result so far; set by the sink implementation */
    /* The fields of the next result message. A sink that sends or buffers them must then reset them. */
    struct kl_result_fields result;
    /* output fields that are valid when `done` is called */
    int64_t change;    /* change ID of the request's last commit that UNDO can revert; 0 if there is none */
    bool under_policy; /* true if a statement uses a table whose policies hide rows from the caller */
    bool repeated; /* true if the response is the stored response of an earlier request with the same Idempotency-Key */
    bool is_lost;  /* true if that response was too large to store, so that it has only the key of the written row */
    enum kl_rc rc;
    /* The error. Its message starts with "Statement N failed: " if executing statement N failed. Its position is
     * relative to the request's SQL text, or to one of them if there are several. */
    struct kl_err err;
    struct kl_slice failed_sql;        /* text of the statement that failed */
    struct kl__deliveries *deliveries; /* topic messages that the response delivers to a consumer group, or NULL */
    /* The notices that functions have raised (sql/exec/notices.h), or NULL. Also valid while a sink callback runs. */
    struct kl_notices *notices;
    /* private to the engine */
    void *run;
};
/* Starts running the request x, and calls x->done when it has finished. The caller must keep x valid until then. Called
 * on the event loop that l belongs to. */
void kl_engine_exec(struct kl_engine_loop *l, struct kl_exec *x);
/* Appends the PostgreSQL command tag of the current statement, such as "INSERT 0 3" or "DROP TABLE". Must be called
 * from the sink's `end` or `message` callback. */
void kl_engine_command_tag(const struct kl_exec *x, uint64_t row_count, struct kl_buf *out);
/* Sets and returns the error for a request whose read barrier (kl_raft_read_barrier) has failed. */
enum kl_rc kl_engine_read_barrier_error(struct kl_engine *e, bool forwarded, struct kl_err *err);
#define KL_TRANSACTION_LOST "the transaction was lost with the node that was running it; retry the transaction"
/* Returns false if the SQL text certainly contains no statement that commits an open transaction. */
bool kl_engine_may_commit(struct kl_slice sql);
/* Releases the topic messages in x->deliveries for immediate redelivery, because the response did not reach the client.
 * Called on the event loop after `done`. Calling it twice is harmless. */
void kl_engine_exec_undelivered(struct kl_engine_loop *l, struct kl_exec *x);

/* ---- a query outside a request ---- */
/* Evaluates parts of a plan. `ev` can run its steps and its policies. */
typedef enum kl_rc kl_query_fn(void *ctx, struct kl_eval *ev, struct kl_err *err);
/* The arguments for one execution of a query plan. */
struct kl_query_run {
    const struct kl_session *session; /* determines which rows the query can see */
    const struct kl_bound *bound;     /* a KL_PLAN_SELECT plan with its parameter values */
    struct kl_sink *sink;             /* receives the rows, and can limit their number by rejecting one */
    const _Atomic bool *cancelled; /* optional flag that is polled; if it is set, the query fails with KL_E_CANCELLED */
    int64_t timeout_ms; /* time after which the query fails with KL_E_TIMEOUT; 0 uses the statement timeout */
    /* optional; lowered to the time at which a comparison with the clock will change its result (see struct kl_eval);
     * only the native executor sets it */
    int64_t *turns_us;
    struct kl_reads *reads;   /* optional; receives the rows on which the result depends (sql/exec/reads.h) */
    struct kl_snapshot *snap; /* optional; replaces the snapshot that the call would take */
    kl_query_fn *evaluate;    /* optional; is called instead of running the query, and requires `snap` */
    void *ctx;
};
/* Runs a query on the calling thread, which must belong to the query pool, with the usual time and memory limits of a
 * SELECT. All reads use one snapshot taken after the call began, so the query sees every change that the engine's
 * change listener had been notified of by then. Returns KL_E_STALE_PLAN if the catalog has changed and the query must
 * be bound again. */
enum kl_rc kl_engine_query(struct kl_engine *e, const struct kl_query_run *q, struct kl_err *err);
/* A partition that a plan reads. `table` is borrowed from the plan. `user` is borrowed from the argument of
 * kl_engine_query_reads, and is empty for a SHARED table. */
struct kl_partition {
    struct kl_table *table;
    struct kl_slice user;
    uint16_t shard;
};
#define KL_QUERY_PARTITIONS_MAX (KL_DUCKDB_MAX_SCANS + KL_SUBQUERIES_MAX)
/* Stores in `ret` the distinct partitions that a plan reads for a user, and returns their number. System tables are
 * omitted. */
size_t kl_engine_query_reads(struct kl_engine *e, const struct kl_plan *p, struct kl_slice user,
    struct kl_partition ret[KL_QUERY_PARTITIONS_MAX]);
/* Sets *ret_seq to the highest _seq of a shard that the snapshot contains, and waits briefly until the change listener
 * has received the changes up to it. Returns false if either fails. Call it in the query pool. */
bool kl_engine_await_reported(struct kl_engine *e, struct kl_snapshot *snap, uint16_t shard, int64_t *ret_seq);

/* The start of the INSERT statement for each batch of a PostgreSQL COPY except the last (txn/open_copy.h). It is part
 * of the text, so that it is forwarded to the leader. */
#define KL_CONTINUED_COPY "INSERT /* continues COPY */"

#endif

/* A request of 1..n statements, and a query outside of one. */
#ifndef KL_ENGINE_REQUEST_REQUEST_H
#define KL_ENGINE_REQUEST_REQUEST_H

#include "duck/duck.h"
#include "engine/shard/shard.h"
#include "sql/plan/guard.h"

/* ---- one request: 1..n statements ---- */
/* A text with parameters of its own. */
struct kl_exec_part {
    struct kl_slice sql;         /* one or more statements */
    const struct kl_val *params; /* $1.. of all of them */
    size_t n_params;
};
/* What follows COPY .. FROM STDIN in its request. Everything here runs on the loop. */
struct kl_feed {
    /* Asks for the next piece of text, into `out`, which is cleared; `take` comes later, or at once. */
    void (*read)(struct kl_feed *f, struct kl_buf *out);
    void (*stop)(struct kl_feed *f); /* the piece that was asked for is not wanted any more: `take` does not come */
    uint64_t rows_before;            /* of the same import, in earlier requests with the same key */
    _Atomic int percent;             /* of the import that has come; -1: not known. Any thread reads it */
    /* the reader's: last, the text ends with it; rc, with err, there will be none */
    void (*take)(struct kl_feed *f, bool last, enum kl_rc rc, const struct kl_err *err);
    void *reader;
};

/* What a statement would answer, and what it takes. */
struct kl_description {
    /* in: the types that the client gives, KL_T_NULL where the statement decides; there may be fewer than it has.
     * out: the types of all its parameters, in the request's arena */
    const struct kl_type *params;
    size_t n_params;
    /* out */
    bool has_rows;
    const struct kl_sink_col *cols; /* in the request's arena */
    size_t n_cols;
};

/* A transaction that the caller has begun without a statement. It needs keep_transaction. At READ COMMITTED a request
 * may end with KL_E_DECLINED: another transaction has locked a row, nothing was done, and it has to be sent again. */
struct kl_exec_block {
    bool begun;
    bool implicit;       /* without a BEGIN of the client's: a statement that no transaction takes may run by itself */
    bool read_committed; /* else serializable */
    bool read_only;      /* also when none has begun */
    int64_t started_us;  /* the value of now(); 0: the engine uses its own clock */
};

/* Something of the caller's own scope that commits with a transaction's rows, or not at all. */
struct kl__writer;
struct kl_exec_rider {
    /* On the writer, after the last statement; an error rolls the transaction back. matched: rows that its writes have
     * changed, or found to be so already. */
    enum kl_rc (*apply)(struct kl_exec_rider *rider, struct kl__writer *w, uint64_t matched, struct kl_err *err);
};

struct kl_exec {
    /* in */
    struct kl_session session; /* user, role, actor, ns ...; USE changes ns for later statements */
    const struct kl_exec_part *parts;
    size_t n_parts;   /* 1 or more */
    bool transaction; /* all statements are one, without a BEGIN */
    /* A transaction that is open at the request's end stays so for later requests of the same actor. Else it is rolled
     * back, and the request fails. */
    bool keep_transaction;
    struct kl_slice transaction_id; /* in: the one to go on in, or empty; out: the one that is open, or empty */
    /* The only statement is described, not run: its part has no params, and the sink is not called. NULL: it runs. */
    struct kl_description *describe;
    struct kl_feed *feed;        /* for the only statement, which is a COPY; NULL: nothing follows */
    struct kl_exec_rider *rider; /* needs `transaction` and a write; NULL: none */
    struct kl_exec_block block;
    struct kl_slice role; /* every statement runs as inside EXECUTE AS USER; empty: as the session's user */
    bool sets_timeout;    /* of statements, in place of the server's */
    int64_t timeout_ms;   /* then; 0: none */
    /* The request happens once: sent again under this key within a day, it is answered as the first time. Then the
     * other two are called, on whatever thread it is. Empty: it happens as often as it comes. */
    struct kl_slice once_key;
    bool passed_on;           /* by another server, which took this one for the leader: KL_E_NOT_LEADER if it is not */
    int64_t max_staleness_ms; /* in a cluster: it may miss what others have committed for so long; -1: any */
    bool brings_files;        /* that kl_engine_upload has stored */
    struct kl_slice once_asked; /* what it asks for, where the parts' texts differ each time; empty: they tell */
    struct kl_slice (*answered)(struct kl_exec *x);              /* all that the sink was given, as text */
    void (*answer)(struct kl_exec *x, struct kl_slice answered); /* such a text in place of all results */
    struct kl_sink *sink;                                        /* one begin..end or message per statement, in order */
    struct kl_arena *arena;                                      /* of the request; used by whichever thread runs it */
    struct kl_charge *charge; /* pays for the memory that the request takes; NULL: nobody does */
    _Atomic bool cancelled;   /* set when the client has gone */
    /* On the loop, when it has waited for the commits of a cluster, which may have ended the session. Or NULL. */
    enum kl_rc (*check_caller)(struct kl_exec *x);
    void (*done)(struct kl_exec *x); /* on the loop, exactly once; may run before kl_engine_exec returns */
    void *ctx;
    /* out: state while a sink function runs */
    struct kl_slice as_user;      /* of the statement whose result is being written */
    size_t statement;             /* its index */
    uint64_t rows;                /* of the newest result or message: set by whoever implements the sink; may stay 0 */
    _Atomic uint64_t rows_so_far; /* of the result under way; the same */
    /* out: at done */
    int64_t change;    /* number of its last commit that UNDO can take back; 0: none */
    bool under_policy; /* a statement names a table whose policies hide rows from its caller */
    bool repeated;     /* the answer is that of the first time */
    enum kl_rc rc;
    struct kl_err err; /* message prefixed "Statement N failed: " when execution of statement N failed; position is in
                          the text of the request or part */
    struct kl_slice failed_sql; /* text of the failing statement */
    char failed_table[64 + 1];  /* that it writes, when it has violated a constraint; else empty */
    struct kl__lent *lent;      /* messages of topics that the answer hands out, or NULL */
    /* the engine's own */
    void *run;
};
void kl_engine_exec(struct kl_engine_loop *l, struct kl_exec *x);
/* PostgreSQL's command tag of the statement whose sink function `end` or `message` runs: "INSERT 0 3", "DROP TABLE". */
void kl_engine_command_tag(const struct kl_exec *x, uint64_t row_count, struct kl_buf *out);
/* The error of a request for which kl_cluster_when_read has failed. */
enum kl_rc kl_engine_not_fresh(struct kl_engine *e, bool passed_on, struct kl_err *err);
#define KL_TRANSACTION_LOST "The transaction is lost with the server that had it: begin it again"
/* False: nothing in it ends an open transaction by keeping what it did. */
bool kl_engine_may_commit(struct kl_slice sql);
/* The answer did not reach the client: x->lent is given back, for others to have at once. On the loop, after `done`;
 * twice is fine. */
void kl_engine_exec_unread(struct kl_engine_loop *l, struct kl_exec *x);

/* ---- a query outside a request ---- */
/* One run of a query's plan. */
struct kl_query_run {
    const struct kl_session *session; /* whose rows it sees */
    const struct kl_bound *bound;     /* plan (SELECT or DUCK) and values */
    struct kl_sink *sink;             /* takes the rows, and bounds their number by refusing one */
    const _Atomic bool *cancelled;    /* looked at now and then: KL_E_CANCELLED; NULL: never */
    int64_t timeout_ms;               /* 0: that of statements; KL_E_TIMEOUT */
    int64_t *turns_us;                /* as in struct kl_eval, when the native executor runs it; NULL */
    struct kl_reads *reads;           /* gets the rows on which the result depends (sql/exec/reads.h); NULL */
};
/* Runs it on the calling thread, which is one of the query pool, within the limits on memory and rows that any SELECT
 * has. All that it reads is of one moment after the call began: it sees every change that the listener has heard of by
 * then. KL_E_STALE_PLAN: the catalog has changed, bind again. */
enum kl_rc kl_engine_query(struct kl_engine *e, const struct kl_query_run *q, struct kl_err *err);
/* What a plan reads for a user: each partition once. table is borrowed from the plan, user from the argument (empty:
 * SHARED). Returns how many. */
struct kl_partition {
    struct kl_table *table;
    struct kl_slice user;
    uint16_t shard;
};
#define KL_QUERY_PARTITIONS_MAX (KL_DUCK_MAX_SCANS + KL_SUBQUERIES_MAX)
size_t kl_engine_query_reads(struct kl_engine *e, const struct kl_plan *p, struct kl_slice user,
    struct kl_partition ret[KL_QUERY_PARTITIONS_MAX]);

#endif

/* Declarations shared by the files that run transactions: stages.c (where a transaction runs), allowed.c (what it may
 * contain), run.c (its statements) and open.c (transactions that outlive their request).
 *
 * All state declared here belongs to one request. Only the workspace (txn/txn.h), which holds the changes and the read
 * set, can outlive a request. */
#ifndef KL_REQUEST_TXN_STAGES_H
#define KL_REQUEST_TXN_STAGES_H

#include "request/run.h"
#include "request/txn/results.h"
#include "sql/exec/exec.h"
#include "storage/jobs/running.h"
#include "txn/footprint.h"
#include "txn/txn.h"

#define KL__TXN_READ_STEPS 5000000 /* total work of a transaction's reads and triggers on a writer thread */

/* The stage of a transaction. stages.c has the state diagram and the table of allowed transitions. */
enum kl__txn_stage {
    KL__STAGE_BOUND,      /* on the event loop; the statements are bound */
    KL__STAGE_SHORT,      /* on a writer thread, which runs the statements and the commit as one command */
    KL__STAGE_READING,    /* in the query pool; the transaction only reads */
    KL__STAGE_OPTIMISTIC, /* the statements run in a workspace in the query pool, and a writer thread commits it */
    KL__STAGE_ENDED,
};

struct kl__txn_table;
struct kl__txn {
    struct kl__run *run;
    enum kl__txn_stage stage;
    struct kl__txn_command command;   /* the writer command that runs the transaction in KL__STAGE_SHORT */
    struct kl__optimistic optimistic; /* state of the optimistic execution in KL__STAGE_OPTIMISTIC */
    struct kl__txn_entry entry;       /* entry in system.transactions while the transaction runs */
    struct kl__txn_table *tables;     /* tables that the statements use */
    /* The transaction's statements have the indexes from <= i < to. `to` is the index of COMMIT or ROLLBACK, or one
     * past the last statement. */
    size_t from, to;
    /* true if there is no BEGIN and COMMIT, as for a whole request or one statement with a data-modifying WITH */
    bool implicit;
    bool writes, rollback, read_only;
    bool needs_pool; /* the statement of an open transaction is too costly for the event loop */
    /* true if the transaction depends only on the rows that it writes or locks, and not on those that it reads */
    bool read_committed;
    struct kl_row_locker row_locker; /* locks the rows of queries with FOR UPDATE */
    struct kl__footprint footprint;  /* an open transaction keeps it in its workspace until COMMIT */
    /* With sharding, an UNDO of both a user's and shared changes commits twice. These are the result rows of each pass,
     * the current pass, and whether another one follows. */
    struct kl__rows *undo_rows[2];
    size_t undo_pass;
    bool has_next_pass;
    struct kl__validation *validation; /* see groups/validation.h */
    char id[40];
    struct kl__txn_shard *shards;
    size_t n_shards;
    struct kl__results results; /* results of a writing transaction, buffered until it has committed */
    /* uncommitted changes and read set in KL__STAGE_OPTIMISTIC or of r->open; otherwise NULL */
    struct kl__workspace *ws;
    struct kl__txn_statement *statement; /* the innermost running statement (execute.h), or NULL */
    int64_t change;                      /* ID of the commit in the history; 0 if there is none */
    uint64_t matched;   /* number of rows that the writes changed or found to have the new values already */
    int64_t read_steps; /* work of reads while running on the writer thread */
    /* evaluation steps spent on the expressions of INSERT statements while running on the writer thread */
    uint64_t insert_steps;
};
/* Binds the transaction's statements and rejects those that are not allowed in it. On an error, run->current is the
 * statement that failed. */
enum kl_rc kl__txn_check(struct kl__txn *x);
/* Adds a shard to the transaction's list of shards, unless it is already there. */
void kl__txn_add_shard(struct kl__txn *x, struct kl__shard *shard);
/* Adds the shards that idempotency records, inbox records and the commit hook need, once the footprint is complete. */
void kl__txn_add_record_shards(struct kl__txn *x);
/* Runs all statements of the transaction. w is a writer thread's writer, the workspace's private writer, or NULL for a
 * read-only transaction. Returns KL_E_END for ROLLBACK, and a code of kl__needs_pool if the work would block the
 * writer thread for too long. */
enum kl_rc kl__txn_run(struct kl__txn *x, struct kl__writer *w, struct kl__worker *q, struct kl_err *err);
/* Implements kl_row_locker.lock for the `row_locker` member of a writing transaction. Returns KL_E_LOCKED
 * if the statement must be rolled back and wait. Defined in lock_rows.c. */
enum kl_rc kl__txn_lock_row(struct kl_row_locker *locker, const struct kl_row_lock *clause, int64_t seq,
    struct kl_eval *ev, bool *ret_skipped, struct kl_err *err);
/* Returns true for DDL that a transaction can roll back, which is the kind of DDL that migrations contain. */
bool kl__is_transactional_ddl(const struct kl_plan *p);
bool kl__table_is_transactional(
    const struct kl_table *t); /* Returns true if t is a USER or SHARED table. Accepts NULL. */

/* Opens in `ws` the user's partitions of all tables that a plan uses. Defined in reads.c, like the next two. */
enum kl_rc kl__txn_open_plan(
    struct kl__workspace *ws, struct kl_slice user, const struct kl_plan *p, struct kl_err *err);
/* Adds what a query has read to the read set, if the transaction depends on its reads. */
void kl__txn_note_read(struct kl__txn *x, const struct kl_bound *b);
/* Works like kl__txn_note_read, for a write that has run. */
void kl__txn_note_write(struct kl__txn *x, const struct kl__write *w);

/* Returns true if the current statement, which is a transaction of its own, runs at READ COMMITTED. It has the level of
 * its session, except that a read over all users cannot be validated. */
static inline bool kl__statement_reads_committed(const struct kl__run *r) {
    return r->request->block.read_committed || r->stmts[r->current].all_users;
}

/* Creates a transaction for the statements from `from` up to `to`, and stores it in r->txn. Returns NULL if the
 * request's memory is exhausted. */
struct kl__txn *kl__txn_new(struct kl__run *r, size_t from, size_t to);
/* Opens in x->ws the partitions of all tables that the transaction's statements use. */
enum kl_rc kl__txn_open_tables(struct kl__txn *x, struct kl_err *err);
/* Commits the workspace ws of r->open at statement r->current, and then calls r->resume. */
void kl__txn_commit_open(struct kl__run *r, struct kl__workspace *ws, const char *id);
/* Ends r->open after its commit has finished with the result r->rc. Defined in open.c. */
void kl__open_committed(struct kl__run *r);
/* Opens one transaction for all statements of a request that contains DDL, and then calls r->resume. */
void kl__open_start_whole(struct kl__run *r);

#endif

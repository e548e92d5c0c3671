/* Execution of statements that change the catalog (DDL), and of user and token statements. */
#ifndef KL_DDL_H
#define KL_DDL_H

#include "request/run.h"

/* Starts a DDL statement from the event loop. When the statement completes, kl__run_resume continues the request, with
 * the result in r->rc and r->err. */
void kl__ddl_start(struct kl__run *r, struct kl__stmt *s);
/* Starts CREATE, ALTER, DROP or RESTORE USER from the event loop. The request continues on that loop when the statement
 * completes, with the result in r->rc and r->err. */
void kl__user_start(struct kl__run *r, struct kl__stmt *s);
/* If the statement has dropped an account that may have scheduled jobs, starts to deactivate them and returns true.
 * Calls `then` afterward. Called on the event loop. */
bool kl__user_deactivate_jobs(struct kl__run *r, void (*then)(struct kl__run *r));
/* Starts CREATE, ALTER or DROP TOKEN from the event loop. The request continues on that loop when the statement
 * completes, with the result in r->rc and r->err. */
void kl__token_start(struct kl__run *r, struct kl__stmt *s);
/* Returns true if the plan is an ALTER TABLE that writes every row or every primary key entry of the table. Such a
 * statement must run in a transaction. */
bool kl__ddl_alters_each_row(const struct kl_plan *p);
/* Returns true if the plan adds a constraint to a domain. It checks several tables, so it must run in a transaction. */
bool kl__ddl_constrains_domain(const struct kl_plan *p);
/* Starts building the next index that a committed transaction (r->defined) created but left unbuilt, and resumes the
 * request when that build ends. Returns false, without resuming the request, if no such index remains or the server is
 * shutting down. */
bool kl__index_build_committed(struct kl__run *r);
/* Restarts, in the background, the build of every index in state BUILDING, such as builds that a shutdown or crash
 * interrupted. */
void kl__index_resume(struct kl_engine *e);
/* Restarts index builds that failed with a transient error, such as a full disk. Called by a timer. */
void kl__index_retry_builds(struct kl_engine *e);
/* Drops the temporary tables of closed connections. Called by a timer. */
void kl__temporary_sweep(struct kl_engine *e);
/* Handler for the cluster request that lists this node's connections with temporary tables. */
extern const struct kl_peer_source kl__temporary_requests;
/* Handles the requests that CLUSTER statements on other nodes send to this node. */
extern const struct kl_peer_source kl__cluster_requests;

/* ---- catalog changes ---- */

/* Describes one atomic change of the catalog. Zero the struct, set engine, op, ctx and pause, and call kl__ddl_change.
 *
 * `op` runs on the metadata writer, between kl_catalog_begin and the commit. It makes one or more kl_cat_* calls and
 * adds any other records of the same commit to `batch`. If it returns KL_OK, the change is committed and published. If
 * it returns KL_E_UNCHANGED, nothing is committed and kl__ddl_change returns KL_OK. Any other code aborts the change,
 * leaving no record and no new catalog snapshot. */
struct kl__ddl_change {
    struct kl_engine *engine;
    enum kl_rc (*op)(struct kl__ddl_change *c, struct kl_err *err);
    void *ctx;
    /* if true, the other writer threads are paused between two batches from before `op` runs until the new catalog
     * snapshot is published */
    bool pause;
    struct kl_batch *batch; /* batch of the metadata shard; set by kl__ddl_change */
    bool changed;           /* output: true if the change was committed */
};
/* Runs c->op, then commits and publishes the change. Must be called on the metadata writer with no pending writes, that
 * is, from the run function of a struct kl_shard_call for KL_SHARD_META that was posted with kl_engine_call. Blocks
 * until the commit is done and, if c->pause is set, until the other writers have paused. Afterwards, every writer sees
 * the new catalog snapshot before its next batch. */
enum kl_rc kl__ddl_change(struct kl__ddl_change *c, struct kl_err *err);

/* Creates the index of email addresses and, if sign-up is enabled, the topic auth.mails, unless they exist. Logs a
 * warning on failure. Blocks until the metadata writer has finished. */
void kl__prepare_accounts(struct kl_engine *e);

/* ---- DDL statements ----
 *
 *   event loop -> [query pool: preparation] -> metadata writer: catalog change
 *              -> [query pool: rows of CREATE TABLE AS -> their shard's writer] -> event loop: response
 *
 * In a transaction that spans requests (txn/open.h), the change is applied to the transaction's private catalog.
 *
 * An operation (kl__ddl_op) runs on the metadata writer as the `op` of a struct kl__ddl_change. */
typedef enum kl_rc kl__ddl_op(struct kl__ddl *d, struct kl_err *err);
struct kl__ddl {
    struct kl_shard_call call;
    struct kl__run *run;
    struct kl__stmt *stmt;
    struct kl_catalog *catalog; /* catalog that the statement changes */
    /* Private state (workspace) of the enclosing transaction, or NULL. If it is set, the whole statement runs
     * synchronously in one step in the query pool, without waiting for other threads. */
    struct kl__workspace *ws;
    enum kl_rc rc;                   /* result of the statement, stored by kl__ddl_finish; used only if `ws` is set */
    void (*step)(struct kl__ddl *d); /* next function to run in the query pool */
    kl__ddl_op *op;                  /* operation to run on the metadata writer */
    /* Optional callback that runs on the metadata writer after the change has succeeded, instead of kl__ddl_finish. */
    void (*then)(struct kl__ddl *d);
    /* optional callback that runs just before the statement finishes and returns its final result code */
    enum kl_rc (*end)(struct kl__ddl *d, enum kl_rc rc);
    void *ctx; /* private state of the statement's callbacks */
    struct kl__ddl_change change;
    struct kl__validation *validation; /* see ddl_groups.h; kl__ddl_finish ends it */
    char message[700];
    struct kl_table_def def;   /* CREATE VIEW and CREATE TABLE AS: the definition, including the query's columns */
    struct kl_storage storage; /* CREATE and ALTER STORAGE: the storage as it will be stored in the catalog */
    uint32_t index_id;         /* CREATE INDEX: ID of the new index */
};
/* Returns the timestamp, in microseconds, for a new table or schema version. It is never earlier than any `_seq` issued
 * so far, so a cursor can be compared with it to find out whether the cursor is older. */
int64_t kl__ddl_now_us(struct kl_engine *e);
/* Formats the statement's success message into d->message, truncating it if it does not fit. */
void kl__ddl_set_message(struct kl__ddl *d, const char *fmt, ...) KL_PRINTF(2, 3);
/* Works like kl__ddl_set_message, for a message that PostgreSQL clients receive as a notice. */
void kl__ddl_set_notice(struct kl__ddl *d, const char *fmt, ...) KL_PRINTF(2, 3);
/* Appends a notice to the success message. Does nothing if `notice` is NULL. */
void kl__ddl_add_notice(struct kl__ddl *d, const char *notice);
/* Appends a warning to the success message, and adds it to the result's warnings. */
void kl__ddl_add_warning(struct kl__ddl *d, const char *warning);
/* Adds the statement's audit log entry to the batch of the change. Pass "" if there are no details. Always returns
 * KL_OK. */
enum kl_rc kl__ddl_audit(struct kl__ddl *d, const char *details);
/* Allocates the state of a DDL statement in the request's arena. If the arena is full, fails the statement, resumes the
 * request and returns NULL. */
struct kl__ddl *kl__ddl_new(struct kl__run *r, struct kl__stmt *s);
/* Runs `op` as a catalog change on the metadata writer, and then calls d->then or kl__ddl_finish. Inside a transaction,
 * runs `op` immediately on the transaction's catalog. May be called from any thread. */
void kl__ddl_to_writer(struct kl__ddl *d, kl__ddl_op *op);
/* Runs `op` on the metadata writer to undo the statement's earlier change. Unlike with kl__ddl_to_writer, the call is
 * always queued, and the other writers are always paused. */
void kl__ddl_undo(struct kl__ddl *d, kl__ddl_op *op);
/* Finishes the statement with result `rc` and resumes the request. The caller has set run->err on failure, or
 * d->message on success. Inside a transaction, only stores the result in d->rc. May be called from any thread. */
void kl__ddl_finish(struct kl__ddl *d, enum kl_rc rc);
/* Runs `step` in the query pool, or fails the statement if the pool rejects the task. May be called from any thread. */
void kl__ddl_to_pool(struct kl__ddl *d, void (*step)(struct kl__ddl *d));

#endif

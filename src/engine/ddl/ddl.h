/* Statements that change the catalog. */
#ifndef KL_ENGINE_DDL_DDL_H
#define KL_ENGINE_DDL_DDL_H

#include "engine/request/run.h"

/* Starts DDL or a user statement; ends in kl__run_resume. */
void kl__ddl_start(struct kl__run *r, struct kl__stmt *s);
void kl__user_start(struct kl__run *r, struct kl__stmt *s);
void kl__token_start(struct kl__run *r, struct kl__stmt *s);
/* Whether it writes every row, or the entries of their primary key. That takes a transaction. */
bool kl__ddl_alters_each_row(const struct kl_plan *p);
/* After a COMMIT of definitions (r->defined): fills the next index that it has left unfilled, and ends in r->go_on.
 * False: there is none (index_build.c). */
bool kl__index_build_committed(struct kl__run *r);
/* Builds that a stop or crash has interrupted. */
void kl__index_resume(struct kl_engine *e);
void kl__index_look(struct kl_engine *e);      /* a timer's: those that could not go on, such as for a full disk */
void kl__temporary_sweep(struct kl_engine *e); /* a timer: drops the temporary tables of connections that are gone */
extern const struct kl_peer_source kl__temporary_questions;
/* From now on it answers what CLUSTER statements at other servers ask. */
void kl__ddl_cluster_serve(struct kl_engine *e);

/* ---- one change of the catalog ---- */

/* What is to be done. Zero it, set the first four, call kl__ddl_change.
 *
 * op runs on the metadata writer between kl_catalog_begin and the commit: it makes one or more kl_cat_* calls, puts
 * whatever else belongs to the same commit into `batch`. KL_OK: commit and publish. KL_E_UNCHANGED: nothing to do,
 * kl__ddl_change answers KL_OK. Anything else: nothing happened, neither a record nor a new snapshot. */
struct kl__ddl_change {
    struct kl_engine *engine;
    enum kl_rc (*op)(struct kl__ddl_change *c, struct kl_err *err);
    void *ctx;
    bool pause; /* the other writers stand still between two batches from before op until after the new snapshot is
                   published */
    struct kl_batch *batch; /* set by kl__ddl_change: the metadata shard's */
    bool changed;           /* out: something was committed */
};
/* On the metadata writer only, with nothing pending there: call it in the run function of a struct kl_shard_call for
 * KL_SHARD_META that was posted with kl_engine_call. Blocks for the commit, and for the other writers when they are to
 * stand still. Afterwards every writer sees the new snapshot before its next batch. */
enum kl_rc kl__ddl_change(struct kl__ddl_change *c, struct kl_err *err);
/* After tables were made, altered or dropped in the draft: KL_E_EXEC when a policy no longer means what it did
 * (ddl_policy.c). by NULL: an administrator. */
enum kl_rc kl__ddl_check_policies(struct kl_catalog *catalog, const struct kl_session *by, struct kl_err *err);

/* Makes what accounts need in the store, and logs when it cannot. Waits for the metadata writer. */
void kl__prepare_accounts(struct kl_engine *e);

/* ---- a statement ----
 *
 *   loop -> [query pool: prepare] -> metadata writer: the change
 *        -> [query pool: the rows of CREATE TABLE AS -> their writer] -> loop: answer
 *
 * In a transaction that outlives its request (txn/open.h) the change is one of the transaction's own catalog.
 *
 * An operation (functions below that take struct kl__ddl) runs on the metadata writer as the op of a kl__ddl_change. */
typedef enum kl_rc kl__ddl_op(struct kl__ddl *d, struct kl_err *err);
struct kl__ddl {
    struct kl_shard_call call;
    struct kl__run *run;
    struct kl__stmt *stmt;
    struct kl_catalog *catalog; /* that it changes */
    /* Inside a transaction: its workspace. Then all of this runs in one step in the query pool, and nothing waits. */
    struct kl__workspace *ws;
    enum kl_rc rc;                   /* the same: of the statement, once it is answered */
    void (*step)(struct kl__ddl *d); /* in the query pool */
    kl__ddl_op *op;                  /* on the metadata writer */
    /* May be NULL. There too, in place of the answer, when the change is done: */
    void (*then)(struct kl__ddl *d);
    enum kl_rc (*end)(struct kl__ddl *d, enum kl_rc rc); /* before the answer; returns the statement's code */
    void *ctx;                                           /* theirs */
    struct kl__ddl_change change;
    char message[700];
    struct kl_table_def def;   /* CREATE VIEW, CREATE TABLE AS: with the query's columns */
    struct kl_storage storage; /* CREATE and ALTER STORAGE: as the catalog will have it */
    uint32_t index_id;         /* CREATE INDEX: of the new one */
};
/* The time of a new table or version: not before any `_seq` that was given out, so that a cursor shows whether it is
 * older. */
int64_t kl__ddl_now_us(struct kl_engine *e);
void kl__ddl_say(struct kl__ddl *d, const char *fmt, ...) KL_PRINTF(2, 3);
/* Puts the statement's record into the change's batch. details: "" for none. */
enum kl_rc kl__ddl_audit(struct kl__ddl *d, const char *details);
/* NULL: there is no memory, and the statement has been answered. */
struct kl__ddl *kl__ddl_new(struct kl__run *r, struct kl__stmt *s);
/* Runs the operation as a change of the catalog, on the metadata writer, then kl__ddl_answer. Any thread. */
void kl__ddl_to_writer(struct kl__ddl *d, kl__ddl_op *op);
/* The same for one that undoes the first: never refused, with the writers standing still. */
void kl__ddl_undo(struct kl__ddl *d, kl__ddl_op *op);
/* Ends the statement: run->rc and run->err, or message. Any thread. */
void kl__ddl_answer(struct kl__ddl *d, enum kl_rc rc);
/* Runs `step` in the query pool. Any thread. */
void kl__ddl_to_pool(struct kl__ddl *d, void (*step)(struct kl__ddl *d));

#endif

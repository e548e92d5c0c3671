/* A transaction beside the writers: it runs in the query pool, in a workspace of its own, and becomes part of the
 * database in one short step on a writer.
 *
 *   statements   see a snapshot with the transaction's own changes over it. INSERT, UPDATE and DELETE are the code of
 *                dml/, with a writer that is none (KL__PRIVATE): its batches are never committed themselves. Rows get
 *                numbers from KL_OWN_SEQ on, above all real ones
 *   look         (look.c) at what others have committed since: has any of it changed what the transaction rests on?
 *                In the pool, over newer and newer snapshots, until hardly anything is new
 *   commit       (commit.c) on the writer that owns the shards: a last look, at the commits since and at the batch
 *                under way; then the private operations go into that batch with real numbers. So _seq rises with the
 *                commits, and live queries, flushes and uploads see nothing special
 *
 * What a transaction always rests on: the rows that it replaced or deleted are still those, keys and unique values that
 * it has put are still free. With kl__workspace_reads and kl__workspace_reads_key also on what it has read: then it is
 * serializable, as if it had run alone at the moment of its commit. Without, as a statement alone in PostgreSQL's READ
 * COMMITTED, it may have read what is older.
 *
 * KL_E_CONFLICT, from whichever step: others were quicker, and the transaction must begin anew in another workspace.
 * KL_E_STALE_PLAN: a table that it wrote to has changed; its statements are bound again first.
 *
 * Between kl__workspace_pause and the next kl__workspace_begin it holds memory, and neither snapshot nor lock: it can
 * wait for its client as long as it likes, and holds back no writer, flush, clean-up or erasure. Each begin moves it to
 * the newest snapshot, after a look. That is not noticed by a serializable one, since nothing that it has read has
 * changed.
 *
 * A workspace belongs to one thread at a time. */
#ifndef KL_ENGINE_TXN_TXN_H
#define KL_ENGINE_TXN_TXN_H

#include "engine/dml/dml.h"

struct kl__workspace;
struct kl__workspace *kl__workspace_new(
    struct kl_engine *e, struct kl_charge *charge); /* who pays for its memory: e->long_writes */
void kl__workspace_free(struct kl__workspace *ws);  /* accepts NULL; its charge has to end then */
/* rc, or the error to tell when it failed since its memory was refused. */
enum kl_rc kl__workspace_error(const struct kl__workspace *ws, enum kl_rc rc, struct kl_err *err);

/* ---- statements; in the query pool ---- */
/* Takes the newest snapshot for what follows, and the newest catalog: no row in the snapshot is newer. */
enum kl_rc kl__workspace_begin(struct kl__workspace *ws, struct kl_err *err);
void kl__workspace_pause(struct kl__workspace *ws);                         /* lets the snapshot go; twice is fine */
struct kl_snapshot *kl__workspace_snapshot(const struct kl__workspace *ws); /* NULL: paused */
const struct kl_cat *kl__workspace_cat(const struct kl__workspace *ws);
/* The partition will be read or written. Before a statement does so. KL_E_STALE_PLAN: the table is gone. */
enum kl_rc kl__workspace_open(struct kl__workspace *ws, struct kl_table *t, struct kl_slice user, struct kl_err *err);
/* Statements run through this writer, between the two. */
struct kl__writer *kl__workspace_enter(struct kl__workspace *ws);
void kl__workspace_leave(struct kl__workspace *ws);
/* Queries see the changes up to now, until the same with false: for the steps of one statement. */
void kl__workspace_mark(struct kl__workspace *ws, bool set);
size_t kl__workspace_bytes(const struct kl__workspace *ws);  /* of its changes */
bool kl__workspace_is_large(const struct kl__workspace *ws); /* others should not wait until they are on disk */
/* Changes can be taken back to a savepoint, the newest one first. What was read stays read. Not while it is entered. */
struct kl__savepoint {
    size_t n_changes, n_topic_ops, n_shards;
    struct kl__deferred deferred;
    struct kl__journal *journal;
    struct kl_catalog_state definitions; /* zero: it had no own ones */
    size_t n_quota_changes;
};
struct kl__savepoint kl__workspace_save(struct kl__workspace *ws);
void kl__workspace_restore(struct kl__workspace *ws, struct kl__savepoint *s); /* which is gone then */
void kl__workspace_forget(struct kl__workspace *ws, struct kl__savepoint *s);  /* the changes stay */

/* ---- definitions (definitions.c) ---- */
/* The catalog that its statements are bound against: the real one, until it has changed definitions itself. */
struct kl_catalog *kl__workspace_catalog(const struct kl__workspace *ws);
/* One operation on the transaction's own catalog, between the two, while it is entered. Records of the same commit go
 * into *ret_batch. */
enum kl_rc kl__workspace_define(
    struct kl__workspace *ws, struct kl_catalog **ret, struct kl_batch **ret_batch, struct kl_err *err);
void kl__workspace_defined(struct kl__workspace *ws, bool keep); /* else nothing has happened */
bool kl__workspace_defines(const struct kl__workspace *ws);      /* its commit changes the catalog */
/* Before the statement begins that changes how rows of the table have to be: its commit will look at those that others
 * write from now on. none: any such row is a conflict. In the query pool; waits for the writers. */
enum kl_rc kl__workspace_watch(struct kl__workspace *ws, uint32_t table, bool none, struct kl_err *err);
/* Whether only the transaction knows the table. */
bool kl__workspace_has_made(const struct kl__workspace *ws, uint32_t table);
/* Visits every partition of a table that has rows, as the transaction sees them. */
enum kl_rc kl__workspace_each_partition(
    struct kl__workspace *ws, uint32_t table, kl__visit_partition *visit, void *ctx, struct kl_err *err);
/* Where its rows are read: *at has table and scope. */
void kl__workspace_look_at(const struct kl__workspace *ws, struct kl__partition_at *at);

/* ---- what it has read ---- */
/* The transaction rests on every row of an open partition, and on there being no other. */
void kl__workspace_reads(struct kl__workspace *ws, const struct kl_table *t, struct kl_slice user);
/* Whether the partition has to be read through the batch of its shard; w: a workspace's writer. */
bool kl__txn_has_written(struct kl__writer *w, const struct kl_table *t, struct kl_slice user);
/* It rests on the row with this primary key, or on there being none. vals: of the key's columns. */
enum kl_rc kl__workspace_reads_key(struct kl__workspace *ws, const struct kl_table *t, struct kl_slice user,
    const struct kl_val *vals, struct kl_err *err);

/* ---- the end ---- */
/* In the query pool, paused, after the last statement: what can be done before the writer has it. */
enum kl_rc kl__workspace_prepare(struct kl__workspace *ws, struct kl_err *err);
/* The same on any thread, for a small one whose last statement has just looked at what others have written: the writer
 * has little left to look at. False: it is no such one, and nothing was done. */
bool kl__workspace_prepare_at_once(struct kl__workspace *ws);
/* After that, on the writer that owns its shards, or while the others stand still: into the batches of the shards, for
 * the commit of the moment. After an error the caller rolls these back. The workspace stays until the commit has ended,
 * as changes have their bytes there; it is good for nothing else any more. */
enum kl_rc kl__workspace_commit(struct kl__workspace *ws, struct kl__writer *w, struct kl_err *err);
bool kl__workspace_defers(const struct kl__workspace *ws); /* checks of foreign keys are still to be made */
/* Whether it has changed anything, rows or topics. */
bool kl__workspace_writes(const struct kl__workspace *ws);
/* Shard number i, from 0, of those that it has read or written. False: there are no more. */
bool kl__workspace_shard(const struct kl__workspace *ws, size_t i, uint16_t *ret);
/* Whether somebody else has closed one of the partitions that it has written (hold.c), and its shard. After
 * kl__workspace_prepare. */
bool kl__workspace_is_closed(const struct kl__workspace *ws, uint16_t *ret_shard);
/* Whether it has read or written rows that are this user's own. */
bool kl__workspace_concerns(const struct kl__workspace *ws, struct kl_slice user);
/* Statements showed rows of their own with a _seq from KL_OWN_SEQ on: what it has become, 0 without a commit. Others
 * stay as they are. */
int64_t kl__workspace_seq(const struct kl__workspace *ws, int64_t seq);
int64_t kl__workspace_change(const struct kl__workspace *ws); /* the id of its commit in history; 0: none */

/* ---- a command over several shards (command.c) ---- */
struct kl__txn_shard {
    struct kl__shard *shard;
    int64_t last_seq; /* before the command */
    size_t ops;
};
/* Like a kl__cmd, whose place it takes: engine, loop and finish of `cmd` are set, rc and err are there in the end. */
struct kl__txn_command {
    struct kl__cmd cmd;
    struct kl_shard_call call;
    struct kl__txn_shard *shards; /* whose batches `run` changes; none: nothing but messages */
    size_t n_shards;
    bool alone;          /* as a commit of its own: others of the same batch do not wait for a large one */
    bool no_messages;    /* the same, and it makes no messages */
    bool defines;        /* it changes the catalog: between kl_catalog_begin and publish */
    int64_t defined_seq; /* before the first of its rows */
    bool several; /* writers own its shards, or it defines: it is alone on writer 0, while all others stand still */
    enum kl_rc (*run)(struct kl__txn_command *c, struct kl__writer *w, struct kl_err *err);
    /* Whether it has to wait for a closed partition, and of which shard; NULL: never. */
    bool (*closed)(const struct kl__txn_command *c, uint16_t *ret_shard);
};
/* KL_E_OVERLOADED, KL_E_SHUTTING_DOWN; else it belongs to a writer, and may be over already. */
enum kl_rc kl__txn_command_post(struct kl__txn_command *c) KL_MUST_CHECK;

/* ---- commits that change the catalog (catalog_change.c) ---- */
/* On writer 0, before the commit: notes what the clean-up has to remove of tables and indexes that the change drops. */
void kl__catalog_record(struct kl__writer *w);
/* After it: everybody sees the change, and the clean-up starts. all: the other writers stand still, and have told their
 * listeners when this returns; else they do so before their next batch. seq: rows that were committed with the change
 * have higher ones. */
void kl__catalog_publish(struct kl__writer *w, bool all, int64_t seq);

/* ---- who keeps losing (hold.c) ---- */
/* Partitions that a transaction rested on when it met a conflict, closed for the commits of others until it ends. Who
 * holds some waits for nobody else's: all are closed in one step. Only those that `role` may write to: who may only
 * read a table keeps nobody from writing there, and may lose for good. */
struct kl__txn_hold;
struct kl__txn_hold *kl__workspace_hold(struct kl__workspace *ws, enum kl_role role);
/* Waits for those that others have closed, closes them, then calls `held` on a writer. */
void kl__txn_hold_begin(struct kl__txn_hold *h, void (*held)(void *ctx), void *ctx);
void kl__txn_hold_end(struct kl__txn_hold *h); /* opens and frees; accepts NULL */

#endif

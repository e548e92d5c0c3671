/* Writes the content of a durable stream whose path starts with into/ to a table row when the stream is closed. */
#ifndef KL_ENGINE_REQUEST_STREAM_ROW_H
#define KL_ENGINE_REQUEST_STREAM_ROW_H

#include "engine/durable/durable.h"
#include "engine/request/request.h"

/* The statements that write a stream's content to its row. The caller runs `update` as a transaction with
 * `commit_hook`, which applies the stream write. The hook fails with KL_E_UNCHANGED if the row does not exist, in which
 * case the caller tries `insert`, or if the stream has changed in the meantime. */
struct kl_durable_row {
    struct kl_exec_part update, insert;
    /* Runs if the row exists although `update` skipped it. It fails with the name of the responsible policy. */
    struct kl_exec_part upsert;
    struct kl_exec_commit_hook commit_hook;
    bool is_missing, is_stale; /* output: the reason why the commit hook failed */
    /* private fields */
    struct kl_durable_write *write;
    struct kl_val params[2];       /* the stream's content and the row's primary key */
    struct kl_column column;       /* copy of the target column's name, type and declaration, allocated in the arena */
    struct kl_durable_stream read; /* state of the stream when its content was read */
};
/* Resolves the table, column and primary key in the stream's path, and points x->column into *ret. Returns
 * KL_E_DECLINED, with the reason stored in x, if the target is invalid. */
enum kl_rc kl_durable_row_find(
    struct kl_engine *e, struct kl_durable_write *x, struct kl_arena *arena, struct kl_durable_row *ret);
/* Reads the stream's content and appends the content of the pending write. Reports errors as kl_durable_row_find does.
 * Called in the query pool. */
enum kl_rc kl_durable_row_load(struct kl_engine *e, struct kl_durable_row *row, struct kl_arena *arena);
/* Wakes the stream's readers. Called after the row's transaction has committed. */
void kl_durable_row_committed(struct kl_engine *e, const struct kl_durable_row *row);

#endif

/* Writes the content of a durable stream whose path starts with into/ to a table row when the stream is closed.
 * Also connects the stream of a document to its row. */
#ifndef KL_REQUEST_DURABLE_ROW_H
#define KL_REQUEST_DURABLE_ROW_H

#include "modules/durable/durable.h"
#include "request/request.h"
#include "storage/writer/writer.h"

/* The statements that write a stream's content to its row. The caller runs `update` as a transaction with
 * `commit_hook`, which applies the stream write. The hook fails with KL_E_UNCHANGED if the row does not exist, in which
 * case the caller tries `insert`, or if the stream has changed in the meantime. */
struct kl_durable_row {
    struct kl_exec_part update, insert;
    /* Runs if the row exists although `update` skipped it. It fails with the name of the responsible policy. */
    struct kl_exec_part upsert;
    /* Returns the _seq if the caller can read the target cell. Its SQL is empty unless the table is SHARED. */
    struct kl_exec_part select;
    struct kl_exec_commit_hook commit_hook;
    bool is_missing, is_stale; /* output: the reason why the commit hook failed */
    /* output: the row has the content, and the caller must call kl_durable_row_close if the transaction succeeded or
     * returned KL_E_UNCHANGED */
    bool needs_close;
    bool is_split; /* output: the row is SHARED, so Raft groups other than 0 must use kl_durable_row_send */
    /* private fields */
    struct kl_durable_write *write;
    uint32_t table;
    struct kl_val params[2];       /* the stream's content and the row's primary key */
    struct kl_column column;       /* copy of the target column's name, type and declaration, allocated in the arena */
    struct kl_durable_stream read; /* state of the stream when its content was read */
    struct kl_slice content;       /* the content before its conversion to the column's type */
    uint8_t digest[32];            /* SHA-256 of the content, if an id must be reserved */
    struct kl__cmd command;        /* reserves the id, or closes the stream */
    void (*on_reserved)(struct kl_durable_row *row);
};
/* Resolves the table, column and primary key in the stream's path, and points x->column into *ret. Returns
 * KL_E_STREAM_REJECTED, with the reason stored in x, if the target is invalid. */
enum kl_rc kl_durable_row_find(
    struct kl_engine *e, struct kl_durable_write *x, struct kl_arena *arena, struct kl_durable_row *ret);
/* Returns true if the target, a SHARED row, was inserted at or before `seq`. Does not block, and may therefore return
 * false for an archived row. */
bool kl_durable_row_existed_at(
    struct kl_engine *e, const struct kl_durable_row *row, int64_t seq, struct kl_arena *arena);
/* Reads the stream's content and appends the content of the pending write. Reports errors as kl_durable_row_find does.
 * Called in the query pool. */
enum kl_rc kl_durable_row_load(struct kl_engine *e, struct kl_durable_row *row, struct kl_arena *arena);
/* Sets the borrowed content as the statements' parameter. Reports errors as kl_durable_row_find does. */
enum kl_rc kl__durable_row_set_content(struct kl_durable_row *row, struct kl_slice content, struct kl_arena *arena);
/* Reserves an id if the row is split and its stream is created closed, so that a repeated request does not write the
 * row again. Calls `done` with the result in the write's `rc`, where KL_E_UNCHANGED means that the write must start
 * over. Called on the event loop after kl_durable_row_load has succeeded. */
void kl_durable_row_reserve(
    struct kl_engine_loop *l, struct kl_durable_row *row, void (*done)(struct kl_durable_row *row));
/* Closes the stream in a commit of its own, and calls the write's `done`. Called on the event loop. */
void kl_durable_row_close(struct kl_engine_loop *l, struct kl_durable_row *row);
/* Wakes the stream's readers. Called after the row's transaction has committed. */
void kl_durable_row_committed(struct kl_engine *e, const struct kl_durable_row *row);

/* The statements that authorize access to a document. The caller runs `select`, and stores its result in document.id.
 * To write, it then runs `update` as a transaction with `commit_hook`. The hook fails with KL_E_UNCHANGED if `update`
 * did not find the row with that id, or if the write is rejected, in which case write->rc is KL_E_STREAM_REJECTED. */
struct kl_document_row {
    struct kl_document document;
    struct kl_exec_part select, update;
    int64_t new_id; /* the id that `update` assigns */
    uint64_t epoch; /* if the caller sets this, the write is rejected unless the document has this epoch */
    struct kl_exec_commit_hook commit_hook;
    /* private fields */
    struct kl_durable_write *write;
    const char *table, *column, *key; /* quoted names */
    struct kl_val params[4];          /* the primary key, the old and the new id, and the text */
};
/* Resolves the table, column and primary key in x->path, and builds ret->select. Reports errors as kl_durable_row_find
 * does. */
enum kl_rc kl_document_row_find(
    struct kl_engine *e, struct kl_durable_write *x, struct kl_arena *arena, struct kl_document_row *ret);
/* Builds row->update, which also assigns `text` to `text_column` unless that is NULL. Returns false if the arena is
 * full. */
bool kl_document_row_prepare(
    struct kl_document_row *row, const char *text_column, struct kl_slice text, struct kl_arena *arena);
/* Returns the document that the request writes, or NULL. */
const struct kl_document_row *kl_document_row_of(const struct kl_exec *x);
/* Returns the epoch of a document whose record is `s`. An offset identifies the same content only within one epoch. */
uint64_t kl_document_epoch(const struct kl_document *d, const struct kl_durable_stream *s);
/* Wakes the document's readers. Called after row->update has committed. */
void kl_document_row_committed(struct kl_engine *e, const struct kl_document_row *row);

#endif

/* Storage quotas (docs/quotas.md, ADR 090).
 *
 * The usage of a user who has a quota is stored in ledgers (ledger.h). A statement collects the changes of that usage
 * in its writer or workspace. The commit adds them to the ledgers in the same batch as the rows, and fails if the user
 * would exceed the limit. Usage therefore survives restarts and failovers, and no task ever visits all users.
 *
 * Users who have never had a quota have no ledger, and their statements collect nothing. */
#ifndef KL_ENGINE_QUOTA_QUOTA_H
#define KL_ENGINE_QUOTA_QUOTA_H

#include "engine/shard/writer.h"
#include "file/file.h"

/* Returns the bytes of a user's durable streams: through `batch`, or as committed if that is NULL. */
typedef enum kl_rc kl__stream_bytes(
    struct kl_engine *e, struct kl_batch *batch, struct kl_slice user, uint64_t *ret, struct kl_err *err);
/* Creates the engine's state for quotas. */
struct kl__quotas *kl__quotas_new(kl__stream_bytes *stream_bytes);
/* Frees that state. Accepts NULL. */
void kl__quotas_free(struct kl__quotas *q);

/* ---- limits and usage (usage.c) ---- */
/* Returns the account's limit in bytes, or 0 if it has none. Any thread. */
uint64_t kl__quota_limit(const struct kl_engine *e, const struct kl_user *u);

/* Bytes, by the columns of system.quotas. */
struct kl__usage {
    uint64_t rows, shared, history, streams, files, deleted;
    uint64_t undo_history; /* the part of `history` that UNDO has written */
};
/* Returns the bytes that count towards `limit`. Deleted rows count only beyond an allowance. */
uint64_t kl__usage_total(const struct kl__usage *u, uint64_t limit);
/* Returns a user's committed usage, which it measures if the ledger is incomplete. May block: not on a loop or a
 * writer. `until` may be NULL. */
enum kl_rc kl__quota_usage(
    struct kl_engine *e, struct kl_slice user, const struct kl_until *until, struct kl__usage *ret, struct kl_err *err);
/* Completes the ledger of a limited user by a measurement, before a write that adds data. Waits for the writer: not
 * on a loop or a writer. */
enum kl_rc kl__quota_prepare(
    struct kl_engine *e, struct kl_slice user, const _Atomic bool *cancelled, struct kl_err *err);

/* Builds the key, in the dead family, of the ledger in a user's scope. A restore deletes that key, so that the user's
 * data is measured again. */
void kl__quota_ledger_key(const struct kl_scope *scope, struct kl_key *ret);

/* ---- statements (changes.c); w is a writer, or that of a workspace ---- */
enum kl__quota_write {
    KL__QUOTA_DELETE, /* is never rejected */
    KL__QUOTA_ADD,    /* INSERT or UPDATE */
    KL__QUOTA_UNDO    /* may exceed the limit, unless earlier undos have used up their allowance */
};
/* Starts a statement that writes stored rows. On a writer, returns KL_E_COSTLY if the user's rows have to be measured
 * first, which a workspace does in this call. */
enum kl_rc kl__quota_begin(struct kl__writer *w, const struct kl_session *s, enum kl__quota_write kind,
    const _Atomic bool *cancelled, struct kl_err *err);
/* Counts a changed row of that statement, with its history. */
enum kl_rc kl__quota_note_row(
    struct kl__writer *w, const struct kl_session *s, const struct kl_change *c, struct kl_err *err);
/* Returns false if the user's deleted rows take so much space that this tombstone should lose its long values. */
bool kl__quota_keeps_tombstone(const struct kl__writer *w, struct kl_slice tombstone);
/* Counts a tombstone as it is stored. */
enum kl_rc kl__quota_note_tombstone(struct kl__writer *w, struct kl_slice user, const struct kl_table *t,
    struct kl_slice tombstone, struct kl_err *err);
/* Counts a file that is added (sign 1) or removed (-1) for the owner of its partition, or for its uploader. On a
 * writer, applies the change at once, and may return KL_E_QUOTA. */
enum kl_rc kl__quota_note_file(struct kl__writer *w, const struct kl_scope *scope, uint32_t table,
    const struct kl_file *f, int sign, struct kl_err *err);

/* ---- commits (changes.c), on a writer; after an error the caller rolls its batches back ---- */
/* Adds the changes to the ledgers. `cat` has the tables as they will be after the commit. KL_E_QUOTA. */
enum kl_rc kl__quota_apply(
    struct kl__writer *w, const struct kl__quota_changes *changes, const struct kl_cat *cat, struct kl_err *err);
/* Applies and clears the changes that the current command has collected on the writer itself. */
enum kl_rc kl__quota_end(struct kl__writer *w, struct kl_err *err);
/* Returns KL_E_QUOTA if the user's durable streams cannot grow by `bytes`. */
enum kl_rc kl__quota_check(struct kl__writer *w, struct kl_slice user, uint64_t bytes, struct kl_err *err);
/* Deletes an erased user's ledger for SHARED tables. On the writer of the shared shard. */
void kl__quota_forget_shared(struct kl__writer *w, struct kl_slice user);

#endif

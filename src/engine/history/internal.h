/* Shared by the files of this folder. */
#ifndef KL_ENGINE_HISTORY_INTERNAL_H
#define KL_ENGINE_HISTORY_INTERNAL_H

#include "engine/history/format.h"

/* ---- reader.c: records whatever their age. h->records is at the one that was found. KL_E_NOT_FOUND ---- */
enum kl_rc kl__record_from(struct kl__history_reader *h, int64_t from, int64_t *ret_id, struct kl_err *err);
enum kl_rc kl__record_before(struct kl__history_reader *h, int64_t id, int64_t *ret_id, struct kl_err *err);

/* ---- by_user.c ---- */
/* Adds a new record of the shared scope to the index, if the format allows it. Runs on the writer. */
void kl__by_user_add(struct kl__writer *w, struct kl_batch *b, const struct kl__change_record *c);
/* Reads the id from which the index is complete, or INT64_MAX if it is not complete for any. */
enum kl_rc kl__indexed_from(struct kl_engine *e, struct kl_snapshot *snap, int64_t *ret_id, struct kl_err *err);
/* Adds the records that the index lacks, in short commits. Waits for the writer. */
enum kl_rc kl__by_user_fill(struct kl_engine *e, struct kl_err *err);

/* ---- start.c ---- */
/* The time of a commit that changes the shard, on its writer: the clock's, but above all earlier ones. */
int64_t kl__history_time(struct kl_engine *e, struct kl__shard *s);
void kl__history_start_now(struct kl_engine *e, uint32_t table); /* on writer 0 */
void kl__history_rewritten_now(struct kl_engine *e, uint32_t table);
void kl__history_put_start(struct kl_batch *b, uint32_t table, int64_t start_us);
enum kl_rc kl__history_start_decode(struct kl_slice value, int64_t *ret_us, struct kl_err *err);
/* KL_E_NOT_FOUND: the table keeps no history. snap NULL: latest. */
enum kl_rc kl__history_start(
    struct kl_engine *e, struct kl_snapshot *snap, uint32_t table, int64_t *ret_us, struct kl_err *err);

/* ---- files.c ---- */
/* With the entry `seq` that keeps this row as the version before: the files that it names are held. */
void kl__history_hold_files(struct kl_batch *b, const struct kl_scope *scope, const struct kl_change *before,
    int64_t seq, struct kl_arena *scratch);

#endif

/* Records of durable streams, for the files of this folder and for the engine's other parts. Formats: record.c. */
#ifndef KL_ENGINE_DURABLE_INTERNAL_H
#define KL_ENGINE_DURABLE_INTERNAL_H

#include "engine/durable/durable.h"
#include "engine/shard/ask.h"

#define KL__DURABLE_DEPTH_MAX 32 /* forks of forks */

/* ---- record.c ---- */
/* The streams of one user: through a writer's batch, or else at a snapshot. */
struct kl__durable_scope {
    struct kl_engine *engine;
    struct kl_scope scope;
    struct kl_batch *batch;
    struct kl_snapshot *snap;
};
struct kl__durable_scope kl__durable_scope(struct kl_engine *e, struct kl_slice user); /* the newest committed state */
struct kl__durable_usage {
    uint64_t streams, bytes;
};
void kl__durable_encode(const struct kl_durable_stream *s, struct kl_buf *out);
bool kl__durable_decode(struct kl_slice record, struct kl_durable_stream *ret);
void kl__durable_stream_key(const struct kl_scope *scope, struct kl_slice path, struct kl_key *ret);
bool kl__durable_is_stream_key(struct kl_slice rest); /* rest: of a key, behind KL_STREAMS_ID */

/* KL_E_NOT_FOUND, also of the next one. A user without a record of usage uses nothing. */
enum kl_rc kl__durable_get(
    const struct kl__durable_scope *in, const char *path, struct kl_durable_stream *ret, struct kl_err *err);
enum kl_rc kl__durable_get_producer(
    const struct kl__durable_scope *in, uint64_t stream, struct kl_durable_producer *p, struct kl_err *err);
enum kl_rc kl__durable_get_usage(const struct kl__durable_scope *in, struct kl__durable_usage *ret, struct kl_err *err);
/* Returns the bytes of a user's streams, for the storage quota: a kl__stream_bytes (quota/quota.h). */
enum kl_rc kl__durable_bytes(
    struct kl_engine *e, struct kl_batch *batch, struct kl_slice user, uint64_t *ret, struct kl_err *err);
void kl__durable_put(const struct kl__durable_scope *in, const char *path, const struct kl_durable_stream *s);
void kl__durable_put_producer(const struct kl__durable_scope *in, uint64_t stream, const struct kl_durable_producer *p);
void kl__durable_put_usage(const struct kl__durable_scope *in, struct kl__durable_usage usage);
/* At s->tail, which moves on. */
enum kl_rc kl__durable_put_append(
    const struct kl__durable_scope *in, struct kl_durable_stream *s, struct kl_slice bytes, struct kl_err *err);
/* The stream's record, its own appends and its producers. */
enum kl_rc kl__durable_erase(
    const struct kl__durable_scope *in, const char *path, const struct kl_durable_stream *s, struct kl_err *err);
/* Deletes all streams of the user. */
enum kl_rc kl__durable_erase_all(const struct kl__durable_scope *in, struct kl_err *err);
/* Puts a record from a backup; its key is the part after KL_STREAMS_ID. Stream ids are mixed with `salt`, so that
 * readers and caches cannot mistake a restored stream for the one that it replaces. */
enum kl_rc kl__durable_restore(
    const struct kl__durable_scope *in, const struct kl_op *record, uint64_t salt, struct kl_err *err);

/* Both stop at the first code that is not KL_OK, and return it; KL_E_END as KL_OK. A visitor must not write. */
typedef enum kl_rc kl__visit_stream(void *ctx, const char *path, const struct kl_durable_stream *s, struct kl_err *err);
enum kl_rc kl__durable_each(const struct kl__durable_scope *in, kl__visit_stream *visit, void *ctx, struct kl_err *err);
/* The appends from an offset to the tail, those of its sources too. KL_E_DECLINED: the stream has no such offset. */
typedef enum kl_rc kl__visit_append(void *ctx, struct kl_slice bytes, struct kl_err *err);
enum kl_rc kl__durable_each_append(const struct kl__durable_scope *in, const struct kl_durable_stream *s,
    struct kl_durable_offset from, kl__visit_append *visit, void *ctx, struct kl_err *err);

/* ---- lifetime.c ---- */
int64_t kl__durable_end_us(const struct kl_durable_stream *s);               /* 0: never */
bool kl__durable_is_over(const struct kl_durable_stream *s, int64_t now_us); /* deleted, or expired */
/* The same as kl__durable_get for a client. KL_E_DECLINED: it is missing or gone. */
enum kl_rc kl__durable_find(const struct kl__durable_scope *in, const char *path, struct kl_durable_stream *ret,
    enum kl_durable_refusal *ret_refusal, struct kl_err *err);
/* Removes it, and the sources that were kept for it alone; while it has forks it is only marked. On the writer. */
enum kl_rc kl__durable_remove(
    const struct kl__durable_scope *in, const char *path, const struct kl_durable_stream *s, struct kl_err *err);
/* It was read. Nobody waits for the record of that. Any thread. */
void kl__durable_note_use(const struct kl__durable_scope *in, const char *path, const struct kl_durable_stream *s);
extern const struct kl_peer_source kl__durable_notes; /* the same from other servers */
void kl__durable_sweep(struct kl_engine *e);          /* removes the expired ones; on the background thread */

/* ---- readers.c ---- */
struct kl__durable *kl__durable_new(void);
void kl__durable_free(struct kl__durable *d); /* accepts NULL */
uint64_t kl__durable_hash(struct kl_slice user, struct kl_slice path);
uint64_t kl__durable_stamp(struct kl_engine *e, uint64_t hash); /* before the stream is read */
void kl__durable_wake(struct kl_engine *e, uint64_t hash);      /* after the commit that has changed it */

/* ---- read.c ---- */
/* Adds an append to a page that is `first` or not. Arrays of messages are joined, and lack their brackets. */
void kl__durable_join(struct kl_buf *out, struct kl_slice append, bool is_json, bool first);
/* Returns the number of bytes that the last UTF-8 character of `text` lacks, judging by its first byte. */
size_t kl__durable_missing_bytes(struct kl_slice text);
/* All of a stream, as one page would have it, in pieces. */
enum kl_rc kl__durable_content(const struct kl__durable_scope *in, const struct kl_durable_stream *s,
    kl__visit_append *take, void *ctx, struct kl_err *err);

/* ---- column.c ---- */
/* Checks that the content of `s` can still become a value of the column after this append, and updates s->progress.
 * Returns KL_E_DECLINED if it cannot. Runs on the writer, in time proportional to the append. */
enum kl_rc kl__durable_check_append(
    const struct kl_column *c, struct kl_durable_stream *s, struct kl_slice append, struct kl_err *err);

/* ---- write.c ---- */
/* Carries x out in the batch of its user's shard. in_row: the stream as it was read for the row that commits with x, or
 * NULL. */
enum kl_rc kl__durable_apply(
    struct kl_durable_write *x, struct kl__writer *w, const struct kl_durable_stream *in_row, struct kl_err *err);

/* ---- check.c ---- */
/* Says what does not fit together, for `--check`. */
enum kl_rc kl__durable_check(
    struct kl_engine *e, void (*say)(void *ctx, const char *problem), void *ctx, struct kl_err *err);

#endif

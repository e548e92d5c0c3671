/* Access to the records of durable streams, for this directory and other parts of the engine. The record formats are
 * described in record.c. */
#ifndef KL_MODULES_DURABLE_INTERNAL_H
#define KL_MODULES_DURABLE_INTERNAL_H

#include "modules/durable/durable.h"
#include "storage/rpc/peer_requests.h"

#define KL__DURABLE_DEPTH_MAX 32 /* maximum length of a chain of forks */

/* ---- record.c ---- */
/* Access to the streams of one user: through a writer's batch if `batch` is set, and otherwise through the store, at
 * `snap` if that is set. */
struct kl__durable_scope {
    struct kl_engine *engine;
    struct kl_scope scope;
    struct kl_batch *batch;
    struct kl_snapshot *snap;
    /* If `table` is not 0, the only stream is this document of the partition, and paths are ignored. */
    uint32_t table;
    int64_t document;
};
/* Returns a scope that reads the latest committed state of the user's streams. */
struct kl__durable_scope kl__durable_scope(struct kl_engine *e, struct kl_slice user);
struct kl__durable_usage {
    uint64_t streams, bytes;
};
/* Appends the encoded record of a stream to `out`. */
void kl__durable_encode(const struct kl_durable_stream *s, struct kl_buf *out);
/* Decodes the record of a stream. Returns false if it is corrupt. */
bool kl__durable_decode(struct kl_slice record, struct kl_durable_stream *ret);
/* Builds the key of the record of the stream at `path`. */
void kl__durable_stream_key(const struct kl_scope *scope, struct kl_slice path, struct kl_key *ret);
/* Returns true if `rest`, the part of a key after KL_STREAMS_ID, identifies a stream's metadata record. */
bool kl__durable_is_stream_key(struct kl_slice rest);

/* Reads the record of the stream at `path`, even if the stream is deleted or expired. Returns KL_E_NOT_FOUND if there
 * is no record. */
enum kl_rc kl__durable_get(
    const struct kl__durable_scope *in, const char *path, struct kl_durable_stream *ret, struct kl_err *err);
/* Reads the epoch and next sequence number of the producer p->id into `p`. Returns KL_E_NOT_FOUND if the stream has no
 * such producer. */
enum kl_rc kl__durable_get_producer(
    const struct kl__durable_scope *in, uint64_t stream, struct kl_durable_producer *p, struct kl_err *err);
/* Reads the number and total size of the user's streams. Both are 0 if the user has no usage record. */
enum kl_rc kl__durable_get_usage(const struct kl__durable_scope *in, struct kl__durable_usage *ret, struct kl_err *err);
/* Sets *ret to the total size of a user's streams in bytes, for the storage quota. Implements kl__stream_bytes
 * (quota/quota.h). */
enum kl_rc kl__durable_bytes(
    struct kl_engine *e, struct kl_batch *batch, struct kl_slice user, uint64_t *ret, struct kl_err *err);
/* Writes the record of a stream to in->batch. */
void kl__durable_put(const struct kl__durable_scope *in, const char *path, const struct kl_durable_stream *s);
/* Writes a producer's epoch and next sequence number to in->batch. */
void kl__durable_put_producer(const struct kl__durable_scope *in, uint64_t stream, const struct kl_durable_producer *p);
/* Writes the user's usage record to in->batch, or deletes it if the user has no streams. */
void kl__durable_put_usage(const struct kl__durable_scope *in, struct kl__durable_usage usage);
/* Writes an append at s->tail to in->batch and advances s->tail. The caller must still write the stream's record. */
enum kl_rc kl__durable_put_append(
    const struct kl__durable_scope *in, struct kl_durable_stream *s, struct kl_slice bytes, struct kl_err *err);
/* Does the same for a copy of an append, which keeps the tag of its end offset. */
enum kl_rc kl__durable_copy_append(const struct kl__durable_scope *in, struct kl_durable_stream *s,
    struct kl_slice bytes, uint32_t tag, struct kl_err *err);
/* Deletes the stream's record, the state of its producers, and the appends that it did not inherit by forking. */
enum kl_rc kl__durable_erase(
    const struct kl__durable_scope *in, const char *path, const struct kl_durable_stream *s, struct kl_err *err);
/* Deletes all streams of the user. */
enum kl_rc kl__durable_erase_all(const struct kl__durable_scope *in, struct kl_err *err);
/* Writes a record from a backup, whose key is the part after KL_STREAMS_ID. Stream IDs are mixed with `salt`, so that
 * readers and caches cannot mistake a restored stream for the one that it replaces. */
enum kl_rc kl__durable_restore(
    const struct kl__durable_scope *in, const struct kl_op *record, uint64_t salt, struct kl_err *err);

/* Callback for kl__durable_each. It must not write to the batch. Any result other than KL_OK stops the iteration and is
 * returned to the caller, except that KL_E_END is returned as KL_OK. */
typedef enum kl_rc kl__visit_stream(void *ctx, const char *path, const struct kl_durable_stream *s, struct kl_err *err);
/* Calls `visit` for each of the user's stream records in path order, including deleted and expired streams. */
enum kl_rc kl__durable_each(const struct kl__durable_scope *in, kl__visit_stream *visit, void *ctx, struct kl_err *err);
/* Callback for kl__durable_each_append, with the same rules as kl__visit_stream. */
typedef enum kl_rc kl__visit_append(void *ctx, struct kl_slice bytes, struct kl_err *err);
/* Calls `visit` for each append from offset `from` to the tail, including appends inherited by forking. Returns
 * KL_E_STREAM_REJECTED if `from` is not an offset of the stream. */
enum kl_rc kl__durable_each_append(const struct kl__durable_scope *in, const struct kl_durable_stream *s,
    struct kl_durable_offset from, kl__visit_append *visit, void *ctx, struct kl_err *err);
/* Does the same from *at, which it advances past each append before it calls `visit`. */
enum kl_rc kl__durable_walk(const struct kl__durable_scope *in, const struct kl_durable_stream *s,
    struct kl_durable_offset *at, kl__visit_append *visit, void *ctx, struct kl_err *err);

/* ---- lifetime.c ---- */
/* Returns the time at which the stream expires, in microseconds, or 0 if it never does. */
int64_t kl__durable_end_us(const struct kl_durable_stream *s);
/* Returns true if the stream is deleted or has expired. */
bool kl__durable_has_ended(const struct kl_durable_stream *s, int64_t now_us);
/* Returns KL_E_PERMISSION_DENIED if the session's token is restricted to a namespace, unless the path begins with that
 * namespace, or the token has written the whole stream. `session` may be NULL. */
enum kl_rc kl__durable_check_namespace(
    const struct kl_session *session, const char *path, const struct kl_durable_stream *s, struct kl_err *err);
/* Looks up a stream on behalf of a client. Unlike kl__durable_get, returns KL_E_STREAM_REJECTED and sets *ret_refusal
 * if the stream is missing, deleted or expired. */
enum kl_rc kl__durable_find(const struct kl__durable_scope *in, const char *path, struct kl_durable_stream *ret,
    enum kl_durable_refusal *ret_refusal, struct kl_err *err);
/* Removes a stream, and any deleted or expired streams that were kept only because it was forked from them. A stream
 * that has forks is only marked as deleted. Runs on the writer thread. */
enum kl_rc kl__durable_remove(
    const struct kl__durable_scope *in, const char *path, const struct kl_durable_stream *s, struct kl_err *err);
/* Records that a stream was read, which restarts its time to live. Does not wait for the commit, and may be called from
 * any thread. */
void kl__durable_record_use(const struct kl__durable_scope *in, const char *path, const struct kl_durable_stream *s);
/* handler for the notifications that other nodes send to the leader when a durable stream is read */
extern const struct kl_peer_source kl__durable_notifications;

/* ---- readers.c ---- */
/* Creates the registry of waiting readers, which must be freed with kl__durable_free. */
struct kl__durable *kl__durable_new(void);
void kl__durable_free(struct kl__durable *d); /* Frees the registry of waiting readers. Accepts NULL. */
/* Returns the hash that identifies a stream to its waiting readers. */
uint64_t kl__durable_hash(struct kl_slice user, struct kl_slice path);
/* Returns the wake-up counter for a stream's hash. Call it before reading the stream. */
uint64_t kl__durable_stamp(struct kl_engine *e, uint64_t hash);
/* Wakes the readers that wait for a stream. Call it after the commit that changed the stream. */
void kl__durable_wake(struct kl_engine *e, uint64_t hash);
/* Wakes all readers, so that those of the shard fail and reconnect to its new group. */
void kl__durable_release_shard(struct kl_engine *e, uint16_t shard, bool was_owner);

/* ---- read.c ---- */
/* Returns true if so little follows the offset that an event loop may read it. */
bool kl__durable_is_near_tail(const struct kl_durable_stream *s, struct kl_durable_offset from);
/* Adds an append to a page, with `first` set for the page's first append. For JSON streams, the array's brackets are
 * removed and its messages are joined to the previous ones with a comma. */
void kl__durable_join(struct kl_buf *out, struct kl_slice append, bool is_json, bool first);
/* Returns the number of bytes that the last UTF-8 character of `text` lacks, judging by its first byte. */
size_t kl__durable_missing_bytes(struct kl_slice text);
/* Passes the whole content of a stream to `take` in pieces, formatted as if it were a single page. */
enum kl_rc kl__durable_content(const struct kl__durable_scope *in, const struct kl_durable_stream *s,
    kl__visit_append *take, void *ctx, struct kl_err *err);

/* ---- column.c ---- */
/* Checks that the content of `s`, a stream under into/, can still become a value of its target column after this
 * append, and updates s->progress. Returns KL_E_STREAM_REJECTED if it cannot. Runs on the writer, in time proportional
 * to the append. */
enum kl_rc kl__durable_check_append(
    const struct kl_column *c, struct kl_durable_stream *s, struct kl_slice append, struct kl_err *err);

/* ---- write.c ---- */
/* Applies the write `x` to the batch of its user's shard, on the writer thread. If the write closes a stream under
 * into/ in the same commit as its table row, `in_row` is the stream's state when its content was read for that row;
 * otherwise it is NULL. */
enum kl_rc kl__durable_apply(
    struct kl_durable_write *x, struct kl__writer *w, const struct kl_durable_stream *in_row, struct kl_err *err);

/* ---- document.c ---- */
/* Returns the hash that identifies all versions of a document to its waiting readers. */
uint64_t kl__document_hash(uint32_t table, int64_t id);
/* Implements kl_durable_read for x->document. */
enum kl_rc kl__document_read(
    struct kl_engine *e, struct kl_durable_read *x, bool may_wait, struct kl_buf *out, struct kl_err *err);
/* Passes the whole content of in->document to `take` in pieces, formatted as if it were a single page. */
enum kl_rc kl__document_content(
    const struct kl__durable_scope *in, kl__visit_append *take, void *ctx, struct kl_err *err);
/* Writes x->body to the document `id`, on the writer thread. If x->has_base is set, the body is a snapshot of `current`
 * up to x->base. Otherwise it is an update, or empty. Returns KL_E_UNCHANGED if no row references `id`. */
enum kl_rc kl__document_apply(struct kl_durable_write *x, struct kl__writer *w, const struct kl_document *current,
    int64_t id, struct kl_err *err);

/* ---- check.c ---- */
/* Checks the consistency of all durable streams for `--check`, and calls `report` for each problem. */
enum kl_rc kl__durable_check(
    struct kl_engine *e, void (*report)(void *ctx, const char *problem), void *ctx, struct kl_err *err);

#endif

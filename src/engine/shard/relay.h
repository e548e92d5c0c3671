/* The relay: what the leader of a cluster has in memory alone, copied to the other servers beside the log. These are
 * the rows of STREAM tables, and who holds which message of a topic. Nothing is synced, and nobody waits for a
 * majority. docs/adr/046 has the reasons.
 *
 * Each follower asks the leader for what is new, again and again, over a connection of its own (cluster/bulk.h). A
 * series of such questions is a session: it begins with a copy of all there is, and goes on with every change, in
 * order, until the leader has lost the lead. After any failure the follower begins another one.
 *
 *     question   session u64 | kl__relay_stage u8 | the highest _seq of a STREAM change that the follower knows, i64
 *     answer     the leader's monotonic clock in ns, i64 | more bytes of the session's records
 *     record     length of the body u64 | kind u8 | number u64 | log index u64 | body
 *
 * Numbers rise with each change, and with each term. A record is applied once the follower has applied the log up to
 * its index. Deadlines in bodies are of the leader's monotonic clock. */
#ifndef KL_ENGINE_SHARD_RELAY_H
#define KL_ENGINE_SHARD_RELAY_H

#include "engine/shard/writer.h"

#define KL__RELAY_NAME "relay"
#define KL__RELAY_HEAD 25                    /* bytes of a record before its body */
#define KL__RELAY_BACKLOG ((size_t)64 << 20) /* that may wait for a follower, beside a copy of all rows */
#define KL__RELAY_POLL_MS 500                /* how long the leader keeps a question when nothing is new */

enum kl__relay_stage { KL__RELAY_COPYING, KL__RELAY_FIRST, KL__RELAY_FOLLOWING }; /* of a session, at its follower */
enum kl__relay_kind {
    KL__RELAY_ROWS = 1, /* these four: stream_relay.c */
    KL__RELAY_GONE,
    KL__RELAY_USER,
    KL__RELAY_SHARD,
    KL__RELAY_LEASES, /* topic/leases.c */
    KL__RELAY_WHOLE,  /* empty: the copy is complete */
    KL__RELAY_CLEAR,  /* stream_relay.c; since format 4 */
};
struct kl__relay_record {
    uint8_t kind;
    uint64_t number, index;
    struct kl_slice body;
    int64_t clock_ns; /* to be added to a deadline of the leader */
};

/* A condition that kl__relay_wait_ms can be used with: by the monotonic clock. */
void kl__relay_cond_init(pthread_cond_t *cond);
void kl__relay_wait_ms(pthread_cond_t *cond, pthread_mutex_t *lock, int64_t ms);

/* ---- relay_out.c: at the leader ---- */

struct kl__relay_out *kl__relay_out_new(struct kl_engine *e, struct kl_cluster *c);
void kl__relay_out_free(struct kl__relay_out *o);        /* after the cluster has stopped; accepts NULL */
void kl__relay_lead(struct kl_engine *e, uint64_t term); /* 0: this server follows. On the writer */
/* Gives a change to the followers. Of a shard's rows: on the writer; else (KL_SHARD_META) on any thread. */
void kl__relay_tell(struct kl_engine *e, enum kl__relay_kind kind, uint16_t shard, const struct kl_buf *body);
/* Waits up to three seconds, before a leadership transfer, until the next leader has a complete copy. That is node
 * `target`, or any active voter if `target` is 0. Returns KL_E_TIMEOUT if the transfer could lose STREAM rows. Not on a
 * loop or the writer. */
enum kl_rc kl__relay_await_copies(struct kl_engine *e, uint16_t target, struct kl_err *err);
/* Before the cluster is stopped: waits a moment until the followers have applied all that was told. */
void kl__relay_drain(struct kl_engine *e);

/* ---- relay_in.c: at the others ---- */

struct kl__relay_in *kl__relay_in_start(struct kl_engine *e, struct kl_cluster *c);
void kl__relay_in_stop(struct kl__relay_in *in); /* while the writer runs; both accept NULL */
void kl__relay_in_free(struct kl__relay_in *in);
/* Begins a new session: what is still on its way is older than something that the log has brought. On the writer. */
void kl__relay_again(struct kl_engine *e);
/* Before this server begins to lead: applies what the last leader has still to tell, if that one is heard. On the
 * writer, for half a second at most. */
void kl__relay_finish(struct kl_engine *e);
/* Whether this server has all that the leader had told when it last said how far the log is. Any thread. */
bool kl__relay_is_current(const struct kl_engine *e);
/* Waits for that, a second at most: then KL_E_NOT_LEADER, since the leader can answer. In a pool. */
enum kl_rc kl__relay_wait(struct kl_engine *e, struct kl_err *err);

/* ---- stream_relay.c, on the writer ---- */

void kl__streams_lead(struct kl_engine *e, bool leads); /* while it does, their changes are told */
/* The body of a KL__RELAY_SHARD. known_seq: the highest that the follower has. */
void kl__streams_copy(struct kl__streams *s, int64_t known_seq, struct kl_buf *out);
/* Its changes borrow the record until kl__writer_end_batch. After an error a new session has to begin. */
enum kl_rc kl__streams_follow(struct kl__writer *w, const struct kl__relay_record *r, struct kl_err *err);

#endif

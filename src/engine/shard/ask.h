/* Questions to the other servers of a cluster (cluster/bulk.h), wherever the leader is. Each kind of question is a
 * source whose `answer` gets the engine as ctx; lead.c serves them. */
#ifndef KL_ENGINE_SHARD_ASK_H
#define KL_ENGINE_SHARD_ASK_H

#include "cluster/bulk.h"
#include "engine/shard/writer.h"

/* Pools for work that waits for other servers, so that it holds up no query, and no other kind of such work. */
struct kl__asking {
    struct kl_pool *notes, *topics, *lists, *calls;
    int64_t leader_ms;      /* how long a question waits for a leader */
    _Atomic int64_t end_ns; /* the server stops, and nothing waits longer; 0: it goes on */
};
struct kl__asking *kl__asking_new(int64_t leader_ms);
void kl__asking_stop(struct kl__asking *p); /* before the cluster; both accept NULL */
void kl__asking_free(struct kl__asking *p);

/* Asks the leader, which may be this server, and the next one when that fails: the question may be answered more than
 * once. KL_E_CLUSTER_UNAVAILABLE: none has answered in time. Blocks. */
enum kl_rc kl__ask_leader(struct kl_engine *e, const struct kl_peer_source *kind, struct kl_slice text,
    struct kl_buf *answer, struct kl_err *err);
/* The same soon, and nobody waits for it. lost: what the log says when it fails, or NULL. Copies. Any thread. */
void kl__note_leader(struct kl_engine *e, const struct kl_peer_source *kind, struct kl_slice text, const char *lost);
/* Asks each other server that is heard, for a second at most; each that does not answer is left out. `take` returns
 * false when it has enough. Blocks. */
void kl__ask_others(struct kl_engine *e, const struct kl_peer_source *kind, struct kl_slice text,
    bool (*take)(void *ctx, struct kl_slice answer), void *ctx);

/* Who asks, without namespace and request. What is read borrows from the reader. */
void kl__put_session(struct kl_buf *b, const struct kl_session *s);
struct kl_session kl__read_session(struct kl_reader *r);
enum kl_rc kl__check_read(const struct kl_reader *r, struct kl_err *err); /* KL_E_INVALID_INPUT when it has failed */

#endif

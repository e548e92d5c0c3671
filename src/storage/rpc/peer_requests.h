/* Requests to the leader or to all other nodes of a cluster (raft/bulk.h). Each request type is a kl_peer_source
 * whose handler receives the engine as its context. A module lists it in its descriptor (module.h). */
#ifndef KL_STORAGE_RPC_PEER_REQUESTS_H
#define KL_STORAGE_RPC_PEER_REQUESTS_H

#include "raft/bulk.h"
#include "storage/writer/writer.h"

/* Thread pools for work that waits for other nodes. Each kind of work has its own pool, so that it delays neither
 * queries nor the other kinds. */
struct kl__peer_pools {
    struct kl_pool *notifications, *topics, *lists, *calls, *uploads, *groups;
    struct kl__group_queues *group_queues; /* the notifications that the pool `groups` sends; owned */
    _Atomic int64_t timed_out_ns[9];       /* for each member's slot, when kl__peer_call last timed out, or 0 */
    int64_t leader_ms;                     /* how long a request waits for a leader */
    _Atomic int64_t end_ns; /* during shutdown, the deadline for all requests (monotonic clock); otherwise 0 */
};
/* Creates the pools. leader_ms is how long a request waits for a leader. Free the result with kl__peer_pools_free. */
struct kl__peer_pools *kl__peer_pools_new(int64_t leader_ms);
/* Stops the pools, limiting pending requests to one more second. Call before stopping the cluster. Accepts NULL. */
void kl__peer_pools_stop(struct kl__peer_pools *p);
/* Frees the pools. Accepts NULL. */
void kl__peer_pools_free(struct kl__peer_pools *p);

/* Sends a request to the leader, which may be this node, and blocks until the response arrives. The request is retried
 * if the leader changes or cannot be reached, so it may be handled more than once. Returns KL_E_CLUSTER_UNAVAILABLE if
 * no leader responds in time. */
enum kl_rc kl__request_from_leader(struct kl_engine *e, const struct kl_peer_source *kind, struct kl_slice text,
    struct kl_buf *response, struct kl_err *err);
/* Sends a request to the leader in the background and discards the response. failure_message is logged if the request
 * fails, unless it is NULL. Copies text and failure_message. Any thread. */
void kl__notify_leader(
    struct kl_engine *e, const struct kl_peer_source *kind, struct kl_slice text, const char *failure_message);
/* Sends a request to each other node that is in contact, waiting at most one second for each, and passes the responses
 * to on_response. Nodes that do not respond are skipped. Stops early if on_response returns false. Blocks. */
void kl__request_from_peers(struct kl_engine *e, const struct kl_peer_source *kind, struct kl_slice text,
    bool (*on_response)(void *ctx, struct kl_slice response), void *ctx);

/* Returns KL_E_INVALID_INPUT if the reader has failed. */
enum kl_rc kl__check_read(const struct kl_reader *r, struct kl_err *err);

#endif

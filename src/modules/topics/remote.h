/* Runs consumer requests on the cluster's leader, regardless of which node received them. */
#ifndef KL_MODULES_TOPICS_REMOTE_H
#define KL_MODULES_TOPICS_REMOTE_H

#include "modules/topics/topic_request.h"
#include "storage/rpc/peer_requests.h"

extern const struct kl_peer_source kl__consumer_requests;

/* The wait condition of a CONSUME that found no messages: whether the consumer is at its limit of leases (`full`), and
 * when to retry. */
struct kl__topic_wait {
    bool full;
    int64_t retry_ns;
};
/* Runs a request other than PUBLISH once on this node, without waiting for messages or calling `done`. Blocks. Errors
 * are stored in x->err. */
enum kl_rc kl__topic_run_local(struct kl_engine *e, struct kl_topic_request *x, struct kl__topic_wait *ret);
/* Forwards a request to the leader, which runs it with kl__topic_run_local. Blocks. Errors are stored in x->err. */
enum kl_rc kl__topic_run_remote(struct kl_engine *e, struct kl_topic_request *x, struct kl__topic_wait *ret);
/* Releases all messages that the request's consumer holds on this node. Any thread. */
void kl__topic_release_local(struct kl_engine *e, const struct kl_topic_request *x);
/* Requests in the background that the leader release all messages that the request's consumer holds. Any thread. */
void kl__topic_release_remote(struct kl_engine *e, const struct kl_topic_request *x);

#endif

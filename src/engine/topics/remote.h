/* Requests of consumers that are carried out at the leader of the cluster, wherever they have come in. */
#ifndef KL_ENGINE_TOPICS_REMOTE_H
#define KL_ENGINE_TOPICS_REMOTE_H

#include "engine/shard/ask.h"
#include "engine/topics/topic_request.h"

extern const struct kl_peer_source kl__consumer_questions;

/* What a CONSUME that has found nothing waits for: as in struct kl_consume. */
struct kl__topic_wait {
    bool full;
    int64_t look_again_ns;
};
/* Any request but PUBLISH, once: neither waits for messages, nor calls `done`. Errors are in x->err. Both block. */
enum kl_rc kl__topic_run_here(struct kl_engine *e, struct kl_topic_request *x, struct kl__topic_wait *ret);
enum kl_rc kl__topic_run_there(struct kl_engine *e, struct kl_topic_request *x, struct kl__topic_wait *ret);
/* As kl_engine_topic_release. Any thread. */
void kl__topic_release_here(struct kl_engine *e, const struct kl_topic_request *x);
void kl__topic_release_there(struct kl_engine *e, const struct kl_topic_request *x);

#endif

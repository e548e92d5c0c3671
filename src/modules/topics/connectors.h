/* The services that the engine provides to the connector runtime. */
#ifndef KL_MODULES_TOPICS_CONNECTORS_H
#define KL_MODULES_TOPICS_CONNECTORS_H

#include "modules/connectors/connector.h"
#include "modules/topics/topics.h"

/* The topic that receives a message for each erased user, if it exists. */
#define KL__ERASURES_TOPIC "auth.erasures"

/* Creates e->connectors. Call it after kl__topics_open. */
void kl__connectors_open(struct kl_engine *e, const struct kl_connector_session_ops *sessions);
/* Adds a connector's progress and messages to the current commit. The writer must have the metadata shard. */
enum kl_rc kl__connector_apply(struct kl__writer *w, const struct kl_connector_commit *commit, struct kl_err *err);
/* Fails if the consumer group belongs to a connector, which would miss the messages that a client acknowledges. */
enum kl_rc kl__reject_connector_group(struct kl_engine *e, struct kl_slice group, struct kl_err *err);
/* Discards the connectors' copies of messages, and commits a message about each erased user to KL__ERASURES_TOPIC,
 * even if the disk is nearly full. Blocks. */
enum kl_rc kl__connectors_erase_users(
    struct kl_engine *e, const struct kl_map *users, const _Atomic bool *stop, struct kl_err *err);

#endif

/* Outgoing connectors with several Raft groups. Definitions are global. The leader of each group delivers the
 * partitions that it serves, and stores its own status. The positions move with their shards. */
#ifndef KL_MODULES_TOPICS_CONNECTOR_GROUPS_H
#define KL_MODULES_TOPICS_CONNECTOR_GROUPS_H

#include "modules/topics/connectors.h"
#include "storage/writer/module.h"

/* Implements `delivers` of struct kl_connector_host. */
bool kl__connector_delivers(void *engine, uint32_t partition);
/* Implements `request_stop` of struct kl_connector_host. */
void kl__connector_request_stop(void *engine, struct kl_slice name, struct kl_slice record);
extern const struct kl_peer_source kl__connector_stop_service;
/* Adds the connector's consumer group to the current commit, for the served partitions that do not have it. */
enum kl_rc kl__connector_complete_group(struct kl__writer *w, const struct kl_connector *c, struct kl_err *err);
/* Creates or deletes the consumer group, and reloads the connectors, after the leader has applied a feed entry. */
enum kl_rc kl__connector_replicated(struct kl__replicated *r, const struct kl_op *op, struct kl_err *err);
/* Returns KL_E_UNSUPPORTED for an incoming connector. Ignores `ctx`. */
kl_visit_connector kl__reject_incoming_connector;

#endif

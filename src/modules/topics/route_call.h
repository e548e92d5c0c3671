/* The part of a consumer request (route.h) that one Raft group runs. Numbers are varints.
 *
 *     request    sender's feed position | topic id | parameters, as in put_request | s group | s reason | s acts_for |
 *                n | n times: partition | offset | delivery count
 *     response   list of messages (message_codec.h) | outputs, as in put_outputs |
 *                n times: is_found | acknowledged | next */
#ifndef KL_MODULES_TOPICS_ROUTE_CALL_H
#define KL_MODULES_TOPICS_ROUTE_CALL_H

#include "modules/topics/route.h"
#include "storage/rpc/peer_requests.h"

extern const struct kl_peer_source kl__partition_requests;

/* Runs a call on the leader of a Raft group, which may be this node. Sets the call's outputs, and appends the messages
 * to `messages` unless that is NULL. Returns KL_E_WRONG_GROUP unless the group serves all items. A TAKE for a consumer
 * group that must be created first returns no messages and sets on.began. Blocks. */
enum kl_rc kl__topic_call_group(
    struct kl_engine *e, uint16_t group, struct kl__topic_call *call, struct kl_buf *messages, struct kl_err *err);

#endif

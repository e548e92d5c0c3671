/* Routing of HTTP requests between the Raft groups of a sharded cluster. Runs on the request's event loop.
 *
 * A request is first tried where it arrives. After KL_E_WRONG_GROUP, that node forwards it to the leader of the named
 * group. A forwarded request is never forwarded again: its receiver responds with a redirect, which the first node
 * follows. Both directions use one header, which is trusted only between nodes:
 *
 *     X-Kalam-Route: <group> <feed position> <executed statements> <change id> <arrival> <has transaction>
 *                    <namespace>[ <settings in hexadecimal>]
 *
 * For currval() and lastval(), "/<table>/<column>/<value>" follows the namespace for each sequence that was used.
 * A redirect has status 503, and its body has the results of the statements that the receiver has executed. */
#ifndef KL_NET_CORE_ROUTING_H
#define KL_NET_CORE_ROUTING_H

#include "net/core/internal.h"
#include "request/groups/home.h"

/* Returns the engine that serves a request. */
static inline struct kl_engine *kl_net__engine(const struct kl_net__request *r) { return r->loop->net->options.engine; }

/* ==== progress.c ==== */
/* Appends the value of X-Kalam-Route. */
void kl_net__progress_encode(const struct kl_net__request *r, uint16_t group, struct kl_buf *out);
/* Reads X-Kalam-Route into r->progress. Returns false if the value is absent or invalid. */
bool kl_net__progress_decode(struct kl_net__request *r, struct kl_slice text, uint16_t *ret_group);
/* Advances r->progress past the statements that r->exec has completed. Leaves only their results in r->out, each
 * followed by a comma. */
void kl_net__progress_advance(struct kl_net__request *r);

/* ==== peers.c ==== */
/* Returns true if a request that was first sent to `group` at `since_ms` should fail, because this node's group is cut
 * off from group 0. Such a request is still tried for a moment, in case the connection has just been repaired. */
bool kl_net__has_lost_group0(struct kl_engine *e, uint16_t group, int64_t since_ms);

/* ==== forward.c ==== */
/* Works like kl_net__forward for the leader of any group. If r->progress has advanced, r->out has the results. */
void kl_net__forward_to_group(struct kl_net__request *r, uint16_t group);
/* Counts a request or a PostgreSQL statement that was forwarded to a group, which may be this node's own. */
void kl_net__count_forward(struct kl_net__loop *l, uint16_t group, bool has_response);
/* Appends the request line and the headers that identify the client to another node, without the last line break.
 * See kl_net__put_claim for `signs`. */
void kl_net__put_forwarded_head(const struct kl_net__request *r, uint16_t group, bool signs, struct kl_buf *out);

/* ==== routing.c ==== */
/* Implements kl_net__handlers.redirect. */
bool kl_net__redirect(struct kl_net__request *r, struct kl_err *err);
/* Returns true if this group serves the user. Otherwise sends the request to the user's group. */
bool kl_net__check_user_group(struct kl_net__request *r, struct kl_slice user);
/* Calls `next` once this node has the global data that the node which forwarded the request had. */
void kl_net__receive_routed(struct kl_net__request *r, void (*next)(struct kl_net__request *r));

#endif

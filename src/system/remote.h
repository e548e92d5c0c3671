/* Cluster-wide views of running work: fetches the other nodes' rows of system.queries, system.transactions and
 * system.live, and forwards KILL to those nodes. */
#ifndef KL_SYSTEM_REMOTE_H
#define KL_SYSTEM_REMOTE_H

#include "storage/rpc/peer_requests.h"
#include "system/system.h"

/* Handlers for the "list" and "kill" requests of other nodes. */
extern const struct kl_peer_source kl__list_requests, kl__kill_requests;

bool kl__system_is_cluster_wide(
    uint32_t relation); /* Returns true if the system table includes the rows of all nodes. */
/* Fetches the rows of `relation` that the session may see from the other nodes, and prepends them to *list for
 * kl__system_scan. Does nothing if the list already has them. The rows are allocated from `arena`. Blocks. Returns
 * KL_E_TOO_LARGE if the arena is full. */
enum kl_rc kl__system_fetch_remote(struct kl_engine *e, const struct kl_session *s, uint32_t relation,
    struct kl_arena *arena, struct kl__remote_rows **list, struct kl_err *err);

enum kl__kill_target { KL__KILL_QUERY, KL__KILL_LIVE_QUERY, KL__KILL_TRANSACTION }; /* sent between nodes */
/* Runs KILL on this node. Returns KL_E_NOT_FOUND if nothing has that id. May be called from any thread. */
enum kl_rc kl__kill_local(struct kl_engine *e, enum kl__kill_target target, struct kl_slice id,
    const struct kl_session *s, struct kl_err *err);
/* Runs KILL on all other nodes. Returns true if any of them found the id. Blocks. */
bool kl__kill_remote(struct kl_engine *e, enum kl__kill_target target, struct kl_slice id, const struct kl_session *s);

#endif

/* Sharding: several Raft groups that serve one database. See README.md. */
#ifndef KL_CLUSTER_SHARDING_H
#define KL_CLUSTER_SHARDING_H

#include "request/run.h"
#include "storage/writer/shard_map.h"

struct kl_raft_peer;

/* Enables sharding if cluster.sharding is set and this node is the leader. Blocks on the writer thread. */
void kl__sharding_apply_setting(struct kl_engine *e);
/* Starts a CLUSTER statement that manages shards or groups, and calls r->resume when it has finished. Called on the
 * event loop. */
void kl__sharding_statement_start(struct kl__run *r, struct kl__stmt *s);

/* Starts the communication with other groups, after kl_engine_join. `seeds` are the configured nodes of group 0. */
void kl_sharding_start(struct kl_engine *e, const struct kl_raft_peer *seeds, size_t n_seeds);
/* Prepares a new store of group 0, so that its server rebuilds the group from the others. `contact` is the RPC address
 * of any of their nodes. */
enum kl_rc kl_sharding_prepare_rebuild(struct kl_kv *store, const char *contact, struct kl_err *err);
/* Returns true if the prepared request is a REMOVE GROUP ... FORCE for a group 0 that is being recovered, which accepts
 * no other statement. */
bool kl__run_unblocks_recovery(const struct kl__run *r);

/* ---- waiting for the feed (wait.c) ---- */

/* The format of the warning after a KL_FEED_CONFIRMED wait has failed. */
#define KL_UNCONFIRMED_WARNING "group %d has not applied the change yet"

enum kl_feed_condition {
    KL_FEED_CURRENT, /* this node has all global data that was committed before the call */
    /* the same, but the wait fails after one second, and immediately if group 0 is known to be unavailable */
    KL_FEED_CATCH_UP,
    KL_FEED_POSITION,  /* this node has applied the feed up to `position` */
    KL_FEED_CONFIRMED, /* on the leader of group 0: all groups have the global data from before the call */
};
struct kl_feed_wait {
    enum kl_feed_condition condition;
    uint64_t position;
    struct kl_loop *loop;
    struct kl_task *then;
    int *ret_missing; /* if not NULL, receives -1 on success, and otherwise the group that did not respond */
};
/* Posts a task once the condition holds, or after cluster.replication_timeout_ms. Requires kl__has_other_groups. The
 * first two conditions are for groups other than 0. Copies *w. Any thread. */
void kl_feed_await(struct kl_engine *e, const struct kl_feed_wait *w);

/* Returns true if this node may lack recent accounts, because a KL_FEED_CATCH_UP wait has just failed. Any thread. */
bool kl_feed_is_behind(const struct kl_engine *e);
/* Returns KL_E_CLUSTER_UNAVAILABLE for a service account or an administrator, if this group has been cut off from group
 * 0 for cluster.max_isolation_seconds. Such an account may have been dropped meanwhile. Any thread. */
enum kl_rc kl_feed_check_isolation(struct kl_engine *e, enum kl_role role, struct kl_err *err);

/* ---- requests (request.c) ----
 *
 * These functions run on the event loop if kl__has_other_groups. If one returns true, it has taken over the run, and
 * calls a continuation later. */

/* Waits for current global data if the prepared request reads SHARED tables, and then calls `then` with r->rc set. If
 * preparing failed because of an unknown object, catches up and calls `prepare_again` instead, but only once. */
bool kl__run_await_feed(struct kl__run *r, void (*then)(struct kl__run *r), void (*prepare_again)(struct kl__run *r));
/* If the current statement has committed DDL or an account change, waits for all groups, and then calls `then`. Adds a
 * warning to the result if a group does not confirm the change. */
bool kl__run_await_groups(struct kl__run *r, bool has_committed_ddl, void (*then)(struct kl__run *r));

#endif

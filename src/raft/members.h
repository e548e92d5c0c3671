/* Administrative operations: transferring leadership, adding and removing nodes, and purging the log.
 *
 * These calls block for up to several seconds. Use them on pools, never on an event loop, the writer thread or the
 * cluster thread. KL_E_NOT_LEADER means that this node is not the leader and nothing was changed. KL_E_EXEC means that
 * the operation was rejected, and KL_E_TIMEOUT that it did not finish in time; `err` gives the reason. */
#ifndef KL_RAFT_MEMBERS_H
#define KL_RAFT_MEMBERS_H

#include "raft/api.h"

/* Transfers leadership to `node`, or to any other node if `node` is 0. Returns once the new leader is known. */
enum kl_rc kl_raft_transfer_leadership(struct kl_raft *c, uint16_t node, uint16_t *ret_leader, struct kl_err *err);
/* Adds a node, and returns once it is a member. It becomes a voter later, when it has caught up. Idempotent. */
enum kl_rc kl_raft_add(struct kl_raft *c, const struct kl_raft_peer *peer, struct kl_err *err);
/* Removes a node, and returns once the removal is committed. The node cannot rejoin automatically. Idempotent. Returns
 * KL_E_DECLINED, without a message, if the node could be removed but is the local leader; transfer leadership and
 * repeat the call on the new leader. */
enum kl_rc kl_raft_remove(struct kl_raft *c, uint16_t node, struct kl_err *err);

/* Stops retaining the entries up to `upto` for offline nodes, which will then need a snapshot. Sets *ret to the index
 * up to which the local log is now compacted, at most `upto`. Entries that the store has not flushed are kept. */
enum kl_rc kl_raft_purge(struct kl_raft *c, uint64_t upto, uint64_t *ret, struct kl_err *err);

/* Number and size of the checkpoints that kl_raft_clear found and removed. */
struct kl_cleared {
    bool has_dir;
    uint64_t found, found_bytes, cleared, cleared_bytes;
};
/* Removes the checkpoints that this node has created for others. Fails if a snapshot transfer may still need them.
 * Works on any node. */
enum kl_rc kl_raft_clear(struct kl_raft *c, struct kl_cleared *ret, struct kl_err *err);
/* Returns the directory of the checkpoints for other nodes. The string is owned by the cluster. */
const char *kl_raft_checkpoints_dir(const struct kl_raft *c);

/* ---- recovery from permanent loss of quorum ---- */

struct kl_recovered {
    uint32_t incarnation;    /* number of the cluster's new incarnation (generation) */
    struct kl_position last; /* last entry of the log before the recovery */
    /* payload of the newest non-empty entry, if any; the caller zeroes and deinitializes it */
    struct kl_buf last_write;
};
/* Recovers from a lost quorum by starting the cluster's next incarnation (generation) with this node as its only
 * member, keeping the node's entire log. Call this instead of kl_raft_open, in a process that has locked the data
 * directory. Fails if any peer is still running. */
enum kl_rc kl_raft_recover(const struct kl_raft_options *o, struct kl_recovered *ret, struct kl_err *err);

/* ---- non-blocking functions; any thread ---- */

/* Returns KL_E_CLUSTER_UNAVAILABLE if so many voters have been unresponsive for seconds that there is no quorum. The
 * message names them and explains how to recover. */
enum kl_rc kl_raft_check_majority(struct kl_raft *c, struct kl_err *err);

/* Returns true if this node has had no contact with a leader for longer than an election takes. For the leader itself,
 * the contact with a quorum counts. Lock-free. */
bool kl_raft_is_cut_off(const struct kl_raft *c);

/* Returns true if this follower lags because of its slow disk, while a quorum has fast disks. Lock-free. */
bool kl_raft_is_outpaced(const struct kl_raft *c);

/* Returns true if this node has just received an entry that is so large that storing and applying it takes seconds. */
bool kl_raft_has_large_entry(const struct kl_raft *c);

/* Returns the host of a URL or of host:port, with its brackets, if it is a wildcard such as 0.0.0.0 or [::]. Otherwise
 * returns an empty slice. Another machine that connected to such a host would reach itself. */
struct kl_slice kl_raft_wildcard_host(const char *address);

/* time without a message after which a node counts as offline; every node pings once per second */
#define KL_RAFT_SILENT_MS 1500
/* Returns the element of s->members with the given node id, or NULL. */
const struct kl_raft_member *kl_raft_find(const struct kl_raft_state *s, uint16_t node);
/* Returns true if the node is connected and has sent data within KL_RAFT_SILENT_MS. */
bool kl_raft_is_responsive(const struct kl_raft_member *m);
/* Sets the nodes whose api_addr this node cannot reach, for its reports. Unused elements are 0. */
void kl_raft_set_unreachable_apis(struct kl_raft *c, const uint16_t nodes[8]);
/* Records that this node has a complete copy of the state that the leader of `term` replicates outside the log
 * (storage/writer/relay.h). The copy was current at the kl_clock_mono_ms time `at_ms`, which is INT64_MAX while this
 * node is that leader. Nodes with such a copy are preferred as leader. */
void kl_raft_set_relay_copy(struct kl_raft *c, uint64_t term, int64_t at_ms);
/* Returns true if `from` is responsive, and reports that it cannot forward requests to `node`. */
bool kl_raft_cannot_forward(const struct kl_raft_member *from, uint16_t node);
/* Returns true if the node's status is "active": it is responsive, caught up and a voter. */
bool kl_raft_is_active(const struct kl_raft_state *s, const struct kl_raft_member *m);
/* Returns the kl_clock_mono_ms time at which this node became the leader. Returns 0 if it is not the leader, or has had
 * no contact with a quorum for KL_RAFT_SILENT_MS, so that another node may have been elected. */
int64_t kl_raft_leader_since_ms(struct kl_raft *c);
/* Returns true if this node's election in `term` was a transfer of leadership. Any thread. */
bool kl_raft_is_transfer(struct kl_raft *c, uint64_t term);
struct kl_incarnation {
    uint32_t cluster; /* cluster identifier, chosen at bootstrap and preserved by a recovery */
    uint32_t number;  /* starts at 1 and increases with each recovery; 0 if this node is not in a cluster yet */
};
/* Returns the incarnation of this node's cluster: the cluster's identifier, and a generation number that each recovery
 * increments. */
struct kl_incarnation kl_raft_incarnation(struct kl_raft *c);
/* Starts a period of a few minutes during which clients are redistributed among the nodes. Such a period also starts
 * whenever a node becomes active. */
void kl_raft_rebalance(struct kl_raft *c);
/* Returns true while clients are being redistributed; see kl_raft_rebalance. */
bool kl_raft_is_balancing(const struct kl_raft *c);

#endif

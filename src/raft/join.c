/* Adds nodes that connect with an empty data directory: either a node that lost its disk, or a new node that all others
 * list in cluster.peers.
 *
 * The leader makes one membership change at a time, and each must be committed before the next:
 *
 * 1. If an old member has the same node id and has been offline for replace_ms, it is demoted and then removed.
 * 2. Once the node id is free, the new node is added as a non-voter and receives all data.
 * 3. When the new node has caught up, it is promoted to voter.
 *
 * This order avoids growing the quorum while a voter is dead. Four voters, one of them dead, could not tolerate another
 * failure.
 *
 * Runs on the cluster thread. */
#include "raft/node.h"

static void set_role(struct kl_raft *c, int64_t now_ms, uint64_t id, enum kl__role role) {
    static const char *const became[] = {"is no longer a member", "is now a non-voter", "is now a voter"};
    struct kl_err err;
    if (kl__core_set_role(c->core, now_ms, id, role, &err) == KL_OK) {
        kl_log_info("cluster", "node %u %s", (unsigned)(id & KL__NODE_MAX), became[role]);
    } /* a rejected membership change is retried at the next tick */
}

/* Returns true if a voter may be added. That is always allowed if there are fewer than three voters, and otherwise only
 * if all existing voters are reachable. */
static bool may_have_one_more_voter(const struct kl_raft *c) {
    struct kl__voter voters[KL__MAX_MEMBERS];
    size_t n = kl__peers_voters(c, voters), reachable = 0;
    for (size_t i = 0; i < n; i++) {
        reachable += voters[i].member && voters[i].member->reachable;
    }
    return n < 3 || reachable == n;
}

/* Advances the connected peer c->peers.all[i] by one step toward becoming a voter, if it needs one and may join. */
static void join_peer(struct kl_raft *c, size_t i, int64_t now_ms) {
    struct kl__link_state s;
    uint64_t id, member = kl__peers_member(c, c->peers.all[i].node);
    enum kl__role role;
    kl__links_state(c->links, c->peers.all[i].node, &s);
    if (!s.connected || !kl__peers_may_join(c, c->peers.all[i].node)) {
        return;
    }
    if (member == s.id) {
        c->peers.present_ms[i] = now_ms;
    }
    if (member == s.id && c->peers.seen[i].incarnation.number == 0 && kl__core_match(c->core, s.id) == 0) {
        kl__node_send_bootstrap(c, s.id);
    } else if (kl__core_next_step(c->core, s.id, member == s.id ? 0 : member, &id, &role) &&
               (id == s.id ? role != KL__VOTER || may_have_one_more_voter(c)
                           : c->config.replace_ms > 0 && now_ms - c->peers.present_ms[i] >= c->config.replace_ms)) {
        set_role(c, now_ms, id, role);
    }
}

void kl__node_join(struct kl_raft *c, int64_t now_ms) {
    for (size_t i = 0; i < c->peers.n; i++) {
        if (c->delivery.engine_term && !c->halted) {
            join_peer(c, i, now_ms);
        } else {
            /* Reset while this node is not the leader, so that a new leader measures a peer's offline time from the
             * election. */
            c->peers.present_ms[i] = now_ms;
        }
    }
}

/* Members that come with new data: one that lost its disk, or one more in cluster.peers of all.
 *
 * The leader takes one step at a time, each a change of the members that has to be committed:
 *
 *     a member with the same node id is away    it loses its vote, then its place, when it was away for replace_ms
 *     nobody has the node id                    the new one becomes a member without a vote, and gets all data
 *     the new one has caught up                 it votes
 *
 * So there is never a vote that nobody can give: four voters of whom one is gone would not bear another loss.
 *
 * Thread: the cluster's. */
#include "cluster/node.h"

static void set_role(struct kl_cluster *c, int64_t now_ms, uint64_t id, enum kl__role role) {
    static const char *const became[] = {"is no member any more", "is a member without a vote", "votes"};
    struct kl_err err;
    if (kl__core_set_role(c->core, now_ms, id, role, &err) == KL_OK) {
        kl_log_info("cluster", "node %u %s", (unsigned)(id & KL__NODE_MAX), became[role]);
    } /* else the next call tries again */
}

/* Up to three voters each one helps. One more than that needs all the others. */
static bool may_have_one_more_voter(const struct kl_cluster *c) {
    struct kl__voter voters[KL__MAX_MEMBERS];
    size_t n = kl__peers_voters(c, voters), reachable = 0;
    for (size_t i = 0; i < n; i++) {
        reachable += voters[i].shown && voters[i].shown->reachable;
    }
    return n < 3 || reachable == n;
}

static void join_peer(struct kl_cluster *c, size_t i, int64_t now_ms) {
    struct kl__link_state s;
    uint64_t id, member = kl__peers_member(c, c->peers[i].node);
    enum kl__role role;
    kl__links_state(c->links, c->peers[i].node, &s);
    if (!s.connected || !kl__peers_may_join(c, c->peers[i].node)) {
        return;
    }
    if (member == s.id) {
        c->present_ms[i] = now_ms;
    }
    if (member == s.id && c->seen[i].incarnation.number == 0 && kl__core_match(c->core, s.id) == 0) {
        kl__node_send_founded(c, s.id);
    } else if (kl__core_next_step(c->core, s.id, member == s.id ? 0 : member, &id, &role) &&
               (id == s.id ? role != KL__VOTER || may_have_one_more_voter(c)
                           : c->replace_ms > 0 && now_ms - c->present_ms[i] >= c->replace_ms)) {
        set_role(c, now_ms, id, role);
    }
}

void kl__node_join(struct kl_cluster *c, int64_t now_ms) {
    for (size_t i = 0; i < c->n_peers; i++) {
        if (c->told_term && !c->out) {
            join_peer(c, i, now_ms);
        } else {
            c->present_ms[i] = now_ms; /* the next leader counts from its election */
        }
    }
}

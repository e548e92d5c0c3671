/* Members that come with new data: one that lost its disk, or one more in cluster.peers of all.
 *
 * The leader takes one step at a time, each a change of the members that has to be committed:
 *
 *     a member with the same node id is away    it loses its vote, then its place, when it was away for replace_ms
 *     nobody has the node id                    the new one becomes a member without a vote, and gets the log or a checkpoint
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

/* The member with the id, or else one with the same node. */
static const struct kl__member *find(const struct kl__member *list, size_t n, uint64_t id) {
    const struct kl__member *same_node = NULL;
    for (size_t i = 0; i < n; i++) {
        if (list[i].id == id) {
            return &list[i];
        }
        same_node = ((list[i].id ^ id) & KL__NODE_MAX) == 0 ? &list[i] : same_node;
    }
    return same_node;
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
    struct kl__member list[KL__MAX_MEMBERS];
    struct kl__link_state s;
    size_t n = kl__core_members(c->core, list);
    kl__links_state(c->links, c->peers[i].node, &s);
    const struct kl__member *m = find(list, n, s.id);
    if (!s.connected || !kl__peers_may_join(c, c->peers[i].node)) {
        return;
    }
    if (!m) {
        set_role(c, now_ms, s.id, KL__STANDBY);
    } else if (m->id != s.id) {
        if (c->replace_ms > 0 && now_ms - c->present_ms[i] >= c->replace_ms) {
            set_role(c, now_ms, m->id, m->votes ? KL__STANDBY : KL__OUT);
        }
    } else {
        c->present_ms[i] = now_ms;
        if (c->seen[i].incarnation.number == 0 && kl__core_match(c->core, s.id) == 0) {
            kl__node_send_founded(c, s.id);
        } else if (!m->votes && may_have_one_more_voter(c)) {
            set_role(c, now_ms, s.id, KL__VOTER);
        }
    }
}

void kl__node_join(struct kl_cluster *c, int64_t now_ms) {
    for (size_t i = 0; i < c->n_peers; i++) {
        if (c->told_term && !c->out) {
            join_peer(c, i, now_ms);
        } else {
            c->present_ms[i] = now_ms; /* who leads next begins to count then */
        }
    }
}

/* Access to a node's published state, and posting tasks to the cluster thread. Any thread. */
#include "raft/members.h"
#include "raft/node.h"
#include "raft/rejection.h"
#include "raft/term.h"

void kl_raft_state(struct kl_raft *c, struct kl_raft_state *ret) {
    pthread_mutex_lock(&c->published.lock);
    *ret = c->published.state;
    pthread_mutex_unlock(&c->published.lock);
}

void kl_raft_rejection(struct kl_raft *c, const struct kl_raft_member *m, struct kl_buf *out) {
    if (m->slot > 0 && !m->reachable) {
        pthread_mutex_lock(&c->published.lock);
        kl_buf_puts(out, c->published.rejections[m->slot - 1]);
        pthread_mutex_unlock(&c->published.lock);
    }
}

const struct kl_raft_member *kl_raft_find(const struct kl_raft_state *s, uint16_t node) {
    for (size_t i = 0; i < s->n_members; i++) {
        if (s->members[i].node == node) {
            return &s->members[i];
        }
    }
    return NULL;
}

const struct kl_raft_member *kl_raft_leader(const struct kl_raft_state *s) {
    for (size_t i = 0; i < s->n_members; i++) {
        if (s->members[i].is_leader) {
            return &s->members[i];
        }
    }
    return NULL;
}

void kl_raft_stats(struct kl_raft *c, struct kl_raft_stats *ret) {
    *ret = (struct kl_raft_stats){.elections = c->stats.elections, .unknown_commits = c->stats.unknown_commits};
    kl__raft_log_stats(c->log, ret);
    kl_histogram_add(&c->stats.commit_ns, &ret->commit_ns);
    kl_histogram_add(&c->reads.took_ns, &ret->read_ns);
}

bool kl__node_post(struct kl_raft *c, struct kl_task *t) {
    pthread_mutex_lock(&c->published.lock);
    bool open = !c->published.closed;
    if (open) {
        kl_loop_post(c->loop, t);
    }
    pthread_mutex_unlock(&c->published.lock);
    return open;
}

enum kl_rc kl__node_not_leader(struct kl_raft *c, struct kl_err *err) {
    struct kl_raft_state s;
    kl_raft_state(c, &s);
    const struct kl_raft_member *leader = kl_raft_leader(&s);
    return leader && leader != s.members
               ? kl_fail(err, KL_E_NOT_LEADER, "this node is not the leader; the leader is at %s", leader->api_addr)
               : kl_fail(err, KL_E_NOT_LEADER, "the cluster currently has no leader");
}

bool kl_raft_has_lease(const struct kl_raft *c) { return kl__now_ms() < atomic_load(&c->shared.lease_ms); }

uint64_t kl_raft_serving_term(const struct kl_raft *c) { return atomic_load(&c->shared.serving_term); }

bool kl_raft_has_recent_quorum(const struct kl_raft *c) {
    return kl__now_ms() < atomic_load(&c->shared.recent_quorum_ms);
}

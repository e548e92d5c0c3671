/* Ends a pending proposal, the engine's leadership, or the node's participation in the cluster. Each of these also
 * ends the ones listed before it.
 *
 * Runs on the cluster thread. */
#include "os/real_time.h"
#include "raft/node.h"

#define PAUSE_REQUEST_MS 1000

void kl__node_request_pause(struct kl_raft *c, int64_t now_ms) {
    c->proposals.single_until_ms = now_ms + PAUSE_REQUEST_MS;
}

void kl__node_finish_proposal(struct kl_raft *c, enum kl_rc result) {
    struct kl_raft_proposal *p = c->proposals.first;
    kl_histogram_ns(&c->stats.commit_ns, kl_real_time_ns() - p->submitted_ns);
    kl_count(&c->stats.unknown_commits, result == KL_E_COMMIT_UNKNOWN);
    c->proposals.first = p->next;
    p->result = result;
    sem_post(&p->decided);
}

void kl__node_step_down(struct kl_raft *c) {
    /* Readers test the lease and the term on their own threads, so these end at once, whereas the role change waits in
     * the writer's mailbox. */
    atomic_store(&c->shared.lease_ms, 0);
    atomic_store(&c->shared.serving_term, 0);
    atomic_store(&c->shared.recent_quorum_ms, 0);
    if (c->delivery.engine_term) {
        c->ops->role(c->ctx, false, c->delivery.engine_term);
        c->delivery.engine_term = 0;
        c->shared.leader_since_ms = 0;
    }

    /* A pending entry may have reached other nodes, so a leader can still commit it. The writer is woken last, because
     * kl_raft_commit promises that the role change has been reported by then. */
    c->proposals.has_failed = true;
    while (c->proposals.first != NULL) {
        kl__node_finish_proposal(c, KL_E_COMMIT_UNKNOWN);
    }
}

/* The node stops sending Raft messages, because its state can no longer be trusted. The other nodes continue without
 * it. */
void kl__node_halt(struct kl_raft *c, const struct kl_err *err) {
    if (!c->halted) {
        c->halted = true;
        kl_log_error("cluster", "this node has stopped participating in the cluster: %s", err->msg);
        kl__node_step_down(c);
        c->ops->failed(c->ctx, err);
    }
}

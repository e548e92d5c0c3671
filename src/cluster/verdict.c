/* How the writer's entry, the engine's lead and the member itself end. Each takes the smaller ones with it.
 *
 * Thread: the cluster's. */
#include "cluster/node.h"

void kl__node_decide(struct kl_cluster *c, enum kl_rc verdict) {
    if (c->proposed) {
        kl_histogram_ns(&c->commit_ns, kl_clock_mono_ns() - c->proposed_ns);
        kl_count(&c->unknown_commits, verdict == KL_E_COMMIT_UNKNOWN);
        c->proposed = NULL;
        c->verdict = verdict;
        sem_post(&c->decided);
    }
}

/* The engine hears that it follows before the writer has its answer: no command comes between. */
void kl__node_end_lead(struct kl_cluster *c) {
    atomic_store(&c->lease_ms, 0);
    if (c->told_term) {
        c->ops->role(c->ctx, false, c->told_term);
        c->told_term = 0;
        c->led_since_ms = 0;
    }
    kl__node_decide(c, KL_E_COMMIT_UNKNOWN);
}

/* The others go on without it: what it might still say could be wrong. */
void kl__node_drop_out(struct kl_cluster *c, const struct kl_err *err) {
    if (!c->out) {
        c->out = true;
        kl_log_error("cluster", "this member takes no part any more: %s", err->msg);
        kl__node_end_lead(c);
        c->ops->failed(c->ctx, err);
    }
}

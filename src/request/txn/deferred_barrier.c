/* Confirms the term of a write that has started without a read barrier. See deferred_barrier.h. */
#include "request/txn/deferred_barrier.h"
#include "raft/term.h"
#include "storage/writer/replicate.h"
#include "topic_log/topic_log.h"

static bool is_same_term(const struct kl__run *r) {
    return kl_raft_serving_term(r->engine->cluster) == r->unconfirmed_term;
}

/* A node leads each term at most once, so it has led this one from the request's start until the barrier's end. */
static void end_barrier(struct kl__run *r) {
    if (r->is_caught_up && is_same_term(r)) {
        r->unconfirmed_term = 0;
    } else {
        kl_err_clear(r->err);
        r->request->repeated = r->request->is_lost = false;
        r->request->change = 0;
        r->rc = is_same_term(r) && !r->request->forwarded
                    ? kl_fail(r->err, KL_E_CLUSTER_UNAVAILABLE, "the leader cannot reach a quorum; try again")
                    : kl__fail_not_leader(r->engine, r->err);
    }
    r->after_barrier(r);
}

bool kl__deferred_barrier_start(struct kl__run *r, void (*then)(struct kl__run *r)) {
    /* These errors describe only the node. KL_E_COMMIT_UNKNOWN must also not become an error that permits a retry. */
    bool describes_node = r->rc == KL_E_NOT_LEADER || r->rc == KL_E_CLUSTER_UNAVAILABLE ||
                          r->rc == KL_E_COMMIT_UNKNOWN || r->rc == KL_E_SHUTTING_DOWN;
    if (r->unconfirmed_term == 0 || describes_node) {
        return false;
    }
    r->after_barrier = then;
    kl__run_after_read_barrier(r, true, end_barrier);
    return true;
}

void kl__deferred_barrier_note_commit(struct kl__run *r, const struct kl__cmd *c) {
    /* A command that replays a stored response counts as durable, but adds nothing to the entry. */
    if (c->rc == KL_OK && c->durable && !r->request->repeated) {
        r->unconfirmed_term = 0;
    }
}

size_t kl__deferred_barrier_mark(const struct kl__writer *w) {
    return w->notifications.len + kl_publisher_count(w->publisher);
}

enum kl_rc kl__deferred_barrier_check(
    const struct kl__run *r, const struct kl__writer *w, size_t mark, struct kl_err *err) {
    if (r->unconfirmed_term == 0) {
        return KL_OK;
    }

    /* An entry of a later term could commit a statement that was authorized by outdated accounts. If the term ends
     * after this check, and another leader commits something, the cluster thread rejects the proposal. */
    if (!is_same_term(r)) {
        return kl__fail_not_leader(r->engine, err);
    }

    /* A notification, or an ACK that changes nothing, takes effect without a log entry unless a row changes too. */
    bool may_lack_entry = kl__deferred_barrier_mark(w) != mark && w->n_changes == w->earlier_changes;
    return may_lack_entry ? KL_E_STALE_PLAN : KL_OK;
}

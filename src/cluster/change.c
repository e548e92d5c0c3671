/* Changes that an administrator asks for (members.h).
 *
 * A change takes several events. The caller's thread posts one step to the cluster's thread, waits for its verdict, and
 * posts it again after a pause until it is done. So nothing of a change is left there when the caller gives up.
 *
 * Threads: steps run on the cluster's; the public functions on the caller's. */
#include "cluster/members.h"
#include "cluster/node.h"

#include <unistd.h>

#define PAUSE_MS 5
#define QUIET_MS 500 /* that a handover waits for a moment without a commit under way */

struct change {
    struct kl_task task;
    struct kl_cluster *c;
    enum kl_rc (*step)(struct change *x, int64_t now_ms); /* KL_E_AGAIN: not yet, and `err` says why */
    uint16_t node;
    int64_t since_ms;
    bool begun; /* something was set going: the loss of the lead does not mean that nothing has happened */
    enum kl_rc rc;
    struct kl_err *err;
    sem_t stepped;
};

static void on_step(struct kl_task *t) {
    struct change *x = KL_CONTAINER_OF(t, struct change, task);
    struct kl_cluster *c = x->c;
    kl__node_describe(c);
    x->rc = c->core && !c->out ? x->step(x, kl__now_ms()) : kl__node_not_leader(c, x->err);
    kl__node_settle(c);
    sem_post(&x->stepped);
}

static enum kl_rc run(struct change *x) {
    int64_t patience_ms = x->c->commit_timeout_ms + 4 * x->c->election_ms;
    x->task.run = on_step;
    x->since_ms = kl__now_ms();
    sem_init(&x->stepped, 0, 0);
    do {
        if (!kl__node_post(x->c, &x->task)) {
            x->rc = kl_fail(x->err, KL_E_SHUTTING_DOWN, "the server is shutting down");
            break;
        }
        while (sem_wait(&x->stepped) != 0) {
        }
        usleep(x->rc == KL_E_AGAIN ? PAUSE_MS * 1000 : 0);
    } while (x->rc == KL_E_AGAIN && kl__now_ms() - x->since_ms < patience_ms);
    sem_destroy(&x->stepped);
    if (x->rc == KL_OK) {
        kl_err_clear(x->err);
    }
    return x->err->rc = x->rc == KL_E_AGAIN ? KL_E_TIMEOUT : x->rc;
}

static const struct kl_cluster_member *find_node(const struct kl_cluster_state *s, uint16_t node) {
    for (size_t i = 0; i < s->n_members; i++) {
        if (s->members[i].node == node) {
            return &s->members[i];
        }
    }
    return NULL;
}

static enum kl_rc fail_unknown(uint16_t node, struct kl_err *err) {
    kl_fail(err, KL_E_NOT_FOUND, "The cluster has no node %u", node);
    kl_err_hint(err, "SELECT node_id, status FROM system.cluster");
    return KL_E_NOT_FOUND;
}

/* ---- another leader ---- */

static bool is_active(const struct kl_cluster_state *s, const struct kl_cluster_member *m) {
    return strcmp(kl_cluster_status(s, m), "active") == 0;
}

/* node 0: the active one that is the furthest. */
static enum kl_rc choose_leader(
    const struct kl_cluster_state *s, uint16_t node, const struct kl_cluster_member **ret, struct kl_err *err) {
    const struct kl_cluster_member *m = find_node(s, node);
    for (size_t i = 1; node == 0 && i < s->n_members; i++) {
        m = is_active(s, &s->members[i]) && (!m || s->members[i].last_index > m->last_index) ? &s->members[i] : m;
    }
    if (!m) {
        return node ? fail_unknown(node, err) : kl_fail(err, KL_E_EXEC, "No other server is active, so none can lead");
    }
    *ret = m;
    return is_active(s, m) ? KL_OK
                           : kl_fail(err, KL_E_EXEC, "Node %u cannot lead now: its status is %s, not active", node,
                                 kl_cluster_status(s, m));
}

static enum kl_rc step_hand_over(struct change *x, int64_t now_ms) {
    struct kl_cluster *c = x->c;
    const struct kl_cluster_state *s = &c->state;
    const struct kl_cluster_member *to = NULL;
    bool leads = s->role == KL_ROLE_LEADER;
    if (x->node ? s->leader == x->node : x->begun && s->leader && !leads) {
        x->node = s->leader;
        return KL_OK;
    }
    if (!leads) {
        return x->begun && !s->leader ? kl_fail(x->err, KL_E_AGAIN, "The lead was given up, and nobody has taken it")
                                      : kl__node_not_leader(c, x->err);
    }
    KL_TRY(choose_leader(s, x->node, &to, x->err));
    if (!c->proposed || now_ms - x->since_ms > QUIET_MS) {
        x->begun = kl__core_hand_over(c->core, now_ms, to->id) || x->begun; /* refused while one is under way */
    }
    return kl_fail(x->err, KL_E_AGAIN, "Node %u has not taken the lead: its log says why", to->node);
}

enum kl_rc kl_cluster_hand_over(struct kl_cluster *c, uint16_t node, uint16_t *ret_leader, struct kl_err *err) {
    struct change x = {.c = c, .step = step_hand_over, .node = node, .err = err};
    KL_TRY(run(&x));
    *ret_leader = x.node;
    return KL_OK;
}

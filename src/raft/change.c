/* Administrative operations on the cluster; see members.h.
 *
 * An operation spans several Raft events. The caller's thread posts a step to the cluster thread, waits for its result,
 * and repeats it after a pause until the operation is done. The cluster thread therefore holds no state that would need
 * cleanup if the caller times out.
 *
 * Steps run on the cluster thread, and the public functions on the caller's thread. */
#include "base/fault.h"
#include "raft/members.h"
#include "raft/node.h"

#include <unistd.h>

#define PAUSE_MS 5
#define INVITED_MS 1000
#define QUIET_MS 500 /* how long a leadership transfer waits for a pause between commits */

struct change {
    struct kl_task task;
    struct kl_raft *cluster;
    /* runs one step on the cluster thread; to be called again, it returns KL_E_AGAIN with the reason in `err` */
    enum kl_rc (*step)(struct change *x, int64_t now_ms);
    uint16_t node;
    const struct kl_raft_peer *peer; /* the node to add */
    uint64_t index;
    int64_t since_ms;
    bool begun; /* the operation has started, so it may take effect even if leadership is lost */
    enum kl_rc rc;
    struct kl_err *err;
    sem_t stepped;
};

static void on_step(struct kl_task *t) {
    struct change *x = KL_CONTAINER_OF(t, struct change, task);
    struct kl_raft *c = x->cluster;
    kl__node_publish_state(c);
    x->rc = c->core && !c->halted ? x->step(x, kl__now_ms()) : kl__node_not_leader(c, x->err);
    kl__node_after_event(c);
    sem_post(&x->stepped);
}

/* Repeats x->step on the cluster thread until it returns a result other than KL_E_AGAIN. Returns that result, or
 * KL_E_TIMEOUT. */
static enum kl_rc run(struct change *x) {
    int64_t timeout_ms = x->cluster->config.commit_timeout_ms + 4 * x->cluster->config.election_ms;
    x->task.run = on_step;
    x->since_ms = kl__now_ms();
    sem_init(&x->stepped, 0, 0);
    do {
        if (!kl__node_post(x->cluster, &x->task)) {
            x->rc = kl_fail(x->err, KL_E_SHUTTING_DOWN, "the server is shutting down");
            break;
        }
        while (sem_wait(&x->stepped) != 0) {
        }
        usleep(x->rc == KL_E_AGAIN ? PAUSE_MS * 1000 : 0);
    } while (x->rc == KL_E_AGAIN && kl__now_ms() - x->since_ms < timeout_ms);
    sem_destroy(&x->stepped);
    if (x->rc == KL_OK) {
        kl_err_clear(x->err);
    }
    return x->err->rc = x->rc == KL_E_AGAIN ? KL_E_TIMEOUT : x->rc;
}

/* Checks that this node acts as the leader. Returns KL_E_AGAIN if it was elected but has not yet committed the entries
 * of earlier terms. */
static enum kl_rc require_leadership(struct change *x) {
    if (x->cluster->delivery.engine_term) {
        return KL_OK;
    }
    if (x->cluster->published.state.role == KL_ROLE_LEADER) {
        return kl_fail(x->err, KL_E_AGAIN, "the leader cannot reach a quorum");
    }
    return kl__node_not_leader(x->cluster, x->err);
}

static enum kl_rc fail_unknown(uint16_t node, struct kl_err *err) {
    kl_fail(err, KL_E_NOT_FOUND, "node %u is not in the cluster", node);
    kl_err_hint(err, "List the nodes with SELECT node_id, status FROM system.cluster.");
    return KL_E_NOT_FOUND;
}

/* ---- leadership transfer ---- */

/* Selects the target of a leadership transfer, which must be a responsive, caught-up voter. If `node` is 0, picks the
 * node with the lowest kl__unfitness, and among equals the one with the longest log. */
static enum kl_rc choose_leader(
    const struct kl_raft *c, uint16_t node, const struct kl_raft_member **ret, struct kl_err *err) {
    const struct kl_raft_state *s = &c->published.state;
    const struct kl_raft_member *m = kl_raft_find(s, node);
    for (size_t i = 1; node == 0 && i < s->n_members; i++) {
        const struct kl_raft_member *x = &s->members[i];
        int fitter = m ? kl__unfitness(c, m) - kl__unfitness(c, x) : 1;
        m = kl_raft_is_active(s, x) && (fitter > 0 || (fitter == 0 && x->last_index > m->last_index)) ? x : m;
    }
    if (!m) {
        return node ? fail_unknown(node, err)
                    : kl_fail(err, KL_E_EXEC, "cannot transfer leadership because no other node is active");
    }
    *ret = m;
    if (!kl_raft_is_active(s, m)) {
        return kl_fail(err, KL_E_EXEC, "node %u cannot become the leader: its status is %s, not active", node,
            kl_raft_status(s, m));
    }
    return KL_OK;
}

/* Runs one step of a leadership transfer. Returns KL_OK, with the new leader in x->node, once the transfer is
 * complete. */
static enum kl_rc step_transfer_leadership(struct change *x, int64_t now_ms) {
    struct kl_raft *c = x->cluster;
    const struct kl_raft_state *s = &c->published.state;
    const struct kl_raft_member *to = NULL;
    bool is_leader = s->role == KL_ROLE_LEADER;
    if (x->node ? s->leader == x->node : x->begun && s->leader && !is_leader) {
        x->node = s->leader;
        return KL_OK;
    }
    if (!is_leader) {
        return x->begun && !s->leader
                   ? kl_fail(x->err, KL_E_AGAIN, "the leader stepped down and no new leader was elected")
                   : kl__node_not_leader(c, x->err);
    }
    KL_TRY(choose_leader(c, x->node, &to, x->err));
    kl__node_request_pause(c, now_ms);
    bool may_begin = c->proposals.first == NULL || now_ms - x->since_ms > QUIET_MS;
    if (may_begin && !kl_fault("transfer.request")) {
        x->begun = kl__core_transfer_leadership(c->core, now_ms, to->id) ||
                   /* Keep `begun` set, because a repeated transfer request fails while the first one is in progress. */
                   x->begun;
    }
    kl_fail(x->err, KL_E_AGAIN, "node %u did not take over leadership", to->node);
    kl_err_hint(x->err, "Check the server log of that node.");
    return KL_E_AGAIN;
}

enum kl_rc kl_raft_transfer_leadership(struct kl_raft *c, uint16_t node, uint16_t *ret_leader, struct kl_err *err) {
    struct change x = {.cluster = c, .step = step_transfer_leadership, .node = node, .err = err};
    KL_TRY(run(&x));
    *ret_leader = x.node;
    return KL_OK;
}

/* ---- adding a node ---- */

/* Fails unless all voters are responsive. A larger cluster with an offline voter would lose quorum at the next
 * failure. */
static enum kl_rc check_voters_online(const struct kl_raft *c, struct kl_err *err) {
    struct kl__voter voters[KL__MAX_MEMBERS];
    for (size_t i = kl__peers_voters(c, voters); i-- > 0;) {
        const struct kl_raft_member *m = voters[i].member;
        char since[64] = "as long as the leader has been running";
        if (!m) {
            kl_fail(err, KL_E_EXEC, "node %u is being replaced", voters[i].node);
            kl_err_hint(err, "Wait until that node is active.");
            return KL_E_EXEC;
        }
        if (m->silent_ms >= 0) {
            kl_duration_text(m->silent_ms / 1000, since, sizeof since);
        }
        if (!kl_raft_is_responsive(m)) {
            kl_fail(err, KL_E_EXEC, "node %u has not responded for %s", m->node, since);
            kl_err_hint(err,
                "Start that node, or run CLUSTER REMOVE %u first. With an offline voter, "
                "a larger cluster would lose quorum at the next failure.",
                m->node);
            return KL_E_EXEC;
        }
    }
    return KL_OK;
}

/* Fails if the new node's address belongs to a connected member. Dialing that address would make the member drop its
 * working connection for one that is then rejected. */
static enum kl_rc check_address_unused(const struct change *x) {
    const struct kl_raft_state *s = &x->cluster->published.state;
    for (const struct kl_raft_member *m = s->members; m < s->members + s->n_members; m++) {
        if (m->node != x->node && m->reachable && strcmp(m->rpc_addr, x->peer->rpc_addr) == 0) {
            return kl_fail(x->err, KL_E_EXISTS, "address \"%s\" is already used by node %u", m->rpc_addr, m->node);
        }
    }
    return KL_OK;
}

/* Dials the node that CLUSTER JOIN adds, and allows it to connect for as long as this function keeps being called;
 * join.c then makes it a member. Returns KL_E_AGAIN, with a description of the current state, unless a check fails. */
static enum kl_rc invite(struct change *x, int64_t now_ms) {
    struct kl_raft *c = x->cluster;
    struct kl__link_state link;
    struct kl_err busy;
    KL_TRY(check_voters_online(c, x->err));
    KL_TRY(check_address_unused(x));
    KL_TRY(kl__peers_add(c, x->node, x->err));
    kl__peers_set_addresses(c, x->node, kl_slice_str(x->peer->rpc_addr), kl_slice_str(x->peer->api_addr));
    c->peers.invited = x->node;
    c->peers.invited_until_ms = now_ms + INVITED_MS;
    kl__links_state(c->links, x->node, &link);
    uint64_t removed = kl__peers_committed(c, x->node, true);
    if (!link.connected || link.id == removed) {
        kl_fail(x->err, KL_E_AGAIN, "node %u at %s cannot join: %s", x->node, x->peer->rpc_addr,
            link.problem[0] ? link.problem : "the node is not responding");
        kl_err_hint(x->err,
            "Start the node with an empty data directory, the same cluster.node_id as in the statement, "
            "this cluster's secret, and this cluster's nodes in cluster.peers.");
        return KL_E_AGAIN;
    }
    if (removed && kl__core_set_role(c->core, now_ms, removed, KL__OUT, &busy) != KL_OK) {
        return kl_fail(x->err, KL_E_AGAIN, "node %u has not joined: %s", x->node, busy.msg);
    }
    kl_fail(x->err, KL_E_AGAIN, "node %u is connected, but has not become a member yet", x->node);
    kl_err_hint(x->err, "Run the statement again.");
    return KL_E_AGAIN;
}

/* Advances CLUSTER JOIN by one step. Fails if the node id belongs to another member or to an unresponsive one. */
static enum kl_rc step_add(struct change *x, int64_t now_ms) {
    struct kl_raft *c = x->cluster;
    const struct kl_raft_member *m = kl_raft_find(&c->published.state, x->node);
    KL_TRY(require_leadership(x));
    if (!m || !kl__peers_committed(c, x->node, false)) {
        return invite(x, now_ms);
    }
    if (strcmp(m->rpc_addr, x->peer->rpc_addr) == 0 && kl_raft_is_responsive(m)) {
        return KL_OK;
    }
    kl_fail(
        x->err, KL_E_EXISTS, "node %u is already a member%s%s", x->node, m->rpc_addr[0] ? ", at " : "", m->rpc_addr);
    kl_err_hint(x->err,
        "A new node needs an unused node id. A server that replaces node %u does not need CLUSTER JOIN.", x->node);
    return KL_E_EXISTS;
}

enum kl_rc kl_raft_add(struct kl_raft *c, const struct kl_raft_peer *peer, struct kl_err *err) {
    char host[KL__ADDRESS_MAX + 1], port[8];
    if (!kl__split_address(peer->rpc_addr, host, port)) {
        return kl_fail(err, KL_E_INVALID_INPUT,
            "invalid RPC address \"%s\": expected host:port, as in cluster.rpc_addr", peer->rpc_addr);
    }
    if (strncmp(peer->api_addr, "http://", 7) != 0 && strncmp(peer->api_addr, "https://", 8) != 0) {
        return kl_fail(
            err, KL_E_INVALID_INPUT, "invalid API address \"%s\": expected an http:// or https:// URL", peer->api_addr);
    }
    if (kl_raft_wildcard_host(peer->rpc_addr).len > 0 || kl_raft_wildcard_host(peer->api_addr).len > 0) {
        kl_fail(err, KL_E_INVALID_INPUT, "the addresses of node %u must not be wildcards such as 0.0.0.0", peer->node);
        kl_err_hint(err, "Use the addresses at which the other servers reach that node.");
        return KL_E_INVALID_INPUT;
    }
    return run(&(struct change){.cluster = c, .step = step_add, .node = peer->node, .peer = peer, .err = err});
}

/* ---- removing a node ---- */

/* Fails unless a quorum of the remaining voters is active, because they must commit the removal. */
static enum kl_rc check_quorum_remains(const struct kl_raft *c, uint16_t leaving, struct kl_err *err) {
    struct kl__voter voters[KL__MAX_MEMBERS];
    size_t n = kl__peers_voters(c, voters), remaining = 0, active = 0;
    uint16_t inactive_node = 0;
    for (const struct kl__voter *v = voters; v < voters + n; v++) {
        bool is_active = v->member && kl_raft_is_active(&c->published.state, v->member);
        if (v->node != leaving) {
            remaining++;
            active += is_active;
            inactive_node = is_active ? inactive_node : v->node;
        }
    }
    if (remaining == n || active > remaining / 2) {
        return KL_OK;
    }
    if (remaining == 0) {
        return kl_fail(err, KL_E_EXEC, "node %u is the only voter", leaving);
    }
    kl_fail(err, KL_E_EXEC, "removing node %u would leave no quorum, because node %u is not active", leaving,
        inactive_node);
    kl_err_hint(err, "Start or remove node %u first.", inactive_node);
    return KL_E_EXEC;
}

/* Fails if the node to remove is online and may hold the only copy of files that another node still lacks. */
static enum kl_rc check_files_replicated(
    const struct kl_raft_state *s, const struct kl_raft_member *leaving, struct kl_err *err) {
    for (const struct kl_raft_member *m = s->members; kl_raft_is_responsive(leaving) && m < s->members + s->n_members;
         m++) {
        if (m != leaving && m->report.files_missing > 0 && kl_raft_is_responsive(m)) {
            kl_fail(err, KL_E_EXEC, "node %u is still missing %lld files that may exist only on node %u", m->node,
                (long long)m->report.files_missing, leaving->node);
            kl_err_hint(err, "Wait until files_missing is 0 in system.cluster.");
            return KL_E_EXEC;
        }
        if (m != leaving && m->report.files_missing < 0 && m->report.uptime_s >= 0 && kl_raft_is_active(s, m)) {
            return kl_fail(
                err, KL_E_AGAIN, "node %u has just started and has not yet checked for missing files", m->node);
        }
    }
    return KL_OK;
}

/* Runs one step of removing a node. Returns KL_OK once the removal is committed. */
static enum kl_rc step_remove(struct change *x, int64_t now_ms) {
    struct kl_raft *c = x->cluster;
    const struct kl_raft_member *m = kl_raft_find(&c->published.state, x->node);
    uint64_t id = kl__peers_member(c, x->node);
    if (!id && kl__peers_committed(c, x->node, true)) {
        return KL_OK;
    }
    KL_TRY(require_leadership(x));
    if (!m) {
        return fail_unknown(x->node, x->err);
    }
    if (!x->begun) {
        KL_TRY(check_quorum_remains(c, x->node, x->err));
        KL_TRY(check_files_replicated(&c->published.state, m, x->err));
        if (m->is_leader) {
            return KL_E_DECLINED;
        }
        /* A peer that was never a member has no Raft id, so its removal is recorded in the membership under its node
         * id. */
        x->begun = kl__core_set_role(c->core, now_ms, id ? id : x->node, KL__REMOVED, x->err) == KL_OK;
    }
    if (x->begun) {
        kl_fail(x->err, KL_E_AGAIN, "the removal of the node has not been committed yet");
        kl_err_hint(x->err, "Check the status of the nodes in system.cluster.");
    }
    return KL_E_AGAIN;
}

enum kl_rc kl_raft_remove(struct kl_raft *c, uint16_t node, struct kl_err *err) {
    KL_TRY(run(&(struct change){.cluster = c, .step = step_remove, .node = node, .err = err}));
    kl_log_info("cluster", "node %u was removed", node);
    return KL_OK;
}

/* ---- purging the log ---- */

static enum kl_rc step_purge(struct change *x, int64_t now_ms) {
    struct kl_raft *c = x->cluster;
    KL_TRY(require_leadership(x));
    c->compaction.purge_index = KL_MAX(c->compaction.purge_index, KL_MIN(x->index, c->delivery.index));
    c->compaction.compacted_ms = 0;
    kl__node_compact(c, now_ms);
    x->index = KL_MIN(x->index, KL_MAX(c->compaction.log_first, 1u) - 1);
    return KL_OK;
}

enum kl_rc kl_raft_purge(struct kl_raft *c, uint64_t upto, uint64_t *ret, struct kl_err *err) {
    struct change x = {.cluster = c, .step = step_purge, .index = upto, .err = err};
    KL_TRY(run(&x));
    *ret = x.index;
    return KL_OK;
}

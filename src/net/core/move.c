/* Decides when WebSocket clients are asked to move to another server, and when subscriptions end.
 *
 * A node is stale if it has lost its leader, needs a snapshot transfer, or has a disk that keeps it from applying
 * changes. All clients that know other servers are asked to move if this node is stale or cannot reach a quorum. If it
 * stays stale, it ends the remaining subscriptions, because their clients would take the old rows for current ones.
 *
 * A node that has lost its leader also keeps no HTTP connections. A load balancer can route only new ones, so a client
 * that reused its connection would keep waiting here.
 *
 * If this node has more than its share of the clients, one in a hundred is asked to move each second. This gives
 * clients to a node that has rejoined. */
#include "net/core/internal.h"
#include "raft/members.h"

#include <sys/socket.h>

#define WITHIN_MS 1000
#define STALE_GRACE_MS WITHIN_MS /* lets clients move first, and a process that was paused find its leader again */
#define REPEAT_MS 5000
#define REBALANCE_MS 1000
#define STRIDE_MAX 100
/* Rebalancing starts only if this node has this many more WebSockets than 110% of the cluster's mean. */
#define TOLERATED_EXCESS 8

bool kl_net__awaits_snapshot(const struct kl_net *n) {
    struct kl_raft *c = kl_engine_cluster(n->options.engine);
    struct kl_raft_state s;
    if (!c) {
        return false;
    }
    kl_raft_state(c, &s);
    return kl_raft_needs_snapshot(&s);
}

bool kl_net__is_cut_off(const struct kl_net *n) {
    const struct kl_raft *c = kl_engine_cluster(n->options.engine);
    return c != NULL && kl_raft_is_cut_off(c);
}

bool kl_net__is_stale(const struct kl_net *n) {
    const struct kl_raft *c = kl_engine_cluster(n->options.engine);
    return c != NULL &&
           (kl_raft_is_cut_off(c) || kl_raft_falls_behind(c) || kl_raft_is_sidelined(c) || kl_net__awaits_snapshot(n));
}

/* The connections close in a later event. A request that has already arrived still gets its response. */
static void close_idle_connections(struct kl_net__loop *l) {
    for (struct kl_net__link *at = l->conns.next; at != &l->conns; at = at->next) {
        struct kl_net__conn *c = KL_CONTAINER_OF(at, struct kl_net__conn, link);
        if (c->state == KL_CONN_IDLE && c->tunnel == NULL) {
            c->is_dismissed = true;
            (void)shutdown(c->transport.fd, SHUT_RD);
        }
    }
}

bool kl_net__must_end_subscriptions(struct kl_net__loop *l) {
    if (!kl_net__is_stale(l->net)) {
        l->stale_since_ms = 0;
        return false;
    }
    int64_t now_ms = kl_clock_mono_ms();
    if (l->stale_since_ms == 0) {
        l->stale_since_ms = now_ms;
        if (kl_net__is_cut_off(l->net)) {
            close_idle_connections(l);
        }
    }
    return now_ms - l->stale_since_ms >= STALE_GRACE_MS;
}

static bool must_evacuate(const struct kl_net *n) {
    struct kl_raft *c = kl_engine_cluster(n->options.engine);
    struct kl_raft_state s = {0};
    if (c) {
        kl_raft_state(c, &s);
    }
    size_t voters = 0, responding = 0; /* both the voter count and the responding count include this node */
    for (const struct kl_raft_member *m = s.members; m < s.members + s.n_members; m++) {
        voters += m->is_voter;
        responding += m->is_voter && m->silent_ms >= 0 && m->silent_ms < KL_RAFT_SILENT_MS;
    }
    return responding * 2 <= voters || kl_net__is_stale(n);
}

/* ---- rebalancing ---- */

/* Returns n if one in every n WebSockets of this node should move now, or 0 if none should. */
static int64_t stride_of(const struct kl_raft_state *s) {
    int64_t own = s->members[0].report.websockets, all = 0, servers = 0;
    for (const struct kl_raft_member *m = s->members; m < s->members + s->n_members; m++) {
        if (kl_raft_is_active(s, m) && m->report.websockets >= 0) {
            all += m->report.websockets;
            servers++;
        }
    }
    int64_t mean = servers > 1 ? all / servers : own;
    return own > mean + mean / 10 + TOLERATED_EXCESS ? KL_MIN(own, STRIDE_MAX) : 0;
}

struct kl_net__move kl_net__due_move(struct kl_net__loop *l) {
    struct kl_raft *c = kl_engine_cluster(l->net->options.engine);
    struct kl_raft_state s;
    int64_t now_ms = kl_clock_mono_ms();
    if (!c || now_ms < l->move_again_ms || atomic_load(&l->net->n_moving) == 0) {
        return (struct kl_net__move){0};
    }
    if (l->net->moved_by_ms) {
        /* during shutdown, periodically repeat the request to move, for clients that have not found another server
         * yet */
        l->move_again_ms = now_ms + WITHIN_MS;
        return (struct kl_net__move){.stride = now_ms >= l->net->moved_by_ms, .within_ms = WITHIN_MS};
    }
    if (must_evacuate(l->net)) {
        l->move_again_ms = now_ms + REPEAT_MS;
        return (struct kl_net__move){.stride = 1, .within_ms = WITHIN_MS};
    }
    /* Rebalancing lasts only a few minutes after kl_raft_rebalance starts it, because clients that do not know the
     * less loaded node would otherwise keep moving forever. */
    if (now_ms < l->rebalance_ms || !kl_raft_is_balancing(c)) {
        return (struct kl_net__move){0};
    }
    l->rebalance_ms = now_ms + REBALANCE_MS;
    kl_raft_state(c, &s);
    return (struct kl_net__move){.stride = stride_of(&s), .within_ms = REBALANCE_MS};
}

/* Checks continuously that this node can reach the api_addr of the other nodes of its group, which a firewall or a
 * wrong address can prevent while replication works. The results go into this node's reports, so that a leader that a
 * majority cannot reach yields (raft/preference.c). Followers are probed too, so that such a node is not elected again.
 *
 * A probe takes the path of a forwarded request. For an http address, it keeps a multiplexed connection open and relies
 * on its heartbeats. An https address may be a proxy, and receives a request.
 *
 * Time advances by ticks and not by the clock, so that a pause of this process does not count against a peer. Runs on
 * the first event loop. */
#include "net/core/mux.h"
#include "raft/members.h"

#include <stdio.h>

#define TICK_MS 500
#define REQUEST_TIMEOUT_MS 5000
#define PEERS_MAX KL_LEN(kl_raft_no_report.unreachable_apis)

struct probe {
    _Atomic uint16_t node;          /* 0 unless the node is responsive; any thread may read this and the next field */
    _Atomic int64_t unreachable_ms; /* time since the last success */
    bool is_reported;
    struct kl_net__call call;
    int64_t request_ms; /* age of the request in progress; 0 if there is none */
    char head[384];
};

struct kl_net__probes {
    struct kl_net__loop *loop;
    struct kl_delayed tick;
    struct kl_task start;
    struct probe peers[PEERS_MAX]; /* by kl_raft_member.slot, less one */
};

/* Handles the response to a request. A proxy reports an unreachable server with status 502, 503 or 504. */
static void on_response(struct kl_net__call *c, enum kl_rc rc, const struct kl_err *err) {
    struct probe *p = KL_CONTAINER_OF(c, struct probe, call);
    p->request_ms = 0;
    if (rc == KL_OK && c->response->status < 500) {
        p->unreachable_ms = 0;
    }
}

static void cancel_request(struct probe *p) {
    kl_net__call_cancel(&p->call);
    p->request_ms = 0;
}

/* Advances the probe of a responsive node by one tick. */
static void advance(struct kl_net__loop *l, struct probe *p, const struct kl_raft_member *m) {
    struct kl_url url;
    p->unreachable_ms += TICK_MS;
    if (p->request_ms >= REQUEST_TIMEOUT_MS) {
        cancel_request(p);
    }
    if (p->request_ms > 0) {
        p->request_ms += TICK_MS;
    } else if (kl_url_parse(kl_slice_str(m->api_addr), &url, &(struct kl_err){0}) != KL_OK) {
        return;
    } else if (url.tls) {
        snprintf(p->head, sizeof(p->head), "GET /health/live HTTP/1.1\r\nhost: %s\r\n\r\n", url.authority);
        p->call = (struct kl_net__call){.loop = l, .url = url, .head = kl_slice_str(p->head), .done = on_response};
        p->request_ms = TICK_MS;
        kl_net__call(&p->call);
    } else if (kl_net__mux_keep_open(l, m->node)) {
        p->unreachable_ms = 0;
    }
}

/* Advances all probes, and publishes their results. A node that is offline is not probed. */
static void on_tick(struct kl_task *t) {
    struct kl_net__probes *all = KL_CONTAINER_OF(t, struct kl_net__probes, tick.task);
    struct kl_raft *c = kl_engine_cluster(all->loop->net->options.engine);
    const struct kl_raft_member *by_slot[PEERS_MAX] = {0};
    struct kl_raft_state s;
    kl_raft_state(c, &s);
    for (size_t i = 1; i < s.n_members; i++) {
        by_slot[s.members[i].slot - 1] = kl_raft_is_responsive(&s.members[i]) ? &s.members[i] : NULL;
    }

    uint16_t unreachable[PEERS_MAX] = {0};
    for (size_t i = 0; i < PEERS_MAX; i++) {
        struct probe *p = &all->peers[i];
        const struct kl_raft_member *m = by_slot[i];
        uint16_t node = m != NULL ? m->node : 0;
        if (node != p->node) {
            cancel_request(p);
            p->unreachable_ms = 0;
            p->node = node;
        }
        if (m != NULL) {
            advance(all->loop, p, m);
        }

        bool is_unreachable = m != NULL && p->unreachable_ms >= KL_NET__UNREACHABLE_MS;
        if (is_unreachable && !p->is_reported) {
            kl_log_warn("cluster", "cannot forward requests to node %u at %s", node, m->api_addr);
        }
        p->is_reported = is_unreachable;
        unreachable[i] = is_unreachable ? node : 0;
    }
    kl_raft_set_unreachable_apis(c, unreachable);
    kl_loop_post_later(all->loop->loop, &all->tick, TICK_MS);
}

static void on_start(struct kl_task *t) {
    struct kl_net__probes *all = KL_CONTAINER_OF(t, struct kl_net__probes, start);
    if (all->loop->phase == KL_NET_SERVING) {
        on_tick(&all->tick.task);
    }
}

void kl_net__probes_start(struct kl_net *n) {
    if (kl_engine_cluster(n->options.engine) != NULL) {
        n->probes = kl_xcalloc(1, sizeof(*n->probes));
        n->probes->loop = &n->loops[0];
        n->probes->tick.task.run = on_tick;
        n->probes->start.run = on_start;
        kl_loop_post(n->loops[0].loop, &n->probes->start);
    }
}

void kl_net__probes_stop(struct kl_net__loop *l) {
    struct kl_net__probes *all = l->net->probes;
    if (all == NULL || all->loop != l) {
        return;
    }
    kl_loop_cancel(l->loop, &all->tick);
    for (size_t i = 0; i < PEERS_MAX; i++) {
        cancel_request(&all->peers[i]);
        all->peers[i].node = 0;
    }
}

int64_t kl_net__unreachable_ms(const struct kl_net *n, uint16_t node) {
    for (size_t i = 0; n->probes != NULL && node != 0 && i < PEERS_MAX; i++) {
        if (n->probes->peers[i].node == node) {
            return n->probes->peers[i].unreachable_ms;
        }
    }
    return 0;
}

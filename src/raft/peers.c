/* The table of peers: the nodes in cluster.peers, and those that this node discovers at run time.
 *
 * The membership in the Raft log is authoritative, but contains no addresses. A member that is not in cluster.peers
 * gets a slot as soon as it appears in the membership. Its addresses come from its hello, from CLUSTER JOIN, or from a
 * peer that is connected to it. The membership also keeps tombstones of removed members, so that no configuration file
 * can bring them back. This file uses two frames:
 *
 *     peers     for each node that the sender is connected to: node u16 | s rpc address | s api address
 *     removed   empty body; the receiver is no longer a member
 *
 * A peer that has ever connected keeps its slot in c->peers.all until the process exits. Runs on the cluster thread. */
#include "raft/members.h"
#include "raft/node.h"

#include <netdb.h>
#include <netinet/in.h>
#include <stdio.h>
#include <stdlib.h>

#define SEND_MS 250
/* duration of a client rebalancing period; at 1% of the clients per second, it is long enough to move a third of all
 * clients twice */
#define BALANCE_MS (180 * 1000)

/* ---- membership ---- */

static uint64_t find_id(const struct kl__member *list, size_t n, uint16_t node, bool removed) {
    for (size_t i = 0; i < n; i++) {
        if ((list[i].id & KL__NODE_MAX) == node && list[i].removed == removed) {
            return list[i].id;
        }
    }
    return 0;
}

uint64_t kl__peers_committed(const struct kl_raft *c, uint16_t node, bool removed) {
    struct kl__member list[KL__MAX_MEMBERS];
    return c->core ? find_id(list, kl__core_committed_members(c->core, list), node, removed) : 0;
}

uint64_t kl__peers_member(const struct kl_raft *c, uint16_t node) {
    struct kl__member list[KL__MAX_MEMBERS];
    return c->core ? find_id(list, kl__core_members(c->core, list), node, false) : 0;
}

static size_t slot_of(const struct kl_raft *c, uint16_t node) {
    size_t i = 0;
    while (i < c->peers.n && c->peers.all[i].node != node) {
        i++;
    }
    return i;
}

bool kl__peers_may_join(const struct kl_raft *c, uint16_t node) {
    return kl__peers_member(c, node) || kl__peers_committed(c, node, false) ||
           (node == c->peers.invited && kl__now_ms() < c->peers.invited_until_ms) ||
           (slot_of(c, node) < c->peers.n_configured && !kl__peers_committed(c, node, true));
}

/* Connected cluster nodes are listed even if they are not in the local membership, because a lagging node may not know
 * the newest members yet, and one of them may be the leader. */
bool kl__peers_is_listed(const struct kl_raft *c, size_t i) {
    struct kl__link_state s;
    uint16_t node = c->peers.all[i].node;
    kl__links_state(c->links, node, &s);
    return kl__peers_may_join(c, node) ||
           (s.connected && c->peers.seen[i].incarnation.number && s.id != kl__peers_committed(c, node, true));
}

static int by_node(const void *a, const void *b) {
    return ((const struct kl__voter *)a)->node - ((const struct kl__voter *)b)->node;
}

size_t kl__peers_voters(const struct kl_raft *c, struct kl__voter ret[KL__MAX_MEMBERS]) {
    struct kl__member list[KL__MAX_MEMBERS];
    size_t all = c->core ? kl__core_members(c->core, list) : 0, n = 0;
    for (size_t i = 0; i < all; i++) {
        ret[n] = (struct kl__voter){list[i].id & KL__NODE_MAX, NULL};
        for (size_t k = 0; k < c->published.state.n_members; k++) {
            ret[n].member =
                c->published.state.members[k].id == list[i].id ? &c->published.state.members[k] : ret[n].member;
        }
        n += list[i].is_voter;
    }
    qsort(ret, n, sizeof *ret, by_node);
    return n;
}

/* ---- slots and addresses ---- */

struct kl_slice kl_raft_wildcard_host(const char *address) {
    const char *scheme_end = strstr(address, "://"), *host = scheme_end != NULL ? scheme_end + strlen("://") : address;
    size_t brackets = host[0] == '[' && strchr(host, ']') != NULL;
    size_t length = strcspn(host + brackets, brackets ? "]" : ":/");
    kl_autofree char *name = kl_xprintf("%.*s", (int)length, host + brackets);
    struct addrinfo *a;
    if (getaddrinfo(name, NULL, &(struct addrinfo){.ai_flags = AI_NUMERICHOST}, &a) != 0) {
        return KL_SLICE_NONE;
    }
    bool is_any = a->ai_family == AF_INET ? ((struct sockaddr_in *)a->ai_addr)->sin_addr.s_addr == INADDR_ANY
                                          : IN6_IS_ADDR_UNSPECIFIED(&((struct sockaddr_in6 *)a->ai_addr)->sin6_addr);
    freeaddrinfo(a);
    return is_any ? kl_slice(host, length + 2 * brackets) : KL_SLICE_NONE;
}

static void set_text(const char **text, struct kl_slice to) {
    if (!kl_slice_eq_str(to, *text)) {
        free((char *)*text);
        *text = kl_xprintf("%.*s", KL_FMT(to));
    }
}

/* Reuses for `node` the element of c->peers.all that belongs to a server that CLUSTER JOIN named but that never
 * connected. Returns false if there is no such element. */
static bool reuse_slot(struct kl_raft *c, uint16_t node) {
    for (size_t i = c->peers.n_configured; i < c->peers.n; i++) {
        struct kl_raft_peer *p = &c->peers.all[i];
        if (!kl__peers_may_join(c, p->node) && kl__links_replace(c->links, p->node, node)) {
            p->node = node;
            set_text(&p->rpc_addr, KL_S(""));
            set_text(&p->api_addr, KL_S(""));
            c->peers.present_ms[i] = kl__now_ms();
            return true;
        }
    }
    return false;
}

enum kl_rc kl__peers_add(struct kl_raft *c, uint16_t node, struct kl_err *err) {
    if (slot_of(c, node) < c->peers.n || reuse_slot(c, node)) {
        return KL_OK;
    }
    if (c->peers.n == KL__PEERS_MAX) {
        return kl_fail(err, KL_E_EXEC,
            "node %u has reached the limit of %d peers: delete removed nodes from its cluster.peers, and restart it",
            c->config.self.node, KL__PEERS_MAX);
    }
    kl__links_add(c->links, node);
    c->peers.reports[c->peers.n] = kl_raft_no_report;
    c->peers.present_ms[c->peers.n] = kl__now_ms();
    c->peers.all[c->peers.n++] = (struct kl_raft_peer){node, kl_xstrdup(""), kl_xstrdup("")};
    return KL_OK;
}

bool kl__peers_set_addresses(struct kl_raft *c, uint16_t node, struct kl_slice rpc_addr, struct kl_slice api_addr) {
    char text[KL__ADDRESS_MAX + 1], host[KL__ADDRESS_MAX + 1], port[8];
    size_t i = slot_of(c, node);
    snprintf(text, sizeof text, "%.*s", KL_FMT(rpc_addr));
    if (i == c->peers.n || KL_MAX(rpc_addr.len, api_addr.len) > KL__ADDRESS_MAX ||
        !kl__split_address(text, host, port)) {
        return false;
    }
    set_text(&c->peers.all[i].rpc_addr, rpc_addr);
    set_text(&c->peers.all[i].api_addr, api_addr);
    return true;
}

static bool is_learned(const struct kl_raft *c, uint16_t node) { return slot_of(c, node) >= c->peers.n_configured; }

enum kl_rc kl__peers_admit(struct kl_raft *c, const struct kl__hello *peer, struct kl_err *err) {
    /* A peer with a nonzero incarnation number has been in a cluster. It is either a member, or must be allowed to
     * connect in order to learn that it was removed. */
    if (peer->incarnation.number || kl__peers_may_join(c, peer->node)) {
        return kl__peers_add(c, peer->node, err);
    }
    bool removed = kl__peers_committed(c, peer->node, true) != 0;
    return kl_fail(err, KL_E_PERMISSION_DENIED, "node %u %s of node %u: to add it, run CLUSTER JOIN %u '%.*s' '%.*s'",
        peer->node, removed ? "was removed from the cluster" : "is not in cluster.peers", c->config.self.node,
        peer->node, KL_FMT(peer->rpc_addr), KL_FMT(peer->api_addr));
}

void kl__peers_connected(struct kl_raft *c, const struct kl__hello *peer) {
    if (is_learned(c, peer->node)) {
        kl__peers_set_addresses(c, peer->node, peer->rpc_addr, peer->api_addr);
    }
}

/* ---- frames between peers ---- */

void kl__peers_on_list(struct kl_raft *c, struct kl_slice body) {
    struct kl_reader r;
    for (kl_reader_init(&r, body); r.ptr < r.end && !r.failed;) {
        uint16_t node = kl_read_le16(&r);
        struct kl_slice rpc_addr = kl_read_lstr(&r), api_addr = kl_read_lstr(&r);
        struct kl__link_state s;
        if (r.failed || !is_learned(c, node) || slot_of(c, node) == c->peers.n) {
            continue;
        }
        kl__links_state(c->links, node, &s);
        if (!s.connected) {
            kl__peers_set_addresses(c, node, rpc_addr, api_addr);
        }
    }
}

void kl__peers_on_removed(struct kl_raft *c, uint64_t from) {
    struct kl_err err;
    kl_fail(&err, KL_E_PERMISSION_DENIED,
        "node %u was removed from the cluster, according to node %u. To add it again, start it with an empty data "
        "directory and run CLUSTER JOIN %u",
        c->config.self.node, (unsigned)(from & KL__NODE_MAX), c->config.self.node);
    kl__node_retire(c, &err);
}

/* Returns true if the peer is known to have been removed. If the membership does not record the removal, only a leader
 * with a valid lease can be sure that the peer is not a member. */
static bool is_removed(const struct kl_raft *c, size_t i) {
    uint16_t node = c->peers.all[i].node;
    bool has_lease = c->core != NULL && kl__now_ms() < kl__core_lease_ms(c->core);
    return c->peers.seen[i].id == kl__peers_committed(c, node, true) ||
           (c->peers.seen[i].incarnation.number && has_lease && !kl__peers_may_join(c, node));
}

/* Sends the addresses of all reachable nodes to each peer, or a removal notice to a peer that was removed. */
static void send_peer_list(struct kl_raft *c) {
    struct kl_buf list = {0};
    for (size_t i = 1; i < c->published.state.n_members; i++) {
        const struct kl_raft_member *m = &c->published.state.members[i];
        if (m->reachable) {
            kl_buf_le16(&list, m->node);
            kl_buf_lstr(&list, kl_slice_str(m->rpc_addr));
            kl_buf_lstr(&list, kl_slice_str(m->api_addr));
        }
    }
    for (size_t i = 0; i < c->peers.n; i++) {
        bool removed = is_removed(c, i);
        kl__links_frame(c->links, c->peers.seen[i].id, removed ? KL__FRAME_REMOVED : KL__FRAME_PEERS,
            removed ? KL_S("") : kl_buf_view(&list));
    }
    kl_buf_deinit(&list);
}

/* ---- client rebalancing after the set of active nodes grows ---- */

void kl_raft_rebalance(struct kl_raft *c) { atomic_store(&c->shared.balance_until_ms, kl__now_ms() + BALANCE_MS); }

bool kl_raft_is_balancing(const struct kl_raft *c) { return kl__now_ms() < atomic_load(&c->shared.balance_until_ms); }

static void note_active(struct kl_raft *c) {
    size_t n = 0;
    for (size_t i = 0; i < c->published.state.n_members; i++) {
        n += kl_raft_is_active(&c->published.state, &c->published.state.members[i]);
    }
    if (n > c->peers.n_active) {
        kl_raft_rebalance(c);
    }
    c->peers.n_active = n;
}

/* ---- periodic work ---- */

void kl__peers_tick(struct kl_raft *c, int64_t now_ms) {
    struct kl__member list[KL__MAX_MEMBERS];
    struct kl_err err;
    for (size_t i = c->core ? kl__core_members(c->core, list) : 0; i-- > 0;) {
        uint16_t node = list[i].id & KL__NODE_MAX;
        if (node != c->config.self.node && kl__peers_add(c, node, &err) != KL_OK) {
            break; /* the peer table is full; the node receives this error when it tries to connect */
        }
    }
    for (size_t i = 0; i < c->peers.n; i++) {
        uint16_t node = c->peers.all[i].node;
        kl__links_dial(c->links, node, kl__peers_may_join(c, node) ? c->peers.all[i].rpc_addr : "");
    }
    if (!c->halted && now_ms - c->peers.list_sent_ms >= SEND_MS) {
        c->peers.list_sent_ms = now_ms;
        send_peer_list(c);
        note_active(c);
        kl__node_note_majority(c, now_ms);
    }
}

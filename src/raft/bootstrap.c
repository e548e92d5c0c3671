/* Bootstraps the cluster, decides which peers may connect, and publishes the cluster state.
 *
 * A new node has an identity but no core. When all configured peers are connected and none of them is in a cluster, one
 * node bootstraps the cluster and creates the incarnation:
 *
 * - If all nodes are empty, the one with the lowest node id does so. Every node writes the full membership as the first
 *   entry of its log. A founding member that missed the announcement receives it when it reconnects.
 * - If one node has a standalone server's data, it bootstraps the cluster as the only member. Its log starts after that
 *   data, so the other nodes need a snapshot.
 *
 * join.c handles nodes that join later.
 *
 * Runs on the cluster thread. */
#include "raft/snapshot_transfer.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>

/* Writes and syncs the first log entry, which is identical on all founding members. */
static enum kl_rc write_first(struct kl_raft *c, struct kl_position at, struct kl_slice members, struct kl_err *err) {
    struct kl_buf bytes = {0};
    kl_buf_slice(&bytes, members);
    struct kl__entry *first = kl__entry_new(KL__ENTRY_MEMBERS, at, &bytes);
    kl__raft_log_append(c->log, 0, &first, 1, 0);
    kl__entry_unref(first);
    return kl__raft_log_vote(c->log, at.term, 0) ? KL_OK : kl_fail(err, KL_E_IO, "cannot write the Raft log");
}

/* Initializes the log, saves the cluster's incarnation and starts the Raft core. `members` is the encoded initial
 * membership (entry 1). With neither that entry nor snapshot metadata in log->base, the log starts empty and the leader
 * sends everything. */
static enum kl_rc begin_log(struct kl_raft *c, struct kl__incarnation incarnation, const struct kl__raft_log_state *log,
    struct kl_slice members, struct kl_err *err) {
    if (members.len) {
        KL_TRY(write_first(c, (struct kl_position){1, 1}, members, err));
    }
    if (log->base.at.index) {
        KL_TRY(kl__log_begin_after_base(c->log, c->config.dir, log, err));
    }
    c->identity.incarnation = c->hello.incarnation = incarnation;
    c->hello.has_data = false;
    KL_TRY(kl__identity_save(c->config.dir, c->config.cluster_id, &c->identity, err));
    return kl__node_begin(c, log, members, err);
}

static void begin(struct kl_raft *c, struct kl__incarnation incarnation, struct kl_slice members) {
    struct kl__raft_log_state log = {.term = members.len > 0};
    struct kl_err err;
    if (c->config.has_data) {
        log.base = (struct kl__raft_log_base){{KL__DATA_INDEX, 1}, 1, {0}};
        kl_buf_slice(&log.base.members, members);
    }
    if (begin_log(c, incarnation, &log, c->config.has_data ? KL_SLICE_NONE : members, &err) == KL_OK) {
        kl__node_after_event(c);
    } else {
        kl__node_halt(c, &err);
    }
    kl_buf_deinit(&log.base.members);
}

static int by_id(const void *a, const void *b) {
    const struct kl__member *x = a, *y = b;
    return (x->id > y->id) - (x->id < y->id);
}

void kl__node_send_bootstrap(struct kl_raft *c, uint64_t to) {
    struct kl__member list[KL__MAX_MEMBERS];
    struct kl__core_state s;
    struct kl_buf b = {0};
    kl__core_state(c->core, &s);
    kl_buf_le32(&b, c->identity.incarnation.number);
    kl_buf_le64(&b, c->identity.incarnation.random);
    if (s.members_index == 1) {
        /* include the initial membership, since the first election may need this member's vote */
        kl__members_encode(list, kl__core_members(c->core, list), &b);
    }
    kl__links_frame(c->links, to, KL__FRAME_BOOTSTRAP, kl_buf_view(&b));
    kl_buf_deinit(&b);
}

void kl__node_try_bootstrap(struct kl_raft *c) {
    struct kl__member list[KL__PEERS_MAX + 1] = {{.id = c->identity.id, .is_voter = true}};
    struct kl__incarnation incarnation = {.number = 1};
    struct kl_buf members = {0};
    for (size_t i = 0; i < c->peers.n; i++) {
        struct kl__link_state s;
        kl__links_state(c->links, c->peers.all[i].node, &s);
        bool comes_first = !c->config.has_data && (c->peers.seen_data[i] || c->peers.all[i].node < c->config.self.node);
        if (!s.connected || c->peers.seen[i].incarnation.number || comes_first) {
            return;
        }
        list[i + 1] = (struct kl__member){.id = s.id, .is_voter = true};
    }
    size_t n = c->config.has_data ? 1 : c->peers.n + 1;
    qsort(list, n, sizeof *list, by_id);
    kl__members_encode(list, n, &members);
    kl_random_bytes(&incarnation.random, sizeof incarnation.random);
    kl_log_info("cluster", "bootstrapping cluster \"%s\" with %zu members%s", c->config.cluster_id, c->peers.n + 1,
        c->config.has_data ? " and this node's existing data" : "");
    begin(c, incarnation, kl_buf_view(&members));
    for (size_t i = 0; i < c->peers.n && !c->halted; i++) {
        kl__node_send_bootstrap(c, c->peers.seen[i].id);
    }
    kl_buf_deinit(&members);
}

static bool is_in(const struct kl__member *list, size_t n, uint64_t id) {
    for (size_t i = 0; i < n; i++) {
        if (list[i].id == id) {
            return true;
        }
    }
    return false;
}

void kl__node_on_bootstrap(struct kl_raft *c, struct kl_slice body) {
    struct kl__member list[KL__MAX_MEMBERS];
    struct kl_reader r;
    size_t n = 0;
    kl_reader_init(&r, body);
    struct kl__incarnation incarnation = {.number = kl_read_le32(&r)};
    incarnation.random = kl_read_le64(&r);
    struct kl_slice members = kl_slice(r.ptr, (size_t)(r.end - r.ptr));
    if (c->core || c->halted || c->config.has_data || r.failed || !incarnation.number ||
        (members.len && !kl__members_decode(members, list, &n))) {
        return;
    }
    begin(c, incarnation, is_in(list, n, c->identity.id) ? members : KL_SLICE_NONE);
}

static bool is_member(struct kl_raft *c, uint64_t id) {
    struct kl__member list[KL__MAX_MEMBERS];
    size_t n = kl__core_members(c->core, list);
    return n == 0 || is_in(list, n, id); /* accept any id while the membership is unknown (n is 0) */
}

/* Rejects the connection if node `a` has standalone data that a snapshot from node `b` would overwrite. */
static enum kl_rc check_data(const struct kl__hello *a, const struct kl__hello *b, struct kl_err *err) {
    if (a->has_data && b->has_data) {
        return kl_fail(err, KL_E_PERMISSION_DENIED,
            "nodes %u and %u both have data from a standalone server, but a cluster can start from only one: start the "
            "other with an empty data directory",
            KL_MIN(a->node, b->node), KL_MAX(a->node, b->node));
    }
    if (a->has_data && b->incarnation.number) {
        return kl_fail(err, KL_E_PERMISSION_DENIED,
            "node %u has data from a standalone server, but node %u is already in a cluster: start node %u with an "
            "empty data directory",
            a->node, b->node, a->node);
    }
    return KL_OK;
}

enum kl_rc kl__node_hello(void *ctx, const struct kl__hello *peer, struct kl_err *err) {
    struct kl_raft *c = ctx;
    KL_TRY(kl_format_check_peer(peer->node, peer->newest_format, err));
    KL_TRY(kl__hello_check_master_keys(peer, &c->hello, err));
    KL_TRY(kl__node_check_incarnation(c, peer, err));
    KL_TRY(check_data(&c->hello, peer, err));
    KL_TRY(check_data(peer, &c->hello, err));
    KL_TRY(kl__peers_admit(c, peer, err));
    if (c->config.replace_ms == 0 && !peer->incarnation.number && kl__peers_member(c, peer->node) &&
        !is_member(c, peer->id)) {
        return kl_fail(err, KL_E_PERMISSION_DENIED,
            "node %u has a new data directory, and cluster.replace_after_ms is 0: run CLUSTER REMOVE %u, then CLUSTER "
            "JOIN",
            peer->node, peer->node);
    }
    return KL_OK;
}

void kl__node_connected(void *ctx, const struct kl__hello *peer) {
    struct kl_raft *c = ctx;
    for (size_t i = 0; i < c->peers.n; i++) {
        if (c->peers.all[i].node == peer->node) {
            c->peers.seen[i] = (struct kl__identity){peer->id, peer->incarnation};
            c->peers.seen_data[i] = peer->has_data;
            /* The peer may have restarted, so it has no copy until its next report. */
            c->peers.copies[i] = (struct kl__relay_copy){.is_known = true};
        }
    }
    /* Send the next KL__FRAME_RETAIN immediately. Only the leader sends that frame, so the new peer learns from it
     * which node is the leader. */
    c->compaction.compacted_ms = 0;
    kl__peers_connected(c, peer);
    c->peers.reported_ms = 0;
    if (!c->core && !c->halted) {
        kl__node_try_bootstrap(c);
    } else if (c->core && peer->incarnation.number == 0 && is_member(c, peer->id)) {
        kl__node_send_bootstrap(c, peer->id);
    }
}

/* ---- published state ---- */

/* Fills in the addresses, connection state, voter flag and match index of one node. */
static void describe_member(struct kl_raft *c, const struct kl_raft_peer *p, struct kl_raft_member *ret) {
    struct kl__member list[KL__MAX_MEMBERS];
    size_t n = c->core ? kl__core_members(c->core, list) : 0;
    snprintf(ret->rpc_addr, sizeof ret->rpc_addr, "%s", p->rpc_addr);
    snprintf(ret->api_addr, sizeof ret->api_addr, "%s", p->api_addr);
    ret->node = p->node;
    if (p == &c->config.self) {
        ret->id = c->identity.id;
        ret->reachable = true;
        ret->newest_format = kl_format_newest();
    } else {
        struct kl__link_state s;
        kl__links_state(c->links, p->node, &s);
        /* take the Raft id from the membership if the peer has not connected since startup */
        ret->id = s.id ? s.id : kl__peers_member(c, p->node);
        ret->reachable = s.connected;
        ret->newest_format = s.newest_format;
        ret->silent_ms = s.silent_ms;
        ret->round_trip_us = s.rtt_us;
        ret->clock_offset_us = s.offset_us;
    }
    for (size_t i = 0; i < n; i++) {
        ret->is_voter = ret->is_voter || (list[i].id == ret->id && list[i].is_voter);
    }
    ret->last_index = c->core ? kl__core_match(c->core, ret->id) : 0;
}

static void note_leader(struct kl_raft *c, const struct kl_raft_state *before, const struct kl_raft_state *now) {
    if (now->leader && (now->leader != before->leader || now->term != before->term)) {
        kl_count(&c->stats.elections, 1);
        kl_log_info("cluster", "node %u is the leader in term %" PRIu64, now->leader, now->term);
    } else if (before->leader && !now->leader) {
        kl_log_warn("cluster", "the cluster has no leader in term %" PRIu64, now->term);
    }
}

void kl__node_publish_state(struct kl_raft *c) {
    struct kl_raft_state s = {.applied_index = atomic_load(&c->shared.applied)};
    struct kl__core_state core = {.role = RAFT_FOLLOWER};
    if (c->core && !c->halted) {
        kl__core_state(c->core, &core);
    }
    if (core.role == RAFT_LEADER) {
        s.role = KL_ROLE_LEADER;
    } else if (core.role == RAFT_CANDIDATE) {
        s.role = KL_ROLE_CANDIDATE;
    } else {
        s.role = KL_ROLE_FOLLOWER;
    }
    s.term = core.term;
    s.leader = (core.role == RAFT_LEADER ? c->identity.id : core.leader) & KL__NODE_MAX;
    if (!s.leader && kl__node_awaits_snapshot(c)) {
        s.term = c->compaction.retain_sender.term;
        s.leader = c->compaction.retain_sender.node;
    }
    s.vote = core.vote & KL__NODE_MAX;
    s.first_index = c->compaction.log_first;
    s.last_index = core.last_index;
    /* the leader's commit index may cover entries that this node still lacks */
    s.commit_index = KL_MAX(core.commit_index, c->commit.leader_index);
    for (size_t i = 0; i <= c->peers.n; i++) {
        if (i == 0 || kl__peers_is_listed(c, i - 1)) {
            struct kl_raft_member *m = &s.members[s.n_members++];
            describe_member(c, i == 0 ? &c->config.self : &c->peers.all[i - 1], m);
            m->report = i == 0 ? kl__node_own_report(c, s.commit_index) : c->peers.reports[i - 1];
            m->slot = (uint8_t)i;
            m->differing_settings = i == 0 ? 0 : c->peers.differing_settings[i - 1];
            m->is_leader = s.leader && m->node == s.leader;
        }
    }
    kl__mark_blocked_apis(&s);
    kl__mark_slow_disks(&s);
    kl__mark_lacking_copies(c, &s);
    note_leader(c, &c->published.state, &s);
    pthread_mutex_lock(&c->published.lock);
    c->published.state = s;
    for (const struct kl_raft_member *m = s.members + 1; m < s.members + s.n_members; m++) {
        if (!m->reachable) {
            struct kl__link_state link;
            kl__links_state(c->links, m->node, &link);
            snprintf(
                c->published.rejections[m->slot - 1], sizeof link.problem, "%s", link.is_rejected ? link.problem : "");
        }
    }
    c->published.hello = c->hello;
    pthread_mutex_unlock(&c->published.lock);
}

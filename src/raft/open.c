/* Opens and closes a node, and dispatches incoming frames and periodic ticks to the other files.
 *
 * Opening and closing run on the owner's thread, and everything else on the cluster thread. */
#include "crypto/master_key.h"
#include "raft/snapshot_transfer.h"

#include <stdlib.h>
#include <sys/resource.h>

#define TICK_MS 50

/* ---- incoming messages ---- */

/* Passes a Raft message to the core. Logs a malformed message, and retires this node if its log conflicts with the
 * sender's. */
static void on_message(void *ctx, const struct kl__message *m) {
    struct kl_raft *c = ctx;
    struct kl_err err;
    if (!c->core || c->halted) {
        return;
    }
    if (m->raft.type == RAFT_APPEND_ENTRIES) {
        c->commit.leader_index =
            KL_MAX(c->commit.leader_index, KL_MAX(m->commit_index, m->raft.append_entries.leader_commit));
        if (m->raft.append_entries.term >= c->published.state.term) {
            c->quorum_loss.append_ms = kl__now_ms();
        }
    } else if (m->raft.type == RAFT_TIMEOUT_NOW) {
        c->shared.offered_term = m->raft.timeout_now.term + 1;
    }
    enum kl_rc rc = kl__core_receive(c->core, kl__now_ms(), m, &err);
    if (rc == KL_E_INVALID_INPUT) {
        kl_log_warn("cluster", "node %u sent an invalid Raft message: %s", (unsigned)(m->raft.server_id & KL__NODE_MAX),
            err.msg);
    } else if (rc != KL_OK) {
        kl__node_retire_conflict(c, m->raft.server_id, &err);
    }
    kl__node_after_event(c);
}

/* Handles the leader's read index response. A truncated response is ignored, because it would decode as index 0 and
 * could release reads that must wait. */
static void on_read_index_result(struct kl_raft *c, struct kl_slice body) {
    struct kl_reader r;
    kl_reader_init(&r, body);
    uint64_t ticket = kl_read_le64(&r), index = kl_read_le64(&r), relay_seq = kl_read_le64(&r);
    if (!r.failed) {
        kl__reads_on_response(&c->reads, ticket, index);
        c->shared.leader_relay_seq = relay_seq;
    }
}

static void on_read_index(struct kl_raft *c, uint64_t from, struct kl_slice body) {
    struct kl_reader r;
    kl_reader_init(&r, body);
    uint64_t ticket = kl_read_le64(&r);
    if (!r.failed) {
        kl__reads_on_request(&c->reads, from, ticket, kl__now_ms());
    }
}

/* Dispatches a non-Raft frame to its handler. Unknown types are ignored. */
static void on_frame(void *ctx, uint64_t from, const struct kl__frame *f) {
    struct kl_raft *c = ctx;
    if (f->type == KL__FRAME_BOOTSTRAP) {
        kl__node_on_bootstrap(c, f->body);
    } else if (f->type == KL__FRAME_REPORT) {
        kl__node_on_report(c, from, f->body);
    } else if (f->type == KL__FRAME_RETAIN) {
        kl__node_on_retain(c, from, f->body);
    } else if (f->type == KL__FRAME_PEERS) {
        kl__peers_on_list(c, f->body);
    } else if (f->type == KL__FRAME_REMOVED) {
        kl__peers_on_removed(c, from);
    } else if (f->type == KL__FRAME_STALE) {
        kl__node_retire_stale(c, from);
    } else if (f->type == KL__FRAME_READ_INDEX) {
        on_read_index(c, from, f->body);
    } else if (f->type == KL__FRAME_READ_INDEX_RESULT) {
        on_read_index_result(c, f->body);
    }
    kl__node_after_event(c);
}

static const struct kl__links_ops links_ops = {
    kl__node_hello, kl__node_connected, on_message, on_frame, kl__bulk_accept};

/* ---- start and stop ---- */

static void finish_shutdown(struct kl_raft *c) {
    kl__node_step_down(c);
    c->halted = true;
    kl__reads_fail_all(&c->reads);
    kl_loop_cancel(c->loop, &c->timer);
    kl__links_stop(c->links);
    kl_loop_stop(c->loop);
}

/* Begins the shutdown. A leader first transfers leadership, so that clients do not have to wait for an election
 * timeout. */
static void on_stop(struct kl_task *t) {
    struct kl_raft *c = KL_CONTAINER_OF(t, struct kl_raft, stop);
    int64_t now_ms = kl__now_ms();
    c->stop_ms = now_ms;
    if (c->core && !c->halted && kl__core_transfer_leadership(c->core, now_ms, kl__node_fittest_other(c))) {
        c->stop_ms += c->config.election_ms;
        kl__node_after_event(c);
    }
}

/* Runs all periodic work every TICK_MS, and completes a requested shutdown. */
static void on_tick(struct kl_task *t) {
    struct kl_raft *c = KL_CONTAINER_OF(t, struct kl_raft, tick.task);
    kl__reads_refresh(&c->reads, kl__now_ms());
    kl__node_after_event(c);
    kl__node_publish_state(c);
    kl__peers_tick(c, kl__now_ms());
    kl__node_note_contact(c, kl__now_ms());
    kl__node_check_disk_stall(c, kl__now_ms());
    kl__node_check_disk_speed(c, kl__now_ms());
    kl__node_check_disk_space(c);
    kl__node_check_clocks(c);
    kl__node_check_fitness(c, kl__now_ms());
    kl__node_report(c, kl__now_ms());
    kl__node_compact(c, kl__now_ms());
    kl__node_join(c, kl__now_ms());
    kl__transfer_tick(c->transfer, kl__now_ms());
    if (c->stop_ms && (c->published.state.role != KL_ROLE_LEADER || kl__now_ms() >= c->stop_ms)) {
        finish_shutdown(c);
    } else {
        kl_loop_post_later(c->loop, &c->tick, TICK_MS);
    }
}

static void on_start(struct kl_task *t) {
    struct kl_raft *c = KL_CONTAINER_OF(t, struct kl_raft, start);
    kl_thread_name("cluster");
    /* Raise this thread's priority if permitted, because a late heartbeat causes an election. */
    setpriority(PRIO_PROCESS, 0, -5);
    kl__links_start(c->links);
    if (!c->core) {
        kl__node_try_bootstrap(c); /* a node without peers bootstraps immediately */
    }
    on_tick(&c->tick.task);
}

static struct kl_raft_peer copy_peer(const struct kl_raft_peer *p) {
    return (struct kl_raft_peer){p->node, kl_xstrdup(p->rpc_addr), kl_xstrdup(p->api_addr)};
}

static void free_peer(struct kl_raft_peer *p) {
    free((char *)p->rpc_addr);
    free((char *)p->api_addr);
}

/* Derives the connection keys, builds this node's hello, and opens the listening socket. */
static enum kl_rc open_links(struct kl_raft *c, const struct kl_raft_options *o, struct kl_err *err) {
    struct kl__link_peer peers[KL__PEERS_MAX];
    if (o->secret.len == 0) {
        return kl_fail(
            err, KL_E_INVALID_INPUT, "a cluster requires a secret: set auth.jwt_secret to the same value on all nodes");
    }
    kl__keys_init(&c->config.keys, o->cluster_id, o->secret, o->previous_secret);
    c->hello = (struct kl__hello){.node = c->config.self.node,
        .group = o->group,
        .id = c->identity.id,
        .incarnation = c->identity.incarnation,
        .rpc_addr = kl_slice_str(c->config.self.rpc_addr),
        .api_addr = kl_slice_str(c->config.self.api_addr),
        .has_data = c->config.has_data && !c->identity.incarnation.number,
        .newest_format = (uint16_t)kl_format_newest(),
        .master_key = kl_master_key_fingerprint(o->master_key, false),
        .previous_master_key = kl_master_key_fingerprint(o->master_key, true)};
    for (size_t i = 0; i < c->peers.n; i++) {
        peers[i] = (struct kl__link_peer){c->peers.all[i].node, c->peers.all[i].rpc_addr};
    }
    struct kl__links_options lo = {.loop = c->loop,
        .keys = &c->config.keys,
        .self = &c->hello,
        .listen_addr = o->listen_addr,
        .peers = peers,
        .n_peers = c->peers.n,
        .ops = &links_ops,
        .ctx = c};
    return kl__links_new(&lo, &c->links, err);
}

/* Allocates a node and initializes it from the options, without opening the log or starting the cluster thread. */
static struct kl_raft *new_cluster(const struct kl_raft_options *o) {
    struct kl_raft *c = kl_xcalloc(1, sizeof *c);
    c->config.dir = kl_xstrdup(o->dir);
    c->config.cluster_id = kl_xstrdup(o->cluster_id);
    c->config.self = copy_peer(&o->self);
    for (; c->peers.n < o->n_peers; c->peers.n++) {
        c->peers.all[c->peers.n] = copy_peer(&o->peers[c->peers.n]);
        c->peers.reports[c->peers.n] = kl_raft_no_report;
    }
    c->started_ms = kl__now_ms();
    c->peers.n_configured = c->peers.n;
    c->published.report = kl_raft_no_report;
    c->ops = o->ops;
    c->ctx = o->ctx;
    c->config.heartbeat_ms = o->heartbeat_ms;
    c->config.election_ms = o->election_ms;
    c->config.commit_timeout_ms = o->commit_timeout_ms;
    c->config.no_lease = o->no_lease;
    c->config.replace_ms = o->replace_ms;
    c->config.log_keep_bytes = o->log_keep_bytes;
    for (; c->config.n_settings < KL_MIN(o->n_settings, KL_LEN(c->config.settings)); c->config.n_settings++) {
        c->config.settings[c->config.n_settings] = o->settings[c->config.n_settings];
    }
    kl__node_start_clock(c);
    c->shared.first_wanted = UINT64_MAX;
    c->shared.applied = o->applied.index;
    c->config.has_data = o->has_data;
    c->bulk = kl__bulk_new(c);
    c->checkpoints = kl__checkpoints_new(c);
    c->transfer = kl__transfer_new(c);
    c->start.run = on_start;
    c->stop.run = on_stop;
    c->tick.task.run = on_tick;
    kl__node_init(c);
    pthread_mutex_init(&c->published.lock, NULL);
    return c;
}

/* Loads the node's persistent state and starts the cluster thread. After a failure, that thread is not running. */
static enum kl_rc start_node(struct kl_raft *c, const struct kl_raft_options *o, struct kl_err *err) {
    c->loop = kl_loop_new(0);
    if (!c->loop) {
        return kl_fail(err, KL_E_IO, "out of file descriptors");
    }

    KL_TRY(kl_dir_create(c->config.dir, 0700, err));
    KL_TRY(kl__identity_load(c->config.dir, c->config.cluster_id, c->config.self.node, &c->identity, err));
    KL_TRY(kl__identity_check_retired(c->config.dir, err));
    KL_TRY(open_links(c, o, err));
    KL_TRY(kl__node_open_log(c, o->master_key, err));

    c->published.hello = c->hello; /* other threads need the incarnation before the first tick */
    c->quorum_loss.contact_ms = kl__now_ms();
    kl_loop_post(c->loop, &c->start);
    if (kl_loop_start(c->loop) != KL_OK) {
        return kl_fail(err, KL_E_NOMEM, "cannot start the cluster thread");
    }
    return KL_OK;
}

enum kl_rc kl_raft_open(const struct kl_raft_options *o, struct kl_raft **ret, struct kl_err *err) {
    if (o->n_peers > KL__PEERS_MAX) {
        return kl_fail(err, KL_E_INVALID_INPUT, "cluster.peers exceeds the limit of %d peers", KL__PEERS_MAX);
    }
    struct kl_raft *c = new_cluster(o);
    enum kl_rc rc = start_node(c, o, err);
    if (rc == KL_E_CORRUPT) {
        kl_err_hint(err, KL__CORRUPT_LOG_HINT);
    }
    if (rc != KL_OK) {
        c->published.closed = true;
        kl_raft_free(c);
        return rc;
    }
    *ret = c;
    return KL_OK;
}

void kl_raft_stop(struct kl_raft *c) {
    pthread_mutex_lock(&c->published.lock);
    bool closed = c->published.closed;
    c->published.closed = true;
    pthread_mutex_unlock(&c->published.lock);
    if (!closed) {
        kl__bulk_stop(c->bulk);
        kl__transfer_stop(c->transfer);
        kl_loop_post(c->loop, &c->stop);
        kl_loop_join(c->loop);
    }
}

void kl_raft_free(struct kl_raft *c) {
    if (!c) {
        return;
    }
    kl_raft_stop(c);
    kl__raft_log_close(c->log);
    kl__core_free(c->core);
    kl_loop_free(c->loop);
    kl__links_free(c->links);
    kl__bulk_free(c->bulk);
    kl__transfer_free(c->transfer);
    kl__checkpoints_free(c->checkpoints);
    kl__keys_deinit(&c->config.keys);
    free_peer(&c->config.self);
    for (size_t i = 0; i < c->peers.n; i++) {
        free_peer(&c->peers.all[i]);
    }
    pthread_mutex_destroy(&c->published.lock);
    free(c->config.dir);
    free(c->config.cluster_id);
    free(c);
}

/* Loss of quorum: detecting and reporting it, and the recovery that makes one surviving node the only voter.
 *
 * A recovery starts the next incarnation. It writes the incarnation to the file `member` first, and then appends the
 * new membership. After a crash between the two steps, the node has no quorum and the old members reject it, so the
 * recovery can simply be run again. The opposite order could let a second leader contact the old members.
 *
 * Runs on the cluster thread, except for the recovery, which runs in a dedicated process. */
#include "crypto/master_key.h"
#include "raft/channel.h"
#include "raft/members.h"
#include "raft/node.h"

#include <inttypes.h>
#include <stdio.h>

#define OFFLINE_MS 3000     /* time until a voter is reported as offline; longer than an election and most restarts */
#define CUT_OFF_ELECTIONS 3 /* election timeouts without a leader that an election may take */
#define LOG_INTERVAL_MS 60000
#define PROBE_TIMEOUT_MS 3000
#define LAST_WRITE_SEARCH 64 /* maximum number of entries to search backward for the newest nonempty one */

/* ---- detecting loss of the leader ---- */

void kl__node_note_contact(struct kl_raft *c, int64_t now_ms) {
    const struct kl_raft_state *s = &c->published.state;
    const struct kl_raft_member *leader = kl_raft_leader(s);
    int64_t contact_ms = 0;
    if (leader == s->members) {
        int64_t silence_ms = kl_raft_quorum_silence_ms(s);
        contact_ms = silence_ms >= 0 ? now_ms - silence_ms : 0;
    } else if (leader != NULL) {
        /* A leader that receives no responses still sends heartbeats, but stops sending new entries. */
        struct kl__link_state link;
        kl__links_state(c->links, leader->node, &link);
        contact_ms = KL_MIN(c->quorum_loss.append_ms, link.pong_ms + KL__PING_MS);
    }
    c->quorum_loss.contact_ms = KL_MAX(c->quorum_loss.contact_ms, contact_ms);
}

/* The age is computed here, so that the result is also right while the cluster thread is blocked. */
bool kl_raft_is_cut_off(const struct kl_raft *c) {
    return kl__now_ms() - c->quorum_loss.contact_ms > KL_MAX(OFFLINE_MS, CUT_OFF_ELECTIONS * c->config.election_ms);
}

/* ---- detecting loss of quorum ---- */

/* Appends a description of each offline voter. Returns true if the remaining voters do not form a quorum. */
static bool describe_offline_voters(const struct kl_raft *c, int64_t now_ms, struct kl_buf *out) {
    struct kl__voter voters[KL__MAX_MEMBERS];
    size_t n = kl__peers_voters(c, voters), offline = 0;
    for (const struct kl__voter *v = voters; v < voters + n; v++) {
        bool has_connected = v->member && v->member->silent_ms >= 0;
        int64_t silent_ms = has_connected ? v->member->silent_ms : now_ms - c->started_ms;
        char time[64];
        if (silent_ms < OFFLINE_MS) {
            continue;
        }
        kl_duration_text(silent_ms / 1000, time, sizeof time);
        kl_buf_printf(out, "%snode %u ", offline++ > 0 ? ", " : "", v->node);
        if (v->member) {
            kl_buf_printf(out, "has not responded for %s%s", has_connected ? "" : "at least ", time);
        } else {
            kl_buf_puts(out, "has lost its data");
        }
    }
    return offline > 0 && n - offline <= n / 2;
}

void kl__node_note_majority(struct kl_raft *c, int64_t now_ms) {
    struct kl_buf offline = {0};
    char text[sizeof c->quorum_loss.message] = "";
    if (c->core && !c->published.state.leader && describe_offline_voters(c, now_ms, &offline)) {
        struct kl_position last = kl__core_last(c->core);
        snprintf(text, sizeof text,
            "the cluster has no quorum: %.*s. Restart these nodes. If they are permanently lost, stop all nodes and "
            "run kalamdb-server --cluster-recover on the one with the highest term, then index: node %u has term "
            "%" PRIu64 ", index %" PRIu64,
            KL_FMT(kl_slice_head(kl_buf_view(&offline), 180)), c->config.self.node, last.term, last.index);
    }
    kl_buf_deinit(&offline);
    if (text[0] && (!c->quorum_loss.message[0] || now_ms - c->quorum_loss.logged_ms >= LOG_INTERVAL_MS)) {
        c->quorum_loss.logged_ms = now_ms;
        kl_log_error("cluster", "%s", text);
    }
    pthread_mutex_lock(&c->published.lock);
    memcpy(c->quorum_loss.message, text, sizeof text);
    pthread_mutex_unlock(&c->published.lock);
}

enum kl_rc kl_raft_check_majority(struct kl_raft *c, struct kl_err *err) {
    pthread_mutex_lock(&c->published.lock);
    enum kl_rc rc =
        c->quorum_loss.message[0] ? kl_fail(err, KL_E_CLUSTER_UNAVAILABLE, "%s", c->quorum_loss.message) : KL_OK;
    pthread_mutex_unlock(&c->published.lock);
    return rc;
}

/* ---- nodes from different incarnations ---- */

enum kl_rc kl__node_check_incarnation(struct kl_raft *c, const struct kl__hello *peer, struct kl_err *err) {
    const struct kl__incarnation *own = &c->identity.incarnation, *other = &peer->incarnation;
    if (!own->number || !other->number || (own->number == other->number && own->random == other->random)) {
        return KL_OK;
    }
    if (kl__cluster_of(own) != kl__cluster_of(other) || own->number == other->number) {
        return kl_fail(err, KL_E_PERMISSION_DENIED,
            "nodes %u and %u have data from two clusters that were %s separately: move the data directory of one of "
            "them away",
            c->config.self.node, peer->node,
            kl__cluster_of(own) == kl__cluster_of(other) ? "recovered" : "bootstrapped");
    }
    bool is_old = own->number < other->number;
    kl_fail(err, KL_E_PERMISSION_DENIED,
        "node %u has data from before the recovery of its cluster (incarnation %u; node %u has %u): move its data "
        "directory away, and start it with an empty one",
        is_old ? c->config.self.node : peer->node, KL_MIN(own->number, other->number),
        is_old ? peer->node : c->config.self.node, KL_MAX(own->number, other->number));
    if (is_old) {
        kl__node_retire(c, err);
    }
    return KL_E_PERMISSION_DENIED;
}

/* ---- members that were started from an old copy of their data ---- */

void kl__node_retire_conflict(struct kl_raft *c, uint64_t leader, const struct kl_err *conflict) {
    struct kl_err err;
    kl_fail(&err, KL_E_CORRUPT,
        "the log of node %u conflicts with that of node %u: %s. A node was probably started from an old copy of its "
        "data, such as a virtual machine snapshot. Keep this data directory, because it may hold acknowledged writes "
        "that the cluster has lost. See docs/operating/cluster-recovery.md",
        c->config.self.node, (unsigned)(leader & KL__NODE_MAX), conflict->msg);
    kl__node_retire(c, &err);
}

void kl__node_retire_stale(struct kl_raft *c, uint64_t leader) {
    struct kl_err err;
    kl_fail(&err, KL_E_CORRUPT,
        "node %u has lost log entries that it acknowledged to node %u. It was probably started from an old copy of its "
        "data, such as a virtual machine snapshot. Move its data directory away, and start it with an empty one",
        c->config.self.node, (unsigned)(leader & KL__NODE_MAX));
    kl__node_retire(c, &err);
}

/* ---- recovery ---- */

struct recovery {
    const struct kl_raft_options *options;
    struct kl__identity identity;
    struct kl__raft_log *log;
    struct kl__raft_log_state state; /* persistent state of the log, updated with the latest membership */
    uint64_t last_index;
    struct kl_err log_error;
};

/* Fails if any configured peer responds. A running node may have a longer log, and may still form a quorum with another
 * node. */
static enum kl_rc check_all_stopped(const struct recovery *r, struct kl_err *err) {
    const struct kl_raft_options *o = r->options;
    const struct kl__hello self = {.node = o->self.node,
        .group = o->group,
        .id = r->identity.id,
        .incarnation = r->identity.incarnation,
        .rpc_addr = kl_slice_str(o->self.rpc_addr),
        .api_addr = kl_slice_str(o->self.api_addr),
        .newest_format = (uint16_t)kl_format_newest(),
        .master_key = kl_master_key_fingerprint(r->options->master_key, false),
        .previous_master_key = kl_master_key_fingerprint(r->options->master_key, true)};
    const _Atomic bool stopped = false;
    struct kl__keys keys;
    SSL_CTX *tls = kl__tls_new();
    enum kl_rc rc = tls ? KL_OK : kl_fail(err, KL_E_INTERNAL, "cannot initialize TLS");
    kl__keys_init(&keys, o->cluster_id, o->secret, o->previous_secret);
    for (const struct kl_raft_peer *p = o->peers; rc == KL_OK && p < o->peers + o->n_peers; p++) {
        char host[KL__ADDRESS_MAX + 1], port[8];
        struct kl__channel ch = {.fd = -1, .timeout_ms = PROBE_TIMEOUT_MS, .stopped = &stopped};
        enum kl_rc dial_rc = kl__split_address(p->rpc_addr, host, port)
                                 ? kl__channel_dial(&ch, &(struct kl__dial){p->rpc_addr, tls, &keys, &self}, err)
                                 : KL_E_INVALID_INPUT;
        kl__channel_close(&ch);
        if (dial_rc == KL_OK || dial_rc == KL_E_PERMISSION_DENIED) {
            rc = kl_fail(err, KL_E_EXEC, "node %u is still running at %s: stop all nodes before a recovery", p->node,
                p->rpc_addr);
        }
    }
    kl__keys_deinit(&keys);
    SSL_CTX_free(tls);
    return rc;
}

static void note_entry(void *ctx, enum kl__entry_type type, struct kl_position at, struct kl_slice bytes) {
    struct recovery *r = ctx;
    r->last_index = type ? at.index : at.index - 1;
    if (type == KL__ENTRY_MEMBERS && at.index > r->state.base.members_index) {
        kl_buf_clear(&r->state.base.members);
        kl_buf_slice(&r->state.base.members, bytes);
    }
}

static void ignore_synced(void *ctx, uint64_t number) {}
static void note_failure(void *ctx, const struct kl_err *err) { ((struct recovery *)ctx)->log_error = *err; }

/* Opens and replays the log, and returns its last position and the payload of its newest nonempty entry in `ret`. Fails
 * if the log has no data. */
static enum kl_rc read_log(struct recovery *r, struct kl_recovered *ret, struct kl_err *err) {
    const struct kl__raft_log_options o = {.dir = r->options->dir,
        .synced = ignore_synced,
        .failed = note_failure,
        .ctx = r,
        .master_key = r->options->master_key};
    struct kl__entry *e;
    KL_TRY(kl__raft_log_open(&o, &r->state, &r->log, err));
    KL_TRY(kl__raft_log_replay(r->log, note_entry, r, err));
    ret->last = r->state.base.at;
    for (uint64_t i = r->last_index; i > 0 && r->last_index - i < LAST_WRITE_SEARCH && ret->last_write.len == 0; i--) {
        if (kl__raft_log_read(r->log, i, &e, 1) == 0) {
            break;
        }
        ret->last = i > ret->last.index ? e->shown.at : ret->last;
        kl_buf_slice(&ret->last_write, e->shown.bytes);
        kl__entry_unref(e);
    }
    if (ret->last.index < r->last_index) {
        return kl_fail(err, KL_E_CORRUPT, "log entry %" PRIu64 " cannot be read", r->last_index);
    }
    return ret->last.index > 1 ? KL_OK
                               : kl_fail(err, KL_E_EXEC, "this node has not received any data from its cluster yet");
}

/* Encodes a membership with this node as the only voter. Tombstones of removed members are preserved. */
static void encode_alone(const struct recovery *r, struct kl_buf *out) {
    struct kl__member old[KL__MAX_MEMBERS], list[KL__MAX_MEMBERS] = {{.id = r->identity.id, .is_voter = true}};
    size_t n_old = 0, n = 1;
    kl__members_decode(kl_buf_view(&r->state.base.members), old, &n_old);
    for (size_t i = 0; i < n_old && n < KL__MAX_MEMBERS; i++) {
        if (old[i].removed && (old[i].id & KL__NODE_MAX) != r->options->self.node) {
            list[n++] = old[i];
        }
    }
    kl__members_encode(list, n, out);
}

/* Saves the cluster's next incarnation (generation), then appends the single-node membership at `index` in a new term
 * and syncs it. */
static enum kl_rc begin_incarnation(struct recovery *r, uint64_t index, struct kl_err *err) {
    struct kl__incarnation *i = &r->identity.incarnation;
    const struct kl_position at = {index, r->state.term + 1};
    struct kl_buf members = {0};
    uint32_t random;
    kl_random_bytes(&random, sizeof random);
    *i = (struct kl__incarnation){i->number + 1, (uint64_t)kl__cluster_of(i) << 32 | random};
    KL_TRY(kl__identity_save(r->options->dir, r->options->cluster_id, &r->identity, err));
    encode_alone(r, &members);
    struct kl__entry *e = kl__entry_new(KL__ENTRY_MEMBERS, at, &members);
    /* persist the term first, since no entry may have a higher term than the log */
    bool ok = kl__raft_log_vote(r->log, at.term, r->identity.id);
    if (ok) {
        kl__raft_log_append(r->log, 0, &e, 1, 0);
        ok = kl__raft_log_vote(r->log, at.term, r->identity.id);
    }
    kl__entry_unref(e);
    return ok ? KL_OK
              : kl_fail(err, KL_E_IO, "cannot write the Raft log; run the recovery again: %s", r->log_error.msg);
}

enum kl_rc kl_raft_recover(const struct kl_raft_options *o, struct kl_recovered *ret, struct kl_err *err) {
    struct recovery r = {.options = o};
    kl_autofree char *member = kl_xprintf("%s/member", o->dir);
    if (kl_path_exists(member)) {
        KL_TRY(kl__identity_load(o->dir, o->cluster_id, o->self.node, &r.identity, err));
    }
    KL_TRY(kl__identity_check_retired(o->dir, err));
    if (!r.identity.incarnation.number) {
        return kl_fail(err, KL_E_EXEC, "this node has never been in a cluster, so there is nothing to recover");
    }
    if (kl_raft_has_pending_snapshot(o->dir)) {
        return kl_fail(err, KL_E_EXEC,
            "this node has received a snapshot that is not installed yet: start and stop it once to install it");
    }
    KL_TRY(check_all_stopped(&r, err));
    enum kl_rc rc = read_log(&r, ret, err);
    if (rc == KL_E_CORRUPT) {
        kl_err_hint(err, "Run the recovery on another node, or restore a backup into a new cluster.");
    }
    if (rc == KL_OK) {
        rc = begin_incarnation(&r, ret->last.index + 1, err);
    }
    ret->incarnation = r.identity.incarnation.number;
    kl__raft_log_close(r.log);
    kl_buf_deinit(&r.state.base.members);
    return rc;
}

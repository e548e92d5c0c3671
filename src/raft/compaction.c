/* Log compaction. An entry can be discarded when the store has it on disk and no member needs it. For an offline
 * member, at most log_keep_bytes are retained; beyond that it needs a snapshot. More is retained for an online member,
 * because it is catching up. For a backup that archives the log (history.h), the limit is also log_keep_bytes.
 *
 * The leader knows every member's progress, and periodically sends a retain frame to all connected peers. As a result,
 * the next leader has the same entries, and a node that is not a member yet knows where to forward requests.
 *
 *     retain   first needed index u64 | term u64
 *
 * Runs on the cluster thread unless noted otherwise. */
#include "raft/members.h"
#include "raft/snapshot_transfer.h"

#define ANNOUNCE_MS 500
/* How long a node that restarts after a snapshot transfer may be disconnected and still count as online. */
#define STARTING_MS (120 * 1000)
/* extra log retained for an online member, on top of the size of a checkpoint */
#define ONLINE_EXTRA_BYTES ((uint64_t)1 << 30)

void kl_raft_durable(struct kl_raft *c, struct kl_position p) { /* may be called on any thread */
    if (!c->shared.holds_log) {
        atomic_store(&c->shared.durable, p.index);
    }
}

/* ---- leader ---- */

static bool is_online(struct kl_raft *c, uint64_t id) {
    for (size_t i = 0; i < c->peers.n; i++) {
        struct kl__link_state s;
        kl__links_state(c->links, c->peers.all[i].node, &s);
        if (s.id == id) {
            return s.connected || (c->peers.reports[i].transfer_percent >= 0 && s.silent_ms < STARTING_MS);
        }
    }
    return false;
}

/* Returns the oldest entry that is retained for a member, however far behind it is. */
static uint64_t retention_limit(struct kl_raft *c, uint64_t id) {
    /* The entries after a checkpoint must outlast its transfer, or the member would need another one. */
    if (is_online(c, id)) {
        uint64_t extra = ONLINE_EXTRA_BYTES + kl__checkpoints_bytes(c->checkpoints);
        return kl__raft_log_before(c->log, c->config.log_keep_bytes + extra);
    }

    uint64_t after_purge = c->compaction.purge_index > 0 ? c->compaction.purge_index + 1 : 0;
    return KL_MAX(kl__raft_log_before(c->log, c->config.log_keep_bytes), after_purge);
}

/* Returns the first index that a member or a backup still needs. A member's last entry is retained too, because
 * AppendEntries needs its term. */
static uint64_t first_needed(struct kl_raft *c) {
    struct kl__member list[KL__MAX_MEMBERS];
    uint64_t first = c->delivery.index;
    for (size_t i = kl__core_members(c->core, list); i-- > 0;) {
        if (list[i].id != c->identity.id) {
            uint64_t limit = retention_limit(c, list[i].id);
            first = KL_MIN(first, KL_MAX(kl__core_match(c->core, list[i].id), limit));
        }
    }

    uint64_t backup_limit = kl__raft_log_before(c->log, c->config.log_keep_bytes);
    uint64_t for_backups = KL_MAX(atomic_load(&c->shared.first_wanted), backup_limit);
    return KL_MIN(first, for_backups);
}

static void announce_retention(struct kl_raft *c) {
    char storage[32];
    struct kl_buf b = kl_buf_on(storage, sizeof storage);
    c->compaction.needed = first_needed(c);
    kl_buf_le64(&b, c->compaction.needed);
    kl_buf_le64(&b, kl__core_leader_term(c->core));
    for (size_t i = 0; i < c->peers.n; i++) {
        kl__links_frame(c->links, c->peers.seen[i].id, KL__FRAME_RETAIN, kl_buf_view(&b));
    }
}

/* ---- all nodes ---- */

void kl__node_on_retain(struct kl_raft *c, uint64_t from, struct kl_slice body) {
    struct kl_reader r;
    kl_reader_init(&r, body);
    uint64_t needed = kl_read_le64(&r), term = kl_read_le64(&r);

    /* A deposed leader no longer knows what the members need. */
    if (!r.failed && term >= c->compaction.retain_sender.term) {
        c->compaction.needed = needed;
        c->compaction.retain_sender.node = from & KL__NODE_MAX;
        c->compaction.retain_sender.term = term;
        c->compaction.retain_sender.at_ms = kl__now_ms();
    }
}

bool kl__node_awaits_snapshot(const struct kl_raft *c) {
    struct kl__core_state s = {0};
    if (c->core && !c->halted) {
        kl__core_state(c->core, &s);
    }
    return s.last_index == 0 && c->compaction.retain_sender.node &&
           kl__now_ms() - c->compaction.retain_sender.at_ms < KL_RAFT_SILENT_MS;
}

void kl__node_compact(struct kl_raft *c, int64_t now_ms) {
    struct kl__raft_log_base base = {0};
    if (!c->core || c->halted || now_ms - c->compaction.compacted_ms < ANNOUNCE_MS) {
        return;
    }
    c->compaction.compacted_ms = now_ms;
    if (kl__core_leader_term(c->core)) {
        announce_retention(c);
    }

    /* The store has no write-ahead log, so a crash takes it back to its last flush. The limit is therefore the durable
     * index, and not the applied one: the entries between them may be on this node's disk only in the log. */
    uint64_t durable = atomic_load(&c->shared.durable);
    uint64_t first = KL_MIN(durable, c->compaction.needed);
    if (first <= c->compaction.log_first || !kl__core_base(c->core, durable, &base)) {
        return;
    }

    /* The core goes first, so that it no longer tries to send the entries whose files the log thread deletes. */
    if (kl__core_compact(c->core, now_ms, &base, first)) {
        c->compaction.log_first = first;
        c->compaction.base_index = base.at.index;
        kl__raft_log_compact(c->log, &base, first);
    }
    kl_buf_deinit(&base.members);
}

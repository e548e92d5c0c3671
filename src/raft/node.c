/* The main logic of the cluster thread, which connects the Raft core, the log, the connections and the writer thread.
 *
 *     writer thread    proposes entries (proposal.c); receives the `committed` and `role` callbacks
 *     cluster thread   passes each message, sync and timeout to core.c; kl__node_after_event handles the results
 *     log thread       receives appends and votes (raft_log.c); reports completed syncs
 *
 * The writer receives the results of its own proposals directly. All other entries arrive through
 * `committed`, which pauses once 64 MB are delivered but not applied. If a commit takes longer than commit_timeout_ms,
 * the engine acts as a follower until the entry's outcome is known.
 *
 * open.c starts the thread, and bootstrap.c creates the core of a new member. README.md explains why an acknowledged
 * commit survives crashes. */
#include "os/real_time.h"
#include "raft/snapshot_transfer.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>

#define DELIVERY_BATCH 64
#define UNAPPLIED_MAX (64u << 20)
#define LARGE_ENTRY_BYTES (16u << 20)
#define LARGE_ENTRY_BYTES_PER_MS 4000 /* the lowest rate at which a node is expected to store and apply such an entry */

static void halt_on_log_error(struct kl_raft *c) {
    pthread_mutex_lock(&c->published.lock);
    struct kl_err err = c->published.log_error;
    pthread_mutex_unlock(&c->published.lock);
    kl__node_halt(c, &err);
}

/* ---- callbacks of the core ---- */

/* Returns the record of the commit index that a member has been sent, and creates it if necessary. */
static struct kl__sent_commit *find_sent_commit(struct kl_raft *c, uint64_t member) {
    for (size_t i = 0; i < c->commit.n_sent; i++) {
        if (c->commit.sent[i].member == member) {
            return &c->commit.sent[i];
        }
    }

    /* Former members can fill the array. Discarding all records only causes one extra heartbeat for each member. */
    if (c->commit.n_sent == KL_LEN(c->commit.sent)) {
        c->commit.n_sent = 0;
    }
    size_t i = c->commit.n_sent++;
    c->commit.sent[i] = (struct kl__sent_commit){member, 0};
    return &c->commit.sent[i];
}

/* Returns the commit index to send to followers, which is capped at what the leader's writer has applied. Otherwise a
 * read on a follower could see a row that a later lease read on the leader does not. */
static uint64_t commit_to_send(const struct kl_raft *c, uint64_t commit_index) {
    return c->delivery.engine_term ? KL_MIN(commit_index, atomic_load(&c->shared.applied)) : commit_index;
}

/* Returns true if a fault point drops the message, which stalls a leadership transfer or an election. */
static bool is_dropped(const struct raft_message *m) {
    return (m->type == RAFT_TIMEOUT_NOW && kl_fault("transfer.offer")) ||
           (m->type == RAFT_REQUEST_VOTE && kl_fault("transfer.campaign"));
}

/* Sends a message of the core to another node, or drops it. */
static void core_send(void *ctx, const struct kl__message *m) {
    struct kl_raft *c = ctx;
    if (c->halted || is_dropped(&m->raft)) {
        return;
    }

    struct kl__message sent = *m;
    if (m->raft.type == RAFT_APPEND_ENTRIES) {
        struct raft_append_entries *a = &sent.raft.append_entries;
        a->leader_commit = commit_to_send(c, a->leader_commit);

        /* The message establishes the commit index only as far as its own entries reach. mark_commit_sent arranges a
         * heartbeat for the rest. */
        struct kl__sent_commit *sent_commit = find_sent_commit(c, m->raft.server_id);
        uint64_t last_sent = a->prev_log_index + a->n_entries;
        sent_commit->commit = KL_MAX(sent_commit->commit, KL_MIN(a->leader_commit, last_sent));
    }
    kl__links_send(c->links, &sent);
}

/* Returns the name of the fault point before or after the write of a term and a vote. */
static const char *vote_fault_point(const struct kl_raft *c, uint64_t vote, bool is_written) {
    if (vote == 0) {
        return is_written ? "election.term_saved" : "election.term";
    }
    if (vote == c->identity.id) {
        return is_written ? "election.campaigned" : "election.campaign";
    }
    return is_written ? "election.voted" : "election.vote";
}

static bool core_vote(void *ctx, uint64_t term, uint64_t vote) {
    struct kl_raft *c = ctx;
    (void)kl_fault(vote_fault_point(c, vote, false));
    bool is_written = !c->halted && kl__raft_log_vote_within(c->log, term, vote, kl__node_vote_wait_ms(c));
    (void)kl_fault(vote_fault_point(c, vote, true));
    if (!is_written && atomic_load(&c->shared.log_failed)) {
        halt_on_log_error(c);
    }
    return is_written;
}

static void core_append(void *ctx, uint64_t number, struct kl__entry *const *entries, unsigned n) {
    struct kl_raft *c = ctx;

    /* The log accepts entries, so a snapshot is probably unnecessary. Otherwise the leader restarts the transfer. */
    kl__transfer_cancel(c->transfer);
    kl__raft_log_append(c->log, number, entries, n, c->commit.index);

    for (unsigned i = 0; i < n; i++) {
        if (entries[i]->bytes.len >= LARGE_ENTRY_BYTES) {
            int64_t until_ms = kl__now_ms() + (int64_t)(entries[i]->bytes.len / LARGE_ENTRY_BYTES_PER_MS);
            c->shared.large_until_ms = KL_MAX(c->shared.large_until_ms, until_ms);
        }
    }
}

static unsigned core_read(void *ctx, uint64_t index, struct kl__entry **ret_entries, unsigned n) {
    struct kl_raft *c = ctx;
    unsigned got = kl__raft_log_read(c->log, index, ret_entries, n);
    if (n > 0 && got == 0 && !c->is_unreadable) {
        kl_log_error("cluster", "cannot read log entry %" PRIu64 "; nodes that need it cannot catch up. %s", index,
            KL__CORRUPT_LOG_HINT);
    }
    c->is_unreadable = n > 0 && got == 0;
    return got;
}

static void core_needs_snapshot(void *ctx, uint64_t leader) {
    struct kl_raft *c = ctx;
    kl__transfer_begin(c->transfer, leader & KL__NODE_MAX);
}

static void core_stale(void *ctx, uint64_t member) {
    struct kl_raft *c = ctx;
    if (c->stale_member != member) {
        c->stale_member = member;
        kl_log_error("cluster",
            "node %u has lost log entries that it acknowledged: start it with an empty data directory",
            (unsigned)(member & KL__NODE_MAX));
    }
    kl__links_frame(c->links, member, KL__FRAME_STALE, KL_S(""));
}

static const struct kl__core_ops core_ops = {
    core_send, core_vote, core_append, core_read, core_needs_snapshot, core_stale};

/* ---- handling the results of an event ---- */

/* Returns true if `e` is the oldest proposal, which the writer applies itself without the `committed` callback.
 * The index alone is not enough, because a later leader may have committed another entry there. */
static bool is_proposed(struct kl_raft *c, const struct kl__entry *e) {
    const struct kl_raft_proposal *p = c->proposals.first;
    return p != NULL && p->entry->shown.at.index == e->shown.at.index && p->entry->shown.at.term == e->shown.at.term;
}

/* Delivers committed entries to the writer in batches, until UNAPPLIED_MAX bytes are outstanding, and completes the
 * pending proposals. */
static void deliver_committed(struct kl_raft *c, uint64_t applied) {
    /* The writer reports only an index, so the byte count is reset once it has applied everything. */
    if (applied >= c->delivery.index) {
        c->delivery.unapplied_bytes = 0;
    }

    struct kl_raft_entry *batch[DELIVERY_BATCH];
    size_t n = 0;
    struct kl__entry *e = NULL;
    while (c->delivery.unapplied_bytes < UNAPPLIED_MAX && (e = kl__core_committed(c->core))) {
        KL_ASSERT(e->shown.at.index == c->delivery.index + 1);
        c->delivery.index = e->shown.at.index;

        /* This is the only place where a proposal succeeds. The entry is on the disks of a quorum and of this node. */
        if (is_proposed(c, e)) {
            kl__node_finish_proposal(c, KL_OK);
            kl__entry_unref(e);
            continue;
        }

        c->delivery.unapplied_bytes += e->shown.bytes.len;
        batch[n++] = &e->shown;
        if (n == DELIVERY_BATCH) {
            c->ops->committed(c->ctx, batch, n);
            n = 0;
        }
    }
    if (n > 0) {
        c->ops->committed(c->ctx, batch, n);
    }
}

/* Returns true if the oldest proposal has exceeded commit_timeout_ms. Large entries get an extra second per MB. */
static bool is_overdue(struct kl_raft *c) {
    const struct kl_raft_proposal *p = c->proposals.first;
    if (p == NULL) {
        return false;
    }
    int64_t waited_ms = (kl_real_time_ns() - p->submitted_ns) / 1000000;
    int64_t extra_ms = (int64_t)(p->entry->bytes.len >> 10);
    return waited_ms > c->config.commit_timeout_ms + extra_ms;
}

/* Notifies the engine when it gains or loses leadership. After a commit times out, the engine stays a follower until
 * all proposed entries are committed or the term changes. */
static void notify_role(struct kl_raft *c) {
    uint64_t term = kl__core_leader_term(c->core);

    /* An overdue entry stays in the log and may still be committed. The writer has not applied it, so it would compute
     * its next entry from the wrong state. */
    if (term == c->delivery.engine_term && is_overdue(c)) {
        c->proposals.unknown = c->proposals.last->entry->shown.at;
    }
    if (c->proposals.unknown.term != term || c->delivery.index >= c->proposals.unknown.index) {
        c->proposals.unknown = (struct kl_position){0};
    }
    if (c->proposals.unknown.index) {
        term = 0;
    }

    /* The engine also steps down between two terms that this node leads, so that role changes alternate. */
    if (c->delivery.engine_term != term) {
        kl__node_step_down(c);
    }

    /* The core reports a term only after all entries of earlier terms have been delivered. The writer may not have
     * applied them yet, which leader_ready_index lets other functions test. */
    if (term && !c->delivery.engine_term && kl__node_may_assume_leadership(c, kl__now_ms())) {
        c->delivery.engine_term = term;
        c->shared.leader_since_ms = kl_clock_mono_ms();
        c->delivery.leader_ready_index = c->delivery.index;
        c->ops->role(c->ctx, true, term);
    }
}

static bool peer_has_other_timeout(const struct kl_raft *c) {
    for (size_t peer = 0; peer < c->peers.n; peer++) {
        for (uint32_t bits = c->peers.differing_settings[peer]; bits != 0; bits &= bits - 1) {
            if (strcmp(c->config.settings[__builtin_ctz(bits)].name, "cluster.election_timeout_ms") == 0) {
                return true;
            }
        }
    }
    return false;
}

/* Returns the end of the leader's lease, or 0 if it has none. A peer with a shorter election timeout could vote before
 * that end, so reads ask a quorum while the timeouts differ. The only voter needs no clock to rely on its lease. */
static int64_t lease_end_ms(const struct kl_raft *c) {
    bool uses_lease = !c->config.no_lease || kl__core_is_sole_voter(c->core);
    return !uses_lease || peer_has_other_timeout(c) ? 0 : kl__core_lease_ms(c->core);
}

/* Advances the waiting read barriers. Returns true if it must be called again in a millisecond. */
static bool advance_reads(struct kl_raft *c, const struct kl__core_state *s, uint64_t applied, int64_t now_ms) {
    struct kl__reads_view v = {.now_ms = now_ms, .applied = applied, .commit_index = s->commit_index};

    /* A node that needs a snapshot cannot reach any read index, so its readers should not wait for the timeout. */
    if (c->published.state.leader && kl_raft_needs_snapshot(&c->published.state)) {
        kl__reads_fail_all(&c->reads);
    }

    if (c->core) {
        v.is_leader = kl__core_leader_term(c->core) != 0;
        v.leader = s->leader == c->identity.id ? 0 : s->leader;
        v.lease_ms = lease_end_ms(c);
        v.last_stamp = kl__core_last_stamp(c->core);
        v.quorum_stamp = kl__core_quorum_stamp(c->core);
        v.is_full = c->disk.space == KL_SPACE_NONE && !v.is_leader;
    }
    return kl__reads_pending(&c->reads) && kl__reads_advance(&c->reads, &v);
}

/* Returns true if a follower has entries that it does not know to be committed, and marks the commit index as sent to
 * it. This can happen repeatedly, because a slow follower acknowledges entries later than the quorum. */
static bool mark_commit_sent(struct kl_raft *c, uint64_t commit_index) {
    struct kl__member members[KL__MAX_MEMBERS];
    bool any = false;
    for (size_t i = kl__core_members(c->core, members); i-- > 0;) {
        uint64_t id = members[i].id;
        if (id == c->identity.id) {
            continue;
        }
        uint64_t known = KL_MIN(kl__core_match(c->core, id), commit_index);
        struct kl__sent_commit *sent_commit = find_sent_commit(c, id);
        if (sent_commit->commit < known) {
            sent_commit->commit = known;
            any = true;
        }
    }
    return any;
}

/* Propagates the commit index. Followers normally learn it with the next entries; if none follow, an extra heartbeat
 * avoids a lag of one heartbeat interval. Returns true if it must be called again in a millisecond. */
static bool propagate_commit(struct kl_raft *c, uint64_t commit_index, int64_t now_ms) {
    if (commit_index != c->commit.index) {
        c->commit.index = commit_index;
        c->commit.changed_ms = now_ms;
    }
    if (!c->delivery.engine_term) {
        return false;
    }

    /* Wait for the next millisecond, because under load the next entry carries the index at no cost. */
    if (now_ms <= c->commit.changed_ms) {
        return true;
    }

    uint64_t sendable = commit_to_send(c, commit_index);
    if (mark_commit_sent(c, sendable)) {
        kl__core_send_heartbeats(c->core, now_ms);
    }
    return sendable < commit_index;
}

/* Moves the timer to an earlier time. It is never postponed, because on_timer tolerates firing too early. */
static void arm_timer(struct kl_raft *c, int64_t due_ms, int64_t now_ms) {
    if (due_ms < c->timer_ms) {
        kl_loop_cancel(c->loop, &c->timer);
        c->timer_ms = due_ms;
        kl_loop_post_later(c->loop, &c->timer, KL_MAX(due_ms - now_ms, 1));
    }
}

static void post_wakeup(struct kl_raft *c) {
    if (!atomic_exchange(&c->shared.wakeup_posted, true)) {
        kl_loop_post(c->loop, &c->shared.wakeup);
    }
}

void kl__node_after_event(struct kl_raft *c) {
    int64_t now_ms = kl__now_ms();
    uint64_t applied = atomic_load(&c->shared.applied);
    if (c->halted) {
        kl__reads_fail_all(&c->reads);
        return;
    }
    struct kl__core_state s = {0};
    if (!c->core) {
        advance_reads(c, &s, applied, now_ms);
        return;
    }

    /* Deliver before the role is updated. A proposal that this event has committed can then succeed even if the event
     * has also ended the leadership. */
    deliver_committed(c, applied);
    notify_role(c);

    kl__core_state(c->core, &s);
    bool soon = advance_reads(c, &s, applied, now_ms);
    soon = propagate_commit(c, s.commit_index, now_ms) || soon;

    /* A read under the lease skips the read barrier, so the store must first have the commits of earlier leaders. */
    bool serves = c->delivery.engine_term && applied >= c->delivery.leader_ready_index;
    atomic_store(&c->shared.lease_ms, serves ? lease_end_ms(c) : 0);
    atomic_store(&c->shared.serving_term, serves ? c->delivery.engine_term : 0);
    atomic_store(&c->shared.recent_quorum_ms, serves ? kl__core_lease_ms(c->core) : 0);

    /* The writer wakes this thread after an entry only if something here waits for its progress. */
    bool is_throttled = c->delivery.unapplied_bytes >= UNAPPLIED_MAX;
    bool lease_waits = c->delivery.engine_term && !serves;
    bool wants = kl__reads_pending(&c->reads) || is_throttled || lease_waits;
    atomic_store(&c->shared.wants_applied, wants);
    if (wants && atomic_load(&c->shared.applied) != applied) {
        /* The writer thread advanced `applied` before wants_applied was set, so it will not wake the cluster thread.
         * Post the wakeup here instead. */
        post_wakeup(c);
    }

    arm_timer(c, soon ? now_ms + 1 : kl__core_deadline_ms(c->core), now_ms);
}

static void on_timer(struct kl_task *t) {
    struct kl_raft *c = KL_CONTAINER_OF(t, struct kl_raft, timer.task);
    int64_t now_ms = kl__now_ms();
    c->timer_ms = INT64_MAX;
    if (c->core && !c->halted && now_ms >= kl__core_deadline_ms(c->core)) {
        kl__core_timeout(c->core, now_ms);
    }
    kl__node_after_event(c);
}

/* ---- notifications from other threads ---- */

/* Handles the progress that other threads have reported, on the cluster thread. */
static void on_wakeup(struct kl_task *t) {
    struct kl_raft *c = KL_CONTAINER_OF(t, struct kl_raft, shared.wakeup);

    /* Clear the flag before reading, so that a later change posts the task again. */
    atomic_store(&c->shared.wakeup_posted, false);
    uint64_t synced = atomic_load(&c->shared.synced);
    if (atomic_load(&c->shared.log_failed)) {
        halt_on_log_error(c);
    }

    /* This node's new entries count toward a quorum only from here on, after the log thread has synced them. */
    if (c->core && !c->halted && synced > c->core_synced) {
        c->core_synced = synced;
        kl__core_persisted(c->core, kl__now_ms(), synced);
    }
    kl__node_after_event(c);
}

static void log_synced(void *ctx, uint64_t number) {
    struct kl_raft *c = ctx;
    atomic_store(&c->shared.synced, number);
    post_wakeup(c);
}

static void log_failed(void *ctx, const struct kl_err *err) {
    struct kl_raft *c = ctx;
    pthread_mutex_lock(&c->published.lock);
    c->published.log_error = *err;
    pthread_mutex_unlock(&c->published.lock);
    atomic_store(&c->shared.log_failed, true);
    post_wakeup(c);
}

void kl_raft_applied(struct kl_raft *c, struct kl_position p) {
    atomic_store(&c->shared.applied, p.index);
    if (atomic_load(&c->shared.wants_applied)) {
        post_wakeup(c);
    }
}

/* ---- read barriers ---- */

struct read_call {
    struct kl_task task;
    struct kl_raft *cluster;
    struct kl_loop *loop;
    struct kl_task *then;
    bool for_leader;
    bool *ret_ok;
};

static void on_read(struct kl_task *t) {
    struct read_call *r = KL_CONTAINER_OF(t, struct read_call, task);
    struct kl_raft *c = r->cluster;
    KL_ASSERT_ON_LOOP(c->loop);
    kl__reads_add(&c->reads, r->loop, r->then, r->for_leader, r->ret_ok, kl__now_ms());
    free(r);
    kl__node_after_event(c);
}

static void post_read_result(struct kl_loop *loop, struct kl_task *t) {
    if (loop != NULL) {
        kl_loop_post(loop, t);
    } else {
        t->run(t);
    }
}

void kl_raft_read_barrier(struct kl_raft *c, struct kl_loop *loop, struct kl_task *t, bool for_leader, bool *ret_ok) {
    struct read_call *r = kl_xmalloc(sizeof *r);
    *r = (struct read_call){
        .task.run = on_read, .cluster = c, .loop = loop, .then = t, .for_leader = for_leader, .ret_ok = ret_ok};
    if (!kl__node_post(c, &r->task)) {
        free(r);
        *ret_ok = false;
        post_read_result(loop, t);
    }
}

/* ---- read index messages ---- */

static void request_read_index(void *ctx, uint64_t leader, uint64_t ticket) {
    struct kl_raft *c = ctx;
    char storage[16];
    struct kl_buf b = kl_buf_on(storage, sizeof storage);
    kl_buf_le64(&b, ticket);
    kl__links_frame(c->links, leader, KL__FRAME_READ_INDEX, kl_buf_view(&b));
}

static void send_read_index(void *ctx, uint64_t to, uint64_t ticket, uint64_t index) {
    struct kl_raft *c = ctx;
    char storage[32];
    struct kl_buf b = kl_buf_on(storage, sizeof storage);
    kl_buf_le64(&b, ticket);
    kl_buf_le64(&b, index);
    kl_buf_le64(&b, c->shared.relay_seq);
    kl__links_frame(c->links, to, KL__FRAME_READ_INDEX_RESULT, kl_buf_view(&b));
}

static void send_heartbeats(void *ctx) {
    struct kl_raft *c = ctx;
    kl__core_send_heartbeats(c->core, kl__now_ms());
}

static const struct kl__reads_ops reads_ops = {request_read_index, send_read_index, send_heartbeats, post_read_result};

/* ---- startup ---- */

static void replay_entry(void *ctx, enum kl__entry_type type, struct kl_position at, struct kl_slice bytes) {
    struct kl_raft *c = ctx;
    c->compaction.log_first = KL_MIN(c->compaction.log_first, at.index);
    if (type) {
        kl__core_recovered(c->core, type, at, bytes);
    } else {
        kl__core_recovered_truncate(c->core, at.index);
    }
}

static void ignore_entry(void *ctx, enum kl__entry_type type, struct kl_position at, struct kl_slice bytes) {}

/* Creates the Raft core from the log's persistent state, without starting it. */
static void create_core(struct kl_raft *c, const struct kl__raft_log_state *f) {
    /* A standalone server's data stands for the entries up to KL__DATA_INDEX, which are therefore never delivered. */
    if (c->config.has_data) {
        atomic_store(&c->shared.applied, KL__DATA_INDEX);
    }

    /* Delivery resumes after the store's position. That replays the entries which the store has lost in a crash. */
    c->compaction.log_first = f->base.at.index + 1;
    c->compaction.base_index = f->base.at.index;
    struct kl__core_options o = {.id = c->identity.id,
        .heartbeat_ms = c->config.heartbeat_ms,
        .election_ms = c->config.election_ms,
        .seed = (uint32_t)kl_random_u64(),
        .ops = &core_ops,
        .ctx = c,
        .term = f->term,
        .vote = f->vote,
        .base = f->base.at,
        .members = kl_buf_view(&f->base.members),
        .members_index = f->base.members_index,
        .applied = atomic_load(&c->shared.applied)};
    c->core = kl__core_new(&o);
    c->delivery.index = o.applied;
}

enum kl_rc kl__node_begin(
    struct kl_raft *c, const struct kl__raft_log_state *log, struct kl_slice members, struct kl_err *err) {
    create_core(c, log);
    if (members.len) {
        replay_entry(c, KL__ENTRY_MEMBERS, (struct kl_position){1, 1}, members);
    }
    return kl__core_start(c->core, kl__now_ms(), err);
}

enum kl_rc kl__node_open_log(struct kl_raft *c, const struct kl_master_key *master_key, struct kl_err *err) {
    struct kl__raft_log_options o = {
        .dir = c->config.dir, .synced = log_synced, .failed = log_failed, .ctx = c, .master_key = master_key};
    struct kl__raft_log_state found = {0};
    KL_TRY(kl__raft_log_open(&o, &found, &c->log, err));

    /* bootstrap.c saves the incarnation after it has written the log. Without an incarnation, the log holds at most the
     * remains of an interrupted bootstrap. */
    if (c->identity.incarnation.number) {
        create_core(c, &found);
    }
    kl_buf_deinit(&found.base.members);
    if (c->core && c->config.has_data && found.base.at.index != KL__DATA_INDEX) {
        return kl_fail(err, KL_E_CORRUPT,
            "the data belongs to a standalone server, but the Raft log in \"%s\" was not created from that data",
            c->config.dir);
    }

    /* Even a log that is ignored must be replayed, because that finds its end and starts the log thread. */
    KL_TRY(kl__raft_log_replay(c->log, c->core ? replay_entry : ignore_entry, c, err));
    if (!c->core) {
        return KL_OK;
    }
    kl__core_recovered_commit(c->core, kl__raft_log_commit(c->log));
    return kl__core_start(c->core, kl__now_ms(), err);
}

void kl__node_init(struct kl_raft *c) {
    c->timer_ms = INT64_MAX;
    c->shared.wakeup.run = on_wakeup;
    c->timer.task.run = on_timer;
    kl__reads_init(&c->reads, c->config.commit_timeout_ms, &reads_ops, c);
}

/* A wrapper around libraft's raft_step(), which tracks only the index and term of entries and decides votes and
 * commits. This file stores the entries themselves, persists state before the messages that depend on it are sent, and
 * enforces additional rules.
 *
 * A comment that starts with "Rule" describes an undocumented precondition of raft_step(), or a workaround for a bug in
 * it. Each rule has a fault point that disables it, and tests/sim must detect the resulting failure. */
#include "raft/core_internal.h"

#include <inttypes.h>

#define MEMORY_BYTES ((size_t)64 << 20) /* size of the cache of entries that are already on disk */
#define MESSAGE_BYTES ((size_t)16 << 20)
#define STAMPS_PER_MS 4096 /* more than the messages that a leader can send in that time */
#define RESULT_VERSION 2   /* version of struct raft_append_entries_result that libraft 0.22.1 sends */
/* Limits the uncommitted tail of the log. After a conflict libraft backs up one entry per round trip, so a long tail
 * would take a follower a long time to repair. */
#define UNCOMMITTED_ENTRIES 64
/* number of election timeouts by which kl__core_hold_back delays this member's candidacy, so that the other members can
 * attempt two elections first */
#define HOLD_BACK_ELECTIONS 5
/* An election needs a sync of the candidate and then one of a voter, and each may wait for a sync in progress. */
#define ELECTION_SYNCS 4
/* limit of extension_ms, in election timeouts; a randomized timeout of up to two makes ten in total */
#define EXTENSION_ELECTIONS 8

/* ---- entries ---- */

/* Discards the cached entries from `index` on. Also lowers the last index that each pending append will report, because
 * its sync would otherwise count the entries that replace them as stored. */
static void truncate_entries(struct kl__core *c, uint64_t index) {
    kl__window_truncate(&c->window, index);
    for (size_t i = c->n_unsynced; i-- > 0 && c->unsynced[i].last >= index;) {
        c->unsynced[i].last = index - 1;
    }
}

/* Gets references to up to n entries starting at `index`, from the cache or from disk. Returns the count, or 0 if the
 * disk fails. */
static unsigned get(struct kl__core *c, uint64_t index, struct kl__entry **ret, unsigned n) {
    KL_ASSERT(index > 0 && index + n <= c->window.last + 1);
    if (index < c->window.first) {
        return c->ops->read(c->ctx, index, ret, (unsigned)KL_MIN(n, c->window.first - index));
    }
    for (unsigned i = 0; i < n; i++) {
        ret[i] = kl__entry_ref(kl__window_at(&c->window, index + i));
    }
    return n;
}

/* libraft tracks the terms of entries but has no accessor for them, so this reads its internal trail. */
uint64_t kl__core_term_of(const struct kl__core *c, uint64_t index) {
    const struct raft_trail *t = &c->raft.trail;
    uint64_t term = 0;
    if (index == t->snapshot.index) {
        return t->snapshot.term;
    }

    /* The trail is a ring with the last index of each term. Search backward for the oldest record that covers the
     * index. */
    for (unsigned i = t->back; index > t->offset && i != t->front;) {
        i = (i + t->size - 1) % t->size;
        if (t->records[i].index < index) {
            break;
        }
        term = t->records[i].term;
    }
    return term;
}

/* ---- output of a step ---- */

static void save_vote(struct kl__core *c) {
    uint64_t term = raft_current_term(&c->raft), vote = raft_voted_for(&c->raft);
    if (term != c->term || vote != c->vote) {
        c->vote_waits = !c->ops->vote(c->ctx, term, vote);
        c->n_held = 0;
    }
    c->term = term;
    c->vote = vote;
}

/* Caches the entries that a raft_step() call added, and queues them for writing to the log. `event_entries` holds the
 * event's entries, starting at index `first`. */
static void save_entries(
    struct kl__core *c, const struct raft_update *u, struct kl__entry *const *event_entries, uint64_t first) {
    struct kl__entry *barrier = NULL, *const *entries = &barrier;
    if (u->entries.batch == &c->raft.barrier) { /* libraft's no-op entry at the start of a leader's term */
        barrier = kl__entry_new(
            KL__ENTRY_BARRIER, (struct kl_position){u->entries.index, c->raft.barrier.term}, &(struct kl_buf){0});
        raft_free(c->raft.barrier.buf.base);
    } else {
        entries = event_entries + (u->entries.index - first);
    }

    /* Only stored entries are evicted from the cache, because get() could not read the others from disk. */
    truncate_entries(c, u->entries.index);
    for (unsigned i = 0; i < u->entries.n; i++) {
        kl__window_add(&c->window, entries[i]);
    }
    kl__window_shrink(&c->window, c->raft.last_stored, MEMORY_BYTES);

    /* libraft treats the entries as stored only after kl__core_persisted has reported this append. */
    KL_GROW(c->unsynced, c->unsynced_cap, c->n_unsynced + 1);
    c->unsynced[c->n_unsynced++] = (struct kl__unsynced){++c->appends, c->window.last};
    c->ops->append(c->ctx, c->appends, entries, u->entries.n);
    kl__entry_unref(barrier);
}

static struct raft_server *find_member(const struct raft_configuration *members, uint64_t member) {
    for (unsigned i = 0; i < members->n; i++) {
        if (members->servers[i].id == member) {
            return &members->servers[i];
        }
    }
    return NULL;
}

static bool is_voter(const struct raft_configuration *members, uint64_t member) {
    const struct raft_server *s = find_member(members, member);
    return s && s->role == RAFT_VOTER;
}

/* Returns how many of the n entries after `prev` may be sent to the member.
 *
 * Rule: a voter that is being demoted receives that change only after it is committed. Until then its vote may be
 * needed, and it would refuse to vote once it had the entry. */
static unsigned limit_before_demotion(const struct kl__core *c, uint64_t member, uint64_t prev, unsigned n) {
    uint64_t change = c->raft.configuration_uncommitted_index;
    bool is_demoted =
        change && !is_voter(&c->raft.configuration, member) && is_voter(&c->raft.configuration_committed, member);
    if (!is_demoted || kl_fault("core.change_sent")) {
        return n;
    }
    return (unsigned)KL_MIN(n, change > prev ? change - prev - 1 : 0);
}

static struct kl__follower *find_follower(struct kl__core *c, uint64_t member) {
    for (size_t i = 0; i < c->n_followers; i++) {
        if (c->followers[i].member == member) {
            return &c->followers[i];
        }
    }
    return NULL;
}

/* Turns the message into a rate-limited heartbeat if the follower's disk is full or it needs a snapshot. Otherwise
 * libraft would resend the entries after every response. Returns false if nothing should be sent. */
static bool throttle_follower(struct kl__core *c, uint64_t member, struct raft_append_entries *a) {
    struct kl__follower *to = find_follower(c, member);
    if (!to || !(to->is_full || to->is_behind) || a->n_entries == 0) {
        return true;
    }
    if (c->now_ms - to->empty_sent_ms < c->raft.heartbeat_timeout / 2) {
        return false;
    }
    to->empty_sent_ms = c->now_ms;
    a->n_entries = 0;
    a->leader_commit = KL_MIN(a->leader_commit, a->prev_log_index);
    return true;
}

/* Returns the stamp of the next message: its send time in a finer unit, raised above that of the previous message. */
static int64_t next_stamp(const struct kl__core *c) { return KL_MAX(c->stamp + 1, c->now_ms * STAMPS_PER_MS); }

/* Attaches the entries to an AppendEntries message, up to MESSAGE_BYTES, and sends it. */
static void send_entries(struct kl__core *c, struct kl__message *m) {
    struct raft_append_entries *a = &m->raft.append_entries;
    if (!throttle_follower(c, m->raft.server_id, a)) {
        return;
    }

    struct kl__entry *entries[KL__MESSAGE_ENTRIES];
    unsigned wanted = limit_before_demotion(c, m->raft.server_id, a->prev_log_index, a->n_entries);
    unsigned n = wanted ? get(c, a->prev_log_index + 1, entries, KL_MIN(wanted, KL__MESSAGE_ENTRIES)) : 0;

    /* Limit the message to about MESSAGE_BYTES. Omitting entries is safe, because the follower detects the gap and the
     * leader then resends them. */
    a->n_entries = 0;
    for (size_t bytes = 0; a->n_entries < n && bytes < MESSAGE_BYTES; a->n_entries++) {
        bytes += kl__entry_bytes(entries[a->n_entries]);
    }

    /* The follower echoes the stamp, which confirms reads and extends the lease. */
    m->entries = entries;
    m->stamp = c->stamp = next_stamp(c);
    c->ops->send(c->ctx, m);
    for (unsigned i = 0; i < n; i++) {
        kl__entry_unref(entries[i]);
    }
}

/* Keeps or drops a message while the term and vote are not on disk.
 *
 * Rule: a vote and a request for one are kept, because libraft sends them only once in a term. All other messages are
 * repeated, and can be dropped. */
static void hold(struct kl__core *c, const struct raft_message *m) {
    bool is_sent_once = (m->type == RAFT_REQUEST_VOTE && !m->request_vote.pre_vote) ||
                        (m->type == RAFT_REQUEST_VOTE_RESULT && !m->request_vote_result.pre_vote);
    if (is_sent_once && c->n_held < KL_LEN(c->held) && !kl_fault("core.held_votes")) {
        c->held[c->n_held] = *m;
        c->held[c->n_held++].server_address = ""; /* a membership change may free the original */
    }
}

/* Sends a message from libraft, after adding the entries, the leader's clock or the disk capacity, depending on its
 * type. */
static void send(struct kl__core *c, const struct raft_message *raft) {
    struct kl__message m = {.raft = *raft};
    struct raft_request_vote_result *vote = &m.raft.request_vote_result;
    if (raft->server_id == 0) {
        /* Drop a message without a recipient. This happens to a response to the leader if on_request_vote has cleared
         * the leader's id. */
        return;
    }
    if (c->vote_waits) {
        hold(c, raft);
        return;
    }

    switch (raft->type) {
    case RAFT_APPEND_ENTRIES:
        send_entries(c, &m);
        return;
    case RAFT_APPEND_ENTRIES_RESULT:
        /* A time from another term may be from another leader's clock, and must not extend this leader's lease. */
        m.stamp = c->contact_term == raft->append_entries_result.term ? c->leader_stamp : 0;
        m.raft.append_entries_result.capacity = c->is_full ? 0 : UINT16_MAX;
        break;
    case RAFT_REQUEST_VOTE_RESULT:
        /* Rule: a rejected pre-vote carries the voter's term if that is higher. libraft echoes the candidate's term, so
         * a member with the better log and a member with the higher term could reject each other forever. */
        if (vote->pre_vote && !vote->vote_granted && !kl_fault("core.prevote_term")) {
            vote->term = KL_MAX(vote->term, c->term);
        }
        break;
    default:
        break;
    }
    c->ops->send(c->ctx, &m);
}

/* Updates the leader's state after a step that may have begun or ended this member's leadership. */
static void note_role(struct kl__core *c) {
    if (c->raft.state != RAFT_LEADER) {
        c->leader_term = 0;
    } else if (c->leader_term != c->term) {
        /* A new leader's log may have commits beyond its commit index, so it serves nothing until the whole log has
         * been delivered. Acknowledgments from earlier terms do not count. */
        c->leader_term = c->term;
        c->leader_ready_index = kl_fault("core.barrier") ? 0 : c->window.last;
        c->n_followers = 0;

        /* Rule: a new leader's commit index covers the last committed membership change. After a restart, libraft
         * infers that the second to last change in the log is committed, but leaves the commit index below it. No
         * checkpoint can be made below that change, so a quorum that needs a checkpoint would never form. */
        if (!kl_fault("core.commit_members")) {
            c->raft.commit_index = KL_MAX(c->raft.commit_index, c->raft.configuration_committed_index);
        }
    }
}

/* ---- steps ---- */

/* Runs raft_step() for one event, then persists its vote and entries and sends its messages. Returns KL_E_CORRUPT if
 * libraft rejects the event. */
static enum kl_rc step(struct kl__core *c, struct raft_event *event, struct kl__entry *const *event_entries,
    uint64_t first, struct kl_err *err) {
    struct raft_update u;
    event->time = (raft_time)c->now_ms;
    int status = raft_step(&c->raft, event, &u);
    KL_ASSERT(status != RAFT_NOMEM);
    if (status != 0) {
        return kl_fail(
            err, KL_E_CORRUPT, "the local Raft log is inconsistent with the cluster: %s", raft_strerror(status));
    }

    /* The term and vote must be on disk before any message is sent, or a restart could make this member vote twice in
     * one term. Entries are only queued, so a leader replicates them while its own disk syncs. */
    save_vote(c);
    if (u.flags & RAFT_UPDATE_ENTRIES) {
        save_entries(c, &u, event_entries, first);
    }

    note_role(c);
    for (unsigned i = 0; u.flags & RAFT_UPDATE_MESSAGES && i < u.messages.n; i++) {
        send(c, &u.messages.batch[i]);
    }
    return KL_OK;
}

static void copy_members(const struct raft_configuration *from, struct raft_configuration *to) {
    raft_configuration_init(to);
    for (unsigned i = 0; i < from->n; i++) {
        const struct raft_server *s = &from->servers[i];
        KL_MUST(raft_configuration_add(to, s->id, s->address, s->role) == 0);
    }
}

/* Gives libraft the election timeout for the current role. Only a leader has the extended one, because a follower would
 * notice a failure later. A candidate's extension is added by kl__core_deadline_ms. */
static void update_timeout(struct kl__core *c) {
    bool is_extended = c->raft.state == RAFT_LEADER && !kl_fault("core.leader_waits");
    unsigned timeout_ms = (unsigned)(c->election_ms + (is_extended ? c->extension_ms : 0));
    if (timeout_ms != c->raft.election_timeout) {
        raft_set_election_timeout(&c->raft, timeout_ms);
    }
}

enum kl_rc kl__core_process_event(struct kl__core *c, struct raft_event *event, struct kl__entry *const *event_entries,
    uint64_t first, struct kl_err *err) {
    uint64_t term = c->term;
    KL_TRY(step(c, event, event_entries, first, err));

    /* Rule: a membership change counts as committed as soon as the commit index covers it, even if the entry is not on
     * the local disk yet. Otherwise a later change or a log conflict would treat it as uncommitted and roll it back. */
    uint64_t change = c->raft.configuration_uncommitted_index;
    if (change && change <= c->raft.commit_index && !kl_fault("core.members_committed")) {
        struct raft_event committed = {.type = RAFT_CONFIGURATION, .configuration.index = change};
        copy_members(&c->raft.configuration, &committed.configuration.conf);
        KL_TRY(step(c, &committed, NULL, 0, err));
    }

    /* Rule: the election timeout is randomized again in each term. libraft keeps its first value, so a member that drew
     * a long timeout would make every failover slow. */
    if (c->term != term && c->raft.state != RAFT_LEADER && !kl_fault("core.redraw")) {
        raft_set_election_timeout(&c->raft, (unsigned)c->election_ms);
    }
    update_timeout(c);
    return KL_OK;
}

void kl__core_tick(struct kl__core *c, int64_t now_ms) {
    KL_ASSERT(now_ms > 0);
    c->now_ms = KL_MAX(c->now_ms, now_ms);
}

void kl__core_set_full(struct kl__core *c, bool is_full) { c->is_full = is_full; }

void kl__core_set_sync_ms(struct kl__core *c, int64_t sync_ms) {
    int64_t limit_ms = EXTENSION_ELECTIONS * c->election_ms;
    int64_t lacking_ms = ELECTION_SYNCS * KL_MIN(sync_ms, limit_ms) - c->election_ms;
    c->extension_ms = KL_MIN(KL_MAX(lacking_ms, 0), limit_ms);
    update_timeout(c);
}

/* Returns true if this member is a candidate that has voted for itself. A pre-vote involves no disk. */
static bool awaits_votes(const struct kl__core *c) {
    return c->raft.state == RAFT_CANDIDATE && !c->raft.candidate_state.in_pre_vote;
}

void kl__core_timeout(struct kl__core *c, int64_t now_ms) {
    kl__core_tick(c, now_ms);
    if (awaits_votes(c) && c->vote_waits) { /* the requests have not been sent yet */
        c->raft.election_timer_start = (raft_time)c->now_ms;
        return;
    }

    /* Rule: a failed election is followed by an ordinary pre-vote. libraft would begin the next term at once, so two
     * candidates with slow disks would keep voting for themselves. It would also let the target of a transfer override
     * the leases of later leaders. */
    if (awaits_votes(c) && !kl_fault("core.prevote_again")) {
        c->raft.candidate_state.in_pre_vote = true;
        c->raft.candidate_state.disrupt_leader = false;
    }

    /* A transfer blocks writes, so it does not get the leader's extended timeout. */
    if (c->raft.state == RAFT_LEADER && raft_transferee(&c->raft) != 0 &&
        c->now_ms - (int64_t)c->raft.leader_state.transfer_start >= c->election_ms) {
        c->raft.leader_state.transferee = 0;
        c->raft.leader_state.transferring = false;
    }
    KL_MUST(kl__core_process_event(c, &(struct raft_event){.type = RAFT_TIMEOUT}, NULL, 0, NULL) == KL_OK);
}

void kl__core_hold_back(struct kl__core *c, bool holds_back) { c->holds_back = holds_back; }

int64_t kl__core_deadline_ms(const struct kl__core *c) {
    if (awaits_votes(c) && !kl_fault("core.candidate_waits")) {
        return (int64_t)raft_timeout(&c->raft) + c->extension_ms;
    }
    bool waits = c->holds_back && c->raft.state == RAFT_FOLLOWER;
    return (int64_t)raft_timeout(&c->raft) + (waits ? (HOLD_BACK_ELECTIONS - 1) * c->election_ms : 0);
}

void kl__core_vote_persisted(struct kl__core *c, int64_t now_ms) {
    if (!c->vote_waits) {
        return;
    }
    kl__core_tick(c, now_ms);
    c->vote_waits = false;

    /* The other members can react only from now on. */
    if (c->n_held > 0 && c->raft.state != RAFT_LEADER) {
        c->raft.election_timer_start = (raft_time)c->now_ms;
    }
    for (size_t i = 0; i < c->n_held; i++) {
        send(c, &c->held[i]);
    }
    c->n_held = 0;
}

void kl__core_persisted(struct kl__core *c, int64_t now_ms, uint64_t number) {
    size_t n = 0;
    uint64_t last = 0;
    kl__core_tick(c, now_ms);

    /* Appends complete in order, so the last completed one determines how much of the log is on disk. */
    for (; n < c->n_unsynced && c->unsynced[n].number <= number; n++) {
        last = c->unsynced[n].last;
    }
    c->n_unsynced -= n;
    memmove(c->unsynced, c->unsynced + n, c->n_unsynced * sizeof(*c->unsynced));

    if (last > c->raft.last_stored) {
        struct raft_event event = {.type = RAFT_PERSISTED_ENTRIES, .persisted_entries.index = last};
        KL_MUST(kl__core_process_event(c, &event, NULL, 0, NULL) == KL_OK);
    }
}

/* ---- messages ---- */

/* Converts entries to libraft's representation. libraft frees `batch` if it does not accept the entries. */
static struct raft_entry *to_raft_entries(
    struct kl__core *c, struct kl__entry *const *entries, unsigned n, void *batch) {
    KL_GROW(c->raft_entries, c->raft_entries_cap, n);
    for (unsigned i = 0; i < n; i++) {
        const struct kl__entry *e = entries[i];
        c->raft_entries[i] = (struct raft_entry){.term = e->shown.at.term,
            .type = (enum raft_entry_type)e->type,
            .buf = {(void *)e->bytes.ptr, e->bytes.len},
            .batch = batch};
    }
    return c->raft_entries;
}

/* Passes a received message to libraft, together with its n entries. */
static enum kl_rc receive(struct kl__core *c, const struct raft_message *raft, struct kl__entry *const *entries,
    unsigned n, struct kl_err *err) {
    struct raft_message m = *raft;
    m.server_address = "";
    struct raft_event event = {.type = RAFT_RECEIVE, .receive.message = &m};
    uint64_t appends = c->appends;
    if (n == 0) {
        return kl__core_process_event(c, &event, NULL, 0, err);
    }

    /* libraft expects entries to belong to an allocation that it may free. They are reference counted here, so it
     * receives a dummy. */
    void *batch = raft_malloc(1);
    m.append_entries.entries = to_raft_entries(c, entries, n, batch);
    m.append_entries.n_entries = n;
    enum kl_rc rc = kl__core_process_event(c, &event, entries, m.append_entries.prev_log_index + 1, err);
    if (c->appends != appends) { /* libraft accepted the entries, so it has not freed the batch */
        raft_free(batch);
    }
    return rc;
}

/* Returns true if an AppendEntries message has consecutive indexes, consistent terms and valid membership entries. */
static bool is_well_formed(const struct raft_append_entries *a, struct kl__entry *const *entries) {
    uint64_t term = a->prev_log_term;
    struct kl__member members[KL__MAX_MEMBERS];
    size_t n;
    if ((a->prev_log_index == 0) != (term == 0) || term > a->term || a->n_entries > KL__MESSAGE_ENTRIES) {
        return false;
    }

    for (unsigned i = 0; i < a->n_entries; i++) {
        const struct kl__entry *e = entries[i];
        bool is_next = e->shown.at.index == a->prev_log_index + 1 + i;
        bool has_valid_term = e->shown.at.term >= KL_MAX(term, 1) && e->shown.at.term <= a->term;
        if (!is_next || !has_valid_term ||
            (e->type == KL__ENTRY_MEMBERS && !kl__members_decode(e->bytes, members, &n))) {
            return false;
        }
        term = e->shown.at.term;
    }
    return true;
}

/* Returns KL_E_CORRUPT if the leader's log differs from this one at a committed index. Raft rules that out, unless a
 * member has lost entries that it acknowledged. */
static enum kl_rc check_committed(const struct kl__core *c, const struct raft_append_entries *a,
    struct kl__entry *const *entries, struct kl_err *err) {
    /* After a restart, libraft's commit index begins at the store's position. The log may have recorded a higher
     * one. */
    uint64_t commit = KL_MAX(c->raft.commit_index, KL_MIN(c->recovered_commit, c->window.last));
    for (unsigned i = 0; i <= a->n_entries && a->prev_log_index + i <= commit; i++) {
        uint64_t index = a->prev_log_index + i;
        uint64_t term = i > 0 ? entries[i - 1]->shown.at.term : a->prev_log_term;
        uint64_t own = kl__core_term_of(c, index);
        /* The term of a compacted entry is unknown, but it cannot exceed the term at the commit index, because terms
         * never decrease. */
        if ((own != 0 && own != term) || term > kl__core_term_of(c, commit)) {
            return kl_fail(
                err, KL_E_CORRUPT, "the leader of term %llu lacks the committed entry %" PRIu64, a->term, index);
        }
    }
    return KL_OK;
}

/* Rule: entries that this member knows to be committed are stripped from a message. Otherwise a delayed message could
 * append entries that were already compacted. Every leader has all committed entries, so the rest of the message
 * follows on from them. */
static void strip_committed(struct kl__core *c, struct raft_append_entries *a, struct kl__entry *const **entries) {
    uint64_t commit = c->raft.commit_index;
    if (a->prev_log_index >= commit || kl_fault("core.old_entries")) {
        return;
    }
    unsigned n = (unsigned)KL_MIN(a->n_entries, commit - a->prev_log_index);
    *entries += n;
    a->n_entries -= n;
    a->prev_log_index = commit;
    a->prev_log_term = kl__core_term_of(c, commit);
}

/* Rule: a leader with a stale term is sent only the newer term, and no log information. libraft would reject the
 * preceding index and report an arbitrary last index. If the preceding index was 0, and the leader is reelected before
 * the response arrives, it would interpret the response as an acknowledgment. */
static void reject_stale_leader(struct kl__core *c, uint64_t leader) {
    struct raft_message m = {.type = RAFT_APPEND_ENTRIES_RESULT, .server_id = leader};
    bool as_libraft = kl_fault("core.old_leader");
    m.append_entries_result = (struct raft_append_entries_result){.version = RESULT_VERSION,
        .term = c->term,
        .rejected = as_libraft ? 0 : UINT64_MAX,
        .last_log_index = as_libraft ? UINT64_MAX : 0};
    send(c, &m);
}

/* Validates an AppendEntries message, records the contact with the leader, and passes the entries to libraft. */
static enum kl_rc on_append_entries(struct kl__core *c, const struct kl__message *m, struct kl_err *err) {
    struct raft_message part = m->raft;
    struct raft_append_entries *a = &part.append_entries;
    struct kl__entry *const *entries = m->entries;
    if (!is_well_formed(a, entries)) {
        return kl_fail(err, KL_E_INVALID_INPUT, "the entries after index %llu are malformed", a->prev_log_index);
    }
    if (a->term < c->term) {
        reject_stale_leader(c, part.server_id);
        return KL_OK;
    }
    if (a->term == c->term && c->raft.state == RAFT_LEADER) {
        return kl_fail(err, KL_E_CORRUPT, "term %llu has two leaders", a->term);
    }

    /* The response may extend the leader's lease, which on_request_vote honors for election_ms after contact_ms. */
    c->leader_stamp = c->contact_term == a->term ? KL_MAX(c->leader_stamp, m->stamp) : m->stamp;
    c->contact_term = a->term;
    c->contact_ms = c->now_ms;

    /* The check comes first, because stripping the committed entries would hide a conflict among them. */
    KL_TRY(check_committed(c, a, entries, err));
    strip_committed(c, a, &entries);

    /* If the disk is full, drop the entries and treat the message as a heartbeat; the member still votes based on its
     * log. */
    if (c->is_full) {
        a->n_entries = 0;
        a->leader_commit = KL_MIN(a->leader_commit, a->prev_log_index);
    }

    /* Rule: a message is split before each membership change, because libraft records the index of the message's first
     * entry as the index of the change. */
    unsigned left = a->n_entries;
    do {
        unsigned n = left ? 1 : 0;
        while (n < left && (entries[n]->type != KL__ENTRY_MEMBERS || kl_fault("core.members_apart"))) {
            n++;
        }
        KL_TRY(receive(c, &part, entries, n, err));
        left -= n;
        entries += n;
        a->prev_log_index += n;
        a->prev_log_term = n ? entries[-1]->shown.at.term : 0;
    } while (left && a->prev_log_index <= c->window.last);
    return KL_OK;
}

static void record_response(struct kl__core *c, const struct kl__message *m) {
    struct kl__follower *a = find_follower(c, m->raft.server_id);
    if (!a && c->n_followers < KL_LEN(c->followers)) {
        a = &c->followers[c->n_followers++];
        *a = (struct kl__follower){.member = m->raft.server_id};
    }
    if (a) {
        a->stamp = KL_MAX(a->stamp, m->stamp);
        a->is_full = m->raft.append_entries_result.capacity == 0;
        a->is_behind = m->raft.append_entries_result.last_log_index < c->raft.trail.offset;
    }
}

/* Returns true if a rejection proves that the member's log has shrunk below its match index. The response must follow
 * a message that was sent after the match index was reached; otherwise it is merely late. */
static bool has_lost_entries(struct kl__core *c, const struct kl__message *m, uint64_t match) {
    const struct raft_append_entries_result *r = &m->raft.append_entries_result;
    const struct kl__follower *a = find_follower(c, m->raft.server_id);
    /* A rejection from reject_stale_leader() carries only a term, and no log information. */
    bool describes_log = r->rejected != 0 && r->rejected != UINT64_MAX;
    return describes_log && r->last_log_index < match && a && m->stamp > a->match_stamp;
}

/* Passes an AppendEntries response to libraft, unless it is a rejection that contradicts the follower's match index. */
static enum kl_rc on_append_result(struct kl__core *c, const struct kl__message *m, struct kl_err *err) {
    const struct raft_append_entries_result *r = &m->raft.append_entries_result;
    uint64_t match = kl__core_match(c, m->raft.server_id);
    if (c->raft.state == RAFT_LEADER && r->term == c->term) {
        if (has_lost_entries(c, m, match)) {
            c->ops->stale(c->ctx, m->raft.server_id);
            return KL_OK;
        }

        /* Rule: a rejection of entries that the follower is known to have is a delayed message, and is ignored. libraft
         * would otherwise back up past the match index. */
        bool is_delayed = r->rejected && (r->rejected <= match || r->last_log_index < match);
        if (is_delayed && !kl_fault("core.late_refusal")) {
            return KL_OK;
        }
        record_response(c, m);
    }

    KL_TRY(receive(c, &m->raft, NULL, 0, err));

    /* has_lost_entries needs this stamp to distinguish a shrunken log from a delayed rejection. */
    struct kl__follower *a = find_follower(c, m->raft.server_id);
    if (a && kl__core_match(c, m->raft.server_id) > match) {
        a->match_stamp = c->stamp;
    }
    return KL_OK;
}

/* Passes a RequestVote message to libraft, subject to the voting rules below. */
static enum kl_rc on_request_vote(struct kl__core *c, const struct kl__message *m, struct kl_err *err) {
    /* Rule: after a restart, a member does not vote until any leader that it acknowledged before has lost its lease. */
    if (!c->may_vote && c->now_ms - c->started_ms < c->election_ms * 105 / 100 && !kl_fault("core.vote_after_start")) {
        return KL_OK;
    }

    /* Rule: a follower forgets its leader after the minimum election timeout without contact. libraft waits for the
     * follower's own randomized timeout, so a failover would take the longer of two timeouts. */
    if (c->raft.state == RAFT_FOLLOWER && c->now_ms - c->contact_ms >= c->election_ms &&
        !kl_fault("core.silent_leader")) {
        c->raft.follower_state.current_leader.id = 0;
    }

    /* Rule: a member votes even if it has not yet received its promotion to voter. The candidate may be the only member
     * that has that entry, and may need this vote for a quorum. */
    struct raft_server *self = find_member(&c->raft.configuration, c->raft.id);
    int role = self ? self->role : RAFT_VOTER;
    if (self && !kl_fault("core.standby_votes")) {
        self->role = RAFT_VOTER;
    }
    enum kl_rc rc = receive(c, &m->raft, NULL, 0, err);
    if (self) {
        self->role = role;
    }
    return rc;
}

/* Handles InstallSnapshot by requesting a snapshot transfer, unless the message is stale. It may have been sent before
 * this member installed its snapshot. */
static void on_install_snapshot(struct kl__core *c, uint64_t leader, const struct raft_install_snapshot *s) {
    if (s->term >= c->term && !kl__core_has(c, (struct kl_position){s->last_index, s->last_term})) {
        c->ops->needs_snapshot(c->ctx, leader);
    }
}

enum kl_rc kl__core_receive(struct kl__core *c, int64_t now_ms, const struct kl__message *m, struct kl_err *err) {
    kl__core_tick(c, now_ms);
    if (m->raft.server_id == 0 || m->raft.server_id == c->raft.id) {
        return kl_fail(err, KL_E_INVALID_INPUT, "invalid sender id %llu", m->raft.server_id);
    }

    switch (m->raft.type) {
    case RAFT_APPEND_ENTRIES:
        return on_append_entries(c, m, err);
    case RAFT_APPEND_ENTRIES_RESULT:
        return on_append_result(c, m, err);
    case RAFT_REQUEST_VOTE:
        return on_request_vote(c, m, err);
    /* Check the role here, because libraft accesses its candidate state without checking it. */
    case RAFT_REQUEST_VOTE_RESULT:
        return c->raft.state == RAFT_CANDIDATE ? receive(c, &m->raft, NULL, 0, err) : KL_OK;
    case RAFT_TIMEOUT_NOW:
        return receive(c, &m->raft, NULL, 0, err);
    case RAFT_INSTALL_SNAPSHOT: /* not passed to libraft, which would clear the log before the snapshot arrives */
        on_install_snapshot(c, m->raft.server_id, &m->raft.install_snapshot);
        return KL_OK;
    }
    return kl_fail(err, KL_E_INVALID_INPUT, "unknown message type %d", (int)m->raft.type);
}

/* ---- leader operations ---- */

bool kl__core_submit(struct kl__core *c, int64_t now_ms, struct kl__entry *e) {
    kl__core_tick(c, now_ms);
    bool full = c->window.last - c->raft.commit_index >= UNCOMMITTED_ENTRIES && !kl_fault("core.uncommitted");
    if (c->raft.state != RAFT_LEADER || raft_transferee(&c->raft) || full) {
        return false;
    }

    e->shown.at = (struct kl_position){c->window.last + 1, c->term};
    struct raft_event event = {.type = RAFT_SUBMIT, .submit = {to_raft_entries(c, &e, 1, e), 1}};
    return kl__core_process_event(c, &event, &e, c->window.last + 1, NULL) == KL_OK;
}

bool kl__core_transfer_leadership(struct kl__core *c, int64_t now_ms, uint64_t to) {
    kl__core_tick(c, now_ms);
    /* Disables the leader lease for this term, because the target node may be elected before the lease expires. */
    c->transfer_term = c->term;
    struct raft_event event = {.type = RAFT_TRANSFER, .transfer.server_id = to};
    return c->raft.state == RAFT_LEADER && kl__core_process_event(c, &event, NULL, 0, NULL) == KL_OK;
}

uint64_t kl__core_match(const struct kl__core *c, uint64_t member) {
    raft_index match = 0;
    return raft_match_index(&c->raft, member, &match) == 0 ? match : 0;
}

/* Returns the stamp of the newest message that a member has acknowledged in this term, or 0. The leader itself would
 * acknowledge the next one. */
static int64_t stamp_of(const struct kl__core *c, uint64_t member) {
    for (size_t i = 0; i < c->n_followers; i++) {
        if (c->followers[i].member == member) {
            return c->followers[i].stamp;
        }
    }
    return member == c->raft.id ? next_stamp(c) : 0;
}

int64_t kl__core_last_stamp(const struct kl__core *c) { return c->stamp; }

int64_t kl__core_quorum_stamp(const struct kl__core *c) {
    if (!kl__core_leader_term(c)) {
        return 0;
    }

    /* Sort the voters' stamps, newest first. */
    int64_t stamps[KL__MAX_MEMBERS] = {0};
    unsigned voters = 0;
    for (unsigned i = 0; i < c->raft.configuration.n; i++) {
        const struct raft_server *s = &c->raft.configuration.servers[i];
        if (s->role != RAFT_VOTER) {
            continue;
        }
        int64_t stamp = stamp_of(c, s->id);
        unsigned at = voters++;
        for (; at > 0 && stamps[at - 1] < stamp; at--) {
            stamps[at] = stamps[at - 1];
        }
        stamps[at] = stamp;
    }

    /* The voters up to this position are a majority, and each has acknowledged a message at least this new. */
    return stamps[voters / 2];
}

bool kl__core_is_sole_voter(const struct kl__core *c) {
    for (unsigned i = 0; i < c->raft.configuration.n; i++) {
        if (c->raft.configuration.servers[i].role == RAFT_VOTER && c->raft.configuration.servers[i].id != c->raft.id) {
            return false;
        }
    }
    return true;
}

int64_t kl__core_lease_ms(const struct kl__core *c) {
    int64_t ack_ms = kl__core_quorum_stamp(c) / STAMPS_PER_MS;
    if (ack_ms == 0 || (c->transfer_term == c->term && !kl_fault("core.lease_hand_over"))) {
        return 0;
    }

    /* Except in a transfer, a follower helps to elect no other leader for election_ms after it has received a message.
     * The lease starts earlier, when the message was sent, and is a tenth shorter to allow for unequal clock rates.
     * This assumes that all members have the same election_ms, which lease_end_ms in node.c checks.
     *
     * Rule: slow disks do not extend the lease, because they do not extend a follower's refusal to vote. */
    return ack_ms + c->election_ms * 9 / 10 + (kl_fault("core.fixed_lease") ? c->extension_ms : 0);
}

void kl__core_send_heartbeats(struct kl__core *c, int64_t now_ms) {
    kl__core_tick(c, now_ms);
    for (unsigned i = 0; c->raft.state == RAFT_LEADER && i < c->raft.configuration.n; i++) {
        struct raft_message m = {.type = RAFT_APPEND_ENTRIES, .server_id = c->raft.configuration.servers[i].id};
        uint64_t match = kl__core_match(c, m.server_id), term = kl__core_term_of(c, match);
        m.append_entries.term = c->term;

        /* The follower is known to have the entry at the match index, so it accepts the message. If that entry's term
         * is unknown, the previous index stays 0, which matches every log. */
        if (term) {
            m.append_entries.prev_log_index = match;
            m.append_entries.prev_log_term = term;
            m.append_entries.leader_commit = KL_MIN(match, c->raft.commit_index);
        }
        if (m.server_id != c->raft.id && c->raft.configuration.servers[i].role != RAFT_SPARE) {
            send(c, &m);
        }
    }
}

/* ---- results ---- */

struct kl__entry *kl__core_committed(struct kl__core *c) {
    /* A quorum can commit an entry before this member has synced it. Waiting for the local disk keeps the store from
     * getting ahead of the log, which kl__core_start would reject after a crash. */
    uint64_t end = KL_MIN(c->raft.commit_index, c->raft.last_stored);
    struct kl__entry *e = NULL;
    if (c->delivered >= end) {
        return NULL;
    }

    /* Prefetching is safe, because committed entries are never replaced. */
    if (c->read_next == c->read_end) {
        c->read_next = 0;
        c->read_end = get(c, c->delivered + 1, c->read, (unsigned)KL_MIN(end - c->delivered, KL_LEN(c->read)));
    }
    if (c->read_next < c->read_end) {
        e = c->read[c->read_next++];
        c->delivered++;
    }
    return e;
}

uint64_t kl__core_leader_term(const struct kl__core *c) {
    return c->delivered >= c->leader_ready_index ? c->leader_term : 0;
}

void kl__core_state(const struct kl__core *c, struct kl__core_state *ret) {
    const char *address;
    raft_id leader;
    raft_leader((struct raft *)&c->raft, &leader, &address);
    *ret = (struct kl__core_state){.role = (enum raft_state)c->raft.state,
        .term = c->term,
        .leader = leader,
        .last_index = c->window.last,
        .stored_index = c->raft.last_stored,
        .commit_index = c->raft.commit_index,
        .vote = c->vote,
        .members_index = KL_MAX(c->raft.configuration_uncommitted_index, c->raft.configuration_committed_index)};
}

size_t kl__members_of(const struct raft_configuration *members, struct kl__member ret[KL__MAX_MEMBERS]) {
    for (unsigned i = 0; i < members->n; i++) {
        const struct raft_server *s = &members->servers[i];
        ret[i] = (struct kl__member){.id = s->id, .is_voter = s->role == RAFT_VOTER, .removed = s->role == RAFT_SPARE};
    }
    return members->n;
}

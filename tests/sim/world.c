/* Models disks, network links, clocks and random failures. Processing an event takes no virtual time; its effects are
 * scheduled as later events. */
#include "sim.h"

#include <stdlib.h>

#define ELECTION_MS 500
#define HEARTBEAT_MS 100

/* Returns the next number of the simulation's splitmix64 sequence. */
static uint64_t next(struct sim *s) {
    uint64_t z = s->random += 0x9e3779b97f4a7c15;
    z = (z ^ z >> 30) * 0xbf58476d1ce4e5b9;
    z = (z ^ z >> 27) * 0x94d049bb133111eb;
    return z ^ z >> 31;
}

uint64_t sim_below(struct sim *s, uint64_t n) { return next(s) % n; }

static bool chance(struct sim *s, unsigned per_mille) { return sim_below(s, 1000) < per_mille; }

/* Returns a random delay near `usual`. While failures are enabled, 2% of delays are up to 60 times longer. */
static int64_t delay_us(struct sim *s, int64_t usual) {
    int64_t us = usual / 2 + (int64_t)sim_below(s, (uint64_t)usual);
    return s->calm || !chance(s, 20) ? us : us * (1 + (int64_t)sim_below(s, 60));
}

int64_t sim_clock_ms(const struct sim *s, const struct sim_node *n) {
    return (n->clock_offset_us + s->now_us * n->clock_per_mille / 1000) / 1000;
}

/* ---- events ---- */

static bool is_earlier(const struct sim_event *a, const struct sim_event *b) {
    return a->at_us != b->at_us ? a->at_us < b->at_us : a->number < b->number;
}

static void post(struct sim *s, int64_t delay, struct sim_event e) {
    e.at_us = s->now_us + delay;
    e.number = ++s->event_number;
    KL_GROW(s->events, s->events_cap, s->n_events + 1);
    size_t i = s->n_events++;
    for (; i > 0 && is_earlier(&e, &s->events[(i - 1) / 2]); i = (i - 1) / 2) {
        s->events[i] = s->events[(i - 1) / 2];
    }
    s->events[i] = e;
}

static struct sim_event pop_event(struct sim *s) {
    struct sim_event first = s->events[0], last = s->events[--s->n_events];
    size_t i = 0, child;
    while ((child = 2 * i + 1) < s->n_events) {
        child += child + 1 < s->n_events && is_earlier(&s->events[child + 1], &s->events[child]);
        if (!is_earlier(&s->events[child], &last)) {
            break;
        }
        s->events[i] = s->events[child];
        i = child;
    }
    s->events[i] = last;
    return first;
}

/* ---- links ---- */

static struct sim_node_ctx node_contexts[SIM_MAX_NODES];

static struct kl__message *copy_message(const struct kl__message *m, uint64_t from) {
    struct kl__message *copy = kl_xmalloc(sizeof(*copy));
    unsigned n = m->raft.type == RAFT_APPEND_ENTRIES ? m->raft.append_entries.n_entries : 0;
    struct kl__entry **entries = kl_xcalloc(n + 1, sizeof(*entries));
    for (unsigned i = 0; i < n; i++) {
        entries[i] = kl__entry_ref(m->entries[i]);
    }
    *copy = *m;
    copy->entries = entries;
    copy->raft.server_id = from;
    copy->raft.server_address = NULL;
    return copy;
}

static void free_message(struct kl__message *m) {
    for (struct kl__entry *const *e = m ? m->entries : NULL; e && *e; e++) {
        kl__entry_unref(*e);
    }
    free(m ? (void *)m->entries : NULL);
    free(m);
}

/* Sends a Raft message over a simulated link, which may delay, lose or duplicate it. */
static void send(void *ctx, const struct kl__message *m) {
    const struct sim_node_ctx *p = ctx;
    struct sim *s = p->sim;
    unsigned to = (unsigned)(m->raft.server_id - SIM_FIRST_ID);
    KL_ASSERT(to < s->n_nodes && to != p->node);
    for (unsigned copy_no = 0; copy_no < 1u + chance(s, s->duplicated); copy_no++) {
        if (s->cut[p->node][to] || chance(s, s->lost)) {
            continue;
        }
        struct kl__message *copy = copy_message(m, SIM_FIRST_ID + p->node);
        /* Clear the version of any message; the field is at the same offset in all message types. */
        if (kl_fault("sim.version")) {
            copy->raft.request_vote.version = 0;
        }
        int64_t late_us = copy_no ? (int64_t)sim_below(s, 3000000) : 0;
        post(
            s, delay_us(s, s->link_us) + late_us, (struct sim_event){.kind = SIM_MESSAGE, .node = to, .message = copy});
    }
}

void sim_send_event(struct sim *s, unsigned from, uint64_t to, struct sim_event e) {
    e.from = from;
    e.node = (unsigned)(to - SIM_FIRST_ID);
    if (!s->cut[from][e.node] && !chance(s, s->lost)) {
        post(s, delay_us(s, s->link_us), e);
    }
}

/* ---- disks ---- */

static void put_record(struct sim_disk *d, struct sim_record r) {
    KL_GROW(d->records, d->cap, d->n + 1);
    d->records[d->n++] = r;
    if (r.cut) {
        d->last = r.cut - 1;
    } else if (r.entry) {
        KL_ASSERT(r.entry->shown.at.index == d->last + 1);
        KL_GROW(d->log, d->log_cap, d->last + 2);
        d->log[++d->last] = r.entry;
    }
}

static void sync_disk(struct sim *s, unsigned node) {
    struct sim_disk *d = &s->nodes[node].disk;
    if (!d->syncing && d->synced < d->n) {
        d->syncing = true;
        int64_t us =
            d->slow_us ? d->slow_us - (int64_t)sim_below(s, (uint64_t)d->slow_us / 10 + 1) : delay_us(s, s->disk_us);
        post(s, us, (struct sim_event){.kind = SIM_SYNCED, .node = node, .life = s->nodes[node].life, .records = d->n});
    }
}

static void append(void *ctx, uint64_t number, struct kl__entry *const *entries, unsigned n) {
    const struct sim_node_ctx *p = ctx;
    struct sim_disk *d = &p->sim->nodes[p->node].disk;
    if (entries[0]->shown.at.index <= d->last) {
        put_record(d, (struct sim_record){.cut = entries[0]->shown.at.index});
    }
    for (unsigned i = 0; i < n; i++) {
        put_record(d, (struct sim_record){.entry = kl__entry_ref(entries[i]),
                          .commit = p->sim->nodes[p->node].commit,
                          .append = i + 1 == n ? number : 0});
    }
    sync_disk(p->sim, p->node);
}

static bool vote(void *ctx, uint64_t term, uint64_t member) {
    const struct sim_node_ctx *p = ctx;
    struct sim_disk *d = &p->sim->nodes[p->node].disk;
    put_record(d, (struct sim_record){.term = term, .vote = member});
    d->vote_end = d->n;
    if (kl_fault("sim.vote_synced")) {
        return true;
    }
    if (d->slow_us) {
        sync_disk(p->sim, p->node);
        return false;
    }
    d->synced = d->n;
    return true;
}

static unsigned read_log(void *ctx, uint64_t index, struct kl__entry **ret, unsigned n) {
    const struct sim_node_ctx *p = ctx;
    const struct sim_disk *d = &p->sim->nodes[p->node].disk;
    KL_ASSERT(index >= d->first && index + n - 1 <= d->last);
    for (unsigned i = 0; i < n; i++) {
        ret[i] = kl__entry_ref(d->log[index + i]);
    }
    return n;
}

static void needs_snapshot(void *ctx, uint64_t leader) {
    const struct sim_node_ctx *p = ctx;
    struct sim *s = p->sim;
    struct sim_node *n = &s->nodes[p->node];
    if (!n->fetches) {
        n->fetches = true;
        post(s, 10000 + (int64_t)sim_below(s, 500000),
            (struct sim_event){
                .kind = SIM_CHECKPOINT, .node = p->node, .life = n->life, .from = (unsigned)(leader - SIM_FIRST_ID)});
    }
}

/* Handles a report that a member has lost log entries. The simulated disks never lose synced entries, so any such
 * report is a violation. */
static void stale(void *ctx, uint64_t member) {
    const struct sim_node_ctx *p = ctx;
    sim_report_violation(p->sim, "stale", "member %u reports that member %u has lost entries", p->node,
        (unsigned)(member - SIM_FIRST_ID));
}

static const struct kl__core_ops ops = {send, vote, append, read_log, needs_snapshot, stale};

/* ---- members ---- */

/* Returns the longest sync time of the running nodes. Real nodes learn these times from status reports. */
static int64_t longest_sync_ms(const struct sim *s) {
    int64_t us = s->disk_us;
    for (unsigned i = 0; i < s->n_nodes; i++) {
        us = KL_MAX(us, s->nodes[i].core ? s->nodes[i].disk.slow_us : 0);
    }
    return us / 1000;
}

/* Applies and checks newly committed entries, advances reads, and schedules the node's timer. Must run after each call
 * into the node's Raft core. */
static void after_event(struct sim *s, unsigned node) {
    struct sim_node *n = &s->nodes[node];
    struct kl__entry *e;
    struct kl__core_state state;
    kl__core_state(n->core, &state);
    n->commit = state.commit_index;
    while ((e = kl__core_committed(n->core))) {
        sim_check_commit(s, node, e);
        kl__entry_unref(e);
    }
    sim_check_leader(s, node);
    sim_readers_advance(s, node);
    kl__core_set_sync_ms(n->core, longest_sync_ms(s));
    int64_t deadline_us = (kl__core_deadline_ms(n->core) * 1000 - n->clock_offset_us) * 1000 / n->clock_per_mille + 1;
    deadline_us = KL_MAX(deadline_us, s->now_us + 500);
    if (n->timer_us <= s->now_us || deadline_us < n->timer_us) {
        n->timer_us = deadline_us;
        post(s, deadline_us - s->now_us, (struct sim_event){.kind = SIM_TIMER, .node = node, .life = n->life});
    }
}

/* Returns true if the node can reach a running node that has been through a later disaster recovery. Real members
 * detect this in their handshake and then stop participating. */
static bool is_outdated(const struct sim *s, unsigned node) {
    bool is = false;
    for (unsigned i = 0; i < s->n_nodes; i++) {
        is |= s->nodes[i].core && !s->cut[i][node] && s->nodes[i].incarnation > s->nodes[node].incarnation;
    }
    return is && !kl_fault("sim.incarnation");
}

void sim_start(struct sim *s, unsigned node) {
    struct sim_node *n = &s->nodes[node];
    if (is_outdated(s, node)) {
        return;
    }
    sim_readers_start(&node_contexts[node]);
    struct kl__core_options o = {.id = SIM_FIRST_ID + node,
        .heartbeat_ms = HEARTBEAT_MS,
        .election_ms = ELECTION_MS,
        .seed = (uint32_t)next(s),
        .ops = &ops,
        .ctx = &node_contexts[node],
        .base = n->disk.base.at,
        .members = kl_buf_view(&n->disk.base.members),
        .members_index = n->disk.base.members_index,
        .applied = n->applied};
    struct kl_err err = {0};
    for (size_t i = 0; i < n->disk.n; i++) {
        if (n->disk.records[i].term) {
            o.term = n->disk.records[i].term;
            o.vote = n->disk.records[i].vote;
        }
    }
    n->core = kl__core_new(&o);
    kl__core_set_full(n->core, n->is_full);
    n->commit = 0;
    for (size_t i = 0; i < n->disk.n; i++) {
        const struct sim_record *r = &n->disk.records[i];
        n->commit = KL_MAX(n->commit, r->commit);
        if (r->cut) {
            kl__core_recovered_truncate(n->core, r->cut);
        } else if (r->entry && r->entry->shown.at.index >= n->disk.first) {
            kl__core_recovered(n->core, r->entry->type, r->entry->shown.at, r->entry->bytes);
        }
    }
    kl__core_recovered_commit(n->core, n->commit);
    if (kl__core_start(n->core, sim_clock_ms(s, n), &err) != KL_OK) {
        sim_report_violation(s, "start", "member %u: %s", node, err.msg);
        return;
    }
    after_event(s, node);
}

/* The disk retains a random prefix of the records that were not yet synced. */
void sim_crash(struct sim *s, unsigned node) {
    struct sim_node *n = &s->nodes[node];
    struct sim_disk *d = &n->disk;
    size_t left = d->synced + sim_below(s, d->n - d->synced + 1), had = d->n;
    kl__reads_fail_all(&n->reads);
    kl__core_free(n->core);
    n->core = NULL;
    n->seq = 0;
    n->life++;
    n->durable += sim_below(s, n->applied - n->durable + 1);
    n->applied = n->durable;
    n->waits_for = 0;
    n->read.term = 0;
    n->timer_us = 0;
    n->fetches = false;
    d->syncing = false;
    d->n = 0;
    d->last = d->before;
    for (size_t i = 0; i < had; i++) {
        if (i < left) {
            d->records[i].append = 0; /* the restarted Raft core numbers its log appends from the beginning */
            put_record(d, d->records[i]);
        } else {
            kl__entry_unref(d->records[i].entry);
        }
    }
    d->synced = left;
}

void sim_recover(struct sim *s, unsigned node) {
    struct sim_node *n = &s->nodes[node];
    struct sim_disk *d = &n->disk;
    struct kl__core_state state;
    struct kl_buf alone = {0};
    kl__core_state(n->core, &state);
    sim_crash(s, node);
    while (s->n_committed > d->last || s->committed[s->n_committed - 1].term != d->log[s->n_committed]->shown.at.term) {
        s->n_committed--;
    }
    s->acknowledged = s->cursor = 0;
    memset(s->leaders, 0, s->leaders_cap * sizeof(*s->leaders));
    kl__members_encode(&(struct kl__member){.id = SIM_FIRST_ID + node, .is_voter = true}, 1, &alone);
    put_record(d, (struct sim_record){.term = state.term + 1, .vote = SIM_FIRST_ID + node});
    put_record(d, (struct sim_record){.entry = kl__entry_new(KL__ENTRY_MEMBERS,
                                          (struct kl_position){d->last + 1, state.term + 1}, &alone)});
    d->synced = d->n;
    n->incarnation++;
    sim_start(s, node);
}

static void synced(struct sim *s, const struct sim_event *e) {
    struct sim_disk *d = &s->nodes[e->node].disk;
    uint64_t number = 0;
    d->syncing = false;
    d->synced = KL_MAX(d->synced, e->records);
    for (size_t i = d->synced; i-- > 0 && number == 0;) {
        number = d->records[i].append;
    }
    if (d->synced >= d->vote_end) {
        kl__core_vote_persisted(s->nodes[e->node].core, sim_clock_ms(s, &s->nodes[e->node]));
    }
    kl__core_persisted(s->nodes[e->node].core, sim_clock_ms(s, &s->nodes[e->node]), number);
    sync_disk(s, e->node);
}

/* ---- checkpoints ---- */

void sim_compact(struct sim *s, unsigned node) {
    struct sim_node *n = &s->nodes[node];
    struct sim_disk *d = &n->disk;
    struct kl__raft_log_base base;
    if (!kl__core_base(n->core, n->applied, &base)) {
        return;
    }
    uint64_t first = KL_MAX(d->first, base.at.index + 1 - sim_below(s, KL_MIN(base.at.index, 30)));
    if (kl__core_compact(n->core, sim_clock_ms(s, n), &base, first)) {
        kl_buf_deinit(&d->base.members);
        d->base = base;
        d->first = first;
        n->durable = base.at.index;
    } else {
        kl_buf_deinit(&base.members);
    }
}

/* Installs a checkpoint of another member's store and restarts the node. If the node's log contains the checkpoint's
 * last entry, or has already compacted it, the log is retained because a quorum may depend on the entries that
 * follow. */
static void install(struct sim *s, const struct sim_event *e) {
    struct sim_node *n = &s->nodes[e->node], *from = &s->nodes[e->from];
    struct kl__raft_log_base base;
    struct sim_disk *d = &n->disk;
    n->fetches = false;
    if (s->cut[e->from][e->node] || !from->core || !kl__core_base(from->core, from->applied, &base)) {
        return;
    }
    sim_crash(s, e->node);
    uint64_t at = base.at.index;
    if (at < d->first || (at <= d->last && d->log[at]->shown.at.term == base.at.term)) {
        kl_buf_deinit(&base.members);
    } else {
        struct sim_record vote = {0};
        while (d->n) {
            struct sim_record *r = &d->records[--d->n];
            vote = r->term && !vote.term ? *r : vote;
            kl__entry_unref(r->entry);
        }
        kl_buf_deinit(&d->base.members);
        d->base = base;
        d->before = d->last = n->applied = n->durable = at;
        d->first = at + 1;
        put_record(d, vote);
        d->synced = d->n;
    }
    sim_start(s, e->node);
}

/* ---- clients ---- */

void sim_submit(struct sim *s, unsigned node) {
    struct sim_node *n = &s->nodes[node];
    struct kl_buf bytes = {0};
    n->seq = KL_MAX(sim_clock_ms(s, n), KL_MAX(n->seq, sim_applied_seq(s, n)) + 1);
    kl_buf_le64(&bytes, ++s->values);
    kl_buf_le64(&bytes, (uint64_t)n->seq);
    struct kl__entry *e = kl__entry_new(KL__ENTRY_COMMAND, (struct kl_position){0}, &bytes);
    if (kl__core_submit(n->core, sim_clock_ms(s, n), e)) {
        n->waits_for = e->shown.at.index;
    }
    kl__entry_unref(e);
}

unsigned sim_leader(struct sim *s) {
    unsigned node = (unsigned)sim_below(s, s->n_nodes);
    for (unsigned i = 0; i < s->n_nodes; i++) {
        node = s->nodes[i].core && kl__core_leader_term(s->nodes[i].core) ? i : node;
    }
    return node;
}

void sim_set_role(struct sim *s, unsigned leader, unsigned node, enum kl__role role) {
    struct sim_node *n = &s->nodes[leader];
    /* the Raft core may reject the role change */
    (void)kl__core_set_role(n->core, sim_clock_ms(s, n), SIM_FIRST_ID + node, role, NULL);
    after_event(s, leader);
}

static void change_random_member(struct sim *s, unsigned leader) {
    struct sim_node *n = &s->nodes[leader];
    struct kl__member members[KL__MAX_MEMBERS];
    unsigned voters = 0, target = (unsigned)sim_below(s, s->n_nodes);
    bool votes = false;
    for (size_t i = kl__core_members(n->core, members); i > 0; i--) {
        voters += members[i - 1].is_voter;
        votes |= members[i - 1].is_voter && members[i - 1].id == SIM_FIRST_ID + target;
    }
    if (!votes || voters > 1) {
        sim_set_role(s, leader, target, (enum kl__role)sim_below(s, 3));
    }
}

/* Performs one client step on a random node: starts a read and, if the node is the leader, submits entries. Also
 * schedules the next step. */
static void run_client(struct sim *s) {
    unsigned node = (unsigned)sim_below(s, s->n_nodes);
    struct sim_node *n = &s->nodes[node];
    struct kl__core_state state;
    post(s, 200 + (int64_t)sim_below(s, 8000), (struct sim_event){.kind = SIM_CLIENT});
    if (n->core && s->readers) {
        sim_read(&node_contexts[node]);
        after_event(s, node);
    }
    if (s->idle || !n->core || !kl__core_leader_term(n->core)) {
        return;
    }
    if (n->read.term != kl__core_leader_term(n->core)) {
        kl__core_state(n->core, &state);
        n->read = (struct sim_read){state.term, kl__core_last_stamp(n->core), state.commit_index, s->acknowledged};
        if (s->instant_heartbeats) {
            kl__core_send_heartbeats(n->core, sim_clock_ms(s, n));
        }
    }
    for (uint64_t more = s->writers_wait ? n->applied >= n->waits_for : sim_below(s, 30); more > 0; more--) {
        sim_submit(s, node);
    }
    after_event(s, node);
    if (s->calm && s->changes_members && !s->members_changed) {
        change_random_member(s, node);
    }
}

/* ---- random failures ---- */

static void cut_off(struct sim *s, unsigned node) {
    bool in = chance(s, 700), out = !in || chance(s, 700);
    for (unsigned i = 0; i < s->n_nodes; i++) {
        s->cut[i][node] = in && i != node;
        s->cut[node][i] = out && i != node;
    }
}

static void cut_link(struct sim *s, unsigned node) { s->cut[node][sim_below(s, s->n_nodes)] = true; }

static void restore_links(struct sim *s, unsigned node) { memset(s->cut, 0, sizeof(s->cut)); }

static void turn_on_or_off(struct sim *s, unsigned node) {
    if (s->nodes[node].core) {
        sim_crash(s, node);
    } else {
        sim_start(s, node);
    }
}

static void restart(struct sim *s, unsigned node) {
    turn_on_or_off(s, node);
    turn_on_or_off(s, node);
}

static void fail_power(struct sim *s, unsigned node) {
    for (unsigned i = 0; i < s->n_nodes; i++) {
        if (s->nodes[i].core && chance(s, 700)) {
            sim_crash(s, i);
        }
    }
}

void sim_transfer_leadership(struct sim *s, unsigned node) {
    struct sim_node *n = &s->nodes[node];
    if (n->core) {
        kl__core_transfer_leadership(n->core, sim_clock_ms(s, n), 0);
        after_event(s, node);
    }
}

static void fill_disk(struct sim *s, unsigned node) {
    struct sim_node *n = &s->nodes[node];
    n->is_full = !n->is_full;
    if (n->core) {
        kl__core_set_full(n->core, n->is_full);
    }
}

static void compact_log(struct sim *s, unsigned node) {
    if (s->nodes[node].core) {
        sim_compact(s, node);
    }
}

static void change_membership(struct sim *s, unsigned node) {
    if (s->changes_members && s->nodes[node].core) {
        change_random_member(s, node);
    }
}

/* The failures that can be injected. Each run enables only a random subset, because rare bugs need one kind of failure
 * to repeat without others in between. */
static void (*const failures[])(struct sim *s, unsigned node) = {restore_links, restore_links, turn_on_or_off,
    turn_on_or_off, cut_off, cut_link, restart, fail_power, sim_transfer_leadership, fill_disk, compact_log,
    change_membership, change_membership};
/* mask of the first four `failures`, which are always enabled so that nodes and links recover soon enough */
#define ALWAYS 0xf

static void inject_failure(struct sim *s) {
    unsigned kind = (unsigned)sim_below(s, KL_LEN(failures));
    unsigned node = chance(s, 500) ? sim_leader(s) : (unsigned)sim_below(s, s->n_nodes);
    if (!s->calm) {
        post(s, 1000 + (int64_t)sim_below(s, chance(s, 500) ? 30000 : 900000), (struct sim_event){.kind = SIM_FAILURE});
    }
    if (!s->calm && (s->failure_kinds | ALWAYS) >> kind & 1) {
        failures[kind](s, node);
    }
}

void sim_heal(struct sim *s) {
    s->calm = true;
    s->values_before = s->values;
    s->lost = s->duplicated = 0;
    restore_links(s, 0);
    for (unsigned i = 0; i < s->n_nodes; i++) {
        struct sim_node *n = &s->nodes[i];
        n->is_full = false;
        if (n->core) {
            kl__core_set_full(n->core, false);
        }
        if (n->gone == (n->core != NULL)) {
            turn_on_or_off(s, i);
        }
    }
}

/* ---- runs ---- */

/* Delivers one event, unless it is obsolete because its node crashed or its timer was rescheduled. */
static void process_event(struct sim *s, const struct sim_event *e) {
    struct sim_node *n = &s->nodes[e->node];
    struct kl_err err = {0};
    switch (e->kind) {
    case SIM_CLIENT:
        run_client(s);
        return;
    case SIM_FAILURE:
        inject_failure(s);
        return;
    case SIM_CHECKPOINT:
        if (e->life == n->life) {
            install(s, e);
        }
        return;
    case SIM_MESSAGE: /* messages are delivered even if the node restarted after they were sent */
        if (!n->core) {
            return;
        }
        if (kl__core_receive(n->core, sim_clock_ms(s, n), e->message, &err) != KL_OK) {
            sim_report_violation(s, "message", "member %u: %s", e->node, err.msg);
            return;
        }
        break;
    case SIM_READ_INDEX:
    case SIM_READ_INDEX_RESULT:
        if (!n->core) {
            return;
        }
        if (e->kind == SIM_READ_INDEX) {
            kl__reads_on_request(&n->reads, SIM_FIRST_ID + e->from, e->ticket, sim_clock_ms(s, n));
        } else {
            kl__reads_on_response(&n->reads, e->ticket, e->index);
        }
        break;
    case SIM_TIMER:
        if (e->life != n->life || e->at_us != n->timer_us) {
            return;
        }
        if (sim_clock_ms(s, n) >= kl__core_deadline_ms(n->core)) {
            kl__core_timeout(n->core, sim_clock_ms(s, n));
        }
        break;
    case SIM_SYNCED:
        if (e->life != n->life) {
            return;
        }
        synced(s, e);
        break;
    }
    after_event(s, e->node);
}

void sim_run(struct sim *s, int64_t us, bool (*is_done)(struct sim *s)) {
    int64_t end_us = s->now_us + us;
    while (!s->violation && s->events[0].at_us <= end_us && !(is_done && is_done(s))) {
        struct sim_event e = pop_event(s);
        s->now_us = e.at_us;
        process_event(s, &e);
        sim_check_reads(s);
        free_message(e.message);
    }
}

/* Chooses the cluster size, enabled failures, latencies and client behavior of a random run. */
static void randomize_config(struct sim *s) {
    s->founders = chance(s, 700) ? 3 : 1 + (unsigned)sim_below(s, 5);
    s->changes_members = chance(s, 400);
    s->failure_kinds = (unsigned)next(s);
    s->n_nodes =
        s->changes_members ? s->founders + 1 + (unsigned)sim_below(s, SIM_MAX_NODES - s->founders) : s->founders;
    for (uint64_t gone = s->changes_members ? 0 : sim_below(s, (s->founders + 1) / 2); gone > 0; gone--) {
        s->nodes[gone - 1].gone = true;
    }
    s->lost = chance(s, 500) ? 0 : (unsigned)sim_below(s, 200);
    s->duplicated = chance(s, 300) ? 0 : (unsigned)sim_below(s, 300);
    s->link_us = 100 + (int64_t)sim_below(s, chance(s, 700) ? 1000 : 20000);
    s->disk_us = 100 + (int64_t)sim_below(s, chance(s, 700) ? 1000 : 20000);
    s->writers_wait = chance(s, 800);
    s->instant_heartbeats = chance(s, 500);
    s->readers = chance(s, 500);
    s->has_slow_disks = chance(s, 250);
    for (unsigned i = 0; s->has_slow_disks && i < s->n_nodes; i++) {
        s->nodes[i].disk.slow_us = 1 + (int64_t)sim_below(s, chance(s, 600) ? SIM_SLOWEST_SYNC_US : 50000);
    }
}

void sim_begin(struct sim *s, uint64_t seed, unsigned founders, unsigned nodes) {
    struct kl__member members[SIM_MAX_NODES];
    struct kl_buf bytes = {0};
    *s = (struct sim){.seed = seed,
        .random = seed,
        .founders = founders,
        .n_nodes = nodes,
        .calm = founders > 0,
        .writers_wait = true,
        .link_us = 1000,
        .disk_us = 500};
    if (!s->calm) {
        randomize_config(s);
    }
    for (unsigned i = 0; i < s->founders; i++) {
        members[i] = (struct kl__member){.id = SIM_FIRST_ID + i, .is_voter = true};
    }
    kl__members_encode(members, s->founders, &bytes);
    struct kl__entry *first = kl__entry_new(KL__ENTRY_MEMBERS, (struct kl_position){1, 1}, &bytes);
    for (unsigned i = 0; i < s->n_nodes; i++) {
        struct sim_node *n = &s->nodes[i];
        node_contexts[i] = (struct sim_node_ctx){s, i};
        n->clock_offset_us = 1000000 + (int64_t)sim_below(s, 1000000000);
        n->clock_per_mille = 981 + (int64_t)sim_below(s, 39);
        n->disk.first = 1;
        if (i < s->founders) {
            put_record(&n->disk, (struct sim_record){.term = 1});
            put_record(&n->disk, (struct sim_record){.entry = kl__entry_ref(first)});
            n->disk.synced = n->disk.n;
        }
        sim_start(s, i);
    }
    kl__entry_unref(first);
    post(s, 0, (struct sim_event){.kind = SIM_CLIENT});
    post(s, 1000000, (struct sim_event){.kind = SIM_FAILURE});
}

void sim_end(struct sim *s) {
    while (s->n_events) {
        free_message(s->events[--s->n_events].message);
    }
    for (unsigned i = 0; i < s->n_nodes; i++) {
        struct sim_node *n = &s->nodes[i];
        kl__reads_fail_all(&n->reads);
        kl__core_free(n->core);
        while (n->disk.n) {
            kl__entry_unref(n->disk.records[--n->disk.n].entry);
        }
        free(n->disk.records);
        free(n->disk.log);
        kl_buf_deinit(&n->disk.base.members);
    }
    free(s->events);
    free(s->committed);
    free(s->leaders);
}

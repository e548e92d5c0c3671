/* The thread that drives a member: between the core, the log, the connections and the writer.
 *
 *     writer   kl_cluster_commit  --propose-->            <--committed, role--
 *     cluster  core.c: every message, sync and timeout goes in; settle() sees what came of it
 *     log      raft_log.c         --synced-->             <--append, vote--
 *
 * The writer waits for one entry at a time. It gets its verdict directly, all other entries by `committed`. At most 64
 * MB of those are given to it before it has applied them. When the verdict takes longer than commit_timeout_ms the
 * engine loses the lead, until it is known what became of the entry.
 *
 * found.c has how a member gets its core. */
#include "cluster/fill.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/resource.h>

#define TICK_MS 50
#define GIVE_AT_ONCE 64
#define UNAPPLIED_MAX (64u << 20)

/* ---- how it ends ---- */

static void decide(struct kl_cluster *c, enum kl_rc verdict) {
    if (c->proposed) {
        kl_histogram_ns(&c->commit_ns, kl_clock_mono_ns() - c->proposed_ns);
        kl_count(&c->unknown_commits, verdict == KL_E_COMMIT_UNKNOWN);
        c->proposed = NULL;
        c->verdict = verdict;
        sem_post(&c->decided);
    }
}

/* The engine hears that it follows before the writer has its answer: no command comes between. */
static void end_lead(struct kl_cluster *c) {
    atomic_store(&c->lease_ms, 0);
    if (c->told_term) {
        c->ops->role(c->ctx, false, c->told_term);
        c->told_term = 0;
    }
    decide(c, KL_E_COMMIT_UNKNOWN);
}

/* The others go on without it: what it might still say could be wrong. */
void kl__node_drop_out(struct kl_cluster *c, const struct kl_err *err) {
    if (!c->out) {
        c->out = true;
        kl_log_error("cluster", "this member takes no part any more: %s", err->msg);
        end_lead(c);
        c->ops->failed(c->ctx, err);
    }
}

static void drop_out_by_log(struct kl_cluster *c) {
    pthread_mutex_lock(&c->lock);
    struct kl_err err = c->log_error;
    pthread_mutex_unlock(&c->lock);
    kl__node_drop_out(c, &err);
}

/* ---- what the core wants ---- */

static struct kl__told *find_told(struct kl_cluster *c, uint64_t member) {
    size_t i = 0;
    while (i < c->n_told && c->told[i].member != member) {
        i++;
    }
    if (i == c->n_told) {
        i = c->n_told < KL_LEN(c->told) ? c->n_told++ : 0; /* 0: of members, most have gone */
        c->told[i] = (struct kl__told){member, 0};
    }
    return &c->told[i];
}

static void core_send(void *ctx, const struct kl__message *m) {
    struct kl_cluster *c = ctx;
    const struct raft_append_entries *a = &m->raft.append_entries;
    if (c->out || c->vote_waits) {
        return;
    }
    if (m->raft.type == RAFT_APPEND_ENTRIES) {
        struct kl__told *told = find_told(c, m->raft.server_id);
        told->commit = KL_MAX(told->commit, KL_MIN(a->leader_commit, a->prev_log_index + a->n_entries));
    }
    kl__links_send(c->links, m);
}

static void core_vote(void *ctx, uint64_t term, uint64_t vote) {
    struct kl_cluster *c = ctx;
    c->vote_waits = !c->out && !kl__raft_log_vote(c->log, term, vote);
    if (c->vote_waits && atomic_load(&c->log_failed)) {
        drop_out_by_log(c); /* so that no message leaves */
    }
}

static void core_append(void *ctx, uint64_t number, struct kl__entry *const *entries, unsigned n) {
    struct kl_cluster *c = ctx;
    kl__fill_end(c->fill);
    kl__raft_log_append(c->log, number, entries, n, c->commit_index);
}

static unsigned core_read(void *ctx, uint64_t index, struct kl__entry **ret_entries, unsigned n) {
    struct kl_cluster *c = ctx;
    unsigned got = kl__raft_log_read(c->log, index, ret_entries, n);
    if (n > 0 && got == 0 && !c->is_unreadable) {
        kl_log_error("cluster", "the log cannot be read at entry %" PRIu64 ": members that lack it wait", index);
    }
    c->is_unreadable = n > 0 && got == 0;
    return got;
}

static void core_behind(void *ctx, uint64_t leader) {
    struct kl_cluster *c = ctx;
    kl__fill_begin(c->fill, leader & KL__NODE_MAX);
}

static const struct kl__core_ops core_ops = {core_send, core_vote, core_append, core_read, core_behind};

/* ---- what came of an event ---- */

/* The writer's own entry is its own to apply. */
static bool is_proposed(struct kl_cluster *c, const struct kl__entry *e) {
    return c->proposed && c->proposed->shown.at.index == e->shown.at.index &&
           c->proposed->shown.at.term == e->shown.at.term;
}

static void give_committed(struct kl_cluster *c, uint64_t applied) {
    struct kl_log_entry *batch[GIVE_AT_ONCE];
    size_t n = 0;
    struct kl__entry *e = NULL;
    if (applied >= c->given) {
        c->unapplied_bytes = 0;
    }
    while (c->unapplied_bytes < UNAPPLIED_MAX && (e = kl__core_committed(c->core))) {
        c->given = e->shown.at.index;
        if (is_proposed(c, e)) {
            decide(c, KL_OK);
            kl__entry_unref(e);
            continue;
        }
        c->unapplied_bytes += e->shown.bytes.len;
        batch[n++] = &e->shown;
        if (n == GIVE_AT_ONCE) {
            c->ops->committed(c->ctx, batch, n);
            n = 0;
        }
    }
    if (n > 0) {
        c->ops->committed(c->ctx, batch, n);
    }
}

/* Large entries may take longer, by a second for each MB. */
static bool is_overdue(struct kl_cluster *c) {
    return c->proposed && (kl_clock_mono_ns() - c->proposed_ns) / 1000000 >
                              c->commit_timeout_ms + (int64_t)(c->proposed->bytes.len >> 10);
}

static void tell_role(struct kl_cluster *c) {
    uint64_t term = kl__core_leads(c->core);
    if (term == c->told_term && is_overdue(c)) {
        c->unknown = c->proposed->shown.at;
    }
    if (c->unknown.term != term || c->given >= c->unknown.index) {
        c->unknown = (struct kl_position){0};
    }
    term = c->unknown.index ? 0 : term;
    if (c->told_term != term) {
        end_lead(c);
    }
    if (term && !c->told_term && kl__node_may_begin_lead(c, kl__now_ms())) {
        c->told_term = term;
        c->lead_from = c->given;
        c->ops->role(c->ctx, true, term);
    }
}

/* True: again in a millisecond. */
static bool advance_reads(struct kl_cluster *c, const struct kl__core_state *s, uint64_t applied, int64_t now_ms) {
    struct kl__reads_view v = {.now_ms = now_ms, .applied = applied, .commit_index = s->commit_index};
    if (c->state.leader && kl_cluster_is_filling(&c->state)) {
        kl__reads_end(&c->reads);
    }
    if (c->core) {
        v.leads = kl__core_leads(c->core) != 0;
        v.leader = s->leader == c->identity.id ? 0 : s->leader;
        v.lease_ms = c->no_lease ? 0 : kl__core_lease_ms(c->core);
        v.heard_ms = kl__core_heard_ms(c->core);
        v.is_full = c->room == KL_ROOM_NONE && !v.leads;
    }
    return kl__reads_wait(&c->reads) && kl__reads_advance(&c->reads, &v);
}

/* Whether a member has entries of which it was not told that they are committed: one that is slow to confirm them gets
 * there after the others. From now on it counts as told. */
static bool take_untold(struct kl_cluster *c, uint64_t commit_index) {
    struct kl__member members[KL__MAX_MEMBERS];
    bool any = false;
    for (size_t i = kl__core_members(c->core, members); i-- > 0;) {
        uint64_t id = members[i].id, known = KL_MIN(kl__core_match(c->core, id), commit_index);
        struct kl__told *told = id != c->identity.id ? find_told(c, id) : NULL;
        if (told && told->commit < known) {
            told->commit = known;
            any = true;
        }
    }
    return any;
}

/* Followers hear what is committed with the next entries. When none come they are told, so that they do not lag by a
 * heartbeat. True: in a millisecond. */
static bool spread_commit(struct kl_cluster *c, uint64_t commit_index, int64_t now_ms) {
    if (commit_index != c->commit_index) {
        c->commit_index = commit_index;
        c->commit_ms = now_ms;
    }
    if (!c->told_term || now_ms <= c->commit_ms) {
        return c->told_term != 0;
    }
    if (take_untold(c, commit_index)) {
        kl__core_ask_all(c->core, now_ms);
    }
    return false;
}

static void arm_timer(struct kl_cluster *c, int64_t due_ms, int64_t now_ms) {
    if (due_ms < c->timer_ms) {
        kl_loop_take_back(c->loop, &c->timer);
        c->timer_ms = due_ms;
        kl_loop_post_later(c->loop, &c->timer, KL_MAX(due_ms - now_ms, 1));
    }
}

static void post_news(struct kl_cluster *c) {
    if (!atomic_exchange(&c->news_posted, true)) {
        kl_loop_post(c->loop, &c->news);
    }
}

/* After each event. */
void kl__node_settle(struct kl_cluster *c) {
    int64_t now_ms = kl__now_ms();
    uint64_t applied = atomic_load(&c->applied);
    if (c->out) {
        kl__reads_end(&c->reads);
        return;
    }
    struct kl__core_state s = {0};
    if (!c->core) {
        advance_reads(c, &s, applied, now_ms);
        return;
    }
    give_committed(c, applied);
    tell_role(c);
    kl__core_state(c->core, &s);
    bool soon = advance_reads(c, &s, applied, now_ms);
    soon = spread_commit(c, s.commit_index, now_ms) || soon;
    bool serves = c->told_term && applied >= c->lead_from;
    bool wants = kl__reads_wait(&c->reads) || c->unapplied_bytes >= UNAPPLIED_MAX || (c->told_term && !serves);
    atomic_store(&c->lease_ms, serves && !c->no_lease ? kl__core_lease_ms(c->core) : 0);
    atomic_store(&c->wants_applied, wants);
    if (wants && atomic_load(&c->applied) != applied) { /* it moved before the writer could see that it matters */
        post_news(c);
    }
    arm_timer(c, soon ? now_ms + 1 : kl__core_deadline_ms(c->core), now_ms);
}

static void on_timer(struct kl_task *t) {
    struct kl_cluster *c = KL_CONTAINER_OF(t, struct kl_cluster, timer.task);
    int64_t now_ms = kl__now_ms();
    c->timer_ms = INT64_MAX;
    if (c->core && !c->out && now_ms >= kl__core_deadline_ms(c->core)) {
        kl__core_timeout(c->core, now_ms);
    }
    kl__node_settle(c);
}

/* ---- news of other threads ---- */

static void on_news(struct kl_task *t) {
    struct kl_cluster *c = KL_CONTAINER_OF(t, struct kl_cluster, news);
    atomic_store(&c->news_posted, false); /* before the looks: later news is posted again */
    uint64_t synced = atomic_load(&c->synced);
    if (atomic_load(&c->log_failed)) {
        drop_out_by_log(c);
    }
    if (c->core && !c->out && synced > c->told_synced) {
        c->told_synced = synced;
        kl__core_persisted(c->core, kl__now_ms(), synced);
    }
    kl__node_settle(c);
}

static void log_synced(void *ctx, uint64_t number) {
    struct kl_cluster *c = ctx;
    atomic_store(&c->synced, number);
    post_news(c);
}

static void log_failed(void *ctx, const struct kl_err *err) {
    struct kl_cluster *c = ctx;
    pthread_mutex_lock(&c->lock);
    c->log_error = *err;
    pthread_mutex_unlock(&c->lock);
    atomic_store(&c->log_failed, true);
    post_news(c);
}

void kl_cluster_applied(struct kl_cluster *c, struct kl_position p) {
    atomic_store(&c->applied, p.index);
    if (atomic_load(&c->wants_applied)) {
        post_news(c);
    }
}

/* ---- the writer's side ---- */

static void on_propose(struct kl_task *t) {
    struct kl_cluster *c = KL_CONTAINER_OF(t, struct kl_cluster, propose);
    int64_t now_ms = kl__now_ms();
    kl__node_give_way(c, now_ms); /* now that no entry is under way */
    if (!c->told_term || !kl__core_submit(c->core, now_ms, c->proposal)) {
        c->verdict = KL_E_NOT_LEADER;
        sem_post(&c->decided);
        return;
    }
    c->proposed = c->proposal;
    c->proposed_ns = kl_clock_mono_ns();
    kl__node_settle(c);
}

bool kl__node_post(struct kl_cluster *c, struct kl_task *t) {
    pthread_mutex_lock(&c->lock);
    bool open = !c->closed;
    if (open) {
        kl_loop_post(c->loop, t);
    }
    pthread_mutex_unlock(&c->lock);
    return open;
}

enum kl_rc kl__node_not_leader(struct kl_cluster *c, struct kl_err *err) {
    struct kl_cluster_state s;
    kl_cluster_state(c, &s);
    const struct kl_cluster_member *leader = kl_cluster_leader(&s);
    return leader && leader != s.members
               ? kl_fail(err, KL_E_NOT_LEADER, "This node does not lead the cluster. Leader: %s", leader->api_addr)
               : kl_fail(err, KL_E_NOT_LEADER, "The cluster has no leader at the moment");
}

enum kl_rc kl_cluster_commit(struct kl_cluster *c, struct kl_buf *entry, struct kl_position *ret, struct kl_err *err) {
    struct kl__entry *e = kl__entry_new(KL__ENTRY_COMMAND, (struct kl_position){0}, entry);
    enum kl_rc rc = KL_E_NOT_LEADER;
    c->proposal = e;
    if (kl__node_post(c, &c->propose)) {
        while (sem_wait(&c->decided) != 0) {
        }
        rc = c->verdict;
        *ret = rc == KL_OK ? e->shown.at : *ret;
    }
    kl__entry_unref(e);
    return rc == KL_E_NOT_LEADER ? kl__node_not_leader(c, err)
           : rc == KL_OK         ? KL_OK
                         : kl_fail(err, rc, "The write may or may not have happened: the cluster's leader changed");
}

bool kl_cluster_may_read(const struct kl_cluster *c) { return kl__now_ms() < atomic_load(&c->lease_ms); }

struct read_call {
    struct kl_task task;
    struct kl_cluster *c;
    struct kl_loop *loop;
    struct kl_task *then;
    bool for_leader;
    bool *ret_ok;
};

static void on_read(struct kl_task *t) {
    struct read_call *r = KL_CONTAINER_OF(t, struct read_call, task);
    struct kl_cluster *c = r->c;
    kl__reads_add(&c->reads, r->loop, r->then, r->for_leader, r->ret_ok, kl__now_ms());
    free(r);
    kl__node_settle(c);
}

void kl_cluster_when_read(
    struct kl_cluster *c, struct kl_loop *loop, struct kl_task *t, bool for_leader, bool *ret_ok) {
    struct read_call *r = kl_xmalloc(sizeof *r);
    *r = (struct read_call){
        .task.run = on_read, .c = c, .loop = loop, .then = t, .for_leader = for_leader, .ret_ok = ret_ok};
    if (!kl__node_post(c, &r->task)) {
        free(r);
        *ret_ok = false;
        kl_loop_post(loop, t);
    }
}

void kl_cluster_state(struct kl_cluster *c, struct kl_cluster_state *ret) {
    pthread_mutex_lock(&c->lock);
    *ret = c->state;
    pthread_mutex_unlock(&c->lock);
}

const struct kl_cluster_member *kl_cluster_leader(const struct kl_cluster_state *s) {
    for (size_t i = 0; i < s->n_members; i++) {
        if (s->members[i].leads) {
            return &s->members[i];
        }
    }
    return NULL;
}

void kl_cluster_stats(struct kl_cluster *c, struct kl_cluster_stats *ret) {
    *ret = (struct kl_cluster_stats){.elections = c->elections, .unknown_commits = c->unknown_commits};
    kl__raft_log_stats(c->log, ret);
    kl_histogram_add(&c->commit_ns, &ret->commit_ns);
    kl_histogram_add(&c->reads.took_ns, &ret->read_ns);
}

/* ---- reads: questions between members ---- */

static void ask_how_far(void *ctx, uint64_t leader, uint64_t ticket) {
    struct kl_cluster *c = ctx;
    char room[16];
    struct kl_buf b = kl_buf_on(room, sizeof room);
    kl_buf_le64(&b, ticket);
    kl__links_frame(c->links, leader, KL__FRAME_HOW_FAR, kl_buf_view(&b));
}

static void answer_so_far(void *ctx, uint64_t to, uint64_t ticket, uint64_t index) {
    struct kl_cluster *c = ctx;
    char room[32];
    struct kl_buf b = kl_buf_on(room, sizeof room);
    kl_buf_le64(&b, ticket);
    kl_buf_le64(&b, index);
    kl_buf_le64(&b, c->told_beside);
    kl__links_frame(c->links, to, KL__FRAME_SO_FAR, kl_buf_view(&b));
}

static void ask_all(void *ctx) {
    struct kl_cluster *c = ctx;
    kl__core_ask_all(c->core, kl__now_ms());
}

static const struct kl__reads_ops reads_ops = {ask_how_far, answer_so_far, ask_all, kl_loop_post};

/* ---- the beginning of a cluster, and of a member ---- */

static void log_found(void *ctx, enum kl__entry_type type, struct kl_position at, struct kl_slice bytes) {
    struct kl_cluster *c = ctx;
    c->log_first = KL_MIN(c->log_first, at.index);
    if (type) {
        kl__core_recovered(c->core, type, at, bytes);
    } else {
        kl__core_recovered_cut(c->core, at.index);
    }
}

static void ignore_found(void *ctx, enum kl__entry_type type, struct kl_position at, struct kl_slice bytes) {}

static void make_core(struct kl_cluster *c, const struct kl__raft_log_found *f) {
    if (c->has_data) {
        atomic_store(&c->applied, KL__DATA_INDEX);
    }
    c->log_first = f->base.at.index + 1;
    struct kl__core_options o = {.id = c->identity.id,
        .heartbeat_ms = c->heartbeat_ms,
        .election_ms = c->election_ms,
        .seed = (uint32_t)kl_random_u64(),
        .ops = &core_ops,
        .ctx = c,
        .term = f->term,
        .vote = f->vote,
        .base = f->base.at,
        .members = kl_buf_view(&f->base.members),
        .members_index = f->base.members_index,
        .applied = atomic_load(&c->applied)};
    c->core = kl__core_new(&o);
    c->given = o.applied;
}

enum kl_rc kl__node_begin(
    struct kl_cluster *c, const struct kl__raft_log_found *log, struct kl_slice members, struct kl_err *err) {
    make_core(c, log);
    if (members.len) {
        log_found(c, KL__ENTRY_MEMBERS, (struct kl_position){1, 1}, members);
    }
    return kl__core_start(c->core, kl__now_ms(), err);
}

/* ---- what the connections bring ---- */

static void on_message(void *ctx, const struct kl__message *m) {
    struct kl_cluster *c = ctx;
    struct kl_err err;
    if (!c->core || c->out) {
        return;
    }
    if (m->raft.type == RAFT_APPEND_ENTRIES) {
        c->heard_commit = KL_MAX(c->heard_commit, KL_MAX(m->commit_index, m->raft.append_entries.leader_commit));
    }
    enum kl_rc rc = kl__core_receive(c->core, kl__now_ms(), m, &err);
    if (rc == KL_E_INVALID_INPUT) {
        kl_log_warn(
            "cluster", "node %u sent what no member sends: %s", (unsigned)(m->raft.server_id & KL__NODE_MAX), err.msg);
    } else if (rc != KL_OK) {
        kl__node_drop_out(c, &err);
    }
    kl__node_settle(c);
}

static void on_frame(void *ctx, uint64_t from, const struct kl__frame *f) {
    struct kl_cluster *c = ctx;
    struct kl_reader r;
    kl_reader_init(&r, f->body);
    if (f->type == KL__FRAME_FOUNDED) {
        kl__node_founded(c, f->body);
        return;
    }
    if (f->type == KL__FRAME_REPORT) {
        kl__node_take_report(c, from, f->body);
        return;
    }
    if (f->type == KL__FRAME_PEERS || f->type == KL__FRAME_REMOVED) {
        (f->type == KL__FRAME_PEERS ? kl__peers_take_list(c, f->body) : kl__peers_take_removed(c, from));
        return;
    }
    uint64_t ticket = kl_read_le64(&r);
    if (f->type == KL__FRAME_HOW_FAR) {
        kl__reads_question(&c->reads, from, ticket, kl__now_ms());
    } else if (f->type == KL__FRAME_SO_FAR) {
        kl__reads_answer(&c->reads, ticket, kl_read_le64(&r));
        c->heard_beside = kl_read_le64(&r);
    } else if (f->type == KL__FRAME_KEEP) {
        kl__node_take_keep(c, from, f->body);
    }
    kl__node_settle(c);
}

static const struct kl__links_ops links_ops = {kl__node_hello, kl__node_connected, on_message, on_frame, kl__bulk_take};

/* ---- start and stop ---- */

static void end_here(struct kl_cluster *c) {
    end_lead(c);
    c->out = true;
    kl__reads_end(&c->reads);
    kl_loop_take_back(c->loop, &c->timer);
    kl__links_stop(c->links);
    kl_loop_stop(c->loop);
}

/* Another member shall lead first, so that nobody waits for an election. */
static void on_stop(struct kl_task *t) {
    struct kl_cluster *c = KL_CONTAINER_OF(t, struct kl_cluster, stop);
    int64_t now_ms = kl__now_ms();
    c->stop_ms = now_ms;
    if (c->core && !c->out && kl__core_hand_over(c->core, now_ms, kl__node_fittest_other(c))) {
        c->stop_ms += c->election_ms;
        kl__node_settle(c);
    }
}

static void on_tick(struct kl_task *t) {
    struct kl_cluster *c = KL_CONTAINER_OF(t, struct kl_cluster, tick.task);
    kl__reads_refresh(&c->reads, kl__now_ms());
    kl__node_settle(c);
    kl__node_describe(c);
    kl__peers_tick(c, kl__now_ms());
    kl__node_look_at_room(c);
    kl__node_look_at_clocks(c);
    kl__node_look_at_fitness(c, kl__now_ms());
    kl__node_report(c, kl__now_ms());
    kl__node_forget(c, kl__now_ms());
    kl__node_join(c, kl__now_ms());
    kl__fill_tick(c->fill, kl__now_ms());
    if (c->stop_ms && (c->state.role != KL_ROLE_LEADER || kl__now_ms() >= c->stop_ms)) {
        end_here(c);
    } else {
        kl_loop_post_later(c->loop, &c->tick, TICK_MS);
    }
}

static void on_start(struct kl_task *t) {
    struct kl_cluster *c = KL_CONTAINER_OF(t, struct kl_cluster, start);
    kl_thread_name("cluster");
    setpriority(PRIO_PROCESS, 0, -5); /* this thread's, where that is allowed: a late heartbeat costs an election */
    kl__links_start(c->links);
    if (!c->core) {
        kl__node_found(c); /* without peers it is now */
    }
    on_tick(&c->tick.task);
}

static struct kl_cluster_peer copy_peer(const struct kl_cluster_peer *p) {
    return (struct kl_cluster_peer){p->node, kl_xstrdup(p->rpc_addr), kl_xstrdup(p->api_addr)};
}

static void free_peer(struct kl_cluster_peer *p) {
    free((char *)p->rpc_addr);
    free((char *)p->api_addr);
}

static enum kl_rc open_log(struct kl_cluster *c, struct kl_err *err) {
    struct kl__raft_log_options o = {.folder = c->folder, .synced = log_synced, .failed = log_failed, .ctx = c};
    struct kl__raft_log_found found = {0};
    KL_TRY(kl__raft_log_open(&o, &found, &c->log, err));
    if (c->identity.incarnation.number) {
        make_core(c, &found);
    }
    kl_buf_deinit(&found.base.members);
    if (c->core && c->has_data && found.base.at.index != KL__DATA_INDEX) {
        return kl_fail(
            err, KL_E_CORRUPT, "the store is a single server's, and %s is of another one's cluster", c->folder);
    }
    KL_TRY(kl__raft_log_replay(c->log, c->core ? log_found : ignore_found, c, err));
    return c->core ? kl__core_start(c->core, kl__now_ms(), err) : KL_OK;
}

static enum kl_rc open_links(struct kl_cluster *c, const struct kl_cluster_options *o, struct kl_err *err) {
    struct kl__link_peer peers[KL__PEERS_MAX];
    if (o->secret.len == 0) {
        return kl_fail(err, KL_E_INVALID_INPUT, "a cluster needs a secret: set auth.jwt_secret, the same on all nodes");
    }
    kl__keys_init(&c->keys, o->cluster_id, o->secret, o->previous_secret);
    c->hello = (struct kl__hello){.node = c->self.node,
        .id = c->identity.id,
        .incarnation = c->identity.incarnation,
        .rpc_addr = kl_slice_str(c->self.rpc_addr),
        .api_addr = kl_slice_str(c->self.api_addr),
        .has_data = c->has_data && !c->identity.incarnation.number,
        .newest_format = (uint16_t)kl_format_newest()};
    for (size_t i = 0; i < c->n_peers; i++) {
        peers[i] = (struct kl__link_peer){c->peers[i].node, c->peers[i].rpc_addr};
    }
    struct kl__links_options lo = {.loop = c->loop,
        .keys = &c->keys,
        .self = &c->hello,
        .peers = peers,
        .n_peers = c->n_peers,
        .ops = &links_ops,
        .ctx = c};
    return kl__links_new(&lo, &c->links, err);
}

static struct kl_cluster *new_cluster(const struct kl_cluster_options *o) {
    struct kl_cluster *c = kl_xcalloc(1, sizeof *c);
    c->folder = kl_xstrdup(o->folder);
    c->cluster_id = kl_xstrdup(o->cluster_id);
    c->self = copy_peer(&o->self);
    for (; c->n_peers < o->n_peers; c->n_peers++) {
        c->peers[c->n_peers] = copy_peer(&o->peers[c->n_peers]);
        c->reports[c->n_peers] = kl_cluster_no_report;
    }
    c->started_ms = kl__now_ms();
    c->n_configured = c->n_peers;
    c->own = kl_cluster_no_report;
    c->ops = o->ops;
    c->ctx = o->ctx;
    c->heartbeat_ms = o->heartbeat_ms;
    c->election_ms = o->election_ms;
    c->commit_timeout_ms = o->commit_timeout_ms;
    c->no_lease = o->no_lease;
    c->replace_ms = o->replace_ms;
    c->log_keep_bytes = o->log_keep_bytes;
    for (; c->n_settings < KL_MIN(o->n_settings, KL_LEN(c->settings)); c->n_settings++) {
        c->settings[c->n_settings] = o->settings[c->n_settings];
    }
    kl__node_start_clock(c);
    c->timer_ms = INT64_MAX;
    c->first_wanted = UINT64_MAX;
    c->applied = o->applied.index;
    c->has_data = o->has_data;
    c->bulk = kl__bulk_new(c);
    c->checkpoints = kl__checkpoints_new(c);
    c->fill = kl__fill_new(c);
    c->start.run = on_start;
    c->stop.run = on_stop;
    c->news.run = on_news;
    c->propose.run = on_propose;
    c->timer.task.run = on_timer;
    c->tick.task.run = on_tick;
    kl__reads_init(&c->reads, o->commit_timeout_ms, &reads_ops, c);
    sem_init(&c->decided, 0, 0);
    pthread_mutex_init(&c->lock, NULL);
    return c;
}

enum kl_rc kl_cluster_open(const struct kl_cluster_options *o, struct kl_cluster **ret, struct kl_err *err) {
    if (o->n_peers > KL__PEERS_MAX) {
        return kl_fail(err, KL_E_INVALID_INPUT, "cluster.peers: at most %d are possible", KL__PEERS_MAX);
    }
    struct kl_cluster *c = new_cluster(o);
    c->loop = kl_loop_new(0);
    enum kl_rc rc = c->loop ? kl_dir_make(c->folder, 0700, err) : kl_fail(err, KL_E_IO, "no file descriptors are left");
    if (rc == KL_OK) {
        rc = kl__identity_load(c->folder, c->cluster_id, c->self.node, &c->identity, err);
    }
    rc = rc == KL_OK ? kl__identity_check_retired(c->folder, err) : rc;
    rc = rc == KL_OK ? open_links(c, o, err) : rc;
    rc = rc == KL_OK ? open_log(c, err) : rc;
    if (rc == KL_OK) {
        kl_loop_post(c->loop, &c->start);
        rc = kl_loop_start(c->loop) == KL_OK ? KL_OK
                                             : kl_fail(err, KL_E_NOMEM, "the cluster's thread cannot be started");
    }
    if (rc != KL_OK) {
        c->closed = true;
        kl_cluster_free(c);
        return rc;
    }
    *ret = c;
    return KL_OK;
}

void kl_cluster_stop(struct kl_cluster *c) {
    pthread_mutex_lock(&c->lock);
    bool closed = c->closed;
    c->closed = true;
    pthread_mutex_unlock(&c->lock);
    if (!closed) {
        kl__bulk_stop(c->bulk);
        kl__fill_stop(c->fill);
        kl_loop_post(c->loop, &c->stop);
        kl_loop_join(c->loop);
    }
}

void kl_cluster_free(struct kl_cluster *c) {
    if (!c) {
        return;
    }
    kl_cluster_stop(c);
    kl__raft_log_close(c->log);
    kl__core_free(c->core);
    kl_loop_free(c->loop);
    kl__links_free(c->links);
    kl__bulk_free(c->bulk);
    kl__fill_free(c->fill);
    kl__checkpoints_free(c->checkpoints);
    kl__keys_deinit(&c->keys);
    free_peer(&c->self);
    for (size_t i = 0; i < c->n_peers; i++) {
        free_peer(&c->peers[i]);
    }
    sem_destroy(&c->decided);
    pthread_mutex_destroy(&c->lock);
    free(c->folder);
    free(c->cluster_id);
    free(c);
}

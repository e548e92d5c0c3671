/* Tests a three-node cluster in this process, connected over loopback. Every node must apply the same entries in the
 * same order, even if nodes stop, restart or are disconnected. A fake engine records the entries that it receives. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <cmocka.h>

#include "../listener.h"
#include "../wait.h"
#include "raft/bulk.h"
#include "raft/members.h"

#include <fcntl.h>
#include <semaphore.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

#define MEMBERS 3
#define ENTRIES_MAX 20000

/* Fake engine and store of one node, which survive the node's restarts. Each entry starts with a number, and only that
 * number is recorded. */
struct engine {
    struct kl_raft *_Atomic cluster; /* NULL while the node is stopped */
    pthread_mutex_t lock;
    uint32_t entries[ENTRIES_MAX]; /* the number at the start of each applied entry's payload; protected by lock */
    size_t n;                      /* number of applied entries; protected by lock */
    struct kl_position applied;    /* position of the last applied entry; protected by lock */
    _Atomic uint64_t leader_term;  /* term in which this node is the leader, or 0 if it is not the leader */
    _Atomic bool failed, snapshot_received;
    _Atomic bool is_stalled; /* the engine reports no progress, like a writer thread that is busy */
    struct kl_raft_peer at;
    char dir[200], rpc_addr[32], api_addr[48];
};
static struct engine engines[MEMBERS];
static uint32_t next_number;
/* number of writes with an unknown outcome; each was retried and may have been applied twice */
static unsigned unknown;
static int64_t replace_ms;
static uint64_t log_keep_bytes;
/* election timeout; short in tests of elections, and long in tests where no election may occur */
static int64_t election_ms;

/* Applies an entry. The test's thread applies its own commits, which a change of the membership can overtake. */
static void apply(struct engine *e, struct kl_position at, struct kl_slice bytes, bool is_own) {
    pthread_mutex_lock(&e->lock);
    if (bytes.len > 0) {
        KL_ASSERT((is_own || at.index > e->applied.index) && e->n < ENTRIES_MAX);
        memcpy(&e->entries[e->n++], bytes.ptr, sizeof(uint32_t));
    }
    if (at.index > e->applied.index) {
        e->applied = at;
    }
    pthread_mutex_unlock(&e->lock);
}

static struct kl_position applied_of(struct engine *e) {
    pthread_mutex_lock(&e->lock);
    struct kl_position at = e->applied;
    pthread_mutex_unlock(&e->lock);
    return at;
}

/* Reports the applied position. The lock keeps a concurrent call from replacing it with an older one. */
static void report_applied(struct engine *e) {
    pthread_mutex_lock(&e->lock);
    struct kl_raft *c = e->cluster;
    if (c && !e->is_stalled) {
        kl_raft_applied(c, e->applied);
    }
    pthread_mutex_unlock(&e->lock);
}

static void on_committed(void *ctx, struct kl_raft_entry *const *entries, size_t n) {
    struct engine *e = ctx;
    for (size_t i = 0; i < n; i++) {
        apply(e, entries[i]->at, entries[i]->bytes, false);
        kl_raft_entry_unref(entries[i]);
    }
    report_applied(e);
}

static void on_role(void *ctx, bool is_leader, uint64_t term) {
    struct engine *e = ctx;
    KL_ASSERT(is_leader != (e->leader_term != 0));
    e->leader_term = is_leader ? term : 0;
}

static void on_failed(void *ctx, const struct kl_err *err) { ((struct engine *)ctx)->failed = true; }

static void on_snapshot_received(void *ctx) { ((struct engine *)ctx)->snapshot_received = true; }

/* Writes a checkpoint that consists of one file: the applied position, followed by the entry numbers. */
static enum kl_rc create_checkpoint(void *ctx, const char *path, struct kl_position *ret, struct kl_err *err) {
    struct engine *e = ctx;
    struct kl_buf b = {0};
    kl_autofree char *file = kl_xprintf("%s/entries", path);
    KL_TRY(kl_dir_create(path, 0700, err));
    pthread_mutex_lock(&e->lock);
    *ret = e->applied;
    kl_buf_append(&b, ret, sizeof *ret);
    kl_buf_append(&b, e->entries, e->n * sizeof *e->entries);
    pthread_mutex_unlock(&e->lock);
    enum kl_rc rc = kl_file_write_atomic(file, kl_buf_view(&b), 0600, err);
    kl_buf_deinit(&b);
    return rc;
}

static const struct kl_raft_ops ops = {.committed = on_committed,
    .role = on_role,
    .failed = on_failed,
    .snapshot_received = on_snapshot_received,
    .checkpoint = create_checkpoint};

/* ---- nodes ---- */

/* Opens the cluster node of `e` with the given secret, and with the other engines as its peers. Returns the result. */
static enum kl_rc open_member(struct engine *e, const char *secret, struct kl_err *err) {
    struct kl_raft_peer peers[MEMBERS - 1];
    struct kl_raft *c = NULL;
    size_t n = 0;
    for (size_t i = 0; i < MEMBERS; i++) {
        if (e != &engines[i]) {
            peers[n++] = engines[i].at;
        }
    }
    struct kl_raft_options o = {.dir = e->dir,
        .cluster_id = "test",
        .self = e->at,
        .peers = peers,
        .n_peers = n,
        .secret = kl_slice_str(secret),
        .heartbeat_ms = election_ms / 6,
        .election_ms = election_ms,
        .commit_timeout_ms = 1000,
        .replace_ms = replace_ms,
        .log_keep_bytes = log_keep_bytes,
        .applied = applied_of(e),
        .ops = &ops,
        .ctx = e};
    e->leader_term = 0;
    enum kl_rc rc = kl_raft_open(&o, &c, err);
    if (rc == KL_OK) {
        e->cluster = c;
        report_applied(e);
    }
    return rc;
}

static void start(struct engine *e) {
    struct kl_err err;
    if (open_member(e, "secret", &err) != KL_OK) {
        fail_msg("%s", err.msg);
    }
}

static void stop(struct engine *e) {
    struct kl_raft *c = e->cluster;
    if (c) {
        kl_raft_stop(c);
        e->cluster = NULL;
        kl_raft_free(c);
    }
}

/* Sets up a test: resets the settings, and gives each engine a free port and an empty directory. Starts no node. */
static int new_cluster(void **state) {
    char command[300];
    int ports[MEMBERS], fds[MEMBERS];
    next_number = unknown = 0;
    election_ms = 150;
    replace_ms = 0;
    log_keep_bytes = 0;
    for (size_t i = 0; i < MEMBERS; i++) {
        fds[i] = listener_open(&ports[i]);
    }
    for (size_t i = 0; i < MEMBERS; i++) {
        struct engine *e = &engines[i];
        close(fds[i]);
        e->n = 0;
        e->applied = (struct kl_position){0};
        e->failed = e->snapshot_received = e->is_stalled = false;
        snprintf(e->dir, sizeof e->dir, "%s/cluster-%d-%zu", KL_TEST_TMP, (int)getpid(), i);
        snprintf(command, sizeof command, "rm -rf '%s'", e->dir);
        assert_int_equal(system(command), 0);
        snprintf(e->rpc_addr, sizeof e->rpc_addr, "127.0.0.1:%d", ports[i]);
        snprintf(e->api_addr, sizeof e->api_addr, "http://127.0.0.1:%d", ports[i] + 1);
        e->at = (struct kl_raft_peer){(uint16_t)(i + 1), e->rpc_addr, e->api_addr};
        pthread_mutex_init(&e->lock, NULL);
    }
    return 0;
}

static int end_cluster(void **state) {
    for (size_t i = 0; i < MEMBERS; i++) {
        stop(&engines[i]);
        assert_false(engines[i].failed);
        kl_dir_discard(engines[i].dir);
        pthread_mutex_destroy(&engines[i].lock);
    }
    return 0;
}

static void start_all(void) {
    for (size_t i = 0; i < MEMBERS; i++) {
        start(&engines[i]);
    }
}

static struct engine *leader_now(void) {
    for (size_t i = 0; i < MEMBERS; i++) {
        if (engines[i].cluster && engines[i].leader_term) {
            return &engines[i];
        }
    }
    return NULL;
}

static struct engine *leader(void) {
    struct engine *e = NULL;
    WAIT_FOR((e = leader_now()));
    return e;
}

/* ---- writes, as the writer thread performs them ---- */

/* Commits an entry of `len` bytes that starts with `number` on node `e`, and applies it on success. Returns the result
 * of the commit. */
static enum kl_rc write_at(struct engine *e, uint32_t number, size_t len) {
    struct kl_buf entry;
    struct kl_position at = {77, 7};
    struct kl_err err;
    kl_buf_init(&entry, 128 << 20);
    assert_true(kl_buf_reserve(&entry, len));
    memset(entry.data, (int)number, len);
    memcpy(entry.data, &number, sizeof number);
    entry.len = len;
    enum kl_rc rc = kl_raft_commit(e->cluster, &entry, &at, &err);
    if (rc == KL_OK) {
        apply(e, at, kl_slice(&number, sizeof number), true);
        report_applied(e);
    } else {
        assert_int_equal(at.index, 77);
    }
    kl_buf_deinit(&entry);
    return rc;
}

/* Commits n entries with the next consecutive numbers, and retries each on the current leader until it is
 * acknowledged. */
static void write_some(unsigned n) {
    for (unsigned i = 0; i < n; i++) {
        enum kl_rc rc;
        while ((rc = write_at(leader(), next_number, 100)) != KL_OK) {
            assert_true(rc == KL_E_NOT_LEADER || rc == KL_E_COMMIT_UNKNOWN);
            unknown += rc == KL_E_COMMIT_UNKNOWN;
            back_off(); /* the real engine runs no command until it is notified of its new role */
        }
        next_number++;
    }
}

static bool all_caught_up(void) {
    uint64_t min_index = UINT64_MAX, max_index = 0;
    for (size_t i = 0; i < MEMBERS; i++) {
        uint64_t index = applied_of(&engines[i]).index;
        min_index = engines[i].cluster ? KL_MIN(min_index, index) : min_index;
        max_index = engines[i].cluster ? KL_MAX(max_index, index) : max_index;
    }
    return min_index == max_index;
}

/* Asserts that all running nodes have the same entries in the same order. Every written entry must be present, and
 * duplicates are allowed only for writes with an unknown outcome. */
static void assert_same_entries(void) {
    WAIT_FOR(all_caught_up());
    struct engine *a = leader();
    static unsigned seen[ENTRIES_MAX];
    memset(seen, 0, sizeof seen);
    for (size_t i = 0; i < a->n; i++) {
        seen[a->entries[i]]++;
    }
    for (uint32_t i = 0; i < next_number; i++) {
        assert_true(seen[i] >= 1);
    }
    assert_in_range(a->n, next_number, next_number + unknown);
    for (size_t i = 0; i < MEMBERS; i++) {
        if (engines[i].cluster) {
            assert_int_equal(engines[i].n, a->n);
            assert_memory_equal(engines[i].entries, a->entries, a->n * sizeof *a->entries);
        }
    }
}

/* Checks that all nodes apply entries in the same order, and that only the leader accepts writes and holds a read
 * lease. */
static void all_nodes_apply_entries_in_one_order(void) {
    write_some(300);
    assert_same_entries();
    struct engine *l = leader();
    for (size_t i = 0; i < MEMBERS; i++) {
        struct engine *e = &engines[i];
        struct kl_raft_state s;
        WAIT_FOR((kl_raft_state(e->cluster, &s), s.leader == l->at.node));
        assert_int_equal(s.n_members, MEMBERS);
        if (e != l) {
            assert_int_equal(write_at(e, 0, 4), KL_E_NOT_LEADER);
            assert_false(kl_raft_has_lease(e->cluster));
        }
    }
    WAIT_FOR(kl_raft_has_lease(l->cluster));
    struct kl_raft_stats stats;
    kl_raft_stats(l->cluster, &stats);
    assert_true(stats.elections >= 1 && stats.commit_ns.count >= 1);
}

static void a_large_entry_causes_no_election(void) {
    write_some(1);
    struct engine *l = leader();
    uint64_t term = l->leader_term;
    assert_int_equal(write_at(l, next_number++, 30 << 20), KL_OK);
    assert_int_equal(l->leader_term, term);
    assert_same_entries();
}

struct reader {
    struct kl_task task;
    bool ok;
    sem_t done;
};

static void on_read(struct kl_task *t) { sem_post(&KL_CONTAINER_OF(t, struct reader, task)->done); }

static bool wait_for_read(struct engine *e, struct kl_loop *loop) {
    struct reader r = {.task.run = on_read};
    sem_init(&r.done, 0, 0);
    kl_raft_read_barrier(e->cluster, loop, &r.task, false, &r.ok);
    sem_wait(&r.done);
    return r.ok;
}

/* Checks that after a read barrier, any node has applied all acknowledged writes, and that the barrier fails without a
 * quorum. */
static void reads_on_any_node_see_acknowledged_writes(void) {
    struct kl_loop *loop = kl_loop_new(1);
    assert_int_equal(kl_loop_start(loop), KL_OK);
    for (unsigned i = 0; i < 100; i++) {
        struct engine *e = &engines[i % MEMBERS];
        write_some(1);
        struct kl_position written = applied_of(leader());
        assert_true(wait_for_read(e, loop));
        assert_true(applied_of(e).index >= written.index);
    }
    struct engine *l = leader();
    for (size_t i = 0; i < MEMBERS; i++) {
        if (&engines[i] != l) {
            stop(&engines[i]);
        }
    }
    WAIT_FOR(!l->leader_term);
    assert_false(wait_for_read(l, loop));
    kl_loop_free(loop);
}

/* Checks that every node receives the status report of every other node. */
static void nodes_exchange_status_reports(void) {
    for (size_t i = 0; i < MEMBERS; i++) {
        struct kl_raft_report r = kl_raft_no_report;
        r.disk_free_bytes = 1000 + (int64_t)i;
        snprintf(r.hostname, sizeof r.hostname, "host-%zu", i);
        kl_raft_set_report(engines[i].cluster, &r);
    }
    for (size_t i = 0; i < MEMBERS * MEMBERS; i++) {
        struct kl_raft_state s;
        const struct kl_raft_member *m = &s.members[i % MEMBERS];
        WAIT_FOR((kl_raft_state(engines[i / MEMBERS].cluster, &s), m->report.disk_free_bytes == 999 + m->node));
        assert_int_equal(m->report.hostname[5] - '0', m->node - 1);
        assert_int_equal(m->report.memory_bytes, -1);
        assert_true(m->report.applied_index > 0);
    }
}

static void three_nodes_form_a_cluster(void **state) {
    election_ms = 600;
    start_all();
    all_nodes_apply_entries_in_one_order();
    nodes_exchange_status_reports();
    a_large_entry_causes_no_election();
    reads_on_any_node_see_acknowledged_writes();
}

/* Checks that a new leader is elected when the leader stops, and that a restarted node catches up. */
static void leader_fails_over_and_restarted_nodes_catch_up(void **state) {
    start_all();
    write_some(100);
    struct engine *first = leader();
    stop(first);
    write_some(100);
    assert_true(leader() != first);
    start(first);
    write_some(100);
    assert_same_entries();
    for (size_t i = 0; i < MEMBERS; i++) { /* restart the nodes one at a time, as in a rolling upgrade */
        stop(&engines[i]);
        write_some(20);
        start(&engines[i]);
        WAIT_FOR(all_caught_up());
    }
    assert_same_entries();
}

/* Returns true if `e` is the leader, and otherwise attempts a leadership transfer to it. */
static bool try_to_elect(struct engine *e) {
    struct engine *l = leader();
    if (l != e) {
        (void)kl_raft_transfer_leadership(l->cluster, e->at.node, &(uint16_t){0}, &(struct kl_err){0});
    }
    return l == e;
}

static bool try_to_write_at(struct engine *e) {
    enum kl_rc rc = write_at(e, next_number, 100);
    unknown += rc == KL_E_COMMIT_UNKNOWN;
    next_number += rc == KL_OK;
    return rc == KL_OK;
}

/* Checks that a node whose writer was busy throughout another leader's term commits nothing until the writer has
 * applied that term's entries. */
static void a_reelected_leader_rejects_entries_from_a_stale_writer(void **state) {
    election_ms = 600;
    start_all();
    write_some(1);
    WAIT_FOR(all_caught_up());
    struct engine *stalled = leader(), *other = stalled == &engines[0] ? &engines[1] : &engines[0];
    stalled->is_stalled = true;
    WAIT_FOR(try_to_elect(other) && try_to_write_at(other));
    WAIT_FOR(try_to_elect(stalled));
    assert_int_equal(write_at(stalled, next_number, 100), KL_E_NOT_LEADER);

    stalled->is_stalled = false;
    report_applied(stalled);
    WAIT_FOR(try_to_elect(stalled) && try_to_write_at(stalled));
    assert_same_entries();
}

/* Checks that a node that is far behind knows the commit index as soon as it knows the leader. */
static void a_restarted_node_learns_the_commit_index(void **state) {
    struct kl_raft_state s;
    election_ms = 600;
    start_all();
    write_some(1);
    struct engine *l = leader(), *stopped = l == &engines[0] ? &engines[1] : &engines[0];
    stop(stopped);
    for (int i = 0; i < 10; i++) {
        assert_int_equal(write_at(l, next_number++, 4 << 20), KL_OK);
    }
    uint64_t committed = applied_of(l).index;
    start(stopped);
    WAIT_FOR((kl_raft_state(stopped->cluster, &s), s.leader != 0));
    assert_true(s.commit_index >= committed);
    assert_same_entries();
}

static uint64_t first_index(struct engine *e) {
    struct kl_raft_state s;
    kl_raft_state(e->cluster, &s);
    return s.first_index;
}

static void report_durable(void) {
    for (size_t i = 0; i < MEMBERS; i++) {
        if (engines[i].cluster) {
            kl_raft_durable(engines[i].cluster, applied_of(&engines[i]));
        }
    }
}

/* Checks that log compaction keeps the entries that a stopped node still needs, and discards them once it has caught
 * up. */
static void the_log_keeps_entries_for_a_stopped_node(void **state) {
    log_keep_bytes = 1 << 20;
    start_all();
    write_some(20);
    WAIT_FOR(all_caught_up());
    struct engine *l = leader(), *stopped = l == &engines[0] ? &engines[1] : &engines[0];
    stop(stopped);
    uint64_t stopped_index = applied_of(stopped).index;
    write_some(50);
    report_durable();
    WAIT_FOR(
        /* Wait only for the leader to compact, because only it knows how much of the log the stopped node has. */
        first_index(l) > 1 || !l->leader_term);
    for (size_t i = 0; i < MEMBERS; i++) {
        assert_true(&engines[i] == stopped || first_index(&engines[i]) <= stopped_index + 1);
    }
    start(stopped);
    for (size_t i = 0; i < MEMBERS; i++) {
        WAIT_FOR((write_some(1), report_durable(), first_index(&engines[i]) > stopped_index + 1));
        stop(&engines[i]); /* restart the node with a compacted log */
        start(&engines[i]);
    }
    write_some(10);
    assert_same_entries();
}

static void the_cluster_resumes_after_a_full_restart(void **state) {
    start_all();
    write_some(100);
    WAIT_FOR(all_caught_up());
    for (size_t i = 0; i < MEMBERS; i++) {
        stop(&engines[i]);
    }
    engines[0].n = 0; /* simulate a store that lost all its unflushed data */
    engines[0].applied = (struct kl_position){0};
    start_all();
    write_some(10);
    assert_same_entries();
}

/* Checks that a leader without a quorum acknowledges no write and steps down, and that the cluster recovers
 * afterwards. */
static void nothing_is_acknowledged_without_a_quorum(void **state) {
    start_all();
    write_some(10);
    struct engine *l = leader();
    WAIT_FOR(all_caught_up());
    for (size_t i = 0; i < MEMBERS; i++) {
        if (&engines[i] != l) {
            stop(&engines[i]);
        }
    }
    enum kl_rc rc = write_at(l, next_number, 100);
    assert_true(rc == KL_E_COMMIT_UNKNOWN || rc == KL_E_NOT_LEADER);
    unknown++;
    WAIT_FOR(!l->leader_term);
    assert_false(kl_raft_has_lease(l->cluster));
    for (size_t i = 0; i < MEMBERS; i++) {
        if (&engines[i] != l) {
            start(&engines[i]);
        }
    }
    write_some(10);
    assert_same_entries();
}

static void cut_connections_and_lost_messages_lose_no_entry(void **state) {
    start_all();
    for (int i = 0; i < 20; i++) {
        write_some(5);
        kl_fault_set(i % 2 ? "cluster.link.cut:5" : "cluster.link.lose:5,cluster.link.cut:9");
    }
    kl_fault_set(NULL);
    write_some(5);
    assert_same_entries();
}

static void a_node_with_another_secret_cannot_join(void **state) {
    struct kl_err err;
    struct kl_raft_state s;
    start(&engines[0]);
    start(&engines[1]);
    assert_int_equal(open_member(&engines[2], "another", &err), KL_OK);
    WAIT_FOR((kl_raft_state(engines[0].cluster, &s), s.members[1].reachable));
    assert_false(s.members[2].reachable);
    assert_int_equal(s.term, 0); /* the cluster does not bootstrap until all its nodes are connected */
    stop(&engines[2]);
    start(&engines[2]);
    write_some(10);
    assert_same_entries();
}

static void a_wiped_node_does_not_start_a_second_cluster(void **state) {
    struct kl_raft_state s;
    start_all();
    write_some(10);
    stop(&engines[0]);
    kl_dir_discard(engines[0].dir);
    engines[0].n = 0;
    engines[0].applied = (struct kl_position){0};
    start(&engines[0]);
    write_some(10);
    kl_raft_state(engines[0].cluster, &s);
    assert_int_equal(s.term, 0);
    stop(&engines[0]);
    assert_same_entries();
}

/* Returns true if the leader considers the node, with its current member id, a voter. */
static bool is_voter(struct engine *e) {
    struct kl_raft_state own, s;
    kl_raft_state(e->cluster, &own);
    kl_raft_state(leader()->cluster, &s);
    for (size_t i = 0; i < s.n_members; i++) {
        if (s.members[i].id == own.members[0].id) {
            return s.members[i].is_voter;
        }
    }
    return false;
}

static void lose_data(struct engine *e) {
    stop(e);
    kl_dir_discard(e->dir);
    e->n = 0;
    e->applied = (struct kl_position){0};
    start(e);
}

/* Checks that a node that lost its data directory is replaced automatically, and becomes a voter again. */
static void a_wiped_node_is_replaced(void **state) {
    replace_ms = 300;
    start_all();
    write_some(100);
    WAIT_FOR(all_caught_up());
    struct engine *lost = leader(), *other = lost == &engines[0] ? &engines[1] : &engines[0];
    lose_data(lost);
    write_some(20);
    WAIT_FOR(is_voter(lost));
    assert_same_entries();
    stop(other); /* a quorum now requires the node that lost its data */
    write_some(20);
    assert_same_entries();
    start(other);
    assert_same_entries();
    while (leader() != lost) {
        /* Make the node that was just replaced the leader. It then has to replace the next wiped node, without having
         * restarted since its own replacement. */
        struct engine *l = leader();
        stop(l);
        start(l);
    }
    lose_data(other);
    WAIT_FOR(is_voter(other));
    assert_same_entries();
}

/* Waits until the node has received a snapshot, installs the snapshot in the fake engine, and restarts the node. */
static void start_from_checkpoint(struct engine *e) {
    kl_autofree char *store = kl_xprintf("%s/store", e->dir), *file = kl_xprintf("%s/entries", store);
    struct kl_buf b = {0};
    struct kl_err err;
    WAIT_FOR(e->snapshot_received);
    stop(e);
    assert_true(kl_raft_has_pending_snapshot(e->dir));
    assert_int_equal(kl_raft_install_snapshot(e->dir, store, NULL, &err), KL_OK);
    assert_false(kl_raft_has_pending_snapshot(e->dir));
    assert_int_equal(kl_file_read(file, 1 << 20, &b, &err), KL_OK);
    memcpy(&e->applied, b.data, sizeof e->applied);
    memcpy(e->entries, b.data + sizeof e->applied, b.len - sizeof e->applied);
    e->n = (b.len - sizeof e->applied) / sizeof *e->entries;
    e->snapshot_received = false;
    kl_buf_deinit(&b);
    start(e);
}

/* Checks that the log kept for a stopped node is limited by log_keep_bytes, and that the node then catches up by
 * snapshot transfer. */
static void a_node_that_is_too_far_behind_gets_a_snapshot(void **state) {
    struct kl_raft_state s;
    election_ms = 600;
    log_keep_bytes = 1 << 20;
    start_all();
    write_some(20);
    WAIT_FOR(all_caught_up());
    struct engine *l = leader(), *stopped = l == &engines[0] ? &engines[1] : &engines[0];
    stop(stopped);
    uint64_t stopped_index = applied_of(stopped).index, term = l->leader_term;
    for (int i = 0; i < 20; i++) {
        assert_int_equal(write_at(l, next_number++, 100 << 10), KL_OK);
    }
    WAIT_FOR(all_caught_up());
    report_durable();
    WAIT_FOR(first_index(l) > stopped_index + 1);
    assert_true(first_index(l) <= stopped_index + 13);
    start(stopped);
    WAIT_FOR(stopped->snapshot_received);
    uint64_t first = first_index(l);
    write_some(20); /* these entries come after the snapshot that the node has received */
    stop(l);
    start_from_checkpoint(stopped);
    WAIT_FOR((kl_raft_state(stopped->cluster, &s), s.term >= term && s.first_index > first));
    write_some(20); /* with the old leader stopped, these commits require the restored node */
    assert_same_entries();
}

/* ---- file transfers and requests between nodes ---- */

#define FILE_BYTES ((size_t)5 << 20)

static enum kl_rc open_served(void *ctx, const char *rest, int *ret_fd, struct kl_err *err) {
    kl_autofree char *path = kl_xprintf("%s/%s", ((struct engine *)ctx)->dir, rest);
    *ret_fd = open(path, O_RDONLY | O_CLOEXEC);
    return *ret_fd >= 0 ? KL_OK : kl_fail(err, KL_E_FILE_NOT_FOUND, "file %s not found", rest);
}

static enum kl_rc reply_reversed(
    void *ctx, uint16_t from, const char *rest, struct kl_slice request, struct kl_buf *response, struct kl_err *err) {
    if (strcmp(rest, "never") == 0) { /* block until the node stops */
        WAIT_FOR(!((struct engine *)ctx)->cluster);
    }
    kl_buf_printf(response, "%u:", from);
    for (size_t i = request.len; i-- > 0;) {
        kl_buf_putc(response, request.ptr[i]);
    }
    return KL_OK;
}

static void serve_files(struct engine *e) {
    kl_peer_serve(e->cluster, &(struct kl_peer_source){"test", open_served, reply_reversed, e});
}

static void write_file(struct engine *e, const char *name, size_t bytes) {
    kl_autofree char *path = kl_xprintf("%s/%s", e->dir, name), *content = kl_xmalloc(bytes + 1);
    kl_random_bytes(content, bytes);
    assert_int_equal(kl_file_write_atomic(path, kl_slice(content, bytes), 0600, NULL), KL_OK);
}

static struct kl_deadline short_deadline(void) {
    return (struct kl_deadline){.deadline_ns = kl_clock_mono_ns() + 300000000};
}

static enum kl_rc fetch(
    struct engine *to, struct engine *from, const char *name, const struct kl_deadline *until, struct kl_err *err) {
    kl_autofree char *full = kl_xprintf("test/%s", name), *path = kl_xprintf("%s/%s", to->dir, name);
    enum kl_rc rc = kl_peer_fetch(
        to->cluster, &(struct kl_peer_fetch){.node = from->at.node, .name = full, .path = path, .until = until}, err);
    if (rc == KL_OK) {
        kl_autofree char *command = kl_xprintf("cmp '%s' '%s/%s'", path, from->dir, name);
        assert_int_equal(system(command), 0);
    }
    return rc;
}

/* Checks fetching files from another node and sending it requests, including errors and timeouts. */
static void nodes_exchange_files_and_requests(void **state) {
    struct kl_err err;
    struct kl_buf response = {0};
    struct engine *a = &engines[0], *b = &engines[1];
    start_all();
    write_some(1);
    WAIT_FOR(all_caught_up());
    serve_files(a);
    write_file(a, "large", FILE_BYTES + 1);
    write_file(a, "empty", 0);
    assert_int_equal(fetch(b, a, "large", NULL, &err), KL_OK);
    assert_int_equal(fetch(b, a, "empty", NULL, &err), KL_OK);
    for (size_t bytes = 1; bytes <= 3; bytes++) { /* a reused connection must open the file again */
        write_file(a, "repaired", bytes);
        assert_int_equal(fetch(b, a, "repaired", NULL, &err), KL_OK);
    }
    assert_int_equal(fetch(b, a, "none", NULL, &err), KL_E_FILE_NOT_FOUND);
    assert_string_equal(err.msg, "file none not found");
    assert_int_equal(fetch(a, b, "large", NULL, &err), KL_E_NOT_FOUND); /* node b has not registered a handler */

    struct kl_deadline until = short_deadline();
    struct kl_peer_request q = {.node = 1, .name = "test/now", .body = KL_S("abc"), .until = &until};
    assert_int_equal(kl_peer_call(b->cluster, &q, &response, &err), KL_OK);
    assert_true(kl_slice_eq_str(kl_buf_view(&response), "2:cba"));
    q.name = "test/never";
    assert_int_equal(kl_peer_call(b->cluster, &q, &response, &err), KL_E_TIMEOUT);
    q.node = 77;
    assert_int_equal(kl_peer_call(b->cluster, &q, &response, &err), KL_E_NOT_FOUND);
    kl_buf_deinit(&response);
    struct kl_raft *c = a->cluster;
    a->cluster = NULL; /* this unblocks the handler of "test/never" */
    kl_raft_stop(c);
    kl_raft_free(c);
    until = short_deadline(); /* without a deadline, the fetch would wait for the node to restart */
    assert_int_equal(fetch(b, a, "large", &until, &err), KL_E_TIMEOUT);
}

#define TEST(f) cmocka_unit_test_setup_teardown(f, new_cluster, end_cluster)

int main(void) {
    const struct CMUnitTest tests[] = {
        TEST(three_nodes_form_a_cluster),
        TEST(leader_fails_over_and_restarted_nodes_catch_up),
        TEST(a_reelected_leader_rejects_entries_from_a_stale_writer),
        TEST(a_restarted_node_learns_the_commit_index),
        TEST(the_log_keeps_entries_for_a_stopped_node),
        TEST(the_cluster_resumes_after_a_full_restart),
        TEST(nothing_is_acknowledged_without_a_quorum),
        TEST(cut_connections_and_lost_messages_lose_no_entry),
        TEST(a_node_with_another_secret_cannot_join),
        TEST(a_wiped_node_does_not_start_a_second_cluster),
        TEST(a_wiped_node_is_replaced),
        TEST(a_node_that_is_too_far_behind_gets_a_snapshot),
        TEST(nodes_exchange_files_and_requests),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}

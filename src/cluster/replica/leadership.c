/* Connects the engine to a cluster (raft/api.h). A node applies committed log entries, and accepts writes while
 * it is the leader.
 *
 * The cluster thread reports committed entries and leadership changes. Both are posted to the writer thread in order,
 * so a new leader has applied all earlier commits before it accepts writes. It then resumes the work that the previous
 * leader left unfinished: jobs, cleanups, erasures and index builds.
 *
 * Each node initializes its store with its own records. The first leader replicates its records as the first log entry,
 * and they replace those of the other nodes. The data of a former standalone server is in no log entry, so the other
 * nodes receive it by snapshot transfer.
 *
 * raft/README.md explains why no acknowledged commit is lost, although the store has no write-ahead log. */
#include "cluster/replica/follow.h"
#include "cluster/replica/repair.h"
#include "cluster/replica/replica.h"
#include "cluster/replica/state.h"
#include "ddl/upgrade.h"
#include "kv/corruption.h"
#include "raft/history.h"
#include "storage/archive/archive.h"
#include "storage/files/storages.h"
#include "storage/rpc/peer_requests.h"
#include "storage/writer/cursors.h"
#include "storage/writer/due/due.h"
#include "storage/writer/feed.h"
#include "storage/writer/module.h"
#include "storage/writer/relay.h"
#include "storage/writer/replicate.h"
#include "storage/writer/stream/stream.h"
#include "txn/open.h"

#include <signal.h>
#include <stdlib.h>
#include <unistd.h>

#define TARGET "cluster"
#define POLL_MS 1000

/* ---- work that only the leader or a standalone server does ---- */

enum kl_rc kl__resume_leader_work(struct kl_engine *e, struct kl_err *err) {
    KL_TRY(kl__format_migrate(e, err));
    KL__EACH_MODULE (m, e, prepare) {
        m->prepare(e);
    }
    kl__storages_mark(e);

    /* Take a snapshot before jobs resume, and read the cleanup records (pending deletions of table or index data) from
     * it. A resumed restore writes new cleanup records for the data that it is loading, and executing those would
     * delete that data. */
    struct kl_snapshot *before = kl_snapshot_take(e->options.store);
    enum kl_rc rc = kl__jobs_start(e->jobs, true, err);
    if (rc == KL_OK) {
        rc = kl__cleanup_resume(e, before, err);
    }
    kl_snapshot_release(e->options.store, before);
    KL_TRY(rc);

    KL__EACH_MODULE (m, e, resume) {
        KL_TRY(m->resume(e, err));
    }
    kl__due_scan(e);
    return KL_OK;
}

/* ---- events from the cluster thread to the writer thread ---- */

struct cluster_event {
    struct kl_task task;
    struct kl_engine *engine;
    bool is_leader;
    uint64_t term;
    size_t n;
    struct kl_raft_entry *entries[]; /* the event holds a reference to each entry */
};

static void post_event(struct kl_engine *e, struct cluster_event *x, void (*run)(struct kl_task *t)) {
    x->task.run = run;
    x->engine = e;
    kl_mailbox_post_always(&e->writers[0].box, &x->task);
}

static void on_failed(void *ctx, const struct kl_err *err) { kl__leave_cluster(ctx, err); }

/* Stores an entry of a group that is copying the global data, without updating the engine's memory. */
static enum kl_rc store_copied_entry(struct kl_engine *e, const struct kl_raft_entry *x, struct kl_err *err) {
    struct kl_commit commit = {.shard = KL_SHARD_META, .batch = e->shards[KL_SHARD_META].batch, .last_seq = 0};
    enum kl_rc rc = kl__entry_to_batch(x->bytes, commit.batch, &commit.last_seq, err);
    if (rc == KL_OK) {
        e->replication.applied = x->at;
        rc = kl__apply_commits(e, &commit, 1, err);
    }
    kl_batch_clear(commit.batch);
    return rc;
}

/* Restarts the node after the entry that begins or ends a copy of the global data. It applies no more entries. */
static enum kl_rc restart_for_copy(struct kl_engine *e, struct kl_err *err) {
    kl_autofree char *graphs = kl_xprintf("%s/vectors", e->options.data_dir);
    kl_dir_discard(graphs); /* they were derived from the old rows */

    /* The next startup chooses its mode from the store before it replays the log, so this entry must be flushed. */
    KL_TRY(kl_kv_flush(e->options.store, KL_CF_META, err));
    kl_log_info(TARGET, "restarting because group %u %s the global data", kl__own_group(e),
        kl__is_joining(e) ? "has copied" : "must copy");
    e->follows = true;
    e->replication.broken = true;
    kill(getpid(), KL_ENGINE_RESTART);
    return KL_OK;
}

/* Applies a committed entry, and leaves the cluster if that fails. An empty entry, such as a membership change, may
 * arrive after a later entry that this node committed itself, and is then skipped. */
static void apply_entry(struct kl_engine *e, const struct kl_raft_entry *x) {
    struct kl_err err;
    if (e->replication.broken) {
        return;
    }
    if (x->at.index <= e->replication.applied.index) {
        KL_ASSERT(x->bytes.len == 0); /* kl_raft_commit accepts no entry that would overtake one with data */
        return;
    }

    kl_err_clear(&err);
    enum kl_rc rc = KL_OK;
    if (x->bytes.len > 0) {
        rc = kl__is_joining(e) ? store_copied_entry(e, x, &err) : kl__follow(&e->writers[0], x->bytes, &x->at, &err);
    }
    if (rc == KL_OK && kl__lacks_global_data(e) != kl__is_joining(e)) {
        rc = restart_for_copy(e, &err);
    }

    /* A committed entry cannot be skipped, or this node would differ from the others. It applies nothing more, and a
     * restart continues from the position in the store. */
    if (rc != KL_OK) {
        e->follows = true;
        e->replication.broken = true;
        kl__stop_applying(e, &err);
        return;
    }

    /* This releases read barriers, so it comes after the store and the state in memory have been updated. */
    e->replication.applied = x->at; /* empty entries advance the applied position too */
    kl_raft_applied(e->cluster, x->at);
}

enum kl_rc kl__commit_entry(struct kl_engine *e, struct kl_slice entry, struct kl_err *err) {
    /* A joining group rejects ordinary writes, so e->follows stays set on its leader, which must still commit the
     * copy. */
    if (!e->replication.leads || e->replication.broken || (e->follows && !kl__is_joining(e))) {
        return kl__fail_not_leader(e, err);
    }
    KL_TRY(kl_raft_check_disk_space(e->cluster, KL_SPACE_LOW, err));

    /* kl_raft_commit takes over the memory of its argument, and the entry is needed again afterward. */
    struct kl_raft_entry committed = {.bytes = entry};
    struct kl_buf copy;
    kl_buf_init(&copy, entry.len + 1);
    kl_buf_slice(&copy, entry);
    enum kl_rc rc = copy.failed ? kl_fail_memory(err) : kl_raft_commit(e->cluster, &copy, &committed.at, err);
    kl_buf_deinit(&copy);
    if (rc == KL_E_COMMIT_UNKNOWN) {
        e->follows = true; /* as in kl__replicate */
    }
    KL_TRY(rc);

    /* The `committed` callback omits a proposal for which kl_raft_commit has succeeded. */
    KL_ASSERT(committed.at.index > e->replication.applied.index);
    apply_entry(e, &committed);
    if (e->replication.out_of_cluster) {
        return kl_fail(err, KL_E_COMMIT_UNKNOWN, "the cluster committed the entry, but this node could not store it");
    }
    return KL_OK;
}

static void run_committed(struct kl_task *t) {
    struct cluster_event *x = KL_CONTAINER_OF(t, struct cluster_event, task);
    KL_ASSERT_ON_WRITER(&x->engine->writers[0]);

    /* Pending commands end first, because kl__follow needs an empty batch. */
    kl__writer_flush(&x->engine->writers[0]);
    for (size_t i = 0; i < x->n; i++) {
        apply_entry(x->engine, x->entries[i]);
        kl_raft_entry_unref(x->entries[i]);
    }
    free(x);
}

static void on_committed(void *ctx, struct kl_raft_entry *const *entries, size_t n) {
    struct cluster_event *x = kl_xcalloc(1, sizeof(*x) + n * sizeof(struct kl_raft_entry *));
    memcpy(x->entries, entries, n * sizeof(struct kl_raft_entry *));
    x->n = n;
    post_event(ctx, x, run_committed);
}

/* ---- leadership ---- */

/* Replicates this node's initial records as the cluster's first entry, if nothing has been committed yet. */
static enum kl_rc bootstrap_cluster(struct kl_engine *e, struct kl_err *err) {
    /* A store without an applied log position holds the data of a former standalone server. */
    struct kl_position stored;
    enum kl_rc rc = kl_commit_log_applied(e->options.store, &stored, err);
    if (rc == KL_E_NOT_FOUND) {
        return KL_OK;
    }
    KL_TRY(rc);

    /* A new leader has applied all commits, so position 0 proves that no earlier leader has committed its records. */
    if (stored.index > 0) {
        return KL_OK;
    }

    struct kl_batch *batch = e->shards[KL_SHARD_META].batch;
    struct kl_iter *it = kl_iter_new(e->options.store, &(struct kl_iter_options){.cf = KL_CF_META});
    for (kl_iter_seek_first(it); kl_iter_valid(it); kl_iter_next(it)) {
        if (!kl_record_is_local(kl_iter_key(it))) {
            kl_batch_put(batch, KL_CF_META, kl_iter_key(it), kl_iter_value(it));
        }
    }
    rc = kl_iter_end(it, KL_OK, err);

    /* The batch belongs to the writer, so it is cleared in any case. */
    const struct kl_commit first = {
        .shard = KL_SHARD_META, .batch = batch, .last_seq = e->shards[KL_SHARD_META].last_seq};
    if (rc == KL_OK) {
        rc = kl__replicate(e, &first, 1, err);
    }
    if (rc == KL_OK) {
        rc = kl__commit(e, &first, 1, err);
    }
    kl_batch_clear(batch);
    return rc;
}

static void run_resume(struct kl_task *t) {
    struct cluster_event *x = KL_CONTAINER_OF(t, struct cluster_event, task);
    struct kl_err err;
    kl_err_clear(&err);
    if (x->engine->sharding->suspension == KL__NOT_SUSPENDED && kl__resume_leader_work(x->engine, &err) != KL_OK &&
        !x->engine->follows) {
        kl_log_error(TARGET,
            "could not resume the previous leader's unfinished work, which is left for the next leader: %s", err.msg);
    }
    (void)kl_fault("election.resumed");
    free(x);
}

/* Prepares the engine to accept writes after this node is elected, and schedules the resumption of unfinished work. If
 * the initial commits fail, the engine keeps rejecting writes until retry_leadership succeeds. Runs on the writer
 * thread. */
static void become_leader(struct kl_engine *e) {
    if (kl__is_joining(e)) {
        return; /* the group creates no records of its own; see cluster/sharding/join.c */
    }
    if (e->replication.transfers > 0) {
        e->replica->leadership_pending = true; /* the successor would miss new STREAM rows; see relay.h */
        return;
    }

    struct kl_err err;
    kl_err_clear(&err);
    enum kl_rc rc = bootstrap_cluster(e, &err);
    if (rc == KL_OK) {
        rc = kl__format_begin(e, &err);
    }
    if (rc == KL_OK) {
        rc = kl__cursors_on_election(e, &err);
    }

    /* Retry after a failure, except after KL_E_COMMIT_UNKNOWN, which ends this node's leadership. */
    bool is_retry = e->replica->leadership_pending;
    e->replica->leadership_pending = rc != KL_OK && rc != KL_E_COMMIT_UNKNOWN;
    if (rc != KL_OK) {
        if (!is_retry) {
            kl_log_warn(TARGET, "could not write the cluster's first log entry, will retry: %s", err.msg);
        }
        return;
    }

    /* State that only a leader maintains has missed the commits of other leaders. It is reset before e->follows admits
     * the first write. */
    for (unsigned i = 0; i < e->n_shards; i++) {
        free(e->shards[i].max_keys);
        e->shards[i].max_keys = NULL;
    }
    e->first_id = kl_snowflake_next(e->options.ids);
    KL__EACH_MODULE (m, e, become_leader) {
        m->become_leader(e);
    }
    e->follows = false;

    /* Resuming waits for the writer thread, so it must run on another one. */
    struct cluster_event *x = kl_xcalloc(1, sizeof(*x));
    x->engine = e;
    x->task.run = run_resume;
    if (kl_pool_post(e->background.thread, &x->task) != KL_OK) {
        free(x);
    }
}

static void run_retry(struct kl_task *t) {
    struct cluster_event *x = KL_CONTAINER_OF(t, struct cluster_event, task);
    KL_ASSERT_ON_WRITER(&x->engine->writers[0]);
    if (x->engine->replica->leadership_pending && x->engine->replication.leads && !x->engine->replication.broken) {
        kl__writer_flush(&x->engine->writers[0]);
        become_leader(x->engine);
    }
    free(x);
}

/* Retries a new leader's first commit if it was postponed, or was rejected, for example because disks were full. */
static void retry_leadership(struct kl_engine *e) {
    if (e->cluster != NULL && e->follows) {
        post_event(e, kl_xcalloc(1, sizeof(struct cluster_event)), run_retry);
    }
}

/* Stops the work that only a leader does, and ends the open transactions. */
static void become_follower(struct kl_engine *e) {
    struct kl_err err;
    e->follows = true;

    /* Retain as much of the Raft log as log_keep_bytes allows, because if this node is elected again, it does not know
     * at first which entries backups have yet to archive. */
    kl_raft_retain_log(e->cluster, 0);

    KL__EACH_MODULE (m, e, become_follower) {
        m->become_follower(e);
    }
    kl__open_end_all(e);
    if (kl__jobs_start(e->jobs, false, &err) != KL_OK) {
        kl_log_error(TARGET, "could not reload jobs, so system.jobs may be stale: %s", err.msg);
    }
}

/* Handles a role change on the writer thread, after flushing its pending commands. */
static void run_role(struct kl_task *t) {
    struct cluster_event *x = KL_CONTAINER_OF(t, struct cluster_event, task);
    KL_ASSERT_ON_WRITER(&x->engine->writers[0]);
    struct kl_engine *e = x->engine;
    (void)kl_fault("transfer.role");
    kl__writer_flush(&e->writers[0]);
    kl__writer_refresh(&e->writers[0]);

    /* A broken node has stopped applying entries, so it must not lead, even if it is elected. It must still step down,
     * because it keeps running until its store is repaired. */
    if (x->is_leader != e->replication.leads && !(x->is_leader && e->replication.broken)) {
        if (x->is_leader) {
            kl__relay_finish(e);
        }
        e->replication.leads = x->is_leader;
        kl_log_info(TARGET, "this server is now %s", x->is_leader ? "the leader" : "a follower");
        kl__relay_set_term(e, x->is_leader ? x->term : 0);
        if (x->is_leader) {
            (void)kl_fault("election.won");
            become_leader(e);
        } else {
            become_follower(e);
            (void)kl_fault("election.deposed");
        }
    }
    free(x);
}

static void on_role(void *ctx, bool leads, uint64_t term) {
    struct cluster_event *x = kl_xcalloc(1, sizeof(*x));
    x->term = term;
    x->is_leader = leads;
    post_event(ctx, x, run_role);
}

/* ---- disk and clock ---- */

/* Returns the free space level of the store. Also restarts the node if the store is deadlocked, because the cluster
 * thread calls this periodically, even while the writer thread and its timers are blocked. */
static enum kl_disk_space poll_disk_space(void *ctx) {
    struct kl_engine *e = ctx;
    struct kl_kv *s = e->options.store;
    if (!e->replica->requested_restart && kl_kv_is_deadlocked(s)) {
        kl_log_error(TARGET, "restarting because RocksDB did not resume writes after the disk was full");
        e->replica->requested_restart = true;
        kill(getpid(), KL_ENGINE_RESTART);
    }

    if (kl_kv_is_writable(s)) {
        return KL_SPACE_AMPLE;
    }
    if (kl_kv_is_full(s)) {
        return KL_SPACE_NONE;
    }
    return kl_kv_failed(s) && kl_kv_corruption(s) != NULL ? KL_SPACE_AMPLE : KL_SPACE_LOW;
}

static enum kl_store_state poll_store_state(void *ctx) {
    struct kl_engine *e = ctx;
    if (kl_kv_corruption(e->options.store) == NULL) {
        return KL_STORE_INTACT;
    }
    return e->replication.out_of_cluster || kl_kv_failed(e->options.store) ? KL_STORE_UNUSABLE : KL_STORE_CORRUPT;
}

/* Resets a follower's id generator after the clock was corrected backward. The generator is monotonic, so it would
 * otherwise stay at the wrong time. The log contains no ids that this follower generated at that time, so it can safely
 * restart after the highest logged id. */
static void run_clock(struct kl_task *t) {
    struct cluster_event *x = KL_CONTAINER_OF(t, struct cluster_event, task);
    KL_ASSERT_ON_WRITER(&x->engine->writers[0]);
    struct kl_engine *e = x->engine;
    if (e->follows) {
        atomic_store(&e->options.ids->state, 0);
        kl_snowflake_observe(e->options.ids, KL_MAX((int64_t)e->replication.last_seq, (int64_t)e->streams.seq));
        e->first_id = kl_snowflake_next(e->options.ids);
        for (unsigned i = 0; i < e->n_shards; i++) {
            kl__streams_limit_horizon(e->shards[i].streams, e->first_id);
        }
    }
    free(x);
}

static void on_clock(void *ctx) { post_event(ctx, kl_xcalloc(1, sizeof(struct cluster_event)), run_clock); }

/* Reports the log position that this node's store has written to disk, so that older entries can be discarded. */
static void report_durable(struct kl_engine *e) {
    struct kl_position at;
    struct kl_err err;
    if (e->cluster != NULL && kl_commit_log_durable(e->options.store, &at, &err) == KL_OK) {
        kl_raft_durable(e->cluster, at);
    }
}

/* ---- checkpoints ---- */

static void on_snapshot_received(void *ctx) { kill(getpid(), KL_ENGINE_RESTART); }

struct position_call {
    struct kl_shard_call call;
    struct kl_engine *engine;
    struct kl__wait wait;
    enum kl_rc rc;
    struct kl_err *err;
};

/* Writes the applied log position to the store, on the writer thread. The store normally records the position of an
 * empty entry only with the next nonempty one, but a checkpoint must include the last membership change. */
static void store_applied_position(struct kl_shard_call *call) {
    struct position_call *n = KL_CONTAINER_OF(call, struct position_call, call);
    struct kl_engine *e = n->engine;
    const struct kl_commit empty = {
        .shard = KL_SHARD_META, .batch = e->shards[KL_SHARD_META].batch, .last_seq = e->replication.last_seq};

    /* The position of a broken node may name an entry that its store lacks. */
    if (e->replication.broken || e->replication.applied.index == 0) {
        n->rc = kl_fail(n->err, KL_E_AGAIN, "the store has not applied any log entry yet");
    } else {
        n->rc = kl_commit_log_apply(e->log, &e->replication.applied, &empty, 1, n->err);
    }
    kl_batch_clear(empty.batch);
    kl__wait_done(&n->wait);
}

/* Creates a checkpoint of the store for a snapshot transfer. Involves the writer thread only if the stored position is
 * outdated, because the writer may be waiting for the very node that needs the checkpoint. */
static enum kl_rc create_checkpoint(void *ctx, const char *path, struct kl_position *ret, struct kl_err *err) {
    struct kl_engine *e = ctx;
    struct position_call n = {.call = {.shard = KL_SHARD_META, .run = store_applied_position}, .engine = e, .err = err};
    struct kl_raft_state s = {0};
    struct kl_position stored;
    if (e->cluster != NULL) {
        kl_raft_state(e->cluster, &s);
    }
    if (kl_commit_log_applied(e->options.store, &stored, err) != KL_OK || stored.index < s.applied_index) {
        kl__wait_init(&n.wait);
        kl_engine_call_always(e, &n.call);
        kl__wait_for(&n.wait);
        kl__wait_deinit(&n.wait);
    }
    KL_TRY(n.rc);
    return kl_commit_log_checkpoint(e->options.store, path, ret, err);
}

static enum kl_rc verify_file(void *ctx, const char *name, struct kl_err *err) {
    const struct kl_engine *e = ctx;
    return kl_kv_verify_file(e->options.store, name, err);
}

static enum kl_rc verify_checkpoint(void *ctx, const char *path, const _Atomic bool *cancelled, struct kl_err *err) {
    const struct kl_engine *e = ctx;
    return kl_kv_verify_checkpoint(path, e->options.master_key, cancelled, err);
}

/* ---- joining ---- */

struct join_call {
    struct kl_shard_call call;
    struct kl_engine *engine;
    struct kl_raft_options options;
    struct kl__wait wait;
    enum kl_rc rc;
    struct kl_err *err;
};

static void serve_peer_requests(struct kl_engine *e) {
    for (size_t i = 0; i < e->registry.n; i++) {
        const struct kl__module *m = e->registry.modules[i];
        for (size_t k = 0; k < KL_LEN(m->services) && m->services[k] != NULL; k++) {
            struct kl_peer_source source = *m->services[k];
            source.ctx = e;
            kl_peer_serve(e->cluster, &source);
        }
    }
}

/* Opens the cluster and registers the handlers for peer requests. Runs on the writer thread, so that thread cannot
 * process a cluster event before e->cluster is set. */
static enum kl_rc open_cluster(struct kl_engine *e, struct kl_raft_options *options, struct kl_err *err) {
    static const struct kl_raft_ops ops = {.committed = on_committed,
        .role = on_role,
        .failed = on_failed,
        .disk_space = poll_disk_space,
        .store_state = poll_store_state,
        .clock_went_back = on_clock,
        .snapshot_received = on_snapshot_received,
        .checkpoint = create_checkpoint,
        .verify_file = verify_file,
        .verify_checkpoint = verify_checkpoint};

    /* A crash may have taken the store back to an earlier position. Raft delivers the later entries again. */
    enum kl_rc rc = kl_commit_log_applied(e->options.store, &e->replication.applied, err);
    KL_TRY(kl_ignore_missing(rc));
    options->has_data = rc == KL_E_NOT_FOUND;
    options->applied = e->replication.applied;
    options->ops = &ops;
    options->ctx = e;

    struct kl_raft *c;
    KL_TRY(kl_raft_open(options, &c, err));
    e->replication.peer_pools = kl__peer_pools_new(options->commit_timeout_ms);
    e->cluster = c;           /* set after the pools, because other threads then use them */
    kl_raft_retain_log(c, 0); /* as in become_follower */

    e->replica->repair = kl__repair_start(e);
    serve_peer_requests(e);
    e->replication.relay_out = kl__relay_out_new(e, c);
    e->replication.relay_in = kl__relay_in_start(e, c);
    return KL_OK;
}

static void run_join(struct kl_shard_call *call) {
    struct join_call *j = KL_CONTAINER_OF(call, struct join_call, call);
    j->rc = open_cluster(j->engine, &j->options, j->err);
    kl__wait_done(&j->wait);
}

enum kl_rc kl_engine_join(struct kl_engine *e, const struct kl_raft_options *o, struct kl_err *err) {
    struct join_call j = {.call = {.shard = KL_SHARD_META, .run = run_join}, .engine = e, .options = *o, .err = err};
    KL_ASSERT(e->follows && e->cluster == NULL);
    kl__wait_init(&j.wait);
    kl_engine_call_always(e, &j.call);
    kl__wait_for(&j.wait);
    kl__wait_deinit(&j.wait);
    return j.rc;
}

bool kl_engine_has_streams(const struct kl_engine *e) { return kl__relay_is_current(e); }

bool kl_engine_wait_for_streams(struct kl_engine *e) {
    struct kl_err err;
    return kl__relay_wait(e, &err) == KL_OK;
}

void kl_engine_sync_streams(struct kl_engine *e) {
    struct kl_err err;
    e->replication.transfers++; /* the transfer that follows ends only with the process */
    if (kl__relay_await_copies(e, 0, &err) != KL_OK) {
        kl_log_warn("cluster", "STREAM rows may be lost when this server stops: %s", err.msg);
    }
}

bool kl_engine_left_cluster(const struct kl_engine *e) { return e->replication.out_of_cluster; }

struct kl_raft *kl_engine_cluster(const struct kl_engine *e) {
    return e->cluster;
}

/* ---- the module descriptor ---- */

static void stop_repair(struct kl_engine *e) { kl__repair_stop(e->replica->repair); }

static void free_repair(struct kl_engine *e) { kl__repair_free(e->replica->repair); }

const struct kl__module kl__replica_module = {
    .name = "replica",
    .records =
        {
            {.id = KL_META_SHARD},
            {.id = KL_META_APPLIED},
        },
    .timers =
        {
            {"durable position", report_durable, POLL_MS, POLL_MS, KL__ON_ALL_NODES, KL__TIMER_THREAD},
            {"leadership", retry_leadership, POLL_MS, POLL_MS, KL__ON_ALL_NODES, KL__TIMER_THREAD},
        },
    .stop_producers = stop_repair,
    .deinit = free_repair,
};

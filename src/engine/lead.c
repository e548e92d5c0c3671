/* Connects the engine to a cluster (cluster/cluster.h). A node applies committed log entries, and accepts writes while
 * it is the leader.
 *
 * The cluster thread reports committed entries and leadership changes. Both are posted to the writer thread in order,
 * so a new leader has applied all earlier commits before it accepts writes. It then resumes the work that the previous
 * leader left unfinished: jobs, cleanups, erasures and index builds.
 *
 * Each node initializes its store with its own records. The first leader replicates its records as the first log entry,
 * and they replace those of the other nodes. The data of a former standalone server is in no log entry, so the other
 * nodes receive it by snapshot transfer. */
#include "cluster/history.h"
#include "engine/agents/call_log.h"
#include "engine/archive/archive.h"
#include "engine/backup/peer.h"
#include "engine/ddl/ddl.h"
#include "engine/ddl/upgrade.h"
#include "engine/durable/internal.h"
#include "engine/engine.h"
#include "engine/follow.h"
#include "engine/housekeeping.h"
#include "engine/index/text.h"
#include "engine/repair.h"
#include "engine/scan/storages.h"
#include "engine/shard/relay.h"
#include "engine/standing/standing.h"
#include "engine/system/others.h"
#include "engine/topics/remote.h"
#include "engine/txn/open.h"
#include "engine/users/audit.h"
#include "engine/shard/stream.h"
#include "engine/users/erasure.h"
#include "engine/users/provision.h"

#include <signal.h>
#include <stdlib.h>
#include <unistd.h>

#define TARGET "cluster"

/* ---- work that only the leader or a standalone server does ---- */

enum kl_rc kl__take_lead(struct kl_engine *e, struct kl_err *err) {
    if (e->o.root_password.len > 0) {
        kl_engine_set_root_password(e, e->o.root_password);
    }
    kl__storages_mark(e);
    /* Read the cleanup records from an earlier snapshot. A resumed restore writes cleanup records for the data that it
     * loads, and those must not be executed. */
    struct kl_snapshot *before = kl_snapshot_take(e->o.store);
    enum kl_rc rc = kl__jobs_start(e->jobs, true, err);
    rc = rc == KL_OK ? kl__cleanup_resume(e, before, err) : rc;
    kl_snapshot_release(e->o.store, before);
    KL_TRY(rc);
    KL_TRY(kl__erasures_start(e, err));
    KL_TRY(kl__dba_tables(e, err));
    kl__prepare_accounts(e);
    kl__index_resume(e);
    return KL_OK;
}

/* ---- events from the cluster thread to the writer thread ---- */

struct news {
    struct kl_task task;
    struct kl_engine *engine;
    bool leads;
    uint64_t term;
    size_t n;
    struct kl_log_entry *entries[]; /* the event holds a reference to each entry */
};

static void post_news(struct kl_engine *e, struct news *x, void (*run)(struct kl_task *t)) {
    x->task.run = run;
    x->engine = e;
    kl_mailbox_post_always(&e->writers[0].box, &x->task);
}

static void on_failed(void *ctx, const struct kl_err *err) { kl__leave_cluster(ctx, err); }

/* Applies a committed entry unless it has already been applied, and leaves the cluster if that fails. A barrier entry
 * is empty, and may arrive after a later entry that this node committed itself. */
static void apply_entry(struct kl_engine *e, const struct kl_log_entry *x) {
    struct kl_err err;
    if (e->broken || x->at.index <= e->applied.index) {
        return;
    }
    kl_err_clear(&err);
    if (x->bytes.len > 0 && kl__follow(&e->writers[0], x->bytes, &x->at, &err) != KL_OK) {
        e->broken = true;
        kl__leave_cluster(e, &err);
        return;
    }
    e->applied = x->at; /* empty entries advance the position too */
    kl_cluster_applied(e->cluster, x->at);
}

static void run_committed(struct kl_task *t) {
    struct news *x = KL_CONTAINER_OF(t, struct news, task);
    kl__writer_flush(&x->engine->writers[0]);
    for (size_t i = 0; i < x->n; i++) {
        apply_entry(x->engine, x->entries[i]);
        kl_log_entry_unref(x->entries[i]);
    }
    free(x);
}

static void on_committed(void *ctx, struct kl_log_entry *const *entries, size_t n) {
    struct news *x = kl_xcalloc(1, sizeof(*x) + n * sizeof(struct kl_log_entry *));
    memcpy(x->entries, entries, n * sizeof(struct kl_log_entry *));
    x->n = n;
    post_news(ctx, x, run_committed);
}

/* ---- leadership ---- */

/* Replicates this node's initial records as the cluster's first entry, if nothing has been committed yet. */
static enum kl_rc found_cluster(struct kl_engine *e, struct kl_err *err) {
    struct kl_batch *batch = e->shards[KL_SHARD_META].batch;
    const struct kl_commit first = {KL_SHARD_META, batch, e->shards[KL_SHARD_META].last_seq};
    struct kl_position stored;
    enum kl_rc rc = kl_commit_log_applied(e->o.store, &stored, err);
    if (rc != KL_OK || stored.index > 0) {
        /* no stored position means that the data comes from a standalone server */
        return rc == KL_E_NOT_FOUND ? KL_OK : rc;
    }
    struct kl_iter *it = kl_iter_new(e->o.store, &(struct kl_iter_options){.cf = KL_CF_META});
    for (kl_iter_seek_first(it); kl_iter_valid(it); kl_iter_next(it)) {
        if (!kl_record_is_local(kl_iter_key(it))) {
            kl_batch_put(batch, KL_CF_META, kl_iter_key(it), kl_iter_value(it));
        }
    }
    rc = kl_iter_end(it, KL_OK, err);
    rc = rc == KL_OK ? kl__replicate(e, &first, 1, err) : rc;
    rc = rc == KL_OK ? kl__commit(e, &first, 1, err) : rc;
    kl_batch_clear(batch);
    return rc;
}

static void run_lead(struct kl_task *t) {
    struct news *x = KL_CONTAINER_OF(t, struct news, task);
    struct kl_err err;
    kl_err_clear(&err);
    if (kl__take_lead(x->engine, &err) != KL_OK && !x->engine->follows) {
        kl_log_error(TARGET,
            "could not resume the previous leader's unfinished work, which is left for the next leader: %s", err.msg);
    }
    free(x);
}

/* Prepares the engine to accept writes after this node is elected, and schedules the resumption of unfinished work. If
 * the initial commits fail, the engine keeps rejecting writes until kl__retry_leadership succeeds. Runs on the writer
 * thread. */
static void begin_to_lead(struct kl_engine *e) {
    struct kl_err err;
    kl_err_clear(&err);
    enum kl_rc rc = found_cluster(e, &err);
    rc = rc == KL_OK ? kl__format_begin(e, &err) : rc;
    bool is_retry = e->lead_waits;
    /* no retry after KL_E_COMMIT_UNKNOWN, which ends this node's leadership */
    e->lead_waits = rc != KL_OK && rc != KL_E_COMMIT_UNKNOWN;
    if (rc != KL_OK) {
        if (!is_retry) {
            kl_log_warn(TARGET, "could not write the cluster's first log entry, will retry: %s", err.msg);
        }
        return;
    }
    for (unsigned i = 0; i < e->n_shards; i++) {
        free(e->shards[i].max_keys);
        e->shards[i].max_keys = NULL;
    }
    e->first_id = kl_snowflake_next(e->o.ids);
    kl__standing_lead(e);
    e->follows = false;
    struct news *x = kl_xcalloc(1, sizeof(*x));
    x->engine = e;
    x->task.run = run_lead;
    if (kl_pool_post(e->background, &x->task) != KL_OK) {
        free(x);
    }
}

static void run_retry(struct kl_task *t) {
    struct news *x = KL_CONTAINER_OF(t, struct news, task);
    if (x->engine->lead_waits && x->engine->leads && !x->engine->broken) {
        kl__writer_flush(&x->engine->writers[0]);
        begin_to_lead(x->engine);
    }
    free(x);
}

void kl__retry_lead(struct kl_engine *e) {
    if (e->cluster != NULL && e->follows) {
        post_news(e, kl_xcalloc(1, sizeof(struct news)), run_retry);
    }
}

static void begin_to_follow(struct kl_engine *e) {
    struct kl_err err;
    e->follows = true;
    /* if this node is elected again, retain the log until it knows which entries the backup logs still need */
    kl_cluster_keep(e->cluster, 0);
    kl_topics_wake_all(e->topics); /* waiting consumers retry at the new leader */
    kl__open_end_all(e);
    if (kl__jobs_start(e->jobs, false, &err) != KL_OK) {
        kl_log_error(TARGET, "could not reload jobs, so system.jobs may be stale: %s", err.msg);
    }
}

/* Handles a role change on the writer thread, after flushing its pending commands. */
static void run_role(struct kl_task *t) {
    struct news *x = KL_CONTAINER_OF(t, struct news, task);
    struct kl_engine *e = x->engine;
    kl__writer_flush(&e->writers[0]);
    kl__writer_refresh(&e->writers[0]);
    if (x->leads != e->leads && !e->broken) {
        if (x->leads) {
            kl__relay_finish(e);
        }
        e->leads = x->leads;
        kl_log_info(TARGET, "this server is now %s", x->leads ? "the leader" : "a follower");
        kl__relay_lead(e, x->leads ? x->term : 0);
        if (x->leads) {
            begin_to_lead(e);
        } else {
            begin_to_follow(e);
        }
    }
    free(x);
}

static void on_role(void *ctx, bool leads, uint64_t term) {
    struct news *x = kl_xcalloc(1, sizeof(*x));
    x->term = term;
    x->leads = leads;
    post_news(ctx, x, run_role);
}

/* ---- disk and clock ---- */

static enum kl_room look_at_room(void *ctx) {
    struct kl_store *s = ((struct kl_engine *)ctx)->o.store;
    if (kl_store_is_writable(s)) {
        return KL_ROOM_AMPLE;
    }
    return kl_store_is_full(s) ? KL_ROOM_NONE : KL_ROOM_LOW;
}

/* Resets a follower's id generator after the clock was corrected backward. The generator is monotonic, so it would
 * otherwise stay at the wrong time. The log contains no ids that this follower generated at that time, so it can safely
 * restart after the highest logged id. */
static void run_clock(struct kl_task *t) {
    struct news *x = KL_CONTAINER_OF(t, struct news, task);
    struct kl_engine *e = x->engine;
    if (e->follows) {
        atomic_store(&e->o.ids->state, 0);
        kl_snowflake_observe(e->o.ids, KL_MAX((int64_t)e->last_seq, (int64_t)e->stream_seq));
        e->first_id = kl_snowflake_next(e->o.ids);
        for (unsigned i = 0; i < e->n_shards; i++) {
            kl__streams_limit_horizon(e->shards[i].streams, e->first_id);
        }
    }
    free(x);
}

static void on_clock(void *ctx) { post_news(ctx, kl_xcalloc(1, sizeof(struct news)), run_clock); }

void kl__tell_durable(struct kl_engine *e) {
    struct kl_position at;
    struct kl_err err;
    if (e->cluster != NULL && kl_commit_log_durable(e->o.store, &at, &err) == KL_OK) {
        kl_cluster_durable(e->cluster, at);
    }
}

/* ---- checkpoints ---- */

static void on_filled(void *ctx) { kill(getpid(), KL_ENGINE_RESTART); }

struct noting {
    struct kl_shard_call call;
    struct kl_engine *engine;
    struct kl__wait wait;
    enum kl_rc rc;
    struct kl_err *err;
};

/* Writes the applied log position to the store, on the writer thread. The store normally records the position of an
 * empty entry only with the next nonempty one, but a checkpoint must include the last membership change. */
static void note_applied(struct kl_shard_call *call) {
    struct noting *n = KL_CONTAINER_OF(call, struct noting, call);
    struct kl_engine *e = n->engine;
    const struct kl_commit nothing = {KL_SHARD_META, e->shards[KL_SHARD_META].batch, e->last_seq};
    n->rc = e->broken || e->applied.index == 0
                ? kl_fail(n->err, KL_E_AGAIN, "the store has not applied any log entry yet")
                : kl_commit_log_apply(e->log, &e->applied, &nothing, 1, n->err);
    kl_batch_clear(nothing.batch);
    kl__wait_done(&n->wait);
}

/* Creates a checkpoint of the store for a snapshot transfer. Involves the writer thread only if the stored position is
 * outdated, because the writer may be waiting for the very node that needs the checkpoint. */
static enum kl_rc make_checkpoint(void *ctx, const char *path, struct kl_position *ret, struct kl_err *err) {
    struct kl_engine *e = ctx;
    struct noting n = {.call = {.shard = KL_SHARD_META, .run = note_applied}, .engine = e, .err = err};
    struct kl_cluster_state s = {0};
    struct kl_position stored;
    if (e->cluster != NULL) {
        kl_cluster_state(e->cluster, &s);
    }
    if (kl_commit_log_applied(e->o.store, &stored, err) != KL_OK || stored.index < s.applied_index) {
        kl__wait_init(&n.wait);
        kl_engine_call_always(e, &n.call);
        kl__wait_for(&n.wait);
        kl__wait_deinit(&n.wait);
    }
    KL_TRY(n.rc);
    return kl_commit_log_checkpoint(e->o.store, path, ret, err);
}

/* ---- joining ---- */

struct joining {
    struct kl_shard_call call;
    struct kl_engine *engine;
    struct kl_cluster_options options;
    struct kl__wait wait;
    enum kl_rc rc;
    struct kl_err *err;
};

static void serve_questions(struct kl_engine *e) {
    const struct kl_peer_source kinds[] = {kl__consumer_questions, kl__list_questions, kl__kill_questions,
        kl__audit_notes, kl__durable_notes, kl__login_notes, kl__provision_questions, kl__text_notes,
        kl__temporary_questions, kl__call_notes};
    for (size_t i = 0; i < KL_LEN(kinds); i++) {
        kl_peer_serve(e->cluster, &(struct kl_peer_source){.kind = kinds[i].kind, .answer = kinds[i].answer, .ctx = e});
    }
}

/* Opens the cluster and registers the handlers for peer requests. Runs on the writer thread, so that thread cannot
 * process a cluster event before e->cluster is set. */
static void run_join(struct kl_shard_call *call) {
    static const struct kl_cluster_ops ops = {.committed = on_committed,
        .role = on_role,
        .failed = on_failed,
        .room = look_at_room,
        .clock_went_back = on_clock,
        .filled = on_filled,
        .checkpoint = make_checkpoint};
    struct joining *j = KL_CONTAINER_OF(call, struct joining, call);
    struct kl_engine *e = j->engine;
    struct kl_cluster *c;
    j->rc = kl_commit_log_applied(e->o.store, &e->applied, j->err);
    j->options.has_data = j->rc == KL_E_NOT_FOUND;
    j->rc = j->options.has_data ? KL_OK : j->rc;
    j->options.ops = &ops;
    j->options.ctx = e;
    j->options.applied = e->applied;
    j->rc = j->rc == KL_OK ? kl_cluster_open(&j->options, &c, j->err) : j->rc;
    if (j->rc == KL_OK) {
        e->cluster = c;
        kl_cluster_keep(c, 0);
        kl__backup_serve(e, c);
        kl__digests_serve(e);
        kl__ddl_cluster_serve(e);
        e->repair = kl__repair_start(e);
        e->asking = kl__asking_new(j->options.commit_timeout_ms);
        serve_questions(e);
        e->relay_out = kl__relay_out_new(e, c);
        e->relay_in = kl__relay_in_start(e, c);
    }
    kl__wait_done(&j->wait);
}

enum kl_rc kl_engine_join(struct kl_engine *e, const struct kl_cluster_options *o, struct kl_err *err) {
    struct joining j = {.call = {.shard = KL_SHARD_META, .run = run_join}, .engine = e, .options = *o, .err = err};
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

void kl_engine_share_streams(struct kl_engine *e) {
    struct kl_err err;
    if (kl__relay_await_copies(e, 0, &err) != KL_OK) {
        kl_log_warn("cluster", "STREAM rows may be lost when this server stops: %s", err.msg);
    }
}

bool kl_engine_is_out(const struct kl_engine *e) { return e->out_of_cluster; }

struct kl_cluster *kl_engine_cluster(const struct kl_engine *e) {
    return e->cluster;
}

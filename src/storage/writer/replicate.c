/* The two phases of a commit, which run on a writer thread:
 *
 *                    standalone server                   cluster
 *   kl__replicate    completes and checks the batches    also waits until a quorum has synced them as one log entry
 *   kl__commit       one synced write to the store       one write to the store, which has no write-ahead log
 *
 * A standalone server's commit is thus durable after the second phase (commit/commit_log.c), and a cluster's after the
 * first. A node's write includes the position of its entry, so after a crash the store shows where the Raft log must be
 * replayed from. A node has only one writer thread, and therefore applies the entries in the order of the log.
 *
 * With storage.durability = "async", a standalone server does not wait for the sync. */
#include "storage/writer/replicate.h"
#include "auth/committed.h"
#include "auth/user_keys.h"
#include "kv/corruption.h"
#include "raft/proposal.h"
#include "storage/writer/due/due.h"
#include "storage/writer/feed.h"
#include "storage/writer/handover.h"
#include "storage/writer/pipeline.h"
#include "storage/writer/shard_map.h"
#include "storage/writer/watchdog.h"
#include "storage/writer/writer.h"

#include <signal.h>
#include <stdlib.h>
#include <time.h>
#include <unistd.h>

#define FULL_DISK_MS 200              /* delay between attempts while the disk is full */
#define ENTRY_MAX ((size_t)1 << 30)   /* largest log entry that the members accept (raft/frame.c) */
#define SMALL_ENTRY ((size_t)1 << 20) /* an entry up to this size fits in the reserved log space of every member */

enum kl_rc kl__check_disk_space(struct kl_engine *e, struct kl_err *err) {
    return e->cluster != NULL ? kl_raft_check_disk_space(e->cluster, KL_SPACE_AMPLE, err)
                              : kl_kv_check_space(e->options.store, err);
}

void kl__release_disk_reserve(struct kl_engine *e) {
    if (e->cluster != NULL && kl_raft_disk_space(e->cluster) == KL_SPACE_NONE && kl_kv_is_full(e->options.store) &&
        kl_kv_release_reserve(e->options.store)) {
        kl_log_warn(
            "cluster", "no quorum has free disk space, so this node is releasing its reserved space for deletions");
    }
}

/* Completes and checks the batches. In a cluster, also encodes them as a log entry. */
static enum kl_rc prepare_entry(
    struct kl_engine *e, const struct kl_commit *commits, size_t n, struct kl_buf *entry, struct kl_err *err) {
    /* In a cluster, only this thread applies shard map records, so no shard can move before the entry is appended. */
    for (size_t i = 0; kl__is_sharded(e) && i < n; i++) {
        KL_TRY(kl__fence_batch(e, commits[i].batch, 0, err));
    }

    /* These records join the batches now, so that followers receive them and need not derive them. */
    for (size_t i = 0; e->options.user_keys != NULL && i < n; i++) {
        if (commits[i].shard == KL_SHARD_META) {
            KL_TRY(kl_user_keys_assign_written(e->options.user_keys, commits[i].batch, err));
        }
    }
    kl__due_before_commit(e, commits, n);
    if (e->cluster == NULL) {
        return KL_OK;
    }

    /* A committed entry cannot be withdrawn, so its size and the free space are checked first. Other groups add their
     * feed position to the entry, and need space for it. */
    KL_TRY(kl_raft_check_disk_space(e->cluster, KL_SPACE_LOW, err));
    kl_buf_init(entry, kl__has_other_groups(e) ? ENTRY_MAX - SMALL_ENTRY : ENTRY_MAX);
    enum kl_rc rc = kl_commit_log_entry(commits, n, entry, err);
    if (rc == KL_E_TOO_LARGE) {
        kl_fail(err, rc, "commit exceeds the cluster's limit of %zu MiB", ENTRY_MAX >> 20);
        kl_err_hint(err, "Write fewer rows at a time.");
    }
    KL_TRY(rc);
    return entry->len > SMALL_ENTRY ? kl_kv_check_commit(e->options.store, entry->len, err) : KL_OK;
}

enum kl_rc kl__replicate_begin(
    struct kl_engine *e, const struct kl_commit *commits, size_t n, struct kl_raft_proposal **ret, struct kl_err *err) {
    kl_auto_buf entry = {0};
    KL_ASSERT(e->cluster == NULL || e->n_writers == 1);
    enum kl_rc rc = prepare_entry(e, commits, n, &entry, err);
    if (rc != KL_OK) {
        kl__due_after_commit(e, commits, n, false);
        return rc;
    }
    *ret = e->cluster != NULL ? kl_raft_propose(e->cluster, &entry) : NULL;
    if (*ret != NULL && e->replication.n_proposals++ == 0) {
        e->replication.quorum_awaited_ms = kl_clock_mono_ms();
    }
    return KL_OK;
}

enum kl_rc kl__replicate_end(struct kl_engine *e, const struct kl_commit *commits, size_t n,
    struct kl_raft_proposal *proposal, struct kl_err *err) {
    KL__ACTIVITY("waiting for a quorum");
    struct kl_position at;
    enum kl_rc rc = kl_raft_outcome(proposal, &at, err);
    e->replication.quorum_awaited_ms = --e->replication.n_proposals > 0 ? kl_clock_mono_ms() : 0;
    if (rc == KL_OK && e->replication.broken) {
        rc = kl_fail(err, KL_E_COMMIT_UNKNOWN, "the cluster committed the write, but this node could not store it");
    }
    if (rc == KL_OK) {
        e->replication.applied = at;
        e->replication.committed_index = at.index;
    } else {
        kl__due_after_commit(e, commits, n, false);
    }
    if (rc == KL_E_COMMIT_UNKNOWN) {
        /* The outcome of the commit is unknown, and later writes could depend on it. Reject writes, as a follower does,
         * until the Raft log shows the outcome. */
        e->follows = true;
    }
    return rc;
}

enum kl_rc kl__replicate(struct kl_engine *e, const struct kl_commit *commits, size_t n, struct kl_err *err) {
    struct kl_raft_proposal *proposal;
    KL_ASSERT(kl__pipeline_is_empty(e->writers));
    KL_TRY(kl__replicate_begin(e, commits, n, &proposal, err));
    return proposal != NULL ? kl__replicate_end(e, commits, n, proposal, err) : KL_OK;
}

/* An entry that the cluster has committed must reach the store, so this retries while the disk is full. */
static enum kl_rc store_commits(struct kl_engine *e, const struct kl_commit *commits, size_t n, struct kl_err *err) {
    enum kl_rc rc;
    if (kl__has_other_groups(e) && kl__owns_global_data(e) && !kl__is_joining(e)) {
        KL_TRY(kl__feed_record(e, commits, n, err));
    }
    KL__ACTIVITY(KL__WRITING_TO_STORE);
    while ((rc = kl_commit_log_apply(e->log, &e->replication.applied, commits, n, err)) == KL_E_DISK_FULL &&
           !e->stopping) {
        KL__ACTIVITY("waiting for free disk space");
        kl__release_disk_reserve(e); /* called here because timers cannot fire while this thread is blocked */
        nanosleep(&(struct timespec){.tv_nsec = FULL_DISK_MS * 1000000}, NULL);
    }
    for (size_t i = 0; rc == KL_OK && i < n; i++) {
        e->replication.last_seq = KL_MAX(e->replication.last_seq, commits[i].last_seq);
    }
    return rc;
}

enum kl_rc kl__apply_commits(struct kl_engine *e, const struct kl_commit *commits, size_t n, struct kl_err *err) {
    if (!kl__may_lack_shards(e)) {
        KL_TRY(store_commits(e, commits, n, err));
        return kl__shard_map_update(e, commits, n, err);
    }

    KL__ACTIVITY("applying changes of the shard map");
    struct kl__handovers handovers = {0};
    enum kl_rc rc = kl__handovers_begin(e, commits, n, &handovers, err);
    if (rc == KL_OK) {
        rc = store_commits(e, commits, n, err);
    }
    if (rc == KL_OK) {
        rc = kl__handovers_end(e, commits, n, &handovers, err);
    }
    free(handovers.all);
    return rc;
}

/* Rows of STREAM tables are not in the Raft log, so their highest _seq is tracked separately. The cursor for such a
 * table is at least 1, because a scan treats 0 as no bound. */
int64_t kl_engine_cursor(struct kl_engine *e, enum kl_table_type type) {
    if (e->cluster == NULL) {
        return kl_snowflake_next(e->options.ids);
    }
    if (type == KL_TABLE_SHARED && kl__has_other_groups(e)) {
        return e->sharding->feed_seq; /* this group's own _seq may exceed that of rows that have yet to arrive */
    }
    return type == KL_TABLE_STREAM ? KL_MAX((int64_t)e->streams.seq, 1) : e->replication.last_seq;
}

/* Updates the state in memory that depends on whether this node's own batches were committed. */
static void after_commit(struct kl_engine *e, const struct kl_commit *commits, size_t n, bool is_committed) {
    kl__due_after_commit(e, commits, n, is_committed);
    for (size_t i = 0; i < n; i++) {
        if (is_committed && commits[i].shard == KL_SHARD_META && e->options.tokens != NULL) {
            kl_tokens_committed(e->options.tokens, commits[i].batch);
        }
    }
}

enum kl_rc kl__commit(struct kl_engine *e, const struct kl_commit *commits, size_t n, struct kl_err *err) {
    if (e->cluster == NULL) {
        KL__ACTIVITY(KL__WRITING_TO_STORE);
        enum kl_rc rc = kl_commit_log_commit(e->log, commits, n, err);
        after_commit(e, commits, n, rc == KL_OK);
        KL_TRY(rc);
        return kl__shard_map_update(e, commits, n, err);
    }

    /* While this node leads, it announces a commit only after kl_raft_applied, so no follower shows a row earlier. */
    enum kl_rc rc = kl_fault("cluster.store") ? kl_fail(err, KL_E_IO, "fault point cluster.store")
                                              : kl__apply_commits(e, commits, n, err);
    after_commit(e, commits, n, rc == KL_OK);
    if (rc == KL_OK) {
        kl_raft_applied(e->cluster, e->replication.applied);
        return KL_OK;
    }

    /* The cluster has committed the log entry, but this node failed to store it and therefore must not apply any later
     * entry. A restart replays the entry from the Raft log. */
    const struct kl_err cause = *err;
    e->replication.broken = true;
    e->follows = true;
    /* After KL_E_DISK_FULL the server is already stopping, so the node need not leave the cluster. */
    if (rc != KL_E_DISK_FULL) {
        kl__stop_applying(e, &cause);
    }
    return kl_fail(
        err, KL_E_COMMIT_UNKNOWN, "the cluster committed the write, but this node could not store it: %s", cause.msg);
}

void kl__stop_applying(struct kl_engine *e, const struct kl_err *cause) {
    if (kl_kv_corruption(e->options.store) == NULL) {
        kl__leave_cluster(e, cause);
        return;
    }
    e->replication.out_of_cluster = true;
    kl_log_error("cluster", "this node applies no more changes until its store is repaired: %s", cause->msg);
}

void kl__leave_cluster(struct kl_engine *e, const struct kl_err *cause) {
    e->replication.out_of_cluster = true;
    kl_log_error("cluster", "shutting down because this node is no longer part of the cluster: %s", cause->msg);
    kill(getpid(), SIGTERM);
}

/* ---- errors on followers ---- */

enum kl_rc kl__fail_not_leader(const struct kl_engine *e, struct kl_err *err) {
    struct kl_raft_state s = {0};
    if (e->cluster != NULL) {
        kl_raft_state(e->cluster, &s);
    }
    const struct kl_raft_member *leader = kl_raft_leader(&s);
    if (leader == NULL) {
        return kl_fail(err, KL_E_NOT_LEADER, "this node is not the leader and no leader is known, try again");
    }
    return kl_fail(err, KL_E_NOT_LEADER, "this node is not the leader. Leader: %s", leader->api_addr);
}

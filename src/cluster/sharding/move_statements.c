/* The CLUSTER statements that move shards and change the state of groups. They block in the query pool of group 0's
 * leader, and validate each change on the writer thread. */
#include "admin/backup/restore/lost_shards.h"
#include "cluster/sharding/tasks_internal.h"
#include "ddl/ddl.h"
#include "modules/users/audit.h"
#include "raft/members.h"
#include "storage/jobs/backfill_record.h"

#define ATTEMPTS 3
#define CONFIRM_POLL_MS 2

static unsigned count_shards(struct kl_engine *e, uint16_t group) {
    unsigned n = 0;
    for (unsigned shard = KL_SHARD_USER0; shard < e->n_shards; shard++) {
        n += kl__shard_placement(e, (uint16_t)shard).owner == group;
    }
    return n;
}

/* ---- MOVE SHARD ---- */

struct request {
    struct kl__move move; /* the id is 0 if no attempt has started */
    uint16_t source, target;
    uint64_t n_stops;           /* the number of STOP REBALANCE statements before this one */
    char job[KL__JOB_ID_BYTES]; /* the job that has prevented the last attempt, or empty */
};

/* Starts an attempt, unless the shard has arrived or is pinned, or one of the two groups takes part in another move. */
static enum kl_rc start_attempt(struct kl_engine *e, struct kl_batch *b, void *ctx, struct kl_err *err) {
    struct request *x = ctx;
    const struct kl__shard_placement p = kl__shard_placement(e, x->move.shard);
    struct kl__raft_group target;
    KL_TRY(kl__find_group(e, x->target, &target, err));
    if (target.state != KL__GROUP_ACTIVE) {
        return kl_fail(err, KL_E_EXEC, "group %u is %s, and accepts no shards", x->target,
            target.state == KL__GROUP_JOINING ? "still joining" : "draining");
    }
    KL_TRY(kl__check_move_target(e, x->move.shard, x->target, err));
    if (p.is_lost) {
        return kl_fail(err, KL_E_EXEC, "the data of shard %d was lost", x->move.shard - KL_SHARD_USER0);
    }
    if (e->sharding->layer->moves.n_stops != x->n_stops) {
        return kl_fail(err, KL_E_EXEC, "the move was aborted by CLUSTER STOP REBALANCE");
    }
    if (p.owner != x->target && !kl__group_is_moving(e, p.owner) && !kl__group_is_moving(e, x->target) &&
        !kl__shard_is_pinned(e, x->move.shard, x->job)) {
        x->source = p.owner;
        x->move.id = kl__move_start(e, b, x->move.shard, x->target);
    }
    return KL_OK;
}

/* Blocks until the target owns the shard, or ATTEMPTS moves have been aborted. The deadline applies only
 * while no attempt can start. */
static enum kl_rc run_attempts(
    struct kl_engine *e, struct request *x, const struct kl_deadline *until, struct kl_err *err) {
    int n_attempts = 0;
    for (uint64_t version = 0; !e->stopping && !e->follows; kl__move_wait_for_map(e, &version)) {
        const struct kl__shard_placement p = kl__shard_placement(e, x->move.shard);
        if (p.move_id != 0) {
            continue;
        }
        if (p.owner == x->target) {
            return KL_OK;
        }
        if (n_attempts == ATTEMPTS) {
            kl_fail(
                err, KL_E_EXEC, "the move of shard %d was aborted %d times", x->move.shard - KL_SHARD_USER0, ATTEMPTS);
            kl_err_hint(err, "Check system.raft_groups, and the log of the target group's leader.");
            return KL_E_EXEC;
        }
        uint16_t other = kl__group_is_silent(e, p.owner) ? p.owner : x->target;
        if (n_attempts > 0 && kl__group_is_silent(e, other)) {
            return kl_fail(err, KL_E_EXEC, "the move was aborted, and group %u is offline", other);
        }
        x->move.id = 0;
        x->job[0] = '\0';
        KL_TRY(kl__sharding_change(e, start_attempt, x, err));
        KL_TRY(kl_fault_check("move.start", err));
        if (x->move.id == 0 && kl_deadline_check(until, err) != KL_OK) {
            if (x->job[0] != '\0') {
                kl_err_hint(err, "The shard cannot move until job %s has ended. See system.jobs.", x->job);
            }
            return err->rc;
        }
        n_attempts += x->move.id != 0;
    }
    return kl__fail_not_leader(e, err);
}

/* Waits until both groups have applied the switch, for at most cluster.replication_timeout_ms. */
static void wait_for_groups(struct kl_engine *e, const struct request *x) {
    const uint16_t groups[] = {x->source, x->target};
    struct kl__feed_position at = {0};
    (void)kl__feed_position_at(e, NULL, &at, &(struct kl_err){0});
    int64_t until_ms = kl_clock_mono_ms() + e->replication.peer_pools->leader_ms;
    pthread_mutex_lock(&e->sharding->lock);
    for (size_t i = 0; i < KL_LEN(groups); i++) {
        while (groups[i] != 0 && e->sharding->layer->confirmed[groups[i]] < at.position && !e->stopping &&
               kl_clock_mono_ms() < until_ms) {
            kl__shard_map_wait(e, CONFIRM_POLL_MS);
        }
    }
    pthread_mutex_unlock(&e->sharding->lock);
}

/* Runs MOVE SHARD. The planner starts no moves in the meantime, because it would keep the groups occupied. */
static enum kl_rc move_shard(struct kl__ddl *d, const struct kl_plan_cluster *p, struct kl_err *err) {
    struct kl_engine *e = d->run->engine;
    struct kl__moves *moves = &e->sharding->layer->moves;
    struct request x = {.move.shard = KL_SHARD_USER0 + p->shard, .target = p->group, .n_stops = moves->n_stops};
    if (p->shard >= e->user_shards) {
        return kl_fail(err, KL_E_NOT_FOUND, "shard %u does not exist", p->shard);
    }
    kl_pool_wait_begin();
    moves->n_statements++;
    enum kl_rc rc = run_attempts(e, &x, &d->run->ctx.until, err);
    moves->n_statements--;
    if (rc == KL_OK && kl__has_other_groups(e)) {
        wait_for_groups(e, &x);
    }
    kl_pool_wait_end();
    kl__ddl_set_message(d, "Shard %u is in group %u", p->shard, p->group);
    return rc;
}

/* ---- the statements that are one commit ---- */

/* Runs DRAIN GROUP or RESUME GROUP. */
static enum kl_rc set_state(struct kl__ddl *d, struct kl_batch *b, enum kl__group_state state, struct kl_err *err) {
    struct kl_engine *e = d->run->engine;
    uint16_t group = d->stmt->bound.plan->cluster->group;
    struct kl__raft_group record;
    KL_TRY(kl__find_joined_group(e, group, &record, err));
    record.state = state;
    kl__raft_group_put(b, group, &record);
    kl__ddl_set_message(d, "Group %u is %s", group, state == KL__GROUP_ACTIVE ? "active" : "draining");
    if (state == KL__GROUP_DRAINING) {
        kl__goal_put(e, b, KL__GOAL_DRAIN);
    }
    return KL_OK;
}

/* Checks that other groups can receive all shards of a group. */
static enum kl_rc check_other_is_active(struct kl_engine *e, uint16_t group, struct kl_err *err) {
    KL_TRY(kl__check_tag_remains(e, group, err));
    for (uint16_t other = 0; other < KL_RAFT_GROUPS_MAX; other++) {
        if (other != group && kl__raft_group(e, other).state == KL__GROUP_ACTIVE) {
            return KL_OK;
        }
    }
    return kl_fail(err, KL_E_EXEC, "group %u is the only active group", group);
}

static enum kl_rc check_drained(struct kl_engine *e, uint16_t group, struct kl_err *err) {
    if (count_shards(e, group) > 0 || kl__group_is_moving(e, group)) {
        kl_fail(err, KL_E_EXEC, "group %u still has shards", group);
        kl_err_hint(err, "Run CLUSTER DRAIN GROUP, and wait until system.raft_groups shows no shards.");
        return KL_E_EXEC;
    }
    return KL_OK;
}

/* Aborts the moves of an offline group, and assigns its shards to the other active groups in turn, as lost shards. */
static enum kl_rc abandon_shards(struct kl_engine *e, struct kl_batch *b, uint16_t group, struct kl_err *err) {
    int64_t elected_ms = kl_raft_leader_since_ms(e->cluster); /* a new leader has received no reports yet */
    if (!kl__group_is_silent(e, group) || kl_clock_mono_ms() - elected_ms < KL__GROUP_SILENT_MS) {
        kl_fail(err, KL_E_EXEC, "group %u still has shards, and may be online", group);
        kl_err_hint(err, "Drain the group. To discard its data instead, stop its servers and wait %d seconds.",
            KL__GROUP_SILENT_MS / 1000);
        return KL_E_EXEC;
    }
    uint16_t owner = group;
    for (unsigned shard = KL_SHARD_USER0; shard < e->n_shards; shard++) {
        const struct kl__shard_placement p = kl__shard_placement(e, (uint16_t)shard);
        if (p.owner == group) {
            bool is_eligible[KL_RAFT_GROUPS_MAX];
            if (kl__eligible_groups(e, kl_tag_map()->of_shard[shard], group, is_eligible) == 0) {
                kl__eligible_groups(e, NULL, group, is_eligible); /* the shard was already misplaced */
            }
            kl__reassign_lost(e, b, (uint16_t)shard, is_eligible, &owner);
        } else if (p.target == group) {
            kl__move_abort(e, b, (uint16_t)shard);
        }
    }
    return KL_OK;
}

/* Deletes the record of a group. Its servers then exit (directory.c). */
static enum kl_rc remove_group(
    struct kl_engine *e, struct kl_batch *b, const struct kl_plan_cluster *p, struct kl_err *err) {
    if (p->group == 0) {
        return kl_fail(err, KL_E_EXEC, "group 0 cannot be removed, because it writes the global data");
    }
    KL_TRY(kl__find_group(e, p->group, &(struct kl__raft_group){0}, err));
    KL_TRY(check_other_is_active(e, p->group, err));
    if (check_drained(e, p->group, err) != KL_OK) {
        KL_TRY(p->force ? abandon_shards(e, b, p->group, err) : err->rc);
        kl_err_clear(err);
    }
    if (p->force && kl__raft_group(e, p->group).state > KL__GROUP_JOINING) {
        kl__backfills_put_lost(e, b);
    }
    kl__raft_group_put(b, p->group, &(struct kl__raft_group){.state = KL__GROUP_ABSENT});
    return KL_OK;
}

/* Adds the records of a statement other than MOVE SHARD to the batch. */
static enum kl_rc change_groups(struct kl_engine *e, struct kl_batch *b, void *ctx, struct kl_err *err) {
    struct kl__ddl *d = ctx;
    const struct kl_plan_cluster *p = d->stmt->bound.plan->cluster;
    switch (p->action) {
    case KL_CLUSTER_REBALANCE_SHARDS:
        kl__goal_put(e, b, kl__has_other_groups(e) ? KL__GOAL_BALANCE : KL__GOAL_NONE);
        kl__ddl_set_message(d, "Rebalancing has started");
        return KL_OK;
    case KL_CLUSTER_STOP_REBALANCE:
        for (unsigned shard = KL_SHARD_USER0; shard < e->n_shards; shard++) {
            kl__move_abort(e, b, (uint16_t)shard);
        }
        kl__goal_put(e, b, KL__GOAL_NONE);
        e->sharding->layer->moves.n_stops++;
        kl__ddl_set_message(d, "Rebalancing has stopped");
        return KL_OK;
    case KL_CLUSTER_DRAIN_GROUP:
        KL_TRY(check_other_is_active(e, p->group, err));
        return set_state(d, b, KL__GROUP_DRAINING, err);
    case KL_CLUSTER_RESUME_GROUP:
        return set_state(d, b, KL__GROUP_ACTIVE, err);
    case KL_CLUSTER_REMOVE_GROUP:
        kl__ddl_set_message(d, "Group %u was removed", p->group);
        if (count_shards(e, p->group) > 0) {
            kl__ddl_set_message(d, "Group %u was removed, and %u shard(s) are lost. Run RESTORE SHARDS FROM a backup",
                p->group, count_shards(e, p->group));
        }
        return remove_group(e, b, p, err);
    case KL_CLUSTER_RESET_SHARD:
        kl__ddl_set_message(d, "Shard %u was reset", p->shard);
        return kl__reset_lost_shard(e, b, KL_SHARD_USER0 + p->shard, err);
    default:
        KL_UNREACHABLE();
    }
}

/* Saves the audit log of a group that is about to be removed. FORCE accepts the loss of an unavailable group's log. */
static enum kl_rc save_audit_log(struct kl_engine *e, const struct kl_plan_cluster *p, struct kl_err *err) {
    bool has_log = p->group != 0 && kl__raft_group(e, p->group).state > KL__GROUP_JOINING;
    if (!has_log) {
        return KL_OK;
    }
    if (!p->force) {
        KL_TRY(check_drained(e, p->group, err));
    }
    enum kl_rc rc = kl__copy_audit_log(e, p->group, err);
    if (rc != KL_E_CLUSTER_UNAVAILABLE) {
        return rc;
    }
    if (p->force) {
        kl_log_warn("groups", "removing group %u without its audit log: %s", p->group, err->msg);
        kl_err_clear(err);
        return KL_OK;
    }
    kl_fail(err, KL_E_EXEC, "cannot copy the audit log of group %u, which is unavailable", p->group);
    kl_err_hint(err, "Start the group's servers, or add FORCE to discard its audit log.");
    return KL_E_EXEC;
}

/* Writes the audit log entry and runs the statement. As in ddl_cluster.c, the entry comes first, because a move may
 * outlast this leader. */
static enum kl_rc run_statement(struct kl__ddl *d, struct kl_err *err) {
    struct kl_engine *e = d->run->engine;
    const struct kl_plan_cluster *p = d->stmt->bound.plan->cluster;
    if (!kl__is_sharded(e)) {
        kl_fail(err, KL_E_EXEC, "sharding is not enabled");
        kl_err_hint(err, "Run CLUSTER ENABLE SHARDING.");
        return KL_E_EXEC;
    }
    if (kl__run_unblocks_recovery(d->run)) {
        kl__ddl_set_message(d, "The recovery continues without group %u, whose shards are lost", p->group);
        return kl__rebuild_without(e, p->group, err);
    }
    KL_TRY(kl__fence_shard(e, KL_SHARD_META, NULL, NULL, err));
    struct kl__audit_entry entry;
    if (kl__audit_of(d->stmt->bound.plan, &d->stmt->session, d->run->request->arena, &entry)) {
        entry.details = d->stmt->inner;
        KL_TRY(kl__audit_sync(e, &entry, err));
    }
    if (p->action == KL_CLUSTER_REMOVE_GROUP) {
        KL_TRY(save_audit_log(e, p, err));
        if (!p->force && p->group != 0 && kl__raft_group(e, p->group).state > KL__GROUP_JOINING) {
            KL_TRY(kl__backfills_gather(e, &d->run->ctx.until, err));
        }
    }
    if (p->action >= KL_CLUSTER_SET_TAG) {
        return kl__change_tags(d, err);
    }
    return p->action == KL_CLUSTER_MOVE_SHARD ? move_shard(d, p, err) : kl__sharding_change(e, change_groups, d, err);
}

void kl__move_statement_run(struct kl__ddl *d) { kl__ddl_finish(d, run_statement(d, d->run->err)); }

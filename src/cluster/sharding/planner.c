/* Starts and ends shard moves (move_internal.h), on the leader of group 0. The planner stores only its goal and derives
 * each move from the current shard map, so a new leader simply continues.
 *
 *     groups/move                     event u8 | pause in milliseconds u32
 *     KL_META_REBALANCE u8            -> enum kl__goal u8 */
#include "cluster/sharding/tasks_internal.h"

/* A move that lasts this long counts as progress, because a stalled one is aborted earlier. */
#define LONG_MOVE_MS 60000
#define BACKOFF_MS 1000 /* time after an abort in which the planner starts no move */

static const char goal_key[] = {KL_META_REBALANCE};

/* ---- records ---- */

static enum kl__goal read_goal(struct kl_engine *e) {
    struct kl_pinned record = {0};
    enum kl_rc rc = kl_kv_get(e->options.store, NULL, KL_CF_META, kl_slice(goal_key, sizeof(goal_key)), &record, NULL);
    enum kl__goal goal = rc == KL_OK && record.value.len == 1 ? (enum kl__goal)record.value.ptr[0] : KL__GOAL_NONE;
    kl_pinned_release(&record);
    return goal;
}

void kl__goal_put(struct kl_engine *e, struct kl_batch *b, enum kl__goal goal) {
    const char value = (char)goal;
    if (goal != KL__GOAL_DRAIN || read_goal(e) != KL__GOAL_BALANCE) {
        kl_batch_put(b, KL_CF_META, kl_slice(goal_key, sizeof(goal_key)), kl_slice(&value, 1));
    }
}

bool kl__group_is_moving(struct kl_engine *e, uint16_t group) {
    for (unsigned shard = KL_SHARD_USER0; shard < e->n_shards; shard++) {
        const struct kl__shard_placement p = kl__shard_placement(e, (uint16_t)shard);
        if (p.move_id != 0 && (p.owner == group || p.target == group)) {
            return true;
        }
    }
    return false;
}

uint64_t kl__move_start(struct kl_engine *e, struct kl_batch *b, uint16_t shard, uint16_t target) {
    struct kl__shard_placement p = kl__shard_placement(e, shard);
    KL_ASSERT(p.move_id == 0 && p.owner != target);
    KL_ASSERT(kl__group_matches(e, target, kl_tag_map()->of_shard[shard]));

    /* The id is unique, so the stage records and delayed requests of earlier moves never match it. */
    p.move_id = (uint64_t)kl_snowflake_next(e->options.ids);
    p.target = target;
    kl__shard_placement_put(b, shard, &p);
    e->sharding->layer->moves.progress_ms[target] = kl_clock_mono_ms();
    (void)kl_fault("move.plan");
    return p.move_id;
}

bool kl__move_abort(struct kl_engine *e, struct kl_batch *b, uint16_t shard) {
    struct kl__shard_placement p = kl__shard_placement(e, shard);
    if (p.move_id == 0) {
        return false;
    }

    /* An abort is safe at every stage, because the target serves nothing before the switch. Clearing the id unfreezes
     * the source, and makes the target delete its copy. */
    p.move_id = p.target = 0;
    kl__shard_placement_put(b, shard, &p);
    e->sharding->layer->moves.n_aborted++;
    e->sharding->layer->moves.aborted_ms = kl_clock_mono_ms();
    return true;
}

size_t kl__eligible_groups(
    struct kl_engine *e, const struct kl_tag_placement *p, int except, bool ret[KL_RAFT_GROUPS_MAX]) {
    bool is_active[KL_RAFT_GROUPS_MAX];
    size_t n = 0, n_active = 0;
    for (uint16_t group = 0; group < KL_RAFT_GROUPS_MAX; group++) {
        const struct kl__raft_group record = kl__raft_group(e, group);
        is_active[group] = record.state == KL__GROUP_ACTIVE && group != except;
        ret[group] = is_active[group] && strcmp(record.tag, p != NULL ? p->tag : "") == 0;
        n += ret[group];
        n_active += is_active[group];
    }
    if (n > 0 || p != NULL) {
        return n;
    }
    memcpy(ret, is_active, sizeof(is_active));
    return n_active;
}

void kl__reassign_lost(struct kl_engine *e, struct kl_batch *b, uint16_t shard,
    const bool is_eligible[KL_RAFT_GROUPS_MAX], uint16_t *owner) {
    KL_ASSERT(memchr(is_eligible, true, KL_RAFT_GROUPS_MAX) != NULL);
    do {
        *owner = (*owner + 1) % KL_RAFT_GROUPS_MAX;
    } while (!is_eligible[*owner]);
    uint32_t epoch = kl__shard_placement(e, shard).epoch + 1;
    kl__shard_placement_put(b, shard, &(struct kl__shard_placement){.owner = *owner, .epoch = epoch, .is_lost = true});
}

/* ---- events of the participants ---- */

struct event {
    struct kl__move move;
    enum kl__move_event kind;
    uint32_t pause_ms;
};

/* Adds the outcome of a move to the batch. */
static enum kl_rc end_move(struct kl_engine *e, struct kl_batch *b, void *ctx, struct kl_err *err) {
    const struct event *x = ctx;

    /* Both outcomes clear the move's id, and this check runs on the writer thread just before the commit. If a switch
     * and an abort compete, the second one therefore fails. */
    KL_TRY(kl__move_check(e, x->move, err));
    if (x->kind == KL__MOVE_ABORT) {
        kl__move_abort(e, b, x->move.shard);
        return kl_fault_check("move.abort", err);
    }

    /* The target requests the switch only after READY, so the source is frozen and need not be contacted. The new epoch
     * makes kl__fence_shard reject snapshots from before the move. */
    const struct kl__shard_placement p = kl__shard_placement(e, x->move.shard);
    kl__shard_placement_put(b, x->move.shard,
        &(struct kl__shard_placement){.owner = p.target, .epoch = p.epoch + 1, .last_pause_ms = x->pause_ms});
    return kl_fault_check("move.switch", err);
}

/* Records the progress of a move, or commits its outcome. */
static enum kl_rc handle_event(struct kl_engine *e, struct event x, struct kl_err *err) {
    struct kl__moves *moves = &e->sharding->layer->moves;
    if (x.kind == KL__MOVE_PROGRESS) {
        KL_TRY(kl__move_check(e, x.move, err));
        moves->progress_ms[kl__shard_placement(e, x.move.shard).target] = kl_clock_mono_ms();
        return KL_OK;
    }

    KL_TRY(kl__sharding_change(e, end_move, &x, err));
    if (x.kind == KL__MOVE_ABORT) {
        return kl_fault_check("move.aborted", err);
    }
    moves->n_completed++;
    e->sharding->rebalanced_us = kl_clock_wall_us();
    kl_histogram_ns_shared(&moves->pause_ns, (int64_t)x.pause_ms * 1000000);
    return kl_fault_check("move.switched", err);
}

enum kl_rc kl__serve_move_event(struct kl__sharding_call *call, struct kl_err *err) {
    struct event x;
    KL_TRY(kl__move_read_request(call, &x.move, err));
    x.kind = kl_read_u8(&call->body);
    x.pause_ms = kl_read_le32(&call->body);
    call->body.failed |= x.kind > KL__MOVE_ABORT;
    KL_TRY(kl__check_read(&call->body, err));
    return handle_event(call->engine, x, err);
}

enum kl_rc kl__move_report(
    struct kl_engine *e, struct kl__move move, enum kl__move_event event, uint32_t pause_ms, struct kl_err *err) {
    if (kl__owns_global_data(e)) {
        return handle_event(e, (struct event){move, event, pause_ms}, err);
    }

    kl_auto_buf body = {0};
    kl_auto_buf response = {0};
    struct kl_reader r;
    kl__move_begin_request(e, move, &body);
    kl_buf_u8(&body, (uint8_t)event);
    kl_buf_le32(&body, pause_ms);
    const struct kl__group_request q = {.name = "groups/move", .body = kl_buf_view(&body)};
    return kl__sharding_call(e, q, &response, &r, err);
}

/* ---- planning ---- */

/* A group's part of one *class* of shards, which is either those of a placement or the untagged ones. Each class is
 * balanced separately. */
struct share {
    bool is_eligible, is_available; /* an available group is online, and takes part in no move */
    bool must_give;                 /* the group is draining, or lacks the tag of the class */
    bool has_quota;
    int shards; /* the number of shards after the current moves */
    int excess; /* how far that is above the group's quota */
};

/* Computes each group's excess. The remainder of the division stays with the largest groups, which saves moves. Returns
 * true if a move is in progress. */
static bool compute_shares(struct kl_engine *e, const struct kl_tag_placement *placement,
    const bool is_eligible[KL_RAFT_GROUPS_MAX], struct share shares[KL_RAFT_GROUPS_MAX]) {
    int n_eligible = 0, n_shards = 0;
    bool is_moving = false;
    for (uint16_t group = 0; group < KL_RAFT_GROUPS_MAX; group++) {
        enum kl__group_state state = kl__raft_group(e, group).state;
        shares[group] = (struct share){.is_eligible = is_eligible[group],
            .is_available = group == 0,
            .must_give = state != KL__GROUP_ACTIVE || !kl__group_matches(e, group, placement)};
        n_eligible += is_eligible[group];
        if (group != 0 && state > KL__GROUP_JOINING) {
            struct kl__group_status status;
            kl__group_status(e, group, &status);
            shares[group].is_available = kl__group_is_online(&status) && !status.is_suspended;
        }
    }

    /* A moving shard counts for its target, so that no second move is planned for the same imbalance. A move of any
     * class makes both groups unavailable, because a group takes part in one move at a time. */
    for (unsigned shard = KL_SHARD_USER0; shard < e->n_shards; shard++) {
        const struct kl__shard_placement p = kl__shard_placement(e, (uint16_t)shard);
        struct share *holder = &shares[p.move_id != 0 ? p.target : p.owner];
        bool counts = !p.is_lost && kl_tag_map()->of_shard[shard] == placement;
        holder->shards += counts;
        holder->excess = holder->shards;
        n_shards += counts;
        if (p.move_id != 0) {
            shares[p.owner].is_available = shares[p.target].is_available = false;
            is_moving = true;
        }
    }

    /* An ineligible group gets no quota, so all of its shards are excess. */
    for (int rank = 0; rank < n_eligible; rank++) {
        struct share *largest = NULL;
        for (struct share *s = shares; s < shares + KL_RAFT_GROUPS_MAX; s++) {
            if (s->is_eligible && !s->has_quota && (largest == NULL || s->shards > largest->shards)) {
                largest = s;
            }
        }
        KL_ASSERT(largest != NULL);
        largest->has_quota = true;
        largest->excess -= n_shards / n_eligible + (rank < n_shards % n_eligible);
    }
    return is_moving;
}

/* Adds the next step toward the goal for one class of shards to the batch, if one is possible now. Returns false if the
 * class has reached the goal, or has no eligible group. */
static bool plan_class(
    struct kl_engine *e, struct kl_batch *b, const struct kl_tag_placement *placement, enum kl__goal goal) {
    bool is_eligible[KL_RAFT_GROUPS_MAX];
    if (kl__eligible_groups(e, placement, -1, is_eligible) == 0) {
        return false;
    }

    /* A lost shard has no data to move. No restore loads a misplaced one, so its owner can simply be replaced. */
    uint16_t owner = 0;
    for (size_t i = 0; placement != NULL && i < placement->n_shards; i++) {
        if (kl__shard_placement(e, placement->shards[i]).is_lost && kl__shard_is_misplaced(e, placement->shards[i])) {
            kl__reassign_lost(e, b, placement->shards[i], is_eligible, &owner);
        }
    }
    if (kl_batch_count(b) > 0) {
        return true;
    }

    /* The source has the largest excess among the available groups that should give up shards, and the target is the
     * available group furthest below its quota. A group that should give up shards counts as remaining work even while
     * it is unavailable. */
    struct share shares[KL_RAFT_GROUPS_MAX];
    bool has_work = compute_shares(e, placement, is_eligible, shares);
    int source = -1, target = -1;
    for (int group = 0; group < KL_RAFT_GROUPS_MAX; group++) {
        const struct share *s = &shares[group];
        bool gives = s->excess > 0 && (goal == KL__GOAL_BALANCE || s->must_give);
        has_work |= gives;
        if (s->is_available && gives && (source < 0 || s->excess > shares[source].excess)) {
            source = group;
        } else if (s->is_available && s->excess < (target < 0 ? 0 : shares[target].excess)) {
            target = group;
        }
    }

    /* The search starts at a random shard, so that one that cannot be moved does not block the others. */
    unsigned first = (unsigned)kl_random_below(e->user_shards);
    for (unsigned i = 0; source >= 0 && target >= 0 && i < e->user_shards; i++) {
        uint16_t shard = (uint16_t)(KL_SHARD_USER0 + (first + i) % e->user_shards);
        const struct kl__shard_placement p = kl__shard_placement(e, shard);
        bool is_candidate = p.owner == source && !p.is_lost && kl_tag_map()->of_shard[shard] == placement;
        if (is_candidate && !kl__shard_is_pinned(e, shard, NULL)) {
            kl__move_start(e, b, shard, (uint16_t)target);
            break;
        }
    }
    return has_work;
}

/* Takes one step toward the goal, or clears the goal if it has been reached. Placements come first, because their
 * users cannot be created until the shards have arrived. */
static enum kl_rc plan_move(struct kl_engine *e, struct kl_batch *b, void *ctx, struct kl_err *err) {
    const struct kl_tag_map *map = kl_tag_map();
    enum kl__goal goal = read_goal(e);
    if (goal == KL__GOAL_NONE) {
        return KL_OK;
    }

    /* The map does not show the records in the batch until they are committed, so planning stops after the first
     * class that adds any. */
    bool has_work = false;
    for (size_t i = 0; i <= map->n_placements && kl_batch_count(b) == 0; i++) {
        has_work |= plan_class(e, b, i < map->n_placements ? &map->placements[i] : NULL, goal);
    }
    if (!has_work) {
        kl__goal_put(e, b, KL__GOAL_NONE);
    }
    return KL_OK;
}

/* Aborts the moves whose target has stopped reporting. `elected_ms` is when this node became the leader. */
static enum kl_rc abort_stalled(struct kl_engine *e, int64_t elected_ms, struct kl_err *err) {
    for (unsigned shard = KL_SHARD_USER0; shard < e->n_shards; shard++) {
        const struct kl__shard_placement p = kl__shard_placement(e, (uint16_t)shard);
        if (p.move_id == 0) {
            continue;
        }

        /* Progress reports are not replicated, so a new leader counts from its election. */
        int64_t progress_ms = e->sharding->layer->moves.progress_ms[p.target];
        int64_t idle_ms = kl_clock_mono_ms() - KL_MAX(progress_ms, elected_ms);
        bool is_offline = idle_ms > KL__GROUP_SILENT_MS && kl__group_is_silent(e, p.target);
        if (idle_ms > KL__MOVE_STALL_MS || is_offline) {
            KL_TRY(kl__move_report(e, (struct kl__move){(uint16_t)shard, p.move_id}, KL__MOVE_ABORT, 0, err));
            kl_log_warn("groups", "aborted the move of shard %u, because group %u made no progress",
                shard - KL_SHARD_USER0, p.target);
        }
    }
    return KL_OK;
}

/* Returns true if a move has been copying for LONG_MOVE_MS. */
static bool has_long_move(struct kl_engine *e) {
    for (unsigned shard = KL_SHARD_USER0; shard < e->n_shards; shard++) {
        uint64_t id = kl__shard_placement(e, (uint16_t)shard).move_id;
        if (id != 0 && kl_clock_wall_ms() - kl_snowflake_ms((int64_t)id) >= LONG_MOVE_MS) {
            return true;
        }
    }
    return false;
}

/* Publishes the state of the rebalance, for backups and for system.problems. */
static void publish_progress(struct kl_engine *e) {
    bool is_rebalancing = !e->follows && read_goal(e) != KL__GOAL_NONE;
    if (!e->sharding->is_rebalancing || has_long_move(e)) {
        e->sharding->rebalanced_us = kl_clock_wall_us();
    }
    e->sharding->is_rebalancing = is_rebalancing;
}

void *kl__planner_main(void *engine) {
    struct kl_engine *e = engine;
    const struct kl__moves *moves = &e->sharding->layer->moves;
    struct kl_err last = {0};
    int64_t elected_ms = kl_clock_mono_ms();
    kl_thread_name("planner");
    for (uint64_t version = 0; !e->stopping; kl__move_wait_for_map(e, &version)) {
        publish_progress(e);
        if (e->follows) {
            elected_ms = kl_clock_mono_ms();
            continue;
        }

        struct kl_err err = {0};
        err.rc = abort_stalled(e, elected_ms, &err);

        /* A running MOVE SHARD statement takes precedence over the planner. */
        bool may_plan = moves->n_statements == 0 && kl_clock_mono_ms() - moves->aborted_ms >= BACKOFF_MS;
        if (err.rc == KL_OK && may_plan && e->sharding->is_rebalancing) {
            err.rc = kl__sharding_change(e, plan_move, NULL, &err);
        }
        kl__sharding_log_failure(e, "plan shard moves", &err, &last);
    }
    return NULL;
}

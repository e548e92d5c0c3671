/* The module's descriptor and threads, and the dispatch of other groups' calls (calls.c). */
#include "cluster/sharding/pages.h"
#include "cluster/sharding/tasks_internal.h"
#include "storage/rpc/group_notifications.h"
#include "storage/rpc/routing.h"
#include "storage/scan/scan_users.h"
#include "storage/writer/module.h"
#include "storage/writer/relay.h"
#include "system/gather.h"
#include "txn/dml/proposal.h"
#include "txn/group_locks.h"

#include <stdlib.h>

#define POLL_MS 1000

/* ---- calls ---- */

static const struct {
    const char *name;
    kl__sharding_handler *handle;
} handlers[] = {
    {"report", kl__serve_report},
    {"survey", kl__serve_survey},
    {"recovered", kl__serve_recovered},
    {"feed", kl__serve_feed},
    {"streams", kl__serve_streams},
    {"position", kl__serve_position},
    {"time", kl__serve_time},
    {"keys", kl__serve_global_keys},
    {"catalog", kl__serve_catalog},
    {"audit", kl__serve_audit},
    {"probe", kl__serve_probe},
    {"move", kl__serve_move_event},
    {"task", kl__serve_task},
    {"pull", kl__serve_pull},
    {"freeze", kl__serve_freeze},
    {"page", kl__serve_page},
    {"digest", kl__serve_digest},
};

/* Rejects a call from another database. A sender that has no global data yet names none. */
static enum kl_rc check_database(const struct kl__sharding_call *call, uint32_t database, struct kl_err *err) {
    struct kl_engine *e = call->engine;
    if (database == 0 || database == kl__database_identity(e)) {
        return KL_OK;
    }
    if (kl__database_identity(e) == 0) { /* an empty group 0 may be about to copy that database */
        KL_TRY(kl__check_suspension(e, err));
    }
    e->sharding->foreign_group = call->group;
    e->sharding->foreign_ms = kl_clock_mono_ms();
    return kl_fail(err, KL_E_CONFLICT, "groups %u and %u have different databases", kl__own_group(e), call->group);
}

/* Rejects a call to or from servers of group 0 that a recovery has replaced. KL_E_NOT_LEADER makes the sender try the
 * other addresses, which include the survivor's. */
static enum kl_rc check_group0(const struct kl__sharding_call *call, bool is_member, struct kl_err *err) {
    uint32_t own = kl__count_group0_recoveries(call->engine), known = call->n_recoveries;
    bool is_replaced = kl__owns_global_data(call->engine) && own < known;
    if (is_replaced && is_member && call->engine->sharding->suspension != KL__RECOVERING) {
        kl__sharding_suspend(call->engine, KL__EXPELLED);
    }
    if (is_replaced || (call->group == 0 && known < own)) {
        return kl_fail(err, KL_E_NOT_LEADER, "a server of group 0 has data from before the group's recovery");
    }
    return KL_OK;
}

/* Returns true if a suspended group serves a request. It takes part in a recovery of group 0, unless it was removed. */
static bool serves_while_suspended(const struct kl__sharding_call *call, const char *name) {
    if (call->group != 0) {
        return strcmp(name, "report") == 0;
    }
    return call->engine->sharding->suspension != KL__EXPELLED &&
           (strcmp(name, "survey") == 0 || strcmp(name, "keys") == 0 || strcmp(name, "catalog") == 0);
}

/* Checks the envelope of a request, and passes its body to the handler. */
static enum kl_rc serve(
    void *ctx, uint16_t from, const char *name, struct kl_slice request, struct kl_buf *response, struct kl_err *err) {
    struct kl_engine *e = ctx;
    struct kl__sharding_call call = {.engine = e, .response = response};
    if (strcmp(name, "addresses") == 0) {
        return kl__serve_directory(&call, err);
    }
    bool is_survey = strcmp(name, "survey") == 0; /* it also needs the groups that are copying the global data */
    if (!e->sharding->layer->is_open || (is_survey ? !kl__sharding_is_leader(e) : e->follows)) {
        return kl__fail_not_leader(e, err);
    }
    if (name[0] == '\0') { /* the sender is a follower in this group */
        return e->sharding->suspension == KL__EXPELLED
                   ? kl_fail(err, KL_E_CONFLICT, "this group was removed or replaced")
                   : kl__serve_directory(&call, err);
    }

    kl_reader_init(&call.body, request);
    call.group = kl_read_le16(&call.body);
    call.identity = kl_read_le32(&call.body);
    uint16_t receiver = kl_read_le16(&call.body);
    call.n_recoveries = kl_read_le32(&call.body);
    uint32_t database = kl_read_le32(&call.body);
    if (call.body.failed || call.group >= KL_RAFT_GROUPS_MAX || call.group == receiver) {
        return kl_fail(err, KL_E_INVALID_INPUT, "malformed request");
    }
    if (receiver != kl__own_group(e)) {
        return kl_fail(err, KL_E_NOT_LEADER, "the node at this address is in group %u", kl__own_group(e));
    }
    KL_TRY(check_database(&call, database, err));
    const struct kl__raft_group sender = kl__raft_group(e, call.group);
    bool is_member = call.group == 0 || (sender.state != KL__GROUP_ABSENT && sender.identity == call.identity);
    KL_TRY(is_survey ? KL_OK : check_group0(&call, is_member, err));
    if (!is_member && strcmp(name, "report") != 0) {
        return kl_fail(err, KL_E_PERMISSION_DENIED, "group %u is not registered", call.group);
    }
    if (!serves_while_suspended(&call, name)) {
        KL_TRY(kl__check_suspension(e, err));
    }
    kl__sharding_read_clock(e, &call.body);
    kl_buf_le64(response, (uint64_t)e->replication.last_seq);

    for (size_t i = 0; i < KL_LEN(handlers); i++) {
        if (strcmp(handlers[i].name, name) == 0) {
            return handlers[i].handle(&call, err);
        }
    }
    return kl_fail(err, KL_E_UNSUPPORTED, "request \"groups/%s\" requires a newer version of KalamDB", name);
}

/* ---- threads ---- */

void kl__sharding_start_threads(struct kl_engine *e) {
    static kl__sharding_thread *const in_group0[] = {
        kl__directory_main, kl__waiters_main, kl__mover_main, kl__planner_main, kl__tasks_main, NULL};
    static kl__sharding_thread *const in_others[] = {kl__directory_main, kl__waiters_main, kl__mover_main,
        kl__feed_main, kl__position_main, kl__streams_main, kl__tasks_main, NULL};
    kl__sharding_thread *const *mains = kl__owns_global_data(e) ? in_group0 : in_others;
    struct kl__sharding_layer *g = e->sharding->layer;
    /* Feed entries may remain to be trimmed after the last other group was removed. */
    bool has_work = kl__has_other_groups(e) || e->sharding->has_feed || e->sharding->suspension != KL__NOT_SUSPENDED;
    if (!has_work || !g->is_open) {
        return;
    }
    pthread_mutex_lock(&e->sharding->lock);
    for (; !e->stopping && mains[g->n_threads] != NULL; g->n_threads++) {
        KL_MUST(kl_thread_start(&g->threads[g->n_threads], mains[g->n_threads], e) == 0);
    }
    pthread_mutex_unlock(&e->sharding->lock);
}

void kl_sharding_start(struct kl_engine *e, const struct kl_raft_peer *seeds, size_t n_seeds) {
    for (size_t i = 0; i < n_seeds; i++) {
        kl__group_add_seed(e, 0, &seeds[i]);
    }
    kl__directory_load(e);
    kl__recovery_check(e);
    e->sharding->layer->is_open = true;
    kl_peer_serve_groups(e->cluster, &e->sharding->is_enabled);
    kl__sharding_start_threads(e);
}

/* ---- the module ---- */

/* Releases what this node holds for other groups that no longer use it. */
static void expire_abandoned(struct kl_engine *e) {
    kl__group_locks_expire(e);
    kl__user_cursors_expire(e);
}

/* Creates the layer. Rejects a node that would write files which the other groups cannot read. */
static enum kl_rc start(struct kl_engine *e, struct kl_err *err) {
    e->sharding->layer = kl_xcalloc(1, sizeof(*e->sharding->layer));
    e->sharding->tasks = &kl__group_tasks;
    pthread_mutex_init(&e->sharding->layer->tasks.lock, NULL);
    kl__relay_cond_init(&e->sharding->layer->tasks.done);
    if (kl__has_other_groups(e) && kl_slice_str(e->options.sharding.local_url).len == 0) {
        return kl_fail(err, KL_E_INVALID_INPUT, "storage.local_url must be set in a cluster with several groups");
    }
    if (e->options.sharding.enable) {
        kl__timer_add(e, (struct kl__timer_spec){"sharding setting", kl__sharding_apply_setting, POLL_MS, POLL_MS,
                             KL__ON_LEADER, KL__BACKGROUND_THREAD});
    }
    if (e->options.follows) {
        kl__timer_add(e, (struct kl__timer_spec){"sharding threads", kl__sharding_start_threads, POLL_MS, POLL_MS,
                             KL__ON_ALL_NODES, KL__BACKGROUND_THREAD});
        kl__timer_add(e, (struct kl__timer_spec){
                             "abandoned locks", expire_abandoned, POLL_MS, POLL_MS, KL__ON_ALL_NODES, KL__OWN_THREAD});
        kl__timer_add(e, (struct kl__timer_spec){"missed notifications", kl__notify_groups_of_gaps, POLL_MS, POLL_MS,
                             KL__ON_ALL_NODES, KL__TIMER_THREAD});
    }
    return KL_OK;
}

static void stop_threads(struct kl_engine *e) {
    if (e->sharding == NULL || e->sharding->layer == NULL) {
        return;
    }
    pthread_mutex_lock(&e->sharding->lock);
    size_t n = e->sharding->layer->n_threads;
    e->sharding->layer->n_threads = 0;
    pthread_cond_broadcast(&e->sharding->changed);
    pthread_cond_broadcast(&e->sharding->new_version);
    pthread_mutex_unlock(&e->sharding->lock);
    for (size_t i = 0; i < n; i++) {
        pthread_join(e->sharding->layer->threads[i], NULL);
    }
    kl__task_work_stop(e, NULL);
}

static void deinit(struct kl_engine *e) {
    if (e->sharding != NULL) {
        kl__user_cursors_expire(e);
        kl__proposals_free(e->sharding->proposals);
        if (e->sharding->layer != NULL) {
            kl__pages_sweep(e);
        }
        free(e->sharding->layer);
    }
}

static void become_leader(struct kl_engine *e) {
    e->sharding->layer->gap_seq = e->sharding->feed_seq;
    kl__recovery_check(e);
}

static void release_shard(struct kl_engine *e, uint16_t shard, bool was_owner) {
    void (*released)(void *listener, uint16_t shard) = e->sharding->layer->moves.released;
    if (was_owner && released != NULL) {
        released(e->sharding->layer->moves.listener, shard);
    }
}

static enum kl_rc apply_task(struct kl__replicated *r, const struct kl_op *op, struct kl_err *err) {
    r->engine->sharding->has_read_tasks = false;
    return KL_OK;
}

static const struct kl_peer_source service = {.kind = "groups", .handle = serve};

const struct kl__module kl__sharding_module = {
    .name = "groups",
    .records = {{.id = KL_META_GROUP}, {.id = KL_META_PLACEMENT}, {.id = KL_META_MOVE}, {.id = KL_META_FEED},
        {.id = KL_META_FEED_POSITION}, {.id = KL_META_TASK, .apply = apply_task}, {.id = KL_META_TASK_STATE},
        {.id = KL_META_REBALANCE}, {.id = KL_META_TAG_MAP}},
    .services = {&service, &kl__group_readers_service, &kl__user_rows_service, &kl__notify_service, &kl__gather_service,
        &kl__group_locks_service},
    .tasks = {&kl__check_prefixes_task},
    .start = start,
    .stop_producers = stop_threads,
    .deinit = deinit,
    .become_leader = become_leader,
    .prepare = kl__sharding_apply_setting,
    .release_shard = release_shard,
};
